//! The follower side of partition replication, like Kafka's `ReplicaFetcherThread`: fetches from each leader,
//! and has the shards append or truncate.
//!
//! ```text
//!  metadata update ─► Fetch to each leader ─► response ─► shards append or truncate ─► next Fetch …
//! ```
//! Invariants, asserted in `ReplicaFetcher::run` and `ReplicaFetcher::on_completion`:
//! - A fetcher awaits at most one Fetch per leader, and sends the next only after the shards have applied or
//!   rejected the whole previous response. A parked partition leaves the fetch session instead, until its shard is done.
//! - A partition is not fetched from its new leader while its shard is still applying the old leader's
//!   response, because the fetch offset would not be the final log end offset (a debug assertion).
//! - No Fetch lists a partition before its shard has applied the follower role: until then, the shard may
//!   still write batches that it accepted as the leader.
//! - After a shard reports a truncation (`Followed::Truncated`), `Fetcher::run` in `fetcher_manager` tries to
//!   rewrite the checkpoint files before the next Fetch. Otherwise the old recovery point would mark the
//!   records appended next as fsynced. A failed write is reported to its log directory, and the fetcher
//!   continues. A response that moves an empty log back to its first batch (`Log::begin_with`) is appended
//!   before that write.
//!
//! Once the fetcher knows of a leader change, it ignores the old leader's responses for that partition.

mod fetch_session;
mod leader_state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::replication_mode::ReplicationMode;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::partition::{PartitionHandle, TopicIdPartition};
use broker::relay::{self, READS_STORE, Relay};
use broker::replication_throttle::is_follower_throttled;
use broker::shard::{Follow, Followed, Op};
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType};
use net::peer::{Call, PeerError};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::request::{Request, Response};
use replication::throttle::Throttle;
use wire::piece::Piece;

use crate::fetcher_manager::{Event, FetcherEvent, FetcherQueue};
use crate::peers::{Peers, Purpose};
use leader_state::{LeaderState, PartitionState};

/// The ListOffsets timestamp that requests the log end offset.
const LATEST: i64 = -1;
/// The ListOffsets timestamp that requests the log start offset.
const EARLIEST: i64 = -2;

/// The backoff after a partition's first error, in ms. It doubles with each further error, up to
/// `replica.fetch.backoff.ms`. It starts short because the leader's metadata is usually only slightly behind,
/// and producers are waiting.
const FIRST_BACKOFF_MS: i64 = 5;

/// The longest wait of a fetch, in ms, that acknowledges records from the store. Its response has their high watermark,
/// for which this broker's consumers would otherwise wait until the next upload.
const RELAYED_WAIT_MS: i32 = 50;

/// The completion of a request to a leader, or of an operation on a shard.
pub(crate) enum Completion {
    /// A Fetch response.
    Fetched(Result<Response, PeerError>),
    /// A Fetch response had extents that could not be downloaded.
    DownloadFailed,
    /// A ListOffsets response, with the timestamp that was requested (`LATEST` or `EARLIEST`).
    Offset(TopicIdPartition, i64, Result<Response, PeerError>),
    /// A shard has applied an append or a truncation.
    Applied(TopicIdPartition, Followed),
    /// An append or a truncation waits for the disk. `Resumed` follows.
    Parked(TopicIdPartition),
    /// Like `Applied`, after `Parked`.
    Resumed(TopicIdPartition, Followed),
    /// A shard has applied the follower role of a partition that was added.
    RoleApplied,
}

/// The partitions of fetcher number `index` of the `count` for topics in `mode`.
#[derive(Clone, Copy)]
pub(crate) struct Assignment {
    pub(crate) mode: ReplicationMode,
    pub(crate) index: usize,
    pub(crate) count: usize,
}

impl Assignment {
    /// Hashed, because the partitions of one leader often have indexes with a common stride.
    fn contains(self, (topic, partition): TopicIdPartition) -> bool {
        let key = [&topic.0.as_bytes()[..], &partition.0.to_be_bytes()].concat();
        self.count == 1 || wire::murmur2::murmur2(&key).unsigned_abs() as usize % self.count == self.index
    }
}

/// The follower partitions of one fetcher, grouped by leader.
pub(crate) struct ReplicaFetcher {
    broker: Arc<Broker>,
    events: Arc<FetcherQueue>,
    listener: String,
    assignment: Option<Assignment>,
    /// Shared by all fetchers of the broker.
    throttle: Arc<Mutex<Throttle>>,
    leaders: BTreeMap<NodeId, LeaderState>,
    followed: BTreeMap<TopicIdPartition, NodeId>,
    /// The partitions with a shard operation in flight.
    pending_on_shard: BTreeSet<TopicIdPartition>,
    /// Whether a log was truncated since the checkpoints were last written.
    was_truncated: bool,
}

impl ReplicaFetcher {
    /// Returns a fetcher without partitions. `listener` is the inter-broker listener.
    pub(crate) fn new(
        broker: Arc<Broker>,
        events: Arc<FetcherQueue>,
        throttle: Arc<Mutex<Throttle>>,
        listener: String,
    ) -> Self {
        let (leaders, followed, pending_on_shard) = Default::default();
        Self {
            broker,
            events,
            listener,
            assignment: None,
            throttle,
            leaders,
            followed,
            pending_on_shard,
            was_truncated: false,
        }
    }

    /// Starts fetching the follower partitions in `assignment`.
    pub(crate) fn assign(&mut self, image: &Image, assignment: Assignment) {
        assert!(self.assignment.replace(assignment).is_none(), "the previous assignment was released");
        let mut hosted: Vec<TopicIdPartition> =
            self.broker.partitions().iter().map(|handle| handle.shared.replica()).collect();
        hosted.sort_unstable();
        hosted.into_iter().for_each(|replica| self.update_partition(image, replica));
    }

    /// Stops fetching. Another fetcher may take the partitions once this one [is settled](Self::is_settled).
    pub(crate) fn release(&mut self) {
        self.assignment = None;
        let all: Vec<TopicIdPartition> = self.followed.keys().copied().collect();
        all.into_iter().for_each(|replica| self.forget(replica));
    }

    /// Returns whether no shard operation of this fetcher is in flight.
    pub(crate) fn is_settled(&self) -> bool {
        self.pending_on_shard.is_empty()
    }

    /// Returns whether the checkpoints must be written before the next fetch.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.was_truncated
            && (self.is_settled()
                || self.leaders.values().any(|leader| leader.is_idle() && !leader.partitions.is_empty()))
    }

    pub(crate) fn checkpointed(&mut self) {
        self.was_truncated = false;
    }

    /// Applies a metadata update that the local logs already reflect.
    pub(crate) fn published(&mut self, image: &Image, delta: &Delta) {
        for id in delta.topics_deleted.keys() {
            let first = (*id, PartitionIndex(0));
            let gone = self.followed.range(first..).take_while(|((topic, _), _)| topic == id);
            let gone: Vec<TopicIdPartition> = gone.map(|(replica, _)| *replica).collect();
            gone.into_iter().for_each(|replica| self.forget(replica));
        }
        let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
        let created = created.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index)));
        for replica in created.chain(delta.partitions_changed.iter().copied()) {
            self.update_partition(image, replica);
        }
        if delta.brokers_changed.contains(&self.broker.node()) {
            // The repair of lost replicas can start once this broker is registered.
            let all: Vec<TopicIdPartition> = self.followed.keys().copied().collect();
            all.into_iter().for_each(|replica| self.update_partition(image, replica));
        }
        let configured = delta.configs_changed.iter().filter(|resource| resource.kind == ResourceType::Topic);
        let configured: Vec<TopicId> =
            configured.filter_map(|resource| Some(image.topic_by_name(&resource.name)?.id)).collect();
        for partition in self.leaders.values_mut().flat_map(|leader| &mut leader.partitions) {
            if configured.contains(&partition.0.0) {
                partition.1.is_throttled = is_follower_throttled(image, *partition.0, self.broker.node());
            }
        }
    }

    fn update_partition(&mut self, image: &Image, replica: TopicIdPartition) {
        let Some(assignment) = self.assignment.filter(|assignment| assignment.contains(replica)) else {
            return;
        };
        if let Some(topic) = image.topic_by_id(replica.0)
            && relay::mode_of(&self.broker, image, &topic.name) != assignment.mode
        {
            return;
        }
        let (node, handle) = (self.broker.node(), self.broker.hosted(replica.0, replica.1));
        let found = image.partition(replica.0, replica.1).zip(handle);
        let is_moving = found.as_ref().is_some_and(|(partition, _)| {
            partition.adding_replicas.contains(&node) && !partition.isr.contains(&node)
        });
        // A lost replica is always added again: its repair needs a response from the leader, which an idle
        // partition gets only when it is added to the session.
        if let Some((partition, handle)) = &found
            && self.follows(replica, partition.leader, partition.leader_epoch, handle)
            && !partition.is_lost(node)
        {
            let followed = self
                .leaders
                .get_mut(&partition.leader)
                .and_then(|leader| leader.partitions.get_mut(&replica));
            let followed = followed.expect("it is followed");
            followed.is_throttled = is_follower_throttled(image, replica, node);
            followed.is_moving = is_moving;
            return;
        }
        self.forget(replica);
        let Some((partition, handle)) = found else { return };
        if partition.leader == node || partition.leader == NodeId::NONE || handle.shared.is_offline() {
            return;
        }
        let leader = self.leaders.entry(partition.leader).or_default();
        leader.pending_roles += 1;
        let (events, id) = (self.events.clone(), partition.leader);
        handle.shard.submit_one(Op::Barrier(
            handle.slot,
            Box::new(move || submit(&events, id, Completion::RoleApplied)),
        ));
        let is_throttled = is_follower_throttled(image, replica, node);
        leader.partitions.insert(
            replica,
            PartitionState {
                handle,
                epoch: partition.leader_epoch,
                is_throttled,
                is_moving,
                is_listed: false,
                listed_offset: Offset::ZERO,
                failures: 0,
            },
        );
        if !self.pending_on_shard.contains(&replica) {
            leader.session.mark(replica);
        }
        self.followed.insert(replica, partition.leader);
    }

    /// Returns whether the partition is already fetched with this leader, epoch and log. Most partition
    /// changes affect only the ISR.
    fn follows(
        &self,
        replica: TopicIdPartition,
        leader: NodeId,
        epoch: LeaderEpoch,
        handle: &PartitionHandle,
    ) -> bool {
        let followed = self.leaders.get(&leader).and_then(|leader| leader.partitions.get(&replica));
        followed.is_some_and(|one| one.epoch == epoch && Arc::ptr_eq(&one.handle.shared, &handle.shared))
            && !handle.shared.is_offline()
    }

    fn forget(&mut self, replica: TopicIdPartition) {
        if let Some(leader) = self.followed.remove(&replica).and_then(|id| self.leaders.get_mut(&id)) {
            leader.partitions.remove(&replica);
            leader.session.forget(replica);
        }
    }

    /// Returns when the next Fetch to an idle leader is due.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        let idle = self.leaders.values().filter(|leader| leader.is_idle());
        let next = idle.filter_map(|leader| match leader.session.is_empty() {
            true => leader.delayed.first().map(|(at, _)| leader.next_at.max(*at)),
            false => Some(leader.next_at),
        });
        next.min()
    }

    /// Sends a Fetch to each idle leader that is due.
    pub(crate) fn run(&mut self, peers: &mut Peers, now: Now) {
        let (image, leaders) = (self.broker.image(), self.leaders.len());
        let relay = match self.assignment {
            Some(Assignment { mode: ReplicationMode::Store, .. }) => self.broker.relay(),
            _ => None,
        };
        for (id, leader) in &mut self.leaders {
            if !leader.is_idle() || leader.next_at > now.mono {
                continue;
            }
            let Some(endpoint) = image.broker(*id).and_then(|broker| broker.endpoint(&self.listener)) else {
                leader.next_at = now.mono.plus_ms(100);
                continue;
            };
            leader.end_delays(&self.pending_on_shard, now);
            let rate = self.broker.config().follower_replication_throttled_rate;
            let throttled_until = self.throttle.lock().next_check(rate, now);
            if let Some(until) = throttled_until {
                leader.hold_throttled(until);
            }
            let Some(mut request) = leader.fetch(&self.broker, leaders) else { continue };
            assert!(
                !self.was_truncated,
                "the checkpoints are written between a truncation and the next fetch"
            );
            debug_assert!(
                request.topics.iter().all(|topic| topic.partitions.iter().all(|data| {
                    !self
                        .pending_on_shard
                        .contains(&(TopicId(topic.topic_id), PartitionIndex(data.partition)))
                })),
                "no partition is fetched while a shard is changing its log"
            );
            leader.is_fetch_in_flight = true;
            leader.next_at = now.mono;
            let (events, id) = (self.events.clone(), *id);
            let relay = relay.filter(|relay| relay.is_used_between(&image, self.broker.node(), id)).cloned();
            if relay.is_some() {
                READS_STORE.clone_into(&mut request.rack_id);
                if !request.topics.is_empty() {
                    request.max_wait_ms = request.max_wait_ms.min(RELAYED_WAIT_MS);
                }
            }
            let on_response = Box::new(move |response| on_fetched(events, id, relay, response));
            let deadline = now.mono.plus_ms(i64::from(self.broker.config().replica_socket_timeout_ms));
            let call = Call { request: Request::Fetch(request), deadline, on_response };
            peers.call(Some(id), (&endpoint.host, endpoint.port), Purpose::Replicas, call);
        }
    }

    /// Handles a response from leader `id`, or the completion of a shard operation.
    pub(crate) fn on_completion(&mut self, id: NodeId, completion: Completion, peers: &mut Peers, now: Now) {
        let backoff = now.mono.plus_ms(i64::from(self.broker.config().replica_fetch_backoff_ms));
        let Some(leader) = self.leaders.get_mut(&id) else { return };
        assert!(
            !matches!(completion, Completion::Fetched(_))
                || (leader.is_fetch_in_flight && leader.pending_operations == 0),
            "a Fetch is the only operation in flight for its leader"
        );
        match completion {
            Completion::Fetched(Ok(Response::Fetch(response))) if response.error_code == ErrorCode::NONE => {
                leader.is_fetch_in_flight = false;
                leader.has_responded = true;
                leader.moving_bytes = 0;
                leader.session.on_response(response.session_id);
                for topic in response.responses {
                    for data in topic.partitions {
                        let replica = (TopicId(topic.topic_id), PartitionIndex(data.partition_index));
                        self.handle_partition_data(id, replica, data, peers, now);
                    }
                }
            }
            Completion::Fetched(other) => {
                if other.is_err() && std::mem::take(&mut leader.has_responded) {
                    self.broker.failover().doubt(id, now);
                }
                let refusal = match &other {
                    Ok(Response::Fetch(response)) => Some(response.error_code),
                    _ => None,
                };
                tracing::debug!(leader = %id, ?refusal, failure = ?other.err(), "a fetch from the leader failed");
                leader.is_fetch_in_flight = false;
                leader.session.reset();
                // Keep this short: the connection has its own backoff, and the leader may change meanwhile.
                let is_session_unknown = refusal == Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
                leader.next_at = if is_session_unknown { now.mono } else { now.mono.plus_ms(20) };
            }
            Completion::DownloadFailed => {
                leader.is_fetch_in_flight = false;
                leader.session.reset();
            }
            Completion::Offset(replica, timestamp, completion) => {
                leader.pending_operations -= 1;
                match offset_in(completion) {
                    Some(offset) => self.handle_out_of_range(id, replica, timestamp, offset, peers, now),
                    None => leader.delay(replica, backoff),
                }
            }
            Completion::RoleApplied => leader.pending_roles -= 1,
            Completion::Applied(replica, followed) => {
                leader.pending_operations -= 1;
                self.on_applied(id, replica, followed, backoff);
            }
            Completion::Parked(replica) => {
                leader.pending_operations -= 1;
                leader.parked_operations += 1;
                leader.session.forget(replica);
            }
            Completion::Resumed(replica, followed) => {
                leader.parked_operations -= 1;
                let is_throttled = leader.delayed.iter().any(|(_, delayed)| *delayed == replica);
                if leader.partitions.contains_key(&replica) && !is_throttled {
                    leader.session.mark(replica);
                }
                self.on_applied(id, replica, followed, backoff);
            }
        }
    }

    fn on_applied(&mut self, id: NodeId, replica: TopicIdPartition, followed: Followed, backoff: MonoTime) {
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        self.pending_on_shard.remove(&replica);
        self.was_truncated |= followed == Followed::Truncated;
        if followed == Followed::Refused {
            leader.delay(replica, backoff);
        } else if let Some(partition) = leader.partitions.get_mut(&replica) {
            partition.failures = 0;
        }
        if let Some(next) = self.followed.get(&replica).and_then(|id| self.leaders.get_mut(id))
            && (followed == Followed::Truncated || !next.partitions[&replica].is_listed)
        {
            next.session.mark(replica);
        }
        debug_assert!(
            !self.leaders[&id].has_stale_offset(replica),
            "the next Fetch lists a partition whose offset has changed, or forgets it"
        );
    }

    fn handle_partition_data(
        &mut self,
        id: NodeId,
        replica: TopicIdPartition,
        data: PartitionData,
        peers: &mut Peers,
        now: Now,
    ) {
        let backoff = now.mono.plus_ms(i64::from(self.broker.config().replica_fetch_backoff_ms));
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        match data.error_code {
            ErrorCode::NONE if data.diverging_epoch.end_offset >= 0 => {
                let epoch = LeaderEpoch(data.diverging_epoch.epoch);
                let end = Offset(data.diverging_epoch.end_offset);
                self.apply(id, replica, Follow::Truncate { epoch, end });
            }
            ErrorCode::NONE => {
                let Ok(batches) =
                    data.records.as_ref().map_or_else(|| Ok(Default::default()), Piece::to_bytes)
                else {
                    return leader.delay(replica, backoff);
                };
                let (high_watermark, log_start) =
                    (Offset(data.high_watermark), Offset(data.log_start_offset));
                let rate = self.broker.config().follower_replication_throttled_rate;
                if let Some(partition) = leader.partitions.get(&replica) {
                    let own = partition.handle.shared.reader().ends().log_end;
                    partition.handle.shared.set_lag(high_watermark.0 - own.0);
                    if let Some(rate) = rate.filter(|_| partition.is_throttled) {
                        self.throttle.lock().take(batches.len(), rate, now);
                    }
                    if partition.is_moving && !batches.is_empty() {
                        let bytes = leader.moving_bytes + batches.len() as u64;
                        if !partition.handle.shared.admits_move(bytes) {
                            return leader.delay(replica, backoff);
                        }
                        leader.moving_bytes = bytes;
                    }
                }
                self.apply(id, replica, Follow::Append { batches, high_watermark, log_start });
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => self.list_offset(id, replica, LATEST, peers, now),
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE
                if let Some((tiers, partition)) =
                    self.broker.tiered_storage().zip(leader.partitions.get(&replica))
                    && let Some(start) =
                        tiers.take_follower_start(&partition.handle.shared, id, partition.epoch) =>
            {
                self.apply(id, replica, Follow::BeginAfterRemote(Box::new(start)));
            }
            code => {
                tracing::debug!(%code, leader = %id, "cannot replicate the partition; retrying");
                let Some(partition) = leader.partitions.get_mut(&replica) else { return };
                let soon = now.mono.plus_ms(FIRST_BACKOFF_MS << partition.failures.min(20));
                partition.failures = partition.failures.saturating_add(1);
                leader.delay(replica, backoff.min(soon));
            }
        }
    }

    /// Submits an append or truncation to the partition's shard, unless the response is stale.
    fn apply(&mut self, id: NodeId, replica: TopicIdPartition, follow: Follow) {
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        let current = leader.partitions.get(&replica).filter(|partition| partition.is_listed);
        let Some(partition) = current else { return };
        leader.pending_operations += 1;
        self.pending_on_shard.insert(replica);
        let own_start = partition.handle.shared.reader().ends().log_start;
        let changes_nothing = matches!(
            &follow,
            Follow::Append { batches, log_start, .. } if batches.is_empty() && *log_start <= own_start
        );
        if !changes_nothing {
            leader.session.mark(replica);
        }
        let events = self.events.clone();
        let mut is_parked = false;
        let on_followed = Box::new(move |followed| match followed {
            Followed::Parked if is_parked => {}
            Followed::Parked => {
                is_parked = true;
                submit(&events, id, Completion::Parked(replica));
            }
            _ if is_parked => submit(&events, id, Completion::Resumed(replica, followed)),
            _ => submit(&events, id, Completion::Applied(replica, followed)),
        });
        let (handle, epoch) = (partition.handle.clone(), partition.epoch);
        handle.shard.submit_one(Op::Follow(handle.slot, epoch, follow, on_followed));
    }

    /// Requests the leader's log end or log start offset, after OFFSET_OUT_OF_RANGE.
    fn list_offset(
        &mut self,
        id: NodeId,
        replica: TopicIdPartition,
        timestamp: i64,
        peers: &mut Peers,
        now: Now,
    ) {
        let image = self.broker.image();
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        let endpoint = image.broker(id).and_then(|broker| broker.endpoint(&self.listener));
        let requested = leader.partitions.get(&replica).zip(endpoint);
        let Some((partition, endpoint)) = requested else { return };
        leader.pending_operations += 1;
        let partition_data = ListOffsetsPartition {
            partition_index: replica.1.0,
            current_leader_epoch: partition.epoch.0,
            timestamp,
        };
        let name = partition.handle.shared.topic.to_string();
        let request = ListOffsetsRequest {
            replica_id: self.broker.node().0,
            topics: vec![ListOffsetsTopic { name, partitions: vec![partition_data] }],
            ..ListOffsetsRequest::default()
        };
        let events = self.events.clone();
        let on_response = Box::new(move |response| {
            submit(&events, id, Completion::Offset(replica, timestamp, response));
        });
        let deadline = now.mono.plus_ms(i64::from(self.broker.config().replica_socket_timeout_ms));
        let call = Call { request: Request::ListOffsets(request), deadline, on_response };
        peers.call(Some(id), (&endpoint.host, endpoint.port), Purpose::Replicas, call);
    }

    /// Handles that ListOffsets response: truncates the log, or restarts it at the leader's log start offset.
    fn handle_out_of_range(
        &mut self,
        id: NodeId,
        replica: TopicIdPartition,
        timestamp: i64,
        offset: Offset,
        peers: &mut Peers,
        now: Now,
    ) {
        let leader = self.leaders.get(&id).expect("the response is from a known leader");
        let Some(partition) = leader.partitions.get(&replica).filter(|partition| partition.is_listed) else {
            return;
        };
        let own = partition.handle.shared.reader().ends().log_end;
        // Once registered, a broker knows every leader epoch that its logs can hold, so a higher one is
        // corruption.
        let is_registered = self
            .broker
            .image()
            .broker(self.broker.node())
            .is_some_and(|own| own.epoch == self.broker.producer_ids().epoch());
        if let Some(start) =
            partition.handle.shared.reader().start_of_epoch(LeaderEpoch(partition.epoch.0.saturating_add(1)))
        {
            return match is_registered {
                true => self.apply(id, replica, Follow::TruncateTo(start)),
                false => self.leaders.entry(id).or_default().delay(replica, now.mono.plus_ms(100)),
            };
        }
        match timestamp {
            // The leader's log is shorter only after an unclean leader election.
            LATEST if offset < own => self.apply(id, replica, Follow::TruncateTo(offset)),
            LATEST => self.list_offset(id, replica, EARLIEST, peers, now),
            _ if offset > own => self.apply(id, replica, Follow::BeginAt(offset)),
            // The fetch offset is back within the leader's range. Fetch again.
            _ => self.leaders.entry(id).or_default().session.mark(replica),
        }
    }
}

/// Passes a Fetch response to its fetcher, after the download of its extents.
fn on_fetched(
    events: Arc<FetcherQueue>,
    leader: NodeId,
    relay: Option<Arc<Relay>>,
    response: Result<Response, PeerError>,
) {
    match (relay, response) {
        (Some(relay), Ok(Response::Fetch(response))) => relay.download(response, move |downloaded| {
            let completion = match downloaded {
                Some(response) => Completion::Fetched(Ok(Response::Fetch(response))),
                None => Completion::DownloadFailed,
            };
            submit(&events, leader, completion);
        }),
        (_, response) => submit(&events, leader, Completion::Fetched(response)),
    }
}

fn submit(events: &FetcherQueue, leader: NodeId, completion: Completion) {
    events.submit_one(FetcherEvent(Event::Completed(leader, Box::new(completion))));
}

fn offset_in(reply: Result<Response, PeerError>) -> Option<Offset> {
    let Ok(Response::ListOffsets(response)) = reply else { return None };
    let partition = response.topics.first()?.partitions.first()?;
    (partition.error_code == ErrorCode::NONE && partition.offset >= 0).then_some(Offset(partition.offset))
}
