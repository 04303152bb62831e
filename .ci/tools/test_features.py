"""Tests `features.py` with a small workspace, in which a feature enables a dependency."""

import subprocess
import sys
from pathlib import Path

FILES = {
    "Cargo.toml": """
        workspace.members = ["own", "extra"]
        workspace.resolver = "3"
        workspace.package = { version = "1.0.0", rust-version = "1.100" }
        workspace.lints = {}
    """,
    "extra/Cargo.toml": 'package = { name = "extra", edition = "2024" }',
    "extra/src/lib.rs": "pub fn function() {}",
    "own/Cargo.toml": """
        package = { name = "own", edition = "2024" }
        features = { default = ["extra"], unguarded = [] }
        dependencies.extra = { path = "../extra", optional = true }
    """,
    "own/src/lib.rs": """
        #[cfg(any(feature = "extra", feature = "unguarded"))]
        pub use extra::function;
    """,
    "own/examples/quickstart.rs": "fn main() {}",
}


def test_a_crate_sees_only_the_dependencies_of_its_features(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    subprocess.check_call(["cargo", "generate-lockfile", "-q"], cwd=tmp_path)

    def check(compiler, features):
        tool = [sys.executable, Path(__file__).resolve().with_name("features.py"), compiler]
        command = [*tool, "own", "--no-default-features", f"--features={features}"]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    for compiler in ("rustc", "clippy"):
        assert check(compiler, "extra,unguarded").returncode == 0
        failed = check(compiler, "unguarded")
        assert failed.returncode == 1 and "unresolved import `extra`" in failed.stderr
