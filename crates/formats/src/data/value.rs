//! SQL values and rows.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;

use super::decimal::Decimal;

/// A SQL value. A struct is positional: its field names are only in its type.
#[derive(Clone, Debug, Default)]
pub enum Value {
    #[default]
    Null,
    Boolean(bool),
    Integer(i32),
    Bigint(i64),
    Double(f64),
    Decimal(Arc<Decimal>),
    String(Arc<str>),
    Bytes(Bytes),
    /// Days since the epoch.
    Date(i32),
    /// Milliseconds since midnight.
    Time(i32),
    /// Milliseconds since the epoch.
    Timestamp(i64),
    Array(Arc<[Value]>),
    /// Keys are unique. Entries are in insertion order, which comparisons ignore.
    Map(Arc<[(Value, Value)]>),
    /// The values of a struct, in the order of the type's fields.
    Struct(Arc<[Value]>),
}

impl Value {
    pub fn text(text: impl AsRef<str>) -> Self {
        Self::String(text.as_ref().into())
    }

    pub fn decimal(number: Decimal) -> Self {
        Self::Decimal(Arc::new(number))
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns a number truncated to an integer, or the days or milliseconds of a date or time.
    pub fn as_i64(&self) -> Option<i64> {
        Some(match self {
            Self::Integer(number) | Self::Date(number) | Self::Time(number) => i64::from(*number),
            Self::Bigint(number) | Self::Timestamp(number) => *number,
            Self::Decimal(number) => number.to_i64(),
            Self::Double(number) => *number as i64,
            _ => return None,
        })
    }

    pub fn as_f64(&self) -> Option<f64> {
        Some(match self {
            Self::Double(number) => *number,
            Self::Decimal(number) => number.to_f64(),
            Self::Integer(number) => f64::from(*number),
            Self::Bigint(number) => *number as f64,
            _ => return None,
        })
    }

    pub fn as_decimal(&self) -> Option<Decimal> {
        match self {
            Self::Decimal(number) => Some((**number).clone()),
            Self::Double(number) => Decimal::from_f64(*number),
            Self::Integer(number) => Some(Decimal::new(*number, 0)),
            Self::Bigint(number) => Some(Decimal::new(*number, 0)),
            _ => None,
        }
    }

    pub fn as_array(&self) -> Option<&Arc<[Value]>> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    pub fn as_map(&self) -> Option<&Arc<[(Value, Value)]>> {
        match self {
            Self::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// Returns a map's value for a key.
    pub fn entry(&self, key: &Value) -> Option<&Value> {
        self.as_map()?.iter().find(|(other, _)| other == key).map(|(_, value)| value)
    }

    /// Returns the position of the value's type in the sort order. All numeric types share rank 2.
    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Boolean(_) => 1,
            Self::Integer(_) | Self::Bigint(_) | Self::Double(_) | Self::Decimal(_) => 2,
            Self::String(_) => 3,
            Self::Bytes(_) => 4,
            Self::Date(_) => 5,
            Self::Time(_) => 6,
            Self::Timestamp(_) => 7,
            Self::Array(_) => 8,
            Self::Map(_) => 9,
            Self::Struct(_) => 10,
        }
    }
}

/// Sorts a map's entries by key, for comparisons.
fn sorted(entries: &[(Value, Value)]) -> Vec<&(Value, Value)> {
    let mut sorted: Vec<_> = entries.iter().collect();
    sorted.sort_by(|a, b| a.0.cmp(&b.0));
    sorted
}

/// Numbers compare by value across types. Nulls sort first and NaN last.
impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Boolean(a), Self::Boolean(b)) => a.cmp(b),
            (Self::Integer(a), Self::Integer(b)) => a.cmp(b),
            (Self::Bigint(a), Self::Bigint(b)) | (Self::Timestamp(a), Self::Timestamp(b)) => a.cmp(b),
            (Self::Integer(a), Self::Bigint(b)) => i64::from(*a).cmp(b),
            (Self::Bigint(a), Self::Integer(b)) => a.cmp(&i64::from(*b)),
            (Self::Double(a), b) if b.rank() == 2 => {
                let b = b.as_f64().expect("it is a number");
                if *a == b { Ordering::Equal } else { a.total_cmp(&b) }
            }
            (_, Self::Double(_)) if self.rank() == 2 => other.cmp(self).reverse(),
            (Self::Decimal(a), Self::Decimal(b)) => a.cmp(b),
            (Self::Decimal(a), Self::Integer(_) | Self::Bigint(_))
                if let Some(order) = other.as_i64().and_then(|b| a.cmp_small(b, 0)) =>
            {
                order
            }
            (Self::Decimal(_), b) | (b, Self::Decimal(_)) if b.rank() == 2 && self.rank() == 2 => {
                self.as_decimal().cmp(&other.as_decimal())
            }
            (Self::String(a), Self::String(b)) => a.cmp(b),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Date(a), Self::Date(b)) | (Self::Time(a), Self::Time(b)) => a.cmp(b),
            (Self::Array(a), Self::Array(b)) | (Self::Struct(a), Self::Struct(b)) => a.cmp(b),
            (Self::Map(a), Self::Map(b)) => sorted(a).cmp(&sorted(b)),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Value {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_by_worth() {
        let decimal = |text: &str| Value::decimal(text.parse().unwrap());
        assert_eq!(Value::Integer(1), Value::Bigint(1));
        assert_eq!(decimal("1.0"), Value::Integer(1));
        assert_eq!(Value::Double(0.0), Value::Double(-0.0));
        assert!(Value::Double(1.5) > decimal("1.2"));
        assert!(decimal("1.2") < Value::Double(1.5));
        assert!(Value::Null < Value::Boolean(false));
        let map = |entries: &[(i32, i32)]| {
            Value::Map(entries.iter().map(|(k, v)| (Value::Integer(*k), Value::Integer(*v))).collect())
        };
        assert_eq!(map(&[(1, 2), (3, 4)]), map(&[(3, 4), (1, 2)]));
        assert_ne!(map(&[(1, 2)]), map(&[(1, 3)]));
    }
}
