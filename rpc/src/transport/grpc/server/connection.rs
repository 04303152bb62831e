//! [`ConnectionContext`]: state that the calls of a connection share, and the responses to these calls over HTTP/2 and HTTP/1.1.

use std::{
    future::pending,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use http_body::{Body as HttpBody, Frame};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tonic::body::Body as TonicBody;

use super::caller::Callers;
#[cfg(feature = "grpc-connect")]
use super::connect::{self, ConnectBody};
#[cfg(feature = "grpc-web")]
use super::web::{self, WebBody};
use super::{
    call::{answer, refused},
    shutdown::{ConnectionShutdown, MaxAge},
    state::{ServerState, TonicService},
    tonic_service::{self, TonicServiceBody},
};
use crate::call::HttpCaller;
use crate::{
    admission::Accounts,
    call::Subscribed,
    call::{Peer, Standing},
    connection::{NetworkPath, Phase},
    metadata::CONNECTION_REFUSED,
    peers::{Presence, Session, Traffic},
    server::Router,
    status::{Result, Status},
    transport::grpc::{http2::ReceivedBody, protocol::Outbound},
};

/// State that the calls of a connection share.
pub(crate) struct ConnectionContext {
    pub(crate) shared: Arc<ServerState>,
    pub(crate) router: Arc<Router>,
    pub(crate) session: Session,
    /// The answer to all calls of a client that was not admitted. gRPC has no status for a connection.
    pub(super) refusal: Option<Status>,
    pub(crate) peer: Peer,
    pub(super) callers: Callers,
    pub(crate) accounts: Arc<Accounts>,
    /// Number of calls in flight.
    pub(crate) calls: AtomicUsize,
    /// Number of those calls that end at the shutdown, and whether there ever was one.
    pub(super) subscriptions: AtomicUsize,
    pub(super) has_subscribed: AtomicBool,
    /// Set by a call that waits until its response is written.
    pub(crate) has_large_response: AtomicBool,
    /// Notifies the calls in flight that they are aborted.
    pub(crate) abort: Arc<Notify>,
    #[cfg(feature = "grpc-web")]
    drains: AtomicBool,
    is_aborted: AtomicBool,
}

impl ConnectionContext {
    /// Creates the state of a connection, whose session lasts until the [`Presence`] is dropped.
    pub(crate) async fn new(
        shared: &Arc<ServerState>,
        peer: Peer,
        socket: HttpCaller,
        meter: impl Fn() -> Traffic + Send + 'static,
    ) -> (Arc<Self>, Presence) {
        let accounts = shared.accounts(&peer);
        let (presence, router) = shared
            .router
            .for_connection(peer, "grpc", accounts.standing);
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
        presence.begin()(None);
        let connection = Self::with(shared, Arc::new(router), &presence, accounts, socket);
        (
            Arc::new(Self {
                refusal,
                ..connection
            }),
            presence,
        )
    }

    /// Creates the state of a request that another HTTP server has received. Its handler has no session.
    pub(super) fn of_request(shared: &Arc<ServerState>, peer: Peer, socket: HttpCaller) -> Self {
        let accounts = shared.accounts(&peer);
        let presence = Presence::new(peer, "grpc", None, None);
        Self::with(
            shared,
            Arc::clone(&shared.router),
            &presence,
            accounts,
            socket,
        )
    }

    fn with(
        shared: &Arc<ServerState>,
        router: Arc<Router>,
        presence: &Presence,
        accounts: Arc<Accounts>,
        socket: HttpCaller,
    ) -> Self {
        Self {
            callers: Callers::new(socket, router.extensions.clone()),
            router,
            session: presence.session.clone(),
            refusal: None,
            shared: Arc::clone(shared),
            accounts,
            peer: presence.session.peer().clone(),
            calls: AtomicUsize::new(0),
            subscriptions: AtomicUsize::new(0),
            has_subscribed: AtomicBool::new(false),
            has_large_response: AtomicBool::new(false),
            abort: Arc::default(),
            #[cfg(feature = "grpc-web")]
            drains: AtomicBool::new(false),
            is_aborted: AtomicBool::new(false),
        }
    }

    /// Returns whether the client may not call any method. The connection is then closed after a short time.
    pub(crate) fn is_unknown(&self) -> bool {
        self.accounts.standing == Some(Standing::Unknown)
    }

    /// Records why the connection drains, and returns whether its client is unknown. If that client has
    /// gained a role meanwhile, its calls may complete.
    pub(super) fn on_drain(&self, shutdown: &mut ConnectionShutdown) -> bool {
        let change = self
            .shared
            .standing(&self.peer)
            .cmp(&self.accounts.standing);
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

    /// Returns the shutdown sequence of the connection. Before it drains, the connection waits for another call for at most `patience`.
    pub(crate) fn shutdown(&self, patience: Duration) -> ConnectionShutdown {
        let Self { shared, .. } = self;
        if self.refusal.is_some() {
            ConnectionShutdown::of_unknown_peer(shared.admission.shutdown().0)
        } else if self.is_unknown() {
            ConnectionShutdown::of_unknown_peer(shared.admission.shutdown().0)
                .ending_with(self.session.clone())
        } else {
            let max_age = if self.callers.socket.is_irreplaceable {
                MaxAge::default()
            } else {
                shared.max_age
            };
            ConnectionShutdown::new(shared.admission.shutdown().0, max_age, patience)
                .ending_with(self.session.clone())
        }
    }

    /// Waits until the client has a lower standing than after its handshake, because it has lost a role. The connection is then drained. If
    /// the client connects again, it gets the rights of its new standing.
    pub(crate) async fn demoted(&self) {
        let Some(standing) = self.accounts.standing else {
            return pending().await;
        };
        loop {
            sleep(STANDING_INTERVAL).await;
            if self.shared.standing(&self.peer) < Some(standing) {
                tracing::debug!(peer = %self.peer, ?standing, "the client of a connection has lost a role");
                return;
            }
        }
    }

    /// Logs that a response was ended because its client does not read it. `limit` is the limit for all unread responses.
    pub(crate) fn report_unread(&self, limit: usize) {
        if let Some(left_out) = self.shared.unread_responses.permit() {
            tracing::warn!(
                peer = %self.peer, limit, left_out,
                "ended a response that its client does not read: no room is left for it among the bytes of unread responses that \
                 GrpcServer::max_unread_bytes allows (MAX_UNREAD_BYTES by default)"
            );
        }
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
        self.is_aborted.store(true, Ordering::Relaxed);
        self.abort.notify_waiters();
    }

    /// Waits until the calls in flight are aborted. Returns immediately if this has already happened.
    pub(crate) async fn aborted(&self) {
        // The future is created before the flag is read, and `abort` sets the flag before it notifies. So either the flag is set, or the
        // future receives the notification.
        let abort = self.abort.notified();
        if !self.is_aborted() {
            abort.await;
        }
    }

    /// Returns whether the calls were aborted and further calls are rejected.
    pub(crate) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }

    /// Responds to a request, which may use gRPC, gRPC-Web or the Connect protocol.
    pub(crate) fn answer<B>(
        &self,
        refusal: Option<Status>,
        request: http::Request<B>,
    ) -> impl Future<Output = http::Response<ResponseBody>>
    where
        B: HttpBody<Data = Bytes> + ReceivedBody + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        #[cfg(feature = "grpc-web")]
        match &self.shared.web {
            Some(origins) if web::may_be_meant(&request) => {
                // Boxed, so that the futures of all other calls stay small.
                Box::pin(self.answer_web(origins, refusal, request)).left_future()
            }
            _ => self.answer_grpc(refusal, request).right_future(),
        }
        #[cfg(not(feature = "grpc-web"))]
        self.answer_grpc(refusal, request)
    }

    /// Returns the service of tonic that a request is for.
    pub(super) fn tonic_service<B>(&self, request: &http::Request<B>) -> Option<&dyn TonicService> {
        let services = &self.shared.tonic_services;
        if services.is_empty() {
            return None;
        }
        let name = request.uri().path().split('/').nth(1).unwrap_or_default();
        services.get(name).map(|service| &**service)
    }

    /// Responds to a request that may use gRPC-Web or the Connect protocol.
    #[cfg(feature = "grpc-web")]
    async fn answer_web<B>(
        &self,
        origins: &web::Origins,
        refusal: Option<Status>,
        request: http::Request<B>,
    ) -> http::Response<ResponseBody>
    where
        B: HttpBody<Data = Bytes> + ReceivedBody + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        match web::incoming(origins, request) {
            web::Incoming::Plain(request) => {
                #[cfg(feature = "grpc-connect")]
                if let Some(server) = self
                    .connect(origins)
                    .filter(|_| connect::is_meant(&request))
                {
                    let response = server.answer(request, self.refused(refusal)).await;
                    return response.map(|body| ResponseBody::Connect(Box::new(body)));
                }
                self.answer_grpc(refusal, request).await
            }
            web::Incoming::Answered(response) => {
                response.map(|()| ResponseBody::Router(Outbound::nothing()))
            }
            web::Incoming::Web(call, request) => {
                let response = if call.is_json {
                    self.answer_json(origins, refusal, request).await
                } else {
                    self.answer_grpc(refusal, request).await
                };
                call.outgoing(response)
                    .map(|body| ResponseBody::Web(Box::new(body)))
            }
        }
    }

    /// Responds to a call of gRPC-Web with JSON, which needs the descriptors of the Connect protocol.
    #[cfg(feature = "grpc-web")]
    #[cfg_attr(
        not(feature = "grpc-connect"),
        allow(
            unused_variables,
            clippy::unused_async,
            reason = "JSON needs the feature"
        )
    )]
    async fn answer_json(
        &self,
        origins: &web::Origins,
        refusal: Option<Status>,
        request: http::Request<TonicBody>,
    ) -> http::Response<ResponseBody> {
        #[cfg(feature = "grpc-connect")]
        if let Some(server) = self.connect(origins) {
            let response = server.answer_web(request, self.refused(refusal)).await;
            return response.map(|body| ResponseBody::Connect(Box::new(body)));
        }
        let why = "the server accepts only protobuf; `GrpcServer::connect_protocol` enables JSON";
        let mut response = refused(&Status::unimplemented(why)).map(ResponseBody::Router);
        *response.status_mut() = http::StatusCode::UNSUPPORTED_MEDIA_TYPE;
        response
    }

    #[cfg(feature = "grpc-connect")]
    fn connect<'a>(&'a self, origins: &'a web::Origins) -> Option<connect::Server<'a>> {
        Some(connect::Server {
            protocol: self.shared.connect.as_ref()?,
            origins,
            router: &self.router,
            options: &self.shared.options,
            accounts: &self.accounts,
            peer: &self.peer,
            callers: &self.callers,
        })
    }

    /// Resolves at once if the server has no room for a call, and otherwise when it aborts the call.
    #[cfg(feature = "grpc-connect")]
    async fn refused(&self, refusal: Option<Status>) -> Status {
        if refusal.is_none() {
            self.aborted().await;
        }
        refusal.unwrap_or_else(|| self.abort_status())
    }

    fn answer_grpc<B>(
        &self,
        refusal: Option<Status>,
        request: http::Request<B>,
    ) -> impl Future<Output = http::Response<ResponseBody>>
    where
        B: HttpBody<Data = Bytes> + ReceivedBody + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if let Some(service) = self.tonic_service(&request) {
            // Boxed, so that the futures of all other calls stay small.
            return Box::pin(self.answer_by_tonic(service, refusal, request)).left_future();
        }
        let (router, options) = (&self.router, &self.shared.options);
        let (accounts, peer) = (Some(&*self.accounts), self.peer.clone());
        answer(
            &**router,
            options,
            accounts,
            peer,
            &self.callers,
            refusal,
            request,
        )
        .map(|response| response.map(ResponseBody::Router))
        .right_future()
    }

    async fn answer_by_tonic<B>(
        &self,
        service: &dyn TonicService,
        refusal: Option<Status>,
        request: http::Request<B>,
    ) -> http::Response<ResponseBody>
    where
        B: HttpBody<Data = Bytes> + ReceivedBody + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        // This service is outside of the router, whose last check it must repeat. A request of another HTTP server has no session.
        if let Some(status) =
            refusal.or_else(|| self.router.extensions.get::<Session>()?.check_alive().err())
        {
            return refused(&status).map(ResponseBody::Router);
        }
        let mut request = request.map(|mut body| {
            body.may_stall();
            TonicBody::new(body)
        });
        request.extensions_mut().insert(self.peer.clone());
        if let Some(connection) = &self.callers.socket.for_tonic {
            request.extensions_mut().extend(connection.0.clone());
        }
        answer_by_tonic(service, request).await
    }
}

/// Runs a service of tonic within the deadline of the request. A panic ends only this call.
pub(crate) async fn answer_by_tonic(
    service: &dyn TonicService,
    request: http::Request<TonicBody>,
) -> http::Response<ResponseBody> {
    match tonic_service::call(service, request).await {
        Ok(response) => response.map(ResponseBody::Tonic),
        Err(status) => refused(&status).map(ResponseBody::Router),
    }
}

/// Interval at which a server with roles checks whether the client of a connection has lost a role.
const STANDING_INTERVAL: Duration = Duration::from_secs(5);

/// Reason for closing the connection of a client that may not call any method. It reveals neither services nor roles.
pub(crate) const UNKNOWN_PEER: &str = "the server closes connections of clients that are not in its file of roles: ask its operator to add the key of this client there";

/// Returns the status of calls whose response was not read before their deadline.
pub(crate) fn response_not_read() -> Status {
    Status::deadline_exceeded("the response was not read to its end before the deadline")
}

/// Body of a response: from the router or from a tonic service, and possibly wrapped for gRPC-Web.
pub(crate) enum ResponseBody {
    Router(Outbound),
    Tonic(TonicServiceBody),
    #[cfg(feature = "grpc-web")]
    Web(Box<WebBody<Self>>),
    #[cfg(feature = "grpc-connect")]
    Connect(Box<ConnectBody>),
}

impl ResponseBody {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Router(body) => body.deadline(),
            Self::Tonic(body) => body.deadline(),
            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.inner().deadline(),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body.deadline(),
        }
    }

    /// Returns the number of bytes that the body holds in addition to the chunks that it has returned.
    pub(crate) fn held_bytes(&self) -> usize {
        match self {
            Self::Router(body) => body.held_bytes(),
            Self::Tonic(_) => 0,
            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.inner().held_bytes(),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(_) => 0,
        }
    }

    pub(crate) fn abort(&mut self, status: Status) {
        match self {
            Self::Router(body) => body.abort(status),
            Self::Tonic(_) => *self = Self::Router(Outbound::ended(status)),
            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.inner_mut().abort(status),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body.abort(&status),
        }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Router(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Tonic(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            #[cfg(feature = "grpc-web")]
            Self::Web(body) => Pin::new(body).poll_frame(cx),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body
                .poll_chunk(cx)
                .map(|chunk| Some(Ok(Frame::data(chunk?)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Router(body) => body.is_end_stream(),
            Self::Tonic(body) => body.is_end_stream(),
            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.is_end_stream(),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body.has_ended(),
        }
    }
}
