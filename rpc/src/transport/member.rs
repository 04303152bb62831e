//! [`Member`]: the connection to one server, on any transport.

#[cfg(feature = "grpc")]
use std::future::ready;
use std::sync::Arc;

#[cfg(any(feature = "iroh", feature = "grpc"))]
use futures_util::FutureExt as _;

#[cfg(feature = "grpc")]
use super::grpc::{GrpcConnection, GrpcConnector};
#[cfg(feature = "iroh")]
use super::iroh::IrohConnection;
#[cfg(feature = "grpc")]
use crate::{call::Connect as _, server::peers::ServerId};
use crate::{
    call::{
        BoxFuture, Channel, Dispatch, Request, Response, Terminal,
        connection::{ChannelState, Destination},
    },
    message::{Codec, Result, ServiceDescriptor, Status},
};

#[derive(Clone)]
pub(crate) enum Member {
    #[cfg(feature = "iroh")]
    Iroh(IrohConnection),
    /// With the identity that the client assumes for a server that does not name itself.
    #[cfg(feature = "grpc")]
    Grpc(GrpcConnection, Option<ServerId>),
    #[cfg_attr(
        not(feature = "iroh"),
        allow(dead_code, reason = "a server knows itself by its key")
    )]
    InProcess(Arc<dyn InProcess>),
}

/// A connection that uses no real network: that of a server to itself, or one in a simulation.
pub(crate) trait InProcess: Terminal + Send + Sync {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response>>;

    /// Waits until new calls should use another connection.
    fn unfit(&self) -> BoxFuture<'_, Status>;

    fn max_calls(&self) -> usize {
        usize::MAX
    }

    fn is_silent(&self) -> bool {
        false
    }
}

impl InProcess for Channel {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        self.dispatch_boxed(request)
    }

    fn unfit(&self) -> BoxFuture<'_, Status> {
        Box::pin(async {
            let mut states = self.states();
            while states
                .next()
                .await
                .is_some_and(|state| state.is_connected())
            {}
            Status::unavailable("the server has closed its connection to itself")
        })
    }
}

macro_rules! forward {
    ($member:ident.$($call:tt)*) => {
        match $member {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.$($call)*,
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) => connection.$($call)*,
            Self::InProcess(connection) => connection.$($call)*,
        }
    };
}

impl Member {
    /// Waits until new calls should use another connection.
    pub(crate) async fn unfit(&self) -> Status {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.unfit().await,
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) => GrpcConnector::closed(connection).await,
            Self::InProcess(connection) => connection.unfit().await,
        }
    }

    pub(crate) fn max_calls(&self) -> usize {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.max_calls(),
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) => GrpcConnector::max_calls(connection),
            Self::InProcess(connection) => connection.max_calls(),
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.is_silent(),
            #[cfg(feature = "grpc")]
            Self::Grpc(..) => false,
            Self::InProcess(connection) => connection.is_silent(),
        }
    }

    /// Makes a call that is rare, or that is not on a real network.
    fn dispatch_rare(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(connection) => connection.dispatch_boxed(request),
            // This member has joined the group after the call was encoded.
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, _) if !connection.carries(request.codec) => {
                Box::pin(ready(Err(Status::wrong_codec(request.method.path()))))
            }
            #[cfg(feature = "grpc")]
            Self::Grpc(connection, identity) => {
                ServerId::answer(identity.as_ref(), request, |request| {
                    connection.dispatch_boxed(request)
                })
            }
            Self::InProcess(connection) => connection.call(request),
        }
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
