//! Share groups on real processes, through the wire protocol.

use std::time::{Duration, Instant, UNIX_EPOCH};

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use base::uuid::Uuid;
use protocol::api::ApiKey;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::messages::end_txn_request::EndTxnRequest;
use protocol::messages::end_txn_response::EndTxnResponse;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::find_coordinator_response::FindCoordinatorResponse;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::ProduceResponse;
use protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest,
};
use protocol::messages::share_fetch_response::{PartitionData, ShareFetchResponse};
use protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use testkit::{CONTROLLER, eventually};
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::record::RecordHeader;

use crate::rig::{Rig, batch};
use crate::wire::Connection;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const SMALL_TOPICS: &str = "offsets.topic.num.partitions=1 share.coordinator.state.topic.num.partitions=2 \
    transaction.state.log.num.partitions=1 group.share.assignment.interval.ms=0";
const ONE_REPLICA: &str = "offsets.topic.replication.factor=1 share.coordinator.state.topic.replication.factor=1 \
    share.coordinator.state.topic.min.isr=1 transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1";

/// One broker with the topic `t`.
fn single(settings: &str) -> Rig {
    let rig = Rig::new(1, 1, &format!("{SMALL_TOPICS} {ONE_REPLICA} {settings}")).started();
    rig.create("t", "1");
    rig
}

fn configure(rig: &Rig, configs: &str) {
    rig.tool(&format!("kafka-configs --alter --entity-type groups --entity-name g --add-config {configs}share.auto.offset.reset=earliest"));
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Writes one compressed batch, with a record for each list of headers.
fn produce(rig: &Rig, records: &[Vec<RecordHeader>]) {
    let mut batch = BatchBuilder::new(Compression::Snappy);
    records.iter().zip(0..).for_each(|(headers, index)| {
        batch.append(now_ms(), Some(b"key"), Some(format!("job {index}").as_bytes()), headers)
    });
    assert_eq!(rig.produce(rig.leader(), &batch.finish()), ErrorCode::NONE);
}

fn coordinator(rig: &Rig, key_type: i8, key: &str) -> i32 {
    let request =
        FindCoordinatorRequest { key_type, coordinator_keys: vec![key.to_owned()], ..Default::default() };
    let find = || {
        let response: FindCoordinatorResponse = rig.ask(rig.leader(), ApiKey::FIND_COORDINATOR, 4, &request);
        response.coordinators[0].node_id
    };
    eventually("there is a coordinator", find, |node| *node >= 0)
}

fn heartbeat(rig: &Rig, member: &str, member_epoch: i32) -> ShareGroupHeartbeatResponse {
    let subscribed_topic_names = Some(vec!["t".to_owned()]);
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names,
    };
    rig.ask(coordinator(rig, 0, "g"), ApiKey::SHARE_GROUP_HEARTBEAT, 1, &request)
}

/// A member of the group `g` with a session for `t-0`.
struct Member {
    id: &'static str,
    connection: Connection,
    topic_id: Uuid,
    epoch: i32,
}

impl Member {
    fn join(rig: &Rig, id: &'static str) -> Self {
        let assigned = || heartbeat(rig, id, 0).assignment.and_then(|mut all| all.topic_partitions.pop());
        let topic = eventually("the partition is assigned", assigned, Option::is_some);
        Self {
            id,
            connection: Connection::dial(&rig.address(rig.leader())),
            topic_id: topic.unwrap().topic_id,
            epoch: 0,
        }
    }

    fn send(
        &mut self,
        acks: &[(i64, i64, i8)],
        max_records: i32,
        max_wait_ms: i32,
    ) -> Result<PartitionData, ErrorCode> {
        let batches = acks.iter().map(|&(first_offset, last_offset, kind)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
        });
        let partitions =
            vec![FetchPartition { partition_index: 0, acknowledgement_batches: batches.collect() }];
        let request = ShareFetchRequest {
            group_id: Some("g".to_owned()),
            member_id: Some(self.id.to_owned()),
            share_session_epoch: self.epoch,
            max_wait_ms,
            max_records,
            batch_size: 500,
            share_acquire_mode: 1,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        };
        let response: ShareFetchResponse = self.connection.ask(ApiKey::SHARE_FETCH, 2, &request).unwrap();
        if !response.error_code.is_none() {
            return Err(response.error_code);
        }
        self.epoch += 1;
        Ok(response.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default())
    }

    fn acknowledge(&mut self, acks: &[(i64, i64, i8)]) -> ErrorCode {
        self.send(acks, 0, 0).unwrap().acknowledge_error_code
    }

    /// Returns the first offset, last offset and delivery count of each acquired range.
    fn fetch_within(&mut self, max_records: i32, max_wait_ms: i32) -> Vec<(i64, i64, i16)> {
        let data = self.send(&[], max_records, max_wait_ms).unwrap();
        assert_eq!(data.error_code, ErrorCode::NONE, "{:?}", data.error_message);
        data.acquired_records
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }

    fn fetch(&mut self, max_records: i32) -> Vec<(i64, i64, i16)> {
        self.fetch_within(max_records, 8_000)
    }
}

#[test]
fn confirmed_acknowledgements_survive_the_loss_of_each_broker() {
    let mut rig = Rig::replicated(SMALL_TOPICS);
    configure(&rig, "share.delivery.count.limit=10,");
    produce(&rig, &vec![Vec::new(); 8]);
    for round in 0..3 {
        let mut member = Member::join(&rig, "a");
        let last = 7 - round;
        assert_eq!(member.fetch(100), [(0, last, round as i16 + 1)]);
        assert_eq!(member.acknowledge(&[(0, last - 1, RELEASE), (last, last, ACCEPT)]), ErrorCode::NONE);
        let leader = rig.leader();
        rig.end(leader, "-KILL");
        eventually("another broker leads", || rig.leader(), |id| ![leader, -1].contains(id));
        rig.start(&[leader]);
        rig.await_isr(&[1, 2, 3]);
    }
}

#[test]
fn sessions_check_their_epochs_and_end_with_their_connection() {
    let rig = single("");
    configure(&rig, "");
    produce(&rig, &vec![Vec::new(); 4]);
    let (mut a, mut b) = (Member::join(&rig, "a"), Member::join(&rig, "b"));
    assert_eq!((a.fetch(3), b.fetch(3)), (vec![(0, 2, 1)], vec![(3, 3, 1)]));
    assert_eq!(b.acknowledge(&[(2, 3, ACCEPT)]), ErrorCode::INVALID_RECORD_STATE);
    drop(a);
    assert_eq!(b.fetch(3), [(0, 2, 2)]);
    b.epoch += 1;
    assert_eq!(b.send(&[], 1, 0).err(), Some(ErrorCode::INVALID_SHARE_SESSION_EPOCH));
    b.id = "stranger";
    assert_eq!(b.send(&[], 1, 0).err(), Some(ErrorCode::SHARE_SESSION_NOT_FOUND));
}

#[test]
fn dead_letters_wait_for_their_topic_across_a_restart() {
    testkit::long_test!(Groups);
    let mut rig = single("");
    let (is_ok, said) = rig.try_tool("kafka-configs --alter --entity-type groups --entity-name g --add-config errors.deadletterqueue.topic.name=other");
    assert!(!is_ok && said.contains("must start with dlq."), "{said}");
    assert!(
        !rig.try_tool(
            "kafka-configs --alter --group g --add-config errors.deadletterqueue.topic.name=dlq.a/b"
        )
        .0
    );
    configure(
        &rig,
        "share.delivery.count.limit=2,errors.deadletterqueue.topic.name=dlq.t,errors.deadletterqueue.copy.record.enable=true,",
    );
    produce(&rig, &[vec![RecordHeader::new("trace", "7")], Vec::new()]);
    let mut member = Member::join(&rig, "a");
    member.fetch(2);
    assert_eq!(member.acknowledge(&[(0, 0, REJECT), (1, 1, RELEASE)]), ErrorCode::NONE);
    assert_eq!((member.fetch(2), member.acknowledge(&[(1, 1, RELEASE)])), (vec![(1, 1, 2)], ErrorCode::NONE));
    rig.await_log(1, "topic dlq.t does not exist");
    rig.end(1, "-KILL");
    rig.start(&[1]);
    rig.tool("kafka-topics --create --topic dlq.t --config errors.deadletterqueue.group.enable=true --config cleanup.policy=compact");
    let mut member = Member::join(&rig, "a");
    assert_eq!(member.fetch_within(2, 300), []);
    rig.await_log(1, "topic dlq.t is compacted");
    rig.tool("kafka-configs --alter --topic dlq.t --delete-config cleanup.policy");
    let letters = rig.tool("kafka-console-consumer --topic dlq.t --from-beginning --max-messages 2 --timeout-ms 30000 --formatter-property print.headers=true");
    let context = |offset: i32| {
        format!(
            "__dlq.errors.topic:t,__dlq.errors.partition:0,__dlq.errors.offset:{offset},__dlq.errors.group:g"
        )
    };
    for letter in [
        format!(
            "trace:7,{},__dlq.errors.delivery.count:1,__dlq.errors.message:Offset rejected by client.\tjob 0",
            context(0)
        ),
        format!(
            "{},__dlq.errors.delivery.count:2,__dlq.errors.message:Offset delivery count exceeded the threshold.\tjob 1",
            context(1)
        ),
    ] {
        let letter = letter.replace(
            '\t',
            &format!(",__dlq.errors.topic.id:{},__dlq.errors.leader.epoch:0\t", member.topic_id),
        );
        assert!(letters.lines().any(|line| line == letter), "{letters}");
    }
}

#[test]
fn delayed_records_wait_and_others_pass_them() {
    let rig = single("");
    configure(&rig, "share.delivery.time.header=due,share.redelivery.backoff.ms=400,");
    let mut member = Member::join(&rig, "a");
    let due = |text: String| vec![RecordHeader::new("due", text)];
    produce(&rig, &[due((now_ms() + 3_600_000).to_string()), due("soon".to_owned()), Vec::new()]);
    assert_eq!(member.fetch(10), [(1, 2, 1)]);
    let released = Instant::now();
    member.acknowledge(&[(1, 1, ACCEPT), (2, 2, RELEASE)]);
    assert!(member.fetch(10) == [(2, 2, 2)] && released.elapsed() >= Duration::from_millis(400));
    let due_ms = now_ms() + 500;
    produce(&rig, &[due(due_ms.to_string())]);
    assert!(member.fetch(10) == [(3, 3, 1)] && now_ms() >= due_ms);
}

#[test]
fn read_committed_skips_aborted_transactions_and_waits_for_open_ones() {
    let rig = single("");
    configure(&rig, "share.isolation.level=read_committed,");
    let id = Some("x".to_owned());
    coordinator(&rig, 1, "x");
    let request = InitProducerIdRequest {
        transactional_id: id.clone(),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let init = || rig.ask::<InitProducerIdResponse>(1, ApiKey::INIT_PRODUCER_ID, 4, &request);
    let response = eventually("the producer has an id", init, |it| it.error_code.is_none());
    let mut producer = (response.producer_id, response.producer_epoch);
    let mut member = Member::join(&rig, "a");
    for committed in [false, true] {
        let mut batch = BatchBuilder::new(Compression::None)
            .producer(ProducerId(producer.0), ProducerEpoch(producer.1), Sequence(0))
            .transactional(true);
        batch.append(now_ms(), None, Some(b"job"), &[]);
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.finish().into()) }];
        let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { transactional_id: id.clone(), acks: -1, timeout_ms: 10_000, topic_data };
        let produce = || {
            rig.ask::<ProduceResponse>(1, ApiKey::PRODUCE, 12, &request).responses[0].partition_responses[0]
                .error_code
        };
        eventually("the record is written", produce, |code| code.is_none());
        assert_eq!(member.fetch_within(10, 200), []);
        let request = EndTxnRequest {
            transactional_id: "x".to_owned(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            committed,
        };
        let response: EndTxnResponse = rig.ask(1, ApiKey::END_TXN, 5, &request);
        producer = (response.producer_id, response.producer_epoch);
    }
    assert_eq!(member.fetch(10), [(2, 2, 1)]);
}

#[test]
fn deleted_records_are_skipped_with_a_warning() {
    let rig = single("");
    configure(&rig, "");
    rig.write(6, 10);
    let mut member = Member::join(&rig, "a");
    assert_eq!(member.fetch(2), [(0, 1, 1)]);
    let plan = rig.path("delete.json");
    std::fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"t","partition":0,"offset":4}]}"#).unwrap();
    rig.tool(&format!("kafka-delete-records --offset-json-file {}", plan.display()));
    assert_eq!(
        (member.acknowledge(&[(0, 1, RELEASE)]), member.fetch(10)),
        (ErrorCode::NONE, vec![(4, 5, 1)])
    );
    rig.await_log(1, "before a share group completed them: 4 records");
}

#[test]
fn an_existing_cluster_enables_the_features_with_an_upgrade() {
    let mut rig = Rig::new(1, 1, &format!("{SMALL_TOPICS} {ONE_REPLICA}"));
    rig.format_flags = "--release-version 4.3 --feature share.version=0 --feature streams.version=0";
    let rig = rig.started();
    rig.create("t", "1");
    assert_eq!(heartbeat(&rig, "a", 0).error_code, ErrorCode::UNSUPPORTED_VERSION);
    rig.tool("kafka-features upgrade --release-version 4.3");
    Member::join(&rig, "a");
    assert_eq!(
        rig.tool("kafka-features describe")
            .lines()
            .filter(|line| (line.contains("share.") || line.contains("streams."))
                && line.contains("FinalizedVersionLevel: 1"))
            .count(),
        2
    );
}

#[test]
fn api_versions_and_default_features_equal_apache_kafkas() {
    let rig = single("");
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let expected = [
        (1, include_str!("../../../foundation/protocol/testdata/api-versions-4.4.0-broker.txt")),
        (CONTROLLER, include_str!("../../../foundation/protocol/testdata/api-versions-4.4.0-controller.txt")),
    ];
    for (node, recorded) in expected {
        let response: ApiVersionsResponse = rig.ask(node, ApiKey::API_VERSIONS, 4, &request);
        let served: Vec<_> =
            response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
        // A line has a key and one or two versions.
        let parse = |line: &str| {
            let numbers: Vec<i16> =
                line.split(|c: char| !c.is_ascii_digit()).filter_map(|word| word.parse().ok()).collect();
            (numbers[0], numbers[1], numbers[numbers.len() - 1])
        };
        let recorded = recorded.lines().skip(1).filter(|line| !line.ends_with("UNSUPPORTED"));
        assert_eq!(served, recorded.map(parse).collect::<Vec<_>>());
        let mut finalized: Vec<String> = response
            .finalized_features
            .iter()
            .map(|feature| format!("{}={}", feature.name, feature.max_version_level))
            .collect();
        finalized.sort();
        assert_eq!(
            finalized.join(" "),
            "eligible.leader.replicas.version=1 group.version=1 metadata.version=33 share.version=2 streams.version=1 transaction.version=2"
        );
    }
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start() {
    let rig = single("");
    Member::join(&rig, "a");
    heartbeat(&rig, "a", -1);
    rig.tool("kafka-topics --alter --topic t --partitions 2");
    let produce = || rig.produce_to(1, &[1], &batch(3, None), 20_000);
    eventually("the new partition accepts a record", produce, |code| code.is_none());
    assert!(
        rig.tool("kafka-console-share-consumer --topic t --group g --max-messages 1 --timeout-ms 15000")
            .contains("xxx")
    );
}

#[test]
fn a_share_group_follows_a_log_that_was_truncated() {
    let mut rig = single("");
    configure(&rig, "");
    produce(&rig, &vec![Vec::new(); 3]);
    let segment = rig.files(1, "t-0", ".log").remove(0);
    let kept_bytes = segment.metadata().unwrap().len();
    produce(&rig, &vec![Vec::new(); 5]);
    let mut member = Member::join(&rig, "a");
    assert_eq!(member.fetch(100), [(0, 7, 1)]);
    assert_eq!(member.acknowledge(&[(0, 0, ACCEPT), (1, 1, RELEASE), (2, 7, ACCEPT)]), ErrorCode::NONE);
    // First the completed records pass the end of the log, and then the start offset does.
    for expected in [vec![(1, 1, 2), (3, 12, 1)], vec![(3, 12, 1)]] {
        rig.end(1, "-TERM");
        std::fs::File::options().write(true).open(&segment).unwrap().set_len(kept_bytes).unwrap();
        rig.start(&[1]);
        eventually("the replica serves again", || rig.leader(), |leader| *leader == 1);
        rig.await_status(true, "healthy");
        produce(&rig, &vec![Vec::new(); 10]);
        let mut member = Member::join(&rig, "a");
        assert_eq!(member.fetch(100), expected);
        let accepted: Vec<_> = expected.iter().map(|(first, last, _)| (*first, *last, ACCEPT)).collect();
        assert_eq!(member.acknowledge(&accepted), ErrorCode::NONE);
    }
    // A reset in a later leader epoch is no divergence.
    rig.end(1, "-TERM");
    rig.start(&[1]);
    rig.write(2, 10);
    heartbeat(&rig, "a", -1);
    let reset =
        || rig.try_tool("kafka-share-groups --group g --topic t --reset-offsets --to-latest --execute");
    eventually("the offsets are reset", reset, |(is_ok, _)| *is_ok);
    rig.write(1, 10);
    assert_eq!(Member::join(&rig, "a").fetch(100), [(15, 15, 1)]);
}

#[test]
fn a_leader_without_a_controller_delivers_nothing() {
    testkit::long_test!(Groups);
    let mut rig = single("broker.session.timeout.ms=6000 broker.heartbeat.interval.ms=500");
    configure(&rig, "");
    let mut member = Member::join(&rig, "a");
    rig.end(CONTROLLER, "-KILL");
    let mut fetch = || member.send(&[], 10, 100).unwrap();
    let is_refused = |data: &PartitionData| data.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
    eventually("the broker's session is over", &mut fetch, is_refused);
    produce(&rig, &[Vec::new()]);
    assert_eq!(fetch().acquired_records, []);
    rig.start(&[CONTROLLER]);
    eventually("delivery resumes", fetch, |data| !data.acquired_records.is_empty());
}

#[test]
fn a_dead_letter_is_copied_up_to_its_topics_limit() {
    testkit::long_test!(Groups);
    let rig = single("message.max.bytes=8000000");
    rig.tool("kafka-topics --create --topic dlq.t --config errors.deadletterqueue.group.enable=true --config max.message.bytes=3000000");
    configure(
        &rig,
        "errors.deadletterqueue.topic.name=dlq.t,errors.deadletterqueue.copy.record.enable=true,",
    );
    let mut member = Member::join(&rig, "a");
    for (offset, size) in [(0, 2_000_000), (1, 4_000_000)] {
        rig.write(1, size);
        assert_eq!(member.fetch(1), [(offset, offset, 1)]);
        assert_eq!(member.acknowledge(&[(offset, offset, REJECT)]), ErrorCode::NONE);
    }
    let letters = rig.tool("kafka-console-consumer --topic dlq.t --from-beginning --max-messages 2 --timeout-ms 30000 --formatter-property print.headers=true");
    let letters: Vec<_> = letters
        .lines()
        .take(2)
        .map(|line| (line.len() > 2_000_000, line.contains("__dlq.errors.omitted:")))
        .collect();
    assert_eq!(letters, [(true, false), (false, true)]);
    rig.await_log(1, "a dead letter has no key and value");
}

#[test]
fn a_corrupt_batch_is_repaired_before_it_is_delivered() {
    let rig = Rig::replicated(&format!("{SMALL_TOPICS} ottla.scrub.bytes.per.second=0"));
    configure(&rig, "");
    rig.write(1, 1_000);
    rig.await_records(&[1, 2, 3], 1);
    let segment = rig.files(1, "t-0", ".log").remove(0);
    let intact = std::fs::read(&segment).unwrap();
    let file = std::fs::File::options().write(true).open(&segment).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"!", 500).unwrap();
    // A restart would verify the batch, and the latest appends are served from memory.
    rig.write(40, 100_000);
    let mut member = Member::join(&rig, "a");
    let fetch = || member.send(&[], 1, 1_000).unwrap();
    let data = eventually("a record is delivered", fetch, |it| !it.acquired_records.is_empty());
    assert_eq!((data.acquired_records[0].first_offset, data.acquired_records[0].delivery_count), (0, 1));
    assert!(std::fs::read(&segment).unwrap().starts_with(&intact), "it was delivered before the repair");
}

#[test]
fn status_names_a_group_whose_state_is_lost() {
    testkit::long_test!(Groups);
    let mut rig = single("");
    configure(&rig, "");
    rig.write(1, 10);
    assert_eq!(Member::join(&rig, "a").fetch(1), [(0, 0, 1)]);
    rig.end(1, "-TERM");
    for index in 0..2 {
        std::fs::remove_dir_all(rig.dir(1).join(format!("__share_group_state-{index}"))).unwrap();
    }
    rig.start(&[1]);
    eventually("the broker leads", || rig.leader(), |leader| *leader == 1);
    let mut member = Member::join(&rig, "a");
    let status = || {
        member.send(&[], 1, 100).unwrap();
        rig.try_tool("status")
    };
    eventually("the group is named", status, |(is_ok, said)| {
        !is_ok && said.contains("share group g gets no records")
    });
    heartbeat(&rig, "a", -1);
    let reset = "kafka-share-groups --group g --topic t --reset-offsets --to-earliest --execute";
    eventually("the offsets are reset", || rig.try_tool(reset), |(is_ok, _)| *is_ok);
    assert_eq!(Member::join(&rig, "b").fetch(1), [(0, 0, 1)]);
    rig.await_status(true, "healthy");
}

#[test]
fn a_redrive_notices_that_offsets_were_reused() {
    let mut rig = single("");
    configure(&rig, "errors.deadletterqueue.topic.name=dlq.t,");
    rig.tool("kafka-topics --create --topic dlq.t --config errors.deadletterqueue.group.enable=true");
    let await_letters = |rig: &Rig, end: i64| {
        let offsets = || rig.tool("kafka-get-offsets --topic dlq.t");
        eventually("the dead letters are written", offsets, |it| it.trim() == format!("dlq.t:0:{end}"));
    };
    let reject = |rig: &Rig, member: &'static str, count: usize, end: i64| {
        rig.write(count, 10);
        let mut member = Member::join(rig, member);
        let all: Vec<_> = member.fetch(100).iter().map(|(first, last, _)| (*first, *last, REJECT)).collect();
        assert_eq!(member.acknowledge(&all), ErrorCode::NONE);
        await_letters(rig, end);
        heartbeat(rig, member.id, -1);
    };
    let lose = |rig: &mut Rig, folder: &str| {
        rig.end(1, "-TERM");
        std::fs::remove_dir_all(rig.dir(1).join(folder)).unwrap();
        rig.start(&[1]);
        rig.await_status(true, "every replica has lost files");
    };
    let redrive = |rig: &Rig, is_ok: bool, expected: &[&str]| {
        let (has_succeeded, said) = rig.try_tool("queue redrive g --yes");
        assert!(has_succeeded == is_ok && expected.iter().all(|text| said.contains(text)), "{said}");
    };
    // The first two letters stand for records that are gone. The next two have the same offsets.
    reject(&rig, "a", 2, 2);
    lose(&mut rig, "t-0");
    reject(&rig, "b", 2, 4);
    redrive(&rig, false, &["redriven: 2.", "cannot be redriven: 2."]);

    // Five new letters, of which two are of the redriven records, take the offsets of those that were redriven.
    lose(&mut rig, "dlq.t-0");
    reject(&rig, "c", 3, 5);
    redrive(&rig, true, &["redriven: 5."]);
    redrive(&rig, true, &["redriven: 0."]);

    reject(&rig, "d", 1, 11);
    let file = rig.path("delete.json");
    std::fs::write(&file, r#"{"version":1,"partitions":[{"topic":"dlq.t","partition":0,"offset":7}]}"#)
        .unwrap();
    rig.tool(&format!("kafka-delete-records --offset-json-file {}", file.display()));
    redrive(&rig, false, &["redriven: 4.", "2 records were deleted"]);
    redrive(&rig, true, &["redriven: 0."]);
}
