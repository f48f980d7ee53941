//! Replaces a column whose field has a type that Iceberg cannot evolve it to. The old column keeps its values under another name.
//!
//! A record's schema decides, and not its value, so that the repair of a captured table writes every row to the new column.

use std::sync::Arc;

use connect::data::Kind;
use connect::{ConnectRecord, ErrorKind, Result, Schema, SinkRecord, Value};
use serde_json::Value as Json;

use super::Table;
use crate::common::column_types::ColumnType;
use crate::iceberg::catalog::Catalog;
use crate::iceberg::changes::Operation;
use crate::iceberg::metadata::{elements, typed_schema};
use crate::iceberg::types::{self, Evolution};

/// The suffix that a replaced column gets. A number follows the suffix if that name is taken.
pub(super) const OLD_SUFFIX: &str = "_old";

fn has_fraction(value: &Value) -> bool {
    matches!(value, Value::Float64(number) if number.is_finite() && number.fract() != 0.0)
}

/// Whether a column cannot hold all values of a declared type, even after a promotion.
///
/// A user may have created a numeric column so that text is parsed into it. Text therefore counts as too wide only if
/// the table is a copy of a database's table.
fn is_too_narrow(column: ColumnType, declared: ColumnType, is_copy: bool) -> bool {
    use ColumnType::*;
    let is_integer = matches!(column, Int32 | Int64);
    match (column, declared) {
        (Int32 | Int64 | Float32 | Float64 | Decimal { .. } | Boolean, String | Json | Uuid) => is_copy,
        (Decimal { scale, .. }, Decimal { scale: new, .. }) => new > scale,
        (Decimal { .. }, Float32 | Float64) => is_copy,
        (_, Decimal { .. } | VariableDecimal | Float32 | Float64) => is_integer,
        (Date, Timestamp(_) | ZonedTimestamp(_)) => true,
        _ => false,
    }
}

/// Replaces the columns of a schema that one record does not fit.
struct Replacer<'a> {
    evolution: Evolution<'a>,
    /// Whether the table is a copy of a database's table.
    is_copy: bool,
    /// The field ids of the columns that are never replaced: the id columns, and the sources of partition fields.
    fixed_ids: Vec<Json>,
    /// The dotted names of the replaced columns.
    replaced: Vec<String>,
}

impl Replacer<'_> {
    /// Replaces the fields of the struct type `kind` that `value` does not fit. `prefix` is empty, or the dotted name
    /// of the struct followed by a dot.
    fn replace_fields(&mut self, kind: &mut Json, value: &Value, prefix: &str) {
        let Some(fields) = kind["fields"].as_array_mut() else { return };
        for (name, schema, value) in types::members(value) {
            let Some(index) = self.evolution.names.position(&name, fields) else { continue };
            let path = format!("{prefix}{}", fields[index]["name"].as_str().unwrap_or_default());
            if self.needs_new_column(&mut fields[index]["type"], schema, value, &path)
                && !self.fixed_ids.contains(&fields[index]["id"])
                && let Some(kind) = self.evolution.infer(schema, value)
            {
                self.replace(fields, index, kind);
                self.replaced.push(path);
            }
        }
    }

    /// Returns whether a column of the type `kind` must be replaced as a whole, as a list or a map of numbers may be.
    /// A struct never is: this function replaces the struct's own fields instead. `schema` and `value` are those of
    /// the record's field, and `path` is the column's dotted name.
    fn needs_new_column(
        &mut self,
        kind: &mut Json,
        schema: Option<&Schema>,
        value: &Value,
        path: &str,
    ) -> bool {
        let item_schema = schema.and_then(|schema| match &schema.kind {
            Kind::Array(item) | Kind::Map(_, item) => Some(&**item),
            _ => None,
        });

        if let Some(name) = kind.as_str() {
            let column = ColumnType::of(&types::schema(kind));
            return match schema {
                // Times and timestamps are integers only in memory, and must not count as integer columns.
                _ if name.starts_with("time") => false,

                // `is_copy` means that the table copies a database's table. Only then is text too wide for a numeric
                // column.
                Some(schema) => is_too_narrow(column, ColumnType::of(schema), self.is_copy),
                None => has_fraction(value) && matches!(column, ColumnType::Int32 | ColumnType::Int64),
            };
        }

        match (kind["type"].as_str(), value) {
            (Some("list"), Value::Array(items)) => {
                items.iter().any(|item| self.needs_new_column(&mut kind["element"], item_schema, item, path))
            }
            (Some("map"), Value::Map(map)) => {
                map.values().any(|item| self.needs_new_column(&mut kind["value"], item_schema, item, path))
            }
            (Some("struct"), _) => {
                self.replace_fields(kind, value, &format!("{path}."));
                false
            }
            _ => false,
        }
    }

    /// Renames the column at `index`, and appends a column of the type `kind` under the original name.
    fn replace(&mut self, fields: &mut Vec<Json>, index: usize, kind: Json) {
        let name = fields[index]["name"].as_str().unwrap_or_default();
        let is_taken = |name: &String| {
            fields
                .iter()
                .any(|field| field["name"].as_str().is_some_and(|other| other.eq_ignore_ascii_case(name)))
        };
        let numbered = (2..).map(|number| format!("{name}{OLD_SUFFIX}{number}"));
        let mut candidates = [format!("{name}{OLD_SUFFIX}")].into_iter().chain(numbered);
        let old_name = candidates.find(|name| !is_taken(name)).expect("the candidates never end");

        fields[index]["required"] = false.into();
        let mut new = fields[index].clone();
        fields[index]["name"] = old_name.into();
        self.evolution.last_id += 1;
        new["id"] = self.evolution.last_id.into();
        new["type"] = kind;
        fields.push(new);
    }
}

struct NewSchema {
    definition: Json,
    last_id: i64,
    replaced: Vec<String>,
}

impl Table {
    /// Converts a record's value, after replacing the columns that its schema or its numbers do not fit. `later` are
    /// the records after this one, which help to choose the types of new columns.
    pub(super) async fn row_in_new_columns(
        &mut self,
        record: &ConnectRecord,
        later: &[SinkRecord],
        operation: Operation,
        catalog: &mut Catalog,
    ) -> Result<Value> {
        // A schema is compared with the columns only if it differs from the last one that was compared.
        if let Value::Struct(row) = &record.value.value
            && self
                .compared_schema
                .as_ref()
                .is_none_or(|known| !Arc::ptr_eq(known, row.schema()) && known != row.schema())
        {
            Box::pin(self.replace_changed_columns(record, operation, catalog)).await?;
            self.compared_schema = Some(row.schema().clone());
        }

        // A value that still does not fit, such as a fraction without a schema, may need a new column too.
        let row = match self.row(&record.value, later, catalog).await {
            Err(error) if error.kind() == ErrorKind::Data => {
                Box::pin(self.replace_changed_columns(record, operation, catalog)).await?;
                self.row(&record.value, later, catalog).await?
            }
            row => row?,
        };

        // For a captured table, a new schema may show that the source has dropped columns, which is reported.
        if self.is_cdc {
            self.watch_dropped_columns(record);
        }
        Ok(row)
    }

    async fn replace_changed_columns(
        &mut self,
        record: &ConnectRecord,
        operation: Operation,
        catalog: &mut Catalog,
    ) -> Result<()> {
        let Some(planned) = self.with_replaced_columns(record, operation)? else { return Ok(()) };
        let change = |table: &Self| {
            Ok(table.with_replaced_columns(record, operation)?.map(|new| (new.definition, new.last_id)))
        };
        self.change_schema(catalog, change).await?;

        let until = if self.is_cdc {
            ", until a repair of the captured table has moved them. Then you can drop that column"
        } else {
            ". Read both with COALESCE"
        };
        for name in planned.replaced {
            self.warnings.warn(
                &format!("the column {name} of {}", self.name),
                format_args!("its type has changed, so the earlier values are in a column whose name begins with {name}{OLD_SUFFIX}{until}"),
            );
        }
        Ok(())
    }

    /// Returns the field ids of the columns that must not be replaced.
    fn fixed_ids(&self, record: &ConnectRecord, operation: Operation) -> Vec<Json> {
        let definition = &self.layout.definition;
        let partition_fields =
            elements(&self.loaded.metadata["partition-specs"]).flat_map(|spec| elements(&spec["fields"]));
        let mut ids = Vec::from_iter(partition_fields.map(|field| field["source-id"].clone()));
        ids.extend(elements(&definition["identifier-field-ids"]).cloned());
        if operation != Operation::Append {
            let key_fields = types::members(&record.key.value).into_iter().map(|(name, ..)| name);
            let names = key_fields.chain(self.id_names.iter().cloned());
            let indexes = names.filter_map(|name| self.converter().column_index(&name, &self.layout.columns));
            ids.extend(indexes.map(|index| definition["fields"][index]["id"].clone()));
        }
        ids
    }

    /// Returns the table's schema with the columns replaced that the record does not fit, or `None` if there are none.
    fn with_replaced_columns(
        &self,
        record: &ConnectRecord,
        operation: Operation,
    ) -> Result<Option<NewSchema>> {
        let data = &record.value;

        // New columns get field ids after `last_id`. `fixed_ids` are the columns that are never replaced: the id
        // columns, and the sources of partition fields.
        let last_id = self.loaded.metadata["last-column-id"].as_i64().unwrap_or(0);
        let mut replacer = Replacer {
            evolution: Evolution {
                last_id,
                keeps_required: false,
                names: self.converter().names,
                release: self.release,
            },
            is_copy: self.is_cdc,
            fixed_ids: self.fixed_ids(record, operation),
            replaced: Vec::new(),
        };

        let mut definition = self.layout.definition.clone();
        replacer.replace_fields(&mut definition, &data.value, "");
        let Replacer { mut evolution, replaced, .. } = replacer;
        if replaced.is_empty() {
            return Ok(None);
        }

        // `extend` adds the new columns for the replaced fields. Without a schema, a new integer column becomes a
        // double if the value has a floating-point number there.
        evolution.extend(&mut definition, data.schema.as_deref(), &data.value);
        if data.schema.is_none() {
            types::widen_new_integers(&mut definition, &data.value, last_id);
        }

        // A record that would fail anyway must not change the table.
        typed_schema(&definition)?;
        self.converter().convert(&data.value, None, &types::schema(&definition).into())?;
        Ok(Some(NewSchema { definition, last_id: evolution.last_id, replaced }))
    }
}
