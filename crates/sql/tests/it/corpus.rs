//! Runs `testdata/corpus/*.txt` against a node and an `ottla sql server` process.
//!
//! A line is an action, or an expectation about the action before it. `{p}` is the partition count.
//!
//! | line | meaning |
//! |---|---|
//! | `SQL;` | a statement, which must succeed unless something is expected; a query's rows are sorted and joined by spaces |
//! | `REPEAT 60 SQL;` | the statement with `{n}` from 0 |
//! | `GET /path`, `POST /path JSON` … | a registry request; backticks enclose a JSON string that needs no escapes |
//! | `HTTP /path JSON` | a POST to the SQL server |
//! | `PRODUCE topic key \| value` | a record; `0x…` is binary, and the value `null` is a tombstone |
//! | `SERIES topic 60 5 key \| value` | 60 records with `{n}` from 0, at n seconds and 5 ms after a recent full hour |
//! | `SCATTER topic 20 key \| value` | 20 records with `{n}` from 0, in partitions that do not follow from their keys |
//! | `ABORT topic key \| value` | a record in an aborted transaction |
//! | `GROW topic 6`, `TRUNCATE topic 8`, `SEEK group topic 8` | more partitions; a start offset or a group's offset for partition 0 |
//! | `RECREATE topic 4` | a new topic of that name |
//! | `COPY topic 1`, `HEALTH` | the first record of partition 0 again in partition 1; the health check |
//! | `CONFIG topic name`, `TOPICS`, `RESTART` | a topic's config, all topics, `kill -9` of the server |
//! | `= text`, `~ text`, `!~ text` | the result is, contains or lacks the text; a read is repeated until it does |

use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use base::ids::Offset;
use client::admin::{NewTopic, TopicName};
use client::{Admin, ClientOptions, Producer, Record, TopicPartition};
use serde_json::json;
use testkit::{eventually_async, free_port};

use crate::api::ask;
use crate::node::Node;
use crate::servers::Server;

/// How long a read is repeated. `CORPUS_SECONDS` shortens that, to see failures sooner.
fn patience() -> Duration {
    std::env::var("CORPUS_SECONDS")
        .map_or(testkit::timeout(), |seconds| Duration::from_secs(seconds.parse().unwrap()))
}

struct Run {
    server: Server,
    registry: SocketAddr,
    producer: Producer,
    /// The start of every series, in milliseconds. It is recent, or retention would delete the records during a slow run.
    epoch: i64,
    node: Node,
}

fn bytes(text: &str) -> Vec<u8> {
    let Some(hex) = text.strip_prefix("0x") else { return text.into() };
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

impl Run {
    async fn start() -> Option<Self> {
        let (node, registry) = (Node::start().await?, SocketAddr::from(([127, 0, 0, 1], free_port())));
        let server =
            Server::start(&node, &["--registry", &registry.to_string(), "--set", "ksql.service.id=corpus"]);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
        let run = Self {
            epoch: (now / 3600 - 3) * 3_600_000,
            server,
            registry,
            producer: Producer::builder(&node.address).build().await.unwrap(),
            node,
        };
        run.wait_for_server().await;
        Some(run)
    }

    async fn wait_for_server(&self) {
        let connect = async || std::net::TcpStream::connect(self.server.address);
        eventually_async("the server listens", connect, Result::is_ok).await.unwrap();
    }

    async fn change_topic(&self, admin: &Admin, verb: &str, name: &str, rest: &str) {
        let first = |topic: &str, offset: &str| {
            [(TopicPartition::new(topic, 0), Offset(offset.parse().unwrap()))].into()
        };
        let record = |text: &str| {
            let (key, value) = text.split_once(" | ").unwrap();
            Record {
                value: (value != "null").then(|| bytes(value).into()),
                ..Record::new(name).key(bytes(key))
            }
        };
        let client = ClientOptions::new(&self.node.address);
        match (verb, rest.split_once(' ').unwrap_or_default()) {
            ("SCATTER", (count, text)) => {
                for n in 0..count.parse::<i32>().unwrap() {
                    let record = record(&text.replace("{n}", &n.to_string())).partition(n % 4);
                    self.producer.send(record).await.unwrap().await.unwrap();
                }
            }
            ("ABORT", _) => {
                let mut producer =
                    client::Secured::from(client).producer().transactional("corpus").await.unwrap();
                let mut transaction = producer.begin().await.unwrap();
                transaction.send(record(rest)).await.unwrap().await.unwrap();
                transaction.abort().await.unwrap();
            }
            ("RECREATE", _) => {
                admin.delete_topics(&[TopicName::Name(name.into())]).await.unwrap().remove(0).unwrap();
                let topic = NewTopic::new(name).partitions(rest.parse().unwrap());
                admin.create_topics(&[topic], false).await.unwrap().remove(0).unwrap();
            }
            ("GROW", _) => admin.create_partitions(name, rest.parse().unwrap(), &[]).await.unwrap(),
            ("TRUNCATE", _) => drop(admin.delete_records(&first(name, rest)).await.unwrap()),
            ("SEEK", (topic, offset)) => {
                let results = admin.alter_consumer_group_offsets(name, &first(topic, offset)).await.unwrap();
                assert!(results.values().all(Result::is_ok), "{results:?}");
            }
            _ => {
                let mut consumer = client::Secured::from(client).consumer().build().await.unwrap();
                consumer.assign([TopicPartition::new(name, 0)]).unwrap();
                consumer.seek(&TopicPartition::new(name, 0), Offset(0)).unwrap();
                let found = consumer.poll(testkit::timeout()).await.unwrap().remove(0);
                let copy = Record::new(name).partition(rest.parse().unwrap()).timestamp(found.timestamp);
                let copy = Record { key: found.key.clone(), value: found.value.clone(), ..copy };
                self.producer.send(copy).await.unwrap().await.unwrap();
            }
        }
    }

    async fn act(&mut self, line: &str) -> (u16, String) {
        let mut words = line.splitn(3, ' ');
        let [verb, name, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
        let (sql, admin) = (self.server.address, Admin::of(self.producer.cluster().clone()));
        let statement =
            async |text: &str| ask(sql, "POST", "/ksql", &json!({ "ksql": text }).to_string()).await;
        match verb {
            "GET" | "PUT" | "POST" | "DELETE" => {
                let parts = rest.split('`').enumerate().map(|(index, part)| {
                    if index % 2 == 1 { json!(part).to_string() } else { part.to_owned() }
                });
                ask(self.registry, verb, name, &parts.collect::<String>()).await
            }
            "HTTP" => ask(sql, "POST", name, rest).await,
            "REPEAT" => {
                statement(
                    &(0..name.parse().unwrap())
                        .map(|n: u32| rest.replace("{n}", &n.to_string()))
                        .collect::<String>(),
                )
                .await
            }
            "PRODUCE" => {
                let (key, value) = rest.split_once(" | ").unwrap();
                let record = Record {
                    value: (value != "null").then(|| bytes(value).into()),
                    ..Record::new(name).key(bytes(key))
                };
                self.producer.send(record).await.unwrap().await.unwrap();
                (200, String::new())
            }
            "SERIES" => {
                let [count, shift, key, _, value] = rest.splitn(5, ' ').collect::<Vec<_>>()[..] else {
                    panic!("{line}")
                };
                for n in 0..count.parse::<i64>().unwrap() {
                    let [key, value] = [key, value].map(|text| text.replace("{n}", &n.to_string()));
                    self.producer
                        .send(
                            Record::new(name)
                                .key(key)
                                .value(value)
                                .timestamp(self.epoch + n * 1000 + shift.parse::<i64>().unwrap()),
                        )
                        .await
                        .unwrap();
                }
                self.producer.flush().await;
                (200, String::new())
            }
            "HEALTH" => ask(sql, "GET", "/healthcheck", "").await,
            "SCATTER" | "ABORT" | "GROW" | "TRUNCATE" | "SEEK" | "COPY" | "RECREATE" => {
                self.change_topic(&admin, verb, name, rest).await;
                // Its metadata may be out of date.
                self.producer = Producer::builder(&self.node.address).build().await.unwrap();
                (200, String::new())
            }
            "CONFIG" => {
                let entries =
                    admin.describe_config(client::admin::ResourceType::Topic, name, false).await.unwrap();
                (200, entries.into_iter().find(|entry| entry.name == rest).unwrap().value.unwrap())
            }
            "TOPICS" => (200, admin.list_topics(true).await.unwrap().join(" ")),
            "RESTART" => {
                self.server.restart(
                    &self.node,
                    &["--registry", &self.registry.to_string(), "--set", "ksql.service.id=corpus"],
                );
                self.wait_for_server().await;
                (200, String::new())
            }
            "SELECT" | "PRINT" => {
                let (status, body) =
                    ask(sql, "POST", "/query-stream", &json!({ "sql": line }).to_string()).await;
                let mut rows: Vec<_> = body.lines().filter(|line| !line.starts_with("{\"queryId")).collect();
                rows.sort_unstable();
                (status, rows.join(" "))
            }
            _ => statement(line).await,
        }
    }

    async fn play(&mut self, script: &str) {
        let mut lines = script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
        let mut failures = Vec::new();
        while let Some(action) = lines.next() {
            let expected: Vec<_> =
                std::iter::from_fn(|| lines.next_if(|line| line.starts_with(['=', '~', '!']))).collect();
            let is_read = ["SELECT", "GET", "SHOW", "EXPLAIN", "TOPICS", "HEALTH"]
                .iter()
                .any(|verb| action.starts_with(verb));
            let start = Instant::now();
            loop {
                let attempt = Instant::now();
                let (status, result) = tokio::time::timeout(testkit::timeout(), self.act(action))
                    .await
                    .unwrap_or((0, "timeout".to_owned()));
                let holds = |line: &&str| match line.split_once(' ').unwrap() {
                    ("=", text) => result == text,
                    ("~", text) => result.contains(text),
                    (_, text) => status == 200 && !result.contains(text),
                };
                if expected.iter().all(holds) && (status == 200 || !expected.is_empty()) {
                    break;
                }
                let limit = if failures.is_empty() { patience() } else { patience() / 10 };
                if !is_read || start.elapsed() > limit {
                    println!("WRONG {action}\n  {expected:?} but {result}");
                    failures.push(action);
                    break;
                }
                // A read may scan a whole topic, which takes CPU time from the query that it waits for.
                tokio::time::sleep(Duration::from_millis(100) + 2 * attempt.elapsed()).await;
            }
        }
        assert_eq!(failures.len(), 0);
    }
}

macro_rules! corpus {
    ($($test:ident: $file:literal, $partitions:literal $(, long in $area:ident)?;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            $(testkit::long_test!($area);)?
            let Some(mut run) = Run::start().await else { return };
            run.play(&include_str!(concat!("../../testdata/corpus/", $file)).replace("{p}", $partitions)).await;
        }
    )*};
}

corpus! {
    joins_on_one_partition: "joins.txt", "1", long in Sql;
    joins_on_four_partitions: "joins.txt", "4", long in Sql;
    partitioners: "partitioners.txt", "4", long in Sql;
    defaults: "defaults.txt", "1", long in Sql;
    no_record_counts_twice_after_kills: "kills.txt", "1";
    windows: "windows.txt", "4";
    idle_windows: "idle.txt", "4", long in Sql;
    outer_joins: "outer.txt", "4", long in Sql;
    state_stays_exact: "state.txt", "4", long in Sql;
    a_table_is_created_again: "recreate.txt", "2", long in Sql;
    stops_and_refusals: "stops.txt", "2", long in Sql;
    nulls_and_empty_inputs: "nulls.txt", "2", long in Sql;
    chained_joins: "chains.txt", "2", long in Sql;
    values_are_read_exactly: "values.txt", "1";
    growth: "growth.txt", "1", long in Sql;
    arithmetic: "arithmetic.txt", "1";
    schema_evolution: "evolution.txt", "1";
    operators: "operators.txt", "4", long in Sql;
    schemas: "schemas.txt", "4", long in Sql;
    settings: "settings.txt", "4", long in Sql;
    failures: "failures.txt", "1";
    functions: "functions.txt", "4";
    registry: "registry.txt", "1";
    warnings: "warnings.txt", "4", long in Sql;
    order_on_one_partition: "order.txt", "1", long in Sql;
    order_on_four_partitions: "order.txt", "4", long in Sql;
}

#[tokio::test(flavor = "multi_thread")]
async fn order_on_two_servers_with_exactly_once() {
    testkit::long_test!(Sql);
    let Some(mut run) = Run::start().await else { return };
    let _second = Server::start(&run.node, &["--registry", "127.0.0.1:0", "--set", "ksql.service.id=corpus"]);
    let script = include_str!("../../testdata/corpus/order.txt").replace("{p}", "4");
    run.play(&script.replace(
        "\nCREATE",
        "\nSET 'processing.guarantee'='exactly_once_v2'; SET 'num.stream.threads'='2'; CREATE",
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_query_sends_a_line_per_chunk_and_is_cleared_after_a_crash() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let Some(mut run) = Run::start().await else { return };
    run.play("CREATE TABLE t (k INT PRIMARY KEY, v INT) WITH (KAFKA_TOPIC='t', FORMAT='JSON', PARTITIONS=1);\nREPEAT 3 INSERT INTO t VALUES ({n}, 0);").await;
    let body = json!({"ksql": "SELECT k FROM t EMIT CHANGES;"}).to_string();
    let mut socket = tokio::net::TcpStream::connect(run.server.address).await.unwrap();
    socket
        .write_all(
            format!(
                "POST /query HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .as_bytes(),
        )
        .await
        .unwrap();
    let mut received = String::new();
    while !received.ends_with("\r\n{\"row\":{\"columns\":[2]}},\n\r\n") {
        received.push(
            tokio::time::timeout(testkit::timeout(), socket.read_u8())
                .await
                .expect(&received)
                .unwrap()
                .into(),
        );
    }
    run.play(
        "SHOW QUERIES;\n~ \"queryType\":\"PUSH\"\n~ SELECT k FROM t\nSHOW QUERIES EXTENDED;\n~ transient_T_",
    )
    .await;
    run.play("TOPICS\n~ transient\nRESTART\nTOPICS\n!~ transient\n--comment\rSHOW TABLES;\n~ \"T\"").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_says_that_it_falls_back_to_at_least_once() {
    let Some(mut run) = Run::start().await else { return };
    // The command topic needs transactions too, and keeps the producer of its first statement.
    run.play("CREATE STREAM s (v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=1);").await;
    let mut downgrade = tokio::process::Command::new(&run.node.program);
    downgrade.args([
        "kafka-features",
        "--bootstrap-server",
        &run.node.address,
        "downgrade",
        "--feature",
        "transaction.version=1",
    ]);
    let output = downgrade.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    run.play(
        "INSERT INTO s VALUES (1);\n\
         CREATE STREAM o AS SELECT * FROM s;\n~ processing.guarantee=at_least_once\nSELECT v FROM o;\n= [1]",
    )
    .await;
}

/// Both inputs once took minutes.
#[tokio::test(flavor = "multi_thread")]
async fn many_distinct_values_and_unknown_schema_ids_are_answered() {
    testkit::long_test!(Sql);
    let Some(mut run) = Run::start().await else { return };
    for n in 0..100_000 {
        run.producer.send(Record::new("n").value(n.to_string())).await.unwrap();
    }
    for _ in 0..1000 {
        run.producer.send(Record::new("a").value(bytes("0x000000000902"))).await.unwrap();
    }
    run.producer.flush().await;
    run.play("CREATE STREAM n (v STRING) WITH (KAFKA_TOPIC='n', FORMAT='KAFKA');\nSELECT COUNT_DISTINCT(v) FROM n;\n= [100000]\n\
         CREATE STREAM a (v INT) WITH (KAFKA_TOPIC='a', VALUE_FORMAT='AVRO');\nSELECT COUNT(*) FROM a;\n= [0]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_does_not_start_with_unsafe_settings() {
    let Some(run) = Run::start().await else { return };
    let folder = tempfile::tempdir().unwrap();
    for (setting, cause) in [
        ("authentication.method=BASIC", "needs authentication.realm"),
        ("ksql.queries.file=a.sql", "ksql.queries.file a.sql: No such file"),
        ("ksql.schema.registry.ssl.keystore.location=a.jks", "cannot read a.jks"),
    ] {
        let mut command = tokio::process::Command::new(&run.node.program);
        command.args([
            "sql",
            "server",
            &run.node.address,
            "--listen",
            "localhost:0",
            "--registry",
            "localhost:0",
            "--set",
            setting,
        ]);
        let output = tokio::time::timeout(
            testkit::timeout(),
            command.current_dir(&folder).kill_on_drop(true).output(),
        )
        .await
        .unwrap()
        .unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause),
            "{output:?}"
        );
    }
    run.producer.send(Record::new("expiring")).await.unwrap().await.unwrap();
    let options = registry::Options {
        topic: "expiring".to_owned(),
        ..registry::Options::new(client::ClientOptions::new(&run.node.address))
    };
    assert!(
        registry::SchemaRegistry::open(options)
            .await
            .err()
            .unwrap()
            .message
            .contains("cleanup.policy=delete")
    );
}

#[test]
fn a_closed_pipe_is_no_panic() {
    let Some(program) = testkit::ottla_binary() else { return };
    let (_, writer) = std::io::pipe().unwrap();
    assert_eq!(
        std::process::Command::new(program).args(["sql", "--help"]).stdout(writer).output().unwrap().stderr,
        b""
    );
}
