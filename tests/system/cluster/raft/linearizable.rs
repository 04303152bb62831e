//! Checks whether the history of a register is linearizable.
//!
//! Each value is written only once. A valid order then keeps the write of a value and its reads together, and the check takes O(n log n), also if
//! the outcome of many writes is unknown (Gibbons and Korach, "Testing Shared Memories", 1997).

use std::collections::HashMap;

/// Operation on a register. The times are those of the call and of the answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) call: i64,
    pub(crate) answer: i64,
    pub(crate) op: Op,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Op {
    Put(u64),
    Got(Option<u64>),
}

/// Time of the answer to a write with an unknown outcome, which may take effect at any later time, or never.
pub(crate) const NEVER: i64 = i64::MAX;

/// Time in which a register has a certain value. If the first answer is before the last call, the register has the value between these times.
/// Otherwise it has the value at any moment between the last call and the first answer.
#[derive(Clone, Copy, Debug)]
struct Period {
    value: Option<u64>,
    written: i64,
    first_answer: i64,
    last_call: i64,
    is_read: bool,
}

/// Checks the history of a register that begins without a value. The error describes two operations that contradict each other.
pub(crate) fn check(history: &[Operation]) -> Result<(), String> {
    let begin = Period {
        value: None,
        written: i64::MIN,
        first_answer: i64::MIN,
        last_call: i64::MIN,
        is_read: false,
    };
    let mut periods = HashMap::from([(None, begin)]);
    for Operation { call, answer, op } in history {
        if let Op::Put(value) = op {
            let period = Period {
                value: Some(*value),
                written: *call,
                first_answer: *answer,
                last_call: *call,
                is_read: false,
            };
            let before = periods.insert(Some(*value), period);
            assert!(before.is_none(), "{value} was written twice");
        }
    }
    for Operation { call, answer, op } in history {
        let Op::Got(value) = op else { continue };
        let period = periods.get_mut(value).filter(|it| it.written <= *answer);
        let period = period.ok_or_else(|| format!("{value:?} was read before it was written"))?;
        period.first_answer = period.first_answer.min(*answer);
        period.last_call = period.last_call.max(*call);
        period.is_read = true;
    }
    let periods = periods.into_values();
    // A write with an unknown outcome that nobody has read may have had no effect.
    let periods = periods.filter(|it| it.is_read || it.first_answer != NEVER);
    let (mut fixed, movable): (Vec<_>, Vec<_>) =
        periods.partition(|it| it.first_answer < it.last_call);
    fixed.sort_unstable_by_key(|it| it.first_answer);
    for pair in fixed.windows(2) {
        if pair[1].first_answer < pair[0].last_call {
            return Err(format!(
                "the values {:?} and {:?} alternate",
                pair[0].value, pair[1].value
            ));
        }
    }
    for inner in movable {
        let after = fixed.partition_point(|it| it.first_answer < inner.last_call);
        let outer = after.checked_sub(1).map(|at| fixed[at]);
        if let Some(outer) = outer.filter(|outer| inner.first_answer < outer.last_call) {
            return Err(format!(
                "the value {:?} interrupts {:?}",
                inner.value, outer.value
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use blixard_harness::seed::Seed;

    use super::*;

    /// Tries all orders.
    fn has_order(state: Option<u64>, left: &[Operation]) -> bool {
        let done = left.iter().all(|it| it.answer == NEVER);
        let next = |at: usize| {
            let Operation { call, op, .. } = left[at];
            if left.iter().any(|other| other.answer < call) {
                return false;
            }
            let state = match op {
                Op::Put(value) => Some(value),
                Op::Got(value) if value == state => state,
                Op::Got(_) => return false,
            };
            let mut left = left.to_vec();
            left.remove(at);
            has_order(state, &left)
        };
        done || (0..left.len()).any(next)
    }

    #[test]
    fn the_check_agrees_with_a_search_of_all_orders() {
        let mut seed = Seed::of_this_run();
        let mut valid = 0;
        for _ in 0..20_000 {
            let writes = seed.within(1..4);
            let mut history = Vec::new();
            for number in 0..writes + seed.within(1..4) {
                let call = seed.within(0..20) as i64 * 2;
                let answer = call + 1 + seed.within(0..8) as i64 * 2;
                let (op, answer) = if number >= writes {
                    let value = seed.below(writes + 1);
                    (Op::Got(value.checked_sub(1)), answer)
                } else if seed.below(4) == 0 {
                    (Op::Put(number), NEVER)
                } else {
                    (Op::Put(number), answer)
                };
                history.push(Operation { call, answer, op });
            }
            let found = check(&history);
            assert_eq!(
                found.is_ok(),
                has_order(None, &history),
                "{history:?}\n{found:?}"
            );
            valid += usize::from(found.is_ok());
        }
        assert!(
            (1_000..19_000).contains(&valid),
            "{valid} histories are valid"
        );
    }
}
