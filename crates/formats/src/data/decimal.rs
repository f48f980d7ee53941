//! Arbitrary-precision decimals with SQL's rounding modes.
//!
//! Invariant: the scale is never negative.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use bigdecimal::{BigDecimal, RoundingMode};
use num_bigint::{BigInt, Sign};

use crate::data::CastError;

/// `unscaled` · 10^-`scale`. Equality ignores the scale.
#[derive(Clone, Debug)]
pub struct Decimal {
    pub unscaled: BigInt,
    pub scale: u32,
}

/// The most digits of a parsed number, which exceeds the precision of any type. Without a limit, `1e999999999` would
/// exhaust memory.
const DIGITS_MAX: u32 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounding {
    /// To the nearest; ties round away from zero.
    HalfUp,
    /// To the nearest; ties round towards positive infinity.
    HalfCeiling,
    /// Towards zero.
    Down,
    Floor,
    Ceiling,
}

fn power(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

/// Parses a number in the syntax of Java's `BigDecimal`. Returns `None` for other text, and for more than `digits_max` digits.
pub fn parse(text: &str, digits_max: u32) -> Option<BigDecimal> {
    // The library also accepts underscores, and a sign after the point.
    let number = text.split(['e', 'E']).next()?;
    let bare = number.strip_prefix(['+', '-']).unwrap_or(number);
    let digits = bare.bytes().filter(u8::is_ascii_digit).count();
    let is_valid =
        (1..=digits_max as usize).contains(&digits) && digits + usize::from(bare.contains('.')) == bare.len();
    is_valid.then(|| text.parse().ok())?
}

impl Decimal {
    pub fn new(unscaled: impl Into<BigInt>, scale: u32) -> Self {
        Self { unscaled: unscaled.into(), scale }
    }

    /// The unscaled value, if it is small enough for arithmetic without allocations.
    fn small(&self) -> Option<i64> {
        i64::try_from(&self.unscaled).ok()
    }

    /// Compares with `unscaled` · 10^-`scale`. Returns `None` if that needs more than 128 bits.
    pub(super) fn cmp_small(&self, unscaled: i64, scale: u32) -> Option<Ordering> {
        let common = self.scale.max(scale);
        let align =
            |unscaled: i64, scale: u32| 10_i128.checked_pow(common - scale)?.checked_mul(unscaled.into());
        Some(align(self.small()?, self.scale)?.cmp(&align(unscaled, scale)?))
    }

    fn to_big(&self) -> BigDecimal {
        BigDecimal::new(self.unscaled.clone(), self.scale.into())
    }

    /// Pads `number` with zeros to a scale that is not less than its own.
    fn from_big(number: BigDecimal, scale: u32) -> Self {
        let (unscaled, own) = number.into_bigint_and_scale();
        let missing = u32::try_from(i64::from(scale) - own).expect("the scale does not shrink");
        Self { unscaled: if missing == 0 { unscaled } else { unscaled * power(missing) }, scale }
    }

    fn round_at(&self, scale: i64, rounding: Rounding) -> BigDecimal {
        let mode = match rounding {
            Rounding::HalfCeiling if self.is_negative() => RoundingMode::HalfDown,
            Rounding::HalfUp | Rounding::HalfCeiling => RoundingMode::HalfUp,
            Rounding::Down => RoundingMode::Down,
            Rounding::Floor => RoundingMode::Floor,
            Rounding::Ceiling => RoundingMode::Ceiling,
        };
        self.to_big().with_scale_round(scale, mode)
    }

    /// Returns the number with another scale, rounded if necessary.
    pub fn rescaled(&self, scale: u32, rounding: Rounding) -> Self {
        if scale == self.scale {
            return self.clone();
        }
        Self::from_big(self.round_at(scale.into(), rounding), scale)
    }

    /// Rounds to `places`, which may be negative, and keeps the scale.
    pub fn rounded(&self, places: i32, rounding: Rounding) -> Self {
        let places = i64::from(places).clamp(-i64::from(DIGITS_MAX), self.scale.into());
        Self::from_big(self.round_at(places, rounding), self.scale)
    }

    /// Returns the number of digits.
    pub fn precision(&self) -> u32 {
        match self.small() {
            Some(small) => small.unsigned_abs().checked_ilog10().unwrap_or(0) + 1,
            None => self.to_big().digits() as u32,
        }
    }

    /// Rounds to `scale`. Returns `None` if the result exceeds `precision`.
    pub fn fitted(&self, precision: u32, scale: u32) -> Option<Self> {
        let fitted = self.rescaled(scale, Rounding::HalfUp);
        (fitted.precision() <= precision).then_some(fitted)
    }

    /// Returns the quotient, rounded half up to `scale`, or `None` for a division by zero.
    pub fn divide(&self, by: &Self, scale: u32) -> Option<Self> {
        if by.unscaled.sign() == Sign::NoSign {
            return None;
        }
        // The library divides to a precision, not to a scale. One more digit decides the rounding.
        let quotient = &self.unscaled * power(scale + 1 + by.scale) / (&by.unscaled * power(self.scale));
        Some(Self::new(quotient, scale + 1).rescaled(scale, Rounding::HalfUp))
    }

    /// Returns the unscaled values of both numbers at the larger of their scales, and that scale.
    fn aligned(&self, other: &Self) -> (BigInt, BigInt, u32) {
        let scale = self.scale.max(other.scale);
        let align = |number: &Self| number.rescaled(scale, Rounding::Down).unscaled;
        (align(self), align(other), scale)
    }

    pub fn plus(&self, other: &Self) -> Self {
        let (a, b, scale) = self.aligned(other);
        Self::new(a + b, scale)
    }

    pub fn minus(&self, other: &Self) -> Self {
        let (a, b, scale) = self.aligned(other);
        Self::new(a - b, scale)
    }

    pub fn times(&self, other: &Self) -> Self {
        Self::new(&self.unscaled * &other.unscaled, self.scale + other.scale)
    }

    pub fn modulus(&self, other: &Self) -> Option<Self> {
        let (a, b, scale) = self.aligned(other);
        (b.sign() != Sign::NoSign).then(|| Self::new(a % b, scale))
    }

    pub fn negated(&self) -> Self {
        Self::new(-&self.unscaled, self.scale)
    }

    pub fn is_negative(&self) -> bool {
        self.unscaled.sign() == Sign::Minus
    }

    /// Returns the nearest floating-point number.
    pub fn to_f64(&self) -> f64 {
        format!("{}e-{}", self.unscaled, self.scale).parse().unwrap_or(f64::NAN)
    }

    /// Returns the integer part, which wraps on overflow like Java's `longValue`.
    pub fn to_i64(&self) -> i64 {
        let whole = self.rescaled(0, Rounding::Down).unscaled;
        let digits = whole.iter_u64_digits().next().unwrap_or(0) as i64;
        if whole.sign() == Sign::Minus { digits.wrapping_neg() } else { digits }
    }

    /// Returns the shortest decimal that parses back to `number`, or `None` for NaN and infinities.
    pub fn from_f64(number: f64) -> Option<Self> {
        number.is_finite().then(|| format!("{number}").parse().ok()).flatten()
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Decimal {}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.scale == other.scale {
            return self.unscaled.cmp(&other.unscaled);
        }
        other.small().and_then(|small| self.cmp_small(small, other.scale)).unwrap_or_else(|| {
            let (a, b, _) = self.aligned(other);
            a.cmp(&b)
        })
    }
}

/// Writes all digits, without an exponent.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(small) = self.small() else { return self.to_big().write_plain_string(f) };
        let (mut buffer, scale) = (itoa::Buffer::new(), self.scale as usize);
        let digits = buffer.format(small.unsigned_abs());
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));

        f.write_str(if small < 0 { "-" } else { "" })?;
        f.write_str(if whole.is_empty() { "0" } else { whole })?;
        f.write_str(if scale > 0 { "." } else { "" })?;
        (fraction.len()..scale).try_for_each(|_| f.write_str("0"))?;
        f.write_str(fraction)
    }
}

impl FromStr for Decimal {
    type Err = CastError;

    fn from_str(text: &str) -> Result<Self, CastError> {
        let number = parse(text, DIGITS_MAX)
            .filter(|number| number.fractional_digit_count().unsigned_abs() <= DIGITS_MAX.into())
            .ok_or_else(|| format!("'{text}' is no decimal number"))?;
        let scale = u32::try_from(number.fractional_digit_count()).unwrap_or(0);
        Ok(Self::from_big(number, scale))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Decimal {
        text.parse().unwrap()
    }

    #[test]
    fn numbers_read_as_they_are_written() {
        let check = |text: &str, expect: &str| assert_eq!(number(text).to_string(), expect);
        check("12.50", "12.50");
        check("-.5", "-0.5");
        check("1e3", "1000");
        check("+0.00", "0.00");
        check("5.", "5");
        check("1.5e-3", "0.0015");
        for wrong in ["", "-", ".", "1.2.3", "1 2", "1e999999999", "1_0", ".-2", "1e-9223372036854775808"] {
            assert!(wrong.parse::<Decimal>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn small_numbers_behave_like_big_ones() {
        let edges = [0, 1, 9, 10, 999, 1000, i128::from(i64::MAX), 1 << 63, (1 << 63) + 1];
        let signed = edges.into_iter().flat_map(|edge| [edge, -edge]);
        let all: Vec<_> = signed
            .flat_map(|unscaled| [0, 1, 3, 19, 20, 40].map(|scale| Decimal::new(unscaled, scale)))
            .collect();
        for a in &all {
            assert_eq!(a.to_string(), a.to_big().to_plain_string());
            assert_eq!(u64::from(a.precision()), a.to_big().digits(), "{a}");
            all.iter().for_each(|b| assert_eq!(a.cmp(b), a.to_big().cmp(&b.to_big()), "{a} {b}"));
        }
    }

    #[test]
    fn rounding_follows_its_name() {
        let check = |text: &str, places: i32, rounding, expect: &str| {
            assert_eq!(
                number(text).rounded(places, rounding).to_string(),
                expect,
                "{text} {places} {rounding:?}"
            );
        };
        check("1.25", 1, Rounding::HalfUp, "1.30");
        check("-1.25", 1, Rounding::HalfUp, "-1.30");
        check("-1.25", 1, Rounding::HalfCeiling, "-1.20");
        check("-1.29", 0, Rounding::Down, "-1.00");
        check("-1.29", 0, Rounding::Floor, "-2.00");
        check("1250.0", -2, Rounding::HalfUp, "1300.0");
        assert_eq!(number("10.1").divide(&number("-2"), 3).unwrap().to_string(), "-5.050");
        assert_eq!(number("9.96").fitted(2, 1), None);
        assert_eq!(number("1.0"), number("1"));
        assert_eq!(number("-7.9").to_i64(), -7);
    }
}
