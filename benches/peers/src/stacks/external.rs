//! gRPC servers that are separate programs, which `benches/rivals/build` creates.

use std::{os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use crate::Outcome;

/// Returns whether a stack is one of these programs, and has not been built.
pub(crate) fn is_missing(stack: &str) -> bool {
    PROGRAMS.contains(&stack) && !path(stack).exists()
}

/// Replaces the process of the server with one of these programs.
pub(super) fn serve(name: &str) -> Outcome<()> {
    let error = Command::new(path(name)).exec();
    Err(format!("cannot start {name}: {error}; run benches/rivals/build").into())
}

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../../target/rivals/bin", name]
        .iter()
        .collect()
}

const PROGRAMS: [&str; 3] = ["ntex-grpc", "grpc-cpp", "pajamax"];
