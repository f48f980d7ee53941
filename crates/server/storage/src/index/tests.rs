use std::path::{Path, PathBuf};

use super::*;
use crate::disk::memory::MemoryDisk;

const BASE: Offset = Offset(1000);

fn location() -> (MemoryDisk, Arc<LogLocation>) {
    let disk = MemoryDisk::new();
    crate::disk::Disk::create_dir_all(&disk, Path::new("/d")).unwrap();
    let location = LogLocation::new(disk.shared(), PathBuf::from("/d"));
    (disk, location)
}

fn entry(n: i64) -> OffsetEntry {
    OffsetEntry { offset: Offset(BASE.0 + 10 * n), position: 100 * n as u32 }
}

/// Returns an index with `count` entries at offsets 1010, 1020 …, of which `count / 512 * 512` are in the
/// file.
fn filled(location: &LogLocation, count: i64) -> OffsetIndex {
    let index = OffsetIndex::empty();
    (1..=count).for_each(|n| index.append(location, BASE, entry(n)).unwrap());
    index
}

#[test]
fn the_floor_is_found_in_memory_and_in_the_file() {
    let (_, location) = location();
    for count in [0, 1, 5, 511, 512, 513, 1300] {
        let index = filled(&location, count);
        let reopened = OffsetIndex::in_file();
        index.flush(&location, BASE).unwrap();
        for index in [index, reopened] {
            for offset in [0, 999, 1000, 1009, 1010, 1011, 1019, 1020, 6110, 6119, 6120, 6129, 6130, 99_999] {
                let expect = ((offset - BASE.0) / 10).min(count);
                let expect = (offset >= 1010 && expect > 0).then(|| entry(expect));
                assert_eq!(index.floor(&location, BASE, Offset(offset)).unwrap(), expect, "{count} {offset}");
            }
            assert_eq!(index.last(&location, BASE).unwrap(), (count > 0).then(|| entry(count)));
            assert_eq!(index.size_bytes(&location, BASE).unwrap(), 8 * count as usize);
        }
        location.disk().remove_file(&location.path(FileKind::OffsetIndex, BASE)).unwrap();
    }
}

#[test]
fn a_truncated_index_accepts_appends() {
    let (_, location) = location();
    for (count, kept) in [(1300, 1200), (1300, 1024), (1300, 3), (1300, 0), (4, 2), (4, 4)] {
        let index = filled(&location, count);
        index.truncate(&location, BASE, |e| e.offset <= entry(kept).offset).unwrap();
        assert_eq!(index.last(&location, BASE).unwrap(), (kept > 0).then(|| entry(kept)));
        index.append(&location, BASE, entry(5000)).unwrap();
        index.flush(&location, BASE).unwrap();
        let index = OffsetIndex::in_file();
        assert_eq!(index.size_bytes(&location, BASE).unwrap(), 8 * (kept as usize + 1));
        assert_eq!(index.last(&location, BASE).unwrap(), Some(entry(5000)));
        assert!(index.is_sane(&location, BASE, false).unwrap());
        location.disk().remove_file(&location.path(FileKind::OffsetIndex, BASE)).unwrap();
    }
}

#[test]
fn padding_of_zeros_is_not_entries() {
    let (disk, location) = location();
    for (entries, padding) in [(0, 0), (0, 3), (1, 7), (5, 1000), (5, 0)] {
        let mut bytes = Vec::new();
        (1..=entries).for_each(|n| entry(n).encode(BASE, &mut bytes));
        bytes.resize(bytes.len() + 8 * padding, 0);
        disk.set_content(&location.path(FileKind::OffsetIndex, BASE), &bytes);
        let index = OffsetIndex::in_file();
        assert_eq!(index.size_bytes(&location, BASE).unwrap(), 8 * entries as usize, "{entries} {padding}");
        assert_eq!(index.last(&location, BASE).unwrap(), (entries > 0).then(|| entry(entries)));
        index.append(&location, BASE, entry(9)).unwrap();
        assert_eq!(index.floor(&location, BASE, Offset(99_999)).unwrap(), Some(entry(9)));
    }
}

#[test]
fn the_sanity_check_detects_corruption() {
    let (disk, location) = location();
    let check = |bytes: &[u8], expect: bool| {
        disk.set_content(&location.path(FileKind::TimeIndex, BASE), bytes);
        assert_eq!(TimeIndex::in_file().is_sane(&location, BASE, false).unwrap(), expect, "{bytes:?}");
    };
    let at = |timestamps: &[i64]| {
        let mut bytes = Vec::new();
        for timestamp in timestamps {
            TimeEntry { timestamp: *timestamp, offset: BASE }.encode(BASE, &mut bytes);
        }
        bytes
    };
    check(&[], true);
    check(&at(&[5]), true);
    check(&at(&[5, 6]), true);
    check(&at(&[5, 4]), false);
    check(&at(&[5, 6])[..20], false);
    location.disk().remove_file(&location.path(FileKind::TimeIndex, BASE)).unwrap();
    assert!(!TimeIndex::in_file().is_sane(&location, BASE, false).unwrap());
}
