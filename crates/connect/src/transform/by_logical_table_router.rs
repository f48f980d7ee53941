//! `ByLogicalTableRouter`: sends the changes of several tables to one topic, with common schema names and with keys that stay unique.

use std::collections::HashMap;
use std::sync::Arc;

use super::regex_router::Rename;
use super::schema_cache::SchemaCache;
use super::{Part, Transform, is_envelope, require_struct};
use crate::config::Importance::{High, Low};
use crate::config::{Config, ConfigKey, Type, Validator};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "topic.regex",
        Type::String,
        High,
        "Regular expression for the whole name of the topics to route.",
    ),
    ConfigKey::new(
        "topic.replacement",
        Type::String,
        High,
        "The new topic name; $1 is the first capture group.",
    ),
    ConfigKey::new(
        "key.enforce.uniqueness",
        Type::Boolean,
        Low,
        "Whether a field that identifies the table is added to each key.",
    )
    .default("true"),
    ConfigKey::new("key.field.name", Type::String, Low, "The name of that field.")
        .default("__dbz__physicalTableIdentifier"),
    ConfigKey::new(
        "key.field.regex",
        Type::String,
        Low,
        "Regular expression for the original topic name, which is that field's value.",
    )
    .null(),
    ConfigKey::new(
        "key.field.replacement",
        Type::String,
        Low,
        "That field's value if key.field.regex matches.",
    )
    .null(),
    ConfigKey::new(
        "schema.name.adjustment.mode",
        Type::String,
        Low,
        "With avro, characters that Avro forbids in schema names become underscores.",
    )
    .default("none")
    .validator(Validator::OneOf(&["none", "avro"])),
    ConfigKey::new(
        "logical.table.cache.size",
        Type::Int,
        Low,
        "Accepted for existing configurations: the schemas of all tables are cached.",
    )
    .default("16"),
];

const ROWS: [&str; 2] = ["before", "after"];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    let is_set = |name| !config.string(name).trim().is_empty();
    if is_set("key.field.regex") && !is_set("key.field.replacement") {
        return Err(Error::config(
            "Invalid value null for configuration key.field.replacement: key.field.regex needs it",
        ));
    }
    Ok(Box::new(Router {
        topic: Rename::new(config, "topic.regex", "topic.replacement")?,
        identifier: is_set("key.field.regex")
            .then(|| Rename::new(config, "key.field.regex", "key.field.replacement"))
            .transpose()?,
        key_field: config.boolean("key.enforce.uniqueness").then(|| config.string("key.field.name").into()),
        is_avro: config.string("schema.name.adjustment.mode") == "avro",
        routes: HashMap::new(),
    }))
}

struct Router {
    topic: Rename,
    identifier: Option<Rename>,
    key_field: Option<Arc<str>>,
    is_avro: bool,
    /// The routes, by original topic. The entry is `None` for a topic that is not routed.
    routes: HashMap<Arc<str>, Option<Route>>,
}

struct Route {
    topic: Arc<str>,
    namespace: String,
    identifier: String,
    key: SchemaCache,
    envelope: SchemaCache,
}

impl Router {
    fn route(&self, original: &str) -> Result<Option<Route>> {
        let Some(topic) = self.topic.of(original)?.filter(|topic| !topic.is_empty()) else { return Ok(None) };
        let identifier = self.identifier.as_ref().map(|rename| rename.of(original)).transpose()?.flatten();

        let is_allowed = |c: char| !self.is_avro || c.is_ascii_alphanumeric() || c == '.';
        let namespace: String = topic.chars().map(|c| if is_allowed(c) { c } else { '_' }).collect();
        let prefix =
            if self.is_avro && namespace.starts_with(|c: char| c.is_ascii_digit()) { "_" } else { "" };
        Ok(Some(Route {
            topic: topic.into(),
            namespace: format!("{prefix}{namespace}"),
            identifier: identifier.unwrap_or_else(|| original.to_owned()),
            key: SchemaCache::default(),
            envelope: SchemaCache::default(),
        }))
    }
}

impl Route {
    fn key(&mut self, key: Struct, field: Option<&Arc<str>>) -> Result<Struct> {
        let schema = self.key.of(key.schema(), |old| {
            if let Some(field) = field.filter(|field| old.fields().get(field).is_some()) {
                return Err(Error::data(format!(
                    "the key already has a field {field}; change key.field.name"
                )));
            }
            let fields = old.fields().iter().map(|(name, schema)| (name.clone(), schema.clone()));
            let kind =
                Schema::structure(fields.chain(field.map(|name| (name.clone(), Schema::string().into()))))
                    .kind;
            Ok(Schema { kind, ..old.clone() }.named(format!("{}.Key", self.namespace)))
        })?;

        let mut values = key.into_values();
        values.extend(field.map(|_| self.identifier.as_str().into()));
        Struct::of(schema, values)
    }

    fn envelope(&mut self, envelope: Struct) -> Result<Struct> {
        let schema = self.envelope.of(envelope.schema(), |old| {
            let field = |(name, schema): (&Arc<str>, &SchemaRef)| match ROWS.contains(&&**name) {
                true => {
                    (name.clone(), Schema::clone(schema).named(format!("{}.Value", self.namespace)).into())
                }
                false => (name.clone(), schema.clone()),
            };
            let kind = Schema::structure(old.fields().iter().map(field)).kind;
            Ok(Schema { kind, ..old.clone() }.named(format!("{}.Envelope", self.namespace)))
        })?;

        let values =
            schema.fields().iter().zip(envelope.into_values()).map(|((name, schema), value)| match value {
                Value::Struct(row) if ROWS.contains(&&**name) => {
                    Struct::of(schema.clone(), row.into_values()).map(Value::Struct)
                }
                value => Ok(value),
            });
        Struct::of(schema.clone(), values.collect::<Result<_>>()?)
    }
}

impl Transform for Router {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        if !self.routes.contains_key(&record.topic) {
            self.routes.insert(record.topic.clone(), self.route(&record.topic)?);
        }
        let Some(Some(route)) = self.routes.get_mut(&record.topic) else { return Ok(Some(record)) };

        record.topic = route.topic.clone();
        record.key = match record.key.value {
            Value::Null => SchemaAndValue::NULL,
            key => {
                route.key(require_struct(key, "routing by logical table")?, self.key_field.as_ref())?.into()
            }
        };
        if is_envelope(&record.value) {
            record.value =
                route.envelope(require_struct(record.value.value, "routing by logical table")?)?.into();
        }
        Ok(Some(record))
    }
}
