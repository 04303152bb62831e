//! Keeps a program from losing its one-way calls unnoticed.
//!
//! The end of the runtime drops the calls in flight. A one-way method has no result, so only the exit code can then report the [`Loss`].

use std::{
    env,
    path::PathBuf,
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
    platform::{self, lock, text::OneLine},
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
        IN_FLIGHT.fetch_add(1, SeqCst);
        Some(Self(()))
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        IN_FLIGHT.fetch_sub(1, SeqCst);
    }
}

/// Notes which threads use this crate outside of tasks.
pub(crate) fn notice_thread() {
    if USED_BY_MAIN.load(SeqCst) || tokio::task::try_id().is_some() {
        return;
    }
    match thread::current().name() {
        Some("main") => USED_BY_MAIN.store(true, SeqCst),
        Some(_) => USED_BY_NAMED.store(true, SeqCst),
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

/// Returns whether this process runs tests. A test may lose calls on purpose, and must not fail the other tests of its process.
///
/// Each test has a named thread, and cargo ends the name of the program with a hash, as in `api-3f1c0a9b5d7e2468`.
fn runs_tests() -> bool {
    let has_hash = |program: PathBuf| {
        let (_, hash) = program.file_stem()?.to_str()?.rsplit_once('-')?;
        Some(hash.len() == 16 && u64::from_str_radix(hash, 16).is_ok())
    };
    USED_BY_NAMED.load(SeqCst)
        && !USED_BY_MAIN.load(SeqCst)
        && env::current_exe().ok().and_then(has_hash) == Some(true)
}

extern "C" fn check_at_exit() {
    if runs_tests() {
        return;
    }
    // Calls are in flight after `process::exit`, and on the runtime of `Connecting::blocking`. Other threads can still complete them.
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

static USED_BY_MAIN: AtomicBool = AtomicBool::new(false);
static USED_BY_NAMED: AtomicBool = AtomicBool::new(false);
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);
static OPEN_LOSSES: AtomicUsize = AtomicUsize::new(0);
static LAST_REASON: Mutex<String> = Mutex::new(String::new());
