//! [`Transport`] and [`Mode`]: the transports between processes, and the selection that a runner serves.

use std::fmt;

/// Transport that carries calls between processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Transport {
    /// QUIC between peers, which are dialled by their public key.
    Iroh,
    /// HTTP/2, as specified by the gRPC documentation.
    Grpc,
}

impl Transport {
    /// Both transports.
    pub const ALL: [Self; 2] = [Self::Iroh, Self::Grpc];

    /// Returns the other transport.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Iroh => Self::Grpc,
            Self::Grpc => Self::Iroh,
        }
    }

    /// Returns the name in configurations, metadata and metrics: `iroh` or `grpc`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Iroh => "iroh",
            Self::Grpc => "grpc",
        }
    }

    /// Returns the transport with this name.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|transport| transport.name() == name)
    }

    /// Returns the index of this transport in arrays with one element per transport.
    pub(super) const fn index(self) -> usize {
        self as usize
    }
}

impl fmt::Display for Transport {
    /// Writes the name for people: `iroh` or `gRPC`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Iroh => "iroh",
            Self::Grpc => "gRPC",
        })
    }
}

/// Transports on which a [`ServiceRunner`](crate::runner::ServiceRunner) serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Only gRPC.
    Grpc,
    /// Only iroh.
    Iroh,
    /// Both transports. The [`MigrationStrategy`](super::MigrationStrategy) selects the transports of each service.
    Dual,
}

impl Mode {
    /// Returns whether this mode includes `transport`.
    #[must_use]
    pub const fn serves(self, transport: Transport) -> bool {
        matches!(
            (self, transport),
            (Self::Dual, _) | (Self::Grpc, Transport::Grpc) | (Self::Iroh, Transport::Iroh)
        )
    }

    /// Returns the name in configurations: `grpc`, `iroh` or `dual`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Iroh => "iroh",
            Self::Dual => "dual",
        }
    }
}
