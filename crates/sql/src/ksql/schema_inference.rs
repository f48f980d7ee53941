//! Schema inference: derives undeclared columns from registered schemas.
//!
//! Key and value are inferred independently, so one can be declared and the other inferred.

use std::collections::HashSet;
use std::sync::Arc;

use registry::Schema as Registered;

use crate::data::schema::{Column, Role, Schema};
use crate::data::types::{Field, SqlType};
use crate::error::{Error, Result};
use crate::ksql::catalog::Catalog;
use crate::record_formats::schema_registry::{SchemasRef, infer, subject};
use crate::record_formats::{Encoding, Format};
use crate::syntax::print::quoted;
use crate::syntax::statement::Kind;

/// The columns and formats of a table, as inferred from the records of its topic. The command topic stores the result
/// with the table's statement.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct InferredTable {
    /// The column list in SQL, as a CREATE statement would declare it.
    pub(crate) columns: String,
    pub(crate) key: Encoding,
    pub(crate) value: Encoding,
}

/// Completes the declared columns with those of the registered schemas.
///
/// A Protobuf key is normally one column per field. `key` is changed if it is one STRUCT of the whole message instead.
pub(crate) fn completed(
    declared: Schema,
    kind: Kind,
    (key, value): (&mut Encoding, &Encoding),
    topic: &str,
    catalog: &Catalog,
) -> Result<Schema> {
    let (schemas, mut columns) = (&catalog.schemas, declared.0.clone());
    let mut is_whole_message = false;
    for (encoding, role) in [(value, Role::Value), (&*key, Role::Key)] {
        let is_key = role == Role::Key;
        let is_declared = declared.0.iter().any(|column| column.role == role);

        // Only a format that uses the schema registry has columns to infer.
        if encoding.format.registers().is_none() {
            continue;
        }

        if is_declared {
            if encoding.schema_id.is_some() {
                let (kind, part) = (kind.word(), if is_key { "KEY" } else { "VALUE" });
                return Err(Error::statement(format!(
                    "The columns of a {kind} are either declared or found with {part}_SCHEMA_ID, not both."
                )));
            }

            // `skips_schema_checks` holds while a statement of format 1 or 2 of the command topic is replayed. Such a
            // statement keeps the columns that it got then, even duplicate or unreadable ones.
            if is_key && !catalog.skips_schema_checks() {
                is_whole_message = check_declared_key(encoding, &declared.keys(), topic, schemas)?;
            }
            continue;
        }

        // A Protobuf key with a field that is named like another column becomes a single STRUCT column.
        let mut found = found(encoding, is_key, topic, schemas)?;
        let is_taken = |field: &Field| columns.iter().any(|column| column.name == field.name);
        if is_key
            && encoding.format == Format::Protobuf
            && !catalog.skips_schema_checks()
            && found.iter().any(is_taken)
        {
            found = vec![Field { name: "ROWKEY".to_owned(), kind: SqlType::Struct(found.into()) }];
            is_whole_message = true;
        }
        let found = found.into_iter().map(|Field { name, kind }| Column { name, kind, role: role.clone() });

        // Key columns come first in a schema.
        let place = if is_key { 0 } else { columns.len() };
        columns.splice(place..place, found);
    }

    // An unwrapped key is the value of its only column, rather than a record around that column.
    if is_whole_message {
        key.wrap = Some(false);
    }

    let mut names = HashSet::new();
    match columns.iter().find(|column| !names.insert(&column.name)) {
        Some(twice) if !catalog.skips_schema_checks() => Err(Error::statement(format!(
            "Duplicate column names: {}. With the schema of topic '{topic}' the columns are [{}]. Declare them without the duplicate.",
            quoted(&twice.name),
            list(columns.iter().map(|column| (&column.name, &column.kind)))
        ))),
        _ => Ok(Schema(columns)),
    }
}

/// Refuses key columns that could read no key of the registered schema. Returns whether the only column is a whole Protobuf message.
fn check_declared_key(
    encoding: &Encoding,
    columns: &[Field],
    topic: &str,
    schemas: &SchemasRef,
) -> Result<bool> {
    // Without a registered key schema that has a SQL type, there is nothing to compare with.
    let subject = subject(topic, true);
    let Some((_, schema)) = schemas.0.latest(&subject)? else { return Ok(false) };
    let Ok(theirs) = infer(&schema, encoding.full_name.as_deref()) else { return Ok(false) };

    let is_readable = |ours: &SqlType| match (ours, &theirs) {
        (SqlType::Struct(ours), SqlType::Struct(theirs)) => {
            ours.is_empty()
                || ours
                    .iter()
                    .any(|field| theirs.iter().any(|other| field.name.eq_ignore_ascii_case(&other.name)))
        }
        (SqlType::String, _) => true,
        (SqlType::Struct(_), _) | (_, SqlType::Struct(_)) => false,
        _ => true,
    };

    // A wrapped key is a record with one field for each column. An unwrapped key is the value of its only column.
    let is_wrapped = encoding.is_wrapped(columns.len(), true);
    if is_readable(&if is_wrapped { SqlType::Struct(columns.into()) } else { columns[0].kind.clone() }) {
        return Ok(false);
    }
    match columns {
        [Field { kind: kind @ SqlType::Struct(_), .. }] if is_wrapped && is_readable(kind) => Ok(true),
        _ => Err(Error::statement(format!(
            "The key [{}] does not match the schema of {subject} in the Schema Registry, so no key could be read. \
             Declare one key column of type {}, or none to infer it.",
            list(columns.iter().map(|column| (&column.name, &column.kind))),
            upper(&theirs)
        ))),
    }
}

fn list<'a>(columns: impl Iterator<Item = (&'a String, &'a SqlType)>) -> String {
    columns.map(|(name, kind)| format!("{} {kind}", quoted(name))).collect::<Vec<_>>().join(", ")
}

/// Returns the schema with the encoding's id, or else the latest schema of the topic's subject.
fn registered(
    encoding: &Encoding,
    is_key: bool,
    topic: &str,
    schemas: &SchemasRef,
) -> Result<Arc<Registered>> {
    let found = match encoding.schema_id {
        Some(id) => schemas.0.schema(id).map(Some),
        None => schemas.0.latest(&subject(topic, is_key)).map(|found| found.map(|(_, schema)| schema)),
    };
    let part = if is_key { "keys" } else { "values" };
    let missing = match encoding.schema_id {
        Some(id) => format!(
            "Schema for message {part} on topic '{topic}' with id {id} does not exist in the Schema Registry."
        ),
        None => {
            format!("Schema for message {part} on topic '{topic}' does not exist in the Schema Registry.")
        }
    };
    found?.ok_or_else(|| Error::statement(missing))
}

/// The columns of a registered schema.
fn found(encoding: &Encoding, is_key: bool, topic: &str, schemas: &SchemasRef) -> Result<Vec<Field>> {
    let schema = registered(encoding, is_key, topic, schemas)?;
    let kind = infer(&schema, encoding.full_name.as_deref()).map_err(|why| {
        Error::statement(format!(
            "Unable to verify the schema of {} in the Schema Registry: {why}",
            subject(topic, is_key)
        ))
    })?;

    // Unquoted SQL names are upper case. A schema selected by id keeps its field names.
    let kind = if encoding.schema_id.is_some() { kind } else { upper(&kind) };

    let alone = if is_key { "ROWKEY" } else { "ROWVAL" };
    let is_record = if is_key { encoding.format == Format::Protobuf } else { encoding.wrap != Some(false) };
    match kind {
        SqlType::Struct(fields) if is_record => Ok(fields.to_vec()),
        kind => Ok(vec![Field { name: alone.to_owned(), kind }]),
    }
}

/// Returns the type with all field names in upper case.
fn upper(kind: &SqlType) -> SqlType {
    match kind {
        SqlType::Array(item) => SqlType::array(upper(item)),
        SqlType::Map(key, value) => SqlType::map(upper(key), upper(value)),
        SqlType::Struct(fields) => {
            let field = |field: &Field| Field { name: field.name.to_uppercase(), kind: upper(&field.kind) };
            SqlType::Struct(fields.iter().map(field).collect())
        }
        other => other.clone(),
    }
}

/// Rejects a query whose result is incompatible with the schema that it must be written with.
pub(crate) fn check_registered(
    encoding: &Encoding,
    columns: &[Field],
    is_key: bool,
    schemas: &SchemasRef,
) -> Result<()> {
    if encoding.schema_id.is_none() || columns.is_empty() {
        return Ok(());
    }

    let wanted = found(encoding, is_key, "", schemas)?;
    let part = if is_key { "key" } else { "value" };
    if is_key && !encoding.is_wrapped(columns.len(), is_key) {
        if columns[0].kind == wanted[0].kind {
            return Ok(());
        }
    } else if columns.iter().all(|column| wanted.contains(column)) && in_order(columns, &wanted) {
        return Ok(());
    }

    let list = |columns: &[Field]| list(columns.iter().map(|column| (&column.name, &column.kind)));
    let wrong: Vec<Field> = columns.iter().filter(|column| !wanted.contains(column)).cloned().collect();
    Err(Error::statement(format!(
        "The following {part} columns are changed, missing or reordered: [{}]. Schema from schema registry is [{}]",
        list(if wrong.is_empty() { columns } else { &wrong }),
        list(&wanted)
    )))
}

fn in_order(columns: &[Field], wanted: &[Field]) -> bool {
    let places: Vec<_> =
        columns.iter().filter_map(|column| wanted.iter().position(|other| other == column)).collect();
    places.is_sorted()
}
