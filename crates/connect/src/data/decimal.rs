//! Arbitrary-precision decimals, like Java's `BigDecimal`.

use std::fmt;
use std::str::FromStr;

use bigdecimal::BigDecimal;
use num_bigint::{BigInt, Sign};

use crate::error::Error;

/// `unscaled` · 10^-`scale`. Decimals with different scales are never equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Decimal {
    /// The unscaled value.
    pub unscaled: BigInt,
    /// The number of digits after the decimal point.
    pub scale: i32,
}

/// The limit on a decimal's digits, which is more than any database supports. Without a limit, `1e999999999` would
/// exhaust memory.
const DIGITS_MAX: u32 = 100_000;

impl Decimal {
    /// Creates a decimal from its unscaled value and scale.
    pub fn new(unscaled: impl Into<BigInt>, scale: i32) -> Self {
        Self { unscaled: unscaled.into(), scale }
    }

    /// Decodes Connect's encoding of the unscaled value: big-endian two's complement.
    pub fn from_bytes(bytes: &[u8], scale: i32) -> Self {
        Self { unscaled: BigInt::from_signed_bytes_be(bytes), scale }
    }

    /// Returns the unscaled value in big-endian two's complement.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.unscaled.to_signed_bytes_be()
    }

    fn to_big(&self) -> BigDecimal {
        BigDecimal::new(self.unscaled.clone(), self.scale.into())
    }

    fn from_big(number: BigDecimal) -> Option<Self> {
        let (unscaled, scale) = number.into_bigint_and_scale();
        Some(Self { unscaled, scale: scale.try_into().ok()? })
    }

    /// Returns the same number with another scale, or `None` if digits would be lost.
    pub fn rescaled(&self, scale: i32) -> Option<Self> {
        if scale == self.scale {
            return Some(self.clone());
        }
        if scale.abs_diff(self.scale) > DIGITS_MAX {
            return None;
        }
        let number = self.to_big();
        Some(number.with_scale(scale.into())).filter(|rescaled| *rescaled == number).and_then(Self::from_big)
    }

    /// Returns the same number without trailing fractional zeros.
    pub fn normalized(&self) -> Self {
        if self.unscaled.sign() == Sign::NoSign {
            return Self::default();
        }

        // A decimal that fits 64 bits needs no arbitrary-precision arithmetic.
        if self.scale >= 0
            && let Ok(mut unscaled) = i64::try_from(&self.unscaled)
        {
            let mut scale = self.scale;
            while scale > 0 && unscaled % 10 == 0 {
                unscaled /= 10;
                scale -= 1;
            }
            return Self::new(unscaled, scale);
        }

        let shortest = Self::from_big(self.to_big().normalized());
        shortest.and_then(|shortest| shortest.rescaled(shortest.scale.max(0))).unwrap_or_else(|| self.clone())
    }

    /// Whether an `f64` holds this number, in that it prints with the same digits.
    pub fn fits_f64(&self) -> bool {
        let (exact, float) = (self.normalized(), self.to_f64());
        // Programs print either the shortest form or 17 digits.
        [format!("{float:e}"), format!("{float:.16e}")]
            .iter()
            .any(|text| text.parse::<Self>().is_ok_and(|printed| printed.normalized() == exact))
    }

    /// Returns the nearest `f64`.
    pub fn to_f64(&self) -> f64 {
        format!("{}e{}", self.unscaled, -i64::from(self.scale)).parse().unwrap_or(f64::NAN)
    }

    /// Formats without an exponent, unless that would take more than 100,000 digits.
    pub fn to_plain_string(&self) -> String {
        if self.scale.unsigned_abs() > DIGITS_MAX {
            return format!("{}E{}", self.unscaled, -i64::from(self.scale));
        }
        if self.scale < 0 && self.unscaled.sign() == Sign::NoSign {
            return "0".to_owned();
        }
        self.to_big().to_plain_string()
    }
}

/// Formats like Java: with an exponent if the scale is negative or more than five zeros follow the decimal
/// point.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.unscaled.magnitude().to_string();
        let exponent = digits.len() as i64 - 1 - i64::from(self.scale);
        if self.scale >= 0 && exponent >= -6 {
            return f.write_str(&self.to_plain_string());
        }
        let sign = if self.unscaled.sign() == Sign::Minus { "-" } else { "" };
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        write!(f, "{sign}{first}{point}{rest}E{exponent:+}")
    }
}

impl FromStr for Decimal {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        parse_short(text)
            .or_else(|| formats::data::decimal::parse(text, DIGITS_MAX).and_then(Self::from_big))
            .ok_or_else(|| Error::data(format!("{text} is not a decimal number")))
    }
}

/// Parses plain digits that fit 64 bits, without arbitrary-precision arithmetic.
fn parse_short(text: &str) -> Option<Decimal> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() || digits.len() > 18 {
        return None;
    }

    let append =
        |number: i64, digit: u8| digit.is_ascii_digit().then(|| number * 10 + i64::from(digit - b'0'));
    Some(Decimal::new(
        sign * whole.bytes().chain(fraction.bytes()).try_fold(0, append)?,
        fraction.len() as i32,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_numbers_parse_like_long_ones() {
        for text in [
            "0",
            "-0.00",
            "-1.50",
            "007.",
            "999999999999999999",
            "9999999999999999999",
            "1.2.3",
            "-",
            "--1",
            "1e2",
            ".5",
        ] {
            assert_eq!(
                text.parse().ok(),
                formats::data::decimal::parse(text, DIGITS_MAX).and_then(Decimal::from_big),
                "{text}"
            );
        }
    }

    #[test]
    fn numbers_read_and_write_as_java_does() {
        let check = |text: &str, shown: &str, plain: &str| {
            let decimal: Decimal = text.parse().unwrap();
            assert_eq!(
                (decimal.to_string(), decimal.to_plain_string()),
                (shown.to_owned(), plain.to_owned())
            );
            assert_eq!(Decimal::from_bytes(&decimal.to_bytes(), decimal.scale), decimal);
        };
        check("12.50", "12.50", "12.50");
        check("-0.001", "-0.001", "-0.001");
        check("0", "0", "0");
        check("0.00", "0.00", "0.00");
        check("1e3", "1E+3", "1000");
        check("-12.5e3", "-1.25E+4", "-12500");
        check("0.0000001", "1E-7", "0.0000001");
        check("0.00000123", "0.00000123", "0.00000123");
        check(
            "123456789012345678901234567890.123456789",
            "123456789012345678901234567890.123456789",
            "123456789012345678901234567890.123456789",
        );
        for wrong in ["", "-", ".", "1.2.3", "1e", "one", "1 2", "--1", "1.-2", "1e99999999999"] {
            assert!(wrong.parse::<Decimal>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn short_numbers_are_normalized_like_long_ones() {
        for unscaled in [0, 7, -10, 1200, 1002, i64::MIN] {
            for scale in -2..5 {
                let short = Decimal::new(unscaled, scale);
                assert_eq!(short.normalized(), short.rescaled(30).unwrap().normalized());
            }
        }
    }

    #[test]
    fn a_scale_changes_only_without_loss() {
        let decimal: Decimal = "12.50".parse().unwrap();
        assert_eq!(decimal.rescaled(4).unwrap().to_string(), "12.5000");
        assert_eq!(decimal.rescaled(1).unwrap().to_string(), "12.5");
        assert_eq!(decimal.rescaled(0), None);
        assert_eq!(Decimal::new(1, i32::MIN).rescaled(i32::MAX), None);
    }
}
