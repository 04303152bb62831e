//! [`Runners`]: a queue of calls, and the few tasks that run them.
//!
//! A runner takes a call, runs it to its end, and returns for the next one. Calls that never wait thus share a few tasks. A call
//! that waits keeps its runner, and a new runner takes the calls behind it. A runner without a call is called spare.
//!
//! # Why a busy handler delays nothing while a worker is free
//!
//! 1. **Remaining work has a spare runner.** A runner takes a call only if no other call and no writer waits, or if another runner is
//!    spare. Otherwise it starts a runner first. [`Runners::push`] starts a runner if none is spare, and a writer begins to wait only
//!    while calls are queued. One lock guards all these decisions.
//! 2. **Any worker can reach a spare runner.** Such a runner waits for nothing but its turn in a queue of tokio.
//! 3. **A runner yields before each call.** The previous handler may have woken a task. tokio keeps that task in a slot of the current
//!    worker, from which no other worker can take it. The yield runs the task, renews the budget of the runner, and wakes an idle worker,
//!    which then watches the sockets. A runner also yields each time that its call continues after a wait.
//!
//! None of these rules depends on the time. The clock only limits the delays on a runtime whose workers are all busy.

use std::{
    collections::VecDeque,
    mem,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use crate::{
    call::BoxFuture,
    platform::{Instant, lock, requeue, spawn, waking_workers},
};

/// Runs the calls of one lane or connection. Queued calls still run after this handle was dropped.
#[derive(Default)]
pub(super) struct Runners {
    queue: Arc<Mutex<Queue>>,
    /// Time at which the current batch becomes late. A batch consists of the calls that were read together.
    late_at: Option<Instant>,
}

impl Runners {
    pub(super) fn push(&mut self, call: BoxFuture<'static, ()>) {
        let begins_batch = self.late_at.is_none();
        let late_at = *self
            .late_at
            .get_or_insert_with(|| Instant::now() + MAX_BATCH_TIME);
        let mut queue = lock(&self.queue);
        queue.calls.push_back(Queued {
            call,
            begins_batch,
            late_at,
        });
        // The spare runners of earlier batches may be queued behind a busy handler, and this worker takes them only when it is idle.
        if begins_batch || queue.spare == 0 {
            queue.spare += 1;
            drop(queue);
            start_runner(Arc::clone(&self.queue), true);
        }
    }

    pub(super) const fn end_batch(&mut self) {
        self.late_at = None;
    }

    /// Returns `Pending` while only a part of a batch has begun, so that the responses of the batch share a write.
    pub(super) fn poll_batch(&self, cx: &Context<'_>) -> Poll<()> {
        let mut queue = lock(&self.queue);
        if mem::take(&mut queue.is_write_due) || !queue.is_within_batch() || queue.is_late() {
            queue.writer = None;
            return Poll::Ready(());
        }
        queue.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

#[derive(Default)]
struct Queue {
    calls: VecDeque<Queued>,
    /// Number of runners without a call.
    spare: usize,
    /// The task that waits in [`Runners::poll_batch`].
    writer: Option<Waker>,
    /// Whether the writer was woken. It must not wait again if the next batch begins before it runs.
    is_write_due: bool,
}

struct Queued {
    call: BoxFuture<'static, ()>,
    begins_batch: bool,
    late_at: Instant,
}

/// The next action of a spare runner.
enum Step {
    Run(BoxFuture<'static, ()>),
    StartRunners(usize),
    WakeWriter(Waker),
    End,
}

impl Queue {
    fn next_step(&mut self) -> Step {
        let is_late = self.is_late();
        if (is_late || !self.is_within_batch())
            && let Some(writer) = self.writer.take()
        {
            self.is_write_due = true;
            return Step::WakeWriter(writer);
        }
        // A runner begins one call for each pass through the queue of its worker. If other tasks make these passes long, each call
        // needs its own runner to get a fair share.
        let wanted = if is_late {
            self.work()
        } else {
            self.work().min(2)
        };
        if self.spare < wanted {
            return Step::StartRunners(wanted - mem::replace(&mut self.spare, wanted));
        }
        self.spare -= 1;
        let next = self.calls.pop_front();
        if self.calls.is_empty() {
            self.calls.shrink_to(KEPT_CAPACITY);
        }
        next.map_or(Step::End, |it| Step::Run(it.call))
    }

    /// Returns whether a runner whose call has ended is still needed.
    fn takes_runner_back(&mut self) -> bool {
        let is_needed = self.spare < self.work();
        self.spare += usize::from(is_needed);
        is_needed
    }

    /// Returns the number of steps that wait for a runner.
    fn work(&self) -> usize {
        self.calls.len() + usize::from(self.writer.is_some())
    }

    fn is_within_batch(&self) -> bool {
        self.calls.front().is_some_and(|it| !it.begins_batch)
    }

    fn is_late(&self) -> bool {
        self.calls
            .front()
            .is_some_and(|it| it.late_at <= Instant::now())
    }
}

/// Starts a runner that is already counted as spare. A panic in a call ends only its runner, which is not spare then.
///
/// If another runner starts it, the next yield of that runner wakes a worker, and the new one need not begin with a yield.
fn start_runner(queue: Arc<Mutex<Queue>>, mut must_yield: bool) {
    spawn(async move {
        loop {
            if mem::replace(&mut must_yield, true) {
                requeue().await;
            }
            let step = lock(&queue).next_step();
            match step {
                Step::Run(call) => {
                    waking_workers(call).await;
                    if !lock(&queue).takes_runner_back() {
                        return;
                    }
                }
                Step::StartRunners(count) => {
                    (0..count).for_each(|_| start_runner(Arc::clone(&queue), false));
                }
                Step::WakeWriter(writer) => writer.wake(),
                Step::End => return,
            }
        }
    });
}

/// Time after which completed responses no longer wait for the other calls of their batch.
pub(crate) const MAX_BATCH_TIME: Duration = Duration::from_millis(1);

/// Number of calls for which an empty queue keeps its memory.
const KEPT_CAPACITY: usize = 64;

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, future::poll_fn};

    use tokio::{task, time::sleep};

    use super::*;

    type Tasks = Arc<Mutex<Vec<task::Id>>>;

    /// Queues a batch of calls, each of which records its task.
    fn push_batch(runners: &mut Runners, calls: usize, tasks: &Tasks) {
        for _ in 0..calls {
            let tasks = Arc::clone(tasks);
            runners.push(Box::pin(async move { lock(&tasks).push(task::id()) }));
        }
        runners.end_batch();
    }

    #[tokio::test(start_paused = true)]
    async fn calls_share_tasks_unless_they_are_late() {
        for (late_at, expected) in [(Some(Instant::now()), 500..=1000), (None, 2..=2)] {
            let (mut runners, tasks) = (
                Runners {
                    late_at,
                    ..Runners::default()
                },
                Tasks::default(),
            );
            push_batch(&mut runners, 1000, &tasks);
            sleep(Duration::from_secs(1)).await;
            let tasks = lock(&tasks);
            assert_eq!(tasks.len(), 1000);
            let distinct = tasks.iter().collect::<HashSet<_>>().len();
            assert!(expected.contains(&distinct), "{distinct} tasks");
            assert_eq!(Arc::strong_count(&runners.queue), 1, "no runner remains");
            assert!(lock(&runners.queue).calls.capacity() <= KEPT_CAPACITY);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_waits_for_the_current_batch_only() {
        let writer = task::spawn(async {
            let (mut runners, tasks) = (Runners::default(), Tasks::default());
            (0..2).for_each(|_| push_batch(&mut runners, 30, &tasks));
            while lock(&tasks).is_empty() {
                requeue().await;
            }
            poll_fn(|cx| runners.poll_batch(cx)).await;
            lock(&tasks).len()
        });
        let ended = writer.await.unwrap();
        assert!((30..33).contains(&ended), "{ended} calls");
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_loses_no_other_call() {
        let (mut runners, tasks) = (Runners::default(), Tasks::default());
        (0..3).for_each(|_| runners.push(Box::pin(async { panic!("in a call") })));
        push_batch(&mut runners, 3, &tasks);
        drop(runners);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(lock(&tasks).len(), 3);
    }
}
