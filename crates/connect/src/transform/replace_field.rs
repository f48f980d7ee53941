//! `ReplaceField`: drops and renames fields.

use std::collections::BTreeMap;

use super::extract_field::{DEFAULTS, or_default};
use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("exclude", Type::List, Importance::Medium, "Fields to exclude.").default(""),
    ConfigKey::new("include", Type::List, Importance::Medium, "Fields to keep; all if empty.").default(""),
    ConfigKey::new("renames", Type::List, Importance::Medium, "New names, as old:new.").default(""),
    DEFAULTS,
    ConfigKey::new("blacklist", Type::List, Importance::Low, "The older name of exclude.").default(""),
    ConfigKey::new("whitelist", Type::List, Importance::Low, "The older name of include.").default(""),
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let renames = config.list("renames").iter().map(|pair| match pair.split_once(':') {
        Some((old, new)) if !old.is_empty() && !new.is_empty() && !new.contains(':') => {
            Ok((old.to_owned(), new.to_owned()))
        }
        _ => Err(Error::config(format!(
            "Invalid value {pair} for configuration renames: Invalid rename mapping: {pair}"
        ))),
    });
    Ok(Box::new(ReplaceField {
        part,
        exclude: [config.list("exclude"), config.list("blacklist")].concat(),
        include: [config.list("include"), config.list("whitelist")].concat(),
        renames: renames.collect::<Result<_>>()?,
        defaults: config.boolean("replace.null.with.default"),
        schemas: SchemaCache::default(),
    }))
}

struct ReplaceField {
    part: Part,
    exclude: Vec<String>,
    include: Vec<String>,
    renames: BTreeMap<String, String>,
    defaults: bool,
    schemas: SchemaCache,
}

const PURPOSE: &str = "field replacement";

impl ReplaceField {
    fn stays(&self, name: &str) -> bool {
        !self.exclude.iter().any(|excluded| excluded == name)
            && (self.include.is_empty() || self.include.iter().any(|included| included == name))
    }

    fn renamed<'a>(&'a self, name: &'a str) -> &'a str {
        self.renames.get(name).map_or(name, String::as_str)
    }
}

impl Transform for ReplaceField {
    /// Drops and renames fields. With `self.defaults`, a null field of a struct takes its schema's default. A null key
    /// or value passes unchanged, and so does a map's entry whose key is not a string.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let part = self.part;
        let data = part.of(&mut record);
        if data.value.is_null() {
            return Ok(Some(record));
        }

        let value = std::mem::take(&mut data.value);
        let Some(schema) = &data.schema else {
            let map = require_map(value, PURPOSE)?.into_iter();
            let stay = map.filter(|(name, _)| name.as_str().is_none_or(|name| self.stays(name)));
            let renamed = stay.map(|(name, value)| match name.as_str() {
                Some(text) => (self.renamed(text).into(), value),
                None => (name, value),
            });
            data.value = Value::Map(Box::new(renamed.collect()));
            return Ok(Some(record));
        };

        // The cache is moved out for this call, because the closure borrows `self`.
        let mut schemas = std::mem::take(&mut self.schemas);
        let made = schemas.of(schema, |schema| {
            let stay = schema.fields().iter().filter(|(name, _)| self.stays(name));
            Ok(with_fields(schema, stay.map(|(name, field)| (self.renamed(name), field.clone()))))
        });
        self.schemas = schemas;

        let (made, value) = (made?, require_struct(value, PURPOSE)?);
        let fields =
            value.schema().fields().iter().zip(value.values()).filter(|((name, _), _)| self.stays(name));
        let values = fields.map(|((_, schema), value)| or_default(value, schema, self.defaults)).collect();
        *data = Struct::of(made, values)?.into();
        Ok(Some(record))
    }
}
