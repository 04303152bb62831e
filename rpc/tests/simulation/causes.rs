//! What the manual allows each kind of fault to cause, and for how long.

use std::time::Duration;

use blixard_rpc::{Code, Status};

use crate::settings::{MS, SECOND, Settings};

/// A fault of a node, or of the route between two nodes.
#[derive(Clone, Debug)]
pub struct Trouble {
    pub nodes: [usize; 2],
    pub kind: Kind,
    pub began: Duration,
    pub ended: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A partition, or a frozen process.
    Silence,
    SlowLink,
    /// The network or the server has ended a connection.
    Reset,
    Crash,
    Restart,
    Sick {
        fails: bool,
        reports: bool,
    },
    /// A layer of the server refuses some calls, and takes the next ones.
    Flaky,
    /// The service has left a transport, and the client cannot follow.
    Moved,
    Revoked,
    /// The hooks of a server fail.
    Locked,
    /// The client has closed its channel, or has changed its members.
    Closed,
}

impl Trouble {
    /// Returns whether this fault can end a call with this status. Every fault can delay a call, but only some until its deadline.
    pub fn explains(
        &self,
        status: &Status,
        waits: bool,
        now: Duration,
        settings: &Settings,
    ) -> bool {
        let lasted = self.ended.unwrap_or(now) - self.began;
        match (self.kind, status.code(), status.was_accepted()) {
            (
                Kind::Silence | Kind::SlowLink | Kind::Crash | Kind::Restart | Kind::Locked,
                Code::DeadlineExceeded,
                _,
            )
            | (
                Kind::Reset
                | Kind::Crash
                | Kind::Restart
                | Kind::Revoked
                | Kind::Closed
                | Kind::Sick { fails: true, .. },
                Code::Unavailable,
                _,
            )
            | (
                Kind::Moved | Kind::Locked | Kind::SlowLink | Kind::Flaky,
                Code::Unavailable,
                false,
            )
            | (Kind::Revoked, Code::PermissionDenied, _)
            | (Kind::Closed, Code::FailedPrecondition, _) => true,
            // A dual channel has left its silent side, and cannot repeat the requests.
            (Kind::Silence | Kind::SlowLink, Code::Unavailable, _)
                if status.message().contains("its request stream is too long") =>
            {
                true
            }
            // An attempt to connect lasts at least five seconds. A call in flight lasts until the limit of silence.
            (Kind::Silence, Code::Unavailable, false) => lasted >= 3 * SECOND,
            (Kind::Silence, Code::Unavailable, true) => {
                lasted + self.ping_interval(settings) >= settings.max_silence
            }
            (
                Kind::Reset
                | Kind::Revoked
                | Kind::Closed
                | Kind::Moved
                | Kind::Flaky
                | Kind::Sick { fails: true, .. },
                Code::DeadlineExceeded,
                _,
            ) => waits,
            _ => false,
        }
    }

    /// Returns the time until which the fault can have an effect.
    pub fn lasts_until(&self, settings: &Settings) -> Duration {
        let Some(ended) = self.ended else {
            return Duration::MAX;
        };
        // The back-off doubles, so it is hardly longer than the fault.
        let backoff = ((ended - self.began) * 2 + SECOND).min(settings.pool.backoff.longest);
        ended
            + match self.kind {
                Kind::Silence => self.ping_interval(settings) + backoff,
                Kind::SlowLink => 3 * SECOND,
                // The peers must first notice the silence, and a hub waits five seconds more for the old process.
                Kind::Crash => self.ping_interval(settings) * 3 + 5 * SECOND + backoff,
                Kind::Reset | Kind::Restart | Kind::Revoked | Kind::Locked | Kind::Closed => {
                    backoff + SECOND
                }
                Kind::Sick { .. } | Kind::Moved => 100 * MS,
                Kind::Flaky => 2 * SECOND,
            }
    }

    /// Returns the longest time between two packets of an idle connection. TCP has keep-alives of its own.
    fn ping_interval(&self, settings: &Settings) -> Duration {
        SECOND
            * if settings.is_quiet || self.kind == Kind::Silence {
                15
            } else {
                2
            }
    }
}

/// Returns those faults of one path that can still have an effect at `since`. A fault that another one hides, such as a crash during a
/// partition, lasts as long as that one.
pub fn effective(
    all: impl Iterator<Item = Trouble>,
    since: Duration,
    settings: &Settings,
) -> Vec<Trouble> {
    let (mut overlapping, mut until) = (Vec::new(), Duration::ZERO);
    for trouble in all {
        if until < trouble.began.min(since) {
            overlapping.clear();
        }
        until = until.max(trouble.lasts_until(settings));
        overlapping.push(trouble);
    }
    if until < since {
        Vec::new()
    } else {
        overlapping
    }
}
