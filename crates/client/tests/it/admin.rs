//! The admin client follows a group's coordinator until it gets a final response.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::error_code::ErrorCode;
use bytes::Bytes;
use client::admin::GroupType;
use client::{Admin, ClientOptions};
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use protocol::messages::consumer_group_describe_response::{
    ConsumerGroupDescribeResponse, DescribedGroup as Described,
};
use protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use protocol::messages::describe_groups_response::{DescribeGroupsResponse, DescribedGroup};
use protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use protocol::messages::metadata_response::{MetadataResponse, MetadataResponseBroker};
use protocol::request::{RequestHeader, encode_response_header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use wire::output::Output;
use wire::reader::Reader;

/// The scripted responses for group `g`, in order: API, error code and, for FindCoordinator, the node.
type Script = VecDeque<(ApiKey, ErrorCode, i32)>;

struct Cluster {
    ports: [u16; 2],
    /// The highest version of FindCoordinator.
    find_coordinator_version: i16,
    script: Mutex<Script>,
    /// The API and broker of each request received.
    requests: Mutex<Vec<(ApiKey, i32)>>,
}

impl Cluster {
    async fn start(find_coordinator_version: i16, script: &[(ApiKey, ErrorCode, i32)]) -> (Arc<Self>, Admin) {
        let listeners = [
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        ];
        let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
        let (script, requests) = (Mutex::new(script.iter().copied().collect()), Mutex::default());
        let cluster = Arc::new(Self { ports, find_coordinator_version, script, requests });
        for (node, listener) in (1..).zip(listeners) {
            let cluster = cluster.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(serve(stream, node, cluster.clone()));
                }
            });
        }
        let mut options = ClientOptions::new(&format!("127.0.0.1:{}", ports[0]));
        (options.retry_backoff, options.retry_backoff_max) =
            (Duration::from_millis(1), Duration::from_millis(2));
        (cluster, Admin::connect(options).await.unwrap())
    }

    fn handle(&self, node: i32, header: &RequestHeader) -> Bytes {
        let key = header.api_key;
        match key {
            ApiKey::API_VERSIONS => return respond(header, &self.versions()),
            ApiKey::METADATA => {
                let broker = |(node_id, port): (i32, u16)| MetadataResponseBroker {
                    node_id,
                    host: "127.0.0.1".to_owned(),
                    port: port.into(),
                    rack: None,
                };
                let brokers = (1..).zip(self.ports).map(broker).collect();
                return respond(header, &MetadataResponse { brokers, ..Default::default() });
            }
            _ => {}
        }
        self.requests.lock().unwrap().push((key, node));
        let (expected, error_code, node_id) = self.script.lock().unwrap().pop_front().unwrap();
        assert_eq!(key, expected);
        let group_id = "g".to_owned();
        match key {
            ApiKey::FIND_COORDINATOR if self.find_coordinator_version < 4 => {
                respond(header, &FindCoordinatorResponse { error_code, node_id, ..Default::default() })
            }
            ApiKey::FIND_COORDINATOR => {
                let row = Coordinator { key: group_id, node_id, error_code, ..Default::default() };
                respond(header, &FindCoordinatorResponse { coordinators: vec![row], ..Default::default() })
            }
            ApiKey::DELETE_GROUPS => {
                let results = vec![DeletableGroupResult { group_id, error_code, error_message: None }];
                respond(header, &DeleteGroupsResponse { results, ..Default::default() })
            }
            ApiKey::CONSUMER_GROUP_DESCRIBE => {
                let error_message = Some("Group g not found.".to_owned());
                let group = Described { group_id, error_code, error_message, ..Default::default() };
                respond(header, &ConsumerGroupDescribeResponse { groups: vec![group], ..Default::default() })
            }
            ApiKey::DESCRIBE_GROUPS => {
                let group = DescribedGroup { group_id, error_code, ..Default::default() };
                respond(header, &DescribeGroupsResponse { groups: vec![group], ..Default::default() })
            }
            other => panic!("{other} is not served"),
        }
    }

    fn versions(&self) -> ApiVersionsResponse {
        let served = [
            ApiKey::API_VERSIONS,
            ApiKey::METADATA,
            ApiKey::FIND_COORDINATOR,
            ApiKey::DELETE_GROUPS,
            ApiKey::CONSUMER_GROUP_DESCRIBE,
            ApiKey::DESCRIBE_GROUPS,
        ];
        let row = |key: ApiKey| {
            let api = key.api().unwrap();
            let max_version =
                if key == ApiKey::FIND_COORDINATOR { self.find_coordinator_version } else { api.max };
            ApiVersion { api_key: key.0, min_version: api.min, max_version }
        };
        ApiVersionsResponse { api_keys: served.map(row).to_vec(), ..Default::default() }
    }
}

async fn serve(mut stream: TcpStream, node: i32, cluster: Arc<Cluster>) {
    while let Ok(size) = stream.read_i32().await {
        let mut frame = vec![0; size as usize];
        stream.read_exact(&mut frame).await.unwrap();
        let header = RequestHeader::decode(&mut Reader::new(frame.into())).unwrap();
        if stream.write_all(&cluster.handle(node, &header)).await.is_err() {
            return;
        }
    }
}

fn respond<M: Message>(header: &RequestHeader, message: &M) -> Bytes {
    let mut out = Output::new();
    out.put_i32(0);
    encode_response_header(header.api_key, header.api_version, header.correlation_id, &mut out);
    message.encode(header.api_version, &mut out).unwrap();
    out.patch_i32(0, out.len() as i32 - 4);
    out.to_bytes().unwrap()
}

const FIND: ApiKey = ApiKey::FIND_COORDINATOR;
const DELETE: ApiKey = ApiKey::DELETE_GROUPS;

#[tokio::test]
async fn a_coordinator_is_followed_until_it_answers() {
    let script = [
        (FIND, ErrorCode::COORDINATOR_NOT_AVAILABLE, -1),
        (FIND, ErrorCode::NONE, 1),
        (DELETE, ErrorCode::NOT_COORDINATOR, 0),
        (FIND, ErrorCode::NONE, 2),
        (DELETE, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 0),
        (DELETE, ErrorCode::NON_EMPTY_GROUP, 0),
    ];
    for find_coordinator_version in [3, 6] {
        let (cluster, admin) = Cluster::start(find_coordinator_version, &script).await;
        let deleted = admin.delete_consumer_groups(&["g"]).await.remove("g").unwrap();
        assert_eq!(deleted.unwrap_err().code(), Some(ErrorCode::NON_EMPTY_GROUP));
        let requests = cluster.requests.lock().unwrap().clone();
        let deletes: Vec<_> =
            requests.iter().filter(|(key, _)| *key == DELETE).map(|(_, node)| *node).collect();
        assert_eq!(
            (requests.len(), deletes),
            (script.len(), vec![1, 2, 2]),
            "FindCoordinator v{find_coordinator_version}"
        );
    }
}

#[tokio::test]
async fn a_group_of_the_older_protocol_is_described_by_it() {
    let (newer, older) = (ApiKey::CONSUMER_GROUP_DESCRIBE, ApiKey::DESCRIBE_GROUPS);
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND;
    let script = [(FIND, ErrorCode::NONE, 2), (newer, not_found, 0), (older, ErrorCode::NONE, 0)];
    let (_, admin) = Cluster::start(6, &script).await;
    let group = admin.describe_consumer_groups(&["g"]).await.remove("g").unwrap().unwrap();
    assert_eq!((group.group_type, group.coordinator.id.0), (GroupType::Classic, 2));

    let script = [(FIND, ErrorCode::NONE, 2), (newer, not_found, 0), (older, not_found, 0)];
    let (_, admin) = Cluster::start(6, &script).await;
    let error = admin.describe_consumer_groups(&["g"]).await.remove("g").unwrap().unwrap_err();
    assert_eq!(error.to_string(), "Group g not found.");
}
