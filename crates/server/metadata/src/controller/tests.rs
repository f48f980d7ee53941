//! Controller tests. Topic responses are compared with those of Apache Kafka 4.4.0, recorded by
//! `testdata/topics/Record.java`.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{NodeId, Offset};
use machine::Stamp;
use protocol::json::{from_json, to_json};
use protocol::messages::alter_partition_request::{self, AlterPartitionRequest, BrokerState};
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use protocol::metadata_record::MetadataRecord;
use protocol::records::config_record::ConfigRecord;
use protocol::records::partition_change_record::PartitionChangeRecord;
use protocol::records::partition_record::PartitionRecord;
use protocol::records::register_broker_record::RegisterBrokerRecord;
use protocol::records::topic_record::TopicRecord;
use serde_json::Value;

use super::partition_leader_election::{BrokerEvent, Defaults, MIN_INSYNC_REPLICAS, elect};
use super::{Access, AllowAll, ControllerReply, ControllerRequest, ControllerRequestBody};
use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::image::{Image, Resource, ResourceType, feature_level};
use crate::testing::{Harness, registration};

const RECORDED: &str = include_str!("../../testdata/topics/recorded.txt");

/// Stable placeholders for topic ids, numbered in order of appearance.
#[derive(Default)]
struct Ids(BTreeMap<String, String>);

impl Ids {
    fn name(&mut self, topic: &Value) {
        let id = topic["topicId"].as_str().unwrap_or("AAAAAAAAAAAAAAAAAAAAAA");
        if id != "AAAAAAAAAAAAAAAAAAAAAA" && !self.0.contains_key(id) {
            self.0.insert(id.to_owned(), format!("ID{}", self.0.len() + 1));
        }
    }

    fn hide(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (id, name)| {
            text.replace(&format!("\"{id}\""), &format!("\"{name}\""))
        })
    }

    fn show(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (id, name)| {
            text.replace(&format!("\"{name}\""), &format!("\"{id}\""))
        })
    }
}

#[test]
fn topics_are_created_and_deleted_as_apache_kafka_does() {
    let mut harness = Harness::serving();
    harness.settings.controller.num_partitions = 3;
    harness.open().expect("the same directory");
    harness.run();
    harness.register(1, 2);
    harness.heartbeat(1);
    let mut ids = Ids::default();
    for line in RECORDED.lines() {
        let columns: Vec<_> = line.split('\t').collect();
        let [api, version, request, recorded] = columns[..] else { panic!("four columns: {line}") };
        let version: i16 = version.parse().expect("a version");
        let request: Value = serde_json::from_str(&ids.show(request)).expect("JSON");
        let is_first = ids.0.is_empty();
        let body = match api {
            "CreateTopics" => {
                ControllerRequestBody::CreateTopics(from_json(&request, version).expect("a request"))
            }
            "DeleteTopics" => {
                ControllerRequestBody::DeleteTopics(from_json(&request, version).expect("a request"))
            }
            other => panic!("{other}"),
        };
        let request =
            ControllerRequest { body, api_version: version, access: Arc::new(AllowAll), client: None };
        let reply = match harness.call_as(request) {
            ControllerReply::CreateTopics(response) => to_json(&response, version),
            ControllerReply::DeleteTopics(response) => to_json(&response, version),
            other => panic!("{other:?}"),
        };
        let reply = comparable(reply.expect("JSON"), is_first, &mut ids);
        let recorded = sorted(serde_json::from_str(recorded).expect("JSON"));
        assert_eq!(ids.hide(&reply.to_string()), recorded.to_string(), "{line}");
    }
}

/// Normalizes a response as the recorder does, which drops default configs after the first topic.
fn comparable(mut response: Value, is_first: bool, ids: &mut Ids) -> Value {
    if let Some(topics) = response.get_mut("topics").and_then(Value::as_array_mut) {
        for topic in topics {
            // The first topic of the recording is the only one with its default configs.
            if let Some(configs) =
                topic.get_mut("configs").and_then(Value::as_array_mut).filter(|_| !is_first)
            {
                configs.retain(|config| config["configSource"] == 1);
            }
            ids.name(topic);
        }
    }
    sorted(response)
}

/// Sorts the topics, because Kafka's response order is unspecified.
fn sorted(mut response: Value) -> Value {
    let list = if response.get("topics").is_some() { "topics" } else { "responses" };
    if let Some(topics) = response.get_mut(list).and_then(Value::as_array_mut) {
        topics.sort_by_key(|topic| topic["name"].to_string());
    }
    response
}

/// Authorizes by topic name: `create`, `delete` and `configs` in it grant those operations, and `hidden`
/// denies DESCRIBE.
struct ByName;

impl Access for ByName {
    fn may_create(&self, topic: &str) -> bool {
        topic.contains("create")
    }

    fn may_alter(&self, topic: &str) -> bool {
        topic.contains("delete")
    }

    fn may_delete(&self, topic: &str) -> bool {
        topic.contains("delete")
    }

    fn may_describe(&self, topic: &str) -> bool {
        !topic.contains("hidden")
    }

    fn may_describe_configs(&self, topic: &str) -> bool {
        topic.contains("configs")
    }
}

fn creation(names: &[&str]) -> ControllerRequestBody {
    let topic = |name: &&str| CreatableTopic {
        name: (*name).to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = names.iter().map(topic).collect();
    ControllerRequestBody::CreateTopics(CreateTopicsRequest { topics, ..Default::default() })
}

#[test]
fn unauthorized_topics_are_rejected_without_leaking_details() {
    let mut harness = Harness::serving();
    let as_caller = |body: ControllerRequestBody| ControllerRequest {
        body,
        api_version: 7,
        access: Arc::new(ByName),
        client: None,
    };
    let body = creation(&[
        "create-delete-configs",
        "create-only",
        "denied",
        "create-delete-hidden",
        "create-delete",
    ]);
    let ControllerReply::CreateTopics(created) = harness.call_as(as_caller(body)) else { panic!("topics") };
    let responses: Vec<_> = created
        .topics
        .iter()
        .map(|topic| {
            let configs = topic.configs.as_ref().is_some_and(|configs| !configs.is_empty());
            (&*topic.name, topic.error_code.0, topic.topic_config_error_code.0, topic.num_partitions, configs)
        })
        .collect();
    let expect = [
        ("create-delete-configs", 0, 0, 1, true),
        ("create-only", 0, 29, -1, false),
        ("create-delete-hidden", 0, 29, -1, false),
        ("create-delete", 0, 29, -1, false),
        ("denied", 29, 0, -1, false),
    ];
    assert_eq!(responses, expect);

    let image = harness.image();
    let id = |name: &str| image.topic_by_name(name).expect("created").id.0;
    let by_id = |name: &str| DeleteTopicState { name: None, topic_id: id(name) };
    let by_name = |name: &str| DeleteTopicState { name: Some(name.to_owned()), ..Default::default() };
    let topics = vec![
        by_id("create-only"),
        by_id("create-delete-hidden"),
        by_id("create-delete"),
        by_name("create-delete-hidden"),
        by_name("create-delete-configs"),
        by_name("hidden-unknown"),
        by_name("unknown"),
    ];
    let body = ControllerRequestBody::DeleteTopics(DeleteTopicsRequest { topics, ..Default::default() });
    let ControllerReply::DeleteTopics(deleted) = harness.call_as(as_caller(body)) else { panic!("topics") };
    let mut responses: Vec<_> = deleted
        .responses
        .iter()
        .map(|topic| (topic.name.as_deref().unwrap_or("-"), topic.error_code.0))
        .collect();
    responses.sort_unstable();
    let expect = [
        ("-", 29),
        ("create-delete", 0),
        ("create-delete-configs", 0),
        ("create-delete-hidden", 29),
        ("create-only", 29),
        ("hidden-unknown", 29),
        ("unknown", 3),
    ];
    assert_eq!(responses, expect);
}

#[test]
fn deletion_can_be_switched_off() {
    let mut harness = Harness::new();
    harness.settings.controller.delete_topic_enable = false;
    harness.open().expect("formatted");
    harness.run();
    for (api_version, code, message) in [
        (1, 42, "This version does not support topic deletion."),
        (3, 73, "Topic deletion is disabled."),
        (6, 73, "Topic deletion is disabled."),
    ] {
        let topic_names = vec!["a".to_owned()];
        let body =
            ControllerRequestBody::DeleteTopics(DeleteTopicsRequest { topic_names, ..Default::default() });
        let request = ControllerRequest { body, api_version, access: Arc::new(AllowAll), client: None };
        let ControllerReply::DeleteTopics(reply) = harness.call_as(request) else { panic!("a reply") };
        let response = &reply.responses[0];
        assert_eq!((response.error_code.0, response.error_message.as_deref()), (code, Some(message)));
    }
}

/// Returns an image with brokers 1 to 3, of which `fenced` are fenced, and one partition on all three.
fn partition(fenced: &[i32], isr: &[i32], elr: &[i32], leader: i32, unclean: bool) -> Image {
    let mut records = Vec::new();
    for id in 1..=3 {
        records.push(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: id,
            fenced: fenced.contains(&id),
            ..Default::default()
        }));
    }
    records.push(MetadataRecord::Topic(TopicRecord { name: "a".to_owned(), ..Default::default() }));
    records.push(MetadataRecord::Partition(PartitionRecord {
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        leader,
        eligible_leader_replicas: (!elr.is_empty()).then(|| elr.to_vec()),
        ..Default::default()
    }));
    records.push(MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: "a".to_owned(),
        name: "unclean.leader.election.enable".to_owned(),
        value: Some(unclean.to_string()),
        ..Default::default()
    }));
    let mut image = Image::empty("cluster");
    for record in &records {
        let stamp = Stamp::new(Offset(image.offset().0 + 1), image.epoch());
        image.replay(stamp, record).expect("records that fit");
    }
    image
}

const DEFAULTS: Defaults = Defaults { unclean: false, min_insync_replicas: 1 };

/// Like `partition`, with ELR enabled. If there is no leader, all brokers are fenced.
fn partition_with_elr(isr: &[i32], elr: &[i32], last_known: &[i32], leader: i32) -> Image {
    let fenced: &[i32] = if leader == -1 { &[1, 2, 3] } else { &[] };
    let mut image = partition(fenced, isr, elr, leader, false);
    let known = PartitionChangeRecord { last_known_elr: Some(last_known.to_vec()), ..Default::default() };
    for record in [feature_level(ELIGIBLE_LEADER_REPLICAS, 1), MetadataRecord::PartitionChange(known)] {
        let stamp = Stamp::new(Offset(image.offset().0 + 1), image.epoch());
        image.replay(stamp, &record).expect("records that fit");
    }
    image
}

#[test]
fn with_elr_the_last_member_of_an_isr_stays_eligible_unless_it_may_have_lost_records() {
    let check =
        |image: &Image, change: BrokerEvent, min_insync_replicas: i32, expect: PartitionChangeRecord| {
            let records = elect(image, change, Defaults { min_insync_replicas, ..DEFAULTS }, None);
            assert_eq!(records, [MetadataRecord::PartitionChange(expect)]);
        };
    let change = |leader: i32, isr: Option<&[i32]>, elr: Option<&[i32]>, last_known: Option<&[i32]>| {
        PartitionChangeRecord {
            leader,
            isr: isr.map(<[i32]>::to_vec),
            eligible_leader_replicas: elr.map(<[i32]>::to_vec),
            last_known_elr: last_known.map(<[i32]>::to_vec),
            ..Default::default()
        }
    };
    let (same, none) = (-2, -1);
    let leaving = |id: i32| BrokerEvent::leaving(NodeId(id));
    let unclean = |id: i32| BrokerEvent::unclean(NodeId(id));
    let joining = |id: i32| BrokerEvent::joining(NodeId(id));
    // A clean shutdown and restart.
    let whole = partition_with_elr(&[1], &[], &[], 1);
    check(&whole, leaving(1), 1, change(none, Some(&[]), Some(&[1]), Some(&[1])));
    let stopped = partition_with_elr(&[], &[1], &[1], -1);
    check(&stopped, joining(1), 1, change(1, Some(&[1]), Some(&[]), Some(&[])));
    assert_eq!(elect(&stopped, joining(2), DEFAULTS, None), []);
    // After an unclean shutdown it can be elected only as the last known leader, and is then RECOVERING.
    check(&whole, unclean(1), 1, change(none, Some(&[]), None, Some(&[1])));
    check(&stopped, unclean(1), 1, change(same, None, Some(&[]), None));
    let recovering =
        PartitionChangeRecord { leader_recovery_state: 1, ..change(1, Some(&[1]), None, Some(&[])) };
    let killed = partition_with_elr(&[], &[], &[1], -1);
    check(&killed, joining(1), 1, recovering);
    assert_eq!(elect(&killed, joining(2), DEFAULTS, None), []);
    // The other ELR members stay eligible.
    let both = partition_with_elr(&[], &[1, 2], &[], -1);
    check(&both, joining(2), 2, change(2, Some(&[2]), Some(&[1]), None));
    // The last ISR member of a leaderless partition stays the last known candidate after an unclean start.
    let leaderless = partition_with_elr(&[1], &[], &[], -1);
    check(&leaderless, unclean(1), 1, change(same, Some(&[]), None, Some(&[1])));
    // A replica leaving the ISR joins the ELR only if the ISR falls below `min.insync.replicas`.
    let two = partition_with_elr(&[1, 2], &[], &[], 1);
    check(&two, leaving(2), 2, change(same, Some(&[1]), Some(&[2]), None));
    check(&two, leaving(2), 1, change(same, Some(&[1]), None, None));
    // An unclean replica becomes a last known candidate (KIP-966), in case the last leader loses its disk.
    check(&two, unclean(2), 2, change(same, Some(&[1]), None, Some(&[2])));
    check(&partition_with_elr(&[1], &[2], &[], 1), unclean(2), 2, change(same, None, Some(&[]), Some(&[2])));
}

#[test]
fn elections_prefer_the_isr_then_the_elr_then_unclean_if_enabled() {
    let check = |image: &Image, change: BrokerEvent, expect: Option<PartitionChangeRecord>| {
        let records = elect(image, change, DEFAULTS, None);
        assert_eq!(records, expect.map(MetadataRecord::PartitionChange).into_iter().collect::<Vec<_>>());
    };
    let change = |leader: i32, isr: Option<&[i32]>| {
        Some(PartitionChangeRecord { leader, isr: isr.map(<[i32]>::to_vec), ..Default::default() })
    };
    let (same, none) = (-2, -1);
    let leaving = |id: i32| BrokerEvent::leaving(NodeId(id));
    let joining = |id: i32| BrokerEvent::joining(NodeId(id));
    // Removing a follower shrinks the ISR and keeps the leader.
    check(&partition(&[], &[1, 2, 3], &[], 1, false), leaving(3), change(same, Some(&[1, 2])));
    check(&partition(&[], &[1, 2], &[], 1, false), leaving(3), None);
    // The new leader is the first active ISR member in assignment order.
    check(&partition(&[], &[3, 2, 1], &[], 1, false), leaving(1), change(2, Some(&[3, 2])));
    check(&partition(&[2], &[1, 2, 3], &[], 1, false), leaving(1), change(3, Some(&[2, 3])));
    // With no candidate there is no leader, and the ISR keeps its last member.
    check(&partition(&[], &[1], &[], 1, false), leaving(1), change(none, None));
    check(&partition(&[1, 2, 3], &[1], &[], -1, false), joining(2), None);
    check(&partition(&[1, 2, 3], &[1], &[], -1, false), joining(1), change(1, None));
    // Unclean, where the topic allows it.
    let mut unclean = change(2, Some(&[2])).expect("a change");
    unclean.leader_recovery_state = 1;
    check(&partition(&[], &[1], &[], 1, true), leaving(1), Some(unclean.clone()));
    // With an empty ISR, an ELR member is elected cleanly.
    let mut eligible = change(3, Some(&[3])).expect("a change");
    eligible.eligible_leader_replicas = Some(Vec::new());
    check(&partition(&[1, 2, 3], &[], &[3], -1, false), joining(3), Some(eligible));
    check(&partition(&[1, 2, 3], &[], &[3], -1, false), joining(2), None);
}

#[test]
fn alter_partition_requires_the_current_leader_and_partition_epochs() {
    let mut harness = Harness::serving();
    harness.call(creation(&["a"]));
    let image = harness.image();
    let (topic, broker) =
        (image.topic_by_name("a").expect("created").id.0, image.broker(NodeId(1)).expect("it is there"));
    // The controller's leader epoch and partition epoch are both 0.
    let mut check = |leader_epoch: i32, partition_epoch: i32, expect: ErrorCode| {
        let partition = alter_partition_request::PartitionData {
            leader_epoch,
            partition_epoch,
            new_isr_with_epochs: vec![BrokerState { broker_id: 1, broker_epoch: broker.epoch.0 }],
            ..Default::default()
        };
        let topics =
            vec![alter_partition_request::TopicData { topic_id: topic, partitions: vec![partition; 2] }];
        let request = AlterPartitionRequest { broker_id: 1, broker_epoch: broker.epoch.0, topics };
        let ControllerReply::AlterPartition(reply) =
            harness.call(ControllerRequestBody::AlterPartition(request))
        else {
            panic!("a reply")
        };
        let code = reply.topics[0].partitions[0].error_code;
        assert_eq!((reply.error_code, code), (ErrorCode::NONE, expect), "{leader_epoch} {partition_epoch}");
        assert_eq!(reply.topics[0].partitions[1].error_code, ErrorCode::INVALID_REQUEST, "a repeated entry");
    };
    // Newer epochs than the controller's.
    check(1, 0, ErrorCode::NOT_CONTROLLER);
    check(0, 1, ErrorCode::NOT_CONTROLLER);
    // Stale epochs.
    check(-1, 0, ErrorCode::FENCED_LEADER_EPOCH);
    check(0, -1, ErrorCode::INVALID_UPDATE_VERSION);
    check(0, 0, ErrorCode::NONE);
}

#[test]
fn with_eligible_leader_replicas_there_is_one_minimum_for_all_brokers() {
    let mut harness = Harness::serving();
    let level = |harness: &mut Harness, level: i16| {
        let update = FeatureUpdateKey {
            feature: ELIGIBLE_LEADER_REPLICAS.to_owned(),
            max_version_level: level,
            upgrade_type: if level == 0 { 2 } else { 1 },
            allow_downgrade: level == 0,
        };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        let ControllerReply::UpdateFeatures(reply) =
            harness.call(ControllerRequestBody::UpdateFeatures(request))
        else {
            panic!("a reply")
        };
        assert_eq!((reply.error_code, reply.error_message), (ErrorCode::NONE, None));
    };
    level(&mut harness, 0);
    let set = |broker: &str, value: Option<&str>| AlterConfigsResource {
        resource_type: ResourceType::Broker.number(),
        resource_name: broker.to_owned(),
        configs: vec![AlterableConfig {
            name: MIN_INSYNC_REPLICAS.to_owned(),
            config_operation: i8::from(value.is_none()),
            value: value.map(str::to_owned),
        }],
    };
    let resources = vec![set("1", Some("2")), set("", None)];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    harness.call(ControllerRequestBody::IncrementalAlterConfigs(request));
    let minimum = |harness: &mut Harness, broker: &str| {
        harness.image().config(&Resource::broker(broker)).get(MIN_INSYNC_REPLICAS).map(ToString::to_string)
    };
    assert_eq!((minimum(&mut harness, "1").as_deref(), minimum(&mut harness, "")), (Some("2"), None));
    level(&mut harness, 1);
    assert_eq!((minimum(&mut harness, "1"), minimum(&mut harness, "").as_deref()), (None, Some("1")));
}

#[test]
fn a_feature_level_is_finalized_only_if_every_broker_supports_it() {
    let mut harness = Harness::serving();
    let update = |harness: &mut Harness, level: i16| {
        let update = FeatureUpdateKey {
            feature: ELIGIBLE_LEADER_REPLICAS.to_owned(),
            max_version_level: level,
            upgrade_type: if level == 0 { 2 } else { 1 },
            allow_downgrade: level == 0,
        };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        let ControllerReply::UpdateFeatures(reply) =
            harness.call(ControllerRequestBody::UpdateFeatures(request))
        else {
            panic!("an UpdateFeatures response")
        };
        (reply.error_code, harness.image().feature(ELIGIBLE_LEADER_REPLICAS))
    };
    assert_eq!(update(&mut harness, 0), (ErrorCode::NONE, 0));
    let mut older = registration(2, 2);
    older.features.retain(|feature| feature.name != ELIGIBLE_LEADER_REPLICAS);
    harness.call(ControllerRequestBody::RegisterBroker(older));
    assert_eq!(update(&mut harness, 1), (ErrorCode::INVALID_UPDATE_VERSION, 0));
    harness.register(2, 2);
    assert_eq!(update(&mut harness, 1), (ErrorCode::NONE, 1));
}
