//! [`Faults`]: injects delays, refusals, lost responses and cut streams. All faults are determined by a seed.

use std::{
    fmt,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use crate::{
    call::{Amount, Body, Dispatch, Layer, Part, Request, Response},
    message::{Result, Status},
    platform::sleep,
};
use fastrand::Rng;

/// A [`Layer`] that injects faults into calls, for tests of software that uses this crate. It works with every transport and router.
///
/// The faults of a call depend only on the seed and on the number of earlier calls, so that a failed test can be repeated exactly. The
/// message of every injected status contains both numbers. By default, no faults are injected.
///
/// | Fault | Effect on the handler | Effect on the caller |
/// |---|---|---|
/// | [`delay`](Self::delay) | receives the call later | receives the response later |
/// | [`refuse`](Self::refuse) | none | `UNAVAILABLE`, [not accepted](Status::was_accepted): the call can be sent again |
/// | [`lose`](Self::lose) | processes the whole call | `UNAVAILABLE`, accepted: the call may have taken effect |
/// | [`cut`](Self::cut) | its requests end with `CANCELLED`, or its responses are dropped | some messages, then `UNAVAILABLE`, accepted |
///
/// Clones share the call counter.
///
/// # Examples
/// ```
/// # use blixard_rpc::{Channel, Layer, Memory, Router};
/// use std::time::Duration;
/// use blixard_rpc::testing::Faults;
///
/// let faults = Faults::new(7)
///     .delay(Duration::from_millis(1)..=Duration::from_millis(50))
///     .refuse(100)
///     .lose(50)
///     .cut(200, 0..=20);
/// let channel = Channel::new(faults.layer(Memory::new(Router::new())));
/// // Make calls here, of which one in ten is refused. Then end the faults and check the final state.
/// faults.heal();
/// # let _ = channel;
/// ```
#[derive(Clone, Debug)]
pub struct Faults {
    seed: u64,
    delay: Option<RangeInclusive<Duration>>,
    refuse_permille: u32,
    lose_permille: u32,
    cut_permille: u32,
    cut_after: RangeInclusive<u64>,
    counters: Arc<Counters>,
}

/// Number of calls and of injected faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Injected {
    /// Calls that were received.
    pub calls: u64,
    /// Calls that were refused.
    pub refused: usize,
    /// Calls whose response was lost.
    pub lost: usize,
    /// Streams that were cut.
    pub cut: usize,
}

#[derive(Debug, Default)]
struct Counters {
    healed: AtomicBool,
    calls: AtomicU64,
    refused: AtomicUsize,
    lost: AtomicUsize,
    cut: AtomicUsize,
}

impl Faults {
    /// Creates a layer without faults. `seed` determines the faults that are enabled later.
    ///
    /// It also determines the jitter of back-offs on this thread, which decides the order of retries.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        crate::platform::seed_thread(seed);
        Self {
            seed,
            delay: None,
            refuse_permille: 0,
            lose_permille: 0,
            cut_permille: 0,
            cut_after: 0..=0,
            counters: Arc::default(),
        }
    }

    /// Delays each call by a random duration within this range.
    #[must_use]
    pub fn delay(mut self, range: RangeInclusive<Duration>) -> Self {
        self.delay = Some(range);
        self
    }

    /// Refuses the given share of calls, in thousandths, before a handler receives them.
    #[must_use]
    pub fn refuse(mut self, permille: u32) -> Self {
        self.refuse_permille = permille;
        self
    }

    /// Discards the responses to the given share of calls, in thousandths. A response stream is dropped before its first message.
    #[must_use]
    pub fn lose(mut self, permille: u32) -> Self {
        self.lose_permille = permille;
        self
    }

    /// Cuts the streams of the given share of calls, in thousandths, in both directions. Each stream is cut after a random number of
    /// messages within this range. A stream that ends earlier is not affected.
    #[must_use]
    pub fn cut(mut self, permille: u32, after: RangeInclusive<u64>) -> Self {
        self.cut_permille = permille;
        self.cut_after = after;
        self
    }

    /// Ends the injection of faults, also for all clones. Streams that were already selected are still cut.
    pub fn heal(&self) {
        self.counters.healed.store(true, Ordering::Relaxed);
    }

    /// Returns the number of calls and of injected faults, including those of all clones.
    #[must_use]
    pub fn injected(&self) -> Injected {
        let counters = &self.counters;
        Injected {
            calls: counters.calls.load(Ordering::Relaxed),
            refused: counters.refused.load(Ordering::Relaxed),
            lost: counters.lost.load(Ordering::Relaxed),
            cut: counters.cut.load(Ordering::Relaxed),
        }
    }

    /// Determines the faults of the next call.
    fn next(&self) -> CallFaults {
        let call = self.counters.calls.fetch_add(1, Ordering::Relaxed);
        let name = format!("call {call} of seed {}", self.seed);
        if self.counters.healed.load(Ordering::Relaxed) {
            return CallFaults {
                name,
                ..CallFaults::default()
            };
        }
        // All numbers are generated for each call, so that one setting does not influence the faults of another.
        let mut random = generator(self.seed, call);
        let [delay, refused, lost, cut, after] = std::array::from_fn(|_| random.u64(..));
        CallFaults {
            delay: self.delay.as_ref().map(|range| {
                let width = range.end().saturating_sub(*range.start());
                *range.start() + width.mul_f64(delay as f64 / u64::MAX as f64)
            }),
            refused: refused % 1000 < u64::from(self.refuse_permille),
            lost: lost % 1000 < u64::from(self.lose_permille),
            cut_after: (cut % 1000 < u64::from(self.cut_permille)).then(|| {
                let (start, end) = (*self.cut_after.start(), *self.cut_after.end());
                start + after % end.saturating_sub(start).saturating_add(1)
            }),
            name,
        }
    }

    fn count(counter: &AtomicUsize) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl Layer for Faults {
    type Dispatch<D: Dispatch> = Faulty<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Faulty<D> {
        Faulty {
            faults: self.clone(),
            inner,
        }
    }
}

/// A dispatch whose calls are affected by [`Faults`].
#[derive(Clone)]
pub struct Faulty<D> {
    faults: Faults,
    inner: D,
}

impl<D: Dispatch> Dispatch for Faulty<D> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let counters = &self.faults.counters;
        let faults = self.faults.next();
        if let Some(delay) = faults.delay {
            sleep(delay).await;
        }
        if faults.refused {
            Faults::count(&counters.refused);
            return Err(faults.status("was refused").with_not_accepted());
        }
        let is_cut = Arc::new(AtomicBool::new(false));
        let cut = |body: Body, status: Status| match faults.cut_after {
            Some(left) if body.is_stream() => cut_stream(
                body,
                left,
                status,
                Arc::clone(&is_cut),
                Arc::clone(counters),
            ),
            _ => body,
        };
        request.body = cut(request.body, Status::cancelled("the caller is gone"));
        let response = self.inner.dispatch(request).await;
        if is_cut.load(Ordering::Relaxed) {
            return Err(faults.status("was cut"));
        }
        if faults.lost {
            Faults::count(&counters.lost);
            return Err(faults.status("has lost its answer"));
        }
        let mut response = response?;
        response.body = cut(response.body, faults.status("was cut"));
        Ok(response)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

impl<D> fmt::Debug for Faulty<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Faulty")
            .field("faults", &self.faults)
            .finish_non_exhaustive()
    }
}

/// Faults of one call.
#[derive(Default)]
struct CallFaults {
    delay: Option<Duration>,
    refused: bool,
    lost: bool,
    cut_after: Option<u64>,
    /// Number of the call and the seed, for error messages.
    name: String,
}

impl CallFaults {
    fn status(&self, what: &str) -> Status {
        Status::unavailable(format!("injected fault: {} {what}", self.name))
    }
}

/// Returns a stream that fails after `left` messages, or as soon as the other direction of its call was cut.
fn cut_stream(
    mut body: Body,
    mut left: u64,
    status: Status,
    is_cut: Arc<AtomicBool>,
    counters: Arc<Counters>,
) -> Body {
    Body::from_fn(move |cx, _| {
        if left > 0 && !is_cut.load(Ordering::Relaxed) {
            let polled = body.poll_part(cx, Amount::One);
            // The other direction may have been cut while the body was polled.
            if !is_cut.load(Ordering::Relaxed) {
                left -= u64::from(matches!(polled, Poll::Ready(Ok(Part::Messages(_)))));
                return polled;
            }
        }
        is_cut.store(true, Ordering::Relaxed);
        Faults::count(&counters.cut);
        Poll::Ready(Err(status.clone()))
    })
}

/// Returns the random numbers of one call, which depend only on `seed` and `call`.
fn generator(seed: u64, call: u64) -> Rng {
    // The first output is used as a seed again, so that the sequences of consecutive calls are unrelated.
    let mut calls = Rng::with_seed(seed ^ call.wrapping_mul(0xD1B5_4A32_D192_ED03));
    Rng::with_seed(calls.u64(..))
}
