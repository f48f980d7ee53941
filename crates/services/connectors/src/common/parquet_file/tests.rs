//! The types and statistics of files, as a reader finds them.

use bytes::Bytes;
use connect::data::Decimal;
use connect::{Schema, Struct};
use parquet::file::reader::{FileReader, SerializedFileReader};

use super::*;

/// Writes a file whose only column is `v`.
fn file(column: &Schema, values: &[Value], release: Release) -> Result<SerializedFileReader<Bytes>> {
    let schema = SchemaRef::new(Schema::structure([("v", column.clone())]));
    let rows: Vec<_> =
        values.iter().map(|value| Struct::of(schema.clone(), vec![value.clone()]).unwrap().into()).collect();
    Ok(SerializedFileReader::new(write(&schema, &rows, ColumnCodec::None, release)?.into()).unwrap())
}

/// Returns the column's type and its value.
fn stored(column: &Schema, value: &Value, release: Release) -> String {
    let file = file(column, std::slice::from_ref(value), release).unwrap();
    let mut printed = Vec::new();
    parquet::schema::printer::print_schema(
        &mut printed,
        &file.metadata().file_metadata().schema().get_fields()[0],
    );
    let kind = String::from_utf8(printed).unwrap().split_whitespace().skip(1).collect::<Vec<_>>().join(" ");
    format!("{kind} {}", file.get_row_iter(None).unwrap().next().unwrap().unwrap())
}

fn decimal(precision: &str) -> Schema {
    Schema::decimal(2).parameter("connect.decimal.precision", precision)
}

#[test]
fn the_types_of_connect_are_the_same_in_all_releases() {
    let price = Value::from(Decimal::new(-1999, 2));
    for (column, value, expected) in [
        (Schema::int8(), Value::Int8(-3), "INT32 v (INTEGER(8,true)); {v: -3}"),
        (decimal("10"), price.clone(), "INT64 v (DECIMAL(10,2)); {v: -19.99}"),
        (Schema::decimal(127), price, "(DECIMAL(38,18)); {v: -19.990000000000000000}"),
        (Schema::time(), Value::Time(1001), "INT32 v (TIME_MILLIS); {v: 00:00:01.001"),
        (Schema::timestamp(), Value::Timestamp(1000), "INT64 v (TIMESTAMP_MILLIS); {v: 1970-01-01 00:00:01"),
        (
            Schema::map(Schema::string().optional(), Schema::int64()),
            Value::map([("a", 1_i64)]),
            r#"{v: {"a" -> 1}}"#,
        ),
    ] {
        for release in [Release::V1_0, Release::V1_1] {
            let found = stored(&column, &value, release);
            assert!(found.contains(expected), "{found}");
        }
    }
}

#[test]
fn only_new_connectors_have_the_types_of_debezium() {
    let named = |schema: Schema, name: &str| schema.named(format!("io.debezium.{name}"));
    let variable = named(
        Schema::structure([("scale", Schema::int32()), ("value", Schema::bytes())]),
        "data.VariableScaleDecimal",
    );
    let number = Struct::new(variable.clone()).with("scale", 2).unwrap().with("value", vec![50_u8]).unwrap();
    for (column, value, new, old) in [
        (
            named(Schema::int32(), "time.Date"),
            Value::Int32(19782),
            "(DATE); {v: 2024-02-29",
            "INT32 v; {v: 19782}",
        ),
        (
            named(Schema::int64(), "time.MicroTime"),
            7_i64.into(),
            "(TIME(MICROS,false)); {v: 00:00:00.000007",
            "INT64 v; {v: 7}",
        ),
        (
            named(Schema::int64(), "time.Timestamp"),
            7_i64.into(),
            "(TIMESTAMP(MILLIS,false)); {v: 1970-01-01 00:00:00.007",
            "INT64 v; {v: 7}",
        ),
        (
            named(Schema::string(), "time.ZonedTimestamp"),
            "2024-02-29T03:00:00.000001+02:00".into(),
            "(TIMESTAMP(MICROS,true)); {v: 2024-02-29 01:00:00.000001",
            "(STRING)",
        ),
        (
            named(Schema::string(), "data.Json"),
            "[1]".into(),
            r#"(JSON); {v: "[1]"}"#,
            r#"(STRING); {v: "[1]"}"#,
        ),
        (named(Schema::string(), "data.Json"), "absent".into(), r#"{v: ""absent""}"#, r#"{v: "absent"}"#),
        (
            Schema::map(Schema::string(), Schema::array(named(Schema::string(), "data.Json"))),
            Value::map([("a", Value::Array(vec!["1".into()]))]),
            "element (JSON)",
            "element (STRING)",
        ),
        (decimal("65"), Decimal::new(-1990, 2).into(), r#"{v: "-19.90"}"#, "(DECIMAL(65,2)); {v: -19.90}"),
        (decimal("64"), Decimal::new(1, 2).into(), "(DECIMAL(38,2))", "(DECIMAL(64,2))"),
        (
            decimal("64"),
            Decimal::new(i128::MAX, 2).into(),
            r#""1701411834604692317316873037158841057.27""#,
            "(DECIMAL(64,2))",
        ),
        (variable, number.into(), r#"{v: "0.50"}"#, "{scale: 2, value: [50]}"),
        (Schema::int32().optional().default(7), Value::Null, "{v: null}", "{v: 7}"),
    ] {
        for (release, expected) in [(Release::V1_1, new), (Release::V1_0, old)] {
            let found = stored(&column, &value, release);
            assert!(found.contains(expected), "{found}");
        }
    }
}

#[test]
fn a_value_that_its_column_would_change_is_a_data_error() {
    for (column, value) in [
        (decimal("3"), Value::from(Decimal::new(1000, 2))),
        (decimal("9"), Decimal::new(1, 3).into()),
        (Schema::int64(), 0.5.into()),
        (Schema::int64(), Value::Null),
        (Schema::float64(), i64::MAX.into()),
        (Schema::array(Schema::int64()), "text".into()),
    ] {
        let error = file(&column, &[value], Release::V1_1).err();
        assert_eq!(error.map(|error| error.kind()), Some(connect::ErrorKind::Data), "{column:?}");
    }
}

#[test]
fn the_bounds_of_decimals_of_different_lengths_are_right() {
    let numbers = [Decimal::new(32767, 2), Decimal::new(32768, 2)];
    let file = file(&Schema::decimal(2), &numbers.clone().map(Value::from), Release::V1_1).unwrap();
    let statistics = file.metadata().row_group(0).column(0).statistics().unwrap();
    let bounds = [statistics.min_bytes_opt(), statistics.max_bytes_opt()];
    assert_eq!(bounds.map(|bound| Decimal::from_bytes(bound.unwrap(), 2)), numbers);
}

#[test]
fn a_list_has_no_page_index_that_could_hide_its_values() {
    let list = Value::Array(vec![Value::from(1_i64), Value::Null]);
    let file = file(&Schema::array(Schema::int64().optional()), &[list], Release::V1_1).unwrap();
    let column = file.metadata().row_group(0).column(0);
    assert_eq!(column.column_index_offset(), None);
    assert_eq!(column.statistics().unwrap().max_bytes_opt().unwrap(), 1_i64.to_le_bytes());
}
