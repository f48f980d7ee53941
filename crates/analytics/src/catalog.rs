//! `pg_catalog` and `information_schema`, as tables that are built for the statement that reads them.
//!
//! The layouts, and the rows that describe PostgreSQL's types and keywords, are those of `datafusion-pg-catalog`.

mod functions;
mod layouts;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field as ArrowField};
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::common::ScalarValue;
use formats::data::types::Field;

use crate::error::Result;
use crate::session::Environment;
pub(crate) use functions::functions;
pub(crate) use layouts::{has_table, is_null_array};

pub(crate) const DATABASE: &str = "ottla";
pub(crate) const PUBLIC: &str = "public";
pub(crate) const PG_CATALOG: &str = "pg_catalog";
const INFORMATION_SCHEMA: &str = "information_schema";
pub(crate) const KEYWORDS: &str = "pg_get_keywords";

const PUBLIC_OID: i32 = 2200;
const SCHEMAS: [(i32, &str); 3] = [(11, PG_CATALOG), (PUBLIC_OID, PUBLIC), (13_000, INFORMATION_SCHEMA)];
const PG_CLASS_OID: i32 = 1259;
const OWNER_OID: i32 = 10;
const FIRST_USER_OID: i32 = 16_384;

/// A table that the user may know of.
#[derive(Clone)]
pub struct Listing {
    /// Its name in the schema `public`.
    pub name: String,
    /// Its comment.
    pub description: String,
    /// Empty if they are unknown or not needed.
    pub columns: Vec<Field>,
    /// Whether the user may read it.
    pub is_readable: bool,
}

/// What a statement needs to know of all tables.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatalogUse {
    /// Nothing.
    None,
    /// All but their columns.
    Names,
    /// Everything.
    Columns,
}

impl CatalogUse {
    pub(crate) fn of(table: &str) -> Self {
        if matches!(table, "pg_attribute" | "columns") { Self::Columns } else { Self::Names }
    }
}

pub(crate) struct Catalog {
    /// By their ids.
    tables: BTreeMap<i32, Listing>,
    user: String,
    settings: BTreeMap<String, String>,
}

/// Whether it exists and has no row for any user.
pub(crate) fn is_always_empty(schema: &str, name: &str) -> bool {
    rows::of(name).is_none() && !layouts::has_constant_rows(name) && layouts::exists(schema, name)
}

pub(crate) fn column_names(schema: &str, name: &str) -> Option<Vec<String>> {
    Some(layouts::table(schema, name)?.schema().fields().iter().map(|field| field.name().clone()).collect())
}

pub(crate) fn quote_identifier(name: &str) -> String {
    static RESERVED: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let keywords = layouts::table(PG_CATALOG, KEYWORDS).expect("it is built in");
        let [words, categories] =
            ["word", "catcode"].map(|name| keywords[name].as_string::<i32>().iter().flatten());
        words
            .zip(categories)
            .filter(|(_, category)| *category != "U")
            .map(|(word, _)| word.to_owned())
            .collect()
    });
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    if is_plain && !RESERVED.contains(name) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

impl Catalog {
    /// The id of a table is a hash of its name, so that it is the same in the next statement and on other servers.
    pub(crate) fn new(environment: &Environment) -> Self {
        let mut tables = BTreeMap::new();
        for listing in &environment.listings {
            let hash = listing
                .name
                .bytes()
                .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
            let mut oid = FIRST_USER_OID + (hash >> 2) as i32;
            while tables.contains_key(&oid) {
                oid += 1;
            }
            tables.insert(oid, listing.clone());
        }
        Self { tables, user: environment.user.clone(), settings: environment.settings.clone() }
    }

    pub(crate) fn table(&self, schema: &str, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let Some(mut batch) = layouts::table(schema, name) else { return Ok(None) };
        if let Some(rows) = rows::of(name).map(|rows| rows(self)) {
            let layout = batch.schema();
            debug_assert!(rows.iter().flatten().all(|(name, _)| layout.index_of(name).is_ok()), "{name}");
            let columns = layout.fields().iter().map(|field| column(field, &rows)).collect::<Result<_>>()?;
            batch = RecordBatch::try_new(layout, columns)?;
        }
        Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
    }
}

/// A number that the rows leave out is 0, a flag is false, and anything else is null.
fn column(field: &ArrowField, rows: &[rows::Row]) -> Result<ArrayRef> {
    let kind = field.data_type();
    Ok(match rows.first().and_then(|row| row.iter().position(|(name, _)| name == field.name())) {
        Some(index) => crate::values::cast(
            &ScalarValue::iter_to_array(rows.iter().map(|row| row[index].1.clone()))?,
            kind,
        )?,
        None if kind.is_numeric() || *kind == DataType::Boolean => {
            ScalarValue::new_zero(kind)?.to_array_of_size(rows.len())?
        }
        None => new_null_array(kind, rows.len()),
    })
}
