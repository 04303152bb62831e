//! [`Relay`]: forwards calls to another server without decoding them.

use std::{future::poll_fn, mem, pin::pin, task::Poll};

use super::{
    read_ahead::{Arrived, ReadAhead},
    stream::RequestFailure,
};
use crate::{
    call::{
        Body, BoxFuture, Channel, Dispatch, Expiry, Request, Response, Side, Terminal,
        connection::{ChannelState, Destination},
    },
    message::{Code, Codec, Result, SizeLimits, Status, agreement::Declared},
    server::oneway::forward,
};

/// Forwards calls of any service and shape to another server, on any transport. Use it as the [`fallback`](crate::Router::fallback) of a
/// router. It is unrelated to the relay servers of iroh, which forward packets.
///
/// The relay neither decodes nor copies messages, and reads at most two messages ahead of the receiver. It preserves metadata, priorities,
/// statuses, cancellation and the order of one-way calls, and enforces deadlines even if the other server does not. It learns which methods stream, and delays the
/// start of a stream by 5 milliseconds if its guess is wrong.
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
    requests: ReadAhead,
    responses: ReadAhead,
}

impl<D: Dispatch> Relay<D> {
    /// Creates a relay that sends all calls to `upstream`.
    pub fn new(upstream: D) -> Self {
        Self {
            upstream,
            requests: ReadAhead::default(),
            responses: ReadAhead::default(),
        }
    }
}

impl<D: Dispatch> Relay<D> {
    async fn call(&self, mut request: Request) -> Result<Response> {
        if request.codec != Codec::Protobuf && request.method.descriptor().is_none() {
            // Postcard needs the same schema on both ends, which the relay cannot check.
            return Err(
                Status::internal("a relay forwards only protobuf messages").with_not_accepted()
            );
        }
        let mut expiry = Expiry::new(request.method.clone(), Side::Client, request.deadline, None)?;

        let (method, mut failure) = (request.method.clone(), RequestFailure::default());
        request.body = match self
            .requests
            .read(&method, mem::replace(&mut request.body, Body::empty()))
            .await
        {
            Arrived::Whole(body) => body,
            Arrived::Part(mut requests) => {
                failure = requests.watch();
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
        response.body = match self.responses.read(&method, response.body).await {
            Arrived::Whole(body) => body,
            Arrived::Part(responses) => expiry.limit(Body::stream(responses.ended_by(failure))),
        };
        Ok(response)
    }
}

impl<D: Dispatch> Dispatch for Relay<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if let Some(slot) = request.state.slot()
            && let Some(upstream) = self.destination()
        {
            return Box::pin(forward(request, slot, upstream, |request| {
                self.call(request)
            }))
            .await;
        }
        self.call(request).await
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<D: Dispatch> Terminal for Relay<D> {
    fn size_limits(&self) -> SizeLimits {
        self.upstream.terminal().size_limits()
    }

    fn destination(&self) -> Option<Destination> {
        self.upstream.terminal().destination()
    }

    fn channel_state(&self) -> ChannelState {
        self.upstream.terminal().channel_state()
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        self.upstream.terminal().close_channel()
    }
}

/// Keeps the caller from sending a refused call again. The upstream channel has done so already, and the attempts of each hop would multiply.
/// The refusal remains available as the source.
fn without_resend(status: Status) -> Status {
    // A wrong codec concerns a client in this process, which encodes the call again.
    // No retry follows `UNIMPLEMENTED`, but the caller may try another server.
    // Only the caller can answer a request for its outline.
    if status.was_accepted()
        || Declared::wanted(&status).is_some()
        || status.is_wrong_codec()
        || status.code() == Code::Unimplemented
    {
        status
    } else {
        status.clone().with_accepted().with_source(status)
    }
}
