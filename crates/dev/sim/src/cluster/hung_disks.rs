//! Disks that hang or limp. Meanwhile, no component that needs the disk gets a turn.
//!
//! Besides the hangs of a run, a converged cluster is checked for these:
//! - Stalls of three seconds move no leader.
//! - Other replicas take over from a broker whose disk hangs, and it returns by itself.
//! - If all disks hang at once, every partition keeps its leader.

use base::ids::NodeId;
use base::time::MonoTime;
use storage::disk::activity::{DirActivity, InFlight};

use super::machine::{Machine, Turn};
use super::{CONTROLLER, World};
use crate::check::Violation;

const LIMP_MS: i64 = 3_000;
/// Long enough for the watchdog, a heartbeat and the election.
const TAKE_OVER_MS: i64 = 15_000;

/// A disk that does not respond.
pub(super) struct Hang {
    pub(super) until: MonoTime,
    /// The metadata log is on the same disk.
    with_metadata: bool,
    _operation: InFlight<'static>,
}

impl Hang {
    pub(super) fn holds_up(&self, turn: Turn) -> bool {
        match turn {
            Turn::Shard(_) | Turn::Sync | Turn::Cleaner | Turn::Scrubber | Turn::Tiering | Turn::Relay => {
                true
            }
            Turn::Metadata | Turn::MetadataSync => self.with_metadata,
            _ => false,
        }
    }
}

fn violation(what: String) -> Violation {
    Violation { check: "a disk that hangs holds up no partition", what }
}

impl World {
    pub(super) fn hang_a_disk(&mut self) {
        let place = Machine::any_broker(&self.machines, &mut self.random);
        let duration_ms = *self.random.pick(&[300, LIMP_MS, TAKE_OVER_MS]);
        let with_metadata = self.random.chance(1, 3);
        self.hang(place, duration_ms, with_metadata);
    }

    fn hang(&mut self, place: usize, duration_ms: i64, with_metadata: bool) {
        let machine = &mut self.machines[place];
        let Some(node) = machine.node().filter(|_| machine.hang.is_none()) else { return };
        let activity = node.broker().log_dirs()[0].activity().expect("a node watches its disk").clone();
        let activity: &'static DirActivity = Box::leak(Box::new(activity));
        let until = self.clock.now().mono.plus_ms(duration_ms);
        machine.hang = Some(Hang { until, with_metadata, _operation: activity.begin() });
        machine.has_hung |= with_metadata || duration_ms > LIMP_MS;
        machine.look_again();
        self.transcript.line(format_args!(
            "the disk of m{place} hangs for {duration_ms} ms; metadata too: {with_metadata}"
        ));
    }

    /// Runs one of the checks of the module, if the plan has hung disks.
    pub(super) fn check_hung_disks_if_planned(&mut self) -> Result<(), Violation> {
        if !self.plan.incidents.hung_disks || !self.is_plain() {
            return Ok(());
        }
        let place = Machine::any_broker(&self.machines, &mut self.random);
        self.run_for(2_000)?;
        self.run_until("the cluster converges", Self::has_converged)?;
        let before = self.leaders();
        match self.random.below(3) {
            0 => {
                for _ in 0..4 {
                    self.hang(place, LIMP_MS, false);
                    self.run_for(LIMP_MS + 1_500)?;
                }
                self.check_leaders_are(&before)?;
            }
            1 => {
                self.hang(place, TAKE_OVER_MS + 1_000, false);
                self.run_for(TAKE_OVER_MS)?;
                self.check_others_lead(NodeId(place as i32))?;
            }
            _ => {
                (1..=self.plan.brokers).for_each(|place| self.hang(place, TAKE_OVER_MS + 1_000, false));
                self.run_for(TAKE_OVER_MS)?;
                self.check_leaders_are(&before)?;
            }
        }
        self.run_for(3_000)?;
        self.run_until("the cluster converges", Self::has_converged)?;
        self.promises.settled(&self.machines)
    }

    fn run_for(&mut self, duration_ms: i64) -> Result<(), Violation> {
        let end = self.clock.now().mono.plus_ms(duration_ms);
        self.run_until("the time has passed", |world| end <= world.clock.now().mono)
    }

    fn leaders(&self) -> Vec<NodeId> {
        let image = self.machines[CONTROLLER].image().expect("it is up");
        image.topics().flat_map(|topic| topic.partitions.values().map(|partition| partition.leader)).collect()
    }

    fn check_leaders_are(&self, before: &[NodeId]) -> Result<(), Violation> {
        let after = self.leaders();
        if after == before {
            Ok(())
        } else {
            Err(violation(format!("the leaders {before:?} became {after:?}")))
        }
    }

    fn check_others_lead(&self, stuck: NodeId) -> Result<(), Violation> {
        let image = self.machines[CONTROLLER].image().expect("it is up");
        for topic in image.topics() {
            let mut replicated = topic.partitions.iter().filter(|(_, one)| one.replicas.len() > 1);
            if let Some((index, one)) =
                replicated.find(|(_, one)| one.leader == NodeId::NONE || one.isr.contains(&stuck))
            {
                return Err(violation(format!("{}-{index} still depends on m{stuck}: {one:?}", topic.name)));
            }
        }
        Ok(())
    }
}
