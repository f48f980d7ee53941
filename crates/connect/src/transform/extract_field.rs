//! `ExtractField`: replaces the key or value with one of its fields.

use super::field_path::{FieldPath, SYNTAX};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{SchemaAndValue, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] =
    &[ConfigKey::new("field", Type::String, Importance::Medium, "The field to extract."), SYNTAX, DEFAULTS];

/// The key `replace.null.with.default`, which all transforms that read fields share.
pub(super) const DEFAULTS: ConfigKey = ConfigKey::new(
    "replace.null.with.default",
    Type::Boolean,
    Importance::Medium,
    "Whether a null field is replaced with its default value, if it has one.",
)
.default("true");

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(ExtractField {
        part,
        name: config.string("field").to_owned(),
        path: FieldPath::parse(config.string("field"), config.string("field.syntax.version"))?,
        defaults: config.boolean("replace.null.with.default"),
    }))
}

struct ExtractField {
    part: Part,
    name: String,
    path: FieldPath,
    defaults: bool,
}

const PURPOSE: &str = "field extraction";

impl Transform for ExtractField {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let data = std::mem::take(self.part.of(&mut record));
        let extracted = match data.schema {
            None if data.value.is_null() => SchemaAndValue::NULL,
            None => {
                let map = Value::Map(require_map(data.value, PURPOSE)?);
                SchemaAndValue { schema: None, value: self.path.value(&map).cloned().unwrap_or_default() }
            }
            Some(schema) => {
                let unknown = || Error::data(format!("Unknown field: {}", self.name));
                let field = self.path.schema(&schema).ok_or_else(unknown)?;
                let value = match data.value {
                    Value::Null => Value::Null,
                    value => {
                        let value = Value::Struct(require_struct(value, PURPOSE)?);
                        or_default(self.path.value(&value).unwrap_or(&Value::Null), &field, self.defaults)
                    }
                };
                SchemaAndValue { schema: Some(field), value }
            }
        };
        *self.part.of(&mut record) = extracted;
        Ok(Some(record))
    }
}

/// Returns the value, or with `defaults` the schema's default for a null.
pub(super) fn or_default(value: &Value, schema: &crate::data::Schema, defaults: bool) -> Value {
    match (value, &schema.default) {
        (Value::Null, Some(default)) if defaults => default.clone(),
        _ => value.clone(),
    }
}
