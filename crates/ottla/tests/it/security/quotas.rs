//! Quotas as clients see them. Only lower bounds of times are asserted.

use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use protocol::api::ApiKey;
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::create_topics_response::CreateTopicsResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use testkit::eventually;

use super::{Site, log_in};
use crate::wire::Connection;

#[test]
fn byte_rates_delay_a_client_and_lose_nothing() {
    testkit::long_test!(Security);
    let site = Site::start("quota.window.num=2");
    // The user's own quota takes precedence, or this would take days.
    site.sh("ottla kafka-configs @admin --alter --client-defaults --add-config producer_byte_rate=1,consumer_byte_rate=1
        ottla kafka-configs @admin --alter --user admin --add-config producer_byte_rate=200000,consumer_byte_rate=200000
        ottla kafka-topics @admin --create --topic t --partitions 3; seq -f %01000g 1000 >sent");
    for line in [
        "ottla kafka-console-producer @admin --topic t <sent",
        "ottla kafka-console-consumer @admin --topic t --from-beginning --max-messages 1000 | sort | cmp sent",
    ] {
        let start = Instant::now();
        site.sh(&format!("timeout 100 {line}"));
        assert!(start.elapsed() > Duration::from_secs(3), "{line}");
    }
}

#[test]
fn request_time_is_reported_and_enforced_for_one_user() {
    let site = Site::start("");
    site.sh("ottla kafka-configs @admin --alter --user alice --add-config request_percentage=0.001");
    let throttle = |connection: &mut Connection| {
        connection
            .ask::<_, MetadataResponse>(ApiKey::METADATA, 12, &MetadataRequest::default())
            .unwrap()
            .throttle_time_ms
    };
    let (mut alice, mut guest) = (log_in(&site.raw, "alice"), log_in(&site.raw, "guest"));
    eventually("the throttle time reaches its maximum", || throttle(&mut alice), |ms| *ms == 1000);
    let start = Instant::now();
    assert_eq!(
        [throttle(&mut alice), throttle(&mut alice), throttle(&mut guest), throttle(&mut guest)],
        [1000, 1000, 0, 0]
    );
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[test]
fn mutations_beyond_the_quota_are_refused_or_for_old_clients_delayed() {
    let site = Site::start("");
    site.sh("ottla kafka-configs @admin --alter --user-defaults --add-config controller_mutation_rate=0.1");
    let results = [("a", 7), ("b", 7), ("c", 5)].map(|(name, version)| {
        let topics = vec![CreatableTopic {
            name: name.into(),
            num_partitions: 10,
            replication_factor: 1,
            ..Default::default()
        }];
        let response: CreateTopicsResponse = log_in(&site.raw, "admin")
            .ask(ApiKey::CREATE_TOPICS, version, &CreateTopicsRequest { topics, ..Default::default() })
            .unwrap();
        (response.topics[0].error_code, response.throttle_time_ms > 0)
    });
    assert_eq!(
        results,
        [(ErrorCode::NONE, false), (ErrorCode::THROTTLING_QUOTA_EXCEEDED, true), (ErrorCode::NONE, true)]
    );
}

#[test]
fn connection_rates_delay_a_listener_and_refuse_an_address() {
    testkit::long_test!(Security);
    let (site, start) =
        (Site::start("listener.name.controller.max.connection.creation.rate=1"), Instant::now());
    assert!((0..14).all(|_| Connection::dial(&site.controller).is_served()));
    assert!(start.elapsed() > Duration::from_secs(3));
    site.sh("ottla kafka-configs @admin --alter --ip 127.0.0.1 --add-config connection_creation_rate=1");
    let served = (0..100).take_while(|_| Connection::dial(&site.raw).is_served()).count();
    assert!((10..100).contains(&served), "{served}");
}

#[test]
fn top_needs_describe_on_the_cluster_and_names_users() {
    let site = Site::start("");
    let _guest = log_in(&site.raw, "guest").is_served();
    site.fails("ottla top @alice", "needs Describe on the cluster");
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Describe --cluster
        ottla produce hidden x @admin");
    let clients = eventually("alice may look", || site.try_sh("ottla top @alice"), Result::is_ok).unwrap();
    assert!(clients.lines().any(|line| line.starts_with("alice ")), "{clients}");
    assert!(!site.sh("ottla top --topics @alice").contains("hidden"));
}
