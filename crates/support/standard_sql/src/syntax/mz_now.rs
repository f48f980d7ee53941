//! Rewrites the comparisons with Materialize's `mz_now()` to those with `now()`.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, VisitorMut};

use super::{Flow, last_name, take, template};
use crate::error::Error;
use crate::times::AS_INSTANT;

pub(super) const NAME: &str = "mz_now";

pub(super) struct Rewriter;

fn is_clock(value: &Expr) -> bool {
    match value {
        Expr::Nested(inner) => is_clock(inner),
        Expr::Function(call) => last_name(&call.name) == NAME && call.args.to_string() == "()",
        _ => false,
    }
}

impl VisitorMut for Rewriter {
    type Break = Error;

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq};
        let operands = match expression {
            Expr::BinaryOp { left, op: Eq | Gt | GtEq | Lt | LtEq, right } => vec![left, right],
            Expr::Between { expr, low, high, .. } => vec![expr, low, high],
            _ => Vec::new(),
        };
        if operands.iter().any(|operand| is_clock(operand)) {
            for operand in operands {
                **operand = if is_clock(operand) {
                    template("now()", [])
                } else {
                    template(&format!("{AS_INSTANT}(_)"), [take(operand)])
                };
            }
        }
        Flow::Continue(())
    }
}
