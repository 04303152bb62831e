//! [`Yielding`]: decides whether a lane yields to woken callers before it writes.
//!
//! If the lane never yields, an echo of 64 bytes on a local socket needs 16 % more processor time with 8 callers, and 5 % more with 64.

/// Most callers make their next call as soon as a response has woken them, and these calls can share a packet. Some programs instead leave
/// answered calls unpolled, for example in `buffer_unordered`. The lane stops yielding for a while if that happens repeatedly.
#[derive(Debug, Default)]
pub(super) struct Yielding {
    has_failed: bool,
    /// Number of further writes that do not wait.
    paused_writes: usize,
}

impl Yielding {
    /// Returns whether the lane yields again after `turns` times. `has_woken` is [`Calls::has_woken`](super::calls::Calls::has_woken).
    pub(super) fn waits(&mut self, turns: usize, has_woken: impl FnOnce(bool) -> bool) -> bool {
        if self.paused_writes > 0 {
            self.paused_writes -= 1;
            return false;
        }
        let gives_up = turns >= MAX_TURNS;
        let waits = has_woken(!gives_up);
        if !waits && turns > 0 {
            if gives_up && self.has_failed {
                self.paused_writes = PAUSED_WRITES;
            }
            self.has_failed = gives_up;
        }
        waits
    }
}

/// One turn does not suffice on a busy runtime, where the callers may be in the global queue or on another worker.
const MAX_TURNS: usize = 32;
const PAUSED_WRITES: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the yields of 1000 writes, if the callers run after this number of turns.
    fn yields(needed: usize) -> usize {
        let mut yielding = Yielding::default();
        let mut write = || {
            (0..)
                .take_while(|turns| yielding.waits(*turns, |keep| keep && *turns < needed))
                .count()
        };
        (0..1000).map(|_| write()).sum()
    }

    #[test]
    fn a_lane_waits_only_for_callers_that_run() {
        assert_eq!(yields(0), 0);
        assert_eq!(yields(5), 5000);
        assert_eq!(yields(usize::MAX), 5 * MAX_TURNS);
    }
}
