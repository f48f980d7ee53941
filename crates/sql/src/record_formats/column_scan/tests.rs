use registry::{Kind, Schema};

use super::*;
use crate::data::decimal::Decimal;
use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::record_formats::schema_registry::{Schemas, SchemasRef};
use crate::record_formats::{Encoding, Format};

/// The ids are the positions.
struct Versions(Vec<Arc<Schema>>);

impl Schemas for Versions {
    fn schema(&self, id: i32) -> Result<Arc<Schema>> {
        self.0.get(id as usize).cloned().ok_or_else(|| Error::statement("unknown id"))
    }

    fn latest(&self, _: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        Ok(None)
    }

    fn register(&self, _: &str, _: Kind, _: &str) -> Result<(i32, Arc<Schema>)> {
        Err(Error::statement("read-only"))
    }
}

fn value(cell: &Cell, kind: &SqlType, text: &str) -> Value {
    match (cell.clone(), kind) {
        (Cell::Integer(number), SqlType::Decimal { scale, .. }) => {
            Value::decimal(Decimal::new(number, *scale))
        }
        (Cell::Integer(number), SqlType::Date) => Value::Date(number.try_into().unwrap()),
        (Cell::Integer(number), _) => Value::Bigint(number),
        (Cell::Double(number), _) => Value::Double(number),
        (Cell::Text(range), _) => Value::text(&text[range]),
        (Cell::Value(value), _) => value,
    }
}

/// Writes a record of each version, changes each of its bytes, and reads it with the first version.
fn check(format: Format, columns: &str, versions: &[(&str, &str)]) {
    let (columns, kind) = (crate::record_formats::tests::columns(columns), format.registers().unwrap());
    let writers: Vec<_> = versions.iter().map(|(schema, _)| Prepared::parse(kind, schema).unwrap()).collect();
    let schemas =
        SchemasRef(Arc::new(Versions(writers.iter().map(|writer| writer.schema.clone()).collect())));
    let encoding = Encoding { reader_id: Some(0), ..Encoding::new(format) };
    let codec = || crate::record_formats::codec(&encoding, &columns, false, "t", &schemas).unwrap();
    let (general, mut accepted) = (codec(), 0);
    for parity in 0..2 {
        let used: Vec<_> = (0..columns.len()).map(|column| column % 2 == parity).collect();
        let mut scanner = ColumnScanner::new(codec(), &used);
        for ((id, writer), (_, json)) in (0..).zip(&writers).zip(versions) {
            let kind = crate::record_formats::schema_registry::infer(&writer.schema, None).unwrap();
            let record = writer
                .write(id, None, &crate::record_formats::json::read_value(json, &kind).unwrap(), &kind)
                .unwrap();
            assert!(scanner.scan(&record, None).is_some(), "{json}");
            for (at, cut) in (0..record.len()).flat_map(|at| [(at, 0), (at, 1)]) {
                for new in
                    [&[][..], &[0], &[1], &[2], &[0x7f], &[0xff], &[record[at] ^ 8], &[0xff; 5], &record[6..]]
                {
                    let changed = Bytes::from([&record[..at], new, &record[at + cut..]].concat());
                    let Some(row) = scanner.scan(&changed, None) else { continue };
                    let expected =
                        general.read(&changed).unwrap_or_else(|error| panic!("{changed:?}: {error}"));
                    for column in (parity..columns.len()).step_by(2) {
                        assert_eq!(
                            value(&row.cells[column], &columns[column].kind, &row.text),
                            expected[column],
                            "{changed:?}"
                        );
                    }
                    accepted += 1;
                }
            }
        }
    }
    assert!(accepted > 500, "{accepted}");
}

#[test]
fn avro_agrees_with_the_general_reader_or_declines() {
    let newer = r#"{"type": "record", "name": "R", "fields": [
        {"name": "n", "type": "long", "aliases": ["old"]}, {"name": "s", "type": ["null", "string"], "default": null},
        {"name": "f", "type": "float", "default": 2}, {"name": "narrow", "type": "long", "default": 7},
        {"name": "d", "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}], "default": null},
        {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["X", "Y"]}, "default": "X"},
        {"name": "dt", "type": {"type": "int", "logicalType": "date"}, "default": 1},
        {"name": "ts", "type": {"type": "long", "logicalType": "timestamp-micros"}, "default": 0},
        {"name": "m", "type": {"type": "map", "values": {"type": "array", "items": "E"}}, "default": {}},
        {"name": "u", "type": ["null", "int", "string"], "default": null}, {"name": "b", "type": "boolean", "default": true},
        {"name": "unread", "type": {"type": "record", "name": "I", "fields": [{"name": "x", "type": "double"}]}}]}"#;
    let older = r#"{"type": "record", "name": "R", "fields": [{"name": "s", "type": "bytes"}, {"name": "old", "type": "int"}]}"#;
    let row = r#"{"n": -300, "s": "é!", "f": 1.5, "narrow": 9, "d": -12.5, "e": "Y", "dt": 20000, "ts": 1234567,
                  "m": {"k": ["X", "Y"]}, "u": {"int": 3}, "b": false, "unread": {"x": 1}}"#;
    let columns = "N BIGINT, S STRING, F DOUBLE, NARROW INT, D DECIMAL(4,2), E STRING, DT DATE, TS TIMESTAMP,
                   M MAP<STRING, ARRAY<STRING>>, U STRUCT<`int` INT, `string` STRING>, B BOOLEAN";
    check(Format::Avro, columns, &[(newer, row), (older, r#"{"s": "YWI=", "old": 5}"#)]);
}

#[test]
fn protobuf_agrees_with_the_general_reader_or_declines() {
    let newer = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message R { optional string s = 2; int64 n = 1; sint32 z = 3; float f = 4; fixed32 x = 5; oneof o { int32 a = 6; uint32 c = 7; }
          repeated int32 r = 8; map<string, I> m = 9; E e = 10; google.protobuf.Timestamp ts = 11; bool b = 12; int64 narrow = 13;
          bytes y = 14; int32 i = 15; repeated sint64 u = 16 [packed = false]; message I { string t = 1; } enum E { X = 0; Y = 1; } }"#;
    let older = r#"syntax = "proto3"; message R { int32 old = 1; int32 e = 10; double unread = 20; }"#;
    let row = r#"{"n": -3, "s": "é!", "z": -70, "f": 1.5, "x": 4000000000, "a": 1, "r": [1, 300], "m": {"k": {"t": "v"}}, "e": "Y",
                  "ts": 1234567, "b": true, "narrow": 9, "y": "YWI=", "i": -1, "u": [5, -6, 7]}"#;
    let columns = "N BIGINT, S STRING, Z INT, F DOUBLE, X BIGINT, A INT, C BIGINT, R ARRAY<INT>, M MAP<STRING, STRUCT<T STRING>>,
                   E STRING, TS TIMESTAMP, B BOOLEAN, NARROW INT, Y BYTES, I INT, U ARRAY<BIGINT>";
    check(Format::Protobuf, columns, &[(newer, row), (older, r#"{"old": 5, "e": 1, "unread": 2}"#)]);
}
