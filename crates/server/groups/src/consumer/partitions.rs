//! Partition lists of consumer groups, and their conversion to and from records. Except for target
//! assignments they are sorted by topic id and index, without duplicates.

use std::sync::Arc;

use base::uuid::Uuid;
use protocol::messages::consumer_group_heartbeat_response::TopicPartitions as Answered;
use protocol::records::consumer_group_current_member_assignment_value::TopicPartitions as Recorded;
use protocol::records::consumer_group_target_assignment_member_value::TopicPartition as Targeted;

/// A topic id and a partition index.
pub(crate) type Place = (Uuid, i32);

/// A partition that a member owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Held {
    /// The partition.
    pub(crate) place: Place,
    /// The epoch at which it was assigned. An offset commit for it must carry at least this epoch (KIP-1251).
    pub(crate) since: i32,
}

/// A member's target assignment, grouped by topic, in the order of its record. See [`crate::assign::java_order`].
pub(crate) type Target = Arc<[Place]>;

/// Reads owned partitions from a record. `epoch` is the member epoch, the default for records from before
/// KIP-1251.
pub(super) fn held(topics: &[Recorded], epoch: i32) -> Arc<[Held]> {
    let since = |topic: &Recorded, at: usize| match &topic.assignment_epochs {
        Some(epochs) if epochs.len() == topic.partitions.len() => epochs[at],
        _ => epoch.max(0),
    };
    let of_topic = |topic: &Recorded| -> Vec<Held> {
        let partitions = topic.partitions.iter().enumerate();
        partitions
            .map(|(at, partition)| Held { place: (topic.topic_id, *partition), since: since(topic, at) })
            .collect()
    };
    let mut all: Vec<_> = topics.iter().flat_map(of_topic).collect();
    all.sort_unstable();
    all.dedup_by_key(|held| held.place);
    all.into()
}

/// Converts owned partitions to their form in a record.
pub(super) fn record_held(held: &[Held]) -> Vec<Recorded> {
    let topics = held.chunk_by(|a, b| a.place.0 == b.place.0);
    let topic = |held: &[Held]| Recorded {
        topic_id: held[0].place.0,
        partitions: held.iter().map(|held| held.place.1).collect(),
        assignment_epochs: Some(held.iter().map(|held| held.since).collect()),
        ..Recorded::default()
    };
    topics.map(topic).collect()
}

/// Reads a target assignment from a record.
pub(super) fn target(topics: &[Targeted]) -> Target {
    let places = |topic: &Targeted| -> Vec<Place> {
        topic.partitions.iter().map(|partition| (topic.topic_id, *partition)).collect()
    };
    topics.iter().flat_map(places).collect()
}

/// Returns the partitions sorted and without duplicates.
pub(super) fn sorted(target: &[Place]) -> Vec<Place> {
    let mut sorted = target.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    sorted
}

/// Converts a target assignment to its form in a record.
pub(super) fn record_target(target: &[Place]) -> Vec<Targeted> {
    let topic = |(topic_id, partitions)| Targeted { topic_id, partitions, ..Targeted::default() };
    by_topic(target.iter().copied()).map(topic).collect()
}

/// Converts assigned partitions to their form in a heartbeat response.
pub(super) fn answer(held: &[Held]) -> Vec<Answered> {
    let topic = |(topic_id, partitions)| Answered { topic_id, partitions };
    by_topic(held.iter().map(|held| held.place)).map(topic).collect()
}

/// Groups consecutive partitions of the same topic.
pub(super) fn by_topic(places: impl Iterator<Item = Place>) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut places = places.peekable();
    std::iter::from_fn(move || {
        let (topic, first) = places.next()?;
        let mut partitions = vec![first];
        while let Some((_, next)) = places.next_if(|(next, _)| *next == topic) {
            partitions.push(next);
        }
        Some((topic, partitions))
    })
}
