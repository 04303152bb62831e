//! [`Stack`]: combines two layers into one.

use crate::call::{Channel, Dispatch, Layer, LayerState, Peer, Standing, lowest};

/// Combines two layers into one. Calls pass the outer layer first.
#[derive(Clone, Copy, Debug)]
pub struct Stack<Outer, Inner> {
    outer: Outer,
    inner: Inner,
}

impl<Outer: Layer, Inner: Layer> Stack<Outer, Inner> {
    /// Creates a layer with `outer` around `inner`.
    pub const fn new(outer: Outer, inner: Inner) -> Self {
        Self { outer, inner }
    }
}

impl<Outer: Layer, Inner: Layer> Layer for Stack<Outer, Inner> {
    type Dispatch<D: Dispatch> = Outer::Dispatch<Inner::Dispatch<D>>;

    fn layer<D: Dispatch>(&self, inner: D) -> Self::Dispatch<D> {
        self.outer.layer(self.inner.layer(inner))
    }

    fn layer_shared<D: Dispatch>(&self, inner: D, state: &LayerState) -> Self::Dispatch<D> {
        let states = state.get(<[LayerState; 2]>::default);
        self.outer
            .layer_shared(self.inner.layer_shared(inner, &states[0]), &states[1])
    }

    fn standing(&self, peer: &Peer) -> Option<Standing> {
        lowest([self.outer.standing(peer), self.inner.standing(peer)])
    }

    fn is_rule(&self) -> bool {
        self.outer.is_rule() || self.inner.is_rule()
    }

    fn authorizers(&self, inner: Option<Channel>) -> Option<Channel> {
        self.outer.authorizers(self.inner.authorizers(inner))
    }

    fn check_paths(&self, exists: &dyn Fn(&str) -> bool) -> crate::Result<()> {
        self.outer.check_paths(exists)?;
        self.inner.check_paths(exists)
    }

    fn reverse(&self, channel: Channel) -> Channel {
        self.inner.reverse(self.outer.reverse(channel))
    }

    fn permits(&self, peer: &Peer, path: &str) -> bool {
        self.outer.permits(peer, path) && self.inner.permits(peer, path)
    }
}
