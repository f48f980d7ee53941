//! The columns of the catalog's tables, and the rows that never change.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{AsArray, BooleanArray, RecordBatch, new_null_array};
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use datafusion::arrow::datatypes::{DataType, Field, Int32Type, Schema};
use datafusion::catalog::{CatalogProviderList, MemoryCatalogProviderList};
use datafusion_pg_catalog::pg_catalog::context::EmptyContextProvider;
use datafusion_pg_catalog::pg_catalog::{
    PG_CATALOG_TABLES, PgCatalogSchemaProvider, PgCatalogStaticTables, PgCatalogTable,
};

use super::{INFORMATION_SCHEMA, KEYWORDS, PG_CATALOG};

/// Types from this id on belong to PostgreSQL's own tables and views.
const FIRST_GENERATED_OID: i32 = 10_000;

/// Tables and columns that the library lacks. A column is text, an integer with `#`, a bigint with `+`, or a flag with `?`.
const ADDED: [(&str, &str, &str); 18] = [
    (
        PG_CATALOG,
        super::VIEW_STATUS,
        "schema name kind state +lag +state_bytes +errors topic message owner +late_records",
    ),
    (PG_CATALOG, "pg_class", "relacl reloptions"),
    (PG_CATALOG, "pg_tables", "?hasindexes"),
    (PG_CATALOG, "pg_collation", "colliculocale"),
    (PG_CATALOG, "pg_indexes", "schemaname tablename indexname tablespace indexdef"),
    (
        PG_CATALOG,
        "pg_user",
        "usename #usesysid ?usecreatedb ?usesuper ?userepl ?usebypassrls passwd valuntil useconfig",
    ),
    (INFORMATION_SCHEMA, "schemata", "catalog_name schema_name schema_owner"),
    (
        INFORMATION_SCHEMA,
        "tables",
        "table_catalog table_schema table_name table_type is_insertable_into is_typed",
    ),
    (
        INFORMATION_SCHEMA,
        "columns",
        "table_catalog table_schema table_name column_name #ordinal_position column_default is_nullable data_type \
         #character_maximum_length #numeric_precision #numeric_scale #datetime_precision collation_name domain_name \
         udt_catalog udt_schema udt_name is_identity identity_generation is_generated generation_expression is_updatable",
    ),
    (INFORMATION_SCHEMA, "views", "table_catalog table_schema table_name view_definition"),
    (
        INFORMATION_SCHEMA,
        "routines",
        "routine_catalog routine_schema routine_name routine_type specific_name data_type",
    ),
    (INFORMATION_SCHEMA, "sequences", "sequence_catalog sequence_schema sequence_name data_type"),
    (INFORMATION_SCHEMA, "triggers", "trigger_catalog trigger_schema trigger_name event_object_table"),
    (
        INFORMATION_SCHEMA,
        "check_constraints",
        "constraint_catalog constraint_schema constraint_name check_clause",
    ),
    (
        INFORMATION_SCHEMA,
        "table_constraints",
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name constraint_type",
    ),
    (
        INFORMATION_SCHEMA,
        "key_column_usage",
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name column_name #ordinal_position",
    ),
    (
        INFORMATION_SCHEMA,
        "constraint_column_usage",
        "table_catalog table_schema table_name column_name constraint_catalog constraint_schema constraint_name",
    ),
    (
        INFORMATION_SCHEMA,
        "referential_constraints",
        "constraint_catalog constraint_schema constraint_name unique_constraint_schema unique_constraint_name update_rule delete_rule",
    ),
];

fn added(schema: &str, name: &str) -> Option<&'static str> {
    ADDED.iter().find(|own| (own.0, own.1) == (schema, name)).map(|own| own.2)
}

pub(super) fn exists(schema: &str, name: &str) -> bool {
    added(schema, name).is_some()
        || schema == PG_CATALOG && (name == KEYWORDS || PG_CATALOG_TABLES.contains(&name))
}

/// Whether `pg_catalog` has it.
pub(crate) fn has_table(name: &str) -> bool {
    exists(PG_CATALOG, name)
}

pub(super) fn has_constant_rows(name: &str) -> bool {
    matches!(name, KEYWORDS | "pg_type" | "pg_range" | "pg_am" | "pg_tablespace")
}

/// Whether a column is a list of privileges or options. Nothing has any.
pub(crate) fn is_null_array(column: &str) -> bool {
    column.ends_with("acl") || column.ends_with("options")
}

fn of_library(name: &str) -> Option<RecordBatch> {
    static TABLES: LazyLock<Arc<PgCatalogStaticTables>> =
        LazyLock::new(|| Arc::new(PgCatalogStaticTables::try_new().expect("they are built in")));
    let none: Arc<dyn CatalogProviderList> = Arc::new(MemoryCatalogProviderList::new());
    let table = match name {
        KEYWORDS => PgCatalogTable::Static(TABLES.pg_get_keywords.clone()),
        _ => PgCatalogSchemaProvider::try_new(none, TABLES.clone(), EmptyContextProvider)
            .ok()?
            .build_table_by_name(name)
            .ok()??,
    };
    let all = match &table {
        PgCatalogTable::Static(own) if has_constant_rows(name) => {
            concat_batches(&own.schema(), own.data()).ok()?
        }
        _ => RecordBatch::new_empty(table.schema()),
    };
    if name != "pg_type" {
        return Some(all);
    }
    let is_built_in =
        BooleanArray::from_unary(all["oid"].as_primitive::<Int32Type>(), |oid| oid < FIRST_GENERATED_OID);
    filter_record_batch(&all, &is_built_in).ok()
}

/// Returns a table with its constant rows.
pub(super) fn table(schema: &str, name: &str) -> Option<RecordBatch> {
    if !exists(schema, name) {
        return None;
    }
    let batch = of_library(name).unwrap_or_else(|| RecordBatch::new_empty(Arc::new(Schema::empty())));
    let nulls = |kind| new_null_array(&kind, batch.num_rows());
    let own =
        added(schema, name).unwrap_or_default().split_whitespace().map(|column| match column.split_at(1) {
            ("#", name) => (name, nulls(DataType::Int32)),
            ("+", name) => (name, nulls(DataType::Int64)),
            ("?", name) => (name, nulls(DataType::Boolean)),
            _ => (column, nulls(DataType::Utf8)),
        });
    let names = batch.schema_ref().fields().iter().map(|field| &**field.name());
    let columns = names.zip(batch.columns().iter().cloned()).chain(own).map(|(name, array)| {
        let array = match name {
            _ if is_null_array(name) => nulls(DataType::new_list(DataType::Utf8, true)),
            "conkey" | "confkey" | "indkey" | "indclass" | "indoption" => {
                nulls(DataType::new_list(DataType::Int16, true))
            }
            _ => array,
        };
        (Field::new(name, array.data_type().clone(), true), array)
    });
    let (fields, columns): (Vec<_>, _) = columns.unzip();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).ok()
}
