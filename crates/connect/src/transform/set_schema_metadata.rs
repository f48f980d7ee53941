//! `SetSchemaMetadata`: sets the schema's name or version.

use super::schema_cache::SchemaCache;
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{Kind, Schema, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("schema.name", Type::String, Importance::High, "The schema's new name.").null(),
    ConfigKey::new("schema.version", Type::Int, Importance::High, "The schema's new version.").null(),
    super::extract_field::DEFAULTS,
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let version = config.originals().get("schema.version").map(|_| config.int("schema.version") as i32);
    let name = config.optional("schema.name").map(str::to_owned);
    if name.is_none() && version.is_none() {
        return Err(Error::config("Neither schema name nor version configured"));
    }
    Ok(Box::new(SetSchemaMetadata { part, name, version, schemas: SchemaCache::default() }))
}

struct SetSchemaMetadata {
    part: Part,
    name: Option<String>,
    version: Option<i32>,
    schemas: SchemaCache,
}

impl Transform for SetSchemaMetadata {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let part = self.part;
        let data = part.of(&mut record);
        let Some(schema) = &data.schema else {
            // A tombstone needs no schema.
            return if data.value.is_null() {
                Ok(Some(record))
            } else {
                Err(Error::data("Schema required for [updating schema metadata]"))
            };
        };

        let (name, version) = (self.name.clone(), self.version);
        let made = self.schemas.of(schema, |schema| {
            let old = schema.clone();
            Ok(Schema { name: name.or(old.name.clone()), version: version.or(old.version), ..old })
        })?;

        if let (Value::Struct(value), Kind::Struct(_)) = (&mut data.value, &made.kind) {
            let values = std::mem::replace(value, Struct::new(made.clone())).into_values();
            *value = Struct::of(made.clone(), values)?;
        }
        data.schema = Some(made);
        Ok(Some(record))
    }
}
