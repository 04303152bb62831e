//! Decompresses gzip (RFC 1952) and zlib (RFC 1950) in a time that is proportional to the data.
//!
//! A block of deflate can have 10 bits, but its tables take as much time as thousands of bytes of data. flate2 does not report blocks, so
//! this module drives the decoder below flate2, and counts them.

use std::io::{Error, ErrorKind, Result};

use flate2::{Crc, bufread::GzDecoder};
use miniz_oxide::inflate::{
    TINFLStatus,
    core::{
        DecompressorOxide, decompress,
        inflate_flags::{
            TINFL_FLAG_PARSE_ZLIB_HEADER, TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY,
            TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
        },
    },
};

/// A decompressed message, whose memory is reserved before it is allocated.
pub(super) struct Output<'a> {
    pub(super) bytes: Vec<u8>,
    /// Decompression stops without an error after this many bytes.
    pub(super) max_bytes: usize,
    reserve: &'a mut dyn FnMut(usize) -> bool,
}

impl<'a> Output<'a> {
    pub(super) fn new(max_bytes: usize, reserve: &'a mut dyn FnMut(usize) -> bool) -> Self {
        Self {
            bytes: Vec::new(),
            max_bytes,
            reserve,
        }
    }

    /// Makes sure that initialized bytes follow the first `len`, which is less than the maximum.
    pub(super) fn make_room(&mut self, len: usize) -> Result<()> {
        if len < self.bytes.len() {
            return Ok(());
        }
        let room = len
            .clamp(MIN_ROOM_BYTES, MAX_ROOM_BYTES)
            .min(self.max_bytes - len);
        if len + room > self.bytes.capacity() {
            let capacity = (len + len / 2).clamp(len + room, self.max_bytes);
            if !(self.reserve)(capacity) {
                return Err(ErrorKind::OutOfMemory.into());
            }
            self.bytes.reserve_exact(capacity - len);
        }
        self.bytes.extend_from_slice(&[0; MAX_ROOM_BYTES][..room]);
        Ok(())
    }
}

/// Decompresses one message.
pub(super) struct Inflater<'a> {
    rest: &'a [u8],
    message_bytes: usize,
    output: Output<'a>,
    blocks: usize,
}

impl<'a> Inflater<'a> {
    pub(super) const fn new(message: &'a [u8], output: Output<'a>) -> Self {
        Self {
            rest: message,
            message_bytes: message.len(),
            output,
            blocks: 0,
        }
    }

    pub(super) fn gzip(mut self) -> Result<Vec<u8>> {
        for _ in 0..MAX_MEMBERS {
            // Reads only the header.
            if GzDecoder::new(&mut self.rest).header().is_none() {
                return Err(Error::other("its header is invalid"));
            }
            let mut crc = Crc::new();
            crc.update(self.stream(0)?);
            if self.output.bytes.len() == self.output.max_bytes {
                return Ok(self.output.bytes);
            }
            let trailer = [crc.sum(), crc.amount()].map(u32::to_le_bytes);
            match self.rest.strip_prefix(trailer.as_flattened()) {
                Some([]) => return Ok(self.output.bytes),
                Some(rest) => self.rest = rest,
                None => return Err(Error::other("its checksum is wrong or missing")),
            }
        }
        Err(Error::other(format!(
            "it has more than {MAX_MEMBERS} members"
        )))
    }

    pub(super) fn zlib(mut self) -> Result<Vec<u8>> {
        self.stream(TINFL_FLAG_PARSE_ZLIB_HEADER)?;
        if !self.rest.is_empty() && self.output.bytes.len() < self.output.max_bytes {
            return Err(Error::other("data follows its end"));
        }
        Ok(self.output.bytes)
    }

    /// Reads a stream of blocks, and returns the output that it has added.
    fn stream(&mut self, flags: u32) -> Result<&[u8]> {
        let flags =
            flags | TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY | TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF;
        let (mut decoder, start, mut len) = (DecompressorOxide::new(), self.output.bytes.len(), 0);
        while start + len < self.output.max_bytes {
            self.output.make_room(start + len)?;
            let (status, read, written) = decompress(
                &mut decoder,
                self.rest,
                &mut self.output.bytes[start..],
                len,
                flags,
            );
            self.rest = &self.rest[read..];
            len += written;
            match status {
                TINFLStatus::Done => break,
                TINFLStatus::HasMoreOutput => {}
                TINFLStatus::BlockBoundary => self.count_block(start + len)?,
                _ => return Err(Error::other("it is corrupt or incomplete")),
            }
        }
        self.output.bytes.truncate(start + len);
        Ok(&self.output.bytes[start..])
    }

    fn count_block(&mut self, output_bytes: usize) -> Result<()> {
        self.blocks += 1;
        let input_bytes = self.message_bytes - self.rest.len();
        let free = (input_bytes / FLUSHED_BLOCK_BYTES).clamp(MIN_FREE_BLOCKS, FREE_BLOCKS);
        if self.blocks > free + input_bytes / BLOCK_INPUT_BYTES + output_bytes / BLOCK_OUTPUT_BYTES
        {
            return Err(Error::other(
                "it has too many tiny blocks (`FREE_BLOCKS`); flush the encoder less often",
            ));
        }
        Ok(())
    }
}

/// Maximum number of members in a `gzip` message. An empty member has only 20 bytes.
const MAX_MEMBERS: usize = 256;

/// Number of blocks that every message may have. It is small, because a stream can have many short messages.
const MIN_FREE_BLOCKS: usize = 8;
/// Mean size of the blocks of an encoder that is flushed after each byte.
const FLUSHED_BLOCK_BYTES: usize = 3;
/// Number of such blocks that a message may have.
const FREE_BLOCKS: usize = 2048;
/// Compressed bytes that permit one more block. With its least memory, zlib ends a block after 127 symbols.
const BLOCK_INPUT_BYTES: usize = 32;
/// Decompressed bytes that permit one more block.
const BLOCK_OUTPUT_BYTES: usize = 2048;

/// Smallest and largest step in which the output is initialized.
const MIN_ROOM_BYTES: usize = 1024;
const MAX_ROOM_BYTES: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    #[test]
    fn tiny_blocks_are_limited_over_all_members() {
        // Five bytes hold four empty blocks.
        let blocks = |count: usize| [b"\x02\x08\x20\x80\0".repeat(count / 4), vec![3, 0]].concat();
        let gzip = |count| [&b"\x1f\x8b\x08\0\0\0\0\0\0\0"[..], &blocks(count), &[0; 8]].concat();
        let zlib = |count| [&b"\x78\x01"[..], &blocks(count), &[0, 0, 0, 1]].concat();
        Inflater::new(&gzip(MIN_FREE_BLOCKS), Output::new(9, &mut |_| true))
            .gzip()
            .unwrap();
        Inflater::new(&zlib(MIN_FREE_BLOCKS), Output::new(9, &mut |_| true))
            .zlib()
            .unwrap();
        for result in [
            Inflater::new(
                &[1, 2].map(|it| gzip(it * MIN_FREE_BLOCKS)).concat(),
                Output::new(9, &mut |_| true),
            )
            .gzip(),
            Inflater::new(&zlib(2 * MIN_FREE_BLOCKS), Output::new(9, &mut |_| true)).zlib(),
        ] {
            assert!(result.unwrap_err().to_string().contains("tiny blocks"));
        }
    }

    #[test]
    fn an_encoder_may_flush_often() {
        let data = Vec::from_iter((0..100_000_u32).flat_map(u32::to_le_bytes));
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        for part in data.chunks(128) {
            encoder.write_all(part).unwrap();
            encoder.flush().unwrap();
        }
        let mut message = encoder.finish().unwrap();
        assert!(
            Inflater::new(&message, Output::new(1 << 20, &mut |_| true))
                .gzip()
                .unwrap()
                == data
        );
        let checksum = message.len() - 8;
        message[checksum] ^= 1;
        assert!(
            Inflater::new(&message, Output::new(1 << 20, &mut |_| true))
                .gzip()
                .is_err()
        );
    }
}
