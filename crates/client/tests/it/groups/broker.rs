//! An in-memory broker with a prefilled topic `t`, and a coordinator for one KIP-848 group with random
//! faults.
//!
//! The broker asserts that a member commits only partitions that it owns or is still revoking, and that no committed
//! offset decreases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::uuid::Uuid;
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::{
    Assignment, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use protocol::messages::list_offsets_request::ListOffsetsRequest;
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::offset_commit_request::OffsetCommitRequest;
use protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::messages::offset_fetch_request::OffsetFetchRequest;
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use protocol::request::RequestHeader;
use testkit::Random;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;
use wire::reader::Reader;

use crate::server::{Reply, Script, listen, respond, versions};

pub(crate) const PARTITIONS: i32 = 4;
/// Records of each partition; their values are `PARTITION-OFFSET`.
pub(crate) const RECORDS: i64 = 60;
const BATCH: i64 = 10;
/// A session ends after this many heartbeats of other members, which each send one every 10 ms. By the clock, all
/// sessions would end again and again on a busy machine.
const SESSION_HEARTBEATS: u32 = 60;
const TOPIC_ID: Uuid = Uuid::from_u128(7777);

const SERVED: [ApiKey; 8] = [
    ApiKey::FETCH,
    ApiKey::LIST_OFFSETS,
    ApiKey::METADATA,
    ApiKey::OFFSET_COMMIT,
    ApiKey::OFFSET_FETCH,
    ApiKey::FIND_COORDINATOR,
    ApiKey::API_VERSIONS,
    ApiKey::CONSUMER_GROUP_HEARTBEAT,
];

/// A fault injected into a coordinator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Refuse(ErrorCode),
    DropBefore,
    DropAfter,
    /// The member is removed, as if its session had expired.
    Forget,
}

const FAULTS: [Fault; 6] = [
    Fault::Refuse(ErrorCode::NOT_COORDINATOR),
    Fault::Refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    Fault::Refuse(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    Fault::DropBefore,
    Fault::DropAfter,
    Fault::Forget,
];

pub(crate) struct Broker {
    port: u16,
    state: Arc<Mutex<State>>,
}

struct State {
    port: u16,
    random: Random,
    /// A fault is injected into one request in this many; 0 disables faults.
    faults_one_in: u64,
    epoch: i32,
    members: BTreeMap<String, Member>,
    committed: BTreeMap<i32, (i64, String)>,
}

struct Member {
    /// The heartbeats of the group since its own last one.
    silent_for: u32,
    epoch: i32,
    /// The previous epoch, which is still accepted because the response with the new one may have been lost.
    previous: i32,
    assigned: BTreeSet<i32>,
    /// Partitions pending revocation.
    revoked: BTreeSet<i32>,
}

impl Member {
    fn new() -> Self {
        let (assigned, revoked) = (BTreeSet::new(), BTreeSet::new());
        Self { silent_for: 0, epoch: 0, previous: 0, assigned, revoked }
    }
}

impl Broker {
    pub(crate) async fn start(seed: u64, faults_one_in: u64) -> Self {
        let (port, state) = listen(|port| State {
            port,
            random: Random::new(seed),
            faults_one_in,
            epoch: 0,
            members: BTreeMap::new(),
            committed: BTreeMap::new(),
        })
        .await;
        Self { port, state }
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Stops injecting faults.
    pub(crate) fn heal(&self) {
        self.state.lock().unwrap().faults_one_in = 0;
    }

    pub(crate) fn members(&self) -> Vec<String> {
        self.state.lock().unwrap().members.keys().cloned().collect()
    }

    /// Returns the committed offset and metadata of each partition.
    pub(crate) fn committed(&self) -> BTreeMap<i32, (i64, String)> {
        self.state.lock().unwrap().committed.clone()
    }
}

impl Script for State {
    fn handle(&mut self, header: &RequestHeader, mut body: Reader) -> Reply {
        let version = header.api_version;
        match header.api_key {
            ApiKey::API_VERSIONS => respond(header, &versions(&SERVED)),
            ApiKey::METADATA => respond(header, &self.metadata()),
            ApiKey::FIND_COORDINATOR => {
                let request = FindCoordinatorRequest::decode(&mut body, version).unwrap();
                let row = |key: String| Coordinator {
                    key,
                    node_id: 1,
                    host: "127.0.0.1".to_owned(),
                    port: self.port.into(),
                    ..Default::default()
                };
                let coordinators = request.coordinator_keys.into_iter().map(row).collect();
                respond(header, &FindCoordinatorResponse { coordinators, ..Default::default() })
            }
            ApiKey::FETCH => fetch(header, &FetchRequest::decode(&mut body, version).unwrap()),
            ApiKey::LIST_OFFSETS => {
                list_offsets(header, &ListOffsetsRequest::decode(&mut body, version).unwrap())
            }
            _ => self.coordinate(header, body),
        }
    }
}

impl State {
    fn coordinate(&mut self, header: &RequestHeader, mut body: Reader) -> Reply {
        let version = header.api_version;
        let fault = self.fault();
        if fault == Some(Fault::DropBefore) {
            return Reply::Drop;
        }
        let refusal = if let Some(Fault::Refuse(code)) = fault { code } else { ErrorCode::NONE };
        let response = match header.api_key {
            ApiKey::CONSUMER_GROUP_HEARTBEAT => {
                let request = ConsumerGroupHeartbeatRequest::decode(&mut body, version).unwrap();
                if fault == Some(Fault::Forget) {
                    self.remove(&request.member_id);
                }
                respond(header, &self.heartbeat(&request, refusal))
            }
            ApiKey::OFFSET_COMMIT => {
                let request = OffsetCommitRequest::decode(&mut body, version).unwrap();
                respond(header, &self.commit(&request, refusal))
            }
            ApiKey::OFFSET_FETCH => {
                let request = OffsetFetchRequest::decode(&mut body, version).unwrap();
                respond(header, &self.offsets(&request, refusal))
            }
            other => panic!("{other} is not served"),
        };
        if fault == Some(Fault::DropAfter) { Reply::Drop } else { response }
    }

    fn fault(&mut self) -> Option<Fault> {
        let draw = self.random.bits();
        let fails = self.faults_one_in > 0 && draw.is_multiple_of(self.faults_one_in);
        fails.then(|| FAULTS[(draw / self.faults_one_in) as usize % FAULTS.len()])
    }

    fn metadata(&self) -> MetadataResponse {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            replica_nodes: vec![1],
            isr_nodes: vec![1],
            ..Default::default()
        };
        let broker = MetadataResponseBroker {
            node_id: 1,
            host: "127.0.0.1".to_owned(),
            port: self.port.into(),
            rack: None,
        };
        let topic = MetadataResponseTopic {
            name: Some("t".to_owned()),
            topic_id: TOPIC_ID,
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![broker],
            controller_id: 1,
            topics: vec![topic],
            ..Default::default()
        }
    }

    fn remove(&mut self, member: &str) {
        if self.members.remove(member).is_some() {
            self.epoch += 1;
        }
    }

    fn heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        refusal: ErrorCode,
    ) -> ConsumerGroupHeartbeatResponse {
        let refuse = |error_code| ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
        let id = &request.member_id;
        if !refusal.is_none() {
            return refuse(refusal);
        }
        if request.member_epoch < 0 {
            self.remove(id);
            return refuse(ErrorCode::NONE);
        }
        if request.member_epoch == 0 {
            assert!(request.topic_partitions.as_ref().is_some_and(Vec::is_empty), "{request:?}");
            self.epoch += 1;
            self.members.insert(id.clone(), Member::new());
        }
        self.expire();
        let Some(member) = self.members.get_mut(id) else { return refuse(ErrorCode::UNKNOWN_MEMBER_ID) };
        member.silent_for = 0;
        if ![member.epoch, member.previous].contains(&request.member_epoch) {
            return refuse(ErrorCode::FENCED_MEMBER_EPOCH);
        }
        let owned = request.topic_partitions.as_ref();
        let owned = owned.map(|rows| rows.iter().flat_map(|row| row.partitions.clone()).collect());
        self.reconcile(id, owned);
        let member = &self.members[id];
        let partitions: Vec<i32> = member.assigned.iter().copied().collect();
        let rows = TopicPartitions { topic_id: TOPIC_ID, partitions };
        let rows = if rows.partitions.is_empty() { vec![] } else { vec![rows] };
        ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: member.epoch,
            heartbeat_interval_ms: 10,
            assignment: Some(Assignment { topic_partitions: rows }),
            ..Default::default()
        }
    }

    /// Counts a heartbeat, and removes members whose session has timed out.
    fn expire(&mut self) {
        let count = self.members.len();
        for member in self.members.values_mut() {
            member.silent_for += 1;
        }
        self.members.retain(|_, member| member.silent_for < SESSION_HEARTBEATS);
        self.epoch += i32::from(self.members.len() != count);
    }

    /// Moves a member towards its target assignment: it revokes first, then receives the partitions that are
    /// free. `owned` is what the heartbeat reports, or `None` if unchanged.
    fn reconcile(&mut self, id: &str, owned: Option<BTreeSet<i32>>) {
        let place = self.members.keys().position(|other| other == id).unwrap();
        let count = self.members.len();
        let target: BTreeSet<i32> =
            (0..PARTITIONS).filter(|index| *index as usize % count == place).collect();
        let others = self.members.iter().filter(|(other, _)| *other != id);
        let taken: BTreeSet<i32> =
            others.flat_map(|(_, other)| other.assigned.union(&other.revoked).copied()).collect();
        let epoch = self.epoch;
        let member = self.members.get_mut(id).unwrap();
        member.revoked.extend(member.assigned.difference(&target));
        member.assigned.retain(|index| target.contains(index));
        member.revoked.retain(|index| owned.as_ref().is_none_or(|owned| owned.contains(index)));
        if member.revoked.is_empty() {
            member.assigned.extend(target.difference(&taken));
            if member.epoch != epoch {
                (member.previous, member.epoch) = (member.epoch, epoch);
            }
        }
    }

    fn commit(&mut self, request: &OffsetCommitRequest, refusal: ErrorCode) -> OffsetCommitResponse {
        let member = self.members.get(&request.member_id);
        let code = match member {
            _ if !refusal.is_none() => refusal,
            None if request.member_id.is_empty() && self.members.is_empty() => ErrorCode::NONE,
            None => ErrorCode::UNKNOWN_MEMBER_ID,
            Some(member) if member.epoch != request.generation_id_or_member_epoch => {
                ErrorCode::STALE_MEMBER_EPOCH
            }
            Some(_) => ErrorCode::NONE,
        };
        let rows = request.topics.iter().flat_map(|topic| &topic.partitions);
        for row in rows.clone().filter(|_| code.is_none()) {
            let index = row.partition_index;
            if let Some(member) = member {
                assert!(member.assigned.contains(&index) || member.revoked.contains(&index), "{request:?}");
            }
            let note = row.committed_metadata.clone().unwrap_or_default();
            let before = self.committed.insert(index, (row.committed_offset, note));
            assert!(before.is_none_or(|(offset, _)| offset <= row.committed_offset), "{request:?}");
        }
        let row = |partition_index| OffsetCommitResponsePartition { partition_index, error_code: code };
        let topic = OffsetCommitResponseTopic {
            topic_id: TOPIC_ID,
            partitions: rows.map(|requested| row(requested.partition_index)).collect(),
            ..Default::default()
        };
        OffsetCommitResponse { topics: vec![topic], ..Default::default() }
    }

    fn offsets(&self, request: &OffsetFetchRequest, refusal: ErrorCode) -> OffsetFetchResponse {
        let row = |index: &i32| {
            let (offset, note) = self.committed.get(index).cloned().unwrap_or((-1, String::new()));
            OffsetFetchResponsePartitions {
                partition_index: *index,
                committed_offset: offset,
                metadata: Some(note),
                ..Default::default()
            }
        };
        let group = |group: &protocol::messages::offset_fetch_request::OffsetFetchRequestGroup| {
            let topics = group.topics.iter().flatten().map(|topic| OffsetFetchResponseTopics {
                topic_id: topic.topic_id,
                partitions: topic.partition_indexes.iter().map(row).collect(),
                ..Default::default()
            });
            OffsetFetchResponseGroup {
                group_id: group.group_id.clone(),
                topics: topics.collect(),
                error_code: refusal,
            }
        };
        OffsetFetchResponse { groups: request.groups.iter().map(group).collect(), ..Default::default() }
    }
}

/// Responds with one batch per partition.
fn fetch(header: &RequestHeader, request: &FetchRequest) -> Reply {
    let mut empty = true;
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| {
            let records = (requested.fetch_offset < RECORDS)
                .then(|| batch(requested.partition, requested.fetch_offset));
            empty &= records.is_none();
            PartitionData {
                partition_index: requested.partition,
                high_watermark: RECORDS,
                last_stable_offset: RECORDS,
                records: records.map(Piece::Memory),
                ..Default::default()
            }
        });
        let partitions = partitions.collect();
        FetchableTopicResponse { topic_id: topic.topic_id, partitions, ..Default::default() }
    });
    let response = FetchResponse { responses: topics.collect(), ..Default::default() };
    match respond(header, &response) {
        Reply::Bytes(bytes) if empty => Reply::Later(bytes, Duration::from_millis(20)),
        response => response,
    }
}

/// Returns the batch that contains this offset.
fn batch(partition: i32, offset: i64) -> Bytes {
    let base = offset / BATCH * BATCH;
    let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(base));
    for offset in base..base + BATCH {
        builder.append(0, None, Some(format!("{partition}-{offset}").as_bytes()), &[]);
    }
    builder.finish()
}

fn list_offsets(header: &RequestHeader, request: &ListOffsetsRequest) -> Reply {
    let topics = request.topics.iter().map(|topic| {
        let row = |requested: &protocol::messages::list_offsets_request::ListOffsetsPartition| {
            let offset = if requested.timestamp == -2 { 0 } else { RECORDS };
            ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                offset,
                ..Default::default()
            }
        };
        let partitions = topic.partitions.iter().map(row).collect();
        ListOffsetsTopicResponse { name: topic.name.clone(), partitions }
    });
    respond(header, &ListOffsetsResponse { topics: topics.collect(), ..Default::default() })
}
