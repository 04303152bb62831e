//! [`Http2Link`]: a connection of HTTP/2 as a [`Link`].

use std::sync::Arc;

use super::{
    control::Control,
    halves::{Halves, Receiving, Sending},
    unsent::Data,
};
use crate::{
    call::Peer,
    transport::link::{Broken, CloseCode, Link, Packets, Pulse, Route, Windows},
};

/// Value of `:protocol` in the request that begins a link, and of `content-type` in both directions of its stream.
pub(super) const PROTOCOL: &str = "blixard-link";
pub(super) const CONTENT_TYPE: &str = "application/blixard-link";

/// The use of a stream. The client opens both kinds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A lane or a call.
    Both,
    /// It waits until the server needs a one-way stream.
    Spare,
}

impl Kind {
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::Both => "/",
            Self::Spare => "/spare",
        }
    }
}

/// Maximum number of spare streams that wait at the server.
pub(super) const MAX_SPARE_STREAMS: usize = 8;

/// The client or the server of a link.
pub(crate) trait Side: Send + Sync + Sized + 'static {
    type Data: Data;
    const IS_CLIENT: bool;

    /// Opens or accepts the next stream of this kind.
    fn stream(
        link: &Shared<Self>,
        kind: Kind,
    ) -> impl Future<Output = Result<Halves<Self::Data>, Broken>> + Send;
}

pub(crate) struct Http2Link<S: Side>(pub(super) Arc<Shared<S>>);

pub(crate) struct Shared<S: Side> {
    pub(super) side: S,
    pub(super) control: Arc<Control<S::Data>>,
    pub(super) peer: Peer,
    /// The name of the peer in errors.
    pub(super) name: String,
}

impl<S: Side> Http2Link<S> {
    /// Returns whether the link has ended, so that its connection can be dropped.
    pub(crate) fn is_over(&self) -> bool {
        self.0.control.is_over()
    }
}

impl<S: Side> Clone for Http2Link<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Side> Link for Http2Link<S> {
    type Send = Sending<S::Data>;
    type Recv = Receiving<S::Data>;

    const MAX_CALLS_SETTING: &str = "GrpcConfig::max_calls_per_connection";
    const IS_BYTE_STREAM: bool = true;

    fn open_bi(&self) -> impl Future<Output = Result<Halves<S::Data>, Broken>> + Send {
        S::stream(&self.0, Kind::Both)
    }

    fn accept_bi(&self) -> impl Future<Output = Result<Halves<S::Data>, Broken>> + Send {
        S::stream(&self.0, Kind::Both)
    }

    async fn open_uni(&self) -> Result<Self::Send, Broken> {
        Ok(S::stream(&self.0, Kind::Spare).await?.0)
    }

    async fn accept_uni(&self) -> Result<Self::Recv, Broken> {
        if !S::IS_CLIENT {
            return Err(self.closed().await);
        }
        Ok(S::stream(&self.0, Kind::Spare).await?.1)
    }

    fn close(&self, code: CloseCode, reason: &str) {
        self.0.control.close(code, reason);
    }

    fn close_sent(&self) -> impl Future<Output = ()> + Send {
        self.0.control.sent.cancelled()
    }

    fn closed(&self) -> impl Future<Output = Broken> + Send {
        self.0.control.ended()
    }

    fn peer(&self) -> Peer {
        self.0.peer.clone()
    }

    fn name(&self) -> String {
        self.0.name.clone()
    }
}

impl<S: Side> Windows for Http2Link<S> {
    fn payload_bytes(&self) -> (u64, u64) {
        let traffic = self.0.control.receive_buffer.traffic().measured();
        (traffic.sent_bytes, traffic.received_bytes)
    }
}

impl<S: Side> Pulse for Http2Link<S> {
    fn packets(&self) -> Packets {
        Packets {
            received: self.0.control.receive_buffer.traffic().signs_of_life() as u64,
            ..Packets::default()
        }
    }
}

impl<S: Side> Route for Http2Link<S> {}
