//! [`Layers`]: the middleware of the channels that `connect` returns.

use std::{fmt, sync::Arc};

use crate::dispatch::Channel;

#[derive(Clone, Default)]
pub(super) struct Layers(Vec<Arc<dyn Fn(Channel) -> Channel + Send + Sync>>);

impl Layers {
    pub(super) fn push(&mut self, wrap: impl Fn(Channel) -> Channel + Send + Sync + 'static) {
        self.0.push(Arc::new(wrap));
    }

    pub(super) fn around(&self, channel: Channel) -> Channel {
        self.0.iter().fold(channel, |channel, wrap| wrap(channel))
    }
}

impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.len().fmt(f)
    }
}
