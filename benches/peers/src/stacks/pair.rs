//! The client of one gRPC stack with the server of another.

use crate::{Outcome, net::Net, workloads::Stack};

pub(crate) struct Pair<C, S> {
    client: C,
    server: S,
}

impl<C: Stack, S: Stack> Stack for Pair<C, S> {
    type Client = C::Client;

    async fn start(net: Net) -> Outcome<Self> {
        let (mut client, server) = (C::start(net).await?, S::start(net).await?);
        client.redirect(&server.address()?)?;
        Ok(Self { client, server })
    }

    async fn connect(&self) -> Outcome<C::Client> {
        self.client.connect().await
    }

    fn address(&self) -> Outcome<String> {
        self.server.address()
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.client.redirect(address)
    }
}
