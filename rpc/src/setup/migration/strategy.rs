//! [`MigrationStrategy`]: assigns transports to services. [`Migration`]: the current strategy, shared between servers and clients.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::mode::Transport;

/// Transport that a client prefers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Prefer {
    /// iroh, and gRPC while iroh is away.
    #[default]
    Iroh,
    /// gRPC, and iroh while gRPC is away.
    Grpc,
    /// The transport that answers faster, as measured by the client.
    Adaptive,
}

/// Transports that carry a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Carry {
    /// Only iroh.
    Iroh,
    /// Only gRPC.
    Grpc,
    /// Both transports. Clients use the given preference.
    Both(Prefer),
}

impl Carry {
    /// Returns whether `transport` carries the service.
    #[must_use]
    pub const fn on(self, transport: Transport) -> bool {
        matches!(
            (self, transport),
            (Self::Both(_), _) | (Self::Iroh, Transport::Iroh) | (Self::Grpc, Transport::Grpc)
        )
    }

    /// Returns the name in configurations: `iroh`, `grpc` or `both`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Iroh => Transport::Iroh.name(),
            Self::Grpc => Transport::Grpc.name(),
            Self::Both(_) => "both",
        }
    }

    /// Returns the preference of clients.
    #[must_use]
    pub const fn prefer(self) -> Prefer {
        match self {
            Self::Iroh => Prefer::Iroh,
            Self::Grpc => Prefer::Grpc,
            Self::Both(prefer) => prefer,
        }
    }

    const ALL: [Self; 5] = [
        Self::Iroh,
        Self::Grpc,
        Self::Both(Prefer::Iroh),
        Self::Both(Prefer::Grpc),
        Self::Both(Prefer::Adaptive),
    ];

    fn number(self) -> u8 {
        let position = Self::ALL.iter().position(|it| *it == self);
        position.expect("`ALL` has every value") as u8
    }
}

impl Default for Carry {
    /// Both transports, with a preference for iroh.
    fn default() -> Self {
        Self::Both(Prefer::default())
    }
}

/// Assignment of transports to services, and the preference of clients.
///
/// A server enforces the strategy: if a transport does not carry a service, new calls to the service on this transport are answered with
/// `UNAVAILABLE`, marked as not accepted, and redirected to the other transport. A client uses the strategy to choose the transport of the
/// first attempt. To move a service, it is therefore sufficient to change the strategy of the server. A client with a different strategy is
/// redirected now and then, and loses no call.
///
/// ```
/// use blixard_rpc::runner::{Carry, MigrationStrategy, Prefer};
///
/// let strategy = MigrationStrategy::new(Carry::Both(Prefer::Iroh))
///     .service("demo.v1.Billing", Carry::Grpc)
///     .service("demo.v1.Search", Carry::Both(Prefer::Adaptive));
/// assert_eq!(strategy.of("demo.v1.Billing"), Carry::Grpc);
/// assert_eq!(strategy.of("demo.v1.Greeter"), Carry::Both(Prefer::Iroh));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationStrategy {
    default: Carry,
    services: BTreeMap<String, Carry>,
}

impl MigrationStrategy {
    /// Creates a strategy that applies `default` to all services.
    #[must_use]
    pub const fn new(default: Carry) -> Self {
        Self {
            default,
            services: BTreeMap::new(),
        }
    }

    /// Sets the transports of one service. `name` is its full name, such as `demo.v1.Greeter`.
    #[must_use]
    pub fn service(mut self, name: impl Into<String>, carry: Carry) -> Self {
        self.services.insert(name.into(), carry);
        self
    }

    /// Returns the transports of the service with this full name.
    ///
    /// The services of gRPC itself, whose names begin with `grpc.`, such as `grpc.health.v1.Health`, describe the server. Both transports
    /// carry them unless the strategy names them.
    #[must_use]
    pub fn of(&self, service: &str) -> Carry {
        match self.services.get(service) {
            Some(carry) => *carry,
            None if service.starts_with("grpc.") => Carry::Both(self.default.prefer()),
            None => self.default,
        }
    }

    /// Returns the transports of services that the strategy does not name.
    #[must_use]
    pub const fn default_carry(&self) -> Carry {
        self.default
    }

    /// Returns the services that the strategy names, sorted by name.
    pub fn services(&self) -> impl ExactSizeIterator<Item = (&str, Carry)> + '_ {
        self.services
            .iter()
            .map(|(name, carry)| (name.as_str(), *carry))
    }
}

/// The current [`MigrationStrategy`], shared between its users. Clones share the same strategy.
///
/// A change applies from the next call. Calls in flight continue on their transport.
#[derive(Clone)]
pub struct Migration(Arc<Inner>);

struct Inner {
    /// The number of the default [`Carry`], with the flag [`DIFFER`] if services differ. Most calls read only this field.
    summary: AtomicU8,
    /// The value of `strategy`, which calls read without a lock.
    current: ArcSwap<Revised>,
    strategy: watch::Sender<Arc<MigrationStrategy>>,
}

struct Revised {
    strategy: Arc<MigrationStrategy>,
    /// Number of earlier strategies.
    revision: u64,
}

/// Set if not all services have the same transports.
const DIFFER: u8 = 1 << 7;

impl Migration {
    /// Creates a shared strategy.
    #[must_use]
    pub fn new(strategy: MigrationStrategy) -> Self {
        let strategy = Arc::new(strategy);
        Self(Arc::new(Inner {
            summary: AtomicU8::new(summarize(&strategy)),
            strategy: watch::Sender::new(Arc::clone(&strategy)),
            current: ArcSwap::from_pointee(Revised {
                strategy,
                revision: 0,
            }),
        }))
    }

    /// Replaces the strategy for all clones.
    pub fn set(&self, strategy: MigrationStrategy) {
        // The lock of the sender is held while `summary` is written, so that two concurrent changes cannot leave a summary of one strategy
        // next to the other strategy.
        self.0.strategy.send_modify(|current| {
            let strategy = Arc::new(strategy);
            *current = Arc::clone(&strategy);
            let revision = self.0.current.load().revision + 1;
            let revised = Revised { strategy, revision };
            self.0.current.store(Arc::new(revised));
            self.0.summary.store(summarize(current), Ordering::Release);
        });
    }

    /// Returns the current strategy.
    #[must_use]
    pub fn current(&self) -> Arc<MigrationStrategy> {
        Arc::clone(&self.0.strategy.borrow())
    }

    /// Returns a receiver that is notified of every later change.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<MigrationStrategy>> {
        self.0.strategy.subscribe()
    }

    /// Returns whether any service uses the adaptive preference.
    pub(super) fn compares(&self) -> bool {
        let strategy = self.0.strategy.borrow();
        strategy
            .services
            .values()
            .chain([&strategy.default])
            .any(|carry| carry.prefer() == Prefer::Adaptive)
    }

    /// Returns the current transports of a service. `service` returns its full name, and is called only if services differ.
    pub(super) fn of<'a>(&self, service: impl FnOnce() -> &'a str) -> Carry {
        let summary = self.0.summary.load(Ordering::Acquire);
        if summary & DIFFER != 0 {
            return self.0.current.load().strategy.of(service());
        }
        Carry::ALL[usize::from(summary)]
    }

    /// Returns the revision of the current strategy if `transport` does not carry `service` in it.
    pub(super) fn moved_from(&self, transport: Transport, service: &str) -> Option<u64> {
        if self.0.summary.load(Ordering::Acquire) & DIFFER == 0 {
            // Both transports carry all services.
            return None;
        }
        let current = self.0.current.load();
        (!current.strategy.of(service).on(transport)).then_some(current.revision)
    }
}

fn summarize(strategy: &MigrationStrategy) -> u8 {
    // The services of gRPC itself are always carried by both transports unless they are named. All services are therefore alike only if the
    // default is both transports, too.
    let alike = strategy.services.is_empty() && matches!(strategy.default, Carry::Both(_));
    strategy.default.number() | if alike { 0 } else { DIFFER }
}

impl Default for Migration {
    /// Both transports for all services, with a preference for iroh.
    fn default() -> Self {
        Self::new(MigrationStrategy::default())
    }
}

impl fmt::Debug for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Migration").field(&self.current()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_carry_comes_back_from_its_number() {
        for carry in Carry::ALL {
            let migration = Migration::new(MigrationStrategy::new(carry));
            assert_eq!(migration.of(|| "a.B"), carry);
            assert_eq!(Carry::ALL[usize::from(carry.number())], carry);
        }
    }

    #[test]
    fn a_change_holds_for_every_handle_at_once() {
        let migration = Migration::default();
        let other = migration.clone();
        let mut changes = other.subscribe();
        assert_eq!(other.of(|| "a.B"), Carry::default());
        let strategy = MigrationStrategy::new(Carry::Grpc).service("a.B", Carry::Iroh);
        migration.set(strategy.clone());
        assert_eq!(other.of(|| "a.B"), Carry::Iroh);
        assert_eq!(other.of(|| "a.C"), Carry::Grpc);
        assert!(changes.has_changed().unwrap());
        assert_eq!(**changes.borrow_and_update(), strategy);
        migration.set(MigrationStrategy::default());
        assert_eq!(other.of(|| unreachable!("all are alike")), Carry::default());
    }

    #[test]
    fn the_services_of_grpc_itself_are_carried_by_both_unless_they_are_named() {
        let health = "grpc.health.v1.Health";
        let strategy = MigrationStrategy::new(Carry::Iroh);
        assert_eq!(strategy.of(health), Carry::Both(Prefer::Iroh));
        assert_eq!(
            strategy.service(health, Carry::Grpc).of(health),
            Carry::Grpc
        );
    }

    #[test]
    fn the_adaptive_preference_of_any_service_is_found() {
        let migration = Migration::default();
        assert!(!migration.compares());
        let adaptive = Carry::Both(Prefer::Adaptive);
        for strategy in [
            MigrationStrategy::new(adaptive),
            MigrationStrategy::default().service("a.B", adaptive),
        ] {
            migration.set(strategy);
            assert!(migration.compares());
        }
    }

    #[test]
    fn transports_and_preferences_follow_from_the_carry() {
        for (carry, on, prefer) in [
            (Carry::Iroh, [true, false], Prefer::Iroh),
            (Carry::Grpc, [false, true], Prefer::Grpc),
            (
                Carry::Both(Prefer::Adaptive),
                [true, true],
                Prefer::Adaptive,
            ),
        ] {
            assert_eq!(Transport::ALL.map(|transport| carry.on(transport)), on);
            assert_eq!(carry.prefer(), prefer);
        }
    }
}
