//! [`Blocking`]: runs the work of `spawn_blocking` at moments that the seed determines.
//!
//! tokio starts a thread for such work, whose end would race with the tasks. Each new thread therefore waits until the simulation pauses
//! for it. The first thread then does all queued work in order, and exits, so that later work needs a new thread again.

use std::{
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::Duration,
};

use tokio::runtime::Builder;

use crate::platform::lock;

/// The blocking threads of a runtime.
#[derive(Default)]
pub(crate) struct Blocking {
    threads: Mutex<Threads>,
    changed: Condvar,
}

#[derive(Default)]
struct Threads {
    /// Number of threads that were created and have not ended.
    alive: usize,
    may_start: bool,
    /// Whether the simulation has stopped controlling the threads.
    are_free: bool,
}

impl Blocking {
    /// Takes over the threads of a runtime. `on_work` is called when [`run`](Self::run) is due.
    pub(crate) fn of(
        builder: &mut Builder,
        on_work: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Self> {
        let this = Arc::<Self>::default();
        let [created, started, stopped] = [(); 3].map(|()| Arc::clone(&this));
        builder
            .thread_keep_alive(Duration::ZERO)
            // This is the only hook that runs within `spawn_blocking`.
            .thread_name_fn(move || {
                lock(&created.threads).alive += 1;
                on_work();
                "blocking".to_owned()
            })
            .on_thread_start(move || {
                let threads = lock(&started.threads);
                drop(started.changed.wait_while(threads, |it| {
                    !it.are_free && !std::mem::take(&mut it.may_start)
                }));
            })
            .on_thread_stop(move || {
                lock(&stopped.threads).alive -= 1;
                stopped.changed.notify_all();
            });
        this
    }

    /// Waits for the queued work. Returns `false` if that takes too long, because the work may wait for a task.
    pub(crate) fn run(&self) -> bool {
        let mut threads = lock(&self.threads);
        while let (alive @ 1.., false) = (threads.alive, threads.are_free) {
            threads.may_start = true;
            self.changed.notify_all();
            let waited;
            (threads, waited) = self
                .changed
                .wait_timeout_while(threads, MAX_WORK_TIME, |it| it.alive >= alive)
                .unwrap_or_else(PoisonError::into_inner);
            if waited.timed_out() {
                return false;
            }
        }
        true
    }

    /// Lets all threads run beside the simulation from now on.
    pub(crate) fn release(&self) {
        lock(&self.threads).are_free = true;
        self.changed.notify_all();
    }
}

const MAX_WORK_TIME: Duration = Duration::from_secs(3);
