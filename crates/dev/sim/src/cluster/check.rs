//! The cluster's safety invariants, which must hold under every fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use bytes::Bytes;
use machine::{ReplicatedState, Stamp};
use metadata::image::{Image, Partition};
use metadata::state::State;
use protocol::metadata_record::MetadataRecord;
use quorum::{Snapshot, SnapshotId};

use super::CONTROLLER;
use super::client::Acked;
use super::machine::Machine;
use crate::check::Violation;
use crate::content::Seen;
use crate::event::LogState;
use crate::record::RecordId;

/// The history that the invariants are checked against.
#[derive(Default)]
pub(super) struct Promises {
    /// The metadata image at each offset that some node published.
    images: BTreeMap<Offset, Arc<Image>>,
    /// The latest metadata offset that each machine has published since its last start.
    newest: BTreeMap<usize, Offset>,
    /// The leader of each partition in each leader epoch.
    leaders: BTreeMap<(TopicId, PartitionIndex, LeaderEpoch), i32>,
    acked: Vec<Acked>,
    /// The records below a leader's high watermark when it crashed. A consumer may have read them.
    shown: BTreeSet<(TopicId, PartitionIndex, i64, RecordId)>,
    /// The latest metadata offset that the transcript reports.
    told: Option<Offset>,
    /// The controllers that have lost metadata. Their images are not checked.
    pub(super) untrusted: Vec<usize>,
}

fn broken(check: &'static str, what: String) -> Result<(), Violation> {
    Err(Violation { check, what })
}

/// Whether a snapshot replays to this image.
fn is_snapshot_of(image: &Image, id: SnapshotId, bytes: Bytes) -> Result<bool, Box<dyn std::error::Error>> {
    let snapshot = Snapshot::read(bytes)?;
    let mut state = State::new(Image::empty(image.cluster_id()));
    for value in snapshot.records {
        state.replay(Stamp::new(id.end_offset.plus(-1), id.epoch), &MetadataRecord::decode(value)?.0)?;
    }
    state.set_kraft_version(snapshot.kraft_version);
    Ok(state.image() == image)
}

impl Promises {
    /// Resets a crashed machine's metadata offset, which may be lower after its restart.
    pub(super) fn forget(&mut self, place: usize) {
        self.newest.remove(&place);
    }

    /// Checks the image that a machine has published. Returns whether it is new for that machine.
    pub(super) fn published(&mut self, place: usize, image: Arc<Image>) -> Result<bool, Violation> {
        if self.untrusted.contains(&place) {
            return Ok(false);
        }
        let offset = image.offset();
        let before = self.newest.insert(place, offset);
        if before.is_some_and(|before| offset < before) {
            broken("metadata offsets never fall", format!("m{place} went from {before:?} back to {offset}"))?;
        }
        if before == Some(offset) || offset < Offset::ZERO {
            return Ok(false);
        }
        match self.images.get(&offset) {
            Some(known) if **known != *image => {
                broken(
                    "metadata images agree",
                    format!("at {offset} the image of m{place} differs from another machine's"),
                )?;
            }
            Some(_) => {}
            None => {
                self.note_leaders(&image)?;
                self.images.insert(offset, image);
            }
        }
        Ok(true)
    }

    fn note_leaders(&mut self, image: &Image) -> Result<(), Violation> {
        for topic in image.topics() {
            for (index, partition) in &topic.partitions {
                let (epoch, leader) = (partition.leader_epoch, partition.leader.0);
                let known = *self.leaders.entry((topic.id, *index, epoch)).or_insert(leader);
                if known != leader {
                    let what = format!("{}-{index}: {known} and {leader} lead in epoch {epoch}", topic.name);
                    broken("one leader per epoch", what)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the partition changes of the latest image for the transcript, once per image.
    pub(super) fn news(&mut self) -> Vec<String> {
        let mut newest = self.images.iter().rev();
        let Some((offset, now)) = newest.next() else { return Vec::new() };
        let before = newest.next().map(|(_, image)| image);
        if self.told.replace(*offset) == Some(*offset) {
            return Vec::new();
        }
        let mut news = Vec::new();
        for topic in now.topics() {
            for (index, partition) in &topic.partitions {
                if before.and_then(|before| before.partition(topic.id, *index)) != Some(partition) {
                    let Partition { leader, leader_epoch, replicas, isr, elr, .. } = &**partition;
                    let name = &topic.name;
                    news.push(format!(
                        "{offset}: {name}-{index} led by {leader} in {leader_epoch}, on {replicas:?}, isr {isr:?}, elr {elr:?}"
                    ));
                }
            }
        }
        news
    }

    /// Checks an acknowledged record: the responding broker was a leader of the partition, and every ISR
    /// member has the record. The `weak` machine is exempt, because it may have lost it since.
    pub(super) fn acked(
        &mut self,
        acked: Acked,
        machines: &[Machine],
        weak: Option<usize>,
    ) -> Result<(), Violation> {
        let first = (acked.topic, PartitionIndex(acked.partition), LeaderEpoch(0));
        let last = (acked.topic, PartitionIndex(acked.partition), LeaderEpoch(i32::MAX));
        let mut leaders = self.leaders.range(first..=last);
        if !leaders.any(|(_, leader)| *leader == acked.by as i32) {
            broken("only leaders serve", format!("{acked:?}, but it never led"))?;
        }
        let index = PartitionIndex(acked.partition);
        let newest = self.images.values().next_back().and_then(|image| image.partition(acked.topic, index));
        let in_sync = newest.iter().flat_map(|partition| &partition.isr).map(|id| id.0 as usize);
        for place in in_sync.filter(|place| Some(*place) != weak) {
            let Some(LogState { records: Ok(records), .. }) = machines[place].log(acked.topic, index) else {
                continue;
            };
            if !records.iter().any(|seen| (seen.offset, seen.record) == (acked.offset, acked.record)) {
                broken("the ISR has acked records", format!("{acked:?}, but m{place} lacks it"))?;
            }
        }
        self.acked.push(acked);
        Ok(())
    }

    /// Records the committed records of the partitions that a machine leads, before it crashes. They must
    /// survive.
    pub(super) fn shown(&mut self, machine: &Machine, may_be_corrupt: bool) -> Result<(), Violation> {
        let mut committed: BTreeMap<_, _> =
            machine.log_ends().into_iter().map(|(topic, index, ends)| ((topic, index), ends)).collect();
        if may_be_corrupt {
            machine.corrupt_logs().iter().for_each(|log| _ = committed.remove(log));
        }
        for (log, _) in machine.logs().into_iter().filter(|(_, leads)| *leads) {
            let index = PartitionIndex(log.place.partition);
            let Some(ends) = committed.get(&(log.topic_id, index)) else { continue };
            let records = match log.records {
                Ok(records) => records,
                Err(error) => return broken("logs are intact", format!("{}: {error}", log.place)),
            };
            let shown = records.iter().filter(|seen| seen.offset < ends.high_watermark.0);
            self.shown.extend(shown.map(|seen| (log.topic_id, index, seen.offset, seen.record)));
        }
        Ok(())
    }

    /// Checks that each metadata snapshot on a machine equals the image at its offset. Returns the number
    /// compared.
    pub(super) fn snapshots(&self, machine: &Machine) -> Result<u64, Violation> {
        let mut count = 0;
        for (id, bytes) in machine.snapshots() {
            // If a node publishes two images in one step, only the second is recorded.
            let Some(image) = self.images.get(&id.end_offset.plus(-1)) else { continue };
            match is_snapshot_of(image, id, bytes) {
                Ok(true) => count += 1,
                Ok(false) => broken("snapshots equal the log", format!("{id:?} does not"))?,
                Err(error) => broken("snapshots equal the log", format!("{id:?}: {error}"))?,
            }
        }
        Ok(count)
    }

    /// Describes a partition that has no leader, is under-replicated, or is being reassigned.
    pub(super) fn unsettled(image: &Image) -> Option<String> {
        let all = image.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
        let mut unsettled = all.filter(|(_, (_, one))| {
            one.leader == NodeId::NONE
                || one.isr.len() < one.replicas.len()
                || !one.adding_replicas.is_empty()
                || !one.removing_replicas.is_empty()
        });
        unsettled.next().map(|(topic, (index, partition))| format!("{}-{index}: {partition:?}", topic.name))
    }

    /// Describes a partition whose replicas differ in their log end offsets, or have a high watermark below
    /// that offset.
    pub(super) fn lagging(machines: &[Machine]) -> Option<String> {
        let mut ends = BTreeMap::new();
        let mut all = machines.iter().flat_map(Machine::log_ends);
        let lagging = all.find(|(topic, index, now)| {
            let end = *ends.entry((*topic, *index)).or_insert(now.log_end);
            now.log_end != end || now.high_watermark != end
        });
        lagging.map(|(topic, index, _)| {
            let of_it = |machine: &Machine| {
                machine.log_ends().into_iter().find(|one| (one.0, one.1) == (topic, index))
            };
            let ends: Vec<_> = machines.iter().map(|one| of_it(one).map(|(_, _, ends)| ends)).collect();
            format!("the replicas of {topic}-{index} are not equal yet: {ends:?}")
        })
    }

    /// The final check: each machine hosts exactly its assigned replicas, all replicas are equal, and no
    /// acknowledged or committed record is missing.
    pub(super) fn settled(&self, machines: &[Machine]) -> Result<(), Violation> {
        let image = machines[CONTROLLER].image().expect("it is up");
        let mut found = BTreeSet::new();
        let mut replicas: BTreeMap<(TopicId, PartitionIndex), Vec<Seen>> = BTreeMap::new();
        for (place, machine) in machines.iter().enumerate() {
            let mut hosted = BTreeSet::new();
            for (log, leads) in machine.logs() {
                let index = PartitionIndex(log.place.partition);
                let name = &log.place;
                hosted.insert((log.topic_id, index));
                let Some(partition) = image.partition(log.topic_id, index) else {
                    return broken(
                        "replicas match the metadata",
                        format!("m{place} has {name}, which is not in the metadata"),
                    );
                };
                if leads != (partition.leader.0 == place as i32) {
                    let what = format!("m{place} leads {name}: {leads}; the leader is {}", partition.leader);
                    broken("replicas match the metadata", what)?;
                }
                match log.records {
                    Ok(records) => {
                        if leads {
                            let at = |seen: &Seen| (log.topic_id, index, seen.offset, seen.record);
                            found.extend(records.iter().map(at));
                        }
                        let first = replicas.entry((log.topic_id, index)).or_insert_with(|| records.clone());
                        if *first != records {
                            broken(
                                "replicas are equal",
                                format!("m{place} has another {name}: {records:?}, not {first:?}"),
                            )?;
                        }
                    }
                    Err(error) => broken("logs are intact", format!("m{place}, {name}: {error}"))?,
                }
            }
            let assigned = image.topics().flat_map(|topic| {
                let here = topic.partitions.iter();
                let here =
                    here.filter(|(_, partition)| partition.replicas.iter().any(|id| id.0 == place as i32));
                here.map(|(index, _)| (topic.id, *index))
            });
            let assigned = assigned.collect();
            if hosted != assigned {
                let strays: Vec<_> = hosted.difference(&assigned).collect();
                let missing: Vec<_> = assigned.difference(&hosted).collect();
                broken(
                    "replicas match the metadata",
                    format!("m{place} has no log of {missing:?}, and too many: {strays:?}"),
                )?;
            }
        }
        let lost = |acked: &&Acked| {
            !found.contains(&(acked.topic, PartitionIndex(acked.partition), acked.offset, acked.record))
        };
        if let Some(acked) = self.acked.iter().find(lost) {
            return broken("acked survives", format!("{acked:?} is not there"));
        }
        // The auditor reads a tiered topic, whose local logs are empty by now.
        let is_tiered = |topic: TopicId| {
            let config = image.topic_by_id(topic).map(|topic| image.topic_config(&topic.name));
            config.is_some_and(|config| {
                config.get("remote.storage.enable").is_some_and(|value| &**value == "true")
            })
        };
        match self.shown.difference(&found).find(|shown| !is_tiered(shown.0)) {
            Some(shown) => broken("committed survives", format!("{shown:?} is not there")),
            None => Ok(()),
        }
    }
}
