//! One simulated machine: a disk, a drifting clock, a node if it is up, and its outgoing connections.
//!
//! A connection is stored in the [`Network`] of the machine that accepted it. The connecting machine holds
//! its peer session.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::ids::{NodeId, Offset, PartitionIndex, TopicId};
use base::time::{MonoTime, Now, WallTime};
use broker::log_dirs::{Watchdog, WatchdogEvent};
use bytes::Bytes;
use metadata::format::{Format, InitialVoters};
use metadata::image::Image;
use net::peer::{Peer, PeerSession};
use net::session::{Frame, Session};
use quorum::SnapshotId;
use storage::Ends;
use storage::disk::memory::{Crash, MemoryDisk};
use storage::disk::resource_exhaustion::BudgetedDisk;
use storage::disk::{Disk, read_file};
use storage::remote::RemoteStore;
use wire::batch::{Batch, Batches};

use super::Ways;
use super::hung_disks::Hang;
use super::plan::{Plan, place};
use crate::event::LogState;
use crate::network::{ConnectionId, Network};
use crate::node::{Flag, Node};
use crate::random::Random;

const HANG_POLL_MS: i64 = 40;

/// A component that the scheduler can run for one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// The server side of a connection from a client or another machine.
    Connection(ConnectionId),
    /// A shard.
    Shard(usize),
    /// An fsync of a partition's log.
    Sync,
    /// The metadata task: the quorum, the controller and metadata replay.
    Metadata,
    /// An fsync of the metadata log.
    MetadataSync,
    /// The group, transaction and share coordinators.
    Groups,
    /// The cleaner of compacted logs.
    Cleaner,
    /// The background scrub.
    Scrubber,
    /// The watchdog of the disks.
    Watchdog,
    /// The tasks of tiered storage.
    Tiering,
    /// The worker of replication through the store.
    Relay,
    /// The client side of one of this machine's outgoing connections.
    Peer(usize),
    /// A producer. Clients run on no machine.
    Writer,
    /// A transactional producer.
    Transactor,
    /// The `read_committed` consumer.
    Reader,
    /// The group members and their admin clients.
    Members,
    /// The producer and the workers of a share group.
    Workers,
    /// The object store and the auditor of a tiered topic.
    Store,
    /// The object store of replication.
    RelayStore,
}

/// A simulated machine.
pub(super) struct Machine {
    place: usize,
    properties: Vec<(String, String)>,
    pub(super) disk: MemoryDisk,
    pub(super) store: Option<Arc<dyn RemoteStore>>,
    pub(super) relay_store: Option<Arc<dyn RemoteStore>>,
    rejects_controllers: bool,
    /// The drift of its monotonic clock in parts per million. `skew_ms` is the offset of its wall clock.
    drift_ppm: i64,
    skew_ms: i64,
    node: Option<Node>,
    watchdog: Option<Watchdog>,
    pub(super) hang: Option<Hang>,
    /// Its disk has hung for long enough to get it fenced.
    pub(super) has_hung: bool,
    /// Whether it is a controller. Otherwise it is a broker.
    is_controller: bool,
    /// When it restarts after a crash.
    up_at: MonoTime,
    /// Its incoming connections.
    pub(super) network: Network,
    dialled: Vec<Dialled>,
    seen: Option<Seen>,
}

/// A cache of a node's ready components. It is valid until the node takes a turn, its network changes, or a
/// timer is due.
struct Seen {
    turns: Vec<Turn>,
    changes: u64,
    until: MonoTime,
}

/// An outgoing connection to another machine.
struct Dialled {
    peer: Arc<Peer>,
    to: usize,
    /// Whether it was woken or its timer is due.
    is_due: bool,
    /// Whether its output waits for a network stall to end.
    is_held: bool,
    woken: Flag,
    link: Option<(ConnectionId, PeerSession)>,
}

impl Machine {
    pub(super) fn new(place: usize, plan: &Plan, random: &mut Random) -> Self {
        Self {
            place,
            properties: plan.properties(place),
            disk: plan.incidents.new_disk(),
            store: None,
            relay_store: None,
            rejects_controllers: plan.incidents.firewall && !plan.is_controller(place),
            drift_ppm: random.range(-500, 500),
            skew_ms: random.range(-60_000, 60_000),
            node: None,
            watchdog: None,
            hang: None,
            has_hung: false,
            is_controller: plan.is_controller(place),
            up_at: MonoTime(0),
            network: Network::default(),
            dialled: Vec::new(),
            seen: None,
        }
    }

    /// Converts the true time to this machine's clocks.
    pub(super) fn clock(&self, now: Now) -> Now {
        let drifted = i128::from(now.mono.0) * i128::from(1_000_000 + self.drift_ppm) / 1_000_000;
        Now { mono: MonoTime(drifted as u64), wall: now.wall.plus_ms(self.skew_ms) }
    }

    /// Converts a time of this machine's monotonic clock to the true time, rounding up.
    fn true_time(&self, own: MonoTime) -> MonoTime {
        let passed = i128::from(own.0) * 1_000_000 / i128::from(1_000_000 + self.drift_ppm);
        MonoTime(u64::try_from(passed + 2).unwrap_or(u64::MAX))
    }

    /// Returns the index of a random broker. The brokers follow the first controller.
    pub(super) fn any_broker(machines: &[Self], random: &mut Random) -> usize {
        let brokers = machines.iter().filter(|machine| !machine.is_controller).count();
        1 + random.below(brokers as u64) as usize
    }

    pub(super) fn node(&self) -> Option<&Node> {
        self.node.as_ref()
    }

    /// Its disk for the simulator's own use, without the descriptor shortage.
    pub(super) fn patient_disk(&self) -> Arc<dyn Disk> {
        Arc::new(BudgetedDisk::new(self.disk.shared(), usize::MAX, Vec::new()))
    }

    /// The logs whose first segment has a corrupt batch. Bits flip only in runs with one segment per log.
    pub(super) fn corrupt_logs(&self) -> Vec<(TopicId, PartitionIndex)> {
        let handles = self.node.iter().flat_map(|node| node.broker().partitions());
        let corrupt = handles.filter(|handle| {
            handle
                .shared
                .reader()
                .scrub(Offset::ZERO, usize::MAX)
                .is_ok_and(|found| found.corruption.is_some())
        });
        corrupt.map(|handle| handle.shared.replica()).collect()
    }

    pub(super) fn is_up(&self) -> bool {
        self.node.is_some()
    }

    pub(super) fn is_due_to_start(&self, now: MonoTime) -> bool {
        self.node.is_none() && self.up_at <= now
    }

    /// Formats its log directory for the cluster, as `kafka-storage format` does.
    pub(super) fn format(&self, cluster_id: &str, voters: InitialVoters, random: &mut Random) {
        let format = Format {
            cluster_id: cluster_id.to_owned(),
            node_id: NodeId(self.place as i32),
            directories: vec!["/data".into()],
            metadata_dir: "/data".into(),
            features: BTreeMap::new(),
            release_version: None,
            voters,
            ignore_formatted: false,
        };
        let disk = self.patient_disk();
        format.run(&*disk, WallTime(0), random, &mut |_| {}).expect("the disk works");
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        Some(self.node.as_ref()?.image().cluster_id().to_owned())
    }

    pub(super) fn start(&mut self, now: Now, random: Random) -> Result<(), String> {
        let now = self.clock(now);
        self.disk.set_wall(now.wall);
        let node = Node::start_with(
            self.disk.shared(),
            self.store.clone(),
            self.relay_store.clone(),
            self.properties.clone(),
            1,
            now,
            random,
        )?;
        let (broker, dirs) = node.shared();
        self.watchdog = (!self.is_controller).then(|| Watchdog::new(broker, &dirs, now));
        self.node = Some(node);
        self.network.accepting = true;
        Ok(())
    }

    /// Kills the process. If `torn` is set, the machine also loses power, and the seed decides which unsynced
    /// writes survive.
    pub(super) fn crash(machines: &mut [Self], place: usize, torn: Option<u64>, up_at: MonoTime) {
        Self::hang_up(machines, place);
        let machine = &mut machines[place];
        machine.watchdog = None;
        machine.hang = None;
        machine.node = None;
        machine.dialled.clear();
        machine.network.close_all_by_server();
        machine.network.life += 1;
        machine.disk.crash(torn.map_or(Crash::KeepAll, Crash::Torn));
        machine.up_at = up_at;
    }

    /// Resets every connection from and to a machine. Data in flight is lost.
    pub(super) fn break_connections(machines: &mut [Self], place: usize) {
        Self::hang_up(machines, place);
        let Self { network, node, .. } = &mut machines[place];
        network.ids().into_iter().for_each(|id| network.close_by_server(id));
        node.iter_mut().for_each(Node::break_connections);
    }

    /// Closes a machine's outgoing connections, at both ends.
    fn hang_up(machines: &mut [Self], from: usize) {
        machines[from].seen = None;
        for index in 0..machines[from].dialled.len() {
            let dialled = &mut machines[from].dialled[index];
            let to = dialled.to;
            dialled.is_held = false;
            if let Some((connection, session)) = dialled.link.take() {
                drop(session);
                machines[to].network.close_by_client(connection);
            }
        }
    }

    /// Appends a machine's ready components to `ready`.
    pub(super) fn ready(
        machines: &mut [Self],
        place: usize,
        ways: &Ways,
        now: Now,
        ready: &mut Vec<(usize, Turn)>,
    ) {
        machines[place].look(now);
        let machine = &machines[place];
        let Some(seen) = &machine.seen else { return };
        ready.extend(seen.turns.iter().map(|turn| (place, *turn)));
        let peers =
            machine.dialled.iter().enumerate().filter(|(_, Dialled { to, link, is_due, is_held, .. })| {
                let arrives =
                    link.as_ref().is_some_and(|(connection, _)| machines[*to].network.readable(*connection));
                *is_due
                    || (arrives && ways.is_open(*to, place, now.mono))
                    || (*is_held && ways.is_open(place, *to, now.mono))
            });
        ready.extend(peers.map(|(index, _)| (place, Turn::Peer(index))));
    }

    /// Invalidates the cache of ready components, after an external event may have woken the node.
    pub(super) fn look_again(&mut self) {
        self.seen = None;
    }

    /// Refreshes the cache of ready components, unless it is still valid.
    fn look(&mut self, now: Now) {
        if self.hang.take_if(|hang| hang.until <= now.mono).is_some() {
            self.seen = None;
        }
        let changes = self.network.changes();
        let is_known =
            self.seen.as_ref().is_some_and(|seen| seen.changes == changes && now.mono < seen.until);
        let Some(node) = self.node.as_ref().filter(|_| !is_known) else { return };
        let own = self.clock(now);
        let mut turns: Vec<Turn> =
            node.busy_connections(&self.network, own).into_iter().map(Turn::Connection).collect();
        turns.extend(node.busy_shards(own).into_iter().map(Turn::Shard));
        turns.extend((node.pending_disk_jobs() > 0).then_some(Turn::Sync));
        turns.extend(node.is_metadata_busy(own).then_some(Turn::Metadata));
        turns.extend(node.has_metadata_sync().then_some(Turn::MetadataSync));
        turns.extend(node.are_coordinators_busy(own).then_some(Turn::Groups));
        turns.extend(node.is_tiering_busy(own).then_some(Turn::Tiering));
        turns.extend(node.is_relay_busy(own).then_some(Turn::Relay));
        turns.extend(node.next_cleaning().filter(|at| *at <= own.mono).map(|_| Turn::Cleaner));
        turns.extend(node.next_scrub().filter(|at| *at <= own.mono).map(|_| Turn::Scrubber));
        let next_tick = self.watchdog.as_ref().map(Watchdog::next_timeout);
        turns.extend(next_tick.filter(|at| *at <= own.mono).map(|_| Turn::Watchdog));
        turns.retain(|turn| self.hang.as_ref().is_none_or(|hang| !hang.holds_up(*turn)));
        // A busy node needs no deadline: its next turn invalidates the cache.
        let next = || {
            node.next_timeout()
                .into_iter()
                .chain(node.next_cleaning())
                .chain(node.next_scrub())
                .chain(next_tick)
                .min()
        };
        let mut until = turns.is_empty().then(next).flatten().unwrap_or(MonoTime(u64::MAX));
        if self.hang.is_some() {
            // The timers of the components that hang stay due.
            until = until.max(own.mono.plus_ms(HANG_POLL_MS));
        }
        for dialled in &mut self.dialled {
            let at = match &dialled.link {
                Some(_) if dialled.woken.is_set() => Some(MonoTime(0)),
                Some((_, session)) => session.next_timeout(),
                None => dialled.peer.next_dial(&dialled.woken.waker()),
            };
            dialled.is_due = at.is_some_and(|at| at <= own.mono);
            until = at.filter(|_| !dialled.is_due).map_or(until, |at| at.min(until));
        }
        self.seen = Some(Seen { turns, changes, until: self.true_time(until) });
    }

    pub(super) fn turn(
        machines: &mut [Self],
        place_of: usize,
        turn: Turn,
        ways: &Ways,
        random: &mut Random,
        now: Now,
    ) -> Result<(), String> {
        machines[place_of].seen = None;
        if let Turn::Peer(index) = turn {
            Self::peer_turn(machines, (place_of, index), ways, now);
            return Ok(());
        }
        let machine = &mut machines[place_of];
        let own = machine.clock(now);
        if let (Turn::Watchdog, Some(watchdog)) = (turn, &mut machine.watchdog) {
            if watchdog.tick(own).contains(&WatchdogEvent::Withdrawn) {
                Self::break_connections(machines, place_of);
            }
            return Ok(());
        }
        machine.disk.set_wall(own.wall);
        let node = machine.node.as_mut().expect("only a running node has a turn");
        let file_changes = machine.disk.file_changes();
        match turn {
            Turn::Connection(id) => node.serve(id, &mut machine.network, random, own),
            Turn::Shard(index) => node.run_shard(index, own),
            Turn::Sync => node.run_disk_job(random.below(node.pending_disk_jobs() as u64) as usize),
            Turn::Metadata => node.run_metadata(own)?,
            Turn::MetadataSync => node.run_metadata_sync(own)?,
            Turn::Cleaner => node.run_cleaner(own)?,
            Turn::Scrubber => node.run_scrubber(own),
            Turn::Tiering => node.run_tiering(own),
            Turn::Relay => node.run_relay(own),
            Turn::Groups => node.run_coordinators(own),
            Turn::Peer(_)
            | Turn::Watchdog
            | Turn::Writer
            | Turn::Transactor
            | Turn::Reader
            | Turn::Members
            | Turn::Store
            | Turn::RelayStore
            | Turn::Workers => {
                unreachable!("these turns do not belong to a node")
            }
        }
        if matches!(turn, Turn::Connection(_) | Turn::Shard(_) | Turn::Groups) {
            assert_eq!(machine.disk.file_changes(), file_changes, "{turn:?} may wait for the disk");
        }
        let new = node.take_peers();
        machine.dialled.extend(new.into_iter().map(|peer| Dialled {
            to: place_of,
            is_due: false,
            is_held: false,
            peer,
            woken: Flag::default(),
            link: None,
        }));
        Ok(())
    }

    /// Serves one connection until it has no more work.
    pub(super) fn serve(&mut self, id: ConnectionId, random: &mut Random, now: Now) {
        let own = self.clock(now);
        let Some(node) = &mut self.node else { return };
        while node.busy_connections(&self.network, own).contains(&id) {
            node.serve(id, &mut self.network, random, own);
            self.seen = None;
        }
    }

    /// Runs the connection task of one peer: connects, receives responses and sends requests.
    fn peer_turn(machines: &mut [Self], (from, index): (usize, usize), ways: &Ways, now: Now) {
        let own = machines[from].clock(now);
        let dialled = &mut machines[from].dialled[index];
        if dialled.link.is_none() {
            let resolved = place(dialled.peer.address()).map(|named| ways.resolve(named, now.mono));
            let Some(to) = resolved.filter(|to| *to != from) else {
                return dialled.peer.refused(resolved.is_none(), &"the address leads to this machine", own);
            };
            dialled.to = to;
        }
        let to = dialled.to;
        let (may_send, may_receive) = (ways.is_open(from, to, now.mono), ways.is_open(to, from, now.mono));

        let [machine, other] = machines.get_disjoint_mut([from, to]).expect("the machines differ");
        let dialled = &mut machine.dialled[index];
        dialled.woken.take();
        let Some((connection, session)) = &mut dialled.link else {
            let is_rejected = machine.is_controller && other.rejects_controllers;
            let connection =
                (may_send && may_receive && !is_rejected).then(|| other.network.connect()).flatten();
            match connection {
                Some(connection) => {
                    other.network.mark(connection, other.is_controller);
                    let session = dialled.peer.connected(own, dialled.woken.waker());
                    dialled.woken.set();
                    dialled.link = Some((connection, session));
                }
                None => {
                    let is_certain = may_send && may_receive && (is_rejected || other.node.is_none());
                    dialled.peer.refused(is_certain, &"the connection failed", own);
                }
            }
            return;
        };
        let connection = *connection;
        let mut goes_on = true;
        if may_receive {
            while let Some(bytes) = other.network.receive(connection) {
                goes_on &= session.on_frame(Frame { bytes, permit: None }, own).is_ok();
            }
            goes_on &= !other.network.readable(connection);
        }
        goes_on &= session.advance(own).is_ok();
        if goes_on && may_send {
            while let Some(Ok(output)) = session.next_output() {
                let frame: Bytes = output.to_bytes().expect("a request is in memory");
                other.network.send(connection, frame.slice(4..));
            }
        }
        dialled.is_held = goes_on && !may_send;
        if !goes_on {
            dialled.link = None;
            other.network.close_by_client(connection);
        }
    }

    /// Returns an idle machine's next timer or restart, in true time.
    pub(super) fn next_timeout(&self, now: MonoTime) -> MonoTime {
        self.seen.as_ref().map_or(self.up_at.max(MonoTime(now.0 + 1)), |seen| seen.until)
    }

    /// Returns the node's metadata image.
    pub(super) fn image(&self) -> Option<Arc<Image>> {
        Some(self.node.as_ref()?.image())
    }

    /// Returns the metadata snapshots on its disk, except the bootstrap snapshot.
    pub(super) fn snapshots(&self) -> Vec<(SnapshotId, Bytes)> {
        let (disk, dir) = (self.patient_disk(), Path::new("/data/__cluster_metadata-0"));
        let files = disk.list(dir).expect("the disk works").into_iter();
        let ids = files.filter_map(|file| SnapshotId::parse(&file.name));
        let read = |id: SnapshotId| {
            let bytes = read_file(&*disk, &dir.join(id.file_name())).expect("the disk works");
            (id, bytes.expect("it is listed").into())
        };
        ids.filter(|id| *id != SnapshotId::BOOTSTRAP).map(read).collect()
    }

    pub(super) fn is_serving(&self) -> bool {
        self.node.as_ref().is_some_and(Node::is_serving)
    }

    /// Whether the node is down, or has pending disk jobs or shard work.
    pub(super) fn is_busy(&self) -> bool {
        self.node
            .as_ref()
            .is_none_or(|node| node.pending_disk_jobs() > 0 || !node.busy_shards(Now::default()).is_empty())
    }

    /// Returns the end offsets and high watermark of each of its logs.
    pub(super) fn log_ends(&self) -> Vec<(TopicId, PartitionIndex, Ends)> {
        self.node.as_ref().map(Node::log_ends).unwrap_or_default()
    }

    /// Returns one of its logs.
    pub(super) fn log(&self, topic: TopicId, index: PartitionIndex) -> Option<LogState> {
        self.node.as_ref()?.log(topic, index)
    }

    /// Returns the offsets and the batches of one of its logs.
    pub(super) fn batches(&self, topic: &str, index: i32) -> Option<(Ends, Vec<Bytes>)> {
        let broker = self.node()?.broker();
        let handle = broker.hosted(broker.image().topic_by_name(topic)?.id, PartitionIndex(index))?;
        let reader = handle.shared.reader();
        let mut batches: Vec<Bytes> = Vec::new();
        let ends = reader.ends();
        while let next = batches.last().map_or(ends.log_start.max(ends.local_log_start), |last| {
            Batch::parse(last).expect("it was parsed").next_offset()
        }) && let Some(records) =
            reader.read(next, ends.log_end, 1 << 20, true).expect("the log is readable").records
        {
            let (bytes, mut position) = (records.to_bytes().expect("the disk works"), 0);
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                batches.push(bytes.slice(position..position + batch.size()));
                position += batch.size();
            }
        }
        Some((ends, batches))
    }

    /// Returns its logs, and whether it leads each.
    pub(super) fn logs(&self) -> Vec<(LogState, bool)> {
        self.node.as_ref().map(Node::logs_and_roles).unwrap_or_default()
    }
}
