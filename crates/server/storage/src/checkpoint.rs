//! Kafka's offset checkpoint files: small text files that are replaced atomically.
//!
//! ```text
//! 0                  version
//! 2                  number of entries
//! orders 0 17        entries: topic, partition, offset
//! orders 1 42
//! ```
//! A file with a malformed entry or the wrong entry count is rejected as a whole; only `repair` salvages
//! entries. Checked by `offsets_are_read_as_kafka_writes_them`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use base::ids::{Offset, PartitionIndex};

use crate::disk::{Disk, read_file, replace_file};
use crate::error::{Error, IoContext};
use crate::file_names::TopicPartition;

/// The checkpoint file of recovery points. Everything below a log's recovery point is fsynced.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The checkpoint file of log start offsets, for logs that are tiered or start above their first segment's base
/// offset.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The checkpoint file of high watermarks.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The checkpoint file of the first dirty offsets of compacted partitions.
pub const FIRST_DIRTY: &str = "cleaner-offset-checkpoint";

/// All checkpoint files of a log directory.
pub(crate) const ALL: [&str; 4] = [RECOVERY_POINTS, HIGH_WATERMARKS, LOG_STARTS, FIRST_DIRTY];

/// Offsets by partition.
pub type Offsets = BTreeMap<TopicPartition, Offset>;

const VERSION: &str = "0";

/// Reads a checkpoint file. Returns no offsets if it does not exist.
///
/// # Errors
/// An I/O operation failed, or the file is corrupt.
pub fn read_offsets(disk: &dyn Disk, path: &Path) -> Result<Offsets, Error> {
    let mut offsets = Offsets::new();
    read_lines(disk, path, |line| {
        let (partition, offset) = parse_entry(line)?;
        offsets.insert(partition, offset);
        Some(())
    })?;
    Ok(offsets)
}

/// Returns the well-formed entries of a possibly corrupt file.
///
/// # Errors
/// An I/O operation failed.
pub(crate) fn salvage_offsets(disk: &dyn Disk, path: &Path) -> Result<Offsets, Error> {
    let bytes = read_file(disk, path).context("read", path)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).lines().skip(2).filter_map(parse_entry).collect())
}

fn parse_entry(line: &str) -> Option<(TopicPartition, Offset)> {
    let mut words = line.split_ascii_whitespace();
    let topic = words.next()?.to_owned();
    let partition = PartitionIndex(words.next()?.parse().ok()?);
    let offset = Offset(words.next()?.parse().ok()?);
    words.next().is_none().then_some((TopicPartition { topic, partition }, offset))
}

/// Atomically replaces the file with these offsets.
///
/// # Errors
/// An I/O operation failed; the file has either its old or its new content.
pub fn write_offsets(disk: &dyn Disk, path: &Path, offsets: &Offsets) -> Result<(), Error> {
    let mut text = head(offsets.len());
    for (partition, offset) in offsets {
        let _ = writeln!(text, "{} {} {offset}", partition.topic, partition.partition);
    }
    replace_file(disk, path, text.as_bytes()).context("write", path)
}

/// Returns the version and count lines.
pub(crate) fn head(count: usize) -> String {
    format!("{VERSION}\n{count}\n")
}

/// Passes each entry line to `on_entry`, which returns `None` if the line is malformed. A missing file has no entries.
pub(crate) fn read_lines(
    disk: &dyn Disk,
    path: &Path,
    mut on_entry: impl FnMut(&str) -> Option<()>,
) -> Result<(), Error> {
    let Some(bytes) = read_file(disk, path).context("read", path)? else { return Ok(()) };
    let damaged =
        |line: usize, reason: &str| Error::corrupt(path, line as u64, format!("line {line}: {reason}"));
    let text = std::str::from_utf8(&bytes).map_err(|_| damaged(1, "not text"))?;

    let mut lines = text.lines().enumerate().map(|(number, line)| (number + 1, line));
    match lines.next() {
        None => return Ok(()),
        Some((_, version)) if version.trim() == VERSION => {}
        Some((line, _)) => return Err(damaged(line, "unknown version")),
    }
    let count: usize = lines
        .next()
        .and_then(|(_, count)| count.trim().parse().ok())
        .ok_or_else(|| damaged(2, "no number of entries"))?;

    let mut found = 0;
    for (number, line) in lines {
        on_entry(line).ok_or_else(|| damaged(number, "malformed entry"))?;
        found += 1;
    }
    if found != count {
        return Err(damaged(2, &format!("expected {count} entries, found {found}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;

    const PATH: &str = "/data/checkpoint";

    #[test]
    fn offsets_are_read_as_kafka_writes_them() {
        let check = |text: &str, expect: Option<&[(&str, i32, i64)]>| {
            let disk = MemoryDisk::new();
            disk.set_content(Path::new(PATH), text.as_bytes());
            let expect = expect.map(|entries| {
                let entry =
                    |&(topic, partition, offset)| (TopicPartition::new(topic, partition), Offset(offset));
                entries.iter().map(entry).collect::<Offsets>()
            });
            assert_eq!(read_offsets(&disk, Path::new(PATH)).ok(), expect, "{text:?}");
        };
        check("0\n2\norders 0 17\nb 1 42\n", Some(&[("orders", 0, 17), ("b", 1, 42)]));
        check("0\n0\n", Some(&[]));
        check("", Some(&[]));
        check("1\n0\n", None);
        check("0\n", None);
        check("0\n2\norders 0 17\n", None);
        check("0\n1\norders 0 17\norders 1 17\n", None);
        check("0\n1\norders 0\n", None);
        check("0\n1\norders 0 17 8\n", None);
        check("0\n1\norders x 17\n", None);
        check("0\n-1\n", None);
    }

    #[test]
    fn content_round_trips() {
        let disk = MemoryDisk::new();
        disk.create_dir_all(Path::new("/data")).unwrap();
        assert_eq!(read_offsets(&disk, Path::new(PATH)).unwrap(), Offsets::new());
        let offsets: Offsets =
            [(TopicPartition::new("a", 0), Offset(1)), (TopicPartition::new("a", 10), Offset(2))].into();
        write_offsets(&disk, Path::new(PATH), &offsets).unwrap();
        assert_eq!(read_offsets(&disk, Path::new(PATH)).unwrap(), offsets);
        assert_eq!(read_file(&disk, Path::new(PATH)).unwrap().unwrap(), b"0\n2\na 0 1\na 10 2\n");
    }
}
