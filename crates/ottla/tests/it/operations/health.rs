//! `ottla status`, `/readyz` and the metrics agree, and only a node's own faults make it unready.

use std::fs;

use testkit::eventually;

use crate::rig::Rig;

#[track_caller]
fn await_ready(rig: &Rig, id: i32) {
    eventually(&format!("node {id} is ready"), || rig.readyz(id), |it| it.contains("200 OK"));
}

#[test]
fn a_restarted_broker_is_ready_once_it_is_back_in_its_isrs() {
    testkit::long_test!(Replication);
    const THROTTLE: &str = "kafka-configs --alter --entity-type brokers --entity-default";
    let mut rig = Rig::replicated("replica.fetch.max.bytes=100000");
    rig.tool("kafka-configs --alter --topic t --add-config follower.replication.throttled.replicas=*");
    rig.tool(&format!("{THROTTLE} --add-config follower.replication.throttled.rate=1000"));
    rig.end(3, "-TERM");
    rig.write(20, 100_000);
    rig.start(&[3]);
    let page = rig.readyz(3);
    assert!(
        page.contains(" 503 ") && page.contains("error: t-0: the broker has not rejoined the ISR"),
        "{page}"
    );
    assert_eq!(rig.metric(3, "ottla_ready"), Some(0.0));
    [1, 2].into_iter().for_each(|id| await_ready(&rig, id));

    // After a stop of the whole cluster, the first broker does not wait for a partition that has no leader.
    [3, 2, 1].into_iter().for_each(|id| rig.end(id, "-TERM"));
    rig.start(&[3]);
    await_ready(&rig, 3);
    rig.start(&[1, 2]);
    eventually("broker 3 waits again", || rig.readyz(3), |it| it.contains("has not rejoined"));
    rig.tool(&format!("{THROTTLE} --delete-config follower.replication.throttled.rate"));
    rig.end(3, "-KILL");
    rig.start(&[3]);
    [1, 2, 3].into_iter().for_each(|id| await_ready(&rig, id));
    rig.await_isr(&[1, 2, 3]);
}

#[test]
fn a_backup_that_no_broker_attempts_becomes_stale() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let settings = format!(
        "remote.log.storage.system.enable=true rsm.config.storage.root={} remote.log.manager.task.interval.ms=200 \
         rlmm.config.remote.log.metadata.topic.num.partitions=1 rlmm.config.remote.log.metadata.topic.replication.factor=2 \
         ottla.backup.interval.ms=300",
        store.path().display()
    );
    let mut rig = Rig::new(1, 2, &settings).started();
    rig.tool("kafka-topics --create --topic t --config remote.storage.enable=true");
    let folder = store.path().join("ottla-backup");
    let is_saved = || {
        let mut clusters = fs::read_dir(&folder).into_iter().flatten().flatten();
        clusters.any(|cluster| cluster.path().join("cluster.json").exists())
    };
    eventually("a backup is stored", is_saved, |it| *it);
    rig.await_status(true, "healthy");

    // The broker with the lowest id writes the backup.
    rig.set(1, "ottla.backup.interval.ms=0");
    rig.end(1, "-TERM");
    rig.start(&[1]);
    rig.await_status(false, "the backup is stale");
    rig.await_problems(2, "backup");
    let age = |name| rig.metric(2, name).unwrap();
    assert!(age("ottla_backup_age_seconds") > age("ottla_backup_max_age_seconds"));
    let page = rig.readyz(2);
    assert!(page.contains("200 OK") && page.contains("warning: the backup is stale"), "{page}");

    rig.set(1, "ottla.backup.interval.ms=300");
    rig.end(1, "-TERM");
    rig.start(&[1]);
    rig.await_status(true, "healthy");
}

#[test]
fn waiting_and_lost_dead_letters_name_their_group() {
    testkit::long_test!(Groups);
    let settings = "offsets.topic.replication.factor=1 offsets.topic.num.partitions=1 \
        share.coordinator.state.topic.replication.factor=1 share.coordinator.state.topic.min.isr=1 \
        share.coordinator.state.topic.num.partitions=1";
    let mut rig = Rig::new(1, 1, settings).started();
    rig.create("t", "1");
    rig.tool(
        "kafka-configs --alter --entity-type groups --entity-name workers \
         --add-config share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.t",
    );
    let reject = |rig: &Rig| {
        rig.write(1, 10);
        rig.tool("kafka-console-share-consumer --group workers --topic t --max-messages 1 --reject --timeout-ms 60000");
    };
    let waiting = "share group workers: 1 dead letters are waiting: topic dlq.t does not exist";
    reject(&rig);
    rig.await_status(false, waiting);
    rig.await_problems(1, "dead_letters");
    assert!(rig.readyz(1).contains("200 OK"));
    // No worker makes the restarted leader load the group's state.
    rig.end(1, "-TERM");
    rig.start(&[1]);
    rig.await_status(false, waiting);

    reject(&rig);
    let offsets = rig.path("offsets.json");
    fs::write(&offsets, r#"{"version":1,"partitions":[{"topic":"t","partition":0,"offset":2}]}"#).unwrap();
    rig.tool(&format!("kafka-delete-records --offset-json-file {}", offsets.display()));
    let lost =
        "share group workers: 2 records were deleted from the log while they waited for their dead letters";
    rig.await_status(false, &format!("{lost}: topic dlq.t does not exist"));
    rig.tool("kafka-topics --create --topic dlq.t --config errors.deadletterqueue.group.enable=true");
    rig.await_status(true, &format!("note: broker 1: {lost}"));
}

#[test]
fn a_cluster_is_unhealthy_while_groups_wait_for_their_topic() {
    testkit::long_test!(Replication);
    let rig = Rig::new(1, 1, "offsets.topic.replication.factor=3").started();
    rig.create("t", "1");
    rig.await_status(true, "healthy");
    rig.try_tool("kafka-console-consumer --topic t --group g --timeout-ms 3000");
    rig.await_status(false, "see offsets.topic.replication.factor");
    assert!(rig.readyz(1).contains("200 OK"));
}
