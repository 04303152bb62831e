//! Wrappers for sockets. They process the bytes of a connection before `h2` does.

mod linger;
mod path_authority;
mod ping_ack;
mod rewind;

pub(super) use self::{
    linger::{LINGER, linger},
    path_authority::PathAuthority,
    ping_ack::DelayedPingAck,
    rewind::Rewind,
};
