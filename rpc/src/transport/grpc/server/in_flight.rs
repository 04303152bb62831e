//! [`InFlight`]: a call in flight, with its place among the calls of the server and the part of its response that the client has not read.
//!
//! `h2` and `hyper` accept a message of any size and keep it until the client reads it. The data of responses therefore has a type of its
//! own, [`Chunk`], which records how much of it was written to the socket. A call keeps its place until everything was written.

use std::{
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use http_body::{Body as HttpBody, Frame};

use super::{
    call::Admitted, connection::ConnectionContext, protocols::ResponseBody, unsent::Unsent,
};
use crate::{
    call::{LARGE_RESPONSE_BYTES, MethodSlot, Subscribed},
    message::{MethodDescriptor, Result, Status},
    server::admission::CallPermit,
};

/// Maximum size of the rest of a response whose client is not watched. Such responses are limited by the number of calls.
pub(super) const UNWATCHED_BYTES: usize = 16 * 1024;

/// A call in flight.
pub(crate) struct InFlight {
    connection: Arc<ConnectionContext>,
    /// `None` if the call was refused.
    _permit: Option<CallPermit>,
    is_subscription: AtomicBool,
    unsent: Unsent,
}

impl InFlight {
    /// Begins a call, which is refused if the server or the client has no room for it.
    ///
    /// Calls that arrive during a drain are served, because their clients could not know about it.
    pub(crate) fn begin(
        connection: &Arc<ConnectionContext>,
        method: Option<&'static MethodDescriptor>,
    ) -> (Arc<Self>, Admitted) {
        connection.calls.fetch_add(1, Relaxed);
        let ConnectionContext {
            caller, session, ..
        } = &**connection;
        let mut permit = None;
        let memory = session.check_alive().and_then(|()| {
            let (place, memory) = caller.admit_call(method)?;
            permit = Some(place);
            Ok(memory)
        });
        let memory = memory.map_err(|status| {
            connection.refusal.clone().unwrap_or_else(|| {
                if let Some(activity) = session.activity() {
                    activity.refused(status.message());
                }
                status
            })
        });
        let call = Self {
            connection: Arc::clone(connection),
            _permit: permit,
            unsent: Unsent::default(),
            is_subscription: AtomicBool::new(false),
        };
        (Arc::new(call), Admitted::new(method, memory.map(Some)))
    }

    /// Finds out whether the response ends at the shutdown. Call the function when the handler has answered.
    pub(super) fn watch<'a>(&'a self, admitted: &mut Admitted) -> impl FnOnce() + use<'a> {
        let streams = admitted.method.map_or_else(
            || self.connection.shared.has_routes(),
            |method| method.shape.server_streams(),
        );
        let subscribed = streams.then(Subscribed::default);
        admitted.subscribed.clone_from(&subscribed);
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
    }
}

/// A part of a response. It counts as unsent until it was written to the socket or dropped.
#[derive(Default)]
pub(crate) struct Chunk {
    bytes: Bytes,
    /// `None` for the data of a link, and for an empty chunk that only ends a response.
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

/// Data of a link, which counts its unsent responses itself.
impl From<Bytes> for Chunk {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, call: None }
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
            call.connection.sent_bytes.fetch_add(count as u64, Relaxed);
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
        let chunk = |mut bytes: Bytes| {
            if bytes.len() > LARGE_RESPONSE_BYTES && !body.sends_messages_unchanged() {
                bytes = call
                    .connection
                    .caller
                    .memory()
                    .queue(MethodSlot::NONE, bytes);
            }
            Chunk::new(bytes, call)
        };
        polled.map_ok(|frame| frame.map_data(chunk))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(ResponseBody::is_end_stream)
    }
}

/// Completes when a response must make way, because its client reads nothing. Never completes if the response ends before that.
pub(crate) async fn left_unread(call: Weak<InFlight>) {
    if let Some(connection) = call.upgrade().map(|call| Arc::clone(&call.connection)) {
        let memory = connection.caller.memory();
        let is_large = || {
            call.upgrade()
                .is_some_and(|call| call.unsent.bytes() > UNWATCHED_BYTES)
        };
        memory
            .left_unread(|| connection.sent_bytes.load(Relaxed), is_large)
            .await;
    } else {
        std::future::pending().await
    }
}
