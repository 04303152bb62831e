//! [`Permit`] and [`HIDDEN`]: what the layer `auth::Access` and the services behind it share.

use std::{fmt, sync::Arc};

use blixard_rpc::{Peer, Result, call::Method};

/// Replaces a text in responses that only operators see: the command line of a kernel, the inputs and results of health checks, and the
/// explanation of a machine's state.
///
/// An empty text stays empty, because it often has a meaning of its own. A node rejects machines and health checks that contain this text
/// in place of the original.
pub const HIDDEN: &str = "(hidden)";

/// Permission of a caller to call a method.
///
/// The handler of a call behind `auth::Access` receives the permit of its call with `cx.extension::<Permit>()`. If the caller loses the
/// required role, `Access` ends the call and drops the handler. Work that the handler has passed to another task continues: such a task has
/// to [`check`](Self::check) the permit again before it commits a change.
#[derive(Clone)]
pub struct Permit(Option<(Arc<dyn Check>, Peer, Method)>);

/// The current rules of `auth::Access`.
pub(crate) trait Check: Send + Sync {
    fn check(&self, peer: &Peer, path: &str) -> Result<()>;
}

impl Permit {
    /// Creates a permit that is valid as long as the rules let the peer call the method.
    #[cfg(feature = "auth")]
    pub(crate) fn new(rules: Arc<dyn Check>, peer: Peer, method: Method) -> Self {
        Self(Some((rules, peer, method)))
    }

    /// Returns the permit of a call. Without the layer `Access`, every caller has the permission.
    #[cfg(all(feature = "vm-host", target_os = "linux"))]
    pub(crate) fn of(cx: &blixard_rpc::Context) -> Self {
        let permit = cx.extension::<Self>().cloned();
        permit.unwrap_or(Self(None))
    }

    /// Checks whether the caller has the required role now. Denials are logged.
    ///
    /// # Errors
    ///
    /// Returns `PERMISSION_DENIED` with the missing role.
    pub fn check(&self) -> Result<()> {
        self.0.as_ref().map_or(Ok(()), |(rules, peer, method)| {
            rules.check(peer, method.path())
        })
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").finish_non_exhaustive()
    }
}
