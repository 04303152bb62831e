//! [`Streams`]: runs calls on the streams of an HTTP/2 connection.

use std::{
    future::poll_fn,
    mem::DropGuard,
    pin::Pin,
    sync::Arc,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    task::{Context, Waker},
};

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use sync_wrapper::SyncWrapper;
use tokio_util::task::AbortOnDropHandle;

use super::call::{MessageOptions, Origin, PendingCall, encode_request};
use crate::{
    call::{Request, Response},
    message::{METADATA_ADVICE, Result, Status},
    platform::Handle,
    transport::{
        grpc::{
            http2::{Head, Pump, ReceiveBuffer, RecvBody},
            protocol::{
                Outbound,
                headers::LINE,
                status::{self, Sent},
            },
        },
        link::wire::metadata_fits,
    },
};

/// The handle of `h2` that opens streams, with the settings of the calls. The connection stays open while a clone exists.
#[derive(Clone)]
pub(super) struct Streams {
    pub(super) send: SendRequest<Bytes>,
    pub(super) receive_buffer: Arc<ReceiveBuffer>,
    pub(super) origin: Origin,
    pub(super) options: Arc<MessageOptions>,
    pub(super) runtime: Handle,
    /// Random number, from which the lines of one-way calls take their names.
    pub(super) id: u64,
    /// The counter of [`Cancellations`](super::cancellations::Cancellations).
    pub(super) cancelled: Arc<AtomicUsize>,
}

impl Streams {
    /// Makes a call of any shape. `guard` is dropped when the response was read or dropped.
    pub(super) async fn call(
        &self,
        request: Request,
        guard: impl Send + Unpin + 'static,
    ) -> Result<Response> {
        let keeps_sending = request.state.keeps_sending();
        let mut delivery = request.state.delivery();
        let (started, mut pump) = self.start(request)?;
        let mut response = self.receive_buffer.response(started.response);
        // Counts the call as cancelled, unless the call is answered.
        let unanswered = DropGuard::new(&*self.cancelled, |count| _ = count.fetch_add(1, SeqCst));
        let pumping = &mut pump;
        let head = poll_fn(move |cx| {
            pumping.take_if(|pump| pump.poll(cx).is_ready());
            // The server reads one message of a sequence at a time. Later ones would only take the window from this one.
            if let Some(delivery) = delivery.take_if(|_| pumping.is_none()) {
                delivery.sent();
            }
            Pin::new(&mut response).poll(cx)
        });
        let head = head.await;
        DropGuard::dismiss(unanswered);
        let head = self.head(head, &started.pending, started.written_before)?;
        let mut guard = Some(guard);
        let mut held = None;
        if let Some(mut pump) = pump.take_if(|_| keeps_sending) {
            // The call keeps its place on the connection until both halves have ended.
            let guard = Arc::clone(held.insert(Arc::new(SyncWrapper::new(guard.take()))));
            self.runtime.spawn(async move {
                poll_fn(|cx| pump.poll(cx)).await;
                drop(guard);
            });
        }
        // The remaining requests are sent while the caller reads the responses. Dropping the responses stops the task, and `h2` resets the
        // stream.
        let sending = pump.map(|mut pump| {
            AbortOnDropHandle::new(self.runtime.spawn(poll_fn(move |cx| pump.poll(cx))))
        });
        started
            .pending
            .decode_response(head, (sending, guard, held))
            .await
    }

    /// Passes a request to `h2`. Also returns the pump of the messages that have to wait, which is boxed because most calls have none.
    fn start(&self, request: Request) -> Result<(Started, Option<Box<Pump<Outbound>>>)> {
        if !metadata_fits(&request.metadata) {
            self.check_long_metadata(&request)?;
        }
        let is_stream = request.body.is_stream();
        let sequence = request.is_oneway().then(|| {
            let origin = request.state.delivery().map_or(0, |it| it.origin);
            self.id ^ origin ^ u64::from(request.priority.number())
        });
        let (request, pending) = encode_request(request, &self.options, &self.origin)?;
        let (mut head, body) = request.into_parts();
        if let Some(name) = sequence {
            head.headers.insert(LINE, name.into());
        }
        let written_before = self.receive_buffer.traffic().written_bytes();
        // Each clone of the handle can hold one waiting call. This clone is new and holds none, so it is ready without a call of
        // `poll_ready`.
        let (response, stream) = self
            .send
            .clone()
            .send_request(http::Request::from_parts(head, ()), false)
            .map_err(|error| status::of_error(error, pending.path(), Sent::No))?;
        let started = Started {
            pending,
            response,
            written_before,
        };
        let mut pump = Pump::new(stream, body);
        pump.awaits_room = sequence.is_some();
        // A single small message is passed on at once. If the pump must wait, the caller polls it again with its own waker.
        let is_sent = !is_stream
            && pump
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready();

        Ok((started, (!is_sent).then(|| Box::new(pump))))
    }

    /// Refuses metadata for which the server might close the connection, and end all its calls.
    #[cold]
    fn check_long_metadata(&self, request: &Request) -> Result<()> {
        let (path, bytes) = (request.method.path(), request.metadata.size_bytes());
        match self.receive_buffer.traffic().header_limit() {
            Some(limit) if bytes > limit as usize => Err(Status::resource_exhausted(format!(
                "{path}: the metadata has {bytes} bytes, and the server accepts headers of {limit} \
                 bytes: {METADATA_ADVICE}"
            ))
            .with_not_accepted()),
            _ => Ok(()),
        }
    }

    #[inline]
    fn head(
        &self,
        head: Head,
        pending: &PendingCall,
        written_before: usize,
    ) -> Result<http::Response<RecvBody>> {
        let traffic = self.receive_buffer.traffic();
        match head {
            Ok(head) => Ok(head.map(|stream| RecvBody::response(stream, &self.receive_buffer))),
            Err(error) => {
                let sent = if traffic.is_unsent(&error, written_before) {
                    Sent::No
                } else {
                    Sent::Maybe
                };
                let call = pending.path();
                Err(status::of_error(traffic.explained(error), call, sent))
            }
        }
    }
}

/// A call whose request was passed to `h2`.
struct Started {
    pending: PendingCall,
    response: ResponseFuture,
    /// Bytes that the connection had written before the request.
    written_before: usize,
}
