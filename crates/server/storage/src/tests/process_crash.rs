//! Recovery after a process crash: the page cache survives, so only the log's tail is checked.

use super::*;
use crate::disk::memory::Crash;
use crate::disk::read_file;
use crate::file_names::FileKind;

/// One segment with an index entry for each batch but the first, so that some of them are in the file and
/// some are not.
fn config() -> LogConfig {
    LogConfig { index_interval_bytes: 1, ..LogConfig::default() }
}

/// More batches than an index buffers. Every third does not raise the largest timestamp.
const BATCHES: i64 = 1300;

fn timestamp(n: i64) -> i64 {
    if n % 3 == 2 { n / 2 } else { n }
}

fn log(disk: &MemoryDisk, batches: i64) -> Log {
    let mut log = Log::create(spec(disk.shared(), config()), now(0)).unwrap();
    for n in 0..batches {
        append(&mut log, now(0), idempotent(1, 0, n as i32, &[(timestamp(n), "0123456789")])).unwrap();
    }
    log
}

fn path(kind: FileKind) -> PathBuf {
    kind.path(&Path::new(DATA).join("t-0"), Offset(0))
}

fn indexes(log: &Log) -> (usize, usize) {
    log.segments()[0].indexes_bytes().unwrap()
}

#[test]
fn buffered_index_entries_are_rebuilt() {
    for batches in [0, 1, 511, 513, 1023, 1024, 1025, BATCHES] {
        let disk = disk();
        let before = log(&disk, batches);
        let (expect, producers) = (indexes(&before), before.producers().clone());
        drop(before);
        disk.crash(Crash::KeepAll);
        let mut log = open(&disk, config(), PROCESS_CRASH, now(0));
        assert_eq!(log.ends().log_end, Offset(batches));
        assert_eq!(log.ends().durable_end, Offset(0), "nothing was synced");
        assert_eq!(indexes(&log), expect, "{batches}");
        assert_eq!(log.producers(), &producers);
        for requested in (0..batches).step_by(100) {
            let found = log.reader().offset_for_timestamp(requested).unwrap().map(|found| found.offset.0);
            assert_eq!(
                found,
                (requested..batches).find(|n| timestamp(*n) >= requested),
                "{batches}: {requested}"
            );
        }
        append(&mut log, now(0), idempotent(1, 0, batches as i32, &[(0, "x")])).unwrap();
        assert_eq!(read_all(&log.reader(), 1 << 20).len() as i64, batches + 1);
        // The rebuilt indexes are valid after a clean shutdown too.
        let checkpoint = log.close(now(0)).unwrap();
        let clean = Recovery { recovery_point: checkpoint.recovery_point, ..Recovery::NEW };
        assert_eq!(open(&disk, config(), clean, now(0)).ends().log_end, Offset(batches + 1));
    }
}

#[test]
fn only_the_last_batch_is_verified() {
    let disk = disk();
    drop(log(&disk, BATCHES));
    disk.crash(Crash::KeepAll);
    let whole = read_file(&disk, &path(FileKind::Log)).unwrap().unwrap();
    let size = whole.len() / BATCHES as usize;
    let end_with = |damaged: i64, recovery: Recovery| {
        let disk = disk.copy();
        let mut bytes = whole.clone();
        bytes[damaged as usize * size + size - 4] ^= 1;
        disk.set_content(&path(FileKind::Log), &bytes);
        open(&disk, config(), recovery, now(0)).ends().log_end.0
    };
    assert_eq!(end_with(700, POWER_LOSS), 700);
    assert_eq!(end_with(700, PROCESS_CRASH), BATCHES, "a batch before the tail is not verified");
    assert_eq!(end_with(BATCHES - 1, PROCESS_CRASH), BATCHES - 1, "the last batch is checked");
}

#[test]
fn a_torn_batch_is_truncated() {
    let disk = disk();
    drop(log(&disk, BATCHES));
    disk.crash(Crash::KeepAll);
    let whole = read_file(&disk, &path(FileKind::Log)).unwrap().unwrap();
    for torn in [1, 30, whole.len() / BATCHES as usize - 1] {
        let disk = disk.copy();
        disk.set_content(&path(FileKind::Log), &whole[..whole.len() - torn]);
        let mut log = open(&disk, config(), PROCESS_CRASH, now(0));
        assert_eq!(log.ends().log_end, Offset(BATCHES - 1), "{torn}");
        append(&mut log, now(0), idempotent(1, 0, BATCHES as i32 - 1, &[(0, "again")])).unwrap();
        assert_eq!(read_all(&log.reader(), 1 << 20).len() as i64, BATCHES, "{torn}");
    }
}

#[test]
fn an_inconsistent_index_is_rebuilt() {
    let disk = disk();
    let before = log(&disk, BATCHES);
    let expect = indexes(&before);
    drop(before);
    disk.crash(Crash::KeepAll);
    let index = read_file(&disk, &path(FileKind::OffsetIndex)).unwrap().unwrap();
    let log_bytes = read_file(&disk, &path(FileKind::Log)).unwrap().unwrap();
    let check = |index: &[u8], log_length: usize, end: i64| {
        let disk = disk.copy();
        disk.set_content(&path(FileKind::OffsetIndex), index);
        disk.set_content(&path(FileKind::Log), &log_bytes[..log_length]);
        let log = open(&disk, config(), PROCESS_CRASH, now(0));
        assert_eq!(log.ends().log_end, Offset(end));
        if end == BATCHES {
            assert_eq!(indexes(&log), expect);
        }
        assert_eq!(read_all(&log.reader(), 1 << 20).len() as i64, end);
    };
    let whole = log_bytes.len();
    check(&index, whole, BATCHES);
    check(&index[..index.len() - 1], whole, BATCHES);
    // The last index entry points into a batch, or beyond the end of the file.
    let mut off = index.clone();
    *off.last_mut().unwrap() ^= 1;
    check(&off, whole, BATCHES);
    check(&index, whole / BATCHES as usize * 100, 100);
    check(&index, 0, 0);
}

#[test]
fn periodic_snapshots_bound_the_replay() {
    let disk = disk();
    let mut log = Log::create(spec(disk.shared(), config()), now(0)).unwrap();
    let value = "v".repeat(4100);
    let count = 8500;
    for n in 0..count {
        append(&mut log, now(0), idempotent(1, 0, n, &[(0, &value)])).unwrap();
    }
    let (two, producers) = (log.snapshots.clone(), log.producers().clone());
    assert_eq!(two.len(), 2, "{two:?}");
    drop(log);
    disk.crash(Crash::KeepAll);
    let log = open(&disk, config(), PROCESS_CRASH, now(0));
    assert_eq!(log.producers(), &producers, "all of the last five batches are known, as a retry needs it");
    drop(log);
    // With corrupt snapshots, replay yields the same producer state.
    for damaged in [&two[..1], &two[1..], &two[..]] {
        let disk = disk.copy();
        disk.crash(Crash::KeepAll);
        for snapshot in damaged {
            disk.set_content(
                &Path::new(DATA).join("t-0").join(FileKind::ProducerSnapshot.name(*snapshot)),
                b"x",
            );
        }
        let log = open(&disk, config(), PROCESS_CRASH, now(0));
        assert_eq!(log.producers().to_snapshot(), producers.to_snapshot());
    }
    // Simulate a crash between creating and writing the latest snapshot.
    let unwritten = Path::new(DATA).join("t-0").join(FileKind::ProducerSnapshot.name(two[1]));
    disk.set_content(&unwritten, b"");
    let mut log = open(&disk, config(), PROCESS_CRASH, now(0));
    assert_eq!(log.snapshots, two[..1]);
    assert_eq!(read_file(&disk, &unwritten).unwrap(), None, "the empty snapshot is deleted");
    log.roll(now(0)).unwrap();
    assert_eq!(log.snapshots, [Offset(count.into())], "those of a closed segment go");
}

#[test]
fn preallocated_indexes_are_trimmed_on_close() {
    for batches in [0, 3] {
        let disk = disk();
        drop(log(&disk, batches));
        disk.crash(Crash::KeepAll);
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            disk.set_content(&path(kind), &[0; 960]);
        }
        let log = open(&disk, config(), PROCESS_CRASH, now(0));
        let (offsets, times) = indexes(&log);
        log.close(now(0)).unwrap();
        for (kind, expect) in [(FileKind::OffsetIndex, offsets), (FileKind::TimeIndex, times)] {
            let found = read_file(&disk, &path(kind)).unwrap().unwrap();
            assert_eq!(found.len(), expect, "{kind:?} of {batches} batches");
        }
    }
}

#[test]
fn a_corrupt_last_index_entry_does_not_stop_appends() {
    let disk = disk();
    log(&disk, 10).close(now(0)).unwrap();
    // A far too large offset in the last entry passes the sanity check.
    let mut index = read_file(&disk, &path(FileKind::OffsetIndex)).unwrap().unwrap();
    let last_entry = index.len() - 8;
    index[last_entry] = 0x7f;
    disk.set_content(&path(FileKind::OffsetIndex), &index);
    let mut log = open(&disk, config(), Recovery { recovery_point: Offset(10), ..Recovery::NEW }, now(0));
    for n in 10..20 {
        append(&mut log, now(0), idempotent(1, 0, n, &[(0, "x")])).unwrap();
    }
    assert_eq!(read_all(&log.reader(), 1).len(), 20);
}

#[test]
fn a_corrupt_offset_delta_in_the_replay_does_not_stop_a_shutdown() {
    let disk = disk();
    drop(log(&disk, BATCHES));
    disk.crash(Crash::KeepAll);
    // Producer state replay does not verify CRCs, so it sees a last offset far beyond the log end offset.
    const LAST_OFFSET_DELTA: usize = 23;
    let mut bytes = read_file(&disk, &path(FileKind::Log)).unwrap().unwrap();
    let batch_size = bytes.len() / BATCHES as usize;
    bytes[700 * batch_size + LAST_OFFSET_DELTA] = 0x7f;
    disk.set_content(&path(FileKind::Log), &bytes);
    let log = open(&disk, config(), PROCESS_CRASH, now(0));
    assert_eq!(log.close(now(0)).unwrap().recovery_point, Offset(BATCHES));
}
