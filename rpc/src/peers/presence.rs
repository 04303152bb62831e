//! [`Presence`]: takes a session through its admission, and lists it while its peer has the right.

use std::{sync::Arc, time::Duration};

use super::{
    registry::ConnectedPeers,
    session::{Offer, Session},
};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::{
    call::Hook,
    status::{Result, Status},
};
use crate::{
    call::{Peer, Standing},
    platform::{Handle, timeout},
};

/// The transport's handle of a session. Dropping it ends the session.
pub(crate) struct Presence {
    pub(crate) session: Session,
    peers: Option<ConnectedPeers>,
    roles: Option<Roles>,
}

/// Returns the current standing of a peer, on a server that distinguishes its callers.
pub(crate) type Roles = Arc<dyn Fn(&Peer) -> Option<Standing> + Send + Sync>;

impl Presence {
    /// Creates a session, which has already ended if its peer is revoked.
    pub(crate) fn new(
        peer: Peer,
        transport: &'static str,
        roles: Option<Roles>,
        peers: Option<&ConnectedPeers>,
    ) -> Self {
        let session = match peers {
            Some(peers) => peers.open(peer, transport),
            None => Session::new(peer, 0, None, None),
        };
        Self {
            session,
            peers: peers.cloned(),
            roles,
        }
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
                        self.session.end(Status::new(code, reason.message()).with_not_accepted());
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
            roles: self.roles.clone(),
            had_role: false,
        };
        move |offer| {
            if review.session.begin(offer)
                && review.step()
                && let Ok(runtime) = Handle::try_current()
            {
                runtime.spawn(async move {
                    while timeout(REVIEW_INTERVAL, review.session.closed())
                        .await
                        .is_err()
                        && review.step()
                    {}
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
    had_role: bool,
}

impl Review {
    /// Applies the current rights, and returns whether a later change would matter.
    fn step(&mut self) -> bool {
        let Self {
            session,
            unlisted,
            roles,
            had_role,
        } = self;
        let has_role = roles
            .as_ref()
            .and_then(|of| of(session.peer()))
            .is_none_or(|it| it >= Standing::Member);
        // The layers end the calls of such a peer, but not the calls to it.
        if *had_role && !has_role && session.is_callable() {
            session.close("the roles of the peer have changed");
        }
        *had_role = has_role;
        if let Some(peers) = unlisted.take_if(|it| has_role && it.accepts(session.peer())) {
            peers.list(session);
        }
        unlisted.is_some() || roles.is_some() && session.is_callable()
    }
}

/// Time in which the hook of `serve(..).admit(..)` must decide. Clients wait five seconds for the first
/// answer of a server.
pub const ADMISSION_TIMEOUT: Duration = Duration::from_secs(4);

const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
