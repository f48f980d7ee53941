//! Turns an optimized plan of DataFusion into the operators of a view.

mod aggregates;
mod joins;
mod ranks;
mod windows;

use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    self as logical, Expr, ExprSchemable, FetchType, LogicalPlan, SkipType, SortExpr,
};

use super::clock::{self, as_recent};
use super::properties::Properties;
use super::{Changes, Clock, Evaluator, Expression, Join, Operator, Plan, SortKey, Step, Type, refused};
use crate::error::{Error, Result};
use crate::times::in_zone;
use crate::types::UTC;

const OPERATORS_MAX: usize = 5000;

/// The index of an operator.
type Id = usize;

struct Lowering<'a> {
    operators: Vec<Operator>,
    /// The properties of each operator.
    properties: Vec<Properties>,
    /// What the markers of comparisons with the clock stand for.
    clocks: &'a [Clock],
    /// Whether the time bounds of joins must be found later.
    has_lateness: bool,
}

/// Returns the stored plan for an optimized plan. The operators form a tree, in which no part is shared yet.
pub(super) fn lower(plan: &LogicalPlan, clocks: &[Clock], lateness_micros: Option<i64>) -> Result<Plan> {
    let has_lateness = lateness_micros.is_some();
    let mut lowering = Lowering { operators: Vec::new(), properties: Vec::new(), clocks, has_lateness };
    let root = lowering.lower(plan)?;
    assert_eq!(root + 1, lowering.operators.len(), "the last operator gives the result");
    if root >= OPERATORS_MAX {
        return Err(Error::too_complex(OPERATORS_MAX, "operators"));
    }

    lowering.operators.iter_mut().try_for_each(ranks::settle_limit)?;
    Ok(Plan {
        version: Plan::VERSION,
        key: lowering.properties[root].keys.first().cloned(),
        operators: lowering.operators,
        lateness_micros,
    })
}

impl Plan {
    /// Compiles the expressions of an operator.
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
            Step::Clock(clock) => Evaluator::new(
                std::slice::from_ref(&clock.bound),
                &[Type::of(&in_zone(UTC))?],
                std::slice::from_ref(&input[clock.column]),
            ),
            Step::Watermark(time) => {
                Evaluator::new(std::slice::from_ref(time), &input, &[Type::of(&in_zone(UTC))?])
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

/// Removes a cast between integer types. A projection converts each value to the type of its column anyway, and
/// without the cast, a key stays a key.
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

fn sort_keys(columns: impl IntoIterator<Item = usize>, order: &[SortExpr]) -> Vec<SortKey> {
    let keys = columns.into_iter().zip(order);
    keys.map(|(column, key)| SortKey { column, is_descending: !key.asc, nulls_first: key.nulls_first })
        .collect()
}

impl Lowering<'_> {
    fn add(&mut self, step: Step, inputs: Vec<Id>, types: Vec<Type>) -> Id {
        self.operators.push(Operator::new(step, inputs, types, false));
        self.properties.push(Properties::default());
        let id = self.operators.len() - 1;
        self.derive(id);
        id
    }

    /// Derives the properties of an operator from those of its inputs.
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

    /// Adds a projection, unless it would return its input unchanged.
    fn add_projection(&mut self, input: Id, expressions: Vec<Expression>, types: Vec<Type>) -> Id {
        let keeps_columns = expressions.iter().map(Expression::as_column).eq((0..types.len()).map(Some));
        if keeps_columns && types == self.operators[input].types {
            return input;
        }
        self.add(Step::Project(expressions), vec![input], types)
    }

    /// Appends one column with this value. If the value is a comparison with the clock, a [`Step::Clock`] computes it.
    fn append(&mut self, input: Id, value: &Expression) -> Result<Id> {
        let mut types = self.types(input);
        let width = types.len();
        if value.find_call(clock::COMPARISON).as_ref() != Some(value) {
            types.push(value.result_type(&types)?);
            let expressions = (0..width).map(Expression::column).chain([value.clone()]).collect();
            return Ok(self.add(Step::Project(expressions), vec![input], types));
        }

        // The clock's operator compares a column, so a computed value is appended first, and left out again
        // afterwards.
        let (_, operands) = value.split();
        let index = operands[1].as_literal().and_then(|(_, index)| usize::try_from(index.as_i64()?).ok());
        let clock = index.and_then(|index| self.clocks.get(index)).ok_or_else(clock::other_use)?.clone();
        let (input, column) = match operands[0].as_column() {
            Some(column) => (input, column),
            None => (self.append(input, &operands[0])?, width),
        };
        let types = [self.types(input), vec![Type::Boolean]].concat();
        let compared = self.add(Step::Clock(Clock { column, ..clock }), vec![input], types);
        Ok(self.select(compared, (0..width).chain([self.width(input)])))
    }

    /// Appends a column for each comparison with the clock in some expressions, and makes the expressions read those
    /// columns.
    fn append_clocks(&mut self, mut input: Id, expressions: &mut [Expression]) -> Result<Id> {
        while let Some(comparison) = expressions.iter().find_map(|value| value.find_call(clock::COMPARISON)) {
            let column = self.width(input);
            expressions.iter_mut().for_each(|value| value.replace(&comparison, column));
            input = self.append(input, &comparison)?;
        }
        Ok(input)
    }

    fn project(&mut self, input: Id, expressions: &[Expr], schema: &DFSchema) -> Result<Id> {
        let mut lowered: Vec<Expression> = expressions
            .iter()
            .map(|value| Expression::of(without_integer_cast(value, schema), schema))
            .collect::<Result<_>>()?;
        let types =
            expressions.iter().map(|value| Type::of(&value.get_type(schema)?)).collect::<Result<_>>()?;
        let input = self.append_clocks(input, &mut lowered)?;
        Ok(self.add_projection(input, lowered, types))
    }

    /// Keeps only these columns, in this order.
    fn select(&mut self, input: Id, columns: impl Iterator<Item = usize>) -> Id {
        let (expressions, types) = columns
            .map(|column| (Expression::column(column), self.operators[input].types[column].clone()))
            .unzip();
        self.add_projection(input, expressions, types)
    }

    /// Converts all columns to the types of `schema`.
    fn cast(&mut self, input: Id, schema: &DFSchema) -> Result<Id> {
        assert_eq!(self.width(input), schema.fields().len(), "an operator keeps the columns of its plan");
        Ok(self.add_projection(
            input,
            (0..self.width(input)).map(Expression::column).collect(),
            types_of(schema)?,
        ))
    }

    /// Appends those values that are not columns yet. Returns the new operator, and the column of each value.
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
        let input = self.append_clocks(input, &mut expressions)?;
        Ok((self.add_projection(input, expressions, types), columns))
    }

    /// Lowers a plan, and returns the operator that has its columns and their types.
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

            // SELECT without FROM reads one row of nulls. A relation without rows is a union without inputs.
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

        // An operator's columns may have other types than DataFusion's plan declares, and the operators above rely on
        // the declared ones.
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

        let types = types_of(&scan.projected_schema)?;
        self.operators.push(Operator::new(
            Step::Scan { input, columns },
            Vec::new(),
            types,
            properties.only_appends,
        ));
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

    fn add_filter(&mut self, input: Id, conditions: Vec<&Expr>, schema: &DFSchema) -> Result<Id> {
        let Some(condition) = conjunction(conditions.into_iter().cloned()) else { return Ok(input) };
        let mut condition = Expression::of(&condition, schema)?;
        let input = self.append_clocks(input, std::slice::from_mut(&mut condition))?;
        Ok(self.add(Step::Filter(condition), vec![input], self.types(input)))
    }

    fn filter(&mut self, mut input: Id, predicate: &Expr, schema: &DFSchema) -> Result<Id> {
        let conditions = split_conjunction(predicate);
        for (column, limit) in conditions.iter().filter_map(|condition| ranks::upper_bound(condition, schema))
        {
            self.limit_row_number(input, column, limit);
        }

        let uses_clock = |condition: &&Expr| {
            let is_marker =
                |part: &Expr| matches!(part, Expr::ScalarFunction(call) if call.name() == clock::COMPARISON);
            condition.exists(|part| Ok(is_marker(part))).expect("the test cannot fail")
        };

        // The operators for the clock keep their rows as state, so the other conditions come first.
        let others = conditions.iter().copied().filter(|condition| as_recent(condition).is_none());
        let (timed, timeless): (Vec<&Expr>, Vec<&Expr>) = others.partition(uses_clock);
        input = self.add_filter(input, timeless, schema)?;

        for (time, offset_micros) in conditions.into_iter().filter_map(as_recent) {
            let (timed, columns) = self.extend(input, vec![time], schema)?;
            input =
                self.add(Step::Recent { column: columns[0], offset_micros }, vec![timed], self.types(timed));
        }

        input = self.add_filter(input, timed, schema)?;
        Ok(self.select(input, 0..schema.fields().len()))
    }

    fn unnest(&mut self, mut input: Id, unnest: &logical::Unnest) -> Result<Id> {
        let lists = &unnest.list_type_columns;
        let is_plain = unnest.struct_type_columns.is_empty()
            && lists.iter().all(|(_, list)| list.depth == 1 || lists.len() == 1)
            && unnest.options.null_handling == datafusion::common::NullHandling::Drop
            && unnest.dependency_indices.iter().copied().eq(0..self.width(input));
        if !is_plain {
            return Err(refused("this form of unnest"));
        }

        // Each level of a nested array needs an operator of its own.
        let columns = Vec::from_iter(lists.iter().map(|(column, _)| *column));
        for _ in 1..lists.first().map_or(0, |(_, list)| list.depth) {
            let mut types = self.types(input);
            let Type::Array(item) = types[columns[0]].clone() else {
                return Err(refused("this form of unnest"));
            };
            types[columns[0]] = *item;
            input = self.add(Step::Unnest(columns.clone()), vec![input], types);
        }
        Ok(self.add(Step::Unnest(columns), vec![input], types_of(&unnest.schema)?))
    }
}
