//! HTTP/2 connections of clients and servers: settings, flow control, buffering of unread streams, and keep-alive.

mod flood;
mod gather;
mod keep_alive;
mod metered;
mod receive_buffer;
mod settings;
mod silence;
mod stream;
mod traffic;
mod turn;

mod windows;

pub(super) use self::{
    gather::Gather,
    keep_alive::{KeepAliveMonitor, PingRules},
    metered::Metered,
    receive_buffer::{Discarded, Head, ReceiveBuffer},
    settings::{MIN_UNSEEN_CANCELLED, client_builder, server_builder},
    silence::SilenceMonitor,
    stream::{Pump, ReceivedBody, RecvBody},
    traffic::ClientSocket,
    turn::LastTurn,
    windows::Windows,
};

/// Maximum number of calls that a server starts before it writes their responses. The
/// peer works on one write while this side creates the next. Larger writes give fewer calls with 64
/// in flight, and a number that follows the load of the runtime gains nothing between processes.
pub(super) const CALLS_PER_WRITE: usize = 20;
