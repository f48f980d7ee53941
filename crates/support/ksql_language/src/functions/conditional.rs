//! Functions that choose between values.

use super::{Call, Function, f, n};
use crate::data::value::Value;
use crate::error::EvaluationError;

pub(super) const FUNCTIONS: &[Function] = &[
    n("AS_VALUE", "(T) -> T", "Copies a key column into the value.", |call| Ok(call.arguments[0].clone())),
    n("COALESCE", "(T...) -> T", "The first argument that is not null.", coalesce),
    n("IFNULL", "(T, T) -> T", "The first argument, or the second one where it is null.", coalesce),
    f("NULLIF", "(T, T) -> T", "Null where both arguments are equal, otherwise the first one.", |call| {
        Ok(if call.arguments[0] == call.arguments[1] { Value::Null } else { call.arguments[0].clone() })
    }),
];

fn coalesce(call: &Call<'_>) -> Result<Value, EvaluationError> {
    Ok(call.arguments.iter().find(|value| !value.is_null()).cloned().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn the_first_value_that_is_there_is_taken() {
        check("COALESCE(NULL, 2, 3)", "2");
        check("IFNULL(CAST(NULL AS INT), -1)", "-1");
        check("NULLIF('a', 'a')", "null");
        check("NULLIF('a', 'b')", "a");
    }
}
