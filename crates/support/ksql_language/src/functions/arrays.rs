//! Functions of arrays.

use std::collections::BTreeSet;

use super::{Call, Function, array, f, n};
use crate::budget;
use crate::data::cast;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::EvaluationError;

pub(super) const FUNCTIONS: &[Function] = &[
    n("ARRAY_CONCAT", "(ARRAY<T>, ARRAY<T>) -> ARRAY<T>", "The concatenation of both arrays.", |call| {
        match call.arguments {
            [Value::Null, other] | [other, Value::Null] => Ok(other.clone()),
            _ => Ok(array([call.items(0), call.items(1)].concat())),
        }
    }),
    n("ARRAY_CONTAINS", "(ARRAY<T>, T) -> BOOLEAN", "Whether the array has the item.", |call| {
        check_comparable(call)?;
        Ok(Value::Boolean(call.items(0).contains(&call.arguments[1])))
    }),
    f("ARRAY_DISTINCT", "(ARRAY<T>) -> ARRAY<T>", "The array without duplicates.", |call| {
        check_comparable(call)?;
        Ok(array(distinct(call.items(0))))
    }),
    f(
        "ARRAY_EXCEPT",
        "(ARRAY<T>, ARRAY<T>) -> ARRAY<T>",
        "The items of the first that the second lacks.",
        |call| filter_by_second(call, false),
    ),
    f("ARRAY_INTERSECT", "(ARRAY<T>, ARRAY<T>) -> ARRAY<T>", "The items that both have.", |call| {
        filter_by_second(call, true)
    }),
    n(
        "ARRAY_JOIN",
        "(ARRAY<T>) -> STRING; (ARRAY<T>, STRING) -> STRING",
        "The items as text, with a separator, a comma if none is given.",
        |call| {
            if call.arguments[0].is_null() {
                return Ok(Value::Null);
            }
            let separator = if call.has(1) { call.text(1) } else { "," };
            budget::reserve(call.items(0).len().saturating_sub(1).saturating_mul(separator.len()))?;
            let items: Vec<String> = call.items(0).iter().map(cast::display).collect();
            Ok(Value::text(items.join(separator)))
        },
    ),
    f("ARRAY_LENGTH", "(ARRAY<T>) -> INT", "The number of items.", |call| {
        Ok(Value::Integer(call.items(0).len() as i32))
    }),
    f("ARRAY_MAX", "(ARRAY<T>) -> T", "The greatest item.", |call| {
        check_comparable(call)?;
        Ok(non_null_items(call).max().cloned().unwrap_or_default())
    }),
    f("ARRAY_MIN", "(ARRAY<T>) -> T", "The least item.", |call| {
        check_comparable(call)?;
        Ok(non_null_items(call).min().cloned().unwrap_or_default())
    }),
    n("ARRAY_REMOVE", "(ARRAY<T>, T) -> ARRAY<T>", "The array without the item.", |call| {
        if call.arguments[0].is_null() {
            return Ok(Value::Null);
        }
        check_comparable(call)?;
        let others = call.items(0).iter().filter(|item| **item != call.arguments[1]);
        Ok(array(others.cloned().collect()))
    }),
    f(
        "ARRAY_SORT",
        "(ARRAY<T>) -> ARRAY<T>; (ARRAY<T>, STRING) -> ARRAY<T>",
        "The sorted array, nulls last; 'DESC' sorts descending.",
        |call| {
            check_comparable(call)?;
            let mut items: Vec<Value> = non_null_items(call).cloned().collect();
            items.sort();
            if call.has(1) && call.text(1).to_uppercase().starts_with("DESC") {
                items.reverse();
            }
            items.resize(call.items(0).len(), Value::Null);
            Ok(array(items))
        },
    ),
    f("ARRAY_UNION", "(ARRAY<T>, ARRAY<T>) -> ARRAY<T>", "The distinct items of both arrays.", |call| {
        check_comparable(call)?;
        Ok(array(distinct(call.items(0).iter().chain(call.items(1)))))
    }),
    f(
        "GENERATE_SERIES",
        "(INT, INT) -> ARRAY<INT>; (INT, INT, INT) -> ARRAY<INT>; (BIGINT, BIGINT) -> ARRAY<BIGINT>; (BIGINT, BIGINT, INT) -> ARRAY<BIGINT>",
        "The numbers from the first to the second, by the step.",
        series,
    ),
    f(
        "SLICE",
        "(ARRAY<T>, INT, INT) -> ARRAY<T>",
        "The items between two 1-based positions, inclusive.",
        |call| {
            let items = call.items(0);
            let from = (call.i64(1).max(1) - 1) as usize;
            let to = (call.i64(2).max(0) as usize).min(items.len());
            if from >= to { Ok(Value::Null) } else { Ok(array(items[from..to].to_vec())) }
        },
    ),
];

/// A series longer than this would fill the memory.
const SERIES_MAX: i128 = 1_000_000;

fn series(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let (start, end) = (i128::from(call.i64(0)), i128::from(call.i64(1)));
    let step = if call.has(2) { call.i64(2).into() } else { (end - start).signum() };
    if step == 0 && start != end {
        return Err(EvaluationError::new("GENERATE_SERIES step cannot be zero"));
    }

    let count = if start == end { 0 } else { (end - start) / step };
    if !(0..=SERIES_MAX).contains(&count) {
        return Err(EvaluationError::new(
            "GENERATE_SERIES has a step in the wrong direction, or too many numbers",
        ));
    }

    budget::reserve(count as usize * size_of::<Value>())?;
    let is_int = matches!(call.result, SqlType::Array(item) if **item == SqlType::Integer);
    let number = |index: i128| {
        let number = (start + index * step) as i64;
        if is_int { Value::Integer(number as i32) } else { Value::Bigint(number) }
    };
    Ok(array((0..=count).map(number).collect()))
}

/// Fails if comparing the items would be too slow. Comparing two maps sorts both, so one large map among many items
/// would take quadratic time.
fn check_comparable(call: &Call<'_>) -> Result<(), EvaluationError> {
    const COMPARED_ENTRIES_MAX: usize = 100_000_000;
    fn largest_map(values: &[Value]) -> usize {
        let largest = |value: &Value| match value {
            Value::Array(items) | Value::Struct(items) => largest_map(items),
            Value::Map(entries) => {
                let inner = entries.iter().flat_map(|(key, value)| [key, value]).map(std::slice::from_ref);
                entries.len() + inner.map(largest_map).max().unwrap_or(0)
            }
            _ => 0,
        };
        values.iter().map(largest).max().unwrap_or(0)
    }

    let count: usize = (0..call.arguments.len()).map(|place| call.items(place).len()).sum();
    budget::spend(count)?;
    let has_parts = matches!(&call.kinds[0], Some(SqlType::Array(item))
        if matches!(**item, SqlType::Array(_) | SqlType::Map(..) | SqlType::Struct(_)));
    if has_parts && count.saturating_mul(largest_map(call.arguments)) > COMPARED_ENTRIES_MAX {
        return Err(EvaluationError::new(format!(
            "the number of items times their largest map exceeds {COMPARED_ENTRIES_MAX}"
        )));
    }
    Ok(())
}

/// Returns the distinct items of the first array that the second contains if `has`, and otherwise those that it lacks.
fn filter_by_second(call: &Call<'_>, has: bool) -> Result<Value, EvaluationError> {
    check_comparable(call)?;
    let second: BTreeSet<&Value> = call.items(1).iter().collect();
    Ok(array(distinct(call.items(0).iter().filter(|item| second.contains(item) == has))))
}

fn non_null_items<'a>(call: &Call<'a>) -> impl Iterator<Item = &'a Value> {
    let items: &'a [Value] = call.arguments[0].as_array().map_or(&[], |items| items);
    items.iter().filter(|item| !item.is_null())
}

/// Removes duplicates, keeping the order of first occurrence.
fn distinct<'a>(items: impl IntoIterator<Item = &'a Value>) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(|item| seen.insert(*item)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn arrays_are_sets_and_lists() {
        check("ARRAY_UNION(ARRAY[0,0,1], ARRAY[1,-2])", "[0, 1, -2]");
        check("ARRAY_EXCEPT(ARRAY[0,0,1], ARRAY[1])", "[0]");
        check("ARRAY_SORT(ARRAY[3,NULL,1], 'desc')", "[3, 1, null]");
        check("GENERATE_SERIES(3, 0, -1)", "[3, 2, 1, 0]");
        check("GENERATE_SERIES(-2, 1, 2)", "[-2, 0]");
        check("GENERATE_SERIES(1, 5, -1)", "null");
        check("SLICE(ARRAY['a','b','c','d'], 2, 3)", "[b, c]");
        check("ARRAY_JOIN(ARRAY[1.5,NULL], '-')", "1.5-null");
        check("ARRAY_MAX(ARRAY[1,NULL,5])", "5");
    }
}
