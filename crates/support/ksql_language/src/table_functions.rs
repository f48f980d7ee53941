//! Table functions, which expand one row into several.

use std::sync::OnceLock;

use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{EvaluationError, Result};
use crate::functions::Call;
use crate::functions::signature::{parse, resolve};

/// Returns one value for each output row.
pub type TableFunction = fn(&Call<'_>) -> Result<Vec<Value>, EvaluationError>;

/// Name, signatures and implementation.
pub type Definition = (&'static str, &'static str, TableFunction);

const BUILT_IN: &[Definition] = &[
    ("CUBE_EXPLODE", "(ARRAY<T>) -> ARRAY<T>", |call| cube(&call.arguments[0])),
    ("EXPLODE", "(ARRAY<T>) -> T", |call| Ok(call.items(0).to_vec())),
];
static FOR_TESTS: OnceLock<&[Definition]> = OnceLock::new();

/// Like [`crate::functions::register_for_tests`].
pub fn register_for_tests(definitions: &'static [Definition]) {
    FOR_TESTS.get_or_init(|| definitions);
}

fn find(name: &str) -> Option<&'static Definition> {
    let for_tests = FOR_TESTS.get().copied().unwrap_or_default();
    BUILT_IN.iter().chain(for_tests).find(|(known, ..)| *known == name)
}

/// Returns the name, signatures and description of each table function.
pub fn table_functions() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let about =
        ["One row for each way to replace items of an array by null.", "One row for each item of an array."];
    BUILT_IN.iter().zip(about).map(|((name, signatures, _), about)| (*name, *signatures, about))
}

pub fn is_table_function(name: &str) -> bool {
    find(name).is_some()
}

/// Returns the function and the type of its rows.
pub fn table_function(name: &str, arguments: &[Option<SqlType>]) -> Result<(TableFunction, SqlType)> {
    let (_, signatures, function) = find(name).expect("the caller checked the name");
    Ok((*function, resolve(&name.to_lowercase(), &parse(signatures), arguments)?.1))
}

/// The most items that CUBE_EXPLODE accepts. More would give over a million rows.
const COLUMNS_MAX: usize = 20;

/// Returns all combinations of each element and null. A null element has only one variant.
fn cube(value: &Value) -> Result<Vec<Value>, EvaluationError> {
    let Some(items) = value.as_array() else { return Ok(Vec::new()) };
    if items.len() > COLUMNS_MAX {
        return Err(EvaluationError::new(format!(
            "the array has {} items, and the limit is {COLUMNS_MAX}",
            items.len()
        )));
    }

    let non_null: Vec<usize> = (0..items.len()).filter(|place| !items[*place].is_null()).collect();
    crate::budget::charge((1 << non_null.len()) * size_of_val(&items[..]))?;

    // Each bit of `choice` says whether one of the non-null items is kept.
    let row = |choice: usize| {
        let mut row = vec![Value::Null; items.len()];
        for (bit, place) in non_null.iter().rev().enumerate() {
            if choice >> bit & 1 == 1 {
                row[*place] = items[*place].clone();
            }
        }
        Value::Array(row.into())
    };
    Ok((0..1 << non_null.len()).map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cube_has_a_row_for_each_choice() {
        let items = Value::Array([Value::Integer(1), Value::Null, Value::Integer(2)].into());
        let rows: Vec<String> = cube(&items).unwrap().iter().map(crate::data::cast::display).collect();
        let expect = ["[null, null, null]", "[null, null, 2]", "[1, null, null]", "[1, null, 2]"];
        assert_eq!(rows, expect);
        assert!(cube(&Value::Array(vec![Value::Integer(1); COLUMNS_MAX + 1].into())).is_err());
    }
}
