//! The caller: its proven identity, its properties in HTTP, and its rank.

mod certificate;
#[cfg(feature = "grpc")]
mod http_caller;
mod key_id;
mod peer;
mod standing;

#[cfg(feature = "grpc")]
pub use self::http_caller::HttpCaller;
#[cfg(feature = "grpc-tls")]
pub(crate) use self::key_id::from_hex;
pub use self::{certificate::Certificate, key_id::KeyId, peer::Peer, standing::Standing};
