//! Failed and full disks, and the limit of open files.

use std::fs;
use std::net::TcpStream;

use base::error_code::ErrorCode;
use testkit::eventually;

use crate::rig::{Rig, batch};

const FILL: &str = "kafka-configs --alter --entity-type brokers --entity-name 1 --add-config ottla.disk.reserve.bytes=1000000000000000000";
const FREE: &str =
    "kafka-configs --alter --entity-type brokers --entity-name 1 --delete-config ottla.disk.reserve.bytes";

#[test]
fn a_replica_in_a_failed_directory_stays_out_of_the_isr() {
    let rig = Rig::new(
        1,
        3,
        "min.insync.replicas=2 log.initial.task.delay.ms=0 log.flush.offset.checkpoint.interval.ms=200",
    );
    let second = rig.path("second");
    rig.set(2, &format!("log.dirs={},{1} metadata.log.dir={1}", second.display(), rig.dir(2).display()));
    let rig = rig.started();
    rig.create("t", "1:2:3");
    rig.write(3, 10);
    assert!(second.join("t-0").exists() && rig.readyz(2).contains("200 OK"));
    fs::rename(&second, rig.path("away")).unwrap();
    rig.await_status(false, &format!("broker 2: log directory {} has failed", second.display()));
    rig.write(20, 10);
    assert_eq!(rig.partitions("t")[0].isr_nodes, [1, 3]);
    assert!(rig.readyz(2).contains("503"));
}

#[test]
fn a_full_disk_refuses_writes_and_goes_on_reading_and_deleting() {
    let settings = "offsets.topic.replication.factor=1 group.initial.rebalance.delay.ms=0 \
                    log.segment.delete.delay.ms=3600000 log.retention.check.interval.ms=3600000";
    let rig = Rig::new(1, 1, settings).started();
    ["t", "old"].into_iter().for_each(|topic| rig.create(topic, "1"));
    rig.write(3, 2);
    rig.tool(FILL);
    rig.await_status(false, "low on disk space");
    assert!(rig.readyz(1).contains("503"));
    assert_eq!(rig.produce(1, &batch(10, None)), ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(
        rig.tool(
            "kafka-console-consumer --topic t --group g --from-beginning --max-messages 3 --timeout-ms 30000"
        )
        .starts_with("xx\nxx\nxx\n")
    );
    rig.tool("kafka-topics --delete --topic old");
    rig.tool("kafka-configs --alter --topic t --add-config retention.bytes=0");
    let remaining =
        || (rig.files(1, "", "-delete").len(), rig.records_of(1, 0), rig.files(1, "t-0", ".deleted").len());
    eventually("no deleted partition, record or segment remains", remaining, |it| *it == (0, 0, 0));
    rig.tool(FREE);
    rig.write(1, 10);
    rig.await_status(true, "healthy");
}

#[test]
fn a_leader_with_a_full_disk_resigns_and_rejoins_when_space_returns() {
    let rig = Rig::replicated("replica.lag.time.max.ms=600000");
    rig.write(3, 10);
    rig.tool(FILL);
    rig.await_isr(&[2, 3]);
    rig.write(3, 10);
    rig.tool(FREE);
    rig.await_isr(&[1, 2, 3]);
    rig.await_records(&[1], 6);
}

#[test]
fn more_partitions_than_descriptors_survive_a_kill() {
    testkit::long_test!(Storage);
    let mut rig = Rig::new(1, 2, "log.flush.interval.messages=1");
    rig.prelude = "ulimit -n 200";
    let mut rig = rig.started();
    rig.create("t", &["1:2"; 300].join(","));
    let all: Vec<i32> = (0..300).collect();
    eventually("the partitions exist", || rig.partitions("t").len(), |count| *count == all.len());
    assert_eq!(rig.produce_to(1, &all, &batch(20_000, None), 50_000), ErrorCode::NONE);
    rig.end(1, "-KILL");
    rig.await_isr(&[2]);
    assert_eq!(rig.produce_to(2, &all, &batch(20_000, None), 50_000), ErrorCode::NONE);
    rig.start(&[1]);
    rig.await_isr(&[1, 2]);
    let incomplete = || all.iter().find(|partition| rig.records_of(1, **partition) != 2);
    eventually("no partition lacks a record", incomplete, Option::is_none);
}

#[test]
fn idle_connections_cannot_use_up_the_descriptors() {
    let mut rig = Rig::new(1, 1, "log.segment.bytes=1048576");
    rig.prelude = "ulimit -S -n 100; ulimit -H -n 200";
    let rig = rig.started();
    rig.create("t", "1");
    let _idle: Vec<_> = (0..300).map(|_| TcpStream::connect(rig.address(1)).unwrap()).collect();
    rig.write(10, 500_000);
    rig.await_status(true, "healthy");
    assert!(rig.log(1).contains("limit=200") && !rig.log(1).contains("accept failed"));
}
