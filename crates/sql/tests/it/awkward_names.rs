//! Whatever text a user puts into a name, an id or a setting, only that user's own objects change.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};
use testkit::{Random, eventually_async};

use crate::secured_node::{SecuredNode, stream};

const VICTIM: &str = "_confluent-ksql-default_query_CTAS_PAY-EU_1";

/// No path climbs above the test's directory: the state directory is three levels below it.
fn awkward_texts(directory: &Path) -> Vec<String> {
    let fixed = [
        "",
        ".",
        "..",
        "/",
        "../..",
        "x/../..",
        "x/../../CANARY",
        "../CANARY",
        "..\\..",
        "%2F..",
        "x\nFORGED",
        "x\r\nFORGED",
        "'",
        "\"",
        "`",
        "\0",
        " ",
        "*",
        "é\u{202e}",
        "${x}",
        "$${x}",
        "';DROP TABLE `PAY-EU`;--",
        "PAY",
        "PAY-",
        "CTAS_PAY",
        "CTAS_PAY-EU_1",
        "CTAS_PAY-EU_1-Aggregate",
        "bob.s",
        "_schemas",
    ];
    let more = [
        "x".repeat(240),
        "x".repeat(5000),
        format!("x/../{VICTIM}"),
        directory.join("a/CANARY").display().to_string(),
    ];
    fixed.into_iter().map(str::to_owned).chain(more).collect()
}

/// `{name}` is a quoted identifier, and `{text}` the inside of a string. Every place that takes a name is here.
const STATEMENTS: [&str; 23] = [
    "CREATE STREAM {name} (k STRING KEY, v STRING) WITH (kafka_topic='alice.s', value_format='JSON'); INSERT INTO {name} VALUES ('k', 'v');",
    "CREATE STREAM n (k STRING KEY, v STRING) WITH (kafka_topic='{text}', value_format='AVRO', partitions=1);",
    "CREATE STREAM n (k STRING KEY, v STRING) WITH (kafka_topic='alice.{text}', value_format='AVRO', partitions=1);",
    "CREATE STREAM n (v STRING) WITH (kafka_topic='alice.n', value_format='AVRO', partitions=1, value_schema_full_name='{text}');",
    "CREATE STREAM n (v STRING) WITH (kafka_topic='alice.n', value_format='JSON', partitions=1, cleanup_policy='{text}');",
    "CREATE STREAM n (v STRING) WITH (kafka_topic='alice.n', value_format='JSON', partitions=1, {name}='{text}');",
    "CREATE STREAM {name} AS SELECT * FROM a;",
    "CREATE STREAM {name} WITH (kafka_topic='alice.n') AS SELECT * FROM a;",
    "CREATE TABLE {name} WITH (kafka_topic='alice.n') AS SELECT v, COUNT(*) AS c FROM a GROUP BY v;",
    "CREATE SOURCE TABLE {name} (k STRING PRIMARY KEY, v STRING) WITH (kafka_topic='alice.s', value_format='JSON');",
    "CREATE TABLE n WITH (kafka_topic='alice.n') AS SELECT v AS {name}, COUNT(*) AS c FROM a GROUP BY v;",
    "CREATE TABLE n WITH (kafka_topic='alice.n') AS SELECT * FROM (SELECT * FROM t) {name};",
    "CREATE TABLE n WITH (kafka_topic='alice.n') AS WITH {name} AS (SELECT * FROM t) SELECT * FROM {name};",
    "CREATE TABLE {name} (k STRING PRIMARY KEY, w STRING) WITH (kafka_topic='alice.s', value_format='JSON');
     INSERT INTO u SELECT a.k AS k, w AS v FROM a JOIN {name} j ON a.k = j.k;",
    "INSERT INTO u WITH (QUERY_ID='{text}') SELECT * FROM a;",
    "INSERT INTO u WITH (QUERY_ID='{text}') SELECT a.k AS k, t.v AS v FROM a JOIN t ON a.k = t.k;",
    "CREATE STREAM n WITH (kafka_topic='alice.n') AS SELECT k, CAST('{text}' AS INT) AS i FROM a;",
    "SET '{text}'='{text}'; SET 'ksql.{text}'='{text}'; INSERT INTO u SELECT * FROM a;",
    "DEFINE {name} = '{text}'; ALTER STREAM u ADD COLUMN {name} INT;",
    "PAUSE {name};",
    "TERMINATE {name};",
    "DROP TABLE IF EXISTS {name} DELETE TOPIC;",
    "SELECT k FROM (SELECT * FROM t) {name} EMIT CHANGES LIMIT 0;",
];

const PROPERTIES: [&str; 12] = [
    "application.id",
    "client.id",
    "consumer.group.id",
    "errors.dead.letter.queue.topic.name",
    "group.instance.id",
    "ksql.output.topic.name.prefix",
    "ksql.service.id",
    "ksql.streams.ksql.streams.state.dir",
    "ksql.streams.state.dir",
    "producer.transactional.id",
    "state.dir",
    "topic.cleanup.policy",
];

/// The paths below `directory`, without the logs of the broker and the contents of `state`'s directories.
fn paths(directory: &Path, state: &Path) -> BTreeSet<PathBuf> {
    let mut all = BTreeSet::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && directory != state && !path.ends_with("ottla-data") {
            all.extend(paths(&path, state));
        }
        all.insert(path);
    }
    all
}

/// What the catalog and the cluster have, apart from alice's topics.
async fn others(node: &SecuredNode) -> (Vec<String>, Json) {
    let mut topics: Vec<String> =
        node.admin().await.list_topics(true).await.unwrap().iter().map(|name| name.to_string()).collect();
    topics.retain(|name| !name.starts_with("alice."));
    topics.sort();
    (topics, node.execute("bob", "SHOW TABLES;").await)
}

/// Waits until alice's queries have started, so that they have made their files and topics, and then removes all her objects.
async fn remove_objects(node: &SecuredNode) {
    let queries =
        async || node.execute("admin", "SHOW QUERIES;").await["queries"].as_array().unwrap().clone();
    let has_started = |queries: &Vec<Json>| queries.iter().all(|query| query["state"] != "REBALANCING");
    let quoted =
        |name: &Json| format!("`{}`", name.as_str().unwrap().replace('`', "``").replace("${", "$${"));
    for query in eventually_async("the queries have started", queries, has_started).await {
        if query["sinks"][0] != "PAY-EU" {
            node.execute("alice", &format!("TERMINATE {};", quoted(&query["id"]))).await;
        }
    }
    for (kind, list) in [("STREAM", "streams"), ("TABLE", "tables")] {
        for source in node.execute("alice", &format!("SHOW {list};")).await[list].as_array().unwrap() {
            node.execute("alice", &format!("DROP {kind} {};", quoted(&source["name"]))).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn awkward_text_changes_nothing_outside_its_own_object() {
    testkit::long_test!(Sql);
    let root = tempfile::tempdir().unwrap();
    let state = root.path().join("a/b/state");
    let canaries = ["CANARY", "a/CANARY", "a/b/CANARY", "a/b/state/CANARY"]
        .map(|name| root.path().join(name).join("file"));
    for canary in &canaries {
        std::fs::create_dir_all(canary.parent().unwrap()).unwrap();
        std::fs::write(canary, "kept").unwrap();
    }
    let more = format!("state.dir={}\nksql.user.max.persistent.queries=100", state.display());
    let Some(node) = SecuredNode::start(&more).await else { return };
    let victim =
        "CREATE TABLE `PAY-EU` WITH (kafka_topic='bob.pay') AS SELECT v, COUNT(*) AS n FROM s GROUP BY v;";
    let (insert, count) = ("INSERT INTO s VALUES ('k', 'v');", "SELECT n FROM `PAY-EU`;");
    node.execute("bob", &format!("{}{victim}{insert}", stream("s", "bob.s"))).await;
    node.expect_rows(count, &[json!([1])]).await;
    let files = || (paths(root.path(), &state), paths(node.cluster.folder.path(), &state));
    let before = (files(), others(&node).await);
    assert!(before.0.0.contains(&state.join(VICTIM)), "{before:?}");

    let (mut random, texts) = (Random::seeded(), awkward_texts(root.path()));
    let rounds = std::env::var("SQL_AWKWARD_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap());
    let mut accepted = 0;
    for _ in 0..rounds {
        let table = "CREATE TABLE t (k STRING PRIMARY KEY, v STRING) WITH (kafka_topic='alice.s', value_format='JSON');";
        node.execute(
            "alice",
            &[&stream("a", "alice.s"), &stream("u", "alice.u"), table, "INSERT INTO a VALUES ('k', 'v');"]
                .concat(),
        )
        .await;
        let with_property = |name| ("INSERT INTO u SELECT * FROM a;", Some(name));
        let cases =
            PROPERTIES.map(with_property).into_iter().chain(STATEMENTS.map(|statement| (statement, None)));
        for (index, (statement, property)) in cases.enumerate() {
            let text = random.pick(&texts);
            let sql = statement
                .replace(" n ", &format!(" n{index} "))
                .replace("alice.n", &format!("alice.n{index}"))
                .replace("{name}", &format!("`{}`", text.replace('`', "``")))
                .replace("{text}", &text.replace('\'', "''"));
            let properties: serde_json::Map<_, _> =
                property.map(|name| (name.to_owned(), json!(text))).into_iter().collect();
            let body = json!({"ksql": sql, "streamsProperties": properties}).to_string();
            let path = if sql.starts_with("SELECT") { "/query" } else { "/ksql" };
            let (status, response) = node.post("alice", path, body.clone()).await;
            assert!([200, 400, 403].contains(&status), "{body:.500}: {status} {response:.500}");
            accepted += usize::from(status == 200);
        }
        let outside = |paths: &BTreeSet<PathBuf>| -> Vec<PathBuf> {
            paths.iter().filter(|path| path.parent() != Some(&state)).cloned().collect()
        };
        assert_eq!(outside(&files().0), outside(&before.0.0));
        remove_objects(&node).await;
        let now = async || (files(), others(&node).await);
        eventually_async(&format!("all is as before: {before:?}"), now, |now| *now == before).await;
    }
    assert!(accepted > rounds * 8, "only {accepted} statements were accepted");
    assert!(canaries.iter().all(|canary| std::fs::read_to_string(canary).unwrap() == "kept"));
    node.execute("bob", insert).await;
    node.expect_rows(count, &[json!([2])]).await;
    for log in ["log", "audit"] {
        let log = std::fs::read_to_string(node.cluster.path(log)).unwrap();
        assert_eq!(log.lines().find(|line| line.starts_with("FORGED")), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_push_query_loses_exactly_its_own_topics() {
    let Some(node) = crate::node::Node::start_without_sql().await else { return };
    let (running, abandoned) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let any = "127.0.0.1:0".parse().unwrap();
    let server = sql::beside_node(&node.address, running.path(), any, any).await.unwrap();
    let post = async |path: &str, sql: &str| {
        let request = http_server::client().post(format!("http://{}{path}", server.sql));
        request.body(json!({"ksql": sql}).to_string()).send().await.unwrap().error_for_status().unwrap()
    };
    post("/ksql", &stream("s", "s")).await;
    let _open = post("/query", "SELECT v, COUNT(*) FROM s GROUP BY v EMIT CHANGES;").await;
    let admin = client::Admin::connect(client::ClientOptions::new(&node.address)).await.unwrap();
    let transient = async || {
        let topics = admin.list_topics(true).await.unwrap();
        topics
            .iter()
            .filter(|topic| topic.contains("transient_"))
            .map(|topic| topic.to_string())
            .collect::<Vec<_>>()
    };
    let own = eventually_async("it has topics", &transient, |topics| topics.len() == 2).await;
    let other = format!("{}-copy", own[0]);
    admin.create_topics(&[client::admin::NewTopic::new(&other)], false).await.unwrap().remove(0).unwrap();

    // A copy of its files is what a killed server leaves: no process holds their lock.
    let entries = |directory: &Path| std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let application =
        entries(running.path()).find(|path| path.to_string_lossy().contains("transient_")).unwrap();
    let copy = abandoned.path().join(application.file_name().unwrap());
    std::fs::create_dir(&copy).unwrap();
    for file in entries(&application).filter(|path| path.is_file()) {
        std::fs::copy(&file, copy.join(file.file_name().unwrap())).unwrap();
    }
    sql::beside_node(&node.address, abandoned.path(), any, any).await.unwrap();
    eventually_async("its directory is deleted", async || copy.exists(), |exists| !exists).await;
    let is_deleted = |topics: &Vec<String>| own.iter().all(|topic| !topics.contains(topic));
    assert_eq!(eventually_async("they are deleted", &transient, is_deleted).await, [other]);
}
