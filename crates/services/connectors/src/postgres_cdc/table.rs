//! A PostgreSQL table: converts its rows, which the server sends as text.

use std::borrow::Cow;

use connect::{ConnectRecord, Error, Release, Result, Value, Warnings};

use super::columns::{ColumnFormat, SqlType};
use super::config::Settings;
use super::source_info;
use crate::common::cdc::record_layout::{Field, Layout, Row};

/// A column as the catalog or the log describes it.
#[derive(Clone, Debug)]
pub(super) struct ColumnDescription {
    pub(super) name: String,
    pub(super) kind: SqlType,
    pub(super) required: bool,
    /// The column's position in the primary key.
    pub(super) key: Option<i32>,
    /// The column's default, as an SQL expression.
    pub(super) default: Option<String>,
}

pub(super) struct Table {
    pub(super) layout: Layout,
    columns: Vec<(ColumnDescription, ColumnFormat)>,
    warnings: Warnings,
    /// Whether each column is part of the replica identity.
    pub(super) identity: Vec<bool>,
    /// Whether the replica identity covers the key. If not, the key of an old row is unknown.
    pub(super) identity_has_key: bool,
    /// Whether the replica identity covers all captured columns.
    pub(super) identity_is_full: bool,
    /// Whether two rows can have the same key within a transaction.
    pub(super) has_deferrable_key: bool,
    /// The name, type OID and type modifier of each column, as the Relation message gave them.
    pub(super) logged_columns: Vec<(String, u32, i32)>,
    /// Whether a change of this table has been streamed. The log also describes a partition whose changes go to its
    /// root.
    pub(super) is_used: bool,
}

/// A value as the server sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    Null,
    /// A TOAST value that did not change.
    Unchanged,
    Text(Cow<'a, str>),
}

impl Table {
    /// Builds the layout of a table's records. The replica identity counts as full until the caller sets it from a
    /// Relation message.
    pub(super) fn new(
        schema: &str,
        name: &str,
        described: Vec<ColumnDescription>,
        settings: &Settings,
    ) -> Result<Self> {
        let forms: Vec<_> =
            described.iter().map(|column| ColumnFormat::of(&column.kind, &settings.forms)).collect();
        let fields = described.iter().zip(&forms).map(|(column, form)| Field {
            name: &column.name,
            schema: &form.schema,
            required: column.required,
            default: schema_default(column, form, settings.created_by),
            key: column.key,
        });
        let layout = Layout::new(
            schema,
            name,
            &fields.collect::<Vec<_>>(),
            &settings.selection,
            &source_info::SOURCE,
        )?;
        Ok(Self {
            layout,
            columns: described.into_iter().zip(forms).collect(),
            warnings: settings.selection.warnings.clone(),
            identity: Vec::new(),
            identity_has_key: true,
            identity_is_full: true,
            has_deferrable_key: false,
            logged_columns: Vec::new(),
            is_used: false,
        })
    }

    /// Makes the columns optional in which a change has a null. The catalog is newer than the log, so a NOT NULL in
    /// the catalog may not have applied to this change yet.
    pub(super) fn allow_nulls(
        &mut self,
        old: &[Cell<'_>],
        new: &[Cell<'_>],
        settings: &Settings,
    ) -> Result<()> {
        let mut is_changed = false;
        for (index, (column, _)) in self.columns.iter_mut().enumerate() {
            let is_null = |cells: &[Cell<'_>]| matches!(cells.get(index), Some(Cell::Null));
            if column.required
                && column.key.is_none()
                && (is_null(new) || is_null(old) && self.identity[index])
            {
                column.required = false;
                is_changed = true;
            }
        }
        if is_changed {
            let described = self.columns.iter().map(|(column, _)| column.clone()).collect();
            self.layout = Self::new(&self.layout.namespace, &self.layout.name, described, settings)?.layout;
        }
        Ok(())
    }

    /// Converts a row. An old row may have values only in the columns of the replica identity.
    pub(super) fn row(&self, cells: &[Cell<'_>], placeholder: &str) -> Result<Row> {
        let read = |index: usize| {
            let (described, form) = &self.columns[index];
            match cells.get(index) {
                Some(Cell::Text(text)) => {
                    form.read(text).or_else(|error| self.substitute(index, text, error))
                }
                Some(Cell::Unchanged) => {
                    form.unavailable(placeholder).map_err(|error| error.within(self.path(index)))
                }
                _ if described.required => Ok(form.zero_value()),
                _ => Ok(Value::Null),
            }
        };
        self.layout.row(read, |index| cells.get(index) == Some(&Cell::Unchanged))
    }

    /// Returns what stands in for a value that its field cannot hold.
    fn substitute(&self, index: usize, text: &str, error: Error) -> Result<Value> {
        let (described, form) = &self.columns[index];
        let (value, outcome) = match form.approximate(text) {
            Some(approximation) => approximation,
            // Rows with the same substitute as their key would overwrite each other.
            None if self.layout.key.contains(&index) => return Err(error.within(self.path(index))),
            None if !described.required => (Value::Null, "it becomes null"),
            None if described.kind.element.is_some() => (form.zero_value(), "it becomes empty"),
            // A zero would pass for a real value. Debezium stops here too.
            None => return Err(error.within(self.path(index))),
        };
        self.warnings.lossy_record(&self.path(index), error, outcome)?;
        Ok(value)
    }

    pub(super) fn column_name(&self, index: usize) -> &str {
        self.columns.get(index).map_or("", |(column, _)| &column.name)
    }

    fn path(&self, index: usize) -> String {
        format!("{}.{}.{}", self.layout.namespace, self.layout.name, self.columns[index].0.name)
    }

    /// Returns the dead letter for a row that cannot be converted, with its values as text.
    pub(super) fn as_text(&self, cells: &[Cell<'_>]) -> ConnectRecord {
        self.layout.dead_letter(|index| match cells.get(index)? {
            Cell::Text(text) => Some(text.to_string()),
            _ => None,
        })
    }
}

/// Returns a column's default for its Connect schema. As in Debezium, a computed default such as `now()` appears as a
/// placeholder, which lets a schema with the new column read older records.
fn schema_default(column: &ColumnDescription, form: &ColumnFormat, created_by: Release) -> Option<Value> {
    let value = constant(column.default.as_deref()?).and_then(|text| form.read(&text).ok());
    if value.is_some() || column.key.is_some() || created_by < Release::V1_1 {
        return value;
    }
    match column.kind.name.as_str() {
        "uuid" => Some("00000000-0000-0000-0000-000000000000".into()),
        "json" | "jsonb" => Some("{}".into()),
        "timestamptz" => form.read("1970-01-01 00:00:00+00").ok(),
        "interval" => form.read("PT0S").ok(),
        "numeric" => form.read("0").ok(),
        _ => Some(form.zero_value()),
    }
}

/// The text of a constant expression: `true`, `1.5` or `'it''s'::text`.
fn constant(expression: &str) -> Option<String> {
    match expression {
        "true" | "false" => Some(expression[..1].to_owned()),
        _ if expression.parse::<f64>().is_ok() => Some(expression.to_owned()),
        _ => Some(expression.strip_prefix('\'')?.rsplit_once("'::")?.0.replace("''", "'")),
    }
}
