//! The expressions of a stored plan, with all their casts, and their evaluation.
//!
//! Invariant: the outcome for a row does not depend on the other rows of its batch.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Field, Fields, Schema, SchemaRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::{
    Case, Expr, ExprSchemable, Like, Operator, binary_expr, cast, ident, lit, try_cast,
};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use formats::data::value::Value;
use serde::{Deserialize, Serialize};

use super::{Type, functions, json, refused};
use crate::error::{Error, Result};
use crate::values::{self, Times};

/// The stored name of each binary operator.
#[rustfmt::skip]
const OPERATORS: [(&str, Operator); 25] = [
    ("=", Operator::Eq), ("<>", Operator::NotEq), ("<", Operator::Lt), ("<=", Operator::LtEq), (">", Operator::Gt),
    (">=", Operator::GtEq), ("+", Operator::Plus), ("-", Operator::Minus), ("*", Operator::Multiply),
    ("/", Operator::Divide), ("%", Operator::Modulo), ("and", Operator::And), ("or", Operator::Or),
    ("distinct", Operator::IsDistinctFrom), ("not distinct", Operator::IsNotDistinctFrom),
    ("~", Operator::RegexMatch), ("~*", Operator::RegexIMatch), ("!~", Operator::RegexNotMatch),
    ("!~*", Operator::RegexNotIMatch), ("&", Operator::BitwiseAnd), ("|", Operator::BitwiseOr),
    ("#", Operator::BitwiseXor), (">>", Operator::BitwiseShiftRight), ("<<", Operator::BitwiseShiftLeft),
    ("||", Operator::StringConcat),
];

/// An expression, as its terms in postfix order, each with the number of its operands. A tree could be deeper than a
/// JSON parser allows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Expression(Vec<(Term, usize)>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Term {
    Column(usize),
    /// A value of this type, as JSON text.
    Literal(Type, String),
    Binary(String),
    Function(String),
    Cast(Type),
    TryCast(Type),
    Not,
    Negative,
    IsNull,
    IsTrue,
    IsFalse,
    Between,
    In,
    Like {
        ignores_case: bool,
    },
    Case {
        has_operand: bool,
        has_else: bool,
    },
}

fn is_negated(expression: &Expr) -> bool {
    match expression {
        Expr::IsNotNull(_) | Expr::IsNotUnknown(_) | Expr::IsNotTrue(_) | Expr::IsNotFalse(_) => true,
        Expr::Like(like) => like.negated,
        Expr::Between(between) => between.negated,
        Expr::InList(list) => list.negated,
        _ => false,
    }
}

impl Term {
    /// Converts the outermost part of an expression. If that [`is_negated`], the caller must add the NOT.
    fn of(expression: &Expr, schema: &DFSchema) -> Result<Self> {
        Ok(match expression {
            Expr::Column(column) => Self::Column(schema.index_of_column(column)?),
            Expr::Literal(value, _) => {
                let kind = Type::of(&value.data_type())?;
                let mut text = String::new();
                json::write(&mut text, &kind, &values::values(&value.to_array()?, Times::Stored)?[0]);
                Self::Literal(kind, text)
            }
            Expr::BinaryExpr(binary) => match OPERATORS.iter().find(|(_, operator)| *operator == binary.op) {
                Some((name, _)) => Self::Binary((*name).to_owned()),
                None => return Err(refused(format_args!("the operator {}", binary.op))),
            },
            Expr::ScalarFunction(call) => {
                // The marker of a comparison with the clock is the planner's own function, and needs no check.
                if call.name() != super::clock::COMPARISON {
                    super::checks::check_function(&call.func)?;
                }
                Self::Function(call.name().to_owned())
            }
            Expr::Cast(cast) => Self::Cast(Type::of(cast.field.data_type())?),
            Expr::TryCast(cast) => Self::TryCast(Type::of(cast.field.data_type())?),
            Expr::Not(_) => Self::Not,
            Expr::Negative(_) => Self::Negative,
            Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::IsUnknown(_) | Expr::IsNotUnknown(_) => Self::IsNull,
            Expr::IsTrue(_) | Expr::IsNotTrue(_) => Self::IsTrue,
            Expr::IsFalse(_) | Expr::IsNotFalse(_) => Self::IsFalse,
            Expr::Between(_) => Self::Between,
            Expr::InList(_) => Self::In,
            Expr::Like(like) if matches!(like.escape_char, None | Some('\\')) => {
                Self::Like { ignores_case: like.case_insensitive }
            }
            Expr::Case(case) => {
                Self::Case { has_operand: case.expr.is_some(), has_else: case.else_expr.is_some() }
            }
            Expr::GroupingSet(_) => return Err(refused("ROLLUP, CUBE or GROUPING SETS")),
            Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_) => {
                return Err(refused("a subquery in this place"));
            }
            other => return Err(refused(other)),
        })
    }

    /// Builds DataFusion's expression for this term. Returns `None` if an operand is missing, or if this version does
    /// not know the term.
    fn build(&self, operands: Vec<Expr>) -> Option<Expr> {
        let mut operands = operands.into_iter();
        let mut next = || operands.next();
        Some(match self {
            Self::Column(index) => ident(index.to_string()),
            Self::Literal(kind, text) => {
                let array = kind.array(vec![&json::read(text, kind)?]).ok()?;
                lit(ScalarValue::try_from_array(&array, 0).ok()?)
            }
            Self::Binary(name) => {
                binary_expr(next()?, OPERATORS.iter().find(|(known, _)| known == name)?.1, next()?)
            }
            Self::Function(name) => functions::find(name)?.call(operands.collect()),
            Self::Cast(kind) => cast(next()?, kind.arrow()),
            Self::TryCast(kind) => try_cast(next()?, kind.arrow()),
            Self::Not => Expr::Not(next()?.into()),
            Self::Negative => Expr::Negative(next()?.into()),
            Self::IsNull => next()?.is_null(),
            Self::IsTrue => next()?.is_true(),
            Self::IsFalse => next()?.is_false(),
            Self::Between => next()?.between(next()?, next()?),

            // `false`, here and for LIKE, means not negated. A negation is a term of its own.
            Self::In => next()?.in_list(operands.collect(), false),
            Self::Like { ignores_case } => {
                Expr::Like(Like::new(false, next()?.into(), next()?.into(), None, *ignores_case))
            }
            Self::Case { has_operand, has_else } => {
                let mut operands = operands.map(Box::new);
                let operand = if *has_operand { operands.next() } else { None };
                let otherwise = if *has_else { operands.next_back() } else { None };
                let branches = std::iter::from_fn(|| operands.next().zip(operands.next())).collect();
                Expr::Case(Case::new(operand, branches, otherwise))
            }
        })
    }
}

impl Expression {
    pub(super) fn column(index: usize) -> Self {
        Self(vec![(Term::Column(index), 0)])
    }

    pub(super) fn as_column(&self) -> Option<usize> {
        if let [(Term::Column(index), _)] = self.0[..] { Some(index) } else { None }
    }

    /// Returns the column of `input` that the expression copies, if the column already has the type `result`.
    pub(super) fn copied_column(&self, input: &[Type], result: &Type) -> Option<usize> {
        self.as_column().filter(|index| input[*index] == *result)
    }

    pub(super) fn of(expression: &Expr, schema: &DFSchema) -> Result<Self> {
        let mut lowered = Self(Vec::new());
        lowered.append(expression, schema)?;
        Ok(lowered)
    }

    fn append(&mut self, expression: &Expr, schema: &DFSchema) -> Result<()> {
        if let Expr::Alias(alias) = expression {
            return self.append(&alias.expr, schema);
        }
        let mut operands = 0;
        expression.apply_children(|operand| {
            operands += 1;
            self.append(operand, schema)?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        self.0.push((Term::of(expression, schema)?, operands));
        if is_negated(expression) {
            self.0.push((Term::Not, 1));
        }
        Ok(())
    }

    /// Makes room for `count` more columns before the column `first`.
    pub(super) fn shift_columns(&mut self, first: usize, count: usize) {
        for (term, _) in &mut self.0 {
            if let Term::Column(index) = term
                && *index >= first
            {
                *index += count;
            }
        }
    }

    /// Returns the expression with `value_of` each column in the place of that column.
    pub(super) fn map_columns(&self, mut value_of: impl FnMut(usize) -> Self) -> Self {
        let mut terms = Vec::new();
        for (term, operands) in &self.0 {
            match term {
                Term::Column(index) => terms.extend(value_of(*index).0),
                _ => terms.push((term.clone(), *operands)),
            }
        }
        Self(terms)
    }

    pub(super) fn cast_to(mut self, kind: Type) -> Self {
        self.0.push((Term::Cast(kind), 1));
        self
    }

    /// Returns the number of terms.
    pub(super) fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the subexpression whose outermost term is at the index `last`.
    fn part_ending_at(&self, last: usize) -> Self {
        let mut first = last;
        let mut missing = self.0[last].1;
        while missing > 0 {
            first -= 1;
            missing = missing - 1 + self.0[first].1;
        }
        Self(self.0[first..=last].to_vec())
    }

    /// Returns the outermost term, and the operands of that term.
    pub(super) fn split(&self) -> (&Term, Vec<Self>) {
        let mut end = self.0.len() - 1;
        let (term, count) = &self.0[end];
        let mut operands = Vec::new();
        for _ in 0..*count {
            let operand = self.part_ending_at(end - 1);
            end -= operand.size();
            operands.push(operand);
        }
        operands.reverse();
        (term, operands)
    }

    /// Returns a call of this function that contains no other call of it.
    pub(super) fn find_call(&self, function: &str) -> Option<Self> {
        let last =
            self.0.iter().position(|(term, _)| matches!(term, Term::Function(name) if name == function))?;
        Some(self.part_ending_at(last))
    }

    /// Puts a column in the place of each copy of `part`, which must not be a column itself.
    pub(super) fn replace(&mut self, part: &Self, column: usize) {
        assert!(part.as_column().is_none(), "a column would replace itself");
        while let Some(first) = self.0.windows(part.size()).position(|terms| terms == part.0) {
            self.0.splice(first..first + part.size(), [(Term::Column(column), 0)]);
        }
    }

    pub(super) fn as_literal(&self) -> Option<(&Type, Value)> {
        let [(Term::Literal(kind, text), _)] = &self.0[..] else { return None };
        Some((kind, json::read(text, kind)?))
    }

    /// Returns the type of the expression over rows of the types `input`.
    pub(super) fn result_type(&self, input: &[Type]) -> Result<Type> {
        let names = DFSchema::try_from(schema_of(&self.columns().collect(), input))?;
        Type::of(&self.build()?.get_type(&names)?)
    }

    /// Returns the columns that the expression reads.
    pub fn columns(&self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|(term, _)| if let Term::Column(index) = term { Some(*index) } else { None })
    }

    fn build(&self) -> Result<Expr> {
        let mut stack = Vec::new();
        for (term, count) in &self.0 {
            let operands = stack.split_off(stack.len().saturating_sub(*count));
            stack.push(
                term.build(operands)
                    .ok_or_else(|| Error::unsupported(format!("{term:?} in a stored plan")))?,
            );
        }
        Ok(stack.pop().unwrap_or_default())
    }
}

/// Returns the schema of some columns of the input. A column's name is its index.
fn schema_of(columns: &BTreeSet<usize>, input: &[Type]) -> Schema {
    let field = |index: &usize| Field::new(index.to_string(), input[*index].arrow(), true);
    Schema::new(columns.iter().map(field).collect::<Fields>())
}

/// How one value of a result row is obtained.
enum Output {
    /// A column of the input. At its last use, the value can be moved instead of cloned.
    Copied {
        index: usize,
        is_last_use: bool,
    },
    Computed(Arc<dyn PhysicalExpr>, Type),
}

/// Computes some expressions for batches of rows.
pub struct Evaluator {
    outputs: Vec<Output>,
    /// The columns that the computed outputs read.
    used: Vec<(usize, Type)>,
    schema: SchemaRef,
}

impl Evaluator {
    /// Compiles expressions of the types `results`, over rows of the types `input`.
    ///
    /// # Errors
    /// An expression that this version cannot evaluate.
    pub fn new(expressions: &[Expression], input: &[Type], results: &[Type]) -> Result<Self> {
        // An expression that only copies a column of the right type needs no evaluation. So only the columns that the
        // other expressions use are converted to Arrow.
        let computed = expressions
            .iter()
            .zip(results)
            .filter(|(expression, kind)| expression.copied_column(input, kind).is_none());
        let used: BTreeSet<usize> = computed.flat_map(|(expression, _)| expression.columns()).collect();
        let schema = Arc::new(schema_of(&used, input));
        let names = DFSchema::try_from(schema.clone())?;

        let mut options = ConfigOptions::default();
        options.execution.time_zone = Some(crate::types::utc_setting());
        let properties = ExecutionProps { config_options: Some(Arc::new(options)), ..ExecutionProps::new() };

        let mut outputs = Vec::new();
        for (expression, kind) in expressions.iter().zip(results) {
            outputs.push(match expression.copied_column(input, kind) {
                Some(index) => Output::Copied { index, is_last_use: false },
                None => Output::Computed(
                    create_physical_expr(&expression.build()?, &names, &properties, &Default::default())?,
                    kind.clone(),
                ),
            });
        }

        // At the last use of an input column, its value can be moved instead of cloned.
        let mut copied = BTreeSet::new();
        for output in outputs.iter_mut().rev() {
            if let Output::Copied { index, is_last_use } = output {
                *is_last_use = copied.insert(*index);
            }
        }
        Ok(Self {
            outputs,
            used: used.into_iter().map(|index| (index, input[index].clone())).collect(),
            schema,
        })
    }

    /// Returns the values or the error of each row.
    pub fn evaluate(&self, rows: &[&[Value]]) -> Vec<Result<Vec<Value>>> {
        if rows.is_empty() {
            return Vec::new();
        }
        match self.evaluate_all(rows) {
            Ok(results) => results.into_iter().map(Ok).collect(),
            Err(error) if rows.len() == 1 => vec![Err(error)],
            // One failing row fails its whole batch, so the batch is halved until those rows are found.
            Err(_) => rows.chunks(rows.len().div_ceil(2)).flat_map(|half| self.evaluate(half)).collect(),
        }
    }

    /// Replaces each row with its values. This allocates less than [`Self::evaluate`].
    ///
    /// # Errors
    /// The error of any row. In that case no row has changed.
    pub fn replace<'a>(&self, rows: impl Iterator<Item = &'a mut Vec<Value>>) -> Result<()> {
        let rows = Vec::from_iter(rows);
        let computed = self.computed_columns(&Vec::from_iter(rows.iter().map(|row| &row[..])))?;
        let mut computed = Vec::from_iter(computed.into_iter().map(Vec::into_iter));
        let width = self.outputs.len();

        // Each result gets the allocation of the row before it, unless that is too small or much larger.
        let mut result = Vec::new();
        for row in rows {
            if !(width..=2 * width).contains(&result.capacity()) {
                result = Vec::with_capacity(width);
            }
            let mut columns = computed.iter_mut();
            result.extend(self.outputs.iter().map(|output| match output {
                Output::Copied { index, is_last_use: true } => std::mem::take(&mut row[*index]),
                Output::Copied { index, is_last_use: false } => row[*index].clone(),
                Output::Computed(..) => {
                    columns.next().and_then(Iterator::next).expect("each row has a value")
                }
            }));
            std::mem::swap(row, &mut result);
            result.clear();
        }
        Ok(())
    }

    /// Returns, for each row, whether the evaluator's only expression is true.
    ///
    /// # Errors
    /// The error of any row.
    pub fn test(&self, rows: &[&[Value]]) -> Result<Vec<bool>> {
        let is_true = |value: &Value| matches!(value, Value::Boolean(true));
        Ok(match &self.outputs[..] {
            [Output::Copied { index, .. }] => rows.iter().map(|row| is_true(&row[*index])).collect(),
            [Output::Computed(..)] => self.computed_columns(rows)?.iter().flatten().map(is_true).collect(),
            _ => vec![false; rows.len()],
        })
    }

    fn evaluate_all(&self, rows: &[&[Value]]) -> Result<Vec<Vec<Value>>> {
        let mut computed = self.computed_columns(rows)?.into_iter();
        let mut results: Vec<_> = rows.iter().map(|_| Vec::with_capacity(self.outputs.len())).collect();
        for output in &self.outputs {
            let column = match output {
                Output::Copied { index, .. } => rows.iter().map(|row| row[*index].clone()).collect(),
                Output::Computed(..) => computed.next().expect("each computed output has a column"),
            };
            for (result, value) in results.iter_mut().zip(column) {
                result.push(value);
            }
        }
        Ok(results)
    }

    /// Returns the values of each computed output.
    fn computed_columns(&self, rows: &[&[Value]]) -> Result<Vec<Vec<Value>>> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }

        let arrays =
            self.used.iter().map(|(index, kind)| kind.array(rows.iter().map(|row| &row[*index]).collect()));
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let batch =
            RecordBatch::try_new_with_options(self.schema.clone(), arrays.collect::<Result<_>>()?, &options)?;

        let mut columns = Vec::new();
        for output in &self.outputs {
            let Output::Computed(expression, kind) = output else { continue };
            let array = values::cast(&expression.evaluate(&batch)?.into_array(rows.len())?, &kind.arrow())?;
            check_digits(&array)?;
            columns.push(values::values(&array, Times::Stored)?);
        }
        Ok(columns)
    }
}

/// Fails if a decimal has more digits than its type allows. Arithmetic can produce such a value, which could not be
/// read back.
fn check_digits(array: &dyn datafusion::arrow::array::Array) -> Result<()> {
    use datafusion::arrow::array::AsArray;
    use datafusion::arrow::datatypes::{Decimal128Type, Decimal256Type};
    if let Some(numbers) = array.as_primitive_opt::<Decimal128Type>() {
        numbers.validate_decimal_precision(numbers.precision())?;
    }
    if let Some(numbers) = array.as_primitive_opt::<Decimal256Type>() {
        numbers.validate_decimal_precision(numbers.precision())?;
    }
    Ok(())
}
