//! [`PathAuthority`]: accepts the path of a Unix socket, or a list of addresses, as the `:authority` of requests.
//!
//! Clients of a Unix socket have no host name, and some clients send the path of the socket instead. grpcio and grpc-swift percent-encode
//! the path, and grpc-java sends it unchanged. The `http` crate accepts neither as an authority, so `h2` would reset the stream with
//! `PROTOCOL_ERROR` before the server sees the request. [`Rewriter`] replaces the invalid characters in place while the bytes are read.
//!
//! For a target such as `ipv4:HOST:PORT,HOST:PORT`, grpcio sends the whole list, without the Huffman code. An authority can have only one port,
//! so the rewriter replaces everything from the first comma on.
//!
//! The rewriter does not need the state that HPACK keeps for a connection, because each replacement has the same length as the original,
//! both encoded and decoded:
//!
//! - Frames and strings keep their lengths.
//! - The dynamic table evicts entries by the decoded lengths of names and values ([RFC 7541, section
//!   4.1](https://www.rfc-editor.org/rfc/rfc7541#section-4.1)). It therefore contains the same entries on both sides, and an entry that a
//!   later request refers to already has the replaced value.
//!
//! Older releases of grpc-go send an empty authority if they know no host, which is invalid too. On a local socket, it becomes `localhost`.
//! That lengthens the frame, so a frame with headers is passed on only when it is complete. A field that enters the dynamic table stays
//! empty; encoders have no reason to write one, since the static table has the empty authority.
//!
//! The rewriter does not recognize a literal whose name comes from the dynamic table. Encoders do not use this form, since `:authority` is
//! in the static table.

use std::{
    io, mem,
    ops::Range,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use tokio::io::{AsyncRead, ReadBuf};

use crate::transport::stream::{
    CONTINUATION, FrameScanner, HEADER_BYTES, HEADERS, MAX_FRAME_BYTES, Piece, forward_write,
};

/// Flags of HEADERS frames.
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

const AUTHORITY: &[u8] = b":authority";

/// The authority `localhost`, as a field that does not enter the dynamic table.
const LOCALHOST: &[u8] = b"\x01\x09localhost";

/// Index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: u8 = 1;

/// For each code length, starting with one bit, the first value that is not a complete character in HPACK's Huffman code. Longer codes
/// represent the backslash and characters outside of ASCII.
const ENDS: [u16; 15] = [
    0, 0, 0, 0, 0xA, 0x2E, 0x7C, 0xFE, 0, 0x3FD, 0x7FD, 0xFFC, 0x1FFE, 0x3FFE, 0x7FFF,
];

/// An HTTP/2 connection whose client may send the path of a socket as `:authority`.
#[derive(Debug)]
pub(crate) struct PathAuthority<I> {
    io: I,
    /// `None` once the first request has shown that the client sends a valid authority.
    rewriter: Option<Rewriter>,
    /// Bytes that were read and rewritten, but not passed on.
    held: BytesMut,
}

impl<I> PathAuthority<I> {
    /// Wraps a connection before its first byte was read. If `is_local` is `false`, only lists of addresses are changed.
    pub(crate) fn new(io: I, is_local: bool) -> Self {
        let rewriter = Some(Rewriter {
            is_remote: !is_local,
            ..Rewriter::default()
        });
        Self {
            io,
            rewriter,
            held: BytesMut::new(),
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for PathAuthority<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            io,
            rewriter: state,
            held,
        } = &mut *self;
        let Some(rewriter) = state else {
            return Pin::new(io).poll_read(cx, out);
        };
        let before = out.filled().len();
        while held.len() <= rewriter.incomplete_bytes() {
            ready!(Pin::new(&mut *io).poll_read(cx, out))?;
            let read = &mut out.filled_mut()[before..];
            rewriter.rewrite(read);
            if read.is_empty()
                || held.is_empty() && rewriter.incomplete_bytes() == 0 && rewriter.empty.is_empty()
            {
                state.take_if(|it| it.is_remote && it.requests > 1 && !it.has_list);
                return Poll::Ready(Ok(()));
            }
            held.extend_from_slice(read);
            out.set_filled(before);
            rewriter.fill_in_authorities(held);
        }
        let complete = held.len() - rewriter.incomplete_bytes();
        out.put_slice(&held.split_to(complete.min(out.remaining())));
        Poll::Ready(Ok(()))
    }
}

forward_write!(PathAuthority);

/// Finds the header blocks in the bytes that a client sends. Malformed frames are passed on unchanged or garbled, and `h2` rejects them.
///
/// ```text
/// HEADERS: [padding length (1)] | [priority (5)] | fragment of the block | [padding]
/// ```
#[derive(Debug, Default)]
struct Rewriter {
    scanner: FrameScanner,
    /// Bytes until the end of the fragment. Zero in frames without a header block.
    remaining: usize,
    /// Whether the next byte is the padding length.
    is_padded: bool,
    /// Remaining bytes of the priority.
    priority: usize,
    block: Block,
    is_remote: bool,
    requests: u8,
    /// Whether the current byte follows a comma in an authority, and whether any byte has.
    is_in_list: bool,
    has_list: bool,
    /// Number of bytes so far, and the positions among them of the current frame with headers and of its current field.
    position: usize,
    frame: Option<usize>,
    field: usize,
    /// Whether the current field enters the dynamic table.
    is_indexed: bool,
    /// Bytes of an incomplete header of a frame.
    header_bytes: usize,
    /// The frames with an empty authority, and the bytes of that field.
    empty: Vec<(usize, Range<usize>)>,
}

impl Rewriter {
    /// Rewrites the next bytes of the connection. Frames and chunks need not be aligned.
    fn rewrite(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let (piece, len) = self.scanner.advance(bytes);
            // Nine bytes of the preface count as `Other` too.
            self.header_bytes = match piece {
                Piece::Other => (self.header_bytes + len) % HEADER_BYTES,
                _ => 0,
            };
            match piece {
                Piece::Header {
                    kind: kind @ (HEADERS | CONTINUATION),
                    flags,
                    payload_bytes,
                    ..
                } => {
                    let has = |flag| kind == HEADERS && flags & flag != 0;
                    self.remaining = payload_bytes;
                    self.frame = (payload_bytes <= MAX_FRAME_BYTES as usize)
                        .then(|| (self.position + len).wrapping_sub(HEADER_BYTES));
                    self.is_padded = has(PADDED);
                    self.priority = if has(PRIORITY) { 5 } else { 0 };
                    if kind == HEADERS {
                        self.block = Block::Field;
                        self.requests = self.requests.saturating_add(1);
                    }
                }
                Piece::Payload => self.rewrite_payload(&mut bytes[..len]),
                Piece::Header { .. } | Piece::Other => {}
            }
            self.position = self.position.wrapping_add(len);
            if self.scanner.is_between_frames() {
                self.frame = None;
            }
            bytes = &mut bytes[len..];
        }
    }

    /// Returns the number of bytes at the end that must wait for the rest of their frame.
    fn incomplete_bytes(&self) -> usize {
        match self.frame {
            _ if self.is_remote => 0,
            Some(start) => self.position.wrapping_sub(start),
            None => self.header_bytes,
        }
    }

    /// Replaces the empty authorities of complete frames. `held` ends at the current position.
    fn fill_in_authorities(&mut self, held: &mut BytesMut) {
        let start = self.position.wrapping_sub(held.len());
        let incomplete = self.empty.pop_if(|(frame, _)| Some(*frame) == self.frame);
        for (frame, field) in self.empty.drain(..).rev() {
            let (frame, field_bytes) = (
                frame.wrapping_sub(start),
                field.end.wrapping_sub(field.start),
            );
            let rest = held.split_off(field.start.wrapping_sub(start));
            held.extend_from_slice(LOCALHOST);
            held.extend_from_slice(&rest[field_bytes..]);
            let length = u32::from_be_bytes([0, held[frame], held[frame + 1], held[frame + 2]])
                as usize
                + LOCALHOST.len()
                - field_bytes;
            held[frame..frame + 3].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
        }
        self.empty.extend(incomplete);
    }

    /// Notes a field that ends with `byte`, if it is an empty authority.
    fn find_empty_authority(&mut self, byte: u8, at: usize) {
        let is_empty = match self.block {
            Block::Field => {
                (self.field, self.is_indexed) = (at, byte >= 0x40);
                byte == 0x80 | AUTHORITY_INDEX
            }
            Block::Length(Text::Value { is_authority: true }) => {
                byte & 0x7F == 0 && !self.is_indexed
            }
            _ => false,
        };
        if let Some(frame) = self.frame.filter(|_| is_empty && !self.is_remote)
// The field must lie within this frame. A request has only one authority.
&& at.wrapping_sub(self.field) <= at.wrapping_sub(frame) && self.empty.last().is_none_or(|(known, _)| *known != frame)
        {
            self.empty.push((frame, self.field..at.wrapping_add(1)));
        }
    }

    fn rewrite_payload(&mut self, bytes: &mut [u8]) {
        for (offset, byte) in bytes.iter_mut().enumerate() {
            if self.remaining == 0 {
                return;
            }
            self.remaining -= 1;
            if mem::take(&mut self.is_padded) {
                self.remaining = self.remaining.saturating_sub(usize::from(*byte));
            } else if self.priority > 0 {
                self.priority -= 1;
            } else {
                self.find_empty_authority(*byte, self.position.wrapping_add(offset));
                let is_authority = matches!(
                    self.block,
                    Block::Text {
                        text: Text::Value { is_authority: true },
                        code: None,
                        ..
                    }
                );
                self.is_in_list = is_authority && (self.is_in_list || *byte == b',');
                self.has_list |= self.is_in_list;
                let mut replacement = if self.is_in_list { b'-' } else { *byte };
                self.block = self.block.after(&mut replacement);
                if self.is_in_list || !self.is_remote {
                    *byte = replacement;
                }
            }
        }
    }
}

/// The next element of a header block ([RFC 7541, section 6](https://www.rfc-editor.org/rfc/rfc7541#section-6)).
#[derive(Clone, Copy, Debug, Default)]
enum Block {
    /// A field, or a size update of the dynamic table.
    #[default]
    Field,
    /// Further bytes of an index or of a table size. The value is not needed.
    Number { is_literal: bool },
    /// The length of a string.
    Length(Text),
    /// Further bytes of the length of a string.
    LongLength {
        text: Text,
        is_huffman: bool,
        length: usize,
        shift: u32,
    },
    /// The content of a string.
    Text {
        text: Text,
        remaining: usize,
        /// Bits of the current character, if the string is Huffman-encoded.
        code: Option<Code>,
    },
}

/// Role of a string in a header field.
#[derive(Clone, Copy, Debug)]
enum Text {
    /// A name, with the number of bytes that match `:authority` so far; `None` if the name differs.
    Name(Option<usize>),
    Value {
        is_authority: bool,
    },
}

impl Block {
    /// Rewrites a byte, and returns the element that follows.
    fn after(self, byte: &mut u8) -> Self {
        match self {
            Self::Field => {
                let (prefix, is_literal) = match *byte {
                    0x80.. => (0x7F, false),
                    0x40.. => (0x3F, true),
                    0x20.. => (0x1F, false),
                    _ => (0x0F, true),
                };
                match *byte & prefix {
                    index if index == prefix => Self::Number { is_literal },
                    _ if !is_literal => Self::Field,
                    0 => Self::Length(Text::Name(Some(0))),
                    index => Self::value(index == AUTHORITY_INDEX),
                }
            }
            Self::Number { .. } if *byte >= 0x80 => self,
            Self::Number { is_literal: true } => Self::value(false),
            Self::Number { is_literal: false } => Self::Field,
            Self::Length(text) => {
                let (is_huffman, length) = (*byte >= 0x80, usize::from(*byte & 0x7F));
                if length < 0x7F {
                    return Self::text(text, is_huffman, length);
                }
                Self::LongLength {
                    text,
                    is_huffman,
                    length,
                    shift: 0,
                }
            }
            Self::LongLength {
                text,
                is_huffman,
                length,
                shift,
            } => {
                // `h2` rejects lengths that overflow.
                let more = usize::from(*byte & 0x7F).checked_shl(shift);
                let length = length.saturating_add(more.unwrap_or(usize::MAX));
                if *byte < 0x80 {
                    return Self::text(text, is_huffman, length);
                }
                Self::LongLength {
                    text,
                    is_huffman,
                    length,
                    shift: shift.saturating_add(7),
                }
            }
            Self::Text {
                mut text,
                remaining,
                mut code,
            } => {
                match (&mut text, &mut code) {
                    (Text::Name(matched), None) => {
                        *matched = matched
                            .filter(|at| AUTHORITY.get(*at) == Some(byte))
                            .map(|at| at + 1);
                    }
                    (Text::Value { is_authority: true }, None) => *byte = allowed(*byte),
                    (Text::Value { is_authority: true }, Some(code)) => code.rewrite(byte),
                    (Text::Name(_), Some(_)) | (Text::Value { .. }, _) => {}
                }
                Self::rest(text, remaining - 1, code)
            }
        }
    }

    const fn value(is_authority: bool) -> Self {
        Self::Length(Text::Value { is_authority })
    }

    fn text(text: Text, is_huffman: bool, length: usize) -> Self {
        Self::rest(text, length, is_huffman.then(Code::default))
    }

    fn rest(text: Text, remaining: usize, code: Option<Code>) -> Self {
        match text {
            _ if remaining > 0 => Self::Text {
                text,
                remaining,
                code,
            },
            Text::Name(matched) => Self::value(matched == Some(AUTHORITY.len())),
            Text::Value { .. } => Self::Field,
        }
    }
}

/// Replaces bytes that are invalid in an authority with a hyphen.
const fn allowed(byte: u8) -> u8 {
    match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => byte,
        b'-' | b'.' | b'_' | b'~' | b':' | b'@' | b'[' | b']' => byte,
        b'!' | b'$' | b'&' | b'\'' | b'(' | b')' | b'*' | b'+' | b',' | b';' | b'=' => byte,
        _ => b'-',
    }
}

/// Received bits of a character in HPACK's Huffman code ([RFC 7541, appendix B](https://www.rfc-editor.org/rfc/rfc7541#appendix-B)).
#[derive(Clone, Copy, Debug, Default)]
struct Code {
    bits: u16,
    len: usize,
}

impl Code {
    /// Replaces the characters that occur in paths but are invalid in an authority. A character may begin in a byte that was already passed
    /// on. Each replacement therefore differs from the original only in a bit that has not been passed on:
    ///
    /// ```text
    /// ' ' 010100 -> '-' 010110        '/' 011000 -> '3' 011001
    /// '%' 010101 -> '.' 010111
    /// ```
    fn rewrite(&mut self, byte: &mut u8) {
        for bit in (0..8).rev() {
            if self.len == ENDS.len() {
                // The character does not occur in paths. The rest of the string stays unchanged, and `h2` rejects it.
                return;
            }
            self.bits = self.bits << 1 | u16::from(*byte >> bit & 1);
            self.len += 1;
            if matches!((self.len, self.bits), (5, 0b01010) | (6, 0b01_1000)) {
                *byte |= 1 << bit;
                self.bits |= 1;
            }
            if self.bits < ENDS[self.len - 1] {
                *self = Self::default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::transport::stream::PREFACE;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let len = u8::try_from(payload.len()).unwrap();
        [&[0, 0, len, kind, flags, 0, 0, 0, stream], payload].concat()
    }

    /// The fields of `POST http /a.B/C`, without an authority.
    const REQUEST: &[u8] = b"\x83\x86\x04\x06/a.B/C";

    /// Encodes a literal field that is added to the dynamic table.
    fn authority(name: &[u8], value: &[u8]) -> Vec<u8> {
        let len = u8::try_from(value.len()).unwrap();
        [name, &[len], value].concat()
    }

    #[tokio::test]
    async fn an_empty_authority_becomes_localhost_in_any_position_and_any_chunks() {
        let forms: [&[u8]; 4] = [b"\x81", b"\x01\x00", b"\x11\x80", b"\x00\x0a:authority\x00"];
        let mut sent = [PREFACE, &frame(4, 0, 0, &[])].concat();
        for (stream, empty) in [1, 3, 5, 7].into_iter().zip(forms) {
            sent.extend(frame(HEADERS, 5, stream, &[REQUEST, empty].concat()));
        }
        sent.extend(frame(HEADERS, 5, 9, &[forms[0], REQUEST].concat()));
        for at_once in [1, 2, 7, 20, 33, 4096] {
            assert_eq!(
                authorities(&sent, at_once, true).await,
                ["localhost"; 5],
                "{at_once}"
            );
        }
    }

    /// Returns the authorities that `h2` decodes from the five requests on a connection, which delivers at most `at_once` bytes per read.
    async fn authorities(sent: &[u8], at_once: usize, is_local: bool) -> Vec<String> {
        let (mut client, server) = duplex(at_once);
        let (mut replies, mut requests) = tokio::io::split(&mut client);
        let server = async {
            let io = PathAuthority::new(server, is_local);
            let mut h2 = h2::server::handshake(io).await.unwrap();
            let mut seen = Vec::new();
            while seen.len() < 5 {
                let accepted = h2.accept().await.expect("the connection is open");
                let (request, _): (_, h2::server::SendResponse<Bytes>) = accepted.unwrap();
                assert_eq!(request.uri().path(), "/a.B/C");
                seen.push(request.uri().authority().unwrap().to_string());
            }
            seen
        };
        let mut ignored = Vec::new();
        let (seen, written, _) = tokio::join!(
            server,
            requests.write_all(sent),
            replies.read_to_end(&mut ignored)
        );
        written.unwrap();
        seen
    }

    #[tokio::test]
    async fn paths_of_sockets_and_lists_of_addresses_are_accepted_in_every_encoding() {
        let by_name = b"\x40\x0a:authority";
        for (literal, seen) in [
            // grpcio 1.85 sends a literal name, and the path percent-encoded.
            (authority(by_name, b"run%2Fa.sock"), "run-2Fa.sock"),
            // grpc-java uses the name from the static table, and sends the path unchanged.
            (authority(b"\x41", b"/run/a b.sock"), "-run-a-b.sock"),
            (authority(b"\x41", "/run/\u{fc}".as_bytes()), "-run---"),
            // grpc-swift and grpc-go use the Huffman code: "/run/a.sock" and "%2Frun%2Fa b".
            (
                b"\x41\x88\x62\xcb\x6a\x60\x6b\xa0\xe4\xeb".to_vec(),
                "3run3a.sock",
            ),
            (
                b"\x41\x89\x54\x58\x6c\xb6\xa5\x45\x84\x6a\x47".to_vec(),
                ".2Frun.2Fa-b",
            ),
            (authority(b"\x41", b"localhost:50051"), "localhost:50051"),
            (authority(b"\x41", b"[::1]:50051"), "[::1]:50051"),
            (
                authority(by_name, b"1.1.1.1:5,1.1.1.2:5"),
                "1.1.1.1:5----------",
            ),
            (authority(by_name, b"[::1]:5,[::2]:5"), "[::1]:5--------"),
        ] {
            let first = [REQUEST, &literal].concat();
            let (start, end) = first.split_at(REQUEST.len() + 5);
            let padded = [&[3, 0, 0, 0, 0, 15], &first[..], &[0; 3]].concat();
            // Refers to the authority as the newest entry of the dynamic table.
            let again = [REQUEST, &[0xBE]].concat();
            let sent = [
                PREFACE,
                &frame(4, 0, 0, &[]),
                &frame(HEADERS, 0x4, 1, &first),
                // A message with the same content as a header block.
                &frame(0, 0x1, 1, &first),
                &frame(HEADERS, 0x5, 3, &again),
                &frame(HEADERS, 0x1, 5, start),
                &frame(CONTINUATION, 0x4, 5, end),
                &frame(HEADERS, 0x5 | PADDED | PRIORITY, 7, &padded),
                &frame(HEADERS, 0x5, 9, &again),
            ]
            .concat();
            for at_once in [1, 7, 64 * 1024] {
                let all = authorities(&sent, at_once, !seen.contains(':')).await;
                assert_eq!(all, [seen; 5], "{at_once} bytes at once");
            }
        }
    }

    #[test]
    fn other_fields_stay_as_they_are() {
        let value = [b'/'; 300];
        let fields = [
            // Paths and values with characters that are invalid in an authority, with short and long lengths.
            b"\x04\x05/a%20\x00\x0a:authoritx\x02/%\x00\x0b:authority2\x01/".to_vec(),
            b"\x00\x01x\x7f\xad\x01".to_vec(),
            value.to_vec(),
            // An indexed name, a table size update and an indexed field, each with a number that needs several bytes.
            b"\x7f\x80\x01\x01/\x3f\xe1\x1f\xff\x80\x01\x0f\x01\x01/".to_vec(),
        ]
        .concat();
        let mut frame = [PREFACE, &[0, 1, 0, HEADERS, 4, 0, 0, 0, 1]].concat();
        frame.extend(&fields);
        frame[PREFACE.len() + 1..][..2].copy_from_slice(&(fields.len() as u16).to_be_bytes());
        let mut rewritten = frame.clone();
        Rewriter::default().rewrite(&mut rewritten);
        assert_eq!(rewritten, frame);
    }

    #[test]
    fn malformed_frames_do_not_panic() {
        let mut seed = 1_u32;
        for _ in 0..2000 {
            let mut rewriter = Rewriter::default();
            for _ in 0..20 {
                let mut bytes: Vec<u8> = (0..17)
                    .map(|_| {
                        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                        // Creates short frames, mostly of the types that the rewriter handles.
                        (seed >> 24) as u8 & [0xFF, 0x0F, 0x01, 0x00][(seed >> 20) as usize % 4]
                    })
                    .collect();
                rewriter.rewrite(&mut bytes);
            }
        }
    }
}
