//! Snappy, in the framing that xerial's Java library invented and Kafka uses.
//!
//! ```text
//! 82 'S' 'N' 'A' 'P' 'P' 'Y' 00 | version i32 = 1 | compatible version i32 = 1 | chunk …
//! chunk: length i32 | one raw snappy block
//! raw block: uncompressed length, uvarint | literals and copies
//! ```
//! Some clients send one raw block without any framing. Java's reader accepts such a block, and so does this decoder.

use super::window::{HISTORY, InvalidOffset, Window};
use super::{CompressionType, DecompressError};

/// The first bytes of the framing.
const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// The uncompressed chunk size, as in the Java writer.
const CHUNK_SIZE: usize = 32 * 1024;

/// An encoder whose hash table and partly filled chunk are reused from batch to batch.
pub(super) struct Encoder {
    snap: snap::raw::Encoder,
    chunk: Vec<u8>,
}

impl Encoder {
    pub(super) fn new() -> Self {
        Self { snap: snap::raw::Encoder::new(), chunk: Vec::new() }
    }

    pub(super) fn start(&mut self, out: &mut Vec<u8>) {
        self.chunk.clear();
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&1i32.to_be_bytes());
        out.extend_from_slice(&1i32.to_be_bytes());
    }

    pub(super) fn write(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        while !input.is_empty() {
            // A full chunk is compressed straight from the input, without a copy.
            if self.chunk.is_empty() && input.len() >= CHUNK_SIZE {
                self.snap.put_chunk(&input[..CHUNK_SIZE], out);
                input = &input[CHUNK_SIZE..];
                continue;
            }

            let (now, later) = input.split_at(input.len().min(CHUNK_SIZE - self.chunk.len()));
            self.chunk.extend_from_slice(now);
            input = later;
            if self.chunk.len() == CHUNK_SIZE {
                self.flush(out);
            }
        }
    }

    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        if !self.chunk.is_empty() {
            self.flush(out);
        }
    }

    fn flush(&mut self, out: &mut Vec<u8>) {
        self.snap.put_chunk(&self.chunk, out);
        self.chunk.clear();
    }
}

trait PutChunk {
    /// Appends `chunk` as a length and one raw snappy block.
    fn put_chunk(&mut self, chunk: &[u8], out: &mut Vec<u8>);
}

impl PutChunk for snap::raw::Encoder {
    fn put_chunk(&mut self, chunk: &[u8], out: &mut Vec<u8>) {
        let at = out.len();
        out.resize(at + 4 + snap::raw::max_compress_len(chunk.len()), 0);
        let length = self.compress(chunk, &mut out[at + 4..]).expect("there is room for the worst case");
        out[at..at + 4].copy_from_slice(&(length as i32).to_be_bytes());
        out.truncate(at + 4 + length);
    }
}

const CORRUPT: fn(&'static str) -> DecompressError =
    |what| DecompressError::Corrupt(CompressionType::Snappy, what);
const TRUNCATED: DecompressError = DecompressError::Truncated(CompressionType::Snappy);
/// The largest declared compression ratio for which a block is decoded in one piece. Few real blocks exceed
/// it.
const MAX_ONE_SHOT_RATIO: usize = 8;
/// The size of the magic and the two version fields, which are ignored.
const FRAMING_SIZE: usize = 16;

/// The state of a stream decoder. The library's decoder would allocate a block's declared size, up to 4 GiB. This
/// decoder allocates at most [`MAX_ONE_SHOT_RATIO`] times the compressed size, and streams larger blocks through a
/// fixed window. In a streamed block, a copy from beyond the window's history is treated as corrupt, although the
/// format allows such a copy.
#[derive(Default)]
pub(super) struct Decoder {
    /// Whether the input has xerial's framing, as opposed to being one raw block.
    framed: bool,
    started: bool,
    /// Where the current block's compressed bytes end.
    block_end: usize,
    /// The block's declared uncompressed bytes that are not yet decoded.
    block_left: u64,
    /// The literals of the current element that are not yet in the window.
    literals: usize,
    /// The bytes of the current copy that are not yet in the window.
    copy_left: usize,
    /// How far back in the output the current copy starts.
    copy_offset: usize,
}

impl Decoder {
    pub(super) fn start(&mut self) {
        *self = Self::default();
    }

    /// Decompresses from `input[*at..]` into `out`, and advances `at`. Returns the bytes written; 0 at the end.
    pub(super) fn read(
        &mut self,
        input: &[u8],
        at: &mut usize,
        window: &mut Window,
        out: &mut [u8],
    ) -> Result<usize, DecompressError> {
        loop {
            let count = window.take(out);
            if count > 0 {
                return Ok(count);
            }

            if *at == self.block_end && self.literals == 0 && self.copy_left == 0 {
                if self.block_left != 0 {
                    return Err(CORRUPT("block shorter than its declared length"));
                }
                if !self.start_block(input, at, window)? {
                    return Ok(0);
                }
            }
            self.fill(&input[..self.block_end], at, window)?;
        }
    }

    /// Starts the next block. Returns false at the end of the stream.
    fn start_block(
        &mut self,
        input: &[u8],
        at: &mut usize,
        window: &mut Window,
    ) -> Result<bool, DecompressError> {
        if !self.started {
            self.started = true;
            self.framed = input.len() >= FRAMING_SIZE && input.starts_with(&MAGIC);
            if self.framed {
                *at = FRAMING_SIZE;
            } else {
                return self.start_raw(input, at, input.len(), window).map(|()| true);
            }
        }

        // Framed streams may be concatenated, so another framing header can precede any chunk.
        while self.framed && input.len() - *at >= FRAMING_SIZE && input[*at..].starts_with(&MAGIC) {
            *at += FRAMING_SIZE;
        }

        // An unframed input has only one block. As in Java, an incomplete chunk length also ends the stream.
        let (true, Some(length)) = (self.framed, input[*at..].first_chunk::<4>()) else {
            return Ok(false);
        };
        let length =
            usize::try_from(i32::from_be_bytes(*length)).map_err(|_| CORRUPT("negative chunk length"))?;
        *at += 4;
        if length > input.len() - *at {
            return Err(TRUNCATED);
        }
        self.start_raw(input, at, *at + length, window).map(|()| true)
    }

    /// Reads the declared length of the raw block `input[*at..end]`, and starts to decode the block.
    fn start_raw(
        &mut self,
        input: &[u8],
        at: &mut usize,
        end: usize,
        window: &mut Window,
    ) -> Result<(), DecompressError> {
        self.block_end = end;
        self.block_left = 0;
        let start = *at;

        for shift in [0, 7, 14, 21, 28] {
            let byte = next_byte(&input[..end], at)?;
            self.block_left |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return self.decode_or_start(&input[start..end], at, window);
            }
        }
        Err(CORRUPT("length of more than five bytes"))
    }

    /// Decodes a block in one piece, which is faster, or starts streaming it if its declared size is too
    /// large.
    fn decode_or_start(
        &mut self,
        block: &[u8],
        at: &mut usize,
        window: &mut Window,
    ) -> Result<(), DecompressError> {
        let length = self.block_left as usize;
        if length > HISTORY.max(MAX_ONE_SHOT_RATIO * block.len()) {
            window.start_block();
            return Ok(());
        }

        self.block_left = 0;
        *at = self.block_end;
        let decoded = window.whole_block(length, |out| snap::raw::Decoder::new().decompress(block, out));
        decoded.map_err(|_| CORRUPT("invalid block"))
    }

    /// Decodes until the block ends or the window is full.
    fn fill(&mut self, block: &[u8], at: &mut usize, window: &mut Window) -> Result<(), DecompressError> {
        while !window.is_full() {
            if self.literals > 0 {
                let count = window.literals(&block[*at..], self.literals);
                *at += count;
                self.literals -= count;
            } else if self.copy_left > 0 {
                let count = window.repeat(self.copy_offset, self.copy_left);
                self.copy_left -= count.map_err(|InvalidOffset| CORRUPT("copy from before the block"))?;
            } else if *at < block.len() {
                self.read_element(block, at)?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Reads one tag: a run of literals or a copy. The low two bits of the tag give its kind, and the other six its
    /// length field.
    #[inline]
    fn read_element(&mut self, block: &[u8], at: &mut usize) -> Result<(), DecompressError> {
        let tag = next_byte(block, at)?;
        let length = match tag & 3 {
            // Literals. A length field of 60 to 63 means that the length follows in 1 to 4 bytes.
            0 => {
                let length = match tag >> 2 {
                    short @ 0..60 => usize::from(short),
                    long => little_endian(block, at, usize::from(long) - 59)?,
                };
                self.literals = length + 1;
                if self.literals > block.len() - *at {
                    return Err(TRUNCATED);
                }
                self.literals
            }
            // A short copy with an offset of 11 bits.
            1 => {
                self.copy_offset = usize::from(tag >> 5) << 8 | usize::from(next_byte(block, at)?);
                self.copy_left = 4 + usize::from(tag >> 2 & 7);
                self.copy_left
            }
            // A copy with an offset of two or four bytes.
            width => {
                self.copy_offset = little_endian(block, at, if width == 2 { 2 } else { 4 })?;
                self.copy_left = 1 + usize::from(tag >> 2);
                self.copy_left
            }
        };

        match self.block_left.checked_sub(length as u64) {
            Some(block_left) => self.block_left = block_left,
            None => return Err(CORRUPT("block longer than its declared length")),
        }
        Ok(())
    }
}

#[inline]
fn next_byte(block: &[u8], at: &mut usize) -> Result<u8, DecompressError> {
    let byte = block.get(*at).ok_or(TRUNCATED)?;
    *at += 1;
    Ok(*byte)
}

fn little_endian(block: &[u8], at: &mut usize, bytes: usize) -> Result<usize, DecompressError> {
    let mut value = 0;
    for index in 0..bytes {
        value |= usize::from(next_byte(block, at)?) << (8 * index);
    }
    Ok(value)
}
