//! Fetch on a broker listener: authorizes the request and opens its fetch session. `crate::fetch` reads the
//! partitions and responds.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use net::session::Close;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::FetchResponse;
use replication::fetch_session::{FetchPartition, PartitionKey, SessionRequest, TopicKey};
use security::acl::Operation;

use crate::access::Rights;
use crate::fetch::read::{self, Fetcher};
use crate::fetch::{Fetch, push};
pub use crate::fetch::{Isolation, ParkedFetch};
use crate::handler_context::Call;
use crate::quotas::Meter;
use crate::relay::READS_STORE;

/// The first version that names topics by id (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;

/// The first version in which a consumer sends its rack and may fetch from a follower (KIP-392).
const RACK_FROM: i16 = 11;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchRequest = call.decode()?;
    let version = call.context.header.api_version;
    let replica = if version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    let mut rights = call.rights();
    if replica >= 0 {
        if rights.cluster(Operation::ClusterAction).is_err() {
            return call.answer(&denied_follower(&request, version));
        }
        rights = Rights::UNRESTRICTED;
        call.connection_state.exempt_from_quotas();
    }
    let quota = call
        .connection_state
        .throttle
        .as_ref()
        .filter(|_| replica < 0)
        .and_then(|throttle| throttle.fetch.clone());
    let opened = call.broker.open_fetch_session(session_request(&request, version, replica), call.now);
    let open = match opened {
        Ok(open) => open,
        Err(code) => return call.answer(&FetchResponse { error_code: code, ..FetchResponse::default() }),
    };
    let max_bytes = request
        .max_bytes
        .clamp(0, call.broker.config().fetch_max_bytes)
        .min(quota.as_ref().map_or(i32::MAX, Meter::burst));
    let mut reads_store = false;
    // Only a session can wait for a release instead of an append.
    if replica >= 0
        && call.broker.relay().is_some()
        && let Some(changes) = &open.changes
    {
        reads_store = request.rack_id == READS_STORE;
        changes.set_reads_store(reads_store);
    }
    let fetch = Fetch {
        context: call.context.clone(),
        ticket: call.ticket,
        open,
        quota,
        fetcher: Fetcher {
            rights,
            reads_store,
            replica: NodeId(replica),
            isolation: match (replica, request.isolation_level) {
                (-1, 1) => Isolation::ReadCommitted,
                (-1, _) => Isolation::ReadUncommitted,
                _ => Isolation::LogEnd,
            },
            rack: (replica == -1 && version >= RACK_FROM).then(|| request.rack_id.into()),
        },
        replica_epoch: BrokerEpoch(request.replica_state.replica_epoch),
        // A response is limited to `max_bytes`, so waiting for more would be pointless.
        min_bytes: request.min_bytes.min(max_bytes).into(),
        max_bytes: max_bytes as usize,
    };
    assert!(
        call.connection_state.parked.is_none(),
        "a Fetch starts only after the previous one has completed"
    );
    call.connection_state.parked =
        fetch.start(call.broker, call.replies, request.max_wait_ms, &call.connection_state.waker, call.now);
    Ok(())
}

fn denied_follower(request: &FetchRequest, version: i16) -> FetchResponse {
    let mut response = FetchResponse::default();
    for partition in session_request(request, version, -1).partitions {
        push(
            &mut response.responses,
            &partition.key,
            read::error_data(&partition, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        );
    }
    response
}

fn session_request(request: &FetchRequest, version: i16, replica: i32) -> SessionRequest {
    let by_id = version >= TOPIC_IDS_FROM;
    let key = |name: &str, id| match by_id {
        true => TopicKey::Id(TopicId(id)),
        false => TopicKey::Name(name.into()),
    };
    let mut partitions = Vec::new();
    for topic in &request.topics {
        let topic_key = key(&topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| FetchPartition {
            key: PartitionKey { topic: topic_key.clone(), index: PartitionIndex(partition.partition) },
            fetch_offset: Offset(partition.fetch_offset),
            current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
            last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
            log_start_offset: Offset(partition.log_start_offset),
            max_bytes: partition.partition_max_bytes,
        }));
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let topic_key = key(&topic.topic, topic.topic_id);
        forgotten.extend(
            topic
                .partitions
                .iter()
                .map(|index| PartitionKey { topic: topic_key.clone(), index: PartitionIndex(*index) }),
        );
    }
    SessionRequest {
        id: request.session_id,
        epoch: request.session_epoch,
        by_id,
        partitions,
        forgotten,
        privileged: replica >= 0,
        waits_for_any_record: replica == -1 && request.min_bytes <= 1,
        replica_epoch: BrokerEpoch(request.replica_state.replica_epoch),
    }
}
