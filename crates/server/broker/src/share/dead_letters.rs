//! Writes rejected and exhausted records to a group's dead-letter topic (KIP-1191).
//!
//! Invariant: while the group has a dead-letter topic, a record that is rejected or reaches the delivery
//! count limit moves from Archiving to Archived only after the `acks=all` write of its dead letter has
//! succeeded. A failed write is retried, so a dead letter can be written more than once.
//!
//! A record leaves Archiving without a dead letter if one of these happens first:
//! - `errors.deadletterqueue.topic.name` is removed from the group's config.
//! - The log start offset passes the record, or its topic is deleted.
//! - The group is deleted, or its offsets are reset or deleted.
//! - The leader epoch changes before the Archiving state is stored, so the record may be delivered again. If
//!   `group.share.persister.class.name` disables persistence, the state is never stored.
//! - A new leader's log has lost the record, as after an unclean election. Its stored state is then discarded.
//!
//! `Delivery::complete` archives the records of a successful write. The simulator test
//! `share_groups_keep_their_promises` checks that every record ends accepted or in the dead-letter topic.

use std::collections::BTreeMap;
use std::ops::Range;

use ::share::Key;
use ::share::log_batches::LogBatches;
use ::share::partition::{DeadLetters, SharePartition};
use base::config::group::check_dead_letter_topic;
use base::config::{Properties, TopicConfig};
use base::error_code::ErrorCode;
use base::ids::{Offset, PartitionIndex, TopicId};
use base::time::Now;
use bytes::Bytes;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use wire::builder::BatchBuilder;
use wire::compress::{Compression, Decompressors};
use wire::record::{Record, RecordHeader};

use super::read::{read, records_of, unreadable};
use crate::broker::Broker;
use crate::inter_broker_requests;
use crate::partition::PartitionShared;
use crate::shard::OnWritten;

/// The maximum number of dead letters in one write.
const RECORDS_MAX: usize = 1_000;
/// The maximum size of a batch of several dead letters, in bytes. A batch with a single one may be as large as its
/// topic allows.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The header of a dead letter whose original is too large to copy. The header's value says why.
const OMITTED_HEADER: &str = "__dlq.errors.omitted";

/// A batch of dead letters and its destination.
pub(super) struct Write {
    topic: (TopicId, String),
    partition: PartitionIndex,
    batch: Bytes,
    /// The offsets of the source partition that the batch covers.
    pub(super) offsets: Vec<Range<i64>>,
}

impl Write {
    /// Prepares the next write of a share partition that has dead letters.
    ///
    /// # Errors
    /// Why the dead letters cannot be written, and how to fix that.
    pub(super) fn prepare(
        broker: &Broker,
        key: &Key,
        log: &PartitionShared,
        source: &SharePartition,
        decompressors: &mut Decompressors,
        now: Now,
    ) -> Result<Self, String> {
        let name = source.settings().dead_letter_topic.clone().unwrap_or_default();
        let (topic, config) = destination(broker, &name)?;
        let image = broker.image();
        let count = image.topic_by_id(topic).map_or(1, |topic| topic.partitions.len().max(1));

        // All dead letters of one source partition go to the same partition of the dead-letter topic.
        let partition = PartitionIndex(key.partition.0 % count as i32);
        let topic_limit = usize::try_from(config.max_message_bytes).unwrap_or(0);

        let mut batch = BatchBuilder::new(Compression::None);
        let mut offsets = Vec::<Range<i64>>::new();
        let mut originals = Originals { log, decompressors, read_to: 0, records: BTreeMap::new() };
        let letters = source
            .dead_letters()
            .flat_map(|letters| letters.offsets.clone().map(move |offset| (offset, letters.clone())));
        for (offset, letters) in letters.take(RECORDS_MAX) {
            let context = context_headers(key, log, offset, &letters);
            let original = if source.settings().copies_records {
                originals.take(offset, now).map_err(|code| format!("cannot read offset {offset}: {code}"))?
            } else {
                None
            };
            let copy = original.map(|record| {
                (record.key, record.value, record.headers.iter().chain(context.clone()).collect::<Vec<_>>())
            });

            // A letter that does not fit ends the batch. If it is the first, it is written without its key and value.
            let max_bytes = if batch.is_empty() { topic_limit } else { topic_limit.min(BATCH_BYTES_MAX) };
            let fits = |(key, value, headers): &(Option<Bytes>, Option<Bytes>, Vec<_>)| {
                batch.size_with(now.wall.0, key.as_deref(), value.as_deref(), headers) <= max_bytes
            };
            let letter = copy.unwrap_or((None, None, context.clone()));
            let (key, value, headers) = match fits(&letter) {
                true => letter,
                false if !batch.is_empty() => break,
                // The headers still say where the original is.
                false => {
                    let reason = format!("The record exceeds max.message.bytes={topic_limit} of {name}.");
                    tracing::warn!(group = %key.group, topic = %log.topic, offset, reason, "a dead letter has no key and value");
                    let omitted = RecordHeader::new(OMITTED_HEADER, reason);
                    (None, None, context.into_iter().chain([omitted]).collect())
                }
            };

            batch.append(now.wall.0, key.as_deref(), value.as_deref(), &headers);
            match offsets.last_mut().filter(|last| last.end == offset) {
                Some(last) => last.end += 1,
                None => offsets.push(offset..offset + 1),
            }
        }
        Ok(Self { topic: (topic, name), partition, batch: batch.finish(), offsets })
    }

    /// Appends the batch with `acks=all`, here or on the leader.
    pub(super) fn send(self, broker: &Broker, on_written: OnWritten) {
        inter_broker_requests::produce(broker, self.topic, self.partition, self.batch, on_written);
    }
}

/// Returns the dead-letter topic's id and config. The broker writes without an ACL check, so the topic must
/// have the configured prefix and must opt in.
pub(super) fn destination(broker: &Broker, name: &str) -> Result<(TopicId, TopicConfig), String> {
    const OPT_IN: &str = "errors.deadletterqueue.group.enable";
    let (image, config) = (broker.image(), broker.config());
    check_dead_letter_topic(name, &config.errors_deadletterqueue_topic_name_prefix)
        .map_err(|error| error.to_string())?;

    let Some(topic) = image.topic_by_name(name) else {
        if !config.errors_deadletterqueue_auto_create_topics_enable {
            return Err(format!("topic {name} does not exist; create it with {OPT_IN}=true"));
        }
        let configs = vec![CreatableTopicConfig { name: OPT_IN.to_owned(), value: Some("true".to_owned()) }];

        // The value -1 selects the cluster's default.
        broker.create_topic(CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            configs,
            ..Default::default()
        });
        return Err(format!("topic {name} is being created"));
    };

    let overrides: Properties =
        image.topic_config(name).iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    match broker.layers().topic_config(&overrides) {
        Ok(config) if config.cleanup_policy.compact => Err(format!(
            "topic {name} is compacted, which would remove dead letters; set cleanup.policy=delete"
        )),
        Ok(config) if config.errors_deadletterqueue_group_enable => Ok((topic.id, config)),
        Ok(_) => Err(format!("topic {name} needs the config {OPT_IN}=true")),
        Err(error) => Err(error.to_string()),
    }
}

fn context_headers(
    key: &Key,
    log: &PartitionShared,
    offset: i64,
    letters: &DeadLetters,
) -> Vec<RecordHeader> {
    let message = if letters.is_exhausted {
        "Offset delivery count exceeded the threshold."
    } else {
        "Offset rejected by client."
    };
    let mut headers = vec![
        RecordHeader::new("__dlq.errors.topic", log.topic.to_string()),
        RecordHeader::new("__dlq.errors.partition", key.partition.0.to_string()),
        RecordHeader::new("__dlq.errors.offset", offset.to_string()),
        RecordHeader::new("__dlq.errors.group", key.group.to_string()),
        RecordHeader::new("__dlq.errors.delivery.count", letters.deliveries.to_string()),
        RecordHeader::new("__dlq.errors.message", message),
        // This header is not in KIP-1191. It distinguishes the source from a later topic of the same name.
        RecordHeader::new("__dlq.errors.topic.id", key.topic_partition().0.to_string()),
    ];

    // This header is not in KIP-1191 either. It distinguishes the record from one that takes its offset after a
    // truncation.
    let epoch = log.reader().epoch_of(Offset(offset));
    headers.extend(epoch.map(|epoch| RecordHeader::new("__dlq.errors.leader.epoch", epoch.to_string())));
    headers
}

/// Reads source records in ascending order, decoding each log batch once.
struct Originals<'a> {
    log: &'a PartitionShared,
    decompressors: &'a mut Decompressors,
    read_to: i64,
    records: BTreeMap<i64, Record>,
}

impl Originals<'_> {
    /// Returns the record at `offset`, or `None` if compaction or retention removed it.
    fn take(&mut self, offset: i64, now: Now) -> Result<Option<Record>, ErrorCode> {
        if offset >= self.read_to
            && let Some((piece, _)) = read(self.log, offset..i64::MAX, (1, true), false, now)?.ready()?
            && let Some(batch) = LogBatches::new(&piece).next()
        {
            let batch = batch.map_err(|error| unreadable(self.log, offset, &error))?;
            let records = records_of(&piece, &batch, self.decompressors)
                .map_err(|error| unreadable(self.log, offset, &error))?;
            self.read_to = batch.end_offset;
            self.records = records.map(|record| (record.offset.0, record)).collect();
        }
        Ok(self.records.remove(&offset))
    }
}
