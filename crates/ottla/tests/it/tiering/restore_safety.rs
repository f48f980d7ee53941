//! A restore destroys nothing, can be repeated and rehearsed, and survives damage to the store.

use std::os::unix::fs::PermissionsExt;

use client::admin::acl::{Acl, Operation, PatternType, PermissionType, ResourceType};
use client::share::{AcknowledgeType, AcknowledgementMode};
use client::{Admin, ClientOptions};
use testkit::{CONTROLLER, Deadline, eventually, ottla};

use super::restore::{all, await_backup, put, restore, restore_code};
use super::*;

pub(super) fn start(store: &Path) -> Rig {
    let quick = "ottla.backup.interval.ms=100 log.cleaner.backoff.ms=100 log.initial.task.delay.ms=100";
    Rig::new(1, 1, &format!("{SETTINGS} {ONE_REPLICA} {quick} rsm.config.storage.root={}", store.display()))
        .started()
}

/// Creates a tiered topic with this many records of 1 KB, and waits until its closed segments are uploaded.
pub(super) fn fill(rig: &Rig, topic: &str, records: usize) {
    rig.tool(&format!("kafka-topics --create --topic {topic} {TIERED}"));
    put(&rig.address(1), topic, (0..records).map(|index| (index.to_string(), "v".repeat(1000))));
    let earliest = || rig.tool(&format!("kafka-get-offsets --topic {topic} --time earliest-local"));
    let is_offloaded =
        |text: &String| text.trim().rsplit(':').next().unwrap().parse::<usize>().unwrap() + 40 > records;
    eventually("the segments are uploaded", earliest, is_offloaded);
}

pub(super) fn pairs<const N: usize>(pairs: [(&str, &str); N]) -> [(String, String); N] {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// Waits until no closed segment is left to upload.
fn await_offloaded_topic(rig: &Rig, topic: &str) {
    let state = || rig.tool(&format!("cluster tiers {topic}"));
    eventually("the closed segments are uploaded", state, |state| state.contains("active segment"));
}

pub(super) fn verify(store: &Path) -> (bool, String) {
    ottla(&format!("restore --verify --override rsm.config.storage.root={} -b 127.0.0.1:1", store.display()))
}

#[test]
fn a_second_run_undoes_nothing_and_no_offset_is_used_twice() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    fill(&old, "t", 50);
    let plan = old.path("delete.json");
    fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"t","partition":0,"offset":50}]}"#).unwrap();
    old.tool(&format!("kafka-delete-records --offset-json-file {}", plan.display()));
    old.tool("kafka-topics --create --topic orders");
    old.tool("kafka-topics --create --topic scratch");
    old.tool("kafka-topics --create --topic state --config cleanup.policy=compact");
    put(&old.address(1), "orders", pairs([("a", "1"), ("b", "2")]));
    put(&old.address(1), "state", pairs([("a", "1")]));
    old.tool("group reset billing --topic orders --to 1 --yes");
    let quota =
        "kafka-configs --alter --entity-type users --entity-name alice --add-config producer_byte_rate";
    old.tool(&format!("{quota}=11111"));
    await_backup(store.path());
    drop(old);

    let mut new = start(store.path());
    let (is_done, output) = restore(&new, "--yes");
    assert!(is_done, "{output}");
    let billing = new.tool("kafka-consumer-groups --describe --group billing");
    assert!(
        billing.split_whitespace().collect::<Vec<_>>().join(" ").contains("billing orders 0 0 0"),
        "{billing}"
    );
    new.end(1, "-KILL");
    new.start(&[1]);
    put(&new.address(1), "t", pairs([("new", "1"), ("new", "2")]));
    put(&new.address(1), "state", pairs([("a", "2")]));
    new.tool(&format!("{quota}=22222"));
    new.tool("kafka-topics --delete --topic scratch");
    new.tool("kafka-consumer-groups --delete --group billing");

    let (is_done, output) = restore(&new, "--yes");
    assert!(is_done && output.contains("Topic scratch was restored before and deleted since"), "{output}");
    let values = |topic| {
        all(&new.address(1), topic, 0)
            .into_iter()
            .map(|(offset, _, value)| format!("{offset}={value}"))
            .collect::<Vec<_>>()
    };
    assert_eq!(values("t"), ["50=1", "51=2"]);
    assert_eq!(values("state"), ["0=1", "1=2"]);
    assert!(new.partitions("scratch").is_empty());
    assert!(new.tool("kafka-configs --describe --entity-type users").contains("=22222"));
    assert!(!new.tool("kafka-consumer-groups --list").contains("billing"));
}

#[test]
fn a_running_cluster_is_refused_and_unrelated_backups_need_a_choice() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let production = start(store.path());
    fill(&production, "t", 60);
    await_backup(store.path());
    let scratch = start(store.path());
    assert!(matches!(restore(&scratch, "--yes"), (false, output) if output.contains("still runs")));
    assert!(scratch.partitions("t").is_empty());
    let (is_intact, output) = verify(store.path());
    assert!(is_intact && output.contains("segments"), "{output}");

    // A cluster that does not own the store leaves no backup in it. Earlier releases did.
    drop(production);
    scratch.tool(&format!("kafka-topics --create --topic trial {TIERED}"));
    scratch.await_status(false, "the store belongs to another cluster");
    assert_eq!(fs::read_dir(store.path().join("ottla-backup")).unwrap().count(), 1);
    assert!(restore(&scratch, "--claim --yes").0);
    let is_stored = |path: &PathBuf| path.ends_with("cluster.json");
    let backups = || files(store.path(), "cluster.json").into_iter().filter(is_stored).count();
    eventually("both have a backup", backups, |count| *count == 2);
    drop(scratch);
    let (is_done, output) = restore(&start(store.path()), "--yes");
    assert!(
        !is_done && output.contains("unrelated clusters") && output.matches("--from").count() == 2,
        "{output}"
    );
}

#[test]
fn deleted_keys_stay_deleted_large_records_return_and_secrets_are_protected() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    let address = old.address(1);
    old.tool(&format!("kafka-topics --create --topic t {TIERED}"));
    let compacted =
        "--config cleanup.policy=compact --config segment.ms=100 --config min.cleanable.dirty.ratio=0.0001";
    // The backups are closer together than the first retention, and further apart than the second.
    let topics = [("merged", 3000), ("missed", 1)];
    for (topic, retention_ms) in topics {
        old.tool(&format!(
            "kafka-topics --create --topic {topic} {compacted} --config delete.retention.ms={retention_ms}"
        ));
        put(&address, topic, pairs([("deleted", "1"), ("kept", "1")]));
    }
    old.tool("kafka-topics --create --topic large --config cleanup.policy=compact");
    put(
        &address,
        "large",
        pairs([("session-key", r#"{"key":"hunter2","algorithm":"HmacSHA256","creation-timestamp":0}"#)]),
    );
    await_backup(store.path());
    block_on(async {
        let mut options = Producer::builder(&address).compression(client::CompressionType::Zstd);
        assert!(options.set("max.request.size", "5000000").unwrap());
        let producer = options.build().await.unwrap();
        let large = Record::new("large").key("k").value("v".repeat(3_000_000));
        for record in [Record::new("merged").key("deleted"), Record::new("missed").key("deleted"), large] {
            producer.send(record).await.unwrap().await.unwrap();
        }
    });
    let update = || {
        topics.iter().for_each(|(topic, _)| put(&address, topic, pairs([("kept", "2")])));
        await_backup(store.path());
    };
    let first_offset = || {
        update();
        all(&address, "merged", 0)[0].0
    };
    eventually("the tombstone is compacted away", first_offset, |offset| *offset > 2);
    (0..18).for_each(|_| update());
    drop(old);
    assert!(files(store.path(), "cluster-").len() <= 6);
    for file in files(store.path(), ".jsonl").into_iter().filter(|file| !file.to_string_lossy().contains('#'))
    {
        assert!(!fs::read_to_string(&file).unwrap().contains("hunter2"));
    }
    assert_eq!(fs::metadata(store.path().join("ottla-backup")).unwrap().permissions().mode() & 0o777, 0o700);

    let new = start(store.path());
    let (is_done, output) = restore(&new, "--yes");
    assert!(is_done, "{output}");
    for (topic, _) in topics {
        let table = new.tool(&format!("kafka-console-consumer --topic {topic} --from-beginning --timeout-ms 3000 --formatter-property print.key=true"));
        let last =
            |key: &str| table.lines().filter_map(|line| line.strip_prefix(key)).next_back().map(str::trim);
        assert!(
            matches!((last("deleted"), last("kept")), (None | Some("null"), Some("2"))),
            "{topic}: {table}"
        );
    }
    assert_eq!(
        all(&new.address(1), "large", 0).iter().map(|record| record.2.len()).collect::<Vec<_>>(),
        [3_000_000]
    );
    let configs = || new.tool("kafka-configs --describe --topic large");
    eventually("the size limit is the saved one", configs, |configs| !configs.contains("max.message.bytes"));
}

#[test]
fn a_damaged_object_is_found_by_a_rehearsal_and_costs_only_its_own_offsets() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    fill(&old, "intact", 80);
    fill(&old, "damaged", 120);
    await_offloaded_topic(&old, "damaged");
    let records = all(&old.address(1), "damaged", 0);
    await_backup(store.path());
    drop(old);
    let of_damaged = |suffix: &str| {
        files(store.path(), "/damaged-")
            .into_iter()
            .filter(|file| file.to_string_lossy().ends_with(suffix))
            .collect::<Vec<_>>()
    };
    let logs = of_damaged(".log");
    for log in [&logs[0], &logs[1], logs.last().unwrap()] {
        let bytes = fs::read(log).unwrap();
        for damage in [Some(vec![7; bytes.len()]), Some(bytes[..100].to_vec()), None] {
            damage.map_or_else(|| fs::remove_file(log), |bytes| fs::write(log, bytes)).unwrap();
            let (is_intact, output) = verify(store.path());
            assert!(!is_intact && output.contains("Problem: damaged-0"), "{}: {output}", log.display());
        }
        fs::write(log, bytes).unwrap();
    }
    assert!(verify(store.path()).0);

    let manifests = of_damaged(".rsm-manifest");
    fs::write(&manifests[1], "{").unwrap();
    fs::remove_file(manifests.last().unwrap()).unwrap();
    fs::remove_file(&logs[3]).unwrap();
    fs::write(&files(store.path(), "cluster.json")[0], "{").unwrap();
    let start_of = |log: &PathBuf| log.file_name().unwrap().to_string_lossy()[..20].parse::<usize>().unwrap();
    let (lost, new) = (start_of(&logs[3])..start_of(&logs[4]), start(store.path()));
    let (code, output) = restore_code(&new, "--yes");
    assert!(
        code == 1
            && output.matches("Problem: ").count() == 1
            && output.contains(&format!(
                "damaged-0: the store lacks the offsets {} to {}",
                lost.start,
                lost.end - 1
            ))
            && output.matches("are rebuilt").count() == 2
            && output.contains("newest readable generation"),
        "{output}"
    );
    assert!(all(&new.address(1), "intact", 0).len() > 40);
    new.await_status(false, "are lost, and consumers stop there");
    assert!(restore(&new, "--skip-lost damaged --yes").0);
    let restored = all(&new.address(1), "damaged", 0);
    let end = restored.last().unwrap().0 as usize + 1;
    assert!(end > start_of(logs.last().unwrap()));
    assert_same(&restored, &[&records[..lost.start], &records[lost.end..end]].concat());
}

#[test]
fn a_rolled_back_store_is_reported_and_a_topic_deleted_after_the_backup_returns() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut old = start(store.path());
    fill(&old, "t", 100);
    old.tool("kafka-configs --alter --topic t --add-config segment.ms=100");
    let state = || old.tool("cluster tiers t");
    eventually("every record is uploaded", state, |state| state.contains("everything is uploaded"));
    let records = all(&old.address(1), "t", 0);
    await_backup(store.path());
    old.end(1, "-TERM");
    old.set(1, "ottla.backup.interval.ms=0");
    old.start(&[1]);
    old.tool("kafka-topics --delete --topic t");
    eventually(
        "the deletion is recorded",
        || files(store.path(), "ottla-deleted/t-").len(),
        |count| *count == 1,
    );
    drop(old);

    let objects = files(store.path(), "/0/");
    for segment in [&objects[..3], &objects[objects.len() - 3..]] {
        let saved: Vec<_> = segment.iter().map(|path| fs::read(path).unwrap()).collect();
        segment.iter().for_each(|path| fs::remove_file(path).unwrap());
        assert!(
            matches!(verify(store.path()), (false, output) if output.contains("t-0: the store lacks the offsets"))
        );
        segment.iter().zip(saved).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    }
    let new = start(store.path());
    let (code, output) = restore_code(&new, "--yes");
    assert_eq!(code, 0, "{output}");
    assert_same(&all(&new.address(1), "t", 0), &records);
    assert!(files(store.path(), "ottla-deleted/t-").iter().all(|path| path.to_string_lossy().contains('#')));
}

#[test]
fn excluded_records_are_not_stored_and_repeated_jobs_are_counted() {
    let store = tempfile::tempdir().unwrap();
    let settings = "ottla.backup.interval.ms=100 ottla.backup.compacted.exclude=secret,tenant.*";
    let old = single(store.path(), settings);
    for topic in ["secret", "tenant.a", "secretary"] {
        old.tool(&format!("kafka-topics --create --topic {topic} --config cleanup.policy=compact"));
        put(&old.address(1), topic, pairs([("key", &format!("value of {topic}."))]));
    }
    old.tool("kafka-configs --alter --entity-type groups --entity-name workers --add-config share.auto.offset.reset=earliest");
    put(&old.address(1), "t", (0..30).map(|index| (index.to_string(), "v".repeat(1000))));
    // The first job is never finished, so the group's start offset stays before the others.
    let accepted = block_on(async {
        let mut worker = client::ShareConsumer::builder(&old.address(1), "workers")
            .acknowledgement_mode(AcknowledgementMode::Explicit)
            .build()
            .await
            .unwrap();
        worker.subscribe(["t"]).unwrap();
        let mut jobs = Vec::new();
        let deadline = Deadline::start();
        while jobs.is_empty() && !deadline.has_passed() {
            jobs = worker.poll(Duration::from_millis(200)).await.unwrap();
        }
        assert!(jobs.len() > 1 && jobs[0].offset == Offset(0));
        worker.acknowledge(&jobs[0], AcknowledgeType::Release).unwrap();
        jobs[1..].iter().for_each(|job| worker.acknowledge(job, AcknowledgeType::Accept).unwrap());
        worker.commit().await.into_values().for_each(|result| result.unwrap());
        jobs.len() - 1
    });
    let repeats = &format!("Share group workers: up to {accepted} completed records are delivered again");
    eventually(
        "a rehearsal counts the repeats",
        || verify(store.path()).1,
        |report| report.contains(repeats),
    );
    let saved: String =
        files(store.path(), ".jsonl").iter().filter_map(|file| fs::read_to_string(file).ok()).collect();
    assert!(saved.contains("value of secretary.") && saved.matches("value of").count() == 1, "{saved}");
}

#[test]
fn rules_are_restored_exactly_or_reported() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let secured = |store: &Path| {
        let mut rig = start(store);
        for id in [1, CONTROLLER] {
            rig.end(id, "-TERM");
            rig.set(id, "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS");
        }
        rig.start(&[CONTROLLER, 1]);
        rig
    };
    let old = secured(store.path());
    fill(&old, "t", 50);
    old.tool("group reset billing --topic t --to 7 --yes");
    old.tool("kafka-configs --alter --entity-type brokers --entity-default --add-config min.insync.replicas=2,log.retention.ms=86400001");
    old.tool(
        "kafka-configs --alter --entity-type client-metrics --entity-name cm --add-config interval.ms=5000",
    );
    old.tool(
        "kafka-configs --alter --entity-type users --entity-default --add-config producer_byte_rate=11111",
    );
    old.tool("kafka-configs --alter --entity-type users --entity-name <default> --add-config producer_byte_rate=22222");
    let resource = (ResourceType::Group, "team ".to_owned(), PatternType::Prefixed);
    let entry = ("User:bob".to_owned(), "*".to_owned(), Operation::Read, PermissionType::Allow);
    block_on(async {
        let admin = Admin::connect(ClientOptions::new(&old.address(1))).await.unwrap();
        admin.create_acls(&[Acl::new(resource, entry)]).await.unwrap();
    });
    let acls = eventually("the ACL", || old.tool("kafka-acls --list"), |acls| acls.contains("name=team ,"));
    await_backup(store.path());
    drop(old);

    let new = secured(store.path());
    new.tool(
        "kafka-configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=86400002",
    );
    let (code, output) = restore_code(&new, "--yes");
    assert_eq!(code, 3, "{output}");
    for difference in [
        "subscriptions are not restored: cm",
        "quotas of user '<default>'",
        "keep log.retention.ms=86400002 in place of 86400001",
    ] {
        assert!(output.contains(difference), "{difference}: {output}");
    }
    eventually("the same ACL", || new.tool("kafka-acls --list"), |restored| *restored == acls);
    let quotas = new.tool("kafka-configs --describe --entity-type users");
    assert!(quotas.contains("11111") && !quotas.contains("22222"), "{quotas}");
    let configs = new.tool("kafka-configs --describe --entity-type brokers --entity-default");
    assert!(configs.contains("min.insync.replicas=2 "), "{configs}");
}

#[test]
fn an_offline_coordinator_does_not_erase_its_groups_from_the_backup() {
    let store = tempfile::tempdir().unwrap();
    let settings = format!(
        "{SETTINGS} {ONE_REPLICA} ottla.backup.interval.ms=100 rsm.config.storage.root={}",
        store.path().display()
    );
    let mut rig = Rig::new(1, 2, &settings).started();
    rig.tool("kafka-topics --create --topic __consumer_offsets --replica-assignment 2 --config cleanup.policy=compact");
    fill(&rig, "t", 50);
    rig.tool("group reset billing --topic t --to 7 --yes");
    await_backup(store.path());
    rig.end(2, "-TERM");
    rig.await_status(false, "__consumer_offsets-0 has no leader");
    let (_, output) = verify(store.path());
    assert!(output.contains("Groups: 1"), "{output}");
}
