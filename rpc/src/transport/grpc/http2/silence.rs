//! [`SilenceMonitor`]: decides when the peer of a connection is suspected, and when it is lost.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep};

use super::keep_alive::KeepAliveMonitor;
use crate::transport::grpc::tcp::Tcp;

/// TCP finds a silent host or link. Pings also find a process that hangs.
pub(crate) struct SilenceMonitor {
    limit: Duration,
    tcp: Option<Tcp>,
    pings: Option<KeepAliveMonitor>,
    timer: Pin<Box<Sleep>>,
    /// Whether this side chooses the connection of a call, so that a suspicion has an effect.
    is_client: bool,
    is_suspect: bool,
    /// Whether the limit had passed at the last check. The answer to the last packet gets until the next one.
    is_overdue: bool,
}

impl SilenceMonitor {
    pub(crate) fn new(
        limit: Duration,
        tcp: Option<Tcp>,
        pings: Option<KeepAliveMonitor>,
        is_client: bool,
    ) -> Self {
        let timer = Box::pin(sleep(limit.min(SUSPECT_AFTER)));
        Self {
            limit,
            tcp,
            pings,
            timer,
            is_client,
            is_suspect: false,
            is_overdue: false,
        }
    }

    /// Returns whether new calls should avoid the connection.
    pub(crate) const fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    /// Completes with the reason when the peer is lost.
    pub(crate) fn poll_lost(&mut self, cx: &mut Context<'_>, has_calls: bool) -> Poll<String> {
        let silence = || self.tcp.as_ref().and_then(Tcp::silence).unwrap_or_default();
        if let Some(pings) = &mut self.pings {
            let follows_limit = pings.timeout() == self.limit;
            // A ping into an outage would replace the regular probes of TCP with its growing back-off.
            let is_cut_off = || silence().proved.is_some();
            if pings
                .poll_lost(cx, has_calls, follows_limit.then_some(&is_cut_off))
                .is_ready()
            {
                let setting = if follows_limit {
                    "max_silence"
                } else {
                    "KeepAlive::timeout"
                };
                return Poll::Ready(format!(
                    "the peer did not answer a ping in time (`{setting}`)"
                ));
            }
        } else if self.tcp.is_none() {
            return Poll::Pending;
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            let silence = silence();
            let is_overdue = silence.proved >= Some(self.limit);
            if std::mem::replace(&mut self.is_overdue, is_overdue) && is_overdue {
                return Poll::Ready(format!(
                    "the peer was silent for {:?}: it is down or unreachable (`max_silence`)",
                    self.limit
                ));
            }
            let mut left = self.limit.saturating_sub(silence.length);
            if self.is_client {
                // Another timeout of the pings is the choice of the program.
                let unanswered = self
                    .pings
                    .as_ref()
                    .filter(|it| it.timeout() == self.limit)
                    .map_or(Duration::MAX, |it| {
                        SUSPECT_PING.saturating_sub(it.unanswered_for())
                    });
                let trusted = unanswered.min(SUSPECT_AFTER.saturating_sub(silence.length));
                (self.is_suspect, left) = (trusted.is_zero(), left.min(trusted));
            }
            self.timer.as_mut().reset(
                Instant::now() + left.clamp(Duration::from_secs(1), Duration::from_secs(3600)),
            );
        }
        Poll::Pending
    }
}

/// Silence of the server's host after which the server is suspected: three probes of TCP are unanswered.
const SUSPECT_AFTER: Duration = Duration::from_secs(19);

/// Age of an unanswered ping at which the server is suspected.
const SUSPECT_PING: Duration = Duration::from_secs(10);
