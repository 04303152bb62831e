//! [`Encoding`]: compression of messages, with a limit for the decompressed size.

use crate::message::{Result, Status};

/// Choice of the sender for the next message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompressionChoice {
    /// The sender cannot make a choice, so that the transport may take messages in batches.
    Never,
    /// The sender has not made a choice yet; the transport decides.
    Unsaid,
    /// The message is sent uncompressed.
    Plain,
    /// The message is sent compressed.
    Compressed,
}

/// Encodings for compressed messages. Each message is compressed separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Encoding {
    /// `gzip`, which every gRPC library supports.
    #[cfg(feature = "compression")]
    Gzip,
    /// `zstd`, which is faster and compresses better than `gzip`. Both sides must support it.
    #[cfg(feature = "compression")]
    Zstd,
    /// `deflate`: the format of zlib, which the libraries for C++, Python and Node offer.
    #[cfg(feature = "compression")]
    Deflate,
}

impl Encoding {
    /// All encodings that this build supports, in order of preference.
    pub const ALL: &'static [Self] = &[
        #[cfg(feature = "compression")]
        Self::Zstd,
        #[cfg(feature = "compression")]
        Self::Gzip,
        #[cfg(feature = "compression")]
        Self::Deflate,
    ];

    /// Returns the name of the encoding in gRPC headers.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            #[cfg(feature = "compression")]
            Self::Gzip => "gzip",
            #[cfg(feature = "compression")]
            Self::Zstd => "zstd",
            #[cfg(feature = "compression")]
            Self::Deflate => "deflate",
        }
    }

    /// Compresses a message.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the encoder fails.
    pub(crate) fn compress(self, message: &[u8]) -> Result<Vec<u8>> {
        codecs::compress(self, message).map_err(|error: std::io::Error| {
            Status::internal(format!("a message cannot be compressed: {error}")).with_source(error)
        })
    }

    /// Compresses a message, unless the sender's choice or the gain speaks against it.
    pub(crate) fn compress_as(
        self,
        choice: CompressionChoice,
        message: &[u8],
        limit_bytes: usize,
    ) -> Result<Option<Vec<u8>>> {
        let max_bytes = match choice {
            CompressionChoice::Compressed => limit_bytes,
            CompressionChoice::Never | CompressionChoice::Unsaid
                if message.len() >= MIN_COMPRESSED_BYTES =>
            {
                message.len() - 1
            }
            _ => return Ok(None),
        };
        Ok(Some(self.compress(message)?).filter(|it| it.len() <= max_bytes))
    }

    /// Decompresses a message to at most `limit_bytes` bytes. `reserve` receives each capacity of the output before it is allocated.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the decompressed message exceeds the limit; decompression stops there. Returns `INTERNAL` if the
    /// message is malformed, and the error of `reserve`.
    pub(crate) fn decompress(
        self,
        message: &[u8],
        limit_bytes: usize,
        path: &str,
        mut reserve: impl FnMut(usize) -> Result<()>,
    ) -> Result<Vec<u8>> {
        let mut refusal = None;
        let mut reserve = |bytes| {
            refusal = reserve(bytes).err();
            refusal.is_none()
        };
        let whole = codecs::decompress(self, message, limit_bytes, &mut reserve);
        let mut whole = whole.map_err(|error: std::io::Error| {
            refusal.unwrap_or_else(|| {
                Status::internal(format!("{path}: a message is not {}: {error}", self.name()))
                    .with_source(error)
            })
        })?;
        // Only the length is charged from now on.
        whole.shrink_to_fit();
        if whole.len() > limit_bytes {
            return Err(Status::resource_exhausted(format!(
                "{path}: a message of {} compressed bytes is over the limit of {limit_bytes} bytes when it is decompressed (`max_message_bytes`)",
                message.len()
            )));
        }
        Ok(whole)
    }
}

/// Returns the names of the encodings, separated by commas and starting with `identity`.
pub(crate) fn names(encodings: &[Encoding]) -> String {
    encodings
        .iter()
        .fold(String::from("identity"), |text, encoding| {
            text + "," + encoding.name()
        })
}

/// Returns the encoding with this name, if it is among `ours`.
pub(crate) fn find(name: &[u8], ours: &[Encoding]) -> Option<Encoding> {
    ours.iter()
        .copied()
        .find(|encoding| encoding.name().as_bytes() == name)
}

/// Returns those of `ours` that a list of [`names`] contains.
pub(crate) fn listed(names: &[u8], ours: &[Encoding]) -> impl Iterator<Item = Encoding> {
    ours.iter().copied().filter(|encoding| {
        names
            .split(|byte| *byte == b',')
            .filter_map(accepted_name)
            .any(|name| name.eq_ignore_ascii_case(encoding.name().as_bytes()))
    })
}

/// Returns the name in an entry such as `gzip;q=0.5`, unless its weight is zero (RFC 9110, section 12.4.2).
fn accepted_name(entry: &[u8]) -> Option<&[u8]> {
    let mut parts = entry.split(|byte| *byte == b';');
    let name = parts.next()?.trim_ascii();
    parts
        .all(|weight| weight.iter().any(|digit| matches!(digit, b'1'..=b'9')))
        .then_some(name)
}

/// Minimum size of messages that are compressed. Smaller messages hardly shrink.
pub(crate) const MIN_COMPRESSED_BYTES: usize = 128;

#[cfg(feature = "compression")]
mod codecs {
    use std::{
        cell::RefCell,
        io::{Read, Result, Write},
    };

    use flate2::{
        Compression,
        write::{GzEncoder, ZlibEncoder},
    };
    use zstd::bulk::Compressor;

    use super::Encoding;
    use crate::call::payload::inflate::{Inflater, Output};

    /// Base-2 logarithm of the maximum window size of a `zstd` message. 8 MiB is the size that [RFC
    /// 8878](https://www.rfc-editor.org/rfc/rfc8878#section-3.1.1.1.2) recommends every decoder to support.
    const MAX_WINDOW_LOG: u32 = 23;

    thread_local! {
        /// Creating the tables takes three times as long as compressing 1 KiB. They grow to 1.3 MiB for large messages.
        static ZSTD: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) };
    }

    pub(crate) fn compress(encoding: Encoding, message: &[u8]) -> Result<Vec<u8>> {
        match encoding {
            Encoding::Gzip => {
                let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
                encoder.write_all(message)?;
                encoder.finish()
            }
            Encoding::Deflate => {
                let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
                encoder.write_all(message)?;
                encoder.finish()
            }
            Encoding::Zstd => ZSTD.with_borrow_mut(|kept| {
                let new = || Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL);
                let compressor = kept.take().map_or_else(new, Ok)?;
                kept.insert(compressor).compress(message)
            }),
        }
    }

    /// Decompresses at most one byte more than the limit, so that the caller can detect messages over the limit.
    pub(crate) fn decompress(
        encoding: Encoding,
        message: &[u8],
        limit_bytes: usize,
        reserve: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Vec<u8>> {
        let mut output = Output::new(limit_bytes.saturating_add(1), reserve);
        match encoding {
            // Some senders set the flag of an empty message without running their encoder.
            _ if message.is_empty() => Ok(Vec::new()),
            Encoding::Gzip => Inflater::new(message, output).gzip(),
            Encoding::Deflate => Inflater::new(message, output).zlib(),
            Encoding::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(message)?;
                decoder.window_log_max(MAX_WINDOW_LOG)?;
                let mut len = 0;
                while len < output.max_bytes {
                    output.make_room(len)?;
                    match decoder.read(&mut output.bytes[len..])? {
                        0 => break,
                        read => len += read,
                    }
                }
                output.bytes.truncate(len);
                Ok(output.bytes)
            }
        }
    }
}

#[cfg(not(feature = "compression"))]
mod codecs {
    use std::io::Result;

    use super::Encoding;

    pub(crate) const fn compress(encoding: Encoding, _: &[u8]) -> Result<Vec<u8>> {
        match encoding {}
    }

    pub(crate) const fn decompress(
        encoding: Encoding,
        _: &[u8],
        _: usize,
        _: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Vec<u8>> {
        match encoding {}
    }
}

#[cfg(test)]
#[cfg(feature = "compression")]
mod tests {
    use super::*;
    use crate::message::Code;

    #[test]
    fn messages_come_back_and_are_never_longer_than_allowed() {
        for encoding in Encoding::ALL {
            for message in [vec![], vec![1, 2, 3], vec![7; 100_000]] {
                let compressed = encoding.compress(&message).unwrap();
                let back = encoding
                    .decompress(&compressed, message.len(), "/a/B", |_| Ok(()))
                    .unwrap();
                assert_eq!(back, message);
                if let Some(limit) = message.len().checked_sub(1) {
                    let status = encoding
                        .decompress(&compressed, limit, "/a/B", |_| Ok(()))
                        .unwrap_err();
                    assert_eq!(status.code(), Code::ResourceExhausted);
                }
                if !compressed.is_empty() {
                    let cut = &compressed[..compressed.len() - 1];
                    let status = encoding
                        .decompress(cut, 1 << 20, "/a/B", |_| Ok(()))
                        .unwrap_err();
                    assert_eq!(status.code(), Code::Internal, "{}", encoding.name());
                }
            }
            let status = encoding
                .decompress(b"nonsense", 100, "/a/B", |_| Ok(()))
                .unwrap_err();
            assert_eq!(status.code(), Code::Internal);
        }
    }

    #[test]
    fn a_bomb_is_a_refusal() {
        for encoding in Encoding::ALL {
            let bomb = encoding.compress(&vec![0; 64 << 20]).unwrap();
            assert!(bomb.len() < 1 << 20);
            let status = encoding
                .decompress(&bomb, 1 << 20, "/a/B", |_| Ok(()))
                .unwrap_err();
            assert_eq!(status.code(), Code::ResourceExhausted);
        }
    }

    #[test]
    fn the_output_is_reserved_before_it_is_allocated() {
        for encoding in Encoding::ALL {
            let bomb = encoding.compress(&vec![0; 8 << 20]).unwrap();
            let reserve = |bytes| match bytes {
                ..=1_000_000 => Ok(()),
                _ => Err(Status::resource_exhausted("no room")),
            };
            let allocated = allocation_counter::measure(|| {
                let status = encoding.decompress(&bomb, 10 << 20, "/a/B", reserve);
                assert_eq!(status.unwrap_err().message(), "no room");
            });
            // A buffer that grows may exist twice for a moment.
            assert!(allocated.bytes_max < 2 * 1_000_000, "{allocated:?}");
        }
    }

    #[test]
    fn gzip_may_have_several_members_and_not_any_number() {
        let member = |data: &[u8]| Encoding::Gzip.compress(data).unwrap();
        let joined = |members: &[Vec<u8>]| members.concat();
        let two = joined(&[member(b"one "), member(b""), member(b"two")]);
        let back = Encoding::Gzip
            .decompress(&two, 7, "/a/B", |_| Ok(()))
            .unwrap();
        assert_eq!(back, b"one two");
        let status = Encoding::Gzip
            .decompress(&two, 6, "/a/B", |_| Ok(()))
            .unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        // Data after the last member is not accepted as padding.
        let status =
            Encoding::Gzip.decompress(&joined(&[member(b"a"), vec![0; 20]]), 9, "/a/B", |_| Ok(()));
        assert_eq!(status.unwrap_err().code(), Code::Internal);
        let bomb = member(b"").repeat(257);
        let status = Encoding::Gzip
            .decompress(&bomb, 9, "/a/B", |_| Ok(()))
            .unwrap_err();
        assert_eq!(status.code(), Code::Internal);
        assert!(status.message().contains("256 members"), "{status}");
        let most = member(b"").repeat(256);
        assert!(
            Encoding::Gzip
                .decompress(&most, 9, "/a/B", |_| Ok(()))
                .is_ok()
        );
    }

    #[test]
    fn what_the_other_side_accepts_is_chosen_by_our_preference() {
        let header = b"identity, gzip ,zstd";
        assert!(listed(header, Encoding::ALL).eq([Encoding::Zstd, Encoding::Gzip]));
        assert!(listed(header, &[Encoding::Gzip]).eq([Encoding::Gzip]));
        assert!(listed(b"GZip ;q=0.5, zstd;q=0.0", Encoding::ALL).eq([Encoding::Gzip]));
        assert_eq!(listed(b"identity", Encoding::ALL).next(), None);
        assert_eq!(names(Encoding::ALL), "identity,zstd,gzip,deflate");
    }

    #[test]
    fn a_message_may_be_empty_but_has_nothing_after_its_end() {
        for encoding in Encoding::ALL {
            assert_eq!(
                encoding.decompress(b"", 9, "/a/B", |_| Ok(())).unwrap(),
                b""
            );
            let longer = [encoding.compress(b"a").unwrap(), b"the rest".into()].concat();
            encoding
                .decompress(&longer, 9, "/a/B", |_| Ok(()))
                .unwrap_err();
        }
    }
}
