//! The folder with the keys and the list of members that commands use by default.

use std::{
    env,
    path::{Path, PathBuf},
};

use super::install;

/// Returns the folder that commands use if the user names none: `BLIXARD_CLUSTER`, the current folder if it lists members, or the folder of
/// `node install`.
#[must_use]
pub fn default_folder() -> PathBuf {
    let is_installed = || !Path::new("members").exists() && Path::new(install::CONFIG).exists();
    match env::var_os("BLIXARD_CLUSTER") {
        Some(folder) => folder.into(),
        None if is_installed() => install::ADMIN.into(),
        None => ".".into(),
    }
}
