//! A whole cluster is put back from copies of its disks, and the store has what happened since.

use base::error_code::ErrorCode;
use testkit::{CONTROLLER, eventually};

use super::ownership::copy;
use super::restore::{all, await_backup, put, restore};
use super::restore_safety::{fill, pairs, start};
use super::*;
use crate::rig::batch;

fn large(count: usize, letter: &str) -> impl Iterator<Item = (String, String)> {
    let value = letter.repeat(1000);
    (0..count).map(move |index| (index.to_string(), value.clone()))
}

/// Stops the cluster, and calls `change` with the directory of each node and the place for its copy.
fn stop_and(rig: &mut Rig, change: impl Fn(&Path, &Path)) {
    for id in [1, CONTROLLER] {
        rig.end(id, "-TERM");
        change(&rig.dir(id), &rig.path(&format!("saved-{id}")));
    }
}

#[test]
fn a_cluster_that_is_put_back_continues_after_the_store() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut rig = start(store.path());
    fill(&rig, "t", 50);
    rig.tool(&format!("kafka-topics --create --topic quiet {TIERED}"));
    put(&rig.address(1), "quiet", pairs([("a", "kept")]));
    stop_and(&mut rig, copy);
    rig.start(&[CONTROLLER, 1]);
    put(&rig.address(1), "t", large(60, "w"));
    put(&rig.address(1), "quiet", pairs([("b", "lost"), ("c", "lost")]));
    for topic in ["table", "deleted"] {
        rig.tool(&format!("kafka-topics --create --topic {topic} --config cleanup.policy=compact"));
        put(&rig.address(1), topic, pairs([("key", topic)]));
    }
    let is_uploaded = |rows: &Vec<Value>| rows.first().is_some_and(|row| number(row, "uploaded_end") > 90);
    let uploaded = number(&eventually("the upload", || tiers(&rig), is_uploaded)[0], "uploaded_end");
    let records = all(&rig.address(1), "t", 0);
    await_backup(store.path());
    // The backup does not see this deletion, but the store has its record.
    rig.end(1, "-TERM");
    rig.set(1, "ottla.backup.interval.ms=0");
    rig.start(&[1]);
    rig.tool("kafka-topics --delete --topic deleted");
    eventually("the record", || files(store.path(), "ottla-deleted/"), |found| !found.is_empty());
    stop_and(&mut rig, |dir, saved| copy(saved, dir));
    rig.set(1, "ottla.backup.interval.ms=100");
    rig.start(&[CONTROLLER, 1]);

    rig.await_log(1, "the log continues after its stored segments");
    for topic in ["t", "quiet"] {
        put(&rig.address(1), topic, pairs([("new", "new")]));
    }
    let after = all(&rig.address(1), "t", 0);
    assert_same(&after[..after.len() - 1], &records[..uploaded as usize]);
    assert_eq!(after[after.len() - 1].0, 110);
    let quiet: Vec<_> =
        all(&rig.address(1), "quiet", 0).into_iter().map(|(offset, _, value)| (offset, value)).collect();
    assert_eq!(quiet, [(0, "kept".to_owned()), (3, "new".to_owned())]);

    rig.await_status(false, "records of table that the cluster has lost");
    let log = rig.log(1);
    let id = log.split("ottla restore --from ").nth(1).unwrap().split('`').next().unwrap();
    let (is_done, output) = restore(&rig, &format!("--from {id} --yes"));
    assert!(is_done, "{output}");
    assert_eq!(all(&rig.address(1), "table", 0)[0].2, "table");
    assert!(rig.partitions("deleted").is_empty());
    rig.await_status(true, "");
}

#[test]
fn a_log_that_reused_offsets_during_an_outage_is_closed_and_not_uploaded() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut rig = start(store.path());
    fill(&rig, "t", 50);
    stop_and(&mut rig, copy);
    rig.start(&[CONTROLLER, 1]);
    put(&rig.address(1), "t", large(60, "w"));
    let is_uploaded = |rows: &Vec<Value>| rows.first().is_some_and(|row| number(row, "uploaded_end") > 90);
    eventually("the upload", || tiers(&rig), is_uploaded);
    stop_and(&mut rig, |dir, saved| copy(saved, dir));
    let (objects, hidden) = (files(store.path(), "/t-"), tempfile::tempdir().unwrap());
    let mut names: Vec<_> =
        fs::read_dir(store.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.iter().for_each(|name| fs::rename(store.path().join(name), hidden.path().join(name)).unwrap());
    rig.start(&[CONTROLLER, 1]);
    put(&rig.address(1), "t", large(30, "x"));
    // The segments come first. With them, the cluster may write a marker and a backup of its own.
    names.sort();
    names.iter().rev().for_each(|name| _ = fs::rename(hidden.path().join(name), store.path().join(name)));
    for _ in 0..2 {
        rig.await_status(false, "has records that this log never had");
        assert_ne!(rig.produce_to(1, &[0], &batch(10, None), 1000), ErrorCode::NONE);
        assert_eq!(files(store.path(), "/t-"), objects);
        rig.end(1, "-TERM");
        rig.start(&[1]);
    }
}

#[test]
fn a_topic_that_is_tiered_again_after_a_rollback_uploads_no_second_history() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut rig = start(store.path());
    fill(&rig, "other", 50);
    rig.tool(
        &format!("kafka-topics --create --topic t {TIERED}")
            .replace("storage.enable=true", "storage.enable=false"),
    );
    let enable = "kafka-configs --alter --topic t --add-config remote.storage.enable=true";
    stop_and(&mut rig, copy);
    rig.start(&[CONTROLLER, 1]);
    rig.tool(enable);
    put(&rig.address(1), "t", large(60, "w"));
    eventually("the upload", || files(store.path(), "/t-"), |found| found.len() > 6);
    stop_and(&mut rig, |dir, saved| copy(saved, dir));
    let objects = files(store.path(), "/t-");
    rig.start(&[CONTROLLER, 1]);
    put(&rig.address(1), "t", large(30, "x"));
    rig.tool(enable);
    rig.await_status(false, "has records that this log never had");
    assert_eq!(files(store.path(), "/t-"), objects);
}
