//! [`Loan`]: the budget of a message while serde reads a value. Serde cannot pass a budget to nested values, so it is lent to the thread.

use std::{
    cell::{Cell, RefCell},
    mem::{self, ManuallyDrop},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use crate::{
    encoding::{Budget, DecodeError, budget::limit_multiple},
    platform::Instant,
};

thread_local! {
    /// `lend` always takes the loan back. With a destructor, each charge would first check the state of the thread.
    static LOAN: RefCell<Option<ManuallyDrop<Loan>>> = const { RefCell::new(None) };
    /// Memory of the buffers of serde that exist now. It is outside of the loan, because each value reads it twice.
    static BUFFERED: Cell<usize> = const { Cell::new(0) };
}

pub(super) struct Loan {
    pub(super) budget: Budget,
    /// The limit that was exceeded. Deserializers keep only the text of an error.
    exceeded: Option<DecodeError>,
    /// Number of values that serde may still put into buffers. It is negative after a value was refused.
    pub(super) room: isize,
    /// Number of open values of each [`Level`].
    levels: [u32; 2],
    buffer_depth: u32,
    /// The most memory that copies can take within a finished part of the open buffer.
    copies_bytes: usize,
    /// The end of the last failed attempt, unless input was buffered since.
    failed_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Level {
    /// A list, a map, a struct or an enum.
    Container,
    /// A `Some` or a newtype, which JSON does not show.
    Wrapper,
}

/// The state of the enclosing buffer, while a list or a map within it is read.
pub(super) struct Outer {
    buffered_bytes: usize,
    copies_bytes: usize,
}

/// Runs `decode`, in which `metered` charges `budget`. Inside of another call of this function, the outer budget stays in effect.
pub(crate) fn lend<T>(
    budget: &mut Budget,
    decode: impl FnOnce() -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    if LOAN.with_borrow(Option::is_some) {
        return decode();
    }
    BUFFERED.set(0);
    LOAN.set(Some(ManuallyDrop::new(Loan {
        budget: mem::replace(budget, Budget::for_message(0)),
        exceeded: None,
        room: isize::MAX,
        levels: [0; 2],
        buffer_depth: 0,
        copies_bytes: 0,
        failed_at: None,
    })));
    let decoded = catch_unwind(AssertUnwindSafe(decode));
    let exceeded = LOAN.take().map(ManuallyDrop::into_inner).and_then(|loan| {
        *budget = loan.budget;
        loan.exceeded
    });
    match (decoded, exceeded) {
        (Ok(decoded), None) => decoded,
        (Ok(_), Some(error)) => Err(error),
        (Err(payload), Some(error)) if payload.is::<GaveUp>() => Err(error),
        (Err(payload), _) => resume_unwind(payload),
    }
}

/// Charges memory to the lent budget, or to a budget of its own if another deserializer reads the value of `len` bytes.
pub(crate) fn charge_lent(bytes: usize, len: usize) -> Result<(), DecodeError> {
    lend(&mut Budget::for_message(len), || charge_bytes(bytes))
}

/// Charges memory that a reader needs for itself.
pub(crate) fn charge_bytes(bytes: usize) -> Result<(), DecodeError> {
    charge(|loan| loan.budget.charge(bytes)).map_err(DecodeError::malformed)
}

/// Records that a limit was exceeded, so that [`lend`] fails with this error.
pub(crate) fn exceed(error: DecodeError) -> DecodeError {
    let text = DecodeError::malformed(error.to_string());
    let _ = charge(|_| Err(error));
    text
}

/// The state of the lent budget before a value is read.
#[derive(Clone, Copy, Default)]
pub(crate) struct Checkpoint {
    used_bytes: usize,
    room: isize,
}

impl Checkpoint {
    #[inline]
    pub(crate) fn now() -> Self {
        let now = with(|loan| Self {
            used_bytes: loan.budget.used(),
            room: loan.room,
        });
        now.unwrap_or_default()
    }

    /// Returns what was charged since, for a value that was dropped. Fails if a limit was exceeded.
    pub(crate) fn restore(self) -> Result<(), DecodeError> {
        let restored = charge(|loan| {
            if loan.is_exceeded() || loan.room < 0 {
                return Err(DecodeError::malformed("the value exceeds a limit"));
            }
            loan.budget
                .release(loan.budget.used().saturating_sub(self.used_bytes));
            loan.room = self.room;
            Ok(())
        });
        restored.map_err(DecodeError::malformed)
    }
}

/// Calls `work` with the loan, if there is one.
#[inline]
pub(super) fn with<R>(work: impl FnOnce(&mut Loan) -> R) -> Option<R> {
    // Unlike `with_borrow_mut`, this is inlined.
    LOAN.with(|loan| loan.borrow_mut().as_deref_mut().map(work))
}

/// Makes a charge. If it fails, [`lend`] returns its error, whatever the type makes of the error that this function returns.
#[inline]
pub(super) fn charge(
    charge: impl FnOnce(&mut Loan) -> Result<(), DecodeError>,
) -> Result<(), &'static str> {
    let charged = with(|loan| charge(loan).map_err(|error| loan.refuse(error)));
    charged.unwrap_or(Ok(()))
}

/// Reads a value, after which the buffers that were created for it are free.
#[inline]
pub(super) fn freeing_buffers<R>(read: impl FnOnce() -> R) -> R {
    let before = BUFFERED.get();
    let value = read();
    if BUFFERED.get() > before {
        free_buffers(before);
    }
    value
}

fn free_buffers(kept_bytes: usize) {
    with(|loan| {
        loan.budget
            .release(BUFFERED.replace(kept_bytes) - kept_bytes);
        loan.copies_bytes = 0;
    });
}

/// Charges the time of an attempt that has failed, and unwinds to [`lend`] if no time is left.
///
/// Serde answers any error by trying the next variant, so only unwinding ends the work. It does not call the hook for panics.
pub(super) fn count_failure() {
    if charge(Loan::spend_attempt).is_err() && cfg!(panic = "unwind") {
        resume_unwind(Box::new(GaveUp));
    }
}

struct GaveUp;

impl Loan {
    /// Charges memory of the value, or of a buffer.
    #[inline]
    pub(super) fn store(&mut self, bytes: usize, is_buffer: bool) -> Result<(), DecodeError> {
        self.budget.charge(bytes)?;
        if is_buffer {
            BUFFERED.set(BUFFERED.get() + bytes);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn store_many<T>(
        &mut self,
        count: usize,
        is_buffer: bool,
    ) -> Result<(), DecodeError> {
        if is_buffer {
            return self.store(count.saturating_mul(size_of::<T>()), true);
        }
        self.budget.charge_many::<T>(count)
    }

    #[inline]
    pub(super) fn store_text(&mut self, bytes: usize, is_buffer: bool) -> Result<(), DecodeError> {
        if bytes >= LONG_TEXT_BYTES {
            let parts = u32::try_from(bytes / LONG_TEXT_BYTES).unwrap_or(u32::MAX);
            self.budget.earn(TIME_PER_VALUE * parts);
        }
        self.store(bytes, is_buffer)
    }

    /// Counts a value that serde puts into a buffer.
    pub(super) fn count_buffered(&mut self) -> Result<(), DecodeError> {
        self.budget.earn(TIME_PER_VALUE);
        self.failed_at = None;
        self.room -= 1;
        if self.room < 0 {
            return Err(DecodeError::malformed("the buffer is full"));
        }
        Ok(())
    }

    #[inline]
    pub(super) fn enter<T>(&mut self, level: Level) -> Result<(), DecodeError> {
        let most = match level {
            Level::Container => MAX_SERDE_DEPTH,
            Level::Wrapper => 2 * MAX_SERDE_DEPTH,
        };
        if self.levels[level as usize] == most {
            return Err(too_deep(
                MAX_SERDE_DEPTH,
                "send a list of parts that refer to each other",
            ));
        }
        self.budget.push::<T>()?;
        self.levels[level as usize] += 1;
        Ok(())
    }

    #[inline]
    pub(super) fn leave<T>(&mut self, level: Level) {
        self.levels[level as usize] -= 1;
        self.budget.pop::<T>();
    }

    /// Begins a list or a map within a buffer.
    pub(super) fn open_buffer(&mut self) -> Result<Outer, DecodeError> {
        if cfg!(not(panic = "unwind")) && !self.budget.is_stored() {
            let most = MAX_ABORT_DEPTH.saturating_mul(limit_multiple());
            if self.buffer_depth >= most {
                return Err(too_deep(most, ABORT_ADVICE));
            }
        }
        self.buffer_depth += 1;
        Ok(Outer {
            buffered_bytes: BUFFERED.get(),
            copies_bytes: mem::take(&mut self.copies_bytes),
        })
    }

    /// Ends a list or a map within a buffer.
    ///
    /// An untagged enum or a flattened struct within a buffer copies its part, so each level on a path can hold a copy of all below it.
    /// The input does not show which levels do, and most do not. A fraction of the worst case must therefore fit.
    pub(super) fn close_buffer(&mut self, outer: Outer) -> Result<(), DecodeError> {
        let own_bytes = BUFFERED.get().saturating_sub(outer.buffered_bytes);
        let copies_bytes = own_bytes.saturating_add(self.copies_bytes);
        self.copies_bytes = copies_bytes.max(outer.copies_bytes);
        self.buffer_depth -= 1;
        if self.budget.is_stored() {
            return Ok(());
        }
        self.budget
            .reserve((copies_bytes / FREE_COPIES).saturating_sub(own_bytes))
    }

    pub(super) const fn is_exceeded(&self) -> bool {
        self.exceeded.is_some()
    }

    /// Most attempts are short and count as a fixed time, so that the speed of the machine does not matter. An attempt that has read a
    /// large part again counts as its duration, up to a bound, because the thread may also have been suspended.
    fn spend_attempt(&mut self) -> Result<(), DecodeError> {
        if self.budget.is_stored() {
            return self.budget.spend(SHORT_ATTEMPT);
        }
        let now = Instant::now();
        let took = self.failed_at.replace(now).map(|before| now - before);
        let long = took.filter(|took| *took > LONG_ATTEMPT);
        self.budget
            .spend(long.map_or(SHORT_ATTEMPT, |took| took.min(LONGEST_ATTEMPT)))
    }

    #[cold]
    fn refuse(&mut self, error: DecodeError) -> &'static str {
        // A full buffer is no limit of the message. `measured` reads the value again.
        if error.is_exceeded() {
            self.exceeded.get_or_insert(error);
        }
        "the value is too large to be read at once"
    }
}

#[cold]
fn too_deep(levels: u32, advice: &str) -> DecodeError {
    DecodeError::exceeded(format!(
        "a value of serde is nested more than {levels} levels deep, the limit for one message: {advice}"
    ))
}

/// Maximum number of nested lists, maps, structs and enums in a serde value. The same limit as in serde_json.
const MAX_SERDE_DEPTH: u32 = 128;

/// Maximum depth of a buffer in a program that cannot unwind, and so cannot interrupt serde.
const MAX_ABORT_DEPTH: u32 = 16;

const ABORT_ADVICE: &str =
    "build the receiver with `panic = \"unwind\"`, or raise its `max_decoded_bytes` (`SizeLimits`)";

/// Number of times that a buffer may exist in the worst case without a further charge.
const FREE_COPIES: usize = 3;

/// Time for failed attempts that each buffered value earns.
const TIME_PER_VALUE: Duration = Duration::from_micros(16);

/// Length of text that earns as much time as a value.
const LONG_TEXT_BYTES: usize = 4096;

const SHORT_ATTEMPT: Duration = Duration::from_micros(1);
const LONG_ATTEMPT: Duration = Duration::from_micros(50);
const LONGEST_ATTEMPT: Duration = Duration::from_millis(2);
