//! Turns a correlated subquery into a join.
//!
//! The domain is the set of distinct values of the outer columns. The domain is joined in below the operators of the
//! subquery that use those columns, and each operator above then works per value of the domain. The result has one row
//! per value, and is joined with the outer rows.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::Int64Type;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, JoinType, NullEquality, Result};
use datafusion::functions::expr_fn::coalesce;
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprFunctionExt, Limit, LogicalPlan, LogicalPlanBuilder, ScalarUDF, ident, lit,
};

use super::{Rewriter, columns, filter, only_column, outer_columns, project, subquery_of};
use crate::error::Error;
use crate::functions::columnar;

/// Returns a function of a subquery's row count and its result. The function returns the result, and fails for more
/// than `rows_max` rows.
fn checked_result(name: &str, rows_max: i64) -> ScalarUDF {
    columnar(
        name,
        2,
        |kinds| kinds[1].clone(),
        move |mut call| {
            let counts = call.args[0].to_array(call.number_rows)?;
            // Every value of the domain has a count. A null means that the outer rows, which are evaluated a second
            // time for the domain, differed between the two evaluations.
            if counts.null_count() > 0 {
                return Err(Error::new(
                    "40001",
                    "the rows that a subquery depends on changed during the query",
                )
                .into());
            }
            if counts.as_primitive::<Int64Type>().values().iter().any(|count| *count > rows_max) {
                return Err(Error::new(
                    "21000",
                    "more than one row returned by a subquery used as an expression",
                )
                .into());
            }
            Ok(call.args.swap_remove(1))
        },
    )
}

fn checked_exists() -> ScalarUDF {
    checked_result("subquery_exists", i64::MAX)
}

fn checked_value() -> ScalarUDF {
    checked_result("subquery_value", 1)
}

/// Returns the functions that this rule inserts into plans. A statement cannot call them by name.
pub(crate) fn inserted_functions() -> Vec<ScalarUDF> {
    vec![checked_exists(), checked_value()]
}

fn aggregate(input: LogicalPlan, groups: Vec<Expr>, calls: Vec<Expr>) -> Result<LogicalPlan> {
    Aggregate::try_new(Arc::new(input), groups, calls).map(LogicalPlan::Aggregate)
}

/// A left join in which nulls are equal.
fn left_join(left: LogicalPlan, right: LogicalPlan, keys: (Vec<Column>, Vec<Column>)) -> Result<LogicalPlan> {
    LogicalPlanBuilder::from(left)
        .join_detailed(right, JoinType::Left, keys, None, NullEquality::NullEqualsNull)?
        .build()
}

/// The distinct values of the outer columns that a subquery uses.
struct Domain<'a> {
    plan: LogicalPlan,
    outer: &'a [Column],
    /// The domain's own column for each outer column.
    columns: Vec<Column>,
}

impl Rewriter {
    /// Adds the result of EXISTS or of a scalar subquery to `joined`, which has the rows of `input`. `part` is the
    /// expression with the subquery, and `outer` has the columns of `input` that the subquery uses. Returns the
    /// expression's replacement.
    pub(super) fn join(
        &mut self,
        input: &LogicalPlan,
        joined: &mut LogicalPlan,
        part: &Expr,
        outer: &[Column],
    ) -> Result<Expr> {
        let mut inner = (*subquery_of(part).expect("it is a subquery").subquery).clone();
        let rows = self.unique_name();
        let value = self.unique_name();
        let mut calls = vec![count(lit(1)).alias(&rows)];

        let result = if let Expr::Exists(exists) = part {
            let test = |count: Expr| if exists.negated { count.eq(lit(0_i64)) } else { count.gt(lit(0_i64)) };

            // An uncorrelated EXISTS needs no join: it counts at most one row.
            if outer.is_empty() {
                inner = aggregate(
                    LogicalPlanBuilder::from(inner).limit(0, Some(1))?.build()?,
                    Vec::new(),
                    calls,
                )?;
                return Ok(test(datafusion::logical_expr::scalar_subquery(Arc::new(inner))));
            }
            checked_exists().call(vec![ident(&rows), test(ident(&rows))])
        } else {
            // `checked_value` fails if the subquery returns more than one row.
            calls.push(first_value(only_column(&inner)?, Vec::new()).alias(&value));
            checked_value().call(vec![ident(rows), ident(value)])
        };

        // The domain has the distinct values of the outer columns. The aggregate is computed for each of them, and a
        // left join gives each outer row the result for its values.
        let domain = self.domain(input, outer)?;
        let results = self.push_down(&domain, aggregate(inner, Vec::new(), calls)?)?;
        *joined = left_join(std::mem::take(joined), results, (outer.to_vec(), domain.columns))?;
        Ok(result)
    }

    fn domain<'a>(&mut self, input: &LogicalPlan, outer: &'a [Column]) -> Result<Domain<'a>> {
        let names: Vec<Column> = outer.iter().map(|_| Column::from_name(self.unique_name())).collect();
        let distinct =
            aggregate(input.clone(), outer.iter().cloned().map(Expr::Column).collect(), Vec::new())?;
        Ok(Domain { plan: project(distinct, renamed(outer, &names))?, outer, columns: names })
    }

    /// Replaces a join with a correlated LATERAL subquery by a join on the subquery's domain.
    pub(super) fn lateral_join(&mut self, join: &datafusion::logical_expr::Join) -> Result<LogicalPlan> {
        let outer = outer_columns(&join.right);
        let domain = self.domain(&join.left, &outer)?;
        let right = self.push_down(&domain, (*join.right).clone())?;

        // The join matches nulls in its keys. ON is hidden from the optimizer, so that an equality in it does not
        // become such a key.
        let condition =
            join.filter.clone().filter(|condition| *condition != lit(true)).map(crate::corrections::opaque);

        // An equality in WHERE would become a key of an inner join too. So this is always a left join, and a marker
        // column shows which rows matched.
        let marker = self.unique_name();
        let marked = [columns(right.schema()), vec![lit(true).alias(&marker)]].concat();
        let left = LogicalPlanBuilder::from((*join.left).clone());
        let keys = (outer.clone(), domain.columns);
        let mut joined = left
            .join_detailed(
                project(right, marked)?,
                JoinType::Left,
                keys,
                condition,
                NullEquality::NullEqualsNull,
            )?
            .build()?;
        if join.join_type == JoinType::Inner {
            joined = filter(joined, crate::corrections::opaque(ident(marker)))?;
        }

        // The right side's columns are hidden too, because a condition that rejects their nulls would make the join an
        // inner one again.
        let hidden = |column: Column| {
            crate::corrections::opaque(Expr::Column(column.clone()))
                .alias_qualified(column.relation, column.name)
        };
        project(
            joined,
            columns(join.left.schema())
                .into_iter()
                .chain(join.right.schema().columns().into_iter().map(hidden))
                .collect(),
        )
    }

    /// Joins the domain into a subquery. Returns a plan without outer columns, which has the columns of `plan` and
    /// then those of the domain.
    fn push_down(&mut self, domain: &Domain<'_>, plan: LogicalPlan) -> Result<LogicalPlan> {
        if outer_columns(&plan).is_empty() {
            return LogicalPlanBuilder::from(plan).cross_join(domain.plan.clone())?.build();
        }

        // An aggregate of only outer columns belongs to the outer query.
        if let LogicalPlan::Aggregate(grouping) = &plan
            && grouping.aggr_expr.iter().any(|call| call.contains_outer() && !call.any_column_refs())
        {
            return Err(Error::unsupported("an aggregate of only outer columns in a subquery").into());
        }

        let output = domain.after(columns(plan.schema()));
        let mut below = |input| self.push_down(domain, Arc::unwrap_or_clone(input));
        let pushed = match domain.substitute(plan)? {
            LogicalPlan::Filter(selection) => return filter(below(selection.input)?, selection.predicate),
            LogicalPlan::Projection(projection) => {
                return project(below(projection.input)?, domain.after(projection.expr));
            }

            // A sort without a limit has no effect in a subquery, and is dropped.
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => return below(sort.input),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                LogicalPlan::Distinct(Distinct::All(Arc::new(below(input)?)))
            }

            // The alias also qualifies the domain's columns, so a projection gives those their own names back.
            LogicalPlan::SubqueryAlias(alias) => {
                let qualified: Vec<_> =
                    domain.columns.iter().map(|column| column.with_relation(alias.alias.clone())).collect();
                let aliased = LogicalPlanBuilder::from(below(alias.input)?).alias(alias.alias)?.build()?;
                return project(
                    aliased,
                    [columns(&alias.schema), renamed(&qualified, &domain.columns)].concat(),
                );
            }
            LogicalPlan::Aggregate(grouping) if grouping.group_expr.is_empty() => {
                return self.global_aggregate(domain, grouping);
            }
            LogicalPlan::Aggregate(grouping) if !matches!(grouping.group_expr[0], Expr::GroupingSet(_)) => {
                aggregate(below(grouping.input)?, domain.after(grouping.group_expr), grouping.aggr_expr)?
            }
            LogicalPlan::Subquery(nested) => return below(nested.subquery),
            LogicalPlan::Unnest(unnest) => LogicalPlanBuilder::from(below(unnest.input)?)
                .unnest_columns_with_options(unnest.exec_columns, unnest.options)?
                .build()?,
            LogicalPlan::Limit(limit) => self.limit(domain, limit)?,

            // The domain goes into the side that uses outer columns, and only if the join cannot fill that side with
            // nulls.
            LogicalPlan::Join(mut join)
                if matches!(join.join_type, JoinType::Inner | JoinType::Left)
                    && outer_columns(&join.right).is_empty() =>
            {
                join.left = Arc::new(below(join.left)?);
                LogicalPlan::Join(join).recompute_schema()?
            }
            LogicalPlan::Join(mut join)
                if matches!(join.join_type, JoinType::Inner | JoinType::Right)
                    && outer_columns(&join.left).is_empty() =>
            {
                join.right = Arc::new(below(join.right)?);
                LogicalPlan::Join(join).recompute_schema()?
            }
            LogicalPlan::Union(union) => {
                let inputs = union
                    .inputs
                    .into_iter()
                    .map(|input| below(input).map(Arc::new))
                    .collect::<Result<_>>()?;
                return datafusion::logical_expr::Union::try_new_with_loose_types(inputs)
                    .map(LogicalPlan::Union);
            }
            other => {
                return Err(
                    Error::unsupported(format!("a correlated subquery with {}", other.display())).into()
                );
            }
        };
        project(pushed, output)
    }

    /// Pushes the domain into an aggregate without GROUP BY. Such an aggregate also has a row for each value of the
    /// domain that matches nothing, in which a count is 0.
    fn global_aggregate(&mut self, domain: &Domain<'_>, global: Aggregate) -> Result<LogicalPlan> {
        let result = |(call, column): (&Expr, Column)| match call.clone().unalias_nested().data {
            Expr::AggregateFunction(call)
                if ["count", "regr_count", "approx_distinct"].contains(&call.func.name()) =>
            {
                coalesce(vec![Expr::Column(column.clone()), lit(0_u8)]).alias(column.name)
            }
            _ => Expr::Column(column),
        };
        let output = domain.after(global.aggr_expr.iter().zip(global.schema.columns()).map(result).collect());

        let input = self.push_down(domain, Arc::unwrap_or_clone(global.input))?;
        let grouped = aggregate(input, domain.after(Vec::new()), global.aggr_expr)?;

        let keys: Vec<Column> =
            domain.columns.iter().map(|_| Column::from_name(self.unique_name())).collect();
        let grouped = project(grouped, [columns(&global.schema), renamed(&domain.columns, &keys)].concat())?;
        project(left_join(domain.plan.clone(), grouped, (domain.columns.clone(), keys))?, output)
    }

    /// Pushes the domain into a LIMIT, which becomes a condition on the row's number within each value of the domain.
    fn limit(&mut self, domain: &Domain<'_>, limit: Limit) -> Result<LogicalPlan> {
        // A projection moves above the limit, so that the sort below it is found.
        if let LogicalPlan::Projection(above) = &*limit.input {
            let lowered = LogicalPlan::Limit(Limit { input: above.input.clone(), ..limit.clone() });
            return self.push_down(domain, project(lowered, above.expr.clone())?);
        }

        let order = match domain.substitute((*limit.input).clone())? {
            LogicalPlan::Sort(sort) => sort.expr,
            _ => vec![Expr::Column(domain.columns[0].clone()).sort(true, false)],
        };
        let name = self.unique_name();
        let number =
            row_number().partition_by(domain.after(Vec::new())).order_by(order).build()?.alias(&name);
        let input = self.push_down(domain, Arc::unwrap_or_clone(limit.input))?;

        let or = |bound: Option<Box<Expr>>, default: i64| {
            coalesce(bound.map(|bound| *bound).into_iter().chain([lit(default)]).collect())
        };
        let position =
            datafusion::logical_expr::cast(ident(name), datafusion::arrow::datatypes::DataType::Int64);
        // A materialized view finds the limit only in a comparison with the bare row number, so nothing is subtracted
        // without OFFSET.
        let position = if limit.skip.is_some() { position - or(limit.skip, 0) } else { position };
        filter(
            LogicalPlanBuilder::from(input).window([number])?.build()?,
            position.between(lit(1_i64), or(limit.fetch, i64::MAX)),
        )
    }
}

fn renamed(old: &[Column], new: &[Column]) -> Vec<Expr> {
    old.iter().zip(new).map(|(old, new)| Expr::Column(old.clone()).alias(&new.name)).collect()
}

impl Domain<'_> {
    /// Returns the expressions, followed by the columns of the domain.
    fn after(&self, mut expressions: Vec<Expr>) -> Vec<Expr> {
        expressions.extend(self.columns.iter().cloned().map(Expr::Column));
        expressions
    }

    /// Makes one operator and its subqueries use the domain's columns.
    fn substitute(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        replace(plan, &self.outer.iter().zip(&self.columns).collect::<Vec<_>>(), false)
    }
}

/// Replaces the outer columns of one operator. `pairs` has each old column with its new one. If the operator is in a
/// nested subquery (`is_nested`), the new column is again an outer column.
fn replace(plan: LogicalPlan, pairs: &[(&Column, &Column)], is_nested: bool) -> Result<LogicalPlan> {
    let schema = merge_schema(&plan.inputs());
    let names = NamePreserver::new(&plan);

    // For the operator's own subqueries, a column of its input hides an outer column of the same name.
    let unshadowed: Vec<_> = pairs.iter().copied().filter(|(old, _)| !schema.has_column(old)).collect();

    let part = |mut part: Expr| {
        match &mut part {
            Expr::OuterReferenceColumn(_, column)
                if let Some((_, new)) = pairs.iter().find(|(old, _)| *old == column) =>
            {
                *column = (*new).clone();
                if !is_nested {
                    part = Expr::Column((*new).clone());
                }
            }
            Expr::ScalarSubquery(subquery)
            | Expr::Exists(super::Exists { subquery, .. })
            | Expr::InSubquery(super::InSubquery { subquery, .. })
            | Expr::SetComparison(super::SetComparison { subquery, .. }) => {
                let inner = (*subquery.subquery)
                    .clone()
                    .transform_up(|plan| replace(plan, &unshadowed, true).map(Transformed::yes))?;
                subquery.outer_ref_columns = inner.data.all_out_ref_exprs();
                subquery.subquery = Arc::new(inner.data);
            }
            _ => {}
        }
        Ok(Transformed::yes(part))
    };

    plan.map_expressions(|expression| {
        let name = names.save(&expression);
        // A projection that is told of a change derives its schema at once, from an input that lacks the domain's columns yet.
        Ok(Transformed::no(name.restore(expression.transform_up(part)?.data)))
    })
    .data()
}
