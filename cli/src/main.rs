//! `blixard`: calls, inspects and forwards services over iroh and gRPC.

mod args;
mod commands;
mod duration;
mod error;
mod input;
mod names;
mod output;
mod schema;
mod session;
mod target;
mod text;
mod upstream;

use std::{io, process::ExitCode};

use tracing_subscriber::EnvFilter;

use crate::{args::Cli, error::Error, output::Output};

fn main() -> ExitCode {
    let cli = Cli::read();
    let output = Output::new(cli.json);
    let level = if cli.command.is_server() {
        "blixard=info,blixard_rpc=warn"
    } else {
        "off"
    };
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::try_from_env("BLIXARD_LOG").unwrap_or_else(|_| level.into()))
        .with_writer(io::stderr)
        .with_ansi(false)
        .log_internal_errors(false)
        .init();

    // The command runs on this thread. Connections have their own threads, and stay alive while the reader of the output pauses.
    let runtime = tokio::runtime::Runtime::new()
        .map_err(|error| Error::failed(format!("cannot start: {error}")));
    let result = runtime.and_then(|runtime| {
        let result = runtime.block_on(cli.command.run(output));
        runtime.shutdown_background();
        result
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output.error(&error);
            ExitCode::from(error.exit as u8)
        }
    }
}
