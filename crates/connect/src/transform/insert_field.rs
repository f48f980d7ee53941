//! `InsertField`: inserts the record's topic, partition, offset or timestamp, or a static value, as fields.

use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

const fn field(name: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, Type::String, Importance::Medium, doc).null()
}

pub(super) const KEYS: &[ConfigKey] = &[
    field(
        "topic.field",
        "The field for the topic name. Suffix ! makes it required; ? or no suffix makes it optional.",
    ),
    field("partition.field", "The field for the partition. Suffixes ! and ? work as in topic.field."),
    field(
        "offset.field",
        "The field for the offset, for sinks only. Suffixes ! and ? work as in topic.field.",
    ),
    field(
        "timestamp.field",
        "The field for the record's timestamp. Suffixes ! and ? work as in topic.field.",
    ),
    field("static.field", "The field for static.value. Suffixes ! and ? work as in topic.field."),
    field("static.value", "The static value to insert.").validator(Validator::Any),
    super::extract_field::DEFAULTS,
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let wanted = [
        ("topic.field", Content::Topic),
        ("partition.field", Content::Partition),
        ("offset.field", Content::Offset),
        ("timestamp.field", Content::Timestamp),
        ("static.field", Content::Static(config.optional("static.value").map(str::to_owned))),
    ];
    let fields = wanted.into_iter().filter_map(|(key, content)| {
        let name = config.optional(key)?;
        let (bare, required) = match name.strip_suffix('!') {
            Some(bare) => (bare, true),
            None => (name.strip_suffix('?').unwrap_or(name), false),
        };
        Some(Field { name: bare.to_owned(), required, content })
    });
    let fields: Vec<Field> = fields.collect();

    if fields.is_empty() {
        return Err(Error::config("No field insertion configured"));
    }
    if fields.iter().any(|field| matches!(field.content, Content::Static(None))) {
        return Err(Error::config(
            "Invalid value null for configuration static.value: No value specified for static field",
        ));
    }
    Ok(Box::new(InsertField { part, fields, schemas: SchemaCache::default() }))
}

struct Field {
    name: String,
    required: bool,
    content: Content,
}

enum Content {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Static(Option<String>),
}

impl Content {
    fn schema(&self) -> Schema {
        match self {
            Self::Topic | Self::Static(_) => Schema::string(),
            Self::Partition => Schema::int32(),
            Self::Offset => Schema::int64(),
            Self::Timestamp => Schema::timestamp(),
        }
    }
}

struct InsertField {
    part: Part,
    fields: Vec<Field>,
    schemas: SchemaCache,
}

const PURPOSE: &str = "field insertion";

impl Transform for InsertField {
    /// Inserts the configured fields. `offset` is the Kafka offset of a sink's record, and is `None` in a source. A
    /// null key or value passes unchanged.
    fn apply(&mut self, mut record: ConnectRecord, offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let data = std::mem::take(self.part.of(&mut record));
        let value_of = |field: &Field| match &field.content {
            Content::Topic => Value::from(&*record.topic),
            Content::Partition => record.partition.into(),
            Content::Offset => offset.into(),
            Content::Timestamp => record.timestamp.map_or(Value::Null, Value::Timestamp),
            Content::Static(text) => text.as_deref().into(),
        };

        let changed = match (data.schema, data.value) {
            (schema, Value::Null) => crate::data::SchemaAndValue { schema, value: Value::Null },
            (None, value) => {
                let mut map = require_map(value, PURPOSE)?;
                for field in &self.fields {
                    // Without a schema a timestamp is a number.
                    let value = match value_of(field) {
                        Value::Timestamp(ms) => Value::Int64(ms),
                        Value::Null if matches!(field.content, Content::Timestamp) => continue,
                        value => value,
                    };
                    map.insert(field.name.as_str().into(), value);
                }
                crate::data::SchemaAndValue::schemaless(Value::Map(map))
            }
            (Some(schema), value) => {
                let made = self.schemas.of(&schema, |schema| {
                    let old = schema.fields().iter().map(|(name, field)| (name.clone(), field.clone()));
                    let new = self.fields.iter().map(|field| {
                        let schema = Schema { optional: !field.required, ..field.content.schema() };
                        (field.name.as_str().into(), schema.into())
                    });
                    Ok(with_fields(schema, old.chain(new)))
                })?;

                let mut made = Struct::new(made);
                for (name, value) in require_struct(value, PURPOSE)?.iter() {
                    made.put(name, value.clone())?;
                }
                for field in &self.fields {
                    made.put(&field.name, value_of(field))?;
                }
                made.into()
            }
        };
        *self.part.of(&mut record) = changed;
        Ok(Some(record))
    }
}
