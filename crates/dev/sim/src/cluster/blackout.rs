//! A power loss of all machines at once. Each disk keeps another part of what was not synced.
//!
//! ```text
//!  converged ─► blackout ─► all but one broker return ─► leaders are elected ─► the last broker returns ─► converged
//! ```
//! All replicas were equal before, so a log's end offset says which records it has. Invariants:
//! - No election destroys a record that a disk has kept. If its only holder returns late, it is quarantined there.
//! - A partition that syncs each record gets a leader although one broker stays away.
//! - A coordinator's log keeps the records of the transactions on a topic that syncs each record.
//! - Every open transaction ends. While its coordinator has lost nothing, it keeps its outcome, or is reported as aborted.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::ids::{NodeId, Offset};
use base::time::MonoTime;
use bytes::Bytes;
use metadata::features::ELIGIBLE_LEADER_REPLICAS;
use storage::disk::OpenMode;
use storage::disk::resource_exhaustion::BudgetedDisk;
use storage::file_names::{DirKind, TopicPartition};
use storage::log_dir::LogDir;
use storage::quarantine;
use transactions::TRANSACTIONS_TOPIC;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::record::Records;

use super::check::Promises;
use super::machine::Machine;
use super::transactor::{PARTITIONS, TOPIC};
use super::{CONTROLLER, ENDING_STEPS, World};
use crate::check::Violation;

const LOG_DIR: &str = "/data";
/// The machines that are not late start within this time of each other.
const BOOT_SPREAD_MS: i64 = 8_000;
/// Longer than the boot, a session and the controller's wait together.
const LATE_MS: i64 = 60_000;

type LogEnds = BTreeMap<TopicPartition, Offset>;
type Outcomes = BTreeMap<(i32, Offset), bool>;

fn is_commit(marker: &Bytes) -> bool {
    let mut records = Records::new(marker, &mut Decompressors::default(), usize::MAX).expect("it is a batch");
    let key = records.next().and_then(|record| record.ok()?.key).expect("a marker has a key");
    key.ends_with(&[0, 1])
}

/// Returns whether a batch of the coordinator has a transaction with a partition of the transactors' topic.
fn names_topic(batch: &Bytes) -> bool {
    let records = Records::new(batch, &mut Decompressors::default(), usize::MAX).expect("it is a batch");
    let states = records.filter_map(|record| {
        let record = record.ok()?;
        transactions::Record::decode(record.key?, record.value).ok()??.value
    });
    states.flat_map(|state| state.transaction_partitions).flatten().any(|one| *one.topic == *TOPIC)
}

fn violation(what: String) -> Violation {
    Violation { check: "the best log leads after a power loss", what }
}

impl World {
    /// Runs the blackout on a converged cluster, if the plan has one.
    pub(super) fn black_out_if_planned(&mut self) -> Result<(), Violation> {
        if !self.plan.incidents.blackout || !self.is_plain() {
            return Ok(());
        }
        let outcomes = self.outcomes();
        let durable_ends = self.durable_coordinator_ends();
        let keeps_coordinators = self.random.chance(2, 3);
        if keeps_coordinators {
            self.sync_coordinators();
        }
        let now = self.clock.now().mono;
        let late = self.random.chance(1, 3).then(|| Machine::any_broker(&self.machines, &mut self.random));
        self.transcript.line(format_args!("all machines lose power; late: {late:?}"));
        let mut kept = Vec::new();
        for place in 0..self.machines.len() {
            let down_ms = if late == Some(place) { LATE_MS } else { self.random.range(1, BOOT_SPREAD_MS) };
            Machine::crash(&mut self.machines, place, Some(self.random.draw()), now.plus_ms(down_ms));
            self.promises.forget(place);
            kept.push(self.recovered_ends(place));
        }
        for (name, end) in durable_ends {
            if kept.iter().all(|ends| ends.get(&name) < Some(&end)) {
                return Err(violation(format!(
                    "no disk has kept {name} up to {end}, which a durable transaction needs"
                )));
            }
        }
        if let Some(late) = late {
            self.run_until("the late broker starts", |world| now.plus_ms(LATE_MS) <= world.clock.now().mono)?;
            self.check_durable_partitions_have_leaders(late)?;
        }
        self.run_until("the cluster converges", Self::has_converged)?;
        self.check_kept_records(&kept, late)?;
        self.run_until("every open transaction has ended", Self::has_no_open_transaction)?;
        if keeps_coordinators || self.plan.weak.is_none() { self.check_outcomes(&outcomes) } else { Ok(()) }
    }

    /// Returns whether the run has only clients that are idle now, and a single directory on each machine.
    pub(super) fn is_plain(&self) -> bool {
        let has_other_clients = self.groups.is_some() || self.queues.is_some() || self.tiering.is_some();
        !has_other_clients && self.relaying.is_none() && !self.plan.incidents.failing_dir
    }

    /// Returns the end of the last batch in each coordinator's log that names the transactors' topic, if that is durable.
    fn durable_coordinator_ends(&self) -> LogEnds {
        let image = self.machines[CONTROLLER].image().expect("it is up");
        let topic = image.topic_by_name(TRANSACTIONS_TOPIC).filter(|_| self.plan.flushes_by_topic);
        let end_of = |index: i32| {
            let (_, batches) =
                self.machines.iter().find_map(|machine| machine.batches(TRANSACTIONS_TOPIC, index))?;
            let last = batches.iter().rfind(|batch| names_topic(batch))?;
            let end = Batch::parse(last).expect("it was parsed").next_offset();
            Some((TopicPartition::new(TRANSACTIONS_TOPIC, index), end))
        };
        topic.iter().flat_map(|topic| topic.partitions.keys()).filter_map(|index| end_of(index.0)).collect()
    }

    fn sync_coordinators(&self) {
        for machine in &self.machines {
            let disk = machine.patient_disk();
            let folders = disk.list(Path::new(LOG_DIR)).expect("the disk works");
            for folder in folders.iter().filter(|folder| folder.name.starts_with(TRANSACTIONS_TOPIC)) {
                let folder = Path::new(LOG_DIR).join(&folder.name);
                for file in disk.list(&folder).expect("the disk works") {
                    let file = disk.open(&folder.join(file.name), OpenMode::Write).expect("the disk works");
                    file.sync_data().expect("the disk works");
                }
                disk.sync_dir(&folder).expect("the disk works");
            }
            disk.sync_dir(Path::new(LOG_DIR)).expect("the disk works");
        }
    }

    fn has_no_open_transaction(&self) -> bool {
        let mut ends = self.machines.iter().flat_map(Machine::log_ends);
        self.has_converged() && ends.all(|(.., ends)| ends.last_stable == ends.high_watermark)
    }

    /// Returns whether each batch of the transactors was committed, by partition and offset.
    fn outcomes(&self) -> Outcomes {
        let mut outcomes = Outcomes::new();
        for index in 0..PARTITIONS {
            let Some((_, batches)) = self.machines.iter().find_map(|machine| machine.batches(TOPIC, index))
            else {
                continue;
            };
            let mut next_marker = BTreeMap::new();
            for bytes in batches.iter().rev() {
                let batch = Batch::parse(bytes).expect("it was parsed");
                if batch.attributes().is_control() {
                    next_marker.insert(batch.producer_id(), is_commit(bytes));
                } else if let Some(is_committed) = next_marker.get(&batch.producer_id()) {
                    outcomes.insert((index, batch.base_offset()), *is_committed);
                }
            }
        }
        outcomes
    }

    fn check_outcomes(&self, before: &Outcomes) -> Result<(), Violation> {
        let is_reported = |index: i32| {
            self.findings().iter().any(|one| {
                one.code.name() == "transaction_aborted" && one.cause.contains(&format!("{TOPIC}-{index}"))
            })
        };
        for ((index, offset), is_committed) in self.outcomes() {
            if before.get(&(index, offset)).is_some_and(|was| *was != is_committed)
                && (is_committed || !is_reported(index))
            {
                let what =
                    format!("the batch at {offset} of {TOPIC}-{index} is now committed: {is_committed}");
                return Err(Violation { check: "a transaction keeps its outcome", what });
            }
        }
        Ok(())
    }

    /// Returns the end offsets that the logs of a machine that is down will have after their recovery.
    fn recovered_ends(&self, place: usize) -> LogEnds {
        let disk =
            Arc::new(BudgetedDisk::new(self.machines[place].disk.copy().shared(), usize::MAX, Vec::new()));
        let mut dir = LogDir::open(disk, LOG_DIR).expect("the disk works");
        dir.begin().expect("the disk works");
        let partitions = dir.partitions().expect("the disk works").into_iter();
        let end_of = |partition: storage::log_dir::PartitionDir| {
            let log = dir.open_log(&partition, None, Arc::default(), self.clock.now());
            (partition.topic_partition, log.expect("every log recovers").ends().log_end)
        };
        partitions.filter(|partition| partition.kind == DirKind::Current).map(end_of).collect()
    }

    pub(super) fn run_until(
        &mut self,
        goal: &str,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let last = self.counts.steps + ENDING_STEPS;
        while !is_reached(self) {
            if self.counts.steps >= last {
                let unsettled =
                    self.machines[CONTROLLER].image().and_then(|image| Promises::unsettled(&image));
                return Err(violation(format!("waited in vain until {goal}: {unsettled:?}")));
            }
            let now: MonoTime = self.clock.now().mono;
            for place in 0..self.machines.len() {
                if self.machines[place].is_due_to_start(now) {
                    self.start(place)?;
                }
            }
            self.step()?;
        }
        Ok(())
    }

    pub(super) fn has_converged(&self) -> bool {
        let Some(image) = self.machines[CONTROLLER].image() else { return false };
        let is_current = |machine: &Machine| {
            machine.is_serving() && machine.image().is_some_and(|own| own.offset() == image.offset())
        };
        self.machines.iter().all(is_current)
            && Promises::unsettled(&image).is_none()
            && Promises::lagging(&self.machines).is_none()
    }

    fn check_durable_partitions_have_leaders(&self, late: usize) -> Result<(), Violation> {
        let image = self.machines[CONTROLLER].image().expect("it is up");
        if self.plan.weak.is_some() || image.feature(ELIGIBLE_LEADER_REPLICAS) == 0 {
            return Ok(());
        }
        for topic in image.topics() {
            let mut replicated = topic.partitions.iter().filter(|(_, one)| one.replicas.len() >= 3);
            if let Some((index, one)) = replicated.find(|(_, one)| one.leader == NodeId::NONE) {
                return Err(violation(format!("{}-{index} waits for m{late}: {one:?}", topic.name)));
            }
        }
        Ok(())
    }

    fn check_kept_records(&self, kept: &[LogEnds], late: Option<usize>) -> Result<(), Violation> {
        let image = self.machines[CONTROLLER].image().expect("it is up");
        for (place, machine) in self.machines.iter().enumerate() {
            let quarantined =
                quarantine::list(&*machine.patient_disk(), Path::new(LOG_DIR)).expect("the disk works");
            for (topic, index, ends) in machine.log_ends() {
                let name = TopicPartition::new(
                    image.topic_by_id(topic).expect("it is hosted").name.as_ref(),
                    index.0,
                );
                let Some(end) = kept[place].get(&name).filter(|end| ends.log_end < **end) else { continue };
                let prefix = format!("{LOG_DIR}/{name}.");
                let is_quarantined =
                    quarantined.iter().any(|folder| folder.path.to_string_lossy().starts_with(&prefix));
                if late != Some(place) || !is_quarantined {
                    return Err(violation(format!(
                        "m{place} kept {name} up to {end}, which now ends at {}",
                        ends.log_end
                    )));
                }
            }
        }
        Ok(())
    }
}
