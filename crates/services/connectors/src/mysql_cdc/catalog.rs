//! Reads table definitions from `information_schema`.

use connect::{Error, Result};

use super::columns::{Column, Type};
use super::connection::{Connection, TextRow, has_code, text};
use super::ddl::{canonical_charset, type_family};
use super::schema_history::{ColumnDefinition, TableDefinition, UniqueKey};
use super::table_map::Charsets;

/// The error codes for a missing table and a missing database.
const NO_SUCH_TABLE: &[u16] = &[1146, 1049];

pub(super) fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// A string literal for a session without `NO_BACKSLASH_ESCAPES`.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

pub(super) struct Listed {
    pub(super) database: String,
    pub(super) name: String,
    pub(super) estimated_rows: u64,
}

/// All tables that the user can see, without views.
pub(super) async fn tables(connection: &mut Connection) -> Result<Vec<Listed>> {
    tables_of_types(connection, "'BASE TABLE', 'SYSTEM VERSIONED'").await
}

pub(super) async fn tables_of_types(connection: &mut Connection, types: &str) -> Result<Vec<Listed>> {
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_ROWS FROM information_schema.TABLES WHERE TABLE_TYPE IN ({types}) \
         AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema') ORDER BY 1, 2"
    );
    let listed = |row: &TextRow| Listed {
        database: text(row, 0).to_owned(),
        name: text(row, 1).to_owned(),
        estimated_rows: text(row, 2).parse().unwrap_or(0),
    };
    Ok(connection.query(&sql).await?.iter().map(listed).collect())
}

pub(super) async fn charsets(connection: &mut Connection) -> Result<Charsets> {
    let select = |table| format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{table}");
    // Since MariaDB 10.10, only this table has the ids of all collations.
    let rows = match connection.query(&select("COLLATION_CHARACTER_SET_APPLICABILITY")).await {
        Err(error) if !error.is_retriable() => connection.query(&select("COLLATIONS")).await?,
        rows => rows?,
    };
    Ok(rows.iter().filter_map(|row| Some((text(row, 0).parse().ok()?, text(row, 1).to_owned()))).collect())
}

/// Returns the columns that a table has now, or none if the table does not exist. The columns' key positions are not
/// filled in.
pub(super) async fn columns(connection: &mut Connection, database: &str, table: &str) -> Result<Vec<Column>> {
    let filter = format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", literal(database), literal(table));
    let is_mariadb = connection.is_mariadb;
    let versioned =
        format!("SELECT 1 FROM information_schema.TABLES WHERE {filter} AND TABLE_TYPE = 'SYSTEM VERSIONED'");
    if is_mariadb && !connection.query(&versioned).await?.is_empty() {
        return Err(Error::config(format!(
            "{database}.{table} is system-versioned, which is not supported; add it to table.exclude.list"
        )));
    }

    let sql = format!(
        "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, IS_NULLABLE, COLUMN_DEFAULT, EXTRA, NUMERIC_PRECISION, NUMERIC_SCALE, DATETIME_PRECISION \
         FROM information_schema.COLUMNS WHERE {filter} ORDER BY ORDINAL_POSITION"
    );

    // Only a constant default is kept. MariaDB shows text in quotes and an expression without, whereas MySQL marks an
    // expression as `DEFAULT_GENERATED`.
    let column = |row: &TextRow| Column {
        name: text(row, 0).to_owned(),
        kind: kind(row),
        required: text(row, 3) == "NO",
        key: None,
        has_computed_time: matches!(text(row, 1), "datetime" | "timestamp")
            && text(row, 4).to_lowercase().starts_with("current_timestamp"),
        default: row.get(4).cloned().flatten().and_then(|default| match is_mariadb {
            true if default.starts_with('\'') => strings(&default).pop(),
            true => default.parse::<f64>().is_ok().then_some(default),
            false => (!text(row, 5).contains("DEFAULT_GENERATED")).then_some(default),
        }),
    };

    let mut columns: Vec<_> = connection.query(&sql).await?.iter().map(column).collect();
    for column in &mut columns {
        restore_labels(connection, &format!("{}.{}", quote(database), quote(table)), column).await?;
    }
    Ok(columns)
}

/// Has MySQL convert the numbers of an ENUM or SET column's labels to their exact text. Returns no rows on MySQL 5.7,
/// which has no recursive queries.
async fn converted_labels(
    connection: &mut Connection,
    table: &str,
    name: &str,
    is_set: bool,
    count: usize,
) -> Result<Vec<TextRow>> {
    let number = if is_set { "1 << n" } else { "n + 1" };
    // The first member of a recursive query determines the types of its columns.
    let sql = format!(
        "WITH RECURSIVE c (v, n) AS (SELECT t.{name}, CAST(0 AS UNSIGNED) FROM (SELECT 1) one LEFT JOIN {table} t ON FALSE \
         UNION ALL SELECT {number}, n + 1 FROM c WHERE n < {count}) \
         SELECT /*+ SET_VAR(cte_max_recursion_depth = 70000) */ v FROM c WHERE n > 0 ORDER BY n"
    );
    match connection.query(&sql).await {
        Err(error) if has_code(&error, &[1064]) => Ok(Vec::new()),
        rows => rows,
    }
}

/// Replaces the labels of an ENUM or SET column by their exact text. The catalog shows invalid bytes and characters
/// outside the Basic Multilingual Plane as `?`, and MySQL's catalog omits an incomplete last character. So the server
/// is asked to convert the number of each label that may be affected.
async fn restore_labels(connection: &mut Connection, table: &str, column: &mut Column) -> Result<()> {
    let (name, is_set) = (quote(&column.name), matches!(column.kind, Type::Set(_)));
    let (Type::Enum(labels) | Type::Set(labels)) = &mut column.kind else { return Ok(()) };
    let mut converted = match connection.is_mariadb {
        true => Vec::new(),
        false => converted_labels(connection, table, &name, is_set, labels.len()).await?,
    }
    .into_iter();

    // The number of a SET's label is its bit, and that of an ENUM's label is its position from 1. MySQL 5.7 converts
    // no labels, so a row that has the label is read instead.
    for (index, label) in labels.iter_mut().enumerate() {
        let number = if is_set { 1_u64 << (index % 64) } else { index as u64 + 1 };
        let row = match converted.next() {
            Some(row) => Some(row),
            None if !label.contains('?') => continue,
            None if connection.is_mariadb => {
                connection.query(&format!("BEGIN NOT ATOMIC DECLARE v TYPE OF {table}.{name} DEFAULT {number}; SET @label = v; END")).await?;
                connection.query("SELECT @label").await?.pop()
            }
            None => connection
                .query(&format!("SELECT {name} FROM {table} WHERE {name} = {number} LIMIT 1"))
                .await?
                .pop(),
        };

        // `agrees` accepts the server's text only if it is the catalog's label, or explains how the catalog has
        // garbled that label.
        let is_hidden = |letter| letter == char::REPLACEMENT_CHARACTER || letter > '\u{ffff}';
        let agrees = |exact: &String| {
            exact == label || exact.contains(is_hidden) && exact.replace(is_hidden, "?").starts_with(&**label)
        };
        let exact = row.map(|row| text(&row, 0).to_owned()).filter(agrees).ok_or_else(|| {
            Error::fatal(format!(
                "the server does not reveal the label '{label}' of {table}.{name} until a row has it"
            ))
        })?;

        // The catalog garbles a default in the same way as a label, so a default that may be inexact is dropped.
        column.default.take_if(|default| (default.contains('?') || default == label) && exact != *label);
        *label = exact;
    }
    Ok(())
}

/// Blocks DDL for a table until the connection is dropped, so that the catalog and the end of the binlog agree about it. Returns false if
/// there is no such table that the user may read.
pub(super) async fn lock_definition(
    connection: &mut Connection,
    database: &str,
    table: &str,
) -> Result<bool> {
    connection.query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    connection.query("BEGIN").await?;
    match connection.query(&format!("SELECT 1 FROM {}.{} LIMIT 0", quote(database), quote(table))).await {
        Err(error) if has_code(&error, NO_SUCH_TABLE) || has_code(&error, &[1142]) => Ok(false),
        locked => locked.map(|_| true),
    }
}

/// Sets the columns' key positions. As in the binlog, the first unique key of NOT NULL columns stands in if there is
/// no primary key.
pub(super) async fn add_key(
    connection: &mut Connection,
    database: &str,
    table: &str,
    columns: &mut [Column],
) -> Result<()> {
    let parts = connection.query(&format!("SHOW KEYS FROM {}.{}", quote(database), quote(table))).await;

    // A table that no longer exists gets no key.
    let parts = match parts {
        Err(error) if has_code(&error, NO_SUCH_TABLE) => {
            return Ok(());
        }
        parts => parts?,
    };

    // The server lists the primary key first, or else the unique key that stands in for it, so only the first key is a
    // candidate.
    let first: Vec<_> = parts.iter().take_while(|part| text(part, 2) == text(&parts[0], 2)).collect();
    // By index, SHOW KEYS has Non_unique (1), Key_name (2), Column_name (4), Sub_part (7), Null (9) and Index_type (10).
    let is_unique_whole_column = |part: &&TextRow| {
        text(part, 1) == "0"
            && text(part, 7).is_empty()
            && text(part, 9).is_empty()
            && !text(part, 4).is_empty()
    };

    // MariaDB keeps a long unique key as a hash in a hidden column, and such a key does not stand in for a primary
    // key.
    let is_hash = |part: &&TextRow| connection.is_mariadb && text(part, 10) == "HASH";
    let is_known = |part: &&TextRow| columns.iter().any(|column| column.name == text(part, 4));
    if first.iter().all(|part| {
        is_known(part) && (text(part, 2) == "PRIMARY" || is_unique_whole_column(part) && !is_hash(part))
    }) {
        for column in columns {
            column.key = first.iter().position(|part| text(part, 4) == column.name).map(|place| place as i32);
        }
    }
    Ok(())
}

/// The definition that a table has now, or `None` if it does not exist.
pub(super) async fn definition(
    connection: &mut Connection,
    database: &str,
    table: &str,
) -> Result<Option<TableDefinition>> {
    let filter = format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", literal(database), literal(table));
    let select =
        |columns: &str, view: &str| format!("SELECT {columns} FROM information_schema.{view} WHERE {filter}");
    let mut current = columns(connection, database, table).await?;

    let parts = select("INDEX_NAME, COLUMN_NAME, SUB_PART", "STATISTICS")
        + " AND NON_UNIQUE = 0 ORDER BY INDEX_NAME, SEQ_IN_INDEX";
    let parts = connection.query(&parts).await?;
    let keys = parts.chunk_by(|part, next| text(part, 0) == text(next, 0)).map(|parts| UniqueKey {
        name: text(&parts[0], 0).to_owned(),
        columns: parts.iter().filter_map(|part| part.get(1).cloned()?).collect(),
        is_partial: parts.iter().any(|part| text(part, 1).is_empty() || !text(part, 2).is_empty()),
    });
    let (primary, unique_keys): (Vec<_>, _) = keys.partition(|key| key.name == "PRIMARY");

    let charsets = connection
        .query(&(select("CHARACTER_SET_NAME, DATA_TYPE", "COLUMNS") + " ORDER BY ORDINAL_POSITION"))
        .await?;
    let collation = connection.query(&select("TABLE_COLLATION, TABLE_TYPE", "TABLES")).await?;

    // A sequence of MariaDB is listed like a table, and gets no columns here.
    if collation.first().is_some_and(|row| text(row, 1) == "SEQUENCE") {
        current.clear();
    }

    let column = |(column, row): (Column, &TextRow)| ColumnDefinition {
        key: primary
            .iter()
            .flat_map(|key| &key.columns)
            .position(|name| *name == column.name)
            .map(|index| index as i32),
        name: column.name,
        family: Some(type_family(text(row, 1)).unwrap_or(text(row, 1)).to_owned()),
        is_unsigned: matches!(column.kind, Type::Integer { unsigned: true, .. }),
        is_point: column.kind == Type::Point,
        charset: match column.kind {
            Type::Binary(_) | Type::Uuid | Type::Inet(_) | Type::Vector => Some("binary".to_owned()),
            Type::Enum(_) | Type::Set(_) if text(row, 0).is_empty() => Some("binary".to_owned()),
            _ => row.first().and_then(Option::as_deref).map(canonical_charset),
        },
        labels: match column.kind {
            Type::Enum(labels) | Type::Set(labels) => labels,
            _ => Vec::new(),
        },
    };
    Ok(collation.first().map(|collation| TableDefinition {
        columns: current.into_iter().zip(&charsets).map(column).collect(),

        // A collation's name begins with its character set.
        charset: canonical_charset(text(collation, 0).split('_').next().unwrap_or_default()),
        unique_keys,
    }))
}

/// Returns the type of a column, from its row of the query in [`columns`].
fn kind(row: &TextRow) -> Type {
    // By index, the row has DATA_TYPE (1), COLUMN_TYPE (2), NUMERIC_PRECISION (6), NUMERIC_SCALE (7) and
    // DATETIME_PRECISION (8).
    let (declared, number) = (text(row, 2), |index| text(row, index).parse().unwrap_or(0));
    let integer = |bytes| Type::Integer { bytes, unsigned: declared.contains("unsigned") };
    match text(row, 1) {
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "float" => Type::Float,
        "double" => Type::Double,
        "decimal" => Type::Decimal { precision: number(6), scale: number(7) },
        "bit" => Type::Bit(number(6)),

        // A length of 0 means that values need no padding.
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Type::Binary(0),
        "enum" => Type::Enum(strings(declared)),
        "set" => Type::Set(strings(declared)),
        "year" => Type::Year,
        "date" => Type::Date,
        "time" => Type::Time,
        "datetime" => Type::DateTime(number(8)),
        "timestamp" => Type::Timestamp,
        "json" => Type::Json,
        "point" => Type::Point,
        "geometry" | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon"
        | "geomcollection" | "geometrycollection" => Type::Geometry,
        "vector" => Type::Vector,
        "uuid" => Type::Uuid,
        "inet4" => Type::Inet(4),
        "inet6" => Type::Inet(16),
        _ => Type::Text("utf8mb4".to_owned()),
    }
}

/// The string literals in a text such as `enum('a','it''s')`.
fn strings(text: &str) -> Vec<String> {
    let (mut input, mut strings) = (text.chars().peekable(), Vec::new());
    while input.any(|next| next == '\'') {
        let mut string = String::new();
        while let Some(next) = input.next().filter(|next| *next != '\'' || input.next_if_eq(&'\'').is_some())
        {
            string.push(match (next, input.next_if(|_| next == '\\')) {
                (_, Some('n')) => '\n',
                (_, Some('r')) => '\r',
                (_, Some('0')) => '\0',
                (next, escaped) => escaped.unwrap_or(next),
            });
        }
        strings.push(string);
    }
    strings
}
