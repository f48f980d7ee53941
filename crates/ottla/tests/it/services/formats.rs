//! Converters, serdes and console tools against a running registry.

use connect::data::Decimal;
use connect::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
use formats::{RegistryClient, SchemaChoice, SchemaSerde};
use serde_json::json;
use testkit::{Process, ottla_path};

use super::{Platform, request, until};

#[tokio::test]
async fn converters_keep_every_type_and_null() {
    let platform = Platform::start(&[]).await;
    let point: SchemaRef = Schema::structure([("x", Schema::int8())]).named("shop.Point").optional().into();
    let at = Value::from(Struct::of(point.clone(), vec![1_i8.into()]).unwrap());
    let columns: Vec<(Schema, Value)> = vec![
        (Schema::int16(), (-3_i16).into()),
        (Schema::int64().named("io.debezium.time.MicroTimestamp"), i64::MAX.into()),
        (Schema::float32(), 1.1_f32.into()),
        (Schema::boolean().optional(), Value::Null),
        (Schema::string().optional().default("x"), Value::Null),
        (Schema::string().optional(), "".into()),
        (Schema::bytes(), vec![0_u8, 255].into()),
        (Schema::decimal(2), Decimal::new(i128::MIN, 2).into()),
        (Schema::date(), Value::Date(-1)),
        (Schema::time(), Value::Time(1)),
        (Schema::timestamp(), Value::Timestamp(-1)),
        ((*point).clone(), at.clone()),
        (Schema::array(point), vec![at].into()),
        (Schema::map(Schema::string(), Schema::int32()), Value::map([("a", 1)])),
    ];
    let schema: SchemaRef = Schema::structure(
        columns.iter().enumerate().map(|(index, (schema, _))| (format!("c{index}"), schema.clone())),
    )
    .named("my-db.Row")
    .into();
    let data = SchemaAndValue {
        value: Struct::of(schema.clone(), columns.into_iter().map(|column| column.1).collect())
            .unwrap()
            .into(),
        schema: Some(schema),
    };
    let summary = |data: &SchemaAndValue| {
        (
            data.value.to_string(),
            data.schema
                .as_ref()
                .unwrap()
                .fields()
                .iter()
                .map(|(_, field)| (field.kind.to_string(), field.name.clone()))
                .collect::<Vec<_>>(),
        )
    };
    for class in ["AvroConverter", "ProtobufConverter", "JsonSchemaConverter"] {
        let make = |register: &str| {
            connect::converter::make(
                class,
                &[
                    ("schema.registry.url".into(), platform.registry.clone()),
                    ("auto.register.schemas".into(), register.into()),
                ]
                .into(),
            )
            .unwrap()
        };
        assert!(make("false").write(class, &data).is_err());
        let bytes = make("true").write(class, &data).unwrap();
        assert_eq!(make("false").write(class, &data).unwrap(), bytes);
        assert_eq!(summary(&make("true").read(class, bytes.as_ref()).unwrap()), summary(&data), "{class}");
        let list = Struct::new(Schema::structure([("items", Schema::array(Schema::int32().optional()))]))
            .with("items", vec![Value::Null])
            .unwrap();
        assert_eq!(
            make("true")
                .write(&format!("{class}-list"), &SchemaAndValue::schemaless(Value::from(list)))
                .is_err(),
            class == "ProtobufConverter"
        );
    }
    // Confluent's serializers write a top-level bytes value without Avro's length prefix.
    let avro = connect::converter::make(
        "AvroConverter",
        &[("schema.registry.url".into(), platform.registry.clone())].into(),
    )
    .unwrap();
    let raw = SchemaAndValue::new(Schema::bytes(), b"abc".to_vec());
    let record = avro.write("raw", &raw).unwrap().unwrap();
    assert_eq!(&record[5..], b"abc");
    assert_eq!(avro.read("raw", Some(&record)).unwrap().value, raw.value);
}

#[tokio::test]
async fn a_numeric_without_a_precision_keeps_its_value_and_an_existing_schema_id() {
    let platform = Platform::start(&[]).await;
    let settings = [("schema.registry.url".into(), platform.registry.clone())].into();
    let schema: SchemaRef = Schema::structure([("n", Schema::decimal(127))]).into();
    let row = |unscaled: i128, scale| {
        let number = Decimal::new(unscaled, scale).rescaled(127).unwrap();
        SchemaAndValue::new(schema.clone(), Struct::of(schema.clone(), vec![number.into()]).unwrap())
    };
    let rows = [row(5, 1), row(100, 0), row(i128::MIN, 0), row(5, 1)];
    let write_ids = |class: &str, topic: &str| {
        let converter = connect::converter::make(class, &settings).unwrap();
        rows.each_ref().map(|row| {
            let record = converter.write(topic, row).unwrap().unwrap();
            assert_eq!(
                converter.read(topic, Some(&record)).unwrap().value.to_string(),
                row.value.to_string(),
                "{class}"
            );
            record[4]
        })
    };

    let of_earlier_release = json!({
        "type": "record", "name": "ConnectDefault", "namespace": "io.confluent.connect.avro",
        "fields": [{"name": "n", "type": {
            "type": "bytes", "scale": 127, "precision": 127, "logicalType": "decimal", "connect.version": 1,
            "connect.parameters": {"scale": "127"}, "connect.name": "org.apache.kafka.connect.data.Decimal",
        }}],
    });
    let url = format!("{}/subjects/running-value/versions", platform.registry);
    assert_eq!(request("POST", &url, &[], json!({"schema": of_earlier_release.to_string()})).await.0, 200);
    assert_eq!(write_ids("AvroConverter", "running"), [1, 2, 2, 1]);
    for (class, id) in [("AvroConverter", 2), ("ProtobufConverter", 3), ("JsonSchemaConverter", 4)] {
        assert_eq!(write_ids(class, class), [id; 4]);
    }

    let encoder = connect::converter::AvroEncoder::of(&rows[1]).unwrap();
    let decoder = connect::converter::AvroDecoder::new(encoder.definition()).unwrap();
    let decoded = decoder.decode(&mut encoder.encode(&rows[1].value).unwrap()).unwrap();
    assert_eq!(decoded.value.to_string(), rows[1].value.to_string());
}

#[tokio::test]
async fn console_tools_and_serdes_read_each_other() {
    testkit::long_test!(Schemas);
    let platform = Platform::start(&[]).await;
    for (format, schema, line) in [
        (
            "avro",
            r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","long"]}]}"#,
            r#"{"n":{"long":7}}"#,
        ),
        ("protobuf", r#"syntax = "proto3"; message R { int64 n = 1; }"#, r#"{"n":"7"}"#),
        ("json-schema", r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#, r#"{"n":7}"#),
    ] {
        std::fs::write(platform.path("schema"), format!("\u{feff}{schema}\r\n")).unwrap();
        let tool = |rest: &str, input| {
            platform.tool(
                &format!(
                    "kafka-{format}-console-{rest} --topic {format} --property schema.registry.url={}",
                    platform.registry
                ),
                input,
            )
        };
        tool("producer --property value.schema.file=schema", line).unwrap();
        tool("producer --property value.schema.file=schema", r#"{"n":"seven"}"#).unwrap_err();
        let serde =
            SchemaSerde::values(RegistryClient::new(&platform.registry).unwrap(), SchemaChoice::Latest);
        let bytes = serde.encode(format, &json!({"n": 7})).unwrap();
        assert_eq!(serde.decode::<serde_json::Value>(&bytes).unwrap(), json!({"n": 7}));
        let producer = client::Producer::builder(&platform.kafka).build().await.unwrap();
        producer.send(client::Record::new(format).value(bytes)).await.unwrap().await.unwrap();
        assert_eq!(
            tool("consumer --from-beginning --max-messages 2", "").unwrap(),
            format!("{line}\n{line}\n")
        );
    }
}

#[tokio::test]
async fn no_record_is_skipped_while_an_external_registry_is_down() {
    testkit::long_test!(Schemas);
    let external = format!("127.0.0.1:{}", testkit::free_port());
    let platform = Platform::start(&[&format!("ottla.sql.ksql.schema.registry.url=http://{external}")]).await;
    let start_registry = || {
        Process::spawn(std::process::Command::new(ottla_path()).args([
            "registry",
            &platform.kafka,
            "--listen",
            &external,
        ]))
    };
    let registry = start_registry();
    until(200, async || request("GET", &format!("http://{external}"), &[], json!(null)).await.0).await;
    platform.execute("CREATE STREAM s (v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='AVRO', WRAP_SINGLE_VALUE=false, PARTITIONS=1); CREATE STREAM t WITH (VALUE_FORMAT='JSON') AS SELECT * FROM s;").await;
    registry.kill();
    platform.tool(&format!("kafka-avro-console-producer --topic s --property value.schema=\"long\" --property schema.registry.url={}", platform.registry), "7").unwrap();
    platform.connector("out", json!({
                "connector.class": "FileStreamSink", "file": "out", "topics": "s", "errors.tolerance": "all",
                "value.converter": "AvroConverter", "value.converter.schema.registry.url": format!("http://{external}"),
            })).await;
    until(true, async || {
        request("GET", &format!("{}/connectors/out/status", platform.connect), &[], json!(null))
            .await
            .1
            .contains("unavailable")
    })
    .await;
    let _registry = start_registry();
    until("7\n", async || platform.read("out")).await;
    until("[7]", async || platform.row("SELECT v FROM t;").await).await;
}

#[tokio::test]
async fn a_sink_continues_by_itself_when_the_schema_of_its_record_arrives() {
    let platform = Platform::start(&[]).await;
    platform.tool("produce late 00000000010e --value-format hex", "").unwrap();
    let sink = json!({
        "connector.class": "FileStreamSink", "file": "out", "topics": "late", "value.converter": "AvroConverter",
        "task.restart.delay.ms": "500", "task.restart.delay.max.ms": "500",
    });
    platform.connector("out", sink).await;
    let status = format!("{}/connectors/out/status", platform.connect);
    until(true, async || request("GET", &status, &[], json!(null)).await.1.contains("DataException")).await;
    let versions = format!("{}/subjects/late-value/versions", platform.registry);
    assert_eq!(request("POST", &versions, &[], json!({"schema": r#""long""#})).await.0, 200);
    until("7\n", async || platform.read("out")).await;
}

#[tokio::test]
async fn sql_reads_a_registered_key_or_refuses_the_statement() {
    let platform = Platform::start(&[]).await;
    let producer = client::Producer::builder(&platform.kafka).build().await.unwrap();
    let registry = RegistryClient::new(&platform.registry).unwrap();
    for (format, key, value) in [
        (
            "PROTOBUF",
            r#"syntax = "proto3"; message K { int32 id = 1; }"#,
            r#"syntax = "proto3"; message V { int32 id = 1; string name = 2; }"#,
        ),
        (
            "AVRO",
            r#"{"type":"record","name":"K","fields":[{"name":"id","type":"int"}]}"#,
            r#"{"type":"record","name":"V","fields":[{"name":"id","type":"int"},{"name":"name","type":"string"}]}"#,
        ),
    ] {
        for (part, schema) in [("key", key), ("value", value)] {
            let url = format!("{}/subjects/{format}-{part}/versions", platform.registry);
            assert_eq!(
                request("POST", &url, &[], json!({"schemaType": format, "schema": schema})).await.0,
                200
            );
        }
        let key = SchemaSerde::keys(registry.clone(), SchemaChoice::Latest)
            .encode(format, &json!({"id": 7}))
            .unwrap();
        let value = SchemaSerde::values(registry.clone(), SchemaChoice::Latest)
            .encode(format, &json!({"id": 7, "name": "a"}))
            .unwrap();
        producer.send(client::Record::new(format).key(key).value(value)).await.unwrap().await.unwrap();

        let with = format!("WITH (KAFKA_TOPIC='{format}', FORMAT='{format}');");
        for (name, columns) in [("inferred", ""), ("declared", "(rowkey STRUCT<id INT> PRIMARY KEY)")] {
            platform.execute(&format!("CREATE SOURCE TABLE {name}_{format} {columns} {with}")).await;
            let query = format!("SELECT * FROM {name}_{format} WHERE rowkey = STRUCT(id := 7);");
            until(r#"[{"ID":7},7,"a"]"#, async || platform.row(&query).await).await;
        }
        for (columns, expected) in [
            ("(k STRUCT<other INT> PRIMARY KEY)", "Declare one key column of type STRUCT<"),
            ("(k INT PRIMARY KEY)", "does not match the schema"),
            ("(name STRUCT<id INT> PRIMARY KEY)", "Duplicate column names: "),
        ] {
            let statement = json!({"ksql": format!("CREATE TABLE wrong {columns} {with}")});
            let (status, body) = request("POST", &format!("{}/ksql", platform.sql), &[], statement).await;
            assert!(status == 400 && body.contains(expected), "{format} {columns}: {body}");
        }
    }
}

#[tokio::test]
async fn a_preset_of_the_default_converter_is_not_reported_when_the_worker_has_another() {
    let platform = Platform::start(&[
        "ottla.connect.key.converter=StringConverter",
        "ottla.connect.value.converter=AvroConverter",
        "ottla.connect.no.such.setting=1",
    ])
    .await;
    platform.connector("out", json!({"connector.class": "FileSink", "file": "out", "topics": "rows"})).await;
    let log = platform.read("log");
    assert!(log.contains("no.such.setting is unknown") && !log.contains("schemas.enable"), "{log}");
}

#[tokio::test]
async fn sql_and_connect_omit_a_null_that_the_json_schema_forbids() {
    let platform = Platform::start(&[]).await;
    let schema = r#"{"type":"object","properties":{"id":{"type":"integer"},"note":{"type":"string"}}}"#;
    let url = format!("{}/subjects/t-value/versions", platform.registry);
    assert_eq!(request("POST", &url, &[], json!({"schemaType": "JSON", "schema": schema})).await.0, 200);
    let expected = "\0\0\0\0\x01{\"id\":7}";

    platform.execute("CREATE STREAM t WITH (KAFKA_TOPIC='t', PARTITIONS=1, VALUE_FORMAT='JSON_SR');").await;
    platform.execute("INSERT INTO t (id) VALUES (7);").await;
    let line = "kafka-console-consumer --topic t --partition 0 --offset 0 --max-messages 1";
    assert_eq!(platform.tool(line, "").unwrap().trim(), expected);

    let settings = [
        ("schema.registry.url", &*platform.registry),
        ("auto.register.schemas", "false"),
        ("use.latest.version", "true"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let converter = connect::converter::make("JsonSchemaConverter", &settings).unwrap();
    let row = converter.read("t", Some(&expected.into())).unwrap();
    assert_eq!(converter.write("t", &row).unwrap().unwrap(), expected);
}

#[tokio::test]
async fn a_key_keeps_a_null_that_the_json_schema_forbids() {
    let platform = Platform::start(&[]).await;
    let schema = r#"{"type":"object","properties":{"id":{"type":"integer"},"note":{"type":"string"}}}"#;
    let url = format!("{}/subjects/t-key/versions", platform.registry);
    assert_eq!(request("POST", &url, &[], json!({"schemaType": "JSON", "schema": schema})).await.0, 200);
    platform
        .execute(
            "CREATE STREAM t (v INT) WITH (KAFKA_TOPIC='t', PARTITIONS=1, KEY_FORMAT='JSON_SR', KEY_SCHEMA_ID=1, VALUE_FORMAT='JSON');
             INSERT INTO t VALUES (STRUCT(`id` := 7, `note` := CAST(NULL AS STRING)), 1);",
        )
        .await;
    let line = "kafka-console-consumer --topic t --partition 0 --offset 0 --max-messages 1 --property print.key=true";
    let printed = platform.tool(line, "").unwrap();
    assert!(printed.contains(r#"{"id":7,"note":null}"#), "{printed}");
}

#[tokio::test]
async fn protobuf_editions_are_refused_by_name() {
    let platform = Platform::start(&[]).await;
    let url = format!("{}/subjects/t-value/versions", platform.registry);
    for (schema, cause) in [
        ("// Orders\nedition = \"2023\"; message M { string a = 1; }", "editions"),
        // Descriptors of the edition 2023, and of the syntax `proto4`.
        ("Cgl4ZWQucHJvdG8SAWUiDgoBTRIJCgFhGAEgASgJYghlZGl0aW9uc3DoBw==", "editions"),
        ("YgZwcm90bzQ=", "proto4"),
    ] {
        let (status, body) =
            request("POST", &url, &[], json!({"schemaType": "PROTOBUF", "schema": schema})).await;
        assert!(status == 422 && body.contains(cause), "{status} {body}");
    }
}
