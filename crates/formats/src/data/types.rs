//! SQL data types.

use std::fmt;
use std::sync::Arc;

/// A field of a struct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The field's name.
    pub name: String,
    /// The field's type.
    pub kind: SqlType,
}

/// A SQL data type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SqlType {
    /// True or false.
    Boolean,
    /// A 32-bit signed integer.
    Integer,
    /// A 64-bit signed integer.
    Bigint,
    /// A 64-bit floating-point number.
    Double,
    /// An exact decimal number.
    Decimal {
        /// The maximum number of digits.
        precision: u32,
        /// The number of fractional digits.
        scale: u32,
    },
    /// A UTF-8 string.
    String,
    /// A byte string.
    Bytes,
    /// A calendar date.
    Date,
    /// A time of day, in milliseconds.
    Time,
    /// A timestamp, in milliseconds since the epoch.
    Timestamp,
    /// An array with this element type.
    Array(Arc<SqlType>),
    /// A map with these key and value types.
    Map(Arc<SqlType>, Arc<SqlType>),
    /// A struct with these fields.
    Struct(Arc<[Field]>),
    /// A reference to a user-defined type, which is resolved when a statement is analyzed.
    Named(String),
}

impl SqlType {
    /// Returns an array type.
    pub fn array(item: SqlType) -> Self {
        Self::Array(Arc::new(item))
    }

    /// Returns a map type.
    pub fn map(key: SqlType, value: SqlType) -> Self {
        Self::Map(Arc::new(key), Arc::new(value))
    }

    /// Returns a struct type.
    pub fn structure(fields: impl IntoIterator<Item = (impl Into<String>, SqlType)>) -> Self {
        Self::Struct(fields.into_iter().map(|(name, kind)| Field { name: name.into(), kind }).collect())
    }

    #[doc(hidden)]
    pub fn decimal(precision: u32, scale: u32) -> Self {
        Self::Decimal { precision, scale }
    }

    /// Returns the type that a single keyword names.
    #[doc(hidden)]
    pub fn simple(word: &str) -> Option<Self> {
        Some(match word {
            "BOOLEAN" => Self::Boolean,
            "INT" | "INTEGER" => Self::Integer,
            "BIGINT" => Self::Bigint,
            "DOUBLE" => Self::Double,
            "STRING" | "VARCHAR" => Self::String,
            "BYTES" => Self::Bytes,
            "DATE" => Self::Date,
            "TIME" => Self::Time,
            "TIMESTAMP" => Self::Timestamp,
            _ => return None,
        })
    }

    #[doc(hidden)]
    pub fn is_number(&self) -> bool {
        matches!(self, Self::Integer | Self::Bigint | Self::Double | Self::Decimal { .. })
    }

    #[doc(hidden)]
    pub fn is_time(&self) -> bool {
        matches!(self, Self::Date | Self::Time | Self::Timestamp)
    }

    /// Returns the precision and scale of a decimal or integer type.
    #[doc(hidden)]
    pub fn as_decimal(&self) -> Option<(u32, u32)> {
        match self {
            Self::Integer => Some((10, 0)),
            Self::Bigint => Some((19, 0)),
            Self::Decimal { precision, scale } => Some((*precision, *scale)),
            _ => None,
        }
    }

    /// Returns the common supertype of two numeric types.
    #[doc(hidden)]
    pub fn wider_number(&self, other: &Self) -> Option<Self> {
        if !self.is_number() || !other.is_number() {
            return None;
        }
        Some(match (self, other) {
            (Self::Double, _) | (_, Self::Double) => Self::Double,
            (Self::Decimal { .. }, _) | (_, Self::Decimal { .. }) => {
                let ((p1, s1), (p2, s2)) = (self.as_decimal()?, other.as_decimal()?);
                let scale = s1.max(s2);
                Self::Decimal { precision: (p1 - s1).max(p2 - s2) + scale, scale }
            }
            (Self::Bigint, _) | (_, Self::Bigint) => Self::Bigint,
            _ => Self::Integer,
        })
    }

    /// Returns whether the type is or contains a map.
    #[doc(hidden)]
    pub fn has_map(&self) -> bool {
        match self {
            Self::Map(..) => true,
            Self::Array(item) => item.has_map(),
            Self::Struct(fields) => fields.iter().any(|field| field.kind.has_map()),
            _ => false,
        }
    }

    /// Returns the type's name without parameters, which the REST API calls the base type.
    pub fn base(&self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::Integer => "INTEGER",
            Self::Bigint => "BIGINT",
            Self::Double => "DOUBLE",
            Self::Decimal { .. } => "DECIMAL",
            Self::String => "STRING",
            Self::Bytes => "BYTES",
            Self::Date => "DATE",
            Self::Time => "TIME",
            Self::Timestamp => "TIMESTAMP",
            Self::Array(_) => "ARRAY",
            Self::Map(..) => "MAP",
            Self::Struct(_) | Self::Named(_) => "STRUCT",
        }
    }
}

impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(f, "DECIMAL({precision}, {scale})"),
            Self::Array(item) => write!(f, "ARRAY<{item}>"),
            Self::Map(key, value) => write!(f, "MAP<{key}, {value}>"),
            Self::Struct(fields) => {
                let field = |field: &Field| format!("`{}` {}", field.name.replace('`', "``"), field.kind);
                write!(f, "STRUCT<{}>", fields.iter().map(field).collect::<Vec<_>>().join(", "))
            }
            Self::Named(name) => f.write_str(name),
            simple => f.write_str(simple.base()),
        }
    }
}

/// Formats the type of an expression. A bare NULL has no type, and is shown as `null`.
pub fn shown(kind: Option<&SqlType>) -> String {
    kind.map_or_else(|| "null".to_owned(), SqlType::to_string)
}

/// Whether a field's name in the data stands for this column. SQL converts unquoted names to upper case by the rules of Unicode.
#[inline]
pub fn is_spelling_of(name: &str, column: &str) -> bool {
    name.eq_ignore_ascii_case(column)
        || !name.is_ascii() && name.chars().flat_map(char::to_uppercase).eq(column.chars())
}
