//! [`Relay`]: forwards calls to another server without decoding them.

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::{sync::oneshot, task::yield_now};

use crate::{
    call::{Batch, Body, BodyStream, Codec, Expiry, Request, Response, Side},
    code::Code,
    dispatch::{Channel, Dispatch},
    metadata::Metadata,
    status::{Result, Status},
};

/// Forwards calls of any service and shape to another server, on any transport. Use it as the [`fallback`](crate::Router::fallback) of a
/// router. It is unrelated to the relay servers of iroh, which forward packets.
///
/// The relay neither decodes nor copies messages, and reads at most two messages ahead of the receiver. It preserves metadata, priorities,
/// statuses and cancellation, and enforces deadlines even if the other server does not.
///
/// The other server sees the identity of the relay, not that of the caller. Authorize callers with a layer of the router.
///
/// # Examples
/// Makes a gRPC server reachable over iroh:
/// ```no_run
/// # async fn run() -> blixard_rpc::Result<()> {
/// use blixard_rpc::{Relay, Router, connect, serve};
///
/// let upstream = connect("http://127.0.0.1:50051").await?;
/// serve(Router::new().fallback(Relay::new(upstream))).await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Relay<D = Channel> {
    upstream: D,
}

impl<D: Dispatch> Relay<D> {
    /// Creates a relay that sends all calls to `upstream`.
    pub const fn new(upstream: D) -> Self {
        Self { upstream }
    }
}

impl<D: Dispatch> Dispatch for Relay<D> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        if request.codec != Codec::Protobuf && request.method.descriptor().is_none() {
            // Postcard needs the same schema on both ends, which the relay cannot check.
            return Err(
                Status::internal("a relay forwards only protobuf messages").with_not_accepted()
            );
        }
        let mut expiry = Expiry::new(request.method.clone(), Side::Client, request.deadline, None)?;
        // Each connection has its own compression.
        request.compression = None;

        let mut failure = RequestFailure(None);
        request.body = match read_ahead(mem::replace(&mut request.body, Body::empty())).await {
            Arrived::Whole(body) => body,
            Arrived::Part(mut requests) => {
                let (report, reported) = oneshot::channel();
                (requests.report, failure.0) = (Some(report), Some(reported));
                Body::stream(requests)
            }
        };
        let mut response = {
            let mut call = pin!(self.upstream.dispatch(request));
            let mut call = pin!(expiry.run(call.as_mut()));
            poll_fn(|cx| {
                let polled = call.as_mut().poll(cx);
                match failure.poll(cx) {
                    Some(status) => Poll::Ready(Err(status)),
                    None => polled.map_err(without_resend),
                }
            })
            .await?
        };
        response.body = match read_ahead(response.body).await {
            Arrived::Whole(body) => body,
            Arrived::Part(responses) => expiry.limit(Body::stream(Forwarded {
                failure,
                ..responses
            })),
        };
        Ok(response)
    }
}

/// Keeps the caller from sending a refused call again. The upstream channel has done so already, and the attempts of each hop would multiply.
fn without_resend(status: Status) -> Status {
    if status.code() == Code::Unavailable {
        status.with_accepted()
    } else {
        status
    }
}

enum Arrived {
    Whole(Body),
    Part(Forwarded),
}

/// Turns a stream into a single message if that message and the end have arrived. Transports send single messages much faster.
///
/// The shape of the method is unknown, so this function must not wait for the peer. It yields once, which lets the runtime read its sockets.
async fn read_ahead(mut body: Body) -> Arrived {
    if !body.is_stream() {
        return Arrived::Whole(body);
    }
    let (mut first, mut has_yielded) = (None, false);
    let second = loop {
        match poll_fn(|cx| Poll::Ready(body.poll_next(cx))).await {
            Poll::Ready(Some(Ok(message))) if first.is_none() => first = Some(message),
            Poll::Ready(Some(second)) => break Some(second),
            Poll::Ready(None) => {
                let whole = first.map_or_else(Body::empty, Body::one);
                return Arrived::Whole(whole.with_trailers(body.take_trailers()));
            }
            Poll::Pending if mem::replace(&mut has_yielded, true) => break None,
            Poll::Pending => yield_now().await,
        }
    };
    Arrived::Part(Forwarded {
        ahead: first.map(Ok).into_iter().chain(second).collect(),
        body,
        report: None,
        failure: RequestFailure(None),
    })
}

/// A stream of requests or responses.
struct Forwarded {
    ahead: VecDeque<Result<Bytes>>,
    body: Body,
    /// Receives the error of a stream of requests.
    report: Option<oneshot::Sender<Status>>,
    /// Ends a stream of responses.
    failure: RequestFailure,
}

impl Forwarded {
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        one: fn(Bytes) -> T,
        poll: impl FnOnce(&mut Body, &mut Context<'_>) -> Poll<Option<Result<T>>>,
    ) -> Poll<Option<Result<T>>> {
        let polled = match self.ahead.pop_front() {
            Some(next) => Poll::Ready(Some(next.map(one))),
            None => poll(&mut self.body, cx),
        };
        if let Some(status) = self.failure.poll(cx) {
            return Poll::Ready(Some(Err(status)));
        }
        let next = ready!(polled);
        if let Some(Err(status)) = &next
            && let Some(report) = self.report.take()
        {
            let _ = report.send(status.clone());
        }
        Poll::Ready(next)
    }
}

impl BodyStream for Forwarded {
    fn poll_message(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.poll(cx, |message| message, Body::poll_next)
    }

    fn poll_batch(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.poll(cx, Batch::one, Body::poll_batch)
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        self.body.take_trailers()
    }
}

/// Error of the requests, such as a message that is too large. The other server sees only a cancellation, so the relay reports the cause.
///
/// The error is sent before the transport cancels the call. If it is polled after the response, the cancellation cannot overtake it.
struct RequestFailure(Option<oneshot::Receiver<Status>>);

impl RequestFailure {
    fn poll(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        let reported = tokio::task::unconstrained(self.0.as_mut()?);
        let Poll::Ready(reported) = pin!(reported).poll(cx) else {
            return None;
        };
        self.0 = None;
        reported.ok()
    }
}
