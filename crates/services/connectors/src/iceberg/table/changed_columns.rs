//! Replaces a column whose field has a type that Iceberg cannot evolve it to. The old column keeps its values under another name.
//!
//! A record's schema decides, and not its value, so that the repair of a captured table writes every row to the new column.

use std::sync::Arc;

use connect::{ConnectRecord, Result, Schema, SchemaAndValue, Value};
use serde_json::{Value as Json, json};

use super::Table;
use crate::common::column_types::ColumnType;
use crate::iceberg::catalog::Catalog;
use crate::iceberg::changes::Operation;
use crate::iceberg::metadata::{elements, typed_schema};
use crate::iceberg::types::{self, Evolution};

fn has_fraction(value: &Value) -> bool {
    matches!(value, Value::Float64(number) if number.is_finite() && number.fract() != 0.0)
}

/// Whether a column cannot hold all values of a declared type, even after a promotion.
///
/// A table may have been created to parse text, so text counts only for a copy of a database's table.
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

impl Table {
    /// A quick test for each record.
    pub(super) fn may_have_changed_column(&self, data: &SchemaAndValue) -> bool {
        match &data.value {
            Value::Struct(row) => self
                .compared
                .as_ref()
                .is_none_or(|known| !Arc::ptr_eq(known, row.schema()) && known != row.schema()),
            Value::Map(map) => map.iter().any(|(name, value)| {
                let column = || self.converter().column_index(name.as_str()?, &self.layout.columns);
                let is_integer = |index| {
                    matches!(self.layout.definition["fields"][index]["type"].as_str(), Some("int" | "long"))
                };
                has_fraction(value) && column().is_some_and(is_integer)
            }),
            _ => false,
        }
    }

    pub(super) async fn replace_changed_columns(
        &mut self,
        record: &ConnectRecord,
        operation: Operation,
        catalog: &mut Catalog,
    ) -> Result<()> {
        let changed = self.changed_columns(record, operation);
        let names = Vec::from_iter(
            changed.iter().map(|(index, _)| self.layout.definition["fields"][*index]["name"].clone()),
        );
        self.change_schema(catalog, |table| table.with_replaced_columns(record, operation)).await?;
        for name in names.iter().filter_map(Json::as_str) {
            self.warnings.warn(
                &format!("the column {name} of {}", self.name),
                format_args!("its type has changed, so the earlier values are now in a column whose name begins with {name}_old"),
            );
        }
        if let Value::Struct(row) = &record.value.value {
            self.compared = Some(row.schema().clone());
        }
        Ok(())
    }

    /// Returns the index of each column to replace, with the schema of its field. Ids and the sources of partitions stay.
    fn changed_columns<'a>(
        &self,
        record: &'a ConnectRecord,
        operation: Operation,
    ) -> Vec<(usize, Option<&'a Schema>)> {
        let definition = &self.layout.definition;
        let specs = elements(&self.loaded.metadata["partition-specs"]);
        let mut fixed_ids =
            Vec::from_iter(specs.flat_map(|spec| elements(&spec["fields"])).map(|field| &field["source-id"]));
        fixed_ids.extend(elements(&definition["identifier-field-ids"]));
        let mut changed = Vec::new();
        for (name, schema, value) in types::members(&record.value.value) {
            let Some(index) = self.converter().column_index(&name, &self.layout.columns) else { continue };
            let field = &definition["fields"][index];
            let is_id = operation != Operation::Append
                && (record.key.value.field(&name).is_some() || self.id_names.contains(&name));
            let column = ColumnType::of(&types::schema(&field["type"]));
            // Those are integers only in memory.
            let is_time = field["type"].as_str().is_some_and(|kind| kind.starts_with("time"));
            let is_changed = match schema {
                Some(schema) => is_too_narrow(column, ColumnType::of(schema), self.is_cdc),
                None => has_fraction(value) && matches!(column, ColumnType::Int32 | ColumnType::Int64),
            };
            if is_changed
                && !is_time
                && !is_id
                && !fixed_ids.contains(&&field["id"])
                && changed.iter().all(|(known, _)| *known != index)
            {
                changed.push((index, schema));
            }
        }
        changed
    }

    fn with_replaced_columns(
        &self,
        record: &ConnectRecord,
        operation: Operation,
    ) -> Result<Option<(Json, i64)>> {
        let changed = self.changed_columns(record, operation);
        let mut definition = self.layout.definition.clone();
        let Some(fields) = definition["fields"].as_array_mut().filter(|_| !changed.is_empty()) else {
            return Ok(None);
        };
        let last_id = self.loaded.metadata["last-column-id"].as_i64().unwrap_or(0);
        let mut evolution = Evolution {
            last_id,
            keeps_required: false,
            names: self.converter().names,
            release: self.release,
        };
        for (index, schema) in changed {
            let name = fields[index]["name"].as_str().unwrap_or_default().to_owned();
            let is_taken = |name: &String| {
                fields
                    .iter()
                    .any(|field| field["name"].as_str().is_some_and(|own| own.eq_ignore_ascii_case(name)))
            };
            let mut candidates =
                [format!("{name}_old")].into_iter().chain((2..).map(|number| format!("{name}_old{number}")));
            fields[index]["name"] =
                candidates.find(|name| !is_taken(name)).expect("the candidates never end").into();
            fields[index]["required"] = false.into();
            let kind = evolution.infer(schema, &Value::Float64(0.5));
            evolution.last_id += 1;
            fields.push(json!({"id": evolution.last_id, "name": name, "required": false, "type": kind}));
        }
        evolution.extend(&mut definition, record.value.schema.as_deref(), &record.value.value);
        // A record that would fail anyway must not change the table.
        typed_schema(&definition)?;
        self.converter().convert(&record.value.value, None, &types::schema(&definition).into())?;
        Ok(Some((definition, evolution.last_id)))
    }
}
