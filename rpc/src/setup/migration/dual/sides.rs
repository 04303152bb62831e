//! Runs the [monitor] of both sides of a channel, in one task.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::task::AbortHandle;

use super::state::ChannelState;
use crate::{
    CallOptions,
    call::{
        Dispatch, Request, Response, Terminal,
        connection::{Answer, Monitored, Tick, monitor},
    },
    message::{Codec, Result, ServiceDescriptor},
    platform::Handle,
    setup::migration::{mode::Transport, probe::probe},
};

impl<I: Dispatch, G: Dispatch> ChannelState<I, G> {
    /// Wakes the monitors, or starts them. Returns `false` outside of a tokio runtime, where no task can be started.
    pub(super) fn wake_monitor(&self) -> bool {
        let mut state = self.lock();
        if state.task.as_ref().is_none_or(AbortHandle::is_finished) {
            let Ok(runtime) = Handle::try_current() else {
                return false;
            };
            let (this, wake) = (Weak::clone(&self.this), Arc::clone(&self.wake));
            let task = runtime.spawn(async move {
                let side = |transport| monitor(MonitoredSide(Weak::clone(&this), transport), &wake);
                tokio::join!(side(Transport::Iroh), side(Transport::Grpc));
            });
            state.task = Some(task.abort_handle());
        }
        drop(state);
        self.wake.notify_waiters();
        true
    }
}

struct MonitoredSide<I, G>(Weak<ChannelState<I, G>>, Transport);

impl<I: Dispatch, G: Dispatch> Monitored for MonitoredSide<I, G> {
    fn tick(&self) -> Option<Tick> {
        Some(self.0.upgrade()?.tick(self.1))
    }

    async fn probe(&self, grace: Duration) -> Answer {
        let Some(channel) = self.0.upgrade() else {
            return Answer::Missing;
        };
        let timeout = channel.config.probe_timeout.saturating_add(grace);
        probe(Side(channel, self.1), CallOptions::new(), timeout).await
    }

    fn finish_probe(&self, number: u64, answer: Answer) {
        if let Some(channel) = self.0.upgrade() {
            channel.finish_probe(self.1, number, answer);
        }
    }
}

/// One side of a channel, used for probes.
struct Side<I, G>(Arc<ChannelState<I, G>>, Transport);

impl<I: Dispatch, G: Dispatch> Dispatch for Side<I, G> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.0.send(self.1, request).await
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<I: Dispatch, G: Dispatch> Terminal for Side<I, G> {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        match self.1 {
            Transport::Iroh => self.0.iroh.terminal().codec(service),
            Transport::Grpc => self.0.grpc.terminal().codec(service),
        }
    }
}
