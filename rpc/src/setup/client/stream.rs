//! The channel to a child process or over a byte stream.

use std::{sync::Arc, time::Duration};

use super::{
    members::Members,
    settings::{Address, Settings, offer_needs_iroh},
};
use crate::{
    call::{Request, Response},
    codec::Codec,
    connection::{ChannelState, Destination},
    dispatch::{BoxFuture, Channel, Dispatch, Terminal},
    method::ServiceDescriptor,
    pool::{Pool, PooledChannel},
    status::{Result, Status},
    transport::grpc::{GrpcPeer, LocalTarget},
};

impl Settings {
    pub(super) async fn over_stream(&self, target: &LocalTarget) -> Result<Channel> {
        if self.has_offer() {
            return Err(offer_needs_iroh());
        }
        if self.other.is_some() {
            return Err(Status::invalid_argument(
                "`or` cannot be used with a child process or a byte stream",
            ));
        }
        let peer = &GrpcPeer::local(target.clone());
        let connector = self.grpc_connector(peer)?;
        let mut config = self.pool.unwrap_or_default();
        // A child keeps state, and a stream may be the only one.
        (config.max_connections, config.idle_timeout) = (1, Duration::MAX);
        if self.pool.is_none() {
            // The connector ends an attempt first, because it knows the cause.
            config.connect_timeout = config
                .connect_timeout
                .saturating_add(connector.timeout(peer));
        }
        let pool = Pool::with_config(Members::over_grpc(connector), config);
        let channel = pool
            .channel(Address::Grpc(peer.clone()))
            .with_hooks(self.hooks());
        if !self.is_lazy {
            channel.ready().await?;
        }
        Ok(Channel::new(OverStream(channel, target.clone())))
    }
}

/// A channel whose `close` waits for the end of its stream. When a program exits, the system neither tells the other end of a serial line
/// nor waits for a child.
struct OverStream(PooledChannel<Arc<Members>>, LocalTarget);

impl Dispatch for OverStream {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.0.dispatch(request)
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for OverStream {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.0.codec(service)
    }

    fn channel_state(&self) -> ChannelState {
        self.0.channel_state()
    }

    fn destination(&self) -> Option<Destination> {
        self.0.destination()
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let closed = self.0.close_channel().await;
            closed.and(self.1.closed().await)
        })
    }
}
