//! Operator events and resource faults: lost and corrupt files, wiped machines, failed and full disks,
//! descriptor shortages, listeners that controllers cannot reach, swapped addresses.
//!
//! Invariant: only the plan's weak machine loses data, so every acknowledged record keeps an intact copy.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base::ids::NodeId;
use base::time::MonoTime;
use broker::broker::Broker;
use metadata::image::Image;
use protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use protocol::request::Request;
use storage::ballast;
use storage::disk::memory::{Fault, MemoryDisk, Operation};
use storage::disk::{read_file, remove_dir_with_files};
use wire::batch::Batches;

use super::World;
use super::machine::Machine;
use super::operator::{Order, TIMEOUT_MS};
use crate::check::Violation;
use crate::random::Random;

/// The weak machine's second log directory.
pub(super) const SECOND_DIR: &str = "/data2";
const VOLUME_BYTES: u64 = 8 << 20;
/// The mean number of steps between two incidents of an enabled kind.
const EVERY_STEPS: u64 = 1_500;

/// The kinds of incident that are enabled in a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Incidents {
    pub(super) lost_files: bool,
    pub(super) bit_flips: bool,
    pub(super) failing_dir: bool,
    pub(super) full_disks: bool,
    pub(super) few_descriptors: bool,
    /// Brokers advertise a first listener at which no other machine reaches them.
    pub(super) local_listener: bool,
    /// Brokers reject connections from controllers.
    pub(super) firewall: bool,
    pub(super) swapped_addresses: bool,
    /// After the run, the controllers are rolled back or a majority of them is wiped: see `metadata_loss`. The
    /// value is how many steps before the end the old copies are taken.
    pub(super) metadata_loss: Option<u64>,
    /// After the run, all machines lose power at once: see `blackout`.
    pub(super) blackout: bool,
    pub(super) hung_disks: bool,
}

impl Incidents {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            lost_files: random.chance(1, 2),
            bit_flips: random.chance(1, 3),
            failing_dir: random.chance(1, 3),
            full_disks: random.chance(1, 4),
            few_descriptors: random.chance(1, 4),
            local_listener: random.chance(1, 2),
            firewall: random.chance(1, 5),
            swapped_addresses: random.chance(1, 4),
            metadata_loss: random.chance(1, 3).then(|| 1 + random.below(8_000)),
            blackout: random.chance(2, 3),
            hung_disks: random.chance(1, 3),
        }
    }

    pub(super) fn new_disk(self) -> MemoryDisk {
        let disk = MemoryDisk::new();
        if self.full_disks {
            disk.set_space(VOLUME_BYTES, None);
        }
        if self.few_descriptors {
            disk.run_out_of_descriptors(13);
        }
        disk
    }
}

impl World {
    /// Begins and ends the incidents that hit running machines.
    pub(super) fn cause_incidents(&mut self) {
        let (incidents, now) = (self.plan.incidents, self.clock.now().mono);
        if let Some((place, _)) = self.full_disk.take_if(|(_, until)| *until <= now) {
            self.machines[place].disk.set_space(VOLUME_BYTES, None);
        }
        if incidents.full_disks && self.full_disk.is_none() && self.random.chance(1, EVERY_STEPS) {
            self.fill_disk(now);
        }
        if let Some(weak) = self.plan.weak.filter(|weak| {
            incidents.failing_dir && self.machines[*weak].is_up() && self.random.chance(1, EVERY_STEPS)
        }) {
            self.incident(format_args!("{SECOND_DIR} of m{weak} fails"));
            let fault = Fault::Every { operation: Operation::Write, error: ErrorKind::Other };
            self.machines[weak].disk.plan_below(fault, Path::new(SECOND_DIR));
        }
        if incidents.hung_disks && self.random.chance(1, EVERY_STEPS) {
            self.hang_a_disk();
        }
        if incidents.swapped_addresses && self.random.chance(1, EVERY_STEPS) {
            let [one, other] = [(); 2].map(|()| self.random.below(self.machines.len() as u64) as usize);
            if self.plan.is_controller(one) == self.plan.is_controller(other) {
                self.incident(format_args!("the addresses of m{one} and m{other} are swapped"));
                self.ways.swapped = Some((one, other, now.plus_ms(self.random.range(100, 8_000))));
                [one, other]
                    .into_iter()
                    .for_each(|place| Machine::break_connections(&mut self.machines, place));
            }
        }
    }

    /// Ends the incidents that need an operator: restores addresses and disk space, and restarts a machine
    /// with a failed directory.
    pub(super) fn end_incidents(&mut self) -> Result<(), Violation> {
        self.ways.swapped = None;
        for machine in &mut self.machines {
            machine.hang = None;
            machine.look_again();
        }
        if let Some((place, _)) = self.full_disk.take() {
            self.machines[place].disk.set_space(VOLUME_BYTES, None);
        }
        self.plan.weak.filter(|_| self.plan.incidents.failing_dir).map_or(Ok(()), |weak| self.crash(weak))
    }

    /// The operator's part when a partition's only in-sync replica has lost its files: an unclean election.
    /// With `min.insync.replicas=2` such a partition has committed nothing, so all checks still apply.
    pub(super) fn elect_where_no_candidate_is_left(&mut self) {
        let Some(image) = self.machines[1].image() else { return };
        for (topic, (index, one)) in
            image.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
        {
            if one.isr.is_empty()
                && one.elr.is_empty()
                && one.last_known_elr.iter().all(|id| one.is_lost(*id))
// The manual says to start all replicas first.
&& one.replicas.iter().all(|id| one.is_lost(*id) || (image.has_online_directory(one, *id) && image.broker(*id).is_some_and(|broker| broker.is_active())))
            {
                let topic_partitions =
                    Some(vec![TopicPartitions { topic: topic.name.to_string(), partitions: vec![index.0] }]);
                let request =
                    ElectLeadersRequest { election_type: 1, topic_partitions, timeout_ms: TIMEOUT_MS };
                self.operator.send(
                    Order::new(&Request::ElectLeaders(request), 2, String::new()),
                    1,
                    &mut self.machines,
                );
            }
        }
    }

    fn fill_disk(&mut self, now: MonoTime) {
        let place = self.random.below(self.machines.len() as u64) as usize;
        if ballast::size(&self.machines[place].disk, Path::new("/data")) == VOLUME_BYTES / 16 {
            self.incident(format_args!("the disk of m{place} is full"));
            self.machines[place].disk.set_space(VOLUME_BYTES, Some(self.random.below(200)));
            self.full_disk = Some((place, now.plus_ms(self.random.range(100, 8_000))));
        }
    }

    /// A partition folder of the weak machine and its high watermark, chosen before the machine goes down.
    pub(super) fn choose_victim(&mut self, place: usize) -> Option<(PathBuf, i64)> {
        let mut handles =
            self.machines[place].node().filter(|_| self.plan.weak == Some(place))?.broker().partitions();
        handles.retain(|handle| handle.shared.reader().size_bytes() > 0);
        handles.retain(|handle| !self.plan.incidents.bit_flips || !Broker::is_internal(&handle.shared.topic));
        handles.sort_by_key(|handle| handle.shared.replica());
        let reader = handles.get(self.random.below(handles.len().max(1) as u64) as usize)?.shared.reader();
        Some((reader.dir().to_path_buf(), reader.ends().high_watermark.0))
    }

    /// Damages the files of a machine that is down.
    pub(super) fn tamper(&mut self, place: usize, (dir, high_watermark): (PathBuf, i64), cluster_id: &str) {
        let (disk, incidents) = (self.machines[place].patient_disk(), self.plan.incidents);
        let files = disk.list(&dir).unwrap_or_default();
        let Some(segment) =
            files.iter().rfind(|file| file.name.ends_with(".log")).map(|file| dir.join(&file.name))
        else {
            return;
        };
        let mut bytes = read_file(&*disk, &segment).expect("the disk works").expect("it is listed");
        let committed = Batches::new(&bytes)
            .map_while(Result::ok)
            .take_while(|batch| batch.last_offset().0 < high_watermark);
        let committed: usize = committed.map(|batch| batch.size()).sum();
        match self.random.below(6) {
            0 | 1 if incidents.lost_files => {
                self.incident(format_args!("{} of m{place} is removed", dir.display()));
                remove_dir_with_files(&*disk, &dir).expect("the disk works");
                // Otherwise a later power loss could bring back some of the files.
                disk.sync_dir(dir.parent().expect("it is in a log directory")).expect("the disk works");
            }
            2 if incidents.lost_files => {
                self.incident(format_args!("{} of m{place} is shortened", segment.display()));
                bytes.truncate(self.random.below(bytes.len().max(1) as u64) as usize);
                self.machines[place].disk.set_content(&segment, &bytes);
            }
            3 if incidents.lost_files => {
                self.incident(format_args!("m{place} is wiped"));
                self.machines[place].disk = incidents.new_disk();
                self.machines[place].format(cluster_id, self.plan.initial_voters(place), &mut self.random);
            }
            4 | 5 if incidents.bit_flips && committed > 0 => {
                let position = self.random.below(committed as u64) as usize;
                self.incident(format_args!(
                    "a bit flips at byte {position} of {} of m{place}",
                    segment.display()
                ));
                bytes[position] ^= 1 << self.random.below(8);
                self.machines[place].disk.set_content(&segment, &bytes);
            }
            _ => {}
        }
    }

    fn incident(&mut self, what: std::fmt::Arguments<'_>) {
        self.transcript.line(format_args!("incident: {what}"));
    }

    /// Checks newly published metadata: no offline replica joins the ISR, and no live broker is fenced
    /// without a fault.
    pub(super) fn check_outages(&self, before: &Image, image: &Image) -> Result<(), Violation> {
        for (topic, (index, partition)) in
            image.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
        {
            let Some(earlier) = before.partition(topic.id, *index) else { continue };
            let is_offline = |id: NodeId| {
                !before.has_online_directory(earlier, id) && !image.has_online_directory(partition, id)
            };
            if let Some(id) = partition.isr.iter().find(|id| !earlier.isr.contains(id) && is_offline(**id)) {
                return Err(Violation {
                    check: "offline replicas stay out of the ISR",
                    what: format!("{id} joined that of {}-{index}", topic.name),
                });
            }
        }
        let sessions_last = self.plan.session_ms >= 9_000
            && self.plan.stall_ms <= 20
            && !self.plan.incidents.swapped_addresses;
        for broker in image.brokers().filter(|broker| sessions_last && broker.fenced) {
            let was_unfenced = before
                .broker(broker.id)
                .is_some_and(|earlier| earlier.epoch == broker.epoch && !earlier.fenced);
            let running =
                self.machines[broker.id.0 as usize].node().map(|node| node.broker().producer_ids().epoch());
            if was_unfenced && running == Some(broker.epoch) && !self.machines[broker.id.0 as usize].has_hung
            {
                return Err(Violation {
                    check: "live brokers are not fenced",
                    what: format!("{} was", broker.id),
                });
            }
        }
        Ok(())
    }
}
