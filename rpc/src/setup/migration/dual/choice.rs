//! [`Choice`]: selects the faster side for the adaptive preference.

use std::time::Duration;

use super::config::DualConfig;
use crate::setup::migration::mode::Transport;

/// The chosen side: the first that answered, until the other side is faster.
#[derive(Debug, Default)]
pub(super) struct Choice {
    side: Option<Transport>,
    /// Number of consecutive comparisons in which the other side was faster.
    faster: u32,
}

impl Choice {
    /// Returns the chosen side, or `None` if neither side has answered yet.
    pub(super) const fn side(&self) -> Option<Transport> {
        self.side
    }

    /// Chooses a side regardless of earlier measurements.
    pub(super) fn choose(&mut self, side: Transport) {
        self.side = Some(side);
        self.faster = 0;
    }

    /// Compares the response times after the other side was measured. If the other side was faster often enough in a row, chooses it and
    /// returns `true`.
    pub(super) fn compare(
        &mut self,
        config: &DualConfig,
        other: Transport,
        chosen_takes: Duration,
        other_takes: Duration,
    ) -> bool {
        let enough = config.latency_threshold.max(chosen_takes / 4);
        if other_takes.saturating_add(enough) > chosen_takes {
            self.faster = 0;
            return false;
        }
        self.faster += 1;
        let is_faster = self.faster >= config.good_probes;
        if is_faster {
            self.choose(other);
        }
        is_faster
    }
}
