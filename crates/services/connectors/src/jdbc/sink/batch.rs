//! Groups consecutive records into multi-row statements.
//!
//! Invariant: the statements have the effect of the records in their order. Nothing is reordered or merged, because foreign keys,
//! unique indexes and triggers can observe every step.

use std::collections::HashSet;
use std::sync::Arc;

use connect::{Result, SinkRecord, Value};

use super::auto_create_evolve::Structure;
use super::fields_and_primary_key::{Columns, Form};
use super::rounding_check::Digits;
use crate::common::cdc::types::is_placeholder;
use crate::jdbc::database::{Changes, Database, InsertMode, Target};
use crate::jdbc::dialect::{Dialect, Writing};

#[derive(Default)]
pub(super) struct Batches {
    statements: Vec<Changes>,
    mapping: Option<Mapping>,
    /// What the rows of the last statement share, while it can take more.
    shape: Option<Shape>,
    /// The keys in the last statement, which may change each row once.
    keys: HashSet<Vec<Value>>,
}

/// How records of one topic and form map to a table.
struct Mapping {
    topic: Arc<str>,
    form: Form,
    table: String,
    /// For each column of the form. `None`: the table lacks it and the value is null.
    targets: Vec<Option<(Target, Option<Digits>)>>,
    writing: Writing,
}

#[derive(PartialEq)]
struct Shape {
    is_delete: bool,
    /// Columns for which change capture sent its placeholder.
    unchanged: Vec<usize>,
}

impl Batches {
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
                && if is_delete { mapping.form.fits_key(record) } else { mapping.form.fits(record) }
        };
        if !self.mapping.as_ref().is_some_and(fits) {
            check_unwrapped(&record.record.value.value)?;
            let (topic, form) = (record.record.topic.clone(), columns.form(record)?);
            let (table, targets) = structure.prepare(&structure.table_of(&topic), &form, database).await?;
            let targets = targets
                .into_iter()
                .map(|target| {
                    target.map(|target| {
                        let digits = Digits::of(&target.kind);
                        (target, digits)
                    })
                })
                .collect();
            (self.mapping, self.shape) =
                (Some(Mapping { topic, form, table, targets, writing: structure.writing() }), None);
        }
        let mapping = self.mapping.as_ref().expect("it was just set");
        let (row, shape) = mapping.row(record, is_delete, columns)?;
        let keys = mapping.form.keys;
        if columns.mode == InsertMode::Update && !is_delete && row.len() == keys {
            return Ok(());
        }
        if self.shape.as_ref() != Some(&shape) || self.keys.contains(&row[..keys]) {
            self.statements.push(mapping.statement(&shape, columns.mode));
            self.shape = Some(shape);
            self.keys.clear();
        }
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

/// Refuses the envelope of `JsonConverter`, which would become a row with the columns `schema` and `payload`.
fn check_unwrapped(value: &Value) -> Result<()> {
    let kind = value.field("schema").and_then(|schema| schema.field("type")?.as_str());
    if kind == Some("struct")
        && matches!(value, Value::Map(map) if map.len() == 2 && map.contains_key("payload"))
    {
        return Err(connect::Error::data(
            "the value is a schema with a payload: set value.converter=JsonConverter and value.converter.schemas.enable=true",
        ));
    }
    Ok(())
}

impl Mapping {
    fn row(&self, record: &SinkRecord, is_delete: bool, settings: &Columns) -> Result<(Vec<Value>, Shape)> {
        let values =
            self.form.values(record, if is_delete { self.form.keys } else { self.form.columns.len() });
        let (mut row, mut unchanged) = (Vec::with_capacity(values.len()), Vec::new());
        for (index, mut value) in values.into_iter().enumerate() {
            let Some((target, digits)) = &self.targets[index] else { continue };
            if index >= self.form.keys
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
            if let Some(meaning) =
                self.form.columns[index].meaning.filter(|meaning| meaning.suits(&target.kind, *digits))
            {
                meaning.apply(&mut value, &self.writing);
            }
            // SQLite stores a value as it is, whatever the column's type.
            if let Some(digits) = digits.filter(|_| self.writing.dialect != Dialect::Sqlite) {
                digits.check(&value, target)?;
            }
            row.push(value);
        }
        Ok((row, Shape { is_delete, unchanged }))
    }

    fn statement(&self, shape: &Shape, mode: InsertMode) -> Changes {
        let columns = self.targets.iter().enumerate().filter_map(|(index, target)| {
            Some(Target { unchanged: shape.unchanged.contains(&index), ..target.as_ref()?.0.clone() })
        });
        let columns = columns.filter(|column| !(column.unchanged && mode == InsertMode::Update)).collect();
        Changes { table: self.table.clone(), mode, keys: self.form.keys, columns, ..Changes::default() }
    }
}
