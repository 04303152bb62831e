//! Serves HTTP/2 connections: accepts their calls, drains and closes them. The module `connection` creates the responses.

use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use h2::{
    Reason,
    server::{Connection, SendResponse},
};
use http_body::Body as _;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::oneshot,
    time::{Instant, Sleep, sleep_until, timeout},
};

use super::{
    call::refused,
    connection::{
        ConnectionContext, ResponseBody, UNKNOWN_PEER, grace_period_over, response_not_read,
    },
    in_flight::{Chunk, InFlight, Recorded, unread_over_limit},
    shutdown::{ConnectionShutdown, NEXT_CALL_TIMEOUT, Step},
    state::ServerState,
};
use crate::{
    call::Peer,
    transport::grpc::{
        admission::farewell,
        config::GrpcConfig,
        http2::{
            Gather, KeepAliveMonitor, LastTurn, Metered, Pump, ReceiveBuffer, RecvBody, WakeFilter,
            Windows, server_builder,
        },
        socket::{DelayedPingAck, LINGER, ReturnOnDrop, linger},
    },
};

/// Performs the HTTP/2 handshake.
///
/// # Errors
/// Returns an error if the client does not speak HTTP/2, or if the connection was lost.
pub(crate) async fn open<I>(config: &GrpcConfig, io: I) -> io::Result<Opened<I>>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let receive_buffer = Arc::default();
    let drains = Arc::default();
    let (io, returned) = ReturnOnDrop::new(io);
    let io = Metered::new(DelayedPingAck::new(io, &drains), &receive_buffer);
    let handshake = server_builder(config).handshake(Gather::new(io, &receive_buffer));
    let h2 = handshake.await.map_err(io::Error::other)?;
    Ok(Opened {
        h2,
        receive_buffer,
        drains,
        returned,
    })
}

type Socket<I> = Gather<Metered<DelayedPingAck<ReturnOnDrop<I>>>>;

/// A connection after the HTTP/2 handshake.
pub(crate) struct Opened<I> {
    h2: Connection<Socket<I>, Chunk>,
    receive_buffer: Arc<ReceiveBuffer>,
    /// Set when the server starts to drain the connection.
    drains: Arc<AtomicBool>,
    returned: oneshot::Receiver<I>,
}

/// Serves the calls of a connection until the client closes the connection or stops responding, or until the server has drained it.
pub(crate) async fn serve<I>(shared: &Arc<ServerState>, opened: Opened<I>, peer: Peer)
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let Opened {
        h2,
        receive_buffer,
        drains,
        returned,
    } = opened;
    let is_responding = serve_calls(shared, h2, &receive_buffer, &drains, peer).await;
    if let Ok(io) = returned.await
        && is_responding
    {
        linger(io).await;
    }
}

/// Serves the calls of a connection. Returns `false` if the client has stopped responding.
async fn serve_calls<I>(
    shared: &Arc<ServerState>,
    mut h2: Connection<I, Chunk>,
    receive_buffer: &Arc<ReceiveBuffer>,
    drains: &AtomicBool,
    peer: Peer,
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
    let connection = Arc::new(ConnectionContext::new(shared, peer));
    let mut shutdown = connection.shutdown(NEXT_CALL_TIMEOUT);
    let mut demoted = pin!(connection.demoted());
    let mut is_demoted = false;
    let mut closes_idle = false;
    let mut windows = Windows::server(shared.config.max_calls_per_connection);
    let mut turn = LastTurn::default();
    let wakes = WakeFilter::new();
    // Calls that were accepted and not started. Each poll of `h2` accepts one call and writes all queued frames, so starting each call at
    // once would give each response a write of its own.
    let mut batch = VecDeque::new();
    loop {
        let mut poll_accept = |cx: &mut Context<'_>| {
            let cx = &mut wakes.context(cx);
            let accepted = h2.poll_accept(cx);
            receive_buffer.buffer_pending();
            let set = |window_bytes| h2.set_initial_window_size(window_bytes).is_ok();
            windows.fit(receive_buffer, cx, set);
            if receive_buffer.traffic().is_flood() {
                h2.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
                return h2.poll_accept(cx);
            }
            if accepted.is_pending() && closes_idle && !h2.has_streams() {
                // Sends the final GOAWAY. `h2` would otherwise wait for the client's response to its ping.
                h2.abrupt_shutdown(Reason::NO_ERROR);
                return h2.poll_accept(cx);
            }
            accepted
        };
        let accepted = poll_fn(|cx| {
            if batch.is_empty() {
                ready!(turn.poll(
                    cx,
                    connection.calls.load(Ordering::Relaxed),
                    receive_buffer.traffic()
                ));
            }
            while batch.len() < MAX_BATCH_CALLS {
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
        tokio::select! {
            accepted = accepted => match accepted {
                Some(Ok(())) => {
                    // At least one call leaves the batch, so the next iteration polls `h2`, at the latest after its turn.
                    wakes.pause();
                    start_batch(&mut batch, &connection, &mut shutdown).await;
                }
                Some(Err(error)) => {
                    broke(&connection, &error);
                    return true;
                }
                None => return true,
            },
            () = KeepAliveMonitor::lost(&mut keep_alive) => {
                tracing::debug!(peer = %connection.peer, "a peer did not answer in time");
                return false;
            }
            () = &mut demoted, if !is_demoted => {
                is_demoted = true;
                shutdown.begin();
            }
            step = shutdown.next() => match step {
                Step::Drain => {
                    drains.store(true, Ordering::Relaxed);
                    if connection.is_unknown() {
                        receive_buffer.traffic().send_next(farewell(UNKNOWN_PEER));
                    }
                    h2.graceful_shutdown();
                }
                Step::CloseIdle => closes_idle = true,
                Step::Abort => {
                    closes_idle = true;
                    connection.abort();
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
async fn start_batch(
    batch: &mut VecDeque<(http::Request<RecvBody>, SendResponse<Chunk>)>,
    connection: &Arc<ConnectionContext>,
    shutdown: &mut ConnectionShutdown,
) {
    let (begun, accounts) = (std::time::Instant::now(), &connection.accounts);
    while let Some((request, respond)) = batch.pop_front() {
        let call = Box::pin(serve_call(Arc::clone(connection), request, respond));
        if let Some(until) = shutdown.on_call() {
            tokio::spawn(async move {
                sleep_until(until).await;
                call.await;
            });
        } else {
            start(call).await;
        }
        // A large response is written before the next one is created, which can then reuse its memory.
        let is_large = connection.has_large_response.swap(false, Ordering::Relaxed);
        // A call keeps its place until its response is written.
        let has_room = accounts.calls.has_room() && accounts.calls.used() < accounts.max_calls;
        if is_large || !has_room || begun.elapsed() >= MAX_BATCH_TIME {
            break;
        }
    }
}

/// Time after which completed responses no longer wait for the other handlers of their batch.
const MAX_BATCH_TIME: Duration = Duration::from_millis(1);

/// Maximum number of calls that are started before the first of their responses is written.
const MAX_BATCH_CALLS: usize = 32;

/// Logs the error of a connection, as a warning if the client exceeded a limit.
fn broke(connection: &ConnectionContext, error: &h2::Error) {
    let ConnectionContext { shared, peer, .. } = connection;
    let is_over_a_limit = error.is_library() && error.reason() == Some(Reason::ENHANCE_YOUR_CALM);
    if !is_over_a_limit {
        tracing::debug!(%peer, %error, "a connection broke");
    } else if let Some(left_out) = shared.refused_connections.permit() {
        tracing::warn!(
            %peer, %error, left_out,
            max_calls_per_connection = shared.config.max_calls_per_connection,
            "closed a connection by GOAWAY, ENHANCE_YOUR_CALM: its client reset more calls than \
             GrpcConfig::max_calls_per_connection allows, or sent a flood of frames or headers"
        );
    }
}

/// Polls a call once in the current task, and spawns a task only if the call is not complete. Most calls complete immediately.
async fn start(mut call: Pin<Box<impl Future<Output = ()> + Send + 'static>>) {
    if poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx)))
        .await
        .is_pending()
    {
        tokio::spawn(call);
    }
}

async fn serve_call(
    connection: Arc<ConnectionContext>,
    request: http::Request<RecvBody>,
    mut respond: SendResponse<Chunk>,
) {
    if connection.is_aborted() {
        // The call was not started, so the client may retry it on another connection.
        respond.send_reset(Reason::REFUSED_STREAM);
        return;
    }
    // The place is held until the response was sent.
    let (call, refusal) = InFlight::begin(&connection, request.uri().path());
    let mut is_aborted = false;
    let mut sending = {
        let mut answer = pin!(connection.answer(refusal, request));
        let mut abort = pin!(connection.aborted());
        poll_fn(|cx| {
            if let Poll::Ready(response) = answer.as_mut().poll(cx) {
                return Poll::Ready(send_head(&mut respond, response, &call));
            }
            if respond.poll_reset(cx).is_pending() {
                ready!(abort.as_mut().poll(cx));
                is_aborted = true;
            }
            // Returning drops the handler.
            Poll::Ready(None)
        })
        .await
    };
    if is_aborted {
        // Sent after the handler was dropped, so that a retry cannot overtake the clean-up of the handler.
        let response = refused(&grace_period_over()).map(ResponseBody::Router);
        sending = send_head(&mut respond, response, &call);
    }
    if let Some((pump, deadline)) = &mut sending {
        send(&connection, pump, *deadline, &call).await;
    }
}

/// Sends the head of a response. Returns the pump and the deadline of the body, if a body follows.
fn send_head(
    respond: &mut SendResponse<Chunk>,
    response: http::Response<ResponseBody>,
    call: &Arc<InFlight>,
) -> Option<(Pump<Recorded>, Option<Instant>)> {
    let (head, body) = response.into_parts();
    let ends = body.is_end_stream();
    match respond.send_response(http::Response::from_parts(head, ()), ends) {
        Ok(_) if ends => None,
        Ok(stream) => {
            let deadline = body.deadline();
            Some((
                Pump::new(stream, Recorded::new(body, Arc::clone(call))),
                deadline,
            ))
        }
        Err(error) => {
            tracing::debug!(%error, "a response cannot be sent");
            respond.send_reset(Reason::INTERNAL_ERROR);
            None
        }
    }
}

/// Sends the body of a response. At the deadline of the call, the handler ends even if the client does not read. A client that still reads,
/// but more slowly than the handler produces messages, receives a status. Otherwise the stream is reset shortly after.
///
/// The stream is also reset if the client does not read and the server has no memory left for unread responses.
async fn send(
    connection: &ConnectionContext,
    pump: &mut Pump<Recorded>,
    deadline: Option<Instant>,
    call: &Arc<InFlight>,
) {
    let mut late: Option<Pin<Box<Sleep>>> = None;
    let mut is_late = false;
    let mut is_passed = false;
    let mut unread = None;
    let mut abort = pin!(connection.aborted());
    let mut is_aborted = false;
    poll_fn(|cx| {
        loop {
            if !is_passed && pump.poll(cx).is_ready() {
                is_passed = true;
                pump.body_mut().end();
            }
            if is_passed && call.poll_sent(cx).is_ready() {
                return Poll::Ready(());
            }
            if unread.is_none() && (is_passed || pump.is_blocked()) {
                connection.has_large_response.store(true, Ordering::Relaxed);
                unread = Some(Box::pin(unread_over_limit(Arc::downgrade(call))));
            }
            if let Some(unread) = &mut unread
                && let Poll::Ready(limit) = unread.as_mut().poll(cx)
            {
                connection.report_unread(limit);
                pump.reset(Reason::ENHANCE_YOUR_CALM);
                return Poll::Ready(());
            }
            if is_passed {
                return Poll::Pending;
            }
            // The body enforces the deadline itself while it is polled.
            if pump.is_blocked()
                && let Some(deadline) = deadline
            {
                let late = late.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
                if late.as_mut().poll(cx).is_ready() {
                    if is_late {
                        pump.reset(Reason::CANCEL);
                        return Poll::Ready(());
                    }
                    is_late = true;
                    late.as_mut().reset(Instant::now() + LINGER);
                    // Ends the handler. The chunk that waits for room contains the rest of a message, so it is still sent before the
                    // status.
                    pump.body_mut().abort(response_not_read());
                    continue;
                }
            }
            if is_aborted || abort.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            is_aborted = true;
            pump.body_mut().abort(grace_period_over());
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::{
        collections::HashMap,
        sync::atomic::AtomicUsize,
        task::{Wake, Waker},
    };

    use bytes::Bytes;
    use tokio::io::duplex;

    use super::*;
    use crate::{
        Code, Dispatch, Router,
        call::{Body, Request},
        transport::grpc::{GrpcConnector, server::call::MessageOptions},
    };

    /// Counts the wake-ups of a task.
    struct Counted(Waker, Arc<AtomicUsize>);

    impl Wake for Counted {
        fn wake(self: Arc<Self>) {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.wake_by_ref();
        }
    }

    #[tokio::test]
    async fn calls_that_are_answered_at_once_do_not_make_the_task_wake_itself() {
        const CALLS: usize = 50;
        let (here, there) = duplex(1 << 16);
        let own_wakes = Arc::new(AtomicUsize::new(0));
        let mut server = Box::pin(async move {
            let (options, config) = (MessageOptions::default(), GrpcConfig::default());
            let state = ServerState::new(Router::new(), options, HashMap::new(), config);
            let opened = open(&config, there).await.unwrap();
            serve(&Arc::new(state), opened, Peer::Unknown).await;
        });
        let (wakes, counted) = (Arc::new(AtomicUsize::new(0)), Arc::clone(&own_wakes));
        tokio::spawn(poll_fn(move |cx| {
            let waker = Arc::new(Counted(cx.waker().clone(), Arc::clone(&wakes))).into();
            wakes.store(0, Ordering::Relaxed);
            let polled = server.as_mut().poll(&mut Context::from_waker(&waker));
            counted.fetch_add(wakes.load(Ordering::Relaxed), Ordering::Relaxed);
            polled
        }));
        let client = GrpcConnector::new().dial_over(here).await.unwrap();
        for _ in 0..CALLS {
            let request = Request::by_path("/a.B/C", Body::one(Bytes::new()));
            let status = client.dispatch(request).await.unwrap_err();
            assert_eq!(status.code(), Code::Unimplemented);
        }
        // Opening the connection takes a few.
        let own_wakes = own_wakes.load(Ordering::Relaxed);
        assert!(own_wakes < CALLS / 5, "{own_wakes}");
    }
}
