//! `pg_catalog` and `information_schema`, as tables that are built for the statement that reads them.

mod functions;
mod keys;
mod layouts;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field as ArrowField};
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::common::ScalarValue;

use crate::error::Result;
use crate::relation::Name;
use crate::session::Environment;
use crate::views::TypedColumn;
pub(crate) use functions::functions;
pub(crate) use keys::describes_keys;
pub(crate) use layouts::{has_table, is_null_array};

pub(crate) const DATABASE: &str = "ottla";
pub(crate) const PUBLIC: &str = "public";
pub(crate) const PG_CATALOG: &str = "pg_catalog";
pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";
pub(crate) const VIEW_STATUS: &str = "ottla_views";
pub(crate) const KEYWORDS: &str = "pg_get_keywords";

const PUBLIC_OID: i32 = 2200;
const SCHEMAS: [(i32, &str); 3] = [(11, PG_CATALOG), (PUBLIC_OID, PUBLIC), (13_000, INFORMATION_SCHEMA)];
const PG_CLASS_OID: i32 = 1259;
const OWNER_OID: i32 = 10;
const FIRST_USER_OID: i32 = 16_384;

/// Whether a listing is a view.
#[derive(Clone, Copy, PartialEq)]
pub enum ListingKind {
    /// A stream, table or topic.
    Table,
    /// A plain view.
    View,
    /// A materialized view.
    MaterializedView,
}

/// How a materialized view is doing.
#[derive(Clone, Default)]
pub struct ViewStatus {
    /// One word.
    pub state: &'static str,
    /// Where its changes are.
    pub topic: String,
    /// The offsets of its inputs that it has not read.
    pub lag: Option<i64>,
    /// The size of its state file.
    pub state_bytes: Option<i64>,
    /// The rows that it has left out.
    pub errors: Option<i64>,
    /// The records that came after its watermark, if it declares a lateness.
    pub late_records: Option<i64>,
    /// Why it does not run, or one of the errors.
    pub message: Option<String>,
}

/// A table or view that the user may know of.
#[derive(Clone)]
pub struct Listing {
    /// Its name.
    pub name: Name,
    /// What it is.
    pub kind: ListingKind,
    /// Its comment.
    pub description: Option<String>,
    /// The comments of its columns, by name.
    pub column_descriptions: BTreeMap<String, String>,
    /// The query of a view.
    pub definition: Option<String>,
    /// What cannot be dropped without it.
    pub depends_on: Vec<Name>,
    /// The user who has created a view, if the server has logins.
    pub owner: Option<String>,
    /// That of a materialized view, if the statement reads it.
    pub status: Option<ViewStatus>,
    /// Empty if they are unknown or not needed.
    pub columns: Vec<TypedColumn>,
    /// How many of the first columns are its primary key.
    pub key_columns: usize,
    /// Whether the user may read it.
    pub is_readable: bool,
}

impl Listing {
    /// A stream, table or topic.
    pub fn table(
        name: &str,
        description: String,
        columns: &[formats::data::types::Field],
        is_readable: bool,
    ) -> Self {
        Self {
            name: Name::public(name),
            kind: ListingKind::Table,
            description: Some(description),
            column_descriptions: BTreeMap::new(),
            definition: None,
            depends_on: Vec::new(),
            owner: None,
            status: None,
            key_columns: 0,
            columns: TypedColumn::of_source(columns),
            is_readable,
        }
    }
}

/// What a statement needs to know of all tables.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum CatalogUse {
    /// Nothing.
    #[default]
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
    schemas: BTreeMap<i32, String>,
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

/// An id is a hash of the name, so that it is the same in the next statement and on other servers.
fn insert_by_name<T>(all: &mut BTreeMap<i32, T>, name: &str, item: T) {
    let hash =
        name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let mut oid = FIRST_USER_OID + (hash >> 2) as i32;
    while all.contains_key(&oid) {
        oid += 1;
    }
    all.insert(oid, item);
}

impl Catalog {
    fn schema_oid(&self, name: &str) -> Option<i32> {
        self.schemas.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid)
    }

    fn table_oid(&self, name: &Name) -> Option<i32> {
        self.tables.iter().find(|(_, table)| table.name == *name).map(|(oid, _)| *oid)
    }

    pub(crate) fn new(environment: &Environment) -> Self {
        let mut tables = BTreeMap::new();
        for listing in &environment.listings {
            let name =
                if listing.name.is_public() { listing.name.name.clone() } else { listing.name.to_string() };
            insert_by_name(&mut tables, &name, listing.clone());
        }
        let mut schemas = BTreeMap::from(SCHEMAS.map(|(oid, name)| (oid, name.to_owned())));
        for schema in &environment.schemas {
            insert_by_name(&mut schemas, &format!("{schema}."), schema.clone());
        }
        Self { tables, schemas, user: environment.user.clone(), settings: environment.settings.clone() }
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
