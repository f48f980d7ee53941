//! The state machine of a mirror topic.

use std::collections::BTreeMap;

use base::ids::{LeaderEpoch, ProducerId, TopicId};
use base::refusal::Refusal;
use base::time::WallTime;
use protocol::metadata_record::MetadataRecord;
use protocol::records::producer_ids_record::ProducerIdsRecord;
use reports::mirrors::{
    Action, PREFIX, PartitionChange, PartitionMirror, State, Stop, TopicCommand, TopicMirror, encode,
    reservation,
};

use super::{config_record, find, refuse, reserved};
use crate::image::{Image, METADATA_VERSION, Partition, Resource};

/// How far the leader epochs are raised above the source's, so that few of its elections need another raise.
const EPOCH_MARGIN: i32 = 100;
/// How far the leader epochs are raised when mirroring stops. The source may go on, and no epoch may name records of
/// both clusters. Stored Streams and SQL state detects a stop by this step (`streams::history`), so the margin must
/// not shrink.
const STOP_EPOCH_MARGIN: i32 = 100_000;
/// The most ranges of lost offsets that are stored for a partition. Further losses widen the last range.
const LOST_RANGES_MAX: usize = 100;

/// A topic with the commands of one request applied to it.
pub(in crate::controller) struct TopicDraft<'a> {
    image: &'a Image,
    name: &'a str,
    now: WallTime,
    /// The topic id. `None` for a new topic, unless it gets the id of the source's topic.
    pub(in crate::controller) id: Option<TopicId>,
    pub(in crate::controller) partitions: BTreeMap<i32, Partition>,
    mirror: Option<TopicMirror>,
    stored: BTreeMap<i32, PartitionMirror>,
}

impl<'a> TopicDraft<'a> {
    /// Returns the draft of a topic that is being created.
    pub(in crate::controller) fn new(
        image: &'a Image,
        name: &'a str,
        partitions: BTreeMap<i32, Partition>,
        now: WallTime,
    ) -> Self {
        let stored = partitions.keys().map(|index| (*index, image.partition_mirror(name, *index))).collect();
        Self { image, name, now, id: None, partitions, mirror: image.topic_mirror(name), stored }
    }

    /// Adds the records of commands for an existing topic. `records` has those of the request so far.
    pub(in crate::controller) fn decide(
        (image, name, now): (&'a Image, &'a str, WallTime),
        commands: Vec<TopicCommand>,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), Refusal> {
        let Some(topic) = image.topic_by_name(name) else { return refuse("The topic does not exist.") };
        let partitions =
            topic.partitions.iter().map(|(index, partition)| (index.0, Partition::clone(partition)));
        let mut draft = Self { id: Some(topic.id), ..Self::new(image, name, partitions.collect(), now) };
        for command in commands {
            draft.apply(command)?;
        }

        records.extend(draft.config_records());

        // A PartitionChangeRecord can raise a leader epoch only by one, so a raised partition gets a whole
        // PartitionRecord. Kafka also replays that record over an existing partition.
        for ((index, after), before) in draft.partitions.iter_mut().zip(topic.partitions.values()) {
            if after.leader_epoch != before.leader_epoch {
                after.partition_epoch += 1;
                records.push(after.to_record(topic.id.0, *index, image.feature(METADATA_VERSION)).into());
            }
        }

        let next_producer_id =
            draft.mirror.and_then(|mirror| mirror.stop).map_or(0, |stop| stop.skipped_producer_ids.end);
        if next_producer_id > image.next_producer_id().0
            && !records.iter().any(|record| matches!(record, MetadataRecord::ProducerIds(_)))
        {
            records.push(
                ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id, ..Default::default() }
                    .into(),
            );
        }
        Ok(())
    }

    /// Returns the records of the stored state that has changed.
    pub(in crate::controller) fn config_records(&self) -> Vec<MetadataRecord> {
        let resource = Resource::topic(self.name);
        let mut records = Vec::new();
        if self.mirror != self.image.topic_mirror(self.name) {
            records.push(config_record(&resource, PREFIX, self.mirror.as_ref().map(encode)));
        }
        for (index, stored) in &self.stored {
            if *stored != self.image.partition_mirror(self.name, *index) {
                let value = (*stored != PartitionMirror::default()).then(|| encode(stored));
                records.push(config_record(&resource, &reports::mirrors::key(index), value));
            }
        }
        records
    }

    /// Applies one command to the draft, or refuses it if it does not fit the topic's mirror state.
    pub(in crate::controller) fn apply(&mut self, command: TopicCommand) -> Result<(), Refusal> {
        let exists = self.image.topic_by_name(self.name).is_some();
        let owner = self.mirror.as_ref().map(|topic| topic.mirror.clone());
        let is_reserved_by = |mirror: &str| owner == Some(reservation(mirror));
        let is_new = self.id.is_none();

        match (command, &mut self.mirror) {
            (TopicCommand::Create { mirror, id }, _)
                if is_new && (owner.is_none() || is_reserved_by(&mirror)) =>
            {
                self.id = id.map(|id| id.parse().map(TopicId).map_err(|_| reserved())).transpose()?;
                let state = self.state_of_new_topics(&mirror)?;
                self.attach(mirror, state);
                Ok(())
            }
            (TopicCommand::Reserve { mirror, .. }, _) if is_reserved_by(&mirror) => Ok(()),
            (TopicCommand::Reserve { mirror, id }, None)
                if self.id.is_some_and(|own| own.to_string() == id) =>
            {
                self.state_of_new_topics(&mirror)?;
                self.attach(reservation(&mirror), State::Paused);
                self.fence();
                Ok(())
            }
            (TopicCommand::Release { mirror }, _) => {
                if is_reserved_by(&mirror) {
                    self.mirror = None;
                    self.fence();
                }
                Ok(())
            }
            (TopicCommand::Reverse { mirror, id, stop_epoch }, _) if exists => {
                if self.id.is_none_or(|own| own.to_string() != id) {
                    return refuse("It has another id than the source's topic, so they share no records.");
                }
                if self.image.is_read_only(self.name) || self.highest_epoch() >= stop_epoch {
                    return refuse("It has been reversed or promoted since the other cluster took over.");
                }
                self.raise_epochs(stop_epoch, EPOCH_MARGIN)?;
                // The mirror's existence is checked last, so that a reversal can be validated before its mirror
                // exists.
                find(self.image, &mirror)?;
                for stored in self.stored.values_mut() {
                    *stored = PartitionMirror::default();
                }
                self.attach(mirror, State::Truncating);
                Ok(())
            }
            (_, None) => refuse("It is not a mirror topic."),
            (TopicCommand::ExpectVersion(version), Some(mirror)) if mirror.version == version => Ok(()),
            (TopicCommand::ExpectLeader { partition, leader_epoch }, _)
                if self
                    .partitions
                    .get(&partition)
                    .is_some_and(|state| state.leader_epoch.0 == leader_epoch) =>
            {
                Ok(())
            }
            (TopicCommand::ExceedEpoch(epoch), _) => {
                if self.partitions.values().any(|state| state.leader_epoch.0 <= epoch) {
                    self.raise_epochs(epoch, EPOCH_MARGIN)?;
                }
                Ok(())
            }
            (TopicCommand::AllowPartitions(count), Some(mirror)) => {
                mirror.source_partitions = count;
                Ok(())
            }
            (TopicCommand::Partition(index, change), _) => match self.stored.get_mut(&index) {
                Some(stored) => change_partition(stored, change),
                None => refuse(format!("It has no partition {index}.")),
            },
            (TopicCommand::Act(action), Some(mirror)) if exists => {
                let state = mirror.state;
                self.act(state, action)
            }
            _ => Err(Refusal::new(
                base::error_code::ErrorCode::FENCED_LEADER_EPOCH,
                "Its state has changed meanwhile.",
            )),
        }
    }

    /// Returns the state in which the mirror's new topics start, or refuses if the mirror is paused or stopped.
    fn state_of_new_topics(&self, mirror: &str) -> Result<State, Refusal> {
        match find(self.image, mirror)?.state {
            state @ (State::Mirroring | State::Promoting) => Ok(state),
            _ => refuse(format!("The mirror {mirror} is paused or stopped.")),
        }
    }

    /// Raises each leader epoch by one, which fences the operations of the earlier state.
    fn fence(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.leader_epoch.0 += 1;
        }
    }

    /// Makes the topic belong to the mirror `name`, in this state.
    fn attach(&mut self, name: String, state: State) {
        let mut mirror = TopicMirror::default();
        mirror.mirror = name;
        mirror.state = state;
        // The version starts at the current time, so that it differs from those of an earlier topic of this name.
        mirror.version = self.now.0;
        mirror.since_ms = self.now.0;
        mirror.has_source_id = self.id.is_some();
        mirror.truncation = (state == State::Truncating).then_some(mirror.version);
        self.mirror = Some(mirror);
    }

    /// Moves the topic from `state` to the state that `action` leads to. The operations of the old state are fenced by
    /// a bump of each leader epoch. The first matching arm applies, and an arm that returns `Ok` ignores an action
    /// that has nothing to do.
    fn act(&mut self, state: State, action: Action) -> Result<(), Refusal> {
        use State::{Mirroring, Paused, Promoting, Stopped, Stopping, Truncating};

        // `stop` records how the topic stopped mirroring: planned by a promotion, or unplanned by a failover.
        let mut stop = self.mirror.as_ref().and_then(|mirror| mirror.stop.clone());

        let next = match (state, action) {
            (Stopped, Action::Failover)
            | (Promoting | Stopping | Stopped, Action::Promote)
            | (Paused, Action::Pause) => return Ok(()),
            (Promoting, Action::CancelPromotion) => Mirroring,
            (_, Action::CancelPromotion) => return Ok(()),
            (Stopping, Action::Failover) => {
                if let Some(stop) = &mut stop {
                    stop.is_planned = false;
                }
                Stopping
            }
            (Stopping, Action::Complete) => Stopped,
            (Stopped, Action::Rejoin) => {
                stop = None;
                self.stored.values_mut().for_each(rejoin);
                Truncating
            }
            (Stopping, Action::Rejoin) => {
                return refuse("It is still stopping. Try again when it is writable.");
            }
            (_, Action::Rejoin) => return Ok(()),
            (Stopping | Stopped, _) => return refuse("It has stopped mirroring."),
            (_, Action::Failover) | (Promoting, Action::Complete) => {
                // The source may go on writing. So the leader epochs jump far ahead, and the producer ids that the
                // source may have issued are never issued here.
                let stop = stop.insert(Stop::default());
                stop.is_planned = action == Action::Complete;
                stop.leader_epoch = self.raise_epochs(self.highest_epoch(), STOP_EPOCH_MARGIN)?;
                stop.skipped_producer_ids =
                    self.image.next_producer_id().0..ProducerId::unused_at(self.now).0;
                Stopping
            }
            (_, Action::Resume { truncate, accept_loss }) => {
                for stored in self.stored.values_mut() {
                    resume(stored, truncate, accept_loss);
                }
                if truncate || state == Truncating { Truncating } else { Mirroring }
            }
            (Truncating, Action::Complete) => {
                for stored in self.stored.values_mut() {
                    stored.truncate_to = None;
                }
                Mirroring
            }
            (_, Action::FollowUncleanElection) => Truncating,
            (Truncating, _) => {
                return refuse("It is being truncated. Try again when all of its replicas have done so.");
            }
            (_, Action::Pause) => Paused,
            (Paused, Action::Promote) => return refuse("It is paused. Resume it first."),
            (_, Action::Promote) => Promoting,

            // The remaining case is `Complete` in a state that has no work to complete.
            _ => return Err(reserved()),
        };

        assert!(state.may_become(next), "{action:?} must not lead from {state:?} to {next:?}");
        assert_eq!(stop.is_some(), matches!(next, Stopping | Stopped), "a topic has a stop until it rejoins");

        let mirror = self.mirror.as_mut().expect("it has a state");

        // `is_rejoining` marks a truncation that undoes a stop, and with it what the source's groups have read in this
        // cluster. The mark lasts until the topic leaves `Truncating`.
        mirror.is_rejoining = next == Truncating && (state == Stopped || mirror.is_rejoining);
        mirror.state = next;
        mirror.version += 1;
        mirror.stop = stop;

        // When `truncation` changes, readers of the topic discard what they have replayed.
        if state == Truncating || next == Truncating {
            mirror.truncation = Some(mirror.version);
        }
        self.fence();
        Ok(())
    }

    fn highest_epoch(&self) -> i32 {
        self.partitions.values().map(|partition| partition.leader_epoch.0).max().unwrap_or(0)
    }

    /// Raises all leader epochs to at least `epoch + margin`, and returns that sum.
    fn raise_epochs(&mut self, epoch: i32, margin: i32) -> Result<i32, Refusal> {
        // Later elections need room above the new epoch.
        let Some(least) =
            epoch.checked_add(margin).filter(|least| *least < i32::MAX - 100 * STOP_EPOCH_MARGIN)
        else {
            return refuse(format!("The leader epoch {epoch} is too high."));
        };

        for partition in self.partitions.values_mut() {
            partition.leader_epoch = partition.leader_epoch.max(LeaderEpoch(least));
        }
        Ok(least)
    }
}

/// Prepares a stopped partition to mirror again: it is truncated to the offset at which it stopped.
fn rejoin(stored: &mut PartitionMirror) {
    // A partition that was added after the stop has nothing in common with the source's.
    let stopped_at = stored.stopped_at.take().unwrap_or(0);
    // The stop may have interrupted an earlier truncation.
    stored.truncate_to = Some(stored.truncate_to.map_or(stopped_at, |earlier| earlier.min(stopped_at)));
    stored.last_epoch = None;
    stored.aborted_from = None;
    resume(stored, true, false);
}

/// Clears a partition's failure. With `truncate`, a partition that missed tombstones is copied again from the start.
/// With `accept_loss`, its recorded losses are forgotten.
fn resume(stored: &mut PartitionMirror, truncate: bool, accept_loss: bool) {
    stored.failure = None;
    if truncate && std::mem::take(&mut stored.missed_tombstones) {
        stored.truncate_to = Some(0);
    }
    if accept_loss {
        stored.begin = stored.position(0);
        stored.missed_tombstones = false;
        stored.lost.clear();
        stored.keeps_records = false;
        stored.skipped = None;
    }
}

/// Applies a change that a partition's leader reports. `stored.begin` is the offset from which records are wanted, and
/// a `Lost` range holds offsets that the source deleted before they were copied.
fn change_partition(stored: &mut PartitionMirror, change: PartitionChange) -> Result<(), Refusal> {
    match change {
        PartitionChange::Begin(offset @ 0..) => {
            stored.begin = offset;

            // `keeps_records` says that the copy continues after lost offsets and deletes no records. `position(0)` is
            // the end of the last lost range, or `begin` if that is higher. So `keeps_records` is cleared once `begin`
            // has passed all lost ranges.
            stored.keeps_records &= offset < stored.position(0);
        }
        // A leader repeats a command whose response it has missed.
        PartitionChange::Lost(range)
            if stored.lost.last().is_some_and(|last| last.start <= range.start && last.end == range.end) => {}

        // Offsets below `begin` were not wanted, so they are only counted as skipped.
        PartitionChange::Lost(range)
            if (0..range.end).contains(&range.start) && range.end <= stored.begin =>
        {
            let skipped = stored.skipped.get_or_insert_default();
            if range.end > skipped.latest.end {
                skipped.count += range.end - range.start.max(skipped.latest.end);
                skipped.latest = range;
            }
        }
        PartitionChange::Lost(mut lost) if (0..lost.end).contains(&lost.start) => {
            // A new leader may have a shorter log, and so report a range that overlaps earlier ones. Those are merged
            // into the new range. If the list is full, its last range is merged too, even without an overlap.
            while let Some(last) = stored
                .lost
                .last()
                .filter(|last| last.end >= lost.start || stored.lost.len() >= LOST_RANGES_MAX)
            {
                lost = last.start.min(lost.start)..last.end.max(lost.end);
                stored.lost.pop();
            }
            stored.lost.push(lost);
            stored.keeps_records = true;
        }
        PartitionChange::MissedTombstones => stored.missed_tombstones = true,
        PartitionChange::Failure(text) => stored.failure = Some(format!("{text:.1000}")),
        PartitionChange::TruncateTo(offset @ 0..) => stored.truncate_to = Some(offset),
        PartitionChange::StoppedAt { offset, last_epoch, aborted_from } => {
            stored.stopped_at = Some(offset);
            stored.last_epoch = last_epoch;
            stored.aborted_from = aborted_from;
        }

        // The change has a negative offset or an empty range.
        _ => return Err(reserved()),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(changes: &[PartitionChange]) -> PartitionMirror {
        let mut stored = PartitionMirror::default();
        for change in changes {
            change_partition(&mut stored, change.clone()).unwrap();
        }
        stored
    }

    #[test]
    fn a_loss_without_a_restart_keeps_the_records_until_it_is_accepted() {
        let mut stored = after(&[PartitionChange::Lost(10..15), PartitionChange::Lost(20..25)]);
        resume(&mut stored, true, false);
        rejoin(&mut stored);
        assert_eq!((stored.keeps_records, stored.restart_offset()), (true, 0));
        resume(&mut stored, false, true);
        assert_eq!((stored.keeps_records, stored.restart_offset(), stored.loss()), (false, 25, None));
    }

    #[test]
    fn a_loss_with_a_restart_is_counted_once() {
        let commands = [PartitionChange::Lost(10..15), PartitionChange::Begin(15)];
        let stored = after(&[commands.clone(), commands].concat());
        assert_eq!((stored.keeps_records, stored.restart_offset(), stored.missed_offsets()), (false, 15, 5));
        assert!(stored.loss().is_some());
    }
}
