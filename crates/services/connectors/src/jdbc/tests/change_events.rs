//! The sinks as partners of change data capture.

use connect::{Schema, Struct};

use super::*;

fn typed(schema: Schema, value: Value) -> SinkRecord {
    let mut record = record(0, "1", "null");
    record.record.value = Struct::new(Schema::structure([("v", schema)])).with("v", value).unwrap().into();
    record
}

#[tokio::test]
async fn the_repeated_hour_keeps_its_offset() {
    let Some(place) = Place::postgres().await else { return };
    place.run("CREATE TABLE orders (v timestamptz)").await;
    let records = [1_730_611_800_000, 1_730_615_400_000]
        .map(|millis| typed(Schema::timestamp(), Value::Timestamp(millis)));
    place.sink(&[("db.timezone", "America/New_York")]).await.unwrap().put(&records).await.unwrap();
    assert_eq!(
        place.rows("SELECT to_char(v AT TIME ZONE 'UTC', 'HH24:MI') FROM orders").await,
        ["05:30", "06:30"]
    );
}

#[tokio::test]
async fn an_array_of_captured_timestamps_keeps_its_clock_times() {
    let Some(place) = Place::postgres().await else { return };
    place.run("CREATE TABLE orders (v timestamp[])").await;
    let schema = Schema::array(Schema::int64().named("io.debezium.time.MicroTimestamp").optional());
    let record = typed(schema, Value::Array(vec![1_i64.into(), Value::Null]));
    place.sink(&[("db.timezone", "America/New_York")]).await.unwrap().put(&[record]).await.unwrap();
    assert_eq!(place.rows("SELECT v::text FROM orders").await, [r#"{"1970-01-01 00:00:00.000001",NULL}"#]);
}

#[tokio::test]
async fn column_names_ignore_case_where_the_database_does() {
    for place in Place::all().await.into_iter().filter(|place| !place.url.contains("postgres")) {
        place.run("CREATE TABLE orders (userid INT)").await;
        let mut sink = place.sink(&[("auto.evolve", "true")]).await.unwrap();
        sink.put(&[record(0, "1", r#"{"userId": 7}"#)]).await.unwrap();
        assert!(sink.put(&[record(1, "1", r#"{"userId": 7, "USERID": 8}"#)]).await.is_err());
        assert_eq!(place.rows("SELECT * FROM orders").await, ["7"]);
    }
}

#[tokio::test]
async fn a_recreated_table_stops_an_incrementing_source() {
    let (Some(place), offsets) = (Place::postgres().await, StoredOffsets::default()) else { return };
    let create = "DROP TABLE IF EXISTS t;\nCREATE TABLE t (id serial);\nINSERT INTO t DEFAULT VALUES";
    let start = async || place.source(&offsets, &[("mode", "incrementing")]).await.unwrap();
    place.run(create).await;
    assert_eq!(start().await.texts().await, ["1"]);
    place.run(create).await;
    assert!(start().await.read().await.unwrap_err().to_string().contains("it was recreated"));
}

#[tokio::test]
async fn debeziums_sink_applies_change_events() {
    let row = Schema::structure([
        ("id", Schema::int32()),
        ("note", Schema::string()),
        ("secret", Schema::string()),
    ])
    .optional();
    let fields = [
        ("before", row.clone()),
        ("after", row.clone()),
        ("source", Schema::string().optional()),
        ("op", Schema::string()),
    ];
    let event = |(operation, id): (&str, i32)| {
        let after = Struct::of(row.clone().into(), vec![id.into(), operation.into(), "x".into()])
            .ok()
            .filter(|_| operation != "d");
        let envelope = Struct::new(Schema::structure(fields.clone()).named("shop.t.Envelope"))
            .with("after", after)
            .unwrap()
            .with("op", operation)
            .unwrap();
        let mut event = record(0, &format!(r#"{{"id": {id}}}"#), "null");
        (event.record.topic, event.record.value) = ("shop.t".into(), envelope.into());
        event
    };
    let plugin =
        connect::find_plugin(crate::PLUGINS, "io.debezium.connector.jdbc.JdbcSinkConnector").unwrap();
    for place in Place::all().await {
        let settings = [
            ("connection.url", &*place.url),
            ("connection.username", "tester"),
            ("connection.password", PASSWORD),
            ("insert.mode", "upsert"),
            ("primary.key.mode", "record_key"),
            ("delete.enabled", "true"),
            ("schema.evolution", "basic"),
            ("field.exclude.list", "shop.t:secret,other:note"),
        ];
        let mut sink = crate::common::testing::sink(plugin, &settings).await.unwrap();
        sink.put(&[("r", 1), ("c", 2), ("u", 1), ("d", 2)].map(event)).await.unwrap();
        assert_eq!(place.rows("SELECT * FROM shop_t").await, ["1|u"]);
    }
}

#[tokio::test]
async fn a_strict_sink_neither_reverses_nor_cuts_captured_values() {
    for place in Place::all().await.into_iter().filter(|place| !place.url.contains("sqlite")) {
        let put = async |kind: &str, schema: Schema, value: Value| {
            place.run(&format!("DROP TABLE IF EXISTS orders;\nCREATE TABLE orders (v {kind})")).await;
            place
                .sink(&[("strict", "true")])
                .await
                .unwrap()
                .put(&[typed(schema, value)])
                .await
                .map_err(|error| error.to_string())
        };
        put(
            "bit(10)",
            Schema::bytes().named("io.debezium.data.Bits").parameter("length", "10"),
            Value::Bytes(vec![1, 2].into()),
        )
        .await
        .unwrap();
        assert_eq!(place.rows("SELECT COUNT(*) FROM orders WHERE v = b'1000000001'").await, ["1"]);
        put("float4", Schema::float64(), 0.1.into()).await.unwrap();
        assert!(
            put("float4", Schema::float64(), 1_234_567.891.into())
                .await
                .unwrap_err()
                .contains("more precise")
        );
        assert!(
            put("date", Schema::int64().named("io.debezium.time.Timestamp"), 60_000_i64.into())
                .await
                .unwrap_err()
                .contains("more precise")
        );
    }
}

#[tokio::test]
async fn a_schema_with_its_payload_is_reported() {
    let Some(place) = Place::postgres().await else { return };
    let envelope = record(0, "1", r#"{"schema": {"type": "struct"}, "payload": {"id": 1}}"#);
    let (mut sink, warnings) = place.sink_with_warnings(&[("auto.create", "true")]).await.unwrap();
    sink.put(&[envelope]).await.unwrap();
    assert!(warnings.list()[0].message.contains("schemas.enable=true"), "{warnings:?}");
}

#[tokio::test]
async fn a_column_follows_the_new_type_of_its_source_or_the_sink_stops_and_names_it() {
    let decimal = |text: &str| {
        let number: connect::data::Decimal = text.parse().unwrap();
        (Schema::decimal(number.scale), Value::from(number))
    };
    let timestamp = Schema::int64().named("io.debezium.time.MicroTimestamp");
    let cases = [
        ("decimal(10, 2)", "1.25", decimal("1.2345"), "v = 1.2345"),
        ("decimal(4, 2)", "1.25", decimal("123.45"), "v = 123.45"),
        ("int", "1", decimal("19.5"), "v = 19.5"),
        ("int", "1", decimal("7.00"), "v = 7"),
        ("int", "1", (Schema::int64(), Value::Int64(1 << 40)), "v = 1099511627776"),
        ("int", "1", (Schema::string(), "00501".into()), "length(v) = 5"),
        ("date", "'1970-01-01'", (timestamp, Value::Int64(60_000_000)), "v = '1970-01-01 00:01:00'"),
    ];
    for place in Place::all().await.into_iter().filter(|place| !place.url.contains("sqlite")) {
        // MySQL takes 7.00 as an integer.
        for (kind, old, (schema, value), is_new) in
            cases.iter().filter(|case| case.3 != "v = 7" || place.url.contains("postgres"))
        {
            place.run(&format!("DROP TABLE IF EXISTS orders;\nCREATE TABLE orders (v {kind});\nINSERT INTO orders VALUES ({old})")).await;
            let mut row = record(0, "1", "null");
            let row_schema = Schema::structure([("v", schema.clone())]).named("shop.orders.Value");
            row.record.value = Struct::new(row_schema).with("v", value.clone()).unwrap().into();
            let rows = [row];
            let error = place.sink(&[]).await.unwrap().put(&rows).await.unwrap_err();
            assert_eq!(error.kind(), connect::ErrorKind::Fatal, "{kind}: {error}");
            assert!(error.to_string().replace(['`', '"'], "").contains("the column v of orders"), "{error}");
            place.sink(&[("auto.evolve", "true")]).await.unwrap().put(&rows).await.unwrap();
            for condition in [is_new.to_string(), format!("v = '{}'", old.trim_matches('\''))] {
                let count = place.rows(&format!("SELECT COUNT(*) FROM orders WHERE {condition}")).await;
                assert_eq!(count, ["1"], "{kind}: {condition}");
            }
            if is_new.contains("1.2345") {
                place.run(&format!("DROP TABLE orders;\nCREATE TABLE orders (v {kind})")).await;
                place.sink(&[("ottla.release", "1.1")]).await.unwrap().put(&rows).await.unwrap();
                assert_eq!(place.rows("SELECT v FROM orders").await, ["1.23"]);
            }
        }
        // After a restart, the sink no longer knows that it has created the table.
        place.run("DROP TABLE orders").await;
        let put = async |value| {
            place.sink(&[("auto.create", "true")]).await.unwrap().put(&[record(0, "1", value)]).await
        };
        put(r#"{"price": 10}"#).await.unwrap();
        let error = put(r#"{"price": 19.5}"#).await.unwrap_err();
        assert!(error.kind() == connect::ErrorKind::Fatal && error.to_string().contains("price"), "{error}");
    }
}
