//! More calls than a connection allows, from its first moment on.

use std::time::Duration;

use futures_util::future::join_all;

use crate::{caller::Caller, plan::Shape, settings::SECOND};

/// The limits of a run of a server. Before its hello, a client assumes one that lies between them.
pub const LIMITS: [u32; 5] = [16, 16, 16, 120, 2000];

impl Caller {
    /// Starts many calls at once, while the channel has few others. They must use all places, and wait for them instead of failing.
    pub async fn crowd(self) {
        const WORK: Duration = Duration::from_secs(2);
        /// Places of subscriptions, and of critical calls.
        const TAKEN: u32 = 7;
        let (ledger, began) = (&self.ledger, self.ledger.elapsed());
        let limit = self
            .to
            .iter()
            .map(|node| {
                ledger
                    .facts()
                    .limits
                    .get(node)
                    .copied()
                    .unwrap_or(ledger.settings.max_calls)
            })
            .min()
            .unwrap();
        let count = if limit > 1100 && ledger.one_in(4) {
            1100
        } else {
            ledger.pick(&[20, 110])
        };
        ledger.note(format!("{count} calls meet a limit of {limit}"));
        let calls =
            join_all((0..count).map(|_| self.make(Shape::Once.taking(WORK).within(60 * SECOND))))
                .await;
        let (failed, took) = (
            calls.iter().find(|call| call.result.is_err()),
            ledger.elapsed() - began,
        );
        let expected = WORK * u32::div_ceil(count, limit - TAKEN) + SECOND;
        ledger.check(!self.is_calm(began) || failed.is_none() && took < expected, || {
            format!("13: {count} calls at a limit of {limit} take {took:?}, and fail with {failed:?}")
        });
    }
}
