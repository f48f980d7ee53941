//! The replayed state of one partition of `__share_group_state`, and its records.

use std::convert::Infallible;
use std::sync::Arc;

use base::ids::{Offset, PartitionIndex, TopicId};
use base::uuid::Uuid;
use imbl::OrdMap;
use machine::{ReplicatedState, Stamp};
use protocol::records::share_snapshot_key::ShareSnapshotKey;
use protocol::records::share_snapshot_value::{self, ShareSnapshotValue};
use protocol::records::share_update_key::ShareUpdateKey;
use protocol::records::share_update_value::{self, ShareUpdateValue};
use protocol::share_record::ShareRecord;

use crate::state::{State, normalize};
use crate::{Key, from_wire_batches, to_wire_batches};

/// The state of all share partitions of one coordinator. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Store(OrdMap<Key, Arc<StoredPartition>>);

/// One share partition: its last snapshot with all later updates applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct StoredPartition {
    pub(super) state: State,
    pub(super) snapshot_epoch: i32,
    /// The offset of the last snapshot. The log is needed from this offset on.
    pub(super) snapshot_offset: Offset,
    /// The number of updates since the snapshot.
    pub(super) updates: i32,
    /// When the snapshot's state was first written, in epoch milliseconds. A cold snapshot keeps this time.
    pub(super) create_ms: i64,
    /// When the last snapshot was written, in epoch milliseconds.
    pub(super) write_ms: i64,
}

impl StoredPartition {
    /// Returns the state without its batches.
    pub(super) fn summary(&self) -> State {
        State { batches: Vec::new(), ..self.state }
    }

    pub(super) fn next_snapshot_epoch(&self) -> i32 {
        self.snapshot_epoch.wrapping_add(1)
    }

    /// Whether the last record is a cold snapshot, which only repeats an earlier state so that the log can be pruned.
    pub(super) fn is_cold_snapshot(&self) -> bool {
        self.updates == 0 && self.create_ms != self.write_ms
    }
}

impl Store {
    /// The share partitions with their states.
    pub fn states(&self) -> impl Iterator<Item = (&Key, &State)> {
        self.entries().map(|(key, stored)| (key, &stored.state))
    }

    pub(super) fn get(&self, key: &Key) -> Option<&StoredPartition> {
        self.0.get(key).map(Arc::as_ref)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&Key, &StoredPartition)> {
        self.0.iter().map(|(key, stored)| (key, stored.as_ref()))
    }
}

impl ReplicatedState for Store {
    type Record = ShareRecord;
    type Error = Infallible;

    fn replay(&mut self, stamp: Stamp, record: &ShareRecord) -> Result<(), Infallible> {
        let key = |group: &str, topic: Uuid, partition: i32| {
            Key::new(group.into(), (TopicId(topic), PartitionIndex(partition)))
        };

        match record {
            ShareRecord::ShareSnapshot(record_key, Some(value)) => {
                let key = key(&record_key.group_id, record_key.topic_id, record_key.partition);
                // Apache Kafka resets the leader epoch when it initializes a share partition again, but keeps
                // fencing by it.
                let fenced_below =
                    self.get(&key).map_or(value.leader_epoch, |stored| stored.state.leader_epoch);
                let state = State {
                    state_epoch: value.state_epoch,
                    leader_epoch: value.leader_epoch.max(fenced_below),
                    start_offset: value.start_offset,
                    complete_count: value.delivery_complete_count,
                    batches: normalize(&from_wire_batches!(value.state_batches), value.start_offset),
                };

                let stored = StoredPartition {
                    state,
                    snapshot_epoch: value.snapshot_epoch,
                    snapshot_offset: stamp.offset,
                    updates: 0,
                    create_ms: value.create_timestamp,
                    write_ms: value.write_timestamp,
                };
                self.0.insert(key, Arc::new(stored));
            }
            ShareRecord::ShareSnapshot(record_key, None) => {
                self.0.remove(&key(&record_key.group_id, record_key.topic_id, record_key.partition));
            }
            ShareRecord::ShareUpdate(record_key, Some(value)) => {
                // After pruning, a log may begin with updates that a later snapshot replaces.
                let first = || {
                    Arc::new(StoredPartition { snapshot_offset: stamp.offset, ..StoredPartition::default() })
                };
                let stored = Arc::make_mut(
                    self.0
                        .entry(key(&record_key.group_id, record_key.topic_id, record_key.partition))
                        .or_insert_with(first),
                );

                stored.updates = stored.updates.saturating_add(1);

                // An update record has no state epoch, and `apply` ignores that field.
                stored.state.apply(&State {
                    state_epoch: -1,
                    leader_epoch: value.leader_epoch,
                    start_offset: value.start_offset,
                    complete_count: value.delivery_complete_count,
                    batches: from_wire_batches!(value.state_batches),
                });
            }

            // Only the tombstone of the snapshot deletes a share partition.
            ShareRecord::ShareUpdate(_, None) => {}
        }
        Ok(())
    }
}

fn snapshot_key(key: &Key) -> ShareSnapshotKey {
    ShareSnapshotKey { group_id: key.group.to_string(), topic_id: key.topic.0, partition: key.partition.0 }
}

pub(super) fn tombstone(key: &Key) -> ShareRecord {
    ShareRecord::ShareSnapshot(snapshot_key(key), None)
}

pub(super) fn snapshot(
    key: &Key,
    snapshot_epoch: i32,
    state: &State,
    create_ms: i64,
    write_ms: i64,
) -> ShareRecord {
    let value = ShareSnapshotValue {
        snapshot_epoch,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.complete_count,
        create_timestamp: create_ms,
        write_timestamp: write_ms,
        state_batches: to_wire_batches!(share_snapshot_value, state.batches),
        ..Default::default()
    };
    ShareRecord::ShareSnapshot(snapshot_key(key), Some(Box::new(value)))
}

pub(super) fn update(key: &Key, snapshot_epoch: i32, update: &State) -> ShareRecord {
    let key =
        ShareUpdateKey { group_id: key.group.to_string(), topic_id: key.topic.0, partition: key.partition.0 };
    let value = ShareUpdateValue {
        snapshot_epoch,
        leader_epoch: update.leader_epoch,
        start_offset: update.start_offset,
        delivery_complete_count: update.complete_count,
        state_batches: to_wire_batches!(share_update_value, update.batches),
        ..Default::default()
    };
    ShareRecord::ShareUpdate(key, Some(Box::new(value)))
}

/// An upper bound of a record's encoded size.
pub(super) fn size(record: &ShareRecord) -> usize {
    let (group, batches) = match record {
        ShareRecord::ShareSnapshot(key, value) => {
            (&key.group_id, value.as_ref().map_or(0, |value| value.state_batches.len()))
        }
        ShareRecord::ShareUpdate(key, value) => {
            (&key.group_id, value.as_ref().map_or(0, |value| value.state_batches.len()))
        }
    };
    100 + group.len() + 20 * batches
}
