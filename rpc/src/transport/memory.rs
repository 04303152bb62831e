//! [`Memory`]: connects a client and a server in the same process. They exchange encoded messages.

use std::{
    any::Any,
    fmt,
    future::{poll_fn, ready},
    mem,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use bytes::Bytes;

use super::oneway::OnewayCalls;
use crate::{call::check_metadata, connection::Destination};
use crate::{
    call::{
        Body, BodyStream, Codec, Delivery, Extensions, KeepsSending, Lender, Line, Loan, Peer,
        Request, Response, lend,
    },
    connection::{ChannelState, NetworkPath},
    dispatch::{BoxFuture, Channel, Dispatch},
    metadata::Metadata,
    method::{MethodDescriptor, Priority, ServiceDescriptor},
    peers::{ConnectedPeers, Offer, Presence, Session},
    server::Router,
    status::Result,
};

/// Transport within a process. Calls `inner`, typically a [`Router`](crate::Router), without a network.
///
/// Messages are encoded and decoded as on every other transport. Handlers run in the task of the caller, without a queue or another task in
/// between. Dropping a call therefore drops its handler at once, and a response stream makes progress only while it is read.
///
/// Two kinds of calls run in a task of their own, because their caller does not wait for them: one-way calls, and bidirectional calls that
/// have returned while their handler still waits for the first request. Outside of a tokio runtime, the caller waits for a one-way call,
/// and a bidirectional call runs while its responses are read.
///
/// The transport and its clones count as one connection, with one [`Session`].
///
/// # Examples
/// ```
/// # use blixard_rpc::{Result, iroh_service};
/// # #[iroh_service(package = "demo.v1")]
/// # trait Greeter { async fn greet(&self, name: String) -> Result<String>; }
/// # struct MyGreeter;
/// # impl Greeter for MyGreeter { async fn greet(&self, name: String) -> Result<String> { Ok(format!("Hello, {name}!")) } }
/// # use blixard_rpc::Memory;
/// # #[tokio::main] async fn main() -> Result<()> {
/// let greeter = GreeterClient::new(Memory::new(GreeterServer::new(MyGreeter)));
/// assert_eq!(greeter.greet("Ada".into()).await?, "Hello, Ada!");
/// # Ok(()) }
/// ```
pub struct Memory<D> {
    inner: Arc<D>,
    codec: Codec,
    way: Arc<AssertUnwindSafe<Way>>,
    /// `None` in the channels of the sessions, which must not keep their own connection open.
    connection: Option<Arc<AssertUnwindSafe<Connection>>>,
}

/// One direction of a connection. `AssertUnwindSafe` preserves the auto traits of the release.
struct Way {
    oneway: Arc<OnewayCalls>,
    lines: [OnceLock<Line>; Priority::ALL.len()],
    session: Session,
    /// Contains `session`.
    extensions: Extensions,
    destination: Destination,
}

impl Way {
    #[inline]
    fn receive(&self, request: &mut Request) {
        if request.extensions.is_empty()
            && matches!(
                (&request.peer, self.session.peer()),
                (Peer::Memory, Peer::Memory)
            )
        {
            request.extensions = self.extensions.clone();
        } else {
            self.replace_caller(request);
        }
    }

    #[cold]
    fn replace_caller(&self, request: &mut Request) {
        request.peer = self.session.peer().clone();
        request.set_extension(self.session.clone());
    }
}

#[derive(Default)]
struct Connection {
    /// Identity of the server in its calls to the offered services.
    server: Option<Peer>,
    offered: Option<Router>,
    peers: Option<ConnectedPeers>,
    sessions: Vec<Presence>,
}

impl<D: Dispatch> Memory<D> {
    /// Creates a transport that calls `inner`. Messages are encoded in postcard if both sides have the same schema.
    pub fn new(inner: D) -> Self {
        Self::connect(
            Arc::new(inner),
            Codec::Postcard,
            Peer::Memory,
            Connection::default(),
        )
    }

    /// Offers services that the handlers can call, like `connect(..).offer(..)`. Returns a new
    /// connection, without an earlier offer.
    #[must_use]
    pub fn offer(self, services: impl Into<Router>) -> Self {
        self.offer_to(Peer::Memory, services)
    }

    /// Same as [`offer`](Self::offer). The layers of `services` see the server as `server`.
    #[must_use]
    pub fn offer_to(self, server: impl Into<Peer>, services: impl Into<Router>) -> Self {
        let connection = Connection {
            server: Some(server.into()),
            offered: Some(services.into()),
            peers: self.connection.and_then(|it| it.peers.clone()),
            sessions: Vec::new(),
        };
        let peer = self.way.session.peer().clone();
        Self::connect(self.inner, self.codec, peer, connection)
    }

    /// Calls with the identity `peer`, and appears in `peers` until the last clone is dropped.
    /// Returns a new connection, so call this method last.
    #[must_use]
    pub fn join(self, peers: &ConnectedPeers, peer: impl Into<Peer>) -> Self {
        let connection = Connection {
            server: self.connection.as_ref().and_then(|it| it.server.clone()),
            offered: self.connection.and_then(|it| it.offered.clone()),
            peers: Some(peers.clone()),
            sessions: Vec::new(),
        };
        Self::connect(self.inner, self.codec, peer.into(), connection)
    }

    fn connect(inner: Arc<D>, codec: Codec, peer: Peer, mut connection: Connection) -> Self {
        let router = (&*inner as &dyn Any).downcast_ref::<Router>();
        let hub = connection.offered.as_ref().and(router).cloned();
        if let (Some(peers), Some(hub)) = (&connection.peers, &hub) {
            peers.set_limits(hub.size_limits());
        }
        let roles = connection.peers.as_ref().and_then(|_| router?.roles(&peer));
        let client = Presence::new(peer, "memory", roles, connection.peers.as_ref());
        let mut this = Self::direction(inner, codec, &client);
        let offer = connection.offered.clone().map(|router| {
            let peer = connection.server.clone().unwrap_or(Peer::Memory);
            let server = Presence::new(
                peer.clone(),
                "memory",
                router.roles(&peer),
                router.peers.as_ref(),
            );
            server.begin()(Some(this.clone().into_offer(router.clone())));
            let reverse = Memory::direction(Arc::new(router), codec, &server);
            reverse
                .way
                .destination
                .join(&client.session.lifecycle().destination);
            connection.sessions.push(server);
            reverse.into_offer(hub.unwrap_or_default())
        });
        client.begin()(offer);
        connection.sessions.push(client);
        this.connection = Some(Arc::new(AssertUnwindSafe(connection)));
        this
    }

    fn direction(inner: Arc<D>, codec: Codec, caller: &Presence) -> Self {
        let mut way = Way {
            oneway: OnewayCalls::new(Destination::default()),
            lines: Default::default(),
            session: caller.session.clone(),
            extensions: Extensions::new(),
            destination: Destination::default(),
        };
        way.destination
            .follow(&caller.session.lifecycle().destination);
        way.extensions.insert(caller.session.clone());
        Self {
            inner,
            codec,
            way: Arc::new(AssertUnwindSafe(way)),
            connection: None,
        }
    }

    fn into_offer(self, caller: Router) -> Offer {
        Box::new(move || caller.reverse(Channel::new(self)))
    }

    /// Sets the codec. Protobuf is used instead of postcard where the schemas are different.
    #[must_use]
    pub fn with_codec(mut self, codec: Codec) -> Self {
        self.codec = codec;
        self
    }

    async fn dispatch_stream(&self, mut request: Request) -> Result<Response> {
        let mut end = None;
        let keeps_sending = request.extension::<KeepsSending>().is_some();
        if request.body.is_stream() {
            // The handler may have passed the request stream to another task. The stream must end with the call there, too.
            let (requests, guard) = cancellable(mem::replace(&mut request.body, Body::empty()));
            request.body = requests;
            end = Some(guard);
        }
        let mut call = pin!(self.inner.dispatch(request));
        let mut response = poll_fn(|cx| {
            let polled = call.as_mut().poll(cx);
            if polled.is_pending()
                && let Some(requests) = &end
            {
                look_ahead(requests, cx);
            }
            polled
        })
        .await?;
        if let Some(end) = end.take_if(|_| keeps_sending) {
            end.give_away();
        }
        if response.body.is_stream() {
            response.body = Body::stream(Responses {
                body: response.body,
                _end: end,
                _connection: self.connection.clone(),
            });
        }
        Ok(response)
    }

    /// Runs a one-way call in a task of its own, or in the task of the caller if there is no runtime.
    async fn dispatch_oneway(&self, request: Request) -> Result<Response> {
        let this = self.clone();
        let call = |mut request: Request| async move {
            // The whole clone is captured, so that the session lasts until the call has ended.
            let this = this;
            this.way.receive(&mut request);
            request.sizes = this.inner.size_limits();
            let in_line = this.way.lines[usize::from(request.priority.number())]
                .get_or_init(Line::default)
                .join();
            Delivery::on_sent(&request)();
            request.set_extension(Arc::clone(&in_line.0));
            in_line.0.in_order(pin!(this.inner.dispatch(request))).await
        };
        self.way.oneway.carry(request, call).await
    }
}

impl<D: Dispatch> Dispatch for Memory<D> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, mut request: Request) -> BoxFuture<'_, Result<Response>> {
        if let Err(status) = self.way.session.check_open() {
            return Box::pin(ready(Err(status)));
        }
        if request.is_oneway() {
            return Box::pin(self.dispatch_oneway(request));
        }
        self.way.receive(&mut request);
        let of_client = mem::replace(&mut request.sizes, self.inner.size_limits());
        if of_client != request.sizes
            && let Err(status) = check_metadata(
                &request.metadata,
                request.sizes,
                request.method.path(),
                "request",
            )
        {
            return Box::pin(ready(Err(status.with_not_accepted())));
        }
        if request.body.is_stream() || may_be_answered_by_stream(&request) {
            Box::pin(self.dispatch_stream(request))
        } else {
            self.inner.dispatch_boxed(request)
        }
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        match self.codec {
            Codec::Postcard => self.inner.codec(service),
            Codec::Protobuf => Codec::Protobuf,
        }
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            // Without an offer or a list, other channels may go on using clones of this transport.
            let visible = self
                .connection
                .iter()
                .filter(|it| it.offered.is_some() || it.peers.is_some());
            for presence in visible.flat_map(|it| &it.sessions) {
                presence.session.close("the client closed the connection");
            }
            Ok(())
        })
    }

    fn destination(&self) -> Option<Destination> {
        Some(self.way.destination.clone())
    }

    fn channel_state(&self) -> ChannelState {
        match self.way.session.check_open() {
            Ok(()) => self.way.session.lifecycle().state(NetworkPath::Other),
            Err(status) => status.to_state(),
        }
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        self.inner.resolve(path)
    }
}

fn may_be_answered_by_stream(request: &Request) -> bool {
    let method = request.method.descriptor();
    method.is_some_and(|method| method.shape.server_streams())
}

impl<D> Clone for Memory<D> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            codec: self.codec,
            way: Arc::clone(&self.way),
            connection: self.connection.clone(),
        }
    }
}

impl<D> fmt::Debug for Memory<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory")
            .field("codec", &self.codec)
            .finish_non_exhaustive()
    }
}

/// Wraps a request body so that it ends with `CANCELLED` when the returned guard is dropped, regardless of which task reads it.
pub(super) fn cancellable(body: Body) -> (Body, Lender<Requests>) {
    let (loan, lender) = lend(Requests {
        body,
        is_unread: true,
        first: Poll::Pending,
    });
    (Body::stream(loan), lender)
}

pub(super) struct Requests {
    body: Body,
    is_unread: bool,
    /// The result of the look-ahead, until the reader takes it.
    first: Poll<Option<Result<Bytes>>>,
}

impl BodyStream for Loan<Requests> {
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.poll(cx, |it, cx| {
            it.is_unread = false;
            match mem::replace(&mut it.first, Poll::Pending) {
                Poll::Pending => it.body.poll_next(cx),
                first @ Poll::Ready(_) => first,
            }
        })
        .map(|it| it.unwrap_or_else(|ended| Some(Err(ended))))
    }
}

/// Polls the first request for a handler that waits without having requested it. A network transport would read the request as well, and
/// the client learns in this way whether its request stream has a message ready. This happens only once, because later wake-ups belong
/// to the reader.
fn look_ahead(requests: &Lender<Requests>, cx: &mut Context<'_>) {
    requests.change_if(
        |it| mem::take(&mut it.is_unread),
        |it| it.first = it.body.poll_next(cx),
    );
}

/// Returns one message at a time, so that nothing is taken from the handler's stream before the reader requests it.
struct Responses {
    body: Body,
    _end: Option<Lender<Requests>>,
    _connection: Option<Arc<AssertUnwindSafe<Connection>>>,
}

impl BodyStream for Responses {
    fn poll_message(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.body.poll_next(cx)
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        self.body.take_trailers()
    }
}
