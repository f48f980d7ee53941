//! The parameters that a seed chooses for a cluster simulation.

use base::ids::{DirectoryId, NodeId};
use base::uuid::Uuid;
use metadata::format::InitialVoters;
use quorum::{Endpoint, ReplicaKey, Voter};

use super::incidents::{Incidents, SECOND_DIR};
use crate::random::Random;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The number of brokers.
    pub(super) brokers: usize,
    /// The number of producers that create topics and write to them.
    pub(super) writers: usize,
    /// The number of transactional producers.
    pub(super) transactors: usize,
    /// The mean number of steps between crashes.
    pub(super) crash_every: u64,
    /// The maximum downtime in milliseconds, often longer than a broker's session.
    pub(super) down_ms: i64,
    /// The mean number of steps between network stalls or connection resets.
    pub(super) break_every: u64,
    /// The maximum length of a network stall, in milliseconds.
    pub(super) stall_ms: i64,
    /// The only machine that loses power. Nothing is then flushed, and durability rests on
    /// `min.insync.replicas=2`. With `None`, any machine may lose power, and every record is flushed before
    /// it is acknowledged.
    pub(super) weak: Option<usize>,
    /// Without a weak machine: only the transactors' topic is flushed, and not the coordinator's.
    pub(super) flushes_by_topic: bool,
    /// `metadata.log.max.record.bytes.between.snapshots`. If it is small, a restarted node must fetch a
    /// snapshot.
    pub(super) snapshot_bytes: i64,
    /// `broker.session.timeout.ms`. If it is short, more leaders are replaced while they still run.
    pub(super) session_ms: i64,
    /// The number of controllers.
    pub(super) controllers: usize,
    /// Whether the voter set is in the log (KIP-853) and can change, instead of being configured.
    pub(super) has_dynamic_voters: bool,
    /// The mean number of steps between operator changes.
    pub(super) change_every: Option<u64>,
    /// Config overrides for all nodes.
    pub(super) configs: Vec<(String, String)>,
    pub(super) incidents: Incidents,
}

impl Plan {
    /// Draws a plan.
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            brokers: *random.pick(&[3, 3, 4, 5]),
            writers: random.range(1, 3) as usize,
            transactors: 0,
            crash_every: *random.pick(&[150, 400, 2000]),
            down_ms: *random.pick(&[50, 3_000, 20_000]),
            break_every: *random.pick(&[50, 200, 2000]),
            stall_ms: *random.pick(&[20, 1_000, 15_000]),
            weak: random.chance(1, 2).then(|| random.range(1, 3) as usize),
            snapshot_bytes: *random.pick(&[1_500, 20 << 20]),
            session_ms: *random.pick(&[600, 600, 2_000, 9_000]),
            flushes_by_topic: false,
            controllers: 1,
            has_dynamic_voters: false,
            change_every: *random.pick(&[None, Some(100), Some(500)]),
            configs: Vec::new(),
            incidents: Incidents::default(),
        }
    }

    /// Whether a machine is a controller; the others are brokers.
    pub(super) fn is_controller(&self, place: usize) -> bool {
        place == super::CONTROLLER || place > self.brokers
    }

    /// Returns the indexes of the controller machines.
    pub(super) fn controller_places(&self) -> impl Iterator<Item = usize> {
        (0..self.brokers + self.controllers).filter(|place| self.is_controller(*place))
    }

    /// Returns the initial voters with which a machine is formatted.
    pub(super) fn initial_voters(&self, place: usize) -> InitialVoters {
        match (self.is_controller(place), self.has_dynamic_voters) {
            (false, _) => InitialVoters::Unknown,
            (true, false) => InitialVoters::Configured,
            (true, true) => InitialVoters::These(self.controller_places().map(voter).collect()),
        }
    }

    /// Returns a machine's `server.properties`.
    pub(super) fn properties(&self, place: usize) -> Vec<(String, String)> {
        let (quorum, name): (_, fn(usize) -> String) = match self.controllers == 1 || self.has_dynamic_voters
        {
            true => ("controller.quorum.bootstrap.servers", |place| format!("127.0.0.1:{}", port(place))),
            false => ("controller.quorum.voters", |place| format!("{place}@127.0.0.1:{}", port(place))),
        };
        let controllers = self.controller_places().map(name).collect::<Vec<_>>().join(",");
        let local = if self.incidents.local_listener {
            format!("LOCAL://localhost:{LOCAL_PORT},")
        } else {
            String::new()
        };
        let has_second_dir = self.incidents.failing_dir && self.weak == Some(place);
        let own = match self.is_controller(place) {
            true => [
                ("process.roles", "controller".to_owned()),
                ("listeners", format!("CONTROLLER://127.0.0.1:{}", port(place))),
            ],
            false => [
                ("process.roles", "broker".to_owned()),
                ("listeners", format!("{local}PLAINTEXT://127.0.0.1:{}", port(place))),
            ],
        };
        let all = [
            ("node.id", place.to_string()),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            (quorum, controllers),
            // The simulator does not restart a broker whose registration times out.
            ("initial.broker.registration.timeout.ms", i32::MAX.to_string()),
            ("broker.session.timeout.ms", self.session_ms.to_string()),
            ("broker.heartbeat.interval.ms", (self.session_ms / 4).to_string()),
            ("replica.lag.time.max.ms", (self.session_ms * 3).to_string()),
            ("num.replica.fetchers", (1 + place % 2).to_string()),
            ("log.dirs", if has_second_dir { format!("/data,{SECOND_DIR}") } else { "/data".to_owned() }),
            (
                "listener.security.protocol.map",
                "LOCAL:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
            ),
            ("ottla.scrub.interval.ms", "5000".to_owned()),
            (
                "log.flush.interval.messages",
                if self.weak.is_some() || self.flushes_by_topic { i64::MAX } else { 1 }.to_string(),
            ),
            ("min.insync.replicas", if self.weak.is_some() { 2 } else { 1 }.to_string()),
            ("offsets.topic.replication.factor", "1".to_owned()),
            ("transaction.state.log.replication.factor", "3".to_owned()),
            ("transaction.state.log.min.isr", if self.weak.is_some() { 2 } else { 1 }.to_string()),
            ("transaction.state.log.num.partitions", "2".to_owned()),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000".to_owned()),
            ("log.initial.task.delay.ms", "200".to_owned()),
            ("log.retention.check.interval.ms", "500".to_owned()),
            ("log.flush.offset.checkpoint.interval.ms", "300".to_owned()),
            ("metadata.log.max.record.bytes.between.snapshots", self.snapshot_bytes.to_string()),
            ("metadata.max.retention.bytes", (self.snapshot_bytes * 4).to_string()),
        ];
        own.into_iter()
            .chain(all)
            .map(|(name, value)| (name.to_owned(), value))
            .chain(self.configs.clone())
            .collect()
    }
}

/// Returns configs that, in two runs of three, roll segments so soon that the coordinators' logs are
/// compacted.
pub(super) fn compaction(roll_ms: i64, random: &mut Random) -> Vec<(String, String)> {
    let configs = [("log.roll.ms", roll_ms), ("log.cleaner.backoff.ms", roll_ms / 2)];
    let is_on = random.chance(2, 3);
    configs.iter().filter(|_| is_on).map(|(name, value)| ((*name).to_owned(), value.to_string())).collect()
}

/// Returns the voter entry of a controller.
pub(super) fn voter(place: usize) -> Voter {
    let endpoint =
        Endpoint { name: "CONTROLLER".to_owned(), host: "127.0.0.1".to_owned(), port: port(place) };
    Voter {
        key: ReplicaKey::new(NodeId(place as i32), DirectoryId(Uuid::from_u128((1 + place as u128) << 64))),
        endpoints: vec![endpoint],
        kraft_versions: (0, 1),
    }
}

/// Returns the port on which a machine listens.
pub(super) fn port(place: usize) -> u16 {
    9000 + place as u16
}

/// The port of a listener that only its own machine reaches.
const LOCAL_PORT: u16 = 8000;

/// Returns the machine that listens at an address; `None` for [`LOCAL_PORT`].
pub(super) fn place(address: &str) -> Option<usize> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<usize>().ok());
    port.expect("every address here is one of a machine").checked_sub(9000)
}
