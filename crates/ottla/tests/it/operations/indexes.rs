//! A missing transaction index, and a deletion before a crash, on a local and on a tiered partition.

use std::fs;

use client::{Producer, Record};
use testkit::eventually;

use crate::rig::Rig;

const ONE_REPLICA: &str = "transaction.state.log.num.partitions=1 transaction.state.log.replication.factor=1 \
    transaction.state.log.min.isr=1 offsets.topic.replication.factor=1";
const TIERS: &str = "remote.log.storage.system.enable=true remote.log.manager.task.interval.ms=200 \
    rlmm.config.remote.log.metadata.topic.num.partitions=1";

/// Writes a transaction with one record of the same key for each value, and then rolls the segment.
fn write_transactions(rig: &Rig, values: &[&'static str; 2]) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut producer = Producer::builder(&rig.address(1)).transactional("writer").await.unwrap();
        for value in *values {
            let mut transaction = producer.begin().await.unwrap();
            let record = Record::new("t").partition(0).key("key").value(value);
            transaction.send(record).await.unwrap().await.unwrap();
            match value {
                "aborted" => transaction.abort().await.unwrap(),
                _ => transaction.commit().await.unwrap(),
            }
        }
    });
    rig.await_records(&[1], 4);
    rig.write(2, 1_500);
}

fn restart_without_transaction_index(rig: &mut Rig) {
    rig.end(1, "-TERM");
    fs::remove_file(&rig.files(1, "t-0", ".txnindex")[0]).unwrap();
    rig.start(&[1]);
}

fn without_transaction_index(settings: &str) -> Rig {
    let mut rig = Rig::new(1, 1, &format!("{ONE_REPLICA} {settings}")).started();
    rig.tool("kafka-topics --create --topic t --config internal.segment.bytes=2000");
    write_transactions(&rig, &["aborted", "committed"]);
    restart_without_transaction_index(&mut rig);
    rig
}

#[track_caller]
fn assert_reads_committed(rig: &Rig) {
    let read = rig.tool("kafka-console-consumer --topic t --partition 0 --offset earliest --max-messages 1 --isolation-level read_committed");
    assert!(read.starts_with("committed"), "{read}");
}

#[test]
fn the_scrub_rebuilds_a_missing_transaction_index() {
    let rig = without_transaction_index("");
    rig.await_log(1, "rebuilt the damaged indexes");
    assert_reads_committed(&rig);
}

#[test]
fn a_transaction_index_that_is_emptied_under_a_running_broker_exposes_nothing() {
    let rig = Rig::new(1, 1, &format!("{ONE_REPLICA} ottla.scrub.bytes.per.second=0")).started();
    rig.tool("kafka-topics --create --topic t --config internal.segment.bytes=2000");
    write_transactions(&rig, &["aborted", "committed"]);
    fs::write(&rig.files(1, "t-0", ".txnindex")[0], "").unwrap();
    assert_reads_committed(&rig);
}

#[test]
fn a_segment_is_not_uploaded_without_its_transaction_index() {
    let store = tempfile::tempdir().unwrap();
    let root = store.path().display();
    let rig = without_transaction_index(&format!(
        "{TIERS} rsm.config.storage.root={root} ottla.scrub.bytes.per.second=0"
    ));
    rig.tool("kafka-configs --alter --topic t --add-config remote.storage.enable=true,local.retention.bytes=1,remote.copy.lag.ms=0");
    let has_first = || rig.dir(1).join("t-0/00000000000000000000.log").exists();
    eventually("the first segment is only in the store", has_first, |is_local| !is_local);
    assert_reads_committed(&rig);
}

#[test]
fn deleted_records_stay_deleted_after_a_kill() {
    let store = tempfile::tempdir().unwrap();
    let mut rig =
        Rig::new(1, 1, &format!("{TIERS} rsm.config.storage.root={}", store.path().display())).started();
    rig.create("t", "1");
    rig.write(10, 10);
    let plan = rig.path("delete.json");
    for (offset, is_tiered) in [(4, false), (6, true)] {
        rig.tool(&format!("kafka-configs --alter --topic t --add-config remote.storage.enable={is_tiered}"));
        fs::write(
            &plan,
            format!(r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,"offset":{offset}}}]}}"#),
        )
        .unwrap();
        rig.tool(&format!("kafka-delete-records --offset-json-file {}", plan.display()));
        rig.end(1, "-KILL");
        rig.start(&[1]);
        assert_eq!(rig.tool("kafka-get-offsets --topic t --time -2").trim(), format!("t:0:{offset}"));
    }
}

#[test]
fn compaction_does_not_keep_an_aborted_record_for_a_missing_transaction_index() {
    let settings = format!("{ONE_REPLICA} ottla.scrub.bytes.per.second=0 log.cleaner.backoff.ms=100");
    let mut rig = Rig::new(1, 1, &settings).started();
    rig.tool("kafka-topics --create --topic t --config internal.segment.bytes=2000");
    write_transactions(&rig, &["committed", "aborted"]);
    restart_without_transaction_index(&mut rig);
    rig.tool(
        "kafka-configs --alter --topic t --add-config cleanup.policy=compact,min.cleanable.dirty.ratio=0",
    );
    rig.await_log(1, "compacted topic=t ");
    assert_reads_committed(&rig);
}
