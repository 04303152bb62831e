//! `blixard`: calls, inspects and forwards services over iroh and gRPC.

mod args;
#[cfg(feature = "node")]
mod cluster;
mod commands;
mod duration;
mod error;
mod flags;
mod input;
mod names;
mod output;
mod schema;
mod session;
mod size;
mod target;
mod text;
mod upstream;

use std::{env, ffi::OsString, io, process::ExitCode, thread::available_parallelism};

use tokio::runtime::{Builder, Runtime};
use tracing_subscriber::EnvFilter;

use crate::{
    args::{Cli, Command},
    error::Error,
    output::Output,
};

/// Checks the syntax of a command line, which begins with the name of the program.
///
/// # Errors
///
/// Returns the mistake that the program would print, or the help if the arguments ask for it.
pub fn check_arguments(
    arguments: impl IntoIterator<Item: Into<OsString>>,
) -> Result<(), clap::Error> {
    Cli::of(arguments.into_iter().map(Into::into)).map(drop)
}

/// Runs the command in the arguments of the process.
pub fn run() -> ExitCode {
    let cli = Cli::of(env::args_os()).unwrap_or_else(|error| error.exit());
    let output = Output::new(cli.json);
    start_log(&cli.command);
    if cli.is_insecure {
        let warning =
            "the server is not verified, so others can read and change the calls; prefer --cacert";
        output.aside(
            &serde_json::json!({ "warning": warning }),
            [format!("warning: {warning}")],
        );
    }

    // The command runs on this thread. Connections have their own threads, and stay alive while the reader of the output pauses.
    let runtime = runtime(cli.command.is_server())
        .map_err(|error| Error::failed(format!("cannot start: {error}")));
    let result = runtime.and_then(|runtime| {
        let result = runtime.block_on(cli.command.run(output));
        // The workers drop their tasks, and so kill a child that has not answered. A name lookup may block for much longer.
        runtime.shutdown_timeout(std::time::Duration::from_millis(250));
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

fn start_log(command: &Command) {
    #[cfg(feature = "node")]
    if let Command::Cluster(command) = command
        && let Some(file) = command.served_file()
    {
        return blixard_node::config::log::start(Some(file));
    }
    let level = if command.is_server() {
        "blixard=info,blixard_rpc=warn"
    } else {
        "off"
    };
    let filter = EnvFilter::try_from_env("BLIXARD_LOG").unwrap_or_else(|_| level.into());
    // iroh logs the password of a proxy there.
    let secret = "iroh_relay::client::tls=off".parse();
    tracing_subscriber::fmt()
        .with_env_filter(filter.add_directive(secret.expect("the directive is valid")))
        .with_writer(io::stderr)
        .with_ansi(false)
        .log_internal_errors(false)
        .init();
}

fn runtime(is_server: bool) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    // A forwarder shares the machine with its clients or its server. With fewer threads, more calls share a write.
    if is_server && env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(available_parallelism().map_or(1, |cores| cores.get().div_ceil(2)));
    }
    builder.enable_all().build()
}
