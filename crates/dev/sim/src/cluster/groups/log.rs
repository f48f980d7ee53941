//! An independent replay of the committed part of `__consumer_offsets`, read from any replica.
//!
//! Invariant: `states` has the state after each batch.

use std::collections::BTreeMap;

use base::ids::Offset;
use bytes::Bytes;
use groups::Groups;
use groups::consumer::ConsumerGroup;
use machine::{ReplicatedState, Stamp};
use protocol::group_record::GroupRecord;
use storage::read::LogReader;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::record::Records;

use crate::check::Violation;

/// The committed group state after each batch of the log.
pub(super) struct CommittedLog {
    /// Whether some broker has compacted its replica.
    pub(super) is_compacted: bool,
    states: BTreeMap<Offset, Groups>,
    /// The groups that were deleted or converted, in log order.
    gone: Vec<String>,
}

impl CommittedLog {
    pub(super) fn new() -> Self {
        Self {
            is_compacted: false,
            states: BTreeMap::from([(Offset::ZERO, Groups::default())]),
            gone: Vec::new(),
        }
    }

    pub(super) fn batches(&self) -> u64 {
        self.states.len() as u64 - 1
    }

    /// Returns how often a group with this id was deleted or converted.
    pub(super) fn gone(&self, group: &str) -> usize {
        self.gone.iter().filter(|gone| *gone == group).count()
    }

    /// Replays a replica's newly committed batches. Returns the groups that they delete or convert.
    pub(super) fn follow(&mut self, replica: &LogReader) -> &[String] {
        let (before, high_watermark) = (self.gone.len(), replica.ends().high_watermark);
        while *self.last().0 < high_watermark {
            let read = replica.read(*self.last().0, high_watermark, 1, true).expect("the disk works");
            self.take(&read.records.expect("no offset is left out").to_bytes().expect("the disk works"));
        }
        &self.gone[before..]
    }

    /// Checks that `known`, a coordinator's committed state at offset `end`, equals the replayed state.
    pub(super) fn check_known(
        &self,
        end: Offset,
        known: &Groups,
        groups: &[String],
    ) -> Result<(), Violation> {
        let said = self.states.get(&end);
        // After compaction, a group without members and offsets may or may not exist.
        let is_alike =
            |said| self.is_compacted && groups.iter().all(|group| seen(said, group) == seen(known, group));
        if said == Some(known) || said.is_some_and(is_alike) {
            return Ok(());
        }
        let what = format!("at {end} it has {known:?}, but the log replays to {said:?}");
        Err(Violation { check: "the coordinator's state matches the log", what })
    }

    fn last(&self) -> (&Offset, &Groups) {
        self.states.last_key_value().expect("there is the state before the first batch")
    }

    fn take(&mut self, bytes: &Bytes) {
        let batch = Batch::parse(bytes).expect("a log has whole batches");
        let (mut state, mut decompressors) = (self.last().1.clone(), Decompressors::new());
        for record in Records::new(bytes, &mut decompressors, 1 << 30).expect("they can be unpacked") {
            let record = record.expect("a record is whole");
            let stamp = Stamp::new(record.offset, batch.partition_leader_epoch());
            let key = record.key.expect("every record here has a key");
            let known = GroupRecord::decode(key, record.value).ok().flatten();
            let known = known.expect("coordinators write what they can read");
            match &known {
                GroupRecord::GroupMetadata(key, None) => self.gone.push(key.group.clone()),
                GroupRecord::ConsumerGroupMetadata(key, None) => self.gone.push(key.group_id.clone()),
                _ => {}
            }
            let Ok(()) = state.replay(stamp, &known);
        }
        self.states.insert(batch.next_offset(), state);
    }
}

/// Returns the state that compaction must preserve: a consumer group, and any group's offsets.
fn seen<'a>(state: &'a Groups, group: &str) -> (Option<&'a ConsumerGroup>, String) {
    (state.consumer_group(group), format!("{:?}", state.offsets().of_group(group).collect::<Vec<_>>()))
}
