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

/// These describe what no table here has, so they return null.
const DEFINITIONS: [&str; 7] = [
    "pg_get_expr",
    "pg_get_partkeydef",
    "pg_get_serial_sequence",
    "pg_get_triggerdef",
    "pg_get_ruledef",
    "pg_tablespace_location",
    "shobj_description",
];
/// These are unknown, so they return null.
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
    let Some((own, is_array)) = PgType::with_oid(oid as u32) else { return TYPE_NAMES.get(&oid).cloned() };
    let digits =
        modifier.filter(|modifier| own.name == "numeric" && *modifier >= 4).map(|modifier| modifier - 4);
    let digits = digits.map(|digits| format!("({},{})", digits >> 16, digits & 0xffff)).unwrap_or_default();
    Some(format!("{}{digits}{}", own.sql, if is_array { "[]" } else { "" }))
}

/// A type such as `regclass`.
struct Reference {
    name: &'static str,
    oid_of: fn(&Catalog, &str) -> Option<i32>,
    name_of: fn(&Catalog, i32) -> Option<String>,
}

fn system_tables() -> impl Iterator<Item = (i32, &'static str)> {
    std::iter::once((PG_CLASS_OID, "pg_class")).chain((12_000..).zip(layouts::generated_tables()))
}

pub(super) fn system_table_oid(name: &str) -> Option<i32> {
    system_tables().find(|(_, known)| *known == name).map(|(oid, _)| oid)
}

static REGCLASS: Reference = Reference {
    name: "regclass",
    oid_of: |own, text| {
        let name = parse_name(text);
        // Tools leave out the quotes around a topic's name with dots.
        let topic = || Name::public(&text.strip_prefix("public.").unwrap_or(text).to_ascii_lowercase());
        system_table_oid(&name.name).or_else(|| own.table_oid(&name)).or_else(|| own.table_oid(&topic()))
    },
    name_of: |own, oid| {
        let system = || system_tables().find(|(known, _)| *known == oid).map(|(_, name)| name.to_owned());
        own.tables
            .get(&oid)
            .map(|table| table.name.to_string())
            .or_else(system)
            .or_else(|| Some(super::quote_identifier(&own.key(oid)?.name())))
    },
};
static REGTYPE: Reference = Reference {
    name: "regtype",
    oid_of: |_, text| {
        let name = &*parse_name(text).name;
        let name = PG_TYPES.iter().find(|one| one.sql == name).map_or(name, |one| one.name);
        TYPE_NAMES.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid)
    },
    name_of: |_, oid| format_type(oid, None),
};
static REGNAMESPACE: Reference = Reference {
    name: "regnamespace",
    oid_of: |own, text| own.schema_oid(&parse_name(text).name),
    name_of: |own, oid| own.schemas.get(&oid).cloned(),
};

impl Reference {
    fn resolve(&self, catalog: &Catalog, value: &Value) -> Option<i32> {
        as_oid(value).or_else(|| (self.oid_of)(catalog, value.as_str()?))
    }

    fn functions(&'static self, catalog: &Arc<Catalog>) -> [ScalarUDF; 3] {
        let missing = |name| Error::new("42704", format!("\"{name}\" does not exist"));
        [
            catalog.function(self.name, 1, SqlType::Integer, move |own, row| {
                self.resolve(own, &row[0]).map(Value::Integer).ok_or_else(|| missing(display(&row[0])))
            }),
            catalog.function(&format!("to_{}", self.name), 1, SqlType::Integer, |own, row| {
                Ok(self.resolve(own, &row[0]).map_or(Value::Null, Value::Integer))
            }),
            catalog.function(&format!("{}out", self.name), 1, SqlType::String, |own, row| {
                Ok(Value::text(
                    as_oid(&row[0])
                        .and_then(|oid| (self.name_of)(own, oid))
                        .unwrap_or_else(|| display(&row[0])),
                ))
            }),
        ]
    }
}

impl Catalog {
    fn function(
        self: &Arc<Self>,
        name: &str,
        least: usize,
        kind: SqlType,
        body: impl Fn(&Self, &[Value]) -> Result<Value> + Send + Sync + 'static,
    ) -> ScalarUDF {
        let catalog = self.clone();
        by_row(name, least, kind, move |row| body(&catalog, row))
    }

    fn listing(&self, table: &Value) -> Option<&Listing> {
        self.tables.get(&REGCLASS.resolve(self, table)?)
    }

    fn column_description(&self, row: &[Value]) -> Option<String> {
        let table = self.listing(&row[0])?;
        let index = usize::try_from(row[1].as_i64()?).ok()?.checked_sub(1)?;
        table.column_descriptions.get(&table.columns.get(index)?.name).cloned()
    }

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
        .is_some_and(|list| list.split(',').any(|one| one.trim().eq_ignore_ascii_case(privilege)))
}

fn size_pretty(bytes: i64) -> String {
    let units = [(0, "bytes"), (10, "kB"), (20, "MB"), (30, "GB"), (40, "TB"), (50, "PB")];
    let scaled = units.map(|(bits, unit)| ((bytes as f64 / (1_u64 << bits) as f64).round(), unit));
    let (number, unit) = scaled.into_iter().find(|(number, _)| number.abs() < 10_240.0).unwrap_or(scaled[5]);
    format!("{number} {unit}")
}

pub(crate) fn functions(catalog: &Arc<Catalog>) -> Vec<ScalarUDF> {
    let version = catalog.settings.get("server_version").map_or("", |own| own);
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
    let text = |text: Option<String>| Ok(text.map_or(Value::Null, Value::text));
    let mut all = vec![
        catalog.function("current_setting", 1, SqlType::String, Catalog::setting),
        catalog.function("set_config", 3, SqlType::String, |own, row| {
            let current = own.setting(&row[..1]).ok().filter(|current| *current == row[1]);
            current.ok_or_else(|| Error::new("0A000", "set_config cannot change a setting: use SET"))
        }),
        catalog.function("obj_description", 1, SqlType::String, move |own, row| {
            text(own.listing(&row[0]).and_then(|table| table.description.clone()))
        }),
        catalog.function("col_description", 2, SqlType::String, move |own, row| {
            text(own.column_description(row))
        }),
        catalog.function("pg_get_viewdef", 1, SqlType::String, move |own, row| {
            text(own.listing(&row[0]).and_then(|view| view.definition.clone()))
        }),
        catalog.function("pg_get_constraintdef", 1, SqlType::String, move |own, row| {
            text(as_oid(&row[0]).and_then(|oid| own.key(oid)).map(|key| key.constraint_definition()))
        }),
        catalog.function("pg_get_indexdef", 1, SqlType::String, move |own, row| {
            let position = row.get(1).and_then(Value::as_i64).unwrap_or(0) as usize;
            text(as_oid(&row[0]).and_then(|oid| own.key(oid)).map(|key| key.index_definition(position)))
        }),
        catalog.function("pg_table_is_visible", 1, SqlType::Boolean, |own, row| {
            Ok(Value::Boolean(own.listing(&row[0]).is_none_or(|table| table.name.is_public())))
        }),
        by_row("current_schemas", 1, SqlType::array(SqlType::String), |row| {
            let skipped = usize::from(row[0] != Value::Boolean(true));
            Ok(Value::Array([PG_CATALOG, PUBLIC][skipped..].iter().map(Value::text).collect()))
        }),
        by_row("format_type", 1, SqlType::String, move |row| {
            text(as_oid(&row[0]).and_then(|oid| format_type(oid, row.get(1).and_then(Value::as_i64))))
        }),
        by_row("regproc", 1, SqlType::String, |row| {
            Ok(Value::text(if as_oid(&row[0]) == Some(0) {
                "-".to_owned()
            } else {
                parse_name(&display(&row[0])).name
            }))
        }),
        by_row("pg_size_pretty", 1, SqlType::String, move |row| text(row[0].as_i64().map(size_pretty))),
        by_row("has_schema_privilege", 2, SqlType::Boolean, |row| Ok(Value::Boolean(asks_for(row, "usage")))),
        by_row("has_database_privilege", 2, SqlType::Boolean, |row| {
            Ok(Value::Boolean(asks_for(row, "connect")))
        }),
    ];
    for (name, least) in
        [("has_table_privilege", 2), ("has_any_column_privilege", 2), ("has_column_privilege", 3)]
    {
        all.push(catalog.function(name, least, SqlType::Boolean, move |own, row| {
            let table = own.listing(&row[row.len() - least]);
            Ok(table
                .map_or(Value::Null, |table| Value::Boolean(table.is_readable && asks_for(row, "select"))))
        }));
    }
    for (names, kind, value) in constants {
        all.extend(
            names
                .iter()
                .zip(std::iter::repeat(value))
                .map(|(name, value)| by_row(name, 0, kind.clone(), move |_| Ok(value.clone()))),
        );
    }
    all.extend([&REGCLASS, &REGTYPE, &REGNAMESPACE].into_iter().flat_map(|kind| kind.functions(catalog)));
    all
}
