//! Balancing when some replicas are lost, do not fit or cannot catch up, and beside an operator's own settings.

use std::fs;
use std::process::{Command, Stdio};

use base::error_code::ErrorCode;
use serde_json::Value;
use testkit::{CONTROLLER, eventually, ottla_path};

use super::{assert_unthrottled, assignments, await_moves, cluster, spawn};
use crate::rig::{Rig, batch};

const BALANCER: &str = "ottla.balancer.interval.ms=300 ottla.balancer.lost.broker.timeout.ms=500";
const ALL_BROKERS: &str = "kafka-configs --alter --entity-type brokers --entity-default --add-config";

/// Puts the folders in `NODE.properties.disks` on volumes of 16 MiB, in a mount namespace of the node's own.
const SMALL_DISKS: &str = r#"[ ! -d "$2.disks" ] || exec unshare --map-root-user --mount sh -ec '
    for disk in "$1".disks/*; do cd "$disk"; mount -t tmpfs -o size=16m tmpfs "$disk"; cp -R ./. "$disk"; done
    cd /; exec "$0" server "$1"' "$0" "$2""#;

fn write(rig: &Rig, topic: &str, records: u32) {
    rig.tool(&format!(
        "kafka-producer-perf-test --topic {topic} --num-records {records} --record-size 10000 --throughput -1"
    ));
}

#[track_caller]
fn await_in_sync(rig: &Rig, topic: &str, factor: usize, without: i32) {
    let what = format!("{topic} has {factor} replicas in sync, none on broker {without}");
    eventually(
        &what,
        || rig.partitions(topic),
        |all| {
            !all.is_empty()
                && all.iter().all(|one| {
                    (one.replica_nodes.len(), one.isr_nodes.len()) == (factor, factor)
                        && !one.replica_nodes.contains(&without)
                })
        },
    );
}

#[test]
fn partitions_that_cannot_be_repaired_hold_up_no_others() {
    testkit::long_test!(Replication);
    let mut rig = Rig::new(1, 4, &format!("{BALANCER} ottla.balancer.enable=true")).started();
    rig.create("t", "1:2:3,2:3:4,3:4:1,4:1:2");
    rig.create("scratch", "1,2,3,4");
    rig.create("wide", "1:2:3:4,2:3:4:1,3:4:1:2,4:1:2:3");
    rig.end(4, "-TERM");
    await_in_sync(&rig, "t", 3, 4);
    rig.await_status(false, "balancer: scratch-3 has no leader");
    rig.await_status(false, "balancer: wide-0 needs 4 replicas, and only 3 brokers");
    rig.await_problems(1, "moves");
    assert!(rig.readyz(1).contains("200 OK"));

    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enable=false"));
    let status = || rig.try_tool("status").1;
    eventually("the balancer has stopped", status, |it| !it.contains("balancer:"));
    rig.create("late", "1:4");
    let plan = || cluster(&rig, "decommission 4 --sample 0 --dry-run").1;
    eventually("the plan has the new topic", plan, |it| it.contains("late"));
    let (is_ok, said) = cluster(&rig, "decommission 4 --sample 0");
    assert!(!is_ok && said.contains("Left out: scratch-3 has no leader"), "{said}");
    await_in_sync(&rig, "late", 2, 4);
    assert_eq!(rig.tool("kafka-cluster list-endpoints --include-fenced-brokers").lines().count(), 5);
}

#[test]
fn the_replicas_of_a_failed_directory_are_recreated() {
    let checkpoints = "log.initial.task.delay.ms=0 log.flush.offset.checkpoint.interval.ms=200";
    let rig = Rig::new(1, 3, &format!("{BALANCER} {checkpoints} min.insync.replicas=2"));
    let (disk, away) = (rig.path("disk"), rig.path("away"));
    rig.set(2, &format!("log.dirs={},{1} metadata.log.dir={1}", disk.display(), rig.dir(2).display()));
    let mut rig = rig.started();
    for (topic, assignment, dir) in
        [("t", "1:2:3", &disk), ("other", "2", &rig.dir(2)), ("pair", "1:2", &disk)]
    {
        rig.create(topic, assignment);
        let folder = dir.join(format!("{topic}-0"));
        eventually("the replica is in the expected directory", || folder.exists(), |it| *it);
    }
    rig.write(3, 10);
    fs::rename(&disk, &away).unwrap();
    rig.await_status(false, "t-0: 1 leads, 2 has it in a failed log directory");
    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enable=true"));
    let is_recreated = || rig.dir(2).join("t-0").exists();
    eventually("broker 2 has the replica on its other disk", is_recreated, |it| *it);
    await_in_sync(&rig, "t", 3, -1);
    await_in_sync(&rig, "pair", 2, -1);
    rig.write(2, 10);
    rig.await_records(&[2], 5);
    let defaults = || rig.tool("kafka-configs --describe --entity-type brokers");
    eventually("the balancer has deleted its records", defaults, |it| {
        !it.contains("factor") && !it.contains("throttled") && !it.contains("barrier")
    });

    // The disk comes back with its outdated copies.
    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enable=false"));
    rig.end(2, "-TERM");
    fs::rename(&away, &disk).unwrap();
    rig.start(&[2]);
    rig.await_status(true, "healthy");
    rig.await_records(&[1, 2, 3], 5);
}

#[test]
fn moves_fit_their_directory_and_leave_space_for_live_traffic() {
    testkit::long_test!(Replication);
    let probe =
        Command::new("unshare").args("--map-root-user --mount mount -t tmpfs tmpfs /mnt".split(' ')).output();
    let can_mount = probe.ok().filter(|output| output.status.success());
    let Some(_) = testkit::require(can_mount.ok_or("unshare cannot mount a tmpfs")) else { return };
    let mut rig = Rig::new(1, 2, "");
    let disks = format!("{}.disks", rig.file(2));
    rig.set(2, &format!("log.dirs={disks}/a,{disks}/b metadata.log.dir={}", rig.dir(2).display()));
    rig.prelude = SMALL_DISKS;
    let rig = rig.started();
    rig.create("t", "2,2,2");
    rig.create("large", "1");
    write(&rig, "large", 1800);
    let (is_ok, said) = cluster(&rig, "decommission 1 --sample 0 --dry-run");
    assert!(
        !is_ok && said.contains("large-0 has 18 MiB and fits into no log directory of broker 2"),
        "{said}"
    );

    // The directory with the fewest partitions is too full for the next replica.
    for _ in 0..8 {
        assert_eq!(rig.produce_to(2, &[1], &batch(1_000_000, None), 20_000), ErrorCode::NONE);
    }
    rig.create("medium", "1");
    write(&rig, "medium", 800);
    let (is_ok, said) = cluster(&rig, "replicate 2 medium --sample 0");
    assert!(is_ok, "{said}");

    let plan = rig.path("plan.json");
    fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"large","partition":0,"replicas":[1,2]}]}"#)
        .unwrap();
    rig.tool(&format!("kafka-reassign-partitions --execute --reassignment-json-file {}", plan.display()));
    rig.await_status(false, "broker 2: large-0: the move is stuck: log directory");
    assert_eq!(rig.produce_to(2, &[0, 1, 2], &batch(200_000, None), 20_000), ErrorCode::NONE);
    assert!(rig.readyz(2).contains("200 OK"));
    let (is_ok, said) = cluster(&rig, "replicate 2 large --sample 0");
    assert!(!is_ok && said.contains("The move of large-0 was reverted"), "{said}");
    rig.await_status(true, "healthy");
}

#[test]
fn the_traffic_of_a_tiered_partition_is_measured_on_its_local_log() {
    let store = tempfile::tempdir().unwrap();
    let settings = format!(
        "remote.log.storage.system.enable=true rsm.config.storage.root={} remote.log.manager.task.interval.ms=200 \
         rlmm.config.remote.log.metadata.topic.num.partitions=1 rlmm.config.remote.log.metadata.topic.replication.factor=1 \
         log.initial.task.delay.ms=0 log.retention.check.interval.ms=200",
        store.path().display()
    );
    let rig = Rig::new(1, 2, &settings).started();
    rig.tool(
        "kafka-topics --create --topic t --replica-assignment 2 --config remote.storage.enable=true \
         --config internal.segment.bytes=500000 --config local.retention.bytes=100000",
    );
    // Many small records, so that the history has far more offsets than the local log.
    rig.tool("kafka-producer-perf-test --topic t --num-records 100000 --record-size 10 --throughput -1");
    write(&rig, "t", 150);
    let local_start = || rig.tool("kafka-get-offsets --topic t --time -4");
    eventually("the history is only remote", local_start, |it| {
        it.trim().rsplit(':').next().unwrap().parse::<u32>().is_ok_and(|offset| offset >= 100_000)
    });
    let load = "kafka-producer-perf-test --topic t --num-records 3000 --record-size 10000 --throughput 50";
    let mut producer = Command::new(ottla_path())
        .args(load.split(' '))
        .args(["--bootstrap-server", &rig.address(2)])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let traffic = || {
        let (_, said) = cluster(&rig, "decommission 2 --sample 1 --dry-run --output json");
        let plan: Value = serde_json::from_str(&said).unwrap_or_default();
        plan["brokers"][1]["before"]["bytes_per_second"].as_u64()
    };
    let measure = || eventually("the plan has the traffic", traffic, |it| *it > Some(100_000));
    let measured = std::panic::catch_unwind(std::panic::AssertUnwindSafe(measure));
    producer.kill().and_then(|()| producer.wait()).unwrap();
    measured.unwrap();
}

#[test]
fn the_balancer_obeys_its_dynamic_configs_and_keeps_the_throttles_of_others() {
    testkit::long_test!(Replication);
    let settings = "ottla.balancer.enable=true ottla.balancer.throttle=1000 replica.fetch.max.bytes=100000";
    let mut rig = Rig::new(1, 3, &format!("{BALANCER} {settings}"));
    rig.set(3, "replica.lag.time.max.ms=1000");
    [CONTROLLER, 1, 2, 3].into_iter().for_each(|id| rig.format(id));
    rig.start(&[CONTROLLER, 1, 2]);
    rig.create("t", "1:2,2:1,1:2,2:1,1:2,2:1");
    rig.create("own", "1:2,2:1");
    write(&rig, "t", 240);
    rig.tool("kafka-configs --alter --topic own --add-config leader.replication.throttled.replicas=0:1");
    rig.tool("kafka-configs --alter --entity-type brokers --entity-name 1 --add-config leader.replication.throttled.rate=777777");
    let await_own_throttles = |rig: &Rig| {
        let throttles = || {
            let text = ["topics", "brokers"]
                .map(|kind| rig.tool(&format!("kafka-configs --describe --entity-type {kind}")));
            let settings =
                text.iter().flat_map(|text| text.lines()).filter_map(|line| line.split_whitespace().next());
            settings.filter(|setting| setting.contains("throttled")).map(str::to_owned).collect::<Vec<_>>()
        };
        eventually("only the operator's throttles are left", throttles, |all| {
            *all == ["leader.replication.throttled.replicas=0:1", "leader.replication.throttled.rate=777777"]
        });
    };
    rig.start(&[3]);
    await_moves(&rig);
    rig.await_status(false, "the move is stuck: the new replica's lag has not fallen");

    assert!(!rig.try_tool(&format!("{ALL_BROKERS} ottla.balancer.enable=no")).0);
    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enabled=false"));
    assert!((1..=3).any(|id| rig.log(id).contains("ottla.balancer.enabled is unknown")));
    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enable=false"));
    rig.await_log(1, "its moves in flight were reverted");
    rig.await_status(true, "healthy");
    await_own_throttles(&rig);

    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enable=true,ottla.balancer.throttle=100MB"));
    rig.await_log(1, "the cluster is balanced");
    eventually("broker 3 has replicas", || assignments(&rig, "t"), |all| all.concat().contains(&3));
    await_own_throttles(&rig);
}

/// Returns three brokers, the first of which was restarted while its balancer moved replicas to the third.
fn restarted_during_a_round() -> Rig {
    let settings = "ottla.balancer.enable=true ottla.balancer.throttle=1000 replica.fetch.max.bytes=100000";
    let mut rig = Rig::new(1, 3, &format!("{BALANCER} {settings}"));
    [CONTROLLER, 1, 2, 3].into_iter().for_each(|id| rig.format(id));
    rig.start(&[CONTROLLER, 1, 2]);
    rig.create("t", "1:2,2:1,1:2,2:1,1:2,2:1");
    write(&rig, "t", 240);
    rig.start(&[3]);
    await_moves(&rig);
    // Otherwise broker 2 could take the round over.
    rig.tool("kafka-configs --alter --entity-type brokers --entity-name 1 --add-config ottla.balancer.interval.ms=600000");
    rig.tool("kafka-configs --alter --entity-type brokers --entity-name 2 --add-config ottla.balancer.interval.ms=600000");
    rig.end(1, "-TERM");
    rig.start(&[1]);
    await_moves(&rig);
    rig
}

#[test]
fn a_round_is_reverted_after_a_restart_of_its_broker() {
    let rig = restarted_during_a_round();
    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.enable=false"));
    assert_unthrottled(&rig);
    eventually("the moves are reverted", || assignments(&rig, "t"), |all| !all.concat().contains(&3));
}

#[test]
fn a_round_is_finished_after_a_restart_of_its_broker() {
    testkit::long_test!(Replication);
    let rig = restarted_during_a_round();
    rig.tool("kafka-configs --alter --entity-type brokers --entity-name 1 --add-config ottla.balancer.interval.ms=300,ottla.balancer.throttle=100MB");
    rig.await_log(1, "the cluster is balanced");
    assert_unthrottled(&rig);
    let records = || rig.tool("kafka-configs --describe --entity-type brokers --entity-default");
    eventually("the round's record is deleted", records, |it| !it.contains("round"));
}

#[test]
fn a_cancelled_repair_fails_the_status_until_it_is_finished() {
    testkit::long_test!(Replication);
    let checkpoints = "log.initial.task.delay.ms=0 log.flush.offset.checkpoint.interval.ms=200";
    let rig = Rig::new(1, 2, &format!("{checkpoints} replica.fetch.max.bytes=100000"));
    let disk = rig.path("disk");
    rig.set(2, &format!("log.dirs={},{1} metadata.log.dir={1}", disk.display(), rig.dir(2).display()));
    let rig = rig.started();
    rig.create("t", "1:2");
    write(&rig, "t", 240);
    fs::rename(&disk, rig.path("away")).unwrap();
    rig.await_status(false, "t-0: 1 leads, 2 has it in a failed log directory");
    let mut repair = spawn(&rig, "balance --execute --sample 0 --throttle 1000");
    let list = || rig.tool("kafka-reassign-partitions --list");
    eventually("the replica is added again", list, |it| it.contains("adding: 2"));
    repair.kill().and_then(|()| repair.wait()).unwrap();
    assert!(cluster(&rig, "balance --cancel").0);
    rig.await_status(false, "t-0: a repair removed a replica");
    // A record of an earlier topic of this name has no effect.
    rig.create("again", "1");
    rig.tool(&format!("{ALL_BROKERS} ottla.balancer.factor.2.0.b3R0bGEtb3JhY2xlLTAwMQ.again=true"));
    let (is_ok, said) = cluster(&rig, "balance --execute --sample 0");
    assert!(is_ok, "{said}");
    eventually("the repair is finished", || rig.try_tool("status").1, |it| !it.contains("a repair"));
    assert_eq!(assignments(&rig, "again")[0].len(), 1);
    let records = || rig.tool("kafka-configs --describe --entity-type brokers --entity-default");
    eventually("both records are deleted", records, |it| !it.contains("factor"));
}
