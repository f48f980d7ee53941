//! Reads from the cache of recent batches, against reads from the files.

use super::model::SplitMix;
use super::*;
use crate::batch_cache::{BATCH_BYTES_MAX, BatchCache};
use crate::disk::read_file;
use crate::file_names::FileKind;
use crate::scrub::Patched;

fn cached_log(disk: &MemoryDisk, config: LogConfig, capacity: usize) -> Log {
    let log = Log::create(spec(disk.shared(), config), now(0)).unwrap();
    log.reader().use_cache(&Arc::new(BatchCache::new(capacity)));
    log.reader().set_caching(true);
    log
}

#[test]
fn a_cached_read_equals_a_file_read() {
    let mut hits = 0;
    for seed in 0..20 {
        let mut random = SplitMix(seed);
        let mut log = cached_log(&disk(), LogConfig { segment_bytes: 4000, ..small_config() }, 2000);
        let reader = log.reader();
        for step in 0..200 {
            let end = log.ends().log_end.0 as u64;
            match random.below(10) {
                0 => log.truncate_to(Offset(end.saturating_sub(random.below(6)) as i64), now(0)).unwrap(),
                1 => reader.set_caching(random.below(3) > 0),
                _ => {
                    for _ in 0..=random.below(3) {
                        let value = format!("step {step}");
                        let records = vec![(0, value.as_str()); 1 + random.below(2) as usize];
                        log.stage(now(0), EPOCH, batch(&records), Origin::Client).unwrap();
                    }
                    log.write_staged(now(0)).unwrap();
                }
            }
            let end = log.ends().log_end.0;
            for from in (end - 12).max(0)..=end {
                let up_to = Offset(end - random.below(3) as i64);
                let max_bytes = 100 * (1 + random.below(12) as usize);
                let Some(cached) = reader.read_cached(Offset(from), up_to, max_bytes) else { continue };
                let from_file = reader.read(Offset(from), up_to, max_bytes, false).unwrap().records;
                assert_eq!(Some(cached), from_file.map(|piece| piece.to_bytes().unwrap()), "seed {seed}");
                hits += 1;
            }
        }
    }
    assert!(hits > 5_000, "{hits}");
}

#[test]
fn a_large_batch_is_read_from_its_file() {
    let mut log = cached_log(&disk(), LogConfig::default(), 1 << 20);
    for (size, is_cached) in [(BATCH_BYTES_MAX - 100, true), (BATCH_BYTES_MAX, false)] {
        let from = append(&mut log, now(0), batch(&[(0, &"v".repeat(size))])).unwrap().first_offset;
        assert_eq!(log.reader().read_cached(from, from.next(), 1 << 20).is_some(), is_cached, "{size}");
    }
}

#[test]
fn a_patch_drops_the_cached_batches() {
    let disk = disk();
    let mut log = cached_log(&disk, small_config(), 2000);
    append(&mut log, now(0), batch(&[(0, "value")])).unwrap();
    let read_cached = |log: &Log| log.reader().read_cached(Offset(0), Offset(1), 1000);
    let copy = read_cached(&log).unwrap();

    let path = FileKind::Log.path(&log.dir(), Offset(0));
    let mut damaged = read_file(&disk, &path).unwrap().unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    disk.set_content(&path, &damaged);
    assert_eq!(log.patch(Offset(0), &copy).unwrap(), Patched::Repaired);
    assert_eq!(read_cached(&log), None);
}
