//! `iceberg.tables.replace-changed-columns`.

use connect::data::Decimal;
use connect::{Schema, Struct};

use super::*;

const REPLACES: (&str, &str) = ("iceberg.tables.replace-changed-columns", "true");

#[tokio::test]
async fn a_fraction_after_whole_numbers_gets_a_new_column() {
    let lake = Lake::new().await;
    let mut task = lake.start("c/1", &[REPLACES]).await.unwrap();
    for (offset, price) in [(0, Value::from(10_i64)), (1, 19.5.into()), (2, 20_i64.into())] {
        task.put(&[record(offset, &[("price", price)])]).await.unwrap();
    }
    // A file has the names of its time.
    assert_eq!(
        lake.rows(),
        [
            "{id: 0, price: 10}",
            "{id: 1, price_old: null, price: 19.5}",
            "{id: 2, price_old: null, price: 20.0}"
        ]
    );
    assert!(
        task.config.warnings().list()[0]
            .message
            .starts_with("the column price of db.t: its type has changed")
    );
    // Text is a bad record, and the source of a partition cannot be replaced.
    for bad in [record(3, &[("price", "free".into())]), record(3, &[("id", 1.5.into())])] {
        task.put(&[bad]).await.unwrap_err();
    }
}

#[tokio::test]
async fn the_schema_of_a_captured_row_replaces_a_column_even_if_its_value_would_fit() {
    let decimal = |scale: i32| Schema::decimal(scale).parameter("connect.decimal.precision", "12");
    let timestamp = Schema::int64().named("io.debezium.time.MicroTimestamp");
    for (old, new, expected) in [
        (
            (decimal(2), Decimal::new(125, 2).into()),
            (decimal(4), Decimal::new(12_500, 4).into()),
            "p_old: null, p: 1.2500}",
        ),
        (
            (Schema::int32(), Value::Int32(5)),
            (decimal(2), Decimal::new(500, 2).into()),
            "p_old: null, p: 5.00}",
        ),
        (
            (Schema::int32(), Value::Int32(501)),
            (Schema::string(), "00501".into()),
            r#"p_old: null, p: "00501"}"#,
        ),
        ((Schema::date(), Value::Date(0)), (timestamp, Value::Int64(0)), "p_old: null, p: 1970-01-01"),
        (
            (Schema::int32(), Value::Int32(5)),
            (Schema::int64(), Value::Int64(1 << 40)),
            r#"op: "U", p: 1099511627776}"#,
        ),
    ] {
        let lake = Lake::new().await;
        let mut task = lake.start("c/1", &[REPLACES, ("iceberg.tables.cdc-field", "op")]).await.unwrap();
        for (offset, (kind, value)) in [(0, old), (1, new)] {
            let schema = Schema::structure([("id", Schema::int64()), ("op", Schema::string()), ("p", kind)]);
            let row = Struct::of(schema.into(), vec![1_i64.into(), "U".into(), value]).unwrap();
            let key = SchemaAndValue::schemaless(Value::map([("id", Value::Int64(1))]));
            let record = ConnectRecord { key, ..ConnectRecord::new("t", row.into()) };
            task.put(&[SinkRecord::new(record, TopicPartition::new("t", 0), offset)]).await.unwrap();
        }
        let rows = lake.rows();
        assert!(rows.len() == 1 && rows[0].contains(expected), "{rows:?}");
    }
}
