//! Replicas whose files were removed, shortened or corrupted.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use testkit::{CONTROLLER, eventually, ottla};

use crate::rig::Rig;

const ALL: [i32; 3] = [1, 2, 3];

fn open(path: &Path) -> fs::File {
    fs::File::options().write(true).open(path).unwrap()
}

/// Broker 1 is the last leader, loses files, and restarts first.
fn check_last_leader_loses(signals: [&str; 2], tamper: fn(&Rig)) {
    let mut rig = Rig::replicated("log.segment.bytes=1048576");
    rig.write(25, 100_000);
    rig.end(3, signals[0]);
    rig.await_isr(&[1, 2]);
    rig.end(2, signals[0]);
    rig.await_isr(&[1]);
    rig.end(1, signals[1]);
    tamper(&rig);
    rig.start(&[1]);
    rig.await_status(false, "t-0: lost records");
    // The evidence of the data loss survives another crash.
    rig.end(1, "-KILL");
    rig.start(&[1]);
    assert_eq!(rig.leader(), -1);
    rig.start(&[3]);
    rig.start(&[2]);
    rig.await_isr(&ALL);
    rig.await_records(&ALL, 25);
    rig.await_status(true, "healthy");
}

fn remove_folder(rig: &Rig) {
    fs::remove_dir_all(rig.dir(1).join("t-0")).unwrap();
}

#[test]
fn a_killed_leader_without_its_folder_is_not_elected() {
    testkit::long_test!(Storage);
    check_last_leader_loses(["-TERM", "-KILL"], remove_folder);
}

#[test]
fn a_cleanly_stopped_leader_without_its_folder_is_not_elected() {
    check_last_leader_loses(["-KILL", "-TERM"], remove_folder);
}

#[test]
fn a_leader_with_a_shortened_segment_is_not_elected() {
    testkit::long_test!(Storage);
    check_last_leader_loses(["-TERM", "-KILL"], |rig| {
        open(&rig.files(1, "t-0", ".log")[2]).set_len(150_000).unwrap()
    });
}

#[test]
fn a_leader_without_an_older_segment_fetches_it_again() {
    testkit::long_test!(Storage);
    check_last_leader_loses(["-TERM", "-TERM"], |rig| {
        fs::remove_file(&rig.files(1, "t-0", ".log")[0]).unwrap()
    });
    check_last_leader_loses(["-KILL", "-KILL"], |rig| {
        fs::remove_file(&rig.files(1, "t-0", ".log")[1]).unwrap()
    });
}

#[test]
fn a_replaced_last_leader_defers_to_replicas_that_lost_power() {
    testkit::long_test!(Storage);
    check_last_leader_loses(["-KILL", "-KILL"], |rig| {
        // Without this file nothing proves that the page cache survived.
        [2, 3].into_iter().for_each(|id| _ = fs::remove_file(rig.dir(id).join(".ottla_incarnation")));
        fs::remove_dir_all(rig.dir(1)).unwrap();
        rig.format(1);
    });
}

#[test]
fn a_partition_removed_from_all_brokers_comes_back_empty_with_an_error() {
    testkit::long_test!(Storage);
    let mut rig = Rig::replicated("");
    rig.write(3, 10);
    for id in [3, 2, 1] {
        rig.end(id, "-TERM");
        fs::remove_dir_all(rig.dir(id).join("t-0")).unwrap();
    }
    rig.start(&ALL);
    rig.await_log(1, "no complete replica is available");
    rig.write(1, 10);
    rig.await_records(&ALL, 1);
    rig.await_status(true, "every replica has lost files");
}

#[test]
fn records_lost_to_an_unclean_election_can_be_recovered_from_quarantine() {
    testkit::long_test!(Storage);
    let mut rig = Rig::new(1, 2, "").started();
    rig.create("t", "1:2");
    rig.write(2, 10);
    rig.end(2, "-TERM");
    rig.write(3, 5);
    rig.end(1, "-KILL");
    rig.start(&[2]);
    eventually("the partition is offline", || rig.leader(), |leader| *leader == -1);
    rig.tool("kafka-leader-election --election-type unclean --topic t --partition 0");
    rig.start(&[1]);
    rig.await_log(1, "ERROR truncated below the high watermark");
    rig.await_status(true, "bytes of quarantined records in 1 folders");

    // The recovery steps from the manual.
    let mut scratch = Rig::new(1, 1, "").started();
    scratch.create("t", "1");
    scratch.end(1, "-TERM");
    fs::remove_dir_all(scratch.dir(1).join("t-0")).unwrap();
    fs::rename(&rig.files(1, "", "-stray")[0], scratch.dir(1).join("t-0")).unwrap();
    scratch.start(&[1]);
    let read = scratch.tool("kafka-console-consumer --topic t --partition 0 --offset earliest --max-messages 3 --timeout-ms 20000");
    assert!(read.starts_with("xxxxx\nxxxxx\nxxxxx\n"), "{read}");
}

#[test]
fn corruption_on_a_killed_follower_is_repaired() {
    let mut rig = Rig::replicated("");
    rig.write(20, 5_000);
    rig.end(2, "-KILL");
    open(&rig.files(2, "t-0", ".log")[0]).write_all_at(b"!", 30_000).unwrap();
    rig.start(&[2]);
    rig.await_records(&ALL, 20);
}

#[test]
fn a_leader_repairs_the_batch_that_a_follower_rejects() {
    let mut rig = Rig::replicated("ottla.scrub.bytes.per.second=0");
    rig.end(3, "-TERM");
    // The leader caches smaller batches for a moment, and could serve the follower an intact copy.
    rig.write(20, 100_000);
    open(&rig.files(1, "t-0", ".log")[0]).write_all_at(b"!", 550_000).unwrap();
    rig.start(&[3]);
    rig.await_isr(&ALL);
    rig.await_records(&ALL, 20);
}

#[test]
fn replicas_that_are_all_corrupt_repair_each_other() {
    let rig = Rig::replicated("ottla.scrub.interval.ms=100");
    rig.write(20, 5_000);
    for id in ALL {
        open(&rig.files(id, "t-0", ".log")[0]).write_all_at(&[0; 8192], id as u64 * 25_000).unwrap();
    }
    rig.await_records(&ALL, 20);
}

#[test]
fn a_leader_with_extensive_damage_resigns_and_fetches_again() {
    let rig = Rig::replicated("ottla.scrub.interval.ms=100 ottla.scrub.bytes.per.second=1000000000");
    rig.write(14, 500_000);
    open(&rig.files(1, "t-0", ".log")[0]).write_all_at(&vec![0; 5_500_000], 600_000).unwrap();
    rig.await_log(1, "the replica is repaired");
    rig.await_isr(&ALL);
    rig.await_records(&ALL, 14);
    assert_eq!(rig.leader(), 2);
}

#[test]
fn corruption_without_an_intact_copy_is_reported_and_writes_go_on() {
    let rig = Rig::replicated("ottla.scrub.interval.ms=100");
    rig.write(5, 100);
    ALL.into_iter().for_each(|id| open(&rig.files(id, "t-0", ".log")[0]).write_all_at(b"!", 300).unwrap());
    rig.await_status(false, "broker 1: t-0: a corrupt batch is not repaired yet");
    rig.write(1, 100);
    assert_eq!(rig.partitions("t")[0].isr_nodes, ALL);
}

#[test]
fn replicas_deleted_or_moved_during_downtime_are_removed_and_unknown_ones_stay() {
    testkit::long_test!(Storage);
    let mut rig = Rig::replicated("log.segment.delete.delay.ms=0");
    ["deleted", "kept"].into_iter().for_each(|topic| rig.create(topic, "3"));
    eventually("the logs exist", || rig.dir(3).join("kept-0"), |path| path.exists());
    rig.end(3, "-TERM");
    rig.tool("kafka-topics --delete --topic deleted");
    rig.tool(&format!("{} --execute", rig.reassignment(r#""replicas":[1,2]"#)));
    rig.start(&[3]);
    assert_eq!(rig.files(3, "", "-stray").len(), 0);
    let folders = || (rig.files(3, "", "-delete"), rig.files(3, "", "-0"));
    eventually("both are removed", folders, |(deleted, live)| deleted.is_empty() && live.len() == 2);

    [1, 2, 3, CONTROLLER].into_iter().for_each(|id| rig.end(id, "-TERM"));
    fs::remove_dir_all(rig.dir(CONTROLLER)).unwrap();
    fs::remove_dir_all(rig.dir(3).join("__cluster_metadata-0")).unwrap();
    rig.format(CONTROLLER);
    rig.start(&[CONTROLLER, 3]);
    rig.await_status(true, "bytes of stray partitions in 1 folders");
}

#[test]
fn a_leader_restored_from_a_hot_backup_is_not_elected() {
    testkit::long_test!(Storage);
    // The last form skips the lock file, as rsync skips an unchanged file.
    for restore in ["cp -a $B/. $D", "cp -r $B/. $D", "rm $B/.lock; cp -a $B/. $D"] {
        let mut rig = Rig::replicated("");
        let (dir, backup) = (rig.dir(1), rig.dir(1).with_extension("backup"));
        let shell = |line| {
            let status =
                std::process::Command::new("sh").args(["-c", line]).env("D", &dir).env("B", &backup).status();
            assert!(status.unwrap().success());
        };
        rig.write(5, 100);
        rig.signal(1, "-STOP");
        shell("cp -a $D $B");
        rig.signal(1, "-CONT");
        rig.write(5, 100);
        rig.end(3, "-TERM");
        rig.end(2, "-TERM");
        rig.await_isr(&[1]);
        rig.end(1, "-KILL");
        shell(restore);
        rig.start(&[1]);
        assert_eq!(rig.leader(), -1, "{restore}");
        rig.start(&[2, 3]);
        rig.await_records(&ALL, 10);
    }
}

#[test]
fn files_removed_under_a_running_broker_are_noticed() {
    testkit::long_test!(Storage);
    let mut rig = Rig::replicated("log.segment.bytes=1048576 ottla.scrub.interval.ms=1000");
    rig.write(25, 100_000);
    fs::remove_file(&rig.files(2, "t-0", ".log")[0]).unwrap();
    rig.await_status(false, "t-0: a segment file was removed");
    rig.end(2, "-KILL");
    rig.start(&[2]);
    rig.await_status(true, "healthy");
    rig.await_records(&ALL, 25);
    fs::remove_dir_all(rig.dir(3).join("t-0")).unwrap();
    rig.await_isr(&[1, 2]);
}

#[test]
fn a_removed_leader_epoch_checkpoint_is_rebuilt() {
    let mut rig = Rig::new(1, 1, "").started();
    rig.create("t", "1");
    rig.write(5, 100);
    rig.end(1, "-TERM");
    let checkpoint = rig.dir(1).join("t-0/leader-epoch-checkpoint");
    fs::remove_file(&checkpoint).unwrap();
    rig.start(&[1]);
    assert_eq!(fs::read_to_string(checkpoint).unwrap().lines().nth(2), Some("0 0"));
}

#[test]
fn segments_copied_into_a_younger_topic_are_consumed_once() {
    testkit::long_test!(Storage);
    let mut rig = Rig::new(1, 1, "").started();
    rig.create("t", "1");
    for _ in 0..3 {
        rig.end(1, "-TERM");
        rig.start(&[1]);
        rig.write(1, 10);
    }
    rig.create("recovered", "1");
    let folder = rig.dir(1).join("recovered-0");
    eventually("the log exists", || &folder, |path| path.exists());
    rig.end(1, "-TERM");
    fs::remove_dir_all(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    let segment = &rig.files(1, "t-0", ".log")[0];
    fs::copy(segment, folder.join(segment.file_name().unwrap())).unwrap();
    rig.start(&[1]);
    let (_, output) = rig.try_tool("kafka-console-consumer --topic recovered --partition 0 --from-beginning --max-messages 4 --timeout-ms 5000");
    assert!(output.contains("a total of 3 messages"), "{output}");
}

#[test]
fn the_mount_point_of_a_missing_disk_is_not_formatted() {
    let rig = Rig::new(1, 1, "");
    let [disk, away, added] = ["disk", "away", "added"].map(|name| rig.path(name));
    let dirs = format!("log.dirs={},{}", disk.display(), rig.dir(1).display());
    rig.set(1, &format!("{dirs} metadata.log.dir={}", rig.dir(1).display()));
    let mut rig = rig.started();
    rig.create("t", "1");
    rig.write(3, 10);
    rig.end(1, "-TERM");
    // A new disk beside the others needs no command.
    rig.set(1, &format!("{dirs},{}", added.display()));
    rig.start(&[1]);
    rig.end(1, "-TERM");
    assert!(disk.join("t-0").exists() && added.join("meta.properties").exists());

    fs::rename(&disk, &away).unwrap();
    for has_metadata in [true, true, false] {
        if !has_metadata {
            assert!(
                ottla(&format!("storage reset-metadata -c {} --execute --accept-data-loss", rig.file(1))).0
            );
        }
        rig.spawn(1);
        rig.await_log(1, "1 replicas of this node, such as t-0, are in none of its other directories");
        rig.end(1, "-KILL");
    }
    let advice =
        rig.log(1).split_once("If it was replaced: ottla ").unwrap().1.lines().next().unwrap().to_owned();
    let (is_ok, said) = ottla(&advice.replace("server.properties", &rig.file(1)));
    assert!(is_ok, "{said}");
    rig.start(&[1]);
    rig.write(1, 10);

    // The old disk turns up after all. Its records have the offsets of the new ones, so they are kept aside.
    rig.end(1, "-TERM");
    rig.set(1, &format!("{dirs},{},{}", added.display(), away.display()));
    rig.start(&[1]);
    rig.await_status(true, "bytes of stray partitions in 1 folders");
}

#[test]
fn an_empty_replica_does_not_win_an_automatic_unclean_election() {
    let mut rig = Rig::new(1, 2, "unclean.leader.election.enable=true").started();
    rig.create("t", "1:2");
    rig.write(3, 10);
    rig.end(2, "-TERM");
    rig.end(1, "-TERM");
    fs::remove_dir_all(rig.dir(2).join("t-0")).unwrap();
    rig.start(&[2]);
    rig.await_log(2, "were removed or shortened");
    rig.start(&[1]);
    rig.await_isr(&[1, 2]);
    rig.await_records(&[1, 2], 3);
}

#[test]
fn an_absent_replica_still_gets_tombstones() {
    testkit::long_test!(Storage);
    let mut rig = Rig::new(1, 2, "log.cleaner.backoff.ms=50").started();
    rig.tool(
        "kafka-topics --create --topic t --replica-assignment 1:2 --config cleanup.policy=compact --config segment.ms=1 \
         --config delete.retention.ms=1 --config min.cleanable.dirty.ratio=0",
    );
    let produce = |rig: &Rig, arguments: &str| rig.tool(&format!("produce t {arguments}"));
    // Each round of the cleaner removes the previous value of `filler`.
    let clean_twice = |rig: &Rig| {
        for _ in 0..3 {
            produce(rig, "--key filler x");
            produce(rig, "--key filler x");
            eventually("the log is compacted", || keys(rig), |it| it.matches("filler").count() <= 2);
        }
    };
    fn keys(rig: &Rig) -> String {
        rig.tool("consume t --output json")
    }
    produce(&rig, "--key deleted x");
    rig.await_records(&[1, 2], 1);
    rig.end(2, "-TERM");
    produce(&rig, "--key deleted --tombstone");
    clean_twice(&rig);
    assert_eq!(keys(&rig).matches("deleted").count(), 1, "only the tombstone is left");
    rig.start(&[2]);
    rig.await_isr(&[1, 2]);
    let clean = || {
        clean_twice(&rig);
        keys(&rig)
    };
    eventually("the tombstone expires", clean, |it| !it.contains("deleted"));
}

#[test]
fn a_replaced_disk_whose_replicas_have_copies_needs_no_command() {
    testkit::long_test!(Storage);
    let rig = Rig::new(1, 2, "");
    let disk = rig.path("disk");
    rig.set(
        1,
        &format!("log.dirs={},{home} metadata.log.dir={home}", disk.display(), home = rig.dir(1).display()),
    );
    let mut rig = rig.started();
    rig.create("t", "1:2");
    rig.write(3, 10);
    rig.end(1, "-TERM");
    assert!(disk.join("t-0").exists());
    fs::remove_dir_all(&disk).unwrap();

    rig.start(&[1]);
    rig.await_log(1, "is taken for a new disk: 1 replicas are copied from other brokers");
    rig.await_status(true, "healthy");
    rig.end(2, "-TERM");
    assert_eq!(rig.tool("kafka-get-offsets --topic t").trim(), "t:0:3");
}
