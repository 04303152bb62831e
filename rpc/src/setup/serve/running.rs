//! [`Running`]: the [`Serving`] of a server whose program names the grace period when it shuts down.

use std::{ops::Deref, time::Duration};

use super::serving::Serving;
#[cfg(feature = "iroh")]
use crate::{message::Result, transport::iroh::IrohPeer};

/// The [`Serving`] that a [`ServiceRunner`](super::ServiceRunner) returns. Only the methods below differ.
#[derive(Debug)]
pub struct Running(pub(super) Serving);

impl Running {
    /// Like [`Serving::shutdown`], with this grace period.
    ///
    /// # Cancel safety
    /// The shutdown continues if the future is dropped.
    pub async fn shutdown(self, grace: Duration) {
        self.0.grace.get_or_init(|| grace);
        self.0.shutdown().await;
    }

    /// Like [`Serving::replace_ticket`], but returns the content of the new ticket.
    ///
    /// # Errors
    /// Returns the errors of that method.
    #[cfg(feature = "iroh")]
    pub fn replace_ticket(&self) -> Result<IrohPeer> {
        self.0.replace_peer()
    }
}

impl Deref for Running {
    type Target = Serving;

    fn deref(&self) -> &Serving {
        &self.0
    }
}
