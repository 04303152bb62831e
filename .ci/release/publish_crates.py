"""Publishes the crates whose version the registry lacks. Arguments go to `cargo publish`.

The registry accepts five new crates at once, and then one in ten minutes. Cargo does not wait.
"""

import json
import subprocess
import sys
import time
from pathlib import Path

PAUSE_SECONDS = 610
REGISTRY = "--registry=crates-io"


def is_published(name: str, version: str) -> bool:
    command = ["cargo", "info", REGISTRY, f"{name}@{version}"]
    # Inside the workspace, cargo could describe the local crate.
    return subprocess.run(command, capture_output=True, cwd=Path.cwd().anchor).returncode == 0


def publish(arguments: list[str]) -> int:
    metadata = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"])
    crates = [it for it in json.loads(metadata)["packages"] if it["publish"] is None]
    while crates := [it for it in crates if not is_published(it["name"], it["version"])]:
        names = [f"--package={it['name']}" for it in crates]
        command = ["cargo", "publish", "--locked", REGISTRY, *names, *arguments]
        is_limited = False
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as cargo:
            for line in cargo.stderr or ():
                sys.stderr.write(line)
                is_limited |= "status 429" in line
        if cargo.returncode == 0 or not is_limited:
            return cargo.returncode
        print(f"the registry limits new crates; continuing in {PAUSE_SECONDS} s", flush=True)
        time.sleep(PAUSE_SECONDS)
    print("the registry has this version of all crates")
    return 0


if __name__ == "__main__":
    sys.exit(publish(sys.argv[1:]))
