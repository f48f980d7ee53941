//! Tracks which partitions of a group have state at the share coordinator, through initialization, reset and
//! deletion.

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use base::refusal::Refusal;

use super::group::{PartitionStates, ShareGroup, states_record};
use super::{Initialization, Partitions, check_empty};
use crate::consumer::TransientState;
use crate::share_streams_common::GroupDraft;

/// The attempt that stands for a deletion in flight. DeleteShareGroupState has no epoch, so a retried deletion would
/// erase state that was initialized meanwhile. No initialization starts until the deletion has ended or expired.
const DELETION: (u64, i32) = (0, -1);

impl GroupDraft<'_, ShareGroup> {
    /// Starts to initialize these partitions, unless another initialization is in flight.
    pub(super) fn begin_initialization(
        &mut self,
        transient_state: &mut TransientState,
        partitions: Partitions,
    ) -> Option<Initialization> {
        let is_busy = transient_state
            .attempts
            .in_flight
            .get(&self.id)
            .is_some_and(|(_, until)| self.context.now.mono < *until);
        (!partitions.is_empty() && !is_busy).then(|| self.start_attempt(transient_state, partitions))
    }

    /// Starts an offset reset. The bumped epoch fences earlier resets, and every leader that has loaded the
    /// old state.
    pub(super) fn begin_reset(
        &mut self,
        transient_state: &mut TransientState,
        partitions: Partitions,
    ) -> Result<Initialization, Refusal> {
        check_empty(&self.group)?;
        let in_flight = transient_state.attempts.in_flight.get(&self.id);
        if in_flight.is_some_and(|(attempt, until)| *attempt == DELETION && self.context.now.mono < *until) {
            return Err(Refusal::of(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        }
        self.bump_epoch();
        Ok(self.start_attempt(transient_state, partitions))
    }

    /// Marks the partitions as initializing, and makes this the group's attempt in flight.
    fn start_attempt(
        &mut self,
        transient_state: &mut TransientState,
        partitions: Partitions,
    ) -> Initialization {
        // State that is being deleted may still exist, and only a higher epoch resets it.
        if partitions.iter().any(|(topic, _)| self.group.states.deleting.contains(topic)) {
            self.bump_epoch();
        }
        self.update_states(|states| {
            states.deleting.retain(|deleting| !partitions.iter().any(|(topic, _)| topic == deleting));
            states.initializing.extend(&partitions);
        });

        // An attempt is identified by its number and its state epoch, and counts as in flight until its deadline.
        let attempts = &mut transient_state.attempts;
        attempts.last += 1;
        let until =
            self.context.after_ms(self.context.coordinator.config.group_share_initialize_retry_interval_ms);
        attempts.in_flight.insert(self.id.clone(), ((attempts.last, self.group.membership.epoch), until));

        // A partition above its topic's last initialized partition was added to a topic that the group already reads.
        // Such a partition starts at offset 0, so that none of its records is skipped.
        let initialized = &self.group.states.initialized;
        let is_added = |(topic, index): &(TopicId, PartitionIndex)| {
            let last = initialized
                .range((*topic, PartitionIndex(0))..=(*topic, PartitionIndex(i32::MAX)))
                .next_back();
            last.is_some_and(|(_, last)| last < index)
        };
        let added = partitions.iter().copied().filter(is_added).collect();
        Initialization { state_epoch: self.group.membership.epoch, partitions, added, attempt: attempts.last }
    }

    /// Handles the result of an initialization, if it is the group's attempt in flight.
    pub(super) fn initialized(
        &mut self,
        transient_state: &mut TransientState,
        done: Initialization,
        is_fenced: bool,
    ) -> Result<(), Refusal> {
        if transient_state
            .attempts
            .in_flight
            .get(&self.id)
            .is_none_or(|(attempt, _)| *attempt != (done.attempt, done.state_epoch))
        {
            return Err(Refusal::of(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        }

        transient_state.attempts.in_flight.remove(&self.id);
        // A deleted group of the same name may have left state behind. Each retry has a higher epoch, until it exceeds
        // the epoch of that state.
        if is_fenced {
            self.bump_epoch();
        }
        self.update_states(|states| {
            states.initializing.retain(|partition| !done.partitions.contains(partition));
            states.initialized.extend(&done.partitions);
        });
        transient_state.request_refresh(&self.id);
        Ok(())
    }

    /// Marks the topics that have state, among `topics` if given, as deleting. Returns all their partitions.
    pub(super) fn begin_delete(
        &mut self,
        transient_state: &mut TransientState,
        topics: Option<Vec<TopicId>>,
    ) -> Result<Partitions, Refusal> {
        check_empty(&self.group)?;
        transient_state.attempts.in_flight.remove(&self.id);
        transient_state.request_refresh(&self.id);

        let states = self.group.states.clone();
        let stored = states
            .initialized
            .iter()
            .chain(&states.initializing)
            .map(|(topic, _)| topic)
            .chain(&states.deleting);
        let wanted = stored.filter(|topic| topics.as_ref().is_none_or(|topics| topics.contains(topic)));
        let wanted: std::collections::BTreeSet<TopicId> = wanted.copied().collect();
        self.update_states(|states| {
            states.initializing.retain(|(topic, _)| !wanted.contains(topic));
            states.initialized.retain(|(topic, _)| !wanted.contains(topic));
            states.deleting.retain(|topic| !wanted.contains(topic));
            states.deleting.extend(&wanted);
        });

        // The deletion takes the place of an attempt in flight, so that no initialization starts before the deletion
        // has ended or expired. A topic that no longer exists has no partitions to return, and so needs no such wait.
        if wanted.iter().any(|id| self.context.coordinator.image.topic_by_id(*id).is_some()) {
            let retry_ms = self.context.coordinator.config.group_share_initialize_retry_interval_ms;
            transient_state
                .attempts
                .in_flight
                .insert(self.id.clone(), (DELETION, self.context.after_ms(retry_ms)));
        }

        let existing = wanted.iter().filter_map(|id| self.context.coordinator.image.topic_by_id(*id));
        Ok(existing.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index))).collect())
    }

    /// Handles the report that the state of these topics is deleted, and ends the deletion once no topic is left.
    pub(super) fn deleted(&mut self, transient_state: &mut TransientState, topics: &[TopicId]) {
        self.update_states(|states| states.deleting.retain(|topic| !topics.contains(topic)));
        let image = &self.context.coordinator.image;
        let is_complete = self.group.states.deleting.iter().all(|topic| image.topic_by_id(*topic).is_none());
        if is_complete
            && transient_state
                .attempts
                .in_flight
                .get(&self.id)
                .is_some_and(|(attempt, _)| *attempt == DELETION)
        {
            transient_state.attempts.in_flight.remove(&self.id);
            transient_state.request_refresh(&self.id);
        }
    }

    /// Applies `update` to a copy of the partition states, and writes their record if they changed.
    fn update_states(&mut self, update: impl FnOnce(&mut PartitionStates)) {
        let mut states = self.group.states.as_ref().clone();
        update(&mut states);
        if states != *self.group.states {
            self.write(states_record(&self.id, &states, &self.context.coordinator.image));
        }
    }
}
