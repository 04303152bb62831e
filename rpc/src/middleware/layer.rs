//! [`Stack`]: combines two layers into one. Also contains the methods of [`Dispatch`] that all middleware delegates.

use crate::{
    call::{Peer, Standing},
    dispatch::{Channel, Dispatch, Layer, lowest},
};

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

    fn standing(&self, peer: &Peer) -> Option<Standing> {
        lowest([self.outer.standing(peer), self.inner.standing(peer)])
    }

    fn reverse(&self, channel: Channel) -> Channel {
        self.inner.reverse(self.outer.reverse(channel))
    }

    fn permits(&self, peer: &Peer, path: &str) -> bool {
        self.outer.permits(peer, path) && self.inner.permits(peer, path)
    }
}

/// Implements the methods of [`Dispatch`] that no middleware changes, by calling the inner dispatch.
macro_rules! as_inner {
    () => {
        fn close_channel(&self) -> $crate::dispatch::BoxFuture<'_, $crate::status::Result<()>> {
            self.inner.close_channel()
        }

        fn size_limits(&self) -> $crate::size_limits::SizeLimits {
            self.inner.size_limits()
        }

        fn destination(&self) -> Option<$crate::connection::Destination> {
            self.inner.destination()
        }

        fn channel_state(&self) -> $crate::connection::ChannelState {
            self.inner.channel_state()
        }

        fn codec(
            &self,
            service: &'static $crate::method::ServiceDescriptor,
        ) -> $crate::call::Codec {
            self.inner.codec(service)
        }

        fn resolve(&self, path: &str) -> Option<&'static $crate::method::MethodDescriptor> {
            self.inner.resolve(path)
        }
    };
}

pub(crate) use as_inner;
