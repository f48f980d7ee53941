//! A MySQL table: converts its rows, and builds the records that are not rows.

use std::sync::Arc;

use connect::{ConnectRecord, Error, Result, Schema, SchemaAndValue, Struct, Value, Warnings};

use super::code_page::CodePage;
use super::columns::{Cell, Column, InvalidDates, Modes, Type};
use super::config::Settings;
use crate::common::cdc::envelope::now_micros;
use crate::common::cdc::record_layout::{Field, Layout, Row, topic_name};

pub(super) struct Table {
    pub(super) layout: Layout,
    columns: Vec<Column>,
    modes: Modes,
    warnings: Warnings,
    /// The code page of each column, for text from the binlog. The list is empty for a snapshot, whose text the server
    /// converts.
    pub(super) code_pages: Vec<Option<Arc<CodePage>>>,
}

impl Table {
    /// Builds the layout of a table's records. A default that cannot be converted is left out of the schema.
    pub(super) fn new(database: &str, name: &str, columns: Vec<Column>, settings: &Settings) -> Result<Self> {
        let modes = settings.modes;
        let schemas: Vec<_> = columns.iter().map(|column| column.kind.schema(modes)).collect();
        let fields = columns.iter().zip(&schemas).map(|(column, schema)| {
            // The catalog shows the defaults of these types in notations of its own.
            let is_readable = !matches!(
                column.kind,
                Type::Bit(_) | Type::Binary(_) | Type::Point | Type::Geometry | Type::Vector
            );
            let default = column.default.as_ref().filter(|_| is_readable).and_then(|text| {
                column
                    .value(
                        &Cell::Text(text.as_bytes()),
                        Modes { invalid_dates: InvalidDates::Replaced, ..modes },
                    )
                    .ok()
            });
            // As in Debezium, a default such as CURRENT_TIMESTAMP appears as the epoch. That default lets a schema
            // with the new column read older records.
            let default = default.or_else(|| {
                column.has_computed_time.then(|| column.value(&Cell::Micros(0), modes).ok()).flatten()
            });
            Field { name: &column.name, schema, required: column.required, default, key: column.key }
        });

        let layout =
            Layout::new(database, name, &fields.collect::<Vec<_>>(), &settings.selection, &settings.source)?;
        Ok(Self {
            layout,
            columns,
            modes,
            warnings: settings.selection.warnings.clone(),
            code_pages: Vec::new(),
        })
    }

    pub(super) fn row(&self, cells: &[Cell<'_>]) -> Result<Row> {
        let read = |index: usize| {
            let column = &self.columns[index];
            let cell = cells.get(index).unwrap_or(&Cell::Null);
            if let (Cell::Bytes(bytes), Some(Some(page))) = (cell, self.code_pages.get(index))
                && let Some(text) = page.decode(bytes)
            {
                return Ok(text.into());
            }
            column.value(cell, self.modes).or_else(|error| self.substitute(column, cell, error))
        };
        self.layout.row(read, |_| false)
    }

    /// Returns the value that stands in for an invalid date, or else `error` with the column's name.
    fn substitute(&self, column: &Column, cell: &Cell<'_>, error: Error) -> Result<Value> {
        let path = format!("{}.{}.{}", self.layout.namespace, self.layout.name, column.name);
        let replacing = Modes { invalid_dates: InvalidDates::Replaced, ..self.modes };
        match column.value(cell, replacing) {
            Ok(value) if self.modes.invalid_dates == InvalidDates::Lossy => {
                let outcome = if value.is_null() { "it becomes null" } else { "it becomes 1970-01-01" };
                self.warnings.lossy_record(&path, error, outcome)?;
                Ok(value)
            }
            _ => Err(error.within(path)),
        }
    }

    /// Returns the dead letter for a row that cannot be converted, with those columns that can be converted.
    pub(super) fn dead_letter(&self, cells: &[Cell<'_>]) -> ConnectRecord {
        let modes = Modes { precise_unsigned: true, connect_times: false, ..self.modes };
        self.layout.dead_letter(|index| {
            Some(
                self.columns[index]
                    .value(cells.get(index)?, modes)
                    .ok()
                    .filter(|value| !value.is_null())?
                    .to_string(),
            )
        })
    }
}

/// Where a change comes from.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    /// The value of `source.snapshot`, such as `true`, `first`, `last` or `false`.
    pub(super) snapshot: &'static str,
    pub(super) micros: i64,
    pub(super) server_id: u32,
    pub(super) gtid: Option<String>,
    pub(super) file: Arc<str>,
    pub(super) offset: u32,
    /// The index of the row in its event.
    pub(super) row: i32,
    pub(super) thread: Option<i64>,
    /// The statement that changed the row.
    pub(super) query: Option<String>,
}

impl Origin {
    /// The envelope's `source`.
    pub(super) fn source(&self, settings: &Settings, database: &str, table: Option<&str>) -> Result<Struct> {
        let values = vec![
            env!("CARGO_PKG_VERSION").into(),
            settings.label.into(),
            settings.selection.prefix.as_str().into(),
            self.micros.div_euclid(1000).into(),
            self.snapshot.into(),
            database.into(),
            Value::Null,
            self.micros.into(),
            self.micros.saturating_mul(1000).into(),
            table.into(),
            i64::from(self.server_id).into(),
            self.gtid.as_deref().into(),
            (*self.file).into(),
            i64::from(self.offset).into(),
            self.row.into(),
            self.thread.into(),
            self.query.as_deref().into(),
        ];
        Struct::of(settings.source.clone(), values)
    }

    /// The record of a DDL statement, for the topic that is named like the prefix.
    pub(super) fn schema_change(
        &self,
        settings: &Settings,
        database: &str,
        table: Option<&str>,
        ddl: &str,
    ) -> Result<ConnectRecord> {
        let name = |suffix: &str| format!("io.debezium.connector.{}.SchemaChange{suffix}", settings.label);
        let key = Schema::structure([("databaseName", Schema::string())]).named(name("Key")).version(1);
        let fields = [
            ("source", (*settings.source).clone()),
            ("ts_ms", Schema::int64()),
            ("databaseName", Schema::string().optional()),
            ("schemaName", Schema::string().optional()),
            ("ddl", Schema::string().optional()),
        ];

        let values = vec![
            self.source(settings, database, table)?.into(),
            (now_micros() / 1000).into(),
            database.into(),
            Value::Null,
            ddl.into(),
        ];
        let value = Struct::of(Schema::structure(fields).named(name("Value")).version(1).into(), values)?;
        Ok(ConnectRecord {
            key: SchemaAndValue::from(Struct::of(key.into(), vec![database.into()])?),
            // One partition keeps the statements in order.
            partition: Some(0),
            ..ConnectRecord::new(topic_name(&settings.selection.prefix), value.into())
        })
    }
}
