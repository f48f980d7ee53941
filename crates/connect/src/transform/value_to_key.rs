//! `ValueToKey`: fields of the value become the key.

use super::extract_field::{DEFAULTS, or_default};
use super::schema_cache::SchemaCache;
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, SchemaAndValue, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("fields", Type::List, Importance::High, "The fields that the key consists of.")
        .validator(Validator::NonEmpty),
    DEFAULTS,
];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    let fields = config.list("fields").to_vec();
    Ok(Box::new(ValueToKey {
        fields,
        defaults: config.boolean("replace.null.with.default"),
        schemas: SchemaCache::default(),
    }))
}

struct ValueToKey {
    fields: Vec<String>,
    defaults: bool,
    schemas: SchemaCache,
}

const PURPOSE: &str = "copying fields from value to key";

impl Transform for ValueToKey {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let Some(schema) = &record.value.schema else {
            let map = require_map(std::mem::take(&mut record.value.value), PURPOSE)?;
            let field = |name: &String| (name.clone(), map.get(name.as_str()).cloned().unwrap_or_default());
            record.key = SchemaAndValue::schemaless(Value::map(self.fields.iter().map(field)));
            record.value.value = Value::Map(map);
            return Ok(Some(record));
        };

        let fields = &self.fields;
        let made = self.schemas.of(schema, |schema| {
            let field = |name: &String| match schema.fields().get(name) {
                Some(field) => Ok((name.clone(), field.clone())),
                None => Err(Error::data(format!("Field does not exist: {name}"))),
            };
            Ok(Schema::structure(fields.iter().map(field).collect::<Result<Vec<_>>>()?))
        })?;

        let value = require_struct(std::mem::take(&mut record.value.value), PURPOSE)?;
        let field = |(name, schema): (&std::sync::Arc<str>, &crate::data::SchemaRef)| {
            or_default(value.get(name).unwrap_or(&Value::Null), schema, self.defaults)
        };
        record.key = Struct::of(made.clone(), made.fields().iter().map(field).collect())?.into();
        record.value.value = Value::Struct(value);
        Ok(Some(record))
    }
}
