//! Reports the nulls that the format of a sink cannot hold, or cannot tell from empty values.

use std::sync::Arc;

use bytes::Bytes;
use streams::{BoxError, Serde, SerdeRef};

use super::Guard;
use crate::data::value::{Key, Row, Value};
use crate::ksql::catalog::Source;
use crate::processing_errors::Problems;
use crate::record_formats::Format;
use crate::syntax::statement::Kind;

const NULL_ROW: &str = "a row is written as a tombstone, because its only value column is null. Select a second column, or \
    use a format that wraps the value";
const NULL_IN_VALUE: &str = "Protobuf writes a null as an empty value. VALUE_PROTOBUF_NULLABLE_REPRESENTATION='OPTIONAL' keeps \
    nulls, except those of arrays and maps";
const NULL_IN_KEY: &str =
    "Protobuf writes a null in a key as an empty value, so it would be another key. Use another KEY_FORMAT";

const EMPTY_TEXT: &str = "DELIMITED writes an empty string like a null, except in the first column";

fn has_unquoted_empty_text(format: Format, columns: &[Value]) -> bool {
    format == Format::Delimited
        && columns.iter().skip(1).any(|value| matches!(value, Value::String(text) if text.is_empty()))
}

fn is_protobuf(format: Format) -> bool {
    matches!(format, Format::Protobuf | Format::ProtobufNosr)
}

fn count_nulls(values: &[Value]) -> usize {
    let nulls_in = |value: &Value| match value {
        Value::Null => 1,
        Value::Array(items) | Value::Struct(items) => count_nulls(items),
        Value::Map(entries) => {
            entries.iter().map(|(_, value)| count_nulls(std::slice::from_ref(value))).sum()
        }
        _ => 0,
    };
    values.iter().map(nulls_in).sum()
}

/// Whether a reader of these bytes finds fewer nulls than were written.
fn loses_nulls<T>(serde: &dyn Serde<T>, written: &T, bytes: &Bytes, columns: fn(&T) -> &[Value]) -> bool {
    let nulls = count_nulls(columns(written));
    nulls > 0 && serde.deserialize("", bytes).is_ok_and(|read| count_nulls(columns(&read)) < nulls)
}

pub(super) fn values(serde: SerdeRef<Row>, sink: &Source, guard: &Guard) -> SerdeRef<Row> {
    Arc::new(Values { serde, format: sink.value.format, problems: guard.problems.clone() })
}

pub(super) fn keys(serde: SerdeRef<Key>, sink: &Source, guard: &Guard) -> SerdeRef<Key> {
    if !is_protobuf(sink.key.format) && sink.key.format != Format::Delimited {
        return serde;
    }
    Arc::new(Keys {
        serde,
        format: sink.key.format,
        skips: sink.kind == Kind::Table && guard.plan_version.skips_lost_null_keys(),
        problems: guard.problems.clone(),
    })
}

struct Values {
    serde: SerdeRef<Row>,
    format: Format,
    problems: Arc<Problems>,
}

impl Serde<Row> for Values {
    fn serialize(&self, topic: &str, row: &Row) -> Result<Bytes, BoxError> {
        let bytes = self.serde.serialize(topic, row)?;
        if has_unquoted_empty_text(self.format, &row.0) {
            self.problems.add(EMPTY_TEXT.to_owned());
        } else if is_protobuf(self.format) && loses_nulls(&*self.serde, row, &bytes, |row| &row.0) {
            self.problems.add(NULL_IN_VALUE.to_owned());
        }
        Ok(bytes)
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Row, BoxError> {
        self.serde.deserialize(topic, bytes)
    }

    fn drops_schema_id_header(&self) -> bool {
        self.serde.drops_schema_id_header()
    }

    /// Reports a row that becomes a tombstone. The tombstone is still written, or a table would keep the key's
    /// previous row.
    fn is_null(&self, row: &Row) -> bool {
        let is_null = self.serde.is_null(row);
        if is_null {
            self.problems.add(NULL_ROW.to_owned());
        }
        is_null
    }
}

struct Keys {
    serde: SerdeRef<Key>,
    format: Format,
    /// Whether a row is left out if its key loses a null. In a table, such a row would replace the row of another key.
    skips: bool,
    problems: Arc<Problems>,
}

impl Serde<Key> for Keys {
    fn serialize(&self, topic: &str, key: &Key) -> Result<Bytes, BoxError> {
        let bytes = self.serde.serialize(topic, key)?;
        if has_unquoted_empty_text(self.format, &key.columns) {
            self.problems.add(EMPTY_TEXT.to_owned());
        }
        match is_protobuf(self.format) && loses_nulls(&*self.serde, key, &bytes, |key| &key.columns) {
            true if self.skips => return Err(format!("a row is left out: {NULL_IN_KEY}").into()),
            true => self.problems.add(NULL_IN_KEY.to_owned()),
            false => {}
        }
        Ok(bytes)
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Key, BoxError> {
        self.serde.deserialize(topic, bytes)
    }

    fn drops_schema_id_header(&self) -> bool {
        self.serde.drops_schema_id_header()
    }

    fn is_null(&self, key: &Key) -> bool {
        self.serde.is_null(key)
    }

    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        self.serde.partitioned_by(key)
    }
}
