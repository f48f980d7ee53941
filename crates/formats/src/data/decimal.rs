//! Exact numbers of any length, with the rounding that SQL wants.
//!
//! Invariant: the scale is never negative.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use num_bigint::{BigInt, Sign};

/// `unscaled` · 10^-`scale`. Numbers are equal whatever their scale.
#[derive(Clone, Debug)]
pub struct Decimal {
    pub unscaled: BigInt,
    pub scale: u32,
}

/// More digits than any type has. Without a limit `1e999999999` would fill the memory.
const DIGITS_MAX: u32 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounding {
    /// Away from zero at the middle.
    HalfUp,
    /// Towards positive infinity at the middle.
    HalfCeiling,
    /// Towards zero.
    Down,
    Floor,
    Ceiling,
}

fn power(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

/// Divides and rounds.
fn divided(value: &BigInt, by: &BigInt, rounding: Rounding) -> BigInt {
    let (quotient, rest) = (value / by, value % by);
    if rest.sign() == Sign::NoSign {
        return quotient;
    }
    let is_negative = (value.sign() == Sign::Minus) != (by.sign() == Sign::Minus);
    let twice = (rest.magnitude() * 2_u32).cmp(by.magnitude());
    let away = match rounding {
        Rounding::HalfUp => twice != Ordering::Less,
        Rounding::HalfCeiling => twice == Ordering::Greater || twice == Ordering::Equal && !is_negative,
        Rounding::Down => false,
        Rounding::Floor => is_negative,
        Rounding::Ceiling => !is_negative,
    };
    match (away, is_negative) {
        (false, _) => quotient,
        (true, true) => quotient - 1,
        (true, false) => quotient + 1,
    }
}

impl Decimal {
    pub fn new(unscaled: impl Into<BigInt>, scale: u32) -> Self {
        Self { unscaled: unscaled.into(), scale }
    }

    /// The same number, or the nearest one, with another scale.
    pub fn rescaled(&self, scale: u32, rounding: Rounding) -> Self {
        let unscaled = match scale.cmp(&self.scale) {
            Ordering::Equal => self.unscaled.clone(),
            Ordering::Greater => &self.unscaled * power(scale - self.scale),
            Ordering::Less => divided(&self.unscaled, &power(self.scale - scale), rounding),
        };
        Self { unscaled, scale }
    }

    /// Rounded at a place left of the point, when `places` is negative.
    pub fn rounded(&self, places: i32, rounding: Rounding) -> Self {
        match u32::try_from(places) {
            Ok(places) if places >= self.scale => self.clone(),
            Ok(places) => self.rescaled(places, rounding).rescaled(self.scale, rounding),
            Err(_) => {
                let left = places.unsigned_abs().min(DIGITS_MAX);
                let tens = power(left);
                let whole = divided(&self.unscaled, &(power(self.scale) * &tens), rounding) * tens;
                Self::new(whole, 0).rescaled(self.scale, rounding)
            }
        }
    }

    /// How many digits it has.
    pub fn precision(&self) -> u32 {
        self.unscaled.magnitude().to_string().len() as u32
    }

    /// As a value of the type; nothing when it has too many digits.
    pub fn fitted(&self, precision: u32, scale: u32) -> Option<Self> {
        let fitted = self.rescaled(scale, Rounding::HalfUp);
        (fitted.precision() <= precision).then_some(fitted)
    }

    pub fn divide(&self, by: &Self, scale: u32) -> Option<Self> {
        if by.unscaled.sign() == Sign::NoSign {
            return None;
        }
        let numerator = &self.unscaled * power(scale + by.scale);
        Some(Self::new(divided(&numerator, &(&by.unscaled * power(self.scale)), Rounding::HalfUp), scale))
    }

    fn aligned(&self, other: &Self) -> (BigInt, BigInt, u32) {
        let scale = self.scale.max(other.scale);
        let align = |one: &Self| one.rescaled(scale, Rounding::Down).unscaled;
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

    /// The nearest floating-point number.
    pub fn to_f64(&self) -> f64 {
        format!("{}e-{}", self.unscaled, self.scale).parse().unwrap_or(f64::NAN)
    }

    /// The whole part; it wraps around as Java's does.
    pub fn to_i64(&self) -> i64 {
        let whole = self.rescaled(0, Rounding::Down).unscaled;
        let digits = whole.iter_u64_digits().next().unwrap_or(0) as i64;
        if whole.sign() == Sign::Minus { digits.wrapping_neg() } else { digits }
    }

    /// The shortest decimal number that is this one when it is read; nothing for what is no number.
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
        let (a, b, _) = self.aligned(other);
        a.cmp(&b)
    }
}

/// All digits, without an exponent.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative() { "-" } else { "" };
        let scale = self.scale as usize;
        let digits = format!("{:0>width$}", self.unscaled.magnitude().to_string(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let point = if fraction.is_empty() { "" } else { "." };
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}

impl FromStr for Decimal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("'{text}' is no decimal number");
        let (number, exponent) = match text.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, exponent.parse::<i64>().map_err(|_| wrong())?),
            None => (text, 0),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = format!("{whole}{fraction}");
        let bare = digits.strip_prefix(['+', '-']).unwrap_or(&digits);
        let is_number = !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_digit());
        let scale = fraction.len() as i64 - exponent;
        if !is_number || bare.len() > DIGITS_MAX as usize || scale.abs() > i64::from(DIGITS_MAX) {
            return Err(wrong());
        }
        let unscaled: BigInt = digits.parse().map_err(|_| wrong())?;
        Ok(match u32::try_from(scale) {
            Ok(scale) => Self { unscaled, scale },
            Err(_) => Self { unscaled: unscaled * power(scale.unsigned_abs() as u32), scale: 0 },
        })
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
        check("1.5e-3", "0.0015");
        for wrong in ["", "-", ".", "1.2.3", "1 2", "1e999999999"] {
            assert!(wrong.parse::<Decimal>().is_err(), "{wrong}");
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
