//! Finds numbers and timestamps that PostgreSQL or MySQL would round without an error.

use connect::data::Decimal;
use connect::{Error, Result, Value, Warnings};

use crate::common::column_types::warn_of_leading_zeros;
use crate::common::sql_datetime;
use crate::jdbc::database::Target;

/// How many digits a column type keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Digits {
    Integer,
    Scale(i32),
    Double,
    Single,
    Date,
}

impl Digits {
    /// Returns `None` for types that are not checked.
    pub(super) fn of(kind: &str) -> Option<Self> {
        let kind = kind.to_ascii_lowercase();
        let mut words = kind.split(['(', ',', ')', ' ']);
        match words.next()? {
            "tinyint" | "smallint" | "mediumint" | "int" | "integer" | "bigint" => Some(Self::Integer),
            "numeric" | "decimal" => words.nth(1)?.parse().ok().map(Self::Scale),
            "double" => Some(Self::Double),
            "real" | "float" => Some(Self::Single),
            "date" => Some(Self::Date),
            _ => None,
        }
    }

    /// Warns of a value that the column would round. Rounding is an error in a key, where rows would merge, and in an
    /// integer column, whose type may have been inferred from whole numbers.
    pub(super) fn check(
        self,
        value: &Value,
        table: &str,
        column: &Target,
        is_key: bool,
        warnings: &Warnings,
    ) -> Result<()> {
        if self == Self::Integer {
            warn_of_leading_zeros(value, format_args!("{table}.{}", column.name), warnings);
        }
        if self.keeps(value) {
            return Ok(());
        }
        let Target { name, kind, .. } = column;
        if is_key || self == Self::Integer {
            return Err(Error::data(format!("{value} would be rounded in the column {name} of type {kind}")));
        }
        let problem = format_args!("{value} is more precise than {kind}");
        warnings.lossy_record(&format!("column {table}.{name}"), problem, "it is rounded")
    }

    /// Whether a column of this type stores the value without rounding.
    pub(super) fn keeps(self, value: &Value) -> bool {
        let number: Option<Decimal> = match (value, self) {
            (Value::Int64(number), Self::Double) if number.unsigned_abs() > 1 << 53 => {
                Some(Decimal::new(*number, 0))
            }
            (Value::Decimal(number), _) => Some(number.clone()),
            (_, Self::Double | Self::Date) | (Value::Float32(_), Self::Single) => None,
            (Value::Float64(number), Self::Single) if f64::from(*number as f32) == *number => None,
            // Beyond 15 digits a double has only noise, as in 0.1 + 0.2.
            (Value::Float64(number), _) => format!("{number:.14e}").parse().ok(),
            (Value::Float32(number), _) => number.to_string().parse().ok(),
            (Value::String(text), _) => text.trim().parse().ok(),
            _ => None,
        };
        let fits = number.is_none_or(|number| match self {
            Self::Integer => number.rescaled(0).is_some(),
            Self::Scale(scale) => number.scale <= scale || number.rescaled(scale).is_some(),
            Self::Double => number.fits_f64(),
            Self::Single => (number.to_f64() as f32).to_string().parse() == Ok(number.to_f64()),
            Self::Date => true,
        });

        // A date column would drop any time of day but midnight.
        let time_of_day = match value.as_str() {
            Some(text) if self == Self::Date => text.get(11..).and_then(sql_datetime::read_time),
            _ => None,
        };
        fits && time_of_day.unwrap_or(0) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_loses_its_leading_zeros_is_a_warning() {
        for (text, expected) in [("0", 0), ("70", 0), ("007", 1)] {
            let warnings = Warnings::default();
            Digits::Integer.check(&text.into(), "t", &Target::default(), false, &warnings).unwrap();
            assert_eq!(warnings.list().len(), expected, "{text}");
        }
    }
}
