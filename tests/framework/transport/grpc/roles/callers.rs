//! A server whose clients have roles, and its callers.

use std::{fmt::Write as _, sync::Arc, time::Duration};

use blixard_harness::secrets::{Authority, Signed};
use blixard_rpc::{
    Channel, Result, Router,
    transport::grpc::{ClientTls, GrpcConfig, GrpcConnector, GrpcHandle, GrpcServer, ServerTls},
};
use blixard_services::auth::{Access, Peers, Policy, Role};
use bytes::Bytes;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use crate::transport::grpc::support::target::{
    Handlers, Subject, Target, TargetClient, TargetServer, TargetService,
};

/// Number of viewers that the server knows.
pub(crate) const VIEWERS: usize = 40;

/// Size of a message that is large compared to the limits in these tests.
pub(crate) const LARGE_BYTES: usize = 1024 * 1024;

/// Time limit for connections and calls while many others are in progress.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A server with roles.
pub(crate) struct Node {
    authority: Authority,
    viewers: Vec<Signed>,
    operator: Signed,
    node: Signed,
    access: Access,
    pub(crate) server: GrpcHandle,
    /// The same services without TLS.
    pub(crate) plain: GrpcHandle,
    pub(crate) subject: Arc<Subject>,
}

impl Node {
    pub(crate) async fn new(config: GrpcConfig, max_unread_bytes: usize) -> Self {
        let authority = Authority::new();
        let viewers: Vec<_> = (0..VIEWERS)
            .map(|at| authority.sign(&format!("viewer-{at}")))
            .collect();
        let (operator, node) = (authority.sign("operator"), authority.sign("node"));
        let mut peers = String::new();
        let mut add = |name: &str, role: &str, signed: &Signed| {
            let key = hex::encode(signed.public_key());
            writeln!(peers, "[peers.{name}]\nkey = '{key}'\nroles = ['{role}']").unwrap();
        };
        for (at, viewer) in viewers.iter().enumerate() {
            add(&format!("viewer-{at}"), "viewer", viewer);
        }
        add("operator", "operator", &operator);
        add("node", "node", &node);
        let methods = TargetService::descriptor().methods.iter();
        let policy = methods.fold(Policy::new(), |policy, method| {
            policy.needs(method.path, Role::Viewer)
        });
        let access = Access::new(Peers::parse(&peers, "peers.toml").unwrap(), policy);
        let handlers = Handlers::default();
        let subject = Arc::clone(&handlers.0);
        let router = Router::new()
            .add(TargetServer::new(handlers))
            .layer(access.clone());
        let signed = authority.sign("localhost");
        let trusted = authority.pem().as_bytes();
        let tls = ServerTls::mutual(signed.certificate(), signed.key(), trusted).unwrap();
        let server =
            GrpcServer::with_config(router.clone(), config).max_unread_bytes(max_unread_bytes);
        let plain = GrpcServer::with_config(router, config);
        Self {
            authority,
            viewers,
            operator,
            node,
            access,
            server: server.tls(tls).bind("127.0.0.1:0").await.unwrap(),
            plain: plain.bind("127.0.0.1:0").await.unwrap(),
            subject,
        }
    }

    /// Removes all roles.
    pub(crate) fn revoke_all(&self) {
        self.access.replace(Peers::default());
    }

    /// Returns a caller with a certificate that the server trusts, but does not know.
    pub(crate) fn stranger(&self) -> Caller {
        self.caller(&self.authority.sign("stranger"))
    }

    pub(crate) fn viewer(&self, at: usize) -> Caller {
        self.caller(&self.viewers[at])
    }

    fn caller(&self, signed: &Signed) -> Caller {
        let trusted = self.authority.pem().as_bytes();
        let tls = ClientTls::mutual(trusted, signed.certificate(), signed.key()).unwrap();
        Caller {
            connector: GrpcConnector::new().tls(tls).connect_timeout(PATIENCE),
            port: self.server.local_addr().unwrap().port(),
        }
    }

    /// Lets a node and an operator call the server until [`Steady::stop`].
    pub(crate) fn steady(&self) -> Steady {
        let stop = watch::Sender::new(false);
        let mut callers = JoinSet::new();
        for signed in [&self.node, &self.operator] {
            let (caller, stopped) = (self.caller(signed), stop.subscribe());
            callers.spawn(async move {
                let mut rounds = 0;
                while !*stopped.borrow() {
                    timeout(PATIENCE, caller.round()).await.unwrap().unwrap();
                    rounds += 1;
                }
                rounds
            });
        }
        Steady { stop, callers }
    }
}

/// A client with its own certificate.
#[derive(Clone)]
pub(crate) struct Caller {
    connector: GrpcConnector,
    port: u16,
}

impl Caller {
    /// Opens a connection.
    pub(crate) async fn dial(&self) -> Result<Channel> {
        let peer = format!("https://localhost:{}", self.port).parse().unwrap();
        Ok(Channel::new(self.connector.dial(&peer).await?))
    }

    /// Opens a connection, and sends and reads small messages, large messages and a stream.
    async fn round(&self) -> Result<()> {
        let client = TargetClient::new(self.dial().await?);
        let large = Bytes::from(vec![7; LARGE_BYTES]);
        for data in [Bytes::from_static(b"small"), large] {
            assert_eq!(client.echo(data.clone()).await?, data);
        }
        assert_eq!(client.drip(3).await?.collect().await?.len(), 3);
        Ok(())
    }
}

/// Calls of a node and an operator. All of them must succeed.
pub(crate) struct Steady {
    stop: watch::Sender<bool>,
    callers: JoinSet<usize>,
}

impl Steady {
    /// Waits until both callers have called again, and checks all their calls.
    pub(crate) async fn stop(mut self) {
        self.stop.send_replace(true);
        while let Some(rounds) = self.callers.join_next().await {
            assert!(rounds.unwrap() > 0);
        }
    }
}
