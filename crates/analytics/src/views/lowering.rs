//! Turns an optimized plan of DataFusion into the operators of a view.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, JoinType, NullEquality, ScalarValue};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    self as logical, BinaryExpr, Expr, ExprSchemable, FetchType, LogicalPlan, SkipType, SortExpr, when,
};

use super::checks::as_recent;
use super::properties::Properties;
use super::{
    Aggregate, Call, Changes, Evaluator, Expression, Join, JoinKind, Operator, Plan, SortKey, Step, TopN,
    Type, refused,
};
use crate::error::{Error, Result};

/// A change reads this many rows of its partition.
const LIMIT_MAX: usize = 100_000;
/// The limit of a `row_number` for which no condition has been found.
const UNLIMITED: usize = usize::MAX;
const OPERATORS_MAX: usize = 5000;

/// The index of an operator.
type Id = usize;

#[derive(Default)]
struct Lowering {
    operators: Vec<Operator>,
    /// Those of each operator.
    properties: Vec<Properties>,
}

pub(super) fn lower(plan: &LogicalPlan) -> Result<Plan> {
    let mut lowering = Lowering::default();
    let root = lowering.lower(plan)?;
    assert_eq!(root + 1, lowering.operators.len(), "the last operator gives the result");
    if root >= OPERATORS_MAX {
        return Err(Error::too_complex(OPERATORS_MAX, "operators"));
    }
    let plan = Plan {
        version: Plan::VERSION,
        key: lowering.properties[root].keys.first().cloned(),
        operators: lowering.operators,
    };
    for operator in &plan.operators {
        match &operator.step {
            Step::TopN(top) if top.limit == UNLIMITED => {
                return Err(refused("row_number without an upper bound in the enclosing WHERE"));
            }
            Step::TopN(top) if top.limit > LIMIT_MAX => {
                return Err(refused(format_args!("a limit above {LIMIT_MAX} rows")));
            }
            _ => drop(plan.evaluator(operator)?),
        }
    }
    Ok(plan)
}

impl Plan {
    /// Compiles the projection or the condition of an operator. Other operators have no expressions.
    ///
    /// # Errors
    /// An expression that this version cannot evaluate.
    pub fn evaluator(&self, operator: &Operator) -> Result<Evaluator> {
        let input: Vec<Type> =
            operator.inputs.iter().flat_map(|input| self.operators[*input].types.clone()).collect();
        match &operator.step {
            Step::Project(expressions) => Evaluator::new(expressions, &input, &operator.types),
            Step::Filter(condition) | Step::Join(Join { condition: Some(condition), .. }) => {
                Evaluator::new(std::slice::from_ref(condition), &input, &[Type::Boolean])
            }
            _ => Evaluator::new(&[], &[], &[]),
        }
    }
}

fn types_of(schema: &DFSchema) -> Result<Vec<Type>> {
    schema.fields().iter().map(|field| Type::of(field.data_type())).collect()
}

fn without_alias(expression: &Expr) -> &Expr {
    if let Expr::Alias(alias) = expression { without_alias(&alias.expr) } else { expression }
}

/// A projection converts each value to the type of its column anyway. Without the cast, a key stays a key.
fn without_integer_cast<'a>(value: &'a Expr, schema: &DFSchema) -> &'a Expr {
    match without_alias(value) {
        Expr::Cast(cast)
            if cast.field.data_type().is_integer()
                && cast.expr.get_type(schema).is_ok_and(|kind| kind.is_integer()) =>
        {
            &cast.expr
        }
        _ => value,
    }
}

/// Reads `column <= 3` and the like as a column and its greatest value.
fn upper_bound(condition: &Expr, schema: &DFSchema) -> Option<(usize, usize)> {
    use logical::Operator::{Eq, Lt, LtEq, Or};
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    if *op == Or {
        let (a, b) = upper_bound(left, schema).zip(upper_bound(right, schema))?;
        return (a.0 == b.0).then_some(a.max(b));
    }
    let (mut value, operator, bound) = match right.as_literal() {
        Some(bound) => (&**left, *op, bound),
        None => (&**right, op.swap()?, left.as_literal()?),
    };
    while let Expr::Cast(cast) = value
        && cast.field.data_type().is_integer()
    {
        value = &cast.expr;
    }
    let ScalarValue::UInt64(Some(bound)) = bound.cast_to(&DataType::UInt64).ok()? else { return None };
    let greatest = match operator {
        Eq | LtEq => bound,
        Lt => bound.saturating_sub(1),
        _ => return None,
    };
    Some((schema.maybe_index_of_column(value.try_as_col()?)?, greatest.try_into().ok()?))
}

/// Returns the call and its argument, which is null for the rows that FILTER excludes.
fn aggregate_call(call: &AggregateFunction, schema: &DFSchema) -> Result<(Call, Expr)> {
    let name = call.func.name();
    let (function, argument) = match (name, &call.params.args[..]) {
        ("count", [argument]) => (Aggregate::Count, argument),
        ("sum" | "avg", [argument]) if !argument.get_type(schema)?.is_numeric() => {
            return Err(refused(format_args!("{name} of intervals, instead of their EXTRACT(EPOCH …)")));
        }
        ("sum", [argument]) => (Aggregate::Sum, argument),
        ("avg", [argument]) => (Aggregate::Average, argument),
        ("min" | "bool_and", [argument]) => (Aggregate::Min, argument),
        ("max" | "bool_or", [argument]) => (Aggregate::Max, argument),
        // The only row of a scalar subquery.
        ("first_value", [argument]) if call.params.order_by.is_empty() => (Aggregate::Min, argument),
        ("array_agg", _) => return Err(refused("array_agg or a percentile")),
        _ => return Err(refused(format_args!("the aggregate {name}"))),
    };
    let argument = match &call.params.filter {
        Some(condition) => when((**condition).clone(), argument.clone()).end()?,
        None => argument.clone(),
    };
    let is_distinct = call.params.distinct && !matches!(function, Aggregate::Min | Aggregate::Max);
    Ok((Call { function, is_distinct }, argument))
}

impl Lowering {
    fn add(&mut self, step: Step, inputs: Vec<Id>, types: Vec<Type>) -> Id {
        self.operators.push(Operator { step, inputs, types, only_appends: false });
        self.properties.push(Properties::default());
        let id = self.operators.len() - 1;
        self.derive(id);
        id
    }

    fn derive(&mut self, id: Id) {
        let operator = &mut self.operators[id];
        let inputs: Vec<_> = operator.inputs.iter().map(|input| &self.properties[*input]).collect();
        self.properties[id] = Properties::derive(&operator.step, &inputs, operator.types.len());
        operator.only_appends = self.properties[id].only_appends;
    }

    fn types(&self, id: Id) -> Vec<Type> {
        self.operators[id].types.clone()
    }

    fn width(&self, id: Id) -> usize {
        self.operators[id].types.len()
    }

    fn add_projection(&mut self, input: Id, expressions: Vec<Expression>, types: Vec<Type>) -> Id {
        let keeps_columns = expressions.iter().map(Expression::as_column).eq((0..types.len()).map(Some));
        if keeps_columns && types == self.operators[input].types {
            return input;
        }
        self.add(Step::Project(expressions), vec![input], types)
    }

    fn project(&mut self, input: Id, expressions: &[Expr], schema: &DFSchema) -> Result<Id> {
        let lowered = expressions
            .iter()
            .map(|value| Expression::of(without_integer_cast(value, schema), schema))
            .collect::<Result<_>>()?;
        let types =
            expressions.iter().map(|value| Type::of(&value.get_type(schema)?)).collect::<Result<_>>()?;
        Ok(self.add_projection(input, lowered, types))
    }

    fn select(&mut self, input: Id, columns: impl Iterator<Item = usize>) -> Id {
        let (expressions, types) = columns
            .map(|column| (Expression::column(column), self.operators[input].types[column].clone()))
            .unzip();
        self.add_projection(input, expressions, types)
    }

    fn cast(&mut self, input: Id, schema: &DFSchema) -> Result<Id> {
        assert_eq!(self.width(input), schema.fields().len(), "an operator keeps the columns of its plan");
        Ok(self.add_projection(
            input,
            (0..self.width(input)).map(Expression::column).collect(),
            types_of(schema)?,
        ))
    }

    /// Appends those values that are not columns yet. Returns the column of each.
    fn extend(&mut self, input: Id, values: Vec<&Expr>, schema: &DFSchema) -> Result<(Id, Vec<usize>)> {
        let mut types = self.types(input);
        let mut expressions: Vec<_> = (0..types.len()).map(Expression::column).collect();
        let mut columns = Vec::new();
        for value in values {
            let expression = Expression::of(value, schema)?;
            let known = expressions.iter().position(|known| *known == expression);
            columns.push(known.unwrap_or(expressions.len()));
            if known.is_none() {
                expressions.push(expression);
                types.push(Type::of(&value.get_type(schema)?)?);
            }
        }
        Ok((self.add_projection(input, expressions, types), columns))
    }

    fn lower(&mut self, plan: &LogicalPlan) -> Result<Id> {
        let inputs = plan.inputs().into_iter().map(|input| self.lower(input)).collect::<Result<Vec<_>>>()?;
        let schema = plan.schema();
        let lowered = match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan)?,
            LogicalPlan::SubqueryAlias(_) => inputs[0],
            LogicalPlan::Projection(projection) => {
                self.project(inputs[0], &projection.expr, projection.input.schema())?
            }
            LogicalPlan::Filter(filter) => self.filter(inputs[0], &filter.predicate, schema)?,
            LogicalPlan::Aggregate(aggregate) => self.aggregate(inputs[0], aggregate)?,
            LogicalPlan::Join(join) => self.join([inputs[0], inputs[1]], join)?,
            LogicalPlan::Window(window) => self.window(inputs[0], window)?,
            LogicalPlan::Unnest(unnest) => self.unnest(inputs[0], unnest)?,
            LogicalPlan::Sort(sort) => self.limit(inputs[0], &sort.expr, sort.fetch, schema)?,
            LogicalPlan::Limit(limit) => match (limit.get_skip_type()?, limit.get_fetch_type()?) {
                (SkipType::Literal(0), FetchType::Literal(count)) => {
                    self.limit(inputs[0], &[], count, schema)?
                }
                _ => return Err(refused("OFFSET, or a LIMIT that is not constant")),
            },
            LogicalPlan::EmptyRelation(empty) if empty.produce_one_row => {
                self.constant_row(&vec![Expr::default(); schema.fields().len()])?
            }
            LogicalPlan::Union(_) | LogicalPlan::EmptyRelation(_) => self.union(inputs, schema)?,
            LogicalPlan::Values(values) => {
                let rows = values.values.iter().map(|row| self.constant_row(row)).collect::<Result<_>>()?;
                self.union(rows, schema)?
            }
            LogicalPlan::Subquery(_) => return Err(refused("LATERAL")),
            other => return Err(refused(other.display())),
        };
        self.cast(lowered, schema)
    }

    fn scan(&mut self, scan: &logical::TableScan) -> Result<Id> {
        let table =
            crate::scan::table_of(scan).ok_or_else(|| refused("the catalog, or a function in FROM"))?;
        let (input, changes) = table.input();
        let columns: Vec<String> =
            scan.projected_schema.fields().iter().map(|field| field.name().clone()).collect();
        let mut properties = Properties { width: columns.len(), ..Properties::default() };
        match changes {
            Changes::Appends => properties.only_appends = true,
            Changes::Updates { key } => {
                let position =
                    |index: usize| columns.iter().position(|name| *name == table.columns()[index].name);
                properties
                    .keys
                    .extend(key.and_then(|key| key.into_iter().map(position).collect::<Option<Vec<_>>>()));
            }
        }
        self.operators.push(Operator {
            step: Step::Scan { input, columns },
            inputs: Vec::new(),
            types: types_of(&scan.projected_schema)?,
            only_appends: properties.only_appends,
        });
        self.properties.push(properties);
        Ok(self.operators.len() - 1)
    }

    fn constant_row(&mut self, values: &[Expr]) -> Result<Id> {
        let row = self.add(Step::OneRow, Vec::new(), Vec::new());
        self.project(row, values, &DFSchema::empty())
    }

    fn union(&mut self, inputs: Vec<Id>, schema: &DFSchema) -> Result<Id> {
        let inputs = inputs.into_iter().map(|input| self.cast(input, schema)).collect::<Result<_>>()?;
        Ok(self.add(Step::Union, inputs, types_of(schema)?))
    }

    fn filter(&mut self, mut input: Id, predicate: &Expr, schema: &DFSchema) -> Result<Id> {
        let conditions = split_conjunction(predicate);
        for (column, limit) in conditions.iter().filter_map(|condition| upper_bound(condition, schema)) {
            self.limit_row_number(input, column, limit);
        }
        let timeless = conditions.iter().copied().filter(|condition| as_recent(condition).is_none());
        if let Some(condition) = conjunction(timeless.cloned()) {
            input =
                self.add(Step::Filter(Expression::of(&condition, schema)?), vec![input], self.types(input));
        }
        for (time, offset_micros) in conditions.into_iter().filter_map(as_recent) {
            let (timed, columns) = self.extend(input, vec![time], schema)?;
            input =
                self.add(Step::Recent { column: columns[0], offset_micros }, vec![timed], self.types(timed));
        }
        Ok(self.select(input, 0..schema.fields().len()))
    }

    /// If a column is a `row_number`, tells its operator that no greater one is needed.
    fn limit_row_number(&mut self, id: Id, column: usize, limit: usize) {
        let operator = &mut self.operators[id];
        match &mut operator.step {
            Step::TopN(top) if top.is_numbered && column + 1 == operator.types.len() => {
                top.limit = top.limit.min(limit)
            }
            Step::Project(expressions) if let Some(column) = expressions[column].as_column() => {
                let input = operator.inputs[0];
                self.limit_row_number(input, column, limit);
            }
            _ => return,
        }
        self.derive(id);
    }

    /// Its output starts with the columns of the input. Without a limit, it ends with the row's number.
    fn top(
        &mut self,
        input: Id,
        partition: &[Expr],
        order: &[SortExpr],
        limit: Option<usize>,
        schema: &DFSchema,
    ) -> Result<Id> {
        let values = partition.iter().chain(order.iter().map(|key| &key.expr)).collect();
        let (input, mut columns) = self.extend(input, values, schema)?;
        let sorted = columns.split_off(partition.len()).into_iter().zip(order);
        let order = sorted
            .map(|(column, key)| SortKey { column, is_descending: !key.asc, nulls_first: key.nulls_first })
            .collect();
        let top = TopN {
            partition: columns,
            order,
            limit: limit.unwrap_or(UNLIMITED),
            is_numbered: limit.is_none(),
        };
        let mut types = self.types(input);
        if top.is_numbered {
            types.push(Type::Int64);
        }
        Ok(self.add(Step::TopN(top), vec![input], types))
    }

    fn limit(
        &mut self,
        input: Id,
        order: &[SortExpr],
        count: Option<usize>,
        schema: &DFSchema,
    ) -> Result<Id> {
        if count.is_none() {
            return Ok(input);
        }
        let top = self.top(input, &[], order, count, schema)?;
        Ok(self.select(top, 0..schema.fields().len()))
    }

    fn window(&mut self, mut input: Id, window: &logical::Window) -> Result<Id> {
        for call in window.window_expr.iter().map(without_alias) {
            let Expr::WindowFunction(call) = call else { return Err(refused(call)) };
            if call.fun.name() != "row_number" {
                return Err(refused(format_args!("the window function {}", call.fun.name())));
            }
            let top = self.top(
                input,
                &call.params.partition_by,
                &call.params.order_by,
                None,
                window.input.schema(),
            )?;
            input = self.select(top, (0..self.width(input)).chain([self.width(top) - 1]));
        }
        Ok(input)
    }

    fn unnest(&mut self, input: Id, unnest: &logical::Unnest) -> Result<Id> {
        let is_plain = unnest.struct_type_columns.is_empty()
            && unnest.list_type_columns.iter().all(|(_, list)| list.depth == 1)
            && unnest.options.null_handling == datafusion::common::NullHandling::Drop
            && unnest.dependency_indices.iter().copied().eq(0..self.width(input));
        if !is_plain {
            return Err(refused("this form of unnest"));
        }
        let columns = unnest.list_type_columns.iter().map(|(column, _)| *column).collect();
        Ok(self.add(Step::Unnest(columns), vec![input], types_of(&unnest.schema)?))
    }

    fn aggregate(&mut self, input: Id, aggregate: &logical::Aggregate) -> Result<Id> {
        let schema = aggregate.input.schema();
        let mut functions = Vec::new();
        for call in aggregate.aggr_expr.iter().map(without_alias) {
            let Expr::AggregateFunction(call) = call else { return Err(refused(call)) };
            functions.push(call);
        }
        let mut columns = aggregate.group_expr.clone();
        // DISTINCT ON, whose values must come from one row.
        if let Some(order) = functions.first().map(|call| &call.params.order_by)
            && !columns.is_empty()
            && functions.iter().all(|AggregateFunction { func, params }| {
                func.name() == "first_value"
                    && params.order_by == *order
                    && params.filter.is_none()
                    && params.null_treatment.is_none()
            })
        {
            let top = self.top(input, &columns, order, Some(1), schema)?;
            columns.extend(functions.iter().map(|call| call.params.args[0].clone()));
            return self.project(top, &columns, schema);
        }
        let mut calls = Vec::new();
        for function in functions {
            let (call, argument) = aggregate_call(function, schema)?;
            calls.push(call);
            columns.push(argument);
        }
        let arguments = self.project(input, &columns, schema)?;
        Ok(self.add(Step::Aggregate(calls), vec![arguments], types_of(&aggregate.schema)?))
    }

    fn join(&mut self, mut inputs: [Id; 2], join: &logical::Join) -> Result<Id> {
        let kind = match join.join_type {
            _ if join.null_aware => return Err(refused("this form of NOT IN")),
            JoinType::Inner => JoinKind::Inner,
            JoinType::Left => JoinKind::Left,
            JoinType::Right => JoinKind::Right,
            JoinType::Full => JoinKind::Full,
            JoinType::LeftSemi | JoinType::RightSemi => JoinKind::Semi,
            JoinType::LeftAnti | JoinType::RightAnti => JoinKind::Anti,
            JoinType::LeftMark | JoinType::RightMark => JoinKind::Mark,
        };
        let mut schemas = [join.left.schema(), join.right.schema()];
        let mut keys: [Vec<&Expr>; 2] =
            [join.on.iter().map(|pair| &pair.0).collect(), join.on.iter().map(|pair| &pair.1).collect()];
        if matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark) {
            inputs.reverse();
            schemas.reverse();
            keys.reverse();
        }
        let is_small = |input: &Properties| input.is_constant || input.width == 0 || input.is_unique_in(&[]);
        if join.on.is_empty() && !inputs.iter().any(|input| is_small(&self.properties[*input])) {
            return Err(refused("a join or a correlated subquery without an equality"));
        }
        let [left_width, right_width] = inputs.map(|input| self.width(input));
        let [left_keys, right_keys] = keys;
        let (left, left_keys) = self.extend(inputs[0], left_keys, schemas[0])?;
        let (right, right_keys) = self.extend(inputs[1], right_keys, schemas[1])?;
        let right_start = self.width(left);
        let mut condition = None;
        if let Some(filter) = &join.filter {
            let lowered = condition.insert(Expression::of(filter, &schemas[0].join(schemas[1])?)?);
            lowered.shift_columns(left_width, right_start - left_width);
        }
        let (added, kept) = match kind {
            JoinKind::Semi | JoinKind::Anti => (Vec::new(), 0),
            JoinKind::Mark => (vec![Type::Boolean], 1),
            _ => (self.types(right), right_width),
        };
        let matches_nulls = join.null_equality == NullEquality::NullEqualsNull;
        let step = Step::Join(Join { kind, keys: [left_keys, right_keys], matches_nulls, condition });
        let joined = self.add(step, vec![left, right], [self.types(left), added].concat());
        Ok(self.select(joined, (0..left_width).chain(right_start..right_start + kept)))
    }
}
