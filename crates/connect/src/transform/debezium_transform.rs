//! Iceberg's `DebeziumTransform`: replaces a change event with its row, and describes the change in the field `_cdc`.

use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[ConfigKey::new(
    "cdc.target.pattern",
    Type::String,
    Importance::Medium,
    "The value of _cdc.target, with {db} and {table}.",
)
.default("{db}.{table}")];

const CDC: &str = "_cdc";
const FIELDS: [&str; 6] = ["op", "ts", "offset", "source", "target", "key"];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    let pattern = config.string("cdc.target.pattern").to_owned();
    Ok(Box::new(DebeziumTransform { pattern, schemas: SchemaCache::default(), key_schema: None }))
}

struct DebeziumTransform {
    pattern: String,
    schemas: SchemaCache,
    /// The key's schema in the cached output schema.
    key_schema: Option<SchemaRef>,
}

impl DebeziumTransform {
    /// Returns the row with the field `_cdc` added. `metadata` has the values of [`FIELDS`].
    fn extend(
        &mut self,
        row: &Struct,
        key_schema: &Option<SchemaRef>,
        metadata: [Value; 6],
    ) -> Result<Struct> {
        if self.key_schema != *key_schema {
            (self.key_schema, self.schemas) = (key_schema.clone(), SchemaCache::default());
        }

        let schema = self.schemas.of(row.schema(), |schema| {
            let types = [
                Schema::string(),
                Schema::timestamp(),
                Schema::int64().optional(),
                Schema::string(),
                Schema::string(),
            ];
            let cdc = Schema::structure(
                FIELDS.into_iter().zip(types.map(SchemaRef::new).into_iter().chain(key_schema.clone())),
            );
            let fields = schema.fields().iter().map(|(name, field)| (name.clone(), field.clone()));
            Ok(with_fields(schema, fields.chain([(CDC.into(), cdc.into())])))
        })?;

        let cdc = schema.fields().get(CDC).expect("it was just added");
        let cdc = Struct::of(cdc.clone(), metadata.into_iter().take(cdc.fields().len()).collect())?;
        Struct::of(schema, row.values().iter().cloned().chain([cdc.into()]).collect())
    }
}

impl Transform for DebeziumTransform {
    /// Replaces a change event with its row and the field `_cdc`. A tombstone passes unchanged.
    fn apply(&mut self, mut record: ConnectRecord, offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let event = &record.value.value;
        if event.is_null() {
            return Ok(Some(record));
        }

        let invalid = || Error::data("the value is not a change event of Debezium for a single row");

        // Debezium's operations are create, snapshot read, update and delete. Iceberg's are insert, update and delete.
        let (operation, row) = match event.field("op").and_then(Value::as_str) {
            Some("c" | "r") => ("I", event.field("after")),
            Some("u") => ("U", event.field("after")),
            Some("d") => ("D", event.field("before")),
            _ => return Err(invalid()),
        };

        // The table is qualified by its schema if the source has schemas, as PostgreSQL does, and otherwise by its
        // database.
        let source = |name| event.field("source")?.field(name)?.as_str();
        let (database, table) = source("schema").or(source("db")).zip(source("table")).ok_or_else(invalid)?;
        let time = event.field("ts_ms").and_then(Value::as_i64).ok_or_else(invalid)?;
        let target = self.pattern.replace("{db}", database).replace("{table}", table);

        // The values are in the order of `FIELDS`.
        let metadata = |time| {
            [
                operation.into(),
                time,
                offset.into(),
                format!("{database}.{table}").into(),
                target.into(),
                record.key.value.clone(),
            ]
        };

        record.value = match row {
            Some(Value::Struct(row)) => {
                self.extend(row, &record.key.schema, metadata(Value::Timestamp(time)))?.into()
            }
            Some(Value::Map(row)) => {
                let mut row = row.clone();
                row.insert(CDC.into(), Value::map(FIELDS.into_iter().zip(metadata(time.into()))));
                SchemaAndValue::schemaless(Value::Map(row))
            }
            _ => return Err(invalid()),
        };
        Ok(Some(record))
    }
}
