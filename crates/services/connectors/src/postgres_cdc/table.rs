//! A PostgreSQL table: converts its rows, which the server sends as text.

use std::borrow::Cow;

use connect::{ConnectRecord, Result, Value};

use super::columns::{Form, SqlType};
use super::config::Settings;
use super::source_info;
use crate::common::cdc::record_layout::{Field, Layout, Row};

/// A column as the catalog or the log describes it.
#[derive(Clone, Debug)]
pub(super) struct Described {
    pub(super) name: String,
    pub(super) kind: SqlType,
    pub(super) required: bool,
    /// Its position in the primary key.
    pub(super) key: Option<i32>,
    /// Its default, as an SQL expression.
    pub(super) default: Option<String>,
}

pub(super) struct Table {
    pub(super) layout: Layout,
    columns: Vec<(Described, Form)>,
    /// Whether the replica identity covers the key. If not, the key of an old row is unknown.
    pub(super) identity_has_key: bool,
    /// Whether it covers all captured columns.
    pub(super) identity_is_full: bool,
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
    pub(super) fn new(
        schema: &str,
        name: &str,
        described: Vec<Described>,
        settings: &Settings,
    ) -> Result<Self> {
        let forms: Vec<_> = described.iter().map(|column| Form::of(&column.kind, &settings.forms)).collect();
        let fields = described.iter().zip(&forms).map(|(column, form)| Field {
            name: &column.name,
            schema: &form.schema,
            required: column.required,
            default: column.default.as_deref().and_then(constant).and_then(|text| form.read(&text).ok()),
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
            identity_has_key: true,
            identity_is_full: true,
        })
    }

    /// Converts a row. An old row may have values only in the columns of the replica identity.
    pub(super) fn row(&self, cells: &[Cell<'_>], placeholder: &str) -> Result<Row> {
        let Layout { namespace, name, .. } = &self.layout;
        let read = |index: usize| {
            let (described, form) = &self.columns[index];
            let value = match cells.get(index) {
                Some(Cell::Text(text)) => form.read(text),
                Some(Cell::Unchanged) => form.unavailable(placeholder),
                _ if described.required => Ok(form.nothing()),
                _ => Ok(Value::Null),
            };
            value.map_err(|error| error.within(format!("{namespace}.{name}.{}", described.name)))
        };
        self.layout.row(read, |index| cells.get(index) == Some(&Cell::Unchanged))
    }

    pub(super) fn as_text(&self, cells: &[Cell<'_>]) -> ConnectRecord {
        self.layout.dead_letter(|index| match cells.get(index)? {
            Cell::Text(text) => Some(text.to_string()),
            _ => None,
        })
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
