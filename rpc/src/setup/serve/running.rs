//! [`Running`]: the [`Serving`] of a server whose program names the grace period when it shuts down.

use std::{ops::Deref, time::Duration};

use super::serving::Serving;
#[cfg(feature = "iroh")]
use crate::transport::iroh::IrohPeer;
use crate::{message::Result, setup::migration::Migration};

/// The [`Serving`] that a [`ServiceRunner`](super::ServiceRunner) returns. It has the methods of that handle, with the differences below.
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

    /// Same as [`Serving::until_signal`].
    ///
    /// # Errors
    /// Returns the errors of that method.
    pub async fn until_signal(self) -> Result<()> {
        self.0.until_signal().await
    }

    /// Returns the migration. To change it, prefer [`apply`](Serving::apply), which checks the new strategy first.
    #[must_use]
    pub const fn migration(&self) -> &Migration {
        &self.0.gates.migration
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
