//! [`GrpcConnection`]: an HTTP/2 connection to a server, and the calls on it.

use std::{
    fmt,
    future::{Future, poll_fn},
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt as _};
use h2::client::SendRequest;
use http::uri::Scheme;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use super::{
    call::{MessageOptions, Origin},
    cancellations::Cancellations,
    confirm::{Confirmed, probe},
    streams::Streams,
};
use crate::{
    call::{
        Body, Dispatch, Method, Refused, Request, Reroute, Response, Terminal,
        connection::{ChannelState, Destination, Lifecycle, NetworkPath, Phase},
    },
    message::{CONNECTION_REFUSED, Codec, Metadata, Priority, Result, ServiceDescriptor, Status},
    platform::{self, Handle},
    server::admission::{CallLimiter, LimiterPermit},
    transport::{
        grpc::{
            config::KeepAlive,
            http2::{
                ClientSocket, Gather, KeepAliveMonitor, LastTurn, Metered, PingRules,
                ReceiveBuffer, SilenceMonitor, Windows, client_builder,
            },
            linked::{LinkedConnection, request_link},
            tcp::Tcp,
        },
        oneway::Permits,
    },
};

/// An open connection to a gRPC server. Clones share the same connection.
///
/// The connection closes when the last clone is dropped and all calls on it have ended.
#[derive(Clone)]
pub struct GrpcConnection(Arc<Inner>);

/// Reason why a connection could not be opened.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Settings of a connection.
pub(crate) struct Settings {
    pub(crate) origin: Origin,
    pub(crate) options: Arc<MessageOptions>,
    pub(crate) keep_alive: Option<KeepAlive>,
    pub(crate) rules: PingRules,
    pub(crate) max_silence: Duration,
    pub(crate) tcp: Option<Tcp>,
    /// Whether a pool may send new calls to another connection while this one is silent.
    pub(crate) is_replaceable: bool,
    /// The name of the server in errors, if the connection may carry a link in place of gRPC.
    pub(crate) link_name: Option<String>,
    /// The local and the remote address.
    pub(crate) addresses: Option<(SocketAddr, SocketAddr)>,
}

struct Inner {
    /// Carries all calls, if the server has accepted it.
    link: Option<LinkedConnection>,
    streams: Streams,

    /// Limits the calls in flight to the number that the server accepts at once. Calls wait here rather than in `h2`, which has no
    /// priorities.
    places: Arc<CallLimiter>,
    oneway: Arc<Permits>,
    confirmed: Confirmed,
    cancellations: Cancellations,
    addresses: Option<(SocketAddr, SocketAddr)>,
    lifecycle: Arc<Lifecycle>,
    /// Notifies the connection's task when the last clone of the connection is dropped.
    _handles: oneshot::Sender<()>,
}

impl GrpcConnection {
    /// Performs the HTTP/2 handshake on a byte stream.
    pub(crate) async fn open<I>(io: I, settings: Settings) -> Result<Self, Error>
    where
        I: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let Settings {
            origin,
            options,
            max_silence,
            tcp,
            keep_alive,
            rules,
            addresses,
            is_replaceable,
            link_name,
        } = settings;
        let socket = if origin.scheme == Some(Scheme::HTTPS) {
            ClientSocket::Tls
        } else {
            ClientSocket::Plain
        };
        let receive_buffer = Arc::new(ReceiveBuffer::of_client(socket));
        let (send, mut connection) = client_builder()
            .initial_max_send_streams(UNKNOWN_MAX_CALLS)
            .handshake(Gather::new(
                Metered::new(io, &receive_buffer),
                &receive_buffer,
            ))
            .await?;
        await_settings(&send, &mut connection, &receive_buffer)
            .await
            .map_err(|error| explained(error, &origin))?;
        let mut link = None;
        if let (Some(name), Some(authority)) = (link_name, &origin.authority)
            && send.is_extended_connect_protocol_enabled()
        {
            let caller = (authority.clone(), options.user_agent.clone());
            let mut asked = Box::pin(request_link(send.clone(), &receive_buffer, caller, name));
            link = run_until(&mut connection, &receive_buffer, |cx| asked.poll_unpin(cx)).await?;
        }
        let keep_alive = keep_alive.and_then(|config| {
            let pings = connection.ping_pong()?;
            Some(KeepAliveMonitor::of_server(
                config,
                pings,
                &receive_buffer,
                rules.clone(),
            ))
        });
        let max_calls = send.current_max_send_streams();
        let places = Arc::new(CallLimiter::new(for_most_calls(max_calls)));
        let lifecycle = Arc::new(Lifecycle::new(Destination::default()));
        lifecycle.enter(Phase::Ready);
        let (handles, handles_dropped) = oneshot::channel();
        let cancellations = Cancellations::default();
        let streams = Streams {
            cancelled: cancellations.counter(),
            send,
            receive_buffer: Arc::clone(&receive_buffer),
            origin,
            options,
            runtime: Handle::current(),
            id: platform::random_u64(),
        };

        platform::spawn(drive(
            connection,
            Monitor {
                link: link.as_ref().map(LinkedConnection::borrowed),
                send: Some(streams.send.clone()),
                receive_buffer,
                max_calls,
                places: Arc::clone(&places),
                handles_dropped,
                silence: SilenceMonitor::new(max_silence, tcp, keep_alive, is_replaceable),
                rules,
                lifecycle: Arc::clone(&lifecycle),
            },
        ));
        Ok(Self(Arc::new(Inner {
            link,
            streams,
            places,
            oneway: Permits::new(lifecycle.destination.clone()),
            confirmed: Confirmed::default(),
            cancellations,
            addresses,
            lifecycle,
            _handles: handles,
        })))
    }

    /// Returns the local address of the connection. The server sees this address unless there is a proxy or a NAT in between.
    #[must_use]
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.0.addresses.map(|it| it.0)
    }

    pub(crate) fn remote_addr(&self) -> Option<SocketAddr> {
        self.0.addresses.map(|it| it.1)
    }

    /// Returns whether calls may have this codec. gRPC has only protobuf.
    #[inline]
    pub(crate) fn carries(&self, codec: Codec) -> bool {
        codec == Codec::Protobuf || self.0.link.is_some()
    }

    pub(super) fn lifecycle(&self) -> &Lifecycle {
        let link = self.0.link.as_ref();
        link.map_or(&self.0.lifecycle, LinkedConnection::lifecycle)
    }

    pub(super) fn max_calls(&self) -> usize {
        let link = self.0.link.as_ref();
        link.map_or_else(|| self.0.places.limit(), LinkedConnection::max_calls)
    }

    /// Waits until the connection accepts no new calls, and returns the reason. Calls in flight may still complete.
    pub async fn retired(&self) -> Status {
        self.lifecycle().retired().await
    }

    /// Makes a call. Each call allocates this future and copies it, so large values are not held across an `await`.
    #[allow(
        clippy::manual_async_fn,
        reason = "an async fn would store the request twice"
    )]
    fn call(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        async move {
            let inner = &self.0;
            let place = self.place(WaitingCall::of(&request)).await?;
            let head = (request.method.clone(), request.metadata.clone());
            if self.has_too_many_cancellations() {
                Box::pin(
                    request
                        .attempt
                        .reroute
                        .clone()
                        .wait(self.confirm_cancellations(&head)),
                )
                .await?;
            }
            // Boxed, so that the futures of pools and layers stay small.
            let status = match Box::pin(inner.streams.call(request, place)).await {
                Err(status) if status.is_unconfirmed() => status,
                result => return result,
            };
            let mut status = Box::pin(
                inner
                    .confirmed
                    .check(status, head, |probe| self.probe(probe)),
            )
            .await;
            if !status.was_accepted() && status.metadata().get(CONNECTION_REFUSED).is_some() {
                status = status.with_source(Refused);
                inner.lifecycle.enter(Phase::Draining(status.clone()));
            }
            Err(status)
        }
    }

    fn has_too_many_cancellations(&self) -> bool {
        let places = &self.0.places;
        self.0
            .cancellations
            .are_too_many(|| (places.taken(), places.limit()))
    }

    async fn confirm_cancellations(&self, (method, metadata): &(Method, Metadata)) -> Result<()> {
        while self.has_too_many_cancellations() {
            let send = || {
                // The message ends a run of empty calls, which a server also counts.
                let (streams, probe) = (
                    self.0.streams.clone(),
                    probe(method, metadata.clone(), Body::one(Bytes::new())),
                );
                async move { drop(streams.call(probe, ()).await) }
            };
            self.0.cancellations.confirm(send).await;
        }
        Ok(())
    }

    async fn probe(&self, probe: Request) -> Result<Response> {
        let place = self.place(WaitingCall::of(&probe)).await?;
        self.0.streams.call(probe, place).await
    }

    async fn call_oneway(&self, request: Request) -> Result<Response> {
        let call = |request: Request| async move {
            let refused = request.attempt.executions.send();
            self.call(request).await.inspect_err(refused)
        };
        self.0.oneway.call(request, call).await
    }

    /// Waits until the server accepts another call on this connection.
    async fn place(&self, call: WaitingCall<'_>) -> Result<LimiterPermit> {
        let places = &self.0.places;
        let has_place = match call.priority {
            Priority::Critical => places.try_enter_first(),
            _ => places.try_enter(),
        };
        if !has_place {
            // Boxed, since few calls have to wait. Otherwise every call would reserve the memory for this future.
            Box::pin(self.wait_for_place(call)).await?;
        }
        Ok(LimiterPermit::entered(places))
    }

    /// Waits for a place until the call's deadline. The error then names the limit of the server, which the error of the caller's own timer
    /// does not.
    async fn wait_for_place(&self, call: WaitingCall<'_>) -> Result<()> {
        let entered = async {
            match self.0.places.enter().await {
                Ok(()) => Ok(()),
                Err(_) => Err(self.retired().await.with_not_accepted()),
            }
        };
        let mut entered = pin!(call.reroute.clone().wait(entered));
        let Some(deadline) = call.deadline else {
            return entered.await;
        };
        let mut late = pin!(sleep_until(deadline));
        poll_fn(|cx| {
            if let Poll::Ready(entered) = entered.as_mut().poll(cx) {
                return Poll::Ready(entered);
            }
            // Timers that expire at the same instant fire one after the other. The caller's timer may have woken this task first, so the
            // clock is checked too.
            if late.as_mut().poll(cx).is_ready() || Instant::now() >= deadline {
                return Poll::Ready(Err(self.has_no_place(call.method.path())));
            }
            Poll::Pending
        })
        .await
    }

    fn has_no_place(&self, path: &str) -> Status {
        let max_calls = self.0.streams.send.current_max_send_streams();
        Status::deadline_exceeded(format!(
            "{path}: not sent within its deadline: the server takes {max_calls} calls at once on a connection, and there was no room \
             (the limit is its SETTINGS_MAX_CONCURRENT_STREAMS; a blixard-rpc server sets it by GrpcConfig::max_calls_per_connection)"
        ))
        .with_not_accepted()
    }
}

/// The parts of a request that matter while it waits for a place. The request itself cannot be borrowed across an `await`, since its body
/// is not `Sync`.
struct WaitingCall<'a> {
    method: &'a Method,
    priority: Priority,
    deadline: Option<Instant>,
    reroute: &'a Reroute,
}

impl<'a> WaitingCall<'a> {
    const fn of(request: &'a Request) -> Self {
        Self {
            method: &request.method,
            priority: request.priority,
            deadline: request.deadline,
            reroute: &request.attempt.reroute,
        }
    }
}

/// Returns the number of concurrent calls that are available to calls of every priority. If the server accepts more than one call at once,
/// one is reserved for critical calls.
const fn for_most_calls(max_calls: usize) -> usize {
    if max_calls > 1 {
        max_calls - 1
    } else {
        max_calls
    }
}

impl Dispatch for GrpcConnection {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        if let Some(link) = &self.0.link {
            return link.dispatch(request).left_future();
        }
        if request.is_oneway() {
            // Boxed, since the future would otherwise have several times the size that a call with a response needs.
            Box::pin(self.call_oneway(request)).left_future()
        } else {
            let refused = request.attempt.executions.send();
            self.call(request).inspect_err(refused).right_future()
        }
        .right_future()
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for GrpcConnection {
    fn destination(&self) -> Option<Destination> {
        Some(self.lifecycle().destination.clone())
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        let link = self.0.link.as_ref();
        link.map_or(Codec::Protobuf, |link| link.codec(service))
    }

    fn channel_state(&self) -> ChannelState {
        self.lifecycle().state(NetworkPath::Other)
    }
}

impl fmt::Debug for GrpcConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcConnection")
            .field("origin", &self.0.streams.origin)
            .field("retired", &self.lifecycle().refusal())
            .finish_non_exhaustive()
    }
}

/// Number of concurrent calls that is assumed before the server's settings arrive. No server announces this number, and it differs from
/// `usize::MAX`, with which `h2` represents "no limit".
const UNKNOWN_MAX_CALLS: usize = usize::MAX - 1;

/// Time limit for a server that accepts no calls at first. HTTP/2 allows a limit of zero for a short time.
const ZERO_CALLS_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for the server's SETTINGS frame. It proves that the server speaks HTTP/2, and contains the number of calls that the server accepts
/// at once. The server would refuse calls above that number.
async fn await_settings<I>(
    send: &SendRequest<Bytes>,
    connection: &mut h2::client::Connection<I, Bytes>,
    receive_buffer: &ReceiveBuffer,
) -> Result<(), Error>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let allows = |is_enough: fn(usize) -> bool| {
        move |_: &mut Context<'_>| {
            if is_enough(send.current_max_send_streams()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }
    };
    run_until(
        connection,
        receive_buffer,
        allows(|calls| calls != UNKNOWN_MAX_CALLS),
    )
    .await?;
    if send.current_max_send_streams() > 0 {
        return Ok(());
    }
    let allowed = run_until(connection, receive_buffer, allows(|calls| calls > 0));
    timeout(ZERO_CALLS_TIMEOUT, allowed)
        .await
        .unwrap_or_else(|_| {
            Err(
                "the server responds, but allows no calls (SETTINGS_MAX_CONCURRENT_STREAMS is 0)"
                    .into(),
            )
        })
}

/// Drives the connection until `poll` is ready.
async fn run_until<I, T>(
    connection: &mut h2::client::Connection<I, Bytes>,
    receive_buffer: &ReceiveBuffer,
    mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Result<T, Error>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    poll_fn(|cx| {
        let polled = Pin::new(&mut *connection).poll(cx);
        receive_buffer.buffer_pending();
        match polled {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
            Poll::Ready(Ok(())) => Poll::Ready(Err("the server closed the connection".into())),
            Poll::Pending => poll(cx).map(Ok),
        }
    })
    .await
}

/// Adds the likely cause to an error if the response was not HTTP/2.
fn explained(error: Error, origin: &Origin) -> Error {
    let is_not_http2 = error
        .downcast_ref()
        .is_some_and(|error: &h2::Error| error.is_go_away() && error.is_library());
    if !is_not_http2 {
        return error;
    }
    let hint = if origin.scheme == Some(Scheme::HTTPS) {
        "is it a gRPC server?"
    } else {
        "is it a gRPC server, and does it want https?"
    };
    format!("the response is not HTTP/2 ({error}); {hint}").into()
}

/// State that the connection's task polls together with the connection.
struct Monitor {
    link: Option<LinkedConnection>,
    /// Detects that the connection accepts no new calls. `None` after that, or when the last clone of the connection
    /// was dropped.
    send: Option<SendRequest<Bytes>>,
    receive_buffer: Arc<ReceiveBuffer>,
    /// Number of calls that the server accepts at once.
    max_calls: usize,
    places: Arc<CallLimiter>,
    handles_dropped: oneshot::Receiver<()>,
    silence: SilenceMonitor,
    rules: PingRules,
    lifecycle: Arc<Lifecycle>,
}

/// Ends the connection if its runtime drops the task.
impl Drop for Monitor {
    fn drop(&mut self) {
        self.retire(Phase::Closed, "was closed");
    }
}

impl Monitor {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if self.send.is_some() && Pin::new(&mut self.handles_dropped).poll(cx).is_ready() {
            self.send = None;
        }
        if let Some(send) = &mut self.send
            && let Poll::Ready(Err(error)) = send.poll_ready(cx)
        {
            self.send = None;
            self.retire(Phase::Draining, &format!("takes no new calls: {error}"));
        }
        if let Some(send) = &self.send {
            let max_calls = send.current_max_send_streams();
            if max_calls != self.max_calls {
                self.max_calls = max_calls;
                self.places.set_limit(for_most_calls(max_calls));
            }
        }
        let was_suspect = self.silence.is_suspect();
        let link = self.link.as_ref();
        let is_busy = self.places.is_busy() || link.is_some_and(LinkedConnection::is_busy);
        if let Poll::Ready(reason) = self.silence.poll_lost(cx, is_busy) {
            return Poll::Ready(Status::unavailable(reason));
        }
        if self.silence.is_suspect() != was_suspect {
            let lifecycle = link.map_or(&*self.lifecycle, LinkedConnection::lifecycle);
            lifecycle.enter(if was_suspect {
                Phase::Ready
            } else {
                Phase::Suspect(Status::unavailable("the server is silent"))
            });
        }
        Poll::Pending
    }

    fn retire(&self, phase: fn(Status) -> Phase, reason: &str) {
        self.lifecycle.enter(phase(
            Status::unavailable(format!("the connection {reason}")).with_not_accepted(),
        ));
        // Closed after the reason is set, because waiting calls read the reason as soon as they are woken.
        self.places.close();
    }
}

async fn drive<I>(connection: h2::client::Connection<I, Bytes>, mut monitor: Monitor)
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let mut connection = pin!(connection);
    let mut windows = Windows::client();
    let mut turn = LastTurn::default();

    let end = poll_fn(|cx| {
        let in_flight = monitor.places.taken();
        ready!(turn.poll(cx, in_flight, monitor.receive_buffer.traffic()));

        loop {
            let polled = connection.as_mut().poll(cx);
            monitor.receive_buffer.buffer_pending();
            let set = |window_bytes| connection.set_initial_window_size(window_bytes).is_ok();
            windows.fit(&monitor.receive_buffer, cx, set);
            if let Poll::Ready(end) = polled {
                return Poll::Ready(match end {
                    Ok(()) => "was closed".to_owned(),
                    Err(error) => format!("was lost: {error}"),
                });
            }
            if monitor
                .link
                .as_ref()
                .is_some_and(|linked| linked.link().is_over())
            {
                return Poll::Ready("was closed".to_owned());
            }
            let had_handle = monitor.send.is_some();
            if let Poll::Ready(status) = monitor.poll(cx) {
                let _ = monitor
                    .receive_buffer
                    .traffic()
                    .lost
                    .set(status.message().to_owned());
                let _ = connection.as_mut().poll(cx);
                return Poll::Ready(format!("was given up: {}", status.message()));
            }
            // The monitor may have dropped the last handle. Then the next poll closes the connection.
            if !had_handle || monitor.send.is_some() {
                return Poll::Pending;
            }
        }
    })
    .await;
    let go_away = monitor.receive_buffer.traffic().go_away();
    if go_away.is_some_and(|go_away| go_away.is_about_pings()) {
        monitor.rules.complain();
    }
    tracing::debug!(end, "a connection ended");
    monitor.retire(Phase::Closed, &end);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::{CallOptions, Channel, Code, iroh_service};

    const SOCKET_BYTES: usize = 1024;

    #[iroh_service(package = "dialled.v1")]
    trait Ask {
        async fn ask(&self, words: Bytes) -> Result<u64>;
    }

    /// Opens a connection to a simulated server that has sent its settings and read the client's handshake.
    async fn open() -> (AskClient<Channel>, DuplexStream) {
        let (near, mut far) = tokio::io::duplex(SOCKET_BYTES);
        // A SETTINGS frame with a SETTINGS_INITIAL_WINDOW_SIZE of 1 GiB. The acknowledgement of the client's settings follows.
        far.write_all(&[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 64, 0, 0, 0])
            .await
            .unwrap();
        far.write_all(&[0, 0, 0, 4, 1, 0, 0, 0, 0]).await.unwrap();
        let settings = Settings {
            origin: Origin {
                scheme: Some(Scheme::HTTP),
                authority: Some(http::uri::Authority::from_static("server")),
                prefix: None,
            },
            options: Arc::default(),
            keep_alive: None,
            rules: PingRules::default(),
            max_silence: Duration::MAX,
            tcp: None,
            is_replaceable: true,
            link_name: None,
            addresses: None,
        };
        let opened = GrpcConnection::open(near, settings);
        let connection = opened.await.unwrap();
        // Reads until the client has nothing more to send.
        let mut bytes = [0; SOCKET_BYTES];
        while timeout(Duration::from_secs(1), far.read(&mut bytes))
            .await
            .is_ok()
        {}
        (AskClient::new(Channel::new(connection)), far)
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_of_which_nothing_was_written_was_not_sent() {
        let (client, far) = open().await;
        drop(far);
        let status = client.ask("a".into()).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert!(!status.was_accepted(), "{status:?}");

        // The server reads nothing, so the first call fills the socket and the other calls wait behind it.
        let (client, far) = open().await;
        let call = |client: AskClient<Channel>, bytes| {
            tokio::spawn(async move { client.ask(vec![7; bytes].into()).await.unwrap_err() })
        };
        let first = call(client.clone(), 10_000);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let behind = [call(client.clone(), 1), call(client.clone(), 100_000)];
        let late = client.with(CallOptions::new().deadline(Duration::from_millis(500)));
        let status = late.ask("a".into()).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
        drop(far);
        for call in behind {
            let status = call.await.unwrap();
            assert_eq!(status.code(), Code::Unavailable, "{status:?}");
            assert!(!status.was_accepted(), "{status:?}");
        }
        let status = first.await.unwrap();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert!(status.was_accepted(), "a part has left: {status:?}");
    }

    /// The server has closed only its sending direction, and could still read what `h2` has buffered.
    #[tokio::test(start_paused = true)]
    async fn nothing_is_written_after_a_call_has_failed() {
        let (client, mut far) = open().await;
        // The headers of the second call fill the socket, so `h2` buffers everything after them.
        let with = |letter: &str| client.with(CallOptions::new().metadata("k", letter.repeat(700)));
        let call = |client: AskClient<Channel>, words: &'static str| {
            tokio::spawn(async move { client.ask(words.into()).await.unwrap_err() })
        };
        let first = [call(with("v"), "first"), call(with("w"), "second")];
        tokio::time::sleep(Duration::from_secs(1)).await;
        let behind = call(client, "behind");
        tokio::time::sleep(Duration::from_secs(1)).await;
        far.shutdown().await.unwrap();
        let mut seen = Vec::new();
        far.read_to_end(&mut seen).await.unwrap();
        for call in first {
            assert!(call.await.unwrap().was_accepted());
        }
        let status = behind.await.unwrap();
        assert!(!status.was_accepted(), "{status:?}");
        assert_eq!(seen.len(), SOCKET_BYTES);
    }
}
