//! `ottla status`, the console and the metrics show the same findings about pipelines. `tests/faults/drill` has the faults that
//! need other servers, or a minute to appear.

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{eventually, eventually_async};

use super::processes::{child, children, signal};
use super::{Platform, request};

const VIEW: &str = "CREATE MATERIALIZED VIEW shares AS SELECT 1000 / n AS share FROM divisors";

/// Returns the findings of a status, without the one that depends on how full this machine's disk is.
fn own_findings(status: &Value) -> Value {
    let all = status["findings"].as_array().unwrap().iter();
    all.filter(|one| one["code"] != "low_disk_space").cloned().collect()
}

impl Platform {
    fn findings(&self) -> Value {
        own_findings(&serde_json::from_str(&self.try_tool("status -o json").1).unwrap())
    }

    /// Waits until the status has exactly these findings, as `SUBJECT CODE`, and the node's metrics have them too.
    #[track_caller]
    fn await_findings(&self, expected: &[&str]) -> Value {
        let line = |one: &Value| {
            let words = [&one["subject"]["kind"], &one["subject"]["name"], &one["code"]];
            words.map(|word| word.as_str().unwrap()).join(" ")
        };
        let has_them = |all: &Value| all.as_array().unwrap().iter().map(line).eq(expected.iter().copied());
        let findings = eventually(&format!("the findings are {expected:?}"), || self.findings(), has_them);
        let series = || {
            let page = self.get(1, "/metrics");
            let all = page
                .lines()
                .filter(|line| line.starts_with("ottla_finding{") && !line.contains("low_disk_space"));
            Vec::from_iter(
                all.map(|line| Vec::from_iter(line.split('"').skip(1).step_by(2).take(3)).join(" ")),
            )
        };
        let agree = |all: &Vec<String>| {
            all.len() == expected.len() && all.iter().all(|one| expected.contains(&&**one))
        };
        eventually("the metrics agree", series, agree);
        findings
    }

    /// Runs `ottla sql`, and returns whether it succeeded and what it printed.
    fn prompt(&self, flags: &[&str], script: &str) -> (bool, String) {
        let mut command = std::process::Command::new(super::OTTLA);
        let output =
            command.args(["sql", &self.sql]).args(flags).args(["--execute", script]).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    #[track_caller]
    fn prompt_says(&self, script: &str, part: &str) {
        let (is_ok, text) = self.prompt(&[], script);
        assert!(is_ok && text.contains(part), "{script}: {text}");
    }

    async fn console(&self, operation: &str, params: Value) -> Value {
        let log = self.log(1);
        let url = log.lines().find_map(|line| line.strip_prefix("Console ")).unwrap().trim();
        let (status, body) =
            request("POST", &format!("{url}/api/{operation}"), &[("x-ottla-console", "1")], params).await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(body.lines().last().unwrap()).unwrap()
    }

    fn sink(&self, topic: &str, converter: &str) -> Value {
        json!({"connector.class": "FileStreamSink", "topics": topic, "file": self.path("out"), "value.converter": converter})
    }
}

async fn start() -> Platform {
    let platform = Platform::start(&["ottla.console.listeners=http://127.0.0.1:0"]).await;
    platform.await_log(1, "Console ");
    platform
}

#[tokio::test]
async fn a_failed_sink_is_named_with_its_cause_but_fails_only_the_status_of_all() {
    let platform = start().await;
    assert!(platform.tool("status --all", "").unwrap().starts_with("healthy: "));
    assert_eq!(children(&platform), [0; 0], "the status starts no unused service");
    assert_eq!(own_findings(&platform.console("status", json!({})).await), json!([]));
    assert_eq!(children(&platform), [child(&platform, "console")], "nor does the console's overview");

    platform.tool("produce t", "not JSON\n").unwrap();
    platform.connector("out", platform.sink("t", "JsonConverter")).await;
    let findings = platform.await_findings(&["connector out connector_failed"]);
    assert!(findings[0]["since_ms"].is_i64() && findings[0]["retry_at_ms"].is_null(), "{findings}");
    let text = platform.tool("status", "").unwrap();
    assert!(text.starts_with("healthy brokers, but 1 PROBLEM ("), "{text}");
    assert!(text.contains("problem: connector out: t-0@0: value.converter cannot read the value"), "{text}");
    assert!(text.contains("`ottla connector restart out`"), "{text}");
    assert!(!platform.try_tool("status --all").0);
    assert_eq!(own_findings(&platform.console("status", json!({})).await), findings);

    platform.tool("connector pause out", "").unwrap();
    platform.await_findings(&[]);
    assert!(platform.tool("status --all", "").unwrap().contains("paused: connector out"));
    let url = format!("{}/connectors/out/config", platform.connect);
    assert_eq!(request("PUT", &url, &[], platform.sink("t", "StringConverter")).await.0, 200);
    platform.tool("connector resume out", "").unwrap();
    eventually("the sink writes", || platform.read("out"), |text| text.contains("not JSON"));
    platform.await_findings(&[]);
}

#[tokio::test]
async fn a_task_that_waits_for_its_schema_shows_its_next_retry() {
    testkit::long_test!(Connect);
    let platform = start().await;
    let producer = client::Producer::builder(&platform.kafka).build().await.unwrap();
    producer.send(client::Record::new("t").value(&b"\0\0\0\0\x01\x02a"[..])).await.unwrap().await.unwrap();
    platform.connector("out", platform.sink("t", "AvroConverter")).await;
    platform.await_status(true, "next retry in");
    let url = format!("{}/subjects/t-value/versions", platform.registry);
    assert_eq!(request("POST", &url, &[], json!({"schema": r#""string""#})).await.0, 200);
    platform.await_findings(&[]);
    assert_eq!(platform.read("out"), "a\n");
}

#[tokio::test]
async fn input_that_a_connector_skips_by_its_own_setting_is_a_warning() {
    testkit::long_test!(Connect);
    let mut platform = start().await;
    platform.write("in.json", "not JSON\n{\"n\": 1}\n");
    let file = platform.path("in.json");
    let config = json!({"connector.class": "ottla.FileSourceConnector", "file": file, "topic": "t", "format": "json", "halt.on.error": false});
    platform.connector("in", config).await;
    let findings = platform.await_findings(&["connector in records_skipped"]);
    assert!(findings[0]["cause"].as_str().unwrap().contains("halt.on.error (count 1)"), "{findings}");
    let stored = || platform.tool("consume _ottla_connect_status", "").unwrap_or_default();
    eventually("the warning is stored", stored, |text| text.contains("records_skipped"));
    // The warning outlasts a graceful restart of the node, and then a crash, although the input is not read again.
    for is_graceful in [true, false] {
        if is_graceful {
            assert!(platform.stop(1));
        }
        platform.restart(&[]).await;
        let line = format!("{is_graceful}\"}}\n");
        platform.write("in.json", &format!("{}{{\"after\": \"{line}", platform.read("in.json")));
        let has_line = |text: &Result<String, _>| text.as_ref().is_ok_and(|text| text.contains(&line));
        eventually("the task runs", || platform.tool("consume t", ""), has_line).unwrap();
        assert_eq!(platform.await_findings(&["connector in records_skipped"]), findings);
    }
    platform.tool("connector restart in", "").unwrap();
    platform.await_findings(&[]);
}

#[tokio::test]
async fn a_service_that_hangs_is_unchecked_and_delays_no_scrape() {
    testkit::long_test!(Tools);
    let platform = start().await;
    platform.connector("out", platform.sink("t", "StringConverter")).await;
    let connect = child(&platform, "connect");
    signal(connect, Signal::STOP);
    let text = platform.tool("status", "").unwrap();
    assert!(text.lines().next().unwrap().contains("service connect NOT CHECKED"), "{text}");
    let series = r#"ottla_finding{kind="service",name="connect",code="service_down",severity="problem"}"#;
    eventually("the node reports it", || platform.metric(1, series), Option::is_some);
    signal(connect, Signal::CONT);
    eventually("that ends", || platform.metric(1, series), Option::is_none);
}

#[tokio::test]
async fn a_gap_that_opens_while_a_view_is_stopped_is_reported_before_and_after_resume() {
    testkit::long_test!(Sql);
    let platform = start().await;
    platform.tool("produce divisors", "{\"n\": 4}\n").unwrap();
    platform.prompt_says("CREATE MATERIALIZED VIEW shares AS SELECT repeat('x', 100 * n) FROM divisors", "");
    platform.tool("topic config view.public.shares max.message.bytes=200", "").unwrap();
    platform.tool("produce divisors", "{\"n\": 5}\n{\"n\": 8}\n").unwrap();
    let findings = platform.await_findings(&["view shares view_stopped"]);
    assert!(findings[0]["cause"].as_str().unwrap().contains("max.message.bytes"), "{findings}");
    super::until(json!([]), async || platform.console("transactions.list", json!({})).await).await;

    platform.write(
        "delete.json",
        r#"{"version": 1, "partitions": [{"topic": "divisors", "partition": 0, "offset": 3}]}"#,
    );
    platform.tool("kafka-delete-records --offset-json-file delete.json", "").unwrap();
    platform.await_status(true, "2 offsets of its input were deleted unread");
    platform.tool("topic config view.public.shares max.message.bytes=1000000", "").unwrap();
    platform.prompt_says("ALTER MATERIALIZED VIEW shares RESUME", "");
    let findings = platform.await_findings(&["view shares records_skipped"]);
    assert_eq!(findings[0]["cause"], "RESUME has skipped 2 deleted offsets of its input");
}

#[tokio::test]
async fn a_query_stops_skipping_records_when_its_output_accepts_them_again() {
    testkit::long_test!(Sql);
    let platform = start().await;
    platform.tool("topic create out -c cleanup.policy=compact", "").unwrap();
    platform.tool("produce in", "{\"n\": 1}\n").unwrap();
    platform.execute("CREATE STREAM s (n INT) WITH (KAFKA_TOPIC='in', VALUE_FORMAT='JSON');").await;
    platform.execute("CREATE STREAM copied WITH (KAFKA_TOPIC='out') AS SELECT * FROM s;").await;
    platform.await_status(true, "the topic out is compacted");
    platform.tool("topic config out cleanup.policy=delete --yes", "").unwrap();
    let copied = || {
        platform.tool("produce in", "{\"n\": 2}\n").and_then(|_| platform.tool("consume out", "")).unwrap()
    };
    eventually("a record arrives", copied, |text| text.contains('2'));
}

#[tokio::test]
async fn each_statement_finds_its_engine() {
    testkit::long_test!(Sql);
    let platform = start().await;
    platform.tool("produce divisors", "{\"n\": 4}\n").unwrap();
    platform.prompt_says(&format!("SHOW STREAMS; {VIEW}; SELECT share FROM shares"), "250");
    platform.prompt_says("SHOW VIEWS", "view.public.shares");
    platform.prompt_says("SHOW QUERIES", "view.public.shares");
    platform.prompt_says("EXPLAIN shares", "1000 / n");
    platform.prompt_says("EXPLAIN SELECT share FROM shares", "topic=view.public.shares");
    assert!(!platform.prompt(&["--dialect", "ksql"], "EXPLAIN SELECT share FROM shares").0);
    platform.prompt_says("SELECT n::text || '!' AS loud FROM divisors", "4!");
    // Both dialects can run this, and ksqlDB's has names in upper case.
    platform.prompt_says("SELECT n AS both FROM divisors", "BOTH");
    assert!(
        platform.prompt(&["--dialect", "standard"], "SELECT n AS forced FROM divisors").1.contains("forced")
    );
    let (is_ok, text) = platform.prompt(&["--dialect", "ksql"], "SELECT share FROM shares");
    assert!(!is_ok && text.contains("SHARES"), "{text}");
    // An error is that of the engine that knows the table.
    for (script, name) in [
        ("SELECT shore FROM shares", "shore"),
        ("SELECT * FROM nowhere", "NOWHERE"),
        ("SELECT * FROM app-logs", "needs quotes"),
        ("SELECT 1 UNION SELECT m FROM divisors", "In standard SQL: "),
    ] {
        let (is_ok, text) = platform.prompt(&[], script);
        assert!(!is_ok && text.contains(name), "{script}: {text}");
    }

    let script = json!({"script": "CREATE VIEW doubled AS SELECT 2 * share AS twice FROM shares; SELECT twice FROM doubled"});
    let mut last_rows = Vec::new();
    for statement in platform.console("sql.split", script).await.as_array().unwrap() {
        last_rows.push(platform.console("sql.run", json!({"statement": statement["text"]})).await);
    }
    assert_eq!(last_rows, [json!(["CREATE VIEW"]), json!([500])]);
}

#[tokio::test]
async fn a_view_appears_wherever_queries_do_and_its_groups_do_not() {
    testkit::long_test!(Sql);
    let platform = start().await;
    let health = async || {
        let body = request("GET", &format!("{}/healthcheck", platform.sql), &[], Value::Null).await.1;
        serde_json::from_str::<Value>(&body).unwrap()
    };
    platform.tool("produce divisors", "{\"n\": 4}\n").unwrap();
    platform.prompt_says(VIEW, "");
    platform.connector("out", platform.sink("view.public.shares", "StringConverter")).await;
    eventually_async("the view is checked", health, |it| {
        it["details"]["views"]["all"]["shares"]["state"] == "running"
    })
    .await;
    assert_eq!(health().await["isHealthy"], true);
    assert_eq!(own_findings(&platform.console("status", json!({})).await), json!([]));
    let groups = platform.try_tool("group list").1;
    assert!(!groups.contains("_confluent"), "{groups}");
    let groups = platform.try_tool("group list --all").1;
    assert!(
        groups.contains("_confluent-ksql-default_views") && !groups.contains("ottla: _confluent"),
        "{groups}"
    );
    assert!(!platform.console("groups.list", json!({})).await.to_string().contains("_confluent"));

    platform.tool("produce divisors", "{\"n\": 0}\n").unwrap();
    let findings = platform.await_findings(&["view shares view_unreadable"]);
    assert!(findings[0]["cause"].as_str().unwrap().ends_with("division by zero"), "{findings}");
    assert_eq!(findings[0]["stale"], json!([{"kind": "connector", "name": "out"}]));
    assert_eq!(health().await["isHealthy"], false);
    assert_eq!(health().await["details"]["views"]["failed"], json!(["shares"]));
    let row = &platform.console("queries.list", json!({})).await[0];
    let shown = json!([row["name"], row["state"], row["left_out"], row["error"]]);
    assert_eq!(shown, json!(["shares", "RUNNING", 1, "division by zero"]));
    assert_eq!(platform.console("sql.catalog", json!({})).await["sources"][0]["name"], "shares");
    let graph = platform.console("lineage", json!({})).await;
    let edge =
        |edge: &Value| format!("{} > {}", edge["from"].as_str().unwrap(), edge["to"].as_str().unwrap());
    assert_eq!(
        Vec::from_iter(graph["edges"].as_array().unwrap().iter().map(edge)),
        [
            "topic:divisors > view:shares",
            "topic:view.public.shares > connector:out",
            "view:shares > topic:view.public.shares"
        ]
    );
    let page = request("GET", &format!("{}/metrics", platform.sql), &[], Value::Null).await.1;
    for series in [
        r#"ksql_view_status{view="shares",status="running",owner=""} 1"#,
        r#"ksql_view_errors{view="shares"} 1"#,
        "ksql_view_lag{",
    ] {
        assert!(page.contains(series), "{series}: {page}");
    }

    platform.prompt_says("ALTER MATERIALIZED VIEW shares SET (on_error = 'skip')", "");
    platform.await_findings(&["view shares records_skipped"]);
    assert!(platform.try_tool("status --all").0, "a warning fails nothing");

    platform.tool("topic delete divisors --yes", "").unwrap();
    platform.tool("topic create divisors", "").unwrap();
    let findings = platform.await_findings(&["view shares view_stopped"]);
    assert!(findings[0]["cause"].as_str().unwrap().contains("deleted and created again"), "{findings}");
    assert_eq!(health().await["details"]["views"]["all"]["shares"]["state"], "stopped");
    platform.prompt_says("DROP MATERIALIZED VIEW shares", "");
    platform.tool("connector delete out --yes", "").unwrap();
    platform.await_findings(&[]);
}

#[tokio::test]
async fn a_source_that_moves_to_another_topic_leaves_a_warning_about_its_readers() {
    testkit::long_test!(Connect);
    let platform = start().await;
    platform.write("in", "a\n");
    let source =
        |topic| json!({"connector.class": "FileStreamSource", "file": platform.path("in"), "topic": topic});
    platform.connector("in", source("old")).await;
    platform.connector("out", platform.sink("old", "StringConverter")).await;
    eventually("the sink writes", || platform.read("out"), |text| text.contains('a'));
    platform.await_findings(&[]);
    let url = format!("{}/connectors/in", platform.connect);
    assert_eq!(request("PUT", &format!("{url}/config"), &[], source("new")).await.0, 200);
    let findings = platform.await_findings(&["connector in topic_abandoned"]);
    assert_eq!(findings[0]["cause"], "it no longer writes to old");
    assert_eq!(findings[0]["stale"], json!([{"kind": "connector", "name": "out"}]));
    assert_eq!(request("PUT", &format!("{url}/topics/reset"), &[], Value::Null).await.0 / 100, 2);
    platform.await_findings(&[]);
}

#[tokio::test]
async fn a_connector_that_restarts_by_itself_says_so_and_keeps_the_time_of_its_first_failure() {
    testkit::long_test!(Connect);
    let platform = start().await;
    platform.write("shop.db", "");
    let config = json!({
        "connector.class": "JdbcSourceConnector", "connection.url": format!("jdbc:sqlite:{}", platform.path("shop.db").display()),
        "mode": "incrementing", "table.whitelist": "orders", "task.restart.delay.ms": 500, "task.restart.delay.max.ms": 2000,
    });
    platform.connector("poll", config).await;
    let waiting = |after: &Value| {
        let is_later =
            |one: &Value| one["retry_at_ms"].is_i64() && one["retry_at_ms"] != after["retry_at_ms"];
        eventually("a retry is due", || platform.findings()[0].clone(), is_later)
    };
    let first = waiting(&Value::Null);
    assert!(first["remedy"].as_str().unwrap().contains("It restarts by itself"), "{first}");
    assert_eq!(waiting(&first)["since_ms"], first["since_ms"]);

    platform.tool("produce orders", "{\"n\": 1}\n").unwrap();
    let sink = json!({
        "connector.class": "JdbcSinkConnector", "connection.url": format!("jdbc:sqlite:{}", platform.path("shop.db").display()),
        "topics": "orders", "auto.create": true, "pk.mode": "kafka",
    });
    platform.connector("fill", sink).await;
    let is_past_listing = |all: &Value| !all.to_string().contains("do not exist");
    eventually("it finds the table", || platform.findings(), is_past_listing);
}

#[tokio::test]
async fn a_schema_that_the_registry_refuses_has_its_own_remedy() {
    testkit::long_test!(Connect);
    let platform = start().await;
    let url = format!("{}/subjects/t-value/versions", platform.registry);
    assert_eq!(request("POST", &url, &[], json!({"schema": r#""int""#})).await.0, 200);
    platform.write("in", "a\n");
    let config = json!({"connector.class": "FileStreamSource", "file": platform.path("in"), "topic": "t", "value.converter": "AvroConverter"});
    platform.connector("in", config).await;
    let findings = platform.await_findings(&["connector in connector_failed"]);
    assert!(
        findings[0]["remedy"].as_str().unwrap().contains("`ottla schema compatibility SUBJECT NONE`"),
        "{findings}"
    );
    platform.tool("schema compatibility t-value NONE", "").unwrap();
    platform.await_findings(&[]);
}

#[tokio::test]
async fn a_gap_that_a_mirror_source_skips_by_its_reset_policy_is_a_warning() {
    testkit::long_test!(Connect);
    let platform = start().await;
    platform.tool("produce orders", "a\n").unwrap();
    let config = json!({
        "connector.class": "MirrorSourceConnector", "source.cluster.alias": "east", "topics": "orders", "replication.factor": -1,
        "source.cluster.bootstrap.servers": platform.kafka, "target.cluster.bootstrap.servers": platform.kafka,
        "source.consumer.auto.offset.reset": "earliest",
    });
    platform.connector("copy", config).await;
    eventually("the first copy", || platform.tool("consume east.orders", ""), Result::is_ok).unwrap();
    eventually(
        "its offset",
        || platform.try_tool("connector offsets copy").1,
        |text| text.contains("orders"),
    );
    platform.tool("connector stop copy", "").unwrap();
    let status = format!("{}/connectors/copy/status", platform.connect);
    super::until(true, async || request("GET", &status, &[], Value::Null).await.1.contains(r#""tasks":[]"#))
        .await;
    platform.tool("produce orders", "b\nc\nd\n").unwrap();
    platform.write(
        "delete.json",
        r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": 3}]}"#,
    );
    platform.tool("kafka-delete-records --offset-json-file delete.json", "").unwrap();
    platform.tool("connector resume copy", "").unwrap();
    let findings = platform.await_findings(&["connector copy records_skipped"]);
    assert!(
        findings[0]["cause"].as_str().unwrap().starts_with("orders-0: the source has deleted"),
        "{findings}"
    );
}

#[tokio::test]
async fn a_group_whose_records_were_deleted_has_a_series() {
    testkit::long_test!(Tools);
    let platform = start().await;
    platform.tool("produce t", "a\nb\n").unwrap();
    platform.tool("group reset billing --topic t --to oldest --yes", "").unwrap();
    platform.write(
        "delete.json",
        r#"{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 1}]}"#,
    );
    platform.tool("kafka-delete-records --offset-json-file delete.json", "").unwrap();
    platform.await_findings(&["group billing group_out_of_range"]);
}

#[tokio::test]
async fn produce_waits_for_a_registry_that_restarts_but_not_for_one_that_refuses() {
    let platform = Platform::start(&[]).await;
    // It refuses the topic `secret`, and is unavailable for the first requests about any other.
    let requests = std::sync::Arc::new(std::sync::atomic::AtomicU32::new(0));
    let count = requests.clone();
    let respond = async move |uri: axum::http::Uri| {
        let earlier = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let status = match (uri.to_string().contains("secret"), earlier) {
            (true, _) => 401,
            (false, ..4) => 503,
            (false, _) => 404,
        };
        let body = json!({"error_code": u32::from(status) * 100 + 1, "message": "no"});
        (axum::http::StatusCode::from_u16(status).unwrap(), body.to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(respond)).await });
    let produce = move || {
        platform.tool(&format!("produce t a --registry-url {registry}"), "").unwrap();
        let before = requests.load(std::sync::atomic::Ordering::Relaxed);
        let error = platform.tool(&format!("produce secret a --registry-url {registry}"), "").unwrap_err();
        assert!(error.contains("401"), "{error}");
        assert!(
            requests.load(std::sync::atomic::Ordering::Relaxed) - before <= 2,
            "a refusal is not repeated"
        );
    };
    tokio::task::spawn_blocking(produce).await.unwrap();
}
