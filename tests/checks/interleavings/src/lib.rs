//! Runs the hand-written wakers and the lock-free code of the product under many thread schedules.
//!
//! The sources are compiled unchanged, but their atomics, mutexes and channels are shuttle's, which
//! switches threads at each operation. A lost wake-up appears as a deadlock, with a schedule that
//! repeats it. `stand_ins` replaces what the sources import.
//!
//! shuttle runs all atomics in one order, so these tests do not find a memory ordering that is too
//! weak. They treat the operations of tokio and of `AtomicWaker` as indivisible.

#![cfg(test)]
#![allow(dead_code, reason = "the tests use a part of each source")]

/// Declares the module of a checked source.
macro_rules! checked {
    ($name:ident $(, $import:item)?) => {
        pub(crate) mod $name {
            use crate::scheduled as std;
            $($import)?
            include!(concat!(env!("OUT_DIR"), "/", stringify!($name), ".rs"));
        }
    };
}

mod lane;
mod scheduling;
mod stand_ins;
mod waiting;

use shuttle::{
    Config, Runner,
    scheduler::{PctScheduler, RandomScheduler},
};
use stand_ins::message;

/// The platform of the product, with several workers.
mod platform {
    pub(crate) use std::convert::identity as waking_workers;

    pub(crate) use shuttle::future::{spawn, yield_now as requeue};
    use shuttle::sync::{Mutex, MutexGuard};
    pub(crate) use tokio::time::Instant;

    pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
        mutex.lock().unwrap()
    }

    pub(crate) fn wake_last(task: &std::task::Waker) {
        task.wake_by_ref();
    }
}

mod transport {
    pub(crate) use crate::stand_ins::link;
}

mod call {
    pub(crate) use futures_util::future::BoxFuture;
}

/// The standard library, with the synchronization of shuttle.
mod scheduled {
    pub(crate) use std::{collections, future, mem, ops, pin, task, time};

    pub(crate) mod sync {
        pub(crate) use std::sync::{Arc, OnceLock, PoisonError, TryLockError, Weak};

        pub(crate) use shuttle::sync::{Mutex, MutexGuard, atomic, mpsc};
    }
}

/// Runs `test` under random schedules, and under schedules with few, but unlucky switches.
fn check(test: fn()) {
    const SEED: u64 = 1;
    const SCHEDULES: usize = 2000;
    let mut config = Config::new();
    config.silence_warnings = true;
    Runner::new(
        RandomScheduler::new_from_seed(SEED, SCHEDULES),
        config.clone(),
    )
    .run(test);
    Runner::new(PctScheduler::new_from_seed(SEED, 3, SCHEDULES), config).run(test);
}
