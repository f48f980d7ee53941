//! The columns of the catalog's tables, and the rows that never change.
//!
//! Both are read from the text files in `tables/`, most of which `tables/generate.py` writes from PostgreSQL's own catalog.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};

use super::{KEYWORDS, PG_CATALOG};
use crate::values::cast;

const GENERATED_COLUMNS: &str = include_str!("tables/columns.txt");
const OWN_COLUMNS: &str = include_str!("tables/own_columns.txt");

/// How the files of rows write a null.
const NULL: &str = "\\N";

/// One line of a file of columns.
struct Layout {
    schema: &'static str,
    name: &'static str,
    /// The columns, separated by spaces. Each is `NAME:TYPE`, or only the name of a text column.
    columns: &'static str,
}

/// Returns the lines of a file that are not comments.
fn data_lines(file: &'static str) -> impl Iterator<Item = &'static str> {
    file.lines().filter(|line| !line.starts_with('#'))
}

fn parse_layouts(file: &'static str) -> impl Iterator<Item = Layout> {
    data_lines(file).map(|line| {
        let (table, columns) = line.split_once(' ').expect("a built-in table has columns");
        let (schema, name) = table.split_once('.').expect("a built-in table has a schema");
        Layout { schema, name, columns }
    })
}

fn find_layout(schema: &str, name: &str) -> Option<&'static Layout> {
    static LAYOUTS: LazyLock<Vec<Layout>> =
        LazyLock::new(|| parse_layouts(GENERATED_COLUMNS).chain(parse_layouts(OWN_COLUMNS)).collect());
    LAYOUTS.iter().find(|layout| layout.schema == schema && layout.name == name)
}

/// Returns the tables that are generated from PostgreSQL's. Their order determines their OIDs.
pub(super) fn generated_tables() -> impl Iterator<Item = &'static str> {
    static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
        // The keywords come from a function in PostgreSQL, so they have no OID as a table.
        parse_layouts(GENERATED_COLUMNS).map(|layout| layout.name).filter(|name| *name != KEYWORDS).collect()
    });
    NAMES.iter().copied()
}

pub(super) fn exists(schema: &str, name: &str) -> bool {
    find_layout(schema, name).is_some()
}

/// Whether `pg_catalog` has a table of this name.
pub(crate) fn has_table(name: &str) -> bool {
    exists(PG_CATALOG, name)
}

/// Returns the file with a table's rows, if they are the same for every user and statement.
fn constant_rows(name: &str) -> Option<&'static str> {
    Some(match name {
        KEYWORDS => include_str!("tables/pg_get_keywords.tsv"),
        "pg_am" => include_str!("tables/pg_am.tsv"),
        "pg_range" => include_str!("tables/pg_range.tsv"),
        "pg_tablespace" => include_str!("tables/pg_tablespace.tsv"),
        "pg_type" => include_str!("tables/pg_type.tsv"),
        _ => return None,
    })
}

pub(super) fn has_constant_rows(name: &str) -> bool {
    constant_rows(name).is_some()
}

/// Whether a column is a list of privileges or options. No object here has any, so the column is always null.
pub(crate) fn is_null_array(column: &str) -> bool {
    column.ends_with("acl") || column.ends_with("options")
}

/// Returns the Arrow type of a column, given the type that its file states.
fn column_type(name: &str, stated_type: &str) -> DataType {
    // The files state arrays as text. Clients take these arrays apart, so they must be lists.
    if is_null_array(name) {
        return DataType::new_list(DataType::Utf8, true);
    }
    if matches!(name, "conkey" | "confkey" | "indkey" | "indclass" | "indoption") {
        return DataType::new_list(DataType::Int16, true);
    }

    match stated_type {
        "bool" => DataType::Boolean,
        "bytea" => DataType::Binary,
        "float4" => DataType::Float32,
        "float8" => DataType::Float64,
        "int2" => DataType::Int16,
        "int4" => DataType::Int32,
        "int8" => DataType::Int64,
        "text" => DataType::Utf8,
        "text[]" => DataType::new_list(DataType::Utf8, true),
        "timestamp(3)" => DataType::Timestamp(TimeUnit::Millisecond, None),
        "timestamptz" => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        other => unreachable!("a built-in column has the unknown type {other}"),
    }
}

impl Layout {
    fn arrow_schema(&self) -> SchemaRef {
        let fields = self.columns.split(' ').map(|column| {
            let (name, stated_type) = column.split_once(':').unwrap_or((column, "text"));
            Field::new(name, column_type(name, stated_type), true)
        });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }
}

fn parse_column(rows: &[Vec<&str>], position: usize, field: &Field) -> ArrayRef {
    if is_null_array(field.name()) {
        return new_null_array(field.data_type(), rows.len());
    }
    let texts: StringArray =
        rows.iter().map(|row| Some(row[position]).filter(|text| *text != NULL)).collect();
    cast(&texts, field.data_type()).expect("a built-in value has the type of its column")
}

/// Returns a table of the catalog with its constant rows. A table whose rows depend on the user is empty.
pub(super) fn table(schema: &str, name: &str) -> Option<RecordBatch> {
    let layout = find_layout(schema, name)?.arrow_schema();
    let Some(file) = constant_rows(name) else { return Some(RecordBatch::new_empty(layout)) };

    let rows: Vec<Vec<&str>> = data_lines(file).map(|line| line.split('\t').collect()).collect();
    let fields = layout.fields().iter().enumerate();
    let columns = fields.map(|(position, field)| parse_column(&rows, position, field)).collect();
    Some(RecordBatch::try_new(layout, columns).expect("the columns were built for this layout"))
}
