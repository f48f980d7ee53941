//! Voters, voter sets, and their history by log offset.
//!
//! With `kraft.version` 1 the voter set is stored in the log (KIP-853). A `VotersRecord` takes effect when it
//! is appended, before it is committed, and is undone if it is truncated (tested by
//! `history_follows_truncation_and_the_log_start_offset`). With `kraft.version` 0 the voter set is the static
//! `controller.quorum.voters`.

use std::collections::BTreeMap;
use std::fmt;

use base::ids::{DirectoryId, NodeId, Offset};
use protocol::records::voters_record;

use crate::control_records::ControlRecord;
use crate::error::Error;

/// One replica of the metadata log: a node and the directory in which it keeps the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// The node id.
    pub id: NodeId,
    /// The metadata directory's id, or [`DirectoryId::MIGRATING`] if it is unknown, as with static voters.
    pub directory: DirectoryId,
}

/// The address of a controller listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// One voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The voter's replica key.
    pub key: ReplicaKey,
    /// The voter's controller listeners, with the default listener first.
    pub endpoints: Vec<Endpoint>,
    /// The minimum and maximum `kraft.version` that the voter supports, both inclusive.
    pub kraft_versions: (i16, i16),
}

/// A set of voters, keyed by node id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet(BTreeMap<NodeId, Voter>);

/// The history of `kraft.version` and of the voter set, keyed by the offset of each control record.
#[derive(Clone, Debug, Default)]
pub struct VoterHistory {
    levels: BTreeMap<Offset, i16>,
    sets: BTreeMap<Offset, VoterSet>,
    /// The static voters of `controller.quorum.voters`, which apply while `sets` is empty.
    configured: VoterSet,
}

impl ReplicaKey {
    /// Returns the key of the replica in `directory` on node `id`.
    pub fn new(id: NodeId, directory: DirectoryId) -> Self {
        Self { id, directory }
    }

    /// Returns whether both keys identify the same replica. An unknown directory id matches every directory id.
    pub fn is_same(self, other: Self) -> bool {
        let unknown = |key: Self| key.directory == DirectoryId::MIGRATING;
        self.id == other.id && (unknown(self) || unknown(other) || self.directory == other.directory)
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.directory == DirectoryId::MIGRATING {
            return write!(f, "{}", self.id);
        }
        write!(f, "{}-{}", self.id, self.directory)
    }
}

impl FromIterator<Voter> for VoterSet {
    fn from_iter<T: IntoIterator<Item = Voter>>(voters: T) -> Self {
        Self(voters.into_iter().map(|voter| (voter.key.id, voter)).collect())
    }
}

impl VoterSet {
    /// Returns the voters in node id order.
    pub fn iter(&self) -> impl Iterator<Item = &Voter> {
        self.0.values()
    }

    /// Returns the number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set has no voter.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the voter with this node id.
    pub fn get(&self, id: NodeId) -> Option<&Voter> {
        self.0.get(&id)
    }

    /// Returns whether the replica is a voter.
    pub fn contains(&self, key: ReplicaKey) -> bool {
        self.get(key.id).is_some_and(|voter| voter.key.is_same(key))
    }

    /// Returns a copy with `voter` added, replacing any voter with the same node id.
    #[must_use]
    pub fn with(&self, voter: Voter) -> Self {
        let mut set = self.clone();
        set.0.insert(voter.key.id, voter);
        set
    }

    /// Returns a copy without the voter that has this node id.
    #[must_use]
    pub fn without(&self, id: NodeId) -> Self {
        let mut set = self.clone();
        set.0.remove(&id);
        set
    }

    /// Returns the highest offset that a majority has reached, or `None` if no majority has a known offset.
    pub fn majority_offset(&self, reached: impl Fn(&Voter) -> Option<Offset>) -> Option<Offset> {
        let mut offsets: Vec<_> = self.iter().filter_map(reached).collect();
        offsets.sort_unstable_by(|left, right| right.cmp(left));
        offsets.get(self.len() / 2).copied()
    }

    /// Returns the set as a `VotersRecord`.
    pub fn to_record(&self) -> voters_record::VotersRecord {
        let voters = self.iter().map(|voter| voters_record::Voter {
            voter_id: voter.key.id.0,
            voter_directory_id: voter.key.directory.0,
            endpoints: voter.endpoints.iter().map(Endpoint::to_record).collect(),
            kraft_version_feature: voters_record::KRaftVersionFeature {
                min_supported_version: voter.kraft_versions.0,
                max_supported_version: voter.kraft_versions.1,
                ..Default::default()
            },
            ..Default::default()
        });
        voters_record::VotersRecord { version: 0, voters: voters.collect(), ..Default::default() }
    }

    /// Returns the voter set in a `VotersRecord`.
    ///
    /// # Errors
    /// The record has no voter, or a duplicate node id.
    pub fn from_record(record: &voters_record::VotersRecord) -> Result<Self, Error> {
        let set: Self = record.voters.iter().map(Voter::from_record).collect();
        if set.is_empty() || set.len() != record.voters.len() {
            return Err(Error::Voters("a VotersRecord names no voter, or one twice".to_owned()));
        }
        Ok(set)
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.iter().map(|voter| voter.key.to_string()).collect();
        f.write_str(&names.join(", "))
    }
}

impl Voter {
    fn from_record(record: &voters_record::Voter) -> Self {
        let endpoint = |endpoint: &voters_record::Endpoint| Endpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
        };
        let range = &record.kraft_version_feature;
        Self {
            key: ReplicaKey::new(NodeId(record.voter_id), DirectoryId(record.voter_directory_id)),
            endpoints: record.endpoints.iter().map(endpoint).collect(),
            kraft_versions: (range.min_supported_version, range.max_supported_version),
        }
    }
}

impl Endpoint {
    fn to_record(&self) -> voters_record::Endpoint {
        voters_record::Endpoint {
            name: self.name.clone(),
            host: self.host.clone(),
            port: self.port,
            ..Default::default()
        }
    }
}

impl VoterHistory {
    /// Returns a history with only the static voters. `configured` is empty with dynamic voters.
    pub fn new(configured: VoterSet) -> Self {
        Self { configured, ..Self::default() }
    }

    /// Records the `kraft.version` set at `offset`. Offsets must not decrease; -1 is the bootstrap snapshot.
    pub fn set_kraft_version(&mut self, offset: Offset, level: i16) {
        debug_assert!(self.levels.last_key_value().is_none_or(|(last, _)| *last <= offset));
        self.levels.insert(offset, level);
    }

    /// Records the voter set written at `offset`. Offsets must not decrease.
    pub fn set_voters(&mut self, offset: Offset, voters: VoterSet) {
        debug_assert!(self.sets.last_key_value().is_none_or(|(last, _)| *last <= offset));
        self.sets.insert(offset, voters);
    }

    /// Applies the control record at `offset`.
    ///
    /// # Errors
    /// The record holds an invalid voter set.
    pub fn take(&mut self, offset: Offset, record: &ControlRecord) -> Result<(), Error> {
        match record {
            ControlRecord::KRaftVersion(record) => self.set_kraft_version(offset, record.kraft_version),
            ControlRecord::Voters(record) => self.set_voters(offset, VoterSet::from_record(record)?),
            ControlRecord::LeaderChange(_)
            | ControlRecord::SnapshotHeader(_)
            | ControlRecord::SnapshotFooter(_)
            | ControlRecord::Other(_) => {}
        }
        Ok(())
    }

    /// Returns the latest `kraft.version`.
    pub fn kraft_version(&self) -> i16 {
        self.levels.last_key_value().map_or(0, |(_, level)| *level)
    }

    /// Returns the latest voter set, committed or not.
    pub fn voters(&self) -> &VoterSet {
        self.sets.last_key_value().map_or(&self.configured, |(_, set)| set)
    }

    /// Returns the offset of the latest `VotersRecord`: negative for the bootstrap snapshot, `None` with
    /// static voters.
    pub fn voters_offset(&self) -> Option<Offset> {
        self.sets.last_key_value().map(|(offset, _)| *offset)
    }

    /// Returns the `kraft.version` and voter set for a snapshot that ends at `end` (exclusive). The set is
    /// `None` with static voters.
    pub fn before(&self, end: Offset) -> (i16, Option<&VoterSet>) {
        let level = self.levels.range(..end).next_back().map_or(0, |(_, level)| *level);
        (level, self.sets.range(..end).next_back().map(|(_, set)| set))
    }

    /// Removes the entries at or above `end`, after the log was truncated to it.
    pub fn truncate_to(&mut self, end: Offset) {
        self.levels.split_off(&end);
        self.sets.split_off(&end);
    }

    /// Removes the entries below the log start offset `start`, except the latest, which is still in effect.
    pub fn trim_to(&mut self, start: Offset) {
        keep_last_below(&mut self.levels, start);
        keep_last_below(&mut self.sets, start);
    }
}

/// Removes the entries below `start`, except the last of them.
fn keep_last_below<T>(map: &mut BTreeMap<Offset, T>, start: Offset) {
    if let Some((&last, _)) = map.range(..start).next_back() {
        *map = map.split_off(&last);
    }
}

#[cfg(test)]
mod tests {
    use base::uuid::Uuid;

    use super::*;

    fn voter(id: i32, directory: u128) -> Voter {
        let endpoint = Endpoint { name: "CONTROLLER".to_owned(), host: "host".to_owned(), port: 9093 };
        Voter {
            key: ReplicaKey::new(NodeId(id), DirectoryId(Uuid::from_u128(directory))),
            endpoints: vec![endpoint],
            kraft_versions: (0, 1),
        }
    }

    fn set(ids: &[i32]) -> VoterSet {
        ids.iter().map(|id| voter(*id, 100 + *id as u128)).collect()
    }

    #[test]
    fn records_carry_a_set() {
        let voters = set(&[1, 2, 3]);
        assert_eq!(VoterSet::from_record(&voters.to_record()), Ok(voters));
        assert!(VoterSet::from_record(&VoterSet::default().to_record()).is_err());
        let mut twice = set(&[1]).to_record();
        twice.voters.push(twice.voters[0].clone());
        assert!(VoterSet::from_record(&twice).is_err());
    }

    #[test]
    fn an_unknown_directory_id_matches_any() {
        let voters = set(&[1]);
        let check = |id: i32, directory: u128, expect: bool| {
            let key = ReplicaKey::new(NodeId(id), DirectoryId(Uuid::from_u128(directory)));
            assert_eq!(voters.contains(key), expect, "{key}");
        };
        check(1, 101, true);
        check(1, 0, true);
        check(1, 102, false);
        check(2, 101, false);
    }

    #[test]
    fn a_majority_has_reached_the_offset_in_the_middle() {
        let check = |offsets: &[i64], expect: Option<i64>| {
            let voters: VoterSet = (0..offsets.len()).map(|id| voter(id as i32, 0)).collect();
            let reached =
                |voter: &Voter| Some(Offset(offsets[voter.key.id.0 as usize])).filter(|at| at.0 >= 0);
            assert_eq!(voters.majority_offset(reached), expect.map(Offset), "{offsets:?}");
        };
        check(&[7], Some(7));
        check(&[-1], None);
        check(&[7, 5], Some(5));
        check(&[7, 5, 3], Some(5));
        check(&[7, -1, 3], Some(3));
        check(&[7, -1, -1], None);
        check(&[1, 2, 3, 4], Some(2));
    }

    #[test]
    fn history_follows_truncation_and_the_log_start_offset() {
        let mut history = VoterHistory::new(set(&[9]));
        assert_eq!((history.voters(), history.voters_offset()), (&set(&[9]), None));
        history.set_kraft_version(Offset(-1), 1);
        history.set_voters(Offset(-1), set(&[1]));
        history.set_voters(Offset(10), set(&[1, 2]));
        history.set_voters(Offset(20), set(&[1, 2, 3]));
        assert_eq!(history.voters(), &set(&[1, 2, 3]));
        assert_eq!(history.before(Offset(20)), (1, Some(&set(&[1, 2]))));
        assert_eq!(history.before(Offset(0)), (1, Some(&set(&[1]))));

        let mut truncated = history.clone();
        truncated.truncate_to(Offset(20));
        assert_eq!((truncated.voters(), truncated.voters_offset()), (&set(&[1, 2]), Some(Offset(10))));
        truncated.truncate_to(Offset(0));
        assert_eq!((truncated.voters(), truncated.voters_offset()), (&set(&[1]), Some(Offset(-1))));

        history.trim_to(Offset(15));
        assert_eq!(history.kraft_version(), 1);
        assert_eq!(history.before(Offset(20)), (1, Some(&set(&[1, 2]))));
        assert_eq!(history.before(Offset(10)), (1, None), "of the sets before it only the last is kept");
    }
}
