//! blixard-rpc as programs use it: `serve` and `connect` with their defaults.

use blixard_rpc::{
    Peer, Router, connect,
    middleware::{Measure, Trace},
    observe::Metrics,
    serve,
    setup::Serving,
    transport::grpc::{GrpcServer, ServerTls},
};
use blixard_services::auth::{Access, Peers, Policy, Role};

use super::bench::{BenchClient, router};
use crate::{
    Outcome,
    messages::machine::START,
    net::{
        Net,
        tls::{Secrets, client_key},
    },
    stacks::unix::OnSocket,
    workloads::Stack,
};

pub(crate) struct Served<const GRPC: bool, const TLS: bool> {
    target: String,
    _server: Serving,
}

impl<const GRPC: bool, const TLS: bool> Served<GRPC, TLS> {
    async fn new(net: Net, router: Router, tls: ServerTls) -> Outcome<Self> {
        let server = serve(router);
        let server = match (GRPC, TLS) {
            (false, _) => server.bind(net.bind()),
            (true, false) => server.allow_everyone().plaintext().grpc(net.bind()),
            (true, true) => server
                .allow_everyone()
                .grpc_with(net.bind(), |it| GrpcServer::new(it).tls(tls)),
        };
        let server = server.spawn().await?;
        Ok(Self {
            target: server.grpc_url().unwrap_or_else(|| server.ticket()),
            _server: server,
        })
    }
}

impl<const GRPC: bool, const TLS: bool> Stack for Served<GRPC, TLS> {
    type Client = BenchClient;

    async fn start(net: Net) -> Outcome<Self> {
        let Secrets {
            certificate, key, ..
        } = Secrets::shared()?;
        Self::new(
            net,
            router(),
            ServerTls::new(certificate.as_ref(), key.as_ref())?,
        )
        .await
    }

    async fn start_layered(net: Net) -> Outcome<Self> {
        let client = Peer::from(client_key().public());
        let peers = format!("[peers.client]\nkey = '{client}'\nroles = ['operator']");
        let policy = Policy::new().needs(START, Role::Operator);
        let router = router()
            .layer(Access::new(Peers::parse(&peers, "peers.toml")?, policy))
            .layer(Trace::server())
            .layer(Measure::server(&Metrics::new()));
        Self::new(net, router, Secrets::shared()?.mutual_server()?).await
    }

    fn address(&self) -> Outcome<String> {
        Ok(self.target.clone())
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.target = address.to_owned();
        Ok(())
    }

    async fn connect(&self) -> Outcome<BenchClient> {
        let mut channel = connect(&self.target);
        if !GRPC {
            channel = channel.key(client_key());
        } else if TLS {
            channel = channel.tls(Secrets::shared()?.client()?);
        }
        Ok(BenchClient::new(channel.await?))
    }
}

impl OnSocket for Served<true, false> {
    async fn listen(path: &str) -> Outcome<()> {
        serve(router()).local(path).spawn().await?;
        Ok(())
    }

    async fn dial(path: &str) -> Outcome<BenchClient> {
        Ok(BenchClient::new(connect(format!("local:{path}")).await?))
    }
}
