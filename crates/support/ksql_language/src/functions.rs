//! The scalar function registry: each entry has a name, signatures, a description and an implementation.
//!
//! Invariant: a function is deterministic, except for those that return the current time or random values.
//!
//! The caller charges each result to the row's [`budget`]. A function whose result can be many times the size of its largest
//! argument must also reserve it beforehand.

mod arrays;
mod conditional;
mod dates;
mod json;
pub mod maps;
mod math;
mod regexps;
mod search;
pub mod signature;
mod strings;
mod urls;

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use crate::budget;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result, did_you_mean};
pub use maps::map;
use signature::{Signature, resolve};

/// The arguments of a call.
pub struct Call<'a> {
    pub arguments: &'a [Value],
    /// The argument types; `None` for an untyped NULL.
    pub kinds: &'a [Option<SqlType>],
    pub result: &'a SqlType,
}

impl Call<'_> {
    pub fn text(&self, place: usize) -> &str {
        self.arguments[place].as_str().unwrap_or_default()
    }

    pub fn i64(&self, place: usize) -> i64 {
        self.arguments[place].as_i64().unwrap_or_default()
    }

    pub fn f64(&self, place: usize) -> f64 {
        self.arguments[place].as_f64().unwrap_or_default()
    }

    pub fn items(&self, place: usize) -> &[Value] {
        self.arguments[place].as_array().map_or(&[], |items| items)
    }

    pub fn entries(&self, place: usize) -> &[(Value, Value)] {
        self.arguments[place].as_map().map_or(&[], |entries| entries)
    }

    pub fn bytes(&self, place: usize) -> &[u8] {
        match &self.arguments[place] {
            Value::Bytes(bytes) => bytes,
            _ => &[],
        }
    }

    /// Whether the call has an argument at this index.
    pub fn has(&self, place: usize) -> bool {
        place < self.arguments.len()
    }
}

pub type Evaluate = fn(&Call<'_>) -> Result<Value, EvaluationError>;

/// How a function treats null arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nulls {
    /// A null argument makes the result null, and the function is not called.
    Spread,
    /// The function is called with null arguments too.
    Seen,
}

/// An entry in the registry of scalar functions.
pub struct Function {
    pub name: &'static str,
    /// The overloads, in the notation of [`signature`].
    pub signatures: &'static str,
    /// The description that users see.
    pub about: &'static str,
    pub nulls: Nulls,
    pub evaluate: Evaluate,
}

/// Defines a function whose result is null if any argument is null.
const fn f(
    name: &'static str,
    signatures: &'static str,
    about: &'static str,
    evaluate: Evaluate,
) -> Function {
    Function { name, signatures, about, nulls: Nulls::Spread, evaluate }
}

/// Defines a function that handles nulls itself.
const fn n(
    name: &'static str,
    signatures: &'static str,
    about: &'static str,
    evaluate: Evaluate,
) -> Function {
    Function { name, signatures, about, nulls: Nulls::Seen, evaluate }
}

/// The categories with their functions.
pub const CATEGORIES: &[(&str, &[Function])] = &[
    ("ARRAY", arrays::FUNCTIONS),
    ("CONDITIONAL", conditional::FUNCTIONS),
    ("DATE / TIME", dates::FUNCTIONS),
    ("JSON", json::FUNCTIONS),
    ("MAP", maps::FUNCTIONS),
    ("MATHEMATICAL", math::FUNCTIONS),
    ("REGULAR EXPRESSION", regexps::FUNCTIONS),
    ("STRING", strings::FUNCTIONS),
    ("URL", urls::FUNCTIONS),
];

/// The name, signatures and description of each function that takes lambdas. The expression compiler implements these
/// functions.
pub const LAMBDAS: &[(&str, &str, &str)] = &[
    (
        "FILTER",
        "(ARRAY<T>, T => BOOLEAN) -> ARRAY<T>; (MAP<K, V>, (K, V) => BOOLEAN) -> MAP<K, V>",
        "The items or entries for which the lambda is true.",
    ),
    (
        "REDUCE",
        "(ARRAY<T>, S, (S, T) => S) -> S; (MAP<K, V>, S, (S, K, V) => S) -> S",
        "Folds a collection: the lambda receives the accumulator and the next element.",
    ),
    (
        "TRANSFORM",
        "(ARRAY<T>, T => R) -> ARRAY<R>; (MAP<K, V>, (K, V) => K2, (K, V) => V2) -> MAP<K2, V2>",
        "Maps each item or entry with a lambda.",
    ),
];

/// A function with its parsed signatures.
pub struct Known {
    pub function: &'static Function,
    pub signatures: Vec<Signature>,
}

type ByName = BTreeMap<&'static str, Known>;

static BUILT_IN: LazyLock<ByName> =
    LazyLock::new(|| by_name(CATEGORIES.iter().flat_map(|(_, functions)| *functions)));
static FOR_TESTS: OnceLock<ByName> = OnceLock::new();

fn by_name(functions: impl Iterator<Item = &'static Function>) -> ByName {
    let entry = |function: &'static Function| {
        let signatures = signature::parse(function.signatures);
        (function.name, Known { function, signatures })
    };
    functions.map(entry).collect()
}

/// Makes functions callable in this process, without listing them. Only the first call has an effect.
pub fn register_for_tests(functions: &'static [Function]) {
    FOR_TESTS.get_or_init(|| by_name(functions.iter()));
}

/// The names of all built-in scalar functions.
pub fn names() -> impl Iterator<Item = &'static str> {
    let scalars = CATEGORIES.iter().flat_map(|(_, functions)| *functions).map(|function| function.name);
    scalars.chain(LAMBDAS.iter().map(|(name, ..)| *name))
}

pub fn find(name: &str) -> Option<&'static Known> {
    BUILT_IN.get(name).or_else(|| FOR_TESTS.get()?.get(name))
}

/// The overload of a function that was chosen for the types of a call's arguments.
pub struct Resolved {
    pub function: &'static Function,
    /// The types that the arguments must have.
    pub parameters: Vec<Option<SqlType>>,
    pub result: SqlType,
}

/// Resolves the overload for these argument types.
pub fn resolved(name: &str, arguments: &[Option<SqlType>]) -> Result<Resolved> {
    let Some(Known { function, signatures }) = find(name) else {
        let all = names().chain(crate::aggregates::names());
        return Err(Error::statement(format!(
            "Can't find any functions with the name '{name}'.{}",
            did_you_mean(name, all)
        )));
    };
    let (parameters, result) = resolve(name, signatures, arguments)?;
    Ok(Resolved { function, parameters, result })
}

fn array(items: Vec<Value>) -> Value {
    Value::Array(items.into())
}

/// Collects many small strings or byte strings, and stops when they exceed the row's budget.
fn pieces(items: impl IntoIterator<Item = Result<Value, EvaluationError>>) -> Result<Value, EvaluationError> {
    let mut bytes = 0;
    let reserved = |item: Result<Value, EvaluationError>| {
        let item = item?;
        bytes += budget::ITEM + item.as_str().map_or(0, str::len);
        budget::reserve(bytes)?;
        Ok(item)
    };
    items.into_iter().map(reserved).collect::<Result<_, EvaluationError>>().map(array)
}

fn text_array(items: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Value, EvaluationError> {
    pieces(items.into_iter().map(|item| Ok(Value::text(item))))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::data::cast::text;

    /// Evaluates an expression without columns and shows the result.
    pub(crate) fn check(sql: &str, expect: &str) {
        let expression = crate::syntax::parser::expression(sql).unwrap();
        let compiled =
            crate::expression::compile_constant(&expression).unwrap_or_else(|error| panic!("{sql}: {error}"));
        let value = compiled.evaluate(&[]);
        let shown = compiled.kind.as_ref().map_or_else(|| "null".to_owned(), |kind| text(&value, kind));
        assert_eq!(shown, expect, "{sql}");
    }

    #[test]
    fn there_are_as_many_functions_as_people_expect() {
        assert!(names().count() >= 129, "{}", names().count());
        for name in names().filter(|name| find(name).is_some()) {
            assert!(!find(name).unwrap().signatures.is_empty(), "{name}");
        }
    }

    #[test]
    fn an_unknown_function_has_a_neighbour() {
        let error = resolved("SUBSTING", &[]).err().unwrap();
        assert_eq!(
            error.message,
            "Can't find any functions with the name 'SUBSTING'. Did you mean SUBSTRING?"
        );
    }
}
