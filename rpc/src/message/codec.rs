//! [`Codec`]: the encoding of messages.

/// Encoding of the messages of a call. Requests and responses of one call use the same codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Codec {
    /// [postcard](https://postcard.jamesmunns.com/wire-format): compact and fast. Both sides must have the same schema.
    Postcard = 1,
    /// [Protocol Buffers](https://protobuf.dev/programming-guides/encoding/): the schemas may differ within the compatibility rules of
    /// protobuf.
    Protobuf = 2,
}
