//! The records that one fetch acquired, and the outcome that the application has set for each.
//!
//! Invariant: given valid, disjoint acquired ranges, `Decoder::decode` does one of three things with each
//! acquired offset:
//! - It holds the record for the application.
//! - It prepares a gap acknowledgement if the batches read have no data record at that offset (test
//!   `only_acquired_records_are_delivered_and_missing_offsets_are_gaps`).
//! - It prepares a release if the offset lies beyond what could be read (test
//!   `records_that_cannot_be_read_are_released`).
//!
//! A prepared acknowledgement is not always sent. It is discarded with its [`Delivery`], for example if the
//! share session is lost, or if the acquisition locks expire before a poll returns the records.

use std::collections::BTreeMap;

use base::ids::{NodeId, Offset};
use bytes::Bytes;
use protocol::messages::share_fetch_response::AcquiredRecords;
use tokio::time::Instant;
use wire::compress::Decompressors;

use super::ShareRecord;
use super::acknowledgement::{AcknowledgeType, AcknowledgementRange, PartitionKey, coalesce};
use crate::consumer::IsolationLevel;
use crate::consumer::completed_fetch::{CompletedFetch, scan_batches};
use crate::error::Result;
use crate::record::TopicPartition;

/// The records acquired by one ShareFetch response.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) node: NodeId,
    /// The generation of the share session. The records cannot be acknowledged in a later one.
    pub(super) generation: u64,
    /// When the acquisition locks expire.
    pub(super) expires: Instant,
    partitions: Vec<AcquiredPartition>,
}

/// The acquired offsets of one partition.
#[derive(Debug)]
pub(super) struct AcquiredPartition {
    key: PartitionKey,
    partition: TopicPartition,
    /// Sorted by offset.
    records: Vec<(Offset, RecordStatus)>,
    /// Acknowledgements for the acquired offsets that the application does not see.
    skipped: Vec<AcknowledgementRange>,
    /// Copies of the renewed records, which the next poll returns again.
    renewed: BTreeMap<Offset, ShareRecord>,
}

/// How far an acquired record has come towards its acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordStatus {
    Unacknowledged,
    /// Acknowledged by the application, and not sent yet.
    Acknowledged(AcknowledgeType),
    /// A Renew acknowledgement was sent.
    Renewed,
    /// The record is no longer held.
    Done,
}

/// Turns the record batches of a response into records.
pub(super) struct Decoder {
    decompressors: Decompressors,
    check_crcs: bool,
}

impl Decoder {
    pub(super) fn new(check_crcs: bool) -> Self {
        Self { decompressors: Decompressors::new(), check_crcs }
    }

    /// Appends a partition's acquired records to `records`. `bytes` has the fetched batches, and `acquired` the ranges
    /// of offsets in them that the leader has locked for this consumer. Returns the state of those offsets, and the
    /// error if a batch is corrupt. Records before a corrupt batch are still delivered.
    pub(super) fn decode(
        &mut self,
        (key, partition): (PartitionKey, TopicPartition),
        bytes: &Bytes,
        mut acquired: Vec<AcquiredRecords>,
        records: &mut Vec<ShareRecord>,
    ) -> (AcquiredPartition, Result<()>) {
        // Malformed ranges are dropped. The upper bound keeps `last_offset + 1` from overflowing.
        acquired.retain(|range| {
            0 <= range.first_offset && range.first_offset <= range.last_offset && range.last_offset < i64::MAX
        });
        acquired.sort_by_key(|range| range.first_offset);

        // `scan_batches` finds the end of the last complete batch, because a response may end with a partial one.
        let (end, mut result) = scan_batches(bytes);
        let complete_batches = bytes.slice(..end.map_or(0, |end| end.length));
        // No transaction filter is needed: the leader leaves aborted records out of the acquired ranges.
        let isolation = IsolationLevel::ReadUncommitted;
        let mut chunk = CompletedFetch::new(complete_batches, Vec::new(), isolation, self.check_crcs);

        let mut held = AcquiredPartition {
            key,
            partition,
            records: Vec::new(),
            skipped: Vec::new(),
            renewed: BTreeMap::new(),
        };

        // All offsets below `position` have been read. `ahead` is a record that was read beyond the previous
        // range, and may belong to the next one.
        let mut position = Offset(0);
        let mut ahead = None;
        let mut is_exhausted = false;
        for range in acquired {
            let mut next = range.first_offset;
            position = position.max(Offset(next));
            while next <= range.last_offset && !is_exhausted {
                let read = match ahead.take() {
                    Some(read) => Ok(Some(read)),
                    None => chunk.next(&mut position, &mut self.decompressors),
                };
                match read {
                    // The record precedes the range, so this consumer has not acquired it.
                    Ok(Some(read)) if read.record.offset.0 < next => {}
                    Ok(Some(read)) if read.record.offset.0 > range.last_offset => {
                        ahead = Some(read);
                        break;
                    }
                    Ok(Some(read)) => {
                        let offset = read.record.offset;

                        // The offsets before this record have no data. `skip` with the outcome `None` acknowledges
                        // them as a gap.
                        held.skip(next, offset.0 - 1, None);
                        held.records.push((offset, RecordStatus::Unacknowledged));
                        let record = read.into_record(&held.partition);
                        records.push(ShareRecord { record, delivery_count: range.delivery_count });
                        next = offset.0 + 1;
                    }
                    Ok(None) => is_exhausted = true,
                    Err(error) => {
                        is_exhausted = true;
                        result = Err(error);
                    }
                }
            }

            // The rest of the range has no record. Offsets that were read are gaps, and unread ones are released.
            let unread = position.0.clamp(next, range.last_offset + 1);
            held.skip(next, unread - 1, None);
            held.skip(unread, range.last_offset, Some(AcknowledgeType::Release));
        }

        let result = result.map_err(|error| error.at(&held.partition, Offset::NONE));
        (held, result)
    }
}

impl AcquiredPartition {
    /// Prepares an acknowledgement for the offsets `first..=last`, unless that range is empty.
    fn skip(&mut self, first: i64, last: i64, outcome: Option<AcknowledgeType>) {
        if first <= last {
            self.skipped.push(AcknowledgementRange { first, last, outcome });
        }
    }

    /// Takes the acknowledgements that have not been sent, and marks their records as sent.
    fn take_ranges(&mut self) -> Vec<AcknowledgementRange> {
        let mut ranges = std::mem::take(&mut self.skipped);
        for (offset, status) in &mut self.records {
            let RecordStatus::Acknowledged(outcome) = *status else { continue };
            *status =
                if outcome == AcknowledgeType::Renew { RecordStatus::Renewed } else { RecordStatus::Done };
            ranges.push(AcknowledgementRange { first: offset.0, last: offset.0, outcome: Some(outcome) });
        }
        coalesce(&mut ranges);
        ranges
    }
}

impl Delivery {
    pub(super) fn new(
        node: NodeId,
        generation: u64,
        expires: Instant,
        partitions: Vec<AcquiredPartition>,
    ) -> Self {
        Self { node, generation, expires, partitions }
    }

    /// Sets the outcome of a record. Returns false if the record is not held.
    pub(super) fn acknowledge(&mut self, record: &ShareRecord, outcome: AcknowledgeType) -> bool {
        let matches_record = |held: &&mut AcquiredPartition| {
            held.partition.partition == record.partition && held.partition.topic == record.topic
        };
        let Some(held) = self.partitions.iter_mut().find(matches_record) else { return false };
        let found = held.records.binary_search_by_key(&record.offset, |(offset, _)| *offset);
        let Some(index) = found.ok().filter(|index| held.records[*index].1 != RecordStatus::Done) else {
            return false;
        };

        held.records[index].1 = RecordStatus::Acknowledged(outcome);
        match outcome {
            AcknowledgeType::Renew => held.renewed.insert(record.offset, record.clone()),
            _ => held.renewed.remove(&record.offset),
        };
        true
    }

    pub(super) fn accept_all(&mut self) {
        for held in &mut self.partitions {
            replace_status(
                &mut held.records,
                RecordStatus::Unacknowledged,
                RecordStatus::Acknowledged(AcknowledgeType::Accept),
            );
        }
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        self.partitions
            .iter()
            .flat_map(|held| &held.records)
            .any(|(_, status)| *status == RecordStatus::Unacknowledged)
    }

    pub(super) fn has_renewals(&self) -> bool {
        self.partitions.iter().any(|held| !held.renewed.is_empty())
    }

    /// Takes the acknowledgements that have not been sent.
    pub(super) fn take_ranges(&mut self) -> Vec<(PartitionKey, TopicPartition, Vec<AcknowledgementRange>)> {
        let all =
            self.partitions.iter_mut().map(|held| (held.key, held.partition.clone(), held.take_ranges()));
        all.filter(|(_, _, ranges)| !ranges.is_empty()).collect()
    }

    /// Takes the renewed records, which have to be acknowledged again.
    pub(super) fn take_renewed(&mut self) -> Vec<ShareRecord> {
        let mut records = Vec::new();
        for held in self.partitions.iter_mut().filter(|held| !held.renewed.is_empty()) {
            replace_status(&mut held.records, RecordStatus::Renewed, RecordStatus::Unacknowledged);
            records.extend(std::mem::take(&mut held.renewed).into_values());
        }
        records
    }

    /// Drops the renewed records of a partition whose acknowledgements failed.
    pub(super) fn forget_renewed(&mut self, partition: &TopicPartition) {
        for held in self.partitions.iter_mut().filter(|held| held.partition == *partition) {
            replace_status(&mut held.records, RecordStatus::Renewed, RecordStatus::Done);
            held.renewed.clear();
        }
    }
}

fn replace_status(records: &mut [(Offset, RecordStatus)], old: RecordStatus, new: RecordStatus) {
    for (_, status) in records {
        if *status == old {
            *status = new;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use base::ids::TopicId;
    use wire::builder::BatchBuilder;
    use wire::compress::Compression;

    use super::AcknowledgeType::{Accept, Reject, Release, Renew};
    use super::*;

    /// Builds batches, each given as base offset and record count.
    pub(in crate::share) fn batches(batches: &[(i64, usize)]) -> Vec<u8> {
        let batch = |(base, count): &(i64, usize)| {
            let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(*base));
            (0..*count).for_each(|_| builder.append(0, None, Some(b"job"), &[]));
            builder.finish().to_vec()
        };
        batches.iter().flat_map(batch).collect()
    }

    fn decode(bytes: Vec<u8>, acquired: &[(i64, i64, i16)]) -> (Delivery, Vec<ShareRecord>, Result<()>) {
        let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        let (mut records, partition) = (Vec::new(), ((TopicId::ZERO, 0), TopicPartition::new("t", 0)));
        let acquired = acquired.iter().map(range).collect();
        let (held, result) = Decoder::new(true).decode(partition, &bytes.into(), acquired, &mut records);
        (Delivery::new(NodeId(1), 0, Instant::now(), vec![held]), records, result)
    }

    fn ranges(delivery: &mut Delivery) -> Vec<(i64, i64, Option<AcknowledgeType>)> {
        let ranges = delivery.take_ranges().into_iter().flat_map(|(_, _, ranges)| ranges);
        ranges.map(|run| (run.first, run.last, run.outcome)).collect()
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_offsets_are_gaps() {
        let (mut delivery, records, result) =
            decode(batches(&[(0, 4), (8, 3)]), &[(9, 9, 1), (1, 1, 3), (3, 5, 2), (7, 8, 1)]);
        let seen: Vec<_> = records.iter().map(|record| (record.offset.0, record.delivery_count)).collect();
        assert_eq!((seen, result), (vec![(1, 3), (3, 2), (8, 1), (9, 1)], Ok(())));
        delivery.accept_all();
        let accept = Some(Accept);
        assert_eq!(
            ranges(&mut delivery),
            [(1, 1, accept), (3, 3, accept), (4, 5, None), (7, 7, None), (8, 9, accept)]
        );
        assert_eq!(ranges(&mut delivery), []);
    }

    #[test]
    fn records_that_cannot_be_read_are_released() {
        let mut damaged = batches(&[(0, 2), (2, 2)]);
        *damaged.last_mut().unwrap() ^= 1;
        let mut truncated = batches(&[(0, 2), (2, 2)]);
        truncated.pop();
        for (bytes, is_ok) in [(damaged, false), (truncated, true)] {
            let (mut delivery, records, result) = decode(bytes, &[(0, 3, 1), (6, 7, 1)]);
            assert_eq!((records.len(), result.is_ok()), (2, is_ok));
            assert_eq!(ranges(&mut delivery), [(2, 3, Some(Release)), (6, 7, Some(Release))]);
        }
    }

    #[test]
    fn a_renewed_record_stays_held() {
        let (mut delivery, records, _) = decode(batches(&[(0, 3)]), &[(0, 2, 1)]);
        assert!(delivery.acknowledge(&records[0], Reject) && delivery.acknowledge(&records[1], Renew));
        assert!(delivery.has_unacknowledged() && delivery.acknowledge(&records[2], Renew));
        assert_eq!(ranges(&mut delivery), [(0, 0, Some(Reject)), (1, 2, Some(Renew))]);
        assert!(!delivery.acknowledge(&records[0], Accept) && delivery.acknowledge(&records[1], Accept));
        assert_eq!(delivery.take_renewed(), records[2..]);
        assert!(delivery.has_unacknowledged());
        assert_eq!(ranges(&mut delivery), [(1, 1, Some(Accept))]);
    }
}
