//! Well-behaved consumers against a coordinator with lagging commits, failed appends and failovers.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::LeaderEpoch;
use base::time::MonoTime;
use base::uuid::Uuid;
use machine::Stamp;
use machine::Ticket;
use metadata::image::Image;
use proptest::prelude::*;
use protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::metadata_record::MetadataRecord;
use protocol::records::feature_level_record::FeatureLevelRecord;
use protocol::records::partition_record::PartitionRecord;
use protocol::records::register_broker_record::RegisterBrokerRecord;
use protocol::records::topic_record::TopicRecord;

use super::member::MemberMetadata;
use super::partitions::{PartitionId, by_topic};
use super::*;
use crate::list::GroupState;
use crate::request::{GroupRequest, Reply};
use crate::testing::Harness;

fn replay(image: &mut Image, record: MetadataRecord) {
    let stamp = Stamp::new(image.offset().next(), LeaderEpoch(0));
    image.replay(stamp, &record).expect("records that fit");
}

/// Returns the metadata of a cluster with one broker, in the rack r1.
pub(crate) fn cluster(topics: &[(&str, &str, i32)]) -> Image {
    let mut image = Image::empty("cluster");
    let feature =
        FeatureLevelRecord { name: GROUP_VERSION.to_owned(), feature_level: 1, ..Default::default() };
    replay(&mut image, MetadataRecord::FeatureLevel(feature));
    let broker = RegisterBrokerRecord { broker_id: 1, rack: Some("r1".to_owned()), ..Default::default() };
    replay(&mut image, MetadataRecord::RegisterBroker(broker));
    for (name, id, count) in topics {
        let topic_id: Uuid = id.parse().unwrap();
        let topic = TopicRecord { name: (*name).to_owned(), topic_id, ..Default::default() };
        replay(&mut image, MetadataRecord::Topic(topic));
        for partition_id in 0..*count {
            let partition =
                PartitionRecord { partition_id, topic_id, replicas: vec![1], ..Default::default() };
            replay(&mut image, MetadataRecord::Partition(partition));
        }
    }
    image
}

pub(super) fn subscriber_record(id: &str, topics: &[&str]) -> GroupRecord {
    let names = topics.iter().map(|topic| (*topic).to_owned()).collect();
    let metadata = MemberMetadata {
        subscribed_topic_names: names,
        classic_member_metadata: None,
        ..MemberMetadata::default()
    };
    records::member_metadata("g", id, Some(&metadata))
}

const SESSION_TIMEOUT_MS: i64 = 45_000;

/// A model consumer: it owns what it is assigned, and immediately revokes everything else.
#[derive(Debug, Default)]
struct Consumer {
    epoch: i32,
    owned: BTreeSet<PartitionId>,
    in_flight: Option<Ticket>,
    /// The send time of the last heartbeat that succeeded.
    acknowledged_at: MonoTime,
    sent: MonoTime,
    leaves: bool,
}

struct Consumers {
    harness: Harness,
    consumers: BTreeMap<String, Consumer>,
    /// The last committed group epoch.
    epoch: i32,
}

fn image() -> Image {
    cluster(&[("t", "ebtOc_zhTrqza7yG7t2fCg", 5), ("u", "f5Qov0z2TqKPtUYLRP6TJA", 3)])
}

impl Consumers {
    fn new() -> Self {
        let configs = [("group.consumer.assignment.interval.ms", "0")];
        Self { harness: Harness::new(image(), &configs), consumers: BTreeMap::new(), epoch: 0 }
    }

    fn submit(&mut self, name: &str, request: ConsumerGroupHeartbeatRequest) {
        let request =
            ConsumerGroupHeartbeatRequest { group_id: "g".to_owned(), member_id: name.to_owned(), ..request };
        let sent = self.harness.now.mono;
        let ticket = self.harness.submit(1, GroupRequest::ConsumerGroupHeartbeat(request));
        let consumer = self.consumers.get_mut(name).expect("it asks");
        (consumer.in_flight, consumer.sent) = (Some(ticket), sent);
    }

    /// Sends a heartbeat. `topics` changes the subscription.
    fn heartbeat(&mut self, name: &str, topics: Option<&[&str]>) {
        let consumer = self.consumers.entry(name.to_owned()).or_default();
        if consumer.in_flight.is_some() {
            return;
        }
        let joins = consumer.epoch == 0;
        let topics = topics.or(joins.then_some(&["t"]));
        let owned = by_topic(consumer.owned.iter().copied())
            .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: consumer.epoch,
            rebalance_timeout_ms: if joins { 300_000 } else { -1 },
            subscribed_topic_names: topics
                .map(|topics| topics.iter().map(|topic| (*topic).to_owned()).collect()),
            topic_partitions: Some(owned.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        self.submit(name, request);
        self.poll();
    }

    fn leave(&mut self, name: &str) {
        let Some(consumer) = self.consumers.get_mut(name) else { return };
        if consumer.in_flight.is_some() || consumer.epoch == 0 {
            return;
        }
        consumer.owned.clear();
        consumer.leaves = true;
        self.submit(name, ConsumerGroupHeartbeatRequest { member_epoch: -1, ..Default::default() });
        self.poll();
    }

    /// Delivers the responses to the consumers, and checks the invariants.
    fn poll(&mut self) {
        let now = self.harness.now.mono;
        for (name, consumer) in &mut self.consumers {
            if let Some(response) = consumer.in_flight.and_then(|ticket| self.harness.take_reply(ticket)) {
                consumer.in_flight = None;
                if let Ok(Reply::ConsumerGroupHeartbeat(response)) = response {
                    consumer.on_response(name, response);
                }
            }
            // The consumer's session may have expired, so it drops its partitions and rejoins.
            if consumer.in_flight.is_none()
                && now.since(consumer.acknowledged_at).as_millis() as i64 >= SESSION_TIMEOUT_MS
            {
                *consumer = Consumer::default();
            }
        }
        let mut taken = BTreeSet::new();
        for partition_id in self.consumers.values().flat_map(|consumer| &consumer.owned) {
            assert!(taken.insert(*partition_id), "{partition_id:?} belongs to one member");
        }
        let epoch = self.harness.shard.committed().consumer_group("g").map_or(0, |group| group.epoch);
        assert!(epoch >= self.epoch, "the group's epoch never falls");
        self.epoch = epoch;
    }

    fn wait_ms(&mut self, ms: i64) {
        self.harness.wait_ms(ms);
        self.poll();
    }
}

impl Consumer {
    fn on_response(&mut self, name: &str, response: ConsumerGroupHeartbeatResponse) {
        if !response.error_code.is_none() {
            assert!(
                [ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::GROUP_ID_NOT_FOUND]
                    .contains(&response.error_code),
                "{name}: {response:?}"
            );
            *self = Self::default();
            return;
        }
        if std::mem::take(&mut self.leaves) {
            *self = Self::default();
            return;
        }
        assert!(response.member_epoch >= self.epoch, "the epoch of {name} never falls");
        self.epoch = response.member_epoch;
        self.acknowledged_at = self.sent;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let partition_ids = topics
                .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)));
            self.owned = partition_ids.collect();
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Heartbeat(usize),
    Subscribe(usize, usize),
    Leave(usize),
    Wait(i64),
    /// Holds the high watermark back until the next `Commit`.
    Lag,
    Commit,
    FailAppends,
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        20 => (0..4usize).prop_map(Step::Heartbeat),
        3 => (0..4usize, 0..4usize).prop_map(|(member, topics)| Step::Subscribe(member, topics)),
        1 => (0..4usize).prop_map(Step::Leave),
        2 => (0..30_000i64).prop_map(Step::Wait),
        2 => Just(Step::Lag),
        3 => Just(Step::Commit),
        1 => Just(Step::FailAppends),
        1 => Just(Step::FailOver),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn a_partition_belongs_to_one_member_whatever_fails(steps in prop::collection::vec(step(), 1..120)) {
        const NAMES: [&str; 4] = ["one", "two", "three", "four"];
        const TOPICS: [&[&str]; 4] = [&["t"], &["t", "u"], &["u"], &[]];
        let mut consumers = Consumers::new();
        for step in steps {
            match step {
                Step::Heartbeat(member) => consumers.heartbeat(NAMES[member], None),
                Step::Subscribe(member, topics) => consumers.heartbeat(NAMES[member], Some(TOPICS[topics])),
                Step::Leave(member) => consumers.leave(NAMES[member]),
                Step::Wait(ms) => consumers.wait_ms(ms),
                Step::Lag => consumers.harness.commits = false,
                Step::Commit => {
                    consumers.harness.commits = true;
                    consumers.harness.commit();
                }
                Step::FailAppends => {
                    let first = consumers.harness.shard.high_watermark();
                    consumers.harness.fail(first);
                }
                Step::FailOver => consumers.harness.fail_over(),
            }
            consumers.poll();
        }
        // Without further faults, every member converges to its target assignment.
        consumers.harness.commits = true;
        consumers.harness.commit();
        consumers.poll();
        for _ in 0..20 {
            for name in NAMES {
                consumers.heartbeat(name, None);
            }
        }
        let group = consumers.harness.shard.replicated_state().consumer_group("g").expect("they are in it");
        prop_assert_eq!(group.state(), GroupState::Stable);
        for name in NAMES {
            let target: BTreeSet<PartitionId> = group.targets.get(name).into_iter().flat_map(|target| target.iter().copied()).collect();
            prop_assert_eq!(&consumers.consumers[name].owned, &target);
        }
    }
}

#[test]
fn the_target_is_computed_once_per_interval() {
    let mut consumers = Consumers::new();
    consumers.harness = Harness::new(image(), &[("group.consumer.assignment.interval.ms", "1000")]);
    let epochs = |consumers: &Consumers| {
        let group = consumers.harness.shard.replicated_state().consumer_group("g").unwrap();
        (group.epoch, group.assignment_epoch)
    };
    consumers.heartbeat("one", None);
    assert_eq!(epochs(&consumers), (2, 2));
    consumers.heartbeat("two", None);
    consumers.heartbeat("three", None);
    assert_eq!(epochs(&consumers), (4, 2), "two come at once");
    consumers.wait_ms(999);
    consumers.heartbeat("one", None);
    assert_eq!(epochs(&consumers), (4, 2));
    consumers.wait_ms(1);
    consumers.heartbeat("one", None);
    assert_eq!(epochs(&consumers), (4, 4));
}

#[test]
fn every_member_state_survives_a_failover() {
    let mut consumers = Consumers::new();
    let state = |consumers: &mut Consumers, name: &str, expect: MemberState| {
        consumers.harness.fail_over();
        let group = consumers.harness.shard.replicated_state().consumer_group("g").unwrap();
        assert_eq!(group.members[name].state, expect, "{name}");
    };
    consumers.heartbeat("one", None);
    state(&mut consumers, "one", MemberState::Stable);
    consumers.heartbeat("two", None);
    state(&mut consumers, "two", MemberState::Unreleased);
    consumers.heartbeat("one", None);
    state(&mut consumers, "one", MemberState::Unrevoked);
    consumers.heartbeat("one", None);
    consumers.heartbeat("two", None);
    state(&mut consumers, "one", MemberState::Stable);
    state(&mut consumers, "two", MemberState::Stable);
    consumers.wait_ms(SESSION_TIMEOUT_MS - 1);
    assert_eq!(consumers.harness.shard.replicated_state().consumer_group("g").unwrap().members.len(), 2);
    consumers.wait_ms(1);
    assert!(
        consumers.harness.shard.replicated_state().consumer_group("g").unwrap().members.is_empty(),
        "sessions end after it, too"
    );
}

/// Returns the JoinGroup of a classic consumer that subscribes to the topic t.
fn classic_join(session_timeout_ms: i32) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol {
        name: "range".to_owned(),
        metadata: b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff".as_slice().into(),
    };
    JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    }
}

#[test]
fn a_downgraded_group_rebalances_after_a_failover() {
    let mut consumers = Consumers::new();
    consumers.heartbeat("one", None);
    let joined = consumers.harness.submit(1, GroupRequest::JoinGroup(classic_join(60_000)));
    let Some(Ok(Reply::JoinGroup(joined))) = consumers.harness.take_reply(joined) else { panic!("it joins") };
    consumers.submit("one", ConsumerGroupHeartbeatRequest { member_epoch: -1, ..Default::default() });
    assert!(
        consumers.harness.shard.replicated_state().consumer_group("g").is_none(),
        "a classic member alone is left"
    );
    consumers.harness.fail_over();
    let heartbeat = HeartbeatRequest {
        group_id: "g".to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..HeartbeatRequest::default()
    };
    let response = consumers.harness.submit(1, GroupRequest::Heartbeat(heartbeat));
    let Some(Ok(Reply::Heartbeat(response))) = consumers.harness.take_reply(response) else {
        panic!("a Heartbeat response")
    };
    assert_eq!(response.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_classic_member_keeps_its_session_timeout_after_a_failover() {
    let mut consumers = Consumers::new();
    consumers.heartbeat("one", None);
    let session_timeout_ms = 60_000;
    consumers.harness.submit(1, GroupRequest::JoinGroup(classic_join(session_timeout_ms)));
    consumers.harness.fail_over();
    let members = |consumers: &Consumers| {
        consumers.harness.shard.replicated_state().consumer_group("g").unwrap().members.len()
    };
    let half = i64::from(session_timeout_ms) / 2;
    consumers.wait_ms(half);
    consumers.heartbeat("one", None);
    consumers.wait_ms(half - 1);
    assert_eq!(members(&consumers), 2);
    consumers.heartbeat("one", None);
    consumers.wait_ms(1);
    assert_eq!(members(&consumers), 1);
}
