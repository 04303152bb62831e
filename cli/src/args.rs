//! The command line as a whole, its completions and its man pages.

use std::{ffi::OsString, fs, iter::successors, path::PathBuf};

use blixard_rpc::status::without_secrets;
use clap::{
    CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    error::{ContextKind, ContextValue, ErrorKind},
};
use clap_complete::Shell;

use crate::{
    commands::{
        Bench, Call, Describe, Discover, Doctor, Expose, Health, Import, Inspect, Key, List, Ping,
        Proxy, Target, Ticket,
    },
    error::{Error, Result},
    flags::{is_of_grpcurl, is_word, with_two_dashes},
    output::Output,
    text::without_tickets,
};

/// Calls, inspects and forwards services over iroh and gRPC
#[derive(Debug, Parser)]
#[command(name = "blixard", version = env!("BLIXARD_VERSION"), max_term_width = 120, after_help = AFTER_HELP)]
pub(crate) struct Cli {
    /// Print JSON, one value per line; errors go to standard error as JSON
    #[arg(long, global = true, help_heading = "Output")]
    pub(crate) json: bool,
    /// Whether the command has `--insecure`.
    #[arg(skip)]
    pub(crate) is_insecure: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const AFTER_HELP: &str = r#"A TARGET is a ticket, a key, an http://, https:// or unix: address, or a saved name.

Examples:
  blixard target add demo "$TICKET"
  blixard list demo
  blixard call demo Greeter/Greet '{"name": "Ada"}'

Exit codes:
  0    success
  1    the status of a call is not OK, or the command has failed
  2    wrong arguments or input
  3    the target is unreachable
  130  interrupted

Environment:
  XDG_CONFIG_HOME  contains blixard/targets.toml and blixard/key [default: ~/.config]
  BLIXARD_LOG      filter of the log, such as `debug`"#;

impl Cli {
    /// Parses a command line.
    pub(crate) fn of(arguments: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        let arguments: Vec<_> = arguments.collect();
        let parse =
            |is_long| Self::command().try_get_matches_from(with_two_dashes(&arguments, is_long));
        let matches = match parse(is_of_grpcurl) {
            // clap would name only one letter of `-some-flag`.
            Err(error) if error.kind() == ErrorKind::UnknownArgument => parse(is_word),
            parsed => parsed,
        }
        .map_err(hide_secrets)?;
        let mut cli = Self::from_arg_matches(&matches)?;
        cli.is_insecure = successors(Some(&matches), |it| Some(it.subcommand()?.1))
            .any(|it| matches!(it.try_get_one("insecure"), Ok(Some(true))));
        Ok(cli)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    List(List),
    Describe(Describe),
    Call(Call),
    Import(Import),
    Health(Health),
    Ping(Ping),
    Doctor(Doctor),
    Inspect(Inspect),
    Discover(Discover),
    Bench(Bench),
    Proxy(Proxy),
    Expose(Expose),
    #[command(subcommand)]
    Key(Key),
    #[command(subcommand)]
    Ticket(Ticket),
    #[command(subcommand)]
    Target(Target),
    #[cfg(feature = "node")]
    #[command(flatten)]
    Cluster(crate::cluster::ClusterCommand),
    /// Print the completions for a shell
    #[command(
        after_help = "Examples:\n  blixard completions bash > ~/.local/share/bash-completion/completions/blixard"
    )]
    Completions {
        /// Name of the shell
        shell: Shell,
    },
    /// Write the man pages of all commands into a folder
    #[command(after_help = "Examples:\n  blixard man ~/.local/share/man/man1")]
    Man {
        /// Folder, which is created if it does not exist
        folder: PathBuf,
    },
}

impl Command {
    pub(crate) const fn is_server(&self) -> bool {
        matches!(self, Self::Proxy(_) | Self::Expose(_))
    }

    pub(crate) async fn run(self, output: Output) -> Result<()> {
        match self {
            Self::List(command) => command.run(output).await,
            Self::Describe(command) => command.run(output).await,
            Self::Call(command) => command.run(output).await,
            Self::Import(command) => command.run(output).await,
            Self::Health(command) => command.run(output).await,
            Self::Ping(command) => command.run(output).await,
            Self::Doctor(command) => command.run(output).await,
            Self::Inspect(command) => command.run(output).await,
            Self::Discover(command) => command.run(output).await,
            Self::Bench(command) => command.run(output).await,
            Self::Proxy(command) => command.run(output).await,
            Self::Expose(command) => command.run(output).await,
            Self::Key(command) => command.run(output),
            Self::Ticket(command) => command.run(output),
            Self::Target(command) => command.run(output),
            #[cfg(feature = "node")]
            Self::Cluster(command) => command.run(output).await,
            Self::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Cli::command(), "blixard", &mut script);
                output.raw(&script)
            }
            Self::Man { folder } => fs::create_dir_all(&folder)
                .and_then(|()| clap_mangen::generate_to(Cli::command(), &folder))
                .map_err(|error| Error::file("write into", &folder, error)),
        }
    }
}

/// Removes passwords, tokens and tickets from the argument that an error repeats.
fn hide_secrets(mut error: clap::Error) -> clap::Error {
    for kind in [
        ContextKind::InvalidValue,
        ContextKind::InvalidArg,
        ContextKind::InvalidSubcommand,
    ] {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && text.contains([':', '='])
        {
            error.insert(kind, ContextValue::String(without_secrets(text)));
        }
    }
    // Tips and the errors of parsers repeat arguments too.
    let message = error.to_string();
    let shown = without_tickets(&message);
    if shown == message {
        return error;
    }
    clap::Error::raw(error.kind(), shown.trim_start_matches("error: "))
}
