//! The grammar of a column definition.

use super::{NewColumn, Placement};
use crate::mysql_cdc::lexer::{Dialect, TokenKind, Tokens};
use crate::mysql_cdc::schema_history::ColumnDefinition;

const NATIONAL: Option<&str> = Some("utf8mb3");
const BINARY: Option<&str> = Some("binary");

/// The spellings of each type, longest first, with the type's family and the character set that they imply. The
/// types of a family have the same code in the binlog, and their values have the same meaning.
const TYPES: &[(&str, &str, Option<&str>)] = &[
    ("TINYINT|INT1|BOOL|BOOLEAN", "tinyint", None),
    ("SMALLINT|INT2", "smallint", None),
    ("MEDIUMINT|MIDDLEINT|INT3", "mediumint", None),
    ("INT|INTEGER|INT4", "int", None),
    ("BIGINT|INT8|SERIAL", "bigint", None),
    ("FLOAT|FLOAT4", "float", None),
    ("DOUBLE PRECISION", "double", None),
    ("DOUBLE|FLOAT8|REAL", "double", None),
    ("DECIMAL|DEC|NUMERIC|FIXED", "decimal", None),
    ("BIT", "bit", None),
    ("YEAR", "year", None),
    ("DATE", "date", None),
    ("TIME", "time", None),
    ("DATETIME", "datetime", None),
    ("TIMESTAMP", "timestamp", None),
    ("NATIONAL CHAR|CHARACTER VARYING", "varchar", NATIONAL),
    ("NATIONAL|NCHAR VARCHAR|VARYING", "varchar", NATIONAL),
    ("NVARCHAR", "varchar", NATIONAL),
    ("NATIONAL CHAR|CHARACTER", "char", NATIONAL),
    ("NCHAR", "char", NATIONAL),
    ("CHAR|CHARACTER VARYING", "varchar", None),
    ("VARCHAR|VARCHARACTER", "varchar", None),
    ("CHAR|CHARACTER", "char", None),
    ("VARBINARY", "varchar", BINARY),
    ("BINARY", "char", BINARY),
    ("LONG VARBINARY", "text", BINARY),
    ("LONG VARCHAR", "text", None),
    ("TINYTEXT|TEXT|MEDIUMTEXT|LONGTEXT|LONG", "text", None),
    ("TINYBLOB|BLOB|MEDIUMBLOB|LONGBLOB", "text", BINARY),
    ("ENUM", "enum", None),
    ("SET", "set", None),
    ("JSON", "json", None),
    ("POINT", "point", None),
    ("GEOMETRY|LINESTRING|POLYGON|MULTIPOINT|MULTILINESTRING|MULTIPOLYGON", "geometry", None),
    ("GEOMETRYCOLLECTION|GEOMCOLLECTION", "geometry", None),
    ("VECTOR", "vector", BINARY),
    ("UUID", "uuid", BINARY),
    ("INET4", "inet4", BINARY),
    ("INET6", "inet6", BINARY),
];

/// Returns the family of a `DATA_TYPE` of the catalog.
pub(in crate::mysql_cdc) fn type_family(data_type: &str) -> Option<&'static str> {
    let is_spelling = |spellings: &str| {
        !spellings.contains(' ')
            && spellings.split('|').any(|spelling| spelling.eq_ignore_ascii_case(data_type))
    };
    TYPES.iter().find(|(spellings, ..)| is_spelling(spellings)).map(|(_, family, _)| *family)
}

/// Reads a column's name, type, attributes and position. Returns `None` if the definition is malformed. A family
/// groups the types that have the same code and meaning in the binlog.
pub(super) fn column(input: &mut Tokens<'_>, dialect: Dialect) -> Option<NewColumn> {
    let name = input.identifier()?;
    let (is_serial, is_real) = (input.starts_with("SERIAL"), input.starts_with("REAL"));
    let (_, mut family, mut charset) = *TYPES.iter().find(|(spellings, ..)| input.accept(spellings))?;

    let mut labels = Vec::new();

    // The server removes the spaces at the end of a label.
    if matches!(family, "enum" | "set") {
        labels = input.parenthesized_list(|input| {
            Some(input.take(&[TokenKind::String])?.trim_end_matches(' ').to_owned())
        })?;
    } else if input.starts_with("(") {
        let lengths =
            input.parenthesized_list(|input| input.take(&[TokenKind::Word])?.parse::<u64>().ok())?;

        // FLOAT with a precision of 25 to 53 bits is a DOUBLE.
        if family == "float" && matches!(lengths[..], [25..=53]) {
            family = "double";
        }
    }

    // The SQL mode decides whether REAL is a FLOAT or a DOUBLE. In MariaDB, JSON is only another name for LONGTEXT in
    // utf8mb4.
    if is_real && dialect.has(Dialect::REAL_AS_FLOAT) {
        family = "float";
    } else if family == "json" && dialect.is_mariadb {
        (family, charset) = ("text", Some("utf8mb4"));
    }

    // SERIAL stands for BIGINT UNSIGNED NOT NULL AUTO_INCREMENT UNIQUE.
    let definition = ColumnDefinition {
        name,
        family: Some(family.to_owned()),
        is_unsigned: is_serial,
        is_point: family == "point",
        charset: charset.map(str::to_owned),
        labels,
        key: None,
    };
    let mut column = NewColumn {
        definition,
        is_primary: false,
        is_unique: is_serial,
        fills_rows: is_serial,
        placement: None,
    };
    while attribute(input, &mut column)? {}

    // Only integers keep the flag, and `point` merely ends like them.
    column.definition.is_unsigned &= family.ends_with("int") && family != "point";

    if input.accept("FIRST") {
        column.placement = Some(Placement::First);
    } else if input.accept("AFTER") {
        column.placement = Some(Placement::After(input.identifier()?));
    }
    Some(column)
}

/// Reads one attribute of a column into `column`. Returns whether an attribute followed, or `None` if it is malformed.
fn attribute(input: &mut Tokens<'_>, column: &mut NewColumn) -> Option<bool> {
    // `fills_rows` tells whether adding the column gives the existing rows a value other than null.
    let has_default = input.starts_with("DEFAULT") && !input.starts_with("DEFAULT NULL");
    column.fills_rows |=
        has_default || input.starts_with("NOT NULL") || input.starts_with("GENERATED|AS|AUTO_INCREMENT");

    let shorthands = [("ASCII", "latin1"), ("UNICODE", "ucs2"), ("BYTE", "binary")];
    let shorthand = shorthands.into_iter().find(|(word, _)| input.accept(word));

    // The inner option is `None` for a collation that implies no character set.
    if let Some(charset) =
        shorthand.map(|(_, charset)| Some(charset.to_owned())).or_else(|| charset_clause(input))
    {
        if charset.is_some() && column.definition.is_string() {
            column.definition.charset = charset;
        }
    } else if input.accept("UNSIGNED|ZEROFILL") {
        column.definition.is_unsigned = true;
    } else if input.accept_any(&["UNIQUE KEY", "UNIQUE", "SERIAL DEFAULT VALUE"]) {
        column.is_unique = true;
    } else if input.accept_any(&["PRIMARY KEY", "KEY"]) {
        column.is_primary = true;
    } else if input.accept_any(&["DEFAULT", "ON UPDATE"]) {
        default_value(input)?;
    } else if input.accept_any(&["GENERATED ALWAYS AS", "AS|CHECK", "CONSTRAINT CHECK"]) {
        input.group()?;
    } else if input.accept("COMMENT|CONSTRAINT|COLUMN_FORMAT|STORAGE|SRID|REF_SYSTEM_ID|ENGINE_ATTRIBUTE") {
        input.accept("=");
        input.value()?;
    } else if input.starts_with("REFERENCES") {
        references(input)?;
    } else {
        return Some(input.accept_any(&[
            "NOT NULL|ENFORCED|SECONDARY",
            "NULL|SIGNED|BINARY|AUTO_INCREMENT|VISIBLE|INVISIBLE|VIRTUAL|STORED|PERSISTENT|ENFORCED",
        ]));
    }
    Some(true)
}

/// Reads a literal, a function call or an expression in parentheses.
pub(super) fn default_value(input: &mut Tokens<'_>) -> Option<()> {
    if input.group().is_some() {
        return Some(());
    }
    if input.accept("NEXT|PREVIOUS VALUE FOR") {
        return input.table_name("").map(drop);
    }

    while input.accept("-|+|.") {}
    let mut last = input.value()?;
    let is_number = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    if is_number(last) && input.accept(".") && input.0.first().is_some_and(|next| is_number(&next.text)) {
        last = input.value()?;
    }
    if is_number(last) && last.ends_with(['e', 'E']) && input.accept("-|+") {
        input.value()?;
    }
    // Skip the text after a prefix such as `_utf8mb4`, `X` or `DATE`, and adjacent strings.
    while input.take(&[TokenKind::String]).is_some() {}
    input.group();
    Some(())
}

pub(super) fn references(input: &mut Tokens<'_>) -> Option<()> {
    input.require("REFERENCES")?;
    input.table_name("")?;
    input.group();
    let clauses = [
        "MATCH FULL|PARTIAL|SIMPLE",
        "ON DELETE|UPDATE RESTRICT|CASCADE",
        "ON DELETE|UPDATE SET|NO NULL|DEFAULT|ACTION",
    ];
    while input.accept_any(&clauses) {}
    Some(())
}

/// Reads a CHARACTER SET or COLLATE clause if one follows, and returns the character set that it selects, if any.
pub(super) fn charset_clause(input: &mut Tokens<'_>) -> Option<Option<String>> {
    let (mut ahead, is_collation) = (*input, input.starts_with("COLLATE"));
    ahead.accept_any(&["CHARSET|COLLATE", "CHARACTER|CHAR SET"]).then_some(())?;
    ahead.accept("=");
    let name = ahead.value()?.to_ascii_lowercase();
    let charset = match name.split('_').next()? {
        // MariaDB's uca1400 collations belong to any Unicode character set.
        "uca1400" | "default" if is_collation => None,
        "default" => return None,
        other => Some(canonical_charset(other)),
    };
    *input = ahead;
    Some(charset)
}

pub(in crate::mysql_cdc) fn canonical_charset(name: &str) -> String {
    if name == "utf8" { "utf8mb3" } else { name }.to_owned()
}
