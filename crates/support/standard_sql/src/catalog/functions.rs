//! PostgreSQL's functions that describe the catalog and the session.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::Int32Type;
use datafusion::logical_expr::ScalarUDF;
use formats::data::cast::display;
use formats::data::types::SqlType;
use formats::data::value::Value;

use super::{Catalog, DATABASE, Listing, PG_CATALOG, PG_CLASS_OID, PUBLIC, layouts};
use crate::error::{Error, Result};
use crate::functions::by_row;
use crate::relation::Name;
use crate::types::{PG_TYPES, PgType};

/// The functions that describe things which no table here has. Each returns null.
const DEFINITIONS: [&str; 7] = [
    "pg_get_expr",
    "pg_get_partkeydef",
    "pg_get_serial_sequence",
    "pg_get_triggerdef",
    "pg_get_ruledef",
    "pg_tablespace_location",
    "shobj_description",
];
/// The functions for sizes and statistics, which are unknown. Each returns null.
const STATISTICS: [&str; 6] = [
    "pg_database_size",
    "pg_indexes_size",
    "pg_relation_size",
    "pg_stat_get_numscans",
    "pg_table_size",
    "pg_total_relation_size",
];

static TYPE_NAMES: LazyLock<BTreeMap<i32, String>> = LazyLock::new(|| {
    let types = layouts::table(PG_CATALOG, "pg_type").expect("it is built in");
    let names = types["typname"].as_string::<i32>().iter().flatten().map(str::to_owned);
    types["oid"].as_primitive::<Int32Type>().iter().flatten().zip(names).collect()
});

fn as_oid(value: &Value) -> Option<i32> {
    display(value).parse().ok()
}

/// Reads a name that may have quotes and a schema.
fn parse_name(text: &str) -> Name {
    let mut is_quoted = false;
    let parts = text.split(|letter| {
        is_quoted ^= letter == '"';
        letter == '.' && !is_quoted
    });
    let unquoted = |part: &str| {
        let quoted = part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        quoted.map_or_else(|| part.to_ascii_lowercase(), |name| name.replace("\"\"", "\""))
    };
    let mut parts: Vec<String> = parts.map(unquoted).collect();
    let name = parts.pop().unwrap_or_default();
    Name { schema: parts.pop().unwrap_or_else(|| PUBLIC.to_owned()), name }
}

fn format_type(oid: i32, modifier: Option<i64>) -> Option<String> {
    let Some((pg_type, is_array)) = PgType::with_oid(oid as u32) else {
        return TYPE_NAMES.get(&oid).cloned();
    };

    // The modifier of a numeric is its precision in the upper 16 bits and its scale in the lower ones, plus 4.
    let digits =
        modifier.filter(|modifier| pg_type.name == "numeric" && *modifier >= 4).map(|modifier| modifier - 4);
    let digits = digits.map(|digits| format!("({},{})", digits >> 16, digits & 0xffff)).unwrap_or_default();
    Some(format!("{}{digits}{}", pg_type.sql, if is_array { "[]" } else { "" }))
}

/// A type such as `regclass`, whose values are OIDs that are read and shown as the names of catalog objects.
struct OidAlias {
    name: &'static str,
    oid_of: fn(&Catalog, &str) -> Option<i32>,
    name_of: fn(&Catalog, i32) -> Option<String>,
}

/// Returns the OID and the name of each table of `pg_catalog`. Only `pg_class` has the OID that it has in PostgreSQL.
fn system_tables() -> impl Iterator<Item = (i32, &'static str)> {
    std::iter::once((PG_CLASS_OID, "pg_class")).chain((12_000..).zip(layouts::generated_tables()))
}

pub(super) fn system_table_oid(name: &str) -> Option<i32> {
    system_tables().find(|(_, known)| *known == name).map(|(oid, _)| oid)
}

static REGCLASS: OidAlias = OidAlias {
    name: "regclass",
    oid_of: |catalog, text| {
        let name = parse_name(text);
        // Tools leave out the quotes around a topic's name with dots.
        let topic = || Name::public(&text.strip_prefix("public.").unwrap_or(text).to_ascii_lowercase());
        system_table_oid(&name.name)
            .or_else(|| catalog.table_oid(&name))
            .or_else(|| catalog.table_oid(&topic()))
    },
    name_of: |catalog, oid| {
        let system = || system_tables().find(|(known, _)| *known == oid).map(|(_, name)| name.to_owned());
        catalog
            .tables
            .get(&oid)
            .map(|table| table.name.to_string())
            .or_else(system)
            .or_else(|| Some(super::quote_identifier(&catalog.key(oid)?.name())))
    },
};
static REGTYPE: OidAlias = OidAlias {
    name: "regtype",
    oid_of: |_, text| {
        let name = &*parse_name(text).name;
        let name = PG_TYPES.iter().find(|pg_type| pg_type.sql == name).map_or(name, |pg_type| pg_type.name);
        TYPE_NAMES.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid)
    },
    name_of: |_, oid| format_type(oid, None),
};
static REGNAMESPACE: OidAlias = OidAlias {
    name: "regnamespace",
    oid_of: |catalog, text| catalog.schema_oid(&parse_name(text).name),
    name_of: |catalog, oid| catalog.schemas.get(&oid).cloned(),
};

impl OidAlias {
    /// Returns the OID that a value gives either as a number or as a name.
    fn resolve(&self, catalog: &Catalog, value: &Value) -> Option<i32> {
        as_oid(value).or_else(|| (self.oid_of)(catalog, value.as_str()?))
    }

    /// Returns the cast to this type, its `to_` variant that gives null for an unknown name, and the conversion back
    /// to a name.
    fn functions(&'static self, catalog: &Arc<Catalog>) -> [ScalarUDF; 3] {
        let missing = |name| Error::new("42704", format!("\"{name}\" does not exist"));
        [
            catalog.function(self.name, 1, SqlType::Integer, move |catalog, row| {
                self.resolve(catalog, &row[0]).map(Value::Integer).ok_or_else(|| missing(display(&row[0])))
            }),
            catalog.function(&format!("to_{}", self.name), 1, SqlType::Integer, |catalog, row| {
                Ok(self.resolve(catalog, &row[0]).map_or(Value::Null, Value::Integer))
            }),
            catalog.function(&format!("{}out", self.name), 1, SqlType::String, |catalog, row| {
                Ok(Value::text(
                    as_oid(&row[0])
                        .and_then(|oid| (self.name_of)(catalog, oid))
                        .unwrap_or_else(|| display(&row[0])),
                ))
            }),
        ]
    }
}

impl Catalog {
    /// Like [`by_row`], for a function that also reads the catalog.
    fn function(
        self: &Arc<Self>,
        name: &str,
        arguments_min: usize,
        kind: SqlType,
        body: impl Fn(&Self, &[Value]) -> Result<Value> + Send + Sync + 'static,
    ) -> ScalarUDF {
        let catalog = self.clone();
        by_row(name, arguments_min, kind, move |row| body(&catalog, row))
    }

    fn listing(&self, table: &Value) -> Option<&Listing> {
        self.tables.get(&REGCLASS.resolve(self, table)?)
    }

    fn column_description(&self, row: &[Value]) -> Option<String> {
        let table = self.listing(&row[0])?;
        let index = usize::try_from(row[1].as_i64()?).ok()?.checked_sub(1)?;
        table.column_descriptions.get(&table.columns.get(index)?.name).cloned()
    }

    /// Computes `current_setting(name [, missing_ok])`.
    fn setting(&self, row: &[Value]) -> Result<Value> {
        let name = display(&row[0]);
        match self.settings.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
            Some((_, value)) => Ok(Value::text(value)),
            None if row.get(1) == Some(&Value::Boolean(true)) => Ok(Value::Null),
            None => Err(Error::new("42704", format!("unrecognized configuration parameter \"{name}\""))),
        }
    }
}

/// Whether the last argument of a function such as `has_table_privilege` lists this privilege.
fn asks_for(row: &[Value], privilege: &str) -> bool {
    row.last()
        .and_then(Value::as_str)
        .is_some_and(|list| list.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(privilege)))
}

fn size_pretty(bytes: i64) -> String {
    let units = [(0, "bytes"), (10, "kB"), (20, "MB"), (30, "GB"), (40, "TB"), (50, "PB")];
    let scaled = units.map(|(bits, unit)| ((bytes as f64 / (1_u64 << bits) as f64).round(), unit));
    let (number, unit) = scaled.into_iter().find(|(number, _)| number.abs() < 10_240.0).unwrap_or(scaled[5]);
    format!("{number} {unit}")
}

/// Returns all functions that describe this catalog and its session.
pub(crate) fn functions(catalog: &Arc<Catalog>) -> Vec<ScalarUDF> {
    let mut all = describing_functions(catalog);
    all.extend(table_privilege_functions(catalog));
    all.extend(constant_functions(catalog));
    all.extend([&REGCLASS, &REGTYPE, &REGNAMESPACE].into_iter().flat_map(|alias| alias.functions(catalog)));
    all
}

/// Returns the functions whose result does not depend on their arguments.
fn constant_functions(catalog: &Catalog) -> Vec<ScalarUDF> {
    let version = catalog.settings.get("server_version").map_or("", String::as_str);
    let version = format!("PostgreSQL {version} (Ottla {})", env!("CARGO_PKG_VERSION"));
    let constants: [(&[&str], SqlType, Value); 10] = [
        (&["pg_my_temp_schema"], SqlType::Integer, Value::Integer(0)),
        (&["version"], SqlType::String, Value::text(version)),
        (&["current_database", "current_catalog"], SqlType::String, Value::text(DATABASE)),
        (&["current_schema"], SqlType::String, Value::text(PUBLIC)),
        (
            &["current_user", "current_role", "session_user", "user", "pg_get_userbyid"],
            SqlType::String,
            Value::text(&catalog.user),
        ),
        (&["pg_encoding_to_char", "getdatabaseencoding"], SqlType::String, Value::text("UTF8")),
        (&["pg_type_is_visible", "pg_collation_is_visible"], SqlType::Boolean, Value::Boolean(true)),
        (&["pg_is_in_recovery", "pg_is_other_temp_schema"], SqlType::Boolean, Value::Boolean(false)),
        (&DEFINITIONS, SqlType::String, Value::Null),
        (&STATISTICS, SqlType::Bigint, Value::Null),
    ];

    let mut all = Vec::new();
    for (names, kind, value) in constants {
        for name in names {
            let value = value.clone();
            all.push(by_row(name, 0, kind.clone(), move |_| Ok(value.clone())));
        }
    }
    all
}

/// Returns the functions that describe the object or the setting that their arguments name. The number after each name
/// is the least number of arguments, and `row` has the arguments of one call.
fn describing_functions(catalog: &Arc<Catalog>) -> Vec<ScalarUDF> {
    let text = |text: Option<String>| Ok(text.map_or(Value::Null, Value::text));
    vec![
        catalog.function("current_setting", 1, SqlType::String, Catalog::setting),
        // `set_config` succeeds only if the setting already has the given value.
        catalog.function("set_config", 3, SqlType::String, |catalog, row| {
            let current = catalog.setting(&row[..1]).ok().filter(|current| *current == row[1]);
            current.ok_or_else(|| Error::new("0A000", "set_config cannot change a setting: use SET"))
        }),
        catalog.function("obj_description", 1, SqlType::String, move |catalog, row| {
            text(catalog.listing(&row[0]).and_then(|table| table.description.clone()))
        }),
        catalog.function("col_description", 2, SqlType::String, move |catalog, row| {
            text(catalog.column_description(row))
        }),
        catalog.function("pg_get_viewdef", 1, SqlType::String, move |catalog, row| {
            text(catalog.listing(&row[0]).and_then(|view| view.definition.clone()))
        }),
        catalog.function("pg_get_constraintdef", 1, SqlType::String, move |catalog, row| {
            text(as_oid(&row[0]).and_then(|oid| catalog.key(oid)).map(|key| key.constraint_definition()))
        }),
        catalog.function("pg_get_indexdef", 1, SqlType::String, move |catalog, row| {
            let position = row.get(1).and_then(Value::as_i64).unwrap_or(0) as usize;
            text(as_oid(&row[0]).and_then(|oid| catalog.key(oid)).map(|key| key.index_definition(position)))
        }),
        catalog.function("pg_table_is_visible", 1, SqlType::Boolean, |catalog, row| {
            Ok(Value::Boolean(catalog.listing(&row[0]).is_none_or(|table| table.name.is_public())))
        }),
        // The argument says whether the implicit schema `pg_catalog` is listed too.
        by_row("current_schemas", 1, SqlType::array(SqlType::String), |row| {
            let skipped = usize::from(row[0] != Value::Boolean(true));
            Ok(Value::Array([PG_CATALOG, PUBLIC][skipped..].iter().map(Value::text).collect()))
        }),
        by_row("format_type", 1, SqlType::String, move |row| {
            text(as_oid(&row[0]).and_then(|oid| format_type(oid, row.get(1).and_then(Value::as_i64))))
        }),
        // PostgreSQL shows the OID 0, which stands for no function, as `-`.
        by_row("regproc", 1, SqlType::String, |row| {
            Ok(Value::text(if as_oid(&row[0]) == Some(0) {
                "-".to_owned()
            } else {
                parse_name(&display(&row[0])).name
            }))
        }),
        by_row("pg_size_pretty", 1, SqlType::String, move |row| text(row[0].as_i64().map(size_pretty))),
        // Every user has USAGE on schemas and CONNECT on the database, and no other privilege.
        by_row("has_schema_privilege", 2, SqlType::Boolean, |row| Ok(Value::Boolean(asks_for(row, "usage")))),
        by_row("has_database_privilege", 2, SqlType::Boolean, |row| {
            Ok(Value::Boolean(asks_for(row, "connect")))
        }),
    ]
}

/// Returns `has_table_privilege` and its variants for columns. The only privilege that a user can have is SELECT.
fn table_privilege_functions(catalog: &Arc<Catalog>) -> [ScalarUDF; 3] {
    let functions =
        [("has_table_privilege", 2), ("has_any_column_privilege", 2), ("has_column_privilege", 3)];
    functions.map(|(name, arguments_min)| {
        catalog.function(name, arguments_min, SqlType::Boolean, move |catalog, row| {
            // An optional user comes before the table, so the table's position is counted from the end.
            let Some(table) = catalog.listing(&row[row.len() - arguments_min]) else {
                return Ok(Value::Null);
            };
            Ok(Value::Boolean(table.is_readable && asks_for(row, "select")))
        })
    })
}
