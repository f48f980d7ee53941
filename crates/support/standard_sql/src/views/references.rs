//! Lets a join refer to the rows of a table, which its scan keeps anyway, instead of keeping their columns again.

use serde::{Deserialize, Serialize};

use super::{Join, Operator, Step, Type};

/// The most numeric columns that a join copies instead of referring to them. A reference takes about as much room as
/// so many numbers, and a join that keeps copies only counts equal rows.
const COPIED_NUMBERS_MAX: usize = 2;

/// Where a join finds the columns of one of its inputs. Only filters and projections lie between the scan and the join.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reference {
    /// The index of the scan.
    pub scan: usize,
    /// For each column of the input, the scan's column that it copies. The join keeps the others itself.
    pub columns: Vec<Option<usize>>,
}

/// Follows an operator down to the scan of a table, through filters and projections.
fn reference_to(operators: &[Operator], id: usize) -> Option<Reference> {
    let operator = &operators[id];
    match &operator.step {
        Step::Scan { .. } if !operator.only_appends => {
            Some(Reference { scan: id, columns: (0..operator.types.len()).map(Some).collect() })
        }
        Step::Filter(_) => reference_to(operators, operator.inputs[0]),
        Step::Project(expressions) => {
            let input = operator.inputs[0];
            let Reference { scan, columns } = reference_to(operators, input)?;
            let copied = expressions.iter().zip(&operator.types).map(|(expression, kind)| {
                columns[expression.copied_column(&operators[input].types, kind)?]
            });
            Some(Reference { scan, columns: copied.collect() })
        }
        _ => None,
    }
}

fn has_any_length(kind: &Type) -> bool {
    matches!(
        kind,
        Type::Text
            | Type::LargeText
            | Type::TextView
            | Type::Bytes
            | Type::LargeBytes
            | Type::BytesView
            | Type::Array(_)
            | Type::Map(..)
            | Type::Struct(_)
    )
}

/// Returns the reference for one side of a join, if it saves room.
fn useful_reference(
    operators: &[Operator],
    operator: &Operator,
    join: &Join,
    side: usize,
) -> Option<Reference> {
    // A join for EXISTS only counts equal right rows, which takes less room than a reference to each.
    let merges_rows = side == 1 && !join.kind.returns_pairs();
    if merges_rows || operator.expiry(side).is_some() {
        return None;
    }

    let input = operator.inputs[side];
    let reference = reference_to(operators, input)?;
    let is_saved = |column: &usize| reference.columns[*column].is_some() && !join.keys[side].contains(column);
    let saved = Vec::from_iter((0..reference.columns.len()).filter(is_saved));
    let is_wide = saved.iter().any(|column| has_any_length(&operators[input].types[*column]));
    (is_wide || saved.len() > COPIED_NUMBERS_MAX).then_some(reference)
}

/// Gives each join the references that save room.
pub(super) fn add(operators: &mut [Operator]) {
    for id in 0..operators.len() {
        let operator = &operators[id];
        let Step::Join(join) = &operator.step else { continue };
        let references = [0, 1].map(|side| useful_reference(operators, operator, join, side));
        if references.iter().any(Option::is_some) {
            operators[id].references = references.into();
        }
    }
}
