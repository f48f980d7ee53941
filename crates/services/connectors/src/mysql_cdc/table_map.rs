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
        let hidden = ColumnDefinition { name: HASH_COLUMN.to_owned(), ..ColumnDefinition::default() };
        let mut reader = ColumnReader::new(self, charsets, is_mariadb);
        let primary_key = self.primary_key();

        let mut columns = Vec::new();
        for (index, code) in self.codes.iter().enumerate() {
            let known = (!self.has_names()).then(|| known.get(index).unwrap_or(&hidden));
            let name = reader.name(known)?;
            let (kind, encoding) = match reader.type_and_encoding(*code, &name, known)? {
                Ok(supported) => supported,
                Err(unsupported) => return Some(Err(unsupported)),
            };

            let logged_key =
                primary_key.iter().position(|column| *column == index as u64).map(|place| place as i32);
            let key = known.map_or(logged_key, |known| known.key);
            let required = self.nullable[index / 8] >> (index % 8) & 1 == 0;
            let column = Column { name, kind, required, key, default: None, has_computed_time: false };
            columns.push((column, encoding));
        }
        Some(Ok(columns))
    }

    /// Returns the indexes of the primary key's columns, in the key's order, if the event lists them.
    fn primary_key(&self) -> Vec<u64> {
        let mut plain = self.optional[PRIMARY_KEY];
        let mut with_prefixes = self.optional[PRIMARY_KEY_WITH_PREFIXES];
        let mut key: Vec<_> = std::iter::from_fn(|| plain.packed()).collect();
        // In this list, each index is followed by the length of the column's prefix.
        key.extend(std::iter::from_fn(|| with_prefixes.packed()).step_by(2));
        key
    }
}

/// Reads a table map's metadata column by column. Each list of the metadata has entries only for the columns that it
/// applies to, so the columns must be read in order.
///
/// A method's `known` is the column's definition, which is given if the event has no names. Every method returns `None`
/// if the event is malformed.
struct ColumnReader<'a> {
    meta: Cursor<'a>,
    optional: [Cursor<'a>; 12],
    /// The number of numeric columns so far, which is the index of the next bit of the signedness bitmap.
    numeric_columns: usize,
    text_collations: Collations<'a>,
    label_collations: Collations<'a>,
    charsets: &'a Charsets,
    is_mariadb: bool,
}

impl<'a> ColumnReader<'a> {
    fn new(map: &TableMap<'a>, charsets: &'a Charsets, is_mariadb: bool) -> Self {
        let TableMap { meta, optional, .. } = *map;
        Self {
            meta,
            optional,
            numeric_columns: 0,
            text_collations: Collations::new(optional[DEFAULT_CHARSET], optional[DEFAULT_CHARSET + 1]),
            label_collations: Collations::new(
                optional[LABEL_DEFAULT_CHARSET],
                optional[LABEL_DEFAULT_CHARSET + 1],
            ),
            charsets,
            is_mariadb,
        }
    }

    fn name(&mut self, known: Option<&ColumnDefinition>) -> Option<String> {
        match known {
            Some(known) => Some(known.name.clone()),
            None => Some(std::str::from_utf8(self.optional[NAMES].packed_bytes()?).ok()?.to_owned()),
        }
    }

    /// Reads the type of the column `name`, whose type code is `code`. `known` is the column's definition from the
    /// history, for an event that lacks the optional metadata. Returns `None` if the event is malformed, and an error
    /// for an unsupported type.
    fn type_and_encoding(
        &mut self,
        code: u8,
        name: &str,
        known: Option<&ColumnDefinition>,
    ) -> Option<Result<(Type, Encoding)>> {
        let is_numeric = matches!(
            code,
            code::TINY..=code::DOUBLE | code::LONG_LONG | code::INT24 | code::YEAR | code::DECIMAL
        );
        let unsigned = is_numeric && self.is_unsigned(known)?;

        let integer = |bytes| (Type::Integer { bytes, unsigned }, Encoding::Number(bytes));
        let short_prefix = |length: usize| Encoding::Prefixed(if length < 256 { 1 } else { 2 });

        // `meta` has the parameters of each type, such as a size or a number of digits. The second argument of `text`
        // is the length of a fixed-length column, or else 0.
        let type_and_encoding = match code {
            code::TINY => integer(1),
            code::SHORT => integer(2),
            code::INT24 => integer(3),
            code::LONG => integer(4),
            code::LONG_LONG => integer(8),
            code::FLOAT => (Type::Float, Encoding::Number(self.meta.byte()?)),
            code::DOUBLE => (Type::Double, Encoding::Number(self.meta.byte()?)),
            code::DECIMAL => {
                let (precision, scale) = (self.meta.byte()?, self.meta.byte()?);
                (Type::Decimal { precision, scale }, Encoding::Decimal { precision, scale })
            }
            code::BIT => {
                let bits = self.meta.byte()?.checked_add(self.meta.byte()?.checked_mul(8)?)?;
                (Type::Bit(bits), Encoding::Fixed(bits.div_ceil(8)))
            }
            code::YEAR => (Type::Year, Encoding::Number(1)),
            code::DATE => (Type::Date, Encoding::Date),
            code::TIME => (Type::Time, Encoding::Time(self.meta.byte()?)),
            code::DATETIME => {
                self.meta.byte().map(|digits| (Type::DateTime(digits), Encoding::DateTime(digits)))?
            }
            code::TIMESTAMP => (Type::Timestamp, Encoding::Timestamp(self.meta.byte()?)),
            code::VARCHAR => (self.text(known, 0)?, short_prefix(self.meta.little(2)? as usize)),
            code::BLOB => (self.text(known, 0)?, Encoding::Prefixed(self.meta.byte()?)),
            code::JSON => (Type::Json, Encoding::Prefixed(self.meta.byte()?)),

            // A vector has a collation in the metadata like a binary column, which `text` consumes.
            code::VECTOR => {
                (self.text(known, 0).and(Some(Type::Vector))?, Encoding::Prefixed(self.meta.byte()?))
            }
            code::GEOMETRY => {
                // MariaDB lists a collation for a geometry column too, which must be consumed.
                if self.is_mariadb {
                    self.text(known, 0);
                }
                let logged_as_point = self.optional[GEOMETRY_TYPES].packed().map(|kind| kind == 1);
                let is_point = logged_as_point.or(known.map(|known| known.is_point))?;
                let kind = if is_point { Type::Point } else { Type::Geometry };
                (kind, Encoding::Prefixed(self.meta.byte()?))
            }
            code::STRING => match (self.meta.byte()?, self.meta.byte()?) {
                (code::ENUM, bytes) => {
                    (Type::Enum(self.labels(known, ENUM_LABELS)?), Encoding::Number(bytes))
                }
                (code::SET, bytes) => (Type::Set(self.labels(known, SET_LABELS)?), Encoding::Number(bytes)),
                // Two inverted bits of the type extend the length.
                (kind, low) => {
                    let length = usize::from(!kind & 0x30) << 4 | usize::from(low);
                    (self.text(known, length)?, short_prefix(length))
                }
            },
            other => {
                return Some(Err(Error::fatal(format!(
                    "the column {name} has the unsupported binlog type {other}, such as a compressed column or a temporal one from before MySQL 5.6"
                ))));
            }
        };
        Some(Ok(type_and_encoding))
    }

    /// Reads whether the next numeric column is unsigned.
    fn is_unsigned(&mut self, known: Option<&ColumnDefinition>) -> Option<bool> {
        let (byte, bit) = (self.numeric_columns / 8, self.numeric_columns % 8);
        self.numeric_columns += 1;
        let logged = self.optional[SIGNEDNESS].0.get(byte).map(|bits| bits << bit & 0x80 != 0);
        logged.or(known.map(|known| known.is_unsigned))
    }

    /// Reads the character set of the next character column, which decides whether the column is text or binary.
    fn text(&mut self, known: Option<&ColumnDefinition>, fixed_length: usize) -> Option<Type> {
        let charset = self.text_collations.next(self.charsets).or_else(|| known?.charset.clone())?;
        Some(if charset == "binary" { Type::Binary(fixed_length) } else { Type::Text(charset) })
    }

    /// Reads the labels of the next ENUM or SET column. `list` is [`ENUM_LABELS`] or [`SET_LABELS`].
    fn labels(&mut self, known: Option<&ColumnDefinition>, list: usize) -> Option<Vec<String>> {
        if let Some(known) = known {
            return Some(known.labels.clone()).filter(|labels| !labels.is_empty());
        }

        let charset = self.label_collations.next(self.charsets)?;
        let list = &mut self.optional[list];
        (0..list.packed()?).map(|_| Some(decode(&charset, list.packed_bytes()?).ok()?.into_owned())).collect()
    }
}

/// Whether a column can appear in a table map with this type and code. A family groups the types that have the same
/// code and meaning in the binlog. A column whose family is not known fits any type.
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
