//! A value arrives unchanged and in order, or its record fails.

use client::TopicPartition;
use connect::data::Decimal;
use connect::{ConnectRecord, Schema, SinkRecord, StoredOffsets, Struct, Value};
use testkit::Random;

use super::{Place, carried, record};
use crate::jdbc::database::Query;

const UPSERT: &[(&str, &str)] = &[
    ("auto.create", "true"),
    ("insert.mode", "upsert"),
    ("pk.mode", "record_key"),
    ("pk.fields", "id"),
    ("delete.enabled", "true"),
];

fn typed(id: i64, fields: Vec<(&str, Schema, Value)>) -> SinkRecord {
    let (schemas, values): (Vec<_>, _) =
        fields.into_iter().map(|(name, schema, value)| ((name, schema), value)).unzip();
    let mut record =
        ConnectRecord::new("orders", Struct::of(Schema::structure(schemas).into(), values).unwrap().into());
    record.key.value = id.into();
    SinkRecord::new(record, TopicPartition::new("orders", 0), id)
}

async fn upsert(place: &Place, records: &[(&str, &str)]) -> connect::Result<()> {
    let records: Vec<_> =
        (0..).zip(records).map(|(offset, (key, value))| record(offset, key, value)).collect();
    place.sink(UPSERT).await?.put(&records).await
}

async fn read(place: &Place, more: &[(&str, &str)]) -> connect::Result<Vec<SinkRecord>> {
    Ok(carried(
        place.source(&StoredOffsets::default(), &[&[("mode", "bulk")], more].concat()).await?.read().await?,
    ))
}

fn random_row(random: &mut Random) -> Vec<(&'static str, Schema, Value)> {
    let text: String = (0..random.below(8))
        .map(|_| {
            *random
                .pick(&["'", "\"", "\\", "{", "}", ",", " ", "NULL", "ö", "🎉", "\n", "1", "?", ":a", "--"])
        })
        .collect();
    let mut number = || random.bits() as i64 >> random.below(64);
    let fields = vec![
        ("tiny", Schema::int8(), Value::Int8(number() as i8)),
        ("small", Schema::int16(), Value::Int16(number() as i16)),
        ("medium", Schema::int32(), Value::Int32(number() as i32)),
        ("big", Schema::int64(), number().into()),
        ("single", Schema::float32(), (number() as f32 / 7.0).into()),
        ("wide", Schema::float64(), (number() as f64 / 7e5).into()),
        ("flag", Schema::boolean(), (number() > 0).into()),
        ("words", Schema::string(), text.into()),
        ("data", Schema::bytes(), number().to_be_bytes().to_vec().into()),
        ("price", Schema::decimal(4), Decimal::new(number() % 10_i64.pow(15), 4).into()),
        ("day", Schema::date(), Value::Date((number() % 300_000) as i32)),
        ("clock", Schema::time(), Value::Time(number().rem_euclid(86_400_000) as i32)),
        ("at", Schema::timestamp(), Value::Timestamp(number() % 20_000_000_000_000)),
    ];
    fields
        .into_iter()
        .map(|(name, schema, value)| {
            (name, schema.optional(), if random.below(9) == 0 { Value::Null } else { value })
        })
        .collect()
}

#[tokio::test]
async fn random_values_of_every_type_round_trip() {
    let plain = |value: &Value| match value {
        Value::Boolean(flag) => Value::Int64((*flag).into()),
        Value::Float32(number) => Value::Float64((*number).into()),
        Value::Decimal(number) => number.rescaled(4).unwrap().into(),
        other => other.as_i64().map_or_else(|| other.clone(), Value::Int64),
    };
    let mut random = Random::seeded();
    let written: Vec<_> = (0..200).map(|id| typed(id, random_row(&mut random))).collect();
    for place in Place::all().await {
        place.sink(UPSERT).await.unwrap().put(&written).await.unwrap();
        let found = read(&place, &[("query.suffix", "ORDER BY id")]).await.unwrap();
        assert_eq!(found.len(), written.len());
        for (found, written) in found.iter().zip(&written) {
            let Value::Struct(written) = &written.record.value.value else { panic!("a struct") };
            for (name, value) in written.iter() {
                assert_eq!(
                    plain(found.record.value.value.field(name).unwrap()),
                    plain(value),
                    "{name} in {}",
                    place.url
                );
            }
        }
    }
}

#[tokio::test]
async fn fractions_are_kept_or_refused() {
    for place in Place::all().await {
        upsert(&place, &[("1", r#"{"price":10}"#), ("2", r#"{"price":10.49}"#)]).await.unwrap();
        assert_eq!(place.rows("SELECT id FROM orders WHERE price = 10.49").await, ["2"]);
        if place.url.contains("sqlite") {
            continue;
        }
        for (columns, key) in
            [("id int PRIMARY KEY, price bigint", "1"), ("id decimal(9,1) PRIMARY KEY, price real", "1.25")]
        {
            place.run(&format!("DROP TABLE orders;\nCREATE TABLE orders ({columns})")).await;
            let error = upsert(&place, &[(key, r#"{"price":10.49}"#)]).await.unwrap_err();
            assert!(error.to_string().contains("would be rounded"), "{error}");
        }
    }
}

#[tokio::test]
async fn a_column_rounds_to_its_declared_precision_as_in_an_insert() {
    for place in Place::all().await.into_iter().filter(|place| !place.url.contains("sqlite")) {
        place.run("CREATE TABLE orders (a float4, b decimal(10,2));\nINSERT INTO orders VALUES (23.456789123, 23.456789123)").await;
        let records = [record(0, "1", r#"{"a":23.456789123,"b":23.456789123}"#)];
        place.sink(&[("strict", "true")]).await.unwrap().put(&records).await.unwrap_err();
        let (mut sink, warnings) = place.sink_with_warnings(&[]).await.unwrap();
        sink.put(&records).await.unwrap();
        assert_eq!(place.rows("SELECT count(*), b FROM orders GROUP BY a, b").await, ["2|23.46"]);
        assert_eq!(warnings.list().iter().filter(|warning| warning.lossy).count(), 2);
    }
}

#[tokio::test]
async fn a_key_that_gains_a_column_is_an_error_or_a_warning() {
    for place in Place::all().await {
        let (mut sink, warnings) = place.sink_with_warnings(UPSERT).await.unwrap();
        sink.put(&[record(0, r#"{"id":1}"#, r#"{"region":1,"v":1}"#)]).await.unwrap();
        assert_eq!(warnings.list(), []);
        let settings = [UPSERT, &[("pk.fields", "id,region")]].concat();
        let (mut sink, warnings) = place.sink_with_warnings(&settings).await.unwrap();
        let result = sink.put(&[record(1, r#"{"id":1,"region":2}"#, r#"{"v":2}"#)]).await;
        let has_warning =
            warnings.list().iter().any(|warning| warning.message.contains("its primary key is"));
        assert_eq!(has_warning, result.is_ok(), "{}: {result:?}", place.url);
    }
}

#[tokio::test]
async fn a_captured_numeric_keeps_its_scale() {
    let schema = Schema::structure([("scale", Schema::int32()), ("value", Schema::bytes())])
        .named("io.debezium.data.VariableScaleDecimal");
    let price =
        Struct::of(schema.clone().into(), vec![2.into(), Decimal::new(1999, 2).to_bytes().into()]).unwrap();
    let records = [typed(1, vec![("price", schema, price.into())])];
    for place in Place::all().await {
        place.sink(UPSERT).await.unwrap().put(&records).await.unwrap();
        assert_eq!(place.rows("SELECT id FROM orders WHERE price = 19.99").await, ["1"]);
    }
}

#[tokio::test]
async fn similar_keys_stay_distinct() {
    for place in Place::all().await {
        upsert(&place, &[r#""aB""#, r#""Ab""#, r#""äB""#, r#""aB ""#].map(|key| (key, r#"{"v":1}"#)))
            .await
            .unwrap();
        assert_eq!(place.rows("SELECT v FROM orders").await.len(), 4, "{}", place.url);
    }
}

#[tokio::test]
async fn constraints_see_the_order_of_the_records() {
    for place in Place::all().await {
        place.run("CREATE TABLE orders (id int PRIMARY KEY, boss int, mail char(1) UNIQUE, FOREIGN KEY (boss) REFERENCES orders(id) ON DELETE CASCADE);
                 INSERT INTO orders VALUES (1, NULL, 'a'), (2, NULL, 'b'), (3, 1, 'c'), (4, 3, 'd')").await;
        upsert(&place, &[("1", r#"{"mail":"t"}"#), ("2", r#"{"mail":"a"}"#), ("1", r#"{"mail":"b"}"#)])
            .await
            .unwrap();
        upsert(&place, &[("3", r#"{"boss":2}"#), ("1", "null")]).await.unwrap();
        assert_eq!(place.rows("SELECT id, mail FROM orders ORDER BY id").await, ["2|a", "3|c", "4|d"]);
    }
}

#[tokio::test]
async fn a_default_never_becomes_sql() {
    let default = r"x\', extra int, primary key(id)) -- ";
    let records = [typed(
        0,
        vec![("id", Schema::string().default(default), "y".into()), ("v", Schema::int32(), 1.into())],
    )];
    for place in Place::all().await {
        place
            .sink(&[("auto.create", "true"), ("pk.mode", "record_value"), ("pk.fields", "id")])
            .await
            .unwrap()
            .put(&records)
            .await
            .unwrap();
        place.run("INSERT INTO orders (v) VALUES (2)").await;
        assert_eq!(place.rows("SELECT * FROM orders WHERE v = 2").await, [format!("{default}|2")]);
    }
}

#[tokio::test]
async fn placeholders_leave_columns_unchanged_and_intervals_keep_their_unit() {
    const PLACEHOLDER: &str = "__debezium_unavailable_value";
    let Some(place) = Place::postgres().await else { return };
    place.run("CREATE TABLE orders (id int PRIMARY KEY, t text, j jsonb NOT NULL, a int[], d interval);\nINSERT INTO orders VALUES (1, 'x', '7', '{1}')").await;
    let fields = vec![
        ("t", Schema::string(), PLACEHOLDER.into()),
        ("j", Schema::string(), PLACEHOLDER.into()),
        (
            "a",
            Schema::array(Schema::int32()),
            Value::Array(PLACEHOLDER.bytes().map(|byte| Value::Int32(byte.into())).collect()),
        ),
        ("d", Schema::int64().named("io.debezium.time.MicroDuration"), 1_000_000_i64.into()),
    ];
    place.sink(UPSERT).await.unwrap().put(&[typed(1, fields)]).await.unwrap();
    assert_eq!(place.rows("SELECT * FROM orders").await, ["1|x|7|[1]|PT1S"]);
}

#[tokio::test]
async fn postgres_limits_are_errors_and_outer_joins_give_nulls() {
    let Some(place) = Place::postgres().await else { return };
    upsert(&place, &[("1", &format!(r#"{{"{}":1}}"#, "n".repeat(64)))]).await.unwrap_err();
    place.run("CREATE TABLE t (id int NOT NULL, a int[]);\nINSERT INTO t VALUES (1, '{{1,2},{3,4}}')").await;
    assert_eq!(read(&place, &[]).await.unwrap_err().kind(), connect::ErrorKind::Data);
    let joined =
        read(&place, &[("query", "SELECT u.id FROM t LEFT JOIN t u ON false"), ("topic.prefix", "q")])
            .await
            .unwrap();
    assert_eq!(joined[0].record.value.value.field("id"), Some(&Value::Null));
}

#[tokio::test]
async fn mysql_times_survive_without_time_zone_tables() {
    let Some(place) = Place::mariadb().await else { return };
    place
        .run(
            "CREATE TABLE t (a time, b time, zero datetime NOT NULL, wall datetime, at timestamp NOT NULL);
             CREATE TABLE copy (a time, b time, zero datetime, wall datetime, at timestamp NULL);
             INSERT INTO t VALUES ('30:00:00', '-01:00:00.0', 0, '2024-07-01 12:00', '2024-07-01 10:00')",
        )
        .await;
    let (url, zone) =
        (format!("{}?zeroDateTimeBehavior=convertToNull", place.url), ("db.timezone", "Europe/Berlin"));
    let records = read(
        &place,
        &[
            ("connection.url", &url),
            zone,
            ("table.whitelist", "t"),
            ("mode", "timestamp"),
            ("timestamp.column.name", "at"),
            ("timestamp.initial", "1719827999000"),
        ],
    )
    .await
    .unwrap();
    for name in ["wall", "at"] {
        assert_eq!(records[0].record.value.value.field(name), Some(&Value::Timestamp(1_719_828_000_000)));
    }
    place.sink(&[zone, ("table.name.format", "copy")]).await.unwrap().put(&records).await.unwrap();
    assert_eq!(place.rows("SELECT count(*) FROM t JOIN copy USING (a, b, wall, at)").await, ["1"]);
}

#[tokio::test]
async fn mysql_prefers_tls() {
    let Some(place) = Place::mysql().await else { return };
    assert!(place.rows("SHOW STATUS LIKE 'Ssl_version'").await[0].contains("TLS"));
}

#[tokio::test]
async fn the_url_sets_up_the_session() {
    for mut place in Place::all().await {
        let (parameter, query) = match place.url.split(':').nth(1).unwrap() {
            "sqlite" => ("busy_timeout=77", "SELECT * FROM pragma_busy_timeout"),
            "postgresql" => (
                "options=-c%20a.b=77&currentSchema=public&targetServerType=primary",
                "SELECT current_setting('a.b')",
            ),
            _ => ("sessionVariables=@a=1;lock_wait_timeout=77", "SELECT @@lock_wait_timeout"),
        };
        place.url = format!("{}?{parameter}", place.url);
        assert_eq!(place.rows(query).await, ["77"], "{}", place.url);
    }
}

#[tokio::test]
async fn a_zero_date_is_null_unless_the_url_or_the_column_forbids_it() {
    let Some(mut place) = Place::mariadb().await else { return };
    place.run("CREATE TABLE t (d DATE, required DATE NOT NULL);\nINSERT INTO t VALUES (0, 0)").await;
    let url = place.url.clone();
    for (parameter, column, is_error, warning_count) in [
        ("", "d", false, 1),
        ("", "required", true, 0),
        ("?zeroDateTimeBehavior=EXCEPTION", "d", true, 0),
        ("?zeroDateTimeBehavior=convertToNull", "required", false, 0),
    ] {
        place.url = format!("{url}{parameter}");
        let query = Query { sql: format!("SELECT {column} FROM t"), ..Query::default() };
        let mut rows = place.open().await.select(query.clone()).await.unwrap();
        assert_eq!(rows.batches.recv().await.unwrap().unwrap()[0].error.is_some(), is_error);
        assert_eq!(query.warnings.list().len(), warning_count);
    }
}

#[tokio::test]
async fn tables_on_two_mysql_servers_have_different_identities() {
    let (Some(mysql), Some(mariadb)) = tokio::join!(Place::mysql(), Place::mariadb()) else { return };
    let identity =
        async |place: &Place| place.open().await.table_identity(&Default::default()).await.unwrap().unwrap();
    assert_eq!(identity(&mysql).await, identity(&mysql).await);
    assert_ne!(identity(&mysql).await, identity(&mariadb).await);
}

#[tokio::test]
async fn a_year_is_a_date_if_the_url_says_so() {
    let Some(mut place) = Place::mariadb().await else { return };
    place.run("CREATE TABLE t (y YEAR);\nINSERT INTO t VALUES (2006)").await;
    assert_eq!(place.rows("SELECT y FROM t").await, ["2006"]);
    place.url += "?yearIsDateType=true";
    assert_eq!(place.rows("SELECT y FROM t").await, ["2006-01-01"]);
}
