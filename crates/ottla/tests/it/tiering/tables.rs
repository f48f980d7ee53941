//! The backup and the restore of compacted topics, when logs, objects or topics are not as they were left.

use testkit::eventually;

use super::restore::{all, await_backup, put, restore, restore_code};
use super::restore_safety::{fill, pairs, start, verify};
use super::*;

fn values(rig: &Rig, topic: &str) -> Vec<String> {
    all(&rig.address(1), topic, 0).into_iter().map(|(.., value)| value).collect()
}

fn create(rig: &Rig, topic: &str, configs: &str) {
    rig.tool(&format!("kafka-topics --create --topic {topic} {configs}"));
}

#[test]
fn topics_that_clients_have_created_are_configured_or_refused() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    fill(&old, "t", 50);
    assert!(configure(&old, "retention.bytes=9000000").0);
    for topic in ["auto", "same", "torn"] {
        create(&old, topic, "--config cleanup.policy=compact");
        put(&old.address(1), topic, pairs([("a", "first")]));
    }
    create(&old, "aged", "--config cleanup.policy=compact,delete");
    create(&old, "wide", "--partitions 3");
    put(&old.address(1), "aged", pairs([("a", "old")]));
    await_backup(store.path());
    put(&old.address(1), "torn", pairs([("b", "second")]));
    await_backup(store.path());
    drop(old);
    let has_first = |file: &PathBuf| fs::read_to_string(file).unwrap().contains("first");
    let second = files(store.path(), ".jsonl")
        .into_iter()
        .find(|file| fs::read_to_string(file).unwrap().contains("second"));
    let first = files(second.unwrap().parent().unwrap(), ".jsonl").into_iter().find(has_first).unwrap();
    fs::write(first, "damaged").unwrap();

    let new = start(store.path());
    new.tool(
        "kafka-configs --alter --entity-type brokers --entity-default --add-config log.retention.bytes=1",
    );
    let defaults = || new.tool("kafka-configs --describe --all --broker 1");
    eventually("the default applies", defaults, |configs| configs.contains("log.retention.bytes=1 "));
    ["auto", "wide"].into_iter().for_each(|topic| create(&new, topic, ""));
    create(&new, "same", "--config cleanup.policy=compact");
    put(&new.address(1), "same", pairs([("a", "other")]));
    let (code, output) = restore_code(&new, "--yes");
    for expected in [
        "Problem: topic same: partition 0 has other records",
        "Problem: topic wide: another topic has this name",
        "Problem: torn-0: the changes at the offsets 0 to 0 are missing",
        "Topic aged: retention.bytes=1 would delete",
    ] {
        assert!(code == 1 && output.contains(expected), "{expected}: {output}");
    }
    assert_eq!(
        ["auto", "same", "torn", "aged"].map(|topic| values(&new, topic).join(" ")),
        ["first", "other", "second", "old"]
    );
    assert!(new.tool("kafka-configs --describe --topic auto").contains("cleanup.policy=compact"));
    new.await_status(false, "what `ottla restore` has not restored");
    // The topic that the first run has partly written is compared, and not written again.
    assert!(restore_code(&new, "--yes").1.contains("torn-0: the changes at the offsets 0 to 0"));
    assert_eq!(values(&new, "torn"), ["second"]);
    let is_stored = |path: &PathBuf| path.ends_with("cluster.json");
    assert_eq!(files(store.path(), "cluster.json").into_iter().filter(is_stored).count(), 2);
    drop(new);
    assert!(matches!(verify(store.path()), (false, output) if output.contains("Choose one")));
}

#[test]
fn the_backup_follows_a_log_that_was_cut_and_repairs_its_objects() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut old = start(store.path());
    fill(&old, "t", 50);
    create(&old, "table", "--config cleanup.policy=compact");
    put(&old.address(1), "table", pairs([("a", "kept")]));
    let log = old.files(1, "table-0", ".log").remove(0);
    let kept = fs::read(&log).unwrap();
    put(&old.address(1), "table", pairs([("b", "cut")]));
    await_backup(store.path());
    // The log is cut and grows again between two backups.
    old.end(1, "-KILL");
    fs::write(&log, kept).unwrap();
    old.set(1, "ottla.backup.interval.ms=0");
    old.start(&[1]);
    put(&old.address(1), "table", pairs([("c", "new"), ("d", "new")]));
    old.end(1, "-TERM");
    old.set(1, "ottla.backup.interval.ms=100");
    old.start(&[1]);
    let with_new = || {
        let has_new = |file: &PathBuf| fs::read_to_string(file).is_ok_and(|text| text.contains("new"));
        files(store.path(), ".jsonl")
            .into_iter()
            .find(|file| has_new(file) && file.to_string_lossy().ends_with(".jsonl"))
    };
    let piece = eventually("the new records are saved", with_new, Option::is_some).unwrap();
    fs::write(&piece, fs::read_to_string(&piece).unwrap().replace("new", "bad")).unwrap();
    eventually("the piece is written again", with_new, Option::is_some);
    await_backup(store.path());
    drop(old);

    let mut new = start(store.path());
    assert!(restore(&new, "--yes").0);
    assert_eq!(values(&new, "table"), ["kept", "new", "new"]);
    // Earlier releases restored without a journal.
    for topic in ["table", "__ottla_restore"] {
        new.tool(&format!("kafka-topics --delete --topic {topic}"));
        eventually("the topic is deleted", || new.partitions(topic), Vec::is_empty);
    }
    let (is_done, output) = restore(&new, "--yes");
    assert!(is_done && output.contains("restored before"), "{output}");
    assert!(new.partitions("table").is_empty());
    new.end(1, "-KILL");
    fs::remove_dir_all(store.path().join("ottla-backup")).unwrap();
    assert!(
        matches!(verify(store.path()), (false, output) if output.contains("The store has no backup, although"))
    );
}

#[test]
fn backups_continue_after_a_restore_without_tiered_topics() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let mut rig = start(store.path());
    create(&rig, "t", TIERED);
    create(&rig, "table", "--config cleanup.policy=compact");
    await_backup(store.path());
    rig.tool("kafka-topics --delete --topic t");
    for value in ["first", "second"] {
        put(&rig.address(1), "table", pairs([(value, value)]));
        await_backup(store.path());
        drop(rig);
        rig = start(store.path());
        let (is_restored, output) = restore(&rig, "--yes");
        assert!(is_restored, "{output}");
    }
    assert_eq!(values(&rig, "table"), ["first", "second"]);
}

#[test]
fn a_backup_is_stale_although_the_heartbeat_stopped_with_it() {
    let store = tempfile::tempdir().unwrap();
    let rig = start(store.path());
    create(&rig, "t", TIERED);
    await_backup(store.path());
    drop(rig);
    assert!(verify(store.path()).0);
    for file in files(&store.path().join("ottla-backup"), ".json")
        .into_iter()
        .filter(|file| file.extension().unwrap() == "json")
    {
        let mut saved: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        saved["cluster"]["time"] = 1000.into();
        saved["crc32c"] = wire::crc::crc32c(saved["cluster"].to_string().as_bytes()).into();
        fs::write(file, saved.to_string()).unwrap();
    }
    fs::remove_dir_all(store.path().join("ottla-owner")).unwrap();
    let (is_intact, output) = verify(store.path());
    assert!(!is_intact && output.contains("The backup is stale"), "{output}");
}

#[test]
fn only_the_topics_of_services_are_adapted() {
    testkit::long_test!(Tiering);
    const CONFIG: (&str, &str) = ("connector-a", r#"{"properties":{"connector.class":"A"}}"#);
    const QUERY: &str = "_confluent-ksql-default_query_CTAS_T_1";
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    create(&old, "t", TIERED);
    create(&old, "_ottla_sql_default_statements", "");
    let own = [CONFIG, ("task-17", "text"), (r#"["eu",{"sink_destination":"berlin"}]"#, r#"{"id":"7"}"#)];
    for topic in ["own", "configs", QUERY] {
        create(&old, topic, "--config cleanup.policy=compact");
    }
    put(&old.address(1), "own", pairs(own));
    put(&old.address(1), "configs", pairs([CONFIG]));
    old.tool(&format!("group reset {QUERY} --topic own --to 1 --yes"));
    await_backup(store.path());
    drop(old);

    let new = start(store.path());
    create(&new, "configs", "");
    put(&new.address(1), "configs", pairs([CONFIG]));
    assert!(matches!(restore(&new, "--yes"), (false, output) if output.contains("connector a already runs")));
    put(&new.address(1), "configs", pairs([("target-state-a", r#"{"state.v2":"STOPPED"}"#)]));
    let (code, output) = restore_code(&new, "--yes");
    assert!(code == 3 && output.contains("could not be stopped: eu."), "{output}");
    assert_eq!(values(&new, "own"), own.map(|(_, value)| value));
    assert!(new.tool("kafka-configs --describe --topic configs").contains("cleanup.policy=compact"));
    assert!(new.partitions(QUERY).is_empty() && !new.tool("group list").contains(QUERY));
}

#[test]
fn a_repeated_restore_of_a_damaged_config_topic_leaves_a_resumed_connector_running() {
    testkit::long_test!(Tiering);
    const STARTED: &str = r#"{"state.v2":"STARTED"}"#;
    let store = tempfile::tempdir().unwrap();
    let old = start(store.path());
    create(&old, "t", TIERED);
    create(&old, "configs", "--config cleanup.policy=compact");
    for key in ["connector-lost", "connector-kept"] {
        put(&old.address(1), "configs", pairs([(key, r#"{"properties":{"connector.class":"A"}}"#)]));
        await_backup(store.path());
    }
    drop(old);
    let is_lost = |file: &PathBuf| fs::read_to_string(file).unwrap().contains("connector-lost");
    fs::write(files(store.path(), ".jsonl").into_iter().find(is_lost).unwrap(), "damaged").unwrap();

    let new = start(store.path());
    let (code, output) = restore_code(&new, "--yes");
    assert!(code == 1 && output.contains("kept is stopped") && output.contains("FAILED"), "{output}");
    put(&new.address(1), "configs", pairs([("target-state-kept", STARTED)]));
    let (code, output) = restore_code(&new, "--yes");
    assert!(code == 1 && output.contains("Problem: topic configs"), "{output}");
    assert_eq!(values(&new, "configs").last().unwrap(), STARTED);
}

#[test]
fn a_partition_with_a_record_that_expands_too_far_is_left_out_and_reported() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let rig = start(store.path());
    create(&rig, "t", TIERED);
    create(&rig, "table", "--config cleanup.policy=compact");
    // JSON takes six bytes for a zero.
    for (topic, value, expected) in
        [("letters", vec![b'x'; 65 << 20], "67108864"), ("zeros", vec![0; 11 << 20], "as JSON")]
    {
        create(&rig, topic, "--config cleanup.policy=compact");
        block_on(async {
            let mut options = Producer::builder(&rig.address(1))
                .compression(client::CompressionType::Zstd)
                .buffer_memory(100 << 20);
            assert!(options.set("max.request.size", "100000000").unwrap());
            let producer = options.build().await.unwrap();
            producer.send(Record::new(topic).key("k").value(value)).await.unwrap().await.unwrap();
        });
        put(&rig.address(1), "table", pairs([("after", topic)]));
        await_backup(store.path());
        let pieces: Vec<_> = files(store.path(), ".jsonl").iter().flat_map(fs::read_to_string).collect();
        assert!(
            pieces.iter().all(|piece| piece.len() < 1000) && pieces.iter().any(|piece| piece.contains(topic))
        );
        let is_reported = |status: &String| {
            status.contains(&format!("leaves out new records of {topic}-0")) && status.contains(expected)
        };
        eventually("the status names the partition", || rig.try_tool("status").1, is_reported);
        rig.tool(&format!("kafka-topics --delete --topic {topic}"));
    }
}
