//! Lowers joins.

use datafusion::common::{JoinType, NullEquality};
use datafusion::logical_expr::{self as logical, Expr};

use super::{Id, Lowering};
use crate::error::Result;
use crate::views::time_bounds::comparisons;
use crate::views::{Expression, Join, JoinKind, Step, Type, clock, refused};

impl Lowering<'_> {
    /// Makes a part of a join's condition a column of the side that it reads. Returns false if the part reads both
    /// sides.
    fn move_to_side(
        &mut self,
        sides: &mut [Id; 2],
        condition: &mut Expression,
        part: &Expression,
    ) -> Result<bool> {
        let right_start = self.width(sides[0]);
        if part.columns().all(|column| column < right_start) {
            condition.shift_columns(right_start, 1);
            condition.replace(part, right_start);
            sides[0] = self.append(sides[0], part)?;
        } else if part.columns().all(|column| column >= right_start) {
            condition.replace(part, right_start + self.width(sides[1]));
            sides[1] =
                self.append(sides[1], &part.map_columns(|column| Expression::column(column - right_start)))?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns a time of one side that a condition computes in order to compare it.
    fn computed_time(&self, sides: [Id; 2], condition: &Expression) -> Option<Expression> {
        let types = sides.map(|side| self.types(side)).concat();
        let right_start = self.width(sides[0]);
        let mut times =
            comparisons(condition, &types).into_iter().flat_map(|found| [found.greater, found.lesser]);
        times.find(|time| {
            let on_left = time.columns().filter(|column| *column < right_start).count();
            let on_right = time.columns().count() - on_left;
            time.as_column().is_none()
                && (on_left == 0) != (on_right == 0)
                && matches!(time.result_type(&types), Ok(Type::Timestamp(..)))
        })
    }

    /// Lets the sides compute the comparisons with the clock, and the times by which their rows can expire.
    fn prepare_condition(&mut self, sides: &mut [Id; 2], condition: &mut Expression) -> Result<()> {
        while let Some(comparison) = condition.find_call(clock::COMPARISON) {
            if !self.move_to_side(sides, condition, &comparison)? {
                return Err(refused("a comparison of the current time with both sides of a join"));
            }
        }
        while self.has_lateness
            && let Some(time) = self.computed_time(*sides, condition)
        {
            let is_moved = self.move_to_side(sides, condition, &time)?;
            assert!(is_moved, "the time reads one side");
        }
        Ok(())
    }

    /// Adds the operators for a join of the two `inputs`, left and right, and returns the last one.
    pub(super) fn join(&mut self, mut inputs: [Id; 2], join: &logical::Join) -> Result<Id> {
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

        // A stored semi, anti or mark join always returns its left rows, so DataFusion's right variants swap their
        // sides.
        let mut schemas = [join.left.schema(), join.right.schema()];
        let mut keys: [Vec<&Expr>; 2] =
            [join.on.iter().map(|pair| &pair.0).collect(), join.on.iter().map(|pair| &pair.1).collect()];
        if matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark) {
            inputs.reverse();
            schemas.reverse();
            keys.reverse();
        }

        // Keys and parts of the condition become extra columns of their sides. The last step leaves those columns out
        // again.
        let [left_width, right_width] = inputs.map(|input| self.width(input));
        let [left_keys, right_keys] = keys;
        let (left, left_keys) = self.extend(inputs[0], left_keys, schemas[0])?;
        let (right, right_keys) = self.extend(inputs[1], right_keys, schemas[1])?;
        let mut sides = [left, right];
        let mut condition = None;
        if let Some(filter) = &join.filter {
            let lowered = condition.insert(Expression::of(filter, &schemas[0].join(schemas[1])?)?);

            // The left side may have gained key columns, so the condition's columns of the right side move up.
            // `prepare_condition` lets the sides compute the comparisons with the clock, and the times by which their
            // rows expire.
            lowered.shift_columns(left_width, self.width(left) - left_width);
            self.prepare_condition(&mut sides, lowered)?;
        }

        let [left, right] = sides;
        let right_start = self.width(left);

        // `added` has the types that the join appends to its left columns, and `kept` is how many of those the result
        // shows. A mark join appends one boolean, which says whether the row has a match.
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
