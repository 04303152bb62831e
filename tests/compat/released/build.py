"""Builds programs of the release into target/released. The argument selects them.

`programs` builds what the release shows its users, with the current libraries:

- `examples/NAME` and `blocks/NAME` are its examples and code blocks. A program of `breaks.toml`
  that does not compile has the file `NAME.errors` instead. Any other error fails the build.
- `TEST_OF_EXAMPLES` is the released test of these examples.

`peers` builds `released/released-peer` with the released library, and `current/released-peer` with
the current one.

The packages join a copy of the current workspace, whose members are links. All dependencies
therefore have the features of the test build, and are not compiled again.
"""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import tomli_w
from copies import HERE, ROOT, released_files
from programs import Program, programs

OUTPUT = ROOT / "target" / "released"
BREAKS = tomllib.loads((HERE / "breaks.toml").read_text())
RELEASED_TESTS = "examples/tests/examples.rs"
# This test expects to be as deep below the folder of the examples as cargo would put it.
TEST_OF_EXAMPLES = OUTPUT / "build/examples/released/out/examples"
# The crates that the blocks and some examples use, besides the dependencies of the examples.
DEPENDENCIES = [
    *("blixard-raft-transport", "blixard-rpc-build", "blixard-rpc-schema"),
    *("anyhow", "iroh", "mockall", "openraft", "tracing", "tracing-subscriber"),
]

Table = dict[str, Any]


@dataclass
class Built:
    """The outcome of a build."""

    executables: dict[str, Path] = field(default_factory=dict)
    # The messages of the compiler, by the name of the program.
    errors: dict[str, list[Table]] = field(default_factory=dict)


def build_programs() -> None:
    files, sources = released_files(), sources_of("programs")
    shown = list(programs(files))
    # The programs are modules of one executable, which is compiled and linked once. Each program
    # that may fail has an executable of its own.
    groups = {"programs": [program for program in shown if program.name not in BREAKS]}
    groups |= {program.module: [program] for program in shown if program.name in BREAKS}
    add_programs(files, groups)
    write_workspace(sources, files, ["examples"])
    for folder in ("blocks", "examples"):
        shutil.rmtree(OUTPUT / folder, ignore_errors=True)
        (OUTPUT / folder).mkdir()

    built = cargo_build(sources, list(groups))
    if "programs" not in built.executables:
        errors = built.errors.get("programs", [])
        failed = {file for error in errors for file in files_of(error, sources)}
        names = [program.name for program in shown if program.file in failed]
        sys.exit(BROKEN % ", ".join(names) if names else "the released programs do not compile")
    for name, group in groups.items():
        for program in group:
            if name in built.executables:
                install(built.executables[name], program.link)
            else:
                text = "".join(error["rendered"] for error in built.errors[name])
                (OUTPUT / f"{program.link}.errors").write_text(text)
    build_test_of_examples(sources)


def build_peers() -> None:
    files, sources = released_files(), sources_of("peers")
    write_workspace(sources, files, add_peer(files))
    links = {"released-peer": "current", "released-peer-released": "released"}
    built = cargo_build(sources, list(links))
    for name, folder in links.items():
        if name not in built.executables:
            sys.exit(f"the peer does not compile with the {folder} library")
        install(built.executables[name], f"{folder}/released-peer")


def sources_of(selection: str) -> Path:
    """Returns the folder of the released files. Its parent is the workspace of the selection."""
    return OUTPUT / "workspaces" / selection / "released"


def add_programs(files: dict[str, bytes], groups: dict[str, list[Program]]) -> None:
    """Adds an executable for each group of programs, which chooses one by its own path."""
    manifest = member(files, "examples")
    manifest["bin"] = [{"name": name, "path": f"src/{name}.rs"} for name in groups]
    for name, group in groups.items():
        modules = choices = ""
        for program in group:
            files[program.file] = (program.source + ENTRY % program.entry).encode()
            modules += f'#[path = "../../{program.file}"] pub mod {program.module};\n'
            choices += CHOICE % (program.link, program.module)
        files[f"examples/src/{name}.rs"] = (MAIN % (modules, choices)).encode()
    # The blocks of the guide test for the features of the library, and are empty without them.
    for name in parse(files["rpc/Cargo.toml"])["features"]:
        manifest["features"].setdefault(name, [])
    manifest["features"]["default"] = [name for name in manifest["features"] if name != "default"]
    manifest["dependencies"] |= {name: {"workspace": True} for name in DEPENDENCIES}
    files["examples/Cargo.toml"] = to_toml(manifest)


def add_peer(files: dict[str, bytes]) -> list[str]:
    """Adds the peer with the released library, and returns the folders of their packages."""
    for name in ("Cargo.toml", "peer.rs"):
        files[f"peer/{name}"] = (HERE / name).read_bytes()
    manifests = {folder: member(files, folder) for folder in ("rpc", "rpc-macros", "peer")}
    released = parse(files["Cargo.toml"])["workspace"]["dependencies"]
    for used in ("rpc", "rpc-macros"):
        dependency = released[f"blixard-{used}"]
        del dependency["version"]
        dependency |= {"package": f"blixard-{used}-released", "path": f"../{used}"}
    manifests["peer"]["bin"][0]["name"] += "-released"
    for folder, manifest in manifests.items():
        inherit(manifest, released)
        files[f"{folder}/Cargo.toml"] = to_toml(manifest)
    return list(manifests)


def inherit(manifest: Table, released: Table) -> None:
    """Gives a package the dependencies of the released workspace, which may since have changed."""
    for table in (manifest, *manifest.get("target", {}).values()):
        for name, own in table.get("dependencies", {}).items():
            if isinstance(own, dict) and own.pop("workspace", False):
                shared = released[name]
                shared = {"version": shared} if isinstance(shared, str) else shared
                own |= shared | {"features": shared.get("features", []) + own.get("features", [])}


def member(files: dict[str, bytes], folder: str) -> Table:
    """Returns the manifest of a released package, as a member of the current workspace."""
    manifest = parse(files[f"{folder}/Cargo.toml"])
    for table in ("bench", "dev-dependencies", "example", "lints", "test"):
        manifest.pop(table, None)
    name = manifest["package"]["name"]
    # A workspace has each name only once.
    manifest["package"] = {"name": f"{name}-released", "edition": "2024"}
    if f"{folder}/src/lib.rs" in files:
        manifest.setdefault("lib", {})["name"] = name.replace("-", "_")
    return manifest


def write_workspace(sources: Path, files: dict[str, bytes], released_members: list[str]) -> None:
    """Writes the released files, and links the members of the current workspace beside them."""
    for path, content in files.items():
        write(sources / path, content)
    workspace, manifest = sources.parent, parse((ROOT / "Cargo.toml").read_bytes())
    members = manifest["workspace"]["members"]
    write(workspace / "Cargo.lock", (ROOT / "Cargo.lock").read_bytes())
    for name in {Path(path).parts[0] for path in members}:
        (workspace / name).unlink(missing_ok=True)
        (workspace / name).symlink_to(ROOT / name)
    members += [f"{sources.name}/{folder}" for folder in released_members]
    write(workspace / "Cargo.toml", to_toml(manifest))


def cargo_build(sources: Path, names: list[str]) -> Built:
    """Builds the executables with these names, as far as they compile."""
    command = ["cargo", "build", "--workspace", "--keep-going", "--message-format=json"]
    # An example enables the features of the dev-dependencies, as the tests do.
    targets = [*(f"--bin={name}" for name in names), "--example=quickstart"]
    folders = {"CARGO_BUILD_BUILD_DIR": str(ROOT / "target"), "CARGO_TARGET_DIR": str(OUTPUT)}
    ran = subprocess.run(
        [*command, *targets], cwd=sources.parent, env=os.environ | folders, stdout=subprocess.PIPE
    )
    built = Built()
    for line in map(json.loads, ran.stdout.splitlines()):
        if line.get("executable"):
            built.executables[line["target"]["name"]] = Path(line["executable"])
        elif line.get("message", {}).get("level") == "error":
            print(line["message"]["rendered"], file=sys.stderr)
            built.errors.setdefault(line["target"]["name"], []).append(line["message"])
    return built


def files_of(message: Table, sources: Path) -> set[str]:
    """Returns the files that an error of the compiler is about, outside of macros."""
    files = set()
    for span in message["spans"]:
        is_primary = span["is_primary"]
        while span["expansion"]:
            span = span["expansion"]["span"]
        if is_primary:
            files.add(os.path.relpath(sources.parent / span["file_name"], sources))
    return files


def build_test_of_examples(sources: Path) -> None:
    features = [f'--cfg=feature="{name}"' for name in ("gossip", "grpc", "testing")]
    output = f"--out-dir={TEST_OF_EXAMPLES.parent}"
    command = ["rustc", "--test", "--edition=2024", *features, output, RELEASED_TESTS]
    subprocess.check_call(command, cwd=sources)


def install(executable: Path, link: str) -> None:
    path = OUTPUT / link
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)
    path.hardlink_to(executable)


def write(path: Path, content: bytes) -> None:
    """Writes a file if it has changed. Cargo compiles every file with a new time."""
    if not path.exists() or path.read_bytes() != content:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def parse(manifest: bytes) -> Table:
    return tomllib.loads(manifest.decode())


def to_toml(manifest: Table) -> bytes:
    return tomli_w.dumps(manifest).encode()


ENTRY = """
pub(crate) fn entry() -> ::std::process::ExitCode { ::std::process::Termination::report(%s()) }
"""

CHOICE = 'if path.ends_with("%s") { return %s::entry(); }\n'

MAIN = """#![allow(warnings)]
%s
fn main() -> std::process::ExitCode {
    let path = std::env::current_exe().unwrap();
    %s
    panic!("no released program has the name {path:?}")
}
"""

BROKEN = """These programs of the release do not compile: %s
Make them work, or list them in tests/compat/released/breaks.toml."""

if __name__ == "__main__":
    match sys.argv[1:]:
        case ["programs"]:
            build_programs()
        case ["peers"]:
            build_peers()
        case _:
            sys.exit("usage: build.py programs|peers")
