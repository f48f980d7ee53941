//! Tiered logs, with a store that is a map.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::config::TopicConfig;
use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId};
use base::uuid::Uuid;
use bytes::Bytes;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use super::*;
use crate::append::Origin;
use crate::config::LogConfig;
use crate::disk::memory::{Crash, MemoryDisk};
use crate::disk::read_file;
use crate::file_names::FileKind;
use crate::log::{Log, LogSpec};
use crate::tests::clean::marker;
use crate::tests::{POWER_LOSS, append, batch, disk, filled, now, open, records_of, small_config, spec};

const CHUNK: u64 = 128;

/// The `.log`, `.indexes` and manifest of each segment.
#[derive(Clone, Default)]
struct Store {
    objects: BTreeMap<Uuid, [Bytes; 3]>,
    remote: RemoteLog,
}

impl Source for Store {
    fn indexes(&mut self, segment: &Arc<RemoteSegment>) -> Option<Arc<SegmentIndexes>> {
        let [_, indexes, manifest] = &self.objects[&segment.id];
        SegmentIndexes::parse(manifest, indexes, CHUNK).ok().map(Arc::new)
    }

    fn chunk(
        &mut self,
        segment: &Arc<RemoteSegment>,
        indexes: &Arc<SegmentIndexes>,
        chunk: u32,
    ) -> Option<Bytes> {
        let (log, range) = (&self.objects[&segment.id][0], indexes.chunk_range(chunk));
        let bytes = log.slice((range.start as usize).min(log.len())..(range.end as usize).min(log.len()));
        indexes.verify_chunk(chunk, &bytes).ok().map(|()| bytes)
    }
}

impl Store {
    fn upload(&mut self, log: &Log) -> Result<(), crate::Error> {
        let reader = log.reader();
        while let Some((local, _)) = reader.pending_uploads(&self.remote, &tiering(), now(0))?.first() {
            let (partition, id) = (
                RemotePartition::new("t".into(), TopicId(Uuid::ONE), PartitionIndex(0)),
                Uuid::from_u128(self.objects.len() as u128),
            );
            let segment = Arc::new(reader.describe_upload(local, partition, (id, NodeId(1)), now(0))?);
            let (mut upload, mut bytes) = (reader.begin_upload(segment.clone(), CHUNK, now(0))?, Vec::new());
            while let Some(part) = upload.next_part(200)? {
                bytes.extend(part);
            }
            let (indexes, manifest) = upload.finish();
            self.objects.insert(id, [bytes.into(), indexes, manifest]);
            self.remote.insert(segment);
        }
        Ok(())
    }

    /// The batches from `from` to the local start, and the first offsets of the aborted transactions among
    /// them.
    fn read(&mut self, log: &Log, mut from: i64) -> Result<(Bytes, Vec<i64>), Miss> {
        let (reader, remote, mut bytes, mut aborted) =
            (log.reader(), self.remote.clone(), Vec::new(), Vec::new());
        while from < log.ends().local_log_start.0 {
            let read = RemoteReader::new(&reader, &remote, self).read(
                Offset(from),
                log.ends().local_log_start,
                (200, true),
                true,
            )?;
            let batches = read.records.unwrap().to_bytes().unwrap();
            from = last_offset(&batches) + 1;
            bytes.extend(batches);
            aborted.extend(read.aborted.iter().map(|transaction| transaction.first_offset.0));
        }
        aborted.dedup();
        Ok((bytes.into(), aborted))
    }
}

fn last_offset(bytes: &Bytes) -> i64 {
    wire::batch::Batches::new(bytes).last().unwrap().unwrap().last_offset().0
}

fn tiering() -> Tiering {
    Tiering::of(&TopicConfig {
        remote_storage_enable: true,
        local_retention_bytes: 1,
        ..TopicConfig::default()
    })
    .unwrap()
}

fn tiered(disk: &MemoryDisk, config: LogConfig) -> Log {
    let mut log = Log::create(spec(disk.shared(), config), now(0)).unwrap();
    log.open_tiered(Some(tiering()));
    log
}

/// Appends records whose timestamp and value are their offset.
fn fill(log: &mut Log, epoch: i32, count: i64) {
    for offset in (log.ends().log_end.0..).take(count as usize) {
        log.stage(
            now(0),
            LeaderEpoch(epoch),
            batch(&[(offset, &format!("{offset} of epoch {epoch}"))]),
            Origin::Client,
        )
        .unwrap();
        log.write_staged(now(0)).unwrap();
    }
    log.set_high_watermark(log.ends().log_end);
}

fn offload(log: &mut Log, store: &mut Store) {
    store.upload(log).unwrap();
    log.apply_tiered_retention(&store.remote, true, now(0)).unwrap();
}

/// A log whose transaction begins at offset 0 and is aborted four segments later, in the active one.
fn with_long_abort(disk: &MemoryDisk) -> (Log, Store) {
    let (mut log, mut store) = (tiered(disk, small_config()), Store::default());
    let builder = BatchBuilder::new(Compression::None)
        .producer(ProducerId(7), ProducerEpoch(0), Sequence(0))
        .transactional(true);
    append(&mut log, now(0), filled(builder, &[(0, "aborted")])).unwrap();
    fill(&mut log, 0, 50);
    offload(&mut log, &mut store);
    assert!(store.objects.is_empty(), "an open transaction holds back the upload");
    log.stage(now(0), LeaderEpoch(0), marker(7, 0, false, 51), Origin::Coordinator).unwrap();
    log.write_staged(now(0)).unwrap();
    log.set_high_watermark(log.ends().log_end);
    offload(&mut log, &mut store);
    (log, store)
}

#[test]
fn records_and_timestamps_are_found_in_both_tiers() {
    let (mut log, mut store) = (tiered(&disk(), small_config()), Store::default());
    fill(&mut log, 0, 60);
    log.apply_tiered_retention(&store.remote, true, now(0)).unwrap();
    assert_eq!(log.ends().local_log_start, Offset(0), "nothing is uploaded yet");
    offload(&mut log, &mut store);
    let local_start = log.ends().local_log_start.0;
    assert!(local_start > 40 && log.ends().log_start == Offset(0), "{:?}", log.ends());
    for offset in 0..60 {
        let offsets: Vec<i64> =
            records_of(&store.read(&log, offset).unwrap().0).into_iter().map(|(offset, _)| offset).collect();
        assert_eq!(offsets, (offset..local_start).collect::<Vec<_>>());
        let found = RemoteReader::new(&log.reader(), &store.remote.clone(), &mut store)
            .find_time(offset, &mut Offset(0))
            .unwrap();
        assert_eq!(found.map(|found| found.offset.0), Some(offset));
    }
}

#[test]
fn an_abort_is_found_in_a_later_segment_of_either_tier() {
    let (mut log, mut store) = with_long_abort(&disk());
    assert!(log.ends().local_log_start < Offset(51));
    assert_eq!(store.read(&log, 0).unwrap().1, [0]);
    fill(&mut log, 0, 30);
    offload(&mut log, &mut store);
    assert!(log.ends().local_log_start > Offset(51));
    assert_eq!(store.read(&log, 0).unwrap().1, [0]);
}

#[test]
fn the_start_and_an_open_transaction_survive_a_power_loss_and_a_move() {
    for seed in 0..20 {
        let disk = disk();
        let (mut log, mut store) = with_long_abort(&disk);
        let synced = log.sync_job().unwrap().run();
        log.synced(synced, now(0)).unwrap();
        drop(log);
        disk.crash(Crash::Torn(seed));
        let mut log = open(&disk, small_config(), POWER_LOSS, now(0));
        assert!(log.ends().log_start > Offset(0), "it is not known to be tiered yet");
        log.open_tiered(Some(tiering()));
        log.set_high_watermark(log.ends().log_end);
        let target = LogSpec { dir: "/other/t-0.0-future".into(), ..spec(disk.shared(), small_config()) };
        let future = Log::create_future(target, &log.reader(), now(0)).unwrap();
        assert_eq!(store.read(&log, 0).unwrap().1, [0], "{seed}");
        log.replace_by(future, "/data/t-0.0-delete".as_ref(), now(0)).unwrap().unwrap();
        assert_eq!((log.ends().log_start, store.read(&log, 0).unwrap().1), (Offset(0), vec![0]), "{seed}");
    }
}

#[test]
fn a_crash_does_not_reopen_a_log_below_records_that_were_deleted_without_an_upload() {
    let disk = disk();
    let mut log = tiered(&disk, small_config());
    fill(&mut log, 0, 50);
    let synced = log.sync_job().unwrap().run();
    log.synced(synced, now(0)).unwrap();
    let start = log.reader().local_segments().unwrap()[2].start;
    log.advance_log_start(start).unwrap();
    log.apply_tiered_retention(&RemoteLog::default(), true, now(0)).unwrap();
    drop(log);
    disk.crash(Crash::Torn(0));
    let mut log = open(&disk, small_config(), POWER_LOSS, now(0));
    log.open_tiered(Some(tiering()));
    assert_eq!((log.ends().log_start, log.ends().local_log_start), (start, start));
}

#[test]
fn no_flipped_bit_and_no_truncation_changes_what_is_read() {
    testkit::long_test!(Tiering);
    let (mut log, mut store) = with_long_abort(&disk());
    fill(&mut log, 0, 30);
    offload(&mut log, &mut store);
    let expected = store.read(&log, 45).unwrap();
    let id = store.remote.find(&log.reader().history(), Offset(51)).unwrap().segment.id;
    let mut foreign = store.clone();
    let [_, indexes, manifest] = foreign.objects.get_mut(&id).unwrap();
    indexes.truncate(Manifest::parse(manifest).unwrap().sections[4].end);
    assert_eq!(foreign.read(&log, 45).unwrap(), expected, "Aiven's plugin writes no checksums");
    // Without checksums, only the batches can be verified.
    for (store, kind) in [(&store, 0), (&store, 1), (&store, 2), (&foreign, 0)] {
        let intact = &store.objects[&id][kind];
        for position in 0..intact.len() {
            let mut flipped = intact.to_vec();
            flipped[position] ^= 1 << (position % 8);
            for damaged in [flipped.into(), intact.slice(..position)] {
                let mut store = store.clone();
                store.objects.get_mut(&id).unwrap()[kind] = damaged;
                assert!(
                    store.read(&log, 45).map_or(true, |read| read == expected),
                    "object {kind}, byte {position}"
                );
            }
        }
    }
}

#[test]
fn a_corrupt_local_segment_is_not_uploaded() {
    let disk = disk();
    let mut log = tiered(&disk, small_config());
    fill(&mut log, 0, 30);
    let path = FileKind::Log.path(&log.dir(), Offset(0));
    let mut bytes = read_file(&disk, &path).unwrap().unwrap();
    bytes[400] ^= 1;
    disk.set_content(&path, &bytes);
    assert!(matches!(Store::default().upload(&log), Err(crate::Error::Corrupt { .. })));
}

#[test]
fn records_that_an_unclean_election_removed_are_not_read() {
    let (mut old, mut new, mut store) =
        (tiered(&disk(), small_config()), tiered(&disk(), small_config()), Store::default());
    fill(&mut old, 0, 60);
    offload(&mut old, &mut store);
    fill(&mut new, 0, 17);
    fill(&mut new, 1, 60);
    offload(&mut new, &mut store);
    let records = records_of(&store.read(&new, 0).unwrap().0);
    assert!(records.len() > 60);
    assert!(
        records
            .iter()
            .all(|(offset, value)| *value == format!("{offset} of epoch {}", i32::from(*offset >= 17))),
        "{records:?}"
    );
    old.truncate_to(Offset(17), now(0)).unwrap();
    assert_eq!(
        (old.ends().log_start, old.ends().log_end),
        (Offset(0), Offset(0)),
        "it starts over, and keeps its log start"
    );
}

#[test]
fn total_retention_counts_both_tiers_and_needs_no_upload() {
    let (mut log, mut store) =
        (tiered(&disk(), LogConfig { retention_bytes: 3000, ..small_config() }), Store::default());
    fill(&mut log, 0, 100);
    offload(&mut log, &mut store);
    let kept = store.read(&log, log.ends().log_start.0).unwrap().0.len() as u64 + log.reader().size_bytes();
    assert!((3000..4000).contains(&kept) && log.ends().log_start < log.ends().local_log_start, "{kept}");
    fill(&mut log, 0, 100);
    assert_eq!(log.delete_old_segments(now(0)).unwrap(), 0);
    log.apply_tiered_retention(&store.remote, true, now(0)).unwrap();
    assert!(
        (3000..4000).contains(&log.reader().size_bytes())
            && log.ends().log_start == log.ends().local_log_start
    );
}

#[test]
fn a_manifest_and_a_key_have_the_form_of_aivens_plugin() {
    let text = concat!(
        r#"{"version":"1","chunkIndex":{"type":"fixed","originalChunkSize":100,"originalFileSize":250,"transformedChunkSize":100,"#,
        r#""finalTransformedChunkSize":50},"segmentIndexes":{"offset":{"position":0,"size":8},"timestamp":{"position":8,"size":12},"#,
        r#""producerSnapshot":{"position":20,"size":10},"leaderEpoch":{"position":30,"size":8},"transaction":null},"compression":false,"#,
        r#""remoteLogSegmentMetadata":{"remoteLogSegmentId":{"topicIdPartition":{"topicId":"AAAAAAAAAAEAAAAAAAA-Ag","topicPartition":"#,
        r#"{"topic":"a-b","partition":4}},"id":"AAAAAAAAAAMAAAAAAAA-BA"},"startOffset":7,"endOffset":19,"maxTimestampMs":5,"brokerId":2,"#,
        r#""eventTimestampMs":6,"segmentLeaderEpochs":{"2":7,"10":12}}}"#
    );
    let manifest = Manifest::parse(text.as_bytes()).unwrap();
    assert_eq!(String::from_utf8(manifest.encode()).unwrap(), text);
    let key = manifest.segment.key("p/x", ObjectKind::Manifest);
    assert_eq!(
        key,
        "p/xa-b-AAAAAAAAAAEAAAAAAAA-Ag/4/00000000000000000007-AAAAAAAAAAMAAAAAAAA-BA.rsm-manifest"
    );
    assert_eq!(
        ObjectName::parse("p/x", &key).map(|name| (name.partition, name.id)),
        Some((manifest.segment.partition, manifest.segment.id))
    );
    assert!(
        Manifest::parse(text.replace("\"compression\":false", "\"compression\":true").as_bytes())
            .unwrap_err()
            .contains("compressed")
    );
}

#[test]
fn the_later_of_two_copies_is_used_whatever_their_ids() {
    let (mut log, mut store) = (tiered(&disk(), small_config()), Store::default());
    fill(&mut log, 0, 50);
    store.upload(&log).unwrap();
    let history = log.reader().history();
    let uploaded = store.remote.find(&history, Offset::ZERO).unwrap().segment;
    for later_id in [1, 2] {
        let mut remote = RemoteLog::default();
        for id in [1, 2] {
            let mut copy = RemoteSegment::clone(&uploaded);
            (copy.id, copy.created) = (Uuid::from_u128(id), now(i64::from(id == later_id)).wall);
            remote.insert(Arc::new(copy));
        }
        assert_eq!(remote.find(&history, Offset::ZERO).unwrap().segment.id, Uuid::from_u128(later_id));
    }
}
