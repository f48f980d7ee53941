//! The rows of the catalog that describe the user's tables and session.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;

use super::{Catalog, DATABASE, Listing, ListingKind, OWNER_OID, PG_CATALOG, PG_CLASS_OID, VIEW_STATUS};
use crate::relation::Name;
use crate::types::{PgType, oid_of};

/// The columns of a row that have a value, by name. All rows of a table name the same columns in the same order.
pub(super) type Row = Vec<(&'static str, ScalarValue)>;

macro_rules! row {
    ($($column:ident: $value:expr),* $(,)?) => { vec![$((stringify!($column), ScalarValue::from($value))),*] };
}
pub(super) use row;

const UTF8_ENCODING: i32 = 6;
const DEFAULT_TABLESPACE_OID: i32 = 1663;

/// A column of a user's table or view.
struct Attribute<'a> {
    table_oid: i32,
    table: &'a Name,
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
        let (pg_type, is_array) = PgType::of(&self.kind);
        row! {
            attrelid: self.table_oid, attname: self.name, attnum: self.number, atttypid: oid_of(&self.kind),
            attlen: if is_array { -1 } else { pg_type.length }, attndims: i32::from(is_array),
            atttypmod: self.digits().map_or(-1, |(precision, scale)| (precision << 16 | scale) + 4),
            attstattarget: -1, attcacheoff: -1, attalign: "i", attstorage: "p", attcompression: "", attidentity: "",
            attgenerated: "", attislocal: true,
        }
    }

    fn information_schema(&self) -> Row {
        let (pg_type, is_array) = PgType::of(&self.kind);
        let (precision, scale) = self.digits().unzip();
        row! {
            table_catalog: DATABASE, table_schema: &*self.table.schema, table_name: &*self.table.name, column_name: self.name,
            ordinal_position: self.number, is_nullable: "YES", data_type: if is_array { "ARRAY" } else { pg_type.sql },
            character_maximum_length: None::<i32>, numeric_precision: precision, numeric_scale: scale,
            datetime_precision: pg_type.name.starts_with("time").then_some(6),
            udt_catalog: DATABASE, udt_schema: PG_CATALOG, udt_name: [if is_array { "_" } else { "" }, pg_type.name].concat(),
            is_identity: "NO", is_generated: "NEVER", is_updatable: "NO",
        }
    }
}

impl Catalog {
    /// Returns one row for each table or view of these kinds.
    fn rows_per_listing(&self, kinds: &[ListingKind], row: impl Fn(i32, &Listing) -> Row) -> Vec<Row> {
        self.tables
            .iter()
            .filter(|(_, table)| kinds.contains(&table.kind))
            .map(|(oid, table)| row(*oid, table))
            .collect()
    }

    fn descriptions(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for (oid, table) in &self.tables {
            let of_columns = table.columns.iter().map(|column| table.column_descriptions.get(&column.name));

            // The number 0 stands for the table itself, and its columns count from 1.
            for (number, text) in (0..).zip([table.description.as_ref()].into_iter().chain(of_columns)) {
                let Some(text) = text else { continue };
                rows.push(
                    row! { objoid: *oid, classoid: PG_CLASS_OID, objsubid: number, description: &**text },
                );
            }
        }
        rows
    }

    /// Returns the rows of `pg_depend`. In PostgreSQL, what depends on a table is not a view but the view's rewrite
    /// rule. Here that rule has the OID of its view.
    fn dependencies(&self) -> Vec<Row> {
        let rules = super::functions::system_table_oid("pg_rewrite");
        let mut rows = Vec::new();
        for (oid, view) in &self.tables {
            // A rule has an internal dependency (`i`) on its own view, and a normal one (`n`) on each input.
            let on_itself = (view.kind != ListingKind::Table).then_some((*oid, "i"));
            let inputs = view.depends_on.iter().filter_map(|name| Some((self.table_oid(name)?, "n")));
            for (table, kind) in on_itself.into_iter().chain(inputs) {
                rows.push(row! { classid: rules, objid: *oid, refclassid: PG_CLASS_OID, refobjid: table, deptype: kind });
            }
        }
        rows
    }

    fn attributes(&self) -> impl Iterator<Item = Attribute<'_>> {
        self.tables.iter().flat_map(|(oid, table)| {
            (1..).zip(&table.columns).map(|(number, column)| Attribute {
                table_oid: *oid,
                table: &table.name,
                number,
                name: &column.name,
                kind: column.kind.arrow(),
            })
        })
    }
}

fn view_status(view: &Listing) -> Row {
    let status = view.status.as_ref();
    row! {
        schema: &*view.name.schema,
        name: &*view.name.name,
        kind: if view.kind == ListingKind::View { "view" } else { "materialized" },
        state: status.map(|status| status.state),
        lag: status.and_then(|status| status.lag),
        state_bytes: status.and_then(|status| status.state_bytes),
        errors: status.and_then(|status| status.errors),
        topic: status.map(|status| &*status.topic),
        message: status.and_then(|status| status.message.as_deref()),
        owner: view.owner.as_deref(),
        late_records: status.and_then(|status| status.late_records),
    }
}

/// Returns the rows of `pg_class`: the tables and views, and then the indexes of their keys.
fn classes(catalog: &Catalog) -> Vec<Row> {
    use ListingKind::{MaterializedView, Table, View};
    let tables = catalog.rows_per_listing(&[Table, View, MaterializedView], |oid, table| {
        let kind = match table.kind {
            Table => "r",
            View => "v",
            MaterializedView => "m",
        };
        row! {
            oid: oid,
            relname: &*table.name.name,
            relnamespace: catalog.schema_oid(&table.name.schema),
            relowner: OWNER_OID,
            reltuples: -1,
            relpersistence: "p",
            relkind: kind,
            relnatts: table.columns.len() as i32,
            relispopulated: true,
            relreplident: "d",
            relhasindex: table.key_columns > 0,
            relam: 0,
        }
    });
    tables.into_iter().chain(catalog.keys().map(|key| key.pg_class())).collect()
}

/// Returns the function that builds the rows of a table of the catalog, if the rows depend on the user's tables or
/// session. A listing is one of the user's tables or views. Constants are in PostgreSQL's codes: an `ev_type` of 1 is
/// SELECT, and a connection limit of -1 means none.
pub(super) fn of(table: &str) -> Option<fn(&Catalog) -> Vec<Row>> {
    use ListingKind::{MaterializedView, Table, View};
    Some(match table {
        "pg_class" => classes,
        "pg_description" => Catalog::descriptions,
        "pg_depend" => Catalog::dependencies,
        "pg_rewrite" => |catalog| {
            catalog.rows_per_listing(&[View, MaterializedView], |oid, _| {
                row! { oid: oid, rulename: "_RETURN", ev_class: oid, ev_type: "1", is_instead: true }
            })
        },
        "pg_tables" => |catalog| {
            catalog.rows_per_listing(&[Table], |_, Listing { name, .. }| {
                row! { schemaname: &*name.schema, tablename: &*name.name, tableowner: &*catalog.user }
            })
        },
        "pg_views" => |catalog| {
            catalog.rows_per_listing(&[View], |_, view| {
                row! {
                    schemaname: &*view.name.schema,
                    viewname: &*view.name.name,
                    viewowner: view.owner.as_deref().unwrap_or(&catalog.user),
                    definition: view.definition.as_deref(),
                }
            })
        },
        "pg_matviews" => |catalog| {
            catalog.rows_per_listing(&[MaterializedView], |_, view| {
                row! {
                    schemaname: &*view.name.schema,
                    matviewname: &*view.name.name,
                    matviewowner: view.owner.as_deref().unwrap_or(&catalog.user),
                    ispopulated: true,
                    definition: view.definition.as_deref(),
                }
            })
        },
        VIEW_STATUS => {
            |catalog| catalog.rows_per_listing(&[View, MaterializedView], |_, view| view_status(view))
        }
        "views" => |catalog| {
            catalog.rows_per_listing(&[View], |_, view| {
                row! {
                    table_catalog: DATABASE,
                    table_schema: &*view.name.schema,
                    table_name: &*view.name.name,
                    view_definition: view.definition.as_deref(),
                }
            })
        },
        // PostgreSQL leaves out materialized views, but tools that look only here should find them.
        "tables" => |catalog| {
            catalog.rows_per_listing(&[Table, View, MaterializedView], |_, table| {
                row! {
                    table_catalog: DATABASE,
                    table_schema: &*table.name.schema,
                    table_name: &*table.name.name,
                    table_type: if table.kind == Table { "BASE TABLE" } else { "VIEW" },
                    is_insertable_into: "NO",
                    is_typed: "NO",
                }
            })
        },
        "pg_attribute" => |catalog| catalog.attributes().map(|attribute| attribute.pg_attribute()).collect(),
        "columns" => |catalog| catalog.attributes().map(|attribute| attribute.information_schema()).collect(),
        "pg_namespace" => |catalog| {
            catalog
                .schemas
                .iter()
                .map(|(oid, name)| row! { oid: *oid, nspname: &**name, nspowner: OWNER_OID })
                .collect()
        },
        "schemata" => |catalog| {
            let row =
                |name: &str| row! { catalog_name: DATABASE, schema_name: name, schema_owner: &*catalog.user };
            catalog.schemas.values().map(|name| row(name)).collect()
        },
        "pg_database" => |_| {
            vec![row! {
                oid: 5, datname: DATABASE, datdba: OWNER_OID, encoding: UTF8_ENCODING, datlocprovider: "c", datcollate: "C",
                datctype: "C", datallowconn: true, datconnlimit: -1, dattablespace: DEFAULT_TABLESPACE_OID,
            }]
        },
        "pg_roles" => |catalog| {
            vec![
                row! { oid: OWNER_OID, rolname: &*catalog.user, rolinherit: true, rolcanlogin: true, rolconnlimit: -1 },
            ]
        },
        "pg_user" => |catalog| vec![row! { usesysid: OWNER_OID, usename: &*catalog.user }],
        "pg_settings" => |catalog| {
            catalog.settings.iter().map(|(name, value)| row! { name: &**name, setting: &**value }).collect()
        },
        _ => return super::keys::rows_of(table),
    })
}
