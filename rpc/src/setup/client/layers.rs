//! [`Layers`]: the middleware of the channels that `connect` returns.

use std::{fmt, sync::Arc};

use crate::dispatch::{Channel, LayerState};

#[derive(Clone, Default)]
pub(super) struct Layers(Vec<(Arc<Wrap>, Arc<LayerState>)>);

type Wrap = dyn Fn(Channel, &LayerState) -> Channel + Send + Sync;

impl Layers {
    pub(super) fn push(
        &mut self,
        wrap: impl Fn(Channel, &LayerState) -> Channel + Send + Sync + 'static,
    ) {
        self.0.push((Arc::new(wrap), Arc::default()));
    }

    /// Returns the same layers with queues and budgets of their own, because the other calls wait for the hooks.
    pub(super) fn for_hooks(&self) -> Self {
        Self(
            self.0
                .iter()
                .map(|it| (Arc::clone(&it.0), Arc::default()))
                .collect(),
        )
    }

    pub(super) fn around(&self, channel: Channel) -> Channel {
        self.0
            .iter()
            .fold(channel, |channel, (wrap, state)| wrap(channel, state))
    }
}

impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.len().fmt(f)
    }
}
