//! [`Appends`]: a stream of append requests, each answered once, in order.
//!
//! The stream has two halves. `RequestBatches` sends the requests, and `Appends` receives the responses. Both halves share a `FlowControl`.

use std::{
    collections::VecDeque,
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context as TaskContext, Poll, Waker},
};

use blixard_rpc::{
    Context, Result, Status, Streaming,
    runner::{Mode, Transport},
};
use blixard_services::raft::{MessageBatch, MessageReceipt, Raft as _, RaftMessage};
use futures_core::Stream;
use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep_until, timeout},
};

use crate::{
    class::{Class, Purpose},
    error::SendError,
    health::transit,
    schedule::Batch,
    state::{PeerState, TransportState, lock},
};

use super::common::{OPEN_TIMEOUT, check_interval, check_size, client, failure, route_changed};

const CLASS: Class = Class::LogAppend;

/// Opens a stream of append requests to a member.
pub(crate) async fn open(
    shared: &Arc<TransportState>,
    state: &Arc<PeerState>,
    requests: impl Stream<Item = RaftMessage> + Send + 'static,
) -> Result<Appends, SendError> {
    let mut mode = shared.mode.subscribe();
    let initial_mode = *mode.borrow_and_update();
    let closed_connections = state.link(Purpose::Calls).closed_connections();
    let flow = Arc::new(Mutex::new(FlowControl::default()));
    let guard = StreamGuard {
        shared: Arc::clone(shared),
        state: Arc::clone(state),
        flow: Arc::clone(&flow),
    };
    let batches = Streaming::new(RequestBatches {
        shared: Arc::clone(shared),
        state: Arc::clone(state),
        flow,
        requests: Some(Box::pin(requests)),
        batch: Batch::default(),
        overflow: None,
        sequence: 0,
        window: None,
    });
    let cx = Context::background();
    let opening = async { client(shared, state, CLASS)?.append(&cx, batches).await };
    let opened = timeout(OPEN_TIMEOUT, opening).await.unwrap_or_else(|_| {
        Err(Status::unavailable(format!(
            "member {} has not opened the stream within {OPEN_TIMEOUT:?}",
            state.id()
        )))
    });
    let receipts = opened.map_err(|status| guard.fail(status))?;
    let monitor = StreamMonitor {
        timer: Box::pin(sleep_until(Instant::now() + check_interval(shared))),
        route: state.link(Purpose::Calls).route(initial_mode),
        closed_connections,
        initial_mode,
        mode,
        deadline: None,
    };
    Ok(Appends {
        receipts: Some(receipts),
        ready: VecDeque::new(),
        monitor,
        guard,
    })
}

/// State that both halves of the stream share.
#[derive(Default)]
struct FlowControl {
    /// Send time and payload size of each unanswered request.
    unanswered: VecDeque<(Instant, usize)>,
    bytes: usize,
    /// Time of the last response, or of the first unanswered request. `None` if no response is due.
    silent_since: Option<Instant>,
    /// Whether the stream takes no more requests.
    ending: bool,
    /// Whether the response half was dropped, so that no response is awaited.
    closed: bool,
    /// Error of an invalid request.
    error: Option<SendError>,
    /// Waker of the request half, which waits for room, for requests or for the end.
    waker: Option<Waker>,
}

impl FlowControl {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Request half of the stream: batches for the transport.
struct RequestBatches {
    shared: Arc<TransportState>,
    state: Arc<PeerState>,
    flow: Arc<Mutex<FlowControl>>,
    /// Requests of the engine. `None` after their end.
    requests: Option<Pin<Box<dyn Stream<Item = RaftMessage> + Send>>>,
    batch: Batch,
    /// Request that did not fit into the previous batch.
    overflow: Option<RaftMessage>,
    sequence: u64,
    /// End of the batching window, if the current batch is held back.
    window: Option<Pin<Box<Sleep>>>,
}

impl RequestBatches {
    /// Adds the available requests to the batch. Returns whether the requests have ended.
    fn fill_batch(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, SendError> {
        if self.batch.is_empty()
            && let Some(overflow) = self.overflow.take()
        {
            self.batch.push(overflow);
        }
        while self.overflow.is_none() && !self.batch.is_full() {
            let Some(requests) = &mut self.requests else {
                return Ok(true);
            };
            match requests.as_mut().poll_next(cx) {
                Poll::Ready(Some(request)) => {
                    check_size(CLASS, &request)?;
                    if self.batch.has_room_for(&request) {
                        self.batch.push(request);
                    } else {
                        self.overflow = Some(request);
                    }
                }
                Poll::Ready(None) => self.requests = None,
                Poll::Pending => break,
            }
        }
        Ok(self.requests.is_none())
    }

    /// Returns whether the batch is held back until more requests arrive.
    fn is_held_back(&mut self, cx: &mut TaskContext<'_>) -> bool {
        let window = self.shared.config.append_window;
        if window.is_zero() || self.batch.is_full() || self.overflow.is_some() {
            return false;
        }
        let sleep = self
            .window
            .get_or_insert_with(|| Box::pin(sleep_until(Instant::now() + window)));
        sleep.as_mut().poll(cx).is_pending()
    }

    /// Takes the batch and records it as sent.
    fn send(&mut self) -> MessageBatch {
        self.window = None;
        self.sequence += 1;
        let (count, bytes) = (self.batch.len(), self.batch.bytes());
        let messages = self.batch.take();
        let now = Instant::now();
        self.state
            .update_health(&self.shared, CLASS, |health| health.sent(now, count, bytes));
        let is_over = {
            let mut flow = lock(&self.flow);
            if !flow.closed {
                flow.silent_since.get_or_insert(now);
                flow.bytes += bytes;
                flow.unanswered
                    .extend(messages.iter().map(|message| (now, message.payload.len())));
            }
            flow.closed
        };
        if is_over {
            // The response half was dropped in the meantime. Its cleanup did not include this batch.
            self.state.update_health(&self.shared, CLASS, |health| {
                health.forgotten(count, bytes);
            });
        }
        self.state.class(CLASS).counts.sent(count, bytes);
        MessageBatch {
            cluster: self.shared.config.cluster.clone(),
            target: self.state.id(),
            sequence: self.sequence,
            messages,
        }
    }
}

impl Stream for RequestBatches {
    type Item = Result<MessageBatch>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        {
            let limits = this.shared.config.in_flight;
            let mut flow = lock(&this.flow);
            if flow.ending {
                // The engine gets no response for requests in an unsent batch, as if the stream had not taken them.
                return Poll::Ready(None);
            }
            let waker = flow.waker.as_ref();
            if !waker.is_some_and(|waker| waker.will_wake(cx.waker())) {
                flow.waker = Some(cx.waker().clone());
            }
            if flow.unanswered.len() >= limits.messages || flow.bytes >= limits.bytes {
                return Poll::Pending;
            }
        }
        let ended = match this.fill_batch(cx) {
            Ok(ended) => ended,
            Err(error) => {
                let mut flow = lock(&this.flow);
                flow.ending = true;
                flow.error = Some(error);
                drop(flow);
                // The response half reports the error. The end of this half wakes it.
                return Poll::Ready(Some(Err(Status::cancelled("an append request is invalid"))));
            }
        };
        if this.batch.is_empty() {
            return if ended {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        }
        if !ended && this.is_held_back(cx) {
            return Poll::Pending;
        }
        Poll::Ready(Some(Ok(this.send())))
    }
}

/// Responses to a stream of append requests: one per request, in order.
///
/// Dropping the value cancels the stream.
pub struct Appends {
    receipts: Option<Streaming<MessageReceipt>>,
    ready: VecDeque<RaftMessage>,
    monitor: StreamMonitor,
    guard: StreamGuard,
}

/// Periodic checks of the stream, which run while no response arrives.
struct StreamMonitor {
    timer: Pin<Box<Sleep>>,
    mode: watch::Receiver<Mode>,
    initial_mode: Mode,
    route: Option<Transport>,
    /// Number of connections closed as dead when the stream was opened.
    closed_connections: u64,
    /// Deadline for pending responses, if the stream is ending.
    deadline: Option<Instant>,
}

/// Cleans up the shared state when the stream ends for any reason.
struct StreamGuard {
    shared: Arc<TransportState>,
    state: Arc<PeerState>,
    flow: Arc<Mutex<FlowControl>>,
}

impl StreamGuard {
    /// Records the failure of the stream and returns its error.
    fn fail(&self, status: Status) -> SendError {
        self.state.class(CLASS).counts.failed.add(1);
        let failure = failure(&status);
        self.state.update_health(&self.shared, CLASS, |health| {
            if let Some(failure) = failure {
                health.failed(Instant::now(), failure);
            }
        });
        let error = lock(&self.flow)
            .error
            .take()
            .unwrap_or_else(|| SendError::from(status));
        if let Some(status) = error.status() {
            self.state.log_failure(&self.shared, CLASS, status);
        }
        error
    }

    /// Records `count` responses.
    ///
    /// # Errors
    /// Returns an error if there are more responses than requests.
    fn answered(&self, count: usize) -> Result<(), Status> {
        let now = Instant::now();
        let mut last = None;
        let mut answered_bytes = 0;
        {
            let mut flow = lock(&self.flow);
            if count > flow.unanswered.len() {
                return Err(Status::internal("received more responses than requests"));
            }
            for (sent, bytes) in flow.unanswered.drain(..count) {
                answered_bytes += bytes;
                last = Some(sent);
            }
            flow.bytes -= answered_bytes;
            flow.silent_since = (!flow.unanswered.is_empty()).then_some(now);
            flow.wake();
        }
        if let Some(sent) = last {
            let took = now.saturating_duration_since(sent);
            self.state.update_health(&self.shared, CLASS, |health| {
                health.acked(now, took, count, answered_bytes);
            });
        }
        Ok(())
    }

    /// Checks for an overdue response.
    ///
    /// # Errors
    /// Returns an error if a response is overdue. For a stream that `is_abandoned`, the transfer time of the requests does not extend the
    /// timeout.
    fn check(&self, is_abandoned: bool) -> Result<(), Status> {
        let now = Instant::now();
        self.state.update_health(&self.shared, CLASS, |health| {
            health.check(now);
        });
        let mut timeout_after = self.shared.config.suspect_after * 2;
        let (silent, bytes) = {
            let flow = lock(&self.flow);
            (flow.silent_since, flow.bytes)
        };
        if !is_abandoned {
            timeout_after += transit(bytes);
        }
        match silent {
            Some(since) if now.saturating_duration_since(since) >= timeout_after => {
                Err(Status::deadline_exceeded(format!(
                    "member {} has not answered append requests for {timeout_after:?}",
                    self.state.id()
                )))
            }
            _ => Ok(()),
        }
    }

    fn end(&self) {
        let mut flow = lock(&self.flow);
        flow.ending = true;
        flow.wake();
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let (unanswered, bytes) = {
            let mut flow = lock(&self.flow);
            flow.ending = true;
            flow.closed = true;
            flow.wake();
            let unanswered = std::mem::take(&mut flow.unanswered).len();
            (unanswered, std::mem::take(&mut flow.bytes))
        };
        self.state.update_health(&self.shared, CLASS, |health| {
            health.forgotten(unanswered, bytes);
        });
    }
}

impl Appends {
    /// Returns the next response, or `None` after the regular end of the stream.
    pub async fn next(&mut self) -> Option<Result<RaftMessage, SendError>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Ends the stream if the mode, the route or the connection has changed. Returns whether the stream has ended regularly.
    fn poll_monitor(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, Status> {
        let StreamMonitor {
            timer,
            mode,
            initial_mode,
            route,
            closed_connections,
            deadline,
        } = &mut self.monitor;
        while timer.as_mut().poll(cx).is_ready() {
            timer
                .as_mut()
                .reset(Instant::now() + check_interval(&self.guard.shared));
            let link = self.guard.state.link(Purpose::Calls);
            let now = Instant::now();
            let is_given_up = link.closed_connections() != *closed_connections;
            let must_end = *mode.borrow() != *initial_mode
                || route_changed(route, link.route(*initial_mode))
                || is_given_up;
            if must_end && deadline.is_none() {
                *deadline = Some(now + self.guard.shared.config.suspect_after);
                self.guard.end();
            }
            let is_late = deadline.is_some_and(|deadline| now >= deadline);
            self.guard.check(is_given_up || is_late)?;
            // An abandoned connection may never report the end of the stream.
            if is_late && lock(&self.guard.flow).unanswered.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn fail(&mut self, status: Status) -> Poll<Option<Result<RaftMessage, SendError>>> {
        self.receipts = None;
        Poll::Ready(Some(Err(self.guard.fail(status))))
    }
}

impl Stream for Appends {
    type Item = Result<RaftMessage, SendError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(response) = this.ready.pop_front() {
                return Poll::Ready(Some(Ok(response)));
            }
            let Some(receipts) = &mut this.receipts else {
                return Poll::Ready(None);
            };
            match Pin::new(receipts).poll_next(cx) {
                Poll::Ready(Some(Ok(receipt))) => {
                    if let Err(status) = this.guard.answered(receipt.messages.len()) {
                        return this.fail(status);
                    }
                    this.ready.extend(receipt.messages);
                }
                Poll::Ready(Some(Err(status))) => return this.fail(status),
                Poll::Ready(None) => {
                    let unanswered = lock(&this.guard.flow).unanswered.len();
                    if unanswered > 0 {
                        return this.fail(Status::unavailable(format!(
                            "the stream to member {} has ended with {unanswered} requests unanswered",
                            this.guard.state.id()
                        )));
                    }
                    this.receipts = None;
                    return Poll::Ready(None);
                }
                Poll::Pending => {
                    return match this.poll_monitor(cx) {
                        Ok(false) => Poll::Pending,
                        Ok(true) => {
                            this.receipts = None;
                            Poll::Ready(None)
                        }
                        Err(status) => this.fail(status),
                    };
                }
            }
        }
    }
}

impl fmt::Debug for Appends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Appends")
            .field("peer", &self.guard.state.id())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

    use blixard_rpc::{Channel, Memory, Router};
    use futures_util::{StreamExt as _, future::ready, stream};
    use tokio::time::sleep;

    use super::*;
    use crate::{
        Engine, MAX_PAYLOAD_BYTES, Member, MemberId, Network, Peer, Standing, Transport,
        TransportConfig,
    };

    const MIB: usize = 1024 * 1024;

    /// Engine that processes the given number of bytes per second, like a member behind a slow link. With `None`, it takes all requests and
    /// answers none.
    struct Slow(Option<u32>);

    impl Engine for Slow {
        async fn append(
            &self,
            _: MemberId,
            requests: Streaming<RaftMessage>,
        ) -> Result<Streaming<RaftMessage>> {
            let Some(speed) = self.0 else {
                return Ok(Streaming::new(requests.filter(|_| ready(false))));
            };
            Ok(Streaming::new(requests.then(move |request| async move {
                let bytes = request?.payload.len();
                sleep(Duration::from_secs(bytes as u64) / speed).await;
                Ok(RaftMessage::default())
            })))
        }
    }

    /// Creates two members in memory. Returns their transports, and the first member's handle for the second.
    fn members(engine: Slow) -> ([Transport; 2], Peer) {
        let transport = |id, channel: Channel| {
            let mut config = TransportConfig::new("orders", id);
            config.insecure = true;
            let network = Network::new().custom(move |_, _| channel.clone());
            let transport = Transport::new(config, network).unwrap();
            transport.set_member(Member::new(3 - id)).unwrap();
            transport
        };
        let there = transport(2, Channel::new(Memory::new(Router::new())));
        let router = Router::new().add(there.server(Arc::new(engine)));
        let here = transport(1, Channel::new(Memory::new(router)));
        let peer = here.peer(2).unwrap();
        ([here, there], peer)
    }

    fn of(bytes: usize) -> RaftMessage {
        RaftMessage::new(1, vec![0; bytes])
    }

    #[tokio::test(start_paused = true)]
    async fn large_entries_pass_a_slow_link() {
        let (_members, peer) = members(Slow(Some(300 * 1024)));
        for (count, bytes) in [(1, MAX_PAYLOAD_BYTES), (20, MIB)] {
            let requests = stream::iter((0..count).map(move |_| of(bytes)));
            let mut answers = peer.append(requests).await.unwrap();
            for _ in 0..count {
                answers.next().await.unwrap().unwrap();
                assert_eq!(peer.standing(CLASS), Standing::Up);
            }
            assert!(answers.next().await.is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_member_receives_limited_requests_until_the_stream_ends() {
        let (_members, peer) = members(Slow(None));
        let taken = Arc::new(AtomicUsize::new(0));
        let taking = Arc::clone(&taken);
        let requests = stream::repeat_with(move || {
            taking.fetch_add(1, Ordering::Relaxed);
            of(MIB)
        });
        let began = Instant::now();
        let mut answers = peer.append(requests).await.unwrap();
        let error = answers.next().await.unwrap().unwrap_err();
        assert!(matches!(error, SendError::Timeout(_)), "{error}");
        assert_eq!(taken.load(Ordering::Relaxed), 8);
        // Twice `suspect_after`, plus the transfer time of 8 MiB on the slowest link. The check runs periodically.
        let silent = began.elapsed().as_secs();
        assert!((34..36).contains(&silent), "{silent}");
    }
}
