//! Dynamic configs and features that change while work is in progress.

use testkit::{CONTROLLER, eventually, ottla};

use crate::rig::Rig;

const ALTER_BROKER: &str = "kafka-configs --alter --entity-type brokers --entity-name";

fn check_throttle_is_lifted(lift: fn(&Rig, &str)) {
    let rig = Rig::new(1, 2, "").started();
    rig.create("t", "1");
    rig.write(10, 500_000);
    let reassign = rig.reassignment(r#""replicas":[2]"#);
    rig.tool(&format!("{reassign} --execute --throttle 1000"));
    eventually("the first fetch completes", || rig.records_of(2, 0), |count| *count > 0);
    assert!(rig.tool("kafka-reassign-partitions --list").contains("t-0"));
    lift(&rig, &reassign);
    rig.await_isr(&[2]);
}

#[test]
fn a_raised_throttle_applies_to_the_reassignment_in_progress() {
    check_throttle_is_lifted(|rig, reassign| {
        _ = rig.tool(&format!("{reassign} --execute --additional --throttle 100000000"))
    });
}

#[test]
fn a_removed_throttle_releases_the_reassignment_in_progress() {
    check_throttle_is_lifted(|rig, _| {
        for id in [1, 2] {
            rig.tool(&format!("{ALTER_BROKER} {id} --delete-config leader.replication.throttled.rate,follower.replication.throttled.rate"));
        }
    });
}

#[test]
fn an_in_sync_follower_is_not_throttled() {
    let rig = Rig::replicated("replica.lag.time.max.ms=600000");
    rig.tool("kafka-configs --alter --topic t --add-config follower.replication.throttled.replicas=*");
    rig.tool(&format!("{ALTER_BROKER} 2 --add-config follower.replication.throttled.rate=1"));
    rig.write(5, 10_000);
    rig.await_records(&[2], 5);
}

#[test]
fn a_removed_throttle_releases_a_move_between_directories() {
    let rig = Rig::new(1, 1, "");
    let second = rig.path("second");
    rig.set(1, &format!("log.dirs={},{}", rig.dir(1).display(), second.display()));
    let rig = rig.started();
    rig.create("t", "1");
    rig.write(5, 500_000);
    let reassign = rig.reassignment(&format!(r#""replicas":[1],"log_dirs":["{}"]"#, second.display()));
    rig.tool(&format!("{reassign} --execute --replica-alter-log-dirs-throttle 1"));
    assert!(rig.tool(&format!("{reassign} --verify")).contains("still in progress"));
    rig.tool(&format!("{ALTER_BROKER} 1 --delete-config replica.alter.log.dirs.io.max.bytes.per.second"));
    eventually("the replica has moved", || second.join("t-0"), |path| path.exists());
}

#[test]
fn allowing_unclean_elections_revives_a_leaderless_partition() {
    let mut rig = Rig::new(1, 2, "").started();
    ["t", "u"].into_iter().for_each(|topic| rig.create(topic, "1:2"));
    [2, 1].into_iter().for_each(|id| rig.end(id, "-TERM"));
    rig.start(&[2]);
    rig.tool("kafka-configs --alter --topic t --add-config unclean.leader.election.enable=TRUE");
    eventually("broker 2 leads", || rig.leader(), |leader| *leader == 2);
    assert_eq!(rig.partitions("u")[0].leader_id, -1);
    rig.end(CONTROLLER, "-TERM");
    rig.set(CONTROLLER, "unclean.leader.election.enable=true unclean.leader.election.interval.ms=10");
    rig.start(&[CONTROLLER]);
    eventually("the periodic check elects broker 2", || rig.partitions("u")[0].leader_id, |id| *id == 2);
}

#[test]
fn a_release_upgrade_raises_all_features_or_none() {
    let mut rig = Rig::new(1, 1, "");
    rig.format_flags = "--release-version 3.8-IV0";
    let rig = rig.started();
    let has_level = |feature: &str, level: &str| {
        let described = rig.tool("kafka-features describe");
        described
            .lines()
            .any(|line| line.contains(feature) && line.contains(&format!("FinalizedVersionLevel: {level}")))
    };
    rig.tool("kafka-features disable --feature share.version");
    assert!(!rig.try_tool("kafka-features upgrade --feature kraft.version=1 --feature group.version=9").0);
    rig.tool("kafka-features upgrade --release-version 3.9-IV0 --dry-run");
    assert!(has_level("kraft.version", "0"));
    rig.tool("kafka-features upgrade --release-version 3.9-IV0");
    let raised = || [has_level("kraft.version", "1"), has_level("metadata.version", "3.9-IV0")];
    eventually("both features are upgraded", raised, |raised| *raised == [true; 2]);
}

#[test]
fn too_many_cleaner_threads_for_their_buffer_are_refused() {
    let rig = Rig::new(1, 1, "log.cleaner.dedupe.buffer.size=2097152").started();
    let (ok, said) = ottla(&format!(
        "{ALTER_BROKER} 1 --add-config log.cleaner.threads=2 --bootstrap-server {}",
        rig.address(1)
    ));
    assert!(!ok && said.contains("1MB per cleaner thread"), "{said}");
}
