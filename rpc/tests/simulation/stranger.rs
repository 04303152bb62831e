//! A host that no rule admits. It calls, and it offers services, on any way that it can find.

use blixard_rpc::{Code, Peer, connect, observe::Metrics, peers::ConnectedPeers};

use crate::{
    caller::Caller,
    ledger::{Ledger, Node},
    nodes::{Posted, router},
    plan::{Plan, Shape},
    settings::SECOND,
};

/// The node of the stranger in the records.
pub const STRANGER: Node = usize::MAX;

pub fn is_stranger(ledger: &Ledger, peer: &Peer) -> bool {
    let host = ledger.host("stranger");
    *peer == Peer::from(host.key().public())
        || matches!(peer, Peer::Address(address) if address.ip() == host.ip())
}

impl Caller {
    /// Calls `target` as the stranger. The handlers check that none of them runs.
    pub async fn intrude(self, target: String, peers: ConnectedPeers) {
        let (ledger, began) = (&self.ledger, self.ledger.elapsed());
        let mut settings = connect(&target).key(ledger.host("stranger").key()).lazy();
        if !target.contains(':') && ledger.one_in(2) {
            settings = settings.offer(router(ledger, STRANGER, &Metrics::new()));
        }
        let stranger = Self {
            from: STRANGER,
            channel: settings.await.unwrap(),
            posted: Posted::default(),
            ..self.clone()
        };
        for _ in 0..3 {
            let plan = Plan {
                request_bytes: ledger.pick(&[0, 70_000]),
                ..ledger.pick(&Shape::ANSWERED).quick().within(2 * SECOND)
            };
            let call = stranger.make(plan).await;
            let is_refused = matches!(call.code(), Code::PermissionDenied | Code::Unauthenticated);
            let is_redirected = call
                .result
                .as_ref()
                .is_err_and(|status| status.metadata().get("blixard-carried-by").is_some());
            ledger.check(
                is_refused || is_redirected || call.result.is_err() && !self.is_calm(began),
                || format!("14: the call of a stranger ends as {call:?}"),
            );
            let is_listed = peers
                .sessions()
                .iter()
                .any(|session| is_stranger(ledger, session.peer()));
            ledger.check(!is_listed, || "14: a stranger is listed".to_owned());
        }
        stranger.make(Shape::Post.quick().within(SECOND)).await;
        let closed = stranger.channel.close().await;
        ledger.check(closed.is_err(), || {
            "2: the one-way call of a stranger succeeds".to_owned()
        });
    }
}
