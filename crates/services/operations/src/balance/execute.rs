//! Runs moves a few at a time, and waits for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::config::health_keys;
use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, ElectionType};
use tokio::time::{sleep, timeout};

use super::{cluster_layout, recreate, space, throttle};
use crate::{Error, ErrorKind, Result};

/// The most replicas that one broker copies at a time.
const MOVES_PER_BROKER: usize = 16;
/// The most reassignments or elections in one request.
const MOVES_PER_REQUEST: usize = 1000;
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long a broker's metadata may lag behind the controller's.
pub(super) const METADATA_LAG: Duration = Duration::from_secs(15);
/// How long to wait for a broker that is down, and for moves that a broker reports as stuck.
const BROKER_TIMEOUT: Duration = Duration::from_secs(120);
/// The size of one fetch. A log directory with less room cannot take the next fetch of a move.
const FETCH_BYTES: u64 = 1 << 20;

/// The reassignment of one partition.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) partition: TopicPartition,
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
    /// The brokers in both `from` and `to` whose replica is lost, and is created again.
    pub(super) recreated: Vec<NodeId>,
    /// The log directory of each new replica whose broker has several.
    pub(super) directories: Vec<(NodeId, String)>,
    pub(super) size: u64,
    pub(super) traffic: u64,
    /// Whether the partition has a lost replica.
    pub(super) is_repair: bool,
    pub(super) is_in_flight: bool,
    /// Whether the move is in flight with this very target. Submitting it again would make the controller forget which
    /// replicas are new.
    pub(super) is_submitted: bool,
}

impl Move {
    pub(super) fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id) || self.recreated.contains(id))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.size * self.added().count() as u64
    }

    /// Returns the reason if a new replica could never catch up under this throttle.
    pub(super) fn outruns(&self, rate: u64) -> Option<String> {
        (rate > 0 && self.added().next().is_some() && leader_traffic(self) >= rate).then(|| {
            format!(
                "The replicas of {} need {} bytes per second to keep up, and the throttle is {rate}. Raise it.",
                self.partition,
                leader_traffic(self)
            )
        })
    }
}

/// How far the moves of a plan are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The partitions that have their new replicas.
    pub moved: usize,
    /// The partitions in the plan.
    pub total: usize,
    /// The bytes that have been copied, including those of moves in flight.
    pub bytes: u64,
    /// Brokers that are down and hold up a move.
    pub waiting_for: BTreeSet<NodeId>,
    /// The moves that their destinations report as stuck, one sentence for each cause.
    pub stuck: BTreeSet<String>,
}

/// The state of one execution of moves.
struct Run<'a> {
    admin: &'a Admin,
    is_throttled: bool,
    queued: VecDeque<Move>,
    in_flight: Vec<Move>,
    /// Since when a move is neither in progress nor visibly complete.
    unconfirmed_since: Option<Instant>,
    blocked_since: Option<Instant>,
    stuck_since: Option<Instant>,
    /// Why moves were not started or were reverted, one sentence each.
    left_out: Vec<String>,
    finished_bytes: u64,
    progress: Progress,
}

/// Runs the moves under a throttle of `rate` bytes per second, or unthrottled if it is 0, and returns why some were
/// left out. Once `is_wanted` returns false, the moves in flight are reverted and the run ends.
pub(super) async fn run(
    admin: &Admin,
    mut moves: Vec<Move>,
    rate: u64,
    mut report: impl FnMut(&Progress),
    is_wanted: impl Fn() -> bool,
) -> Result<Vec<String>> {
    // `outruns` gives a reason if a new replica could never catch up under this throttle.
    let left_out = moves.iter().filter_map(|planned| planned.outruns(rate)).collect();
    moves.retain(|planned| planned.outruns(rate).is_none());

    // Moves that are in flight already come first, and then repairs.
    let mut queued = VecDeque::from(moves);
    queued.make_contiguous().sort_by_key(|planned| (!planned.is_in_flight, !planned.is_repair));
    if queued.iter().any(|planned| planned.added().next().is_some()) {
        throttle::set_rates(admin, rate).await?;
    }

    let progress = Progress { total: queued.len(), ..Progress::default() };
    let mut run = Run {
        admin,
        is_throttled: rate > 0,
        queued,
        in_flight: Vec::new(),
        unconfirmed_since: None,
        blocked_since: None,
        stuck_since: None,
        left_out,
        finished_bytes: 0,
        progress,
    };

    let mut measured = Instant::now();
    while !run.queued.is_empty() || !run.in_flight.is_empty() {
        if !is_wanted() {
            run.revert(run.in_flight.iter().map(|planned| planned.partition.clone()).collect()).await?;
            throttle::clear(admin).await?;
            return Ok(Vec::new());
        }

        // No move is started while another has ended without the metadata showing its target replicas yet.
        if run.unconfirmed_since.is_none() {
            run.start(rate).await?;
        }
        sleep(POLL_INTERVAL).await;
        run.collect().await?;
        if measured.elapsed() > PROGRESS_INTERVAL {
            run.measure().await?;
            measured = Instant::now();
        }
        report(&run.progress);
    }

    // `forget_finished` deletes the replication factors that repairs have recorded, for the partitions that have their
    // replicas again. A new order of replicas moves no leader by itself, so an election follows.
    throttle::clear(admin).await?;
    recreate::forget_finished(admin).await?;
    elect_preferred_leaders(admin).await?;
    Ok(run.left_out)
}

/// The bytes per second that the leader sends to all followers during the move, apart from the backlog.
fn leader_traffic(planned: &Move) -> u64 {
    planned.traffic
        * (planned.from.len() - planned.recreated.len() + planned.added().count()).saturating_sub(1) as u64
}

impl Run<'_> {
    /// Starts the moves whose brokers have capacity: few enough copies, and live traffic that leaves half of the throttle.
    async fn start(&mut self, rate: u64) -> Result<()> {
        let (mut copies, mut traffic) = (BTreeMap::<NodeId, usize>::new(), BTreeMap::<NodeId, u64>::new());

        // `admit` returns whether a move may run, and if so counts its load. A move that is in flight already is
        // forced: it counts even without capacity.
        let mut admit = |planned: &Move, is_forced: bool| {
            let is_copy = planned.added().next().is_some();
            let involved = || planned.from.iter().copied().chain(planned.added()).filter(|_| is_copy);
            let has_room =
                planned.added().all(|id| copies.get(&id).is_none_or(|count| *count < MOVES_PER_BROKER))
                    && (rate == 0
                        || involved().all(|id| {
                            traffic.get(&id).is_none_or(|used| used + leader_traffic(planned) <= rate / 2)
                        }));
            if has_room || is_forced {
                for id in planned.added() {
                    *copies.entry(id).or_default() += 1;
                }
                for id in involved() {
                    *traffic.entry(id).or_default() += leader_traffic(planned);
                }
            }
            has_room || is_forced
        };
        for planned in &self.in_flight {
            admit(planned, true);
        }

        let first_new = self.in_flight.len();
        for planned in std::mem::take(&mut self.queued) {
            if self.in_flight.len() - first_new < MOVES_PER_REQUEST && admit(&planned, planned.is_in_flight) {
                self.in_flight.push(planned);
            } else {
                self.queued.push_back(planned);
            }
        }
        let new = &self.in_flight[first_new..];
        if new.is_empty() {
            return Ok(());
        }

        // The throttles and directories are set before the reassignment, which starts the copying at once.
        // `remove_lost` first takes away each lost replica that is to be recreated on its own broker, so that the
        // reassignment can add it again.
        self.update_throttles(new).await?;
        recreate::remove_lost(self.admin, new).await?;
        self.choose_directories(new).await?;
        let targets = new
            .iter()
            .filter(|planned| !planned.is_submitted)
            .map(|planned| (planned.partition.clone(), Some(planned.to.clone())))
            .collect();

        // The `true` allows a change of the replication factor. An unknown partition is no error, because `collect`
        // ends the move of a deleted topic.
        for (partition, result) in self.admin.alter_reassignments(&targets, true).await? {
            match result {
                Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    return Err(Error::from(error).at(partition));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Tells the destinations where to create the new replicas.
    async fn choose_directories(&self, moves: &[Move]) -> Result<()> {
        let mut by_broker = BTreeMap::<NodeId, Vec<(TopicPartition, String)>>::new();
        for planned in moves {
            for (broker, path) in &planned.directories {
                by_broker.entry(*broker).or_default().push((planned.partition.clone(), path.clone()));
            }
        }
        for (broker, replicas) in by_broker {
            // A broker responds with an error for a replica that it does not have yet, but remembers the directory.
            self.admin.alter_replica_log_dirs(broker, &replicas).await?;
        }
        Ok(())
    }

    /// Cancels moves in flight. Returns the partitions that have their former replicas again.
    async fn revert(&mut self, partitions: Vec<TopicPartition>) -> Result<BTreeSet<TopicPartition>> {
        if partitions.is_empty() {
            return Ok(BTreeSet::new());
        }
        let targets = partitions.into_iter().map(|partition| (partition, None)).collect();
        let results = self.admin.alter_reassignments(&targets, true).await?.into_iter();
        let reverted: BTreeSet<_> =
            results.filter(|(_, result)| result.is_ok()).map(|(name, _)| name).collect();
        let moves: Vec<Move> =
            self.in_flight.extract_if(.., |planned| reverted.contains(&planned.partition)).collect();
        self.update_throttles(&moves).await?;
        Ok(reverted)
    }

    /// Removes the moves that are complete, or whose topic is deleted.
    async fn collect(&mut self) -> Result<()> {
        let listed = self.admin.list_reassignments().await?;
        let ended = |planned: &Move| !listed.contains_key(&planned.partition);
        let topics: BTreeSet<Arc<str>> = self
            .in_flight
            .iter()
            .filter(|planned| ended(planned))
            .map(|planned| planned.partition.topic.clone())
            .collect();
        let described = cluster_layout::describe(self.admin, Some(topics.into_iter().collect())).await?;
        let is_done = |planned: &mut Move| {
            ended(planned) && described.get(&planned.partition).is_none_or(|row| row.replicas == planned.to)
        };
        let done: Vec<Move> = self.in_flight.extract_if(.., is_done).collect();

        self.progress.moved += done.len();
        if !done.is_empty() {
            self.stuck_since = None;
        }
        self.finished_bytes += done.iter().map(Move::bytes).sum::<u64>();
        self.progress.bytes = self.progress.bytes.max(self.finished_bytes);

        // A move that has ended without its target replicas may only be unconfirmed, because brokers' metadata lags.
        match self.in_flight.iter().find(|planned| ended(planned)) {
            None => self.unconfirmed_since = None,
            Some(planned)
                if self.unconfirmed_since.get_or_insert_with(Instant::now).elapsed() > METADATA_LAG =>
            {
                throttle::clear(self.admin).await?;
                return Err(Error::new(
                    ErrorKind::Conflict,
                    format!("The move of {} was cancelled or replaced.", planned.partition),
                ));
            }
            Some(_) => {}
        }

        // The finished moves are no longer in `in_flight`, so this takes their replicas off the throttled lists.
        self.update_throttles(&done).await
    }

    /// Rewrites the throttled replicas of the topics of these moves.
    async fn update_throttles(&self, changed: &[Move]) -> Result<()> {
        let is_throttled = |planned: &&Move| self.is_throttled && planned.added().next().is_some();
        // Even without a throttle now, an earlier run may have throttled a move that is in flight.
        let changed = changed.iter().filter(|planned| is_throttled(planned) || planned.is_in_flight);
        for topic in changed.map(|planned| &planned.partition.topic).collect::<BTreeSet<_>>() {
            let moves: Vec<&Move> = self
                .in_flight
                .iter()
                .filter(is_throttled)
                .filter(|planned| planned.partition.topic == *topic)
                .collect();
            throttle::set_replicas(self.admin, topic, &moves).await?;
        }
        Ok(())
    }

    /// Finds out how much the destinations have copied, and whether they can go on.
    async fn measure(&mut self) -> Result<()> {
        let up: BTreeSet<NodeId> =
            self.admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect();
        let destinations: BTreeSet<NodeId> = self.in_flight.iter().flat_map(Move::added).collect();
        let (mut bytes, mut too_large) = (self.finished_bytes, BTreeMap::new());
        self.progress.stuck.clear();
        for &id in destinations.intersection(&up) {
            let describe = async {
                let stuck = self.admin.describe_broker_configs(id, &[health_keys::MOVES]).await?;
                Ok::<_, Error>((space::directories(self.admin, id).await?, stuck))
            };

            // A broker that fails or is slow to respond is left out of this measurement.
            let Ok(Ok((directories, stuck))) = timeout(2 * PROGRESS_INTERVAL, describe).await else {
                continue;
            };
            let stuck = stuck.iter().filter_map(|entry| entry.value.as_deref()).flat_map(str::lines);
            self.progress.stuck.extend(stuck.map(|line| format!("Broker {id}: {line}")));
            for planned in self.in_flight.iter().filter(|planned| planned.added().any(|added| added == id)) {
                let found =
                    directories.iter().find_map(|dir| Some((dir, *dir.sizes.get(&planned.partition)?)));
                let Some((dir, copied)) = found else { continue };
                bytes += copied.min(planned.size);
                if dir.room < planned.size.saturating_sub(copied).max(FETCH_BYTES) {
                    too_large.insert(planned.partition.clone(), (id, dir.path.clone()));
                }
            }
        }
        self.progress.bytes = self.progress.bytes.max(bytes);

        // A move that no longer fits into its log directory is reverted before it fills the disk.
        let reverted = self.revert(too_large.keys().cloned().collect()).await?;
        for (partition, (id, path)) in too_large.iter().filter(|(name, _)| reverted.contains(name)) {
            self.left_out.push(format!(
                "The move of {partition} was reverted: log directory {path} of broker {id} has no space for it."
            ));
        }

        // The run fails if a move stays stuck, or a broker that it needs stays down.
        match self.progress.stuck.first() {
            None => self.stuck_since = None,
            Some(first) if self.stuck_since.get_or_insert_with(Instant::now).elapsed() > BROKER_TIMEOUT => {
                return Err(Error::new(ErrorKind::Unavailable, first.clone()));
            }
            Some(_) => {}
        }
        let sources = self
            .in_flight
            .iter()
            .filter(|planned| planned.from.iter().all(|id| !up.contains(id)))
            .flat_map(|planned| &planned.from);
        self.progress.waiting_for =
            destinations.iter().chain(sources).filter(|id| !up.contains(id)).copied().collect();
        match self.progress.waiting_for.first() {
            None => self.blocked_since = None,
            Some(id) if self.blocked_since.get_or_insert_with(Instant::now).elapsed() > BROKER_TIMEOUT => {
                return Err(Error::new(
                    ErrorKind::Unavailable,
                    format!("Broker {id} is down, so moves cannot finish."),
                ));
            }
            Some(_) => {}
        }
        Ok(())
    }
}

/// Returns once the cluster no longer lists one of these brokers.
pub(super) async fn until_any_down(admin: &Admin, ids: &BTreeSet<NodeId>) {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let Ok(cluster) = admin.describe_cluster().await else { continue };
        if !ids.iter().all(|id| cluster.brokers.iter().any(|broker| broker.id == *id)) {
            return;
        }
    }
}

/// Elects the preferred replica wherever it is in sync, and waits until the brokers show that.
async fn elect_preferred_leaders(admin: &Admin) -> Result<()> {
    // The first election names no partitions, because the controller knows the new replica order before the brokers
    // do.
    admin.elect_leaders(ElectionType::Preferred, None).await?;
    let since = Instant::now();
    loop {
        let mut described = cluster_layout::describe(admin, None).await?;
        described.retain(|_, row| {
            row.replicas.first().is_some_and(|first| row.leader != Some(*first) && row.isr.contains(first))
        });
        let partitions: Vec<TopicPartition> = described.into_keys().collect();
        let Some(first) = partitions.first() else { return Ok(()) };
        if since.elapsed() > 2 * METADATA_LAG {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("The preferred leader of {first} cannot be elected."),
            ));
        }
        for partitions in partitions.chunks(MOVES_PER_REQUEST) {
            admin.elect_leaders(ElectionType::Preferred, Some(partitions)).await?;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reverts all reassignments in progress, and removes the throttles that the balancer has set. Returns the number of
/// reassignments.
///
/// # Errors
/// The controller refuses, for example because only a new replica is in sync.
pub async fn cancel(admin: &Admin) -> Result<usize> {
    cancel_where(admin, |_| true).await
}

pub(super) async fn cancel_where(admin: &Admin, applies: impl Fn(&TopicPartition) -> bool) -> Result<usize> {
    let targets: BTreeMap<_, _> = admin
        .list_reassignments()
        .await?
        .into_keys()
        .filter(applies)
        .map(|partition| (partition, None))
        .collect();
    if !targets.is_empty() {
        for (partition, result) in admin.alter_reassignments(&targets, true).await? {
            match result {
                Err(error) if error.code() != Some(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS) => {
                    return Err(Error::from(error).at(partition));
                }
                _ => {}
            }
        }
    }

    throttle::clear(admin).await?;
    Ok(targets.len())
}
