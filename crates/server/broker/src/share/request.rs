//! The common representation of ShareFetch and ShareAcknowledge for the share worker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ::share::partition::{Acknowledgement, validate};
use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex, TopicId};
use base::refusal::Refusal;
use base::uuid::Uuid;
use protocol::messages::share_fetch_response::AcquiredRecords;
use security::acl::Operation;
use wire::piece::Piece;

use super::Shares;
use crate::access::Rights;
use crate::broker::{Broker, BrokerEndpoint};
use crate::handler_context::Call;
use crate::partition::TopicIdPartition;
use crate::request_context::ConnectionContext;

/// The longest member id: the text form of a UUID.
const MEMBER_ID_MAX: usize = 36;

pub(crate) struct ShareRequest {
    pub(crate) member: Member,
    pub(crate) session_epoch: i32,
    /// The partitions that the request names, with their acknowledgements.
    pub(crate) partitions: Acknowledgements,
    /// `None` for a ShareAcknowledge.
    pub(crate) fetch: Option<Fetch>,
    pub(crate) on_response: Box<dyn FnOnce(Result<ShareResponse, ErrorCode>) + Send>,
}

pub(crate) type Acknowledgements = BTreeMap<TopicIdPartition, Result<Vec<Acknowledgement>, ErrorCode>>;

/// The sender of a request.
pub(crate) struct Member {
    pub(crate) group: Arc<str>,
    pub(crate) id: Arc<str>,
    pub(crate) connection: u64,
    pub(crate) rights: Rights,
}

#[derive(Clone)]
pub(crate) struct Fetch {
    pub(crate) max_wait_ms: i32,
    pub(crate) min_bytes: i32,
    pub(crate) max_bytes: i32,
    pub(crate) max_records: i32,
    pub(crate) batch_size: i32,
    /// Whether the acquire mode is `record_limit`, which never acquires more than `max_records`.
    pub(crate) is_exact: bool,
    pub(crate) forgotten: Vec<TopicIdPartition>,
}

#[derive(Default)]
pub(crate) struct ShareResponse {
    pub(crate) lock_ms: i32,
    pub(crate) partitions: BTreeMap<TopicIdPartition, PartitionResult>,
}

#[derive(Default)]
pub(crate) struct PartitionResult {
    pub(crate) fetch_error: Option<Refusal>,
    pub(crate) acknowledge_error: Option<Refusal>,
    pub(crate) records: Piece,
    pub(crate) acquired: Vec<AcquiredRecords>,
}

pub(crate) fn is_member_id(id: &str) -> bool {
    !id.is_empty() && id.encode_utf16().count() <= MEMBER_ID_MAX
}

impl Member {
    /// Checks the feature, the ids and the caller's access to the group.
    pub(crate) fn of(call: &mut Call<'_>, group: Option<&str>, id: Option<&str>) -> Result<Self, Refusal> {
        let shares = Shares::enabled(call.broker).map_err(Refusal::of)?;
        let group = group.ok_or_else(|| Refusal::invalid_request("Invalid group id in the request."))?;
        let rights = call.rights();
        rights.group(Operation::Read, group).map_err(Refusal::of)?;
        let id = id
            .filter(|id| is_member_id(id))
            .ok_or_else(|| Refusal::invalid_request("Invalid member id in the request."))?;
        let connection =
            *call.connection_state.share_connection.get_or_insert_with(|| shares.connection_id());
        Ok(Self { group: group.into(), id: id.into(), connection, rights })
    }
}

/// Validates each partition's acknowledgements. Those of a partition that a request names twice are joined.
pub(crate) fn acknowledgements(
    partitions: impl Iterator<Item = (Uuid, i32, Vec<Acknowledgement>)>,
    is_renewing: bool,
) -> Acknowledgements {
    let mut joined: BTreeMap<TopicIdPartition, Vec<Acknowledgement>> = BTreeMap::new();
    for (topic, index, batches) in partitions {
        joined.entry((TopicId(topic), PartitionIndex(index))).or_default().extend(batches);
    }

    joined
        .into_iter()
        .map(|(partition, batches)| (partition, validate(&batches, is_renewing).map(|()| batches)))
        .collect()
}

/// Collects the leaders of partitions that moved, so that the client needs no Metadata request (KIP-951).
pub(crate) struct Redirects<'a> {
    broker: &'a Broker,
    leaders: BTreeSet<NodeId>,
}

impl<'a> Redirects<'a> {
    pub(crate) fn new(broker: &'a Broker) -> Self {
        Self { broker, leaders: BTreeSet::new() }
    }

    /// Returns the leader's id and epoch if the result has NOT_LEADER_OR_FOLLOWER.
    pub(crate) fn leader(
        &mut self,
        (topic, index): TopicIdPartition,
        result: &PartitionResult,
    ) -> (i32, i32) {
        let mut errors = result.fetch_error.iter().chain(&result.acknowledge_error);
        if !errors.any(|error| error.code == ErrorCode::NOT_LEADER_OR_FOLLOWER) {
            return (0, 0);
        }
        let image = self.broker.image();
        let Some(partition) = image.partition(topic, index) else { return (-1, -1) };
        self.leaders.insert(partition.leader);
        (partition.leader.0, partition.leader_epoch.0)
    }

    pub(crate) fn endpoints(&self, connection: &ConnectionContext) -> Vec<BrokerEndpoint> {
        if self.leaders.is_empty() {
            Vec::new()
        } else {
            self.broker.leader_endpoints(connection, &self.leaders).collect()
        }
    }
}

/// Groups consecutive items of one topic.
pub(crate) fn by_topic<T>(
    items: impl IntoIterator<Item = (Uuid, T)>,
) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: Vec<(Uuid, Vec<T>)> = Vec::new();
    for (topic, item) in items {
        match topics.last_mut().filter(|(last, _)| *last == topic) {
            Some((_, items)) => items.push(item),
            None => topics.push((topic, vec![item])),
        }
    }
    topics.into_iter()
}
