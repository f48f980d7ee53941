//! Generates SQL for each dialect, without any I/O.

use connect::data::{Kind, Logical};
use connect::{Error, Result, Schema};

use super::database::{Changes, InsertMode, TableId, Target};
use crate::common::column_types::ColumnType;
use crate::common::sql_datetime::{self, Zone};

/// The SQL function, registered on each SQLite connection, that converts a timestamp to microseconds since the epoch.
pub(super) const SQLITE_MICROS: &str = "ottla_epoch_micros";

/// The schema parameter of a timestamp that is an instant.
pub(crate) const WITH_TIME_ZONE: &str = "ottla.with_time_zone";

/// A SQL dialect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    PostgreSql,
    MySql,
    Sqlite,
}

/// Formats names, literals and DDL statements for one dialect. `quoted` is the setting `quote.sql.identifiers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SqlFormatter {
    pub(crate) dialect: Dialect,
    pub(crate) quoted: bool,
    pub(crate) zone: Zone,
}

/// A column that a sink creates.
pub(crate) struct NewColumn<'a> {
    pub(crate) name: &'a str,
    pub(crate) schema: &'a Schema,
    pub(crate) key: bool,
    /// Whether the column gets the source's own type where the database has that type. Unless the column is a key, it
    /// then also allows null, because the source may rename or drop it.
    pub(crate) follows_source: bool,
}

impl NewColumn<'_> {
    fn is_required(&self) -> bool {
        !self.schema.optional && (self.key || !self.follows_source)
    }
}

impl SqlFormatter {
    /// Formats an identifier. A name with special characters is always quoted, because it comes from records and must
    /// not inject SQL.
    pub(crate) fn name(&self, name: &str) -> String {
        let letter = |character: char| character.is_alphanumeric() || character == '_';
        let plain =
            name.chars().all(letter) && !name.starts_with(|character: char| character.is_ascii_digit());
        match self.dialect {
            _ if !self.quoted && plain && !name.is_empty() => name.to_owned(),
            Dialect::MySql => format!("`{}`", name.replace('`', "``")),
            _ => format!("\"{}\"", name.replace('"', "\"\"")),
        }
    }

    /// Formats a table name. In MySQL, the catalog takes the place of the schema.
    pub(crate) fn table(&self, table: &TableId) -> String {
        let first = if self.dialect == Dialect::MySql { &table.catalog } else { &table.schema };
        match first.as_str() {
            "" => self.name(&table.name),
            first => format!("{}.{}", self.name(first), self.name(&table.name)),
        }
    }

    /// Formats a timestamp literal for a comparison.
    pub(crate) fn timestamp(&self, micros: i64) -> String {
        match self.dialect {
            // The offset is ignored in a comparison with a column that has no time zone.
            Dialect::PostgreSql => format!("'{}'", sql_datetime::write_timestamp(micros, self.zone, true)),
            Dialect::MySql => format!("'{}'", sql_datetime::write_timestamp(micros, self.zone, false)),
            Dialect::Sqlite => micros.to_string(),
        }
    }

    /// Returns the expression for a row's timestamp: the first of these columns that is not null.
    pub(crate) fn timestamp_expression(&self, columns: &[String]) -> String {
        let columns: Vec<_> = columns.iter().map(|column| self.timestamp_column(column)).collect();
        match &columns[..] {
            [column] => column.clone(),
            all => format!("COALESCE({})", all.join(",")),
        }
    }

    /// Returns the expression for one timestamp column. SQLite has no timestamp type, so a column there holds
    /// milliseconds or text, and needs a conversion.
    fn timestamp_column(&self, column: &str) -> String {
        let name = self.name(column);
        match self.dialect {
            Dialect::Sqlite => format!("{SQLITE_MICROS}({name})"),
            _ => name,
        }
    }

    /// Returns the `CREATE TABLE` statement for these columns.
    pub(crate) fn create_table(&self, table: &str, columns: &[NewColumn<'_>]) -> Result<String> {
        let mut parts = columns.iter().map(|column| self.definition(column)).collect::<Result<Vec<_>>>()?;
        let keys: Vec<_> =
            columns.iter().filter(|column| column.key).map(|column| self.name(column.name)).collect();
        if !keys.is_empty() {
            parts.push(format!("PRIMARY KEY({})", keys.join(",")));
        }
        // The default character set of older servers does not cover Unicode.
        let charset = if self.dialect == Dialect::MySql { " DEFAULT CHARACTER SET utf8mb4" } else { "" };
        Ok(format!("CREATE TABLE {table} ({}){charset}", parts.join(",")))
    }

    /// Returns one `ALTER TABLE` statement per column, a form that all dialects accept.
    pub(crate) fn add_columns(&self, table: &str, columns: &[NewColumn<'_>]) -> Result<Vec<String>> {
        let statement = |column: &NewColumn<'_>| {
            if column.is_required() && column.schema.default.is_none() {
                return Err(Error::fatal(format!(
                    "cannot add the column {} to {table}: it is neither optional nor has it a default value",
                    column.name
                )));
            }
            Ok(format!("ALTER TABLE {table} ADD {}", self.definition(column)?))
        };
        columns.iter().map(statement).collect()
    }

    /// Returns the `ALTER TABLE` statement that converts a column with its values.
    pub(crate) fn change_type(&self, table: &str, column: &Target, kind: &str) -> String {
        let name = &column.name;
        match self.dialect {
            Dialect::MySql if column.nullable => format!("ALTER TABLE {table} MODIFY {name} {kind} NULL"),
            Dialect::MySql => format!("ALTER TABLE {table} MODIFY {name} {kind} NOT NULL"),
            _ => format!("ALTER TABLE {table} ALTER {name} TYPE {kind} USING {name}::{kind}"),
        }
    }

    /// Returns a column's definition for `CREATE TABLE` or `ALTER TABLE`.
    fn definition(&self, column: &NewColumn<'_>) -> Result<String> {
        let schema = column.schema;

        // A column that follows a captured source gets that source's type, if the schema shows one.
        let kind = source_type_name(self.dialect, schema)
            .filter(|_| column.follows_source)
            .map_or_else(|| type_name(self.dialect, schema, column.key), Ok)
            .map_err(|error| error.within(format!("column {}", column.name)))?;

        let mut text = format!("{} {kind}", self.name(column.name));

        // JSON, BIT and nested columns get no default.
        match &schema.default {
            Some(_) if kind == "JSON" || kind.starts_with("BIT") => {}
            Some(value) if kind == "INTERVAL" => {
                text.push_str(&format!(" DEFAULT '{} microseconds'", value.as_i64().unwrap_or(0)))
            }
            // The default has no quotes, because MySQL reads `'0'` as the year 2000.
            Some(connect::Value::Int32(year)) if kind == "YEAR" => text.push_str(&format!(" DEFAULT {year}")),
            // MySQL takes no literal defaults for long types.
            Some(value)
                if !(nested(&schema.kind) || self.dialect == Dialect::MySql && kind.starts_with("LONG")) =>
            {
                text.push_str(&format!(" DEFAULT {}", self.literal(value)));
            }
            _ => {}
        }

        let required = column.key || column.is_required();
        text.push_str(match (required, self.dialect) {
            (true, _) => " NOT NULL",
            // Without an explicit NULL, old servers default a TIMESTAMP to the current time.
            (false, Dialect::MySql) => " NULL",
            (false, _) => "",
        });
        Ok(text)
    }

    /// A literal whose meaning does not depend on the session's treatment of backslashes.
    fn literal(&self, value: &connect::Value) -> String {
        use connect::Value;
        let text = self.text(value);
        let quoted = format!("'{}'", text.replace('\'', "''"));
        match (self.dialect, value) {
            (Dialect::PostgreSql, _) if text.contains('\\') => format!("E{}", quoted.replace('\\', "\\\\")),
            (Dialect::PostgreSql, _) => quoted,
            (_, Value::Boolean(value)) => u8::from(*value).to_string(),
            (_, Value::Bytes(bytes)) => format!("X'{}'", hex::encode(bytes)),
            (Dialect::MySql, _) if text.contains('\\') => format!("_utf8mb4 X'{}'", hex::encode(&text)),
            _ => quoted,
        }
    }

    /// A value as text that the database reads as the column's type.
    pub(crate) fn text(&self, value: &connect::Value) -> String {
        use connect::Value;
        match value {
            Value::Date(days) => sql_datetime::write_date((*days).into()),
            Value::Time(ms) => sql_datetime::write_time(i64::from(*ms) * 1000),
            // PostgreSQL ignores the offset for a column without a time zone.
            Value::Timestamp(ms) => sql_datetime::write_timestamp(
                ms.saturating_mul(1000),
                self.zone,
                self.dialect == Dialect::PostgreSql,
            ),
            // A value from an unconstrained column is padded with zeros to a large scale, so the zeros are removed.
            Value::Decimal(number) if number.scale > 30 => number.normalized().to_plain_string(),
            Value::Decimal(number) => number.to_plain_string(),
            Value::Float32(value) => value.to_string(),
            Value::Float64(value) => value.to_string(),
            Value::Bytes(bytes) => format!("\\x{}", hex::encode(bytes)),
            Value::Array(_) | Value::Map(_) | Value::Struct(_) => crate::common::json::text(value),
            other => other.to_string(),
        }
    }
}

/// MySQL's column type for a text key. The collation keeps keys distinct that differ in case, accents or trailing
/// spaces. MySQL and MariaDB name that collation differently.
const MYSQL_TEXT_KEY: &str =
    "VARCHAR(256) /*!80017 COLLATE utf8mb4_0900_bin */ /*M!100202 COLLATE utf8mb4_nopad_bin */";

/// Returns the exact SQL type for a source type that Confluent's connector would widen to text, bytes or a number. An
/// enum stays text, because its source may add labels.
fn source_type_name(dialect: Dialect, schema: &Schema) -> Option<String> {
    use Dialect::{MySql, PostgreSql};
    if let (Kind::Array(of), PostgreSql) = (&schema.kind, dialect)
        && !nested(&of.kind)
    {
        return source_type_name(dialect, of).map(|name| name + "[]");
    }
    Some(match (ColumnType::of(schema), dialect) {
        (
            ColumnType::Decimal { precision: Some(precision @ 1..=65), scale: scale @ 0..=30 },
            PostgreSql | MySql,
        ) if i64::from(scale) <= i64::from(precision) => {
            format!("DECIMAL({precision},{scale})")
        }
        (ColumnType::Bits(length @ 1..=64), PostgreSql | MySql) => format!("BIT({length})"),
        (ColumnType::Year, MySql) => "YEAR".to_owned(),
        (ColumnType::Json, MySql) => "JSON".to_owned(),
        (ColumnType::Json, PostgreSql) => "JSONB".to_owned(),
        (ColumnType::Uuid, PostgreSql) => "UUID".to_owned(),
        (ColumnType::ZonedTime, PostgreSql) => "TIMETZ".to_owned(),
        (ColumnType::Duration, PostgreSql) => "INTERVAL".to_owned(),
        _ => return None,
    })
}

/// The type of a column that a sink creates for values of this schema. `key` tells whether the column is part of the
/// primary key.
fn type_name(dialect: Dialect, schema: &Schema, key: bool) -> Result<String> {
    use Dialect::{MySql, PostgreSql, Sqlite};
    let name = match (schema.logical(), &schema.kind, dialect) {
        (Some(Logical::Decimal(scale)), _, MySql) => {
            return Ok(format!("DECIMAL(65,{})", scale.clamp(0, 30)));
        }
        (Some(Logical::Decimal(_)), _, PostgreSql) => "DECIMAL",
        (Some(Logical::Date), ..) => "DATE",
        (Some(Logical::Time), _, PostgreSql | Sqlite) => "TIME",
        (Some(Logical::Time), _, MySql) => "TIME(6)",
        (Some(Logical::Timestamp), _, PostgreSql) if schema.parameters.contains_key(WITH_TIME_ZONE) => {
            "TIMESTAMPTZ"
        }
        (Some(Logical::Timestamp), _, PostgreSql | Sqlite) => "TIMESTAMP",
        (Some(Logical::Timestamp), _, MySql) => "DATETIME(6)",
        (Some(Logical::Decimal(_)), _, Sqlite) => "NUMERIC",
        (None, Kind::Int8, MySql) => "TINYINT",
        (None, Kind::Int8 | Kind::Int16, PostgreSql | MySql) => "SMALLINT",
        (None, Kind::Int32, PostgreSql | MySql) => "INT",
        (None, Kind::Int64, PostgreSql | MySql) => "BIGINT",
        (None, Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64 | Kind::Boolean, Sqlite) => "INTEGER",
        (None, Kind::Float32, MySql) => "FLOAT",
        (None, Kind::Float32, _) => "REAL",
        (None, Kind::Float64, PostgreSql) => "DOUBLE PRECISION",
        (None, Kind::Float64, MySql) => "DOUBLE",
        (None, Kind::Float64, Sqlite) => "REAL",
        (None, Kind::Boolean, PostgreSql) => "BOOLEAN",
        (None, Kind::Boolean, MySql) => "TINYINT",
        // MySQL has no keys of unlimited length.
        (None, Kind::String, MySql) if key => MYSQL_TEXT_KEY,
        (None, Kind::String, MySql) => "LONGTEXT",
        (None, Kind::String, _) => "TEXT",
        (None, Kind::Bytes, PostgreSql) => "BYTEA",
        (None, Kind::Bytes, MySql) if key => "VARBINARY(256)",
        (None, Kind::Bytes, MySql) => "LONGBLOB",
        (None, Kind::Bytes, Sqlite) => "BLOB",
        (None, Kind::Array(of), PostgreSql) if !nested(&of.kind) => {
            return Ok(format!("{}[]", type_name(dialect, of, false)?));
        }
        (None, Kind::Array(_) | Kind::Map(..) | Kind::Struct(_), _) if key => {
            return Err(Error::config(format!("a {} cannot be a primary key", schema.kind)));
        }
        (None, Kind::Array(_) | Kind::Map(..) | Kind::Struct(_), PostgreSql) => "JSONB",
        (None, Kind::Array(_) | Kind::Map(..) | Kind::Struct(_), MySql) => "JSON",
        (None, Kind::Array(_) | Kind::Map(..) | Kind::Struct(_), Sqlite) => "TEXT",
    };
    Ok(name.to_owned())
}

fn nested(kind: &Kind) -> bool {
    matches!(kind, Kind::Array(_) | Kind::Map(..) | Kind::Struct(_))
}

fn names(columns: &[Target]) -> String {
    columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(",")
}

impl Changes {
    fn key_columns(&self) -> &[Target] {
        &self.columns[..self.keys]
    }

    fn value_columns(&self) -> &[Target] {
        &self.columns[self.keys..]
    }

    /// Returns the `INSERT … {source} …` statement for the insert mode. `source` is the `VALUES` or `SELECT` clause
    /// with the rows.
    pub(crate) fn insert(&self, dialect: Dialect, source: &str) -> String {
        let insert = format!("INSERT INTO {} ({}) {source}", self.table, names(&self.columns));
        if self.mode != InsertMode::Upsert {
            return insert;
        }

        let keys = self.key_columns();

        // An existing row keeps its value in an `unchanged` column.
        let values: Vec<_> = self.value_columns().iter().filter(|column| !column.unchanged).collect();
        let set = |new: &dyn Fn(&str) -> String| {
            values
                .iter()
                .map(|column| format!("{0}={1}", column.name, new(&column.name)))
                .collect::<Vec<_>>()
                .join(",")
        };

        match dialect {
            // MySQL has no DO NOTHING, so a key column is set to itself.
            Dialect::MySql if values.is_empty() => {
                format!("{insert} ON DUPLICATE KEY UPDATE {0}={0}", keys.first().map_or("", |key| &key.name))
            }
            Dialect::MySql => {
                format!("{insert} ON DUPLICATE KEY UPDATE {}", set(&|name| format!("VALUES({name})")))
            }
            _ if values.is_empty() => format!("{insert} ON CONFLICT ({}) DO NOTHING", names(keys)),
            _ => format!(
                "{insert} ON CONFLICT ({}) DO UPDATE SET {}",
                names(keys),
                set(&|name| format!("EXCLUDED.{name}"))
            ),
        }
    }

    /// `UPDATE` of one row; the values come first, then the keys.
    pub(crate) fn update_row(&self) -> String {
        let set: Vec<_> = self.value_columns().iter().map(|column| format!("{}=?", column.name)).collect();
        format!("UPDATE {} SET {} WHERE {}", self.table, set.join(","), self.key_condition())
    }

    /// `DELETE` of one row.
    pub(crate) fn delete_row(&self) -> String {
        format!("DELETE FROM {} WHERE {}", self.table, self.key_condition())
    }

    fn key_condition(&self) -> String {
        self.key_columns().iter().map(|column| format!("{}=?", column.name)).collect::<Vec<_>>().join(" AND ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formatter(dialect: Dialect) -> SqlFormatter {
        SqlFormatter { dialect, quoted: true, zone: Zone::default() }
    }

    #[test]
    fn tables_are_made_in_each_dialect() {
        let check = |dialect, expect: &str| {
            let (id, name, price, at) = (
                Schema::int64(),
                Schema::string().optional(),
                Schema::decimal(2).default("0.5".parse::<connect::data::Decimal>().unwrap()),
                Schema::timestamp(),
            );
            let tags = Schema::array(Schema::int32()).optional();
            let columns: Vec<_> =
                [("id", &id), ("na\"me", &name), ("price", &price), ("at", &at), ("tags", &tags)]
                    .map(|(name, schema)| NewColumn {
                        name,
                        schema,
                        key: name == "id",
                        follows_source: false,
                    })
                    .into();
            assert_eq!(formatter(dialect).create_table("t", &columns).unwrap(), expect);
        };
        check(
            Dialect::PostgreSql,
            r#"CREATE TABLE t ("id" BIGINT NOT NULL,"na""me" TEXT,"price" DECIMAL DEFAULT '0.5' NOT NULL,"at" TIMESTAMP NOT NULL,"tags" INT[],PRIMARY KEY("id"))"#,
        );
        check(
            Dialect::MySql,
            "CREATE TABLE t (`id` BIGINT NOT NULL,`na\"me` LONGTEXT NULL,`price` DECIMAL(65,2) DEFAULT '0.5' NOT NULL,`at` DATETIME(6) NOT NULL,`tags` JSON NULL,PRIMARY KEY(`id`)) DEFAULT CHARACTER SET utf8mb4",
        );
        check(
            Dialect::Sqlite,
            r#"CREATE TABLE t ("id" INTEGER NOT NULL,"na""me" TEXT,"price" NUMERIC DEFAULT '0.5' NOT NULL,"at" TIMESTAMP NOT NULL,"tags" TEXT,PRIMARY KEY("id"))"#,
        );
    }

    #[test]
    fn a_captured_year_stays_one_in_mysql() {
        let schema = Schema::int32().named("io.debezium.time.Year").optional().default(0);
        for (dialect, follows_source, expected) in [
            (Dialect::MySql, true, "`y` YEAR DEFAULT 0 NULL"),
            (Dialect::MySql, false, "`y` INT DEFAULT '0' NULL"),
            (Dialect::PostgreSql, true, r#""y" INT DEFAULT '0'"#),
        ] {
            let column = NewColumn { name: "y", schema: &schema, key: false, follows_source };
            assert_eq!(formatter(dialect).definition(&column).unwrap(), expected);
        }
    }

    #[test]
    fn rows_are_written_in_each_mode() {
        let target = |name: &str| Target { name: name.to_owned(), kind: String::new(), ..Target::default() };
        let check = |dialect, mode, columns: &[&str], expect: &str| {
            let columns = columns.iter().map(|name| target(name)).collect();
            let changes = Changes { table: "t".to_owned(), mode, columns, keys: 1, ..Changes::default() };
            assert_eq!(changes.insert(dialect, "VALUES…"), expect);
        };
        let insert = "INSERT INTO t (k,v) VALUES…";
        check(Dialect::PostgreSql, InsertMode::Insert, &["k", "v"], insert);
        check(
            Dialect::Sqlite,
            InsertMode::Upsert,
            &["k", "v"],
            &format!("{insert} ON CONFLICT (k) DO UPDATE SET v=EXCLUDED.v"),
        );
        check(
            Dialect::MySql,
            InsertMode::Upsert,
            &["k", "v"],
            &format!("{insert} ON DUPLICATE KEY UPDATE v=VALUES(v)"),
        );
        let insert = "INSERT INTO t (k) VALUES…";
        check(
            Dialect::PostgreSql,
            InsertMode::Upsert,
            &["k"],
            &format!("{insert} ON CONFLICT (k) DO NOTHING"),
        );
        check(Dialect::MySql, InsertMode::Upsert, &["k"], &format!("{insert} ON DUPLICATE KEY UPDATE k=k"));
    }
}
