//! The rows of the catalog that describe primary keys. As in PostgreSQL, each is a constraint with an index.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;

use super::rows::{Row, row};
use super::{Catalog, DATABASE, Listing, OWNER_OID, PUBLIC, PUBLIC_OID, quote_identifier};

const BTREE_OID: i32 = 403;

pub(super) struct PrimaryKey<'a> {
    table_oid: i32,
    table: &'a Listing,
}

/// Whether a table of the catalog has only rows that describe primary keys.
pub(crate) fn describes_keys(table: &str) -> bool {
    rows_of(table).is_some()
}

impl Catalog {
    pub(super) fn keys(&self) -> impl Iterator<Item = PrimaryKey<'_>> {
        self.tables
            .iter()
            .filter(|(_, table)| table.key_columns > 0)
            .map(|(oid, table)| PrimaryKey { table_oid: *oid, table })
    }

    pub(super) fn key(&self, oid: i32) -> Option<PrimaryKey<'_>> {
        self.keys().find(|key| key.oid() == oid)
    }
}

impl PrimaryKey<'_> {
    /// Returns the OID of the constraint, which is also that of its index. The OIDs of tables are in the lower half of
    /// the range, so these go into the upper half.
    fn oid(&self) -> i32 {
        i32::MAX - self.table_oid
    }

    pub(super) fn name(&self) -> String {
        format!("{}_pkey", self.table.name.name)
    }

    fn columns(&self) -> impl Iterator<Item = &str> {
        self.table.columns.iter().take(self.table.key_columns).map(|column| &*column.name)
    }

    fn column_list(&self) -> String {
        Vec::from_iter(self.columns().map(quote_identifier)).join(", ")
    }

    pub(super) fn constraint_definition(&self) -> String {
        format!("PRIMARY KEY ({})", self.column_list())
    }

    /// Returns the statement that would create the index. For a `position` from 1, returns only the name of that
    /// column.
    pub(super) fn index_definition(&self, position: usize) -> String {
        if let Some(index) = position.checked_sub(1) {
            return self.columns().nth(index).map(quote_identifier).unwrap_or_default();
        }
        let name = quote_identifier(&self.name());
        format!(
            "CREATE UNIQUE INDEX {name} ON {PUBLIC}.{} USING btree ({})",
            self.table.name,
            self.column_list()
        )
    }

    /// Returns an array with one item for each key column: `number` of the column's position, which counts from 1.
    fn array(&self, number: fn(i16) -> i16) -> ScalarValue {
        let numbers =
            Vec::from_iter((1..=i16::MAX).take(self.table.key_columns).map(number).map(ScalarValue::from));
        ScalarValue::List(ScalarValue::new_list_nullable(&numbers, &DataType::Int16))
    }

    pub(super) fn pg_class(&self) -> Row {
        row! {
            oid: self.oid(), relname: self.name(), relnamespace: PUBLIC_OID, relowner: OWNER_OID, reltuples: -1,
            relpersistence: "p", relkind: "i", relnatts: self.table.key_columns as i32, relispopulated: true,
            relreplident: "n", relhasindex: false, relam: BTREE_OID,
        }
    }

    fn pg_constraint(&self) -> Row {
        row! {
            oid: self.oid(), conname: self.name(), connamespace: PUBLIC_OID, contype: "p", convalidated: true,
            conrelid: self.table_oid, conindid: self.oid(), conislocal: true, connoinherit: true,
            conkey: self.array(|position| position),
        }
    }

    fn pg_index(&self) -> Row {
        let count = self.table.key_columns as i32;
        row! {
            indexrelid: self.oid(), indrelid: self.table_oid, indnatts: count, indnkeyatts: count, indisunique: true,
            indisprimary: true, indimmediate: true, indisvalid: true, indisready: true, indislive: true,
            indkey: self.array(|position| position), indclass: self.array(|_| 0), indoption: self.array(|_| 0),
        }
    }

    fn pg_indexes(&self) -> Row {
        row! { schemaname: PUBLIC, tablename: &*self.table.name.name, indexname: self.name(), indexdef: self.index_definition(0) }
    }

    /// Returns a row of `information_schema` that names the constraint and its table, followed by the columns `more`.
    fn information_schema(&self, more: Row) -> Row {
        let names = row! {
            constraint_catalog: DATABASE, constraint_schema: PUBLIC, constraint_name: self.name(),
            table_catalog: DATABASE, table_schema: PUBLIC, table_name: &*self.table.name.name,
        };
        [names, more].concat()
    }

    fn column_usage(&self, more: fn(&str, i32) -> Row) -> Vec<Row> {
        self.columns()
            .zip(1..)
            .map(|(name, position)| self.information_schema(more(name, position)))
            .collect()
    }
}

/// Returns the function that builds the rows of a table, if the table describes primary keys.
pub(super) fn rows_of(table: &str) -> Option<fn(&Catalog) -> Vec<Row>> {
    Some(match table {
        "pg_constraint" => |catalog| catalog.keys().map(|key| key.pg_constraint()).collect(),
        "pg_index" => |catalog| catalog.keys().map(|key| key.pg_index()).collect(),
        "pg_indexes" => |catalog| catalog.keys().map(|key| key.pg_indexes()).collect(),
        "table_constraints" => |catalog| {
            catalog
                .keys()
                .map(|key| key.information_schema(row! { constraint_type: "PRIMARY KEY" }))
                .collect()
        },
        "key_column_usage" => |catalog| {
            catalog
                .keys()
                .flat_map(|key| {
                    key.column_usage(|name, position| row! { column_name: name, ordinal_position: position })
                })
                .collect()
        },
        "constraint_column_usage" => |catalog| {
            catalog.keys().flat_map(|key| key.column_usage(|name, _| row! { column_name: name })).collect()
        },
        _ => return None,
    })
}
