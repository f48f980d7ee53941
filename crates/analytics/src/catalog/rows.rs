//! The rows of the catalog that describe the user's tables and session.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;

use super::{Catalog, DATABASE, Listing, OWNER_OID, PG_CATALOG, PG_CLASS_OID, PUBLIC, PUBLIC_OID, SCHEMAS};
use crate::types::{PgType, arrow_type, oid_of};

/// All rows of a table name the same columns.
pub(super) type Row = Vec<(&'static str, ScalarValue)>;

macro_rules! row {
    ($($column:ident: $value:expr),* $(,)?) => { vec![$((stringify!($column), ScalarValue::from($value))),*] };
}

const UTF8_ENCODING: i32 = 6;
const DEFAULT_TABLESPACE_OID: i32 = 1663;

struct Attribute<'a> {
    table_oid: i32,
    table: &'a str,
    number: i32,
    name: &'a str,
    kind: DataType,
}

impl Attribute<'_> {
    /// The precision and scale of a decimal.
    fn digits(&self) -> Option<(i32, i32)> {
        match self.kind {
            DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
                Some((precision.into(), scale.into()))
            }
            _ => None,
        }
    }

    fn pg_attribute(&self) -> Row {
        let (own, is_array) = PgType::of(&self.kind);
        row! {
            attrelid: self.table_oid, attname: self.name, attnum: self.number, atttypid: oid_of(&self.kind),
            attlen: if is_array { -1 } else { own.length }, attndims: i32::from(is_array),
            atttypmod: self.digits().map_or(-1, |(precision, scale)| (precision << 16 | scale) + 4),
            attstattarget: -1, attcacheoff: -1, attalign: "i", attstorage: "p", attcompression: "", attidentity: "",
            attgenerated: "", attislocal: true,
        }
    }

    fn information_schema(&self) -> Row {
        let ((own, is_array), (precision, scale)) = (PgType::of(&self.kind), self.digits().unzip());
        row! {
            table_catalog: DATABASE, table_schema: PUBLIC, table_name: self.table, column_name: self.name,
            ordinal_position: self.number, is_nullable: "YES", data_type: if is_array { "ARRAY" } else { own.sql },
            character_maximum_length: None::<i32>, numeric_precision: precision, numeric_scale: scale,
            datetime_precision: own.name.starts_with("time").then_some(6),
            udt_catalog: DATABASE, udt_schema: PG_CATALOG, udt_name: [if is_array { "_" } else { "" }, own.name].concat(),
            is_identity: "NO", is_generated: "NEVER", is_updatable: "NO",
        }
    }
}

impl Catalog {
    fn each_table(&self, row: impl Fn(i32, &Listing) -> Row) -> Vec<Row> {
        self.tables.iter().map(|(oid, table)| row(*oid, table)).collect()
    }

    fn attributes(&self) -> impl Iterator<Item = Attribute<'_>> {
        self.tables.iter().flat_map(|(oid, table)| {
            (1..).zip(&table.columns).map(|(number, column)| Attribute {
                table_oid: *oid,
                table: &table.name,
                number,
                name: &column.name,
                kind: arrow_type(&column.kind),
            })
        })
    }
}

pub(super) fn of(table: &str) -> Option<fn(&Catalog) -> Vec<Row>> {
    Some(match table {
        "pg_class" => |own| {
            own.each_table(|oid, table| {
                row! {
                    oid: oid, relname: &*table.name, relnamespace: PUBLIC_OID, relowner: OWNER_OID, reltuples: -1,
                    relpersistence: "p", relkind: "r", relnatts: table.columns.len() as i32, relispopulated: true,
                    relreplident: "d",
                }
            })
        },
        "pg_description" => {
            |own| {
                own.each_table(|oid, table| row! { objoid: oid, classoid: PG_CLASS_OID, description: &*table.description })
            }
        }
        "pg_tables" => |own| {
            own.each_table(
                |_, table| row! { schemaname: PUBLIC, tablename: &*table.name, tableowner: &*own.user },
            )
        },
        "tables" => |own| {
            own.each_table(|_, table| {
                row! {
                    table_catalog: DATABASE, table_schema: PUBLIC, table_name: &*table.name, table_type: "BASE TABLE",
                    is_insertable_into: "NO", is_typed: "NO",
                }
            })
        },
        "pg_attribute" => |own| own.attributes().map(|one| one.pg_attribute()).collect(),
        "columns" => |own| own.attributes().map(|one| one.information_schema()).collect(),
        "pg_namespace" => {
            |_| SCHEMAS.map(|(oid, name)| row! { oid: oid, nspname: name, nspowner: OWNER_OID }).into()
        }
        "schemata" => {
            |own| {
                SCHEMAS.map(|(_, name)| row! { catalog_name: DATABASE, schema_name: name, schema_owner: &*own.user }).into()
            }
        }
        "pg_database" => |_| {
            vec![row! {
                oid: 5, datname: DATABASE, datdba: OWNER_OID, encoding: UTF8_ENCODING, datlocprovider: "c", datcollate: "C",
                datctype: "C", datallowconn: true, datconnlimit: -1, dattablespace: DEFAULT_TABLESPACE_OID,
            }]
        },
        "pg_roles" => |own| {
            vec![
                row! { oid: OWNER_OID, rolname: &*own.user, rolinherit: true, rolcanlogin: true, rolconnlimit: -1 },
            ]
        },
        "pg_user" => |own| vec![row! { usesysid: OWNER_OID, usename: &*own.user }],
        "pg_settings" => {
            |own| own.settings.iter().map(|(name, value)| row! { name: &**name, setting: &**value }).collect()
        }
        _ => return None,
    })
}
