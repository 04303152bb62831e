//! Growth of the buffer for a message that arrives in parts.

/// Appends a part of a message that has `total_bytes` according to its sender.
pub(crate) fn append_part(buffer: &mut Vec<u8>, part: &[u8], total_bytes: usize) {
    if let Some(capacity) = next_capacity(buffer, part.len(), total_bytes) {
        buffer.reserve_exact(capacity - buffer.len());
    }
    buffer.extend_from_slice(part);
}

/// Returns the capacity that the buffer needs for a further part, or `None` if the part fits.
///
/// The capacity stays proportional to the received bytes, so a peer cannot reserve memory with a length alone. Each step copies the buffer.
/// The capacities are therefore derived from the total, and the last step copies at most a sixteenth of a large message.
pub(crate) fn next_capacity(
    buffer: &Vec<u8>,
    part_bytes: usize,
    total_bytes: usize,
) -> Option<usize> {
    let received_bytes = buffer.len() + part_bytes;
    if buffer.capacity() >= received_bytes {
        return None;
    }
    let mut capacity = total_bytes;
    while capacity / GROWTH >= received_bytes {
        capacity /= GROWTH;
    }
    Some(capacity.max(FIRST_BYTES).min(total_bytes))
}

/// Minimum capacity, unless the message is smaller.
const FIRST_BYTES: usize = 4 * 1024;

const GROWTH: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_follows_the_received_bytes_and_is_copied_little() {
        for total_bytes in [
            1,
            (64 << 10) + 4,
            FIRST_BYTES + 1,
            (1 << 20) + 4,
            2 << 20,
            10 << 20,
        ] {
            for part_bytes in [1200, 16_379, 64 << 10] {
                let (mut buffer, mut copied_bytes) = (Vec::new(), 0);
                for part in vec![7; total_bytes].chunks(part_bytes) {
                    if buffer.capacity() < buffer.len() + part.len() {
                        copied_bytes += buffer.len();
                    }
                    append_part(&mut buffer, part, total_bytes);
                    assert!(buffer.capacity() <= FIRST_BYTES.max(GROWTH * buffer.len()));
                }
                assert_eq!(
                    (buffer.len(), buffer.capacity()),
                    (total_bytes, total_bytes)
                );
                assert!(copied_bytes <= FIRST_BYTES + total_bytes / (GROWTH - 1));
            }
        }
    }
}
