//! Limits the bytes that an encoding may add to the content of a message.
//!
//! The size limit of a message applies to its content. Protobuf adds tags and lengths, which postcard does not have: 10 MiB of `Bytes` take
//! 10 MiB in postcard, and 5 bytes more in protobuf. Code that sees only the encoded message, such as a transport, therefore allows
//! slightly more than the limit. Where the type is known, the exact size is checked.

/// Returns the maximum encoded length of a message whose content is limited to `limit_bytes`: a 128th and 16 bytes more.
///
/// This is sufficient for a message with a single string of any length, and for lists whose items have at least 128 bytes.
#[must_use]
pub const fn encoded_limit_bytes(limit_bytes: usize) -> usize {
    limit_bytes
        .saturating_add(limit_bytes / OVERHEAD_PART)
        .saturating_add(OVERHEAD_BYTES)
}

/// Divisor that determines the share of tags and lengths in the limit.
const OVERHEAD_PART: usize = 128;

/// Additional bytes for two tags with their lengths.
const OVERHEAD_BYTES: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_and_a_length_fit_around_every_limit() {
        for limit_bytes in [0, 1, 127, 128, 1024, 1 << 20, 10 << 20] {
            let payload = vec![0_u8; limit_bytes];
            let encoded = prost::Message::encoded_len(&payload);
            assert!(encoded <= encoded_limit_bytes(limit_bytes));
        }
        assert_eq!(encoded_limit_bytes(usize::MAX), usize::MAX);
    }
}
