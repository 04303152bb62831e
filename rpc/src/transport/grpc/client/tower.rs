//! [`Grpc`]: calls over a tower service that carries HTTP, such as tonic's `Channel`.

use std::{
    error::Error as StdError,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::Uri;
use http_body::{Body as HttpBody, Frame};
use tonic::body::Body as TonicBody;

use super::{
    call::{MessageOptions, Origin, encode_request},
    confirm::Confirmed,
    hosted::Caller,
};

use crate::{
    call::{Dispatch, Peer, Request, Response, SharedBody, connection::Destination, lend},
    message::Result,
    transport::{
        grpc::protocol::{
            Cancelled, Outbound,
            encoding::Encoding,
            status::{self, Sent},
        },
        oneway::Permits,
    },
};

/// Calls gRPC servers over a tower service that carries HTTP/2, such as tonic's `Channel`. Prefer [`connect`](crate::connect), unless you
/// need tonic's layers or its load balancing.
///
/// The service may use TLS and balance calls over several servers.
///
/// ```no_run
/// # use blixard_rpc::{Channel, transport::grpc::Grpc};
/// # fn run<S>(tonic_channel: S) where Grpc<S>: blixard_rpc::Dispatch {
/// let channel = Channel::new(Grpc::new(tonic_channel));
/// # }
/// ```
///
/// The settings of tonic's `Endpoint` apply in addition to the settings of a call: its timeout, its limits and its flow-control windows.
/// Unread streams use up the window of their connection and then block all other calls on it. To prevent this, set the connection window to
/// the number of streams that may be unread at once, multiplied by the stream window. For example,
/// 32 MiB have room for 64 unread streams with a window of 512 KiB.
#[derive(Clone)]
pub struct Grpc<S> {
    service: S,
    options: Arc<MessageOptions>,
    origin: Origin,
    oneway: Arc<Permits>,
    confirmed: Confirmed,
    /// Whether the service is the handler itself, which needs to know its caller.
    is_in_process: bool,
}

impl<S> Grpc<S> {
    /// Creates a client that sends its calls over `service`.
    pub fn new(service: S) -> Self {
        Self {
            service,
            options: Arc::default(),
            origin: Origin::default(),
            oneway: Permits::new(Destination::default()),
            confirmed: Confirmed::default(),
            is_in_process: false,
        }
    }

    pub(crate) fn in_process(service: S) -> Self {
        Self {
            is_in_process: true,
            ..Self::new(service)
        }
    }

    /// Sets the scheme and authority of requests. Services that do not set them themselves need this; tonic's `Channel` does not.
    ///
    /// A path in `origin` precedes the path of each method, for proxies that select the server by
    /// such a prefix. If `origin` has a query, all calls fail with `INVALID_ARGUMENT`.
    #[must_use]
    pub fn with_origin(mut self, origin: Uri) -> Self {
        let parts = origin.into_parts();
        self.origin = Origin {
            prefix: parts.path_and_query.filter(|path| path != "/"),
            scheme: parts.scheme,
            // HTTP/2 forbids a user and a password here (RFC 9113, section 8.3.1), and servers log the authority.
            authority: parts
                .authority
                .and_then(|it| it.as_str().rsplit('@').next()?.parse().ok()),
        };
        self
    }

    /// Sets the encodings in which compressed responses are accepted. The default is [`Encoding::ALL`].
    #[must_use]
    pub fn accept_compressed(mut self, encodings: &[Encoding]) -> Self {
        Arc::make_mut(&mut self.options).set_accept(encodings);
        self
    }

    /// Compresses requests with `encoding`, which the server must support.
    #[must_use]
    pub fn send_compressed(mut self, encoding: Encoding) -> Self {
        Arc::make_mut(&mut self.options).send = Some(encoding);
        self
    }
}

impl<S, B> Grpc<S>
where
    S: tower_service::Service<http::Request<TonicBody>, Response = http::Response<B>>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send,
    S::Error: Into<Box<dyn StdError + Send + Sync>>,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    async fn call(self, request: Request) -> Result<Response> {
        let (streams, reroute) = (request.body.is_stream(), request.attempt.reroute.clone());
        let delivery = request.state.delivery();
        let caller = self.is_in_process.then(|| Caller::of(&request));
        // The requests of a remote caller report its cancellation themselves.
        let keeps_sending =
            request.state.keeps_sending() || self.is_in_process && request.peer != Peer::Memory;
        let (mut request, pending) = encode_request(request, &self.options, &self.origin)?;
        if let Some(caller) = caller {
            caller.describe(&mut request);
        }
        let mut service = self.service;
        let ready = async {
            let ready = poll_fn(|cx| service.poll_ready(cx)).await;
            ready.map_err(|error| status::of_error(error, pending.path(), Sent::No))
        };
        reroute.wait(ready).await?;
        let (request, mut end) = if streams {
            let (parts, body) = request.into_parts();
            let (body, end) = lend(body);
            (
                http::Request::from_parts(parts, TonicBody::new(body)),
                Some(end),
            )
        } else {
            (request.map(TonicBody::new), None)
        };
        let response = service.call(request);
        if let Some(delivery) = delivery {
            delivery.sent();
        }
        let response = response
            .await
            .map_err(|error| status::of_error(error, pending.path(), Sent::Maybe))?;
        if let Some(end) = end.take_if(|_| keeps_sending) {
            end.give_away();
        }
        pending
            .decode_response(response.map(TonicBody::new), end)
            .await
    }
}

impl<S, B> Dispatch for Grpc<S>
where
    S: tower_service::Service<http::Request<TonicBody>, Response = http::Response<B>>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send,
    S::Error: Into<Box<dyn StdError + Send + Sync>>,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let this = self.clone();
        let call = |request: Request| async move {
            let head = (request.method.clone(), request.metadata.clone());
            let refused = request.attempt.executions.send();
            let mut status = match this.clone().call(request).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            if status.is_unconfirmed() {
                let confirmed = this.confirmed.clone();
                status = Box::pin(confirmed.check(status, head, |probe| this.call(probe))).await;
            }
            refused(&status);
            Err(status)
        };
        if request.is_oneway() {
            Box::pin(self.oneway.call(request, call)).await
        } else {
            call(request).await
        }
    }
}

impl<S> fmt::Debug for Grpc<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grpc")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// The error at the end of the call makes HTTP/2 reset the stream.
impl HttpBody for SharedBody<Outbound> {
    type Data = Bytes;
    type Error = Cancelled;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Cancelled>>> {
        self.poll(cx, |body, cx| Pin::new(body).poll_frame(cx))
            .map(|it| it.unwrap_or_else(|ended| Some(Err(Cancelled::new(ended)))))
    }

    fn is_end_stream(&self) -> bool {
        self.is(Outbound::is_end_stream)
    }
}
