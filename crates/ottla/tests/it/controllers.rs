//! Dynamic controller quorums through an operator's commands: voters are added and removed in a running
//! cluster, and tools connect to controllers directly.

use protocol::api::ApiKey;
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::create_topics_response::CreateTopicsResponse;
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::delete_topics_response::DeleteTopicsResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use testkit::{CLUSTER_ID, CONTROLLER, Cluster, eventually, ottla};

use crate::cluster_page::said;
use crate::wire::Connection;

/// Runs a tool that must succeed, and returns its standard output.
fn run(cluster: &Cluster, line: &str) -> String {
    said(cluster.folder.path(), &format!("ottla {line}"))
}

fn tool(cluster: &Cluster, name: &str, broker: i32, rest: &str) -> String {
    run(cluster, &format!("{name} --bootstrap-server {} {rest}", cluster.address(broker)))
}

fn format_and_start(cluster: &mut Cluster, id: i32, settings: &str) {
    cluster.set(id, settings);
    cluster.format(id);
    cluster.start(&[id]);
}

/// Waits until exactly `ids` are voters, all without lag, and returns their directory ids.
fn voters(cluster: &Cluster, broker: i32, ids: &[&str]) -> Vec<String> {
    let line = format!(
        "kafka-metadata-quorum --bootstrap-server {} describe --replication",
        cluster.address(broker)
    );
    let voters = || {
        let table = ottla(&line).1;
        let rows = table.lines().map(|row| row.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let mut voters: Vec<_> = rows
            .filter(|row| row.last().is_some_and(|role| role == "Leader" || role == "Follower"))
            .collect();
        voters.sort();
        voters
    };
    let what = format!("{ids:?} are the voters and have no lag");
    let voters = eventually(&what, voters, |rows| {
        rows.iter().map(|row| &row[0]).eq(ids) && rows.iter().all(|row| row[3] == "0")
    });
    voters.iter().map(|row| row[1].clone()).collect()
}

#[test]
fn a_static_quorum_becomes_dynamic_grows_and_loses_its_first_voter() {
    testkit::long_test!(Replication);
    let mut cluster = Cluster::combined(3).with("default.replication.factor=1\ncontroller.quorum.voters=");
    let [a, b] = [1, 2].map(|id| cluster.controller_address(id));
    let servers = format!("controller.quorum.bootstrap.servers={a},{b}");

    format_and_start(&mut cluster, 1, &format!("controller.quorum.voters=1@{a}"));
    tool(&cluster, "kafka-features", 1, "upgrade --feature kraft.version=1");
    tool(&cluster, "kafka-topics", 1, "--create --topic before");
    cluster.format_flags = "--no-initial-controllers";
    format_and_start(&mut cluster, 2, &servers);
    voters(&cluster, 1, &["1"]);
    tool(&cluster, "kafka-metadata-quorum", 1, "--command-config 2.properties add-controller");
    format_and_start(&mut cluster, 3, &format!("{servers} controller.quorum.auto.join.enable=true"));
    voters(&cluster, 2, &["1", "2", "3"]);

    // A voter that restarts on another port updates its endpoint itself.
    assert!(cluster.stop(3));
    let moved = cluster.named_address("moved");
    let listeners = format!("listeners=PLAINTEXT://{},CONTROLLER://{moved}", cluster.address(3));
    cluster.format_flags = "--no-initial-controllers --ignore-formatted";
    format_and_start(&mut cluster, 3, &listeners);
    let status = || tool(&cluster, "kafka-metadata-quorum", 2, "describe --status");
    eventually("node 3's new endpoint is known", status, |it| it.contains(&moved));

    let directory = &voters(&cluster, 2, &["1", "2", "3"])[0];
    let remove = format!("remove-controller --controller-id 1 --controller-directory-id {directory}");
    tool(&cluster, "kafka-metadata-quorum", 2, &remove);
    assert!(cluster.stop(1));
    voters(&cluster, 3, &["2", "3"]);
    assert_eq!(tool(&cluster, "kafka-cluster unregister", 3, "--id 1"), "Broker 1 is no longer registered.");
    assert_eq!(tool(&cluster, "kafka-topics", 3, "--list"), "before");
    tool(&cluster, "kafka-topics", 3, "--create --topic after --replication-factor 2");
}

#[test]
fn a_controller_is_asked_and_configured_without_any_broker() {
    let mut cluster = Cluster::new(1, 0, "");
    format_and_start(&mut cluster, CONTROLLER, "");
    let address = cluster.address(CONTROLLER);
    let port = address.rsplit_once(':').unwrap().1;
    let tool =
        |name: &str, rest: &str| run(&cluster, &format!("{name} --bootstrap-controller {address} {rest}"));
    assert_eq!(tool("kafka-cluster cluster-id", ""), format!("Cluster ID: {CLUSTER_ID}"));
    assert!(tool("kafka-metadata-quorum", "describe --status").contains("LeaderId:               100"));
    assert!(tool("kafka-features", "describe").contains("metadata.version"));
    let listed = tool("kafka-cluster list-endpoints", "");
    assert!(listed.ends_with(&format!("100        127.0.0.1 {port:<10} null       controller")), "{listed}");
    tool("kafka-configs", "--alter --broker 100 --add-config max.connections=77");
    assert!(tool("kafka-configs", "--describe --broker 100").contains("max.connections=77"));
}

#[test]
fn a_broker_knows_what_was_done_through_it() {
    let cluster = Cluster::new(1, 1, "").started();
    let mut connection = Connection::dial(cluster.servers());
    let listed = |connection: &mut Connection| {
        let all = MetadataRequest { topics: None, ..Default::default() };
        let answer: MetadataResponse = connection.ask(ApiKey::METADATA, 12, &all).unwrap();
        answer.topics.into_iter().filter_map(|topic| topic.name).collect::<Vec<_>>()
    };
    for name in (0..10).map(|round| format!("topic{round}")) {
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: 3,
            replication_factor: 1,
            ..Default::default()
        };
        let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let _: CreateTopicsResponse = connection.ask(ApiKey::CREATE_TOPICS, 7, &create).unwrap();
        assert_eq!(listed(&mut connection), [name.as_str()]);
        let delete =
            DeleteTopicsRequest { topic_names: vec![name], timeout_ms: 30_000, ..Default::default() };
        let _: DeleteTopicsResponse = connection.ask(ApiKey::DELETE_TOPICS, 5, &delete).unwrap();
        assert_eq!(listed(&mut connection), [""; 0]);
    }
}

#[test]
fn a_broker_that_finds_no_controller_gives_up() {
    let cluster = Cluster::new(1, 1, "initial.broker.registration.timeout.ms=200");
    cluster.format(1);
    let why = cluster.refusal(1);
    assert!(why.contains("no active controller was found in 200 ms"), "{why}");
}

#[test]
fn an_unformatted_controller_founds_no_cluster_beside_that_of_its_bootstrap_server() {
    let mut cluster = Cluster::combined(2);
    let first = cluster.controller_address(1);
    cluster =
        cluster.with(&format!("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers={first}"));
    cluster.start(&[1]);
    cluster.await_log(1, "founds a new cluster");
    let refusal = cluster.refusal(2);
    assert!(refusal.contains(&format!("already runs at {first}")), "{refusal}");

    cluster.kill(1);
    cluster.start(&[2]);
    cluster.await_log(2, "founds a new cluster");
}
