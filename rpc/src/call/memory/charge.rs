//! [`Charge`]: bytes that count towards the total of a server.

use std::sync::Arc;

use bytes::Bytes;

use super::total::{Allowance, Demand, Kind};
use crate::message::Result;

/// An amount of memory that can change, and that is returned when this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    allowance: Arc<Allowance>,
    bytes: usize,
    /// Whether the charge may move to the reserve of critical calls.
    is_critical: bool,
    is_in_reserve: bool,
    is_unread: bool,
}

impl Charge {
    #[inline]
    pub(crate) fn new(allowance: &Arc<Allowance>, is_critical: bool) -> Self {
        Self {
            allowance: Arc::clone(allowance),
            bytes: 0,
            is_critical,
            is_in_reserve: false,
            is_unread: false,
        }
    }

    /// Returns an empty charge of the same call.
    #[inline]
    pub(crate) fn sibling(&self) -> Self {
        Self::new(&self.allowance, self.is_critical)
    }

    pub(super) const fn allowance(&self) -> &Arc<Allowance> {
        &self.allowance
    }

    pub(super) const fn is_critical(&self) -> bool {
        self.is_critical
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the amount, for a decoded value. A lower amount always succeeds.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the caller has no room. The amount then remains unchanged.
    pub(super) fn set(&mut self, bytes: usize) -> Result<()> {
        self.resize(bytes, Kind::Value)
    }

    /// Changes the amount, for data that waits in a transport. A lower amount always succeeds.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the caller has no room. The amount then remains unchanged.
    pub(crate) fn set_unread(&mut self, bytes: usize) -> Result<()> {
        let before = self.bytes;
        self.is_unread = true;
        self.resize(bytes, Kind::Unread)?;
        // A lower amount has passed `shrink_to`.
        if bytes > before {
            self.allowance.count_unread(before, bytes);
        }
        Ok(())
    }

    /// Same as [`set`](Self::set), for an amount that the limit on messages bounds.
    #[inline]
    pub(super) fn set_message(&mut self, bytes: usize) -> Result<()> {
        self.resize(bytes, Kind::Message)
    }

    /// Lowers the amount to at most `bytes`.
    #[inline]
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if bytes >= self.bytes {
            return;
        }
        if self.is_unread {
            self.allowance.count_unread(self.bytes, bytes);
        }
        if self.is_in_reserve {
            self.allowance.give_back_critical(self.bytes - bytes);
            self.is_in_reserve = bytes > 0;
        } else {
            self.allowance.give_back(self.bytes - bytes);
        }
        self.bytes = bytes;
    }

    #[inline]
    fn resize(&mut self, bytes: usize, kind: Kind) -> Result<()> {
        let demand = Demand { bytes, kind };
        if demand.bytes <= self.bytes {
            self.shrink_to(demand.bytes);
        } else if !self.is_in_reserve && self.allowance.take(demand.bytes - self.bytes, demand) {
            self.bytes = demand.bytes;
        } else {
            return self.use_reserve(demand);
        }
        Ok(())
    }

    #[cold]
    fn use_reserve(&mut self, demand: Demand) -> Result<()> {
        let reserved = if self.is_in_reserve { self.bytes } else { 0 };
        if !self.is_critical
            || !self
                .allowance
                .take_critical(demand.bytes - reserved, demand)
        {
            return Err(self.allowance.refusal());
        }
        self.allowance.give_back(self.bytes - reserved);
        (self.bytes, self.is_in_reserve) = (demand.bytes, true);
        Ok(())
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Returns bytes that drop `guard` when they are dropped.
pub(crate) fn guarded_bytes(data: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G> {
        data: Bytes,
        _guard: G,
    }
    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    Bytes::from_owner(Guarded {
        data,
        _guard: guard,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{identity::Standing, memory::Total};

    const MIB: usize = 1 << 20;

    fn total(limit_bytes: usize) -> Arc<Total> {
        let total = Arc::<Total>::default();
        total.set(limit_bytes, Total::SETTING);
        total
    }

    fn caller(total: &Arc<Total>, standing: Option<Standing>) -> Arc<Allowance> {
        Allowance::new(Arc::clone(total), Arc::default(), standing, true).into()
    }

    /// Returns as many messages as fit.
    fn fill(allowance: &Arc<Allowance>, bytes: usize, is_critical: bool) -> Vec<Charge> {
        let next = || {
            let mut charge = Charge::new(allowance, is_critical);
            charge.set_message(bytes).ok().map(|()| charge)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn each_caller_leaves_room_for_the_next_one() {
        let total = total(64 * MIB);
        let callers = [(); 4].map(|()| caller(&total, None));
        let held = callers.each_ref().map(|each| fill(each, MIB, false));
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 8, 4]);
        assert_eq!(total.gauge(), (60 * MIB, 64 * MIB));
        assert_eq!(
            fill(&caller(&total, Some(Standing::Guest)), MIB, false).len(),
            0
        );
        assert_eq!(
            fill(&caller(&total, Some(Standing::Node)), MIB, false).len(),
            23
        );
        assert_eq!(fill(&callers[0], 10 * MIB, true).len(), 1);
        drop(held);
        assert_eq!(total.gauge().0, 0);
    }

    #[test]
    fn the_unread_data_of_a_burst_leaves_room_for_its_messages() {
        let total = total(64 * MIB);
        let (greedy, modest) = (caller(&total, None), caller(&total, None));
        let mut unread = Charge::new(&greedy, false);
        unread.set_unread(43 * MIB).unwrap_err();
        unread.set_unread(42 * MIB).unwrap();
        let messages = fill(&greedy, MIB, false);
        assert_eq!([messages.len(), fill(&modest, MIB, false).len()], [11, 6]);
        drop((unread, messages));
        assert_eq!(fill(&greedy, MIB, false).len(), 32);
    }

    #[test]
    fn the_first_value_of_a_burst_fits_beside_its_unread_data() {
        let greedy = caller(&total(8 * MIB), None);
        let [mut unread, mut message, mut value, mut next] =
            [(); 4].map(|()| Charge::new(&greedy, false));
        unread.set_unread(5 * MIB).unwrap();
        message.set_message(MIB).unwrap();
        value.set(MIB).unwrap();
        next.set(MIB).unwrap_err();
    }

    #[test]
    fn small_charges_count_and_go_on_after_large_ones_are_refused() {
        let total = total(6 * MIB);
        let caller = caller(&total, None);
        let large = fill(&caller, MIB, false);
        let small = fill(&caller, 1024, false);
        assert_eq!((large.len(), small.len() / 16), (3, 64));
        assert_eq!(total.gauge().0, 4 * MIB);
    }

    #[test]
    fn one_message_may_use_the_whole_total_and_its_decoded_value_half() {
        let total = total(16 * MIB);
        let mut charge = Charge::new(&caller(&total, None), false);
        assert!(charge.set(9 * MIB).is_err());
        for bytes in [MIB, 10 * MIB, 16 * MIB] {
            charge.set_message(bytes).unwrap();
        }
        let status = charge.set_message(17 * MIB).unwrap_err();
        assert!(status.message().contains(Total::SETTING), "{status}");
    }

    #[test]
    fn concurrent_charges_stay_within_the_total_and_return_all_of_it() {
        let total = total(MIB);
        let caller = caller(&total, None);
        std::thread::scope(|scope| {
            for step in [700, 5000, 90_000] {
                let (caller, total) = (&caller, &total);
                scope.spawn(move || {
                    for _ in 0..200 {
                        let _held = fill(caller, step, false);
                        assert!(total.gauge().0 <= MIB);
                    }
                });
            }
        });
        assert_eq!(total.gauge().0, 0);
    }

    #[test]
    fn the_highest_setting_applies_and_only_the_default_follows_the_messages() {
        let total = Total::default();
        total.fit(256 * MIB);
        assert_eq!(total.gauge().1, 1024 * MIB);
        for bytes in [2 * MIB, 3 * MIB, MIB] {
            total.set(bytes, "a transport");
        }
        total.fit(256 * MIB);
        assert_eq!(total.gauge().1, 3 * MIB);

        let total = Total::default();
        total.set(MIB, Total::SETTING);
        total.set(2 * MIB, "a transport");
        assert_eq!(total.gauge().1, MIB);
    }
}
