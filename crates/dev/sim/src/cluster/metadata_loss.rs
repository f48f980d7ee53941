//! Lost metadata: the controllers are restored from old copies, or a majority of them is wiped and formatted
//! as before. The operator then follows the runbook, with the product's own recovery.
//!
//! ```text
//!  converged ─► loss ─► the damaged quorum runs, and nodes halt ─► stop all ─► rebuild ─► converged
//! ```
//! The nodes that kept their disks stay subject to all checks. The final checks then find any lost topic or
//! record.

use std::io::IoSlice;
use std::path::Path;

use base::ids::NodeId;
use metadata::format::InitialVoters;
use metadata::node::recovery::StoredMetadata;
use storage::disk::{OpenMode, read_file, remove_dir_with_files};

use super::machine::Machine;
use super::plan::voter;
use super::{CONTROLLER, ENDING_STEPS, World};
use crate::check::Violation;

const LOG_DIR: &str = "/data/__cluster_metadata-0";
/// How long the damaged quorum runs, in steps.
const DAMAGED_STEPS: u64 = 3_000;

/// The files of each controller's metadata log.
pub(super) type OldCopies = Vec<(usize, Vec<(String, Vec<u8>)>)>;

fn violation(what: impl ToString) -> Violation {
    Violation { check: "committed metadata is recovered", what: what.to_string() }
}

impl World {
    /// Copies the controllers' metadata logs once, if the plan loses metadata after step `end`.
    pub(super) fn copy_controllers_when_due(&self, end: u64, copies: &mut Option<OldCopies>) {
        let is_plain = self.groups.is_none() && self.queues.is_none() && self.tiering.is_none();
        let is_due =
            self.plan.incidents.metadata_loss.is_some_and(|before| self.counts.steps + before >= end);
        if copies.is_some() || !is_plain || !is_due {
            return;
        }
        let copy = |place: usize| {
            let disk = self.machines[place].patient_disk();
            let read =
                |name: &str| read_file(&*disk, &Path::new(LOG_DIR).join(name)).expect("the disk works");
            let entries = disk.list(Path::new(LOG_DIR)).expect("the disk works").into_iter();
            (place, entries.filter_map(|entry| read(&entry.name).map(|bytes| (entry.name, bytes))).collect())
        };
        *copies = Some(self.plan.controller_places().map(copy).collect());
    }

    /// Runs the loss and the recovery on a converged cluster.
    pub(super) fn lose_and_recover_metadata(&mut self, copies: &OldCopies) -> Result<(), Violation> {
        let image = self.machines[CONTROLLER].image().expect("the cluster has converged");
        let mut epoch_at_loss = image.epoch();
        for place in self.plan.controller_places() {
            let summary = self.stored_metadata(place)?.summary(self.clock.now()).map_err(violation)?;
            epoch_at_loss = epoch_at_loss.max(summary.last_epoch);
        }
        let mut lost: Vec<usize> = self.plan.controller_places().collect();
        let is_wiped = lost.len() > 1 && self.random.chance(2, 3);
        while is_wiped && lost.len() > self.plan.controllers / 2 + 1 {
            lost.remove(self.random.below(lost.len() as u64) as usize);
        }
        self.transcript.line(format_args!("incident: {lost:?} lose metadata, wiped: {is_wiped}"));
        for place in 0..self.machines.len() {
            if lost.contains(&place) || self.random.chance(1, 2) {
                self.stop(place);
            }
        }
        for (place, files) in copies.iter().filter(|(place, _)| lost.contains(place)) {
            match is_wiped {
                true => self.wipe(*place, image.cluster_id(), self.plan.initial_voters(*place)),
                false => self.roll_back(*place, files),
            }
        }
        self.promises.untrusted.clone_from(&lost);
        let halted = self.run_damaged_quorum()?;
        (0..self.machines.len()).for_each(|place| self.stop(place));
        self.promises.untrusted.clear();

        let mut survivors = Vec::new();
        for place in (0..self.machines.len()).filter(|place| !lost.contains(place)) {
            let summary = self.stored_metadata(place)?.summary(self.clock.now()).map_err(violation)?;
            if summary.log_end <= image.offset() || summary.topics.len() < image.topic_count() {
                return Err(violation(format!(
                    "m{place} had offset {}, and has {summary:?}",
                    image.offset()
                )));
            }
            survivors.push((summary.last_epoch, summary.log_end, place));
        }
        // A halt shows that the damaged quorum lacks committed records, and so do the logs that continued it.
        let has_halt = survivors.iter().any(|(.., place)| halted.contains(place));
        let (continued, intact): (Vec<_>, Vec<_>) =
            survivors.into_iter().partition(|(epoch, ..)| has_halt && *epoch > epoch_at_loss);
        let (.., source) = intact.into_iter().max().ok_or_else(|| violation("no log is intact"))?;
        for (.., place) in continued {
            self.stored_metadata(place)?.reset(self.clock.now()).map_err(violation)?;
        }
        self.rebuild_quorum(source, &halted, image.cluster_id())?;
        // Winding down again makes the producers write to the recovered cluster.
        self.reader.iter_mut().for_each(super::CommittedReader::resume);
        self.bring_to_end()
    }

    /// Runs the machines as a supervisor does. Returns those that have halted.
    fn run_damaged_quorum(&mut self) -> Result<Vec<usize>, Violation> {
        let mut halted = Vec::new();
        for _ in 0..DAMAGED_STEPS {
            let place = self.random.below(self.machines.len() as u64) as usize;
            let is_idle = !self.machines.iter().any(Machine::is_up);
            if !self.machines[place].is_up() && !halted.contains(&place) && self.random.chance(1, 20) {
                self.start(place)?;
            }
            let Some(Err(stopped)) = (!is_idle).then(|| self.step()) else { continue };
            let is_halt = |place: &usize| {
                stopped.what.starts_with(&format!("m{place}: ")) && stopped.what.contains("committed here")
            };
            let Some(place) = (0..self.machines.len()).find(is_halt) else { return Err(stopped) };
            self.transcript.line(format_args!("halted: {}", stopped.what));
            self.stop(place);
            if self.start(place).is_ok() {
                return Err(violation(format!("m{place} starts again after its halt")));
            }
            halted.push(place);
        }
        Ok(halted)
    }

    fn rebuild_quorum(&mut self, source: usize, halted: &[usize], cluster_id: &str) -> Result<(), Violation> {
        let (now, first) =
            (self.clock.now(), if self.plan.is_controller(source) { source } else { CONTROLLER });
        self.transcript.line(format_args!("the operator: rebuild the quorum on m{first} from m{source}"));
        let (own, source) = (self.stored_metadata(first)?, self.stored_metadata(source)?);
        own.rebuild(&source, voter(first).endpoints, now).map_err(violation)?;
        for place in halted.iter().filter(|place| !self.plan.is_controller(**place)) {
            self.stored_metadata(*place)?.rejoin().map_err(violation)?;
        }
        let others: Vec<usize> = self.plan.controller_places().filter(|place| *place != first).collect();
        let is_dynamic = self.plan.has_dynamic_voters;
        for place in &others {
            self.wipe(
                *place,
                cluster_id,
                if is_dynamic { InitialVoters::Unknown } else { InitialVoters::Configured },
            );
        }
        // Empty static voters must not be a majority of their own.
        let majority = [&[first], &others[..if is_dynamic { 0 } else { self.plan.controllers / 2 }]].concat();
        majority.iter().try_for_each(|place| self.start(*place))?;
        for _ in 0..ENDING_STEPS {
            if majority.iter().all(|place| self.machines[*place].is_serving()) {
                return Ok(());
            }
            self.step()?;
        }
        Err(violation("the rebuilt quorum elects no leader"))
    }

    fn stored_metadata(&self, place: usize) -> Result<StoredMetadata, Violation> {
        let is_static = self.plan.controllers > 1 && !self.plan.has_dynamic_voters;
        let voters = self.plan.controller_places().filter(|_| is_static).map(|place| NodeId(place as i32));
        StoredMetadata::new(self.machines[place].patient_disk(), Path::new("/data"), voters.collect())
            .map_err(violation)
    }

    fn stop(&mut self, place: usize) {
        if self.machines[place].is_up() {
            Machine::crash(&mut self.machines, place, None, self.clock.now().mono);
            self.promises.forget(place);
        }
    }

    fn wipe(&mut self, place: usize, cluster_id: &str, voters: InitialVoters) {
        self.machines[place].disk = self.plan.incidents.new_disk();
        self.machines[place].format(cluster_id, voters, &mut self.random);
    }

    fn roll_back(&self, place: usize, files: &[(String, Vec<u8>)]) {
        let (disk, dir) = (self.machines[place].patient_disk(), Path::new(LOG_DIR));
        remove_dir_with_files(&*disk, dir).expect("the disk works");
        disk.create_dir_all(dir).expect("the disk works");
        for (name, bytes) in files {
            let file = disk.open(&dir.join(name), OpenMode::Truncate).expect("the disk works");
            file.write_at(&mut [IoSlice::new(bytes)], 0).expect("the disk works");
        }
    }
}
