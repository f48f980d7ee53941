//! Confluent's `Drop`: sets the key or the value to null.

use super::schema_cache::SchemaCache;
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::Value;
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[ConfigKey::new(
    "schema.behavior",
    Type::String,
    Importance::Medium,
    "The schema is removed (nullify), kept (retain), kept if it is optional and an error otherwise (validate), or made optional.",
)
.default("nullify")
.validator(Validator::OneOf(&["nullify", "retain", "validate", "force_optional"]))];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(DropPart {
        part,
        behavior: config.string("schema.behavior").to_owned(),
        schemas: SchemaCache::default(),
    }))
}

struct DropPart {
    part: Part,
    behavior: String,
    schemas: SchemaCache,
}

impl Transform for DropPart {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let data = self.part.of(&mut record);
        data.value = Value::Null;
        data.schema = match (&*self.behavior, data.schema.take()) {
            ("nullify", _) | (_, None) => None,
            ("validate", Some(schema)) if !schema.optional => {
                return Err(Error::data("the schema is not optional, and schema.behavior is validate"));
            }
            ("force_optional", Some(schema)) => {
                Some(self.schemas.of(&schema, |schema| Ok(schema.clone().optional()))?)
            }
            (_, schema) => schema,
        };
        Ok(Some(record))
    }
}
