//! Serves a connection: accepts its streams, detects a silent client, and drains the connection on shutdown.

use std::{
    future::poll_fn,
    mem::DropGuard,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;

use super::{
    calls::{Limits, ServedPeer},
    lane,
    state::{Direction, State},
    stream,
};
use crate::{
    call::Dispatch,
    platform::{Instant, JoinSet, sleep, sleep_until, text::OneLine, waking_workers_until},
    transport::link::{
        budget::Peaks,
        drain::{Drain, drain_begins},
        io::{Broken, CloseCode, Link, SendHalf, StreamCode},
        lane::Wake,
        ping::{KEEP_ALIVE_ID, put_pong},
        services::Services,
        silence,
        stream::{FrameReader, ReadError},
        ticket::FirstStream,
        wire::{FrameType, Header, Hello, Mark, WireError},
    },
};

/// Serves one connection until the peer closes it, or until `drain` signals a shutdown and the calls in flight have ended.
///
/// `services` are announced to the client. `peaks` records the memory use of the connection.
pub async fn serve<L: Link, D: Dispatch>(
    link: L,
    dispatch: Arc<D>,
    services: Services,
    limits: Limits,
    peaks: &Peaks,
    drain: Drain,
) {
    let peer = ServedPeer::alone(link.peer());
    let link = (link, Direction::Forward, None);
    serve_in(link, dispatch, services, limits, peer, peaks, drain).await;
}

/// Same as [`serve`], for a connection that may have calls in the other direction.
pub(crate) async fn serve_in<L: Link, D: Dispatch>(
    (link, direction, first): (L, Direction, Option<FirstStream<L>>),
    dispatch: Arc<D>,
    services: Services,
    limits: Limits,
    peer: Arc<ServedPeer>,
    peaks: &Peaks,
    mut drain: Drain,
) {
    let state = Arc::new(State::new(
        (link, direction),
        dispatch,
        services,
        limits,
        peer,
    ));
    let _watched = peaks.watch(&state.budget);
    // Aborts the handlers of all calls at the end of the connection.
    let _abort = DropGuard::new((), |()| state.calls.close());
    // The detection has its own task, so that new streams do not wake it.
    let mut silence = JoinSet::new();
    if state.link.max_silence().is_some() && !matches!(*state.direction(), Direction::Reverse(_)) {
        silence.spawn(close_when_silent(Arc::clone(&state)));
    }
    let mut streams = JoinSet::new();
    if let Some(FirstStream { send, recv, read }) = first {
        streams.spawn(serve_stream(Arc::clone(&state), send, recv, read));
    }
    let handle = drain.clone();
    let mut drains = pin!(drain_begins(&mut drain));
    let until = loop {
        select! {
            stream = state.link.accept_bi() => match stream {
                Ok((send, recv)) => {
                    streams.spawn(serve_stream(Arc::clone(&state), send, recv, Bytes::new()));
                }
                Err(broken) => return log_end(&state.link, &broken),
            },
            stream = stray_stream(&state) => match stream {
                Ok(_) => return state.break_protocol(&WireError::Unexpected("one-way stream")),
                Err(broken) => return log_end(&state.link, &broken),
            },
            Some(_) = streams.join_next() => {}
            until = &mut drains => break until,
        }
    };
    // Boxed, so that open connections do not keep the memory of their shutdown.
    Box::pin(shut_down(&state, &mut streams, until, handle)).await;
}

async fn shut_down<L: Link, D: Dispatch>(
    state: &Arc<State<L, D>>,
    streams: &mut JoinSet<()>,
    until: Instant,
    mut handle: Drain,
) {
    if L::IS_BYTE_STREAM {
        state.announce_drain();
    } else {
        state.begin_drain();
    }
    let crossed = Instant::now() + CROSSING_TIME;
    let (code, reason) = loop {
        select! {
            () = sleep_until(crossed), if !state.is_draining() => state.begin_drain(),
            // New calls are still accepted as streams, and refused with a status.
            Ok((send, recv)) = state.link.accept_bi() => {
                streams.spawn(serve_stream(Arc::clone(state), send, recv, Bytes::new()));
            }
            ended = streams.join_next() => if ended.is_none() {
                break (state.drained_code(), "the server has shut down");
            },
            () = state.calls.peer.on_own_calls_ended.notified() => state.end_lanes_if_drained(),
            // The subscriber may be asleep, and would acknowledge neither the end of a lane nor a call.
            () = state.on_cut.notified() => if state.is_drained() && !answers(state, STRAGGLER_TIME).await {
                break (CloseCode::Shutdown, "the server shuts down");
            },
            () = sleep_until(until) => {
                tracing::warn!(
                    peer = %state.link.peer(),
                    calls = state.calls.len(),
                    "aborted calls that did not end before the deadline of the shutdown"
                );
                break (CloseCode::Shutdown, "the server shuts down");
            }
        }
    };
    let is_offer = match &*state.direction() {
        Direction::Reverse(drained) => drained.set(code).is_ok(),
        _ => false,
    };
    if is_offer && handle.has_changed().is_ok() {
        // The offer has ended, but calls of this side still use the connection.
        state.calls.close();
        streams.abort_all();
        loop {
            select! {
                changed = handle.changed() => if changed.is_err() { break },
                stream = state.link.accept_bi() => match stream {
                    Ok((send, recv)) => _ = streams.spawn(serve_stream(Arc::clone(state), send, recv, Bytes::new())),
                    Err(_) => break,
                },
                Some(_) = streams.join_next() => {}
            }
        }
    }
    state.link.close(code, reason);
}

/// Time after the announcement of a drain in which a link on a byte stream still takes calls. A client cannot send a long upload again.
const CROSSING_TIME: Duration = Duration::from_millis(250);

/// Time in which a subscriber must answer after its stream was cut.
const STRAGGLER_TIME: Duration = Duration::from_millis(500);

/// Accepts a one-way stream, unless such streams carry the responses to calls of this side.
async fn stray_stream<L: Link, D: Dispatch>(state: &State<L, D>) -> Result<L::Recv, Broken> {
    let mut stream = pin!(state.link.accept_uni());
    // The lock is held during the poll, so no call can have been made before it.
    poll_fn(|cx| match *state.direction() {
        Direction::Unknown(_) | Direction::Forward => stream.as_mut().poll(cx),
        Direction::Both(..) | Direction::Reverse(_) => Poll::Pending,
    })
    .await
}

/// Closes the connection of a client that is silent for too long.
async fn close_when_silent<L: Link, D: Dispatch>(state: Arc<State<L, D>>) {
    let heard = || state.link.packets().received;
    let silent = silence::silent(&state.link, Duration::ZERO, heard, |silence| {
        if silence.needs_probe() {
            probe(&state);
        }
        if let Some(session) = state
            .calls
            .peer
            .session
            .get()
            .filter(|it| !it.lifecycle().is_dialling())
        {
            session.set_silence(silence.length().is_zero(), silence.is_suspect());
        }
    });
    let peer = state.link.peer();
    let silent = select! {
        silent = silent => silent,
        () = displaced(&state) => {
            let reason = "the client was silent when a new connection of its key needed the place \
                          (`AcceptConfig::max_connections_per_peer`)";
            tracing::debug!(%peer, "a new connection displaces a silent one");
            return state.link.close(CloseCode::Unresponsive, reason);
        }
    };
    tracing::debug!(%peer, ?silent, "closing the connection of a client that is silent");
    let reason = if state.link.check_path(false) {
        silence::NARROW_PATH.to_owned()
    } else if Some(silent) < state.link.max_silence() {
        "the client has exited: its port is closed".to_owned()
    } else {
        format!("nothing came from the client for {silent:?} (`IrohServer::max_silence`)")
    };
    state.link.close(CloseCode::Unresponsive, &reason);
}

/// Resolves when a new connection of the same peer needs a place, and this client does not answer.
async fn displaced<L: Link, D: Dispatch>(state: &State<L, D>) {
    let peer = &state.calls.peer.caller;
    loop {
        peer.crowded().await;
        let received = state.link.packets().received;
        probe(state);
        if Box::pin(state.link.is_gone()).await && state.link.packets().received == received {
            break;
        }
        // The client may only be paused, so it keeps its place if another one has become free.
        if !answers(state, DISPLACE_AFTER).await && peer.is_crowded() {
            break;
        }
    }
}

/// Returns whether a packet of the client arrives within this time.
async fn answers<L: Link, D: Dispatch>(state: &State<L, D>, time: Duration) -> bool {
    let received = state.link.packets().received;
    probe(state);
    sleep(time).await;
    state.link.packets().received != received
}

/// Time in which a client must answer to keep its place. It is longer than the default interval of
/// keep-alives, and shorter than the time for which the new connection waits.
const DISPLACE_AFTER: Duration = Duration::from_millis(1250);

/// Makes the client acknowledge a packet. Clients ignore a Pong with an unknown id.
fn probe<L: Link, D: Dispatch>(state: &State<L, D>) {
    if !state.link.probe()
        && let Some(lane) = state.lanes().first()
    {
        lane.put(Wake::Now, |out| put_pong(out, KEEP_ALIVE_ID, None));
    }
}

fn log_end<L: Link>(link: &L, broken: &Broken) {
    tracing::debug!(peer = %link.peer(), reason = %OneLine(&broken), "the connection ended");
}

/// Serves a bidirectional stream. Its first frame decides whether it is a lane, a call, or the rest of a call.
async fn serve_stream<L: Link, D: Dispatch>(
    state: Arc<State<L, D>>,
    mut send: L::Send,
    recv: L::Recv,
    read: Bytes,
) {
    let mut reader = FrameReader::new(recv, state.budget.clone());
    reader.sizes = state.sizes;
    reader.unread(read);
    let first = first_frame(&state, &mut reader).await;
    let error = match first {
        Some(Ok(Some((header, payload)))) => match header.kind {
            FrameType::Request => {
                state.on_first_frame(None);
                // Boxed, because the future of a lane exists for as long as the connection and would otherwise have the size of both.
                let has_answered = AtomicBool::new(false);
                let call = stream::serve(state, send, reader, (header, payload), &has_answered);
                return waking_workers_until(Box::pin(call), || has_answered.load(Relaxed)).await;
            }
            FrameType::Ping => {
                let hello = Hello::decode(&payload);
                // The payload refers to a received packet, which would stay in memory for as long as the lane.
                drop(payload);
                match hello {
                    Ok(hello) => {
                        let priority = hello.priority;
                        state.on_first_frame(Some(hello));
                        return lane::serve(state, send, reader, header.id, priority).await;
                    }
                    Err(error) => ReadError::Wire(error),
                }
            }
            FrameType::StreamEnd if Mark::Moved.is_in(&payload) => {
                drop(payload);
                state.on_first_frame(None);
                return Box::pin(stream::serve_moved(state, send, reader, header.id)).await;
            }
            _ => ReadError::Wire(WireError::Unexpected("first frame of a stream")),
        },
        Some(Ok(None)) => ReadError::Wire(WireError::Truncated),
        Some(Err(error)) => error,
        None => {
            tracing::debug!(peer = %state.link.peer(), "a stream was opened and left silent");
            reader.stop(StreamCode::Protocol);
            send.reset(StreamCode::Protocol);
            return;
        }
    };
    reader.stop(StreamCode::Protocol);
    send.reset(StreamCode::Protocol);
    match error {
        ReadError::Wire(WireError::Truncated) | ReadError::Broken(_) | ReadError::Limit(_) => {}
        ReadError::Wire(error) => state.break_protocol(&error),
    }
}

/// Reads the first frame of a stream, unless its client stops making progress.
///
/// On a slow link, the frame may wait behind streams of a higher priority, or be lost repeatedly. Data on
/// the rest of the connection therefore counts as progress too.
async fn first_frame<L: Link, D: Dispatch>(
    state: &State<L, D>,
    reader: &mut FrameReader<L::Recv>,
) -> Option<Result<Option<(Header, Bytes)>, ReadError>> {
    // Reading the counter locks the connection, and most frames arrive with their stream.
    if let Poll::Ready(frame) = poll_fn(|cx| Poll::Ready(reader.poll_frame(cx))).await {
        return Some(frame);
    }
    loop {
        let (own, all) = (reader.partial_bytes(), state.link.payload_bytes().1);
        let frame =
            silence::while_heard(&state.link, state.limits.first_frame, reader.frame()).await;
        if frame.is_some()
            || reader.partial_bytes() < own + PACKET_BYTES
                && state.link.payload_bytes().1 < all + PROGRESS_BYTES
        {
            return frame;
        }
    }
}

/// Progress on a stream. A client that sends single bytes is not limited by its link.
const PACKET_BYTES: usize = 1000;

/// Progress on a connection: more than its pings and its probes of the MTU.
const PROGRESS_BYTES: u64 = 8 * 1024;
