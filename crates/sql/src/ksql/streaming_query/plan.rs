//! The logical plan of a persistent or push query. Each operator has the properties of its output, from which the rules in
//! [`partitioning`](super::partitioning) decide where records must move.

use std::sync::Arc;

use super::aggregate::Aggregation;
use super::explode::Explode;
use super::join::Join;
use super::partitioning::Partitioning;
use super::placement::Placement;
use super::projection::Projection;
use super::ranking::Ranking;
use super::repartition::Rekey;
use super::source::Scan;
use super::{Columns, Scope};
use crate::data::types::SqlType;
use crate::expression::Compiled;
use crate::ksql::catalog::Windowing;
use crate::ksql::stored_plan::Step;
use crate::record_formats::Encoding;
use crate::syntax::expression::Expression;

/// An operator with its output.
pub(crate) struct Relation {
    pub(super) node: Box<Node>,
    /// The operator's name and detail in EXPLAIN. `None` for an operator that only serves the next operator.
    label: Option<(String, String)>,
    pub(super) output: Output,
}

pub(super) enum Node {
    /// The records of a topic.
    Scan(Scan),
    /// The records of a subquery's result, with the columns that a source would have.
    Subquery(Relation, Projection, Columns),
    /// Turns records into the table that they update. The name is that of the table's store, if it needs a store.
    Materialize(Relation, Option<String>),
    Filter(Relation, Compiled),
    Explode(Relation, Explode),
    Rekey(Relation, Arc<Rekey>),
    /// Sends the records through the internal topic of this name.
    Repartition(Relation, String, Route),
    Join(Box<Join>),
    Aggregate(Relation, Aggregation),
    Rank(Relation, Arc<Ranking>),
}

/// How records pass through a repartition topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    ByKey,
    /// Also drops an update of a table that another partition of the input has superseded.
    LatestUpdates,
    /// Sends all records to one partition. Stream time advances only in a partition that gets records, so results that
    /// wait for stream time must share a partition.
    OnePartition,
}

/// What a record does to the rows before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Changes {
    /// Each record adds a row: the relation is a stream.
    Append,
    /// Each record replaces or deletes the row of its key: the relation is a table.
    Update,
}

/// The time attribute, by which windows and joins order the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Time {
    RecordTimestamp,
    Column(String),
    /// The time of the input record that caused the result.
    Derived,
}

/// A key column.
#[derive(Clone, Debug)]
pub(crate) struct KeyColumn {
    /// The expressions that equal this column. The first candidate that is selected gives the column its name.
    pub(crate) candidates: Vec<Expression>,
    /// Further expressions that equal this column, but never give it a name.
    pub(crate) equal: Vec<Expression>,
    /// The expressions in `candidates` and `equal` that are null, unlike the key, where an outer join has found no
    /// match. This list is also non-empty if the key itself can be missing.
    pub(crate) optional: Vec<Expression>,
    pub(crate) kind: SqlType,
}

impl KeyColumn {
    pub(super) fn new(value: Expression, kind: SqlType) -> Self {
        Self { candidates: vec![value], equal: Vec::new(), optional: Vec::new(), kind }
    }

    pub(super) fn is(&self, value: &Expression) -> bool {
        self.candidates.contains(value) || self.equal.contains(value)
    }
}

/// The properties of an operator's output.
#[derive(Clone)]
pub(super) struct Output {
    pub(super) scope: Scope,
    pub(super) keys: Vec<KeyColumn>,
    pub(super) changes: Changes,
    pub(super) time: Time,
    /// By how much a row's time can exceed the ROWTIME of one of its sources, after joins of streams.
    pub(super) time_spread: i64,
    /// For how much event time the query's own outer joins hold a row back.
    pub(super) delay: i64,
    /// Whether the rows have passed a foreign-key join, for which no other input waits.
    pub(super) is_unordered: bool,
    pub(super) windowing: Option<Windowing>,
    pub(super) partitioning: Partitioning,
    /// Where the default partitioner would put the keys. Unknown for the result of a subquery.
    pub(super) placement: Option<Placement>,
    /// The formats and the partition count of the first source, which results inherit.
    pub(super) key: Encoding,
    pub(super) value: Encoding,
    pub(super) partitions: Option<i32>,
    /// Whether PARTITION BY has changed the key.
    pub(super) is_partitioned: bool,
}

impl Output {
    /// Returns the key columns set by PARTITION BY, if any.
    pub(super) fn new_keys(&self) -> Option<&[KeyColumn]> {
        self.is_partitioned.then_some(&self.keys)
    }

    pub(super) fn is_table(&self) -> bool {
        self.changes == Changes::Update
    }

    /// Returns whether these expressions are the key.
    pub(super) fn has_keys(&self, keys: &[Expression]) -> bool {
        self.keys.len() == keys.len() && self.keys.iter().zip(keys).all(|(known, key)| known.is(key))
    }
}

impl Relation {
    pub(super) fn new(node: Node, output: Output) -> Self {
        Self { node: Box::new(node), label: None, output }
    }

    /// Adds an operator whose output has the same properties, until the caller changes them.
    pub(super) fn then(self, node: impl FnOnce(Self) -> Node) -> Self {
        let output = self.output.clone();
        Self::new(node(self), output)
    }

    /// Makes the source of a stream report its records with a null value. Called for an operator that drops such
    /// records.
    pub(super) fn count_null_values(&mut self) {
        match &mut *self.node {
            _ if self.output.is_table() => {}
            Node::Scan(scan) => scan.columns.counts_null_values = true,
            Node::Subquery(_, _, columns) => columns.counts_null_values = true,
            _ => {}
        }
    }

    pub(super) fn labeled(self, operator: &str, detail: String) -> Self {
        Self { label: Some((operator.to_owned(), detail)), ..self }
    }

    pub(super) fn outline(&self) -> Step {
        let mut inputs = match &*self.node {
            Node::Scan(_) => Vec::new(),
            Node::Subquery(input, projection, _) => vec![projection.outline(input)],
            Node::Join(join) => join.sides.iter().map(Self::outline).collect(),
            Node::Materialize(input, _)
            | Node::Filter(input, _)
            | Node::Explode(input, _)
            | Node::Rekey(input, _)
            | Node::Repartition(input, ..)
            | Node::Aggregate(input, _)
            | Node::Rank(input, _) => vec![input.outline()],
        };
        match &self.label {
            Some((operator, detail)) => Step::new(operator, detail.clone(), inputs),
            None => inputs.pop().expect("an operator without a label has an input"),
        }
    }
}
