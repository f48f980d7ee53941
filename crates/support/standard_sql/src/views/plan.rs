//! The stored plan of a materialized view. The names of its fields and variants are part of the format.

use serde::{Deserialize, Serialize};

use super::{Expiry, Expression, Reference, Type};

/// A graph of operators over rows with signed counts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The version of the format, which also covers the layout of the operators' state.
    pub version: u32,
    /// The operators. Each comes after its inputs, and the last one gives the result. An operator's index identifies
    /// its state.
    pub operators: Vec<Operator>,
    /// The columns that identify a row of the result, if any do.
    pub key: Option<Vec<usize>>,
    /// How far the watermark stays behind the times of the records, if the plan has a watermark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lateness_micros: Option<i64>,
}

impl Plan {
    /// The latest version. Version 1 is a tree without a watermark or a reference, which a server of 1.1 can run if it knows the steps.
    pub const VERSION: u32 = 2;

    /// Whether no row of the result is ever retracted.
    pub fn only_appends(&self) -> bool {
        self.operators.last().is_none_or(|operator| operator.only_appends)
    }

    /// Whether the rows of the result depend on the current time.
    pub fn uses_clock(&self) -> bool {
        self.operators.iter().any(|operator| matches!(operator.step, Step::Recent { .. } | Step::Clock(_)))
    }

    /// Returns the least version that can describe the plan.
    pub(super) fn needed_version(&self) -> u32 {
        let reads: usize = self.operators.iter().map(|operator| operator.inputs.len()).sum();
        let is_tree = reads + 1 == self.operators.len();
        let has_references = self.operators.iter().any(|operator| !operator.references.is_empty());
        if is_tree && self.lateness_micros.is_none() && !has_references { 1 } else { Self::VERSION }
    }
}

/// How the rows of a table change.
pub enum Changes {
    /// Rows are only added.
    Appends,
    /// Rows are also replaced and deleted.
    Updates {
        /// The columns that identify a row, if any do.
        key: Option<Vec<usize>>,
    },
}

/// A node of a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operator {
    /// What the operator does.
    pub step: Step,
    /// The indexes of the earlier operators that this one reads.
    pub inputs: Vec<usize>,
    /// The types of the output's columns.
    pub types: Vec<Type>,
    /// Whether the operator never retracts a row.
    pub only_appends: bool,
    /// For each input, which of its rows the watermark lets the operator forget.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiries: Vec<Option<Expiry>>,
    /// For each input of a join, the table whose rows the join refers to instead of keeping copies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Option<Reference>>,
}

impl Operator {
    pub(super) fn new(step: Step, inputs: Vec<usize>, types: Vec<Type>, only_appends: bool) -> Self {
        Self { step, inputs, types, only_appends, expiries: Vec::new(), references: Vec::new() }
    }

    /// Returns the expiry of one input.
    pub fn expiry(&self, side: usize) -> Option<&Expiry> {
        self.expiries.get(side)?.as_ref()
    }

    /// Returns the reference of one input.
    pub fn reference(&self, side: usize) -> Option<&Reference> {
        self.references.get(side)?.as_ref()
    }
}

/// What an operator does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// Reads a topic.
    Scan {
        /// The number of the table. See [`Table::input`](crate::Table::input).
        input: usize,
        /// The names of the columns that the scan reads.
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
    /// Groups rows. The input has the keys and then an argument for each call. The output has the keys and then the
    /// result of each call.
    Aggregate(Vec<Call>),
    /// Combines two inputs.
    Join(Join),
    /// Keeps the first rows of each partition.
    TopN(TopN),
    /// Keeps a row while the time in a column is after the clock plus an offset.
    Recent {
        /// The column, which is a timestamp.
        column: usize,
        /// The offset from the clock, which is negative for a time in the past.
        offset_micros: i64,
    },
    /// Appends the result of a comparison with the clock.
    Clock(Clock),
    /// Appends the results of window functions.
    Window(Window),
    /// Follows a scan. Computes each row's event time by this expression, notes the latest time of each partition, and
    /// leaves out the late rows.
    Watermark(Expression),
    /// Holds each row back until its expiry, after which the row cannot change.
    Hold,
}

/// Whether a column is greater than a bound that depends on the clock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Clock {
    /// The column, which has the type of the bound.
    pub column: usize,
    /// The bound, as an expression whose only column is the clock as a `timestamptz`.
    pub bound: Expression,
    /// Whether a value that equals the bound counts as greater.
    pub includes_equal: bool,
    /// Whether the bound never falls.
    pub only_rises: bool,
}

/// A call of an aggregate function. The function ignores nulls.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The function.
    pub function: Aggregate,
    /// Whether equal values count once.
    pub is_distinct: bool,
}

/// An aggregate function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are SQL's")]
pub enum Aggregate {
    Count,
    Sum,
    Average,
    Min,
    Max,
    Variance { is_sample: bool },
    Deviation { is_sample: bool },
    List(List),
}

/// A call of `array_agg` or `string_agg`. The call's argument is a struct that starts with the item.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct List {
    /// The order of the items. Each key's column is a field of the argument's struct. Ties are broken by the item.
    pub order: Vec<SortKey>,
    /// The separator of `string_agg`, or `None` for `array_agg`.
    pub separator: Option<String>,
    /// The index of the only item that is the result, as for `first_value`.
    pub only_item: Option<usize>,
}

/// A join. Without keys, each row is paired with all rows of the other side.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// Which rows the join returns.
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

impl JoinKind {
    /// Whether the join's rows have the columns of both sides.
    #[doc(hidden)]
    pub fn returns_pairs(self) -> bool {
        !matches!(self, Self::Semi | Self::Anti | Self::Mark)
    }
}

/// ORDER BY with LIMIT, DISTINCT ON, or `row_number` with an upper bound.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopN {
    /// The columns of PARTITION BY.
    pub partition: Vec<usize>,
    /// The order within a partition. Ties are broken by the rest of the row.
    pub order: Vec<SortKey>,
    /// The most rows of a partition.
    pub limit: usize,
    /// Whether the operator appends each row's position, which counts from 1.
    pub is_numbered: bool,
}

/// Window functions with the same partitions and order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Window {
    /// The columns of PARTITION BY.
    pub partition: Vec<usize>,
    /// The order within a partition. Ties are broken by the rest of the row.
    pub order: Vec<SortKey>,
    /// The calls, each of which adds a column.
    pub calls: Vec<WindowCall>,
}

impl Window {
    /// Returns how many rows before and after a row that row's results can depend on, or `None` if there is no limit.
    pub fn reach(&self) -> Option<usize> {
        let of_call = |call: &WindowCall| match call {
            WindowCall::Shifted { rows, .. } => Some(rows.unsigned_abs()),
            WindowCall::Nth { frame, .. } | WindowCall::Aggregate { frame, .. } => match frame {
                [FrameBound::Rows(start), FrameBound::Rows(end)] => {
                    Some(start.unsigned_abs().max(end.unsigned_abs()))
                }
                _ => None,
            },
            _ => None,
        };
        self.calls.iter().try_fold(0, |reach, call| Some(usize::try_from(of_call(call)?).ok()?.max(reach)))
    }
}

/// A call of a window function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are SQL's")]
pub enum WindowCall {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile(i64),
    /// `lead`, or `lag` if `rows` is negative. `default` is a column.
    Shifted {
        column: usize,
        rows: i64,
        default: usize,
    },
    /// `nth_value`, `first_value` or `last_value`. `position` counts from 1, or from -1 for the last row of the frame.
    Nth {
        column: usize,
        position: i64,
        frame: [FrameBound; 2],
    },
    Aggregate {
        column: usize,
        call: Call,
        frame: [FrameBound; 2],
    },
}

/// The start or the end of a row's frame. Negative numbers precede the row.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum FrameBound {
    /// The start or the end of the partition.
    Unbounded,
    /// So many rows away.
    Rows(i64),
    /// So many groups of peers away.
    Groups(i64),
    /// The place where the first key of the order reaches the value that the current row has in this column.
    Value(usize),
}

/// A key of ORDER BY.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct SortKey {
    /// The column to sort by.
    pub column: usize,
    /// Whether the key has DESC.
    pub is_descending: bool,
    /// Whether nulls come first.
    pub nulls_first: bool,
}
