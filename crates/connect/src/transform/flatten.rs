//! `Flatten`: `{"a": {"b": 1}}` becomes `{"a.b": 1}`. Lists stay as they are.

use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{Kind, Map, Schema, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[ConfigKey::new(
    "delimiter",
    Type::String,
    Importance::Medium,
    "Delimiter between the joined field names.",
)
.default(".")];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(Flatten {
        part,
        delimiter: config.string("delimiter").to_owned(),
        schemas: SchemaCache::default(),
    }))
}

struct Flatten {
    part: Part,
    delimiter: String,
    schemas: SchemaCache,
}

const PURPOSE: &str = "flattening";

impl Flatten {
    fn name(&self, prefix: &str, name: &str) -> String {
        if prefix.is_empty() { name.to_owned() } else { format!("{prefix}{}{name}", self.delimiter) }
    }

    fn map(&self, from: Map, prefix: &str, to: &mut Map) {
        for (key, value) in from {
            let name = self.name(prefix, &key.to_string());
            match value {
                Value::Map(inner) => self.map(*inner, &name, to),
                value => {
                    to.insert(name.into(), value);
                }
            }
        }
    }

    /// Collects the flattened fields. Those of an optional struct become optional.
    fn fields(
        &self,
        from: &Schema,
        prefix: &str,
        optional: bool,
        to: &mut Vec<(String, SchemaRef)>,
    ) -> Result<()> {
        for (name, schema) in from.fields().iter() {
            let name = self.name(prefix, name);
            let optional = optional || schema.optional;
            match &schema.kind {
                Kind::Struct(_) => self.fields(schema, &name, optional, to)?,
                Kind::Map(..) => {
                    return Err(Error::data(format!(
                        "Flatten transformation does not support MAP for record with schemas (for field {name})."
                    )));
                }
                _ if optional == schema.optional => to.push((name, schema.clone())),
                _ => to.push((name, Schema { optional, ..(**schema).clone() }.into())),
            }
        }
        Ok(())
    }
}

/// Collects the values of all leaf fields. The fields of a null struct are null.
fn values(schema: &Schema, value: Option<&Struct>, to: &mut Vec<Value>) {
    for (index, (_, schema)) in schema.fields().iter().enumerate() {
        let inner = value.map_or(&Value::Null, |value| &value.values()[index]);
        match (&schema.kind, inner) {
            (Kind::Struct(_), Value::Struct(inner)) => values(schema, Some(inner), to),
            (Kind::Struct(_), _) => values(schema, None, to),
            (_, inner) => to.push(inner.clone()),
        }
    }
}

impl Transform for Flatten {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let part = self.part;
        let data = part.of(&mut record);
        if data.value.is_null() {
            return Ok(Some(record));
        }

        let value = std::mem::take(&mut data.value);
        let Some(schema) = &data.schema else {
            let mut flat = Map::new();
            self.map(*require_map(value, PURPOSE)?, "", &mut flat);
            data.value = Value::Map(Box::new(flat));
            return Ok(Some(record));
        };

        let mut schemas = std::mem::take(&mut self.schemas);
        let made = schemas.of(schema, |schema| {
            let mut fields = Vec::new();
            self.fields(schema, "", schema.optional, &mut fields)?;
            Ok(with_fields(schema, fields))
        });
        self.schemas = schemas;

        let (made, mut flat) = (made?, Vec::new());
        values(schema, Some(&require_struct(value, PURPOSE)?), &mut flat);
        *data = Struct::of(made, flat)?.into();
        Ok(Some(record))
    }
}
