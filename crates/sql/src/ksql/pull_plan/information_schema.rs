//! `information_schema.tables` and `information_schema.columns`.

use super::{Node, Plan};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::ksql::catalog::{Catalog, Source};
use crate::ksql::streaming_query::{Part, Scope, Slot};
use crate::syntax::statement::Kind;

/// Whether the user may know that a source exists.
pub(crate) type Visible<'a> = &'a dyn Fn(&Source) -> bool;

/// Returns the table of `information_schema` with this name, as a plan of constant rows. Only the sources that
/// `visible` accepts are listed.
pub(super) fn table(name: &str, catalog: &Catalog, visible: Visible<'_>) -> Result<Plan> {
    let sources = catalog.sources.values().filter(|source| visible(source));
    let row = |source: &Source, rest: Vec<Value>| {
        ["ottla", "public", &source.name].map(Value::text).into_iter().chain(rest).collect()
    };

    let (names, rows): (&[&str], Vec<Vec<Value>>) = match name {
        "TABLES" => {
            let kind = |source: &Source| {
                Value::text(if source.kind == Kind::Table { "BASE TABLE" } else { "STREAM" })
            };
            (&["TABLE_TYPE"], sources.map(|source| row(source, vec![kind(source)])).collect())
        }
        "COLUMNS" => {
            let columns = sources.flat_map(|source| {
                (1..).zip(&source.schema.0).map(|(position, column)| {
                    row(
                        source,
                        vec![
                            Value::text(&column.name),
                            Value::Integer(position),
                            Value::text(column.kind.to_string()),
                            Value::text("YES"),
                        ],
                    )
                })
            });
            (&["COLUMN_NAME", "ORDINAL_POSITION", "DATA_TYPE", "IS_NULLABLE"], columns.collect())
        }
        _ => {
            return Err(Error::statement(format!(
                "information_schema has the tables TABLES and COLUMNS, not {name}."
            )));
        }
    };

    let slot = |name: &&str| Slot {
        source: None,
        name: (*name).to_owned(),
        kind: if *name == "ORDINAL_POSITION" { SqlType::Integer } else { SqlType::String },
        part: Part::Value,
    };
    let scope =
        Scope(["TABLE_CATALOG", "TABLE_SCHEMA", "TABLE_NAME"].iter().chain(names).map(slot).collect());
    Ok(Plan::new(Node::Values(rows), scope))
}
