//! Records whose schema id is in a header, in every reader.

use std::sync::Arc;

use bytes::Bytes;
use client::{ConsumerRecord, Record};
use formats::{RegistryClient, SchemaChoice, SchemaSerde};
use serde_json::{Value, json};
use streams::{Consumed, DefaultSerde, OnError, Produced, SerdeRef, StreamsBuilder, TestDriver};
use wire::schema_id::SchemaId;

use super::{Platform, request, until};

const AVRO: &str = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"long"},{"name":"b","type":"long"},
    {"name":"c","type":"long"},{"name":"d","type":"long"},{"name":"e","type":"long"},{"name":"f","type":{"type":"array","items":"long"}}]}"#;
/// Its first five bytes look like the id 1, and the rest is valid for that schema too.
const AVRO_DATA: &[u8] = &[0, 0, 0, 0, 1, 8, 14, 16, 18, 20, 0];
const AVRO_JSON: &str = r#"{"a":0,"b":0,"c":0,"d":0,"e":-1,"f":[7,8,9,10]}"#;

/// Returns the header with the schema's GUID, and the one with its id.
async fn register(platform: &Platform, subject: &str, kind: &str, schema: &str) -> [Vec<u8>; 2] {
    let url = format!("{}/subjects/{subject}/versions", platform.registry);
    let (_, body) = request("POST", &url, &[], json!({"schemaType": kind, "schema": schema})).await;
    let body: Value = serde_json::from_str(&body).unwrap();
    let guid = u128::from_str_radix(&body["guid"].as_str().unwrap().replace('-', ""), 16).unwrap();
    [SchemaId::Guid(guid), SchemaId::Number(body["id"].as_i64().unwrap() as i32)].map(SchemaId::to_bytes)
}

async fn send(platform: &Platform, record: Record) {
    let producer = client::Producer::builder(&platform.kafka).build().await.unwrap();
    producer.send(record.partition(0)).await.unwrap().await.unwrap();
}

/// Writes two records with the key 7 to the topic `avro`: one with GUIDs, and one with ids.
async fn write_avro(platform: &Platform) -> Record {
    let values = register(platform, "avro-value", "AVRO", AVRO).await;
    let keys = register(platform, "avro-key", "AVRO", r#""long""#).await;
    assert!(AVRO_DATA.starts_with(&values[1]));
    let record = |index: usize| {
        Record::new("avro")
            .key(vec![14_u8])
            .value(AVRO_DATA)
            .header("__key_schema_id", keys[index].clone())
            .header("__value_schema_id", values[index].clone())
            .header("trace", "t")
    };
    send(platform, record(0)).await;
    send(platform, record(1)).await;
    record(0)
}

/// Writes `n = 7` to the topics `protobuf` and `json`. The Protobuf message is the second of its file.
async fn write_others(platform: &Platform) {
    let file = r#"syntax = "proto3"; message Other { string s = 1; } message R { int32 n = 1; }"#;
    let [mut guid, _] = register(platform, "protobuf-value", "PROTOBUF", file).await;
    guid.extend([2, 2]);
    send(platform, Record::new("protobuf").value(vec![8_u8, 7]).header("__value_schema_id", guid)).await;
    let schema = r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#;
    let [guid, _] = register(platform, "json-value", "JSON", schema).await;
    send(platform, Record::new("json").value(r#"{"n":7}"#).header("__value_schema_id", guid)).await;
}

async fn first_record(platform: &Platform, topic: &str) -> ConsumerRecord {
    let mut consumer = client::Consumer::builder(&platform.kafka).build().await.unwrap();
    let partitions = consumer.partitions_of(topic).await.unwrap();
    consumer.assign(partitions).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    consumer.poll(testkit::timeout()).await.unwrap().into_iter().next().unwrap()
}

#[tokio::test]
async fn sql_reads_header_ids_and_forwards_only_those_that_stay_true() {
    testkit::long_test!(Schemas);
    let platform = Platform::start(&[]).await;
    write_avro(&platform).await;
    write_others(&platform).await;
    let row = "[7,0,0,0,0,-1,[7,8,9,10]]";
    assert_eq!(platform.row("SELECT * FROM `avro`;").await, row);
    assert_eq!(platform.row("SELECT * FROM `protobuf`;").await, "[7]");
    platform.execute(
            "SET 'auto.offset.reset' = 'earliest';
             CREATE STREAM s WITH (KAFKA_TOPIC='avro', FORMAT='AVRO');
             CREATE SOURCE TABLE t WITH (KAFKA_TOPIC='avro', FORMAT='AVRO');
             CREATE STREAM j (n BIGINT, id BYTES HEADER('__value_schema_id')) WITH (KAFKA_TOPIC='json', VALUE_FORMAT='JSON_SR');
             CREATE STREAM opaque (k BYTES KEY, v BYTES) WITH (KAFKA_TOPIC='avro', FORMAT='KAFKA');
             CREATE TABLE sums AS SELECT e, SUM(f[1]) AS total FROM s GROUP BY e;
             CREATE STREAM lengths AS SELECT n, LEN(id) AS size FROM j;
             CREATE STREAM wrapped WITH (VALUE_FORMAT='PROTOBUF') AS SELECT * FROM opaque;",
        ).await;
    for (query, expected) in [
        ("SELECT * FROM s;", row),
        ("SELECT * FROM t WHERE rowkey = 7;", row),
        ("SELECT * FROM sums;", "[-1,14]"),
        ("SELECT * FROM lengths;", "[7,17]"),
    ] {
        until(expected, async || platform.row(query).await).await;
    }
    for (topic, expected) in [("SUMS", &["trace"][..]), ("WRAPPED", &["__key_schema_id", "trace"])] {
        let record = first_record(&platform, topic).await;
        assert_eq!(Vec::from_iter(record.headers.iter().map(|header| header.key)), expected, "{topic}");
    }
    for query in ["SELECT * FROM s EMIT CHANGES LIMIT 2;", "PRINT 'avro' FROM BEGINNING LIMIT 2;"] {
        let statement = json!({"ksql": query, "streamsProperties": {"auto.offset.reset": "earliest"}});
        let (_, body) = request("POST", &format!("{}/query", platform.sql), &[], statement).await;
        assert_eq!(body.matches("[7,8,9,10]").count(), 2, "{body}");
    }
    let query = "SELECT sum(rowkey) AS k, sum(e) AS e, sum(n) AS n FROM s, protobuf;";
    let output = std::process::Command::new(testkit::ottla_path())
        .args(["sql", &platform.sql, "--dialect", "standard", "--output", "CSV", "--execute", query])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().last(), Some("14,-2,14"), "{output:?}");
}

#[tokio::test]
async fn a_prefix_counts_when_the_header_is_stale_or_malformed() {
    let platform = Platform::start(&[]).await;
    let [json_guid, _] = register(&platform, "input-value", "JSON", r#"{"type":"object"}"#).await;
    let [avro_guid, prefix] = register(&platform, "avro-value", "AVRO", AVRO).await;
    let value = Bytes::from([&prefix, AVRO_DATA].concat());
    let serde = SchemaSerde::values(RegistryClient::new(&platform.registry).unwrap(), SchemaChoice::Latest);
    for header in [json_guid, avro_guid, prefix, b"2".to_vec()] {
        let decoded: Value = serde.decode_with_schema_id(&value, Some(&header)).unwrap();
        assert_eq!(decoded.to_string(), AVRO_JSON);
        send(&platform, Record::new("avro").value(value.clone()).header("__value_schema_id", header)).await;
    }
    for query in ["SELECT * FROM `avro`;", "PRINT 'avro' FROM BEGINNING LIMIT 4;"] {
        let (_, body) =
            request("POST", &format!("{}/query", platform.sql), &[], json!({"ksql": query})).await;
        assert_eq!(body.matches("[7,8,9,10]").count(), 4, "{body}");
    }
}

#[tokio::test]
async fn an_inserted_key_has_its_id_where_the_keys_of_its_topic_do() {
    let platform = Platform::start(&[]).await;
    let message = "syntax = 'proto3'; message K { int64 rowkey = 1; }";
    for (topic, format, schema, indexes, body, is_in_header) in [
        ("a", "AVRO", r#""long""#, &[][..], &[14_u8][..], true),
        ("b", "PROTOBUF", message, &[0], &[8, 7], true),
        ("c", "AVRO", r#""long""#, &[], &[14], false),
    ] {
        let [_, mut id] = register(&platform, &format!("{topic}-key"), format, schema).await;
        id.extend_from_slice(indexes);
        let record = Record::new(topic).value("{}");
        let record = if is_in_header {
            record.key(body.to_vec()).header("__key_schema_id", id)
        } else {
            record.key([&id[..], body].concat())
        };
        send(&platform, record).await;
        let statements = format!(
            "CREATE STREAM {topic} (rowkey BIGINT KEY, n INT) WITH (KAFKA_TOPIC='{topic}', KEY_FORMAT='{format}', VALUE_FORMAT='JSON');
             INSERT INTO {topic} VALUES (7, 1);"
        );
        platform.execute(&statements).await;
        let line =
            format!("kafka-console-consumer --topic {topic} --partition 0 --offset 0 --max-messages 2");
        let shown = ["key=true", "headers=true", "value=false"]
            .map(|part| format!("--formatter-property print.{part}"))
            .join(" ");
        let keys = platform.tool(&format!("{line} {shown}"), "").unwrap();
        let (produced, inserted) = keys.trim_end().split_once('\n').unwrap();
        assert_eq!(inserted, produced, "{topic}");
    }
}

#[tokio::test]
async fn sql_looks_up_guids_in_an_external_registry() {
    let mut platform = Platform::new(&[]);
    let setting = format!("ottla.sql.ksql.schema.registry.url={}", platform.registry);
    platform.arguments.extend(["--override".into(), setting]);
    platform.restart(&[]).await;
    write_others(&platform).await;
    assert_eq!(platform.row("SELECT * FROM `protobuf`;").await, "[7]");
}

#[tokio::test]
async fn sinks_the_proxy_and_the_console_tools_read_header_ids() {
    let proxy = format!("http://127.0.0.1:{}", testkit::free_port());
    let platform =
        Platform::start(&[&format!("ottla.proxy.listeners={proxy}"), "group.initial.rebalance.delay.ms=0"])
            .await;
    write_avro(&platform).await;
    write_others(&platform).await;
    for (topic, format, expected) in [
        ("avro", "avro", AVRO_JSON),
        ("protobuf", "protobuf", r#"{"n":7}"#),
        ("json", "json-schema", r#"{"n":7}"#),
    ] {
        let line = format!(
            "kafka-{format}-console-consumer --topic {topic} --partition 0 --offset 0 --max-messages 1 --property schema.registry.url={}",
            platform.registry
        );
        assert_eq!(platform.tool(&line, "").unwrap().trim(), expected);
    }

    // One converter tells the three schemas apart by their GUIDs.
    let sink = json!({
        "connector.class": "FileStreamSink", "file": "out", "topics": "avro,protobuf,json",
        "key.converter": "AvroConverter", "value.converter": "AvroConverter",
    });
    platform.connector("out", sink).await;
    let lines = ["Struct{a=0,b=0,c=0,d=0,e=-1,f=[7, 8, 9, 10]}", "Struct{n=7}"];
    until([2, 2], async || lines.map(|line| platform.read("out").matches(line).count())).await;

    let consumer = json!({"name": "c", "format": "avro", "auto.offset.reset": "earliest"});
    assert_eq!(request("POST", &format!("{proxy}/consumers/g"), &[], consumer).await.0, 200);
    let instance = format!("{proxy}/consumers/g/instances/c");
    assert_eq!(
        request("POST", &format!("{instance}/subscription"), &[], json!({"topics": ["avro"]})).await.0,
        204
    );
    let accept = [("accept", "application/vnd.kafka.avro.v2+json")];
    let poll = async || request("GET", &format!("{instance}/records"), &accept, Value::Null).await.1;
    let expected = format!(r#""key":7,"value":{AVRO_JSON}"#);
    testkit::eventually_async("the proxy decodes the record", poll, |body| body.contains(&expected)).await;
}

#[tokio::test]
async fn the_libraries_read_header_ids_and_leave_no_stale_one() {
    let platform = Platform::start(&[]).await;
    let input = write_avro(&platform).await;
    let expected: Value = serde_json::from_str(AVRO_JSON).unwrap();
    let serde =
        Arc::new(SchemaSerde::values(RegistryClient::new(&platform.registry).unwrap(), SchemaChoice::Id(1)));
    let consumed = first_record(&platform, "avro").await;
    assert_eq!(
        serde.decode_with_headers::<Value>(&consumed.value.unwrap(), &consumed.headers).unwrap(),
        expected
    );

    let values: SerdeRef<Value> = serde.clone();
    let builder = StreamsBuilder::new();
    let stream = builder.stream_with("avro", Consumed::with(Bytes::default_serde(), values.clone()));
    stream.to_with("out", Produced::with(Bytes::default_serde(), values));
    stream.map_values(Value::to_string).to("text");
    stream.try_map_values::<String>(|_| Err("it fails".into())).to("never");
    let driver = TestDriver::new(&builder.build().unwrap()).unwrap();
    let mut driver = driver.on_error(|_| OnError::Continue).dead_letter_topic("letters");
    driver.pipe_record(input.clone()).unwrap();
    // The key passes through as bytes, so it still needs its header.
    let kept = [input.headers[0].clone(), input.headers[2].clone()];
    let output = driver.read_records("out").remove(0);
    assert_eq!(serde.decode::<Value>(&output.value.unwrap()).unwrap(), expected);
    assert_eq!(output.headers, kept);
    assert_eq!(driver.read_records("text")[0].headers, kept);
    assert_eq!(driver.read_records("letters")[0].headers[..3], input.headers[..]);

    let settings = [("schema.registry.url".into(), platform.registry.clone())].into();
    let converter = connect::converter::make("AvroConverter", &settings).unwrap();
    let mut headers = input.headers;
    let data = connect::SchemaAndValue::new(connect::Schema::string(), "a");
    converter.write_with_headers("restored", &data, &mut headers).unwrap();
    assert_eq!(headers, kept);
}
