//! Only the cluster that a store's marker names changes the store, and only after a recorded deletion.

use std::process::Command;

use testkit::{CONTROLLER, eventually};

use super::restore::{all, await_backup, put, restore};
use super::restore_safety::{fill, pairs, start};
use super::*;

const NO_MARKER: &str = "lacks this cluster's marker";

pub(super) fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
fn a_restore_fences_the_former_owner() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut old = start(store.path());
    fill(&old, "t", 60);
    await_backup(store.path());
    old.end(1, "-KILL");
    // A script that formats every cluster alike gives their directories the same ids.
    let mut new = start(store.path());
    new.end(1, "-TERM");
    fs::copy(old.dir(1).join("meta.properties"), new.dir(1).join("meta.properties")).unwrap();
    new.start(&[1]);
    assert!(restore(&new, "--yes").0);
    let (objects, records) = (files(store.path(), "/t-"), all(&new.address(1), "t", 0));

    old.start(&[1]);
    put(&old.address(1), "t", (0..60).map(|index| (index.to_string(), "w".repeat(1000))));
    old.await_status(false, "the store belongs to another cluster");
    assert!(
        matches!(restore(&old, "--yes"), (false, output) if output.contains("has taken the store from this one"))
    );
    old.tool("kafka-topics --delete --topic t");
    assert!(matches!(restore(&old, "--claim --yes"), (false, output) if output.contains("still runs")));
    assert_eq!(files(store.path(), "/t-"), objects);
    assert!(files(store.path(), "ottla-deleted").is_empty());
    assert_same(&all(&new.address(1), "t", 0), &records);
}

#[test]
fn after_a_restore_the_marker_does_not_depend_on_the_journal() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    fill(&old, "t", 50);
    await_backup(store.path());
    drop(old);
    let new = start(store.path());
    assert!(restore(&new, "--yes").0);
    let markers = files(store.path(), "ottla-owner/0");
    let latest = markers.iter().rfind(|file| file.extension().is_none()).unwrap();
    let text = fs::read_to_string(latest).unwrap();
    let marker: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    // The ids of the journal and of `__remote_log_metadata`.
    assert_eq!(marker["topics"].as_array().unwrap().len(), 2, "{marker}");
}

#[test]
fn a_restore_leaves_the_topics_under_an_overlapping_prefix_alone() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let start = |prefix: &str, backup_ms: i32| {
        let own = format!("rsm.config.key.prefix={prefix} ottla.backup.interval.ms={backup_ms}");
        let root = store.path().display();
        Rig::new(1, 1, &format!("{SETTINGS} {ONE_REPLICA} log.initial.task.delay.ms=100 log.retention.check.interval.ms=200 {own} rsm.config.storage.root={root}")).started()
    };
    let await_saved = |prefix: &str, topic: &str| {
        let backups = || files(&store.path().join(format!("{prefix}ottla-backup")), "cluster.json");
        let has_topic = |file: &PathBuf| {
            fs::read_to_string(file).is_ok_and(|text| text.contains(&format!("\"{topic}\"")))
        };
        eventually("the topic is in a backup", backups, |files| files.iter().any(has_topic));
    };
    let (old, mut neighbor) = (start("prod", 100), start("prod2", 0));
    fill(&old, "t", 50);
    fill(&neighbor, "theirs", 50);
    fill(&old, "2ours", 50);
    await_saved("prod", "2ours");
    drop(old);

    let new = start("prod", 100);
    let (is_done, output) = restore(&new, "--yes");
    assert!(!is_done && output.contains("may belong to a cluster with an overlapping"), "{output}");
    neighbor.end(1, "-TERM");
    neighbor.set(1, "ottla.backup.interval.ms=100");
    neighbor.start(&[1]);
    await_saved("prod2", "theirs");
    let (is_done, output) = restore(&new, "--yes");
    assert!(is_done && output.contains("they belong to a cluster with an overlapping"), "{output}");
    assert!(new.partitions("2theirs").is_empty());
    assert!(!all(&new.address(1), "2ours", 0).is_empty());
    // The review that finds a stray folder has also seen the neighbor's.
    let mut folders = fs::read_dir(store.path()).unwrap().map(|entry| entry.unwrap().file_name());
    let id = folders.find_map(|name| Some(name.to_str()?.strip_prefix("prod2theirs-")?.to_owned())).unwrap();
    copy(&store.path().join(format!("prod2theirs-{id}")), &store.path().join(format!("prodstray-{id}")));
    let is_reviewed = |status: &String| status.contains("segments of topic stray");
    let status = eventually("the store is reviewed", || new.try_tool("status").1, is_reviewed);
    assert!(!status.contains("2theirs"), "{status}");
}

#[test]
fn a_broker_that_starts_without_the_share_uploads_nothing() {
    let home = tempfile::tempdir().unwrap();
    let (store, away) = (home.path().join("store"), home.path().join("away"));
    let (mut rig, mut written) = (single(&store, ""), BTreeMap::new());
    write(&rig.address(1), 1, 1, &mut written);
    let records = || rig.tool("kafka-get-offsets --topic __remote_log_metadata");
    eventually("the claim is recorded", records, |offsets| offsets.contains(":1\n"));
    rig.end(1, "-TERM");
    fs::rename(&store, &away).unwrap();
    rig.start(&[1]);
    write(&rig.address(1), 1, 15, &mut written);
    rig.await_status(false, NO_MARKER);
    assert_eq!((files(&store, "").len(), number(&tiers(&rig)[0], "local_start")), (0, 0));
    rig.end(1, "-TERM");
    fs::rename(&away, &store).unwrap();
    rig.start(&[1]);
    await_offloaded(&rig);
    assert_same(&read(&rig.address(1), 0), &written[&0]);
}

#[test]
fn a_store_of_an_earlier_release_is_adopted_only_by_its_cluster() {
    let store = tempfile::tempdir().unwrap();
    let (mut rig, mut written) = (single(store.path(), ""), BTreeMap::new());
    write(&rig.address(1), 1, 9, &mut written);
    await_offloaded(&rig);
    rig.end(1, "-TERM");
    fs::remove_dir_all(store.path().join("ottla-owner")).unwrap();
    let (objects, other) = (files(store.path(), ""), single(store.path(), ""));
    write(&other.address(1), 1, 9, &mut BTreeMap::new());
    other.await_status(false, "the store has the segments of another cluster");
    assert_eq!(files(store.path(), ""), objects);

    rig.start(&[1]);
    write(&rig.address(1), 1, 9, &mut written);
    await_offloaded(&rig);
    assert_same(&read(&rig.address(1), 0), &written[&0]);
    other.await_status(false, "the store belongs to another cluster");
}

#[test]
fn a_store_that_lost_objects_gets_them_again_from_the_local_log() {
    let store = tempfile::tempdir().unwrap();
    let (mut rig, mut written) = (single(store.path(), "ottla.scrub.bytes.per.second=0"), BTreeMap::new());
    assert!(configure(&rig, "local.retention.bytes=9000000").0);
    write(&rig.address(1), 1, 15, &mut written);
    eventually("segments are uploaded", || files(store.path(), ".rsm-manifest").len(), |count| *count > 4);
    rig.end(1, "-TERM");
    fs::remove_dir_all(store.path()).unwrap();
    rig.start(&[1]);
    assert!(configure(&rig, "local.retention.bytes=20000").0);
    rig.await_status(false, NO_MARKER);
    assert_eq!(number(&tiers(&rig)[0], "local_start"), 0);
    assert!(
        matches!(restore(&rig, "--claim --yes"), (true, output) if output.contains("owns the store now"))
    );
    await_offloaded(&rig);
    assert_same(&read(&rig.address(1), 0), &written[&0]);
    rig.await_status(true, "");
    assert!(
        matches!(restore(&rig, "--claim --yes"), (true, output) if output.contains("owns the store already"))
    );
}

#[test]
fn the_objects_of_an_unknown_topic_are_kept_and_reported() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut rig = single(store.path(), "rsm.config.orphan.grace.ms=500");
    fill(&rig, "deleted", 60);
    let folders = [CONTROLLER, 1]
        .map(|id| (rig.dir(id).join("__cluster_metadata-0"), rig.path(&format!("saved-{id}"))));
    let restart_with = |rig: &mut Rig, change: &dyn Fn(&Path, &Path)| {
        [1, CONTROLLER].into_iter().for_each(|id| rig.end(id, "-TERM"));
        folders.iter().for_each(|(folder, saved)| change(folder, saved));
        rig.start(&[CONTROLLER, 1]);
    };
    restart_with(&mut rig, &|folder, saved| copy(folder, saved));
    fill(&rig, "later", 60);
    let records = all(&rig.address(1), "later", 0);
    restart_with(&mut rig, &|folder, saved| copy(saved, folder));
    let objects = files(store.path(), "/later-");
    rig.tool("kafka-topics --delete --topic deleted");
    eventually("the deleted topic's objects are gone", || files(store.path(), "deleted"), Vec::is_empty);
    rig.await_status(false, "segments of topic later, which this cluster neither has nor has deleted");
    assert_eq!(files(store.path(), "/later-"), objects);

    let (is_done, output) = restore(&rig, "--yes");
    assert!(is_done && output.contains("Topic later is in no backup"), "{output}");
    let restored = all(&rig.address(1), "later", 0);
    assert_same(&restored, &records[..restored.len().max(21)]);
    rig.await_status(true, "");
}

#[test]
fn a_replica_on_a_new_disk_continues_after_its_stored_segments() {
    let store = tempfile::tempdir().unwrap();
    let mut rig = start(store.path());
    fill(&rig, "t", 100);
    let records = all(&rig.address(1), "t", 0);
    let uploaded = number(&await_offloaded(&rig)[0], "uploaded_end");
    await_backup(store.path());
    rig.end(1, "-TERM");
    fs::remove_dir_all(rig.dir(1)).unwrap();
    rig.format(1);
    rig.start(&[1]);
    put(&rig.address(1), "t", pairs([("new", "1")]));
    let after = all(&rig.address(1), "t", 0);
    assert_eq!(after.last().map(|(offset, _, value)| (*offset, value.as_str())), Some((100, "1")));
    assert_same(&after[..after.len() - 1], &records[..uploaded as usize]);
}
