//! [`Roles`]: a rule that gives roles to keys, and methods to roles.

use std::collections::{BTreeMap, BTreeSet};

use super::authorize::{Authorizer, Caller};
use crate::{
    call::{KeyId, Peer},
    message::{Result, Status},
};

/// An [`Authorizer`] with a list of keys for each role. A method that has no entry is refused.
///
/// Name methods by their generated constants, such as `JobsService::SUBMIT` for `fn submit`, so that the compiler notices a new name.
/// The [guide](crate::guide::middleware#rules-for-methods) has an example.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Roles {
    /// The roles that may call each path.
    methods: BTreeMap<String, BTreeSet<String>>,
    open: BTreeSet<String>,
    keys: BTreeMap<KeyId, BTreeSet<String>>,
    /// The roles and paths that a file names, each after its place in the file.
    pub(crate) loaded_roles: Vec<(String, String)>,
    pub(crate) loaded_paths: Vec<(String, String)>,
}

/// A role that a login gives to one connection, with [`Session::set`](crate::peers::Session::set).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role(pub &'static str);

impl Roles {
    /// The methods of reflection, which `blixard list` and `blixard call` need.
    pub const REFLECTION: [&str; 2] = [
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    ];

    /// Creates a rule that refuses all calls. With the feature `config`, `Roles::load` begins with the keys of a file.
    pub fn new() -> Self {
        Self::default()
    }

    /// Lets the holders of a role call these methods.
    pub fn allow(mut self, role: &str, methods: impl IntoIterator<Item: Into<String>>) -> Self {
        for path in methods {
            self.methods
                .entry(path.into())
                .or_default()
                .insert(role.into());
        }
        self
    }

    /// Lets everyone call these methods, such as a login.
    pub fn open(mut self, methods: impl IntoIterator<Item: Into<String>>) -> Self {
        self.open.extend(methods.into_iter().map(Into::into));
        self
    }

    /// Gives a role to these keys.
    pub fn grant(mut self, role: &str, keys: impl IntoIterator<Item: Into<KeyId>>) -> Self {
        for key in keys {
            self.keys.entry(key.into()).or_default().insert(role.into());
        }
        self
    }

    /// Returns whether a peer has a role by its key.
    #[must_use]
    pub fn has(&self, peer: &Peer, role: &str) -> bool {
        KeyId::of(peer).any(|key| self.keys.get(&key).is_some_and(|own| own.contains(role)))
    }
}

impl Authorizer for Roles {
    async fn authorize(&self, caller: &Caller<'_>) -> Result<()> {
        let (peer, path) = (caller.peer(), caller.path());
        let of_login = || caller.session().ok()?.get::<Role>();
        let holds =
            |role: &String| self.has(peer, role) || of_login().is_some_and(|it| it.0 == role);
        if self.open.contains(path)
            || self
                .methods
                .get(path)
                .is_some_and(|it| it.iter().any(holds))
        {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "{peer} has no role that may call this method"
        )))
    }

    fn check_paths(&self, exists: &dyn Fn(&str) -> bool) -> Result<()> {
        let is_used = |role| self.methods.values().any(|roles| roles.contains(role));
        let mistake = if let Some((place, path)) =
            self.loaded_paths.iter().find(|it| !exists(&it.1))
        {
            format!(
                "{place}: the server has no method {path:?}; a path has the form /package.Service/Method"
            )
        } else if let Some((place, role)) = self.loaded_roles.iter().find(|it| !is_used(&it.1)) {
            format!("{place}: no method is allowed to the role {role:?}; check its spelling")
        } else {
            return Ok(());
        };
        Err(Status::invalid_argument(mistake))
    }
}
