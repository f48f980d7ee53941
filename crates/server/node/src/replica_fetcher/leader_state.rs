//! What a replica fetcher fetches from one leader, and the next Fetch request to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::BrokerConfig;
use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::partition::{PartitionHandle, TopicIdPartition};
use net::peer::Peer;
use protocol::messages::fetch_request::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};

use super::applied_response::AppliedResponse;
use super::fetch_session::Session;
use super::out_of_range::FoundOffset;

/// A fetcher with more leaders than this lengthens the wait of idle fetches in proportion, so that an idle broker's
/// cost does not grow with the cluster. A leader still responds as soon as it has records or a new partition.
const LEADERS_PER_WAIT: usize = 12;

/// The longest wait of a fetch, in ms, while a parked partition is missing from it. The next fetch adds the partition
/// again.
const PARKED_WAIT_MS: i32 = 5;

/// The initial capacity of a topic's partition list in a request.
const PARTITIONS_RESERVED: usize = 16;

/// The fetch state for one leader.
#[derive(Default)]
pub(super) struct LeaderState {
    pub(super) partitions: BTreeMap<TopicIdPartition, PartitionState>,
    pub(super) session: Session,
    /// The partitions that are backing off after an error or are throttled, by the time when they resume.
    pub(super) delayed: BTreeSet<(MonoTime, TopicIdPartition)>,
    pub(super) is_fetch_in_flight: bool,
    /// Whether the last Fetch succeeded.
    pub(super) has_responded: bool,
    /// The bytes of the current response that were accepted for moving replicas.
    pub(super) moving_bytes: u64,
    /// The connection to the leader, which is cached until the metadata changes.
    pub(super) peer: Option<Arc<Peer>>,
    /// The response that the shards are applying.
    pub(super) applying: Option<Arc<AppliedResponse>>,
    /// The number of ListOffsets requests outstanding for the last response.
    pub(super) pending_offsets: usize,
    /// The results of those ListOffsets requests, which are held back while `applying` is set.
    pub(super) found_offsets: Vec<FoundOffset>,
    /// The number of shard operations that wait for the disk, and that the next Fetch does not wait for.
    pub(super) parked_operations: usize,
    /// The number of added partitions whose shard may not have applied the follower role yet.
    pub(super) pending_roles: usize,
    /// The earliest time of the next Fetch.
    pub(super) next_at: MonoTime,
}

/// The fetch state of one follower partition.
pub(super) struct PartitionState {
    pub(super) handle: PartitionHandle,
    pub(super) epoch: LeaderEpoch,
    /// Whether the partition is in `follower.replication.throttled.replicas`.
    pub(super) is_throttled: bool,
    /// Whether a reassignment is adding this replica, and it is not in sync yet.
    pub(super) is_moving: bool,
    /// Whether a Fetch has listed the partition with the current leader epoch and log. Until then, response data for
    /// the partition is stale and is ignored.
    pub(super) is_listed: bool,
    /// The fetch offset with which the partition was last listed.
    pub(super) listed_offset: Offset,
    /// The number of consecutive errors.
    pub(super) failures: u32,
}

impl LeaderState {
    pub(super) fn is_idle(&self) -> bool {
        !self.is_fetch_in_flight && !self.is_applying() && self.pending_roles == 0
    }

    /// Returns whether the last response still has operations in flight that the next Fetch must wait for.
    pub(super) fn is_applying(&self) -> bool {
        self.applying.is_some() || self.pending_offsets > 0
    }

    pub(super) fn is_delayed(&self, replica: TopicIdPartition) -> bool {
        self.delayed.iter().any(|(_, delayed)| *delayed == replica)
    }

    /// Returns whether the next Fetch would make the leader read from an offset where the log no longer ends.
    pub(super) fn has_stale_offset(&self, replica: TopicIdPartition) -> bool {
        let Some(partition) = self.partitions.get(&replica) else { return false };
        let shared = &partition.handle.shared;
        let has_moved = shared.reader().ends().log_end != partition.listed_offset;
        // The epoch is read after the log end offset: a replica that has become the leader appends before its fetcher
        // learns of that.
        let is_followed = shared.leader_epoch() == partition.epoch;
        has_moved && is_followed && self.session.keeps_offset_of(replica)
    }

    /// Removes the partition from the session until `until`. Otherwise every response would repeat its error.
    pub(super) fn delay(&mut self, replica: TopicIdPartition, until: MonoTime) {
        if self.partitions.get(&replica).is_some_and(|partition| partition.is_listed) {
            self.session.forget(replica);
            self.delayed.insert((until, replica));
        }
    }

    /// Delays each throttled partition that is not delayed already.
    pub(super) fn hold_throttled(&mut self, until: MonoTime) {
        let held: BTreeSet<TopicIdPartition> = self.delayed.iter().map(|(_, replica)| *replica).collect();
        let throttled = self
            .partitions
            .iter()
            .filter(|(replica, partition)| partition.is_throttled && !held.contains(replica));
        let throttled: Vec<TopicIdPartition> = throttled.map(|(replica, _)| *replica).collect();
        for replica in throttled {
            self.delay(replica, until);
        }
    }

    /// Returns the partitions whose delay has ended to the session. A partition in `pending_on_shard` is listed again
    /// only when its operation completes.
    pub(super) fn end_delays(&mut self, pending_on_shard: &BTreeSet<TopicIdPartition>, now: Now) {
        while let Some((at, replica)) = self.delayed.first().copied().filter(|(at, _)| *at <= now.mono) {
            self.delayed.remove(&(at, replica));
            let partition = self.partitions.get(&replica).filter(|_| !pending_on_shard.contains(&replica));
            if partition.is_some_and(|partition| partition.is_listed && !partition.handle.shared.is_offline())
            {
                self.session.mark(replica);
            }
        }
    }

    /// Returns the next Fetch request, or `None` if there is no partition to fetch. `leaders` is the number of leaders
    /// from which this fetcher fetches.
    pub(super) fn fetch(
        &mut self,
        broker: &Broker,
        config: &BrokerConfig,
        leaders: usize,
    ) -> Option<FetchRequest> {
        if self.session.is_empty() {
            return None;
        }

        let next = self.session.next();

        // The fetch waits less if the next one has partitions to add: those that remain to be listed, or those that
        // are parked on their shards. It may wait longer if nothing has changed.
        let max_wait_ms = if next.has_more_to_list {
            0
        } else if self.parked_operations > 0 {
            config.replica_fetch_wait_max_ms.min(PARKED_WAIT_MS)
        } else if next.listed.is_empty() && self.delayed.is_empty() {
            idle_wait_ms(config, leaders)
        } else {
            config.replica_fetch_wait_max_ms
        };

        let mut topics: Vec<FetchTopic> = Vec::new();
        let listed_count = next.listed.len();
        for replica in next.listed {
            let partition =
                self.partitions.get_mut(&replica).expect("the session lists only fetched partitions");
            partition.is_listed = true;
            let reader = partition.handle.shared.reader();
            let ends = reader.ends();
            partition.listed_offset = ends.log_end;

            let (topic, index) = replica;
            let data = FetchPartition {
                partition: index.0,
                current_leader_epoch: partition.epoch.0,
                fetch_offset: ends.log_end.0,
                last_fetched_epoch: reader.latest_epoch().unwrap_or(LeaderEpoch::NONE).0,
                log_start_offset: ends.log_start.0,
                partition_max_bytes: config.replica_fetch_max_bytes,
                ..FetchPartition::default()
            };
            match topics.last_mut().filter(|last| last.topic_id == topic.0) {
                Some(last) => last.partitions.push(data),
                None => {
                    let name = partition.handle.shared.topic.to_string();
                    let mut partitions = Vec::with_capacity(listed_count.min(PARTITIONS_RESERVED));
                    partitions.push(data);
                    topics.push(FetchTopic { topic: name, topic_id: topic.0, partitions });
                }
            }
        }

        Some(FetchRequest {
            replica_state: ReplicaState {
                replica_id: broker.node().0,
                replica_epoch: broker.producer_ids().epoch().0,
            },
            max_wait_ms,
            min_bytes: config.replica_fetch_min_bytes,
            max_bytes: config.replica_fetch_response_max_bytes,
            session_id: next.id,
            session_epoch: next.epoch,
            topics,
            forgotten_topics_data: forgotten(&next.forgotten),
            ..FetchRequest::default()
        })
    }
}

/// Returns the wait of a fetch that lists no partition. The wait stays well below the timeouts that it could trigger.
fn idle_wait_ms(config: &BrokerConfig, leaders: usize) -> i32 {
    let configured = i64::from(config.replica_fetch_wait_max_ms);
    let limit = config.replica_lag_time_max_ms.min(config.replica_socket_timeout_ms.into()) / 6;
    (configured * leaders.div_ceil(LEADERS_PER_WAIT) as i64).min(limit).max(configured) as i32
}

fn forgotten(replicas: &[TopicIdPartition]) -> Vec<ForgottenTopic> {
    let of_topic = replicas.chunk_by(|previous, next| previous.0 == next.0);
    let topics = of_topic.map(|replicas| ForgottenTopic {
        topic_id: replicas[0].0.0,
        partitions: replicas.iter().map(|(_, index)| index.0).collect(),
        ..ForgottenTopic::default()
    });
    topics.collect()
}
