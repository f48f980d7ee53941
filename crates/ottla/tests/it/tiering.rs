//! Tiered storage on real processes, with a directory or MinIO as the store.

mod bucket_access;
mod deleted_topics;
mod ownership;
mod repair;
mod restore;
mod restore_safety;
mod rollback;
#[cfg(feature = "services")]
mod services;
mod tables;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use client::{Consumer, IsolationLevel, Offset, Producer, Record, TopicPartition, TransactionalProducer};
use serde_json::Value;
use testkit::{CONTROLLER, eventually};

use crate::rig::Rig;

const SETTINGS: &str = "remote.log.storage.system.enable=true remote.log.manager.task.interval.ms=200 \
    remote.log.manager.task.retry.backoff.max.ms=1000 rlmm.config.remote.log.metadata.topic.num.partitions=2 rsm.config.chunk.size=4096 \
    rsm.config.fetch.chunk.cache.retention.ms=0 offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 \
    share.coordinator.state.topic.num.partitions=1 group.initial.rebalance.delay.ms=0 controller.quorum.fetch.timeout.ms=1000";
const ONE_REPLICA: &str = "offsets.topic.replication.factor=1 share.coordinator.state.topic.replication.factor=1 \
    share.coordinator.state.topic.min.isr=1 transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1";
const TIERED: &str = "--config remote.storage.enable=true --config internal.segment.bytes=20000 --config local.retention.bytes=20000 \
    --config file.delete.delay.ms=0";

/// The offset, timestamp and value of each record of a partition.
type Records = Vec<(i64, i64, String)>;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// One broker whose store is `store`, with the tiered topic `t`.
fn single(store: &Path, settings: &str) -> Rig {
    let rig = Rig::new(
        1,
        1,
        &format!("{SETTINGS} {ONE_REPLICA} rsm.config.storage.root={} {settings}", store.display()),
    )
    .started();
    rig.tool(&format!("kafka-topics --create --topic t {TIERED}"));
    rig
}

fn configure(rig: &Rig, configs: &str) -> (bool, String) {
    rig.try_tool(&format!(
        "kafka-configs --alter --entity-type topics --entity-name t --add-config {configs}"
    ))
}

/// Writes transactions of ten records to partitions of `t`, and aborts every third. Adds the committed records to `written`.
fn write(address: &str, partitions: i32, transactions: usize, written: &mut BTreeMap<i32, Records>) {
    block_on(async {
        let mut producer = Producer::builder(address).transactional("writer").await.unwrap();
        for number in 0..transactions {
            let is_aborted = number % 3 == 1;
            let records =
                send(&mut producer, partitions, if is_aborted { "aborted" } else { "committed" }).await;
            let mut transaction = producer.current().unwrap();
            if is_aborted {
                transaction.abort().await.unwrap();
                continue;
            }
            transaction.commit().await.unwrap();
            records
                .into_iter()
                .for_each(|(partition, record)| written.entry(partition).or_default().push(record));
        }
    });
}

/// Begins a transaction and waits until ten batches in it are acknowledged.
async fn send(
    producer: &mut TransactionalProducer,
    partitions: i32,
    word: &str,
) -> Vec<(i32, (i64, i64, String))> {
    let (mut transaction, mut records) = (producer.begin().await.unwrap(), Vec::new());
    for index in 0..10 {
        let (partition, now) = (index % partitions, UNIX_EPOCH.elapsed().unwrap());
        let (timestamp, value) = (now.as_millis() as i64, format!("{word} {:>1000}", now.as_nanos()));
        let stored = transaction
            .send(Record::new("t").partition(partition).timestamp(timestamp).value(value.clone()))
            .await
            .unwrap()
            .await
            .unwrap();
        records.push((partition, (stored.offset.0, timestamp, value)));
    }
    records
}

/// Reads from `from` to the log end, or until `patience` has elapsed.
fn read_for(
    address: &str,
    topic: &str,
    (partition, from): (i32, Option<i64>),
    level: IsolationLevel,
    patience: Duration,
) -> Records {
    block_on(async {
        let (mut consumer, partition) = (
            Consumer::builder(address).isolation_level(level).build().await.unwrap(),
            TopicPartition::new(topic, partition),
        );
        let partitions = [partition.clone()];
        consumer.assign(partitions.clone()).unwrap();
        let (start, end) = (
            consumer.beginning_offsets(&partitions).await.unwrap()[&partition],
            consumer.end_offsets(&partitions).await.unwrap()[&partition],
        );
        consumer.seek(&partition, from.map_or(start, Offset)).unwrap();
        let (mut records, deadline) = (Records::new(), Instant::now() + patience);
        while consumer.position(&partition).await.unwrap() < end && Instant::now() < deadline {
            let polled = consumer.poll(Duration::from_millis(100)).await.unwrap().into_iter();
            records.extend(polled.map(|record| {
                (
                    record.offset.0,
                    record.timestamp,
                    String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap(),
                )
            }));
        }
        records
    })
}

fn read(address: &str, partition: i32) -> Records {
    read_for(address, "t", (partition, None), IsolationLevel::ReadCommitted, testkit::timeout())
}

/// Compares without printing a kilobyte for each record.
#[track_caller]
fn assert_same(actual: &[(i64, i64, String)], expected: &[(i64, i64, String)]) {
    let offsets = |records: &[(i64, i64, String)]| records.iter().map(|record| record.0).collect::<Vec<_>>();
    assert_eq!(offsets(actual), offsets(expected));
    assert!(actual == expected, "the records differ");
}

/// The state of each replica of `t`.
fn tiers(rig: &Rig) -> Vec<Value> {
    serde_json::from_str(&rig.try_tool("cluster tiers t -o json").1).unwrap_or_default()
}

fn number(row: &Value, field: &str) -> i64 {
    row[field].as_i64().unwrap_or(-1)
}

/// Waits until all replicas have uploaded their closed segments and deleted the local copies.
#[track_caller]
fn await_offloaded(rig: &Rig) -> Vec<Value> {
    let is_offloaded = |row: &Value| {
        number(row, "local_start") > 0
            && (0..=40_000).contains(&number(row, "local_bytes"))
            && number(row, "pending_bytes") == 0
    };
    let holds = |rows: &Vec<Value>| !rows.is_empty() && rows.iter().all(is_offloaded);
    eventually("the replicas have deleted their uploaded segments", || tiers(rig), holds)
}

/// The files below a directory whose path contains `part`, sorted.
fn files(dir: &Path, part: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> = entries
        .flat_map(|path| if path.is_dir() { files(&path, part) } else { vec![path] })
        .filter(|path| path.to_string_lossy().contains(part))
        .collect();
    found.sort();
    found
}

#[test]
fn a_bucket_serves_committed_records_through_an_outage_a_kill_and_a_new_replica() {
    testkit::long_test!(Tiering);
    let Some(minio) = testkit::require(testkit::servers::start_minio("tiers")) else { return };
    let store = format!(
        "rsm.config.storage.s3.bucket.name=tiers rsm.config.storage.s3.endpoint.url=http://127.0.0.1:{} rsm.config.key.prefix=one/ \
         rsm.config.storage.aws.access.key.id=tester rsm.config.storage.aws.secret.access.key={} rsm.config.storage.s3.api.call.timeout=8000 \
         rsm.config.orphan.grace.ms=5000",
        minio.port,
        testkit::servers::S3_SECRET
    );
    let mut rig = Rig::new(1, 3, &format!("{SETTINGS} {store} min.insync.replicas=2")).started();
    rig.tool(&format!(
        "kafka-topics --create --topic t --replica-assignment 1:2,2:3 {TIERED} --config min.insync.replicas=1"
    ));
    let mut written = BTreeMap::new();
    write(&rig.address(2), 2, 45, &mut written);
    await_offloaded(&rig);

    minio.signal("-STOP");
    write(&rig.address(2), 2, 15, &mut written);
    rig.await_status(false, "tiered storage cannot upload");
    let local_start = number(&tiers(&rig)[0], "local_start");
    let tail = read_for(
        &rig.address(2),
        "t",
        (0, Some(local_start)),
        IsolationLevel::ReadCommitted,
        testkit::timeout(),
    );
    assert_same(&tail, &written[&0][written[&0].partition_point(|record| record.0 < local_start)..]);
    assert!(tiers(&rig).iter().all(|row| number(row, "local_start") <= number(row, "uploaded_end")
        && number(row, "local_bytes") > 60_000));
    rig.end(1, "-KILL");
    minio.signal("-CONT");
    rig.start(&[1]);
    await_offloaded(&rig);

    rig.tool(&format!("{} --execute", rig.reassignment(r#""replicas":[3]"#)));
    let replicas = || rig.partitions("t")[0].replica_nodes.clone();
    eventually("broker 3 alone has the partition", replicas, |replicas| *replicas == [3]);
    assert!(rig.log(3).contains("continuing after the remote segments"));
    rig.end(3, "-KILL");
    rig.start(&[3]);
    (0..2).for_each(|partition| assert_same(&read(&rig.address(2), partition), &written[&partition]));
    let (offset, timestamp, _) = written[&0]
        .windows(2)
        .skip(20)
        .find(|pair| pair[0].1 < pair[1].1 && pair[0].0 + 1 == pair[1].0)
        .unwrap()[1]
        .clone();
    for (time, expected) in [
        (timestamp.to_string(), offset),
        ("earliest".to_owned(), 0),
        ("earliest-local".to_owned(), number(&await_offloaded(&rig)[0], "local_start")),
    ] {
        assert_eq!(
            rig.tool(&format!("kafka-get-offsets --topic-partitions t:0 --time {time}")).trim(),
            format!("t:0:{expected}")
        );
    }

    // A segment that is uploaded in three parts.
    rig.tool("kafka-topics --create --topic large --replica-assignment 2 --config remote.storage.enable=true --config min.insync.replicas=1 --config segment.bytes=18000000 --config local.retention.bytes=1");
    rig.tool("kafka-producer-perf-test --topic large --num-records 200 --record-size 100000 --throughput -1");
    let local_start = || rig.tool("kafka-get-offsets --topic large --time earliest-local");
    eventually("a segment is uploaded", local_start, |output| output.trim() != "large:0:0");
    assert_eq!(
        read_for(
            &rig.address(2),
            "large",
            (0, Some(170)),
            IsolationLevel::ReadUncommitted,
            testkit::timeout()
        )
        .len(),
        30
    );

    assert!(!files(&minio.data(), "tiers/one/t-").is_empty());
    rig.tool("kafka-topics --delete --topic t");
    let objects = || files(&minio.data(), "tiers/one/t-");
    eventually("the topic's objects are deleted", objects, Vec::is_empty);
    assert!(!files(&minio.data(), "tiers/one/large-").is_empty());
}

#[test]
fn a_corrupt_or_missing_object_stops_readers_until_it_is_back() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let (rig, mut written) = (single(store.path(), ""), BTreeMap::new());
    write(&rig.address(1), 1, 15, &mut written);
    await_offloaded(&rig);
    type Damage = fn(&Path, Vec<u8>) -> std::io::Result<()>;
    let flip: Damage = |path, mut bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 4;
        fs::write(path, bytes)
    };
    let cases: [(_, Damage, _); 3] = [
        (".log", flip, "checksum of the range"),
        (".log", |path, bytes| fs::write(path, &bytes[..bytes.len() - 9]), " bytes"),
        (".log", |path, _| fs::remove_file(path), "does not exist"),
    ];
    for (suffix, damage, message) in cases {
        let path = files(store.path(), suffix).remove(2);
        let intact = fs::read(&path).unwrap();
        damage(&path, intact.clone()).unwrap();
        let status_after_read = || {
            let records = read_for(
                &rig.address(1),
                "t",
                (0, None),
                IsolationLevel::ReadCommitted,
                Duration::from_millis(700),
            );
            assert_same(&records, &written[&0][..records.len()]);
            rig.tool("cluster tiers")
        };
        eventually(&format!("the status says '{message}'"), status_after_read, |it| it.contains(message));
        fs::write(&path, intact).unwrap();
        assert_same(&read(&rig.address(1), 0), &written[&0]);
    }
    rig.await_status(true, "");
}

#[test]
fn a_deleted_metadata_topic_is_rebuilt_from_the_store_and_orphans_are_swept() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let (mut rig, mut written) = (single(store.path(), "rsm.config.orphan.grace.ms=1000"), BTreeMap::new());
    write(&rig.address(1), 1, 15, &mut written);
    await_offloaded(&rig);
    let orphan =
        files(store.path(), ".log")[0].with_file_name("00000000000000000000-AAAAAAAAAAMAAAAAAAA-BA.log");
    let foreign = orphan.with_file_name("notes.txt");
    [&orphan, &foreign].iter().for_each(|path| fs::write(path, "left over").unwrap());
    rig.tool("kafka-topics --delete --topic __remote_log_metadata");
    rig.end(1, "-KILL");
    fs::remove_file(rig.dir(1).join("t-0/leader-epoch-checkpoint")).unwrap();
    rig.start(&[1]);
    assert_same(&read(&rig.address(1), 0), &written[&0]);
    eventually("the orphan is deleted", || &orphan, |path| !path.exists());
    assert!(foreign.exists());
}

#[test]
fn retention_and_disabling_delete_objects_and_invalid_configs_are_refused() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let (rig, mut written) = (single(store.path(), "rsm.config.orphan.grace.ms=1000"), BTreeMap::new());
    for (configs, expected) in [
        ("cleanup.policy=compact", "only supports topics with cleanup.policy=delete"),
        ("retention.bytes=100", "must not be more than retention.bytes property value: 100"),
        ("local.retention.ms=-1", "must not be -1 as retention.ms value is set as 604800000"),
        ("remote.log.copy.disable=true,retention.bytes=90000", "must be set to the identical value"),
        ("remote.storage.enable=false", "invalid to disable remote storage without deleting remote data"),
        ("ottla.remote.restore=AAAAAAAAAAMAAAAAAAA-BA:1:1", "only when the topic is created"),
    ] {
        assert!(
            matches!(configure(&rig, configs), (false, output) if output.contains(expected)),
            "{configs}: {:?}",
            configure(&rig, configs)
        );
    }
    assert!(configure(&rig, "remote.copy.lag.ms=3600000,remote.copy.lag.bytes=9000000").0);
    write(&rig.address(1), 1, 21, &mut written);
    let status = || rig.tool("cluster tiers");
    eventually("the status names the lag", status, |it| it.contains("wait for remote.copy.lag.ms"));
    assert!(files(store.path(), ".log").is_empty());
    assert!(configure(&rig, "remote.copy.lag.ms=0").0);
    await_offloaded(&rig);
    let (from_both_tiers, count) =
        (rig.tool("kafka-get-offsets --topic t --time latest-tiered"), files(store.path(), ".log").len());
    assert_eq!(from_both_tiers.trim(), format!("t:0:{}", number(&tiers(&rig)[0], "uploaded_end") - 1));

    rig.tool("kafka-configs --alter --entity-type groups --entity-name g --add-config share.auto.offset.reset=earliest,share.isolation.level=read_committed");
    let shared = rig.tool(&format!(
        "kafka-console-share-consumer --topic t --group g --max-messages {} --timeout-ms 90000",
        written[&0].len()
    ));
    assert!(
        shared.lines().filter(|line| line.len() > 1000).eq(written[&0].iter().map(|record| &record.2)),
        "a share group reads both tiers"
    );

    assert!(configure(&rig, "retention.bytes=100000").0);
    let observe = || (tiers(&rig), files(store.path(), ".log").len());
    eventually("expired objects are deleted", observe, |(rows, objects)| {
        matches!(&rows[..], [row] if number(row, "log_start") > 0 && number(row, "expired_bytes") <= 0)
            && *objects < count - 3
    });
    let (start, kept) = (number(&tiers(&rig)[0], "log_start"), read(&rig.address(1), 0));
    assert!(start < number(&tiers(&rig)[0], "local_start"));
    assert_same(&kept, &written[&0][written[&0].partition_point(|record| record.0 < start)..]);

    let local_start = number(&tiers(&rig)[0], "local_start");
    assert!(configure(&rig, "remote.storage.enable=false,remote.log.delete.on.disable=true").0);
    eventually("all objects are deleted", || files(store.path(), "/t-"), Vec::is_empty);
    assert_eq!(rig.tool("kafka-get-offsets --topic t --time earliest").trim(), format!("t:0:{local_start}"));
    rig.await_log(
        1,
        &format!(r#"cause="remote.storage.enable=false" offsets="t-0: {start} to {}""#, local_start - 1),
    );
    rig.await_log(1, r#"deleted records cause="retention."#);
}

#[test]
fn a_broker_without_its_switch_keeps_a_tiered_log_whole() {
    let store = tempfile::tempdir().unwrap();
    let (mut rig, mut written) = (
        single(store.path(), "log.initial.task.delay.ms=0 log.retention.check.interval.ms=100"),
        BTreeMap::new(),
    );
    write(&rig.address(1), 1, 9, &mut written);
    await_offloaded(&rig);
    for is_enabled in [false, true] {
        rig.end(1, "-TERM");
        rig.set(1, &format!("remote.log.storage.system.enable={is_enabled}"));
        rig.start(&[1]);
        write(&rig.address(1), 1, 6, &mut written);
        rig.await_status(is_enabled, if is_enabled { "" } else { "lacks remote.log.storage.system.enable" });
    }
    assert_same(&read(&rig.address(1), 0), &written[&0]);
    assert!(!rig.log(CONTROLLER).contains("ERROR"));
}

#[test]
fn nothing_is_uploaded_while_the_directory_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    let (store, away) = (home.path().join("store"), home.path().join("away"));
    let (rig, mut written) = (single(&store, ""), BTreeMap::new());
    eventually("the store has a marker", || store.join("ottla-owner/heartbeat"), |path| path.exists());
    fs::rename(&store, &away).and_then(|()| fs::create_dir(&store)).unwrap();
    write(&rig.address(1), 1, 15, &mut written);
    rig.await_status(false, "removed, replaced or unmounted");
    assert_eq!((files(&store, "/t-").len(), number(&tiers(&rig)[0], "local_start")), (0, 0));
    // A heartbeat may have been in flight.
    let _ = fs::remove_dir_all(store.join("ottla-owner"));
    fs::rename(&away, &store).unwrap();
    await_offloaded(&rig);
    assert_same(&read(&rig.address(1), 0), &written[&0]);
}

#[test]
fn a_quiet_segment_is_uploaded_after_its_time_whatever_its_timestamps() {
    let store = tempfile::tempdir().unwrap();
    let rig = single(store.path(), "ottla.remote.segment.ms=500");
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    for (end, timestamp) in [(1, now), (2, now + 3_000_000)] {
        block_on(async {
            let producer = Producer::builder(&rig.address(1)).build().await.unwrap();
            producer.send(Record::new("t").timestamp(timestamp).value("v")).await.unwrap().await.unwrap();
        });
        eventually(
            "the record is uploaded",
            || tiers(&rig),
            |rows| rows.iter().any(|row| number(row, "uploaded_end") == end),
        );
    }
}
