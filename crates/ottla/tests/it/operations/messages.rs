//! What logs, tools and health checks report.

use base::error_code::ErrorCode;
use testkit::{CONTROLLER, eventually, ottla};

use crate::rig::{Rig, batch};

const CONSUME: &str = "kafka-console-consumer --topic t --group g --timeout-ms 2000";

#[test]
fn a_grown_cluster_reports_the_settings_of_its_first_day() {
    let rig = Rig::new(1, 2, "offsets.topic.replication.factor=1 offsets.topic.num.partitions=1");
    rig.set(2, "min.insync.replicas=2");
    let rig = rig.started();
    rig.await_log(
        2,
        "kafka-configs --alter --entity-type brokers --entity-default --add-config min.insync.replicas=2",
    );
    rig.try_tool(CONSUME);
    rig.await_status(false, "internal topic __consumer_offsets has replication factor 1");
    let page = rig.readyz(1);
    assert!(page.contains("200 OK") && page.contains("warning: internal topic"), "{page}");
}

#[test]
fn a_controller_name_that_does_not_resolve_is_logged() {
    // A label of this length is rejected without a DNS query.
    let name = "x".repeat(70);
    let mut rig = Rig::new(1, 1, &format!("controller.quorum.voters={CONTROLLER}@{name}.invalid:9093"));
    rig.format(1);
    rig.spawn(1);
    rig.await_log(1, &format!("{name}.invalid:9093 cannot be reached: failed to lookup"));
}

#[test]
fn a_group_that_waits_for_the_offsets_topic_is_explained_once() {
    let rig = Rig::new(1, 1, "").started();
    rig.try_tool(CONSUME);
    rig.await_log(1, "see offsets.topic.replication.factor");
    assert_eq!(rig.log(1).matches("cannot create topic __consumer_offsets").count(), 1);
}

#[test]
fn add_controller_takes_a_node_file_without_warnings() {
    let rig = Rig::new(1, 1, "").started();
    let (_, said) = rig
        .try_tool(&format!("kafka-metadata-quorum --command-config {} add-controller", rig.file(CONTROLLER)));
    assert!(said.contains("kraft.version") && !said.contains("no effect"), "{said}");
}

#[test]
fn a_stalled_high_watermark_is_reported() {
    testkit::long_test!(Tools);
    let rig = Rig::replicated("broker.session.timeout.ms=600000 replica.lag.time.max.ms=600000");
    rig.write(1, 10);
    rig.await_isr(&[1, 2, 3]);
    rig.signal(3, "-STOP");
    assert_eq!(rig.produce_to(1, &[0], &batch(10, None), 5_500), ErrorCode::REQUEST_TIMED_OUT);
    eventually(
        "/readyz reports the stall",
        || rig.readyz(1),
        |response| response.contains("t-0: the high watermark is stalled"),
    );
    assert!(rig.readyz(1).contains("200 OK"), "a follower's fault leaves the leader ready");
    rig.signal(3, "-CONT");
    rig.await_status(true, "healthy");
}

#[test]
fn status_and_the_producer_name_min_isr_although_internal_partitions_lack_replicas_too() {
    testkit::long_test!(Tools);
    let settings = "min.insync.replicas=2 offsets.topic.replication.factor=2 offsets.topic.num.partitions=12";
    let mut rig = Rig::new(1, 2, settings).started();
    rig.create("t", "1:2");
    rig.tool("group reset g --topic t --to 0 --yes");
    rig.await_status(true, "healthy: 13 partitions");
    rig.end(2, "-TERM");
    rig.await_status(false, "t-0, __consumer_offsets-0, __consumer_offsets-1 and 10 more: the ISR is below");
    rig.await_status(false, "\n\n  t-0: 1 leads, 2 is away\n");
    let produce = "kafka-producer-perf-test --topic t --num-records 1 --record-size 1 --throughput -1 \
                   --command-property delivery.timeout.ms=1500 request.timeout.ms=1000";
    // On a busy machine, a batch can expire before its first response.
    eventually(
        "the producer names the last error",
        || rig.try_tool(produce),
        |(_, said)| said.contains("failed: Messages are rejected since there are fewer in-sync"),
    );
}

#[test]
fn a_reassignment_to_a_dead_broker_can_be_cancelled() {
    let mut rig = Rig::new(1, 2, "").started();
    rig.create("t", "1");
    rig.write(5, 500_000);
    let reassign = rig.reassignment(r#""replicas":[1,2]"#);
    rig.tool(&format!("{reassign} --execute --throttle 1000"));
    rig.end(2, "-TERM");
    assert!(rig.tool(&format!("{reassign} --cancel")).contains("Broker 2 is down"));
    assert_eq!(rig.partitions("t")[0].replica_nodes, [1]);
}

#[test]
fn an_unknown_plugin_class_stops_the_start() {
    for name in ["group.consumer.assignors", "replica.selector.class"] {
        let rig = Rig::new(1, 1, &format!("{name}=com.example.Mine"));
        let (ok, said) = ottla(&format!("server {}", rig.file(1)));
        assert!(!ok && said.contains(&format!("{name} is com.example.Mine")), "{said}");
    }
}

#[test]
fn status_never_ignores_an_address() {
    let rig = Rig::new(1, 1, "").started();
    let address = rig.address(1);
    let (_, report) = ottla(&format!("status -b {address}"));
    assert!(report.contains(&address), "{report}");
    let (is_ok, message) = ottla(&format!("status {address}"));
    assert!(!is_ok && message.contains(&format!("Unexpected argument '{address}'")), "{message}");
}
