//! [`TransportConfig`]: identity, limits and timeouts of the transport.

use std::{path::PathBuf, time::Duration};

use blixard_rpc::{Backoff, Result, Status, runner::Mode};
use blixard_services::raft::MAX_CLUSTER_BYTES;

use crate::{class::Class, member::MemberId};

/// Maximum number of messages in a batch.
pub(crate) const MAX_BATCH_MESSAGES: usize = 100;

/// Maximum size of a batch, in bytes. A single larger message is allowed, up to [`MAX_PAYLOAD_BYTES`](crate::MAX_PAYLOAD_BYTES).
pub const MAX_BATCH_BYTES: usize = 1024 * 1024;

/// Maximum batching window.
pub(crate) const MAX_WINDOW: Duration = Duration::from_millis(10);

/// Size of a snapshot chunk, in bytes. An interrupted upload resumes after the last complete chunk.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;

/// Identity, limits and timeouts of the transport of one member.
///
/// The defaults suit election timeouts of one second or more. Set [`election_timeout`](Self::election_timeout) to the engine's own value.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TransportConfig {
    /// Name of the cluster, 1 to [`MAX_CLUSTER_BYTES`] bytes long. The transport refuses messages from other clusters.
    pub cluster: String,
    /// Id of this member.
    pub id: MemberId,
    /// Transport for outgoing calls. [`Transport::set_mode`](crate::Transport::set_mode) changes the mode at run time. The default is
    /// `Iroh`.
    pub mode: Mode,
    /// Accepts the id that a sender states where the transport authenticates no callers: in memory, and over gRPC without TLS. For tests
    /// only. The default is `false`.
    pub insecure: bool,
    /// Shortest election timeout of the engine. Older queued votes are dropped, and responses to votes and heartbeats are awaited at most
    /// this long. The default is 1 second.
    pub election_timeout: Duration,
    /// Maximum age of a queued message. Older messages are dropped. The default is 30 seconds.
    pub stale_after: Duration,
    /// Limits per peer for queued election messages, and for unanswered requests. The default is 64 messages and 1 MiB.
    pub election: QueueLimits,
    /// Limits per peer for heartbeats. The default is 1024 messages and 4 MiB.
    pub heartbeat: QueueLimits,
    /// Limits per peer for log messages. The default is 4096 messages and 32 MiB.
    pub log_append: QueueLimits,
    /// Limits for unacknowledged messages on the stream of a class. The last batch may exceed them. The default is 4096 messages and 8
    /// MiB.
    ///
    /// The number of one-way messages is also limited by the round-trip time: to 512 per millisecond, but not to less than 1024.
    pub in_flight: QueueLimits,
    /// Time for which log messages are held back so that more of them share a batch, at most 10 ms. The default is 0 ms.
    ///
    /// With zero, a batch is sent whenever the stream accepts one. Under load this also produces large batches.
    pub append_window: Duration,
    /// Time without an acknowledgement, while one is due, after which a peer is [suspect](crate::Standing). After twice this time the
    /// peer is down, and its stream is closed. The default is 1 second.
    pub suspect_after: Duration,
    /// Interval between attempts to connect to an unreachable peer. Jitter can halve it. Calls in between fail immediately with
    /// [`Unreachable`](crate::SendError::Unreachable). The default is 2 seconds.
    ///
    /// An incoming call from the peer triggers an attempt immediately, but at most once per second, and less often while the attempts fail.
    /// It also closes connections without an acknowledgement for `suspect_after`, because a peer that was killed and has restarted does not
    /// know them. The connection itself would notice this only after five seconds.
    pub redial: Backoff,
    /// Settings for snapshots.
    pub snapshot: SnapshotConfig,
}

/// Limits of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Maximum number of messages.
    pub messages: usize,
    /// Maximum sum of payload sizes, in bytes. A single larger message is accepted if the queue is empty.
    pub bytes: usize,
}

impl Default for QueueLimits {
    /// Returns the limits of the queue of log messages: 4096 messages, and 32 MiB.
    fn default() -> Self {
        Self {
            messages: 4096,
            bytes: 32 * 1024 * 1024,
        }
    }
}

/// Settings for sending and receiving snapshots.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotConfig {
    /// Directory for incoming snapshots. At start, the transport removes files that an earlier run of the same member has left there.
    ///
    /// The default is an empty path, which stands for `incoming` in the data folder of the openraft adapter. With other storage, it stands for
    /// the system's temporary directory, or for `/var/tmp` if the former is in memory. If both are, the member refuses snapshots.
    ///
    /// The directory should be on the same file system as the engine's snapshots, so that a snapshot can be moved instead of copied.
    pub directory: PathBuf,
    /// Maximum upload rate over all peers together, in bytes per second: at least 1 MiB, or `None` for no limit. The default is 100 MiB
    /// per second, which leaves capacity on a gigabit link.
    pub bytes_per_second: Option<u64>,
    /// Maximum size of an incoming snapshot, in bytes. The default is 64 GiB.
    pub max_bytes: u64,
    /// Time without progress after which either side cancels an upload. Must be longer than the transfer time of a 1 MiB chunk. The
    /// default is 10 seconds.
    pub idle_timeout: Duration,
    /// Time for which an upload without progress is retried. The default is 60 seconds.
    pub give_up_after: Duration,
    /// Time for which an incomplete snapshot is kept, so that the upload can resume. The default is 600 seconds.
    pub keep_partial: Duration,
}

impl TransportConfig {
    /// Creates a configuration with default values.
    pub fn new(cluster: impl Into<String>, id: MemberId) -> Self {
        Self {
            cluster: cluster.into(),
            id,
            mode: Mode::Iroh,
            insecure: false,
            election_timeout: Duration::from_secs(1),
            stale_after: Duration::from_secs(30),
            election: QueueLimits {
                messages: 64,
                bytes: 1024 * 1024,
            },
            heartbeat: QueueLimits {
                messages: 1024,
                bytes: 4 * 1024 * 1024,
            },
            log_append: QueueLimits::default(),
            in_flight: QueueLimits {
                messages: 4096,
                bytes: 8 * 1024 * 1024,
            },
            append_window: Duration::ZERO,
            suspect_after: Duration::from_secs(1),
            redial: Backoff {
                // Jitter can halve the delay, so attempts are at least one second apart.
                first: Duration::from_secs(2),
                longest: Duration::from_secs(2),
            },
            snapshot: SnapshotConfig::default(),
        }
    }

    /// Returns the queue limits of a class. [`SnapshotConfig`] contains the limits of snapshots.
    #[must_use]
    pub const fn limits(&self, class: Class) -> QueueLimits {
        match class {
            Class::Election => self.election,
            Class::Heartbeat => self.heartbeat,
            Class::LogAppend | Class::Snapshot => self.log_append,
        }
    }

    /// Returns the maximum age of a queued message in this class.
    #[must_use]
    pub fn stale_after(&self, class: Class) -> Duration {
        match class {
            Class::Election => self.election_timeout.min(self.stale_after),
            _ => self.stale_after,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the invalid setting and its valid range.
    pub(crate) fn check(&self) -> Result<()> {
        let invalid = |what: String| Err(Status::invalid_argument(what));
        if self.cluster.is_empty() || self.cluster.len() > MAX_CLUSTER_BYTES {
            return invalid(format!(
                "cluster = {:?} has {} bytes; allowed are 1 to {MAX_CLUSTER_BYTES}",
                self.cluster,
                self.cluster.len()
            ));
        }
        if self.append_window > MAX_WINDOW {
            return invalid(format!(
                "append_window = {:?} exceeds the maximum of {MAX_WINDOW:?}",
                self.append_window
            ));
        }
        for (name, time) in [
            ("election_timeout", self.election_timeout),
            ("stale_after", self.stale_after),
            ("suspect_after", self.suspect_after),
            ("snapshot.idle_timeout", self.snapshot.idle_timeout),
        ] {
            if time.is_zero() {
                return invalid(format!("{name} must be greater than zero"));
            }
        }
        for (name, limits) in [
            ("election", self.election),
            ("heartbeat", self.heartbeat),
            ("log_append", self.log_append),
            ("in_flight", self.in_flight),
        ] {
            if limits.messages == 0 || limits.bytes == 0 {
                return invalid(format!(
                    "{name} must allow at least one message and one byte"
                ));
            }
        }
        if let Some(rate) = self.snapshot.bytes_per_second
            && rate < SNAPSHOT_CHUNK_BYTES as u64
        {
            return invalid(format!(
                "snapshot.bytes_per_second = {rate} is less than the size of a chunk, {SNAPSHOT_CHUNK_BYTES}: use a larger value, or None for no limit"
            ));
        }
        Ok(())
    }
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            directory: PathBuf::new(),
            bytes_per_second: Some(100 * 1024 * 1024),
            max_bytes: 64 * 1024 * 1024 * 1024,
            idle_timeout: Duration::from_secs(10),
            give_up_after: Duration::from_secs(60),
            keep_partial: Duration::from_secs(600),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_setting() {
        type Set = fn(&mut TransportConfig);
        let cases: [(&str, Set); 7] = [
            ("cluster", |config| config.cluster.clear()),
            ("cluster", |config| config.cluster = "x".repeat(65)),
            ("append_window", |config| {
                config.append_window = Duration::from_millis(11);
            }),
            ("election_timeout", |config| {
                config.election_timeout = Duration::ZERO;
            }),
            ("log_append", |config| config.log_append.bytes = 0),
            ("bytes_per_second", |config| {
                config.snapshot.bytes_per_second = Some(1000);
            }),
            ("suspect_after", |config| {
                config.suspect_after = Duration::ZERO
            }),
        ];
        TransportConfig::new("orders", 1).check().unwrap();
        for (name, set) in cases {
            let mut config = TransportConfig::new("orders", 1);
            set(&mut config);
            let status = config.check().unwrap_err();
            assert!(status.message().contains(name), "{status}");
        }
    }
}
