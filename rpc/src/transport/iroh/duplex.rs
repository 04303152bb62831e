//! Serves one connection, on the side that has accepted it or on the side that has dialled it.
//!
//! With calls in both directions, each side runs a server and a client of `link` on the same
//! connection. The servers accept the bidirectional streams, and the clients the one-way streams.

use std::{
    future::pending,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::sync::watch;

use super::quic::Quic;
use crate::{
    call::{Shutdown, Standing},
    dispatch::Channel,
    link::{
        self, CallCount, CloseCode, Connection, Direction, Drain, Limits, LivenessConfig, Offering,
        Peaks, Services,
    },
    peers::{Presence, Session},
    platform::{Handle, sleep, spawn},
    server::Router,
    size_limits::SizeLimits,
};

/// The services and limits of one connection.
pub(super) struct Served {
    pub(super) router: Arc<Router>,
    pub(super) standing: Option<Standing>,
    pub(super) services: Services,
    pub(super) limits: Limits,
    pub(super) calls: Arc<CallCount>,
    pub(super) peaks: Arc<Peaks>,
}

impl Served {
    /// Serves a client until the connection ends.
    pub(super) fn accepted(self, link: impl Quic, drain: Drain) -> impl Future<Output = ()> {
        let (presence, router) = self.router.for_connection(link.peer(), self.standing);
        let (begin, reverse, calls) = (presence.begin(), link.clone(), Arc::clone(&self.calls));
        let (session, layers) = (presence.session.clone(), Arc::clone(&self.router));
        let direction = Direction::Unknown(Box::new(move |hello| {
            let Some(hello) = hello else {
                begin(None);
                return Direction::Forward;
            };
            let (runtime, client) = (Handle::current(), Arc::new(OnceLock::new()));
            let (opened, to) = (Arc::clone(&client), session.lifecycle().destination.clone());
            begin(Some(Box::new(move || {
                let _entered = runtime.enter();
                let open = || Connection::to_client(reverse.reversed(None), hello, calls);
                let connection = opened.get_or_init(open).clone();
                connection.lifecycle().destination.join(&to);
                layers.reverse(Channel::new(connection))
            })));
            Direction::Both(
                session,
                Box::new(move || client.get().is_some_and(Connection::is_busy)),
            )
        }));
        self.run(link, presence, router, direction, drain)
    }

    /// Offers the services to a server, and returns the connection for calls to that server.
    pub(super) fn dialled<L: Quic>(
        self,
        link: L,
        liveness: LivenessConfig,
        sizes: SizeLimits,
    ) -> Connection<L> {
        let (presence, router) = self.router.for_connection(link.peer(), self.standing);
        let (stop, drain) = watch::channel(None);
        let router = router.with_shutdown(Shutdown(drain.clone()));
        let reverse = link.reversed(Some(self.limits.max_calls));
        let offer = (self.limits.max_calls, self.services.clone());
        let drained = Arc::default();
        let stop = Offering {
            stop,
            drained: Arc::clone(&drained),
        };
        let connection = Connection::offering(link, liveness, offer, Arc::clone(&self.calls), stop);
        let to_server = connection.borrowed();
        presence
            .session
            .lifecycle()
            .destination
            .join(&to_server.lifecycle().destination);
        let to_server = self.router.reverse(Channel::new(to_server).limits(sizes));
        presence.begin()(Some(Box::new(|| to_server)));
        spawn(self.run(
            reverse,
            presence,
            router,
            Direction::Reverse(drained),
            drain,
        ));
        connection
    }

    async fn run(
        self,
        link: impl Quic,
        presence: Presence,
        router: Router,
        direction: Direction,
        drain: Drain,
    ) {
        // The calls are dropped after the connection is closed, so that their streams are not reset before.
        let mut served = pin!(link::serve_in(
            (link.clone(), direction),
            Arc::new(router),
            self.services,
            self.limits,
            self.calls,
            &self.peaks,
            drain,
        ));
        select! {
            () = &mut served => presence.session.close(&link.end_reason()),
            reason = presence.session.closed() => link.close(CloseCode::Done, reason.message()),
            () = roles_changed(&self.router, &presence.session, self.standing) => {
                link.close(CloseCode::Done, "the roles of the peer have changed");
                presence.session.close(&link.end_reason());
            }
        }
    }
}

/// Resolves when a peer that can be called has received its first role, or has lost its last one.
/// Such a connection has no idle timeout, and would be listed by its old standing for ever.
async fn roles_changed(router: &Router, session: &Session, before: Option<Standing>) {
    if before.is_none() {
        return pending().await;
    }
    let has_role = |standing| standing >= Some(Standing::Member);
    while !session.is_callable() || has_role(router.standing(session.peer())) == has_role(before) {
        sleep(STANDING_INTERVAL).await;
    }
}

/// Interval in which the server checks whether the peer of an open connection is still known.
pub(super) const STANDING_INTERVAL: Duration = Duration::from_secs(10);
