//! The channel to a child process or over a byte stream.

use std::time::Duration;

use super::{address::Address, grpc::offer_needs_iroh, members::Members, settings::Settings};
use crate::{
    call::{Channel, Hook},
    client::pool::Pool,
    message::{Result, Status},
    transport::{grpc::GrpcPeer, local::LocalTarget},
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
        // `close` waits for the end of the stream. When a program exits, the system neither tells the other end of a serial line
        // nor waits for a child.
        let (mut hooks, target) = (self.hooks(), target.clone());
        hooks.on_close = Some(Hook::after(None, "wait for the stream", async move |()| {
            target.closed().await
        }));
        let channel = pool.channel(Address::Grpc(peer.clone())).with_hooks(hooks);
        if !self.is_lazy {
            channel.ready().await?;
        }
        Ok(Channel::new(channel))
    }
}
