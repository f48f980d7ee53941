//! The types of SQL.

use std::fmt;
use std::sync::Arc;

/// A field of a struct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Its type.
    pub kind: SqlType,
}

/// A type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SqlType {
    /// True or false.
    Boolean,
    /// 32 bits.
    Integer,
    /// 64 bits.
    Bigint,
    /// A floating-point number of 64 bits.
    Double,
    /// An exact number.
    Decimal {
        /// How many digits it has at most.
        precision: u32,
        /// How many of them stand behind the point.
        scale: u32,
    },
    /// Text.
    String,
    /// Bytes.
    Bytes,
    /// A day.
    Date,
    /// A time of the day, in milliseconds.
    Time,
    /// A moment, in milliseconds.
    Timestamp,
    /// Values of one type.
    Array(Arc<SqlType>),
    /// Keys of one type with values of another.
    Map(Arc<SqlType>, Arc<SqlType>),
    /// Named values.
    Struct(Arc<[Field]>),
    /// A type that the user named; it is gone once a statement is understood.
    Named(String),
}

impl SqlType {
    /// An array of these.
    pub fn array(item: SqlType) -> Self {
        Self::Array(Arc::new(item))
    }

    /// A map between these.
    pub fn map(key: SqlType, value: SqlType) -> Self {
        Self::Map(Arc::new(key), Arc::new(value))
    }

    /// A struct of these.
    pub fn structure(fields: impl IntoIterator<Item = (impl Into<String>, SqlType)>) -> Self {
        Self::Struct(fields.into_iter().map(|(name, kind)| Field { name: name.into(), kind }).collect())
    }

    #[doc(hidden)]
    pub fn decimal(precision: u32, scale: u32) -> Self {
        Self::Decimal { precision, scale }
    }

    /// A type that is one word.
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

    /// Whole numbers as exact ones.
    #[doc(hidden)]
    pub fn as_decimal(&self) -> Option<(u32, u32)> {
        match self {
            Self::Integer => Some((10, 0)),
            Self::Bigint => Some((19, 0)),
            Self::Decimal { precision, scale } => Some((*precision, *scale)),
            _ => None,
        }
    }

    /// The type that holds the numbers of both.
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

    /// Whether it is or holds a map.
    #[doc(hidden)]
    pub fn has_map(&self) -> bool {
        match self {
            Self::Map(..) => true,
            Self::Array(item) => item.has_map(),
            Self::Struct(fields) => fields.iter().any(|field| field.kind.has_map()),
            _ => false,
        }
    }

    /// The first word of its name: what the REST API calls the base type.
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

/// The type that an expression has; a bare NULL has none.
pub fn shown(kind: Option<&SqlType>) -> String {
    kind.map_or_else(|| "null".to_owned(), SqlType::to_string)
}
