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

mod applied_response;
mod fetch_session;
mod leader_state;
mod out_of_range;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::BrokerConfig;
use base::config::replication_mode::ReplicationMode;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::partition::{PartitionHandle, Slot, TopicIdPartition};
use broker::relay::{self, READS_STORE, Relay};
use broker::replication_throttle::is_follower_throttled;
use broker::shard::{Follow, Followed, OnFollowed, Op, ShardOps, ShardQueue};
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType};
use net::peer::{Call, PeerError};
use protocol::messages::fetch_response::{FetchResponse, PartitionData};
use protocol::request::{Request, Response};
use replication::throttle::Throttle;
use wire::piece::Piece;

use crate::fetcher_manager::{Event, FetcherEvent, FetcherQueue};
use crate::peers::{Peers, Purpose};
use applied_response::AppliedResponse;
use leader_state::{LeaderState, PartitionState};
use out_of_range::{FoundOffset, LATEST};

/// The backoff after a partition's first error, in ms. The backoff doubles with each further error, up to
/// `replica.fetch.backoff.ms`. It starts short because the leader's metadata is usually only slightly behind, and
/// producers are waiting.
const FIRST_BACKOFF_MS: i64 = 5;

/// The longest wait, in ms, of a fetch that acknowledges records from the object store. The response carries the high
/// watermark for those records, for which this broker's consumers would otherwise wait until the next upload.
const RELAYED_WAIT_MS: i32 = 50;

/// The completion of a request to a leader, or of an operation on a shard.
pub(crate) enum Completion {
    /// A Fetch response.
    Fetched(Result<FetchResponse, PeerError>),
    /// A Fetch response had extents that could not be downloaded.
    DownloadFailed,
    /// The offset in a ListOffsets response, with the timestamp that was requested (`LATEST` or `EARLIEST`).
    Offset(TopicIdPartition, i64, Option<Offset>),
    /// The shards have applied or parked the appends and truncations of the leader's [`AppliedResponse`].
    Applied(Vec<Followed>),
    /// The result for a partition that was parked.
    Resumed(TopicIdPartition, Followed),
    /// A replica's log start offset has followed the leader's.
    LogStartAdvanced(TopicIdPartition),
    /// A shard has applied the follower role of a partition that was added.
    RoleApplied,
}

/// Which partitions a fetcher has: it is number `index` of the `count` fetchers for topics in `mode`.
#[derive(Clone, Copy)]
pub(crate) struct Assignment {
    pub(crate) mode: ReplicationMode,
    pub(crate) index: usize,
    pub(crate) count: usize,
}

impl Assignment {
    /// Returns whether a partition belongs to this fetcher. The partition is hashed, because the partitions of one
    /// leader often have indexes with a common stride.
    fn contains(self, (topic, partition): TopicIdPartition) -> bool {
        let key = [&topic.0.as_bytes()[..], &partition.0.to_be_bytes()].concat();
        self.count == 1 || wire::murmur2::murmur2(&key).unsigned_abs() as usize % self.count == self.index
    }
}

/// What a shard must do with one partition of a response.
struct Action {
    replica: TopicIdPartition,
    shard: Arc<ShardQueue>,
    slot: Slot,
    epoch: LeaderEpoch,
    follow: Follow,
}

/// The follower partitions of one fetcher, grouped by leader.
pub(crate) struct ReplicaFetcher {
    broker: Arc<Broker>,
    events: Arc<FetcherQueue>,
    listener: String,
    assignment: Option<Assignment>,
    /// The follower replication throttle, which all fetchers of the broker share.
    throttle: Arc<Mutex<Throttle>>,
    leaders: BTreeMap<NodeId, LeaderState>,
    /// The leader of each partition that this fetcher follows.
    followed: BTreeMap<TopicIdPartition, NodeId>,
    /// The partitions that are parked on their shard. [`Self::track_applying`] adds those of the responses in flight.
    pending_on_shard: BTreeSet<TopicIdPartition>,
    /// The appends and truncations that are not submitted yet.
    actions: Vec<Action>,
    ops: ShardOps,
    /// The broker's configs as of the last Fetch.
    config: Arc<BrokerConfig>,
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
        Self {
            config: broker.config(),
            broker,
            events,
            listener,
            assignment: None,
            throttle,
            leaders: BTreeMap::new(),
            followed: BTreeMap::new(),
            pending_on_shard: BTreeSet::new(),
            actions: Vec::new(),
            ops: ShardOps::default(),
            was_truncated: false,
        }
    }

    /// Starts fetching the follower partitions in `assignment`.
    pub(crate) fn assign(&mut self, image: &Image, assignment: Assignment) {
        assert!(self.assignment.replace(assignment).is_none(), "the previous assignment was released");
        self.on_metadata_change();
        let mut hosted: Vec<TopicIdPartition> =
            self.broker.partitions().iter().map(|handle| handle.shared.replica()).collect();
        hosted.sort_unstable();
        for replica in hosted {
            self.update_partition(image, replica);
        }
    }

    /// Stops fetching. Another fetcher may take the partitions once this one [is settled](Self::is_settled).
    pub(crate) fn release(&mut self) {
        self.assignment = None;
        let all: Vec<TopicIdPartition> = self.followed.keys().copied().collect();
        for replica in all {
            self.forget(replica);
        }
    }

    /// Returns whether no shard operation of this fetcher is in flight.
    pub(crate) fn is_settled(&self) -> bool {
        self.pending_on_shard.is_empty() && self.leaders.values().all(|leader| leader.applying.is_none())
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
        self.on_metadata_change();

        for id in delta.topics_deleted.keys() {
            let first = (*id, PartitionIndex(0));
            let gone = self.followed.range(first..).take_while(|((topic, _), _)| topic == id);
            let gone: Vec<TopicIdPartition> = gone.map(|(replica, _)| *replica).collect();
            for replica in gone {
                self.forget(replica);
            }
        }

        let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
        let created = created.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index)));
        for replica in created.chain(delta.partitions_changed.iter().copied()) {
            self.update_partition(image, replica);
        }

        if delta.brokers_changed.contains(&self.broker.node()) {
            // The repair of lost replicas can start once this broker is registered.
            let all: Vec<TopicIdPartition> = self.followed.keys().copied().collect();
            for replica in all {
                self.update_partition(image, replica);
            }
        }

        let configured = delta.configs_changed.iter().filter(|resource| resource.kind == ResourceType::Topic);
        let configured: Vec<TopicId> =
            configured.filter_map(|resource| Some(image.topic_by_name(&resource.name)?.id)).collect();
        for (replica, partition) in self.leaders.values_mut().flat_map(|leader| &mut leader.partitions) {
            if configured.contains(&replica.0) {
                partition.is_throttled = is_follower_throttled(image, *replica, self.broker.node());
            }
        }
    }

    /// Drops the cached addresses, and prepares for partitions that change their leader.
    fn on_metadata_change(&mut self) {
        for leader in self.leaders.values_mut() {
            leader.peer = None;
        }
        self.track_applying();
    }

    /// Adds the partitions of the responses in flight to `pending_on_shard`, so that a new leader's fetch waits for
    /// them. Until the metadata changes this is not needed, because each leader waits for its whole response to be
    /// applied.
    fn track_applying(&mut self) {
        for response in self.leaders.values().filter_map(|leader| leader.applying.as_ref()) {
            self.pending_on_shard.extend(response.replicas());
        }
    }

    /// Starts, continues or stops following a partition, according to its leader in `image`.
    fn update_partition(&mut self, image: &Image, replica: TopicIdPartition) {
        let Some(assignment) = self.assignment.filter(|assignment| assignment.contains(replica)) else {
            return;
        };

        // The topic belongs to another fetcher if its replication mode, direct or through the object store, is not
        // this fetcher's.
        if let Some(topic) = image.topic_by_id(replica.0)
            && relay::mode_of(&self.broker, image, &topic.name) != assignment.mode
        {
            return;
        }

        let node = self.broker.node();
        let handle = self.broker.hosted(replica.0, replica.1);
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

        // No Fetch goes to the leader until the shard has passed this barrier, and so has applied the follower role.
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

        // `mark` has the next Fetch list the partition. A partition that a shard is still changing is marked when that
        // ends.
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
        followed.is_some_and(|followed| {
            followed.epoch == epoch && Arc::ptr_eq(&followed.handle.shared, &handle.shared)
        }) && !handle.shared.is_offline()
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
        let next = idle.filter_map(|leader| {
            if leader.session.is_empty() {
                leader.delayed.first().map(|(at, _)| leader.next_at.max(*at))
            } else {
                Some(leader.next_at)
            }
        });
        next.min()
    }

    /// Sends a Fetch to each idle leader that is due.
    pub(crate) fn run(&mut self, peers: &mut Peers, now: Now) {
        let leaders = self.leaders.len();
        let relay = match self.assignment {
            Some(Assignment { mode: ReplicationMode::Store, .. }) => self.broker.relay(),
            _ => None,
        };
        for (id, leader) in &mut self.leaders {
            if !leader.is_idle() || leader.next_at > now.mono {
                continue;
            }

            self.config = self.broker.config();
            if leader.peer.is_none() {
                let image = self.broker.image();
                let endpoint = image.broker(*id).and_then(|broker| broker.endpoint(&self.listener));
                leader.peer = endpoint.map(|endpoint| {
                    peers.peer(Some(*id), (&endpoint.host, endpoint.port), Purpose::Replicas).clone()
                });
            }

            // The metadata has no endpoint of the leader yet.
            let Some(peer) = leader.peer.clone() else {
                leader.next_at = now.mono.plus_ms(100);
                continue;
            };

            // Partitions whose delay has ended return to the session. While the replication throttle is used up, the
            // throttled partitions are delayed instead.
            leader.end_delays(&self.pending_on_shard, now);
            let rate = self.config.follower_replication_throttled_rate;
            let throttled_until = self.throttle.lock().next_check(rate, now);
            if let Some(until) = throttled_until {
                leader.hold_throttled(until);
            }

            let Some(mut request) = leader.fetch(&self.broker, &self.config, leaders) else { continue };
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

            // The store is used only for a leader in another rack, and only while the store works.
            let relay = relay
                .filter(|relay| relay.is_used_between(&self.broker.image(), self.broker.node(), id))
                .cloned();

            // This special rack id tells the leader that this follower downloads records from the object store.
            if relay.is_some() {
                READS_STORE.clone_into(&mut request.rack_id);
                if !request.topics.is_empty() {
                    request.max_wait_ms = request.max_wait_ms.min(RELAYED_WAIT_MS);
                }
            }

            let on_response = Box::new(move |response| on_fetched(events, id, relay, response));
            let deadline = now.mono.plus_ms(i64::from(self.config.replica_socket_timeout_ms));
            peer.call(Call { request: Request::Fetch(request), deadline, on_response });
        }
    }

    /// Handles a response from leader `id`, or the completion of shard operations.
    pub(crate) fn on_completion(&mut self, id: NodeId, completion: Completion, peers: &mut Peers, now: Now) {
        let backoff = self.backoff(now);
        let Some(leader) = self.leaders.get_mut(&id) else { return };
        assert!(
            !matches!(completion, Completion::Fetched(_))
                || (leader.is_fetch_in_flight && !leader.is_applying()),
            "a Fetch is the only operation in flight for its leader"
        );

        match completion {
            Completion::Fetched(Ok(response)) if response.error_code == ErrorCode::NONE => {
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
                // A connection that worked has just broken, so Metadata responses that name this leader are delayed
                // for a moment.
                if other.is_err() && std::mem::take(&mut leader.has_responded) {
                    self.broker.failover().suspect_leader(id, now);
                }
                let refusal = other.as_ref().ok().map(|response| response.error_code);
                tracing::debug!(leader = %id, ?refusal, failure = ?other.err(), "a fetch from the leader failed");
                leader.is_fetch_in_flight = false;
                leader.session.reset();
                // The pause is short, because the connection has its own backoff, and the leader may change meanwhile.
                let is_session_unknown = refusal == Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
                leader.next_at = if is_session_unknown { now.mono } else { now.mono.plus_ms(20) };
            }
            Completion::DownloadFailed => {
                // The leader counts the dropped response as delivered, so the session begins again with a full fetch.
                leader.is_fetch_in_flight = false;
                leader.session.reset();
            }
            Completion::Offset(replica, timestamp, offset) => {
                leader.pending_offsets -= 1;
                leader.found_offsets.push(FoundOffset { replica, timestamp, offset });
            }
            Completion::RoleApplied => leader.pending_roles -= 1,
            Completion::Applied(results) => self.on_response_applied(id, &results, backoff),

            // A partition whose shard operation was parked, to wait for the disk, returns to the fetch session.
            Completion::Resumed(replica, followed) => {
                leader.parked_operations -= 1;
                if leader.partitions.contains_key(&replica) && !leader.is_delayed(replica) {
                    leader.session.mark(replica);
                }
                self.on_applied(id, replica, followed, backoff);
            }
            Completion::LogStartAdvanced(replica) => {
                // The partition may have another leader by now.
                if let Some(current) = self.followed.get(&replica).and_then(|id| self.leaders.get_mut(id)) {
                    current.session.mark_if_known(replica);
                }
            }
        }

        self.handle_found_offsets(id, peers, now);
        self.submit_actions(id);
    }

    fn backoff(&self, now: Now) -> MonoTime {
        now.mono.plus_ms(i64::from(self.config.replica_fetch_backoff_ms))
    }

    /// Submits the collected appends and truncations, with one call for each shard.
    fn submit_actions(&mut self, id: NodeId) {
        if self.actions.is_empty() {
            return;
        }
        let replicas = self.actions.iter().map(|action| action.replica).collect();
        let response = AppliedResponse::new(self.events.clone(), id, replicas);
        for (position, action) in self.actions.drain(..).enumerate() {
            let on_followed = OnFollowed { listener: response.clone(), position };
            self.ops.push(&action.shard, Op::Follow(action.slot, action.epoch, action.follow, on_followed));
        }
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        assert!(leader.applying.replace(response).is_none(), "one response of a leader is applied at a time");
        self.ops.submit();
    }

    /// Handles the shards' results for all partitions of a response.
    fn on_response_applied(&mut self, id: NodeId, results: &[Followed], backoff: MonoTime) {
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        let response = leader.applying.take().expect("only a submitted response is applied");

        // A plain append needs nothing more, unless its partition may have changed its leader meanwhile.
        let is_tracked = !self.pending_on_shard.is_empty();
        for (&replica, &followed) in response.replicas().iter().zip(results) {
            if followed == Followed::Parked {
                let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
                leader.parked_operations += 1;
                leader.session.forget(replica);
                self.pending_on_shard.insert(replica);
            } else if followed != Followed::Appended || is_tracked {
                self.on_applied(id, replica, followed, backoff);
            }
        }

        debug_assert!(
            !response.replicas().iter().any(|replica| self.leaders[&id].has_stale_offset(*replica)),
            "the next Fetch lists a partition whose offset has changed, or forgets it"
        );
    }

    /// Handles the result of one partition's append or truncation, and lists the partition again if necessary.
    fn on_applied(&mut self, id: NodeId, replica: TopicIdPartition, followed: Followed, backoff: MonoTime) {
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        self.pending_on_shard.remove(&replica);
        self.was_truncated |= followed == Followed::Truncated;

        if followed == Followed::Refused {
            leader.delay(replica, backoff);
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

    /// Turns one partition of a Fetch response from leader `id` into an action for its shard, or handles its error.
    fn handle_partition_data(
        &mut self,
        id: NodeId,
        replica: TopicIdPartition,
        data: PartitionData,
        peers: &mut Peers,
        now: Now,
    ) {
        let backoff = self.backoff(now);
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        match data.error_code {
            ErrorCode::NONE if data.diverging_epoch.end_offset >= 0 => {
                let epoch = LeaderEpoch(data.diverging_epoch.epoch);
                let end = Offset(data.diverging_epoch.end_offset);
                self.apply(id, replica, Follow::Truncate { epoch, end });
            }
            ErrorCode::NONE => {
                // The data is stale unless a Fetch has listed the partition with its current leader epoch and log.
                let listed = leader.partitions.get_mut(&replica).filter(|partition| partition.is_listed);
                let Some(partition) = listed else { return };
                let batches = match data.records.unwrap_or_default() {
                    Piece::Memory(batches) => batches,
                    Piece::File(_) => unreachable!("a decoded response is in memory"),
                };

                if let Some(rate) = self.config.follower_replication_throttled_rate
                    && partition.is_throttled
                {
                    self.throttle.lock().take(batches.len(), rate, now);
                }

                let high_watermark = Offset(data.high_watermark);
                partition.handle.shared.set_lag(high_watermark.0 - partition.listed_offset.0);
                if !batches.is_empty() {
                    // A replica that a reassignment is adding must leave disk space for the live traffic.
                    if partition.is_moving {
                        let bytes = leader.moving_bytes + batches.len() as u64;
                        if !partition.handle.shared.admits_move(bytes) {
                            return leader.delay(replica, backoff);
                        }
                        leader.moving_bytes = bytes;
                    }

                    // The append moves the fetch offset, so the next Fetch must list the partition.
                    leader.session.mark_if_known(replica);
                }

                let follow =
                    Follow::Append { batches, high_watermark, log_start: Offset(data.log_start_offset) };
                self.actions.push(Action::new(replica, partition, follow));
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => self.list_offset(id, replica, LATEST, peers, now),

            // The follower restarts after the remote segments. Until the state for that is built, the last arm
            // retries.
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

                // The delay doubles with each failure, up to the configured backoff.
                let soon = now.mono.plus_ms(FIRST_BACKOFF_MS << partition.failures.min(20));
                partition.failures = partition.failures.saturating_add(1);
                leader.delay(replica, backoff.min(soon));
            }
        }
    }

    /// Collects a truncation for the partition's shard, unless the response is stale.
    fn apply(&mut self, id: NodeId, replica: TopicIdPartition, follow: Follow) {
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        let Some(partition) = leader.partitions.get_mut(&replica).filter(|partition| partition.is_listed)
        else {
            return;
        };
        leader.session.mark(replica);
        self.actions.push(Action::new(replica, partition, follow));
    }
}

impl Action {
    fn new(replica: TopicIdPartition, partition: &mut PartitionState, follow: Follow) -> Self {
        partition.failures = 0;
        let PartitionHandle { shard, slot, .. } = &partition.handle;
        Self { replica, shard: shard.clone(), slot: *slot, epoch: partition.epoch, follow }
    }
}

/// Passes a Fetch response to its fetcher, after the download of its extents.
fn on_fetched(
    events: Arc<FetcherQueue>,
    leader: NodeId,
    relay: Option<Arc<Relay>>,
    response: Result<Response, PeerError>,
) {
    let response = response.map(|response| match response {
        Response::Fetch(response) => response,
        _ => unreachable!("a response is decoded as that of its request"),
    });
    match (relay, response) {
        (Some(relay), Ok(response)) => relay.download(response, move |downloaded| {
            let completion = match downloaded {
                Some(response) => Completion::Fetched(Ok(response)),
                None => Completion::DownloadFailed,
            };
            submit(&events, leader, completion);
        }),
        (_, response) => submit(&events, leader, Completion::Fetched(response)),
    }
}

fn submit(events: &FetcherQueue, leader: NodeId, completion: Completion) {
    events.submit_one(FetcherEvent(Event::Completed(leader, completion)));
}
