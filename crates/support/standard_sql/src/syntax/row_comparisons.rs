//! Compares rows field by field, with three truth values.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Select, TableFactor, UnaryOperator};

use super::{query_template, template};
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

/// Expands a comparison of two rows to comparisons of their fields.
fn compare(left: &Expr, operator: &BinaryOperator, right: &Expr) -> Result<Expr> {
    use BinaryOperator::*;
    let refused = || Error::unsupported("this comparison of rows");
    let (Expr::Tuple(a), Expr::Tuple(b)) = (left, right) else { return Err(refused()) };
    if a.len() != b.len() || !matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq) {
        return Err(refused());
    }
    [left, right].into_iter().try_for_each(check_copy)?;

    // The condition is built from the last field backwards. For an order, a later field decides only if the earlier
    // ones are equal.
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

/// Expands IN for a row. The list is split in halves, so that the tree of ORs stays shallow.
fn is_among(row: &Expr, list: &[Expr]) -> Result<Expr> {
    match list.split_at(list.len() / 2) {
        ([], []) => Err(Error::unsupported("an empty list")),
        ([], [only]) => compare(row, &BinaryOperator::Eq, only),
        (first, second) => Ok(binary(is_among(row, first)?, BinaryOperator::Or, is_among(row, second)?)),
    }
}

/// Returns the expansion of a comparison of rows, or `None` for any other expression.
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

/// Turns `(a, b) IN (SELECT …)` into EXISTS. `is_condition` says that the expression is a whole condition of WHERE,
/// where an unknown result counts as false and one EXISTS is enough.
pub(super) fn rewrite_in_subquery(expression: &mut Expr, is_condition: bool) -> Result<()> {
    let Expr::InSubquery { expr: row, subquery, negated } = expression else { return Ok(()) };
    let Expr::Tuple(fields) = &**row else { return Ok(()) };

    // NOT IN must also reject a row whose result is unknown, so one EXISTS is not enough. A later call without
    // `is_condition` rewrites it.
    if is_condition && *negated {
        return Ok(());
    }

    let has_wildcard =
        |select: &Select| select.projection.iter().any(|item| super::column_names::item_name(item).is_none());
    if subquery
        .body
        .as_select()
        .is_some_and(|select| select.projection.len() != fields.len() && !has_wildcard(select))
    {
        return Err(Error::new("42601", "the subquery must have as many columns as the row"));
    }

    let names = Vec::from_iter((0..fields.len()).map(|index| format!("__field_{index}"))).join(", ");
    let is_equal = compare(&template(&format!("({names})"), []), &BinaryOperator::Eq, row)?;
    let exists = |condition: &str| Expr::Exists {
        negated: false,
        subquery: query_template(&format!("SELECT 1 FROM (SELECT 1) AS __rows ({names})"), |select| {
            select.selection = Some(template(condition, [is_equal.clone()]));
            if let TableFactor::Derived { subquery: rows, .. } = &mut select.from[0].relation {
                rows.clone_from(subquery);
            }
        }),
    };

    *expression = if is_condition {
        exists("_")
    } else {
        // The subquery is copied, and nested copies multiply, so its size is limited.
        check_copy(subquery)?;
        template(
            &format!("(CASE WHEN _ THEN {} WHEN _ THEN NULL ELSE {negated} END)", !*negated),
            [exists("_"), exists("_ IS NULL")],
        )
    };
    Ok(())
}
