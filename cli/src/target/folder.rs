//! The files of the user's configuration.

use std::{env, path::PathBuf};

use crate::error::{Error, Result};

/// Returns the key file that commands use if it exists.
pub(crate) fn default_key_file() -> Result<PathBuf> {
    Ok(folder()?.join("key"))
}

pub(super) fn folder() -> Result<PathBuf> {
    let config = env::var_os("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    let config = config.or_else(|| Some(env::home_dir()?.join(".config")));
    Ok(config
        .ok_or_else(|| Error::usage("this user has no home folder; set XDG_CONFIG_HOME"))?
        .join("blixard"))
}
