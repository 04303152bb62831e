//! [`Handover`]: lets the task of a connection run the small unary calls of its callers.
//!
//! `h2` keeps all streams of a connection behind one lock, which a call takes about twenty times. If callers use `h2` on several threads,
//! they wait for each other, and its memory moves between the caches of the processors. A caller therefore only queues its request. The
//! task starts the queued calls together, and wakes each caller with its response.
//!
//! The caller takes its call back if the response is incomplete or compressed, or if the task no longer runs calls. A caller that is
//! dropped takes its call back too, which resets the stream at once.
//!
//! Locks are taken in this order: the stage of a call, `h2`, the queues. `h2` wakes calls under its lock, so waking never locks a stage.

use std::{
    collections::VecDeque,
    mem,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{FutureExt as _, task::AtomicWaker};

use super::streams::{Started, Streams};
use crate::{
    call::{Extensions, Request, Response},
    dispatch::BoxFuture,
    method::{Priority, Shape},
    status::{Result, Status},
    transport::grpc::{
        http2::{CALLS_PER_WRITE, ReceivedBody as _, RecvBody, WakeFilter, lock},
        protocol::{
            COPIED_BYTES,
            headers::{self, GRPC_ENCODING},
        },
    },
    wire::metadata_fits,
};

/// Calls that wait for the task of their connection.
#[derive(Default)]
pub(super) struct Handover(Mutex<Queues>);

#[derive(Default)]
struct Queues {
    /// Calls that were not started. The task takes all of them in each turn.
    new: VecDeque<Arc<Call>>,
    /// Calls that `h2` has woken.
    woken: Vec<Arc<Call>>,
    /// Waker of the task while it waits.
    task: Option<Waker>,
    is_closed: bool,
}

/// A call that its caller and the task share. It is also the waker of its stream.
struct Call {
    stage: Mutex<Stage>,
    caller: AtomicWaker,
    handover: Arc<Handover>,
}

enum Stage {
    New(Request),
    Sent(Started),
    /// The caller reads the rest of the response.
    Reading(BoxFuture<'static, Result<Response>>),
    Done(Result<Response>),
    /// The caller has taken the call back.
    Taken,
}

impl Handover {
    /// Returns whether the task runs this call. Critical calls do not queue behind others.
    pub(super) fn takes(request: &Request, streams: &Streams) -> bool {
        let method = request.method.descriptor();
        let message = request.body.as_one();
        method.is_some_and(|method| method.shape == Shape::Unary)
            && message.is_some_and(|message| message.len() <= COPIED_BYTES)
            && request.priority != Priority::Critical
            && streams.options.encoding(request).is_none()
            && metadata_fits(&request.metadata)
    }

    /// Returns the future of a call that the task [takes](Self::takes).
    pub(super) fn call<'a>(
        self: &Arc<Self>,
        mut request: Request,
        streams: &'a Streams,
    ) -> Handed<'a> {
        // Extensions are not sent, and their destructors must not run in the task.
        request.extensions = Extensions::new();
        let call = Arc::new(Call {
            stage: Mutex::new(Stage::New(request)),
            caller: AtomicWaker::new(),
            handover: Arc::clone(self),
        });
        Handed {
            streams,
            call: Some(call),
            is_queued: false,
            rest: None,
        }
    }

    fn queue(&self, call: &Arc<Call>, push: impl FnOnce(&mut Queues, Arc<Call>)) {
        let mut queues = lock(&self.0);
        if queues.is_closed {
            drop(queues);
            return call.caller.wake();
        }
        push(&mut queues, Arc::clone(call));
        let task = queues.task.take();
        drop(queues);
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl Wake for Call {
    fn wake(self: Arc<Self>) {
        self.handover
            .queue(&self, |queues, call| queues.woken.push(call));
    }
}

impl Call {
    /// Continues the call in the task, and wakes the caller if the task has nothing more to do.
    fn advance(self: &Arc<Self>, streams: &Streams) {
        let mut stage = lock(&self.stage);
        if let Stage::New(request) = &*stage {
            *stage = match streams.start_small(request) {
                Ok(started) => Stage::Sent(started),
                Err(status) => Stage::Done(Err(status)),
            };
        }
        if let Stage::Sent(started) = &mut *stage {
            let waker = Waker::from(Arc::clone(self));
            let Poll::Ready(head) = streams.poll_head(started, &mut Context::from_waker(&waker))
            else {
                return;
            };
            if let Stage::Sent(started) = mem::replace(&mut *stage, Stage::Taken) {
                *stage = match head {
                    Ok(head) => read(started, head),
                    Err(status) => Stage::Done(Err(status)),
                };
            }
        }
        drop(stage);
        self.caller.wake();
    }
}

/// Reads a response if it has arrived completely and needs no decompression.
#[inline]
fn read(started: Started, mut head: http::Response<RecvBody>) -> Stage {
    let is_plain = headers::find(head.headers(), &GRPC_ENCODING).is_none();
    if !is_plain {
        head.body_mut().may_stall();
    }
    let mut rest = started.pending.decode_response(head, ());
    if is_plain && let Some(result) = (&mut rest).now_or_never() {
        return Stage::Done(result);
    }
    Stage::Reading(Box::pin(rest))
}

/// Future of a call that was handed over.
pub(super) struct Handed<'a> {
    streams: &'a Streams,
    /// `None` after the call was taken back.
    call: Option<Arc<Call>>,
    is_queued: bool,
    rest: Option<BoxFuture<'a, Result<Response>>>,
}

impl Future for Handed<'_> {
    type Output = Result<Response>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let streams = self.streams;
        let is_first = !mem::replace(&mut self.is_queued, true);
        if let Some(call) = &self.call {
            if is_first {
                call.caller.register(cx.waker());
                call.handover
                    .queue(call, |queues, call| queues.new.push_back(call));
                return Poll::Pending;
            }
            let mut stage = lock(&call.stage);
            if matches!(*stage, Stage::New(_) | Stage::Sent(_)) {
                // Registered first, so that closing either is seen here or wakes the caller.
                call.caller.register(cx.waker());
                if !lock(&call.handover.0).is_closed {
                    return Poll::Pending;
                }
            }
            let taken = mem::replace(&mut *stage, Stage::Taken);
            drop(stage);
            self.call = None;
            self.rest = match taken {
                Stage::Done(result) => return Poll::Ready(result),
                Stage::Reading(rest) => Some(rest),
                Stage::New(request) => Some(Box::pin(streams.call(request, ()))),
                Stage::Sent(started) => Some(Box::pin(streams.finish(started, None, ()))),
                Stage::Taken => None,
            };
        }
        match &mut self.rest {
            Some(rest) => rest.as_mut().poll(cx),
            None => Poll::Ready(Err(Status::internal("a call was polled after its end"))),
        }
    }
}

impl Drop for Handed<'_> {
    fn drop(&mut self) {
        if let Some(call) = &self.call {
            *lock(&call.stage) = Stage::Taken;
        }
    }
}

/// The task's end of a [`Handover`]. Dropping it returns all calls to their callers.
pub(super) struct Runner {
    pub(super) streams: Streams,
    handover: Arc<Handover>,
    /// New calls of this turn that were not started yet.
    due: VecDeque<Arc<Call>>,
    /// Calls of the current step. They stay here until its end, so that their callers are also woken after a panic.
    batch: Vec<Arc<Call>>,
}

impl Runner {
    pub(super) fn new(streams: Streams, handover: &Arc<Handover>) -> Self {
        Self {
            streams,
            handover: Arc::clone(handover),
            due: VecDeque::new(),
            batch: Vec::new(),
        }
    }

    /// Begins a turn of the task. The turn starts the calls that are queued now, and leaves later ones to the next turn.
    pub(super) fn begin_turn(&mut self) {
        let mut queues = lock(&self.handover.0);
        queues.task = None;
        self.due.append(&mut queues.new);
    }

    /// Continues the calls that `h2` has woken, and starts the calls for one write. Returns whether there were any. The task must then poll
    /// `h2`, and `wakes` is paused until it does.
    pub(super) fn step(&mut self, wakes: &WakeFilter) -> bool {
        mem::swap(&mut lock(&self.handover.0).woken, &mut self.batch);
        let count = self.due.len().min(CALLS_PER_WRITE);
        self.batch.extend(self.due.drain(..count));
        if self.batch.is_empty() {
            return false;
        }
        wakes.pause();
        for call in &self.batch {
            call.advance(&self.streams);
        }
        self.batch.clear();
        true
    }

    /// Ends a turn. Returns `Ready` if calls are left for another turn. Otherwise the next call wakes the task.
    pub(super) fn poll_more(&self, cx: &Context<'_>) -> Poll<()> {
        let mut queues = lock(&self.handover.0);
        if queues.new.is_empty() && queues.woken.is_empty() {
            queues.task = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        let closed = Queues {
            is_closed: true,
            ..Queues::default()
        };
        let Queues { new, woken, .. } = mem::replace(&mut *lock(&self.handover.0), closed);
        for call in new.iter().chain(&woken).chain(&self.due).chain(&self.batch) {
            call.caller.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, time::Duration};

    use bytes::Bytes;
    use futures_util::future::join_all;
    use h2::{Reason, server::SendResponse};
    use tokio::{
        io::{DuplexStream, duplex},
        task::unconstrained,
        time::timeout,
    };

    use super::*;
    use crate::{
        Channel, Code,
        codec::Codec,
        fixture::{Quick, QuickClient, Text},
        metadata::Metadata,
        transport::grpc::{
            GrpcConnector,
            protocol::{framed, status},
        },
    };

    type Server = h2::server::Connection<DuplexStream, Bytes>;

    async fn open() -> (QuickClient<Channel>, Server) {
        let (near, far) = duplex(1 << 20);
        let server = tokio::spawn(async {
            let mut server = h2::server::handshake(far).await.unwrap();
            assert!(arrived(&mut server).await.is_empty());
            server
        });
        let connection = GrpcConnector::new().dial_over(near).await.unwrap();
        let client = QuickClient::new(Channel::new(connection));
        (client, server.await.unwrap())
    }

    /// Runs the server until nothing more happens, and returns the calls that have arrived.
    async fn arrived(server: &mut Server) -> Vec<SendResponse<Bytes>> {
        let mut calls = Vec::new();
        while let Ok(Some(Ok((_, call)))) =
            timeout(Duration::from_millis(10), server.accept()).await
        {
            calls.push(call);
        }
        calls
    }

    /// Makes more calls than one write contains, and polls each once.
    fn queued(client: &QuickClient<Channel>) -> Vec<BoxFuture<'_, Result<Text>>> {
        let call = |_| {
            let mut call = client.quick(Text(String::new())).boxed();
            assert!((&mut call).now_or_never().is_none());
            call
        };
        (0..CALLS).map(call).collect()
    }

    const CALLS: usize = 3 * CALLS_PER_WRITE + 1;

    #[tokio::test(start_paused = true)]
    async fn a_call_that_is_dropped_in_the_queue_is_not_sent() {
        let (client, mut server) = open().await;
        let mut calls = queued(&client);
        calls.drain(..5);
        assert_eq!(arrived(&mut server).await.len(), CALLS - 5);
    }

    /// A round of a busy runtime takes long, so that a limit per round would limit the rate of calls.
    #[tokio::test(start_paused = true)]
    async fn all_queued_calls_are_sent_within_a_few_rounds_of_the_runtime() {
        let (client, mut server) = open().await;
        let calls: Vec<_> = (0..10).map(|_| queued(&client)).collect();
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
        // From here on, the task of the client cannot run.
        let mut streams = Vec::new();
        while let Some(Some(stream)) = unconstrained(server.accept()).now_or_never() {
            streams.push(stream.unwrap());
        }
        assert_eq!(streams.len(), calls.len() * CALLS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_is_dropped_later_resets_its_stream() {
        let (client, mut server) = open().await;
        let calls = queued(&client);
        let streams = arrived(&mut server).await;
        assert_eq!(streams.len(), CALLS);
        drop(calls);
        arrived(&mut server).await;
        for mut stream in streams {
            let reset = poll_fn(|cx| stream.poll_reset(cx)).now_or_never();
            assert_eq!(reset.unwrap().unwrap(), Reason::CANCEL);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn queued_calls_of_a_lost_connection_were_not_accepted() {
        let (client, server) = open().await;
        let calls = queued(&client);
        drop(server);
        let calls = timeout(Duration::from_secs(1), join_all(calls));
        for answer in calls.await.unwrap() {
            let status = answer.unwrap_err();
            assert_eq!(status.code(), Code::Unavailable, "{status:?}");
            assert!(!status.was_accepted(), "{status:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_in_flight_complete_after_the_server_has_sent_goaway() {
        let (client, mut server) = open().await;
        let calls = queued(&client);
        let streams = arrived(&mut server).await;
        server.graceful_shutdown();
        arrived(&mut server).await;
        let late = client.quick(Text(String::new())).await.unwrap_err();
        assert!(!late.was_accepted(), "{late:?}");
        let answer = async {
            // The callers wait again before their responses arrive.
            arrived(&mut server).await;
            for mut stream in streams {
                let mut head = http::Response::new(());
                let block = head.headers_mut();
                block.insert(http::header::CONTENT_TYPE, headers::CONTENT_TYPE);
                let mut body = stream.send_response(head, false).unwrap();
                body.send_data(framed(&[Codec::Protobuf as u8]), false)
                    .unwrap();
                body.send_trailers(status::ok(&Metadata::new())).unwrap();
            }
            arrived(&mut server).await;
        };
        let calls = timeout(Duration::from_secs(1), join_all(calls));
        let (answers, ()) = tokio::join!(calls, answer);
        for answer in answers.unwrap() {
            assert_eq!(answer.unwrap().0, "");
        }
    }
}
