//! Streams of one-way messages. The [`Lane`](crate::schedule::lane::Lane) of a class decides when to open and close a stream, and what to
//! send.
//!
//! One task per lane manages the stream. The stream itself takes the next batch from the lane whenever the connection accepts one.

use std::{
    future::pending,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    task::{Context as TaskContext, Poll},
};

use blixard_rpc::{Context, Result, Status, Streaming};
use blixard_services::raft::{MessageBatch, MessageReceipt, Raft as _, RaftMessage};
use futures_core::Stream;
use tokio::time::{Instant, Sleep, sleep_until, timeout};

use crate::{
    class::{Class, Purpose},
    health::Failure,
    platform::{seeded, spawn},
    random::random,
    schedule::{
        lane::{Lane, Next, Step},
        queue::Full,
    },
    state::{PeerState, TransportState},
};

use super::common::{OPEN_TIMEOUT, check_interval, client, failure, route_changed};

/// Queues a message, and starts or wakes the task of the lane if no stream is open.
///
/// # Errors
/// Returns [`Full`] and drops the message if there is no room or the peer was removed.
pub(crate) fn push(
    shared: &Arc<TransportState>,
    state: &Arc<PeerState>,
    class: Class,
    key: Option<u64>,
    message: RaftMessage,
) -> Result<(), Full> {
    let now = Instant::now();
    let is_closed = state.with_lane(shared, class, |lane| {
        lane.push(now, key, message)?;
        Ok(lane.is_closed())
    })?;
    if is_closed {
        let class_state = state.class(class);
        let task = class_state.task.get_or_init(|| {
            spawn(run_lane(Arc::clone(shared), Arc::clone(state), class)).abort_handle()
        });
        if state.ended.load(Ordering::Acquire) {
            task.abort();
        }
        class_state.lane_wake.notify_one();
    }
    Ok(())
}

/// Manages the streams of a lane, one after the other.
async fn run_lane(shared: Arc<TransportState>, state: Arc<PeerState>, class: Class) {
    loop {
        match state.with_lane(&shared, class, |lane| lane.step(Instant::now())) {
            Step::Open(stream) => run_stream(&shared, &state, class, stream).await,
            Step::Cut => stream_lost(&shared, &state, class, Failure::Silence),
            Step::Wait(until) => {
                let lane_wake = state.class(class).lane_wake.notified();
                tokio::select! {
                    biased;
                    () = lane_wake => {}
                    () = wait_until(until) => {}
                }
            }
        }
    }
}

/// Opens a stream, processes its acknowledgements, and returns when the stream has ended.
async fn run_stream(
    shared: &Arc<TransportState>,
    state: &Arc<PeerState>,
    class: Class,
    stream: u64,
) {
    let mut mode = shared.mode.subscribe();
    let initial_mode = *mode.borrow_and_update();
    let link = state.link(Purpose::Calls);
    let closed_connections = link.closed_connections();
    let client = match client(shared, state, class) {
        Ok(client) => client,
        Err(status) => return stream_failed(shared, state, class, &status),
    };
    let batches = Streaming::new(Batches {
        shared: Arc::clone(shared),
        state: Arc::clone(state),
        class,
        stream,
        timer: None,
    });
    let cx = Context::background();
    let opening = async {
        match class {
            Class::Election => client.election_messages(&cx, batches).await,
            Class::Heartbeat => client.heartbeat_messages(&cx, batches).await,
            Class::LogAppend | Class::Snapshot => client.append_messages(&cx, batches).await,
        }
    };
    let mut opening = pin!(timeout(OPEN_TIMEOUT, opening));
    let mut deadline = None;
    let opened = loop {
        tokio::select! {
            biased;
            opened = &mut opening => break opened,
            _ = mode.changed(), if deadline.is_none() => {
                if state.with_lane(shared, class, |lane| lane.in_flight() == (0, 0)) {
                    return state.with_lane(shared, class, Lane::ended);
                }
                deadline = Some(end(shared, state, class));
            }
            () = wait_until(deadline) => return state.with_lane(shared, class, Lane::ended),
        }
    };
    let mut receipts = match opened {
        Ok(Ok(receipts)) => receipts,
        Ok(Err(status)) => return stream_failed(shared, state, class, &status),
        Err(_) => return stream_lost(shared, state, class, Failure::Dial),
    };
    // Read after opening: the call may have chosen its transport only then.
    let mut route = link.route(initial_mode);
    let mut next_check = Instant::now() + check_interval(shared);
    loop {
        let must_end = tokio::select! {
            biased;
            _ = mode.changed() => true,
            () = sleep_until(next_check) => {
                next_check = Instant::now() + check_interval(shared);
                route_changed(&mut route, link.route(initial_mode))
                    || link.closed_connections() != closed_connections
            }
            () = wait_until(deadline) => return state.with_lane(shared, class, Lane::ended),
            receipt = receipts.next() => match receipt {
                Some(Ok(MessageReceipt { sequence, .. })) => {
                    state.with_lane(shared, class, |lane| lane.acked(Instant::now(), sequence));
                    false
                }
                Some(Err(status)) => return stream_failed(shared, state, class, &status),
                None if deadline.is_some() => return state.with_lane(shared, class, Lane::ended),
                None => return stream_lost(shared, state, class, Failure::Cut),
            },
        };
        if must_end && deadline.is_none() {
            deadline = Some(end(shared, state, class));
        }
        let step = state.with_lane(shared, class, |lane| lane.step(Instant::now()));
        if step == Step::Cut {
            return stream_lost(shared, state, class, Failure::Silence);
        }
    }
}

/// Sends no more messages on the stream. Returns the deadline for the pending acknowledgements.
fn end(shared: &TransportState, state: &PeerState, class: Class) -> Instant {
    state.with_lane(shared, class, Lane::end);
    Instant::now() + shared.config.suspect_after
}

fn stream_failed(shared: &TransportState, state: &PeerState, class: Class, status: &Status) {
    tracing::debug!(peer = state.id(), class = class.name(), %status, "a stream of messages was lost");
    state.class(class).counts.failed.add(1);
    state.log_failure(shared, class, status);
    stream_lost(
        shared,
        state,
        class,
        failure(status).unwrap_or(Failure::Cut),
    );
}

fn stream_lost(shared: &TransportState, state: &PeerState, class: Class, failure: Failure) {
    state.with_lane(shared, class, |lane| {
        lane.lost(Instant::now(), failure, seeded().unwrap_or_else(random));
    });
}

async fn wait_until(until: Option<Instant>) {
    match until {
        Some(until) => sleep_until(until).await,
        None => pending().await,
    }
}

/// Batches of a stream, taken from the lane.
struct Batches {
    shared: Arc<TransportState>,
    state: Arc<PeerState>,
    class: Class,
    stream: u64,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Stream for Batches {
    type Item = Result<MessageBatch>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            let (shared, class) = (&*this.shared, this.class);
            match this.state.lane_next(shared, class, this.stream, cx.waker()) {
                Next::Send { sequence, messages } => {
                    let bytes = messages.iter().map(|message| message.payload.len()).sum();
                    this.state.class(class).counts.sent(messages.len(), bytes);
                    return Poll::Ready(Some(Ok(MessageBatch {
                        cluster: shared.config.cluster.clone(),
                        target: this.state.id(),
                        sequence,
                        messages,
                    })));
                }
                Next::End => return Poll::Ready(None),
                Next::Wait(None) => return Poll::Pending,
                Next::Wait(Some(until)) => {
                    let timer = this.timer.insert(Box::pin(sleep_until(until)));
                    if pin!(timer.as_mut()).poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                }
            }
        }
    }
}
