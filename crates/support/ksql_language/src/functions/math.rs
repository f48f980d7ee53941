//! Functions of numbers.

use super::{Call, Evaluate, Function, f, n};
use crate::data::cast::round_half_up;
use crate::data::decimal::{Decimal, Rounding};
use crate::data::value::Value;
use crate::error::EvaluationError;

const SAME_TYPE: &str = "(INT) -> INT; (BIGINT) -> BIGINT; (DECIMAL) -> DECIMAL; (DOUBLE) -> DOUBLE";
const COMPARABLE_LIST: &str = "(INT...) -> INT; (BIGINT...) -> BIGINT; (DECIMAL...) -> DECIMAL; (DOUBLE...) -> DOUBLE; \
    (STRING...) -> STRING; (BYTES...) -> BYTES; (DATE...) -> DATE; (TIME...) -> TIME; (TIMESTAMP...) -> TIMESTAMP; \
    (BOOLEAN...) -> BOOLEAN";
const ROUNDING: &str = "(INT) -> INT; (BIGINT) -> BIGINT; (DOUBLE) -> BIGINT; (DOUBLE, INT) -> DOUBLE; \
    (DECIMAL) -> WHOLE; (DECIMAL, INT) -> DECIMAL";

/// A function from one floating-point number to another.
macro_rules! real {
    ($name:literal, $about:literal, $compute:expr) => {
        f($name, "(DOUBLE) -> DOUBLE", $about, |call| {
            let compute: fn(f64) -> f64 = $compute;
            Ok(Value::Double(compute(call.f64(0))))
        })
    };
}

pub(super) const FUNCTIONS: &[Function] = &[
    real!("ACOS", "The arc cosine.", f64::acos),
    real!("ASIN", "The arc sine.", f64::asin),
    real!("ATAN", "The arc tangent.", f64::atan),
    real!("CBRT", "The cube root.", f64::cbrt),
    real!("COS", "The cosine.", f64::cos),
    real!("COSH", "The hyperbolic cosine.", f64::cosh),
    real!("COT", "The cotangent.", |x| 1.0 / x.tan()),
    real!("DEGREES", "Radians as degrees.", f64::to_degrees),
    real!("EXP", "e to this power.", f64::exp),
    real!("LN", "The natural logarithm.", f64::ln),
    real!("RADIANS", "Degrees as radians.", f64::to_radians),
    real!("SIN", "The sine.", f64::sin),
    real!("SINH", "The hyperbolic sine.", f64::sinh),
    real!("SQRT", "The square root.", f64::sqrt),
    real!("TAN", "The tangent.", f64::tan),
    real!("TANH", "The hyperbolic tangent.", f64::tanh),
    f("ABS", SAME_TYPE, "The absolute value.", |call| {
        Ok(match &call.arguments[0] {
            Value::Integer(number) => {
                Value::Integer(number.checked_abs().ok_or_else(|| crate::budget::overflow(false))?)
            }
            Value::Bigint(number) => {
                Value::Bigint(number.checked_abs().ok_or_else(|| crate::budget::overflow(true))?)
            }
            Value::Decimal(number) if number.is_negative() => Value::decimal(number.negated()),
            Value::Double(number) => Value::Double(number.abs()),
            other => other.clone(),
        })
    }),
    f("ATAN2", "(DOUBLE, DOUBLE) -> DOUBLE", "The angle of a point, given y and x.", |call| {
        Ok(Value::Double(call.f64(0).atan2(call.f64(1))))
    }),
    f("CEIL", SAME_TYPE, "Rounds up to an integer.", |call| {
        Ok(round_to_integer(call, f64::ceil, Rounding::Ceiling))
    }),
    f("FLOOR", SAME_TYPE, "Rounds down to an integer.", |call| {
        Ok(round_to_integer(call, f64::floor, Rounding::Floor))
    }),
    n(
        "GEO_DISTANCE",
        "(DOUBLE, DOUBLE, DOUBLE, DOUBLE) -> DOUBLE; (DOUBLE, DOUBLE, DOUBLE, DOUBLE, STRING) -> DOUBLE",
        "The great-circle distance between two latitude-longitude pairs, in KM or MILES.",
        geo_distance,
    ),
    n("GREATEST", COMPARABLE_LIST, "The greatest of the arguments.", |call| {
        Ok(non_null_arguments(call).max().cloned().unwrap_or_default())
    }),
    n("LEAST", COMPARABLE_LIST, "The least of the arguments.", |call| {
        Ok(non_null_arguments(call).min().cloned().unwrap_or_default())
    }),
    f(
        "LOG",
        "(DOUBLE) -> DOUBLE; (DOUBLE, DOUBLE) -> DOUBLE",
        "The logarithm; the base is the first of two arguments.",
        |call| {
            Ok(Value::Double(if !call.has(1) {
                call.f64(0).ln()
            } else if call.f64(0) <= 0.0 || call.f64(0) == 1.0 {
                f64::NAN
            } else {
                call.f64(1).ln() / call.f64(0).ln()
            }))
        },
    ),
    f("PI", "() -> DOUBLE", "The ratio of a circle's circumference to its diameter.", |_| {
        Ok(Value::Double(std::f64::consts::PI))
    }),
    f("POWER", "(DOUBLE, DOUBLE) -> DOUBLE", "The first number to the power of the second.", |call| {
        Ok(Value::Double(call.f64(0).powf(call.f64(1))))
    }),
    f("RANDOM", "() -> DOUBLE", "A number between zero and one.", |_| {
        Ok(Value::Double((crate::clock_and_random::bits() >> 11) as f64 / (1_u64 << 53) as f64))
    }),
    f("ROUND", ROUNDING, "Rounds to a number of decimal places.", ROUND),
    f("SIGN", "(DOUBLE) -> INT", "-1, 0 or 1.", |call| {
        let number = call.f64(0);
        Ok(Value::Integer(i32::from(number > 0.0) - i32::from(number < 0.0)))
    }),
    f("TRUNC", ROUNDING, "Truncates to a number of decimal places.", TRUNC),
];

const ROUND: Evaluate = |call| rounded(call, Rounding::HalfCeiling);
const TRUNC: Evaluate = |call| rounded(call, Rounding::Down);

fn non_null_arguments<'a>(call: &Call<'a>) -> impl Iterator<Item = &'a Value> {
    call.arguments.iter().filter(|value| !value.is_null())
}

fn round_to_integer(call: &Call<'_>, real: fn(f64) -> f64, rounding: Rounding) -> Value {
    match &call.arguments[0] {
        Value::Double(number) => Value::Double(real(*number)),
        Value::Decimal(number) => Value::decimal(number.rounded(0, rounding)),
        other => other.clone(),
    }
}

fn rounded(call: &Call<'_>, rounding: Rounding) -> Result<Value, EvaluationError> {
    let places = if call.has(1) { Some(call.i64(1) as i32) } else { None };
    Ok(match (&call.arguments[0], places) {
        (Value::Double(number), None) if !(i64::MIN as f64..i64::MAX as f64).contains(number) => {
            return Err(EvaluationError::new(format!("{number:e} is out of range for BIGINT")));
        }
        (Value::Double(number), None) => match Decimal::from_f64(*number) {
            Some(exact) if rounding == Rounding::HalfCeiling => Value::Bigint(round_half_up(&exact)),
            _ => Value::Bigint(*number as i64),
        },
        (Value::Double(number), Some(places)) => match Decimal::from_f64(*number) {
            Some(exact) => Value::Double(exact.rounded(places, rounding).to_f64()),
            None => Value::Double(*number),
        },
        (Value::Decimal(number), None) => Value::decimal(number.rescaled(0, rounding)),
        (Value::Decimal(number), Some(places)) => Value::decimal(number.rounded(places, rounding)),
        (other, _) => other.clone(),
    })
}

/// Computes the great-circle distance with the haversine formula.
fn geo_distance(call: &Call<'_>) -> Result<Value, EvaluationError> {
    if call.arguments[..4].iter().any(Value::is_null) {
        return Ok(Value::Null);
    }

    let radius = match if call.has(4) { call.text(4).trim() } else { "" }.to_uppercase().as_str() {
        "" | "KM" | "KILOMETER" | "KILOMETERS" | "KILOMETRE" | "KILOMETRES" => 6371.0,
        "MI" | "MILE" | "MILES" => 3959.0,
        unit => {
            return Err(EvaluationError::new(format!(
                "GeoDistance function units parameter must be KM or MILES, not {unit}"
            )));
        }
    };

    let [lat1, lon1, lat2, lon2] = [0, 1, 2, 3].map(|place| call.f64(place));
    if lat1.abs() > 90.0 || lat2.abs() > 90.0 || lon1.abs() > 180.0 || lon2.abs() > 180.0 {
        return Err(EvaluationError::new(
            "valid latitude values for GeoDistance function are in the range of -90 to 90, longitudes of -180 to 180",
        ));
    }

    // This formula has the same rounding errors as ksqlDB's, which `to_radians` does not.
    let radians = |degrees: f64| degrees / 180.0 * std::f64::consts::PI;
    let (dlat, dlon) = (radians(lat2 - lat1), radians(lon2 - lon1));
    let a =
        (dlat / 2.0).sin().powi(2) + (dlon / 2.0).sin().powi(2) * radians(lat1).cos() * radians(lat2).cos();
    Ok(Value::Double(2.0 * a.min(1.0).sqrt().asin() * radius))
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn a_distance_has_a_known_unit() {
        for (unit, expect) in [("NULL", "111"), ("''", "111"), ("' Miles '", "69"), ("'millimeters'", "null")]
        {
            check(&format!("ROUND(GEO_DISTANCE(0, 0, 0, 1, {unit}))"), expect);
        }
        check("GEO_DISTANCE(0, NULL, 0, 1)", "null");
    }

    #[test]
    fn numbers_keep_their_types_where_they_can() {
        check("ABS(-5)", "5");
        check("ABS(-1.50)", "1.50");
        check("CEIL(1.1)", "2.0");
        check("ROUND(2.5)", "3");
        check("ROUND(-2.5)", "-2");
        check("ROUND(1.255E0, 2)", "1.26");
        check("ROUND(1234.5E0, -2)", "1200.0");
        check("TRUNC(-1.7E0)", "-1");
        check("GREATEST(1, NULL, 5)", "5");
        check("LOG(2, 8)", "3.0");
        check("SIGN(-0.1)", "-1");
        check("GREATEST(CAST('2022-06-14' AS DATE), '2022-06-15')", "2022-06-15");
    }
}
