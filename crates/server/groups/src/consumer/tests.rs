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

use super::member::Profile;
use super::partitions::{Place, by_topic};
use super::*;
use crate::list::GroupState;
use crate::request::{Reply, Verb};
use crate::testing::Play;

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

pub(super) fn reader(id: &str, topics: &[&str]) -> GroupRecord {
    let names = topics.iter().map(|topic| (*topic).to_owned()).collect();
    let profile =
        Profile { subscribed_topic_names: names, classic_member_metadata: None, ..Profile::default() };
    records::profile("g", id, Some(&profile))
}

const SESSION_TIMEOUT_MS: i64 = 45_000;

/// A model consumer: it owns what it is assigned, and immediately revokes everything else.
#[derive(Debug, Default)]
struct Consumer {
    epoch: i32,
    works_on: BTreeSet<Place>,
    asked: Option<Ticket>,
    /// The send time of the last heartbeat that succeeded.
    heard: MonoTime,
    sent: MonoTime,
    leaves: bool,
}

struct Consumers {
    play: Play,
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
        Self { play: Play::new(image(), &configs), consumers: BTreeMap::new(), epoch: 0 }
    }

    fn ask(&mut self, name: &str, request: ConsumerGroupHeartbeatRequest) {
        let request =
            ConsumerGroupHeartbeatRequest { group_id: "g".to_owned(), member_id: name.to_owned(), ..request };
        let sent = self.play.now.mono;
        let ticket = self.play.ask(1, Verb::ConsumerGroupHeartbeat(request));
        let consumer = self.consumers.get_mut(name).expect("it asks");
        (consumer.asked, consumer.sent) = (Some(ticket), sent);
    }

    /// Sends a heartbeat. `topics` changes the subscription.
    fn heartbeat(&mut self, name: &str, topics: Option<&[&str]>) {
        let consumer = self.consumers.entry(name.to_owned()).or_default();
        if consumer.asked.is_some() {
            return;
        }
        let joins = consumer.epoch == 0;
        let topics = topics.or(joins.then_some(&["t"]));
        let owned = by_topic(consumer.works_on.iter().copied())
            .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: consumer.epoch,
            rebalance_timeout_ms: if joins { 300_000 } else { -1 },
            subscribed_topic_names: topics
                .map(|topics| topics.iter().map(|topic| (*topic).to_owned()).collect()),
            topic_partitions: Some(owned.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        self.ask(name, request);
        self.listen();
    }

    fn leave(&mut self, name: &str) {
        let Some(consumer) = self.consumers.get_mut(name) else { return };
        if consumer.asked.is_some() || consumer.epoch == 0 {
            return;
        }
        consumer.works_on.clear();
        consumer.leaves = true;
        self.ask(name, ConsumerGroupHeartbeatRequest { member_epoch: -1, ..Default::default() });
        self.listen();
    }

    /// Delivers the responses to the consumers, and checks the invariants.
    fn listen(&mut self) {
        let now = self.play.now.mono;
        for (name, consumer) in &mut self.consumers {
            if let Some(answer) = consumer.asked.and_then(|ticket| self.play.answer(ticket)) {
                consumer.asked = None;
                if let Ok(Reply::ConsumerGroupHeartbeat(answer)) = answer {
                    consumer.hear(name, answer);
                }
            }
            // Its session may have expired, so the consumer drops its partitions and rejoins.
            if consumer.asked.is_none() && now.since(consumer.heard).as_millis() as i64 >= SESSION_TIMEOUT_MS
            {
                *consumer = Consumer::default();
            }
        }
        let mut taken = BTreeSet::new();
        for place in self.consumers.values().flat_map(|consumer| &consumer.works_on) {
            assert!(taken.insert(*place), "{place:?} belongs to one member");
        }
        let epoch = self.play.shard.committed().consumer_group("g").map_or(0, |group| group.epoch);
        assert!(epoch >= self.epoch, "the group's epoch never falls");
        self.epoch = epoch;
    }

    fn wait_ms(&mut self, ms: i64) {
        self.play.wait_ms(ms);
        self.listen();
    }
}

impl Consumer {
    fn hear(&mut self, name: &str, answer: ConsumerGroupHeartbeatResponse) {
        if !answer.error_code.is_none() {
            assert!(
                [ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::GROUP_ID_NOT_FOUND]
                    .contains(&answer.error_code),
                "{name}: {answer:?}"
            );
            *self = Self::default();
            return;
        }
        if std::mem::take(&mut self.leaves) {
            *self = Self::default();
            return;
        }
        assert!(answer.member_epoch >= self.epoch, "the epoch of {name} never falls");
        self.epoch = answer.member_epoch;
        self.heard = self.sent;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.iter();
            let places = topics
                .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)));
            self.works_on = places.collect();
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
        3 => (0..4usize, 0..4usize).prop_map(|(who, what)| Step::Subscribe(who, what)),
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
                Step::Heartbeat(who) => consumers.heartbeat(NAMES[who], None),
                Step::Subscribe(who, what) => consumers.heartbeat(NAMES[who], Some(TOPICS[what])),
                Step::Leave(who) => consumers.leave(NAMES[who]),
                Step::Wait(ms) => consumers.wait_ms(ms),
                Step::Lag => consumers.play.commits = false,
                Step::Commit => {
                    consumers.play.commits = true;
                    consumers.play.commit();
                }
                Step::FailAppends => {
                    let first = consumers.play.shard.high_watermark();
                    consumers.play.fail(first);
                }
                Step::FailOver => consumers.play.fail_over(),
            }
            consumers.listen();
        }
        // Without further faults, every member converges to its target assignment.
        consumers.play.commits = true;
        consumers.play.commit();
        consumers.listen();
        for _ in 0..20 {
            for name in NAMES {
                consumers.heartbeat(name, None);
            }
        }
        let group = consumers.play.shard.hard().consumer_group("g").expect("they are in it");
        prop_assert_eq!(group.state(), GroupState::Stable);
        for name in NAMES {
            let told: BTreeSet<Place> = group.targets.get(name).into_iter().flat_map(|target| target.iter().copied()).collect();
            prop_assert_eq!(&consumers.consumers[name].works_on, &told);
        }
    }
}

#[test]
fn partitions_are_shared_out_once_per_interval() {
    let mut consumers = Consumers::new();
    consumers.play = Play::new(image(), &[("group.consumer.assignment.interval.ms", "1000")]);
    let epochs = |consumers: &Consumers| {
        let group = consumers.play.shard.hard().consumer_group("g").unwrap();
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
fn another_leader_goes_on_in_every_state_of_a_member() {
    let mut consumers = Consumers::new();
    let state = |consumers: &mut Consumers, name: &str, expect: MemberState| {
        consumers.play.fail_over();
        let group = consumers.play.shard.hard().consumer_group("g").unwrap();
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
    assert_eq!(consumers.play.shard.hard().consumer_group("g").unwrap().members.len(), 2);
    consumers.wait_ms(1);
    assert!(
        consumers.play.shard.hard().consumer_group("g").unwrap().members.is_empty(),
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
fn a_group_that_went_back_shares_all_out_under_another_leader() {
    let mut consumers = Consumers::new();
    consumers.heartbeat("one", None);
    let joined = consumers.play.ask(1, Verb::JoinGroup(classic_join(60_000)));
    let Some(Ok(Reply::JoinGroup(joined))) = consumers.play.answer(joined) else { panic!("it joins") };
    consumers.ask("one", ConsumerGroupHeartbeatRequest { member_epoch: -1, ..Default::default() });
    assert!(consumers.play.shard.hard().consumer_group("g").is_none(), "a classic member alone is left");
    consumers.play.fail_over();
    let heartbeat = HeartbeatRequest {
        group_id: "g".to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..HeartbeatRequest::default()
    };
    let heard = consumers.play.ask(1, Verb::Heartbeat(heartbeat));
    let Some(Ok(Reply::Heartbeat(heard))) = consumers.play.answer(heard) else { panic!("it is heard") };
    assert_eq!(heard.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_classic_member_keeps_its_own_session_under_another_leader() {
    let mut consumers = Consumers::new();
    consumers.heartbeat("one", None);
    let session_timeout_ms = 60_000;
    consumers.play.ask(1, Verb::JoinGroup(classic_join(session_timeout_ms)));
    consumers.play.fail_over();
    let members =
        |consumers: &Consumers| consumers.play.shard.hard().consumer_group("g").unwrap().members.len();
    let half = i64::from(session_timeout_ms) / 2;
    consumers.wait_ms(half);
    consumers.heartbeat("one", None);
    consumers.wait_ms(half - 1);
    assert_eq!(members(&consumers), 2);
    consumers.heartbeat("one", None);
    consumers.wait_ms(1);
    assert_eq!(members(&consumers), 1);
}
