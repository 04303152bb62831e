"""Builds the programs of each release into target/released/RELEASE.

- `released-peer` uses the released library.
- `examples/NAME` and `pass/NAME` are released programs that use the current libraries.
- `deps/examples` is the released test of these examples.

The packages join a copy of the current workspace, whose members are links. All dependencies
therefore have the features of the test build, and are not compiled again.
"""

import os
import re
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import tomli_w
from copies import HERE, RELEASES, ROOT, path_of, unpack

OUTPUT = ROOT / "target" / "released"
WORKSPACE = OUTPUT / "workspace"
# The releases that are built and tested.
SELECTED = os.environ.get("BLIXARD_RELEASES", "").split() or RELEASES
WITHOUT_OFFERS = ["aaa05ce", "70ceeb4"]

Table = dict[str, Any]


class Release:
    """The sources of a release, as members of the current workspace."""

    def __init__(self, commit: str) -> None:
        self.commit = commit
        self.folder = WORKSPACE / commit
        self.files = unpack(path_of(commit).read_bytes())
        self.members: list[str] = []
        # The paths at which each program is run.
        self.links: dict[str, list[str]] = {}

    def add_peer(self) -> None:
        for name in ("Cargo.toml", "peer.rs"):
            self.files[f"peer/{name}"] = (HERE / name).read_bytes()
        manifests = self.manifests("rpc", "rpc-macros", "peer")
        if self.commit in WITHOUT_OFFERS:
            manifests["peer"]["features"]["default"] = []
        self.add(manifests)

    def add_programs(self) -> None:
        """Adds all small programs as modules of one, which is linked only once."""
        paths = [it for it in self.files if re.fullmatch(r"(examples|tests/ui/pass)/\w+\.rs", it)]
        # Some lints can be set only for a whole crate.
        apart = [it for it in paths if b"#![forbid(" in self.files[it]]
        paths = [it for it in paths if it not in apart]
        links = ["/".join(Path(it).with_suffix("").parts[-2:]) for it in paths]
        modules = choices = ""
        for path, link in zip(paths, links, strict=True):
            module = link.replace("/", "_")
            source = re.sub(r"(?<![\w$])crate::", f"crate::{module}::", self.files[path].decode())
            self.files[path] = (source + ENTRY).encode()
            modules += f'#[path = "../../{path}"] pub mod {module};\n'
            choices += f'if program.ends_with("{link}") {{ return {module}::entry(); }}\n'
        self.files["examples/src/main.rs"] = (modules + MAIN % choices).encode()

        manifests = self.manifests(
            "examples", "examples/node", "examples/raft_cluster", "raft-cluster"
        )
        examples = manifests["examples"]
        examples["bin"] = [{"name": "programs", "path": "src/main.rs"}]
        examples["bin"] += [{"name": Path(it).stem, "path": f"../{it}"} for it in apart]
        examples["features"]["default"] = list(examples["features"])
        # For the programs that other packages of the release declare.
        for name in ("blixard-rpc-schema", "mockall", "serde", "serde_json"):
            examples["dependencies"][name] = {"workspace": True}
        self.add(manifests)
        self.links[f"programs-{self.commit}"] = links
        for name in (Path(it).stem for it in apart):
            self.links[f"{name}-{self.commit}"] = [f"pass/{name}"]

    def manifests(self, *folders: str) -> dict[str, Table]:
        """Returns the manifests of those folders that the release has."""
        texts = {it: self.files.get(f"{it}/Cargo.toml") for it in folders}
        return {folder: tomllib.loads(text.decode()) for folder, text in texts.items() if text}

    def add(self, manifests: dict[str, Table]) -> None:
        """Adds packages that use each other. Their other dependencies are the current ones."""
        folders = {manifest["package"]["name"]: folder for folder, manifest in manifests.items()}
        for folder, manifest in manifests.items():
            for table in ("bench", "dev-dependencies", "example", "lints", "test"):
                manifest.pop(table, None)
            name = manifest["package"]["name"]
            # A workspace has each name only once.
            manifest["package"] = {"name": f"{name}-{self.commit}", "edition": "2024"}
            if f"{folder}/src/lib.rs" in self.files:
                manifest.setdefault("lib", {})["name"] = name.replace("-", "_")
            for name, dependency in manifest["dependencies"].items():
                # The test build lacks this alias. `.ci/packages` checks the unchanged manifests.
                if "grpc-reflection" in dependency.get("features", []):
                    dependency["features"].remove("grpc-reflection")
                if name in folders:
                    del dependency["workspace"]
                    dependency["package"] = f"{name}-{self.commit}"
                    dependency["path"] = str(self.folder / folders[name])
            for program in manifest.get("bin", []):
                name = program["name"]
                program["name"] += f"-{self.commit}"
                self.links[program["name"]] = [name]
            self.files[f"{folder}/Cargo.toml"] = to_toml(manifest)
            self.members.append(f"{self.commit}/{folder}")

    def install(self) -> None:
        """Puts the built programs where the released test and the examples look for them."""
        for program, links in self.links.items():
            for link in links:
                install(program, OUTPUT / self.commit / link)
        features = [f'--cfg=feature="{it}"' for it in ("grpc", "image", "vm")]
        output = f"--out-dir={OUTPUT / self.commit / 'deps'}"
        subprocess.check_call(
            ["rustc", "--test", "--edition=2024", *features, output, "tests/examples.rs"],
            cwd=self.folder,
            env=os.environ | {"CARGO_MANIFEST_DIR": str(ROOT / "examples")},
        )


def main() -> None:
    manifest = tomllib.loads((ROOT / "Cargo.toml").read_text())
    members = manifest["workspace"]["members"]
    write(WORKSPACE / "Cargo.lock", (ROOT / "Cargo.lock").read_bytes())
    for name in {Path(it).parts[0] for it in members}:
        (WORKSPACE / name).unlink(missing_ok=True)
        (WORKSPACE / name).symlink_to(ROOT / name)
    releases = [Release(it) for it in SELECTED]
    for release in releases:
        release.add_peer()
        release.add_programs()
        members += release.members
        for path, content in release.files.items():
            write(release.folder / path, content)
    write(WORKSPACE / "Cargo.toml", to_toml(manifest))

    programs = [f"--bin={name}" for release in releases for name in release.links]
    # An example enables the features of the dev-dependencies, as the tests do.
    programs += ["--bin=released-peer", "--example=node"]
    folders = {"CARGO_BUILD_BUILD_DIR": str(ROOT / "target"), "CARGO_TARGET_DIR": str(OUTPUT)}
    command = ["cargo", "build", "--workspace", "--keep-going", *programs]
    subprocess.check_call(command, cwd=WORKSPACE, env=os.environ | folders)
    install("released-peer", OUTPUT / "current" / "released-peer")
    for release in releases:
        release.install()


def install(program: str, path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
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
pub(crate) fn entry() -> ::std::process::ExitCode { ::std::process::Termination::report(main()) }
"""

MAIN = """
fn main() -> std::process::ExitCode {
    let program = std::env::current_exe().unwrap();
    %s
    panic!("no released program has the name {program:?}")
}
"""

if __name__ == "__main__":
    main()
