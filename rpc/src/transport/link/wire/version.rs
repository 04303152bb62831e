//! Version of the protocol.

/// Protocol version, the first byte of every frame.
pub const VERSION: u8 = 1;
