//! [`ServerLimits`]: the limits of one transport of a server, and [`SharedLimits`]: those of all its transports.

use std::{sync::Arc, time::Duration};

use super::{group::ClientGroup, memory::InboundMemory};
use crate::call::{Standing, Total};

/// The limits of one transport of a server. Its public settings are converted to this type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerLimits {
    /// Name of the transport in sessions and in inspection.
    pub(crate) transport: &'static str,
    pub(crate) connections: Setting,
    pub(crate) connections_per_identity: Setting,
    /// `None` if all clients have an identity.
    pub(crate) connections_per_address: Option<Setting>,
    /// Name of the gauge of `MAX_UNKNOWN_CONNECTIONS`.
    pub(crate) unknown_connections: &'static str,
    /// Time for which a connection waits at a limit while no connection of its group is admitted.
    pub(crate) connection_wait: Duration,
    pub(crate) calls: Setting,
    /// `None` if the limit of one identity follows from `calls`.
    pub(crate) calls_per_identity: Option<Setting>,
    /// The transport announces and enforces this limit.
    pub(crate) calls_per_connection: Setting,
    pub(crate) unread_bytes: Setting,
    pub(crate) min_reserves: MinReserves,
}

/// The limits that do not depend on a transport. The router holds them, `serve` and configuration files set them, and the admission of
/// each transport gets all of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedLimits {
    pub(crate) memory: Arc<InboundMemory>,
}

impl SharedLimits {
    /// Sets the total memory for requests. Earlier clones keep their own total.
    pub(crate) fn set_inbound_bytes(&mut self, max: usize) {
        self.memory = Arc::default();
        self.memory.total.set(max, Total::SETTING);
    }
}

/// A limit, with the name under which refusals and gauges show it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) max: usize,
}

/// Minimum sizes of the reserves for operators, for nodes and for critical calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MinReserves {
    pub(crate) connections: usize,
    pub(crate) calls: usize,
}

impl ServerLimits {
    /// Limits for a program that serves a `Link` of its own.
    pub(crate) const NONE: Self = {
        let none = Setting::new("", usize::MAX);
        Self {
            transport: "",
            connections: none,
            connections_per_identity: none,
            connections_per_address: None,
            unknown_connections: "",
            connection_wait: Duration::ZERO,
            calls: none,
            calls_per_identity: Some(none),
            calls_per_connection: none,
            unread_bytes: none,
            min_reserves: MinReserves {
                connections: 0,
                calls: 0,
            },
        }
    };

    pub(super) const fn connections_of(&self, group: &ClientGroup) -> Setting {
        match (group, self.connections_per_address) {
            (ClientGroup::Identity(_), _) => self.connections_per_identity,
            (ClientGroup::Address(_), Some(per_address)) => per_address,
            // Reserves come on top of the limit, so only the quota of all connections can refuse.
            (ClientGroup::OtherProtocol(_), _) => Setting::new(self.connections.name, usize::MAX),
            _ => self.connections,
        }
    }

    /// Returns the limit on the calls of one client over all its connections.
    pub(super) const fn calls_of(
        &self,
        group: &ClientGroup,
        standing: Option<Standing>,
    ) -> Setting {
        const HALF: &str = "half of GrpcConfig::max_calls (see MAX_CALLS_OF_ONE_CERTIFICATE)";
        match (self.calls_per_identity, group, standing) {
            (Some(per_identity), ..) => per_identity,
            (None, ClientGroup::Identity(_), None)
                if self.calls.max > MAX_CALLS_OF_ONE_CERTIFICATE =>
            {
                Setting::new(HALF, self.calls.max / 2)
            }
            _ => Setting::new(self.calls.name, usize::MAX),
        }
    }
}

impl Setting {
    pub(crate) const fn new(name: &'static str, max: usize) -> Self {
        Self { name, max }
    }
}

/// Highest limit on all calls that a single client certificate may use up. With a higher limit, a certificate may hold half of the calls.
/// On servers that distinguish their callers, the shares of the callers apply instead.
const MAX_CALLS_OF_ONE_CERTIFICATE: usize = 16_384;
