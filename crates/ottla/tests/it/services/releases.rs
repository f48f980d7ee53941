//! Opens the data that each release stored, and continues its work. `tests/releases/record.py` wrote the archives.

use std::process::Command;

use serde_json::{Value, json};

use super::{OTTLA, Platform, request, until};

/// The archives get older, so nothing may expire while a test runs.
const NO_EXPIRY: &str = "log.initial.task.delay.ms=86400000 log.retention.check.interval.ms=86400000 \
    offsets.retention.minutes=2147483647 offsets.retention.check.interval.ms=86400000 \
    transaction.remove.expired.transaction.cleanup.interval.ms=86400000";
const TIERED: &str = "remote.log.storage.system.enable=true rsm.config.storage.root=./bucket";

fn unpack(release: &str, settings: &str) -> Platform {
    let platform = Platform::new(&Vec::from_iter(NO_EXPIRY.split(' ').chain(settings.split_whitespace())));
    let archive = format!("{}/../../tests/releases/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let status = Command::new("tar").args(["-xzf", &archive]).current_dir(&platform.folder).status();
    assert!(status.unwrap().success());
    platform
}

async fn open(release: &str, settings: &str) -> Platform {
    let mut platform = unpack(release, settings);
    platform.restart(&[]).await;
    platform
}

fn consume(platform: &Platform, topic: &str, count: usize) -> String {
    let flags = "--from-beginning --isolation-level read_committed --timeout-ms 60000";
    platform
        .tool(&format!("kafka-console-consumer --topic {topic} --max-messages {count} {flags}"), "")
        .unwrap()
}

fn continue_broker(platform: &Platform) {
    assert!(
        platform.tool("kafka-topics --describe --topic t", "").unwrap().contains("max.message.bytes=54321")
    );
    platform.tool("kafka-console-producer --topic t", "d\n").unwrap();
    assert_eq!(consume(platform, "t", 4), "a\nb\nc\nd\n");
    assert_eq!(consume(platform, "t --group g", 2), "c\nd\n");
}

/// A new producer with the id of the open transaction aborts it.
fn continue_transactions(platform: &Platform) {
    let produce = "kafka-producer-perf-test --topic tx --num-records 1 --record-size 9 --throughput -1";
    platform.tool(&format!("{produce} --transactional-id open"), "").unwrap();
    assert_eq!(Vec::from_iter(consume(platform, "tx", 4).lines().map(str::len)), [4, 4, 4, 9]);
    assert!(platform.tool("kafka-transactions list", "").unwrap().contains("committed"));
}

async fn continue_registry(platform: &Platform) {
    let schemas = format!("{}/schemas/ids/1", platform.registry);
    until(true, async || request("GET", &schemas, &[], Value::Null).await.1.contains("Note")).await;
    let versions = format!("{}/subjects/notes-value/versions", platform.registry);
    let note =
        |fields| json!({"schema": json!({"type": "record", "name": "Note", "fields": fields}).to_string()});
    let same = request("POST", &versions, &[], note(json!([{"name": "n", "type": "int"}]))).await;
    assert_eq!(serde_json::from_str::<Value>(&same.1).unwrap()["id"], 1);
    let incompatible = request("POST", &versions, &[], note(json!([{"name": "m", "type": "int"}]))).await;
    assert_eq!(incompatible.0, 409, "{}", incompatible.1);
}

/// The source continues after its stored position, and the sink after its committed offset.
async fn continue_connect(platform: &Platform) {
    std::fs::write(platform.path("in"), "a\nb\nc\n").unwrap();
    until(true, async || platform.read("out").contains('c')).await;
    assert_eq!(platform.read("out"), "a\nb\nc\n");
    assert_eq!(consume(platform, "lines", 3), "a\nb\nc\n");
}

/// An aggregate, an open window and a join continue from their state stores.
async fn continue_sql(platform: &Platform) {
    until("[8]", async || platform.row("SELECT n FROM totals WHERE shop = 'a';").await).await;
    platform
        .execute("INSERT INTO sales (ROWTIME, id, shop, amount) VALUES (1767225600009, 9, 'a', 1.25);")
        .await;
    for (query, row) in [
        ("SELECT n, total, mean FROM totals WHERE shop = 'a';", "[9,11.25,5.0]"),
        ("SELECT n FROM days WHERE shop = 'a';", "[9]"),
        ("SELECT city, n FROM places WHERE shop = 'a';", r#"["Kiel",9]"#),
    ] {
        until(row, async || platform.row(query).await).await;
    }
}

#[tokio::test]
async fn the_data_of_8238ec4_continues() {
    continue_broker(&open("8238ec4", "").await);
}

#[tokio::test]
async fn the_data_of_98a1f34_continues() {
    let platform = open("98a1f34", "").await;
    continue_broker(&platform);
    continue_transactions(&platform);
    continue_registry(&platform).await;
    // This release kept only the offsets, and took the connectors from its command line.
    for name in ["in", "out"] {
        let file: Value = serde_json::from_str(&platform.read(&format!("{name}.json"))).unwrap();
        platform.connector(name, file["config"].clone()).await;
    }
    continue_connect(&platform).await;
    continue_sql(&platform).await;
}

#[tokio::test]
async fn the_data_of_8c9d898_continues() {
    continue_everything("8c9d898").await;
}

#[tokio::test]
async fn the_data_of_81e394ad_continues() {
    continue_everything("81e394ad").await;
}

#[tokio::test]
async fn the_data_of_7bde5034_continues() {
    continue_everything("7bde5034").await;
}

async fn continue_everything(release: &str) {
    let platform = open(release, TIERED).await;
    continue_broker(&platform);
    continue_transactions(&platform);
    continue_registry(&platform).await;
    continue_connect(&platform).await;
    continue_sql(&platform).await;

    let job = "kafka-console-share-consumer --group workers --topic jobs --max-messages 1 --timeout-ms 60000";
    assert_eq!(platform.tool(job, "").unwrap(), "waiting\n");

    assert!(!platform.path("ottla-data/events-0/00000000000000000000.log").exists());
    platform.tool("kafka-console-producer --topic events", "3\n").unwrap();
    assert_eq!(consume(&platform, "events", 4), "0\n1\n2\n3\n");

    platform.tool("kafka-topics --create --topic copy --partitions 1", "").unwrap();
    platform.tool("produce copy --file t.jsonl", "").unwrap();
    assert_eq!(consume(&platform, "copy", 3), "a\nb\nc\n");

    let mut profiles = Command::new(OTTLA);
    profiles.args(["profile", "list"]).env("HOME", platform.folder.path()).env_remove("XDG_CONFIG_HOME");
    let profiles = String::from_utf8(profiles.output().unwrap().stdout).unwrap();
    assert!(profiles.contains("old") && profiles.contains("127.0.0.1:9092"), "{profiles}");
}

#[tokio::test]
async fn the_backup_of_8c9d898_is_restored() {
    restore_backup("8c9d898").await;
}

#[tokio::test]
async fn the_backup_of_81e394ad_is_restored() {
    restore_backup("81e394ad").await;
}

#[tokio::test]
async fn the_backup_of_7bde5034_is_restored() {
    restore_backup("7bde5034").await;
}

async fn restore_backup(release: &str) {
    let mut platform = unpack(release, TIERED);
    for directory in ["ottla-data", "ottla-data-sql"] {
        std::fs::remove_dir_all(platform.path(directory)).unwrap();
    }
    platform.restart(&[]).await;
    std::fs::write(platform.path("server.properties"), TIERED.replace(' ', "\n")).unwrap();
    // Its topics that are neither tiered nor compacted come back empty, so the exit code is 3.
    let errors = platform.tool("restore server.properties --yes", "").unwrap_err();
    assert!(errors.contains("The restore is complete, but differs"), "{errors}");
    assert_eq!(consume(&platform, "events", 3), "0\n1\n2\n");
    continue_registry(&platform).await;
}

#[tokio::test]
async fn the_credentials_acls_and_quotas_of_8c9d898_apply() {
    apply_security("8c9d898").await;
}

#[tokio::test]
async fn the_credentials_acls_and_quotas_of_81e394ad_apply() {
    apply_security("81e394ad").await;
}

#[tokio::test]
async fn the_credentials_acls_and_quotas_of_7bde5034_apply() {
    apply_security("7bde5034").await;
}

async fn apply_security(release: &str) {
    let mut platform = unpack(release, TIERED);
    let secured = format!("127.0.0.1:{}", testkit::free_port());
    let settings = format!(
        "listeners=PLAINTEXT://{},SASL_PLAINTEXT://{secured} sasl.enabled.mechanisms=SCRAM-SHA-256 \
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT \
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
         super.users=User:ANONYMOUS delegation.token.secret.key=secret",
        platform.kafka
    );
    platform.arguments.extend(settings.split(' ').flat_map(|one| ["--override", one]).map(str::to_owned));
    platform.restart(&[]).await;
    let quotas =
        platform.tool("kafka-configs --describe --entity-type users --entity-name alice", "").unwrap();
    assert!(quotas.contains("producer_byte_rate=123456"), "{quotas}");
    platform.kafka = secured;
    for login in ["alice", "token"] {
        let visible = platform.tool(&format!("kafka-topics --list --command-config {login}.properties"), "");
        assert_eq!(visible.unwrap(), "t\n", "{login}");
    }
}

#[tokio::test]
async fn the_views_of_7bde5034_continue_from_their_files() {
    continue_views(&open("7bde5034", TIERED).await).await;
}

#[tokio::test]
async fn the_views_of_7bde5034_continue_from_their_topics() {
    let mut platform = unpack("7bde5034", TIERED);
    std::fs::remove_dir_all(platform.path("ottla-data-sql")).unwrap();
    platform.restart(&[]).await;
    continue_views(&platform).await;
}

/// Moving the shop retracts each joined row that the release stored.
async fn continue_views(platform: &Platform) {
    let url = format!("{}/standard-query", platform.sql);
    let rows = async |query: &str| {
        let (_, body) = request("POST", &url, &[], json!({"sql": query})).await;
        Vec::from_iter(body.lines().filter(|line| line.starts_with('['))).join(" ")
    };
    until(r#"["Kiel",8]"#, async || rows("SELECT * FROM busy;").await).await;
    platform.execute("INSERT INTO sales (id, shop, amount) VALUES (9, 'a', 1.25);").await;
    platform.execute("INSERT INTO shops (shop, city) VALUES ('a', 'Bonn');").await;
    until(r#"["Bonn",9,4,11.25,9]"#, async || rows("SELECT * FROM cities;").await).await;
    until("[8] [9]", async || rows("SELECT id FROM latest ORDER BY id;").await).await;
}

#[tokio::test]
async fn the_schema_validation_of_7bde5034_applies() {
    let platform = open("7bde5034", TIERED).await;
    continue_registry(&platform).await;
    let errors = platform.tool("kafka-console-producer --topic notes --sync", "not Avro\n").unwrap_err();
    assert!(errors.contains("the value has no schema id"), "{errors}");
    platform.tool("kafka-console-producer --topic notes --sync", "\0\0\0\0\x01\x04\n").unwrap();
}

/// As after a power loss, the segment keeps only the first of its three batches.
#[tokio::test]
async fn the_journal_of_7bde5034_is_replayed() {
    let mut platform = unpack("7bde5034", TIERED);
    let segment = platform.path("ottla-data/durable-0/00000000000000000000.log");
    let batches = std::fs::read(&segment).unwrap();
    std::fs::write(&segment, &batches[..batches.len() / 3]).unwrap();
    platform.restart(&[]).await;
    assert_eq!(consume(&platform, "durable", 3), "a\nb\nc\n");
}

/// The stored watermark makes the first click late, and the stored window has the click at 09:01:30.
async fn continue_tables(platform: &Platform) {
    let url = format!("{}/standard-query", platform.sql);
    let answer = async |statement: &str| request("POST", &url, &[], json!({"sql": statement})).await.1;
    let rows = async |query: &str| {
        Vec::from_iter(answer(query).await.lines().filter(|line| line.starts_with('['))).join(" ")
    };
    until(r#"["2 3"]"#, async || rows("SELECT members FROM teams;").await).await;
    for statement in [
        "INSERT INTO staff VALUES (4, 1, 5);",
        "INSERT INTO staff (id, boss) VALUES (5, 4);",
        "UPDATE staff SET pay = 4 WHERE id = 3;",
        "DELETE FROM staff WHERE id = 2;",
        "INSERT INTO clicks VALUES ('2026-01-01 09:00:50'), ('2026-01-01 09:01:40'), ('2026-01-01 09:03:00');",
    ] {
        let answer = answer(statement).await;
        assert!(!answer.contains("error_code"), "{statement} {answer}");
    }
    for (query, expected) in [
        (
            "SELECT id, place, previous::text FROM ranks ORDER BY id;",
            r#"[1,3,null] [3,2,"3.50"] [4,1,"4.00"] [5,4,"5.00"]"#,
        ),
        (
            "SELECT id, pay::text, members, (spread * 4)::int FROM teams ORDER BY id;",
            r#"[1,"9.00","3 4",1] [4,"1.25","5",0]"#,
        ),
        ("SELECT extract(minute FROM window_end)::int, n FROM minutes ORDER BY 1;", "[1,2] [2,2]"),
    ] {
        until(expected, async || rows(query).await).await;
    }
}

#[tokio::test]
async fn the_data_of_e3e84b22_continues() {
    continue_everything("e3e84b22").await;
}

#[tokio::test]
async fn the_backup_of_e3e84b22_is_restored() {
    restore_backup("e3e84b22").await;
}

#[tokio::test]
async fn the_credentials_acls_and_quotas_of_e3e84b22_apply() {
    apply_security("e3e84b22").await;
}

#[tokio::test]
async fn the_views_and_tables_of_e3e84b22_continue_from_their_files() {
    let platform = open("e3e84b22", TIERED).await;
    continue_views(&platform).await;
    continue_tables(&platform).await;
}

#[tokio::test]
async fn the_views_and_tables_of_e3e84b22_continue_from_their_topics() {
    let mut platform = unpack("e3e84b22", TIERED);
    std::fs::remove_dir_all(platform.path("ottla-data-sql")).unwrap();
    platform.restart(&[]).await;
    continue_views(&platform).await;
    continue_tables(&platform).await;
}

#[tokio::test]
async fn the_schema_validation_and_journal_of_e3e84b22_apply() {
    apply_validation_and_journal("e3e84b22").await;
}

/// As after a power loss, the segment keeps only the first of its three batches.
async fn apply_validation_and_journal(release: &str) {
    let mut platform = unpack(release, TIERED);
    let segment = platform.path("ottla-data/durable-0/00000000000000000000.log");
    let batches = std::fs::read(&segment).unwrap();
    std::fs::write(&segment, &batches[..batches.len() / 3]).unwrap();
    platform.restart(&[]).await;
    assert_eq!(consume(&platform, "durable", 3), "a\nb\nc\n");
    continue_registry(&platform).await;
    let errors = platform.tool("kafka-console-producer --topic notes --sync", "not Avro\n").unwrap_err();
    assert!(errors.contains("the value has no schema id"), "{errors}");
}
