//! Avro binary data. The first byte selects the schema, and the rest is the datum.
#![no_main]

use std::sync::LazyLock;

use apache_avro::Schema;
use bytes::Bytes;
use formats::codec::avro::{Names, names, read};
use libfuzzer_sys::fuzz_target;

const DEFINITIONS: [&str; 3] = [
    r#"{"type": "record", "name": "Scalars", "fields": [
        {"name": "a", "type": "boolean"}, {"name": "b", "type": "int"}, {"name": "c", "type": "long"},
        {"name": "d", "type": "float"}, {"name": "e", "type": "double"}, {"name": "f", "type": "bytes"},
        {"name": "g", "type": "string"}, {"name": "h", "type": {"type": "fixed", "name": "F", "size": 2}},
        {"name": "i", "type": {"type": "enum", "name": "E", "symbols": ["X", "Y"]}},
        {"name": "j", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "k", "type": {"type": "int", "logicalType": "date"}}]}"#,
    r#"{"type": "map", "values": {"type": "array", "items": ["null", "long", "string"]}}"#,
    r#"{"type": "record", "name": "Node", "fields": [
        {"name": "empty", "type": {"type": "array", "items": "null"}}, {"name": "next", "type": ["null", "Node"]}]}"#,
];

static SCHEMAS: LazyLock<[(Names, Schema); 3]> = LazyLock::new(|| {
    DEFINITIONS.map(|text| {
        let schema = Schema::parse_str(text).expect("the schema is valid");
        (names(&schema), schema)
    })
});

fuzz_target!(|data: &[u8]| {
    let [selector, datum @ ..] = data else { return };
    let (names, schema) = &SCHEMAS[usize::from(*selector) % SCHEMAS.len()];
    let _ = read(&mut Bytes::copy_from_slice(datum), schema, names);
});
