//! Runs moves a few at a time, and waits for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, ElectionType};
use tokio::time::{sleep, timeout};

use super::{cluster_layout, throttle};
use crate::{Error, ErrorKind, Result};

/// The replicas that one broker copies at a time.
const MOVES_PER_BROKER: usize = 16;
/// The reassignments in one request.
const MOVES_PER_REQUEST: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long a broker's metadata may lag behind the controller's.
const METADATA_LAG: Duration = Duration::from_secs(15);
/// How long to wait for a broker that is down.
const BROKER_TIMEOUT: Duration = Duration::from_secs(120);

/// The reassignment of one partition.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) partition: TopicPartition,
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
    pub(super) size: u64,
    pub(super) traffic: u64,
    pub(super) is_in_flight: bool,
    /// Whether it is in flight with this target. Submitting it again would make the controller forget which replicas are new.
    pub(super) is_submitted: bool,
}

impl Move {
    pub(super) fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.size * self.added().count() as u64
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
}

struct Run<'a> {
    admin: &'a Admin,
    is_throttled: bool,
    queued: VecDeque<Move>,
    in_flight: Vec<Move>,
    /// Since when a move is neither in progress nor visibly complete.
    unconfirmed_since: Option<Instant>,
    blocked_since: Option<Instant>,
    finished_bytes: u64,
    progress: Progress,
}

pub(super) async fn run(
    admin: &Admin,
    moves: Vec<Move>,
    rate: u64,
    mut report: impl FnMut(&Progress),
) -> Result<()> {
    check_throttle(&moves, rate)?;
    let mut queued = VecDeque::from(moves);
    queued.make_contiguous().sort_by_key(|one| !one.is_in_flight);
    if queued.iter().any(|one| one.added().next().is_some()) {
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
        finished_bytes: 0,
        progress,
    };
    let mut measured = Instant::now();
    while !run.queued.is_empty() || !run.in_flight.is_empty() {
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
    throttle::clear(admin).await?;
    elect_preferred_leaders(admin).await
}

/// Refuses a throttle under which a replica could never catch up.
pub(super) fn check_throttle(moves: &[Move], rate: u64) -> Result<()> {
    match moves.iter().find(|one| rate > 0 && one.added().next().is_some() && leader_traffic(one) >= rate) {
        None => Ok(()),
        Some(one) => Err(Error::invalid(format!(
            "The replicas of {} need {} bytes per second to keep up, and the throttle is {rate}. Raise it.",
            one.partition,
            leader_traffic(one)
        ))),
    }
}

/// What the leader sends to all followers during the move, apart from the backlog.
fn leader_traffic(one: &Move) -> u64 {
    one.traffic * (one.from.len() + one.added().count()).saturating_sub(1) as u64
}

impl Run<'_> {
    /// Starts the moves whose brokers have capacity: few enough copies, and live traffic that leaves half of the throttle.
    async fn start(&mut self, rate: u64) -> Result<()> {
        let (mut copies, mut traffic) = (BTreeMap::<NodeId, usize>::new(), BTreeMap::<NodeId, u64>::new());
        let mut admit = |one: &Move, is_forced: bool| {
            let is_copy = one.added().next().is_some();
            let involved = || one.from.iter().copied().chain(one.added()).filter(|_| is_copy);
            let has_room =
                one.added().all(|id| copies.get(&id).is_none_or(|count| *count < MOVES_PER_BROKER))
                    && (rate == 0
                        || involved().all(|id| {
                            traffic.get(&id).is_none_or(|used| used + leader_traffic(one) <= rate / 2)
                        }));
            if has_room || is_forced {
                one.added().for_each(|id| *copies.entry(id).or_default() += 1);
                involved().for_each(|id| *traffic.entry(id).or_default() += leader_traffic(one));
            }
            has_room || is_forced
        };
        self.in_flight.iter().for_each(|one| _ = admit(one, true));
        let first_new = self.in_flight.len();
        for one in std::mem::take(&mut self.queued) {
            if self.in_flight.len() - first_new < MOVES_PER_REQUEST && admit(&one, one.is_in_flight) {
                self.in_flight.push(one);
            } else {
                self.queued.push_back(one);
            }
        }
        let new = &self.in_flight[first_new..];
        if new.is_empty() {
            return Ok(());
        }
        self.update_throttles(new).await?;
        let targets = new
            .iter()
            .filter(|one| !one.is_submitted)
            .map(|one| (one.partition.clone(), Some(one.to.clone())))
            .collect();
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

    /// Removes the moves that are complete, or whose topic is deleted.
    async fn collect(&mut self) -> Result<()> {
        let listed = self.admin.list_reassignments().await?;
        let ended = |one: &Move| !listed.contains_key(&one.partition);
        let topics: BTreeSet<Arc<str>> =
            self.in_flight.iter().filter(|one| ended(one)).map(|one| one.partition.topic.clone()).collect();
        let described = cluster_layout::describe(self.admin, Some(topics.into_iter().collect())).await?;
        let is_done = |one: &mut Move| {
            ended(one) && described.get(&one.partition).is_none_or(|row| row.replicas == one.to)
        };
        let done: Vec<Move> = self.in_flight.extract_if(.., is_done).collect();
        self.progress.moved += done.len();
        self.finished_bytes += done.iter().map(Move::bytes).sum::<u64>();
        self.progress.bytes = self.progress.bytes.max(self.finished_bytes);
        match self.in_flight.iter().find(|one| ended(one)) {
            None => self.unconfirmed_since = None,
            Some(one) if self.unconfirmed_since.get_or_insert_with(Instant::now).elapsed() > METADATA_LAG => {
                throttle::clear(self.admin).await?;
                return Err(Error::new(
                    ErrorKind::Conflict,
                    format!("The move of {} was cancelled or replaced.", one.partition),
                ));
            }
            Some(_) => {}
        }
        self.update_throttles(&done).await
    }

    /// Rewrites the throttled replicas of the topics of these moves.
    async fn update_throttles(&self, changed: &[Move]) -> Result<()> {
        let is_throttled = |one: &&Move| self.is_throttled && one.added().next().is_some();
        for topic in
            changed.iter().filter(is_throttled).map(|one| &one.partition.topic).collect::<BTreeSet<_>>()
        {
            let moves: Vec<&Move> = self
                .in_flight
                .iter()
                .filter(is_throttled)
                .filter(|one| one.partition.topic == *topic)
                .collect();
            throttle::set_replicas(self.admin, topic, &moves).await?;
        }
        Ok(())
    }

    /// Finds out how much the destinations have copied, and whether they are up.
    async fn measure(&mut self) -> Result<()> {
        let up: BTreeSet<NodeId> =
            self.admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect();
        let destinations: BTreeSet<NodeId> = self.in_flight.iter().flat_map(Move::added).collect();
        let mut bytes = self.finished_bytes;
        for id in destinations.intersection(&up) {
            let Ok(Ok(sizes)) = timeout(PROGRESS_INTERVAL, cluster_layout::sizes_on(self.admin, *id)).await
            else {
                continue;
            };
            let moves = self.in_flight.iter().filter(|one| one.added().any(|added| added == *id));
            bytes += moves.filter_map(|one| Some(one.size.min(*sizes.get(&one.partition)?))).sum::<u64>();
        }
        self.progress.bytes = self.progress.bytes.max(bytes);
        let sources = self
            .in_flight
            .iter()
            .filter(|one| one.from.iter().all(|id| !up.contains(id)))
            .flat_map(|one| &one.from);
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

/// Returns once the cluster no longer lists a broker.
pub(super) async fn until_down(admin: &Admin, id: NodeId) {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        if admin
            .describe_cluster()
            .await
            .is_ok_and(|cluster| cluster.brokers.iter().all(|broker| broker.id != id))
        {
            return;
        }
    }
}

/// Elects the preferred replica wherever it is in sync, and waits until the brokers show that.
async fn elect_preferred_leaders(admin: &Admin) -> Result<()> {
    // The controller knows the new replica order before the brokers do.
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

/// Reverts all reassignments in progress and removes the throttle. Returns how many there were.
///
/// # Errors
/// The controller refuses, for example because only a new replica is in sync.
pub async fn cancel(admin: &Admin) -> Result<usize> {
    let targets: BTreeMap<_, _> =
        admin.list_reassignments().await?.into_keys().map(|partition| (partition, None)).collect();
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
