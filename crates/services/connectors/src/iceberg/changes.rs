//! Upserts and deletes: what a record does to a table, and which columns identify its row.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use connect::{Config, ConnectRecord, Error, Result, Schema, SchemaRef, Struct, Value};
use iceberg::spec;

use super::metadata::Layout;
use super::rows::Converter;
use super::{failed, types};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Append,
    Upsert,
    Delete,
}

/// Returns the nested field at a dotted path, or `None` if the field is missing or null.
pub(super) fn field_at<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(value, |value, name| value.field(name)).filter(|value| !value.is_null())
}

#[derive(Default)]
pub(super) struct WriteMode {
    upserts: bool,
    cdc_field: Option<String>,
}

impl WriteMode {
    pub(super) fn of(config: &Config) -> Self {
        let cdc_field =
            config.optional("iceberg.tables.cdc-field").filter(|field| !field.is_empty()).map(str::to_owned);
        Self { upserts: config.boolean("iceberg.tables.upsert-mode-enabled"), cdc_field }
    }

    pub(super) fn applies_deletes(&self) -> bool {
        self.upserts || self.cdc_field.is_some()
    }

    /// Returns what a record's value does to the table, or `None` for a tombstone if the table is only appended to. An
    /// insert counts as an upsert, because a source can send an insert twice.
    pub(super) fn operation(&self, value: &Value) -> Result<Option<Operation>> {
        let operation = match &self.cdc_field {
            None if !self.upserts => return Ok((!value.is_null()).then_some(Operation::Append)),
            _ if value.is_null() => Operation::Delete,
            None if field_at(value, "_cdc.op").and_then(Value::as_str) == Some("D") => Operation::Delete,
            None => Operation::Upsert,
            Some(field) => {
                match &*field_at(value, field).unwrap_or(&Value::Null).to_string().to_ascii_lowercase() {
                    "i" | "insert" | "u" | "update" | "c" | "r" | "false" => Operation::Upsert,
                    "d" | "delete" | "true" => Operation::Delete,
                    other => {
                        return Err(Error::data(format!(
                            "the cdc-field {field} is '{other:.40}', and not I, U or D"
                        )));
                    }
                }
            }
        };
        Ok(Some(operation))
    }
}

/// The columns that identify a row.
pub(super) struct IdColumns {
    /// The positions of the id columns among the table's columns, ascending.
    pub(super) indexes: Vec<usize>,
    pub(super) columns: SchemaRef,
    pub(super) schema: spec::SchemaRef,
    /// The sorted names of the key's fields, if the id columns were taken from a record's key.
    key_fields: Option<Vec<String>>,
    /// Whether a key has differed from its row's id.
    pub(super) has_other_keys: AtomicBool,
}

fn field_names(key: &Value) -> Vec<String> {
    let mut names: Vec<_> = types::members(key).into_iter().map(|(name, ..)| name).collect();
    names.sort();
    names
}

impl IdColumns {
    /// Takes the configured columns, or else the table's identifier fields, or else the fields of the record's key.
    pub(super) fn new(
        configured: &[String],
        layout: &Layout,
        key: &Value,
        converter: &Converter<'_>,
    ) -> Result<Self> {
        let declared: Vec<_> = layout
            .schema
            .identifier_field_ids()
            .filter_map(|id| layout.schema.name_by_field_id(id))
            .map(str::to_owned)
            .collect();
        let key_fields = (configured.is_empty() && declared.is_empty()).then(|| field_names(key));
        let names =
            key_fields.as_deref().unwrap_or(if configured.is_empty() { &declared } else { configured });
        if names.is_empty() {
            return Err(Error::data(
                "the record's key has no fields that identify its row; set iceberg.tables.default-id-columns. A captured table needs a replica identity that covers them",
            ));
        }

        // A delete finds its rows by equality, for which Iceberg allows only primitive columns that are not
        // floating-point.
        let fields = layout.schema.as_struct().fields();
        let index = |name: &String| {
            let is_comparable = |index: &usize| {
                fields[*index].field_type.is_primitive() && !fields[*index].field_type.is_floating_type()
            };
            let index = converter.column_index(name, &layout.columns).filter(is_comparable);
            index.ok_or_else(|| {
                Error::data(format!("the id column {name} is missing, nested, or of a floating-point type"))
            })
        };
        let mut indexes: Vec<_> = names.iter().map(index).collect::<Result<_>>()?;
        indexes.sort_unstable();
        indexes.dedup();

        let columns = layout.columns.fields().iter().enumerate().filter(|(index, _)| indexes.contains(index));
        let columns =
            Schema::structure(columns.map(|(_, (name, column))| (name.clone(), column.clone()))).into();
        let schema = spec::Schema::builder()
            .with_fields(indexes.iter().map(|index| fields[*index].clone()))
            .build()
            .map_err(failed)?;
        Ok(Self { indexes, columns, schema: Arc::new(schema), key_fields, has_other_keys: false.into() })
    }

    /// Fails if the key has fields, but lacks an id column. Change capture reports the old values only of a key's
    /// fields, so other columns cannot find the row of a change.
    pub(super) fn check_within(&self, key: &Value, converter: &Converter<'_>) -> Result<()> {
        let in_key: Vec<_> =
            field_names(key).iter().map(|name| converter.column_index(name, &self.columns)).collect();
        match self
            .columns
            .fields()
            .iter()
            .enumerate()
            .find(|(index, _)| !in_key.is_empty() && !in_key.contains(&Some(*index)))
        {
            Some((_, (name, _))) => Err(Error::data(format!(
                "the id column {name} is not in the record's key, so changes could miss their rows; add it to the source's message.key.columns"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the id of the row that a record changes. `row` is the converted value of an upsert.
    pub(super) fn id(
        &self,
        record: &ConnectRecord,
        row: Option<&Value>,
        converter: &mut Converter<'_>,
    ) -> Result<Value> {
        let (key, value) = (&record.key, &record.value);
        if self.key_fields.as_ref().is_some_and(|known| *known != field_names(&key.value)) {
            return Err(Error::data(
                "the record's key has other fields than earlier ones; set iceberg.tables.default-id-columns",
            ));
        }

        // `only` is the id column, if there is exactly one. `key_fields` is set if the id columns were taken from a
        // record's key.
        let only = if self.indexes.len() == 1 { self.columns.fields().iter().next() } else { None };
        let id = match (row, &key.value, only) {
            (Some(Value::Struct(row)), ..) => Struct::of(
                self.columns.clone(),
                self.indexes.iter().map(|index| row.values()[*index].clone()).collect(),
            )?
            .into(),

            // A delete that has a value takes the id from there, unless the key is known to be the id.
            _ if !value.value.is_null()
                && (self.key_fields.is_none() || self.has_other_keys.load(Relaxed)) =>
            {
                converter.convert(&value.value, None, &self.columns)?
            }

            // The id must now come from the key. That is refused if keys have differed from ids, or if this key looks
            // like JSON or a struct that was read as plain text.
            (_, plain, _)
                if self.has_other_keys.load(Relaxed)
                    || plain
                        .as_str()
                        .is_some_and(|text| text.starts_with(['{', '"']) || text.starts_with("Struct{")) =>
            {
                return Err(Error::data(
                    "the tombstone's key is not the id of its row; is key.converter right, and does it encode dates and decimals like value.converter? After correcting it, reset the offsets",
                ));
            }
            (_, Value::Struct(_) | Value::Map(_), _) | (.., None) => {
                converter.convert(&key.value, None, &self.columns)?
            }
            (_, plain, Some((_, column))) => Struct::of(
                self.columns.clone(),
                vec![converter.convert(plain, key.schema.as_deref(), column)?],
            )?
            .into(),
        };

        if let Value::Struct(id) = &id
            && let Some((name, _)) = id.iter().find(|(_, value)| value.is_null())
        {
            return Err(Error::data(format!("the id column {name} has no value")));
        }

        // A tombstone has only its key. Once a key has differed from its row's id, tombstones are refused above.
        let mut is_other_key = || match (&key.value, only) {
            (Value::Struct(_) | Value::Map(_), _) => {
                converter.convert(&key.value, None, &self.columns).ok().as_ref() != Some(&id)
            }
            (Value::Null, _) | (_, None) => false,
            (plain, Some((name, column))) => {
                converter.convert(plain, key.schema.as_deref(), column).ok().as_ref() != id.field(name)
            }
        };
        if row.is_some() && is_other_key() {
            self.has_other_keys.store(true, Relaxed);
        }
        Ok(id)
    }

    /// Returns the field ids of the id columns, if those were taken from a record's key.
    pub(super) fn chosen_by_key(&self) -> Option<Vec<i32>> {
        self.key_fields
            .as_ref()
            .map(|_| self.schema.as_struct().fields().iter().map(|field| field.id).collect())
    }
}
