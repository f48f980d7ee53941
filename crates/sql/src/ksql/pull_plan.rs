//! The logical plan of a query over the data that exists now.
//!
//! ```text
//! syntax ──► bind (names and types) ──► optimize (filters, bounds and columns move to the scans) ──► pull_executor
//! ```
//! Expressions refer to the slots of their operator's input. A column that nothing uses keeps its slot and is null.

mod bind;
mod explain;
mod information_schema;
mod optimize;
mod parameters;
mod scan_bounds;

use std::ops::RangeInclusive;
use std::sync::Arc;

pub(crate) use bind::bind;
pub(crate) use information_schema::Visible;

use crate::data::schema::Schema;
use crate::data::sort_key::Order;
use crate::data::value::Value;
use crate::error::Result;
use crate::ksql::catalog::{Catalog, Source};
use crate::ksql::streaming_query::Scope;
use crate::ksql::streaming_query::aggregate_calls::{Totals, Used};
use crate::ksql::streaming_query::explode::Explode;
use crate::settings::Properties;
use crate::syntax::expression::{Expression, Over};
use crate::syntax::statement::{JoinKind, Kind, Query, WindowKind};

/// An operator with the columns that it returns.
pub(crate) struct Plan {
    pub(crate) node: Box<Node>,
    pub(crate) scope: Scope,
}

pub(crate) enum Node {
    Scan(Scan),
    Values(Vec<Vec<Value>>),
    /// All conditions must hold.
    Filter(Plan, Vec<Expression>),
    Project(Plan, Vec<Expression>),
    Explode(Plan, Arc<Explode>),
    Aggregate(Plan, Aggregation),
    /// Appends the column of a window function.
    Over(Plan, Box<Over>, WindowFunction),
    Join(Join),
    Distinct(Plan),
    /// Sorts the input. Only the first `top` rows of the result are read.
    Sort {
        input: Plan,
        keys: Vec<(usize, Order)>,
        top: usize,
    },
    Limit {
        input: Plan,
        offset: usize,
        count: usize,
    },
}

/// Reads a stream's topic or a table's rows. The bounds only save work: the filter above the scan still applies.
pub(crate) struct Scan {
    pub(crate) source: Arc<Source>,
    /// For each slot, whether it is decoded.
    pub(crate) used: Vec<bool>,
    /// The only keys of a table that can match.
    pub(crate) keys: Option<Vec<Vec<Value>>>,
    pub(crate) partitions: RangeInclusive<i64>,
    pub(crate) offsets: RangeInclusive<i64>,
    pub(crate) timestamps: RangeInclusive<i64>,
}

impl Scan {
    /// Returns a scan of all rows that decodes only the given slots.
    pub(crate) fn of_slots(source: Arc<Source>, slots: &[usize]) -> Self {
        let mut used =
            vec![false; crate::ksql::streaming_query::Columns::of(&source, &source.name).1.0.len()];
        slots.iter().for_each(|slot| used[*slot] = true);
        Self { source, used, keys: None, partitions: UNBOUNDED, offsets: UNBOUNDED, timestamps: UNBOUNDED }
    }
}

pub(crate) const UNBOUNDED: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// A GROUP BY or a global aggregate. Each output row has the results of the aggregates, the window's bounds if any,
/// and the groups.
pub(crate) struct Aggregation {
    pub(crate) groups: Vec<Expression>,
    pub(crate) totals: Totals,
    /// The window, and the slot of ROWTIME.
    pub(crate) window: Option<(WindowKind, usize)>,
    /// Whether the query has no GROUP BY.
    pub(crate) is_global: bool,
}

pub(crate) enum WindowFunction {
    RowNumber,
    Rank,
    DenseRank,
    /// LAG and LEAD.
    Neighbor {
        is_lead: bool,
    },
    FirstValue,
    LastValue,
    Aggregate(Used),
}

/// A join. Each output row has the columns of the left side, then those of the right side.
pub(crate) struct Join {
    pub(crate) left: Plan,
    pub(crate) right: Plan,
    pub(crate) kind: JoinKind,
    /// Pairs that must be equal, each over its own side.
    pub(crate) keys: Vec<(Expression, Expression)>,
    /// The other conditions of a match, over both sides.
    pub(crate) conditions: Vec<Expression>,
}

impl Join {
    /// Whether the unmatched rows of the left and of the right side are returned.
    pub(crate) fn preserves(&self) -> (bool, bool) {
        (
            matches!(self.kind, JoinKind::Left | JoinKind::Full),
            matches!(self.kind, JoinKind::Right | JoinKind::Full),
        )
    }
}

impl Node {
    /// The name of an operator that keeps rows, and therefore runs on DataFusion.
    pub(crate) fn analytical_clause(&self) -> Option<&'static str> {
        Some(match self {
            Self::Aggregate(..) => "GROUP BY or an aggregate function",
            Self::Over(..) => "OVER",
            Self::Join(_) => "JOIN",
            Self::Distinct(_) => "DISTINCT",
            Self::Sort { .. } => "ORDER BY",
            _ => return None,
        })
    }
}

impl Plan {
    fn new(node: Node, scope: Scope) -> Self {
        Self { node: Box::new(node), scope }
    }

    /// Adds an operator that returns the same columns.
    fn then(self, node: impl FnOnce(Self) -> Node) -> Self {
        let scope = self.scope.clone();
        Self::new(node(self), scope)
    }

    pub(crate) fn inputs(&self) -> Vec<&Self> {
        match &*self.node {
            Node::Scan(_) | Node::Values(_) => Vec::new(),
            Node::Join(join) => vec![&join.left, &join.right],
            Node::Filter(input, _)
            | Node::Project(input, _)
            | Node::Explode(input, _)
            | Node::Aggregate(input, _)
            | Node::Over(input, ..)
            | Node::Distinct(input)
            | Node::Sort { input, .. }
            | Node::Limit { input, .. } => vec![input],
        }
    }

    /// All operators, each before its inputs.
    pub(crate) fn nodes(&self) -> Vec<&Node> {
        let (mut found, mut pending) = (Vec::new(), vec![self]);
        while let Some(plan) = pending.pop() {
            found.push(&*plan.node);
            pending.extend(plan.inputs().into_iter().rev());
        }
        found
    }

    pub(crate) fn scans(&self) -> Vec<&Scan> {
        self.nodes()
            .into_iter()
            .filter_map(|node| if let Node::Scan(scan) = node { Some(scan) } else { None })
            .collect()
    }

    /// Whether the plan's first source is a stream.
    pub(crate) fn reads_stream(&self) -> bool {
        self.scans().first().is_some_and(|scan| scan.source.kind == Kind::Stream)
    }
}

/// Plans a query, and returns the columns of its result too.
pub(crate) fn plan(
    query: &Query,
    catalog: &Catalog,
    properties: &Properties,
    visible: Visible<'_>,
) -> Result<(Plan, Schema)> {
    let (plan, schema) = bind(query, catalog, properties, visible)?;
    Ok((optimize::optimize(plan, properties)?, schema))
}
