//! The monitor task of a channel. It reads the clock and the counters, sends the probes that the [`Switch`](super::switch::Switch)
//! requests, and reports their results. All decisions are made by the switch.

use std::{
    future::pending,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{sync::Notify, task::AbortHandle};

use super::{probe, state::ChannelState, switch::Actions};
use crate::{
    call::{Codec, Request, Response},
    dispatch::Dispatch,
    method::ServiceDescriptor,
    platform::{Handle, JoinSet, sleep_until},
    runner::Transport,
    status::Result,
};

impl<I: Dispatch, G: Dispatch> ChannelState<I, G> {
    /// Wakes the monitor task, or starts it if it is not running. Returns `false` outside of a tokio runtime, where no task can be started.
    pub(super) fn wake_monitor(&self) -> bool {
        let mut state = self.lock();
        if state.task.as_ref().is_none_or(AbortHandle::is_finished) {
            let (Ok(runtime), Some(this)) = (Handle::try_current(), self.this.upgrade()) else {
                return false;
            };
            let task = runtime.spawn(monitor(Arc::downgrade(&this), Arc::clone(&self.wake)));
            state.task = Some(task.abort_handle());
            // `this` may be the last reference, and dropping it must not happen while the lock is held.
            drop(state);
            drop(this);
            return true;
        }
        drop(state);
        self.wake.notify_one();
        true
    }
}

/// Monitors the channel until it is dropped.
async fn monitor<I: Dispatch, G: Dispatch>(state: Weak<ChannelState<I, G>>, wake: Arc<Notify>) {
    let mut probes = JoinSet::new();
    loop {
        let Some(channel) = state.upgrade() else {
            return;
        };
        let Actions { probe, next, .. } = channel.tick();
        for transport in Transport::ALL {
            if let Some(number) = probe[transport.index()] {
                let channel = Arc::clone(&channel);
                probes.spawn(probe_side(channel, transport, number));
            }
        }
        drop(channel);
        let next_tick = async {
            match next {
                Some(at) => sleep_until(at).await,
                // Wait until the next call.
                None => pending().await,
            }
        };
        select! {
            () = next_tick => {}
            () = wake.notified() => {}
            Some(_) = probes.join_next() => {}
        }
    }
}

async fn probe_side<I: Dispatch, G: Dispatch>(
    channel: Arc<ChannelState<I, G>>,
    transport: Transport,
    number: u64,
) {
    let timeout = channel.config.probe_timeout;
    // The switch decides when a probe has timed out. The call itself has a longer deadline, because a late answer shows the distance.
    let side = Side(Arc::clone(&channel), transport);
    match probe::check_health(side, timeout + PROBE_GRACE).await {
        Some(result) => channel.finish_probe(transport, number, result),
        None => channel.abandon_probe(transport, number),
    }
}

const PROBE_GRACE: Duration = Duration::from_secs(5);

/// One side of a channel, used for probes.
struct Side<I, G>(Arc<ChannelState<I, G>>, Transport);

impl<I: Dispatch, G: Dispatch> Dispatch for Side<I, G> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.0.send(self.1, request).await
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        match self.1 {
            Transport::Iroh => self.0.iroh.codec(service),
            Transport::Grpc => self.0.grpc.codec(service),
        }
    }
}
