//! Byte streams and their listeners, which local transports and gRPC share.

mod byte_stream;
mod forward_write;
mod frame_scanner;
mod listener;

#[cfg(unix)]
pub(crate) use self::byte_stream::{peer_of, unix_socket};
pub use self::listener::Listener;
pub(crate) use self::{
    byte_stream::{ByteStream, Duplex, byte_stream},
    forward_write::forward_write,
    frame_scanner::{
        CONTINUATION, DATA, FrameScanner, GoAway, HEADER_BYTES, HEADERS, IGNORED, MAX_FRAME_BYTES,
        PREFACE, Piece, Seen,
    },
    listener::BACKLOG,
};
