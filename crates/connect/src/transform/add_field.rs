//! `TimestampNowField`, `TopicNameToField` and `ExtractNestedField` of kafka-connect-transform-common. Each sets fields to one value.

use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::High, doc).validator(Validator::NonEmpty)
}

pub(super) const NOW_KEYS: &[ConfigKey] =
    &[key("fields", Type::List, "The fields to set to the current time.")];
pub(super) const TOPIC_KEYS: &[ConfigKey] =
    &[key("field", Type::String, "The field to set to the topic name.")];
pub(super) const NESTED_KEYS: &[ConfigKey] = &[
    key("input.outer.field.name", Type::String, "The field with the nested struct."),
    key("input.inner.field.name", Type::String, "The field of that struct to copy."),
    key("output.field.name", Type::String, "The field for the copy."),
];

pub(super) fn make_now(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    make(part, config.list("fields").to_vec(), Source::Now)
}

pub(super) fn make_topic(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    make(part, vec![config.string("field").to_owned()], Source::Topic)
}

pub(super) fn make_nested(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let [outer, inner, output] = [0, 1, 2].map(|index| config.string(NESTED_KEYS[index].name).to_owned());
    make(part, vec![output], Source::Nested { outer, inner })
}

fn make(part: Part, names: Vec<String>, source: Source) -> Result<Box<dyn Transform>> {
    Ok(Box::new(AddField { part, names, source, schemas: SchemaCache::default() }))
}

enum Source {
    Now,
    Topic,
    Nested { outer: String, inner: String },
}

impl Source {
    fn value(&self, topic: &str, data: &SchemaAndValue) -> Result<Value> {
        let now = || jiff::Timestamp::now().as_millisecond();
        Ok(match self {
            // Without a schema, a timestamp is a number.
            Self::Now if data.schema.is_none() => Value::Int64(now()),
            Self::Now => Value::Timestamp(now()),
            Self::Topic => topic.into(),
            Self::Nested { outer, inner } => {
                let value = data
                    .value
                    .field(outer)
                    .and_then(|parent| if parent.is_null() { Some(parent) } else { parent.field(inner) });
                value
                    .cloned()
                    .ok_or_else(|| Error::data(format!("the record has no field {outer}.{inner}")))?
            }
        })
    }

    fn schema(&self, parent: &Schema) -> Result<SchemaRef> {
        Ok(SchemaRef::new(match self {
            Self::Now => Schema::timestamp(),
            Self::Topic => Schema::string().doc("Topic name"),
            Self::Nested { outer, inner } => {
                let schema = parent.fields().get(outer).and_then(|parent| {
                    let field = parent.fields().get(inner)?;
                    Some(Schema { optional: parent.optional || field.optional, ..(**field).clone() })
                });
                schema.ok_or_else(|| Error::data(format!("the schema has no field {outer}.{inner}")))?
            }
        }))
    }
}

struct AddField {
    part: Part,
    names: Vec<String>,
    source: Source,
    schemas: SchemaCache,
}

const PURPOSE: &str = "field insertion";

impl Transform for AddField {
    /// Sets each field in `names` to the source's value, replacing a field of that name. A null key or value passes
    /// unchanged.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        if self.part.of(&mut record).value.is_null() {
            return Ok(Some(record));
        }

        let data = std::mem::take(self.part.of(&mut record));
        let added = self.source.value(&record.topic, &data)?;
        *self.part.of(&mut record) = match data.schema {
            None => {
                let mut map = require_map(data.value, PURPOSE)?;
                map.extend(self.names.iter().map(|name| (name.as_str().into(), added.clone())));
                SchemaAndValue::schemaless(Value::Map(map))
            }
            Some(schema) => {
                let old = require_struct(data.value, PURPOSE)?;
                let mut new = Struct::new(self.schemas.of(&schema, |schema| {
                    let field = self.source.schema(schema)?;
                    let old = schema.fields().iter().map(|(name, field)| (name.clone(), field.clone()));
                    let new = self.names.iter().map(|name| (name.as_str().into(), field.clone()));

                    // `with_fields` keeps the schema's name, version, doc and parameters, but not whether it is
                    // optional.
                    Ok(Schema { optional: schema.optional, ..with_fields(schema, old.chain(new)) })
                })?);

                for (name, value) in old.iter().filter(|(name, _)| !self.names.iter().any(|own| own == name))
                {
                    new.put(name, value.clone())?;
                }
                self.names.iter().try_for_each(|name| new.put(name, added.clone()))?;
                new.into()
            }
        };
        Ok(Some(record))
    }
}
