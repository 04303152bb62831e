//! `blixard target`.

use clap::Subcommand;
use serde_json::json;

use crate::{
    error::{Error, Result},
    output::{Output, table},
    target::{Address, Credentials, Saved, Targets},
    text::pasted,
};

/// Give names to targets, in ~/.config/blixard/targets.toml
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  blixard target add demo \"$TICKET\"\n  blixard list demo")]
#[allow(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Target {
    /// Save a target, and the files of its key and certificates
    #[command(after_help = "Examples:
  blixard target add demo \"$TICKET\"
  blixard target add node1 https://node1:50051 --cacert ca.pem --cert admin.pem --cert-key admin.key")]
    Add {
        /// Name for other commands
        name: String,
        /// Ticket, key, or http://, https:// or unix: address
        target: String,
        /// Replace a target that has this name, with all its settings
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        credentials: Credentials,
    },
    /// List the saved targets; `blixard ticket show NAME --json` prints a saved ticket
    #[command(
        visible_alias = "list",
        after_help = "Examples:\n  blixard target ls --json"
    )]
    Ls,
    /// Remove a saved target
    #[command(
        visible_alias = "remove",
        after_help = "Examples:\n  blixard target rm demo"
    )]
    Rm {
        /// Name of the target
        name: String,
    },
}

impl Target {
    pub(crate) fn run(self, output: Output) -> Result<()> {
        match self {
            Self::Add {
                name,
                target,
                force,
                credentials,
            } => Targets::change(|targets| {
                if !force && targets.names().contains(&name) {
                    return Err(Error::usage(format!(
                        "the target `{name}` exists; replace it with --force"
                    )));
                }
                targets.insert(
                    &name,
                    Saved {
                        target: pasted(&target).to_owned(),
                        credentials,
                    },
                )
            }),
            Self::Rm { name } => Targets::change(|targets| targets.remove(&name)),
            Self::Ls => {
                let targets = Targets::read()?;
                let (mut rows, mut result) = (vec![["NAME", "TARGET"].map(String::from)], Ok(()));
                for name in targets.names() {
                    match targets.get(&name) {
                        Ok(saved) => rows.push([name, shown(saved.target)]),
                        Err(error) => result = result.and(Err(error)),
                    }
                }
                let json = rows[1..]
                    .iter()
                    .map(|[name, target]| json!({ "name": name, "target": target }))
                    .collect();
                output.result(&json, table(rows)).and(result)
            }
        }
    }
}

/// Replaces a ticket with its key, because the ticket can contain a secret.
fn shown(target: String) -> String {
    match Address::parse(&target) {
        Ok(Address::Iroh(peer)) if !peer.to_string().eq_ignore_ascii_case(&target) => {
            format!("ticket of {peer}")
        }
        _ => target,
    }
}
