//! [`FrameScanner`]: finds the frames in the bytes that a peer sends on an HTTP/2 connection.

use std::mem;

use bytes::Buf;

/// Length of a frame's header (RFC 9113, section 4.1).
///
/// ```text
/// length (3) | type (1) | flags (1) | stream (4) | payload (length)
/// ```
pub(crate) const HEADER_BYTES: usize = 9;

/// Maximum size of a frame that is read. Large frames reduce the overhead of large messages. The usual chunk of a transfer, 64 KiB with the
/// other fields of its message, fits into one frame, and is then not copied.
pub(crate) const MAX_FRAME_BYTES: u32 = 65 * 1024;

/// The connection preface, which a client sends before its first frame.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Maximum length of a GOAWAY's debug data that is stored.
pub(crate) const MAX_DEBUG_DATA_BYTES: usize = 256;

/// Tracks the frames in one direction of a connection. Frames and chunks need not be aligned. The scanner does not validate the frames:
/// `h2` reads the same bytes and closes connections that violate the protocol.
#[derive(Debug, Default)]
pub(crate) struct FrameScanner {
    /// The part of a header that has arrived, if a chunk ended within it.
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// Remaining bytes of the current payload.
    payload_bytes: usize,
    /// The type and the received payload of an incomplete GOAWAY or SETTINGS.
    kept: Option<(u8, Vec<u8>)>,
}

/// Consecutive bytes that belong to one part of a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Piece {
    /// A header, or the bytes that complete one.
    Header {
        kind: u8,
        flags: u8,
        stream: u32,
        payload_bytes: usize,
    },
    /// A part of the payload that follows the last header.
    Payload,
    /// The start of an incomplete header, or of the preface. The rest of the preface is a payload.
    Other,
}

/// An event that [`FrameScanner::scan`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The header of a HEADERS frame on this stream.
    Headers(u32),
    /// The header of a DATA frame.
    Data {
        stream: u32,
        flags: u8,
        payload_bytes: usize,
    },
    /// The header of a RST_STREAM frame on this stream.
    Reset(u32),
    /// A complete GOAWAY frame.
    GoAway(GoAway),
    /// The size of the header blocks that the peer accepts, which `h2` neither applies nor reports.
    HeaderLimit(u32),
}

/// Reason for which a peer closes the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GoAway {
    pub(crate) reason: u32,
    /// Truncated to [`MAX_DEBUG_DATA_BYTES`].
    pub(crate) debug_data: Vec<u8>,
}

impl GoAway {
    /// Returns whether a gRPC server has closed the connection because the client has sent too many pings.
    pub(crate) fn is_about_pings(&self) -> bool {
        const ENHANCE_YOUR_CALM: u32 = 11;
        self.reason == ENHANCE_YOUR_CALM && self.debug_data == b"too_many_pings"
    }
}

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const MAX_HEADER_LIST_SIZE: u16 = 6;
const GO_AWAY: u8 = 7;
pub(crate) const CONTINUATION: u8 = 9;

/// An unassigned type. Receivers ignore such frames (RFC 9113, section 4.1).
pub(crate) const IGNORED: u8 = 0xff;

impl FrameScanner {
    /// Consumes the first piece of `bytes`, and returns the piece with its length. The length is
    /// zero only if `bytes` is empty.
    #[inline]
    pub(crate) fn advance(&mut self, bytes: &[u8]) -> (Piece, usize) {
        if self.payload_bytes > 0 {
            let here = self.payload_bytes.min(bytes.len());
            self.payload_bytes -= here;
            return (Piece::Payload, here);
        }
        if let (0, Some(header)) = (self.header_bytes, bytes.first_chunk()) {
            return (self.begin(*header), HEADER_BYTES);
        }
        let here = (HEADER_BYTES - self.header_bytes).min(bytes.len());
        self.header[self.header_bytes..][..here].copy_from_slice(&bytes[..here]);
        self.header_bytes += here;
        if self.header_bytes < HEADER_BYTES {
            return (Piece::Other, here);
        }
        self.header_bytes = 0;
        (self.begin(self.header), here)
    }

    /// Consumes all of `bytes`.
    pub(crate) fn skip(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            bytes = &bytes[self.advance(bytes).1..];
        }
    }

    /// Returns whether the next byte starts a frame.
    pub(crate) const fn is_between_frames(&self) -> bool {
        self.header_bytes == 0 && self.payload_bytes == 0
    }

    /// Consumes all of `bytes`, and reports the frames in them. If `report` returns `false` for a
    /// header that lies within `bytes`, the frame gets a type that `h2` ignores.
    pub(crate) fn scan(&mut self, mut bytes: &mut [u8], mut report: impl FnMut(Seen) -> bool) {
        while !bytes.is_empty() {
            let (piece, here) = self.advance(bytes);
            let seen = match piece {
                Piece::Header {
                    kind,
                    flags,
                    stream,
                    payload_bytes,
                } => match kind {
                    DATA => Some(Seen::Data {
                        stream,
                        flags,
                        payload_bytes,
                    }),
                    HEADERS => Some(Seen::Headers(stream)),
                    RST_STREAM => Some(Seen::Reset(stream)),
                    GO_AWAY | SETTINGS if payload_bytes > 0 => {
                        self.kept = Some((kind, Vec::new()));
                        None
                    }
                    _ => None,
                },
                Piece::Payload if self.kept.is_some() => {
                    self.scan_kept(&bytes[..here], &mut report);
                    None
                }
                Piece::Payload | Piece::Other => None,
            };
            if seen.is_some_and(|seen| !report(seen)) && here == HEADER_BYTES {
                bytes[3] = IGNORED;
            }
            bytes = &mut bytes[here..];
        }
    }

    /// Forgets an incomplete header at the end of the last chunk if its frame may be empty. Returns
    /// the number of its bytes, which the caller must scan again together with the rest.
    pub(crate) fn take_back(&mut self) -> usize {
        match self.header[0] {
            0 => mem::take(&mut self.header_bytes),
            _ => 0,
        }
    }

    #[inline]
    fn begin(&mut self, header: [u8; HEADER_BYTES]) -> Piece {
        // The preface. As a frame header, these letters would mean a length above `MAX_FRAME_BYTES`.
        if header.starts_with(b"PRI") {
            self.payload_bytes = PREFACE.len() - HEADER_BYTES;
            return Piece::Other;
        }
        let [a, b, c, kind, flags, stream @ ..] = header;
        self.payload_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
        Piece::Header {
            kind,
            flags,
            // The first bit is reserved.
            stream: u32::from_be_bytes(stream) & (u32::MAX >> 1),
            payload_bytes: self.payload_bytes,
        }
    }

    /// Reads a part of a kept payload. That of a GOAWAY consists of the last stream, the reason, and the debug data.
    fn scan_kept(&mut self, bytes: &[u8], report: &mut impl FnMut(Seen) -> bool) {
        let Some((_, payload)) = &mut self.kept else {
            return;
        };
        let room = (8 + MAX_DEBUG_DATA_BYTES) - payload.len();
        payload.extend_from_slice(&bytes[..bytes.len().min(room)]);
        if self.payload_bytes > 0 {
            return;
        }
        let (kind, payload) = self.kept.take().unwrap_or_default();
        if kind == SETTINGS {
            for &[high, low, value @ ..] in payload.as_chunks::<6>().0 {
                if u16::from_be_bytes([high, low]) == MAX_HEADER_LIST_SIZE {
                    report(Seen::HeaderLimit(u32::from_be_bytes(value)));
                }
            }
        } else if let Some((head, debug_data)) = payload.split_at_checked(8) {
            report(Seen::GoAway(GoAway {
                reason: (&head[4..]).get_u32(),
                debug_data: debug_data.to_vec(),
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn frame(kind: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_uint(payload.len() as u64, 3);
        out.put_slice(&[kind, 0]);
        out.put_u32(stream);
        out.put_slice(payload);
        out
    }

    fn data(stream: u32, payload_bytes: usize) -> Seen {
        Seen::Data {
            stream,
            flags: 0,
            payload_bytes,
        }
    }

    #[test]
    fn frames_are_found_in_chunks_of_every_size() {
        let mut bytes = PREFACE.to_vec();
        bytes.extend(frame(4, 0, &[0; 6]));
        bytes.extend(frame(HEADERS, 1, &[7; 300]));
        bytes.extend(frame(DATA, 1, b""));
        bytes.extend(frame(8, 1, &[0; 4]));
        bytes.extend(frame(GO_AWAY, 0, &[0, 0, 0, 1, 0, 0, 0, 11]));
        bytes.extend(frame(DATA, 3, &frame(HEADERS, 99, b"inside")));
        let long = [&[0, 0, 0, 3, 0, 0, 0, 2][..], &[b'x'; 1000]].concat();
        bytes.extend(frame(GO_AWAY, 0, &long));
        bytes.extend(frame(HEADERS, 5, b"end"));
        let expected = [
            Seen::Headers(1),
            data(1, 0),
            Seen::GoAway(GoAway {
                reason: 11,
                debug_data: Vec::new(),
            }),
            data(3, 15),
            Seen::GoAway(GoAway {
                reason: 2,
                debug_data: vec![b'x'; MAX_DEBUG_DATA_BYTES],
            }),
            Seen::Headers(5),
        ];
        for size in 1..bytes.len() {
            let mut scanner = FrameScanner::default();
            let mut seen = Vec::new();
            for chunk in bytes.chunks_mut(size) {
                scanner.scan(chunk, |what| {
                    seen.push(what);
                    true
                });
            }
            assert_eq!(seen, expected, "in chunks of {size}");
        }
    }

    #[test]
    fn frames_are_followed_however_they_are_cut() {
        let sent = [&[1; 20][..], &[], &[2; 7]]
            .map(|it| frame(DATA, 1, it))
            .concat();
        for size in 1..=sent.len() {
            let (mut scanner, mut at) = (FrameScanner::default(), 0);
            for chunk in sent.chunks(size) {
                scanner.skip(chunk);
                at += chunk.len();
                assert_eq!(
                    scanner.is_between_frames(),
                    [29, 38, 54].contains(&at),
                    "{size}"
                );
            }
        }
    }

    #[test]
    fn a_go_away_that_is_too_short_is_left_to_h2() {
        let mut scanner = FrameScanner::default();
        let bytes = [
            frame(GO_AWAY, 0, b"short"),
            frame(GO_AWAY, 0, b""),
            frame(DATA, 7, b"x"),
        ];
        let mut seen = Vec::new();
        scanner.scan(&mut bytes.concat(), |what| {
            seen.push(what);
            true
        });
        assert_eq!(seen, [data(7, 1)]);
    }
}
