//! [`Target`]: the server to which a client connects.

use std::{borrow::Cow, sync::Arc};

#[cfg(feature = "grpc")]
use crate::transport::grpc::GrpcPeer;
#[cfg(feature = "iroh")]
use crate::transport::iroh::{EndpointAddr, EndpointId, IrohPeer};

/// Names a server for [`connect`](crate::connect): the text of a ticket, a key or a URL, or one of the types of iroh for them.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not name a server",
    note = "pass the text of a ticket, a key or a URL, such as `format!(\"http://{{address}}\")` or `url.as_str()`"
)]
pub trait Target {
    /// Returns the text that has everything needed to reach the server. For a ticket, that includes its secret.
    fn to_target(&self) -> String;
}

/// Implements the trait for types whose `Display` omits nothing.
macro_rules! displayed {
    ($($type:ty),*) => {$(
        impl Target for $type {
            fn to_target(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

displayed!(str, String, Box<str>, Arc<str>, Cow<'_, str>);
#[cfg(feature = "grpc")]
displayed!(GrpcPeer);
#[cfg(feature = "iroh")]
displayed!(EndpointId, iroh_tickets::endpoint::EndpointTicket);
#[cfg(feature = "mdns")]
displayed!(crate::setup::discovery::Announcement);

impl<T: Target + ?Sized> Target for &T {
    fn to_target(&self) -> String {
        T::to_target(self)
    }
}

impl<T: Target + ?Sized> Target for &mut T {
    fn to_target(&self) -> String {
        T::to_target(self)
    }
}

#[cfg(feature = "iroh")]
impl Target for IrohPeer {
    fn to_target(&self) -> String {
        if self.has_secret() || !self.address().is_empty() {
            self.ticket()
        } else {
            self.id().to_string()
        }
    }
}

#[cfg(feature = "iroh")]
impl Target for EndpointAddr {
    fn to_target(&self) -> String {
        IrohPeer::from(self.clone()).to_target()
    }
}

/// Splits a list of targets at commas and line ends.
pub(super) fn split(target: &str) -> Vec<String> {
    let target = trimmed(target);
    // The path of a socket may contain a comma.
    let starts = [
        "unix:",
        "unix-abstract:",
        "local:",
        "http:",
        "https:",
        "dns:",
        "endpoint",
    ];
    let is_target = |part: &str| starts.iter().any(|it| part.trim().starts_with(it));
    let is_list = !matches!(
        target.split_once(':'),
        Some(("unix" | "unix-abstract" | "local", _))
    ) || target.split(',').skip(1).any(is_target);
    // A password may contain one too, and its parts must not be taken for targets.
    let is_list = is_list
        && (!target.contains('@')
            || target
                .split(',')
                .all(|it| !it.contains('@') || is_target(it)));
    let targets = target.split(|c| matches!(c, '\n' | '\r') || c == ',' && is_list);
    targets.map(trimmed).collect()
}

/// Removes the white space and the byte order mark that surround a target from a file.
pub(super) fn trimmed(target: &str) -> String {
    let is_padding = |c: char| c.is_whitespace() || c == '\u{feff}';
    target.trim_matches(is_padding).to_owned()
}
