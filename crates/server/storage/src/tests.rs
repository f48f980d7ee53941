//! Whole-log tests and their fixtures: an in-memory disk, a manual clock and batch builders.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use base::time::{MonoTime, Now, WallTime};
use bytes::Bytes;
use wire::batch::Batches;
use wire::builder::BatchBuilder;
use wire::compress::{Compression, Decompressors};
use wire::record::Records;

use crate::append::{AppendRefusal, Appended, Origin};
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::disk::memory::MemoryDisk;
use crate::error::Error;
use crate::file_names::TopicPartition;
use crate::log::{Log, LogSpec, Recovery};
use crate::read::LogReader;

mod apache;
mod append;
mod cache;
pub(crate) mod clean;
mod crash_states;
mod deletion;
mod epochs;
mod faults;
mod future;
mod in_place;
mod indexes;
mod integrity;
mod journal;
mod log_dir;
mod log_start_job;
mod model;
mod process_crash;
mod read;
mod recover;
mod retention;
mod script;

pub(crate) const DATA: &str = "/data";
pub(crate) const EPOCH: LeaderEpoch = LeaderEpoch(0);

/// Returns a test's size from an environment variable, or `default`.
#[expect(clippy::disallowed_methods, reason = "the length of a run is no setting of the node")]
pub(crate) fn scale(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Returns the number of torn crash states per recorded change. `STORAGE_TORN=60` yields more than 10,000
/// states across all tests.
pub(crate) fn torn() -> u64 {
    scale("STORAGE_TORN", 2)
}

/// Kafka's defaults, but segments that hold a few batches and an index entry for nearly each.
pub(crate) fn small_config() -> LogConfig {
    LogConfig { segment_bytes: 1000, index_interval_bytes: 100, ..LogConfig::default() }
}

pub(crate) fn now(ms: i64) -> Now {
    Now { wall: WallTime(ms), mono: MonoTime(ms as u64 * 1_000_000) }
}

pub(crate) fn spec(disk: Arc<dyn Disk>, config: LogConfig) -> LogSpec {
    LogSpec {
        disk,
        dir: PathBuf::from(DATA).join("t-0"),
        topic_partition: TopicPartition::new("t", 0),
        topic_id: None,
        config: Arc::new(config),
    }
}

pub(crate) fn disk() -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_dir_all(Path::new(DATA)).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

/// A batch whose records have these timestamps and values, as a producer sends it.
pub(crate) fn batch(records: &[(i64, &str)]) -> Bytes {
    filled(BatchBuilder::new(Compression::None), records)
}

/// Like [`batch`], from an idempotent producer.
pub(crate) fn idempotent(id: i64, epoch: i16, sequence: i32, records: &[(i64, &str)]) -> Bytes {
    let builder = BatchBuilder::new(Compression::None);
    filled(builder.producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence)), records)
}

pub(crate) fn filled(mut builder: BatchBuilder, records: &[(i64, &str)]) -> Bytes {
    for (timestamp, value) in records {
        builder.append(*timestamp, None, Some(value.as_bytes()), &[]);
    }
    builder.finish()
}

/// Asserts that every operation in `expect` is among the failed ones.
pub(crate) fn check_failed(all: &BTreeSet<String>, expect: &[&str]) {
    let missing: Vec<_> = expect.iter().filter(|expect| !all.contains(**expect)).collect();
    assert_eq!(missing, Vec::<&&str>::new(), "{all:?}");
}

/// Converts an append rejection to an error, for scripts that stop at the first I/O failure.
pub(crate) fn refused(refusal: AppendRefusal) -> Error {
    Error::Refused { path: DATA.into(), reason: refusal.reason }
}

/// Appends and writes one batch, and advances the high watermark over it.
pub(crate) fn append(log: &mut Log, at: Now, bytes: Bytes) -> Result<Appended, AppendRefusal> {
    let appended = log.stage(at, EPOCH, bytes, Origin::Client)?;
    log.write_staged(at).unwrap();
    log.set_high_watermark(log.ends().log_end);
    Ok(appended)
}

pub(crate) fn open(disk: &MemoryDisk, config: LogConfig, recovery: Recovery, at: Now) -> Log {
    Log::open(spec(disk.shared(), config), recovery, at).unwrap()
}

/// The recovery inputs after a power loss, with no checkpoints.
pub(crate) const POWER_LOSS: Recovery = Recovery { clean: false, ..Recovery::NEW };

/// The recovery inputs after a process crash, with no checkpoints.
pub(crate) const PROCESS_CRASH: Recovery = Recovery { kept: true, ..POWER_LOSS };

/// Returns all records from the log start offset on, fetching `max_bytes` at a time.
pub(crate) fn read_all(reader: &LogReader, max_bytes: usize) -> Vec<(i64, String)> {
    let mut records = Vec::new();
    let mut from = reader.ends().log_start;
    let end = reader.ends().log_end;
    while from < end {
        let found = reader.read(from, end, max_bytes, true).unwrap();
        let Some(piece) = found.records else { break };
        let bytes = piece.to_bytes().unwrap();
        let mut next = from;
        for (offset, value) in records_of(&bytes) {
            if offset >= from.0 {
                records.push((offset, value));
            }
            next = Offset(offset + 1);
        }
        assert!(next > from, "a read that is not empty goes on");
        from = next;
    }
    records
}

/// Returns the offsets and values in the complete batches at the start of `bytes`.
pub(crate) fn records_of(bytes: &Bytes) -> Vec<(i64, String)> {
    let mut found = Vec::new();
    let mut position = 0;
    for batch in Batches::new(bytes) {
        let Ok(batch) = batch else { break };
        assert!(batch.is_crc_valid());
        let batch_bytes = bytes.slice(position..position + batch.size());
        position += batch.size();
        for record in Records::new(&batch_bytes, &mut Decompressors::new(), 1 << 20).unwrap() {
            let record = record.unwrap();
            found.push((record.offset.0, String::from_utf8(record.value.unwrap().to_vec()).unwrap()));
        }
    }
    found
}
