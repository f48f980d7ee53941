//! Manifests and manifest lists of format version 2. Readers find their fields by `field-id`.

use apache_avro::types::Value as Avro;
use bytes::Bytes;
use connect::{Error, Result, Value};
use serde_json::{Value as Json, json};

use super::partition::Spec;
use crate::common::avro_file::{self, Codec, put_bytes, put_long};

/// The status of an added file.
const ADDED: i64 = 1;

pub(super) struct DataFile {
    pub(super) path: String,
    pub(super) partition: Vec<Value>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    /// Field ids with their least and greatest values.
    pub(super) bounds: Vec<(i64, [Vec<u8>; 2])>,
}

fn required(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "type": kind.into(), "field-id": id})
}

fn optional(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", kind.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

/// A manifest that adds these files. They inherit their snapshot and sequence number from the manifest list, so it serves any attempt to commit.
pub(super) fn manifest(files: &[DataFile], schema: &Json, spec: &Spec) -> Result<Vec<u8>> {
    let bounds = |id: i32, name| {
        let entry = record(
            &format!("k{}_v{}", id + 1, id + 2),
            &[required(id + 1, "key", "int"), required(id + 2, "value", "bytes")],
        );
        optional(id, name, json!({"type": "array", "logicalType": "map", "items": entry}))
    };
    let file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", &spec.avro_fields)),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        bounds(125, "lower_bounds"),
        bounds(128, "upper_bounds"),
    ];
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", &file)),
    ];
    let encode = |file: &DataFile| {
        let mut out = Vec::new();
        // The status, three nulls, and 0 for data.
        [ADDED, 0, 0, 0, 0].into_iter().for_each(|number| put_long(&mut out, number));
        put_bytes(&mut out, file.path.as_bytes());
        put_bytes(&mut out, b"PARQUET");
        for value in &file.partition {
            put_long(&mut out, (!value.is_null()).into());
            match value {
                Value::Int64(number) => put_long(&mut out, *number),
                Value::String(text) => put_bytes(&mut out, text.as_bytes()),
                Value::Boolean(truth) => out.push((*truth).into()),
                _ => {}
            }
        }
        put_long(&mut out, file.rows as i64);
        put_long(&mut out, file.bytes as i64);
        for side in 0..2 {
            put_long(&mut out, 1);
            for (id, bounds) in &file.bounds {
                // A block of one entry.
                put_long(&mut out, 1);
                put_long(&mut out, *id);
                put_bytes(&mut out, &bounds[side]);
            }
            put_long(&mut out, 0);
        }
        Bytes::from(out)
    };
    let metadata = [
        ("avro.schema", &*record("manifest_entry", &entry).to_string()),
        ("schema", &schema.to_string()),
        ("schema-id", &schema["schema-id"].to_string()),
        ("partition-spec", &spec.definition["fields"].to_string()),
        ("partition-spec-id", &spec.definition["spec-id"].to_string()),
        ("format-version", "2"),
        ("content", "data"),
    ];
    avro_file::write(&metadata, Codec::Deflate, &files.iter().map(encode).collect::<Vec<_>>())
}

/// The numbers of a manifest list's entry, after its path.
const NUMBERS: [(i32, &str, &str); 12] = [
    (501, "manifest_length", "long"),
    (502, "partition_spec_id", "int"),
    (517, "content", "int"),
    (515, "sequence_number", "long"),
    (516, "min_sequence_number", "long"),
    (503, "added_snapshot_id", "long"),
    (504, "added_files_count", "int"),
    (505, "existing_files_count", "int"),
    (506, "deleted_files_count", "int"),
    (512, "added_rows_count", "long"),
    (513, "existing_rows_count", "long"),
    (514, "deleted_rows_count", "long"),
];

/// A manifest that has been stored.
pub(super) struct Stored {
    pub(super) path: String,
    pub(super) length: i64,
    pub(super) spec_id: i64,
    pub(super) files: i64,
    pub(super) rows: i64,
    pub(super) data_bytes: i64,
}

/// The manifest list of a snapshot: the new manifest, and those of the list before.
pub(super) fn list(new: &Stored, snapshot: i64, sequence: i64, previous: Option<&[u8]>) -> Result<Vec<u8>> {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let mut fields = vec![required(500, "manifest_path", "string")];
    fields.extend(NUMBERS.map(|(id, name, kind)| required(id, name, kind)));
    fields.push(optional(
        507,
        "partitions",
        json!({"type": "array", "element-id": 508, "items": record("r508", &summary)}),
    ));
    let mut first = Vec::new();
    put_bytes(&mut first, new.path.as_bytes());
    // The last 0 is a null for the partition summaries.
    [new.length, new.spec_id, 0, sequence, sequence, snapshot, new.files, 0, 0, new.rows, 0, 0, 0]
        .into_iter()
        .for_each(|number| put_long(&mut first, number));
    let mut entries = vec![Bytes::from(first)];
    let unreadable =
        |why: &dyn std::fmt::Display| Error::fatal(format!("cannot read the table's manifest list: {why}"));
    for entry in previous
        .map(apache_avro::Reader::new)
        .transpose()
        .map_err(|error| unreadable(&error))?
        .into_iter()
        .flatten()
    {
        let entry = entry.map_err(|error| unreadable(&error))?;
        entries.push(
            copy(&entry)
                .ok_or_else(|| unreadable(&"an entry is encrypted or lacks a field of format version 2"))?
                .into(),
        );
    }
    let metadata = [
        ("avro.schema", &*record("manifest_file", &fields).to_string()),
        ("snapshot-id", &snapshot.to_string()),
        ("sequence-number", &sequence.to_string()),
        ("format-version", "2"),
    ];
    avro_file::write(&metadata, Codec::Deflate, &entries)
}

/// A field that is not null. Older writers call the counts of files `added_data_files_count` and so on.
fn member<'a>(record: &'a Avro, name: &str) -> Option<&'a Avro> {
    let Avro::Record(fields) = record else { return None };
    let (_, value) = fields.iter().find(|(own, _)| own.replace("_data_files", "_files") == name)?;
    Some(if let Avro::Union(_, inner) = value { &**inner } else { value })
        .filter(|value| **value != Avro::Null)
}

/// Encodes an entry of another writer's list with our schema.
fn copy(entry: &Avro) -> Option<Vec<u8>> {
    let (mut out, Avro::String(path), None) =
        (Vec::new(), member(entry, "manifest_path")?, member(entry, "key_metadata"))
    else {
        return None;
    };
    put_bytes(&mut out, path.as_bytes());
    for (_, name, _) in NUMBERS {
        let number = match member(entry, name) {
            Some(Avro::Int(number)) => (*number).into(),
            Some(Avro::Long(number)) => *number,
            // An upgraded table may have a list of format version 1.
            None if name == "content" || name.ends_with("sequence_number") => 0,
            _ => return None,
        };
        put_long(&mut out, number);
    }
    if let Some(Avro::Array(summaries)) = member(entry, "partitions") {
        put_long(&mut out, 1);
        for summary in summaries {
            put_long(&mut out, 1);
            out.push((member(summary, "contains_null") != Some(&Avro::Boolean(false))).into());
            for value in ["contains_nan", "lower_bound", "upper_bound"].map(|name| member(summary, name)) {
                put_long(&mut out, value.is_some().into());
                match value {
                    Some(Avro::Boolean(truth)) => out.push((*truth).into()),
                    Some(Avro::Bytes(bytes)) => put_bytes(&mut out, bytes),
                    Some(_) => return None,
                    None => {}
                }
            }
        }
    }
    put_long(&mut out, 0);
    Some(out)
}
