//! Typed requests to the brokers of one cluster.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use base::config::Properties;
use protocol::messages::*;
use protocol::request::{Request, Response};

use crate::error::{Error, Result};
use crate::host::{Connection, Host};

/// The timeout of all requests but fetches.
pub(crate) const TIMEOUT_MS: i32 = 10_000;

/// A request type that is paired with its response type.
pub(crate) trait Api {
    type Response;
    fn into_request(self) -> Request;
    fn response(response: Response) -> Option<Self::Response>;
}

macro_rules! apis {
    ($($api:ident($request:ty => $response:ty),)*) => {$(
        impl Api for $request {
            type Response = $response;

            fn into_request(self) -> Request {
                Request::$api(self)
            }

            fn response(response: Response) -> Option<$response> {
                if let Response::$api(response) = response { Some(response) } else { None }
            }
        }
    )*};
}

apis! {
    AlterShareGroupOffsets(alter_share_group_offsets_request::AlterShareGroupOffsetsRequest
        => alter_share_group_offsets_response::AlterShareGroupOffsetsResponse),
    ConsumerGroupDescribe(consumer_group_describe_request::ConsumerGroupDescribeRequest
        => consumer_group_describe_response::ConsumerGroupDescribeResponse),
    CreatePartitions(create_partitions_request::CreatePartitionsRequest
        => create_partitions_response::CreatePartitionsResponse),
    CreateTopics(create_topics_request::CreateTopicsRequest
        => create_topics_response::CreateTopicsResponse),
    DeleteTopics(delete_topics_request::DeleteTopicsRequest
        => delete_topics_response::DeleteTopicsResponse),
    DescribeAcls(describe_acls_request::DescribeAclsRequest
        => describe_acls_response::DescribeAclsResponse),
    DescribeConfigs(describe_configs_request::DescribeConfigsRequest
        => describe_configs_response::DescribeConfigsResponse),
    DescribeGroups(describe_groups_request::DescribeGroupsRequest
        => describe_groups_response::DescribeGroupsResponse),
    DescribeShareGroupOffsets(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest
        => describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse),
    DescribeUserScramCredentials(describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest
        => describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse),
    DescribeProducers(describe_producers_request::DescribeProducersRequest
        => describe_producers_response::DescribeProducersResponse),
    WriteTxnMarkers(write_txn_markers_request::WriteTxnMarkersRequest
        => write_txn_markers_response::WriteTxnMarkersResponse),
    Fetch(fetch_request::FetchRequest => fetch_response::FetchResponse),
    FindCoordinator(find_coordinator_request::FindCoordinatorRequest
        => find_coordinator_response::FindCoordinatorResponse),
    IncrementalAlterConfigs(incremental_alter_configs_request::IncrementalAlterConfigsRequest
        => incremental_alter_configs_response::IncrementalAlterConfigsResponse),
    ListConfigResources(list_config_resources_request::ListConfigResourcesRequest
        => list_config_resources_response::ListConfigResourcesResponse),
    ListGroups(list_groups_request::ListGroupsRequest => list_groups_response::ListGroupsResponse),
    ListOffsets(list_offsets_request::ListOffsetsRequest => list_offsets_response::ListOffsetsResponse),
    Metadata(metadata_request::MetadataRequest => metadata_response::MetadataResponse),
    OffsetCommit(offset_commit_request::OffsetCommitRequest
        => offset_commit_response::OffsetCommitResponse),
    OffsetDelete(offset_delete_request::OffsetDeleteRequest
        => offset_delete_response::OffsetDeleteResponse),
    OffsetFetch(offset_fetch_request::OffsetFetchRequest => offset_fetch_response::OffsetFetchResponse),
    OffsetForLeaderEpoch(offset_for_leader_epoch_request::OffsetForLeaderEpochRequest
        => offset_for_leader_epoch_response::OffsetForLeaderEpochResponse),
    ShareGroupDescribe(share_group_describe_request::ShareGroupDescribeRequest
        => share_group_describe_response::ShareGroupDescribeResponse),
}

/// Returns `host:port`.
pub(crate) fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// A connection to one broker.
#[derive(Clone)]
pub(crate) struct Channel {
    address: String,
    connection: Rc<dyn Connection>,
    timeout_ms: i64,
}

impl Channel {
    pub(crate) async fn call<R: Api>(&self, request: R) -> Result<R::Response> {
        self.call_up_to(i16::MAX, request).await
    }

    /// Sends a request in the highest version that both sides support, but not above `version`.
    pub(crate) async fn call_up_to<R: Api>(&self, version: i16, request: R) -> Result<R::Response> {
        let response = self.connection.call(request.into_request(), version, self.timeout_ms).await;
        let response =
            response.map_err(|error| Error::Connection { address: self.address.clone(), error })?;
        R::response(response).ok_or(Error::MISSING)
    }
}

/// The connections to the brokers of one cluster, which are opened on first use.
pub(crate) struct Connections {
    host: Rc<dyn Host>,
    login: Option<Properties>,
    shared: RefCell<BTreeMap<String, Channel>>,
}

impl Connections {
    pub(crate) fn new(host: Rc<dyn Host>, login: Option<Properties>) -> Self {
        Self { host, login, shared: RefCell::default() }
    }

    /// Returns the shared connection to a broker.
    pub(crate) fn to(&self, address: &str) -> Channel {
        self.shared
            .borrow_mut()
            .entry(address.to_owned())
            .or_insert_with(|| self.open(address, TIMEOUT_MS.into()))
            .clone()
    }

    /// Opens another connection, for requests that wait at the broker.
    pub(crate) fn open(&self, address: &str, timeout_ms: i64) -> Channel {
        Channel {
            address: address.to_owned(),
            connection: self.host.connect(address, self.login.as_ref()),
            timeout_ms,
        }
    }
}
