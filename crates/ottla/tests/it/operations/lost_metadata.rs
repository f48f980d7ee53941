//! The runbooks for a lost or rolled-back metadata quorum, with the commands that the manual gives.

use std::fs;
use std::process::Command;

use client::{Producer, Record};
use testkit::{CONTROLLER, eventually, free_port, ottla};

use crate::rig::Rig;

const HALTED: &str = "the metadata quorum has lost committed records";
const ALL: [i32; 3] = [1, 2, 3];

/// Runs the runbook's command that ends with `end` for node `id`. Broker 1 is the survivor.
#[track_caller]
fn documented(rig: &Rig, id: i32, end: &str) -> String {
    let command_in = |page: &str| {
        let line = page.lines().map(str::trim).find(|line| line.starts_with("ottla ") && line.ends_with(end));
        line.map(str::to_owned)
    };
    let lines: Vec<_> =
        testkit::in_each_manual(testkit::Area::Replication, "docs/runbooks-quorum.md", command_in).collect();
    let [Some(line)] = &lines[..] else { panic!("the manuals differ, so each needs its own run: {lines:?}") };
    let line = line
        .replace("server.properties", &rig.file(id))
        .replace("survivor", &rig.dir(1).display().to_string())
        .replace("a:9092", &rig.address(1))
        .replace("CLUSTER_ID", "b3R0bGEtb3JhY2xlLTAwMQ");
    // A voter change is refused until the previous one is committed, and the new voter has caught up.
    let run = || ottla(&line["ottla ".len()..]);
    eventually(&line, run, |(is_ok, said)| *is_ok || said.contains("already part of")).1
}

fn assert_stays_halted(rig: &mut Rig, id: i32) {
    rig.end(id, "-KILL");
    let (is_ok, said) = ottla(&format!("server {}", rig.file(id)));
    assert!(!is_ok && said.contains(HALTED), "{said}");
}

/// Three combined nodes with the topic `t`.
fn combined(is_static: bool) -> Rig {
    let mut rig = Rig::new(0, 3, "process.roles=broker,controller");
    let addresses = ALL.map(|_| format!("127.0.0.1:{}", free_port()));
    let voters = |directory: fn(i32) -> String| {
        ALL.map(|id| format!("{id}@{}{}", addresses[id as usize - 1], directory(id))).join(",")
    };
    for (id, address) in ALL.into_iter().zip(&addresses) {
        rig.set(id, &format!("listeners=PLAINTEXT://{},CONTROLLER://{address}", rig.address(id)));
        match is_static {
            true => rig.set(id, &format!("controller.quorum.voters={}", voters(|_| String::new()))),
            false => rig.set(id, &format!("controller.quorum.bootstrap.servers={}", addresses.join(","))),
        }
    }
    if !is_static {
        let initial = voters(|id| format!(":directory{id}AAAAAAAAAAAA"));
        rig.format_flags = format!("--initial-controllers {initial}").leak();
    }
    let rig = rig.started();
    rig.create("t", "1:2:3");
    rig
}

fn check_wiped_majority(is_static: bool) {
    let mut rig = combined(is_static);
    rig.write(5, 10);
    rig.await_records(&ALL, 5);
    rig.await_isr(&ALL);
    ALL.into_iter().for_each(|id| rig.end(id, "-KILL"));
    for id in [2, 3] {
        fs::remove_dir_all(rig.dir(id)).unwrap();
        rig.format(id);
    }
    rig.start(&[2, 3]);
    rig.spawn(1);
    // If the survivor wins an election, it is the others that have committed what the leader lacks.
    let halted = || ALL.into_iter().find(|id| rig.log(*id).contains(HALTED));
    let halted = eventually("a node halts", halted, Option::is_some).unwrap();
    assert_stays_halted(&mut rig, halted);
    ALL.into_iter().filter(|id| *id != halted).for_each(|id| rig.end(id, "-KILL"));

    assert!(documented(&rig, 1, "recover-quorum --config server.properties").contains("Topics (1): t"));
    documented(&rig, 1, "recover-quorum --config server.properties --execute");
    for id in [2, 3] {
        fs::remove_dir_all(rig.dir(id)).unwrap();
        match is_static {
            true => rig.format(id),
            false => drop(documented(&rig, id, "--no-initial-controllers")),
        }
    }
    rig.start(if is_static { &[1, 2] } else { &[1] });
    rig.start(if is_static { &[3] } else { &[2, 3] });
    for id in [2, 3].into_iter().filter(|_| !is_static) {
        documented(&rig, id, "add-controller");
    }
    rig.await_isr(&ALL);
    rig.await_records(&ALL, 5);
    // The new voters are a majority without the survivor.
    rig.end(1, "-TERM");
    rig.write(1, 10);
    rig.create("after", "2:3");
}

#[test]
fn a_wiped_majority_is_rebuilt_from_one_survivor() {
    testkit::long_test!(Replication);
    check_wiped_majority(false);
}

#[test]
fn a_wiped_majority_of_static_voters_is_rebuilt_from_one_survivor() {
    testkit::long_test!(Replication);
    check_wiped_majority(true);
}

#[test]
fn a_voter_without_its_volume_does_not_found_another_cluster() {
    let mut rig = combined(false);
    rig.end(3, "-TERM");
    fs::remove_dir_all(rig.dir(3)).unwrap();
    rig.spawn(3);
    rig.await_log(3, "not formatted, and controller.quorum.bootstrap.servers names other controllers");
}

#[test]
fn describing_a_damaged_log_names_the_damage_and_changes_nothing() {
    let mut rig = Rig::new(1, 1, "").started();
    rig.create("t", "1");
    rig.end(1, "-TERM");
    let segment = rig.files(1, "__cluster_metadata-0", ".log").remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..middle + 64].fill(0xee);
    fs::write(&segment, &bytes).unwrap();
    let said = documented(&rig, 1, "recover-quorum --config server.properties");
    assert!(said.contains("Damaged: the log is unreadable from offset"), "{said}");
    assert!(fs::read(&segment).unwrap() == bytes && rig.files(1, "", "-stray").is_empty());
}

#[test]
fn every_in_sync_replica_on_another_voter_stays_eligible() {
    let mut rig = combined(false);
    rig.create("u", "2:3");
    let isr = || rig.tool("kafka-topics --describe --topic u");
    eventually("broker 1 knows the topic", isr, |it| it.contains("Isr: 2,3"));
    ALL.into_iter().for_each(|id| rig.signal(id, "-STOP"));
    ALL.into_iter().for_each(|id| rig.end(id, "-KILL"));
    documented(&rig, 1, "recover-quorum --config server.properties --execute");
    rig.start(&[1]);
    let described = rig.tool("kafka-topics --describe --topic u");
    assert!(described.contains("Elr: 3,2"), "{described}");
}

#[test]
fn a_controller_restored_from_an_old_copy_is_rebuilt_from_a_broker() {
    let mut rig = Rig::new(1, 1, "").started();
    let (own, copy) = (rig.dir(CONTROLLER), rig.path("copy"));
    assert!(Command::new("cp").arg("-a").args([&own, &copy]).status().unwrap().success());
    rig.create("t", "1");
    rig.write(5, 10);
    [1, CONTROLLER].into_iter().for_each(|id| rig.end(id, "-TERM"));
    fs::remove_dir_all(&own).unwrap();
    fs::rename(&copy, &own).unwrap();
    rig.start(&[CONTROLLER]);
    rig.spawn(1);
    rig.await_log(1, HALTED);
    assert_stays_halted(&mut rig, 1);

    // Neither command lets the broker follow the old copy.
    let (is_ok, said) = ottla(&format!("storage reset-metadata --config {} --execute", rig.file(1)));
    assert!(!is_ok && said.contains("Nothing was changed"), "{said}");
    documented(&rig, 1, "rejoin-quorum --config server.properties");
    let (is_ok, said) = ottla(&format!("server {}", rig.file(1)));
    assert!(!is_ok && said.contains(HALTED), "{said}");

    let command =
        format!("storage reset-metadata --config {} --execute --accept-data-loss", rig.file(CONTROLLER));
    assert!(ottla(&command).1.contains("in use by another process"));
    rig.end(CONTROLLER, "-TERM");
    assert!(ottla(&command).1.contains("is the only voter"));
    documented(&rig, CONTROLLER, "--from survivor --execute");
    documented(&rig, 1, "rejoin-quorum --config server.properties");
    rig.start(&[CONTROLLER, 1]);
    rig.await_records(&[1], 5);
    rig.await_status(true, "healthy");
    assert_eq!(rig.files(CONTROLLER, "", "-stray").len(), 1, "the replaced metadata log is kept");
}

#[test]
fn accepting_an_old_copy_keeps_the_replicas_that_it_does_not_know() {
    let mut rig = Rig::new(1, 2, "").started();
    rig.create("t", "1");
    rig.write(5, 10);
    let (own, copy) = (rig.dir(CONTROLLER), rig.path("copy"));
    assert!(Command::new("cp").arg("-a").args([&own, &copy]).status().unwrap().success());
    rig.tool(&format!("{} --execute", rig.reassignment(r#""replicas":[2]"#)));
    rig.await_isr(&[2]);
    rig.write(1, 10);
    // Broker 1 is not restarted, so the old copy keeps it as the leader.
    [CONTROLLER, 1, 2].into_iter().for_each(|id| rig.end(id, "-KILL"));
    fs::remove_dir_all(&own).unwrap();
    fs::rename(&copy, &own).unwrap();
    documented(&rig, 2, "--accept-data-loss");
    rig.start(&[CONTROLLER, 2]);
    let strays = rig.files(2, "", "-stray");
    assert!(strays.iter().any(|path| path.to_string_lossy().contains("/t-0.")), "{strays:?}");
}

#[test]
fn an_old_copy_does_not_issue_a_producer_id_again() {
    let write_as_new_producer = |rig: &Rig| {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let producer = Producer::builder(&rig.address(1)).build().await.unwrap();
            producer.send(Record::new("t").value("v")).await.unwrap().await.unwrap();
        });
    };
    let mut rig = Rig::new(1, 1, "").started();
    rig.create("t", "1");
    let (own, copy) = (rig.dir(CONTROLLER), rig.path("copy"));
    assert!(Command::new("cp").arg("-a").args([&own, &copy]).status().unwrap().success());
    write_as_new_producer(&rig);
    [1, CONTROLLER].into_iter().for_each(|id| rig.end(id, "-TERM"));
    fs::remove_dir_all(&own).unwrap();
    fs::rename(&copy, &own).unwrap();
    documented(&rig, 1, "--accept-data-loss");
    rig.start(&[CONTROLLER, 1]);
    // With the first producer's id, this batch would be acknowledged as a duplicate.
    write_as_new_producer(&rig);
    rig.await_records(&[1], 2);
}

#[test]
fn status_names_a_partition_that_is_ahead_of_an_old_copy() {
    testkit::long_test!(Replication);
    let mut rig = Rig::new(1, 1, "").started();
    rig.create("t", "1");
    let (own, copy) = (rig.dir(CONTROLLER), rig.path("copy"));
    assert!(Command::new("cp").arg("-a").args([&own, &copy]).status().unwrap().success());
    for _ in 0..3 {
        rig.end(1, "-TERM");
        rig.start(&[1]);
    }
    rig.write(1, 10);
    [1, CONTROLLER].into_iter().for_each(|id| rig.end(id, "-TERM"));
    fs::remove_dir_all(&own).unwrap();
    fs::rename(&copy, &own).unwrap();
    documented(&rig, 1, "--accept-data-loss");
    rig.start(&[CONTROLLER, 1]);
    rig.await_status(false, "t-0: has records of a later leader epoch");
}
