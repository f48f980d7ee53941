//! Redrives the dead letters of a share group (KIP-1191) to the topics they came from.
//!
//! Invariant: progress is stored only after the records it covers were acknowledged, so an interrupted run may redrive a record
//! twice but never skips one. The progress has the leader epoch of the last dead letter, so one that takes an earlier offset
//! after a truncation still counts as new.

use std::collections::{BTreeMap, HashMap, HashSet};

use client::admin::ResourceType;
use client::{Admin, ConsumerRecord, LeaderEpoch, OffsetAndMetadata, OffsetSpec, Record, TopicPartition};
use serde::Serialize;

use crate::offset_snapshot::{self, Topic};
use crate::records::{Format, Query, Scan, Span, Writer};
use crate::{Error, ErrorKind, Result, Session};

const TOPIC_CONFIG: &str = "errors.deadletterqueue.topic.name";
const HEADER_PREFIX: &str = "__dlq.errors.";

/// Originals at most this many offsets apart are read in one pass.
const SPAN_GAP_MAX: i64 = 1000;

/// How far a timestamp may lie in the future under Kafka's default `message.timestamp.after.max.ms`.
const FUTURE_MS_MAX: i64 = 3_600_000;

/// The topic, partition and offset of the record that a dead letter stands for.
type Origin = (TopicPartition, i64);

/// The position after the last dead letter that a run has seen in each partition.
type Progress = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// The result of [`redrive`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The share group.
    pub group: String,
    /// The topic that was read.
    pub dead_letter_topic: String,
    /// Whether nothing was written.
    pub dry_run: bool,
    /// The number of redriven records.
    pub records: u64,
    /// The number of redriven records in each topic.
    pub topics: Vec<TopicCount>,
    /// The dead letters that can never be redriven.
    pub failed: Vec<FailedLetter>,
}

/// The records that go back to one topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TopicCount {
    /// The topic's name.
    pub topic: String,
    /// The number of records.
    pub records: u64,
}

/// A dead letter that cannot be redriven.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct FailedLetter {
    /// The dead letter's partition in the dead-letter topic.
    pub partition: i32,
    /// The dead letter's offset in that partition.
    pub offset: i64,
    /// A sentence that says why.
    pub reason: String,
}

/// The consumer group whose offsets in the dead-letter topic record how far `group` has been redriven.
pub fn progress_group(group: &str) -> String {
    format!("{group}.redrive")
}

/// Returns the dead-letter topic of a share group.
///
/// # Errors
/// The group has none, or its configs cannot be read.
pub async fn dead_letter_topic(session: &Session, group: &str) -> Result<String> {
    let configs = session.admin().await?.describe_config(ResourceType::Group, group, false).await?;
    let name = configs.into_iter().find(|config| config.name == TOPIC_CONFIG).and_then(|config| config.value);
    name.filter(|name| !name.is_empty()).ok_or_else(|| {
        Error::new(
            ErrorKind::NotFound,
            format!("Group '{group}' has no dead-letter topic: its config {TOPIC_CONFIG} is not set."),
        )
    })
}

/// Produces the dead letters that `group` has in `topic`, and that no earlier run has seen, to their original partitions. Those that
/// can never be redriven are listed under `failed`, and later runs pass over them. With `dry_run` nothing is written.
///
/// # Errors
/// An error of reading or writing. The next run continues after the last stored progress.
pub async fn redrive(session: &Session, group: &str, topic: &str, dry_run: bool) -> Result<Report> {
    let (admin, progress_group_id) = (session.admin().await?, progress_group(group));
    let mut offsets = stored_progress(admin, &progress_group_id, topic).await?;
    let partitions = offset_snapshot::layout_of(admin, topic).await?.partitions.into_keys();
    let mut run = Run { session, group, layouts: HashMap::new(), seen: HashSet::new(), failed: Vec::new() };

    // Dead letters that were deleted before any run saw them are reported, and the progress moves past them.
    run.pass_deleted(&mut offsets).await?;

    // Resume after the stored progress, unless the last dead letter that it covers was replaced or is gone. Such a
    // partition is read from its start, and `is_seen` filters out the old dead letters.
    let last_seen = offsets.iter().map(|(partition, next)| (partition.clone(), next.offset.0 - 1));
    let last_seen = read_originals(session, last_seen.filter(|(_, offset)| *offset >= 0).collect()).await?;
    let from = |index| {
        let partition = TopicPartition::new(topic, index);
        let Some(next) = offsets.get(&partition) else { return 0 };
        let is_intact =
            last_seen.get(&(partition, next.offset.0 - 1)).is_some_and(|last| is_seen(&offsets, last));
        if is_intact { next.offset.0 } else { 0 }
    };
    let spans = partitions.map(|index| Span::new(index, from(index), i64::MAX)).collect();
    let mut scan = Scan::open(
        session,
        Query { topic: topic.to_owned(), resume: Some(spans), formats: [Format::Hex; 2], ..Query::default() },
    )
    .await?;

    let mut counts = BTreeMap::<String, u64>::new();
    while let Some(mut letters) = scan.next().await? {
        letters.retain(|letter| !is_seen(&offsets, letter));
        if letters.is_empty() {
            continue;
        }
        for letter in &letters {
            let next = OffsetAndMetadata {
                leader_epoch: letter.leader_epoch,
                ..OffsetAndMetadata::new(letter.offset.next())
            };
            offsets.insert(TopicPartition::new(topic, letter.partition.0), next);
        }

        let records = run.resolve(letters).await?;
        for record in &records {
            *counts.entry(record.topic.to_string()).or_default() += 1;
        }
        if !dry_run {
            let mut writer = Writer::new(session).await?;
            for record in records {
                writer.send(record).await?;
            }
            writer.finish().await?;
            store_progress(admin, &progress_group_id, &offsets).await?;
        }
    }

    // The progress is stored even without new dead letters, because a commit restarts the retention time of the offsets.
    if !dry_run && !offsets.is_empty() {
        store_progress(admin, &progress_group_id, &offsets).await?;
    }

    let topics: Vec<_> = counts
        .iter()
        .map(|(topic, records)| TopicCount { topic: topic.clone(), records: *records })
        .collect();
    Ok(Report {
        group: group.to_owned(),
        dead_letter_topic: topic.to_owned(),
        dry_run,
        records: counts.values().sum::<u64>(),
        topics,
        failed: run.failed,
    })
}

/// Whether the progress covers a dead letter. Offsets that an operator has set have no leader epoch, and then only the
/// offset counts.
fn is_seen(progress: &Progress, letter: &ConsumerRecord) -> bool {
    progress.get(&TopicPartition::new(letter.topic.clone(), letter.partition.0)).is_some_and(|next| {
        letter.offset < next.offset
            && (next.leader_epoch == LeaderEpoch::NONE || letter.leader_epoch <= next.leader_epoch)
    })
}

async fn stored_progress(admin: &Admin, progress: &str, topic: &str) -> Result<Progress> {
    let committed = admin.list_consumer_group_offsets(&[progress]).await.into_values().next().transpose()?;
    let own = committed.into_iter().flatten().filter(|(partition, _)| *partition.topic == *topic);
    let own = own.map(|(partition, committed)| {
        (
            partition,
            OffsetAndMetadata {
                leader_epoch: committed.leader_epoch,
                ..OffsetAndMetadata::new(committed.offset)
            },
        )
    });
    Ok(own.collect())
}

async fn store_progress(admin: &Admin, progress: &str, offsets: &Progress) -> Result<()> {
    let stored = admin.commit_consumer_group_offsets(progress, offsets).await;
    let stored = stored.and_then(|results| results.into_values().collect());
    stored.map_err(|error| {
        Error::from(error)
            .at(format!("Records were redriven, but the progress was not stored in group '{progress}'"))
    })
}

struct Run<'a> {
    session: &'a Session,
    group: &'a str,
    /// The layouts of the topics looked up so far, with `None` for a topic that does not exist.
    layouts: HashMap<String, Option<Topic>>,
    /// The origins that this run has redriven, because a leader that fails over may write a dead letter twice. The
    /// topic id and the leader epoch distinguish different records that had the same offset.
    seen: HashSet<(Origin, [Option<String>; 2])>,
    failed: Vec<FailedLetter>,
}

impl Run<'_> {
    /// Reports the records that were deleted from the dead-letter topic before a run saw them, and moves the progress past them.
    async fn pass_deleted(&mut self, progress: &mut Progress) -> Result<()> {
        let wanted: Vec<_> =
            progress.keys().map(|partition| (partition.clone(), OffsetSpec::Earliest)).collect();
        for (partition, start) in self.session.admin().await?.list_offsets(&wanted).await? {
            let start = start?.offset;
            if let Some(next) = progress.get_mut(&partition).filter(|next| next.offset < start) {
                let reason = format!(
                    "From here, {} records were deleted before they were redriven.",
                    start.0 - next.offset.0
                );
                self.failed.push(FailedLetter {
                    partition: partition.partition.0,
                    offset: next.offset.0,
                    reason,
                });
                next.offset = start;
            }
        }
        Ok(())
    }

    /// Returns the records to produce for these dead letters, in their order.
    async fn resolve(&mut self, letters: Vec<ConsumerRecord>) -> Result<Vec<Record>> {
        let mut own = Vec::new();
        for letter in letters {
            // Several groups may share a dead-letter topic.
            if header(&letter, "group").is_some_and(|group| group != self.group) {
                continue;
            }
            let identity = ["topic.id", "leader.epoch"].map(|name| header(&letter, name));
            match origin(&letter) {
                None => self.fail(&letter, format!("Its {HEADER_PREFIX}* headers are missing or invalid.")),
                Some((partition, _)) if !self.exists(&partition).await? => {
                    self.fail(&letter, format!("Partition {partition} does not exist."))
                }
                Some(origin) if self.seen.insert((origin.clone(), identity)) => own.push((origin, letter)),

                // This run has already taken a dead letter for the same record. A leader that fails over may write one
                // twice.
                Some(_) => {}
            }
        }

        // A dead letter without a copy of its record needs the original from its topic.
        let wanted = own.iter().filter(|(_, letter)| !has_copy(letter)).map(|(origin, _)| origin.clone());
        let originals = read_originals(self.session, wanted.collect()).await?;
        let mut records = Vec::new();
        for (origin, letter) in own {
            // The topic may have been deleted and created again. Without an id in the dead letter, only a much younger
            // record shows that. A record with another leader epoch has taken the offset after a truncation, and is
            // not the original either.
            let topic_id = self.layouts[&*origin.0.topic].as_ref().map(|topic| topic.id.to_string());
            let is_plausible = |original: &ConsumerRecord| match header(&letter, "topic.id") {
                None => original.timestamp <= letter.timestamp.saturating_add(FUTURE_MS_MAX),
                id => id == topic_id,
            };
            let has_epoch = |original: &ConsumerRecord| {
                header(&letter, "leader.epoch").is_none_or(|epoch| epoch == original.leader_epoch.to_string())
            };
            match originals.get(&origin).filter(|original| is_plausible(original) && has_epoch(original)) {
                Some(original) => records.push(resent_record(original.clone(), &origin.0)),
                None if has_copy(&letter) => records.push(without_context(resent_record(letter, &origin.0))),
                None => self.fail(
                    &letter,
                    format!(
                        "It has no copy, and {} no longer has the record at offset {}.",
                        origin.0, origin.1
                    ),
                ),
            }
        }
        Ok(records)
    }

    async fn exists(&mut self, partition: &TopicPartition) -> Result<bool> {
        if !self.layouts.contains_key(&*partition.topic) {
            let layout = match offset_snapshot::layout_of(self.session.admin().await?, &partition.topic).await
            {
                Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Invalid) => None,
                layout => Some(layout?),
            };
            self.layouts.insert(partition.topic.to_string(), layout);
        }
        Ok(self.layouts[&*partition.topic]
            .as_ref()
            .is_some_and(|topic| topic.partitions.contains_key(&partition.partition.0)))
    }

    fn fail(&mut self, letter: &ConsumerRecord, reason: String) {
        self.failed.push(FailedLetter { partition: letter.partition.0, offset: letter.offset.0, reason });
    }
}

fn header(letter: &ConsumerRecord, name: &str) -> Option<String> {
    String::from_utf8(letter.headers.last(&format!("{HEADER_PREFIX}{name}"))??.into()).ok()
}

fn origin(letter: &ConsumerRecord) -> Option<Origin> {
    header(letter, "group")?;
    let partition = TopicPartition::new(header(letter, "topic")?, header(letter, "partition")?.parse().ok()?);
    Some((partition, header(letter, "offset")?.parse().ok().filter(|offset| (0..i64::MAX).contains(offset))?))
}

fn has_copy(letter: &ConsumerRecord) -> bool {
    letter.key.is_some() || letter.value.is_some()
}

/// Removes the headers that the broker added last. Earlier ones of the same names belong to the original, itself a dead letter.
fn without_context(mut copy: Record) -> Record {
    let mut removed = HashSet::new();
    copy.headers.reverse();
    copy.headers.retain(|header| {
        !(header.key.starts_with(HEADER_PREFIX.as_bytes()) && removed.insert(header.key.clone()))
    });
    copy.headers.reverse();
    copy
}

/// Builds a new record with the key, value and headers of an old one.
fn resent_record(record: ConsumerRecord, partition: &TopicPartition) -> Record {
    Record {
        headers: record.headers.iter().collect(),
        key: record.key,
        value: record.value,
        ..Record::new(partition.topic.clone()).partition(partition.partition.0)
    }
}

/// Reads the records at these origins, as far as the logs still have them.
async fn read_originals(
    session: &Session,
    mut wanted: Vec<Origin>,
) -> Result<HashMap<Origin, ConsumerRecord>> {
    wanted.sort_unstable();
    let mut found = HashMap::new();
    for of_topic in wanted.chunk_by(|previous, next| previous.0.topic == next.0.topic) {
        let near =
            of_topic.chunk_by(|previous, next| previous.0 == next.0 && next.1 - previous.1 <= SPAN_GAP_MAX);
        let spans = near
            .map(|near| Span::new(near[0].0.partition.0, near[0].1, near[near.len() - 1].1 + 1))
            .collect();
        let query = Query {
            topic: of_topic[0].0.topic.to_string(),
            resume: Some(spans),
            formats: [Format::Hex; 2],
            ..Query::default()
        };
        let mut scan = Scan::open(session, query).await?;
        while let Some(records) = scan.next().await? {
            let keyed = records.into_iter().map(|record| {
                ((TopicPartition::new(record.topic.clone(), record.partition.0), record.offset.0), record)
            });
            found.extend(keyed.filter(|(origin, _)| of_topic.binary_search(origin).is_ok()));
        }
    }
    Ok(found)
}
