//! Reads [`Roles`] from a file.

use std::{collections::BTreeMap, path::Path};

use serde::Deserialize;

use super::file::TomlFile;
use crate::{
    call::KeyId,
    message::{Result, Status},
    middleware::Roles,
};

impl Roles {
    /// Reads a TOML file with a section for each role. The section has a list of `keys`, and may have a list of `methods`.
    ///
    /// [`serve`](crate::serve) refuses to start if the file names a method that it lacks, or a role that may call nothing.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the place of the first mistake.
    pub fn load(path: impl AsRef<Path>) -> Result<Self> {
        let (mut roles, file) = (Self::new(), path.as_ref().display());
        let sections = TomlFile::read(path.as_ref()).and_then(|it| it.parse());
        let sections: BTreeMap<String, Section> =
            sections.map_err(|error| Status::invalid_argument(error.to_string()))?;
        for (role, Section { keys, methods }) in sections {
            let place = |key| format!("{file}: {role}{key}");
            let keys = keys.iter().map(|key| key.trim().parse::<KeyId>());
            let keys = keys.collect::<Result<Vec<_>>>().map_err(|status| {
                Status::invalid_argument(format!("{}: {}", place(".keys"), status.message()))
            })?;
            roles = roles.grant(&role, keys).allow(&role, &methods);
            let paths = methods.into_iter().map(|path| (place(".methods"), path));
            roles.loaded_paths.extend(paths);
            roles.loaded_roles.push((place(""), role.clone()));
        }
        Ok(roles)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Section {
    keys: Vec<String>,
    methods: Vec<String>,
}
