//! A member's view of the application: its poll timer, its partitions and its pending rebalance callbacks. No
//! I/O.
//!
//! ```text
//! member: revoke, lose, assign ──► event queue ──► poll runs the events in order ──► member continues
//! ```
//! Invariant: `partitions` is the assignment that a subscribed consumer will have once `poll` has applied all
//! queued events. `revoke`, `lose_all` and `assign` change it immediately and queue the matching event.
//! `forget` clears both, and the consumer clears its own assignment just before. The test
//! `a_target_that_changes_on_the_way_is_reached_in_steps` checks only the `Revoke` and `Assign` events, not
//! that `poll` applies them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::record::TopicPartition;

/// An assignment change that `poll` applies and reports to the rebalance listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RebalanceEvent {
    /// The partitions are revoked. Their offsets can still be committed.
    Revoke(BTreeSet<TopicPartition>),
    /// The partitions are lost. Another member may already own them.
    Lose(BTreeSet<TopicPartition>),
    /// The partitions are newly assigned.
    Assign(BTreeSet<TopicPartition>),
}

/// What a member knows about the application that polls it.
#[derive(Debug)]
pub(crate) struct ApplicationState {
    poll_timer: PollTimer,
    max_poll_interval: Duration,
    partitions: BTreeSet<TopicPartition>,
    /// The pending rebalance events, oldest first, each with its ID.
    queue: VecDeque<(u64, RebalanceEvent)>,
    last_event_id: u64,
    assignment_epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PollTimer {
    /// The application has not polled yet, or has exceeded `max.poll.interval.ms`.
    Expired,
    /// The application is inside `poll`.
    InPoll,
    /// The application must poll again before this time.
    Deadline(Instant),
}

impl ApplicationState {
    pub(super) fn new(max_poll_interval: Duration) -> Self {
        let (partitions, queue) = (BTreeSet::new(), VecDeque::new());
        Self {
            poll_timer: PollTimer::Expired,
            max_poll_interval,
            partitions,
            queue,
            last_event_id: 0,
            assignment_epoch: 0,
        }
    }

    /// Suspends the poll timer while the application is inside `poll`.
    pub(crate) fn enter_poll(&mut self) {
        self.poll_timer = PollTimer::InPoll;
    }

    /// Restarts the poll timer, when `poll` returns or invokes the rebalance listener.
    pub(crate) fn leave_poll(&mut self, now: Instant) {
        self.poll_timer = PollTimer::Deadline(now + self.max_poll_interval);
    }

    /// Returns whether the application has polled within `max.poll.interval.ms`. After a miss, it stays false
    /// until the next poll.
    pub(super) fn is_alive(&mut self, now: Instant) -> bool {
        if let PollTimer::Deadline(end) = self.poll_timer
            && now >= end
        {
            self.poll_timer = PollTimer::Expired;
        }
        self.poll_timer != PollTimer::Expired
    }

    /// Returns when the poll timer expires, if it is running.
    pub(super) fn poll_deadline(&self) -> Option<Instant> {
        if let PollTimer::Deadline(end) = self.poll_timer { Some(end) } else { None }
    }

    pub(super) fn partitions(&self) -> &BTreeSet<TopicPartition> {
        &self.partitions
    }

    /// Returns whether all rebalance events have completed.
    pub(super) fn is_ready(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn revoke(&mut self, partitions: BTreeSet<TopicPartition>) {
        self.partitions.retain(|partition| !partitions.contains(partition));
        if !partitions.is_empty() {
            self.push(RebalanceEvent::Revoke(partitions));
        }
    }

    pub(super) fn lose_all(&mut self) {
        let all = std::mem::take(&mut self.partitions);
        if !all.is_empty() {
            self.push(RebalanceEvent::Lose(all));
        }
    }

    /// Queues an assignment, even an empty one, so that the listener learns that the rebalance has ended.
    pub(super) fn assign(&mut self, partitions: BTreeSet<TopicPartition>) {
        self.partitions.extend(partitions.iter().cloned());
        self.push(RebalanceEvent::Assign(partitions));
    }

    fn push(&mut self, event: RebalanceEvent) {
        self.last_event_id += 1;
        self.queue.push_back((self.last_event_id, event));
    }

    /// Returns the oldest pending event, with an ID for [`ApplicationState::complete_event`].
    pub(crate) fn next(&self) -> Option<(u64, RebalanceEvent)> {
        self.queue.front().cloned()
    }

    /// Marks the oldest pending event as complete if it has this ID.
    pub(crate) fn complete_event(&mut self, id: u64) {
        if let Some((_, event)) = self.queue.pop_front_if(|(front, _)| *front == id) {
            self.assignment_epoch += u64::from(matches!(event, RebalanceEvent::Lose(_)));
        }
    }

    /// Returns how often the whole assignment was lost or abandoned. Offsets consumed under an earlier value
    /// must not be committed.
    pub(crate) fn assignment_epoch(&self) -> u64 {
        self.assignment_epoch
    }

    /// Discards the assignment and all pending events, because the consumer is leaving the group.
    pub(super) fn forget(&mut self) {
        self.partitions.clear();
        self.queue.clear();
        self.assignment_epoch += 1;
    }
}
