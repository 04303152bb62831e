//! [`Memory`]: connects a client and a server in the same process. They exchange encoded messages.

use std::{
    any::Any,
    fmt,
    future::{poll_fn, ready},
    mem,
    pin::{Pin, pin},
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use bytes::Bytes;

use super::oneway::Permits;
use crate::{
    call::{
        Amount, Arrival, Body, BodyGuard, BodyStream, BoxFuture, Channel, Dispatch, Part, Peer,
        Request, Response, SharedBody, Terminal, check_metadata,
        connection::{ChannelState, Destination, NetworkPath},
        lend,
        oneway::{Line, Sequencer},
    },
    message::{Codec, MethodDescriptor, Priority, Result, ServiceDescriptor, Status},
    server::{
        Router,
        peers::{ConnectedPeers, Offer, Presence, Revocable, Session},
    },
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
    way: Arc<Way>,
    /// `None` in the channels of the sessions, which must not keep their own connection open.
    connection: Option<Arc<Connection>>,
}

/// One direction of a connection.
struct Way {
    oneway: Arc<Permits>,
    sequencers: [OnceLock<Sequencer>; Priority::ALL.len()],
    session: Session,
    /// Contains `session`.
    arrival: Arc<Arrival>,
    /// The client, if it has joined a list. Its revocation ends the calls in both directions.
    client: Option<Revocable>,
    destination: Destination,
}

impl Way {
    #[inline]
    fn receive(&self, request: &mut Request) {
        if !matches!(
            (&request.peer, self.session.peer()),
            (Peer::Memory, Peer::Memory)
        ) {
            request.peer = self.session.peer().clone();
        }
        request.arrive(Arc::clone(&self.arrival));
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
        crate::call::oneway::notice_thread();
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
        let rights = router
            .filter(|_| connection.peers.is_some())
            .map(|router| router.rights(&peer));
        let revocable = connection
            .peers
            .as_ref()
            .map(|peers| peers.revocable(peer.clone()));
        let client = Presence::new(
            peer,
            "memory",
            rights.unwrap_or_default(),
            connection.peers.as_ref(),
        );
        let mut this = Self::direction(inner, codec, &client, revocable.clone());
        let offer = connection.offered.clone().map(|router| {
            let peer = connection.server.clone().unwrap_or(Peer::Memory);
            let server = Presence::new(
                peer.clone(),
                "memory",
                router.rights(&peer),
                router.peers.as_ref(),
            );
            server.begin()(Some(this.clone().into_offer(router.clone())));
            let reverse = Memory::direction(Arc::new(router), codec, &server, revocable);
            reverse
                .way
                .destination
                .join(&client.session.lifecycle().destination);
            connection.sessions.push(server);
            reverse.into_offer(hub.unwrap_or_default())
        });
        client.begin()(offer);
        connection.sessions.push(client);
        this.connection = Some(Arc::new(connection));
        this
    }

    fn direction(
        inner: Arc<D>,
        codec: Codec,
        caller: &Presence,
        client: Option<Revocable>,
    ) -> Self {
        let router = (&*inner as &dyn Any).downcast_ref::<Router>();
        let way = Way {
            oneway: Permits::new(Destination::default()),
            sequencers: Default::default(),
            client,
            session: caller.session.clone(),
            arrival: caller
                .session
                .arrival(router.map(Router::arrival).unwrap_or_default()),
            destination: Destination::default(),
        };
        way.destination
            .follow(&caller.session.lifecycle().destination);

        Self {
            inner,
            codec,
            way: Arc::new(way),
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

    #[inline(never)]
    fn revocably<'a>(
        &self,
        request: Request,
        call: impl FnOnce(Request) -> BoxFuture<'a, Result<Response>>,
    ) -> BoxFuture<'a, Result<Response>> {
        match &self.way.client {
            Some(client) => client.clone().call(request, call),
            None => call(request),
        }
    }

    async fn dispatch_stream(&self, mut request: Request) -> Result<Response> {
        let mut end = None;
        let keeps_sending = request.state.keeps_sending();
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
            let mut body = response.body;
            // Nothing is taken from the handler's stream before the reader asks for it.
            response.body =
                Body::from_fn(move |cx, _| body.poll_part(cx, Amount::One).map_err(Status::served));
            response.body.hold((end, self.connection.clone()));
        }
        Ok(response)
    }

    async fn dispatch_oneway(&self, request: Request) -> Result<Response> {
        let call = |mut request: Request| async move {
            self.way.receive(&mut request);
            request.sizes = self.inner.terminal().size_limits();
            let sequencer = &self.way.sequencers[usize::from(request.priority.number())];
            let (method, delivery) = (request.method.clone(), request.state.delivery());
            let line = Line::new(method.path(), delivery.as_ref().map_or(0, |it| it.origin));
            let guard = sequencer.get_or_init(Sequencer::default).join(line);
            delivery.inspect(|delivery| delivery.sent());
            request.state.rare_mut().oneway.slot = Some(Arc::clone(&guard.0));
            let call = self.revocably(request, |request| self.inner.dispatch_boxed(request));
            guard.run(method.path(), 0, pin!(call)).await
        };
        self.way.oneway.call(request, call).await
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
        let of_client = mem::replace(&mut request.sizes, self.inner.terminal().size_limits());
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
        let has_stream = request.body.is_stream() || may_be_answered_by_stream(&request);
        if !has_stream && self.way.client.is_none() {
            return self.inner.dispatch_boxed(request);
        }
        self.revocably(request, |request| {
            if has_stream {
                Box::pin(self.dispatch_stream(request))
            } else {
                self.inner.dispatch_boxed(request)
            }
        })
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<D: Dispatch> Terminal for Memory<D> {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        match self.codec {
            Codec::Postcard => self.inner.terminal().codec(service),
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
        self.inner.terminal().resolve(path)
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
pub(super) fn cancellable(body: Body) -> (Body, BodyGuard<Requests>) {
    let (shared, guard) = lend(Requests {
        body,
        is_unread: true,
        first: Poll::Pending,
    });
    (Body::stream(shared), guard)
}

pub(super) struct Requests {
    body: Body,
    is_unread: bool,
    /// The result of the look-ahead, until the reader takes it.
    first: Poll<Option<Result<Bytes>>>,
}

impl BodyStream for SharedBody<Requests> {
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        self.poll(cx, |it, cx| {
            it.is_unread = false;
            match mem::replace(&mut it.first, Poll::Pending) {
                Poll::Pending => it.body.poll_next(cx),
                first @ Poll::Ready(_) => first,
            }
        })
        .map(|next| Part::of(next?))
    }
}

/// Polls the first request for a handler that waits without having requested it. A network transport would read the request as well, and
/// the client learns in this way whether its request stream has a message ready. This happens only once, because later wake-ups belong
/// to the reader.
fn look_ahead(requests: &BodyGuard<Requests>, cx: &mut Context<'_>) {
    requests.change_if(
        |it| mem::take(&mut it.is_unread),
        |it| it.first = it.body.poll_next(cx),
    );
}
