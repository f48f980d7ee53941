//! The aggregate functions of a query, bound to its columns.

use std::sync::Arc;

use super::Scope;
use crate::aggregates::{self, Aggregate, AggregateParameters};
use crate::budget::{self, Budget, Exceeded};
use crate::data::cast::{Cast, widen};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value, memory_size};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::ksql::catalog::Catalog;
use crate::settings::Properties;
use crate::syntax::expression::Expression;

/// The rows that an aggregate gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// All rows at once, in a pull query. No topic stores the result, so a sum can have a wider type than its
    /// argument.
    Batch,
    /// The rows of a stream.
    Appends,
    /// The rows of a table, which can be retracted.
    Updates,
}

/// An aggregate function bound to its argument columns.
#[derive(Clone)]
pub(crate) struct Used {
    pub(crate) call: Expression,
    /// The call with the names of its columns.
    pub(crate) shown: String,
    pub(crate) aggregate: Arc<dyn Aggregate>,
    arguments: Vec<(Compiled, Option<Cast>)>,
    pub(crate) result: SqlType,
}

impl Used {
    /// Compiles the call of an aggregate function over the columns of `scope`. `has_sessions` says that the query has
    /// session windows, whose states get merged.
    pub(crate) fn new(
        call: &Expression,
        scope: &Scope,
        catalog: &Catalog,
        properties: &Properties,
        input: Input,
        has_sessions: bool,
    ) -> Result<Self> {
        let Expression::Call { name, arguments, at } = call else { unreachable!("it is an aggregate") };
        let definition = aggregates::find(name).expect("it is an aggregate");
        let arguments = if *arguments == [Expression::Star] { &[][..] } else { arguments };
        let compiled =
            arguments.iter().map(|argument| scope.compile(argument)).collect::<Result<Vec<_>>>()?;
        let given: Vec<Option<SqlType>> = compiled.iter().map(|argument| argument.kind.clone()).collect();
        let (wanted, result) = aggregates::resolved(name, &given).map_err(|error| error.at(at.0))?;

        // No topic stores the result of a pull query, so its sums get a wider type than their arguments.
        let result = match result {
            SqlType::Integer if input == Input::Batch && name.starts_with("SUM") => SqlType::Bigint,
            SqlType::Decimal { precision, scale } if input == Input::Batch && name == "SUM" => {
                SqlType::decimal(precision.max(38), scale)
            }
            result => result,
        };

        // Literal arguments follow the column arguments. A function with any number of columns (`usize::MAX`), such as
        // TOPK, ends with one literal.
        let columns = if definition.columns == usize::MAX {
            arguments.len().saturating_sub(1)
        } else {
            definition.columns.min(arguments.len())
        };
        let mut literals = Vec::new();
        for (place, argument) in arguments.iter().enumerate().skip(columns) {
            if !argument.slots().is_empty() {
                return Err(Error::statement(format!(
                    "Parameter {} passed to function {name} must be a literal constant, but was expression: '{argument}'",
                    place + 1
                ))
                .at(at.0));
            }
            literals.push(Budget::run_parameter(argument, || compiled[place].evaluate(&[]))?);
        }

        let limit =
            properties.number(&format!("ksql.functions.{}.limit", name.to_lowercase()), 1000).max(0) as usize;
        let made = AggregateParameters {
            kinds: &wanted[..columns],
            result: &result,
            literals: &literals,
            limit,
            has_sessions,
            retracts: input == Input::Updates,
            plan_version: catalog.plan_version(),
        };
        let aggregate: Arc<dyn Aggregate> = (definition.make)(&made).into();

        // `given` are the types of the arguments, and `wanted` those of the overload that was chosen. An argument of
        // another type is widened to the wanted one.
        let cast = |(from, to): (&Compiled, &SqlType)| {
            from.kind.as_ref().filter(|from| *from != to).and_then(|from| widen(from, to))
        };
        let casts: Vec<Option<Cast>> = compiled.iter().zip(&wanted).map(cast).collect();
        let arguments = compiled.into_iter().zip(casts).take(columns).collect();
        Ok(Self { call: call.clone(), shown: scope.shown(call), aggregate, arguments, result })
    }

    /// Adds a row to a state. `scratch` only saves an allocation.
    pub(crate) fn update(&self, state: &mut Value, row: &[Value], scratch: &mut Vec<Value>) {
        let arguments = match &self.arguments[..] {
            [] => &[],
            [(only, None)] if let Some(value) = only.borrowed(row) => std::slice::from_ref(value),
            _ => {
                scratch.clear();
                scratch.extend(self.arguments(row));
                &scratch[..]
            }
        };
        self.aggregate.update(state, arguments);
    }

    /// Returns the result of a state, unless it overflows its type.
    pub(crate) fn result(&self, state: &Value) -> Result<Value> {
        if self.aggregate.fits(state) {
            return Ok(self.aggregate.result(state));
        }

        let (name, kind) = (self.name(), &self.result);
        let wider = match *kind {
            SqlType::Integer => SqlType::Bigint,
            SqlType::Decimal { precision, scale } => SqlType::decimal(38.max(precision + 10), scale),
            SqlType::Double => {
                return Err(Error::statement(format!("{} overflows its type {kind}.", self.shown)));
            }
            _ => SqlType::decimal(38, 0),
        };
        let argument = &self.shown[name.len() + 1..self.shown.len() - 1];
        let remedy = match (name, wider) {
            ("SUM_LIST", SqlType::Bigint) => format!("{name}(CAST({argument} AS ARRAY<BIGINT>))"),
            ("SUM_LIST", _) => format!("{name}(CAST({argument} AS ARRAY<DOUBLE>))"),
            (_, wider) => format!("{name}(CAST({argument} AS {wider}))"),
        };
        Err(Error::statement(format!("{} overflows its type {kind}. Use {remedy}.", self.shown)))
    }

    pub(crate) fn name(&self) -> &str {
        if let Expression::Call { name, .. } = &self.call { name } else { unreachable!("it is an aggregate") }
    }

    pub(crate) fn argument_count(&self) -> usize {
        self.arguments.len()
    }

    pub(crate) fn arguments<'a>(&'a self, row: &'a [Value]) -> impl Iterator<Item = Value> + 'a {
        self.arguments.iter().map(|(argument, cast)| {
            let value = argument.evaluate(row);
            match cast {
                Some(cast) => cast(&value).unwrap_or_default(),
                None => value,
            }
        })
    }
}

/// All aggregates of a query, working on one row of states.
pub(crate) struct Totals(pub(crate) Vec<Used>);

impl Totals {
    /// Evaluates the arguments of all calls for a row, within the budget. `copies` is the number of windows that the
    /// row is added to.
    pub(super) fn arguments(&self, row: &Row, copies: usize) -> Result<Row, Exceeded> {
        let kinds =
            self.0.iter().flat_map(|used| &used.arguments).map(|(argument, _)| argument.kind.as_ref());
        let mut arguments = Vec::new();
        budget::build_row(&mut arguments, self.0.iter().flat_map(|used| used.arguments(&row.0)), kinds)?;
        if copies > 1 {
            budget::reserve(copies.saturating_mul(budget::ITEM + memory_size(&arguments)))?;
        }
        Ok(Row(arguments))
    }

    pub(super) fn null_arguments(&self) -> Row {
        Row(self.0.iter().flat_map(|used| &used.arguments).map(|_| Value::Null).collect())
    }

    /// Like [`Self::add`], but skips and reports a row that would make the states of its group larger than the budget.
    pub(super) fn add_within(&self, guard: &super::Guard, arguments: &Row, states: Row) -> Row {
        match guard.budget.admit(memory_size(&states.0) + memory_size(&arguments.0)) {
            Ok(()) => self.add(arguments, states),
            Err(exceeded) => {
                guard.problems.add(exceeded.into());
                Row(states.0.into_iter().take(self.0.len()).collect())
            }
        }
    }

    pub(crate) fn initial(&self) -> Row {
        Row(self.0.iter().map(|used| used.aggregate.initial()).collect())
    }

    /// Returns the initial states with one extra value as a marker, which [`Self::results`] keeps and every change
    /// removes.
    /// HAVING sees these states as the old row of a new group, and must not report errors for that row.
    pub(super) fn before_first_record(&self) -> Row {
        let mut states = self.initial();
        states.0.push(Value::Null);
        states
    }

    /// Calls `change` for each aggregate with its state and its own share of the arguments, and returns the new
    /// states.
    fn changed(
        &self,
        arguments: &Row,
        states: Row,
        mut change: impl FnMut(&Used, Value, &[Value]) -> Value,
    ) -> Row {
        let mut rest = &arguments.0[..];
        let change_state = |(used, state): (&Used, Value)| {
            let (own, others) = rest.split_at(used.arguments.len());
            rest = others;
            change(used, state, own)
        };
        Row(self.0.iter().zip(states.0).map(change_state).collect())
    }

    /// Whether the arguments of [`Self::add`] must end with the row's sequence number.
    pub(crate) fn needs_sequence_number(&self) -> bool {
        self.0.iter().any(|used| used.aggregate.needs_sequence_number())
    }

    pub(crate) fn add(&self, arguments: &Row, states: Row) -> Row {
        self.changed(arguments, states, |used, state, own| match arguments.0.last() {
            Some(number) if used.aggregate.needs_sequence_number() => {
                used.aggregate.add(state, &[own, std::slice::from_ref(number)].concat())
            }
            _ => used.aggregate.add(state, own),
        })
    }

    pub(super) fn undo(&self, arguments: &Row, states: Row) -> Row {
        self.changed(arguments, states, |used, state, own| used.aggregate.undo(state, own))
    }

    pub(crate) fn merge(&self, earlier: Row, later: Row) -> Row {
        let pairs = earlier.0.into_iter().zip(later.0);
        Row(self.0.iter().zip(pairs).map(|(used, (a, b))| used.aggregate.merge(a, b)).collect())
    }

    /// Returns the row that SELECT sees: the results, the window bounds if any, and the groups.
    pub(crate) fn results(&self, key: &Key, window: Option<(i64, i64)>, states: &Row) -> Result<Row> {
        let mut row = Vec::with_capacity(self.0.len() + 2 + key.columns.len());
        for (used, state) in self.0.iter().zip(&states.0) {
            row.push(used.result(state)?);
        }
        row.extend(window.into_iter().flat_map(|(start, end)| [Value::Bigint(start), Value::Bigint(end)]));
        row.extend_from_slice(&key.columns);
        row.extend(states.0.get(self.0.len()).cloned());
        Ok(Row(row))
    }
}
