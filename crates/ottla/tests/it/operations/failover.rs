//! Failure detection. The session timeout is so long here that a broker is fenced only on proof that its
//! process exited.

use protocol::api::ApiKey;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::MetadataResponse;
use testkit::{CONTROLLER, eventually, free_port, ottla};

use crate::rig::Rig;
use crate::wire::Connection;

const LONG_SESSIONS: &str = "broker.session.timeout.ms=600000";

#[test]
fn a_controller_failover_moves_no_leader_behind_an_unreachable_first_listener() {
    let rig = Rig::new(
        3,
        2,
        &format!(
            "{LONG_SESSIONS} broker.heartbeat.interval.ms=200 listener.security.protocol.map=HOST:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
        ),
    );
    for id in [1, 2] {
        for name in ["listeners", "advertised.listeners"] {
            rig.set(id, &format!("{name}=HOST://localhost:{},PLAINTEXT://{}", free_port(), rig.address(id)));
        }
    }
    let mut rig = rig.started();
    rig.create("t", "1:2");
    rig.write(1, 10);
    let status = rig.tool("kafka-metadata-quorum describe --status");
    let active =
        status.lines().find_map(|line| line.strip_prefix("LeaderId:")).unwrap().trim().parse().unwrap();
    rig.end(active, "-TERM");
    ["after", "later"].into_iter().for_each(|topic| rig.create(topic, "1:2"));
    // Only the end of a heartbeat connection makes the new controller probe a broker again.
    let heartbeats =
        || (CONTROLLER..CONTROLLER + 3).filter(|id| *id != active).map(|id| rig.heartbeats(id)).sum::<u64>();
    let before = heartbeats();
    eventually("the new controller gets heartbeats", heartbeats, |count| *count >= before + 20);
    assert_eq!(rig.partitions("t")[0].leader_epoch, 0);
    rig.end(1, "-KILL");
    eventually("a real exit is still detected", || rig.leader(), |leader| *leader == 2);
}

#[test]
fn a_restarted_broker_ends_the_session_of_its_predecessor() {
    let mut rig = Rig::replicated(LONG_SESSIONS);
    rig.write(3, 10);
    [CONTROLLER, 1, 2, 3].into_iter().for_each(|id| rig.end(id, "-KILL"));
    rig.start(&[1, 2, 3, CONTROLLER]);
    rig.write(1, 10);
    rig.await_records(&[1, 2, 3], 4);
}

#[test]
fn a_copy_of_a_running_broker_cannot_end_its_session() {
    testkit::long_test!(Replication);
    let mut rig = Rig::replicated(LONG_SESSIONS);
    rig.write(1, 10);
    rig.end(3, "-TERM");
    std::fs::remove_dir_all(rig.dir(3)).unwrap();
    assert!(
        std::process::Command::new("cp").arg("-a").args([rig.dir(1), rig.dir(3)]).status().unwrap().success()
    );
    rig.set(3, "node.id=1");
    rig.spawn(3);
    rig.await_log(3, "waiting for the previous session of this node.id to end");
    assert_eq!(rig.partitions("t")[0].leader_epoch, 0);
}

#[test]
fn a_dead_brokers_leaderships_spread_over_all_others() {
    let mut rig = Rig::new(1, 6, "").started();
    rig.tool("kafka-topics --create --topic t --partitions 60 --replication-factor 3");
    rig.end(6, "-KILL");
    let led = || {
        let partitions = rig.partitions("t");
        [1, 2, 3, 4, 5].map(|id| partitions.iter().filter(|partition| partition.leader_id == id).count())
    };
    let counts = eventually("broker 6 is replaced", led, |counts| counts.iter().sum::<usize>() == 60);
    assert_eq!(counts, [12; 5]);
}

#[test]
fn a_broker_without_a_quorum_is_not_ready() {
    let mut rig = Rig::new(1, 1, "broker.session.timeout.ms=3000 broker.heartbeat.interval.ms=300").started();
    eventually("the node is ready", || rig.readyz(1), |it| it.starts_with("HTTP/1.1 200"));
    rig.end(CONTROLLER, "-KILL");
    eventually("the node is not ready", || rig.readyz(1), |it| it.starts_with("HTTP/1.1 503"));
}

#[test]
fn tools_skip_a_bootstrap_server_that_does_not_respond() {
    let rig = Rig::new(1, 1, "").started();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = rig.dir(1).with_extension("client");
    std::fs::write(&config, "default.api.timeout.ms=8000").unwrap();
    let servers = format!("{},{}", silent.local_addr().unwrap(), rig.address(1));
    let (is_ok, output) = ottla(&format!(
        "kafka-topics --list --bootstrap-server {servers} --command-config {}",
        config.display()
    ));
    assert!(is_ok && !output.contains("does not answer"), "{output}");
}

/// `tests/faults/coordinator_kills` runs the real client.
#[test]
fn a_crashed_broker_stays_listed_for_transactional_librdkafka_producers() {
    let mut rig = Rig::new(1, 2, "").started();
    rig.create("t", "2:1");
    rig.create("__transaction_state", "1");
    rig.write(1, 10);
    rig.end(2, "-KILL");
    let listed = |software: &str| {
        let mut connection = Connection::dial(&rig.address(1));
        let request = ApiVersionsRequest {
            client_software_name: software.to_owned(),
            client_software_version: "2.16.0".to_owned(),
            ..Default::default()
        };
        let _: ApiVersionsResponse = connection.ask(ApiKey::API_VERSIONS, 3, &request).unwrap();
        let topics = Some(vec![MetadataRequestTopic { name: Some("t".to_owned()), ..Default::default() }]);
        let request = MetadataRequest { topics, ..Default::default() };
        let response: MetadataResponse = connection.ask(ApiKey::METADATA, 9, &request).unwrap();
        (response.brokers.len(), response.topics[0].partitions[0].leader_id)
    };
    eventually("other clients drop it", || listed("apache-kafka-java"), |found| *found == (1, 1));
    assert_eq!([listed("librdkafka"), listed("confluent-kafka-python")], [(2, 1); 2]);
}

#[test]
fn a_parked_follower_fetch_does_not_hold_back_a_new_partition() {
    let settings =
        "replica.fetch.wait.max.ms=600000 replica.lag.time.max.ms=900000 replica.socket.timeout.ms=900000";
    let rig = Rig::new(1, 2, settings).started();
    // Broker 2 fetches this idle topic from broker 1.
    rig.create("idle", "1:2");
    rig.tool("kafka-producer-perf-test --topic idle --num-records 1 --record-size 1 --throughput -1");
    rig.create("t", "1:2");
    rig.write(1, 10);
    rig.await_records(&[1, 2], 1);
}
