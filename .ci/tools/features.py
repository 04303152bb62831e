"""Checks one crate with some of its features, and checks none of its dependencies again.

    features.py rustc|clippy PACKAGE [OPTION of `cargo check`..]

Cargo would give the dependencies other features too, and check them again. This program runs the
compiler on the crate alone, with the dependencies that the lints have checked. The crate sees only
the dependencies that the selected features enable, so a missing `#[cfg]` is an error. A missing
feature of a dependency is not: the part `features-exact` finds that.
"""

import json
import os
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

# These targets are among those of the lints. An example enables the features of the tests.
LINTED = ["--workspace", "--lib", "--example=quickstart"]


def check(compiler: str, package: str, options: list[str]) -> int:
    graph = unit_graph(["--package", package, "--lib", *options])
    (unit,) = (graph["units"][index] for index in graph["roots"])
    target, libraries = unit["target"], checked_libraries()
    command = {"rustc": ["rustc"], "clippy": ["clippy-driver", "-Dwarnings"]}[compiler]
    command += [target["src_path"], "--crate-type=lib", "--emit=metadata", *lint_levels()]
    command += [f"--crate-name={target['name']}", f"--edition={target['edition']}"]
    command += [f'--cfg=feature="{it}"' for it in unit["features"]]
    for dependency in unit["dependencies"]:
        library = libraries[graph["units"][dependency["index"]]["pkg_id"]]
        command.append(f"--extern={dependency['extern_crate_name']}={library}")
    command += [f"-Ldependency={it.parent}" for it in libraries.values()]
    workspace = read_workspace()["package"]
    variables = {
        "CARGO_MANIFEST_DIR": str(Path(target["src_path"]).parents[1]),
        "CARGO_PKG_NAME": package,
        "CARGO_PKG_RUST_VERSION": workspace["rust-version"],
        "CARGO_PKG_VERSION": workspace["version"],
    }
    with tempfile.TemporaryDirectory() as output:
        return subprocess.call([*command, f"--out-dir={output}"], env=os.environ | variables)


def unit_graph(options: list[str]) -> Any:
    """Returns the crates that `cargo check` would check, with their features and dependencies."""
    command = ["cargo", "check", "--locked", "--unit-graph", "-Zunstable-options", *options]
    return json.loads(subprocess.check_output(command, env=os.environ | {"RUSTC_BOOTSTRAP": "1"}))


def checked_libraries() -> dict[str, Path]:
    """Returns the metadata of each library and the file of each macro crate, by package id."""
    command = ["cargo", "clippy", "--quiet", "--locked", "--message-format=json-render-diagnostics"]
    output = subprocess.check_output([*command, *LINTED, "--", "-D", "warnings"])
    libraries = {}
    for message in map(json.loads, output.splitlines()):
        if message["reason"] == "compiler-artifact":
            kinds, files = message["target"]["kind"], [Path(it) for it in message["filenames"]]
            # A crate that also has code was compiled to run in the compiler or in a build script.
            has_code = any(it.suffix != ".rmeta" for it in files)
            if has_code == ("proc-macro" in kinds) and "example" not in kinds:
                libraries[message["package_id"]] = files[0]
    return libraries


def lint_levels() -> list[str]:
    return [
        f"--{level}={'' if tool == 'rust' else f'{tool}::'}{name}"
        for tool, lints in read_workspace()["lints"].items()
        for name, level in lints.items()
        if tool in ("rust", "clippy")
    ]


def read_workspace() -> Any:
    return tomllib.loads(Path("Cargo.toml").read_text())["workspace"]


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in ("rustc", "clippy"):
        sys.exit(__doc__)
    try:
        sys.exit(check(sys.argv[1], sys.argv[2], sys.argv[3:]))
    except subprocess.CalledProcessError as error:
        sys.exit(error.returncode)
