//! [`Member`]: the connection to one server, on any transport.

#[cfg(feature = "grpc")]
use std::future::ready;

#[cfg(any(feature = "iroh", feature = "grpc"))]
use futures_util::FutureExt as _;

#[cfg(feature = "grpc")]
use super::grpc::{GrpcConnection, GrpcConnector};
#[cfg(feature = "iroh")]
use super::iroh::IrohConnection;
#[cfg(all(feature = "iroh", feature = "testing"))]
use super::iroh::SimulatedLink;
#[cfg(all(feature = "iroh", feature = "testing"))]
use crate::link::Connection;
use crate::{
    call::{Codec, Request, Response},
    connection::{ChannelState, Destination},
    dispatch::{BoxFuture, Channel, Dispatch, Terminal},
    method::ServiceDescriptor,
    status::{Result, Status},
};
#[cfg(feature = "grpc")]
use crate::{dispatch::Connect as _, peers::ServerId};

#[derive(Clone)]
pub(crate) enum Member {
    #[cfg(feature = "iroh")]
    Iroh(IrohConnection),
    #[cfg(all(feature = "iroh", feature = "testing"))]
    Simulated(Connection<SimulatedLink>),
    /// With the identity that the client assumes for a server that does not name itself.
    #[cfg(feature = "grpc")]
    Grpc(GrpcConnection, Option<ServerId>),
    /// The server is the one that makes the calls.
    #[cfg_attr(
        not(feature = "iroh"),
        allow(dead_code, reason = "a server knows itself by its key")
    )]
    Memory(Channel),
}

macro_rules! forward {
    ($member:ident.$($call:tt)*) => {
        match $member {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.$($call)*,
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Self::Simulated(connection) => connection.$($call)*,
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) => connection.$($call)*,
            Self::Memory(channel) => channel.$($call)*,
        }
    };
}

impl Member {
    /// Waits until new calls should use another connection.
    pub(crate) async fn unfit(&self) -> Status {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.unfit().await,
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Self::Simulated(connection) => connection.unfit().await,
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) => GrpcConnector::closed(connection).await,
            Self::Memory(channel) => {
                let mut states = channel.states();
                while states
                    .next()
                    .await
                    .is_some_and(|state| state.is_connected())
                {}
                Status::unavailable("the server has closed its connection to itself")
            }
        }
    }

    pub(crate) fn max_calls(&self) -> usize {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.max_calls(),
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Self::Simulated(connection) => connection.max_calls(),
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) => GrpcConnector::max_calls(connection),
            Self::Memory(_) => usize::MAX,
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.is_silent(),
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Self::Simulated(connection) => connection.is_silent(),
            _ => false,
        }
    }

    /// Makes a call that is rare, or that is not on a real network.
    fn dispatch_rare(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        #[cfg(feature = "grpc")]
        if let Self::Grpc(connection, identity) = self {
            if !connection.carries(request.codec) {
                // This member has joined the group after the call was encoded.
                return Box::pin(ready(Err(Status::wrong_codec(request.method.path()))));
            }
            return ServerId::answer(identity.as_ref(), request, |request| {
                connection.dispatch_boxed(request)
            });
        }
        forward!(self.dispatch_boxed(request))
    }

    fn dispatch_without_iroh(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Response>> + Send {
        #[cfg(feature = "grpc")]
        if let Self::Grpc(connection, _) = self
            && connection.carries(request.codec)
            && !ServerId::is_asked(&request)
        {
            return connection.dispatch(request).left_future();
        }
        let call = self.dispatch_rare(request);
        #[cfg(feature = "grpc")]
        let call = call.right_future();
        call
    }
}

impl Dispatch for Member {
    /// The calls of iroh and gRPC need no box.
    #[inline]
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        #[cfg(feature = "iroh")]
        if let Self::Iroh(connection) = self {
            return connection.dispatch(request).left_future();
        }
        let call = self.dispatch_without_iroh(request);
        #[cfg(feature = "iroh")]
        let call = call.right_future();
        call
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Member {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        forward!(self.codec(service))
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        forward!(self.close_channel())
    }

    fn destination(&self) -> Option<Destination> {
        forward!(self.destination())
    }

    fn channel_state(&self) -> ChannelState {
        forward!(self.channel_state())
    }
}
