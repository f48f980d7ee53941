//! Lowers ORDER BY with LIMIT, and `row_number`. With an upper bound, a change reads only the first rows of its partition.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{self as logical, BinaryExpr, Expr, SortExpr};

use super::{Id, Lowering, sort_keys};
use crate::error::Result;
use crate::syntax::ORDER_KEEPING_LIMIT;
use crate::views::{Operator, Step, TopN, Type, Window, WindowCall, refused};

/// The greatest limit of a [`TopN`], because a change reads that many rows of its partition.
const LIMIT_MAX: usize = 100_000;
/// The limit of a `row_number` for which no condition has been found.
const UNLIMITED: usize = usize::MAX;

/// Reads `column <= 3` and the like as a column's index and its greatest value. Returns `None` if the condition sets
/// no such bound.
pub(super) fn upper_bound(condition: &Expr, schema: &DFSchema) -> Option<(usize, usize)> {
    use logical::Operator::{Eq, Lt, LtEq, Or};
    if let Expr::InList(list) = condition
        && !list.negated
    {
        let bounds = list.list.iter().map(|item| upper_bound(&(*list.expr).clone().eq(item.clone()), schema));
        return bounds.collect::<Option<Vec<_>>>()?.into_iter().max();
    }
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    if *op == Or {
        let (a, b) = upper_bound(left, schema).zip(upper_bound(right, schema))?;

        // Alternatives bound a column only if both are about the same one. The greater bound then applies.
        return (a.0 == b.0).then_some(a.max(b));
    }

    let (mut value, operator, bound) = match right.as_literal() {
        Some(bound) => (&**left, *op, bound),
        None => (&**right, op.swap()?, left.as_literal()?),
    };

    // Type coercion may have cast the column to another integer type, which does not change the bound.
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

/// Checks the limit of a [`TopN`] once all conditions are known. A `row_number` without a small bound becomes an
/// ordinary window function.
pub(super) fn settle_limit(operator: &mut Operator) -> Result<()> {
    match &operator.step {
        Step::TopN(top) if top.limit > LIMIT_MAX && top.is_numbered => {
            let calls = vec![WindowCall::RowNumber];
            operator.step =
                Step::Window(Window { partition: top.partition.clone(), order: top.order.clone(), calls });
            Ok(())
        }
        Step::TopN(top) if top.limit == ORDER_KEEPING_LIMIT => {
            Err(refused("the order of a subquery, instead of an ORDER BY in the function that needs it"))
        }
        Step::TopN(top) if top.limit > LIMIT_MAX => {
            Err(refused(format_args!("a limit above {LIMIT_MAX} rows")))
        }
        _ => Ok(()),
    }
}

impl Lowering<'_> {
    /// If a column is a `row_number`, tells the operator that computes it that no number above `limit` is needed.
    pub(super) fn limit_row_number(&mut self, id: Id, column: usize, limit: usize) {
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

    /// Adds a [`TopN`]. The output starts with the columns of the input. Without a `limit`, the output ends with the
    /// row's number.
    pub(super) fn top(
        &mut self,
        input: Id,
        partition: &[Expr],
        order: &[SortExpr],
        limit: Option<usize>,
        schema: &DFSchema,
    ) -> Result<Id> {
        let values = partition.iter().chain(order.iter().map(|key| &key.expr)).collect();
        let (input, mut columns) = self.extend(input, values, schema)?;
        let order = sort_keys(columns.split_off(partition.len()), order);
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

    pub(super) fn limit(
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
}
