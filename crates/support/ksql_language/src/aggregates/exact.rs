//! Statistics of doubles, computed from sums that are never rounded. A rounded sum would keep the rounding error of a
//! large value after the value is retracted, and the difference of two rounded squares can consist of nothing but
//! error.
//!
//! ```text
//! state   rows | +∞ | −∞ | NaN | Σx | Σx² | Σy | Σy² | Σxy      as far as the statistic needs them
//! number  exponent i32 | mantissa, big-endian                   mantissa × 2^exponent
//! ```

use num_bigint::{BigInt, Sign};

use super::Aggregate;
use crate::data::value::Value;

/// The exact value `mantissa × 2^exponent`. The mantissa is odd, unless the value is zero.
#[derive(Clone, Default)]
struct Number {
    mantissa: BigInt,
    exponent: i32,
}

impl Number {
    fn new(mantissa: BigInt, exponent: i32) -> Self {
        match mantissa.trailing_zeros() {
            Some(zeros) => Self { mantissa: mantissa >> zeros, exponent: exponent + zeros as i32 },
            None => Self::default(),
        }
    }

    /// Converts a finite double without loss.
    fn of(number: f64) -> Self {
        let bits = number.to_bits();
        let exponent = (bits >> 52 & 0x7ff) as i32;
        let fraction = (bits & ((1 << 52) - 1)) as i64;

        // In IEEE 754, a normal number has an implicit leading 1. A subnormal one has the stored exponent 0, which counts as 1.
        let magnitude = fraction | i64::from(exponent > 0) << 52;
        let mantissa = if number < 0.0 { -magnitude } else { magnitude };
        Self::new(mantissa.into(), exponent.max(1) - 1075)
    }

    fn read(value: &Value) -> Self {
        match value {
            Value::Bytes(bytes) if let Some((exponent, mantissa)) = bytes.split_first_chunk() => Self {
                mantissa: BigInt::from_signed_bytes_be(mantissa),
                exponent: i32::from_be_bytes(*exponent),
            },
            _ => Self::default(),
        }
    }

    fn write(&self) -> Value {
        Value::Bytes([&self.exponent.to_be_bytes()[..], &self.mantissa.to_signed_bytes_be()].concat().into())
    }

    /// Adds `other` times `sign`.
    fn plus(&self, other: &Self, sign: i64) -> Self {
        let exponent = self.exponent.min(other.exponent);
        let [a, b] = [self, other].map(|number| &number.mantissa << (number.exponent - exponent));
        Self::new(a + b * sign, exponent)
    }

    fn times(&self, other: &Self) -> Self {
        Self::new(&self.mantissa * &other.mantissa, self.exponent + other.exponent)
    }

    /// Returns the mantissa, rounded to a double of at most 2^64, and an even exponent.
    fn rounded(&self) -> (f64, i32) {
        let shift = self.mantissa.bits().saturating_sub(63);
        // The mantissa is odd, so any shift drops a set bit. Setting the lowest bit keeps the result from being
        // rounded as a tie.
        let top =
            u64::try_from(self.mantissa.magnitude() >> shift).expect("it has 63 bits") | u64::from(shift > 0);

        // An even exponent can be halved for a square root. An odd one gives a factor of 2 to the mantissa.
        let sign = if self.mantissa.sign() == Sign::Minus { -1.0 } else { 1.0 };
        let exponent = self.exponent + shift as i32;
        (sign * top as f64 * f64::from(1 + (exponent & 1)), exponent & !1)
    }
}

/// Returns `number × 2^exponent`. The power is applied in three parts, because it may itself be out of the range of a
/// double.
fn scaled(number: f64, exponent: i32) -> f64 {
    [exponent / 3, exponent / 3, exponent - exponent / 3 * 2]
        .into_iter()
        .fold(number, |number, part| number * 2_f64.powi(part))
}

/// A statistic that is computed from exact sums.
#[derive(Clone, Copy)]
pub enum Exact {
    Sum,
    Average,
    Deviation,
    Correlation,
}

/// Reads the counts and sums of a state. Fields that the state lacks are zero.
fn numbers(state: &Value) -> [Number; 9] {
    let fields = if let Value::Struct(fields) = state { &fields[..] } else { &[] };
    std::array::from_fn(|place| fields.get(place).map(Number::read).unwrap_or_default())
}

impl Exact {
    /// Adds `terms` times `sign` to the fields of a state that this statistic needs.
    fn combined(self, state: &Value, terms: impl IntoIterator<Item = Number>, sign: i64) -> Value {
        let count = match self {
            Self::Sum | Self::Average => 5,
            Self::Deviation => 6,
            Self::Correlation => 9,
        };
        Value::Struct(
            numbers(state)
                .iter()
                .take(count)
                .zip(terms)
                .map(|(sum, term)| sum.plus(&term, sign).write())
                .collect(),
        )
    }

    /// Adds a row `sign` times. A negative `sign` retracts the row.
    pub fn changed(self, state: Value, arguments: &[Value], sign: i64) -> Value {
        if let Value::Array(items) = &arguments[0] {
            return items.chunks(1).fold(state, |state, item| self.changed(state, item, sign));
        }
        let (Some(x), Some(y)) = (arguments[0].as_f64(), arguments.get(1).map_or(Some(0.0), Value::as_f64))
        else {
            return state;
        };

        // Infinities and NaN are counted instead of summed, so that they can be retracted.
        let counts = [true, x == f64::INFINITY, x == f64::NEG_INFINITY, x.is_nan() || !y.is_finite()];
        let counts = counts.map(|counts| Number::new(u8::from(counts).into(), 0));
        let [x, y] =
            [x, y].map(|number| if number.is_finite() { Number::of(number) } else { Number::default() });
        self.combined(
            &state,
            counts.into_iter().chain([x.clone(), x.times(&x), y.clone(), y.times(&y), x.times(&y)]),
            sign,
        )
    }
}

impl Exact {
    /// Computes the variance from the state of a [`Self::Deviation`]: of a sample if `is_sample`, otherwise of the
    /// population.
    pub fn variance(state: &Value, is_sample: bool) -> Option<f64> {
        let [rows, positive, negative, undefined, x, xx, ..] = numbers(state);
        let count = scaled(rows.rounded().0, rows.rounded().1);
        let degrees_of_freedom = count - f64::from(u8::from(is_sample));
        if degrees_of_freedom < 1.0 {
            return None;
        }
        if [positive, negative, undefined].iter().any(|count| count.mantissa.sign() != Sign::NoSign) {
            return Some(f64::NAN);
        }

        let (squares, exponent) = rows.times(&xx).plus(&x.times(&x), -1).rounded();
        Some(scaled(squares / (count * degrees_of_freedom), exponent))
    }
}

impl Aggregate for Exact {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        self.changed(state, arguments, 1)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        self.changed(state, arguments, -1)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        self.combined(&earlier, numbers(&later), 1)
    }

    fn fits(&self, state: &Value) -> bool {
        !self.result(state).as_f64().is_some_and(f64::is_infinite)
            || numbers(state)[1..3].iter().any(|count| count.mantissa.sign() != Sign::NoSign)
    }

    /// Computes the statistic from the exact sums. The first four numbers of the state count all rows, the two
    /// infinities and the NaNs.
    fn result(&self, state: &Value) -> Value {
        let [rows, positive, negative, undefined, x, xx, y, yy, xy] = numbers(state);

        // The sum of the infinities and NaNs among the values, or zero if there are none.
        let special =
            [(positive, f64::INFINITY), (negative, f64::NEG_INFINITY), (undefined, f64::NAN)].into_iter();
        let special: f64 = special
            .filter(|(count, _)| count.mantissa.sign() != Sign::NoSign)
            .map(|(_, number)| number)
            .sum();

        // `moment` is n × Σab − Σa × Σb. Like every rounded number, it is a pair of a mantissa (`.0`) and an even
        // exponent of two (`.1`), which `scaled` turns into a double.
        let moment =
            |products: &Number, a: &Number, b: &Number| rows.times(products).plus(&a.times(b), -1).rounded();
        let (count, (sum, exponent)) = (scaled(rows.rounded().0, rows.rounded().1), x.rounded());

        Value::Double(match self {
            Self::Sum | Self::Average if special != 0.0 => special,
            Self::Sum => scaled(sum, exponent),
            Self::Average if count > 0.0 => scaled(sum / count, exponent),
            Self::Average | Self::Deviation if count < 2.0 => return Value::Null,
            Self::Deviation if special == 0.0 => {
                let (squares, exponent) = moment(&xx, &x, &x);
                scaled((squares / (count * (count - 1.0))).sqrt(), exponent / 2)
            }
            Self::Correlation if special == 0.0 => {
                let (both, of_x, of_y) = (moment(&xy, &x, &y), moment(&xx, &x, &x), moment(&yy, &y, &y));
                scaled(both.0 / (of_x.0 * of_y.0).sqrt(), both.1 - (of_x.1 + of_y.1) / 2).clamp(-1.0, 1.0)
            }

            // An infinity or NaN among the values makes the deviation and the correlation undefined.
            _ => f64::NAN,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retracted_value_leaves_no_trace() {
        for outlier in [1e18, -1e308, 5e-324, 0.1, f64::INFINITY, f64::NAN] {
            for (statistic, expected) in [(Exact::Sum, -7.5), (Exact::Average, -2.5), (Exact::Deviation, 1.0)]
            {
                let add = |state, number| statistic.add(state, &[Value::Double(number)]);
                let state = [-1.5, outlier, -2.5, -3.5].into_iter().fold(statistic.initial(), add);
                let state = statistic.undo(state, &[Value::Double(outlier)]);
                assert_eq!(statistic.result(&state).as_f64(), Some(expected), "{outlier}");
            }
        }
    }

    #[test]
    fn a_sum_of_two_values_is_rounded_like_their_addition() {
        let values =
            [0.0, 0.1, -0.3, 1.0, 2_f64.powi(-53), 3e-16, 1e308, -1e-300, 5e-324, f64::MAX, f64::INFINITY];
        for (a, b) in values.into_iter().flat_map(|a| values.map(|b| (a, b))) {
            let state = Exact::Sum.add(Exact::Sum.add(Value::Null, &[Value::Double(a)]), &[Value::Double(b)]);
            assert_eq!(Exact::Sum.result(&state).as_f64(), Some(a + b), "{a} {b}");
            assert_eq!(Exact::Sum.fits(&state), (a + b).is_finite() || a.max(b).is_infinite());
        }
    }
}
