//! The local sockets of this operating system.

#[cfg(windows)]
pub(crate) use super::named_pipe::{LocalListener, connect, path_of, peer_of, stranger};
#[cfg(unix)]
pub(crate) use super::unix_socket::{LocalListener, connect, path_of, stranger};
#[cfg(unix)]
pub(crate) use crate::transport::stream::peer_of;
