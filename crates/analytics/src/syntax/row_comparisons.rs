//! Compares rows field by field, with three truth values.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};

use crate::error::{Error, Result};

/// Limits an expression that a rewrite copies, because nested copies multiply.
pub(super) fn check_copy(operand: &impl std::fmt::Display) -> Result<()> {
    const TEXT_MAX: usize = 2000;
    if operand.to_string().len() > TEXT_MAX {
        return Err(Error::too_complex(TEXT_MAX, "bytes in a row, window or percentile"));
    }
    Ok(())
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::Nested(Box::new(Expr::BinaryOp { left: left.into(), op, right: right.into() }))
}

fn compare(left: &Expr, operator: &BinaryOperator, right: &Expr) -> Result<Expr> {
    use BinaryOperator::*;
    let refused = || Error::unsupported("this comparison of rows");
    let (Expr::Tuple(a), Expr::Tuple(b)) = (left, right) else { return Err(refused()) };
    if a.len() != b.len() || !matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq) {
        return Err(refused());
    }
    [left, right].into_iter().try_for_each(check_copy)?;
    let whole = a.iter().zip(b).rfold(None, |later, (a, b)| {
        let field = |operator| binary(a.clone(), operator, b.clone());
        Some(match (later, operator) {
            (None, _) => field(operator.clone()),
            (Some(later), Eq) => binary(field(Eq), And, later),
            (Some(later), NotEq) => binary(field(NotEq), Or, later),
            (Some(later), _) => binary(
                field(if matches!(operator, Lt | LtEq) { Lt } else { Gt }),
                Or,
                binary(field(Eq), And, later),
            ),
        })
    });
    whole.ok_or_else(refused)
}

fn is_among(row: &Expr, list: &[Expr]) -> Result<Expr> {
    match list.split_at(list.len() / 2) {
        ([], []) => Err(Error::unsupported("an empty list")),
        ([], [only]) => compare(row, &BinaryOperator::Eq, only),
        (first, second) => Ok(binary(is_among(row, first)?, BinaryOperator::Or, is_among(row, second)?)),
    }
}

/// Returns `None` for anything but a comparison of rows.
pub(super) fn compare_rows(expression: &Expr) -> Result<Option<Expr>> {
    let is_row = |operand: &Expr| matches!(operand, Expr::Tuple(_));
    Ok(Some(match expression {
        Expr::BinaryOp { left, op, right } if is_row(left) => compare(left, op, right)?,
        Expr::InList { expr, list, negated: false } if is_row(expr) => is_among(expr, list)?,
        Expr::InList { expr, list, .. } if is_row(expr) => {
            Expr::UnaryOp { op: UnaryOperator::Not, expr: is_among(expr, list)?.into() }
        }
        Expr::IsNull(row) | Expr::IsNotNull(row) if is_row(row) => {
            return Err(Error::unsupported("IS NULL for a row"));
        }
        _ => return Ok(None),
    }))
}
