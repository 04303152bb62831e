"""Builds the programs of the release into target/released.

- `released/released-peer` uses the released library, and `current/released-peer` the current one.
- `examples/NAME` and `blocks/NAME` are released programs that use the current libraries. A program
  that does not compile has the file `NAME.errors` instead.
- `deps/examples` is the released test of these examples.

The packages join a copy of the current workspace, whose members are links. All dependencies
therefore have the features of the test build, and are not compiled again.
"""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import tomli_w
from copies import HERE, ROOT, released_files
from programs import Program, programs

OUTPUT = ROOT / "target" / "released"
WORKSPACE = OUTPUT / "workspace"
SOURCES = WORKSPACE / "released"
# The crates that the blocks and some examples use, besides the dependencies of the examples.
DEPENDENCIES = [
    *("blixard-raft-transport", "blixard-rpc-build", "blixard-rpc-schema"),
    *("anyhow", "axum", "iroh", "mockall", "openraft", "serde", "serde_json", "tracing"),
]
# The released library does not compile with the current versions of these crates.
EARLIER_VERSIONS = {
    "postcard": {"version": "1", "default-features": False, "features": ["use-std"]},
    "smallvec": {"version": "1"},
}

Table = dict[str, Any]


def main() -> None:
    files = released_files()
    shown = list(programs(files))
    members = add_peer(files) + add_programs(files, shown)
    link_workspace(members)
    for path, content in files.items():
        write(SOURCES / path, content)
    for folder in ("blocks", "examples"):
        shutil.rmtree(OUTPUT / folder, ignore_errors=True)
        (OUTPUT / folder).mkdir()

    # All programs that compile are modules of one, which is linked only once. The compiler
    # reports only the errors of one phase, so more than two attempts can be needed.
    broken: dict[str, str] = {}
    while errors := build([program for program in shown if program.file not in broken]):
        broken |= errors
    for program in shown:
        if program.file in broken:
            (OUTPUT / f"{program.link}.errors").write_text(broken[program.file])
        else:
            install("programs", program.link)
    install("released-peer", "current/released-peer")
    install("released-peer-released", "released/released-peer")
    build_test_of_examples()


def add_peer(files: dict[str, bytes]) -> list[str]:
    """Adds the peer with the released library. Most other dependencies are the current ones."""
    for name in ("Cargo.toml", "peer.rs"):
        files[f"peer/{name}"] = (HERE / name).read_bytes()
    manifests = {folder: member(files, folder) for folder in ("rpc", "rpc-macros", "peer")}
    for user, used in [("peer", "rpc"), ("rpc", "rpc-macros")]:
        dependency = manifests[user]["dependencies"][f"blixard-{used}"]
        del dependency["workspace"]
        dependency |= {"package": f"blixard-{used}-released", "path": f"../{used}"}
    manifests["rpc"]["dependencies"] |= EARLIER_VERSIONS
    # The workspace no longer has these versions, and the peer does not use them.
    for name in manifests["rpc"]["features"].pop("opentelemetry"):
        del manifests["rpc"]["dependencies"][name.removeprefix("dep:")]
    manifests["peer"]["features"]["default"] = []
    manifests["peer"]["bin"][0]["name"] += "-released"
    for folder, manifest in manifests.items():
        files[f"{folder}/Cargo.toml"] = to_toml(manifest)
    return list(manifests)


def add_programs(files: dict[str, bytes], shown: list[Program]) -> list[str]:
    """Adds the examples and the blocks, with the current libraries."""
    for program in shown:
        files[program.file] = (program.source + ENTRY % program.entry).encode()
    manifest = member(files, "examples")
    manifest["bin"] = [{"name": "programs", "path": "src/main.rs"}]
    manifest["features"]["default"] = list(manifest["features"])
    manifest["dependencies"] |= {name: {"workspace": True} for name in DEPENDENCIES}
    files["examples/Cargo.toml"] = to_toml(manifest)
    return ["examples"]


def member(files: dict[str, bytes], folder: str) -> Table:
    """Returns the manifest of a released package, as a member of the current workspace."""
    manifest = tomllib.loads(files[f"{folder}/Cargo.toml"].decode())
    for table in ("bench", "dev-dependencies", "example", "lints", "test"):
        manifest.pop(table, None)
    name = manifest["package"]["name"]
    # A workspace has each name only once.
    manifest["package"] = {"name": f"{name}-released", "edition": "2024"}
    if f"{folder}/src/lib.rs" in files:
        manifest.setdefault("lib", {})["name"] = name.replace("-", "_")
    return manifest


def link_workspace(released_members: list[str]) -> None:
    manifest = tomllib.loads((ROOT / "Cargo.toml").read_text())
    members = manifest["workspace"]["members"]
    write(WORKSPACE / "Cargo.lock", (ROOT / "Cargo.lock").read_bytes())
    for name in {Path(path).parts[0] for path in members}:
        (WORKSPACE / name).unlink(missing_ok=True)
        (WORKSPACE / name).symlink_to(ROOT / name)
    members += [f"{SOURCES.name}/{folder}" for folder in released_members]
    write(WORKSPACE / "Cargo.toml", to_toml(manifest))


def build(merged: list[Program]) -> dict[str, str]:
    """Builds the peers and these programs. Returns the errors of the programs, by their files."""
    modules = choices = ""
    for program in merged:
        modules += f'#[path = "../../{program.file}"] pub mod {program.module};\n'
        choices += f'if path.ends_with("{program.link}") {{ return {program.module}::entry(); }}\n'
    write(SOURCES / "examples/src/main.rs", (MAIN % (modules, choices)).encode())

    # An example enables the features of the dev-dependencies, as the tests do.
    targets = ["--bin=programs", "--bin=released-peer", "--bin=released-peer-released"]
    command = ["cargo", "build", "--workspace", "--keep-going", "--message-format=json"]
    folders = {"CARGO_BUILD_BUILD_DIR": str(ROOT / "target"), "CARGO_TARGET_DIR": str(OUTPUT)}
    built = subprocess.run(
        [*command, *targets, "--example=quickstart"],
        cwd=WORKSPACE,
        env=os.environ | folders,
        stdout=subprocess.PIPE,
    )
    errors: dict[str, str] = {}
    for line in built.stdout.splitlines():
        message = json.loads(line).get("message", {})
        if message.get("level") == "error":
            print(message["rendered"], file=sys.stderr)
            for file in files_of(message) & {program.file for program in merged}:
                errors[file] = errors.get(file, "") + message["rendered"]
    if not errors:
        built.check_returncode()
    return errors


def files_of(message: Table) -> set[str]:
    """Returns the files that an error of the compiler is about, outside of macros."""
    files = set()
    for span in message["spans"]:
        is_primary = span["is_primary"]
        while span["expansion"]:
            span = span["expansion"]["span"]
        if is_primary:
            files.add(os.path.relpath(WORKSPACE / span["file_name"], SOURCES))
    return files


def build_test_of_examples() -> None:
    """Puts the released test where it finds the examples."""
    features = [f'--cfg=feature="{name}"' for name in ("gossip", "grpc", "testing")]
    output = f"--out-dir={OUTPUT / 'deps'}"
    command = ["rustc", "--test", "--edition=2024", *features, output, "tests/examples.rs"]
    subprocess.check_call(command, cwd=SOURCES)


def install(program: str, link: str) -> None:
    path = OUTPUT / link
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)
    path.hardlink_to(OUTPUT / "debug" / program)


def write(path: Path, content: bytes) -> None:
    """Writes a file if it has changed. Cargo compiles every file with a new time."""
    if not path.exists() or path.read_bytes() != content:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def to_toml(manifest: Table) -> bytes:
    return tomli_w.dumps(manifest).encode()


ENTRY = """
pub(crate) fn entry() -> ::std::process::ExitCode { ::std::process::Termination::report(%s()) }
"""

MAIN = """#![allow(warnings)]
%s
fn main() -> std::process::ExitCode {
    let path = std::env::current_exe().unwrap();
    %s
    panic!("no released program has the name {path:?}")
}
"""

if __name__ == "__main__":
    main()
