//! Stands in for `simulated/` without the feature `testing`. Its types have no values, so the compiler removes the branches that use them.

use std::{
    any::Any,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// The program on a simulated host.
#[derive(Debug)]
pub(crate) enum Process {}

impl Process {
    pub(crate) const fn current() -> Option<Arc<Self>> {
        None
    }

    /// Stands in for a value that only a simulation can compute.
    pub(crate) const fn absent<T>(&self) -> T {
        match *self {}
    }

    pub(crate) const fn ip(&self) -> IpAddr {
        match *self {}
    }

    pub(crate) const fn resolve(&self, _host: &str, _port: u16) -> io::Result<SocketAddr> {
        match *self {}
    }
}

/// One end of a simulated connection.
pub(crate) enum Socket {}

impl Socket {
    pub(crate) const fn of(_: &dyn Any) -> Option<Self> {
        None
    }

    pub(crate) const fn set_timeout(&self, _: Duration) {
        match *self {}
    }

    pub(crate) const fn silence(&self) -> Duration {
        match *self {}
    }
}
