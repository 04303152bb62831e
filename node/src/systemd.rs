//! [`Systemd`]: reports the state of the node to the service manager, as described in `sd_notify(3)`.

use blixard_rpc::status::OneLine;
use sd_notify::{NotifyState, notify, watchdog_enabled};
use tokio::{task::JoinSet, time::sleep};

/// Sends keep-alive messages until it is dropped. Does nothing if systemd has not started the process.
pub(crate) struct Systemd {
    _watchdog: JoinSet<()>,
}

impl Systemd {
    /// Reports that the node serves calls.
    pub(crate) fn ready() -> Self {
        send(NotifyState::Ready);
        let mut watchdog = JoinSet::new();
        if let Some(limit) = watchdog_enabled() {
            // The task runs on the workers that serve calls, so the messages end if these threads hang. They continue without a leader or
            // with a full disk, because a restart would not help then.
            watchdog.spawn(async move {
                loop {
                    send(NotifyState::Watchdog);
                    sleep(limit / 3).await;
                }
            });
        }
        Self {
            _watchdog: watchdog,
        }
    }

    /// Reports that the shutdown begins, for which systemd has a time limit of its own.
    pub(crate) fn stopping(self) {
        send(NotifyState::Stopping);
    }
}

fn send(state: NotifyState<'_>) {
    if let Err(error) = notify(&[state]) {
        tracing::warn!(error = %OneLine(&error), "the socket in NOTIFY_SOCKET does not accept messages");
    }
}
