//! Refuses expressions that would take long to plan. DataFusion's planner cannot be interrupted, its time is cubic in the depth of
//! an expression, and it copies some operands.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, VisitorMut};

use super::{Flow, last_name};
use crate::error::Error;

const DEPTH_MAX: usize = 1000;
/// The highest cost of a statement, which is about that of a sum of 150 terms.
const COST_MAX: usize = 1_200_000;

/// An expression whose operands are being visited.
#[derive(Default)]
struct Operator {
    /// The number of enclosing operators. AND and OR do not count, because they are cheap to plan.
    depth: usize,
    /// The sum of the sizes of all operands so far.
    total: usize,
    /// The size of the last operand so far.
    last: usize,
}

/// Sums the cost of all expressions. The cost of each is its size times its depth.
#[derive(Default)]
pub(super) struct Meter {
    open: Vec<Operator>,
    cost: usize,
}

fn is_logical(expression: &Expr) -> bool {
    matches!(
        expression,
        Expr::Nested(_) | Expr::BinaryOp { op: BinaryOperator::And | BinaryOperator::Or, .. }
    )
}

impl VisitorMut for Meter {
    type Break = Error;

    fn pre_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        let depth = self.open.last().map_or(0, |outer| outer.depth) + usize::from(!is_logical(expression));
        self.open.push(Operator { depth, ..Operator::default() });
        if self.open.len() > DEPTH_MAX {
            return Flow::Break(Error::too_complex(DEPTH_MAX, "levels of operators"));
        }
        Flow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        let Operator { depth, total, last } = self.open.pop().unwrap_or_default();

        // The planner copies the operands of some expressions, so those count several times.
        let size = 1 + match expression {
            Expr::Function(call) if ["coalesce", "nvl", "ifnull"].contains(&&*last_name(&call.name)) => {
                3 * total - 2 * last
            }
            Expr::Between { .. } | Expr::BinaryOp { op: BinaryOperator::Divide, .. } => total + total / 2,
            Expr::InSubquery { .. } | Expr::AnyOp { .. } | Expr::AllOp { .. } => 3 * total,
            _ => total,
        };

        if let Some(outer) = self.open.last_mut() {
            outer.total += size;
            outer.last = size;
        }

        self.cost += if is_logical(expression) { 0 } else { size * depth };
        if self.cost > COST_MAX {
            return Flow::Break(Error::new(
                "54001",
                "the statement is too complex: its expressions are nested too deeply",
            ));
        }
        Flow::Continue(())
    }
}
