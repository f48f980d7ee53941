//! Services run in child processes, which may fail while the broker goes on.

use std::io::Write;
use std::time::Duration;

use base::error_code::ErrorCode;
use client::{Producer, Record};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use testkit::Cluster;

use super::overload::produce_zeros;
use super::{Platform, request, until};

const MEMORY: &str = "ottla.services.memory.bytes=134217728";
/// With this, SQL's own budget does not stop a row before the limit of its process does.
const ROW_MEMORY: &str = "ottla.sql.ksql.query.row.memory.bytes=4000000000";

/// A node, and the URL of its metrics port.
async fn start(settings: &[&str]) -> (Platform, String) {
    let platform = Platform::start(settings).await;
    let url = format!("http://{}", platform.http_address(1));
    (platform, url)
}

async fn get(url: String) -> String {
    request("GET", &url, &[], Value::Null).await.1
}

async fn restarts(node: &str, service: &str, reason: &str) -> u64 {
    let series = format!("ottla_service_restarts_total{{service=\"{service}\",reason=\"{reason}\"}} ");
    let page = get(format!("{node}/metrics")).await;
    page.lines().find_map(|line| line.strip_prefix(&series)).expect(&series).parse().unwrap()
}

fn read_proc(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

fn own_pid(platform: &Platform) -> u32 {
    platform.process(1).id()
}

pub(super) fn children(platform: &Platform) -> Vec<u32> {
    let parent = format!("\nPPid:\t{}\n", own_pid(platform));
    let all = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    all.filter(|pid| read_proc(*pid, "status").contains(&parent)).collect()
}

/// Its whole command line is compared, so that has no setting.
pub(super) fn child(platform: &Platform, service: &str) -> u32 {
    let line = format!("ottla\0--service\0{service}\0");
    children(platform).into_iter().find(|pid| read_proc(*pid, "cmdline") == line).expect(service)
}

fn is_running(pid: u32) -> bool {
    read_proc(pid, "stat").rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

pub(super) fn signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
}

#[tokio::test]
async fn a_killed_or_stuck_service_restarts_while_the_broker_goes_on() {
    let (mut platform, node) = start(&[
        "ottla.services.stall.timeout.ms=5000",
        // The query must not wait for the session of the killed process to expire.
        "ottla.sql.ksql.streams.session.timeout.ms=1800000",
    ])
    .await;
    let producer = Producer::builder(&platform.kafka).build().await.unwrap();
    assert_eq!(children(&platform), [0; 0], "an unused service has no process");
    platform
        .execute("CREATE STREAM s (v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=4); CREATE TABLE t AS SELECT v, COUNT(*) AS n FROM s GROUP BY v;")
        .await;
    assert_eq!(read_proc(child(&platform, "sql"), "oom_score_adj"), "1000\n");
    let faults =
        [(Signal::KILL, "crash", "it was killed"), (Signal::STOP, "stall", "it did not respond for 5 s")];
    for (index, (fault, reason, message)) in faults.into_iter().enumerate() {
        signal(child(&platform, "sql"), fault);
        producer.send(Record::new("s").value(r#"{"v":1}"#)).await.unwrap().await.unwrap();
        until(true, async || restarts(&node, "sql", reason).await > 0).await;
        let status = get(format!("{node}/readyz")).await;
        assert!(
            status.starts_with("ready\nwarning: the service sql failed") && status.contains(message),
            "{status}"
        );
        until(format!("[{}]", index + 1), async || platform.row("SELECT n FROM t WHERE v = 1;").await).await;
    }

    // A stopped process cannot notice the end of its parent by itself.
    let sql = child(&platform, "sql");
    signal(sql, Signal::STOP);
    platform.restart(&[]).await;
    assert!(!platform.read("log").contains("earlier node"));
    until(false, async || is_running(sql)).await;
    until("[2]", async || platform.row("SELECT n FROM t WHERE v = 1;").await).await;
}

#[tokio::test]
async fn a_service_that_outgrows_the_memory_limit_ends_alone() {
    let (platform, node) = start(&[MEMORY, ROW_MEMORY]).await;
    assert_eq!(get(format!("{}/connectors", platform.connect)).await, "[]");
    let (connect, producer) =
        (child(&platform, "connect"), Producer::builder(&platform.kafka).build().await.unwrap());
    // It takes a gigabyte, a megabyte at a time.
    let growing = "SELECT ARRAY_LENGTH(TRANSFORM(GENERATE_SERIES(1, 1000), n => REPLACE(LPAD('x', 1000, 'x'), 'x', LPAD('y', 1000, 'y'))));";
    let (mut sent, mut response) = (0, String::new());
    while !response.contains("sql is restarting: it exceeded") {
        assert!(sent < 20, "{response}");
        producer.send(Record::new("t").value("v")).await.unwrap().await.unwrap();
        response = platform.row(growing).await;
        sent += 1;
    }
    assert!(get(format!("{node}/readyz")).await.contains("exceeded the memory limit of 128 MiB"));
    assert!(restarts(&node, "sql", "memory").await > 0);
    assert_eq!(child(&platform, "connect"), connect);
    assert_eq!(platform.tool("consume t", "").unwrap().lines().count(), sent);
}

async fn query_status(platform: &Platform, sink: &str) -> Value {
    let body =
        request("POST", &format!("{}/ksql", platform.sql), &[], json!({"ksql": "SHOW QUERIES;"})).await.1;
    let body: Value = serde_json::from_str(&body).unwrap_or_default();
    let mut queries = body[0]["queries"].as_array().into_iter().flatten();
    queries.find(|query| query["sinks"][0] == sink).cloned().unwrap_or_default()
}

fn delete_first_record(platform: &Platform, topic: &str) {
    let offsets = json!({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": 1}]});
    std::fs::write(platform.path("offsets"), offsets.to_string()).unwrap();
    platform.tool("kafka-delete-records --offset-json-file offsets", "").unwrap();
}

const SUSPENDED: &str = "suspended, because it ended its service, which has happened 3 times within an hour: it exceeded the memory limit";

#[tokio::test]
async fn a_query_that_keeps_ending_its_service_is_suspended_and_others_go_on() {
    testkit::long_test!(Connect);
    let (platform, node) = start(&[
        MEMORY,
        ROW_MEMORY,
        "ottla.sql.ksql.streams.session.timeout.ms=4000",
        "ottla.sql.ksql.streams.heartbeat.interval.ms=500",
        "group.min.session.timeout.ms=1000",
    ])
    .await;
    platform
        .execute(
            "CREATE STREAM s (v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=1);
            CREATE STREAM small AS SELECT v FROM s;
            CREATE STREAM huge AS SELECT LEN(REPLACE(LPAD('x', v, 'x'), 'x', LPAD('y', v, 'y'))) AS n FROM s;",
        )
        .await;
    platform.tool(r#"produce s {"v":30000}"#, "").unwrap();
    until(true, async || query_status(&platform, "HUGE").await.to_string().contains(SUSPENDED)).await;
    let status = query_status(&platform, "HUGE").await;
    assert_eq!(status["state"], "PAUSED");
    platform.tool(r#"produce s {"v":2}"#, "").unwrap();
    until("[2]", async || platform.row("SELECT v FROM small WHERE v = 2;").await).await;
    assert_eq!(restarts(&node, "sql", "memory").await, 3);

    // The operator deletes the record, and does what the reason says.
    delete_first_record(&platform, "s");
    platform.execute(&format!("PAUSE {0}; RESUME {0};", status["id"].as_str().unwrap())).await;
    until("[4]", async || platform.row("SELECT n FROM huge;").await).await;
}

#[tokio::test]
async fn a_connector_that_keeps_ending_its_service_is_suspended_and_others_go_on() {
    testkit::long_test!(Connect);
    let (platform, node) = start(&["ottla.services.memory.bytes=67108864"]).await;
    for topic in ["small", "huge"] {
        platform.tool(&format!("topic create {topic} -p 1"), "").unwrap();
        let sink = json!({"connector.class": "FileStreamSink", "topics": topic, "file": topic});
        platform.connector(topic, sink).await;
    }
    until(ErrorCode::NONE, async || produce_zeros(&platform.kafka, "huge", 80 << 20)).await;
    let status = async || get(format!("{}/connectors/huge/status", platform.connect)).await;
    until(true, async || status().await.contains(SUSPENDED)).await;
    assert!(status().await.contains("FAILED"));
    platform.tool("produce small 1", "").unwrap();
    until("1\n", async || platform.read("small")).await;
    assert_eq!(restarts(&node, "connect", "memory").await, 3);

    platform.tool("produce huge 2 --value-format text", "").unwrap();
    delete_first_record(&platform, "huge");
    let restart = format!("{}/connectors/huge/restart?includeTasks=true", platform.connect);
    assert_eq!(request("POST", &restart, &[], Value::Null).await.0, 202);
    until("2\n", async || platform.read("huge")).await;
}

/// The worker runs a plugin's command in order to describe it.
#[tokio::test]
async fn the_kernel_confines_plugins_to_the_allowed_paths() {
    let mut platform =
        Platform::new(&["ottla.connect.plugin.path=plugin", "ottla.connect.connector.allowed.paths=files"]);
    for directory in ["plugin", "files", "tmp"] {
        std::fs::create_dir(platform.path(directory)).unwrap();
    }
    let script = r#"for place in files "$TMPDIR" ottla-data .; do touch "$place/new" 2>/dev/null; echo $?; done >files/next
        mv files/next files/codes"#;
    std::fs::write(platform.path("plugin/probe.sh"), script).unwrap();
    std::fs::write(platform.path("plugin/ottla-plugin.properties"), "command=sh probe.sh").unwrap();
    let mut command = platform.command(&[]);
    command.env("TMPDIR", platform.path("tmp"));
    platform.restart_with(&mut command).await;
    until("[]", async || get(format!("{}/connectors", platform.connect)).await).await;
    until(false, async || platform.read("files/codes").is_empty()).await;
    let is_unavailable = platform.read("log").contains("Landlock is unavailable");
    assert_eq!(platform.read("files/codes"), if is_unavailable { "0\n0\n0\n0\n" } else { "0\n0\n1\n1\n" });
}

#[tokio::test]
async fn a_service_has_the_standard_streams_of_its_node_and_stops_with_it() {
    let mut platform = Platform::new(&[]);
    let (stdin, mut input) = std::io::pipe().unwrap();
    platform.restart_with(platform.command(&["connect"]).stdin(stdin)).await;
    platform.connector("in", json!({"connector.class": "FileStreamSource", "topic": "lines"})).await;
    platform.connector("out", json!({"connector.class": "FileStreamSink", "topics": "lines"})).await;

    // Ctrl-C reaches the services too, and the SQL prompt goes on after it.
    let connect = child(&platform, "connect");
    signal(connect, Signal::INT);
    input.write_all(b"typed by hand\n").unwrap();
    until(true, async || platform.read("log").contains("typed by hand")).await;
    assert_eq!(child(&platform, "connect"), connect);

    assert!(platform.stop(1));
    let log = platform.read("log");
    assert!(!is_running(connect) && !log.contains("the service"), "{log}");
}

#[test]
fn an_invalid_limit_stops_the_start() {
    for (setting, expected) in [("memory.bytes=1G", "must be a number"), ("memory=1", "is not a setting")] {
        let error = Cluster::standalone(&[&format!("ottla.services.{setting}")]).refusal(1);
        assert!(error.contains(expected), "{error}");
    }
}

/// Each of these takes the time limit of its row, and there are more of each kind than the service has workers.
#[tokio::test]
async fn costly_expressions_do_not_hold_up_other_requests() {
    let console = format!("127.0.0.1:{}", testkit::free_port());
    let (platform, node) = start(&[&format!("ottla.console.listeners={console}")]).await;
    platform
        .execute(
            "CREATE STREAM s (k STRING KEY, v STRING) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=1);
            CREATE SOURCE TABLE t (k STRING PRIMARY KEY, v STRING) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON');
            INSERT INTO s VALUES ('k', 'a');",
        )
        .await;
    until("[\"a\"]", async || platform.row("SELECT v FROM t WHERE k = 'k';").await).await;
    let costly =
        |text| format!("CAST(LPAD({text}, 400000, 'a') LIKE '%' + LPAD('b%', 200000, 'a_') AS STRING)");
    let mut running = Vec::new();
    for (path, sql) in [
        ("ksql", format!("INSERT INTO s VALUES ('k', {});", costly("'a'"))),
        ("query", format!("SELECT {} FROM t WHERE k = 'k';", costly("v"))),
        ("query", format!("SELECT v FROM s WHERE ROWTIME > LEN({});", costly("'a'"))),
        ("query", format!("SELECT {} FROM s EMIT CHANGES;", costly("v"))),
    ] {
        let body = json!({"ksql": sql, "streamsProperties": {"auto.offset.reset": "earliest"}});
        for _ in 0..2 {
            let (url, body) = (format!("{}/{path}", platform.sql), body.clone());
            running.push(tokio::spawn(async move { request("POST", &url, &[], body).await }));
        }
    }
    let in_console = |operation: &str, params: Value| {
        let url = format!("http://{console}/api/{operation}");
        async move { request("POST", &url, &[("x-ottla-console", "1")], params).await }
    };
    until(200, async || in_console("topics.list", json!({})).await.0).await;
    let scan = json!({"topic": "s", "filter": format!("{} = 'true'", costly("ROWKEY"))});
    running.extend([(); 2].map(|()| tokio::spawn(in_console("records.scan", scan.clone()))));
    for _ in 0..20 {
        assert_eq!(in_console("topics.list", json!({})).await.0, 200);
        assert_eq!(platform.row("SELECT v FROM t WHERE k = 'k';").await, "[\"a\"]");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(restarts(&node, "sql", "stall").await, 0);
    assert!(running.iter().all(|request| !request.is_finished()));
}

#[tokio::test]
async fn a_table_that_keeps_ending_its_service_is_suspended_and_others_go_on() {
    testkit::long_test!(Connect);
    // The record can be decompressed within this limit, but not stored.
    let (platform, node) = start(&["ottla.services.memory.bytes=184549376"]).await;
    for name in ["small", "huge"] {
        platform.tool(&format!("topic create {name} -p 1"), "").unwrap();
        let columns = "(k STRING PRIMARY KEY, v STRING)";
        platform
            .execute(&format!(
                "CREATE SOURCE TABLE {name} {columns} WITH (KAFKA_TOPIC='{name}', FORMAT='KAFKA');"
            ))
            .await;
    }
    until(ErrorCode::NONE, async || produce_zeros(&platform.kafka, "huge", 60 << 20)).await;
    let (url, lookup) =
        (format!("{}/query", platform.sql), json!({"ksql": "SELECT k FROM huge WHERE k = 'other';"}));
    until(true, async || request("POST", &url, &[], lookup.clone()).await.1.contains(SUSPENDED)).await;
    platform.tool("produce small 1 --key k", "").unwrap();
    until("[\"1\"]", async || platform.row("SELECT v FROM small;").await).await;
    assert_eq!(restarts(&node, "sql", "memory").await, 3);
}
