//! The table map event, which precedes the rows of each statement and describes their columns.

use std::collections::HashMap;

use connect::{Error, Result};

use super::columns::{Column, Type, decode};
use super::cursor::Cursor;
use super::ddl::canonical_charset;
use super::row_values::Encoding;
use super::schema_history::{ColumnDefinition, TableDefinition};

/// The protocol's type codes.
pub(super) mod code {
    pub(crate) const TINY: u8 = 1;
    pub(crate) const SHORT: u8 = 2;
    pub(crate) const LONG: u8 = 3;
    pub(crate) const FLOAT: u8 = 4;
    pub(crate) const DOUBLE: u8 = 5;
    pub(crate) const OLD_TIMESTAMP: u8 = 7;
    pub(crate) const LONG_LONG: u8 = 8;
    pub(crate) const INT24: u8 = 9;
    pub(crate) const DATE: u8 = 10;
    pub(crate) const OLD_TIME: u8 = 11;
    pub(crate) const OLD_DATETIME: u8 = 12;
    pub(crate) const YEAR: u8 = 13;
    pub(crate) const VARCHAR: u8 = 15;
    pub(crate) const BIT: u8 = 16;
    pub(crate) const TIMESTAMP: u8 = 17;
    pub(crate) const DATETIME: u8 = 18;
    pub(crate) const TIME: u8 = 19;
    pub(crate) const VECTOR: u8 = 242;
    pub(crate) const JSON: u8 = 245;
    pub(crate) const DECIMAL: u8 = 246;
    pub(crate) const ENUM: u8 = 247;
    pub(crate) const SET: u8 = 248;
    pub(crate) const BLOB: u8 = 252;
    pub(crate) const STRING: u8 = 254;
    pub(crate) const GEOMETRY: u8 = 255;
}

/// The optional metadata, by its type codes.
const SIGNEDNESS: usize = 1;
const DEFAULT_CHARSET: usize = 2;
const NAMES: usize = 4;
const SET_LABELS: usize = 5;
const ENUM_LABELS: usize = 6;
const GEOMETRY_TYPES: usize = 7;
const PRIMARY_KEY: usize = 8;
const PRIMARY_KEY_WITH_PREFIXES: usize = 9;
const LABEL_DEFAULT_CHARSET: usize = 10;

/// How the names of MariaDB's hidden columns for long unique keys begin.
pub(super) const HASH_COLUMN: &str = "DB_ROW_HASH_";

/// The names of character sets, by collation id.
pub(super) type Charsets = HashMap<u64, String>;

pub(super) struct TableMap<'a> {
    pub(super) id: u64,
    pub(super) database: &'a str,
    pub(super) name: &'a str,
    /// The event's bytes after the id and the flags, which stay equal for as long as the table is unchanged.
    pub(super) definition: &'a [u8],
    codes: &'a [u8],
    meta: Cursor<'a>,
    nullable: &'a [u8],
    optional: [Cursor<'a>; 12],
}

/// The collations of successive columns: a default with exceptions, or a list.
struct Collations<'a> {
    default: Option<u64>,
    rest: Cursor<'a>,
    index: u64,
}

impl<'a> Collations<'a> {
    fn new(mut with_default: Cursor<'a>, list: Cursor<'a>) -> Self {
        let default = with_default.packed();
        Self { default, rest: if default.is_some() { with_default } else { list }, index: 0 }
    }

    fn next(&mut self, charsets: &Charsets) -> Option<String> {
        let mut ahead = self.rest;
        let id = match self.default {
            None => self.rest.packed()?,
            Some(_) if ahead.packed() == Some(self.index) => {
                self.rest = ahead;
                self.rest.packed()?
            }
            Some(default) => default,
        };
        self.index += 1;
        Some(charsets.get(&id).cloned().unwrap_or_else(|| format!("of collation {id}")))
    }
}

impl<'a> TableMap<'a> {
    pub(super) fn read(event: &'a [u8]) -> Option<Self> {
        let mut input = Cursor(event);
        let (id, _flags, definition) = (input.little(6)?, input.little(2)?, input.0);
        let mut name = || std::str::from_utf8(input.prefixed(1).filter(|_| input.byte().is_some())?).ok();
        let (database, name) = (name()?, name()?);
        let (codes, meta) = (input.packed_bytes()?, Cursor(input.packed_bytes()?));
        let (nullable, mut optional) = (input.take(codes.len().div_ceil(8))?, [Cursor(&[]); 12]);

        while let Some(kind) = input.byte() {
            let value = Cursor(input.packed_bytes()?);
            if let Some(known) = optional.get_mut(usize::from(kind)) {
                *known = value;
            }
        }
        Some(Self { id, database, name, definition, codes, meta, nullable, optional })
    }

    /// Whether the event has column names, as with `binlog_row_metadata=FULL`.
    pub(super) fn has_names(&self) -> bool {
        !self.optional[NAMES].0.is_empty()
    }

    /// Whether the table has the columns of a MariaDB sequence.
    pub(super) fn may_be_sequence(&self) -> bool {
        matches!(self.codes, [_, _, _, _, code::LONG_LONG, code::LONG_LONG, code::TINY, code::LONG_LONG])
    }

    /// Whether a definition has this event's columns and types, not counting MariaDB's hidden ones.
    pub(super) fn fits(&self, table: &TableDefinition, charsets: &Charsets, is_mariadb: bool) -> bool {
        if table.columns.is_empty() {
            return self.may_be_sequence();
        }
        let is_hash = |code: &u8| is_mariadb && !table.unique_keys.is_empty() && *code == code::LONG_LONG;
        if !self.codes.get(table.columns.len()..).is_some_and(|hidden| hidden.iter().all(is_hash)) {
            return false;
        }

        match self.read_columns(&table.columns, charsets, is_mariadb) {
            Some(Ok(logged)) => table
                .columns
                .iter()
                .zip(logged)
                .zip(self.codes)
                .all(|((known, (column, _)), code)| has_type(known, &column.kind, *code)),
            // An unsupported type counts as fitting, so that `columns` can report the type.
            other => other.is_some(),
        }
    }

    /// Returns the table's columns and their encodings. `known` supplies what an event without names omits.
    pub(super) fn columns(
        &self,
        known: &[ColumnDefinition],
        charsets: &Charsets,
        is_mariadb: bool,
    ) -> Result<(Vec<Column>, Vec<Encoding>)> {
        let columns = self
            .read_columns(known, charsets, is_mariadb)
            .unwrap_or_else(|| Err(Error::fatal("its table map event cannot be read")));
        Ok(columns
            .map_err(|error| error.within(format!("{}.{}", self.database, self.name)))?
            .into_iter()
            .unzip())
    }

    /// Returns how the table's values are encoded, which needs no definition. The list is empty if a column has an
    /// unsupported type.
    pub(super) fn encodings(&self, charsets: &Charsets, is_mariadb: bool) -> Vec<Encoding> {
        let any = ColumnDefinition {
            charset: Some("binary".to_owned()),
            labels: vec![String::new()],
            ..ColumnDefinition::default()
        };
        let columns = self.columns(&vec![any; self.codes.len()], charsets, is_mariadb);
        columns.map(|(_, encodings)| encodings).unwrap_or_default()
    }

    /// Reads the columns. Returns `None` if the event is malformed, and an error for an unsupported type.
    fn read_columns(
        &self,
        known: &[ColumnDefinition],
        charsets: &Charsets,
        is_mariadb: bool,
    ) -> Option<Result<Vec<(Column, Encoding)>>> {
        let Self { codes, mut meta, nullable, mut optional, .. } = *self;
        let hidden = ColumnDefinition { name: HASH_COLUMN.to_owned(), ..ColumnDefinition::default() };
        let mut signs =
            optional[SIGNEDNESS].0.iter().flat_map(|byte| (0..8).map(move |bit| byte << bit & 0x80 != 0));
        let mut texts = Collations::new(optional[DEFAULT_CHARSET], optional[DEFAULT_CHARSET + 1]);
        let mut label_charsets =
            Collations::new(optional[LABEL_DEFAULT_CHARSET], optional[LABEL_DEFAULT_CHARSET + 1]);
        let mut key: Vec<_> = std::iter::from_fn(|| optional[PRIMARY_KEY].packed()).collect();
        key.extend(std::iter::from_fn(|| optional[PRIMARY_KEY_WITH_PREFIXES].packed()).step_by(2));

        let mut columns = Vec::new();
        for (index, code) in codes.iter().enumerate() {
            let known = (!self.has_names()).then(|| known.get(index).unwrap_or(&hidden));
            let name = match known {
                Some(known) => known.name.clone(),
                None => std::str::from_utf8(optional[NAMES].packed_bytes()?).ok()?.to_owned(),
            };
            let mut text = |fixed_length| {
                texts.next(charsets).or_else(|| known?.charset.clone()).map(|charset| {
                    if charset == "binary" { Type::Binary(fixed_length) } else { Type::Text(charset) }
                })
            };
            let mut labels = |list: &mut Cursor<'_>| {
                if let Some(known) = known {
                    return Some(known.labels.clone()).filter(|labels| !labels.is_empty());
                }
                let charset = label_charsets.next(charsets)?;
                (0..list.packed()?)
                    .map(|_| Some(decode(&charset, list.packed_bytes()?).ok()?.into_owned()))
                    .collect::<Option<Vec<_>>>()
            };

            let is_numeric = matches!(
                *code,
                code::TINY..=code::DOUBLE | code::LONG_LONG | code::INT24 | code::YEAR | code::DECIMAL
            );
            let unsigned = is_numeric && signs.next().or(known.map(|known| known.is_unsigned))?;
            let integer = |bytes| (Type::Integer { bytes, unsigned }, Encoding::Number(bytes));
            let short_prefix = |length: usize| Encoding::Prefixed(if length < 256 { 1 } else { 2 });
            let (kind, encoding) = match *code {
                code::TINY => integer(1),
                code::SHORT => integer(2),
                code::INT24 => integer(3),
                code::LONG => integer(4),
                code::LONG_LONG => integer(8),
                code::FLOAT => (Type::Float, Encoding::Number(meta.byte()?)),
                code::DOUBLE => (Type::Double, Encoding::Number(meta.byte()?)),
                code::DECIMAL => {
                    let (precision, scale) = (meta.byte()?, meta.byte()?);
                    (Type::Decimal { precision, scale }, Encoding::Decimal { precision, scale })
                }
                code::BIT => {
                    let bits = meta.byte()?.checked_add(meta.byte()?.checked_mul(8)?)?;
                    (Type::Bit(bits), Encoding::Fixed(bits.div_ceil(8)))
                }
                code::YEAR => (Type::Year, Encoding::Number(1)),
                code::DATE => (Type::Date, Encoding::Date),
                code::TIME => (Type::Time, Encoding::Time(meta.byte()?)),
                code::DATETIME => {
                    meta.byte().map(|digits| (Type::DateTime(digits), Encoding::DateTime(digits)))?
                }
                code::TIMESTAMP => (Type::Timestamp, Encoding::Timestamp(meta.byte()?)),
                code::VARCHAR => (text(0)?, short_prefix(meta.little(2)? as usize)),
                code::BLOB => (text(0)?, Encoding::Prefixed(meta.byte()?)),
                code::JSON => (Type::Json, Encoding::Prefixed(meta.byte()?)),
                code::VECTOR => (text(0).and(Some(Type::Vector))?, Encoding::Prefixed(meta.byte()?)),
                code::GEOMETRY => {
                    // MariaDB lists a collation for a geometry column too, which must be consumed.
                    if is_mariadb {
                        text(0);
                    }
                    let logged_as_point = optional[GEOMETRY_TYPES].packed().map(|kind| kind == 1);
                    let is_point = logged_as_point.or(known.map(|known| known.is_point))?;
                    let kind = if is_point { Type::Point } else { Type::Geometry };
                    (kind, Encoding::Prefixed(meta.byte()?))
                }
                code::STRING => match (meta.byte()?, meta.byte()?) {
                    (code::ENUM, bytes) => {
                        (Type::Enum(labels(&mut optional[ENUM_LABELS])?), Encoding::Number(bytes))
                    }
                    (code::SET, bytes) => {
                        (Type::Set(labels(&mut optional[SET_LABELS])?), Encoding::Number(bytes))
                    }
                    // Two inverted bits of the type extend the length.
                    (kind, low) => {
                        let length = usize::from(!kind & 0x30) << 4 | usize::from(low);
                        (text(length)?, short_prefix(length))
                    }
                },
                other => {
                    return Some(Err(Error::fatal(format!(
                        "the column {name} has the unsupported binlog type {other}, such as a compressed column or a temporal one from before MySQL 5.6"
                    ))));
                }
            };

            let key = key.iter().position(|column| *column == index as u64).map(|place| place as i32);
            let key = known.map_or(key, |known| known.key);
            columns.push((
                Column {
                    name,
                    kind,
                    required: nullable[index / 8] >> (index % 8) & 1 == 0,
                    key,
                    default: None,
                    has_computed_time: false,
                },
                encoding,
            ));
        }
        Some(Ok(columns))
    }
}

/// Whether a column can appear in a table map with this type and code.
fn has_type(known: &ColumnDefinition, logged: &Type, code: u8) -> bool {
    let Some(family) = known.family.as_deref() else { return true };
    match logged {
        Type::Integer { bytes, unsigned } => {
            *unsigned == known.is_unsigned
                && matches!(
                    (bytes, family),
                    (1, "tinyint") | (2, "smallint") | (3, "mediumint") | (4, "int") | (8, "bigint")
                )
        }
        Type::Text(charset) if known.charset != Some(canonical_charset(charset)) => false,
        Type::Binary(_) if known.charset.as_deref() != Some("binary") => false,
        // The server turns a VARCHAR that outgrows its limit into a TEXT.
        Type::Text(_) | Type::Binary(_) => matches!(
            (code, family),
            (code::STRING, "char" | "uuid" | "inet4" | "inet6")
                | (code::VARCHAR, "varchar" | "vector")
                | (code::BLOB, "text" | "varchar")
        ),
        Type::Float => family == "float",
        Type::Double => family == "double",
        Type::Decimal { .. } => family == "decimal",
        Type::Bit(_) => family == "bit",
        Type::Enum(_) => family == "enum",
        Type::Set(_) => family == "set",
        Type::Year => family == "year",
        Type::Date => family == "date",
        Type::Time => family == "time",
        Type::DateTime(_) => family == "datetime",
        Type::Timestamp => family == "timestamp",
        Type::Json => family == "json",
        Type::Point => family == "point",
        Type::Geometry => family == "geometry",
        Type::Vector => family == "vector",
        Type::Uuid | Type::Inet(_) => false,
    }
}
