//! Keeps a program from losing its one-way calls unnoticed.
//!
//! The end of the runtime drops the calls in flight. A one-way method has no result, so only the exit code can then report the [`Loss`].

use std::{
    future::pending,
    mem::DropGuard,
    sync::{
        Arc, Mutex, Once,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use crate::{
    call::GRACE,
    message::Status,
    platform::{self, Handle, lock, text::OneLine},
};

/// Failed calls that no flush has reported, and that have the same destinations. Each of these holds a clone.
#[derive(Clone)]
pub(super) struct Loss {
    is_open: Arc<AtomicBool>,
    pub(super) destinations: usize,
}

impl Loss {
    /// Records a failed call, and returns its loss: `known` or a new one.
    pub(super) fn record(known: Option<Self>, destinations: usize, status: &Status) -> Self {
        status.message().clone_into(&mut lock(&LAST_REASON));
        known.unwrap_or_else(|| {
            OPEN_LOSSES.fetch_add(1, SeqCst);
            Self {
                is_open: Arc::new(true.into()),
                destinations,
            }
        })
    }

    pub(super) fn reported(self) {
        if self.is_open.swap(false, SeqCst) {
            OPEN_LOSSES.fetch_sub(1, SeqCst);
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(SeqCst)
    }
}

impl PartialEq for Loss {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.is_open, &other.is_open)
    }
}

/// Counts a call in flight whose loss would change the exit code.
pub(super) struct Watched(());

impl Watched {
    /// Returns `None` in a simulation, whose losses are not real.
    pub(super) fn new() -> Option<Self> {
        if platform::is_simulated() {
            return None;
        }
        static HOOK: Once = Once::new();
        HOOK.call_once(|| platform::at_exit(check_at_exit));
        notice_thread();
        notice_runtime();
        IN_FLIGHT.fetch_add(1, SeqCst);
        Some(Self(()))
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        IN_FLIGHT.fetch_sub(1, SeqCst);
    }
}

/// Notes which threads use this crate outside of tasks. Each test has a named thread, and its calls must not fail the other tests of its
/// process. The exit code is therefore left alone if such threads have used the crate, and the main thread has not.
pub(crate) fn notice_thread() {
    if USED_BY_MAIN.load(SeqCst) || tokio::task::try_id().is_some() {
        return;
    }
    match thread::current().name() {
        Some("main") => {
            USED_BY_MAIN.store(true, SeqCst);
            let _ = MAIN_THREAD.try_with(|_| ());
        }
        Some(_) => USED_BY_TEST.store(true, SeqCst),
        None => {}
    }
}

/// Blocks the thread until `is_done` holds, for at most [`GRACE`]. Returns whether it holds.
pub(super) fn block_until(is_done: impl Fn() -> bool) -> bool {
    const INTERVAL: Duration = Duration::from_millis(1);
    let mut waited = Duration::ZERO;
    while !is_done() {
        if waited >= GRACE {
            return false;
        }
        thread::sleep(INTERVAL);
        waited += INTERVAL;
    }
    true
}

fn is_checked() -> bool {
    USED_BY_MAIN.load(SeqCst) || !USED_BY_TEST.load(SeqCst)
}

extern "C" fn check_at_exit() {
    // In async code, the program has called `process::exit`, and has chosen its own code.
    if !is_checked() || RUNTIME_RUNS.load(SeqCst) && !HAS_LEFT_RUNTIME.load(SeqCst) {
        return;
    }
    // Calls are in flight only on a runtime that never ends, such as that of `Connecting::blocking`. They can still complete.
    let reason = if !block_until(|| IN_FLIGHT.load(SeqCst) == 0) {
        "the program has ended before the answer".to_owned()
    } else if OPEN_LOSSES.load(SeqCst) > 0 {
        lock(&LAST_REASON).clone()
    } else {
        return;
    };
    platform::fail_exit(&format!(
        "one-way calls have failed or were not answered, and nothing has checked them: call `close` on the \
         client before the program ends; the last one: {}",
        OneLine(&reason)
    ));
}

/// Dropped when the main thread ends the process. It was created after the context of tokio, and so is dropped before it.
struct MainThread;

thread_local! { static MAIN_THREAD: MainThread = const { MainThread }; }

impl Drop for MainThread {
    fn drop(&mut self) {
        HAS_LEFT_RUNTIME.store(Handle::try_current().is_err(), SeqCst);
    }
}

/// Sets [`RUNTIME_RUNS`] until the current runtime ends. A runtime that is ending drops the new task at once.
fn notice_runtime() {
    if !RUNTIME_RUNS.load(SeqCst)
        && is_checked()
        && !platform::has_shared_runtime()
        && let Ok(runtime) = Handle::try_current()
        && !RUNTIME_RUNS.swap(true, SeqCst)
    {
        let runs = DropGuard::new((), |()| RUNTIME_RUNS.store(false, SeqCst));
        runtime.spawn(async move {
            let _runs = runs;
            pending::<()>().await;
        });
    }
}

static USED_BY_MAIN: AtomicBool = AtomicBool::new(false);
static USED_BY_TEST: AtomicBool = AtomicBool::new(false);
static HAS_LEFT_RUNTIME: AtomicBool = AtomicBool::new(false);
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);
static OPEN_LOSSES: AtomicUsize = AtomicUsize::new(0);
static LAST_REASON: Mutex<String> = Mutex::new(String::new());
static RUNTIME_RUNS: AtomicBool = AtomicBool::new(false);
