//! [`Gateway`]: a `Relay` beside a client, through which some of its calls go.
//!
//! One kind is reached over a byte stream, like a child process. A real process cannot be a part of a simulation.

use blixard_rpc::{
    Channel, Layer as _, Relay, Router,
    call::Request,
    connect,
    middleware::{Next, from_fn},
    serve,
    setup::Serving,
};

use crate::{
    ledger::{Ledger, Node},
    nodes::Posted,
};

pub struct Gateway {
    pub serving: Serving,
    pub channel: Channel,
    pub posted: Posted,
    /// The ticket without its secret, if the gateway serves iroh.
    pub address: Option<String>,
}

impl Gateway {
    /// Returns `None` if the servers need a session, which a forwarded call does not have.
    pub async fn start(ledger: &Ledger, node: Node, upstream: Channel) -> Option<Self> {
        if ledger.settings.has_logins || ledger.one_in(3) {
            return None;
        }
        let (host, key) = (
            &ledger.hosts[node],
            ledger.host(&format!("gateway{node}")).key(),
        );
        let mark = from_fn(async |mut request: Request, next: Next| {
            request.metadata.insert("relayed", "1")?;
            next.run(request).await
        });
        let settings =
            serve(Router::new().fallback(Relay::new(mark.layer(upstream)))).without_reflection();
        let (serving, connecting, address);
        match ledger.below(3) {
            0 => {
                serving = host
                    .run(settings.key(key.clone()).bind("any:9").spawn())
                    .await
                    .unwrap();
                (connecting, address) = (
                    connect(serving.ticket()).key(host.key()),
                    Some(key.public().to_string()),
                );
            }
            1 => {
                serving = host
                    .run(settings.grpc("127.0.0.1:90").spawn())
                    .await
                    .unwrap();
                (connecting, address) = (connect("http://localhost:90"), None);
            }
            _ => {
                let (parent, child) = tokio::io::duplex(ledger.pick(&[4096, 1 << 16]));
                serving = host.run(settings.stream(child).spawn()).await.unwrap();
                (connecting, address) = (connect("the child").stream(parent), None);
            }
        }
        ledger.note(format!("{host} has a gateway"));
        Some(Self {
            serving,
            channel: host.run(connecting).await.unwrap(),
            posted: Posted::default(),
            address,
        })
    }
}
