//! The scrub of the offset, time and transaction indexes.

use super::clean::{clean, compacted, keyed, marker, sync};
use super::*;
use crate::disk::read_file;
use crate::file_names::FileKind;

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Interleaved transactions of three producers, which span segments. Some are empty, and some stay open.
fn transactions(disk: &MemoryDisk, config: LogConfig, seed: u64) -> Log {
    let (mut log, mut random) = (Log::create(spec(disk.shared(), config), now(0)).unwrap(), Random(seed));
    let mut sequences = [0; 3];
    for _ in 0..80 {
        let (id, timestamp) = (random.below(3) as usize, random.below(1_000) as i64);
        if random.below(3) == 0 {
            let marker = marker(id as i64, 0, random.below(2) == 0, timestamp);
            log.stage(now(0), EPOCH, marker, Origin::Coordinator).unwrap();
            log.write_staged(now(0)).unwrap();
            log.set_high_watermark(log.ends().log_end);
        } else {
            let builder = BatchBuilder::new(Compression::None)
                .producer(ProducerId(id as i64), ProducerEpoch(0), Sequence(sequences[id]))
                .transactional(true);
            append(&mut log, now(0), keyed(builder, timestamp, &[(Some(["a", "b", "c"][id]), Some("v"))]))
                .unwrap();
            sequences[id] += 1;
        }
    }
    log
}

fn damaged(log: &Log) -> Vec<Offset> {
    let bases = log.segments().iter().map(|segment| segment.base()).collect::<Vec<_>>();
    bases.into_iter().filter(|base| !log.reader().has_intact_indexes(*base, now(0)).unwrap()).collect()
}

/// Everything that a consumer learns from the indexes.
fn lookups(log: &Log) -> String {
    let (reader, end) = (log.reader(), log.ends().log_end);
    let aborted =
        (1..=end.0).flat_map(|up_to| reader.aborted_transactions(Offset::ZERO, Offset(up_to)).unwrap());
    let aborted: Vec<_> =
        aborted.map(|entry| (entry.producer_id, entry.first_offset, entry.last_offset)).collect();
    let by_time: Vec<_> = (0..1_000).step_by(37).map(|at| reader.offset_for_timestamp(at).unwrap()).collect();
    format!("{aborted:?} {by_time:?} {:?}", reader.offset_of_max_timestamp().unwrap())
}

#[test]
fn intact_indexes_are_not_reported_after_truncation_deletion_and_compaction() {
    for seed in 0..30 {
        let disk = disk();
        let mut log = transactions(&disk, LogConfig { segment_bytes: 1000, ..compacted() }, seed);
        assert_eq!(damaged(&log), [], "seed {seed}");
        log.truncate_to(Offset(70), now(0)).unwrap();
        assert_eq!(damaged(&log), [], "seed {seed}");
        log.advance_log_start(Offset(seed as i64)).unwrap();
        log.delete_old_segments(now(0)).unwrap();
        assert_eq!(damaged(&log), [], "seed {seed}");
        sync(&mut log, now(0)).unwrap();
        clean(&mut log, now(2_000)).unwrap();
        assert_eq!(damaged(&log), [], "seed {seed}");
    }
}

#[test]
fn damaged_indexes_are_rebuilt() {
    let mut rebuilt = 0;
    for seed in 0..150 {
        let (disk, mut random) = (disk(), Random(seed));
        let log = transactions(&disk, small_config(), seed % 10);
        let expected = lookups(&log);
        let base = log.segments()[random.below(log.segments().len() as u64) as usize].base();
        let kind =
            [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex][seed as usize % 3];
        let path = kind.path(&log.dir(), base);
        let checkpoint = log.close(now(0)).unwrap();
        let Some(mut bytes) = read_file(&disk, &path).unwrap().filter(|bytes| !bytes.is_empty()) else {
            continue;
        };
        let is_removed = random.below(3) == 0;
        let position = random.below(bytes.len() as u64) as usize;
        bytes[position] ^= 1 << random.below(8);
        match is_removed {
            true => disk.remove_file(&path).unwrap(),
            false => disk.set_content(&path, &bytes),
        }
        let recovery = Recovery { high_watermark: checkpoint.high_watermark, ..Recovery::NEW };
        let mut log = open(&disk, small_config(), recovery, now(0));
        if is_removed && kind == FileKind::TransactionIndex {
            assert!(log.reader().check_transaction_index(base, now(0)).is_err(), "seed {seed}");
        }
        for base in damaged(&log) {
            assert!(log.rebuild_indexes(base, now(0)).unwrap());
            rebuilt += 1;
        }
        assert_eq!((damaged(&log), lookups(&log)), (Vec::new(), expected), "seed {seed}: {}", path.display());
    }
    assert!(rebuilt > 50, "{rebuilt}");
}
