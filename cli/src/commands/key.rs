//! `blixard key`.

use std::{fs, path::PathBuf};

use blixard_rpc::setup::load_or_create_key;
use clap::Subcommand;
use serde_json::json;

use crate::{
    error::{Error, Result},
    output::Output,
    target::{default_key_file, read_key},
};

/// Create and show the keys that identify you over iroh
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  blixard key new\n  blixard key show")]
pub(crate) enum Key {
    /// Create a secret key that only you can read, and print its public key
    #[command(after_help = "Examples:\n  blixard key new\n  blixard key new server.key")]
    New {
        /// New file [default: ~/.config/blixard/key, with which all commands then call]
        file: Option<PathBuf>,
    },
    /// Print the public key of a key file
    #[command(after_help = "Examples:\n  blixard key show\n  blixard key show server.key")]
    Show {
        /// Key file [default: ~/.config/blixard/key]
        file: Option<PathBuf>,
    },
}

impl Key {
    pub(crate) fn run(self, output: Output) -> Result<()> {
        let (Self::New { file } | Self::Show { file }) = &self;
        let path = file.clone().map_or_else(default_key_file, Ok)?;
        if let Self::New { .. } = self {
            if path.symlink_metadata().is_ok() {
                return Err(Error::file(
                    "create",
                    &path,
                    "it exists; print its public key with `blixard key show`, or name another file",
                ));
            }
            path.parent()
                .map_or(Ok(()), fs::create_dir_all)
                .map_err(|error| Error::file("create", &path, error))?;
            load_or_create_key(&path).map_err(Error::rejected)?;
            output.hint(format!(
                "Saved the secret key in {}. Share only the public key:",
                path.display()
            ));
        }
        let key = read_key(&path)?.public().to_string();
        output.result(
            &json!({ "key": key, "file": path.to_string_lossy() }),
            [&key],
        )
    }
}
