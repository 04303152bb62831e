//! The client of one gRPC stack with the server of another.

use crate::{Outcome, net::Net, stack::Stack};

pub(crate) struct Pair<C, S> {
    client: C,
    _server: S,
}

impl<C: Stack, S: Stack> Stack for Pair<C, S> {
    type Client = C::Client;

    async fn start(net: Net) -> Outcome<Self> {
        let (mut client, server) = (C::start(net).await?, S::start(net).await?);
        client.redirect(&server.address()?)?;
        Ok(Self {
            client,
            _server: server,
        })
    }

    async fn connect(&self) -> Outcome<C::Client> {
        self.client.connect().await
    }
}
