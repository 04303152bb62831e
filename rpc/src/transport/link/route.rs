//! [`Route`]: the way that the packets of a link take.

use std::time::Duration;

use crate::call::connection::NetworkPath;

/// The path of a connection, which may change while it is open.
pub trait Route {
    /// Returns the current route of the packets.
    fn network_path(&self) -> NetworkPath {
        NetworkPath::Other
    }

    /// Calls `changed` whenever the [route](Self::network_path) may have changed.
    fn watch_path(&self, changed: impl Fn() + Send) -> impl Future<Output = ()> + Send {
        drop(changed);
        std::future::ready(())
    }

    /// Lets the link look for a better path, about once a second. Returns whether the path has carried
    /// only small packets for five seconds, although large ones were sent.
    #[doc(hidden)]
    fn check_path(&self, _is_silent: bool) -> bool {
        false
    }
}

/// Time after which [`Route::check_path`] reports a narrow path.
pub(crate) const NARROW_TIME: Duration = Duration::from_secs(5);
