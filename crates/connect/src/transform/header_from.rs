//! `HeaderFrom`: moves or copies fields to headers.

use super::extract_field::{DEFAULTS, or_default};
use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{SchemaAndValue, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("fields", Type::List, Importance::High, "The fields to move or copy to headers.")
        .validator(Validator::NonEmpty),
    ConfigKey::new("headers", Type::List, Importance::High, "The header of each field, in the same order.")
        .validator(Validator::NonEmpty),
    ConfigKey::new(
        "operation",
        Type::String,
        Importance::High,
        "Whether the fields are removed from the record (move) or kept (copy).",
    )
    .validator(Validator::OneOf(&["move", "copy"])),
    DEFAULTS,
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let (fields, headers) = (config.list("fields"), config.list("headers"));
    if fields.len() != headers.len() {
        return Err(Error::config(
            "'fields' config must have the same number of elements as 'headers' config.",
        ));
    }
    Ok(Box::new(HeaderFrom {
        part,
        fields: fields.iter().cloned().zip(headers.iter().cloned()).collect(),
        moves: config.string("operation") == "move",
        defaults: config.boolean("replace.null.with.default"),
        schemas: SchemaCache::default(),
    }))
}

struct HeaderFrom {
    part: Part,
    /// Pairs of field name and header name.
    fields: Vec<(String, String)>,
    moves: bool,
    defaults: bool,
    schemas: SchemaCache,
}

const PURPOSE: &str = "header_from";

impl Transform for HeaderFrom {
    /// Copies the configured fields to headers, and with `self.moves` removes them from the key or value. With
    /// `self.defaults`, a null field takes its schema's default. A null key or value adds no headers.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let data = std::mem::take(self.part.of(&mut record));
        let moved = |name: &str| self.moves && self.fields.iter().any(|(field, _)| field == name);
        let remaining = match (data.schema, data.value) {
            (schema, Value::Null) => SchemaAndValue { schema, value: Value::Null },
            (None, value) => {
                let mut map = require_map(value, PURPOSE)?;
                for (field, header) in &self.fields {
                    let value = map.get(field.as_str()).cloned().unwrap_or_default();
                    record.headers.add(&**header, SchemaAndValue::schemaless(value));
                }
                map.retain(|name, _| !name.as_str().is_some_and(moved));
                SchemaAndValue::schemaless(Value::Map(map))
            }
            (Some(schema), value) => {
                let value = require_struct(value, PURPOSE)?;
                for (field, header) in &self.fields {
                    let unknown = || Error::data(format!("Field does not exist: {field}"));
                    let field_schema = schema.fields().get(field).ok_or_else(unknown)?;
                    let value =
                        or_default(value.get(field).unwrap_or(&Value::Null), field_schema, self.defaults);
                    record
                        .headers
                        .add(&**header, SchemaAndValue { schema: Some(field_schema.clone()), value });
                }

                let made = self.schemas.of(&schema, |schema| {
                    let kept = schema.fields().iter().filter(|(name, _)| !moved(name));
                    Ok(with_fields(schema, kept.map(|(name, field)| (name.clone(), field.clone()))))
                })?;
                let kept = value.iter().filter(|(name, _)| !moved(name));
                let values = kept.map(|(_, value)| value.clone()).collect();
                Struct::of(made, values)?.into()
            }
        };
        *self.part.of(&mut record) = remaining;
        Ok(Some(record))
    }
}
