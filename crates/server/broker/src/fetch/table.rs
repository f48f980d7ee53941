//! The partitions of a fetch session, or of a connection's latest fetch without one, with what was last read from each.
//!
//! ```text
//!            ┌─ read: at the end, without an error or news ─►┐
//!    pending │                                               │ settled
//!            └◄─ a new request for it, or a mark of its log ─┘
//! ```
//! Only pending partitions are read. A full response has the cached offsets of the settled ones.
//!
//! Invariants:
//! - A settled partition is subscribed to its log, and its cached offsets are current unless it is marked. The simulator
//!   checks that through [`FetchTable::assert_current`].
//! - An incremental response includes each partition that has records, an error, a diverging epoch, a preferred read
//!   replica, or a high watermark or log start offset other than the one last sent. A change of the last stable offset
//!   alone does not count, and neither do records that a quota or a size limit holds back
//!   (`an_incremental_response_has_only_changed_partitions`).

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use replication::changed_partitions::{Change, ChangedPartitions};
use replication::fetch_session::SessionPartitions;
use storage::Ends;

use super::Fetcher;
use super::source::Source;

/// A topic in a Fetch request: its id from version 13 on, its name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TopicKey {
    Id(TopicId),
    Name(Arc<str>),
}

/// What a request asks of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) fetch_offset: Offset,
    /// The leader epoch that the fetcher knows. `NONE` skips the fencing check.
    pub(super) current_leader_epoch: LeaderEpoch,
    /// The epoch of the fetcher's last record. `NONE` skips the divergence check.
    pub(super) last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; -1 from consumers.
    pub(super) log_start_offset: Offset,
    pub(super) max_bytes: i32,
}

/// The offsets of a log that a response carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogOffsets {
    pub(super) high_watermark: Offset,
    pub(super) last_stable: Offset,
    pub(super) log_start: Offset,
}

/// One partition of the table.
pub(super) struct Entry {
    pub(super) topic: TopicKey,
    pub(super) index: PartitionIndex,
    pub(super) position: Position,
    /// The log that serves the partition. This is `None` until the first read, and while the partition cannot be
    /// served here.
    pub(super) source: Option<Source>,
    /// The log's offsets at the last read, or [`LogOffsets::UNKNOWN`] after an error.
    pub(super) offsets: LogOffsets,
    /// The end of what the last read could return.
    pub(super) readable_end: Offset,
    /// Whether the last read found nothing but `offsets`, and only a change of the log can end that.
    pub(super) is_at_end: bool,
    /// Whether the partition's shard has yet to be told the follower's position.
    pub(super) must_report: bool,
    /// The high watermark and the log start offset that the fetcher has.
    sent: (Offset, Offset),
    /// The partition's place in the read order. A partition that returns records moves to the end, for fairness.
    turn: u64,
    is_pending: bool,
}

/// The partitions of a fetch, by a number that stays the same while they are in the table.
#[derive(Default)]
pub(crate) struct FetchTable {
    changes: Arc<ChangedPartitions>,
    /// The fetcher whose rights and role the sources were resolved for.
    fetcher: Option<Fetcher>,
    /// The metadata generation at the consumer's last request.
    generation: u64,
    entries: Entries,
    free_numbers: Vec<u32>,
    numbers: BTreeMap<TopicKey, BTreeMap<PartitionIndex, u32>>,
    pending: Vec<u32>,
    /// The partitions of a full request, in its order.
    listed: Vec<u32>,
    next_turn: u64,
}

#[derive(Default)]
pub(super) struct Entries(Vec<Option<Entry>>);

impl TopicKey {
    fn new(name: &str, id: base::uuid::Uuid, by_id: bool) -> Self {
        if by_id { Self::Id(TopicId(id)) } else { Self::Name(name.into()) }
    }
}

impl Position {
    #[inline]
    fn of(partition: &FetchPartition) -> Self {
        Self {
            fetch_offset: Offset(partition.fetch_offset),
            current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
            last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
            log_start_offset: Offset(partition.log_start_offset),
            max_bytes: partition.partition_max_bytes,
        }
    }
}

impl LogOffsets {
    pub(super) const UNKNOWN: Self =
        Self { high_watermark: Offset::NONE, last_stable: Offset::NONE, log_start: Offset::NONE };

    #[inline]
    pub(super) fn of(ends: &Ends) -> Self {
        Self { high_watermark: ends.high_watermark, last_stable: ends.last_stable, log_start: ends.log_start }
    }
}

impl Entry {
    /// Returns whether the fetcher lacks the high watermark or the log start offset of the last read.
    pub(super) fn has_unsent_offsets(&self) -> bool {
        self.sent != (self.offsets.high_watermark, self.offsets.log_start)
    }

    pub(super) fn on_offsets_sent(&mut self) {
        self.sent = (self.offsets.high_watermark, self.offsets.log_start);
    }

    /// Makes the next response include the partition, because the fetcher ignores the offsets in this response.
    pub(super) fn on_offsets_ignored(&mut self) {
        self.sent = (Offset::NONE, Offset::NONE);
    }
}

impl Entries {
    #[inline]
    pub(super) fn get(&self, number: u32) -> &Entry {
        self.0[number as usize].as_ref().expect("the number is in use")
    }

    #[inline]
    pub(super) fn get_mut(&mut self, number: u32) -> &mut Entry {
        self.0[number as usize].as_mut().expect("the number is in use")
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut Entry)> {
        (0..).zip(&mut self.0).filter_map(|(number, entry)| Some((number, entry.as_mut()?)))
    }
}

impl SessionPartitions for Box<FetchTable> {
    fn count(&self) -> usize {
        self.len()
    }

    fn changes(&self) -> &Arc<ChangedPartitions> {
        &self.changes
    }
}

impl FetchTable {
    /// Begins a request. A session may pass to another connection, and so to another principal.
    pub(super) fn begin(&mut self, fetcher: &Fetcher, generation: u64) {
        let is_same_fetcher = self.fetcher.as_ref() == Some(fetcher);
        if !is_same_fetcher {
            self.fetcher = Some(fetcher.clone());
            self.changes.set_reads_store(fetcher.reads_store);
            for (_, entry) in self.entries.iter_mut() {
                entry.source = None;
                entry.must_report = true;
            }
        }

        // No log announces a revoked ACL or a new preferred read replica, so after a metadata change a consumer's
        // partitions are all read again. Neither change concerns followers.
        let has_new_metadata = std::mem::replace(&mut self.generation, generation) != generation;
        if !is_same_fetcher || (has_new_metadata && !fetcher.is_follower()) {
            for (number, entry) in self.entries.iter_mut() {
                make_pending(&mut self.pending, number, entry);
            }
        }
    }

    /// Replaces the partitions with those of a full request. As in Kafka, a partition that is listed twice keeps its
    /// first place and its last position.
    pub(super) fn replace(&mut self, topics: &[FetchTopic], by_id: bool, is_follower: bool) {
        let first_turn = self.next_turn;
        self.listed.clear();
        self.put(topics, by_id, is_follower, Some(first_turn));

        if self.listed.len() == self.len() {
            return;
        }
        let unlisted = self.entries.iter_mut().filter(|(_, entry)| entry.turn < first_turn);
        let unlisted: Vec<u32> = unlisted.map(|(number, _)| number).collect();
        self.remove(&unlisted);
    }

    /// Applies an incremental request.
    pub(super) fn update(
        &mut self,
        topics: &[FetchTopic],
        forgotten: &[ForgottenTopic],
        by_id: bool,
        is_follower: bool,
    ) {
        self.listed = Vec::new();
        self.put(topics, by_id, is_follower, None);

        let mut numbers = Vec::new();
        for topic in forgotten {
            let Some(known) = self.numbers.get(&TopicKey::new(&topic.topic, topic.topic_id, by_id)) else {
                continue;
            };
            numbers.extend(topic.partitions.iter().filter_map(|index| known.get(&PartitionIndex(*index))));
        }
        if !numbers.is_empty() {
            self.remove(&numbers);
        }
    }

    /// Makes the marked partitions pending. Returns all pending ones in read order, with the entries.
    pub(super) fn take_changes(&mut self) -> (&[u32], &mut Entries, &Arc<ChangedPartitions>) {
        self.changes.take(|number, change| {
            // The partition may have left the table since it was marked.
            if let Some(Some(entry)) = self.entries.0.get_mut(number as usize) {
                entry.must_report |= change == Change::State;
                make_pending(&mut self.pending, number, entry);
            }
        });
        self.pending.sort_unstable_by_key(|number| self.entries.get(*number).turn);
        (&self.pending, &mut self.entries, &self.changes)
    }

    /// Settles the partitions that need no further read. A full response has every partition's offsets anyway.
    pub(super) fn settle(&mut self, is_incremental: bool) {
        self.pending.retain(|number| {
            let entry = self.entries.get_mut(*number);
            entry.is_pending = !entry.is_at_end || (is_incremental && entry.has_unsent_offsets());
            entry.is_pending
        });
    }

    /// Returns the partitions of the full request, in its order.
    pub(super) fn listed(&self) -> &[u32] {
        &self.listed
    }

    pub(super) fn topic_count(&self) -> usize {
        self.numbers.len()
    }

    pub(super) fn entry(&self, number: u32) -> &Entry {
        self.entries.get(number)
    }

    pub(super) fn entry_mut(&mut self, number: u32) -> &mut Entry {
        self.entries.get_mut(number)
    }

    pub(super) fn move_to_end(&mut self, number: u32) {
        self.entries.get_mut(number).turn = self.next_turn;
        self.next_turn += 1;
    }

    /// Returns whether this node hosts all the partitions, and the fetcher may read them.
    pub(super) fn is_resolved(&self) -> bool {
        self.pending.iter().all(|number| self.entries.get(*number).source.is_some())
    }

    /// Asserts that no settled partition has changed unnoticed. With `awaits_any_byte`, also asserts that no partition
    /// has more to read than at its last read.
    pub(super) fn assert_current(&self, awaits_any_byte: bool) {
        let Some(fetcher) = &self.fetcher else { return };
        for (number, entry) in (0..).zip(&self.entries.0) {
            let Some(entry) = entry else { continue };
            assert!(entry.is_pending || entry.source.is_some(), "a settled partition is subscribed");
            let Some(partition) = entry.source.as_ref().and_then(Source::partition) else { continue };
            let ends = partition.reader().ends();

            if !entry.is_pending && !self.changes.is_marked(number) {
                assert_eq!(
                    entry.offsets,
                    LogOffsets::of(&ends),
                    "{} changed without a mark",
                    partition.name()
                );
            }

            // A replica that has become a follower is woken by its shard, which may not have run yet.
            let is_served = partition.leads() || !fetcher.awaits_log_end();
            if awaits_any_byte && is_served {
                assert!(
                    fetcher.readable_end(&partition, &ends) <= entry.readable_end,
                    "a fetch at {:?} is parked, although {} has {ends:?}",
                    entry.position,
                    partition.name()
                );
            }
        }
    }

    fn len(&self) -> usize {
        self.entries.0.len() - self.free_numbers.len()
    }

    /// Adds or updates partitions. A partition's `turn` is its place in the read order. A full request also sets that
    /// order: it passes `first_turn`, the first turn that it gives out, and an incremental request passes `None`.
    fn put(&mut self, topics: &[FetchTopic], by_id: bool, is_follower: bool, first_turn: Option<u64>) {
        for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
            let key = TopicKey::new(&topic.topic, topic.topic_id, by_id);
            let numbers = self.numbers.entry(key.clone()).or_default();
            for partition in &topic.partitions {
                let index = PartitionIndex(partition.partition);
                let position = Position::of(partition);
                let known = numbers.get(&index).copied();
                let is_new = known.is_none();
                let number = known.unwrap_or_else(|| {
                    let number =
                        insert(&mut self.entries, &mut self.free_numbers, key.clone(), index, position);
                    numbers.insert(index, number);
                    number
                });

                // A turn below `first_turn` is from an earlier request, so a partition that is listed twice gets only
                // one.
                let entry = self.entries.get_mut(number);
                if is_new || first_turn.is_some_and(|first_turn| entry.turn < first_turn) {
                    entry.turn = self.next_turn;
                    self.next_turn += 1;
                    if first_turn.is_some() {
                        self.listed.push(number);
                    }
                }

                // A follower's partition is read even if its position is the same, because the repetition shows the
                // leader that the follower is alive, or stuck.
                if is_new || is_follower || entry.position != position {
                    entry.position = position;
                    entry.must_report = true;
                    make_pending(&mut self.pending, number, entry);
                }
            }
        }
    }

    fn remove(&mut self, numbers: &[u32]) {
        for number in numbers {
            // A request may forget a partition twice.
            let Some(entry) = self.entries.0[*number as usize].take() else { continue };
            self.free_numbers.push(*number);
            let of_topic = self.numbers.get_mut(&entry.topic).expect("each entry has a number");
            of_topic.remove(&entry.index);
            if of_topic.is_empty() {
                self.numbers.remove(&entry.topic);
            }
        }
        self.pending.retain(|number| self.entries.0[*number as usize].is_some());
    }
}

#[cold]
fn insert(
    entries: &mut Entries,
    free_numbers: &mut Vec<u32>,
    topic: TopicKey,
    index: PartitionIndex,
    position: Position,
) -> u32 {
    let number = free_numbers.pop().unwrap_or_else(|| {
        entries.0.push(None);
        entries.0.len() as u32 - 1
    });
    entries.0[number as usize] = Some(Entry {
        topic,
        index,
        position,
        source: None,
        offsets: LogOffsets::UNKNOWN,
        readable_end: Offset::NONE,
        is_at_end: false,
        must_report: true,
        sent: (Offset::NONE, Offset::NONE),
        turn: 0,
        is_pending: false,
    });
    number
}

#[inline]
fn make_pending(pending: &mut Vec<u32>, number: u32, entry: &mut Entry) {
    if !std::mem::replace(&mut entry.is_pending, true) {
        pending.push(number);
    }
}
