//! Aggregate functions.
//!
//! Invariant: an aggregate's state is a [`Value`], so a state store holds it like any row.

mod collect;
mod earliest_latest;
mod exact;
mod numeric;
mod topk;

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::functions::signature::{Signature, parse, resolve};
use crate::plan_version::PlanVersion;

pub use exact::Exact;

/// An instantiated aggregate function. `arguments` are the column values, without the trailing literals.
pub trait Aggregate: Send + Sync {
    /// Returns the state of a group that has no rows yet.
    fn initial(&self) -> Value {
        Value::Null
    }

    /// Returns the state after one more row.
    fn add(&self, state: Value, arguments: &[Value]) -> Value;

    /// Whether `add` takes one more argument: a BIGINT that grows with each row of a group.
    fn needs_sequence_number(&self) -> bool {
        false
    }

    /// Like `add`, in place.
    fn update(&self, state: &mut Value, arguments: &[Value]) {
        *state = self.add(std::mem::take(state), arguments);
    }

    /// Retracts a row that was added before. Only aggregates that support tables implement it.
    fn undo(&self, state: Value, _arguments: &[Value]) -> Value {
        state
    }

    /// Merges the states of two sessions.
    fn merge(&self, earlier: Value, later: Value) -> Value;

    /// Whether the result of a state is in the range of its type.
    fn fits(&self, _state: &Value) -> bool {
        true
    }

    /// Computes the value of the SQL function from a state.
    fn result(&self, state: &Value) -> Value {
        state.clone()
    }
}

/// The parameters for instantiating an aggregate.
pub struct AggregateParameters<'a> {
    /// The types of the arguments that are columns.
    pub kinds: &'a [SqlType],
    pub result: &'a SqlType,
    /// The literal arguments that follow the columns.
    pub literals: &'a [Value],
    /// The maximum length of a collected list.
    pub limit: usize,
    /// Whether `undo` will be called.
    pub retracts: bool,
    /// Whether `merge` gets states whose rows have arrived in any order.
    pub has_sessions: bool,
    pub plan_version: PlanVersion,
}

/// An entry in the registry of aggregate functions.
pub struct Definition {
    pub name: &'static str,
    /// The overloads, in the notation of [`crate::functions::signature`].
    pub signatures: &'static str,
    /// How many of the arguments are columns at most; the rest are literals.
    pub columns: usize,
    /// The description that users see.
    pub about: &'static str,
    /// Whether rows can be retracted.
    pub undoes: bool,
    pub make: fn(&AggregateParameters<'_>) -> Box<dyn Aggregate>,
}

const TABLES: &[&[Definition]] = &[collect::ALL, numeric::ALL, earliest_latest::ALL, topk::ALL];

type ByName = BTreeMap<&'static str, (&'static Definition, Vec<Signature>)>;

static BUILT_IN: LazyLock<ByName> = LazyLock::new(|| by_name(TABLES.iter().copied().flatten()));
static FOR_TESTS: OnceLock<ByName> = OnceLock::new();

fn by_name(definitions: impl Iterator<Item = &'static Definition>) -> ByName {
    definitions.map(|definition| (definition.name, (definition, parse(definition.signatures)))).collect()
}

/// Like [`crate::functions::register_for_tests`].
pub fn register_for_tests(definitions: &'static [Definition]) {
    FOR_TESTS.get_or_init(|| by_name(definitions.iter()));
}

fn lookup(name: &str) -> Option<&'static (&'static Definition, Vec<Signature>)> {
    BUILT_IN.get(name).or_else(|| FOR_TESTS.get()?.get(name))
}

pub fn names() -> impl Iterator<Item = &'static str> {
    TABLES.iter().copied().flatten().map(|definition| definition.name)
}

pub fn is_aggregate(name: &str) -> bool {
    lookup(name).is_some()
}

pub fn find(name: &str) -> Option<&'static Definition> {
    lookup(name).map(|(definition, _)| *definition)
}

/// Returns the parameter types and the result type. `TOPK` with several columns returns structs.
pub fn resolved(name: &str, kinds: &[Option<SqlType>]) -> Result<(Vec<SqlType>, SqlType)> {
    let (_, signatures) = lookup(name).expect("the caller checked the name");
    if name == "TOPK" && kinds.len() > 2 {
        return topk::with_columns(kinds);
    }
    let (parameters, result) = resolve(name, signatures, kinds)?;
    let untyped = || Error::statement(format!("Function '{name}' needs a type for its NULL; CAST it"));
    Ok((parameters.into_iter().collect::<Option<Vec<_>>>().ok_or_else(untyped)?, result))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_aggregates_are_there() {
        assert_eq!(names().count(), 18);
    }

    /// Adds the values one by one, retracts the last, and checks all intermediate results.
    fn check(name: &str, kind: &str, literals: &[Value], values: &[Value], expect: &str) {
        let kind = crate::syntax::parser::kind(kind).unwrap();
        let mut kinds = vec![Some(kind)];
        kinds.extend(literals.iter().map(|literal| {
            Some(if matches!(literal, Value::Boolean(_)) { SqlType::Boolean } else { SqlType::Integer })
        }));
        let (kinds, result) = resolved(name, &kinds).unwrap();
        let made = AggregateParameters {
            has_sessions: false,
            kinds: &kinds[..1],
            result: &result,
            literals,
            limit: 3,
            retracts: true,
            plan_version: PlanVersion::LATEST,
        };
        let aggregate = (find(name).unwrap().make)(&made);
        let show = |state: &Value| crate::data::cast::text(&aggregate.result(state), &result);
        let (mut state, mut shown) = (aggregate.initial(), Vec::new());
        for value in values {
            state = aggregate.add(state, std::slice::from_ref(value));
            shown.push(show(&state));
        }
        if find(name).unwrap().undoes {
            state = aggregate.undo(state, std::slice::from_ref(values.last().unwrap()));
            shown.push(show(&state));
        }
        assert_eq!(shown.join(" "), expect, "{name}");
    }

    #[test]
    fn states_grow_and_shrink() {
        let int = Value::Integer;
        check("COUNT", "INT", &[], &[int(5), Value::Null, int(5)], "1 1 2 1");
        check("SUM", "INT", &[], &[int(5), Value::Null, int(7)], "5 5 12 5");
        check("AVG", "INT", &[], &[int(1), int(2)], "1.0 1.5 1.0");
        check("MIN", "INT", &[], &[int(5), int(3), Value::Null], "5 3 3 3");
        check("MIN", "INT", &[], &[int(5), int(3), int(3)], "5 3 3 3");
        check("MAX", "STRING", &[], &[Value::text("a"), Value::text("b")], "a b a");
        check(
            "COLLECT_LIST",
            "INT",
            &[],
            &[int(1), int(1), int(2), int(3)],
            "[1] [1, 1] [1, 1, 2] [1, 1, 2] [1, 1, 2]",
        );
        check("COLLECT_SET", "INT", &[], &[int(1), int(1), int(2)], "[1] [1] [1, 2]");
        check("LATEST_BY_OFFSET", "INT", &[], &[int(1), Value::Null], "1 1");
        check("LATEST_BY_OFFSET", "INT", &[Value::Boolean(false)], &[int(1), Value::Null], "1 null");
        check("LATEST_BY_OFFSET", "INT", &[int(2)], &[int(1), int(2), int(3)], "[1] [1, 2] [2, 3]");
        check("EARLIEST_BY_OFFSET", "INT", &[int(2)], &[int(1), int(2), int(3)], "[1] [1, 2] [1, 2]");
        check("TOPK", "INT", &[int(2)], &[int(1), int(3), int(2)], "[1] [3, 1] [3, 2]");
        check("TOPKDISTINCT", "INT", &[int(2)], &[int(1), int(3), int(3)], "[1] [3, 1] [3, 1]");
        check("STDDEV_SAMPLE", "INT", &[], &[int(0), int(10)], "null 7.0710678118654755 null");
        check("STDDEV_SAMP", "INT", &[], &[int(0), int(10)], "null 7.0710678118654755 null");
        check("AVG", "INT", &[], &[Value::Null, int(2)], "null 2.0 null");
        check("ATTR", "INT", &[], &[int(1), int(2)], "1 null 1");
        check("COUNT_DISTINCT", "INT", &[], &[int(1), int(1), int(2)], "1 1 2");
    }
}
