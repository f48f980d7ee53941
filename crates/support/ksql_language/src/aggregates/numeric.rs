//! COUNT, SUM, AVG, MIN, MAX, deviation and correlation.

use std::sync::Arc;

use super::exact::Exact;
use super::{Aggregate, AggregateParameters, Definition};
use crate::data::cast::convert;
use crate::data::decimal::{Decimal, Rounding};
use crate::data::types::SqlType;
use crate::data::value::Value;

const NUMBER: &str = "(INT) -> INT; (BIGINT) -> BIGINT; (DECIMAL) -> DECIMAL; (DOUBLE) -> DOUBLE";
const ORDERED: &str = "(INT) -> INT; (BIGINT) -> BIGINT; (DECIMAL) -> DECIMAL; (DOUBLE) -> DOUBLE; (STRING) -> STRING; \
    (BYTES) -> BYTES; (DATE) -> DATE; (TIME) -> TIME; (TIMESTAMP) -> TIMESTAMP";

/// Defines an aggregate of one column.
const fn definition(
    name: &'static str,
    signatures: &'static str,
    about: &'static str,
    undoes: bool,
    make: fn(&AggregateParameters<'_>) -> Box<dyn Aggregate>,
) -> Definition {
    Definition { name, signatures, columns: 1, about, undoes, make }
}

pub(super) const ALL: &[Definition] = &[
    definition(
        "COUNT",
        "() -> BIGINT; (T) -> BIGINT",
        "The number of rows, or of non-null values.",
        true,
        |made| Box::new(Count { rows: made.kinds.is_empty() }),
    ),
    definition("SUM", NUMBER, "The sum.", true, Sum::boxed),
    definition(
        "SUM_LIST",
        "(ARRAY<INT>) -> INT; (ARRAY<BIGINT>) -> BIGINT; (ARRAY<DOUBLE>) -> DOUBLE",
        "The sum of all items of arrays.",
        true,
        Sum::boxed,
    ),
    definition("MIN", ORDERED, "The least value.", true, |made| Extreme { greatest: false }.for_input(made)),
    definition("MAX", ORDERED, "The greatest value.", true, |made| {
        Extreme { greatest: true }.for_input(made)
    }),
    definition("AVG", "(DOUBLE) -> DOUBLE", "The average.", true, |made| {
        Moments::boxed(average, Exact::Average, made)
    }),
    definition("STDDEV_SAMP", "(DOUBLE) -> DOUBLE", "The standard deviation of a sample.", true, |made| {
        Moments::boxed(
            if made.plan_version.has_standard_statistics() { deviation } else { variance },
            Exact::Deviation,
            made,
        )
    }),
    definition("STDDEV_SAMPLE", "(DOUBLE) -> DOUBLE", "The standard deviation of a sample.", true, |made| {
        Moments::boxed(deviation, Exact::Deviation, made)
    }),
    Definition {
        columns: 2,
        ..definition(
            "CORRELATION",
            "(DOUBLE, DOUBLE) -> DOUBLE",
            "Pearson's correlation of two columns.",
            true,
            |made| {
                if made.plan_version.has_exact_sums() {
                    Box::new(Exact::Correlation)
                } else {
                    Box::new(Correlation)
                }
            },
        )
    },
];

struct Count {
    /// Whether the call is `COUNT(*)`, which also counts rows with nulls.
    rows: bool,
}

impl Count {
    fn changed(&self, state: &Value, arguments: &[Value], by: i64) -> Value {
        let counts = self.rows || arguments.iter().all(|value| !value.is_null());
        Value::Bigint(state.as_i64().unwrap_or(0) + if counts { by } else { 0 })
    }
}

impl Aggregate for Count {
    fn initial(&self) -> Value {
        Value::Bigint(0)
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        self.changed(&state, arguments, 1)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        self.changed(&state, arguments, -1)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        Value::Bigint(earlier.as_i64().unwrap_or(0) + later.as_i64().unwrap_or(0))
    }
}

/// SUM of numbers or SUM_LIST of arrays, with the type of the result.
///
/// The state is exact: a total outside the range of an integer type is held as a decimal, until other values bring it
/// back into range. A null state means an overflow: of a double, or of a decimal in state that an earlier release
/// stored.
struct Sum(SqlType);

impl Sum {
    fn boxed(made: &AggregateParameters<'_>) -> Box<dyn Aggregate> {
        match made.result {
            SqlType::Double if made.retracts && made.plan_version.has_exact_sums() => Box::new(Exact::Sum),
            kind => Box::new(Self(kind.clone())),
        }
    }

    /// Adds a value or an array's items to the sum `state`, or subtracts them with `minus`. A null value changes
    /// nothing. A null state marks an overflow, and stays null.
    fn plus(&self, state: Value, value: &Value, minus: bool) -> Value {
        match (&state, value) {
            (_, Value::Array(items)) => items.iter().fold(state, |state, item| self.plus(state, item, minus)),
            (Value::Null, _) | (_, Value::Null) => state,
            (Value::Double(a), b) => {
                let b = b.as_f64().unwrap_or(0.0);
                let sum = if minus { a - b } else { a + b };
                if sum.is_infinite() && a.is_finite() && b.is_finite() {
                    Value::Null
                } else {
                    Value::Double(sum)
                }
            }
            (Value::Decimal(_), _) | (_, Value::Decimal(_)) => {
                let (Some(a), Some(b)) = (state.as_decimal(), value.as_decimal()) else { return state };
                let sum = if minus { a.minus(&b) } else { a.plus(&b) };

                // `self.0` is the type of the result. An integer sum is held as a decimal only while it is out of that
                // type's range.
                match self.0 {
                    SqlType::Decimal { scale, .. } if sum.scale != scale => {
                        Value::decimal(sum.rescaled(scale, Rounding::HalfUp))
                    }
                    SqlType::Integer | SqlType::Bigint if let Ok(sum) = i128::try_from(&sum.unscaled) => {
                        self.integer(sum)
                    }
                    _ => Value::decimal(sum),
                }
            }
            (a, b) => {
                let [a, b] = [a, b].map(|number| i128::from(number.as_i64().unwrap_or(0)));
                self.integer(if minus { a - b } else { a + b })
            }
        }
    }

    /// Returns the sum as the integer type of the result, or as a decimal if it is out of range.
    fn integer(&self, sum: i128) -> Value {
        let narrow = match self.0 {
            SqlType::Integer => sum.try_into().map(Value::Integer),
            _ => sum.try_into().map(Value::Bigint),
        };
        narrow.unwrap_or_else(|_| Value::decimal(Decimal::new(sum, 0)))
    }
}

impl Aggregate for Sum {
    fn initial(&self) -> Value {
        convert(&Value::Integer(0), &self.0).unwrap_or_default()
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        self.plus(state, &arguments[0], false)
    }

    fn update(&self, state: &mut Value, arguments: &[Value]) {
        match (state, &arguments[0]) {
            (Value::Bigint(sum), Value::Bigint(number)) if let Some(new) = sum.checked_add(*number) => {
                *sum = new
            }
            (Value::Double(sum), Value::Double(number)) if (*sum + number).is_finite() => *sum += number,
            (state, value) => *state = self.plus(std::mem::take(state), value, false),
        }
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        self.plus(state, &arguments[0], true)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        if later.is_null() { later } else { self.plus(earlier, &later, false) }
    }

    fn fits(&self, state: &Value) -> bool {
        match (state, &self.0) {
            (Value::Decimal(sum), SqlType::Decimal { precision, scale }) => {
                sum.fitted(*precision, *scale).is_some()
            }
            (Value::Decimal(_) | Value::Null, _) => false,
            _ => true,
        }
    }
}

/// MIN or MAX. The state is the least or greatest value so far.
struct Extreme {
    greatest: bool,
}

impl Extreme {
    fn for_input(self, made: &AggregateParameters<'_>) -> Box<dyn Aggregate> {
        if made.retracts { Box::new(RetractableExtreme(self)) } else { Box::new(self) }
    }
}

/// MIN or MAX over a table, whose rows can be retracted. The state maps each value to its count, sorted by value.
struct RetractableExtreme(Extreme);

impl RetractableExtreme {
    fn adjust_count(state: Value, value: &Value, by: i64) -> Value {
        if value.is_null() {
            return state;
        }
        let mut counts = state.as_map().map_or_else(Vec::new, |counts| counts.to_vec());
        let place = counts.binary_search_by(|(known, _)| known.cmp(value));
        let count = place.map_or(0, |place| counts.remove(place).1.as_i64().unwrap_or(0)) + by;
        if count > 0 {
            counts.insert(place.unwrap_or_else(|place| place), (value.clone(), Value::Bigint(count)));
        }
        Value::Map(counts.into())
    }
}

impl Aggregate for RetractableExtreme {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        Self::adjust_count(state, &arguments[0], 1)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        Self::adjust_count(state, &arguments[0], -1)
    }

    fn merge(&self, _: Value, _: Value) -> Value {
        unreachable!("a table has no sessions")
    }

    fn result(&self, state: &Value) -> Value {
        let extreme =
            state.as_map().and_then(|counts| if self.0.greatest { counts.last() } else { counts.first() });
        extreme.map_or(Value::Null, |(value, _)| value.clone())
    }
}

impl Aggregate for Extreme {
    fn add(&self, mut state: Value, arguments: &[Value]) -> Value {
        self.update(&mut state, arguments);
        state
    }

    fn update(&self, state: &mut Value, arguments: &[Value]) {
        let value = &arguments[0];
        let replaces = state.is_null() || if self.greatest { value > state } else { value < state };
        if replaces && !value.is_null() {
            state.clone_from(value);
        }
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        self.add(earlier, &[later])
    }
}

/// Reads a state that is a struct of doubles. Missing fields are zero.
fn numbers<const N: usize>(state: &Value) -> [f64; N] {
    match state {
        Value::Struct(values) => {
            std::array::from_fn(|place| values.get(place).and_then(Value::as_f64).unwrap_or(0.0))
        }
        _ => [0.0; N],
    }
}

fn state<const N: usize>(numbers: [f64; N]) -> Value {
    Value::Struct(numbers.into_iter().map(Value::Double).collect::<Arc<[Value]>>())
}

fn combined<const N: usize>(a: &Value, b: [f64; N], sign: f64) -> Value {
    let a: [f64; N] = numbers(a);
    state(std::array::from_fn::<f64, N, _>(|place| a[place] + sign * b[place]))
}

/// AVG or a standard deviation. The state holds the count, the sum, and the sum of squared deviations from the mean,
/// from which `statistic` computes the result.
///
/// The stored state has a fourth field, its format. Format 1 lacks it and holds the plain sum of squares, which loses all
/// precision when the values are large and close together. The state is null after an overflow.
struct Moments {
    statistic: Statistic,
    uses_deviations: bool,
    /// The result for too few values.
    undefined: Value,
}

type Statistic = fn([f64; 3]) -> Option<f64>;

fn average([count, sum, _]: [f64; 3]) -> Option<f64> {
    (count != 0.0).then(|| sum / count)
}

fn variance([count, _, deviations]: [f64; 3]) -> Option<f64> {
    (count >= 2.0).then(|| (deviations / (count - 1.0)).max(0.0))
}

fn deviation(moments: [f64; 3]) -> Option<f64> {
    variance(moments).map(f64::sqrt)
}

impl Moments {
    fn boxed(statistic: Statistic, exact: Exact, made: &AggregateParameters<'_>) -> Box<dyn Aggregate> {
        if made.retracts && made.plan_version.has_exact_sums() {
            return Box::new(exact);
        }
        Box::new(Self {
            statistic,
            uses_deviations: matches!(exact, Exact::Deviation),
            undefined: if made.plan_version.has_standard_statistics() {
                Value::Null
            } else {
                Value::Double(0.0)
            },
        })
    }

    fn of(arguments: &[Value]) -> [f64; 3] {
        arguments[0].as_f64().map_or([0.0; 3], |number| [1.0, number, 0.0])
    }

    fn read(state: &Value) -> [f64; 3] {
        match numbers(state) {
            [count, sum, squares, 0.0] if count > 0.0 => [count, sum, squares - sum * sum / count],
            [count, sum, deviations, _] => [count, sum, deviations],
        }
    }

    /// Combines the stored moments with those of other values, by Chan's pairwise update. A negative count removes
    /// values.
    fn combine(&self, mut stored: Value, [count_b, sum_b, deviations_b]: [f64; 3]) -> Value {
        if stored.is_null() {
            return stored;
        }

        let [count_a, sum_a, deviations_a] = Self::read(&stored);
        let count = count_a + count_b;
        let delta = sum_b * count_a - sum_a * count_b;
        let weight = count_a * count_b * count;
        let between = if weight == 0.0 { 0.0 } else { delta * delta / weight };
        let combined = [count, sum_a + sum_b, deviations_a + deviations_b + between, 2.0];

        let overflows = !combined[1].is_finite() || self.uses_deviations && !combined[2].is_finite();
        if overflows && sum_a.is_finite() && sum_b.is_finite() {
            return Value::Null;
        }

        // Reuse the allocation of the state if nothing else shares it.
        if let Value::Struct(fields) = &mut stored
            && let Some(fields) = Arc::get_mut(fields).filter(|fields| fields.len() == combined.len())
        {
            fields.iter_mut().zip(combined).for_each(|(field, number)| *field = Value::Double(number));
            return stored;
        }
        state(combined)
    }
}

impl Aggregate for Moments {
    fn initial(&self) -> Value {
        state([0.0; 3])
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        self.combine(state, Self::of(arguments))
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        self.combine(state, Self::of(arguments).map(|number| -number))
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        if later.is_null() { later } else { self.combine(earlier, Self::read(&later)) }
    }

    fn fits(&self, state: &Value) -> bool {
        !state.is_null()
    }

    fn result(&self, state: &Value) -> Value {
        (self.statistic)(Self::read(state)).map_or_else(|| self.undefined.clone(), Value::Double)
    }
}

/// CORRELATION from rounded sums. The state holds the count, Σx, Σy, Σx², Σy² and Σxy.
struct Correlation;

impl Correlation {
    fn of(arguments: &[Value]) -> [f64; 6] {
        match (arguments[0].as_f64(), arguments[1].as_f64()) {
            (Some(x), Some(y)) => [1.0, x, y, x * x, y * y, x * y],
            _ => [0.0; 6],
        }
    }
}

impl Aggregate for Correlation {
    fn initial(&self) -> Value {
        state([0.0; 6])
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        combined(&state, Self::of(arguments), 1.0)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        combined(&state, Self::of(arguments), -1.0)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        combined(&earlier, numbers::<6>(&later), 1.0)
    }

    fn result(&self, state: &Value) -> Value {
        let [n, x, y, xx, yy, xy] = numbers(state);
        Value::Double((n * xy - x * y) / ((n * xx - x * x) * (n * yy - y * y)).sqrt())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variance_keeps_its_precision_and_continues_format_1() {
        let moments = Moments { statistic: variance, uses_deviations: true, undefined: Value::Null };
        let add = |state, number| moments.add(state, &[Value::Double(number)]);
        let large = [1e12, 1e12 + 1.0, 1e12 + 2.0].into_iter().fold(moments.initial(), add);
        for state in [large, add(state([2.0, 3.0, 5.0]), 3.0)] {
            assert_eq!(moments.result(&state).as_f64(), Some(1.0));
        }
    }
}
