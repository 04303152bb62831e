//! blixard-rpc over iroh.

use blixard_rpc::{
    Channel, Pool, Router,
    transport::iroh::{ALPN, AcceptConfig, EndpointAddr, IrohConnector, IrohServer, ServerHandle},
};

use super::{
    bench::{BenchClient, router},
    others::others,
};
use crate::{
    Outcome,
    net::{Net, address, endpoint},
    workloads::Stack,
};

/// blixard-rpc over iroh, with `OTHERS` unused services in the router. With `POOLED`, calls pass through a pool, as after `connect`.
pub(crate) struct OursIroh<const OTHERS: usize, const POOLED: bool = false> {
    connector: IrohConnector,
    peer: EndpointAddr,
    _server: ServerHandle,
}

impl<const OTHERS: usize, const POOLED: bool> Stack for OursIroh<OTHERS, POOLED> {
    type Client = BenchClient;

    async fn start(net: Net) -> Outcome<Self> {
        let config = AcceptConfig {
            // All connections of the benchmark come from the same peer.
            max_connections_per_peer: AcceptConfig::default().max_connections,
            ..AcceptConfig::default()
        };
        let router = others().take(OTHERS).fold(router(), |router, other| {
            router.add_dispatch(other, Router::new())
        });
        let server = IrohServer::with_config(router.allow_everyone(), config)
            .spawn(endpoint(net, ALPN).await?);
        Ok(Self {
            connector: IrohConnector::new(endpoint(net, ALPN).await?),
            peer: address(net, server.endpoint()),
            _server: server,
        })
    }

    fn address(&self) -> Outcome<String> {
        Ok(serde_json::to_string(&self.peer)?)
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.peer = serde_json::from_str(address)?;
        Ok(())
    }

    async fn connect(&self) -> Outcome<BenchClient> {
        if POOLED {
            let channel = Pool::new(self.connector.clone()).channel(self.peer.clone().into());
            channel.ready().await?;
            return Ok(BenchClient::new(Channel::new(channel)));
        }
        let connection = self.connector.dial(self.peer.clone()).await?;
        Ok(BenchClient::new(Channel::new(connection)))
    }
}
