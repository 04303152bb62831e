//! [`Address`]: a parsed target.

use std::fmt;

#[cfg(feature = "grpc")]
use crate::transport::grpc::GrpcPeer;
#[cfg(feature = "iroh")]
use crate::transport::iroh::IrohPeer;
use crate::{
    call::BoxFuture,
    message::{Result, Status},
    platform::text::without_secrets,
};

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Address {
    #[cfg(feature = "iroh")]
    Iroh(IrohPeer),
    #[cfg(feature = "grpc")]
    Grpc(GrpcPeer),
    Group,
}

#[cfg(feature = "iroh")]
impl Address {
    pub(super) const fn iroh(&self) -> Option<&IrohPeer> {
        match self {
            Self::Iroh(peer) => Some(peer),
            _ => None,
        }
    }
}

/// Shows the key or the URL, for messages.
impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(peer) => peer.fmt(f),
            #[cfg(feature = "grpc")]
            Self::Grpc(peer) => peer.fmt(f),
            Self::Group => f.write_str("any member of the group"),
        }
    }
}

/// Connects a channel when it is awaited.
pub(super) type Ready = BoxFuture<'static, Result<()>>;

/// The transport that the text of a target asks for.
pub(super) enum Kind {
    /// A ticket or a key.
    #[cfg(feature = "iroh")]
    Key,
    /// A URL or a local socket.
    #[cfg(feature = "grpc")]
    Url { is_dns: bool },
}

impl Kind {
    /// # Errors
    /// Fails if the target is malformed, or needs a feature that this build lacks.
    pub(super) fn of(target: &str) -> Result<Self> {
        let Some((before_colon, _)) = target.split_once(':') else {
            return cfg_select! {
                feature = "iroh" => Ok(Self::Key),
                _ => Err(needs_feature("a ticket or a key", "iroh")),
            };
        };
        let scheme = match target.split_once("://") {
            Some((scheme, _)) => scheme.to_ascii_lowercase(),
            None if matches!(before_colon, "unix" | "unix-abstract" | "local" | "dns") => {
                before_colon.to_owned()
            }
            None => return Err(malformed(target)),
        };
        if scheme == "https" && !cfg!(feature = "grpc-tls") {
            return Err(needs_feature("an https address", "grpc-tls"));
        }
        cfg_select! {
            feature = "grpc" => Ok(Self::Url { is_dns: scheme == "dns" }),
            _ => Err(match scheme.as_str() {
                "http" | "dns" => needs_feature("an http address", "grpc"),
                "unix" | "unix-abstract" | "local" => needs_feature("a local socket", "grpc"),
                _ => malformed(target),
            }),
        }
    }
}

pub(super) fn malformed(target: &str) -> Status {
    Status::invalid_argument(if target.starts_with("endpoint") {
        "the ticket is incomplete or was changed; copy the whole line that the server prints"
            .to_owned()
    } else {
        let target = without_secrets(target);
        format!("{target:?} is not a ticket, a key, or a URL such as http://localhost:50051")
    })
}

fn needs_feature(what: &str, feature: &str) -> Status {
    Status::invalid_argument(format!(
        "{what} needs the feature `{feature}`: run `cargo add blixard-rpc --features {feature}`"
    ))
}
