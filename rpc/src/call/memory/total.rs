//! [`Total`]: the memory for the requests and responses of a server, and the [`Allowance`] through which each connection uses it.

use std::sync::{
    Arc, Mutex, OnceLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::{
    assembly::Assembly,
    outflow::{Outflow, Share},
};
use crate::{
    call::identity::Standing,
    message::{MAX_MESSAGE_BYTES, Status},
    platform::lock,
};

/// The limit of a server and its use.
#[derive(Debug)]
pub(crate) struct Total {
    limit_bytes: AtomicUsize,
    /// The setting that has chosen the limit. `None` for the default.
    setting: Mutex<Option<&'static str>>,
    /// The use by requests.
    usage: Usage,
    pub(super) outflow: Outflow,
}

/// Bytes in use, by a server or by one caller.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    ordinary: AtomicUsize,
    critical: AtomicUsize,
    /// The part of a caller's bytes that waits in transports.
    unread: AtomicUsize,
}

impl Total {
    /// The default limit: one hundred messages of the default maximum size.
    pub(crate) const DEFAULT_BYTES: usize = 100 * MAX_MESSAGE_BYTES;

    /// Name of the setting in refusals and gauges.
    pub(crate) const SETTING: &str = "Router::max_inbound_bytes";

    /// Sets the limit. The setting of the router applies, or else the highest of its transports, so that their order does not matter.
    pub(crate) fn set(&self, limit_bytes: usize, name: &'static str) {
        let mut setting = lock(&self.setting);
        if setting.is_none_or(|before| before != Self::SETTING && limit_bytes > self.limit_bytes())
        {
            *setting = Some(name);
            self.limit_bytes.store(limit_bytes, Relaxed);
        }
    }

    /// Raises the default so that it admits messages of this size.
    #[cfg(any(feature = "iroh", feature = "grpc", test))]
    pub(crate) fn fit(&self, message_bytes: usize) {
        let needed = message_bytes.saturating_mul(MIN_MESSAGES);
        if needed > self.limit_bytes()
            && let None = *lock(&self.setting)
        {
            self.limit_bytes.fetch_max(needed, Relaxed);
        }
    }

    /// Returns the use and the limit.
    pub(crate) fn gauge(&self) -> (usize, usize) {
        let used = self.usage.ordinary.load(Relaxed) + self.usage.critical.load(Relaxed);
        (used + self.outflow.bytes(), self.limit_bytes())
    }

    /// Returns the bytes of the responses that wait to be sent.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.outflow.bytes()
    }

    /// Returns the part of the limit that responses can take from requests.
    fn response_bytes(&self) -> usize {
        self.limit_bytes() / 3 * 2
    }

    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes.load(Relaxed)
    }

    fn reserve_bytes(&self) -> usize {
        Standing::reserve(self.limit_bytes(), MIN_RESERVE_BYTES)
    }
}

impl Default for Total {
    fn default() -> Self {
        Self {
            limit_bytes: AtomicUsize::new(Self::DEFAULT_BYTES),
            setting: Mutex::new(None),
            usage: Usage::default(),
            outflow: Outflow::default(),
        }
    }
}

/// The part of a [`Total`] that one connection uses.
///
/// The connection counts its bytes itself, and passes them on in whole steps. Small calls therefore rarely touch a counter that other
/// connections share, and a few of them fit on each connection even if the total is used up.
#[derive(Debug)]
pub(crate) struct Allowance {
    total: Arc<Total>,
    /// Shared by all connections of the caller.
    caller: Arc<Usage>,
    standing: Option<Standing>,
    /// Rounds `used_bytes` down to a whole step.
    step_mask: usize,
    used_bytes: AtomicUsize,
    /// The limit of the transport for the queued responses of the server.
    max_unread_bytes: usize,
    pub(super) shares: [Share; 2],
    assembly: OnceLock<Arc<Assembly>>,
}

/// Decides how the memory that a caller uses already counts against a further charge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// Size of the whole charge.
    pub(super) bytes: usize,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// An encoded message, which the limit on messages bounds.
    Message,
    Value,
    /// Data in the transport. It may be the rest of a message that is charged already.
    Unread,
}

impl Allowance {
    /// Creates the allowance of a connection, or of a single request of another HTTP server. The number of such requests has no limit, so
    /// each of their bytes counts.
    pub(crate) fn new(
        total: Arc<Total>,
        caller: Arc<Usage>,
        standing: Option<Standing>,
        is_connection: bool,
    ) -> Self {
        Self {
            total,
            caller,
            standing,
            step_mask: if is_connection { !(STEP_BYTES - 1) } else { !0 },
            used_bytes: AtomicUsize::new(0),
            max_unread_bytes: usize::MAX,
            shares: Default::default(),
            assembly: OnceLock::new(),
        }
    }

    /// Lowers the limit for the queued responses of the server, as this connection sees it.
    pub(crate) fn max_unread_bytes(self, max_unread_bytes: usize) -> Self {
        Self {
            max_unread_bytes,
            ..self
        }
    }

    pub(crate) fn total(&self) -> &Total {
        &self.total
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    pub(super) fn assembly(&self) -> &Arc<Assembly> {
        self.assembly
            .get_or_init(|| Assembly::new(self.total.limit_bytes()))
    }

    /// Returns up to which size the queued responses of the server leave room for this caller.
    pub(super) fn max_queued_bytes(&self) -> usize {
        let limit = self.max_unread_bytes.min(self.total.response_bytes());
        Standing::ceiling(
            self.standing,
            limit,
            Standing::reserve(limit, MIN_RESERVE_BYTES),
        )
    }

    /// Returns the part of the total that neither requests nor responses use.
    pub(super) fn free_bytes(&self) -> usize {
        self.ceiling().saturating_sub(self.total.gauge().0)
    }

    fn ceiling(&self) -> usize {
        Standing::ceiling(
            self.standing,
            self.total.limit_bytes(),
            self.total.reserve_bytes(),
        )
    }

    /// Takes `bytes`, and returns whether there was room.
    ///
    /// A step is taken from the total before `used_bytes` enters it, and is returned after `used_bytes` has left it. The total thus always
    /// covers the whole steps of `used_bytes`, whatever the other calls of the connection do meanwhile.
    #[inline]
    pub(super) fn take(&self, bytes: usize, demand: Demand) -> bool {
        let mut before = self.used_bytes.load(Relaxed);
        loop {
            let after = before.saturating_add(bytes);
            let steps = (after & self.step_mask) - (before & self.step_mask);
            if steps > 0 && !self.take_steps(steps, demand) {
                return false;
            }
            match self
                .used_bytes
                .compare_exchange(before, after, Relaxed, Relaxed)
            {
                Ok(_) => return true,
                Err(now) => before = now,
            }
            self.give_back_steps(steps);
        }
    }

    #[inline]
    pub(super) fn give_back(&self, bytes: usize) {
        let before = self.used_bytes.fetch_sub(bytes, Relaxed);
        self.give_back_steps((before & self.step_mask) - ((before - bytes) & self.step_mask));
    }

    /// Records a change of a charge for unread data.
    pub(super) fn count_unread(&self, before_bytes: usize, bytes: usize) {
        self.caller
            .unread
            .fetch_add(bytes.wrapping_sub(before_bytes), Relaxed);
    }

    /// Takes `bytes` from the reserve of critical calls, and returns whether there was room.
    pub(super) fn take_critical(&self, bytes: usize, demand: Demand) -> bool {
        let counters = (&self.total.usage.critical, &self.caller.critical);
        take_share(counters, self.total.reserve_bytes(), bytes, demand, 0)
    }

    pub(super) fn give_back_critical(&self, bytes: usize) {
        self.caller.critical.fetch_sub(bytes, Relaxed);
        self.total.usage.critical.fetch_sub(bytes, Relaxed);
    }

    #[cold]
    pub(super) fn refusal(&self) -> Status {
        let setting = lock(&self.total.setting).unwrap_or(Total::SETTING);
        Status::resource_exhausted(format!(
            "the server has no memory left for this caller: all requests share {} bytes, and each caller may use as much as remains \
             free; send fewer or smaller requests at once, or raise `{setting}` (`--max-buffer-bytes` of a tunnel)",
            self.total.limit_bytes()
        ))
    }

    #[inline(never)]
    fn take_steps(&self, bytes: usize, demand: Demand) -> bool {
        let total = &self.total;
        // Responses that exceed their part must not get all requests refused.
        let responses = total.outflow.bytes().min(total.response_bytes());
        let limit = self.ceiling().saturating_sub(responses);
        let counters = (&total.usage.ordinary, &self.caller.ordinary);
        take_share(
            counters,
            limit,
            bytes,
            demand,
            self.caller.unread.load(Relaxed),
        )
    }

    #[inline]
    fn give_back_steps(&self, bytes: usize) {
        if bytes > 0 {
            self.caller.ordinary.fetch_sub(bytes, Relaxed);
            self.total.usage.ordinary.fetch_sub(bytes, Relaxed);
        }
    }
}

/// Adds `bytes` to both counters, if as much remains free as the caller uses.
///
/// The message itself does not count as used, so that a small limit still admits one. For a small charge and for unread data, half as
/// much must remain free. The small calls of a caller, which may be a proxy, thus go on while its large ones are refused.
///
/// Unread data does not count against a message or its value either. In a burst, it is the content of the messages, and would get all of them refused.
fn take_share(
    (all, own): (&AtomicUsize, &AtomicUsize),
    limit: usize,
    bytes: usize,
    demand: Demand,
    unread_bytes: usize,
) -> bool {
    let used = own.fetch_add(bytes, Relaxed).saturating_add(bytes);
    let must_remain = match demand.kind {
        _ if demand.bytes <= STEP_BYTES => used / 2,
        Kind::Unread => used / 2,
        Kind::Message => used
            .saturating_sub(demand.bytes)
            .saturating_sub(unread_bytes),
        Kind::Value => match used.saturating_sub(unread_bytes) {
            // The caller has only this value and its message. The charge for unread data lags, and may still contain them.
            read if read / 3 < demand.bytes => read.saturating_sub(unread_bytes),
            read => read,
        },
    };
    // A charge that fails never appears in `all`, where it would make the charges of other callers fail.
    let grow = |before: usize| {
        let after = before.checked_add(bytes)?;
        (after.checked_add(must_remain)? <= limit).then_some(after)
    };
    let fits = all.try_update(Relaxed, Relaxed, grow).is_ok();
    if !fits {
        own.fetch_sub(bytes, Relaxed);
    }
    fits
}

/// Step in which a connection takes memory from the total. An idle connection needs more than this.
const STEP_BYTES: usize = 16 * 1024;

/// Number of the largest messages that the default admits. As JSON, a message is twice as long, and is converted into a copy.
#[cfg(any(feature = "iroh", feature = "grpc", test))]
const MIN_MESSAGES: usize = 4;

/// Minimum size of each reserve. One caller leaves room in it for a message of another.
const MIN_RESERVE_BYTES: usize = 2 * MAX_MESSAGE_BYTES + (1 << 20);
