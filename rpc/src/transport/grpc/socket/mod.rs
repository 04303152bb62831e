//! Wrappers for sockets. They process the bytes of a connection before `h2` does.

mod byte_stream;
mod forward_write;
mod given;
mod linger;
mod path_authority;
mod ping_ack;
mod rewind;

pub(crate) use self::byte_stream::{ByteStream, byte_stream};
#[cfg(unix)]
pub(crate) use self::byte_stream::{peer_of, unix_socket};
pub(super) use self::{
    byte_stream::Duplex,
    forward_write::forward_write,
    given::GivenStream,
    linger::{LINGER, linger},
    path_authority::PathAuthority,
    ping_ack::DelayedPingAck,
    rewind::Rewind,
};
