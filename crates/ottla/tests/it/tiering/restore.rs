//! `ottla restore` after all disks are lost.

use testkit::{eventually, ottla_path};

use super::*;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS";

fn cluster(store: &Path) -> Rig {
    Rig::new(1, 3, &format!("{SETTINGS} {AUTHORIZER} rsm.config.storage.root={} ottla.backup.interval.ms=300 min.insync.replicas=2", store.display())).started()
}

/// Returns the exit code and the output.
pub(super) fn restore_code(rig: &Rig, flags: &str) -> (i32, String) {
    let line = format!("restore {} {flags} -b {}", rig.file(1), rig.address(1));
    let output = std::process::Command::new(ottla_path()).args(line.split_whitespace()).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// Returns whether all that the store has was restored, and the output.
pub(super) fn restore(rig: &Rig, flags: &str) -> (bool, String) {
    let (code, output) = restore_code(rig, flags);
    (matches!(code, 0 | 3), output)
}

pub(super) fn put(address: &str, topic: &str, records: impl IntoIterator<Item = (String, String)>) {
    block_on(async {
        let producer = Producer::builder(address).build().await.unwrap();
        for (key, value) in records {
            producer
                .send(Record::new(topic).partition(0).key(key).value(value))
                .await
                .unwrap()
                .await
                .unwrap();
        }
    });
}

pub(super) fn all(address: &str, topic: &str, partition: i32) -> Records {
    read_for(address, topic, (partition, None), IsolationLevel::ReadUncommitted, testkit::timeout())
}

/// Waits for a backup that began after now.
pub(super) fn await_backup(store: &Path) {
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let time = |path: PathBuf| {
        serde_json::from_slice::<Value>(&fs::read(path).ok()?).ok()?["cluster"]["time"].as_i64()
    };
    // The store writes `cluster.json#1` first, and then renames it.
    let is_stored = |path: &PathBuf| path.ends_with("cluster.json");
    let newest = || files(store, "cluster.json").into_iter().filter(is_stored).filter_map(time).max();
    eventually("the cluster is backed up", newest, |time| *time > Some(now));
}

#[test]
fn every_uploaded_record_returns_at_its_offset_with_configs_acls_and_groups() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let (old, mut written) = (cluster(store.path()), BTreeMap::new());
    let address = old.address(1);
    old.tool(&format!("kafka-topics --create --topic t --partitions 2 --replication-factor 3 {TIERED} --config max.message.bytes=7777"));
    old.tool("kafka-topics --create --topic _schemas --replication-factor 3 --config cleanup.policy=compact");
    old.tool("kafka-topics --create --topic plain --partitions 4 --replication-factor 2 --config retention.ms=5000000");
    old.tool("acl create alice read,write --topic t --group billing");
    old.tool(
        "kafka-configs --alter --entity-type users --entity-name alice --add-config producer_byte_rate=12345",
    );
    // Aborted transactions follow, so that no committed transaction is cut off from its marker.
    write(&address, 2, 14, &mut written);
    block_on(async {
        let mut producer = Producer::builder(&address).transactional("filler").await.unwrap();
        for _ in 0..4 {
            send(&mut producer, 2, "aborted").await;
            producer.current().unwrap().abort().await.unwrap();
        }
    });
    for round in 0..3 {
        put(&address, "_schemas", (0..5).map(|key| (format!("k{key}"), format!("v{round}"))));
        await_backup(store.path());
    }
    // Its records are uploaded, and its marker stays in the active segment.
    block_on(async {
        let mut producer = Producer::builder(&address).transactional("undecided").await.unwrap();
        send(&mut producer, 1, "undecided").await;
        let mut transaction = producer.current().unwrap();
        for _ in 0..20 {
            transaction
                .send(Record::new("t").partition(0).value("u".repeat(1000)))
                .await
                .unwrap()
                .await
                .unwrap();
        }
        transaction.abort().await.unwrap();
    });
    let plan = old.path("delete.json");
    fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"t","partition":1,"offset":3}]}"#).unwrap();
    old.tool(&format!("kafka-delete-records --offset-json-file {}", plan.display()));
    for (group, topic, target) in [
        ("billing", "t", "--to-offset 7"),
        ("live", "t", "--to-latest"),
        ("billing", "_schemas", "--to-offset 12"),
    ] {
        old.tool(&format!(
            "kafka-consumer-groups --reset-offsets --execute --group {group} --topic {topic} {target}"
        ));
    }
    let uploaded: Vec<i64> = await_offloaded(&old)
        .iter()
        .filter(|row| row["leads"] == true)
        .map(|row| number(row, "uploaded_end"))
        .collect();
    let ends = old.tool("kafka-get-offsets --topic t");
    let former_ends: Vec<i64> =
        ends.lines().map(|line| line.rsplit(':').next().unwrap().parse().unwrap()).collect();
    let (records, schemas) = ([all(&address, "t", 0), all(&address, "t", 1)], all(&address, "_schemas", 0));
    await_backup(store.path());
    drop(old);

    let mut new = cluster(store.path());
    let address = new.address(1);
    put(&address, "early", [("a producer id".to_owned(), "is taken before the restore".to_owned())]);
    assert!(matches!(restore(&new, ""), (false, output) if output.contains("--yes")));
    let (is_done, output) = restore(&new, "--dry-run");
    assert!(
        is_done && output.contains("Topics: 3. Groups: 2. ACLs: ") && new.partitions("t").is_empty(),
        "{output}"
    );
    for _ in 0..2 {
        let (code, output) = restore_code(&new, "--yes -o json");
        assert!(code == 3 && output.contains("offsets are not in the store"), "{output}");
        let report: Value = serde_json::Deserializer::from_str(&output).into_iter().next().unwrap().unwrap();
        let of_t: Vec<_> = report["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| row["topic"] == "t")
            .map(|row| (number(row, "start"), number(row, "end")))
            .collect();
        assert_eq!(of_t, [(0, uploaded[0]), (3, uploaded[1])]);
        let rows = report["partitions"].as_array().unwrap().iter().filter(|row| row["topic"] == "t");
        assert_eq!(
            rows.map(|row| number(row, "next")).collect::<Vec<_>>(),
            former_ends,
            "no offset is used twice"
        );
    }
    let committed = |partition: i32| {
        written[&partition]
            .iter()
            .filter(|record| (3 * i64::from(partition)..uploaded[partition as usize]).contains(&record.0))
            .cloned()
            .collect::<Vec<_>>()
    };
    for partition in 0..2 {
        let expected = &records[partition as usize];
        assert_same(
            &all(&address, "t", partition),
            &expected[..expected.partition_point(|record| record.0 < uploaded[partition as usize])],
        );
        assert_same(&read(&address, partition), &committed(partition));
    }
    assert_same(&all(&address, "_schemas", 0), &schemas);
    for (line, expected) in [
        ("kafka-topics --describe --topic t", "max.message.bytes=7777"),
        ("kafka-topics --describe --topic plain", "PartitionCount: 4\tReplicationFactor: 2"),
        ("acl list alice", "billing"),
        ("kafka-configs --describe --entity-type users", "producer_byte_rate=12345"),
    ] {
        eventually(&format!("{line} says {expected}"), || new.tool(line), |it| it.contains(expected));
    }
    let offsets = |group: &str| {
        let rows = new.tool(&format!("kafka-consumer-groups --describe --group {group}"));
        let mut rows: Vec<String> = rows
            .lines()
            .filter(|row| row.starts_with(group))
            .map(|row| row.split_whitespace().skip(1).take(3).collect::<Vec<_>>().join(" "))
            .collect();
        rows.sort();
        rows
    };
    assert_eq!(offsets("billing"), ["_schemas 0 12", "t 0 7", "t 1 7"]);
    assert_eq!(offsets("live"), [0, 1].map(|index| format!("t {index} {}", former_ends[index])));

    // The restored topic accepts records, also after a failover, and a second restore loses none of the old
    // ones.
    let mut more = BTreeMap::from([(0, committed(0)), (1, committed(1))]);
    let leader = new.leader();
    new.end(leader, "-KILL");
    let address = new.address(leader % 3 + 1);
    new.start(&[leader]);
    write(&address, 2, 12, &mut more);
    (0..2).for_each(|partition| assert_same(&read(&address, partition), &more[&partition]));
    let uploaded = number(&await_offloaded(&new)[0], "uploaded_end");
    drop(new);
    fs::remove_dir_all(store.path().join("ottla-backup")).unwrap();
    let last = cluster(store.path());
    assert!(matches!(restore(&last, "--yes"), (true, output) if output.contains("Topic t is in no backup")));
    // The last transaction may lack its marker, and is then aborted.
    let (restored, stored) =
        (read(&last.address(1), 0), more[&0].partition_point(|record| record.0 < uploaded));
    assert!((stored - 5..=stored).contains(&restored.len()), "{} of {stored}", restored.len());
    assert_same(&restored, &more[&0][..restored.len()]);
}

#[test]
fn gaps_timestamps_and_expired_records_survive_a_restore() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let settings = "ottla.backup.interval.ms=300 log.cleaner.backoff.ms=100 log.initial.task.delay.ms=100 log.retention.check.interval.ms=100";
    let start = || {
        Rig::new(
            1,
            1,
            &format!(
                "{SETTINGS} {ONE_REPLICA} {settings} rsm.config.storage.root={}",
                store.path().display()
            ),
        )
        .started()
    };
    let old = start();
    let address = old.address(1);
    old.tool("kafka-topics --create --topic t --config cleanup.policy=compact --config internal.segment.bytes=20000 --config min.cleanable.dirty.ratio=0.01");
    let key = |index: usize| if index % 100 < 19 { format!("k{index}") } else { "k".to_owned() };
    put(&address, "t", (0..300).map(|index| (key(index), "v".repeat(1000))));
    eventually("the topic is compacted", || all(&address, "t", 0).len(), |count| *count < 80);
    assert!(
        configure(
            &old,
            "cleanup.policy=delete,remote.storage.enable=true,local.retention.ms=1,retention.bytes=100000000"
        )
        .0
    );
    old.tool("kafka-topics --create --topic state --config cleanup.policy=compact --config message.timestamp.type=LogAppendTime --config message.timestamp.before.max.ms=1");
    put(&address, "state", [("k".to_owned(), "v".to_owned())]);
    old.tool("kafka-topics --create --topic _schemas --config cleanup.policy=compact");
    put(&address, "_schemas", [("k".to_owned(), "a schema".to_owned())]);
    eventually("all segments are uploaded", || tiers(&old), |rows| rows[0]["local_start"] == 300);
    let (records, state) = (all(&address, "t", 0), all(&address, "state", 0));
    assert!(records.len() >= 58 && records.last().unwrap().0 == 299);
    await_backup(store.path());
    drop(old);

    let new = start();
    new.tool("kafka-configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=1");
    let configs = || new.tool("kafka-configs --describe --all --broker 1");
    eventually("the default applies", configs, |configs| configs.contains("log.retention.ms=1 "));
    new.tool("kafka-topics --create --topic _schemas --config cleanup.policy=compact");
    put(&new.address(1), "_schemas", [(r#"{"keytype":"NOOP","magic":0}"#.to_owned(), "{}".to_owned())]);
    let (is_done, output) = restore(&new, "--yes");
    assert_eq!(all(&new.address(1), "_schemas", 0).pop().unwrap().2, "a schema", "{output}");
    assert!(
        is_done && output.contains("retention.ms=1 would delete") && !output.contains("retention.bytes"),
        "{output}"
    );
    assert_same(&all(&new.address(1), "t", 0), &records);
    assert_same(&all(&new.address(1), "state", 0), &state);
    let configs = || new.tool("kafka-configs --describe --topic state");
    eventually("the saved timestamp configs are back", configs, |configs| {
        configs.contains("type=LogAppendTime")
            && configs.contains("before.max.ms=1 ")
            && !configs.contains("after.max.ms")
    });
    assert!(new.tool("kafka-configs --describe --topic t").contains(" retention.ms=-1"));
}
