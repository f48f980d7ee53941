//! Groups consecutive records into multi-row statements.
//!
//! Invariant: the statements have the effect of the records in their order. Nothing is reordered or merged, because foreign keys,
//! unique indexes and triggers can observe every step.

use std::collections::HashSet;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect::{Result, SinkRecord, Value, Warnings};

use super::auto_create_evolve::Structure;
use super::changed_columns::{Capacity, is_fractional_kind};
use super::debezium_types::SemanticType;
use super::fields_and_primary_key::{Column, Columns, RowLayout};
use super::rounding_check::Digits;
use crate::common::cdc::types::is_placeholder;
use crate::jdbc::database::{Changes, Database, InsertMode, Target};
use crate::jdbc::dialect::{Dialect, SqlFormatter};

#[derive(Default)]
pub(super) struct Batches {
    statements: Vec<Changes>,
    mapping: Option<Mapping>,
    /// What the rows of the last statement have in common, or `None` if that statement can take no more rows.
    shape: Option<Shape>,
    /// The keys in the last statement. One statement must not change a row twice.
    keys: HashSet<Vec<Value>>,
}

/// How the records of one topic and one column layout map to a table.
struct Mapping {
    topic: Arc<str>,
    layout: RowLayout,
    table: String,
    /// The table's column for each column of the layout, or `None` if the table lacks the column and the value is
    /// null.
    targets: Vec<Option<(Target, Option<Digits>)>>,
    /// What each column of the layout can hold, or `None` if the check of its values is left to the database.
    capacities: Vec<Option<Capacity>>,
    formatter: SqlFormatter,
}

enum Mapped {
    Row(Vec<Value>, Shape),
    /// This column must get this SQL type before it can hold its value.
    TooNarrow(Target, String),
}

#[derive(PartialEq)]
struct Shape {
    is_delete: bool,
    /// The indexes of the columns for which change capture sent its placeholder.
    unchanged: Vec<usize>,
}

impl Batches {
    /// Adds a record to the last statement, or to a new one. May create or alter the record's table.
    pub(super) async fn add(
        &mut self,
        record: &SinkRecord,
        columns: &Columns,
        structure: &mut Structure,
        database: &mut dyn Database,
    ) -> Result<()> {
        let is_delete = record.record.value.value.is_null() && columns.deletes;
        let fits = |mapping: &Mapping| {
            mapping.topic == record.record.topic
                && if is_delete { mapping.layout.fits_key(record) } else { mapping.layout.fits(record) }
        };
        if !self.mapping.as_ref().is_some_and(fits) {
            // `check_unwrapped` reports a value that is still in `JsonConverter`'s envelope, and would become the
            // columns `schema` and `payload`.
            check_unwrapped(&record.record.value.value, &columns.warnings)?;
            let (topic, layout) = (record.record.topic.clone(), columns.layout(record)?);
            // MySQL needs no key, because any unique index finds the row.
            if layout.keys == 0
                && columns.mode != InsertMode::Insert
                && structure.formatter().dialect == Dialect::PostgreSql
            {
                return Err(connect::Error::data(
                    "the key has no fields that could find a row; set pk.mode=record_value and pk.fields, or insert.mode=insert",
                ));
            }

            let (table, targets) = structure.prepare(&structure.table_of(&topic), &layout, database).await?;

            // A column has a capacity only if a value that it cannot hold means that the source's type has changed.
            let follows_types = structure.follows_types_of(&layout);
            let capacity =
                |target: &Option<Target>| Capacity::of(&target.as_ref().filter(|_| follows_types)?.kind);
            let capacities = targets.iter().map(capacity).collect();
            let targets = targets
                .into_iter()
                .map(|target| {
                    target.map(|target| {
                        let digits = Digits::of(&target.kind);
                        (target, digits)
                    })
                })
                .collect();
            self.mapping =
                Some(Mapping { topic, layout, table, targets, capacities, formatter: structure.formatter() });
            self.shape = None;
        }

        let mapping = self.mapping.as_ref().expect("it was just set");
        let (row, shape) = match mapping.row(record, is_delete, columns)? {
            Mapped::Row(row, shape) => (row, shape),
            Mapped::TooNarrow(column, kind) => {
                structure.widen(&structure.table_of(&mapping.topic), &column, &kind, database).await?;

                // The mapping has the column's old type, so it is dropped, and the record is added again with a new
                // one.
                self.mapping = None;
                return Box::pin(self.add(record, columns, structure, database)).await;
            }
        };

        let keys = mapping.layout.keys;

        // An update of nothing but the key changes nothing.
        if columns.mode == InsertMode::Update && !is_delete && row.len() == keys {
            return Ok(());
        }

        // The rows of a statement have one shape: all or none are deletes, and they leave the same columns unchanged.
        // One statement must not change a row twice.
        if self.shape.as_ref() != Some(&shape) || self.keys.contains(&row[..keys]) {
            self.statements.push(mapping.statement(&shape, columns.mode));
            self.shape = Some(shape);
            self.keys.clear();
        }

        // Only updates and upserts must not meet a key twice in one statement, so the keys of plain inserts are not
        // tracked.
        if columns.mode != InsertMode::Insert {
            self.keys.insert(row[..keys].to_vec());
        }
        let statement = self.statements.last_mut().expect("a shape has a statement");
        if is_delete {
            statement.deletes.push(row)
        } else {
            statement.rows.push(row)
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Vec<Changes> {
        self.statements
    }
}

/// Reports the envelope of `JsonConverter`, which becomes a row with the columns `schema` and `payload`.
fn check_unwrapped(value: &Value, warnings: &Warnings) -> Result<()> {
    let kind = value.field("schema").and_then(|schema| schema.field("type")?.as_str());
    if kind == Some("struct")
        && matches!(value, Value::Map(map) if map.len() == 2 && map.contains_key("payload"))
    {
        let problem = "it is a schema with a payload, which needs value.converter=JsonConverter and value.converter.schemas.enable=true";
        warnings.lossy_record("a value", problem, "these two become the columns")?;
    }
    Ok(())
}

impl Mapping {
    /// Converts a record to the values of a statement's row, which for a delete are only those of the key. Returns
    /// `TooNarrow` instead if a column needs a wider type first.
    fn row(&self, record: &SinkRecord, is_delete: bool, settings: &Columns) -> Result<Mapped> {
        let values =
            self.layout.values(record, if is_delete { self.layout.keys } else { self.layout.columns.len() });
        let (mut row, mut unchanged) = (Vec::with_capacity(values.len()), Vec::new());
        // A schema header on a schemaless value shows that an application has rewritten a captured row.
        let has_lost_schema =
            settings.follows_source && self.layout.is_inferred() && record.has_schema_header();

        for (index, mut value) in values.into_iter().enumerate() {
            // A field has no target if the table lacks its column and its value is null.
            let Some((target, digits)) = &self.targets[index] else { continue };
            // A null key from a view is refused here, because SQLite would accept it and add another row for each
            // update. That does not concern a delete, which adds no row, or a plain insert, which always adds one.
            if index < self.layout.keys
                && value.is_null()
                && !is_delete
                && settings.mode != InsertMode::Insert
                && self.layout.has_view_key()
            {
                return Err(connect::Error::data(format!(
                    "the view has a row whose {} is null, which a primary key cannot be; group by coalesce(…) in the view, or skip such rows with errors.tolerance=all",
                    target.name
                )));
            }

            // Change capture sends a placeholder for a large value that an update has left unchanged. After a change
            // of key, no row under the new key has that value.
            if index >= self.layout.keys
                && settings.mode != InsertMode::Insert
                && is_placeholder(&value, &settings.placeholder)
            {
                if record.record.headers.last("__debezium.oldkey").is_some() {
                    return Err(connect::Error::data(format!(
                        "the row's key has changed, and the event lacks the large value of {}; give the source table REPLICA IDENTITY FULL",
                        target.name
                    )));
                }
                unchanged.push(index);
                // An upsert still needs a valid value, in case the row is new.
                match settings.mode {
                    InsertMode::Update => {}
                    _ if target.nullable => row.push(Value::Null),
                    _ if target.kind.starts_with("json") => {
                        row.push(crate::common::json::text(&value).into())
                    }
                    _ => row.push(value),
                }
                continue;
            }

            // A duration that has lost its schema is a count of microseconds, which PostgreSQL would read as seconds.
            if has_lost_schema && SemanticType::Duration.suits(&target.kind, *digits) {
                SemanticType::Duration.apply(&mut value, &self.formatter);
            }
            self.convert(&mut value, &self.layout.columns[index], target, *digits, settings);
            if let Some(kind) = self.wider_type(index, &value) {
                return Ok(Mapped::TooNarrow(target.clone(), kind));
            }
            // SQLite stores a value as it is, whatever the column's type.
            if let Some(digits) = digits.filter(|_| self.formatter.dialect != Dialect::Sqlite) {
                digits.check(&value, &self.table, target, index < self.layout.keys, &settings.warnings)?;
            }
            row.push(value);
        }
        Ok(Mapped::Row(row, Shape { is_delete, unchanged }))
    }

    /// Returns the type that a column needs, unless it holds the value. Without a schema, only a fraction after whole numbers counts.
    fn wider_type(&self, index: usize, value: &Value) -> Option<String> {
        let capacity = self.capacities[index]?;
        let counts = !self.layout.is_inferred()
            || matches!(capacity, Capacity::Integer(_)) && is_fractional_kind(value);
        let dialect = self.formatter.dialect;
        (counts && !capacity.holds(value, dialect))
            .then(|| capacity.widened(value, self.layout.columns[index].declared.as_deref(), dialect))
    }

    /// Gives a value the form that its column reads.
    fn convert(
        &self,
        value: &mut Value,
        column: &Column,
        target: &Target,
        digits: Option<Digits>,
        settings: &Columns,
    ) {
        if settings.follows_source {
            // SQLite has no types for dates and times. ISO 8601 text keeps microseconds, and SQLite's date functions
            // read it.
            if self.formatter.dialect == Dialect::Sqlite && digits != Some(Digits::Integer) {
                if let Some(text) = connect::converter::iso_8601(column.declared.as_deref(), value) {
                    *value = text.into();
                }
                if value.as_str().is_some() {
                    return;
                }
            }
            self.adapt_text(value, target, settings);
        }
        if let Some(semantic_type) =
            column.semantic_type.filter(|semantic_type| semantic_type.suits(&target.kind, digits))
        {
            semantic_type.apply(value, &self.formatter);
        }
    }

    /// Handles text that stands for something else in a column of this type.
    fn adapt_text(&self, value: &mut Value, target: &Target, settings: &Columns) {
        let Some(text) = value.as_str() else { return };
        let warn = |message: &str| {
            settings.warnings.warn(&format!("a value of {}.{}", self.table, target.name), message)
        };
        match target.kind.as_str() {
            // Change capture sends an empty string or the placeholder for a value that it lacks.
            "json" | "jsonb" | "uuid" if text.is_empty() || text == settings.placeholder => {
                warn("the record lacks it, so it is null");
                *value = Value::Null;
            }
            "bytea" | "longblob" | "blob" | "BLOB" if self.layout.is_inferred() => {
                if let Ok(bytes) = STANDARD.decode(text) {
                    warn("it is text without a schema, and is decoded as Base64");
                    *value = bytes.into();
                }
            }
            _ => {}
        }
    }

    fn statement(&self, shape: &Shape, mode: InsertMode) -> Changes {
        let columns = self.targets.iter().enumerate().filter_map(|(index, target)| {
            Some(Target { unchanged: shape.unchanged.contains(&index), ..target.as_ref()?.0.clone() })
        });
        let columns = columns.filter(|column| !(column.unchanged && mode == InsertMode::Update)).collect();
        Changes { table: self.table.clone(), mode, keys: self.layout.keys, columns, ..Changes::default() }
    }
}
