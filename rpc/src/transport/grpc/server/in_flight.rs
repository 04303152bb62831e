//! [`InFlight`]: a call in flight, with its place among the calls of the server and the part of its response that the client has not read.
//!
//! `h2` and `hyper` accept a message of any size and keep it until the client reads it. The data of responses therefore has a type of its
//! own, [`Chunk`], which records how much of it was written to the socket. A call keeps its place until everything was written.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use http_body::{Body as HttpBody, Frame};
use tokio::time::sleep;

use super::{
    call::{deadline, is_critical},
    connection::{ConnectionContext, ResponseBody},
    unsent::Unsent,
};
use crate::{
    admission::{Charge, Exceeded, Full, Rank},
    call::{Method, Subscribed},
    dispatch::Dispatch as _,
    peers::Listed,
    status::{Result, Status},
    transport::grpc::config::UNREAD_TIME,
};

/// Maximum size of the rest of a response whose client is not watched. Such responses are limited by the number of calls.
pub(super) const UNWATCHED_BYTES: usize = 16 * 1024;

/// A call in flight.
pub(crate) struct InFlight {
    connection: Arc<ConnectionContext>,
    /// `None` if the call was refused.
    place: Option<Rank>,
    is_subscription: AtomicBool,
    unsent: Unsent,
    /// Shows a call of a tonic service to inspection. The router shows all others.
    listed: OnceLock<Listed>,
}

impl InFlight {
    /// Begins a call. Returns the status `RESOURCE_EXHAUSTED` too if the server or the client has as many calls in flight as permitted.
    ///
    /// Calls that arrive during a drain are served, because their clients could not know about it.
    pub(crate) fn begin(
        connection: &Arc<ConnectionContext>,
        path: &str,
    ) -> (Arc<Self>, Option<Status>) {
        connection.calls.fetch_add(1, Relaxed);
        let ended = connection.session.check_alive().err();
        let (place, refusal) = match connection.accounts.admit(
            |it| it.take(1).is_ok(),
            || may_use_reserve(connection, path),
        ) {
            admitted if ended.is_some() => {
                admitted
                    .into_iter()
                    .for_each(|place| connection.accounts.of(place).give_back(1));
                (None, connection.refusal.clone().or(ended))
            }
            // Another connection of the client has taken its last place at the same time.
            Ok(place) if connection.accounts.in_flight() > connection.accounts.max_calls => {
                connection.accounts.of(place).give_back(1);
                (None, Some(refusal_of_certificate(connection)))
            }
            Ok(place) => (Some(place), None),
            Err(Full::Peer) => (None, Some(refusal_of_certificate(connection))),
            Err(_) => (
                None,
                Some(refusal(connection, connection.accounts.calls.limit())),
            ),
        };
        if let (Some(status), None) = (&refusal, &connection.refusal) {
            connection
                .session
                .activity()
                .inspect(|it| it.refused(status.message()));
        }
        let call = Self {
            listed: OnceLock::new(),
            connection: Arc::clone(connection),
            place,
            unsent: Unsent::default(),
            is_subscription: AtomicBool::new(false),
        };
        (Arc::new(call), refusal)
    }

    /// Finds out whether the response ends at the shutdown. Call the function when the handler has answered.
    pub(super) fn watch<'a, B>(
        &'a self,
        request: &mut http::Request<B>,
    ) -> impl FnOnce() + use<'a, B> {
        if let Some(activity) = self.connection.session.activity()
            && self.connection.tonic_service(request).is_some()
        {
            let method = Method::Path(request.uri().path().into());
            let deadline = deadline(request.headers(), &method).ok().flatten();
            self.listed
                .get_or_init(|| activity.begin(method, deadline, false));
        }
        let method = self.connection.router.resolve(request.uri().path());
        let subscribed = method.filter(|it| it.shape.server_streams()).map(|_| {
            request
                .extensions_mut()
                .get_or_insert_default::<Subscribed>()
                .clone()
        });
        move || {
            if subscribed.is_some_and(|it| it.0.get().is_some()) {
                self.is_subscription.store(true, Relaxed);
                self.connection.subscriptions.fetch_add(1, Relaxed);
                self.connection.has_subscribed.store(true, Relaxed);
            }
        }
    }

    /// Completes when the response was sent, except for a small rest.
    pub(crate) fn poll_sent(&self, cx: &Context<'_>) -> Poll<()> {
        self.unsent.poll_sent(cx, UNWATCHED_BYTES)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if *self.is_subscription.get_mut() {
            self.connection.subscriptions.fetch_sub(1, Relaxed);
        }
        self.connection.calls.fetch_sub(1, Relaxed);
        if let Some(place) = self.place {
            self.connection.accounts.of(place).give_back(1);
        }
    }
}

/// Returns whether the server declares the method as critical, and the client may call it.
#[cold]
fn may_use_reserve(connection: &ConnectionContext, path: &str) -> bool {
    let router = &connection.shared.router;
    is_critical(router.resolve(path)) && router.permits(&connection.peer, path)
}

#[cold]
fn refusal(connection: &ConnectionContext, limit: usize) -> Status {
    let ConnectionContext {
        shared,
        peer,
        accounts,
        ..
    } = connection;
    if let Some(left_out) = shared.refused_calls.permit() {
        tracing::warn!(
            %peer, standing = ?accounts.standing, limit, left_out,
            "refused a call: no place is left for its client among the calls that GrpcConfig::max_calls allows"
        );
    }
    let message = if accounts.standing.is_none() {
        format!(
            "{limit} calls are in flight on this server, as many as GrpcConfig::max_calls allows: wait for some to end"
        )
    } else {
        format!(
            "no place is left for this client among the {limit} calls that GrpcConfig::max_calls allows on this server: wait for some to end"
        )
    };
    Status::resource_exhausted(message).with_not_accepted()
}

#[cold]
fn refusal_of_certificate(connection: &ConnectionContext) -> Status {
    let ConnectionContext {
        shared,
        peer,
        accounts,
        ..
    } = connection;
    let limit = accounts.max_calls;
    if let Some(left_out) = shared.refused_calls.permit() {
        tracing::warn!(
            %peer, limit, left_out,
            "refused a call: its certificate has half of the calls in flight that GrpcConfig::max_calls allows"
        );
    }
    Status::resource_exhausted(format!(
        "{limit} calls of this certificate are in flight, half of what GrpcConfig::max_calls allows: a single certificate may hold all calls \
         only up to MAX_CALLS_OF_ONE_CERTIFICATE"
    ))
    .with_not_accepted()
}

/// A part of a response. It counts as unsent until it was written to the socket or dropped.
#[derive(Default)]
pub(crate) struct Chunk {
    bytes: Bytes,
    /// `None` for an empty chunk that only ends a response.
    call: Option<Arc<InFlight>>,
}

impl Chunk {
    pub(crate) fn new(bytes: Bytes, call: &Arc<InFlight>) -> Self {
        call.unsent.pass(bytes.len());
        Self {
            bytes,
            call: Some(Arc::clone(call)),
        }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if let Some(call) = &self.call {
            call.unsent.advance(count);
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if let Some(call) = &self.call {
            call.unsent.end_chunk(self.bytes.len());
        }
    }
}

/// Body of a response that records how much of it was sent.
pub(crate) struct Recorded {
    /// `None` after [`end`](Self::end).
    body: Option<ResponseBody>,
    call: Arc<InFlight>,
}

impl Recorded {
    pub(crate) const fn new(body: ResponseBody, call: Arc<InFlight>) -> Self {
        let body = Some(body);
        Self { body, call }
    }

    /// Discards the remaining messages and ends the response with `status`.
    pub(crate) fn abort(&mut self, status: Status) {
        if let Some(body) = &mut self.body {
            body.abort(status);
        }
    }

    /// [Aborts](Self::abort) the response with the reason why its connection ends.
    pub(crate) fn end_with_connection(&mut self) {
        self.abort(self.call.connection.abort_status());
    }

    /// Drops the body, and with it the handler. The chunks that it has returned are still sent.
    pub(crate) fn end(&mut self) {
        self.body = None;
        self.call.unsent.hold(0);
    }
}

impl HttpBody for Recorded {
    type Data = Chunk;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, Self::Error>>> {
        let Self { body, call } = self.get_mut();
        let Some(body) = body else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(&mut *body).poll_frame(cx);
        call.unsent.hold(body.held_bytes());
        polled.map_ok(|frame| frame.map_data(|bytes| Chunk::new(bytes, call)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(ResponseBody::is_end_stream)
    }
}

/// Charges the memory of a response to its client whenever the client has read nothing for [`UNREAD_TIME`]. Completes with the limit when
/// there is no room, and never if the response ends before that.
///
/// # Cancel safety
/// Dropping the future returns the charge.
pub(crate) async fn unread_over_limit(call: Weak<InFlight>) -> usize {
    let mut watched = call.upgrade().map(|call| {
        let account = Arc::clone(&call.connection.accounts.unread_bytes);
        (Charge::new(account), call.unsent.sent_bytes())
    });
    while let Some((charge, sent_bytes)) = &mut watched {
        sleep(UNREAD_TIME).await;
        let Some(call) = call.upgrade() else {
            break;
        };
        let before = mem::replace(sent_bytes, call.unsent.sent_bytes());
        let has_read = *sent_bytes != before;
        let unread_bytes = if has_read { 0 } else { call.unsent.bytes() };
        if let Err(Exceeded(limit)) = charge.set(unread_bytes) {
            return limit;
        }
    }
    drop(watched);
    std::future::pending().await
}
