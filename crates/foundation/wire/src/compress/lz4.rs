//! The subset of the LZ4 frame format that Kafka uses.
//!
//! ```text
//! magic 04 22 4d 18 | FLG | BD | [content size 8] | HC | block … | end mark 0 (u32) | [content checksum 4]
//! FLG: version 01 in bits 7–6, independent blocks 5, block checksums 4, content size 3, content checksum 2
//! BD:  greatest block size in bits 6–4: 4 = 64 KiB … 7 = 4 MiB
//! HC:  second byte of the xxHash32 over FLG, BD and content size
//! block: length u32 (top bit: stored, not compressed) | bytes | [checksum 4]        all little endian
//! ```

use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};

use super::window::{HISTORY, InvalidOffset, Window};
use super::xxhash::xxh32;
use super::{CompressionType, DecompressError};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION: u8 = 0b0100_0000;
const INDEPENDENT: u8 = 0b0010_0000;
/// The top bit of a block's length: its bytes are stored as they are.
const STORED: u32 = 1 << 31;
/// The uncompressed block size, as in Kafka's Java writer.
const BLOCK_SIZE: usize = 64 * 1024;
/// The BD byte that announces `BLOCK_SIZE`.
const BLOCK_SIZE_ID: u8 = 4 << 4;

/// A frame encoder, whose hash table and partly filled block are reused from batch to batch.
pub(super) struct Encoder {
    table: CompressTable,
    block: Vec<u8>,
}

impl Encoder {
    pub(super) fn new() -> Self {
        Self { table: CompressTable::large(), block: Vec::new() }
    }

    pub(super) fn start(&mut self, out: &mut Vec<u8>) {
        self.block.clear();
        let descriptor = [VERSION | INDEPENDENT, BLOCK_SIZE_ID];
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&descriptor);
        out.push((xxh32(&descriptor) >> 8) as u8);
    }

    pub(super) fn write(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        while !input.is_empty() {
            // A full block is compressed straight from the input, without a copy.
            if self.block.is_empty() && input.len() >= BLOCK_SIZE {
                put_block(&mut self.table, &input[..BLOCK_SIZE], out);
                input = &input[BLOCK_SIZE..];
                continue;
            }

            let (now, later) = input.split_at(input.len().min(BLOCK_SIZE - self.block.len()));
            self.block.extend_from_slice(now);
            input = later;
            if self.block.len() == BLOCK_SIZE {
                self.flush(out);
            }
        }
    }

    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        if !self.block.is_empty() {
            self.flush(out);
        }
        out.extend_from_slice(&[0; 4]);
    }

    fn flush(&mut self, out: &mut Vec<u8>) {
        put_block(&mut self.table, &self.block, out);
        self.block.clear();
    }
}

/// Appends one block with its length field. A block that compression does not shrink is stored as it is.
fn put_block(table: &mut CompressTable, block: &[u8], out: &mut Vec<u8>) {
    let at = out.len();
    out.resize(at + 4 + get_maximum_output_size(block.len()), 0);
    let length = compress_into_with_table(block, &mut out[at + 4..], table).expect("room for the worst case");

    let length_field = if length < block.len() {
        out.truncate(at + 4 + length);
        length as u32
    } else {
        out.truncate(at + 4);
        out.extend_from_slice(block);
        block.len() as u32 | STORED
    };
    out[at..at + 4].copy_from_slice(&length_field.to_le_bytes());
}

const CORRUPT: fn(&'static str) -> DecompressError =
    |what| DecompressError::Corrupt(CompressionType::Lz4, what);
const TRUNCATED: DecompressError = DecompressError::Truncated(CompressionType::Lz4);
const BLOCK_CHECKSUMS: u8 = 0b0001_0000;
const CONTENT_SIZE: u8 = 0b0000_1000;
const CONTENT_CHECKSUM: u8 = 0b0000_0100;
const RESERVED: u8 = 0b0000_0011;

/// The state of a frame decoder. Like Kafka's, it accepts one frame of independent blocks without a
/// dictionary, and ignores the content size, the content checksum and any trailing bytes.
#[derive(Default)]
pub(super) struct Decoder {
    stage: Stage,
    ignore_header_checksum: bool,
    /// The frame's FLG byte.
    flags: u8,
    /// The greatest size of a block, before and after decompression.
    block_limit: usize,
    /// Where the current block's bytes end in the input.
    block_end: usize,
    /// Whether the current block is stored uncompressed.
    stored: bool,
    /// The uncompressed bytes that the block may still produce.
    block_left: usize,
    /// The literals of the current sequence that are not yet in the window.
    literals: usize,
    /// The token's match length, which excludes the minimum of 4.
    token_copy_length: usize,
    /// The bytes of the current match that are not yet in the window.
    copy_left: usize,
    /// How far back in the output the current match starts.
    copy_offset: usize,
}

/// The part of the frame that the decoder reads next.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    #[default]
    Header,
    BetweenBlocks,
    Token,
    /// Literals, and after them the offset of a copy.
    Literals,
    Copy,
    End,
}

impl Decoder {
    pub(super) fn start(&mut self) {
        *self = Self::default();
    }

    /// Starts a frame from a wrapper message of magic 0, whose writers computed the header checksum over the wrong
    /// bytes.
    pub(super) fn start_ignoring_header_checksum(&mut self) {
        *self = Self { ignore_header_checksum: true, ..Self::default() };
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
            match self.stage {
                Stage::Header => self.header(input, at)?,
                Stage::BetweenBlocks => self.start_block(input, at, window)?,
                Stage::Token | Stage::Literals | Stage::Copy => {
                    self.fill(&input[..self.block_end], at, window)?;
                }
                Stage::End => return Ok(0),
            }
        }
    }

    /// Validates the frame header at the start of `input`, keeps its flags and block size, and sets `at` to the first
    /// block.
    fn header(&mut self, input: &[u8], at: &mut usize) -> Result<(), DecompressError> {
        let [m0, m1, m2, m3, flags, block_descriptor] = *input.first_chunk::<6>().ok_or(TRUNCATED)?;
        if [m0, m1, m2, m3] != MAGIC {
            return Err(CORRUPT("no frame"));
        }
        if flags & 0b1100_0000 != VERSION || flags & RESERVED != 0 {
            return Err(CORRUPT("unknown version or flags"));
        }
        if flags & INDEPENDENT == 0 {
            return Err(CORRUPT("dependent blocks"));
        }

        self.block_limit = match block_descriptor {
            0x40 => 64 * 1024,
            0x50 => 256 * 1024,
            0x60 => 1024 * 1024,
            0x70 => 4 * 1024 * 1024,
            _ => return Err(CORRUPT("unknown block size")),
        };
        self.flags = flags;

        // The checksum follows the 6 fixed bytes and the optional content size, and covers all but the magic number.
        let end = 6 + if flags & CONTENT_SIZE != 0 { 8 } else { 0 };
        let checksum = *input.get(end).ok_or(TRUNCATED)?;
        if !self.ignore_header_checksum && checksum != (xxh32(&input[4..end]) >> 8) as u8 {
            return Err(CORRUPT("wrong header checksum"));
        }

        *at = end + 1;
        self.stage = Stage::BetweenBlocks;
        Ok(())
    }

    /// Reads the next block's length field, or the frame's end mark. A small block is decoded here in one piece.
    fn start_block(
        &mut self,
        input: &[u8],
        at: &mut usize,
        window: &mut Window,
    ) -> Result<(), DecompressError> {
        let length_field = u32::from_le_bytes(*input[*at..].first_chunk().ok_or(TRUNCATED)?);
        *at += 4;

        // A length of 0 is the end mark. A content checksum after it must be complete, but is not verified.
        if length_field == 0 {
            if self.flags & CONTENT_CHECKSUM != 0 && input.len() - *at < 4 {
                return Err(TRUNCATED);
            }
            self.stage = Stage::End;
            return Ok(());
        }

        self.stored = length_field & STORED != 0;
        let length = (length_field & !STORED) as usize;
        if length > self.block_limit {
            return Err(CORRUPT("block exceeds the maximum block size"));
        }
        let block = input[*at..].get(..length).ok_or(TRUNCATED)?;
        self.block_end = *at + length;
        if self.flags & BLOCK_CHECKSUMS != 0 {
            let checksum = input[self.block_end..].first_chunk().ok_or(TRUNCATED)?;
            if u32::from_le_bytes(*checksum) != xxh32(block) {
                return Err(CORRUPT("wrong block checksum"));
            }
        }

        if !self.stored && self.block_limit <= HISTORY {
            // For blocks up to `HISTORY`, the library's one-shot decoder is faster than streaming.
            let decoded = window.whole_block(self.block_limit, |out| decompress_into(block, out));
            decoded.map_err(|_| CORRUPT("invalid block"))?;
            *at = self.block_end + self.checksum_length();
            return Ok(());
        }

        // Other blocks are streamed through the window. A stored block is treated as one run of literals.
        window.start_block();
        self.block_left = self.block_limit;
        self.literals = if self.stored { length } else { 0 };
        self.token_copy_length = 0;
        self.stage = if self.stored { Stage::Literals } else { Stage::Token };
        Ok(())
    }

    /// Decodes until the block ends or the window is full.
    fn fill(&mut self, block: &[u8], at: &mut usize, window: &mut Window) -> Result<(), DecompressError> {
        while !window.is_full() {
            match self.stage {
                Stage::Token => self.token(block, at)?,
                Stage::Literals if self.literals > 0 => {
                    let count = window.literals(&block[*at..], self.literals);
                    *at += count;
                    self.literals -= count;
                }
                // A block ends with literals, not with a copy.
                Stage::Literals if *at == block.len() => {
                    *at += self.checksum_length();
                    self.stage = Stage::BetweenBlocks;
                    break;
                }
                Stage::Literals => self.start_copy(block, at)?,
                Stage::Copy if self.copy_left > 0 => {
                    let count = window.repeat(self.copy_offset, self.copy_left);
                    self.copy_left -= count.map_err(|InvalidOffset| CORRUPT("copy from before the block"))?;
                }
                Stage::Copy => self.stage = Stage::Token,
                Stage::Header | Stage::BetweenBlocks | Stage::End => unreachable!("only inside a block"),
            }
        }
        Ok(())
    }

    /// Reads the token that starts a sequence, which gives the lengths of the literals and of the match.
    #[inline]
    fn token(&mut self, block: &[u8], at: &mut usize) -> Result<(), DecompressError> {
        let token = next_byte(block, at)?;
        self.literals = length(usize::from(token >> 4), block, at)?;
        self.token_copy_length = usize::from(token & 15);
        if self.literals > block.len() - *at {
            return Err(TRUNCATED);
        }
        self.stage = Stage::Literals;
        self.spend(self.literals)
    }

    /// Reads the offset and the rest of the length of a match.
    #[inline]
    fn start_copy(&mut self, block: &[u8], at: &mut usize) -> Result<(), DecompressError> {
        self.copy_offset = usize::from(u16::from_le_bytes([next_byte(block, at)?, next_byte(block, at)?]));
        self.copy_left = 4 + length(self.token_copy_length, block, at)?;
        self.stage = Stage::Copy;
        self.spend(self.copy_left)
    }

    fn checksum_length(&self) -> usize {
        if self.flags & BLOCK_CHECKSUMS != 0 { 4 } else { 0 }
    }

    /// Counts `bytes` of output against the maximum block size.
    fn spend(&mut self, bytes: usize) -> Result<(), DecompressError> {
        self.block_left =
            self.block_left.checked_sub(bytes).ok_or(CORRUPT("block exceeds the maximum block size"))?;
        Ok(())
    }
}

/// Reads a length. A nibble of 15 is extended by the following bytes, up to the first that is not 255.
#[inline]
fn length(nibble: usize, block: &[u8], at: &mut usize) -> Result<usize, DecompressError> {
    let mut length = nibble;
    if nibble == 15 {
        loop {
            let byte = next_byte(block, at)?;
            length += usize::from(byte);
            if byte != 255 {
                break;
            }
        }
    }
    Ok(length)
}

#[inline]
fn next_byte(block: &[u8], at: &mut usize) -> Result<u8, DecompressError> {
    let byte = block.get(*at).ok_or(TRUNCATED)?;
    *at += 1;
    Ok(*byte)
}
