//! Rows inside the envelopes that Connect writes.
//!
//! ```text
//! {"schema": …, "payload": {"before": …, "after": ROW, "op": "u", …}}
//!               └ JsonConverter's        └ a change event
//! ```

use bytes::Bytes;
use formats::codec::CodecError;
use serde::{Deserialize, Serialize};

use super::schema_registry::{Readers, SchemasRef};
use super::{Codec, Encoding, codec};
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::Result;

/// The envelopes around a key or a row. This type is stored in the command topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Envelopes {
    pub(crate) has_schema: bool,
    pub(crate) is_change_event: bool,
}

impl Envelopes {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the names of the fields that lead to the row, the outermost first.
    pub(crate) fn path(self) -> impl Iterator<Item = &'static str> {
        [(self.has_schema, "payload"), (self.is_change_event, "after")]
            .into_iter()
            .filter_map(|(is_present, name)| is_present.then_some(name))
    }
}

/// Stands for a delete event where only values can be returned, as in a serde. The marker has one more value than a
/// row of its source, which tells the two apart.
#[derive(Clone, Copy)]
pub(crate) struct DeleteMarker {
    pub(crate) columns: usize,
}

impl DeleteMarker {
    fn values(self) -> Vec<Value> {
        vec![Value::Null; self.columns + 1]
    }

    pub(crate) fn matches(self, values: &[Value]) -> bool {
        values.len() > self.columns
    }
}

/// The codec of a key or a row that is inside envelopes.
pub(super) struct Enveloped {
    /// The codec of the outermost envelope.
    outer: Box<dyn Codec>,
    envelopes: Envelopes,
    is_wrapped: bool,
    delete_marker: DeleteMarker,
}

impl Enveloped {
    /// Creates the codec for `columns` inside the envelopes of `encoding`, which must have at least one.
    pub(super) fn new(
        encoding: &Encoding,
        columns: &[Field],
        is_key: bool,
        topic: &str,
        schemas: &SchemasRef,
    ) -> Result<Self> {
        let envelopes = encoding.envelopes;
        let is_wrapped = encoding.is_wrapped(columns.len(), is_key);

        // The type is built from the row outwards, one envelope at a time.
        let field = |name: &str, kind| Field { name: name.to_owned(), kind };
        let mut kind = if is_wrapped { SqlType::Struct(columns.into()) } else { columns[0].kind.clone() };
        let mut fields = Vec::new();

        // `after` is the row, and `op` tells a deletion from the other changes.
        if envelopes.is_change_event {
            fields = vec![field("after", kind), field("op", SqlType::String)];
            kind = SqlType::Struct(fields.clone().into());
        }
        if envelopes.has_schema {
            fields = vec![field("payload", kind)];
        }

        // The fields of the outermost envelope are read like the columns of a plain record. A single field must still
        // be wrapped in an object.
        let plain = Encoding {
            envelopes: Envelopes::default(),
            wrap: (fields.len() == 1).then_some(true),
            ..encoding.clone()
        };
        let outer = codec(&plain, &fields, is_key, topic, schemas)?;
        Ok(Self { outer, envelopes, is_wrapped, delete_marker: DeleteMarker { columns: columns.len() } })
    }

    /// Returns the key or row inside the envelopes, or `None` for a delete event.
    fn open(&self, bytes: &Bytes) -> Result<Option<Value>, CodecError> {
        let mut inner = Value::Struct(self.outer.read(bytes)?.into());
        if self.envelopes.has_schema
            && let Value::Struct(parts) = &inner
        {
            inner = parts[0].clone();
        }
        match &inner {
            Value::Null => Err(CodecError::new("it has no payload")),
            _ if !self.envelopes.is_change_event => Ok(Some(inner)),
            Value::Struct(event) if event[1].as_str() == Some("d") => Ok(None),
            Value::Struct(event) if !event[0].is_null() => Ok(Some(event[0].clone())),
            _ => Err(CodecError::new("it is not the change event of a row")),
        }
    }
}

impl Codec for Enveloped {
    /// Only keys are written, to find their partitions.
    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        if self.envelopes.is_change_event {
            return Err(CodecError::new("change events cannot be written"));
        }
        self.outer.write(&[if self.is_wrapped { Value::Struct(values.into()) } else { values[0].clone() }])
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        Ok(match self.open(bytes)? {
            None => self.delete_marker.values(),
            Some(Value::Struct(values)) if self.is_wrapped => values.to_vec(),
            Some(value) => vec![value],
        })
    }

    fn add_prefix(&self, data: &Bytes, header: &[u8]) -> Result<Bytes, CodecError> {
        self.outer.add_prefix(data, header)
    }

    fn is_delete(&self, bytes: &Bytes) -> bool {
        matches!(self.open(bytes), Ok(None))
    }
}

/// The key of a captured table as JSON text, so that a row has one key in JSON and under each Avro schema.
pub(super) struct CapturedKey(pub(super) Readers);

impl Codec for CapturedKey {
    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        Ok(values[0].as_str().map(|text| text.to_owned().into()))
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        let text = match bytes.first() {
            Some(0) => self.0.to_json(bytes, None).map(Value::text),
            _ => std::str::from_utf8(bytes).ok().map(Value::text),
        };
        Ok(vec![text.ok_or("it is neither text nor Avro with a registered schema")?])
    }
}
