//! Splits the ON clause of a join into the equalities that partition it, and a residual condition on each pair.

use super::Scope;
use super::plan::Output;
use crate::data::types::{SqlType, shown};
use crate::error::{Error, Result};
use crate::ksql::catalog::Catalog;
use crate::syntax::expression::{Comparison, Expression};

/// Both sides of `left = right`, each in the slots of its own relation.
#[derive(Clone)]
pub(super) struct Equality {
    pub(super) left: Expression,
    pub(super) right: Expression,
    pub(super) kind: SqlType,
}

pub(super) struct Condition {
    /// One equality for each column of the join's key.
    pub(super) keys: Vec<Equality>,
    /// The other conditions, over the slots of both sides.
    pub(super) residual: Vec<Expression>,
}

const SAME_SOURCE: &str = "Each side of the join must reference exactly one source and not the same source.";

/// Refuses `a.x = a.y`. All joins of a query are checked first, because this is a typo whatever the sources are.
pub(super) fn check_sides(on: &Expression) -> Result<()> {
    if let Expression::Compare(Comparison::Equal, a, b) = on
        && let (Expression::Column { source: Some(left), .. }, Expression::Column { source: Some(right), .. }) =
            (&**a, &**b)
        && left == right
    {
        return Err(Error::statement(format!(
            "{SAME_SOURCE} Left side references `{left}` and right references `{right}`"
        )));
    }
    Ok(())
}

/// Splits `on`. The join's key is the equalities with the right side's key columns if that side is a table and `on`
/// has one for each, and otherwise the first equality. `both` is the scope of the joined row.
pub(super) fn split(
    (left, right): (&Output, &Output),
    both: &Scope,
    on: &Expression,
    catalog: &Catalog,
) -> Result<Condition> {
    // An unknown qualifier is reported first, since it often explains the other errors.
    on.rewrite(&mut |part| match part {
        Expression::Column { source: Some(source), at, .. } => both.check_source(source, at.0).map(|()| None),
        _ => Ok(None),
    })?;

    // If no conjunct is a valid equality, a specific error is preferred to the general error that there is none.
    let conjuncts = if matches!(on, Expression::And(..)) { on.clone().conjuncts() } else { vec![on.clone()] };
    let all: Vec<_> = conjuncts.iter().map(|part| equality((left, right), both, part, catalog)).collect();
    let Some(first) = all.iter().position(Result::is_ok) else {
        let errors = all.into_iter().filter_map(Result::err);
        return Err(errors
            .min_by_key(|error| error.message.contains(NO_EQUALITY))
            .unwrap_or_else(|| no_equality(on)));
    };

    let of_key = right.keys.iter().map(|key| {
        all.iter().position(|parsed| parsed.as_ref().is_ok_and(|equality| key.is(&equality.right)))
    });
    let chosen =
        of_key.collect::<Option<Vec<_>>>().filter(|_| right.is_table()).unwrap_or_else(|| vec![first]);
    let others = conjuncts.iter().enumerate().filter(|(place, _)| !chosen.contains(place));
    Ok(Condition {
        residual: others
            .map(|(_, part)| Ok(both.condition(part, "JOIN ON", catalog)?.0))
            .collect::<Result<_>>()?,
        keys: chosen.iter().filter_map(|place| all[*place].as_ref().ok().cloned()).collect(),
    })
}

const NO_EQUALITY: &str = "it needs an equality between both sides";

fn no_equality(on: &Expression) -> Error {
    Error::statement(format!(
        "Invalid join condition: only equality is supported as its key, so {NO_EQUALITY}. Got {on}."
    ))
}

/// Reads `on` as an equality between an expression over the left side and an expression of the same type over the
/// right side. `both` is the scope of the joined row. Each returned expression refers to the slots of its own side.
fn equality(
    (left, right): (&Output, &Output),
    both: &Scope,
    on: &Expression,
    catalog: &Catalog,
) -> Result<Equality> {
    let Expression::Compare(Comparison::Equal, a, b) = on else { return Err(no_equality(on)) };
    let border = left.scope.0.len();
    let side = |expression: &Expression| -> Result<(Expression, bool)> {
        let resolved = both.resolve(expression, "JOIN ON", catalog)?;
        let slots = resolved.slots();
        let is_right = slots.iter().all(|slot| *slot >= border);
        if slots.is_empty() || !is_right && slots.iter().any(|slot| *slot >= border) {
            return Err(Error::statement(format!(
                "Invalid comparison expression '{expression}' in join '{on}'. Each side of the join comparision must contain references from exactly one source."
            )));
        }
        Ok((resolved, is_right))
    };

    let (first, is_first_right) = side(a)?;
    let (second, is_second_right) = side(b)?;
    let (of_left, of_right) = match (is_first_right, is_second_right) {
        (false, true) => (first, second),
        (true, false) => (second, first),
        (true, true) => return Err(Error::statement(SAME_SOURCE)),
        (false, false) => {
            let name = right.scope.sources().first().copied().unwrap_or_default();
            return Err(Error::statement(format!(
                "A join criteria is expected to reference the source (`{name}`) in the FROM clause"
            )));
        }
    };

    let of_right = of_right.map_slots(|slot| slot - border);

    // The types must be equal, because keys match by their bytes, which differ between types.
    match (left.scope.compile(&of_left)?.kind, right.scope.compile(&of_right)?.kind) {
        (Some(a), Some(b)) if a == b => Ok(Equality { left: of_left, right: of_right, kind: a }),
        (a, b) => Err(Error::statement(format!(
            "Invalid join condition: types don't match. Got {on} with {} and {}.",
            shown(a.as_ref()),
            shown(b.as_ref())
        ))),
    }
}
