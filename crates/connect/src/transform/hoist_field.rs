//! `HoistField`: wraps the key or value in a struct or map with one field.

use super::schema_cache::SchemaCache;
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{Schema, SchemaAndValue, Struct, Value};
use crate::error::Result;
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[ConfigKey::new(
    "field",
    Type::String,
    Importance::Medium,
    "Name of the single field that wraps the original data.",
)];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(HoistField {
        part,
        field: config.string("field").to_owned(),
        schemas: SchemaCache::default(),
    }))
}

struct HoistField {
    part: Part,
    field: String,
    schemas: SchemaCache,
}

impl Transform for HoistField {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let data = std::mem::take(self.part.of(&mut record));
        *self.part.of(&mut record) = match &data.schema {
            None => SchemaAndValue::schemaless(Value::map([(self.field.as_str(), data.value)])),
            Some(schema) => {
                let made = self
                    .schemas
                    .of(schema, |_| Ok(Schema::structure([(self.field.as_str(), schema.clone())])))?;
                Struct::of(made, vec![data.value])?.into()
            }
        };
        Ok(Some(record))
    }
}
