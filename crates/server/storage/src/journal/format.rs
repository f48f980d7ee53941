//! The content of a journal file: one frame for each commit. Numbers are big-endian.
//!
//! ```text
//! frame       CRC-32C of the rest u32, length of the entries u32, generation u64, entries
//! batches     1, segment id u64, target, position in the segment u64, length u32, the batches as the segment has them
//! withdrawal  2, segment id u64
//! target      topic id 16 bytes, the segment's base offset i64, length u16, "topic-partition"
//! ```
//! A file ends before the first frame that is invalid, or whose generation differs from that of the file's first
//! frame.

use std::io;
use std::path::{Path, PathBuf};

use base::ids::{Offset, TopicId};
use base::uuid::Uuid;
use bytes::{Buf, BufMut};
use wire::crc::crc32c;

use crate::disk::{File, read_full};
use crate::file_names::{FileKind, TopicPartition};

pub(super) const FRAME_HEADER_BYTES: usize = 16;
const CRC_BYTES: usize = 4;
const BATCHES: u8 = 1;
const WITHDRAWAL: u8 = 2;

/// The segment that batches belong to.
pub(super) struct Target {
    pub(super) topic_id: TopicId,
    pub(super) partition: TopicPartition,
    pub(super) base: Offset,
}

pub(super) enum Entry {
    /// Batches that were written at `position` of a segment. The batches are the last `length` bytes of the encoded
    /// entry.
    Batches { segment_id: u64, target: Target, position: u64, length: usize },
    /// Voids the earlier entries of the segment.
    Withdrawal { segment_id: u64 },
}

/// A frame, with its generation and its position in the journal file.
pub(super) struct Frame {
    pub(super) generation: u64,
    pub(super) position: u64,
    /// The header, which only [`Frame::seal`] fills in, and the entries.
    bytes: Vec<u8>,
}

impl Target {
    pub(super) fn segment_path(&self, log_dir: &Path) -> PathBuf {
        FileKind::Log.path(&log_dir.join(self.partition.dir_name()), self.base)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let name = self.partition.dir_name();
        let mut bytes = Vec::new();
        bytes.put_u128(self.topic_id.0.as_u128());
        bytes.put_i64(self.base.0);
        bytes.put_u16(name.len() as u16);
        bytes.put_slice(name.as_bytes());
        bytes
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let topic_id = TopicId(Uuid::from_u128(bytes.try_get_u128().ok()?));
        let base = Offset(bytes.try_get_i64().ok()?);
        let length = usize::from(bytes.try_get_u16().ok()?);
        let name = std::str::from_utf8(bytes.split_off(..length)?).ok()?;
        if !name.is_ascii() || name.contains('/') {
            return None;
        }
        let (partition, _) = TopicPartition::parse_dir(name)?;
        Some(Self { topic_id, partition, base })
    }
}

impl Entry {
    /// Takes one entry from the start of `bytes`. Returns `None` if the entry is malformed or of an unknown kind.
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let kind = bytes.try_get_u8().ok()?;
        let segment_id = bytes.try_get_u64().ok()?;
        match kind {
            BATCHES => {
                let target = Target::decode(bytes)?;
                let position = bytes.try_get_u64().ok()?;
                let length = bytes.try_get_u32().ok()? as usize;
                bytes.split_off(..length)?;
                Some(Self::Batches { segment_id, target, position, length })
            }
            WITHDRAWAL => Some(Self::Withdrawal { segment_id }),
            _ => None,
        }
    }
}

/// Returns the size of an entry with `length` bytes of batches.
pub(super) fn batches_entry_bytes(target: &[u8], length: usize) -> usize {
    1 + 8 + target.len() + 8 + 4 + length
}

impl Frame {
    pub(super) fn new(generation: u64, position: u64) -> Self {
        Self { generation, position, bytes: vec![0; FRAME_HEADER_BYTES] }
    }

    /// Reads the frame at `position`. Returns `None` if no valid frame is there.
    pub(super) fn read(file: &dyn File, position: u64, file_bytes: u64) -> io::Result<Option<Self>> {
        let mut header = [0; FRAME_HEADER_BYTES];
        read_full(file, &mut header, position)?;
        let mut fields = &header[..];
        let crc = fields.get_u32();
        let size = FRAME_HEADER_BYTES + fields.get_u32() as usize;
        let generation = fields.get_u64();
        if position + size as u64 > file_bytes {
            return Ok(None);
        }

        let mut frame = Self { generation, position, bytes: vec![0; size] };
        read_full(file, &mut frame.bytes, position)?;
        let is_valid = crc == crc32c(&frame.bytes[CRC_BYTES..]);
        Ok(is_valid.then_some(frame))
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn entries(&self) -> &[u8] {
        &self.bytes[FRAME_HEADER_BYTES..]
    }

    pub(super) fn add_batches<'a>(
        &mut self,
        segment_id: u64,
        target: &[u8],
        position: u64,
        length: usize,
        parts: impl Iterator<Item = &'a [u8]>,
    ) {
        self.bytes.reserve(batches_entry_bytes(target, length));
        self.bytes.put_u8(BATCHES);
        self.bytes.put_u64(segment_id);
        self.bytes.put_slice(target);
        self.bytes.put_u64(position);
        self.bytes.put_u32(length as u32);
        for part in parts {
            self.bytes.put_slice(part);
        }
    }

    pub(super) fn add_withdrawal(&mut self, segment_id: u64) {
        self.bytes.put_u8(WITHDRAWAL);
        self.bytes.put_u64(segment_id);
    }

    /// Completes the header, and returns the bytes to write.
    pub(super) fn seal(&mut self) -> &[u8] {
        let length = self.entries().len() as u32;
        let mut fields = &mut self.bytes[CRC_BYTES..FRAME_HEADER_BYTES];
        fields.put_u32(length);
        fields.put_u64(self.generation);
        let crc = crc32c(&self.bytes[CRC_BYTES..]);
        self.bytes[..CRC_BYTES].copy_from_slice(&crc.to_be_bytes());
        &self.bytes
    }
}
