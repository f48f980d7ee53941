use std::path::PathBuf;
use std::task::Waker;

use base::config::Layers;
use base::config::schema_validation::{RESTORE_CLIENT_ID, VALUE_VALIDATION, ValidationRules};
use base::ids::{LeaderEpoch, NodeId, ProducerEpoch, ProducerId};
use base::time::Now;
use base::uuid::Uuid;
use bytes::Bytes;
use protocol::api::ApiKey;
use protocol::request::RequestHeader;
use storage::config::LogConfig;
use storage::disk::memory::MemoryDisk;
use storage::file_names::TopicPartition;
use storage::log::{Log, LogSpec};
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use super::*;
use crate::log_dirs::LogDirState;
use crate::partition::{LeaderAndIsr, PartitionShared, Role, Writer};
use crate::request_context::{Advertised, ConnectionContext, ListenerContext};
use crate::shard::ShardQueue;
use crate::{inter_broker_requests, testing};

/// The id of the first topic of [`testing::image`].
const TOPIC_ID: TopicId = TopicId(Uuid::from_u128(100));

/// A request for one partition, and the state of the broker that gets it.
struct Case {
    client_id: String,
    acks: Option<Acks>,
    transactional_id: Option<Arc<str>>,
    request_error: Option<Box<Refused>>,
    topic: &'static str,
    topic_id: Result<TopicId, ErrorCode>,
    partition: i32,
    records: Option<Bytes>,
    leads: bool,
    is_relayed: bool,
    has_schema_validation: bool,
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Refuse(ErrorCode),
    Hold(Acks),
    Submit(Acks),
    SubmitWithVerification,
}

impl Case {
    fn ordinary() -> Self {
        Self {
            client_id: "app".to_owned(),
            acks: Some(Acks::Leader),
            transactional_id: None,
            request_error: None,
            topic: "t",
            topic_id: Ok(TOPIC_ID),
            partition: 0,
            records: Some(batch(BatchBuilder::new(Compression::None))),
            leads: true,
            is_relayed: false,
            has_schema_validation: false,
        }
    }

    /// Returns a broker that hosts partition 0 of the topic.
    fn broker(&self) -> Arc<Broker> {
        let broker = testing::broker(&[]);
        broker.set_image(Arc::new(testing::image(&[(self.topic, 1)])));
        let spec = LogSpec {
            disk: MemoryDisk::new().shared(),
            dir: PathBuf::from("/data/t-0"),
            topic_partition: TopicPartition::new(self.topic, 0),
            topic_id: None,
            config: Arc::new(LogConfig::default()),
        };
        let log = Log::create(spec, Now::default()).unwrap();
        let leader = Role::Leader { in_sync: Vec::new(), replicas: Vec::new() };
        let state = LeaderAndIsr {
            epoch: LeaderEpoch(0),
            partition_epoch: 0,
            min_in_sync: 1,
            role: if self.leads { leader } else { Role::Follower },
            writer: Writer::Clients,
            is_relayed: self.is_relayed,
        };
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), None, false, Waker::noop().clone()));
        let shared =
            PartitionShared::new(TOPIC_ID, self.topic.into(), PartitionIndex(0), &state, log.reader(), dir);
        let shard = Arc::new(ShardQueue::new(Waker::noop().clone()));
        let handle = PartitionHandle { slot: shard.reserve(), shard, shared: Arc::new(shared) };
        broker.insert_partition(&broker.take_writer(), handle);
        broker
    }

    fn context(&self) -> RequestContext {
        let listener =
            ListenerContext { name: "L".to_owned(), advertised: Advertised::default(), is_controller: false };
        let address = "127.0.0.1:9092".parse().unwrap();
        let connection = Arc::new(ConnectionContext::new(Arc::new(listener), address, address.ip()));
        let header = RequestHeader {
            api_key: ApiKey::PRODUCE,
            api_version: ADDS_PARTITIONS_FROM,
            correlation_id: 0,
            client_id: Some(self.client_id.clone()),
        };
        RequestContext { connection, header }
    }

    fn outcome(self) -> Outcome {
        let request = RequestFacts {
            broker: &self.broker(),
            context: &self.context(),
            rights: &Rights::UNRESTRICTED,
            transactional_id: self.transactional_id.as_ref(),
            acks: self.acks,
            error: self.request_error.as_deref(),
        };
        let schema_check = self.has_schema_validation.then(checked_topic);
        let topic = TopicFacts { id: self.topic_id, is_denied: false, schema_check };
        let data = PartitionProduceData { index: self.partition, records: self.records.map(Piece::Memory) };
        let admission = admit(&request, &topic, data);
        if let Admission::Hold(batch, _) | Admission::Submit(batch) = &admission {
            assert_eq!((batch.is_relayed, batch.records), (self.is_relayed, 1));
        }
        match admission {
            Admission::Refuse(refusal) => Outcome::Refuse(refusal.code),
            Admission::Hold(batch, _) => Outcome::Hold(batch.acks),
            Admission::Submit(batch) if batch.verification.is_some() => Outcome::SubmitWithVerification,
            Admission::Submit(batch) => Outcome::Submit(batch.acks),
        }
    }
}

fn checked_topic() -> Arc<CheckedTopic> {
    let overrides = [(VALUE_VALIDATION.to_owned(), "true".to_owned())].into_iter().collect();
    let rules = ValidationRules::of(&Layers::default().topic_config(&overrides).unwrap()).unwrap().unwrap();
    Arc::new(CheckedTopic::new("t".into(), rules, Arc::default()))
}

fn batch(mut builder: BatchBuilder) -> Bytes {
    builder.append(0, None, Some(b"value"), &[]);
    builder.finish()
}

#[test]
fn a_valid_batch_is_held_or_submitted() {
    use Outcome::{Hold, Submit, SubmitWithVerification};
    let ordinary = Case::ordinary;
    let relayed = || Case { is_relayed: true, ..ordinary() };
    let checked = || Case { has_schema_validation: true, ..ordinary() };
    let from_node = |node| Case { client_id: inter_broker_requests::client_id(NodeId(node)), ..checked() };
    let offsets_topic =
        Case { topic: "__consumer_offsets", client_id: ADMIN_CLIENT.to_owned(), ..ordinary() };
    for (name, case, expected) in [
        ("acks=1", ordinary(), Submit(Acks::Leader)),
        ("acks=all", Case { acks: Some(Acks::All), ..ordinary() }, Submit(Acks::All)),
        ("relayed, acks=1", relayed(), Submit(Acks::All)),
        ("relayed, acks=0", Case { acks: Some(Acks::None), ..relayed() }, Submit(Acks::None)),
        ("checked", checked(), Hold(Acks::Leader)),
        ("checked and relayed", Case { is_relayed: true, ..checked() }, Hold(Acks::All)),
        (
            "checked, from a restore",
            Case { client_id: RESTORE_CLIENT_ID.to_owned(), ..checked() },
            Submit(Acks::Leader),
        ),
        ("checked, from a broker", from_node(1), Submit(Acks::Leader)),
        ("checked, from an unknown broker", from_node(2), Hold(Acks::Leader)),
        ("internal topic, from the admin client", offsets_topic, Submit(Acks::Leader)),
        (
            "transactional",
            Case { transactional_id: Some("id".into()), ..transactional() },
            SubmitWithVerification,
        ),
    ] {
        assert_eq!(case.outcome(), expected, "{name}");
    }
}

fn transactional() -> Case {
    let builder = BatchBuilder::new(Compression::None).producer(ProducerId(1), ProducerEpoch(0), Sequence(0));
    Case { records: Some(batch(builder.transactional(true))), ..Case::ordinary() }
}

#[test]
fn a_batch_is_refused_for_its_first_fault() {
    let with_records = |records: Vec<u8>| Case { records: Some(records.into()), ..Case::ordinary() };
    let two_batches = batch(BatchBuilder::new(Compression::None)).repeat(2);
    let corrupt = || only_batch(&[0; 100], ADDS_PARTITIONS_FROM).err();
    // Each of these has the faults of those above it too.
    let empty = || Case { records: None, has_schema_validation: true, ..Case::ordinary() };
    let internal = || Case { topic: "__consumer_offsets", ..empty() };
    let follower = || Case { leads: false, ..internal() };
    let unknown_partition = || Case { partition: 1, ..follower() };
    let denied = || Case { topic_id: Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED), ..unknown_partition() };
    let invalid_acks = || Case { acks: None, ..denied() };
    let malformed_request = Case { request_error: corrupt(), ..invalid_acks() };
    for (name, case, code) in [
        ("no transactional id", transactional(), ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        ("two batches", with_records(two_batches), ErrorCode::INVALID_RECORD),
        ("no records", empty(), ErrorCode::INVALID_RECORD),
        ("internal topic", internal(), ErrorCode::INVALID_TOPIC_EXCEPTION),
        ("follower", follower(), ErrorCode::NOT_LEADER_OR_FOLLOWER),
        ("unknown partition", unknown_partition(), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ("denied topic", denied(), ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        ("invalid acks", invalid_acks(), ErrorCode::INVALID_REQUIRED_ACKS),
        ("malformed request", malformed_request, ErrorCode::CORRUPT_MESSAGE),
    ] {
        assert_eq!(case.outcome(), Outcome::Refuse(code), "{name}");
    }
}
