//! The stored plan of a materialized view. The names of its fields and variants are part of the format.

use serde::{Deserialize, Serialize};

use super::{Expression, Type};

/// A tree of operators over rows with signed counts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// It also covers the layout of the operators' state. A call that depends on a time zone other than UTC names it.
    pub version: u32,
    /// Each comes after its inputs, and the last one gives the result. An index identifies an operator's state.
    pub operators: Vec<Operator>,
    /// The columns that identify a row of the result, if any do.
    pub key: Option<Vec<usize>>,
}

impl Plan {
    /// The version of new plans.
    pub const VERSION: u32 = 1;

    /// Whether no row of the result is ever retracted.
    pub fn only_appends(&self) -> bool {
        self.operators.last().is_none_or(|operator| operator.only_appends)
    }

    /// Whether rows expire.
    pub fn uses_clock(&self) -> bool {
        self.operators.iter().any(|operator| matches!(operator.step, Step::Recent { .. }))
    }
}

/// How the rows of a table change.
pub enum Changes {
    /// They are only added.
    Appends,
    /// They are also replaced and deleted.
    Updates {
        /// The columns that identify a row, if any do.
        key: Option<Vec<usize>>,
    },
}

/// A node of a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operator {
    /// What it does.
    pub step: Step,
    /// Indexes of earlier operators.
    pub inputs: Vec<usize>,
    /// Those of its output.
    pub types: Vec<Type>,
    /// Whether it never retracts a row.
    pub only_appends: bool,
}

/// What an operator does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// Reads a topic.
    Scan {
        /// See [`Table::input`](crate::Table::input).
        input: usize,
        /// The names of those that it reads.
        columns: Vec<String>,
    },
    /// One row without columns.
    OneRow,
    /// Keeps the rows for which a condition is true.
    Filter(Expression),
    /// Computes columns.
    Project(Vec<Expression>),
    /// The rows of any number of inputs.
    Union,
    /// Replaces the arrays in these columns by their elements, side by side.
    Unnest(Vec<usize>),
    /// Its input has the keys and then an argument for each call, and its output their results instead.
    Aggregate(Vec<Call>),
    /// Combines two inputs.
    Join(Join),
    /// Keeps the first rows of each partition.
    TopN(TopN),
    /// Keeps a row while the time in a column is after the clock plus an offset.
    Recent {
        /// A timestamp.
        column: usize,
        /// Negative for a time in the past.
        offset_micros: i64,
    },
}

/// A call of an aggregate function. It ignores nulls.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The function.
    pub function: Aggregate,
    /// Whether equal values count once.
    pub is_distinct: bool,
}

/// An aggregate function.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are SQL's")]
pub enum Aggregate {
    Count,
    Sum,
    Average,
    Min,
    Max,
}

/// An equi-join.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// Which rows it returns.
    pub kind: JoinKind,
    /// The columns of the left and of the right input that must be equal.
    pub keys: [Vec<usize>; 2],
    /// Whether a null in a key matches a null.
    pub matches_nulls: bool,
    /// What else a pair must satisfy, over the columns of both.
    pub condition: Option<Expression>,
}

/// Which rows a join returns.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum JoinKind {
    /// Pairs.
    Inner,
    /// Pairs, and left rows without a match.
    Left,
    /// Pairs, and right rows without a match.
    Right,
    /// Pairs, and all rows without a match.
    Full,
    /// Left rows with a match.
    Semi,
    /// Left rows without a match.
    Anti,
    /// Left rows, each with whether it has a match.
    Mark,
}

/// ORDER BY with LIMIT, DISTINCT ON, or `row_number` with an upper bound.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopN {
    /// The columns of PARTITION BY.
    pub partition: Vec<usize>,
    /// Ties are broken by the rest of the row.
    pub order: Vec<SortKey>,
    /// The most rows of a partition.
    pub limit: usize,
    /// Whether it appends each row's position, from 1.
    pub is_numbered: bool,
}

/// A key of ORDER BY.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct SortKey {
    /// Its column.
    pub column: usize,
    /// DESC.
    pub is_descending: bool,
    /// NULLS FIRST.
    pub nulls_first: bool,
}
