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
pub(crate) mod maps;
mod math;
pub(crate) mod reference;
mod regexps;
mod search;
pub(crate) mod signature;
mod strings;
mod urls;
pub(crate) mod user_defined;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::budget;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, Result, did_you_mean};
pub(crate) use maps::map;
use signature::{Signature, resolve};

/// The arguments of a call.
pub(crate) struct Call<'a> {
    pub(crate) arguments: &'a [Value],
    /// The argument types; `None` for an untyped NULL.
    pub(crate) kinds: &'a [Option<SqlType>],
    pub(crate) result: &'a SqlType,
}

impl Call<'_> {
    pub(crate) fn text(&self, place: usize) -> &str {
        self.arguments[place].as_str().unwrap_or_default()
    }

    pub(crate) fn i64(&self, place: usize) -> i64 {
        self.arguments[place].as_i64().unwrap_or_default()
    }

    pub(crate) fn f64(&self, place: usize) -> f64 {
        self.arguments[place].as_f64().unwrap_or_default()
    }

    pub(crate) fn items(&self, place: usize) -> &[Value] {
        self.arguments[place].as_array().map_or(&[], |items| items)
    }

    pub(crate) fn entries(&self, place: usize) -> &[(Value, Value)] {
        self.arguments[place].as_map().map_or(&[], |entries| entries)
    }

    pub(crate) fn bytes(&self, place: usize) -> &[u8] {
        match &self.arguments[place] {
            Value::Bytes(bytes) => bytes,
            _ => &[],
        }
    }

    /// Whether there is such an argument.
    pub(crate) fn has(&self, place: usize) -> bool {
        place < self.arguments.len()
    }
}

pub(crate) type Evaluate = fn(&Call<'_>) -> Result<Value, String>;

/// How a function treats null arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nulls {
    /// The result is null.
    Spread,
    /// The function handles them itself.
    Seen,
}

pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) signatures: &'static str,
    pub(crate) about: &'static str,
    pub(crate) nulls: Nulls,
    pub(crate) evaluate: Evaluate,
}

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
pub(crate) const CATEGORIES: &[(&str, &[Function])] = &[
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

/// The functions that take lambdas, which the expression compiler implements.
pub(crate) const LAMBDAS: &[(&str, &str, &str)] = &[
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
pub(crate) struct Known {
    pub(crate) function: &'static Function,
    pub(crate) signatures: Vec<Signature>,
}

fn known() -> &'static BTreeMap<&'static str, Known> {
    static KNOWN: OnceLock<BTreeMap<&'static str, Known>> = OnceLock::new();
    KNOWN.get_or_init(|| {
        let all = CATEGORIES.iter().flat_map(|(_, functions)| *functions);
        #[cfg(test)]
        let all = all.chain(crate::conformance_tests::udfs::SCALARS);
        let read = |function: &'static Function| {
            let signatures = signature::parse(function.signatures);
            (function.name, Known { function, signatures })
        };
        all.map(read).collect()
    })
}

/// The names of all built-in scalar functions.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    let scalars = CATEGORIES.iter().flat_map(|(_, functions)| *functions).map(|function| function.name);
    scalars.chain(LAMBDAS.iter().map(|(name, ..)| *name))
}

pub(crate) fn find(name: &str) -> Option<&'static Known> {
    known().get(name)
}

/// A function for arguments of these types.
pub(crate) struct Resolved {
    pub(crate) function: &'static Function,
    /// The types that the arguments must have.
    pub(crate) parameters: Vec<Option<SqlType>>,
    pub(crate) result: SqlType,
}

/// Resolves the overload for these argument types.
pub(crate) fn resolved(name: &str, arguments: &[Option<SqlType>]) -> Result<Resolved> {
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
fn pieces(items: impl IntoIterator<Item = Result<Value, String>>) -> Result<Value, String> {
    let mut bytes = 0;
    let reserved = |item: Result<Value, String>| {
        let item = item?;
        bytes += budget::ITEM + item.as_str().map_or(0, str::len);
        budget::reserve(bytes)?;
        Ok(item)
    };
    items.into_iter().map(reserved).collect::<Result<_, String>>().map(array)
}

fn text_array(items: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Value, String> {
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
