//! Walks the batch headers of a range of a log, without reading the records.

use std::io;
use std::ops::Range;

use wire::batch::{BATCH_HEADER_SIZE, Batch, BatchError, LogEntry};
use wire::piece::{FileRange, Piece};

/// The bytes read at once, so that small batches share a system call.
const CHUNK: usize = 4096;

/// The fields of a record batch's header that acquisition needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogBatch {
    /// The first offset. `None` for message formats 0 and 1, whose headers only have the last.
    pub first_offset: Option<i64>,
    /// One past the last offset.
    pub end_offset: i64,
    /// The batch's byte positions in the range.
    pub bytes: Range<usize>,
    /// Whether the batch is a transaction marker, or has no records left after compaction.
    pub has_no_data: bool,
    /// The producer id of a transactional batch.
    pub transaction: Option<i64>,
}

/// An iterator over the whole batches of a range.
pub struct LogBatches<'a> {
    piece: &'a Piece,
    position: usize,
    /// The bytes last read from `piece`, which begin at `chunk_position`.
    chunk: Piece,
    chunk_position: usize,
}

impl<'a> LogBatches<'a> {
    /// Starts at the first byte of `piece`.
    pub fn new(piece: &'a Piece) -> Self {
        Self { piece, position: 0, chunk: Piece::default(), chunk_position: 0 }
    }

    /// Reads the next batch's header. Returns `None` if the range ends inside that batch.
    fn read(&mut self) -> io::Result<Option<LogBatch>> {
        let length = self.piece.len();
        if self.chunk_position + self.chunk.len() < length.min(self.position + BATCH_HEADER_SIZE) {
            self.chunk =
                slice(self.piece, self.position..length.min(self.position + CHUNK)).to_bytes()?.into();
            self.chunk_position = self.position;
        }

        let chunk = self.chunk.to_bytes()?;
        let header = chunk.get(self.position - self.chunk_position..).unwrap_or_default();
        let batch = match parse(header, self.position) {
            Ok(batch) if batch.bytes.end <= length => batch,
            Ok(_) | Err(BatchError::Torn { .. }) => return Ok(None),
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
        };
        self.position = batch.bytes.end;
        Ok(Some(batch))
    }
}

impl Iterator for LogBatches<'_> {
    type Item = io::Result<LogBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.position >= self.piece.len() {
            return None;
        }
        self.read().transpose()
    }
}

fn parse(bytes: &[u8], position: usize) -> Result<LogBatch, BatchError> {
    let entry = LogEntry::peek(bytes)?;
    let mut batch = LogBatch {
        first_offset: None,
        end_offset: entry.offset.0.saturating_add(1),
        bytes: position..position + entry.size,
        has_no_data: false,
        transaction: None,
    };
    if entry.magic >= 2 {
        let header = Batch::parse_header(bytes)?;
        batch.first_offset = Some(header.base_offset().0);
        batch.end_offset = header.next_offset().0;
        batch.has_no_data = header.attributes().is_control() || header.record_count() == 0;
        batch.transaction = header.attributes().is_transactional().then(|| header.producer_id().0);
    }
    Ok(batch)
}

/// Returns a byte range of a piece, without copying.
pub fn slice(piece: &Piece, bytes: Range<usize>) -> Piece {
    match piece {
        Piece::Memory(memory) => Piece::Memory(memory.slice(bytes)),
        Piece::File(range) => Piece::File(FileRange {
            file: range.file.clone(),
            position: range.position + bytes.start as u64,
            length: bytes.len(),
        }),
    }
}
