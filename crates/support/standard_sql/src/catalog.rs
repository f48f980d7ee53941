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
    /// The state of the view, as one word.
    pub state: &'static str,
    /// The topic that has the view's changes.
    pub topic: String,
    /// The number of offsets in the view's inputs that the view has not read.
    pub lag: Option<i64>,
    /// The size of the view's state file.
    pub state_bytes: Option<i64>,
    /// The number of rows that the view has left out because of an error.
    pub errors: Option<i64>,
    /// The number of records that came after the view's watermark, if the view declares a lateness.
    pub late_records: Option<i64>,
    /// Why the view does not run, or one of its errors.
    pub message: Option<String>,
}

/// A table or view that the user may know of.
#[derive(Clone)]
pub struct Listing {
    /// The name of the table or view.
    pub name: Name,
    /// Whether this is a table, a plain view or a materialized view.
    pub kind: ListingKind,
    /// The comment on the table or view.
    pub description: Option<String>,
    /// The comments on the columns, by the name of the column.
    pub column_descriptions: BTreeMap<String, String>,
    /// The query of a view.
    pub definition: Option<String>,
    /// The tables and views that a view reads, which cannot be dropped while the view exists.
    pub depends_on: Vec<Name>,
    /// The user who has created a view, if the server has logins.
    pub owner: Option<String>,
    /// The status of a materialized view, if the statement reads the status.
    pub status: Option<ViewStatus>,
    /// The columns. The list is empty if the columns are unknown, or if the statement does not need them.
    pub columns: Vec<TypedColumn>,
    /// How many of the first columns form the primary key.
    pub key_columns: usize,
    /// Whether the user may read the rows.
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

/// What a statement needs to know about all tables, because it reads the catalog.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum CatalogUse {
    /// The statement needs no listing.
    #[default]
    None,
    /// The statement needs the listings, but not their columns.
    Names,
    /// The statement needs the listings with their columns.
    Columns,
}

impl CatalogUse {
    pub(crate) fn of(table: &str) -> Self {
        if matches!(table, "pg_attribute" | "columns") { Self::Columns } else { Self::Names }
    }
}

/// The tables, schemas and settings that one statement sees in the catalog.
pub(crate) struct Catalog {
    /// The tables and views, by their OIDs.
    tables: BTreeMap<i32, Listing>,
    schemas: BTreeMap<i32, String>,
    user: String,
    settings: BTreeMap<String, String>,
}

/// Whether a table of the catalog exists and has no row for any user.
pub(crate) fn is_always_empty(schema: &str, name: &str) -> bool {
    rows::of(name).is_none() && !layouts::has_constant_rows(name) && layouts::exists(schema, name)
}

pub(crate) fn column_names(schema: &str, name: &str) -> Option<Vec<String>> {
    Some(layouts::table(schema, name)?.schema().fields().iter().map(|field| field.name().clone()).collect())
}

/// Puts a name in double quotes, unless PostgreSQL would read it correctly without them.
pub(crate) fn quote_identifier(name: &str) -> String {
    static RESERVED: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let keywords = layouts::table(PG_CATALOG, KEYWORDS).expect("it is built in");
        let [words, categories] =
            ["word", "catcode"].map(|name| keywords[name].as_string::<i32>().iter().flatten());

        // The category U has the unreserved keywords, which need no quotes.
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

/// Inserts an item under an OID that is the FNV-1a hash of its name, so that the OID is the same in the next statement
/// and on other servers.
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

    /// Builds a table of the catalog, or returns `None` if the catalog has no such table.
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

/// Builds one column from the rows of a table. If the rows leave the column out, a number is 0, a flag is false, and
/// anything else is null.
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
