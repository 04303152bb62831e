//! Runs the examples that are separate packages.

use std::{
    env,
    error::Error,
    process::{Command, ExitCode},
};

// Only examples use these crates. They are no dev-dependencies, because those cannot be optional.
#[cfg(any(feature = "image", feature = "vm"))]
use blixard_services as _;
#[cfg(feature = "image")]
use indicatif as _;
#[cfg(feature = "gossip")]
use iroh_gossip as _;
#[cfg(feature = "grpc")]
use tonic_health as _;

/// Runs an example that is a package of its own, with the arguments of this process.
///
/// These examples are separate packages because they need a database, a Raft engine or gRPC, which cargo would
/// otherwise build for all examples. If this process was started by cargo, the package is started with cargo as well.
/// Otherwise the program must be next to the folder of this one.
///
/// # Errors
///
/// Returns an error if the program cannot be started.
pub fn run_package(package: &str, program: &str) -> Result<ExitCode, Box<dyn Error>> {
    let mut command = match env::var_os("CARGO") {
        Some(cargo) => {
            let mut command = Command::new(cargo);
            command.args(["run", "--package", package]);
            if !cfg!(debug_assertions) {
                command.arg("--release");
            }
            command.arg("--");
            command
        }
        None => {
            let beside = env::current_exe()?;
            let folder = beside.parent().and_then(|examples| examples.parent());
            let folder = folder.ok_or("an example lies in a folder of a folder")?;
            Command::new(folder.join(format!("{program}{}", env::consts::EXE_SUFFIX)))
        }
    };
    let status = command
        .args(env::args_os().skip(1))
        .status()
        .map_err(|error| format!("{command:?} cannot be started: {error}"))?;
    Ok(match status.code() {
        Some(0) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
