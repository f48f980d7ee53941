//! Fetch on a broker listener: authorizes the request and opens its fetch session. `crate::fetch` reads the
//! partitions and responds.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId};
use net::session::Close;
use protocol::messages::fetch_request::{FetchRequest, FetchTopic};
use protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse};
use security::acl::Operation;

use crate::access::Rights;
pub use crate::fetch::Isolation;
use crate::fetch::{Fetch, Fetcher, OpenTable, error_data};
use crate::handler_context::Call;
use crate::quotas::Meter;
use crate::relay::READS_STORE;

/// The first version that names topics by id (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;

/// The first version in which a consumer sends its rack and may fetch from a follower (KIP-392).
const RACK_FROM: i16 = 11;

/// The first version that has the replica id in `replica_state` (KIP-903).
const REPLICA_STATE_FROM: i16 = 15;

/// Starts a fetch, which responds at once or is parked until it has enough records.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchRequest = call.decode()?;
    let fetcher = fetcher_of(&call, &request);
    let mut rights = call.rights();
    let mut quota = call.connection_state.throttle.as_ref().and_then(|throttle| throttle.fetch.clone());

    // A follower needs ClusterAction, and is then subject to neither topic ACLs nor client quotas.
    if fetcher.is_follower() {
        if rights.cluster(Operation::ClusterAction).is_err() {
            return call.send_response(&denied_follower(&request));
        }
        rights = Rights::UNRESTRICTED;
        quota = None;
        call.connection_state.exempt_from_quotas();
    }

    // The table has the fetch's partitions, with what was last read from each. `OpenTable::of` takes it from the
    // request's fetch session, or reuses `cached_table`, that of the connection's last fetch without a session.
    let by_id = call.context.header.api_version >= TOPIC_IDS_FROM;
    let cached_table = &mut call.connection_state.fetch_table;
    let open = match OpenTable::of(call.broker, &request, by_id, &fetcher, cached_table, call.now) {
        Ok(open) => open,
        Err(code) => {
            return call.send_response(&FetchResponse { error_code: code, ..FetchResponse::default() });
        }
    };

    // A response is also limited to the burst of the client's quota.
    let max_bytes = request
        .max_bytes
        .clamp(0, call.broker.config().fetch_max_bytes)
        .min(quota.as_ref().map_or(i32::MAX, Meter::burst));
    let fetch = Fetch {
        context: call.context,
        ticket: call.ticket,
        open,
        fetcher,
        rights,
        quota,
        // A response is limited to `max_bytes`, so waiting for more would be pointless.
        min_bytes: request.min_bytes.clamp(0, max_bytes) as usize,
        max_bytes: max_bytes as usize,
        deadline: call.now.mono.plus_ms(request.max_wait_ms.max(0).into()),
    };
    fetch.start(call.broker, call.replies, call.connection_state, call.now);
    Ok(())
}

fn fetcher_of(call: &Call<'_>, request: &FetchRequest) -> Fetcher {
    let version = call.context.header.api_version;
    let replica =
        if version >= REPLICA_STATE_FROM { request.replica_state.replica_id } else { request.replica_id };
    Fetcher {
        caller: call.caller().clone(),
        replica: NodeId(replica),
        replica_epoch: BrokerEpoch(request.replica_state.replica_epoch),
        isolation: match (replica, request.isolation_level) {
            (-1, 1) => Isolation::ReadCommitted,
            (-1, _) => Isolation::ReadUncommitted,
            _ => Isolation::LogEnd,
        },
        rack: (replica == -1 && version >= RACK_FROM).then(|| request.rack_id.clone()),
        reads_store: replica >= 0 && call.broker.relay().is_some() && request.rack_id == READS_STORE,
    }
}

fn denied_follower(request: &FetchRequest) -> FetchResponse {
    let denied_topic = |topic: &FetchTopic| {
        let partitions = topic.partitions.iter();
        let denied = partitions
            .map(|partition| error_data(partition.partition, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: denied.collect(),
        }
    };
    let topics = request.topics.iter().filter(|topic| !topic.partitions.is_empty());
    FetchResponse { responses: topics.map(denied_topic).collect(), ..FetchResponse::default() }
}
