//! Connectors that name no converter. `tests/connectors/column_types.py` covers every column type and the lake sinks.

use client::{Consumer, ConsumerRecord, Producer, Record};
use serde_json::{Value, json};
use testkit::eventually_async;
use testkit::servers::{PASSWORD, Server};
use tokio_postgres::Client;

use super::{Platform, request, until};
use crate::connect::databases::{capture_of, open, rows, start};
use crate::shared::QUICK_HEARTBEATS;

const ACLS: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

fn merged(mut config: Value, more: &Value) -> Value {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}

fn jdbc_sink(server: &Server, topic: &str, table: &str) -> Value {
    json!({
        "connector.class": "JdbcSinkConnector", "topics": topic, "table.name.format": table,
        "connection.url": format!("jdbc:postgresql://127.0.0.1:{}/postgres", server.port),
        "connection.user": "tester", "connection.password": PASSWORD, "auto.create": true, "auto.evolve": true,
        "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": true
    })
}

/// A source of one struct.
fn one_order(topic: &str) -> Value {
    json!({"connector.class": "DatagenConnector", "kafka.topic": topic, "quickstart": "orders", "iterations": 1})
}

impl Platform {
    async fn statuses(&self) -> String {
        request("GET", &format!("{}/connectors?expand=status", self.connect), &[], Value::Null).await.1
    }

    async fn await_in_status(&self, text: &str) {
        eventually_async(text, async || self.statuses().await, |statuses| statuses.contains(text)).await;
    }

    async fn await_rows(&self, database: &Client, sql: &str, expected: &[impl AsRef<str>]) {
        let expected: Vec<_> = expected.iter().map(AsRef::as_ref).collect();
        let observe = async || (rows(database, sql).await, self.statuses().await);
        eventually_async(&format!("{sql} returns {expected:?}"), observe, |(rows, _)| *rows == expected)
            .await;
    }

    async fn first_record(&self, topic: &str) -> ConsumerRecord {
        let mut consumer = Consumer::builder(&self.kafka).build().await.unwrap();
        consumer.assign([client::TopicPartition::new(topic, 0)]).unwrap();
        consumer.seek_to_beginning(&[]).unwrap();
        let first = consumer.poll(testkit::timeout()).await.unwrap().into_iter().next();
        let statuses = self.statuses().await;
        first.unwrap_or_else(|| panic!("{topic} is empty: {statuses}"))
    }

    /// Writes a record with the key and the headers of another.
    async fn forward(&self, record: &ConsumerRecord, topic: &str, value: bytes::Bytes) {
        let mut copy = Record::new(topic).value(value);
        copy.key.clone_from(&record.key);
        copy.headers = record.headers.iter().collect();
        let producer = Producer::builder(&self.kafka).build().await.unwrap();
        producer.send(copy).await.unwrap().await.unwrap();
    }

    fn deny(&self, prefix: &str) {
        let acl = format!(
            "--deny-principal User:* --operation All --topic {prefix} --resource-pattern-type prefixed"
        );
        self.tool(&format!("kafka-acls --add {acl}"), "").unwrap();
    }
}

#[tokio::test]
async fn an_older_connector_keeps_its_dead_letters() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let database = open(server.port, "postgres").await;
    database.batch_execute("CREATE TABLE t (n numeric); INSERT INTO t VALUES ('NaN'), (1)").await.unwrap();
    let platform = Platform::start(QUICK_HEARTBEATS).await;
    let older = json!({
        "connector.class": "PostgresConnector", "database.dbname": "postgres", "topic.prefix": "db", "ottla.release": "1.0",
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead",
        "transforms": "row", "transforms.row.type": "ExtractNewRecordState"
    });
    platform.connector("older", merged(capture_of(&server), &older)).await;
    assert!(platform.statuses().await.contains(r#""state":"#), "a new connector is listed with its status");
    assert_eq!(platform.first_record("db.public.t").await.value.unwrap(), r#"{"n":1}"#);
    assert_eq!(platform.first_record("dead").await.value.unwrap(), "{n=NaN}");
    platform.await_in_status(r#"written to the topic dead","count":1,"lossy":true"#).await;
}

#[tokio::test]
async fn a_captured_table_keeps_its_types_through_topics_and_mirrors() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let database = open(server.port, "postgres").await;
    let create = "CREATE TABLE t (day date, n numeric(10), price numeric(10,2) NOT NULL, raw bytea, at timestamp, \
                  wait interval, stock int DEFAULT 7, PRIMARY KEY (day, n)); \
                  INSERT INTO t VALUES ('2024-02-29', 1001, 10.00, '\\x00ff41', '2024-02-29 12:00:45.844195', '1 second', NULL)";
    database.batch_execute(create).await.unwrap();
    let platform = Platform::start(QUICK_HEARTBEATS).await;
    let capture = |name: &str| {
        let own = json!({
            "connector.class": "PostgresConnector", "database.dbname": "postgres", "topic.prefix": name, "slot.name": name,
            "publication.name": name, "table.include.list": "public.t", "publication.autocreate.mode": "filtered"
        });
        merged(capture_of(&server), &own)
    };
    let unwrap = json!({"transforms": "row", "transforms.row.type": "ExtractNewRecordState"});
    platform.connector("rows", merged(capture("rows"), &unwrap)).await;
    platform.connector("events", capture("events")).await;
    let topic = "rows.public.t";
    let record = platform.first_record(topic).await;
    let plain = r#"{"day":"2024-02-29","n":1001,"price":10,"raw":"AP9B","at":"2024-02-29T12:00:45.844195Z","wait":1000000,"stock":null}"#;
    assert_eq!(record.key.clone().unwrap(), r#"{"day":19782,"n":"A+k="}"#);
    assert_eq!(record.value.clone().unwrap(), plain);

    let debezium = json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "connection.username": "tester",
        "primary.key.mode": "record_key", "schema.evolution": "basic"
    });
    platform.connector("copy", jdbc_sink(&server, topic, "copy")).await;
    let envelopes = json!({"key.converter": "JsonConverter", "value.converter": "JsonConverter"});
    platform.connector("named", merged(jdbc_sink(&server, topic, "named"), &envelopes)).await;
    platform.connector("replica", merged(jdbc_sink(&server, "events.public.t", "replica"), &debezium)).await;
    platform
        .connector("old", merged(jdbc_sink(&server, topic, "earlier"), &json!({"ottla.release": "1.0"})))
        .await;
    platform
        .connector("file", json!({"connector.class": "FileSink", "topics": topic, "file": "out.json"}))
        .await;
    let original = rows(&database, "SELECT * FROM t").await;
    let types = |table| {
        format!(
            "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = '{table}'::regclass ORDER BY attnum"
        )
    };
    for table in ["copy", "replica"] {
        platform.await_rows(&database, &format!("SELECT * FROM {table}"), &original).await;
        assert_eq!(rows(&database, &types(table)).await, rows(&database, &types("t")).await);
    }
    let named = "SELECT day, n, encode(raw, 'hex') FROM named";
    platform.await_rows(&database, named, &["2024-02-29|1001|00ff41"]).await;
    platform.await_rows(&database, "SELECT day, n, raw FROM earlier", &["19782|A+k=|AP9B"]).await;
    until(format!("{plain}\n"), async || platform.read("out.json")).await;

    // An application keeps the header, and turns the bytes into text that is valid Base64 too.
    platform.forward(&record, "masked", plain.replace("AP9B", "REDACTED").into()).await;
    platform.connector("masked", jdbc_sink(&server, "masked", "masked")).await;
    platform.await_rows(&database, "SELECT day, raw FROM masked", &["2024-02-29|REDACTED"]).await;
    platform.await_in_status("a value of masked: it was rewritten").await;

    // It changes only some records, so the table already has its types.
    platform.forward(&record, "mixed", plain.into()).await;
    platform.forward(&record, "mixed", plain.replace("null", "8").into()).await;
    platform.connector("mixed", jdbc_sink(&server, "mixed", "mixed")).await;
    platform.await_rows(&database, "SELECT * FROM mixed", &[original[0].replace("|-", "|8")]).await;

    // In another cluster the sink stops, and skips nothing, until a mirror brings the schemas.
    let target = Platform::start(QUICK_HEARTBEATS).await;
    target.forward(&record, "moved", plain.into()).await;
    let tolerant = json!({"errors.tolerance": "all", "task.restart.delay.ms": 1000});
    target.connector("moved", merged(jdbc_sink(&server, "moved", "moved"), &tolerant)).await;
    target.await_in_status("Copy the topic _ottla_connect_schemas").await;
    target.await_in_status("the task has failed repeatedly").await;
    let mirror = json!({
        "connector.class": "MirrorSourceConnector", "source.cluster.alias": "a", "topics": topic,
        "source.cluster.bootstrap.servers": platform.kafka, "target.cluster.bootstrap.servers": target.kafka
    });
    target.connector("mirror", mirror).await;
    target.await_rows(&database, "SELECT * FROM moved", &original).await;
    let mirrored = target.first_record("a.rows.public.t").await;
    assert!(mirrored.headers.iter().eq(record.headers.iter()));
    assert_eq!((mirrored.key, mirrored.value), (record.key, record.value));

    let change = "ALTER TABLE t ADD added int DEFAULT 7; ALTER TABLE t RENAME price TO cost; INSERT INTO t VALUES ('2024-03-01', 1, 0.50)";
    database.batch_execute(change).await.unwrap();
    platform
        .await_rows(&database, "SELECT price, cost, added FROM copy ORDER BY day", &["10.00|-|-", "-|0.50|7"])
        .await;
    platform.await_in_status("column replica.cost: it was added").await;
}

#[tokio::test]
async fn a_sink_reads_every_format_and_variables_choose_that_of_new_sources() {
    testkit::long_test!(Connect);
    let mut platform = Platform::start(QUICK_HEARTBEATS).await;
    let sources = [
        ("plain", json!({})),
        ("envelope", json!({"value.converter.schemas.enable": true})),
        ("old", json!({"value.converter.schemas.enable": true, "ottla.release": "1.0"})),
        ("avro", json!({"value.converter": "AvroConverter"})),
        ("protobuf", json!({"value.converter": "ProtobufConverter"})),
    ];
    for (name, settings) in &sources {
        platform.connector(name, merged(one_order(name), settings)).await;
    }
    for (topic, start, header_count) in
        [("plain", "{\"order", 1), ("envelope", "{\"schema\"", 1), ("old", "{\"order", 0)]
    {
        let record = platform.first_record(topic).await;
        assert_eq!(
            record.headers.iter().filter(|header| header.key == "ottla.schema").count(),
            header_count,
            "{topic}"
        );
        assert!(record.value.unwrap().starts_with(start.as_bytes()), "{topic}");
    }
    let producer = Producer::builder(&platform.kafka).build().await.unwrap();
    producer
        .send(Record::new("plain").key("not JSON").value(r#"{"ordertime":1}"#))
        .await
        .unwrap()
        .await
        .unwrap();
    let topics = sources.map(|(name, _)| name).join(",");
    platform
        .connector("all", json!({"connector.class": "FileSink", "topics": topics, "file": "out.json"}))
        .await;
    let observe = async || (platform.read("out.json"), platform.statuses().await);
    let count = |text: &str| text.lines().filter(|line| line.starts_with("{\"ordertime\":")).count();
    eventually_async("six orders", observe, |(text, _)| count(text) == 6).await;

    let mut command = platform.command(&[]);
    command.env("CONNECT_VALUE_CONVERTER", "io.confluent.connect.avro.AvroConverter");
    platform.restart_with(command.env("CONNECT_CONFIG_STORAGE_TOPIC", "other")).await;
    for (release, first_byte) in [("1.0", b'{'), ("1.1", 0)] {
        platform.connector(release, merged(one_order(release), &json!({"ottla.release": release}))).await;
        assert_eq!(platform.first_record(release).await.value.unwrap()[0], first_byte);
    }
    platform.await_log(1, "CONNECT_CONFIG_STORAGE_TOPIC has no effect");
}

#[tokio::test]
async fn sources_and_mirrors_go_on_without_permissions_for_their_extra_topics() {
    let platform = Platform::start(&ACLS).await;
    platform.deny("_ottla_connect_schemas");
    platform.deny("mm2-offset-syncs");
    platform.connector("orders", one_order("orders")).await;
    assert_eq!(platform.first_record("orders").await.headers.last("ottla.schema"), None);
    platform.await_in_status("a schema is not stored").await;
    let mirror = json!({
        "connector.class": "MirrorSourceConnector", "source.cluster.alias": "a", "topics": "orders",
        "source.cluster.bootstrap.servers": platform.kafka, "target.cluster.bootstrap.servers": platform.kafka
    });
    platform.connector("mirror", mirror).await;
    assert_eq!(platform.first_record("a.orders").await.value, platform.first_record("orders").await.value);
    platform.await_in_status("offset syncs: ").await;
}
