//! [`Presence`]: takes a session through its admission, and lists it while its peer has the right.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;

use super::{
    registry::ConnectedPeers,
    rule::{Proof, Rule},
    session::{Offer, Session},
};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::{
    call::Hook,
    message::{Result, Status},
    platform::timeout,
};
use crate::{
    call::{Peer, Standing},
    platform::{Handle, sleep},
};

/// The transport's handle of a session. Dropping it ends the session.
pub(crate) struct Presence {
    pub(crate) session: Session,
    peers: Option<ConnectedPeers>,
    rights: Rights,
    /// Set if the rule has accepted the peer during its admission.
    proof: Option<Proof>,
}

/// The parts of a router that decide which peers belong to its server.
#[derive(Clone, Default)]
pub(crate) struct Rights {
    pub(crate) roles: Option<Roles>,
    pub(crate) rule: Option<Rule>,
}

/// Returns the current standing of a peer, on a server that distinguishes its callers.
type Roles = Arc<dyn Fn(&Peer) -> Option<Standing> + Send + Sync>;

impl Presence {
    /// Creates a session, which has already ended if its peer is revoked.
    pub(crate) fn new(
        peer: Peer,
        transport: &'static str,
        rights: Rights,
        peers: Option<&ConnectedPeers>,
    ) -> Self {
        let session = match peers {
            Some(peers) => peers.open(peer, transport),
            None => Session::new(peer, 0, None, None),
        };
        Self {
            session,
            peers: peers.cloned(),
            rights,
            proof: None,
        }
    }

    /// Returns whether the peer may learn which services exist. A slow rule must not delay the connection, and counts as a refusal.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) async fn may_learn_services(&mut self) -> bool {
        let Some(rule) = &self.rights.rule else {
            return true;
        };
        self.proof = timeout(REVIEW_INTERVAL, self.session.examine(rule))
            .await
            .ok()
            .flatten();
        self.proof.is_some()
    }

    /// Decides whether the connection is served. The list already knows the session, so that a
    /// revocation cannot pass between the decision of the hook and the first call.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) async fn admit(&self, hook: Option<&Hook<Session>>) -> Result<()> {
        let late = || {
            Status::unavailable(format!(
                "the server has not admitted the connection within {ADMISSION_TIMEOUT:?} (`ADMISSION_TIMEOUT`); \
                 slow checks belong in a login call"
            ))
        };
        if let Some(hook) = hook {
            tokio::select! {
                biased;
                _ = self.session.closed() => {}
                verdict = timeout(ADMISSION_TIMEOUT, hook.run(self.session.clone())) => {
                    if let Err(reason) = verdict.unwrap_or_else(|_| Err(late())) {
                        // Only the code and the message reach the client on both transports.
                        let code = reason.code().of_connection();
                        self.session.end(Status::new(code, reason.for_peer().message()).with_not_accepted());
                    }
                }
            }
        }
        self.session
            .lifecycle()
            .end()
            .map_or(Ok(()), |it| Err(it.with_not_accepted()))
    }

    /// Returns the function that lists the session, once the offer of its peer is known.
    pub(crate) fn begin(&self) -> impl FnOnce(Option<Offer>) + Send + use<> {
        let mut review = Review {
            session: self.session.clone(),
            unlisted: self.peers.clone(),
            roles: self.rights.roles.clone(),
            rule: self
                .rights
                .rule
                .clone()
                .filter(|_| self.peers.as_ref().is_some_and(|peers| !peers.has_filter())),
            proof: self.proof.clone(),
            had_role: false,
        };
        move |offer| {
            if !review.session.begin(offer) {
                return;
            }
            // Most rules answer at once. The peer is then listed before its first call.
            let mut first = Box::pin(async move { review.step().await.then_some(review) });
            let rest = match first.as_mut().now_or_never() {
                Some(None) => return,
                Some(review) => std::future::ready(review).left_future(),
                None => first.right_future(),
            };
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(async move {
                    if let Some(review) = rest.await {
                        review.follow().await;
                    }
                });
            }
        }
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let drained = self.session.lifecycle().refusal();
        self.session.close(
            drained
                .as_ref()
                .map_or("the connection was closed", |it| it.message()),
        );
    }
}

/// Follows the rights of a peer. They come from functions of the program, which announce no changes.
struct Review {
    session: Session,
    unlisted: Option<ConnectedPeers>,
    roles: Option<Roles>,
    /// `None` if the list has a filter, which replaces the rule.
    rule: Option<Rule>,
    proof: Option<Proof>,
    had_role: bool,
}

impl Review {
    async fn follow(mut self) {
        let session = self.session.clone();
        let mut interval = REVIEW_INTERVAL;
        loop {
            // A rule may ask a database. For a peer that cannot be called, only a login is a reason to ask it again.
            let is_polled = self.rule.is_none() || self.roles.is_some() || session.is_callable();
            tokio::select! {
            biased;
            _ = session.closed() => return,
            () = session.changed() => {}
            () = sleep(interval), if is_polled => {} }
            if self.rule.is_some() && self.roles.is_none() {
                interval = MAX_RULE_INTERVAL.min(interval * 2);
            }
            if !self.step().await {
                return;
            }
        }
    }

    /// Applies the current rights, and returns whether a later change would matter.
    async fn step(&mut self) -> bool {
        let session = self.session.clone();
        let has_role = self
            .roles
            .as_ref()
            .and_then(|of| of(session.peer()))
            .is_none_or(|it| it >= Standing::Member);
        // The layers end the calls of such a peer, but not the calls to it.
        if self.had_role && !has_role && session.is_callable() {
            session.close("the roles of the peer have changed");
        }
        self.had_role = has_role;
        let may_list = has_role
            && self
                .unlisted
                .as_ref()
                .is_some_and(|peers| peers.accepts(session.peer()))
            && self.passes_rule().await;
        if let Some(peers) = self.unlisted.take_if(|_| may_list) {
            session.set_proof(self.proof.take().filter(|_| self.rule.take().is_some()));
            peers.list(&session);
        }
        self.unlisted.is_some() || self.roles.is_some() && session.is_callable()
    }

    async fn passes_rule(&mut self) -> bool {
        let Some(rule) = self.rule.as_ref().filter(|_| self.proof.is_none()) else {
            return true;
        };
        self.proof = tokio::select! {
            biased;
            proof = self.session.examine(rule) => proof,
            _ = self.session.closed() => None,
        };
        self.proof.is_some()
    }
}

/// Time in which the hook of `serve(..).admit(..)` must decide. Clients wait five seconds for the first
/// answer of a server.
#[cfg(any(feature = "iroh", feature = "grpc"))]
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(4);

const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// Longest time after which a rule is asked again about a peer that offers services.
const MAX_RULE_INTERVAL: Duration = Duration::from_secs(8);
