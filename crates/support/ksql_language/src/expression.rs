//! Compiles expressions: types are checked once, and the result is a closure from a row to a value.
//!
//! ```text
//! syntax tree with slots ──► compile (type check, literal coercion) ──► Compiled ──► evaluate(row)
//! ```
//! Invariant: evaluation never fails. An error yields null, and its reason is recorded in [`problems`]. Only a row
//! that exceeds its [`Budget`], or whose integer arithmetic overflows, fails as a whole.

mod arithmetic;
mod calls;
mod coerce;
mod compare;
mod constructors;
mod lambdas;
mod like;

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use arithmetic::Overflow;
pub use like::matches as like_matches;

use crate::budget::{self, Budget, Exceeded};
use crate::data::types::{SqlType, shown};
use crate::data::value::Value;
use crate::data::zone::Zone;
use crate::data::{CastError, cast};
use crate::error::{Error, EvaluationError, Result, did_you_mean};
use crate::syntax::expression::Expression;

/// The evaluation environment: the row, and the arguments of enclosing lambdas.
#[derive(Clone, Copy)]
pub struct Env<'a> {
    pub row: &'a [Value],
    pub variables: &'a [Value],
}

pub type Evaluate = Arc<dyn Fn(&Env<'_>) -> Result<Value, EvaluationError> + Send + Sync>;

/// A compiled expression.
#[derive(Clone)]
pub struct Compiled {
    /// The result type; `None` for an untyped NULL.
    pub kind: Option<SqlType>,
    pub run: Evaluate,
    operand: Option<Operand>,
}

/// A column or a constant, whose value can be borrowed instead of computed.
#[derive(Clone)]
enum Operand {
    Slot(usize),
    Constant(Value),
}

impl std::fmt::Debug for Compiled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compiled").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl Compiled {
    pub fn new(
        kind: SqlType,
        run: impl Fn(&Env<'_>) -> Result<Value, EvaluationError> + Send + Sync + 'static,
    ) -> Self {
        Self { kind: Some(kind), run: Arc::new(run), operand: None }
    }

    pub fn constant(kind: Option<SqlType>, value: Value) -> Self {
        Self {
            kind,
            operand: Some(Operand::Constant(value.clone())),
            run: Arc::new(move |_| Ok(value.clone())),
        }
    }

    /// The value of a column or a constant, without a copy. Returns `None` for other expressions.
    #[inline]
    pub fn borrowed<'a>(&'a self, row: &'a [Value]) -> Option<&'a Value> {
        match self.operand.as_ref()? {
            Operand::Slot(slot) => Some(&row[*slot]),
            Operand::Constant(value) => Some(value),
        }
    }

    /// Counts each result against the row's budget, unless its type has a small, fixed size.
    fn charged(self) -> Self {
        let kind = match &self.kind {
            _ if self.operand.is_some() => return self,
            Some(kind @ (SqlType::String | SqlType::Bytes | SqlType::Decimal { precision: 100.., .. })) => {
                kind.clone()
            }
            Some(kind) if is_container(kind) => kind.clone(),
            _ => return self,
        };
        let run = self.run;
        Self::new(kind.clone(), move |env| {
            let value = run(env)?;
            budget::charge_value(&value, &kind)?;
            Ok(value)
        })
    }

    /// Makes each evaluation of this operator spend steps, so that a row that has run out of time fails here.
    fn timed(self) -> Self {
        let run = self.run;
        let timed = move |env: &Env<'_>| {
            budget::spend(budget::CALL_STEPS).map_err(EvaluationError::from).and_then(|()| run(env))
        };
        Self { run: Arc::new(timed), ..self }
    }

    /// Evaluates the expression for a row. Outside [`Budget::run`] it has a default budget of its own.
    pub fn evaluate(&self, row: &[Value]) -> Value {
        if self.operand.is_none() && !budget::is_open() {
            return Budget::default().run(|| self.evaluate(row)).unwrap_or_else(|exceeded| {
                problem(exceeded.into());
                Value::Null
            });
        }
        (self.run)(&Env { row, variables: &[] }).unwrap_or_else(|error| {
            problem(error.into());
            Value::Null
        })
    }

    /// Returns whether the condition is true. Null counts as false.
    pub fn holds(&self, row: &[Value]) -> bool {
        matches!(self.evaluate(row), Value::Boolean(true))
    }
}

/// Evaluates the columns of a result into an empty row.
#[inline]
pub fn project(values: &[Compiled], input: &[Value], row: &mut Vec<Value>) -> Result<(), Exceeded> {
    let kinds = values.iter().map(|value| value.kind.as_ref());
    budget::build_row(row, values.iter().map(|value| value.evaluate(input)), kinds)
}

fn is_container(kind: &SqlType) -> bool {
    matches!(kind, SqlType::Array(_) | SqlType::Map(..) | SqlType::Struct(_))
}

/// Makes a cast of a container check the budget first, because the cast can add fields or digits to every item.
fn bounded(cast: cast::Cast, from: &SqlType, to: &SqlType) -> cast::Cast {
    if !is_container(from) {
        return cast;
    }
    let kind = if is_container(to) { to.clone() } else { from.clone() };
    Arc::new(move |value| {
        budget::reserve_value(value, &kind).map_err(CastError::new)?;
        cast(value)
    })
}

thread_local! {
    static PROBLEMS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// The most errors kept per thread: a few for each row of a batch.
const PROBLEMS_MAX: usize = 4000;

/// Records an evaluation error, unless it follows from an exceeded budget, which is reported once for its row.
pub fn problem(mut text: String) {
    if budget::check().is_err() {
        return;
    }
    crate::error::shorten(&mut text);
    PROBLEMS.with_borrow_mut(|problems| {
        if problems.len() < PROBLEMS_MAX {
            problems.push(text);
        }
    });
}

/// Returns the evaluation errors on this thread since the last call.
pub fn problems() -> Vec<String> {
    PROBLEMS.take()
}

/// Compiles an expression over rows with these types.
pub fn compile(expression: &Expression, slots: &[SqlType]) -> Result<Compiled> {
    Compiler::of(expression, slots).compile(expression)
}

/// Compiles an expression in which column names refer to `variables`. An error message shows these names instead of
/// slots.
pub fn compile_with_variables(expression: &Expression, variables: Variables) -> Result<Compiled> {
    Compiler { variables, ..Compiler::of(expression, &[]) }.compile(expression)
}

/// Compiles an expression without columns.
#[cfg(test)]
pub(crate) fn compile_constant(expression: &Expression) -> Result<Compiled> {
    compile(expression, &[])
}

/// Like [`compile`], but coerces the expression to this type.
pub fn compile_as(expression: &Expression, slots: &[SqlType], kind: &SqlType) -> Result<Compiled> {
    Compiler::of(expression, slots).compile_as(expression, kind)
}

/// Whether an expression makes a new value. Others return a part of their input, or a number.
fn builds_value(expression: &Expression) -> bool {
    use Expression::{Arithmetic, Call, Cast, Concat, Map, Negate, Struct, UserCall, Version1};
    if let Version1(operator) = expression {
        return builds_value(operator);
    }
    matches!(
        expression,
        Arithmetic(..) | Call { .. } | Cast(..) | Concat(..) | Map(_) | Negate(_) | Struct(_) | UserCall(..)
    )
}

/// In an expression with more subexpressions than this, every operator is [timed](Compiled::timed).
const UNTIMED_PARTS_MAX: usize = 64;

/// The names and types of variables. The type of an untyped NULL is `None`.
type Variables = Vec<(String, Option<SqlType>)>;

struct Compiler<'a> {
    /// The types of the columns of a row.
    slots: &'a [SqlType],
    /// The arguments of lambdas, outer ones first.
    variables: Variables,
    /// The compiled subexpressions, by their address. Many are compiled twice, first only for their type, which
    /// without this cache would take exponential time.
    ///
    /// Only parts of the root expression have an entry, because the address of a temporary expression can be reused.
    cache: HashMap<*const Expression, Option<(Variables, Compiled)>>,
}

impl<'a> Compiler<'a> {
    fn of(root: &'a Expression, slots: &'a [SqlType]) -> Self {
        let mut cache = HashMap::new();
        let mut pending = root.parts();
        while let Some(part) = pending.pop() {
            cache.insert(std::ptr::from_ref(part), None);
            pending.extend(part.parts());
        }
        Self { slots, variables: Vec::new(), cache }
    }

    fn compile(&mut self, expression: &Expression) -> Result<Compiled> {
        let part = std::ptr::from_ref(expression);
        if let Some(Some((variables, compiled))) = self.cache.get(&part)
            && *variables == self.variables
        {
            return Ok(compiled.clone());
        }

        let mut compiled = self.compile_anew(expression)?;
        if builds_value(expression) {
            compiled.kind.iter().try_for_each(crate::plan_size::check_type)?;
            compiled = compiled.charged();
        }
        // Even an operator that builds nothing can scan a large column, so many of them together can be slow.
        if self.cache.len() > UNTIMED_PARTS_MAX && compiled.operand.is_none() {
            compiled = compiled.timed();
        }

        if let Some(entry) = self.cache.get_mut(&part) {
            *entry = Some((self.variables.clone(), compiled.clone()));
        }
        Ok(compiled)
    }

    /// Checks the types of one expression and compiles it, with one arm for each kind of node.
    fn compile_anew(&mut self, expression: &Expression) -> Result<Compiled> {
        Ok(match expression {
            // A parameter that is still here is a placeholder without a value or a known type, so it compiles like an
            // untyped NULL.
            Expression::Null | Expression::Parameter(_) => Compiled::constant(None, Value::Null),
            Expression::Boolean(truth) => Compiled::constant(Some(SqlType::Boolean), Value::Boolean(*truth)),
            Expression::Integer(number) => {
                Compiled::constant(Some(SqlType::Integer), Value::Integer(*number))
            }
            Expression::Bigint(number) => Compiled::constant(Some(SqlType::Bigint), Value::Bigint(*number)),
            Expression::Double(number) => Compiled::constant(Some(SqlType::Double), Value::Double(*number)),
            Expression::Decimal(number) => {
                let kind = SqlType::decimal(number.precision().max(number.scale), number.scale);
                Compiled::constant(Some(kind), Value::decimal(number.clone()))
            }
            Expression::String(text) => Compiled::constant(Some(SqlType::String), Value::text(text)),
            Expression::Slot(slot) => {
                let slot = *slot;
                let copy = Compiled::new(self.slots[slot].clone(), move |env| Ok(env.row[slot].clone()));

                // `operand` lets an enclosing expression borrow the column's value instead of cloning it.
                Compiled { operand: Some(Operand::Slot(slot)), ..copy }
            }
            Expression::Column { source, name, at } => {
                // Names of columns have already become slots, so a remaining name can only be a variable of an
                // enclosing lambda. The innermost variable of that name wins.
                let place = self.variables.iter().rposition(|(known, _)| known == name);
                let Some(place) = place.filter(|_| source.is_none()) else {
                    return Err(
                        Error::statement(format!("column '{expression}' cannot be resolved.")).at(at.0)
                    );
                };
                let kind = self.variables[place].1.clone();
                Compiled { kind, run: Arc::new(move |env| Ok(env.variables[place].clone())), operand: None }
            }
            Expression::Field(value, field) => self.field(value, field)?,
            Expression::Subscript(value, index) => self.subscript(value, index)?,
            Expression::Negate(value) => self.negate(value)?,
            Expression::Arithmetic(how, left, right) => {
                self.arithmetic(*how, left, right, Overflow::Fails)?
            }

            // In a stored plan of version 1, a comparison with null is false and integers wrap around.
            Expression::Version1(operator) => self.version_1(operator)?,
            Expression::Concat(left, right) => self.concat(left, right)?,
            Expression::Compare(how, left, right) => self.comparison(*how, left, right)?,
            Expression::And(left, right) => self.and(left, right)?,
            Expression::Or(left, right) => self.or(left, right)?,
            Expression::Not(value) => self.not(value)?,
            Expression::IsNull(value) => self.null_test(value)?,
            Expression::Between(value, low, high) => self.between(value, low, high)?,
            Expression::In(value, list) => self.is_in(value, list)?,
            Expression::Like { value, pattern, escape } => self.like(value, pattern, *escape)?,
            Expression::Case { operand, whens, otherwise } => {
                self.case(operand.as_deref(), whens, otherwise.as_deref())?
            }
            Expression::Cast(value, kind) => self.cast(value, kind, Overflow::Fails)?,
            Expression::AtTimeZone(value, zone) => self.at_time_zone(value, zone)?,
            Expression::Call { name, arguments, at } => {
                self.call(name, arguments).map_err(|error| error.at(at.0))?
            }
            Expression::UserCall(function, arguments) => self.user_call(function, arguments)?,
            Expression::Over(over) => {
                let message = "OVER is only supported in the SELECT and ORDER BY clauses of a query without EMIT, and as \
                     one ROW_NUMBER() column of a subquery without aggregates";
                return Err(Error::statement(message).at(over.at.0));
            }
            Expression::Unit(unit) => {
                Compiled::constant(Some(SqlType::Named("UNIT".to_owned())), Value::text(unit.name()))
            }
            Expression::Array(items) => self.array(items)?,
            Expression::Map(entries) => self.map(entries)?,
            Expression::Struct(fields) => self.structure(fields)?,
            Expression::Star => {
                return Err(Error::statement("* is allowed only in SELECT and COUNT"));
            }
            Expression::Lambda(..) => {
                return Err(Error::statement("a lambda is allowed only in TRANSFORM, FILTER and REDUCE"));
            }
        })
    }

    /// Compiles AND with three-valued logic. The right operand is not evaluated if the left one is false.
    fn and(&mut self, left: &Expression, right: &Expression) -> Result<Compiled> {
        let (left, right) = (self.condition(left)?, self.condition(right)?);
        Ok(Compiled::new(SqlType::Boolean, move |env| match left(env)? {
            Value::Boolean(false) => Ok(Value::Boolean(false)),
            left => match right(env)? {
                Value::Boolean(true) => Ok(left),
                right => Ok(right),
            },
        }))
    }

    /// Compiles OR with three-valued logic. The right operand is not evaluated if the left one is true.
    fn or(&mut self, left: &Expression, right: &Expression) -> Result<Compiled> {
        let (left, right) = (self.condition(left)?, self.condition(right)?);
        Ok(Compiled::new(SqlType::Boolean, move |env| match left(env)? {
            Value::Boolean(true) => Ok(Value::Boolean(true)),
            left => match right(env)? {
                Value::Boolean(false) => Ok(left),
                right => Ok(right),
            },
        }))
    }

    fn not(&mut self, value: &Expression) -> Result<Compiled> {
        let value = self.condition(value)?;
        Ok(Compiled::new(SqlType::Boolean, move |env| match value(env)? {
            Value::Boolean(truth) => Ok(Value::Boolean(!truth)),
            _ => Ok(Value::Null),
        }))
    }

    /// Compiles IS NULL. An operand that fails counts as null, and its error is recorded.
    fn null_test(&mut self, value: &Expression) -> Result<Compiled> {
        let value = self.compile(value)?.run;
        Ok(Compiled::new(SqlType::Boolean, move |env| {
            let value = value(env).unwrap_or_else(|error| {
                problem(error.into());
                Value::Null
            });
            Ok(Value::Boolean(value.is_null()))
        }))
    }

    fn at_time_zone(&mut self, value: &Expression, zone: &Expression) -> Result<Compiled> {
        let (value, zone) = (self.compile_as(value, &SqlType::Timestamp)?, self.compile(zone)?);
        Ok(Compiled::new(SqlType::Timestamp, move |env| match ((value.run)(env)?, (zone.run)(env)?) {
            (Value::Timestamp(moment), Value::String(zone)) => {
                Ok(Value::Timestamp(Zone::parse(&zone)?.to_local(moment)))
            }
            _ => Ok(Value::Null),
        }))
    }

    /// Compiles an operator by the rules of plan version 1: integers wrap around, and a comparison with null is false.
    fn version_1(&mut self, operator: &Expression) -> Result<Compiled> {
        match operator {
            Expression::Arithmetic(how, left, right) => self.arithmetic(*how, left, right, Overflow::Wraps),
            Expression::Cast(value, kind) => self.cast(value, kind, Overflow::Wraps),
            comparison => {
                let holds = self.condition(comparison)?;
                Ok(Compiled::new(SqlType::Boolean, move |env| {
                    Ok(Value::Boolean(matches!(holds(env)?, Value::Boolean(true))))
                }))
            }
        }
    }

    /// Compiles a boolean expression.
    fn condition(&mut self, expression: &Expression) -> Result<Evaluate> {
        let compiled = self.compile(expression)?;
        match &compiled.kind {
            None | Some(SqlType::Boolean) => Ok(compiled.run),
            Some(kind) => {
                Err(Error::statement(format!("{expression} is not a condition: its type is {kind}")))
            }
        }
    }

    fn field(&mut self, value: &Expression, field: &str) -> Result<Compiled> {
        let structure = self.compile(value)?;
        let Some(SqlType::Struct(fields)) = &structure.kind else {
            return Err(Error::statement(format!(
                "Expected STRUCT type, got: {} in {value}->{field}",
                shown(structure.kind.as_ref())
            )));
        };
        let Some(place) = fields.iter().position(|known| known.name == field) else {
            let names = fields.iter().map(|field| field.name.as_str());
            let near = did_you_mean(field, names);
            return Err(Error::statement(format!("Could not find field '{field}' in '{value}'.{near}")));
        };

        let run = structure.run;
        Ok(Compiled::new(fields[place].kind.clone(), move |env| match run(env)? {
            Value::Struct(values) => Ok(values[place].clone()),
            _ => Ok(Value::Null),
        }))
    }

    /// Compiles `value[index]` for an array or a map. A position out of range or a missing key yields null.
    fn subscript(&mut self, value: &Expression, index: &Expression) -> Result<Compiled> {
        let inside = self.compile(value)?;
        match &inside.kind {
            Some(SqlType::Array(item)) => {
                // `SPLIT(text, separator)[position]` is compiled so that it builds only that part.
                if let Some(part) = self.split_part(value, index)? {
                    return Ok(part);
                }

                let (run, index) = (inside.run.clone(), self.compile_as(index, &SqlType::Bigint)?);
                Ok(Compiled::new((**item).clone(), move |env| {
                    let (Value::Array(items), Some(index)) = (run(env)?, (index.run)(env)?.as_i64()) else {
                        return Ok(Value::Null);
                    };

                    // Positions count from 1, or from the end if they are negative.
                    let place = if index < 0 { items.len() as i64 + index } else { index - 1 };
                    Ok(usize::try_from(place)
                        .ok()
                        .and_then(|place| items.get(place))
                        .cloned()
                        .unwrap_or_default())
                }))
            }
            Some(SqlType::Map(key, kind)) => {
                let (run, wanted) = (inside.run.clone(), self.compile_as(index, key)?);
                Ok(Compiled::new((**kind).clone(), move |env| {
                    let (map, key) = (run(env)?, (wanted.run)(env)?);
                    Ok(map.entry(&key).cloned().unwrap_or_default())
                }))
            }
            kind => Err(Error::statement(format!("{value} has no items: it is {}", shown(kind.as_ref())))),
        }
    }

    fn cast(&mut self, value: &Expression, kind: &SqlType, overflow: Overflow) -> Result<Compiled> {
        let inside = self.compile(value)?;
        let Some(from) = &inside.kind else { return Ok(Compiled::constant(Some(kind.clone()), Value::Null)) };

        let checked = |cast, from: &SqlType, to: &SqlType| {
            let narrows = from.is_number() && cast::widen(from, to).is_none();
            if narrows { arithmetic::in_range(cast, to, overflow) } else { cast }
        };
        let Some(cast) = cast::cast_with(from, kind, &checked) else {
            return Err(Error::statement(format!("Cast of {from} to {kind} is not supported")));
        };

        let (cast, run) = (bounded(cast, from, kind), inside.run);
        Ok(Compiled::new(kind.clone(), move |env| {
            Ok(cast(&run(env)?).unwrap_or_else(|error| {
                problem(error.into());
                Value::Null
            }))
        }))
    }

    /// Compiles CASE. With an `operand`, each WHEN is a value that is compared with it. Without one, each WHEN is a
    /// condition. `otherwise` is the ELSE.
    fn case(
        &mut self,
        operand: Option<&Expression>,
        whens: &[(Expression, Expression)],
        otherwise: Option<&Expression>,
    ) -> Result<Compiled> {
        let mut results: Vec<&Expression> = whens.iter().map(|(_, then)| then).collect();
        results.extend(otherwise);
        let kind = self.common(&results)?;
        let Some(kind) = kind else {
            return Err(Error::statement("a CASE whose results are all NULL has no type"));
        };

        let mut branches = Vec::with_capacity(whens.len());
        for (when, then) in whens {
            let when = match operand {
                None => self.condition(when)?,
                Some(operand) => {
                    self.comparison(crate::syntax::expression::Comparison::Equal, operand, when)?.run
                }
            };
            branches.push((when, self.compile_as(then, &kind)?.run));
        }
        let otherwise = otherwise.map(|otherwise| self.compile_as(otherwise, &kind)).transpose()?;

        Ok(Compiled::new(kind, move |env| {
            for (when, then) in &branches {
                if matches!(when(env)?, Value::Boolean(true)) {
                    return then(env);
                }
            }
            otherwise.as_ref().map_or(Ok(Value::Null), |otherwise| (otherwise.run)(env))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::functions::tests::check;

    #[test]
    fn expressions_compute() {
        check("2 * 3 + 4", "10");
        check("10 - 2 + 5", "13");
        check("1 / 0", "null");
        check("CASE WHEN 1 > 2 THEN 'a' ELSE 'b' END", "b");
        check("CASE 3 WHEN 1 THEN 'a' WHEN 3 THEN 'c' END", "c");
        check("MAP('a':=1)['a'] + ARRAY[1,2,3][-1]", "4");
        check("STRUCT(a:=1, b:='x')->b", "x");
        check(
            "SPLIT('/aébé', 'é')[2] + SPLIT('a/b', '/')[1] + SPLIT('a/', '/')[2] + SPLIT('a//c', '//')[2]",
            "bac",
        );
        check("SPLIT('a/b', '/')[3] IS NULL AND SPLIT(CAST(NULL AS STRING), '/')[1] IS NULL", "true");
        check("NULL IS NULL AND NOT (1 IS NULL)", "true");
        check("1 = NULL", "null");
        check(
            "CAST(2147483648 AS INT) IS NULL AND CAST(-1E19 AS BIGINT) IS NULL AND CAST(-1.5 AS INT) = -1",
            "true",
        );
        check("'2018' < '2019'", "true");
        check("CAST('foo' AS INT)", "null");
    }

    #[test]
    fn an_error_says_what_does_not_fit() {
        let check = |sql: &str, expect: &str| {
            let error = compile_constant(&crate::syntax::parser::expression(sql).unwrap()).unwrap_err();
            assert_eq!(error.message, expect);
        };
        check(
            "STRUCT(name:=1)->naem",
            "Could not find field 'NAEM' in 'STRUCT(NAME:=1)'. Did you mean NAME?",
        );
        check("1 AND TRUE", "1 is not a condition: its type is INTEGER");
        check("CAST('a' AS ARRAY<INT>)", "Cast of STRING to ARRAY<INTEGER> is not supported");
    }
}
