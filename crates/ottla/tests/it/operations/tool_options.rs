//! Options and outputs of the tools that scripts written for Apache Kafka rely on.

use protocol::api::ApiKey;
use protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use testkit::{CONTROLLER, ottla};

use crate::rig::Rig;

#[test]
fn tools_accept_what_apache_kafkas_accept() {
    let mut rig = Rig::new(1, 2, "").started();
    let described = rig.tool("kafka-configs --describe --all --entity-type groups --entity-name unknown");
    assert!(described.contains("consumer.session.timeout.ms=45000"), "{described}");
    let logger = "org.apache.kafka.server.quota.ClientQuotaManager$ThrottledChannelReaper=WARN";
    rig.tool(&format!("kafka-configs --alter --broker-logger 1 --add-config {logger}"));
    assert!(rig.tool("kafka-configs --describe --broker-logger 1").contains(logger));

    // The move cannot complete while its target is down.
    rig.create("t", "1");
    rig.end(2, "-TERM");
    let plan = rig.reassignment(r#""replicas":[2]"#);
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![2]) }];
    let topics = vec![ReassignableTopic { name: "t".to_owned(), partitions }];
    let request = AlterPartitionReassignmentsRequest { timeout_ms: 30_000, topics, ..Default::default() };
    let _: AlterPartitionReassignmentsResponse =
        rig.ask(1, ApiKey::ALTER_PARTITION_REASSIGNMENTS, 0, &request);
    let controller = format!("--bootstrap-controller {}", rig.address(CONTROLLER));
    let list = || ottla(&format!("kafka-reassign-partitions {controller} --list")).1;
    assert!(list().contains("t-0: replicas"), "{}", list());
    let (is_ok, said) = ottla(&format!("{plan} {controller} --cancel"));
    assert!(
        is_ok && said.contains("Successfully cancelled") && said.contains("Clearing topic-level"),
        "{said}"
    );
    assert!(list().contains("No partition reassignments found."));
    assert!(ottla(&format!("{plan} {controller} --execute")).1.contains("can't be used with action"));
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn servers_print_their_own_help() {
    for command in ["registry", "sql server"] {
        let (is_ok, said) = ottla(&format!("{command} --help"));
        assert!(is_ok && said.starts_with(&format!("Usage: ottla {command} ")), "{said}");
    }
}
