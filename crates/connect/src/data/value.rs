//! A value of any type.

use std::fmt;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use formats::data::calendar;
use indexmap::{Equivalent, IndexMap};

use super::{Decimal, Kind, Logical, Schema, Struct};
use crate::error::{Error, Result};

/// A Connect value. As in Java's collections, numbers of different widths are unequal, and floats are
/// compared bitwise.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Value {
    #[default]
    Null,
    Int8(i8),
    Int16(i16),
    Int32(i32),
    Int64(i64),
    Float32(f32),
    Float64(f64),
    Boolean(bool),
    String(String),
    Bytes(Bytes),
    Array(Vec<Value>),
    Map(Box<Map>),
    Struct(Struct),
    Decimal(Decimal),
    /// Days since 1970-01-01.
    Date(i32),
    /// Milliseconds since midnight.
    Time(i32),
    /// Milliseconds since the epoch.
    Timestamp(i64),
}

/// A map in insertion order. `map.get("name")` looks up a string key.
pub type Map = IndexMap<Value, Value>;

impl Value {
    /// Creates a map with string keys.
    pub fn map<K: Into<String>, V: Into<Value>>(entries: impl IntoIterator<Item = (K, V)>) -> Self {
        let entries = entries.into_iter().map(|(key, value)| (Value::String(key.into()), value.into()));
        Self::Map(Box::new(entries.collect()))
    }

    /// Returns the value's approximate memory use, including nested values.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let inside = match self {
            Self::String(text) => text.len(),
            Self::Bytes(_) | Self::Array(_) | Self::Map(_) | Self::Struct(_) => self.content_bytes(),
            _ => 0,
        };
        size_of::<Self>() + inside
    }

    /// The recursive part of [`Self::memory_bytes`]. It is a separate function so that a scalar costs no call.
    #[inline(never)]
    fn content_bytes(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Array(items) => items.iter().map(Self::memory_bytes).sum(),
            Self::Map(map) => map.iter().map(|(key, value)| key.memory_bytes() + value.memory_bytes()).sum(),
            Self::Struct(fields) => fields.values().iter().map(Self::memory_bytes).sum(),
            _ => 0,
        }
    }

    /// Returns whether the value is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the string, if the value is one.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the integer, if the value is one of any width.
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Int8(value) => Some((*value).into()),
            Self::Int16(value) => Some((*value).into()),
            Self::Int32(value) => Some((*value).into()),
            Self::Int64(value) => Some(*value),
            _ => None,
        }
    }

    /// Returns a struct's field, or a map's entry for this string key.
    pub fn field(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Struct(value) => value.get(name),
            Self::Map(map) => map.get(name),
            _ => None,
        }
    }

    /// Returns the name of the value's type.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Int8(_) => "INT8",
            Self::Int16(_) => "INT16",
            Self::Int32(_) => "INT32",
            Self::Int64(_) => "INT64",
            Self::Float32(_) => "FLOAT32",
            Self::Float64(_) => "FLOAT64",
            Self::Boolean(_) => "BOOLEAN",
            Self::String(_) => "STRING",
            Self::Bytes(_) => "BYTES",
            Self::Array(_) => "ARRAY",
            Self::Map(_) => "MAP",
            Self::Struct(_) => "STRUCT",
            Self::Decimal(_) => "Decimal",
            Self::Date(_) => "Date",
            Self::Time(_) => "Time",
            Self::Timestamp(_) => "Timestamp",
        }
    }

    /// Validates the value against a schema, recursively.
    ///
    /// # Errors
    /// The first mismatch.
    pub fn check(&self, schema: &Schema) -> Result<()> {
        let fits = match (self, &schema.kind, schema.logical()) {
            (Self::Null, ..) if schema.optional || schema.default.is_some() => true,
            (Self::Null, kind, _) => {
                return Err(Error::data(format!("null is not valid for a required schema of type {kind}")));
            }
            (Self::Decimal(value), _, Some(Logical::Decimal(scale))) => value.scale == scale,
            (Self::Date(_), _, Some(Logical::Date)) => true,
            (Self::Time(_), _, Some(Logical::Time)) => true,
            (Self::Timestamp(_), _, Some(Logical::Timestamp)) => true,

            // A schema with a logical type accepts only the values above, and not a plain value of its underlying
            // type.
            (_, _, Some(_)) => false,
            (Self::Int8(_), Kind::Int8, _)
            | (Self::Int16(_), Kind::Int16, _)
            | (Self::Int32(_), Kind::Int32, _)
            | (Self::Int64(_), Kind::Int64, _)
            | (Self::Float32(_), Kind::Float32, _)
            | (Self::Float64(_), Kind::Float64, _)
            | (Self::Boolean(_), Kind::Boolean, _)
            | (Self::String(_), Kind::String, _)
            | (Self::Bytes(_), Kind::Bytes, _) => true,
            (Self::Array(values), Kind::Array(of), _) => {
                return values.iter().try_for_each(|value| value.check(of));
            }
            (Self::Map(map), Kind::Map(keys, values), _) => {
                map.keys().try_for_each(|key| key.check(keys))?;
                return map.values().try_for_each(|value| value.check(values));
            }
            (Self::Struct(value), Kind::Struct(fields), _) => {
                std::ptr::eq(&**value.schema(), schema) || value.schema().fields() == fields
            }
            _ => false,
        };

        let what = schema.name.as_deref().map(|name| format!(" ({name})")).unwrap_or_default();
        let wrong = || {
            Error::data(format!("a {} is not valid for a schema of type {}{what}", self.kind(), schema.kind))
        };
        fits.then_some(()).ok_or_else(wrong)
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Int8(a), Self::Int8(b)) => a == b,
            (Self::Int16(a), Self::Int16(b)) => a == b,
            (Self::Int32(a), Self::Int32(b)) => a == b,
            (Self::Int64(a), Self::Int64(b)) => a == b,
            (Self::Float32(a), Self::Float32(b)) => a.to_bits() == b.to_bits(),
            (Self::Float64(a), Self::Float64(b)) => a.to_bits() == b.to_bits(),
            (Self::Boolean(a), Self::Boolean(b)) => a == b,
            (Self::String(a), Self::String(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::Array(a), Self::Array(b)) => a == b,
            (Self::Map(a), Self::Map(b)) => a == b,
            (Self::Struct(a), Self::Struct(b)) => a == b,
            (Self::Decimal(a), Self::Decimal(b)) => a == b,
            (Self::Date(a), Self::Date(b)) | (Self::Time(a), Self::Time(b)) => a == b,
            (Self::Timestamp(a), Self::Timestamp(b)) => a == b,
            _ => false,
        }
    }
}

impl Eq for Value {}

/// A string hashes like a `str`, so that a map can be queried with one.
impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Null => 0u8.hash(state),
            Self::Int8(value) => value.hash(state),
            Self::Int16(value) => value.hash(state),
            Self::Int32(value) | Self::Date(value) | Self::Time(value) => value.hash(state),
            Self::Int64(value) | Self::Timestamp(value) => value.hash(state),
            Self::Float32(value) => value.to_bits().hash(state),
            Self::Float64(value) => value.to_bits().hash(state),
            Self::Boolean(value) => value.hash(state),
            Self::String(value) => value.hash(state),
            Self::Bytes(value) => value.hash(state),
            Self::Array(values) => values.hash(state),
            // Only the length of a map is hashed, because equal maps may differ in order.
            Self::Map(map) => map.len().hash(state),
            Self::Struct(value) => value.values().hash(state),
            Self::Decimal(value) => value.hash(state),
        }
    }
}

impl Equivalent<Value> for str {
    fn equivalent(&self, key: &Value) -> bool {
        key.as_str() == Some(self)
    }
}

macro_rules! from {
    ($($type:ty => $kind:ident,)*) => {
        $(impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Self::$kind(value.into())
            }
        })*
    };
}

from! {
    i8 => Int8, i16 => Int16, i32 => Int32, i64 => Int64, f32 => Float32, f64 => Float64, bool => Boolean,
    &str => String, String => String, Bytes => Bytes, Vec<u8> => Bytes, Vec<Value> => Array, Map => Map,
    Struct => Struct, Decimal => Decimal,
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// Formats like Java's `toString`, except that bytes are shown as text, and dates and times as ISO 8601.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Int8(value) => value.fmt(f),
            Self::Int16(value) => value.fmt(f),
            Self::Int32(value) => value.fmt(f),
            Self::Int64(value) => value.fmt(f),
            // `Debug` writes a whole float as `1.0`, as Java does.
            Self::Float32(value) => write!(f, "{value:?}"),
            Self::Float64(value) => write!(f, "{value:?}"),
            Self::Boolean(value) => value.fmt(f),
            Self::String(value) => f.write_str(value),
            Self::Bytes(value) => f.write_str(&String::from_utf8_lossy(value)),
            Self::Array(values) => {
                f.write_str("[")?;
                for (index, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str("]")
            }
            Self::Map(map) => {
                f.write_str("{")?;
                for (index, (key, value)) in map.iter().enumerate() {
                    write!(f, "{}{key}={value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str("}")
            }
            Self::Struct(value) => value.fmt(f),
            Self::Decimal(value) => value.fmt(f),
            Self::Date(days) => write_instant(f, i64::from(*days) * DAY_MS, |f, date| write!(f, "{date}")),
            Self::Time(ms) => write!(f, "{}", calendar::clock(i64::from(*ms), 3)),
            Self::Timestamp(ms) => {
                write_instant(f, *ms, |f, date| write!(f, "{date}T{}Z", calendar::clock(*ms, 3)))
            }
        }
    }
}

const DAY_MS: i64 = 24 * 3600 * 1000;

/// Writes a timestamp with `write`, or as its number if it is out of the calendar's range.
fn write_instant(
    f: &mut fmt::Formatter<'_>,
    ms: i64,
    write: impl FnOnce(&mut fmt::Formatter<'_>, calendar::Date) -> fmt::Result,
) -> fmt::Result {
    match calendar::Date::from_millis(ms) {
        Some(date) => write(f, date),
        None => write!(f, "{ms}"),
    }
}
