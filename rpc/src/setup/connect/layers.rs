//! [`Layers`]: the middleware of the channels that `connect` returns.

use std::sync::Arc;

use crate::call::{Channel, LayerState};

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
