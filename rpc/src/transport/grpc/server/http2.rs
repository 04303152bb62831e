//! Serves HTTP/2 connections: accepts their calls, drains and closes them. The module `respond` runs the calls.

use crate::{
    call::{
        HttpCaller, Terminal as _, catch,
        oneway::{Line, Sequencer, SlotGuard},
    },
    platform::{self, text::OneLine},
    server::{MAX_BATCH_TIME, Order, Schedule, admission::Caller},
    transport::grpc::{
        http2::{
            CALLS_PER_WRITE, Gather, KeepAliveMonitor, LastTurn, Metered, ReceiveBuffer,
            ReceivedBody as _, RecvBody, SilenceMonitor, Windows, server_builder,
        },
        linked::{ServedLink, asks_for_link},
        protocol::headers::{LINE, find, is_grpc},
        socket::{DelayedPingAck, LINGER, linger},
        tcp::Tcp,
    },
};
use std::{
    collections::{HashMap, VecDeque},
    future::poll_fn,
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures_util::{FutureExt as _, future::OptionFuture};
use h2::{
    Reason,
    server::{Connection, SendResponse},
};
use http::{HeaderValue, header::CONTENT_TYPE};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{sleep_until, timeout},
};

use super::{
    connection::{ConnectionContext, UNKNOWN_PEER},
    in_flight::Chunk,
    refusal::farewell,
    respond::serve_call,
    shutdown::{ConnectionShutdown, NEXT_CALL_TIMEOUT, Step},
    state::ServerState,
    woken::observed,
};

/// Admits a connection, and serves its calls until the client closes it or stops responding, or until the server has drained it.
///
/// The handshake follows the admission. Clients count a connection as ready when the settings of the server arrive, so a client that
/// balances over several addresses sends no calls to a server whose hook still runs.
///
/// # Errors
/// Returns an error if the handshake fails.
pub(crate) async fn serve<I>(
    shared: &Arc<ServerState>,
    mut socket_io: I,
    caller: Arc<Caller>,
    (socket, tcp): (HttpCaller, Option<Tcp>),
) -> io::Result<()>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let receive_buffer = Arc::new(ReceiveBuffer::of_server(caller.memory()));
    let drains = Arc::default();
    let buffer = Arc::clone(&receive_buffer);
    let (connection, presence) =
        ConnectionContext::new(shared, caller, socket, move || buffer.traffic().measured()).await;
    // `h2` does not return a socket that it owns.
    let io = Metered::new(
        DelayedPingAck::new(&mut socket_io, &drains),
        &receive_buffer,
    );
    let (io, offers_link) = (
        Gather::new(io, &receive_buffer),
        connection.link_offer.is_some(),
    );
    let h2 = Box::pin(shake_hands(shared, io, offers_link)).await?;
    let is_responding = observed(pin!(serve_calls(
        shared,
        h2,
        &receive_buffer,
        &drains,
        connection,
        tcp
    )))
    .await;
    drop(presence);
    if is_responding {
        linger(socket_io).await;
    }
    Ok(())
}

/// Sends the settings of the server, and reads the preface of the client.
pub(super) async fn shake_hands<I>(
    shared: &ServerState,
    io: I,
    offers_link: bool,
) -> io::Result<Connection<I, Chunk>>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let mut builder = server_builder(&shared.config, shared.router.size_limits());
    // WebSockets use the same extension.
    if offers_link || shared.has_routes() {
        builder.enable_connect_protocol();
    }
    timeout(shared.config.handshake_timeout, builder.handshake(io))
        .await?
        .map_err(io::Error::other)
}

/// Serves the calls of a connection. Returns `false` if the client has stopped responding.
async fn serve_calls<I>(
    shared: &Arc<ServerState>,
    mut h2: Connection<I, Chunk>,
    receive_buffer: &Arc<ReceiveBuffer>,
    drains: &AtomicBool,
    connection: Arc<ConnectionContext>,
    tcp: Option<Tcp>,
) -> bool
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let mut keep_alive = shared.config.keep_alive.and_then(|config| {
        Some(KeepAliveMonitor::new(
            config,
            h2.ping_pong()?,
            receive_buffer,
        ))
    });
    if let (Some(keep_alive), Some(_)) = (&mut keep_alive, connection.session.activity()) {
        // Measures the round trip, also of a client that is never silent.
        keep_alive.ping();
    }
    let mut silence = SilenceMonitor::new(shared.max_silence(), tcp, keep_alive, false);
    let mut shutdown = connection.shutdown(NEXT_CALL_TIMEOUT);
    let mut demoted = pin!(connection.caller.demoted().fuse());
    let mut cut = None;
    let mut closes_idle = false;
    let mut windows = Windows::server(shared.config.max_calls_per_connection);
    let mut turn = LastTurn::default();

    // Calls that were accepted and not started. Each poll of `h2` accepts one call and writes all queued frames, so starting each call at
    // once would give each response a write of its own.
    let mut batch = VecDeque::new();
    let mut schedule = Schedule::new(Order::BeforeOneway);
    let mut sequencers = HashMap::new();
    let (mut link, mut has_link_ended) = (None::<ServedLink<Chunk>>, false);
    loop {
        let mut poll_accept = |cx: &mut Context<'_>| {
            let accepted = h2.poll_accept(cx);
            receive_buffer.buffer_pending();
            let set = |window_bytes| h2.set_initial_window_size(window_bytes).is_ok();
            windows.fit(receive_buffer, cx, set);
            if receive_buffer.traffic().is_flood() {
                h2.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
                return h2.poll_accept(cx);
            }
            if accepted.is_pending() && (has_link_ended || closes_idle && !h2.has_streams()) {
                // Sends the final GOAWAY. `h2` would otherwise wait for the client's response to its ping.
                h2.abrupt_shutdown(Reason::NO_ERROR);
                return h2.poll_accept(cx);
            }
            accepted
        };
        let accepted = poll_fn(|cx| {
            if batch.is_empty() {
                if !turn.has_yielded() {
                    ready!(schedule.poll_batch(cx));
                }
                ready!(turn.poll(
                    cx,
                    connection.calls.load(Ordering::Relaxed),
                    receive_buffer.traffic()
                ));
            }

            while batch.len() < CALLS_PER_WRITE {
                match poll_accept(cx) {
                    Poll::Ready(Some(Ok((request, respond)))) => {
                        let is_newest = receive_buffer
                            .traffic()
                            .is_newest(respond.stream_id().as_u32());
                        let request = request.map(|stream| RecvBody::new(stream, receive_buffer));
                        batch.push_back((request, respond));
                        if is_newest {
                            break;
                        }
                    }
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                    Poll::Ready(None) => return Poll::Ready(None),
                    Poll::Pending if batch.is_empty() => return Poll::Pending,
                    Poll::Pending => break,
                }
            }
            Poll::Ready(Some(Ok(())))
        });
        select! {
            accepted = accepted => match accepted {
                Some(Ok(())) => {
                    if let Some(offer) = &connection.link_offer
                        && cut.is_none()
                        && batch.front().is_some_and(|(request, respond)| asks_for_link(request, respond))
                        && let Some(first) = batch.pop_front()
                    {
                        link = offer.serve(first, (&connection.router, &connection.callers), receive_buffer);
                        shutdown.without_wait();
                    }
                    match &link {
                        Some(link) => batch.drain(..).for_each(|(request, respond)| link.accept(request, respond)),
                        None => start_batch(&mut batch, &connection, &mut shutdown, &mut schedule, &mut sequencers),
                    }
                }
                Some(Err(error)) => {
                    broke(&connection, &error);
                    connection.session.close(&format!("the connection broke: {error}"));
                    return true;
                }
                None => return true,
            },
            reason = poll_fn(|cx| silence.poll_lost(cx, true)) => {
                tracing::debug!(peer = %connection.peer, "a peer did not answer in time");
                connection.session.close(&reason);
                return false;
            }
            () = &mut demoted => shutdown.begin(),
            Some(()) = OptionFuture::from(cut.as_mut()) => return false,
            Some(_) = OptionFuture::from(link.as_mut().map(|link| &mut link.task)), if !has_link_ended => has_link_ended = true,
            step = shutdown.next() => match step {
                Step::Drain => {
                    cut = Some(Box::pin(connection.subscriber_overdue()));
                    drains.store(true, Ordering::Relaxed);
                    if connection.on_drain(&mut shutdown) {
                        receive_buffer.traffic().send_next(farewell(UNKNOWN_PEER));
                    }
                    match &link {
                        // After a GOAWAY, the calls in flight would get no streams for large responses.
                        Some(link) => link.drain(),
                        None => h2.graceful_shutdown(),
                    }
                }
                Step::CloseIdle => closes_idle = true,
                Step::Abort => {
                    closes_idle = true;
                    connection.abort();
                    link.iter().for_each(|link| link.abort(connection.abort_status().message()));
                }
                Step::Close => {
                    h2.abrupt_shutdown(Reason::NO_ERROR);
                    let closed = poll_fn(|cx| h2.poll_closed(cx));
                    return timeout(LINGER, closed).await.is_ok();
                }
            }
        }
    }
}

/// Starts calls until their responses should be written.
fn start_batch(
    batch: &mut VecDeque<(http::Request<RecvBody>, SendResponse<Chunk>)>,
    connection: &Arc<ConnectionContext>,
    shutdown: &mut ConnectionShutdown,
    schedule: &mut Schedule,
    sequencers: &mut HashMap<HeaderValue, Sequencer>,
) {
    let begun = platform::Instant::now();
    while let Some((mut request, respond)) = batch.pop_front() {
        let router = &connection.router;
        let method = router.resolve(request.uri().path());
        request.body_mut().is_critical = connection.caller.is_critical(method);
        let may_be_oneway = method.is_none_or(|it| it.oneway);
        let guard = may_be_oneway
            .then(|| join_sequence(sequencers, &mut request))
            .flatten();
        if let Some(until) = shutdown.on_call() {
            request.body_mut().may_stall();
            let connection = Arc::clone(connection);
            platform::spawn(platform::waking_workers(Box::pin(async move {
                sleep_until(until).await;
                serve_call(connection, (method, request), respond, false, guard).await;
            })));
        } else {
            // A single request is read as soon as its call begins.
            if !is_grpc(find(request.headers(), &CONTENT_TYPE))
                || method.is_none_or(|it| it.oneway || it.shape.client_streams())
            {
                request.body_mut().may_stall();
            }
            let path = request.uri().path();
            let is_oneway = method.is_some_and(|it| it.oneway);
            let turn = schedule.next(is_oneway, || router.is_inline(path));
            // A one-way call would lose its order.
            let wakes_worker = turn.is_some() && !is_oneway;
            let mut call = Box::pin(serve_call(
                Arc::clone(connection),
                (method, request),
                respond,
                wakes_worker,
                guard,
            ));
            if let Some(turn) = turn {
                schedule.start(turn, call);
            } else if catch("", "call", || call.as_mut().now_or_never().is_none()).unwrap_or(false)
            {
                // The task polls the call again and registers its own waker, so an earlier wake-up can be ignored.
                platform::spawn(call);
            }
        }
        // A large response is written before the next one is created, which can then reuse its memory.
        let is_large = connection.has_large_response.swap(false, Ordering::Relaxed);
        // A call keeps its place until its response is written.
        let has_room = connection.caller.has_room(false);
        if is_large || !has_room || begun.elapsed() >= MAX_BATCH_TIME {
            break;
        }
    }
    schedule.end_batch();
}

/// Adds a one-way call to the sequence that its client names. Behind a proxy, many clients share a connection, and must not wait for each other.
fn join_sequence(
    sequencers: &mut HashMap<HeaderValue, Sequencer>,
    request: &mut http::Request<RecvBody>,
) -> Option<SlotGuard> {
    let name = request.headers_mut().remove(LINE)?;
    if sequencers.len() == sequencers.capacity() {
        sequencers.retain(|_, it| !it.is_empty());
        sequencers.reserve(sequencers.len());
    }
    Some(
        sequencers
            .entry(name)
            .or_default()
            .join(Line::new(request.uri().path(), 0)),
    )
}

/// Logs the error of a connection, as a warning if the client exceeded a limit.
fn broke(connection: &ConnectionContext, error: &h2::Error) {
    let ConnectionContext { shared, peer, .. } = connection;
    let is_over_a_limit = error.is_library() && error.reason() == Some(Reason::ENHANCE_YOUR_CALM);
    if !is_over_a_limit {
        tracing::debug!(%peer, error = %OneLine(&error), "a connection broke");
    } else if let Some(left_out) = shared.refused_connections.permit() {
        tracing::warn!(
            %peer, error = %OneLine(&error), left_out,
            max_calls_per_connection = shared.config.max_calls_per_connection,
            "closed a connection by GOAWAY, ENHANCE_YOUR_CALM: its client reset more calls than \
             GrpcConfig::max_calls_per_connection allows, or sent a flood of frames or headers"
        );
    }
}
