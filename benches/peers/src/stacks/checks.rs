//! The handler of `Start` for the other stacks, with the authorization and the metrics that
//! blixard-rpc has as layers. Code in a handler is the cheapest way for them to do this work.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Instant,
};

use crate::messages::machine::{START, pb::Machine};

/// Roles of callers and methods, and counters.
#[derive(Default)]
pub(super) struct Checks {
    roles: HashMap<Vec<u8>, u8>,
    needed: HashMap<&'static str, u8>,
    in_flight: AtomicU64,
    calls: AtomicU64,
    sum_us: AtomicU64,
    durations: [AtomicU64; 16],
}

impl Checks {
    /// Admits the caller with this key or certificate.
    pub(super) fn of(caller: &[u8]) -> &'static Self {
        Box::leak(Box::new(Self {
            roles: [(id(caller).to_vec(), 1)].into(),
            needed: [(START, 1)].into(),
            ..Self::default()
        }))
    }

    /// Runs and counts a call, unless it is denied.
    pub(super) async fn run<T>(&self, caller: &[u8], call: impl Future<Output = T>) -> Option<T> {
        if self.roles.get(id(caller))? < self.needed.get(START)? {
            return None;
        }
        let began = Instant::now();
        self.in_flight.fetch_add(1, Relaxed);
        let response = call.await;
        let us = began.elapsed().as_micros() as u64;
        self.in_flight.fetch_sub(1, Relaxed);
        self.calls.fetch_add(1, Relaxed);
        self.sum_us.fetch_add(us, Relaxed);
        self.durations[(us / 64 + 1).ilog2().min(15) as usize].fetch_add(1, Relaxed);
        Some(response)
    }
}

/// Returns a key, or as many bytes of a certificate's signature: the lookups then cost the same.
fn id(caller: &[u8]) -> &[u8] {
    &caller[caller.len().saturating_sub(32)..]
}

pub(super) async fn start(machine: Machine, running: bool) -> Machine {
    tokio::task::yield_now().await;
    Machine { running, ..machine }
}
