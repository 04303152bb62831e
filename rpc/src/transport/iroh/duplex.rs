//! Serves one connection, on the side that has accepted it or on the side that has dialled it.
//!
//! With calls in both directions, each side runs a server and a client of `link` on the same
//! connection. The servers accept the bidirectional streams, and the clients the one-way streams.

use std::{
    pin::pin,
    sync::{Arc, OnceLock},
};

use tokio::sync::watch;

use super::{outgoing::Outgoing, quic::Quic};
use crate::{
    call::{Channel, Layer as _, Request, Shutdown, Standing},
    message::{SizeLimits, Status},
    middleware::{Next, from_fn},
    platform::{Handle, spawn},
    server::{
        Router,
        peers::{ConnectedPeers, Presence},
    },
    transport::link::{
        self, CloseCode, Connection, Credential, Direction, Drain, FirstStream, Limits,
        LivenessConfig, Offering, Peaks, ServedPeer, Services,
    },
};

/// The settings of a client that apply to its offer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    /// Limits of the calls that the handlers make to their caller.
    pub(crate) sizes: SizeLimits,
    pub(crate) has_login: bool,
    /// The peers of the server that dials. Its revocations also end what it offers.
    pub(crate) peers: Option<ConnectedPeers>,
}

/// The services and limits of one connection.
pub(super) struct Served {
    pub(super) router: Arc<Router>,
    pub(super) standing: Option<Standing>,
    pub(super) services: Services,
    pub(super) limits: Limits,
    pub(super) calls: Arc<ServedPeer>,
    pub(super) peaks: Arc<Peaks>,
}

impl Served {
    fn open(&self, link: &impl Quic) -> (Presence, Router) {
        let (presence, router) = self
            .router
            .for_connection(link.peer(), "iroh", self.standing);
        if let Some(activity) = presence.session.activity() {
            let link = link.clone();
            activity.set_meter(move || link.traffic());
        }
        self.calls.session.get_or_init(|| presence.session.clone());
        (presence, router.paid_by(&self.calls.caller))
    }

    /// Admits a client, or closes its connection with the reason.
    pub(super) async fn admit(
        &mut self,
        link: &impl Quic,
        shutdown: Shutdown,
    ) -> Option<(Presence, Router)> {
        let (mut presence, router) = self.open(link);
        let admitted = async {
            presence.admit(self.router.admit.as_ref()).await?;
            Ok::<_, Status>(presence.may_learn_services().await)
        };
        tokio::select! {
            biased;
            verdict = admitted => match verdict {
                Ok(may_learn_services) => {
                    if !may_learn_services {
                        self.services = Services::default();
                    }
                    return Some((presence, router));
                }
                Err(why) => link.close_with(link::REFUSED_CODE + why.code().number(), why.message()),
            },
            () = shutdown.begun() => link.close(CloseCode::Drained, "the server is shutting down"),
            _ = link.closed() => {}
        }
        presence.session.close(&link.end_reason());
        None
    }

    /// Serves an admitted client until the connection ends.
    pub(super) fn accepted<L: Quic>(
        self,
        (link, first): (L, Option<FirstStream<L>>),
        (presence, router): (Presence, Router),
        drain: Drain,
    ) -> impl Future<Output = ()> {
        let (begin, reverse, calls) = (presence.begin(), link.clone(), Arc::clone(&self.calls));
        let (session, layers) = (presence.session.clone(), Arc::clone(&self.router));
        let direction = Direction::Unknown(Box::new(move |hello| {
            let Some(hello) = hello else {
                begin(None);
                return Direction::Forward;
            };
            let (runtime, client) = (Handle::current(), Arc::new(OnceLock::new()));
            let (opened, to) = (Arc::clone(&client), session.lifecycle().destination.clone());
            let activity = session.activity().cloned();
            begin(Some(Box::new(move || {
                let _entered = runtime.enter();
                let open = || Connection::to_client(reverse.reversed(None), hello, calls);
                let connection = opened.get_or_init(open).clone();
                connection.lifecycle().destination.join(&to);
                layers.reverse(Outgoing::channel(connection, activity))
            })));
            Direction::Both(
                session,
                Box::new(move || client.get().is_some_and(Connection::is_busy)),
            )
        }));
        self.run((link, direction, first), presence, router, drain)
    }

    /// Offers the services to a server, and returns the connection for calls to that server.
    pub(super) fn dialled<L: Quic>(
        self,
        (link, credential): (L, Option<Box<Credential<L>>>),
        liveness: LivenessConfig,
        terms: &Terms,
    ) -> Connection<L> {
        let (presence, router) = self.open(&link);
        if let Some(peers) = &terms.peers {
            peers.revocable(link.peer()).guard(presence.session.clone());
        }
        let (stop, drain) = watch::channel(None);
        let router = router.with_shutdown(Shutdown(drain.clone()));
        let reverse = link.reversed(Some(self.limits.max_calls));
        let offer = (self.limits.max_calls, self.services.clone());
        let drained = Arc::default();
        let stop = Offering {
            stop,
            drained: Arc::clone(&drained),
        };
        let connection = Connection::offering(
            link,
            liveness,
            offer,
            Arc::clone(&self.calls),
            stop,
            credential,
        );
        let to_server = connection.borrowed();
        presence
            .session
            .lifecycle()
            .destination
            .join(&to_server.lifecycle().destination);
        let mut channel =
            Outgoing::channel(to_server.clone(), presence.session.activity().cloned());
        if terms.has_login {
            // The server may call at once, and the calls of its handler must not overtake the login.
            let after_login = from_fn(move |request: Request, next: Next| {
                let to = to_server.clone();
                async move {
                    to.lifecycle().adopted().await;
                    next.run(request).await
                }
            });
            channel = Channel::new(after_login.layer(channel));
        }
        let to_server = self.router.reverse(channel.limits(terms.sizes));
        presence.begin()(Some(Box::new(|| to_server)));
        spawn(self.run(
            (reverse, Direction::Reverse(drained), None),
            presence,
            router,
            drain,
        ));
        connection
    }

    async fn run<L: Quic>(
        self,
        (link, direction, first): (L, Direction, Option<FirstStream<L>>),
        presence: Presence,
        router: Router,
        drain: Drain,
    ) {
        // The calls are dropped after the connection is closed, so that their streams are not reset before.
        let mut served = pin!(link::serve_in(
            (link.clone(), direction, first),
            Arc::new(router),
            self.services,
            self.limits,
            self.calls,
            &self.peaks,
            drain,
        ));
        tokio::select! {
            biased;
            reason = presence.session.closed() => link.close(CloseCode::Done, reason.message()),
            () = &mut served => presence.session.close(&link.end_reason()),
        }
    }
}
