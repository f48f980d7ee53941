//! One file, identified by its inode, and the read position in it.

use std::fs::{File, Metadata};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use connect::{Error, OffsetMap, Result, SchemaAndValue};
use serde_json::{Value as Json, json};

use super::record_splitter::{RecordSplitter, mark};
use super::rows::{self, Columns, Format, Kind};

/// The fields of a file's source partition and offset: `{"file": "logs/*.csv", "number": "65:1234"}` →
/// `{"position": 120, "record": 7, "begin": "6e616d65", "crc": 1, "separator": ";", "columns": […]}`.
/// Until a file has been rotated away and read to its end, its offset also has `"following": "logs/a.csv"`, and
/// `"created"` in microseconds.
pub(super) const FILE: &str = "file";
pub(super) const POSITION: &str = "position";
const NUMBER: &str = "number";
const RECORD: &str = "record";
const BEGIN: &str = "begin";
const CRC: &str = "crc";
const SEPARATOR: &str = "separator";
const COLUMNS: &str = "columns";
pub(super) const FOLLOWING: &str = "following";
const CREATED: &str = "created";

/// A file counts as unchanged while this many bytes at its start, and `WINDOW` bytes before the position, are the same.
const BEGIN_SIZE: usize = 64;
const WINDOW: usize = 4096;
const READ_SIZE: usize = 256 * 1024;
const RECORD_MAX: usize = 64 * 1024 * 1024;
/// The number of records from which a file's columns are detected.
const SAMPLE_RECORDS: usize = 20;
/// An unterminated last line is a record once the file has been unchanged for this long.
const QUIET: Duration = Duration::from_millis(1500);
/// Replaces `QUIET` for a file that is being appended to, whose writer may flush in the middle of a line.
const QUIET_WHILE_GROWING: Duration = Duration::from_secs(60);

/// A file in the directory, and whether its name matches.
pub(super) type Entry = (PathBuf, Metadata, bool);

/// A file that is being followed.
pub(super) struct Tail {
    path: PathBuf,
    pub(super) number: String,
    /// The creation time, which tells an unread file from a later one with the same inode. Not every file system has
    /// it.
    created_us: Option<u64>,
    /// Whether reading continues from a stored offset that fits this file.
    pub(super) continues: bool,
    /// Whether a stored offset says that this file is being followed.
    pub(super) is_stored_as_followed: bool,
    /// The first bytes of the file, up to `BEGIN_SIZE`.
    begin: Vec<u8>,
    file: Option<File>,
    format: Format,
    splitter: RecordSplitter,
    pub(super) partition: Arc<OffsetMap>,
    /// The file position of `buffer[0]`.
    position: u64,
    buffer: Vec<u8>,
    /// The length of the consumed part of `buffer`. The last `WINDOW` consumed bytes are kept, for the checksum.
    taken: usize,
    /// How many records were read, for messages.
    record: u64,
    columns: Option<Columns>,
    /// The file no longer has a matching name, so it ends with its current content.
    renamed: bool,
    /// Whether the last read has reached the end of the file.
    ended: bool,
    /// The file's length and change time at the last listing.
    stamp: Option<(u64, i64, i64)>,
    /// When new bytes were last read.
    changed: Instant,
    /// Whether the end of the file was reached while it was not empty.
    was_drained: bool,
    /// Whether the file has grown since its end was reached.
    is_growing: bool,
    /// Whether the file was removed before it was read to its end.
    is_cut_short: bool,
}

/// Identifies a file for as long as it exists, whatever its name.
pub(super) fn number(metadata: &Metadata) -> String {
    format!("{}:{}", metadata.dev(), metadata.ino())
}

fn failed(what: &str, path: &Path, error: &std::io::Error) -> Error {
    Error::fatal(format!("cannot {what} {}: {error}", path.display()))
}

fn checksum(bytes: &[u8]) -> u64 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().into()
}

pub(super) fn partition(configured_path: &str, metadata: &Metadata) -> OffsetMap {
    OffsetMap::from_iter([
        (FILE.to_owned(), configured_path.into()),
        (NUMBER.to_owned(), number(metadata).into()),
    ])
}

/// Returns the [`number`] in a source partition.
pub(super) fn number_in(partition: &OffsetMap) -> &str {
    partition.get(NUMBER).and_then(Json::as_str).unwrap_or_default()
}

fn created_us(metadata: &Metadata) -> Option<u64> {
    metadata.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_micros().try_into().ok()
}

/// Starts a file at `stored`, or at its beginning if that offset belongs to other content. Returns `None` if the file is gone.
pub(super) fn begin(
    configured_path: &str,
    (path, metadata, named): &Entry,
    stored: Option<OffsetMap>,
    format: &Format,
) -> Result<Option<Tail>> {
    let partition = partition(configured_path, metadata);
    let mut tail = Tail {
        path: path.to_owned(),
        number: number(metadata),
        created_us: created_us(metadata),
        continues: false,
        is_stored_as_followed: false,
        begin: Vec::new(),
        file: None,
        format: format.clone(),
        splitter: RecordSplitter::new(format.encoding, format.kind == Kind::Csv),
        partition: Arc::new(partition),
        position: 0,
        buffer: Vec::new(),
        taken: 0,
        record: 0,
        columns: None,
        renamed: !named,
        ended: false,
        stamp: None,
        changed: Instant::now(),
        was_drained: false,
        is_growing: false,
        is_cut_short: false,
    };

    // The file is opened only to compare it with the offset, and is closed again because the caller may not want it.
    // `FOLLOWING` marks the offset of a file that an earlier task was still following.
    if let Some(stored) = stored {
        if !tail.open()? {
            return Ok(None);
        }
        tail.resume(&stored)?;
        tail.is_stored_as_followed = tail.continues && stored.contains_key(FOLLOWING);
        tail.close();
    }
    Ok(Some(tail))
}

impl Tail {
    /// Returns false if the path no longer leads to this file.
    pub(super) fn open(&mut self) -> Result<bool> {
        if self.file.is_none() {
            connect::path_policy::check(&self.path)?;
            self.file = match File::open(&self.path) {
                Ok(file) => {
                    file.metadata().is_ok_and(|metadata| number(&metadata) == self.number).then_some(file)
                }
                Err(error) if error.kind() == std::io::ErrorKind::NotFound || self.renamed => None,
                Err(error) => return Err(failed("open", &self.path, &error)),
            };
        }
        Ok(self.file.is_some())
    }

    /// Releases the descriptor until the next read.
    pub(super) fn close(&mut self) {
        self.file = None;
        self.buffer.shrink_to_fit();
    }

    /// Reads `length` bytes, or up to the end of the file.
    fn read_at(&self, position: u64, length: usize) -> Result<Vec<u8>> {
        let file = self.file.as_ref().expect("the caller has opened it");
        let (mut bytes, mut filled) = (vec![0; length], 0);
        while filled < length {
            match file
                .read_at(&mut bytes[filled..], position + filled as u64)
                .map_err(|error| failed("read", &self.path, &error))?
            {
                0 => break,
                count => filled += count,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// Moves to a stored offset, unless it belongs to other content.
    fn resume(&mut self, stored: &OffsetMap) -> Result<()> {
        let integer = |name: &str| stored.get(name).and_then(Json::as_u64);
        let text = |name: &str| stored.get(name).and_then(Json::as_str).unwrap_or_default();
        let position = integer(POSITION).unwrap_or(0);
        let length = position.min(WINDOW as u64) as usize;
        let (begin, window) = (self.read_at(0, BEGIN_SIZE)?, self.read_at(position - length as u64, length)?);

        // At position 0 there is no content to compare, so only the creation time tells this file from a later one
        // with the same inode.
        if position == 0 {
            self.continues = integer(CREATED) == self.created_us;
            return Ok(());
        }

        // If the file is too short, or differs at its start or before the position, it is read from its beginning.
        if window.len() < length
            || !hex::encode(&begin).starts_with(text(BEGIN))
            || integer(CRC).is_some_and(|crc| crc != checksum(&window))
        {
            return Ok(());
        }

        // The bytes before the position stay in the buffer as already consumed, because the checksum of the next
        // offset and the check for an overwritten file need them.
        self.position = position - length as u64;
        self.buffer = window;
        self.taken = length;
        self.record = integer(RECORD).unwrap_or(0);
        self.was_drained = true;
        self.continues = true;
        self.set_begin(begin);
        let names = stored.get(COLUMNS).and_then(|names| serde_json::from_value(names.clone()).ok());
        self.columns = text(SEPARATOR)
            .bytes()
            .next()
            .zip(names)
            .map(|(separator, names)| Columns::new(separator, names));
        Ok(())
    }

    fn set_begin(&mut self, begin: Vec<u8>) {
        self.splitter = RecordSplitter::new(
            mark(&begin).map(|(encoding, _)| encoding).or(self.format.encoding),
            self.splitter.quoted,
        );
        self.begin = begin;
    }

    pub(super) fn consumed(&self) -> u64 {
        self.position + self.taken as u64
    }

    /// Returns whether an earlier task has seen this very file, and has read nothing of it.
    pub(super) fn was_awaited(&self) -> bool {
        self.is_stored_as_followed && self.consumed() == 0 && self.created_us.is_some()
    }

    /// Returns whether the file has been rotated away and fully read.
    pub(super) fn is_finished(&self) -> bool {
        self.renamed && self.ended
    }

    /// Returns the file's path if unread records were removed with it.
    pub(super) fn lost_path(&self) -> Option<&std::path::Path> {
        self.is_cut_short.then_some(&*self.path)
    }

    /// Returns whether the file has been rotated away but has unread records.
    pub(super) fn is_rotated_and_unread(&self) -> bool {
        self.renamed && !self.ended
    }

    /// Updates the state from a listing. `entry` is the file's directory entry, if it still has one, and `named` tells
    /// whether its name matches.
    pub(super) fn update_from_listing(&mut self, entry: Option<(&Path, &Metadata)>, named: bool) {
        let stamp = entry.map(|(_, metadata)| (metadata.len(), metadata.ctime(), metadata.ctime_nsec()));
        // File times are coarse, so a file that changed a moment ago is read even if its stamp is the same.
        self.ended &= named && stamp == self.stamp && self.changed.elapsed() > QUIET;
        self.renamed = !named;
        self.stamp = stamp;
        if let Some((path, _)) = entry {
            path.clone_into(&mut self.path);
        }
    }

    /// Returns the source offset at which reading resumes.
    pub(super) fn offset(&self) -> OffsetMap {
        let mut offset = OffsetMap::new();
        offset.insert(POSITION.to_owned(), self.consumed().into());
        offset.insert(RECORD.to_owned(), self.record.into());
        offset.insert(
            BEGIN.to_owned(),
            hex::encode(&self.begin[..self.consumed().min(self.begin.len() as u64) as usize]).into(),
        );
        offset.insert(
            CRC.to_owned(),
            checksum(&self.buffer[self.taken.saturating_sub(WINDOW)..self.taken]).into(),
        );

        if let Some(columns) = &self.columns {
            offset.insert(SEPARATOR.to_owned(), char::from(columns.separator).to_string().into());
            offset.insert(COLUMNS.to_owned(), json!(columns.names));
        }
        if !self.is_finished() {
            offset.insert(FOLLOWING.to_owned(), self.path.to_string_lossy().into());
            offset.extend(self.created_us.map(|time| (CREATED.to_owned(), time.into())));
        }
        offset
    }

    /// The next record, or its raw text with the reason why it cannot be read. `None` if there is none yet.
    pub(super) fn next(&mut self) -> Result<Option<(SchemaAndValue, Option<Error>)>> {
        loop {
            let needs_columns = self.format.kind == Kind::Csv && self.columns.is_none();
            if needs_columns && self.find_columns()? {
                continue;
            }

            // `cut(0)` gives the length of the next buffered record, without and with its terminator.
            let Some((length, with_end)) = self.cut(0).filter(|_| !needs_columns) else {
                if self.ended {
                    return Ok(None);
                }
                self.ended = !self.fill()?;
                continue;
            };

            let start = self.taken;
            self.taken += with_end;
            let (before, bytes) = self.buffer[..start + length].split_at(start);
            // Skip the terminator of a line that was already returned without it.
            if bytes.is_empty()
                && self.record > 0
                && !before.ends_with(self.splitter.line_feed())
                && self.buffer[..self.taken].ends_with(self.splitter.line_feed())
            {
                continue;
            }

            self.record += 1;
            match self.parse(bytes) {
                Ok(Some(value)) => return Ok(Some((value, None))),

                // The record holds no row.
                Ok(None) => {}
                Err(error) => {
                    let error = error.within(format!("record {} of {}", self.record, self.path.display()));
                    return Ok(Some((rows::line(String::from_utf8_lossy(bytes).into_owned()), Some(error))));
                }
            }
        }
    }

    fn parse(&self, bytes: &[u8]) -> Result<Option<SchemaAndValue>> {
        if [b"\xff\xfe\0\0", b"\0\0\xfe\xff"].iter().any(|mark| self.begin.starts_with(*mark)) {
            return Err(Error::data("UTF-32 is not supported"));
        }
        // Western text in UTF-16 is also valid UTF-8, in which every second character is zero.
        let zeros = self.begin.iter().take(8).filter(|byte| **byte == 0).count();
        if zeros == 4 && self.format.encoding.is_none() && mark(&self.begin).is_none() {
            return Err(Error::data(
                "it looks like UTF-16 without a byte order mark: name the file's encoding in charset, such as utf-16le",
            ));
        }

        let text = self.splitter.read(bytes).ok_or_else(|| {
            let name = self.splitter.encoding.name();
            Error::data(format!(
                "it is not valid {name}: name the file's encoding in charset, such as windows-1252"
            ))
        })?;
        match (&self.format.kind, &self.columns) {
            (Kind::Csv, _) if self.taken == self.buffer.len() && self.cut_terminated(bytes).is_none() => {
                Err(Error::data("a quotation mark is never closed"))
            }
            (Kind::Csv, Some(columns)) => {
                columns.read(&text, self.taken == self.buffer.len() && self.buffer.ends_with(bytes))
            }
            (Kind::Json, _) => rows::json(text),
            _ => Ok(Some(rows::line(text))),
        }
    }

    fn separators(&self) -> &[u8] {
        let known =
            self.columns.as_ref().map(|columns| &columns.separator).or(self.format.separator.as_ref());
        known.map_or(&spreadsheets::SEPARATORS, std::slice::from_ref)
    }

    /// Whether the writer seems to have finished.
    fn is_complete(&self) -> bool {
        self.ended
            && (self.renamed
                || self.changed.elapsed() >= if self.is_growing { QUIET_WHILE_GROWING } else { QUIET })
    }

    /// The length of the buffered record after `skip` bytes, without and with its terminator. The rest of a complete
    /// file is a record even without a terminator.
    fn cut(&self, skip: usize) -> Option<(usize, usize)> {
        let rest = &self.buffer[self.taken + skip..];
        if let Some(lengths) = self.splitter.cut(rest, self.separators()) {
            return Some(lengths);
        }
        if rest.is_empty() || !self.is_complete() {
            return None;
        }
        let length = self.cut_terminated(rest).unwrap_or(rest.len()).min(rest.len());
        Some((length, rest.len()))
    }

    /// The length that the record would have if a line feed followed.
    fn cut_terminated(&self, bytes: &[u8]) -> Option<usize> {
        Some(self.splitter.cut(&[bytes, self.splitter.line_feed()].concat(), self.separators())?.0)
    }

    /// Reads more bytes into the buffer, starting over if the file was overwritten. Returns false at the end of the
    /// file.
    fn fill(&mut self) -> Result<bool> {
        if !self.open()? {
            self.is_cut_short = self.renamed && !self.was_drained;
            return Ok(false);
        }

        let dropped = self.taken.saturating_sub(WINDOW);
        self.buffer.drain(..dropped);
        self.position += dropped as u64;
        self.taken -= dropped;
        if self.buffer.len() > RECORD_MAX {
            let (record, path) = (self.record + 1, self.path.display());
            return Err(Error::fatal(format!(
                "record {record} of {path} is longer than 64 MiB: is a quotation mark missing?"
            )));
        }

        // The start of the file and the end of the buffer are read again, to notice if the file was overwritten.
        let overlap = self.buffer.len().saturating_sub(WINDOW);
        let read = self.read_at(self.position + overlap as u64, READ_SIZE.max(self.buffer.len()))?;
        let begin = self.read_at(0, BEGIN_SIZE)?;
        let Some(new) = read.strip_prefix(&self.buffer[overlap..]).filter(|_| begin.starts_with(&self.begin))
        else {
            self.rewind();
            // An inode that was reused under another name is not this file.
            return Ok(!self.renamed);
        };

        if new.is_empty() {
            self.was_drained = !self.buffer.is_empty();
            return Ok(false);
        }
        self.buffer.extend_from_slice(new);
        self.changed = Instant::now();
        self.is_growing = self.was_drained;

        // A byte order mark at the start of the file is skipped.
        if self.consumed() == 0 {
            self.taken = mark(&self.buffer).map_or(0, |(_, length)| length);
        }
        self.set_begin(begin);
        Ok(true)
    }

    /// Forgets everything that was read, so that reading starts again at the beginning of the file.
    fn rewind(&mut self) {
        self.position = 0;
        self.taken = 0;
        self.record = 0;
        self.columns = None;
        self.was_drained = false;
        self.is_growing = false;
        self.buffer.clear();
        self.begin.clear();
    }

    /// Finds the header among the first buffered records, and consumes everything above the rows. Returns false if
    /// more records are needed.
    fn find_columns(&mut self) -> Result<bool> {
        let (mut ends, mut first) = (vec![0], Vec::new());
        while first.len() < SAMPLE_RECORDS
            && let Some((length, with_end)) = self.cut(ends[first.len()])
        {
            let start = ends[first.len()];
            let bytes = &self.buffer[self.taken + start..][..length];
            let (text, _) = self.splitter.encoding.decode_without_bom_handling(bytes);
            first.push(text.into_owned());
            ends.push(start + with_end);
        }

        if first.is_empty() || first.len() < SAMPLE_RECORDS && !self.ended {
            return Ok(false);
        }

        let found = Columns::find(&self.format, &first, first.len() < SAMPLE_RECORDS && !self.renamed);
        let Some((columns, above)) = found.map_err(|error| error.within(self.path.display()))? else {
            return Ok(false);
        };
        self.columns = Some(columns);
        self.record += above as u64;
        self.taken += ends[above];
        Ok(true)
    }
}
