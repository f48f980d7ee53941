//! After each way to lose records, the log tells which offsets and why.

use protocol::api::ApiKey;
use protocol::messages::produce_response::ProduceResponse;
use testkit::{Cluster, eventually};

use crate::rig::{Rig, batch, produce_request};
use crate::wire::Connection;

#[track_caller]
fn await_line(cluster: &Cluster, id: i32, parts: &[&str]) {
    let has_line = |log: &String| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    eventually(&format!("a line has {parts:?}"), || cluster.log(id), has_line);
}

fn write(cluster: &Cluster, topic: &str, partitions: i32, record_bytes: usize) {
    let request = produce_request(topic, 0..partitions, &batch(record_bytes, None));
    let response: ProduceResponse =
        Connection::dial(&cluster.address(1)).ask(ApiKey::PRODUCE, 9, &request).unwrap();
    assert!(
        response.responses[0].partition_responses.iter().all(|one| one.error_code.is_none()),
        "{response:?}"
    );
}

#[test]
fn retention_deletions_and_recovery_are_logged() {
    let mut node = Cluster::combined(1)
        .with("log.retention.check.interval.ms=200\nlog.initial.task.delay.ms=0")
        .started();
    for topic in ["old", "large", "truncated", "dropped"] {
        node.tool(&format!("topic create {topic} --config segment.bytes=1048576"));
        (0..3).for_each(|_| write(&node, topic, 1, 600_000));
    }
    node.tool("group reset billing --topic dropped --to earliest --yes");
    await_line(&node, 1, &["outside the group", "billing", "dropped-0: 0", "User:ANONYMOUS"]);
    node.tool("group delete billing --yes");
    await_line(&node, 1, &["deleted a group", "billing", "User:ANONYMOUS at 127.0.0.1"]);
    node.tool("topic config old retention.ms=1 --yes");
    await_line(&node, 1, &["deleted records", "retention.ms=1\"", "old-0: 0 to 2"]);
    await_line(&node, 1, &["changing the configs", "old: retention.ms=1", "principal=User:ANONYMOUS"]);
    node.tool("topic config large retention.bytes=500000 --yes");
    await_line(&node, 1, &["deleted records", "retention.bytes=500000", "large-0: 0 to 1"]);
    node.tool("topic truncate truncated --yes");
    await_line(&node, 1, &["DeleteRecords from User:ANONYMOUS at 127.0.0.1", "truncated-0: 0 to 2"]);
    node.tool("topic delete dropped --yes");
    await_line(&node, 1, &["deleting topics", "dropped", "principal=User:ANONYMOUS"]);
    await_line(&node, 1, &["the topic was deleted", "dropped-0: 0 to 2"]);

    node.kill(1);
    node.start(&[1]);
    await_line(&node, 1, &["recovering the logs after an unclean shutdown"]);
    node.end(1, "-TERM");
    node.start(&[1]);
    await_line(&node, 1, &["opening the logs, which were closed cleanly"]);
}

#[test]
fn retention_on_many_partitions_takes_few_lines() {
    let node = Cluster::combined(1)
        .with("log.retention.check.interval.ms=200\nlog.initial.task.delay.ms=0")
        .started();
    node.tool("topic create wide --partitions 300");
    write(&node, "wide", 300, 10);
    node.tool("topic config wide retention.ms=1 --yes");
    let log =
        eventually("all partitions are named", || node.log(1), |log| log.matches(": 0 to 0").count() == 300);
    // One for each 200 partitions, and one for each half second.
    assert!(log.matches("deleted records").count() < 100, "{log}");
}

#[test]
fn a_start_says_what_the_journal_has_replayed() {
    let mut node = Cluster::combined(1).with("ottla.log.journal.enable=true").started();
    node.tool("topic create t --partitions 8 --config flush.messages=1");
    (0..5).for_each(|_| write(&node, "t", 8, 100));
    node.kill(1);
    node.start(&[1]);
    await_line(&node, 1, &["replayed the journal", "bytes=", "t-"]);
}

#[test]
fn an_unclean_election_is_logged_with_its_user_and_its_offsets() {
    let mut rig = Rig::new(1, 2, "").started();
    rig.create("t", "1:2");
    rig.write(2, 10);
    rig.end(2, "-TERM");
    rig.write(3, 10);
    rig.end(1, "-TERM");
    rig.start(&[2]);
    rig.tool("kafka-leader-election --election-type unclean --topic t --partition 0");
    await_line(
        &rig,
        testkit::CONTROLLER,
        &["holding an unclean election", "t-0", "principal=User:ANONYMOUS"],
    );
    await_line(&rig, 2, &["leading after an unclean election", "t-0: from 2"]);
}
