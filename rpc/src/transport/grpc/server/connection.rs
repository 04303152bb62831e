//! [`ConnectionContext`]: state that the calls of a connection share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

#[cfg(feature = "grpc-connect")]
use futures_util::future::Either;
use tokio::{sync::SetOnce, time::sleep};

use super::{
    call::Admitted,
    caller::Callers,
    link_offer::LinkOffer,
    protocols::{Protocols, ResponseBody},
    shutdown::{ConnectionShutdown, MaxAge},
    state::ServerState,
};
use crate::{
    call::{
        Arrival, HttpCaller, Peer, Standing, Subscribed,
        connection::{NetworkPath, Phase},
    },
    message::{CONNECTION_REFUSED, Status},
    server::{
        Router,
        admission::Caller,
        peers::{Presence, Session, Traffic},
    },
    transport::grpc::http2::ReceivedBody,
};

/// State that the calls of a connection share.
pub(crate) struct ConnectionContext {
    pub(crate) shared: Arc<ServerState>,
    pub(crate) router: Arc<Router>,
    pub(crate) session: Session,
    /// The answer to all calls of a client that was not admitted. gRPC has no status for a connection.
    pub(super) refusal: Option<Status>,
    pub(super) link_offer: Option<Box<LinkOffer>>,
    pub(crate) peer: Peer,
    pub(super) callers: Callers,
    pub(crate) caller: Arc<Caller>,
    /// Number of calls in flight.
    pub(crate) calls: AtomicUsize,
    /// Number of those calls that end at the shutdown, and whether there ever was one.
    pub(super) subscriptions: AtomicUsize,
    pub(super) has_subscribed: AtomicBool,
    /// Bytes of the bodies of responses that were written to the socket.
    pub(super) sent_bytes: AtomicU64,
    /// Set by a call that waits until its response is written.
    pub(crate) has_large_response: AtomicBool,
    /// Notifies the calls in flight that they are aborted.
    pub(crate) abort: Arc<SetOnce<()>>,
    #[cfg(feature = "grpc-web")]
    drains: AtomicBool,
    /// Leads to the route that takes over this connection of HTTP/1.1 after the current response.
    #[cfg(feature = "grpc-connect")]
    pub(super) upgraded: std::sync::Mutex<Option<tokio::io::DuplexStream>>,
}

impl ConnectionContext {
    /// Creates the state of a connection, whose session lasts until the [`Presence`] is dropped.
    pub(crate) async fn new(
        shared: &Arc<ServerState>,
        caller: Arc<Caller>,
        socket: HttpCaller,
        meter: impl Fn() -> Traffic + Send + 'static,
    ) -> (Arc<Self>, Presence) {
        let (mut presence, router) =
            shared
                .router
                .for_connection(caller.peer().clone(), "grpc", caller.standing());
        if let Some(activity) = presence.session.activity() {
            activity.set_meter(move || Traffic {
                path: socket.address.map(NetworkPath::Direct),
                ..meter()
            });
        }
        let refusal = Box::pin(presence.admit(router.admit.as_ref()))
            .await
            .err()
            .map(|mut status| {
                status
                    .metadata_mut()
                    .append(CONNECTION_REFUSED, "1")
                    .expect("the entry is valid");
                status
            });
        let link_offer = match refusal {
            None => Box::pin(LinkOffer::to(&caller, &mut presence, shared)).await,
            Some(_) => None,
        };
        presence.begin()(None);
        let arrival = Arrival {
            memory: Some(Arc::clone(caller.memory())),
            ..router.arrival()
        };
        let connection = Self {
            callers: Callers::new(socket, arrival),
            router: Arc::new(router),
            session: presence.session.clone(),
            refusal,
            link_offer: link_offer.map(Box::new),
            shared: Arc::clone(shared),
            caller,
            peer: presence.session.peer().clone(),
            calls: AtomicUsize::new(0),
            subscriptions: AtomicUsize::new(0),
            has_subscribed: AtomicBool::new(false),
            sent_bytes: AtomicU64::new(0),
            has_large_response: AtomicBool::new(false),
            abort: Arc::default(),
            #[cfg(feature = "grpc-web")]
            drains: AtomicBool::new(false),
            #[cfg(feature = "grpc-connect")]
            upgraded: std::sync::Mutex::default(),
        };
        (Arc::new(connection), presence)
    }

    /// Returns whether the client may not call any method. The connection is then closed after a short time.
    pub(crate) fn is_unknown(&self) -> bool {
        self.caller.standing() == Some(Standing::Unknown)
    }

    /// Records why the connection drains, and returns whether its client is unknown. If that client has
    /// gained a role meanwhile, its calls may complete.
    pub(super) fn on_drain(&self, shutdown: &mut ConnectionShutdown) -> bool {
        let change = self.caller.current_standing().cmp(&self.caller.standing());
        if self.is_unknown() && self.refusal.is_none() && change.is_gt() {
            shutdown.spare_calls();
        }
        let reason = if self.shared.admission.is_draining() {
            "the server has shut down"
        } else if change.is_ne() {
            "the roles of the peer have changed"
        } else if self.is_unknown() {
            "the server does not know this client"
        } else {
            "the connection has reached its maximum age"
        };
        self.session
            .lifecycle()
            .enter(Phase::Draining(Status::unavailable(reason)));
        self.is_unknown() && change.is_eq()
    }

    /// Returns the status of aborted calls.
    pub(super) fn abort_status(&self) -> Status {
        Status::unavailable(match self.session.lifecycle().end() {
  Some(reason) => format!("the server has closed the connection: {}", reason.message()),
  None => "the server has shut down the connection before the call ended: its grace period is over".to_owned(),
 })
    }

    /// Resolves when a subscriber has had time to take the end of its streams, and has no other calls. It
    /// can resume elsewhere, while all other clients wait for the restart. Create it when the drain begins.
    pub(super) async fn subscriber_overdue(&self) {
        let only_subscribes = || {
            self.has_subscribed.load(Ordering::Relaxed)
                && self.calls.load(Ordering::Relaxed) <= self.subscriptions.load(Ordering::Relaxed)
                && self.shared.admission.is_draining()
        };
        loop {
            // The response of a call that has just ended needs time to leave the socket.
            let before = only_subscribes();
            sleep(Subscribed::GRACE).await;
            if before && only_subscribes() {
                return;
            }
        }
    }

    /// Returns the shutdown sequence of the connection. Before it drains, the connection waits for another call for at most `max_wait`.
    pub(crate) fn shutdown(&self, max_wait: Duration) -> ConnectionShutdown {
        let server = self.shared.admission.shutdown().0;
        let shutdown = if self.refusal.is_some() {
            return ConnectionShutdown::of_unknown_peer(server);
        } else if self.is_unknown() {
            ConnectionShutdown::of_unknown_peer(server)
        } else if self.callers.socket.is_irreplaceable {
            ConnectionShutdown::new(server, MaxAge::default(), max_wait)
        } else {
            ConnectionShutdown::new(server, self.shared.max_age, max_wait)
        };
        shutdown.ending_with(self.session.clone())
    }

    /// Announces the end of the connection in the next response over HTTP/1.1. HTTP/2 uses GOAWAY instead.
    #[cfg(feature = "grpc-web")]
    pub(crate) fn drain(&self) {
        self.drains.store(true, Ordering::Relaxed);
    }

    #[cfg(feature = "grpc-web")]
    pub(crate) fn drains(&self) -> bool {
        self.drains.load(Ordering::Relaxed)
    }

    /// Ends the calls in flight with `UNAVAILABLE` and rejects further calls.
    pub(crate) fn abort(&self) {
        tracing::debug!(peer = %self.peer, "the grace period of a connection is over; aborting its calls in flight");
        let _ = self.abort.set(());
    }

    /// Waits until the calls in flight are aborted. Returns immediately if this has already happened.
    pub(crate) async fn aborted(&self) {
        self.abort.wait().await;
    }

    /// Returns whether the calls were aborted and further calls are rejected.
    pub(crate) fn is_aborted(&self) -> bool {
        self.abort.initialized()
    }

    /// Responds to a request.
    pub(crate) fn answer<B: ReceivedBody>(
        &self,
        admitted: Admitted,
        request: http::Request<B>,
    ) -> impl Future<Output = http::Response<ResponseBody>> {
        #[cfg(feature = "grpc-connect")]
        match &self.shared.routes {
            Some(routes) if super::grpc_web::may_be_meant(&request) => {
                // Boxed, so that the futures of calls stay small.
                Either::Left(Box::pin(routes.answer(self, admitted, request)))
            }
            _ => Either::Right(self.answer_call(admitted, request)),
        }
        #[cfg(not(feature = "grpc-connect"))]
        self.answer_call(admitted, request)
    }

    pub(super) fn answer_call<B: ReceivedBody>(
        &self,
        admitted: Admitted,
        request: http::Request<B>,
    ) -> impl Future<Output = http::Response<ResponseBody>> {
        let protocols = Protocols {
            shared: &self.shared,
            router: &self.router,
            peer: &self.peer,
            callers: &self.callers,
        };
        protocols.answer(admitted, request, || async {
            self.aborted().await;
            self.abort_status()
        })
    }
}

/// Reason for closing the connection of a client that may not call any method. It reveals neither services nor roles.
pub(crate) const UNKNOWN_PEER: &str = "the server closes connections of clients that are not in its file of roles: ask its operator to add the key of this client there";

/// Returns the status of calls whose response was not read before their deadline.
pub(crate) fn response_not_read() -> Status {
    Status::deadline_exceeded("the response was not read to its end before the deadline")
}
