//! [`Client`]: the base of generated clients.

use std::{
    any::Any,
    fmt,
    sync::{Arc, OnceLock},
};

use super::options::CallOptions;
use crate::{
    call::{Channel, Dispatch, oneway::Deliveries},
    message::Result,
};

/// The base of every generated client: a channel, and the options of the calls that are made through it.
pub struct Client<C> {
    pub(super) channel: C,
    /// `None` for clients without options, which then skip all work for options.
    pub(super) options: Option<Arc<CallOptions>>,
    /// The one-way calls of this client and its clones. Created on demand, because `new` is `const`.
    deliveries: OnceLock<Arc<Deliveries>>,
}

impl<C: Dispatch> Client<C> {
    /// Creates a client that calls through `channel`.
    pub const fn new(channel: C) -> Self {
        Self {
            channel,
            options: None,
            deliveries: OnceLock::new(),
        }
    }

    /// Returns a client with the same channel and with `options` merged into the existing options. See [`CallOptions`].
    #[must_use]
    pub fn with(&self, options: impl Into<CallOptions>) -> Self
    where
        C: Clone,
    {
        let options = options.into();
        let options = match &self.options {
            Some(before) => CallOptions::clone(before).merge(options),
            None => options,
        };
        Self {
            options: Some(Arc::new(options)),
            ..self.clone()
        }
    }

    /// Returns the channel.
    pub const fn channel(&self) -> &C {
        &self.channel
    }

    /// Waits until the server has handled the one-way calls of this client and its clones. If the
    /// client has a [`Channel`], this is [`Channel::flush`].
    ///
    /// # Errors
    /// Fails if one-way calls have failed since the last flush.
    pub async fn flush(&self) -> Result<()> {
        self.deliveries().flush().await
    }

    /// [Flushes](Self::flush) the client, and closes its channel for all clients that share it. See
    /// [`Channel::close`].
    ///
    /// # Errors
    /// Returns the errors of [`flush`](Self::flush). The channel is closed in any case.
    pub async fn close(&self) -> Result<()> {
        self.deliveries().destination().begin_close();
        let flushed = self.flush().await;
        let closed = self.channel.terminal().close_channel().await;
        // Clones may have made further calls meanwhile.
        flushed
            .and(self.deliveries().flush_last().await)
            .and(closed)
    }

    /// Returns the record of one-way calls. That of a [`Channel`] must also learn of the calls that fail
    /// before they reach the channel.
    pub(super) fn deliveries(&self) -> &Arc<Deliveries> {
        match (&self.channel as &dyn Any).downcast_ref::<Channel>() {
            Some(channel) => &channel.deliveries,
            None => {
                let deliveries = self.deliveries.get_or_init(Arc::default);
                deliveries.bind(|| self.channel.terminal().destination());
                deliveries
            }
        }
    }
}

impl<C: Clone> Clone for Client<C> {
    fn clone(&self) -> Self {
        Self {
            channel: self.channel.clone(),
            options: self.options.clone(),
            deliveries: Arc::clone(self.deliveries.get_or_init(Arc::default)).into(),
        }
    }
}

impl<C> fmt::Debug for Client<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
