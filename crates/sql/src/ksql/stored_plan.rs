//! A plan as a tree of operators, for EXPLAIN and for the command topic.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::plan_version::PlanVersion;
use crate::syntax::statement::WindowKind;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    operator: String,
    detail: String,
    inputs: Vec<Step>,
}

impl Step {
    pub(crate) fn new(operator: &str, detail: String, inputs: Vec<Self>) -> Self {
        Self { operator: operator.to_owned(), detail, inputs }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, indent: usize) -> fmt::Result {
        let colon = if self.detail.is_empty() { "" } else { ": " };
        writeln!(f, "{:indent$}{}{colon}{}", "", self.operator, self.detail)?;
        self.inputs.iter().try_for_each(|input| input.write(f, indent + 2))
    }
}

/// One line per operator, with its inputs indented below it.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}

/// The detail of an Aggregate step.
pub(crate) fn aggregation(calls: &[String], groups: &[String], window: Option<WindowKind>) -> String {
    let by = if groups.is_empty() { String::new() } else { format!(" by {}", groups.join(", ")) };
    let window = window.map(|window| match window {
        WindowKind::Tumbling { size } => format!(" in tumbling windows of {size} ms"),
        WindowKind::Hopping { size, advance } => format!(" in windows of {size} ms every {advance} ms"),
        WindowKind::Session { gap } => format!(" in sessions with a gap of {gap} ms"),
    });
    format!("{}{by}{}", calls.join(", "), window.unwrap_or_default())
}

/// The plan of a persistent query, as it is stored with its statement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredPlan {
    pub(crate) version: u32,
    /// How many queries were numbered before this query. A query's id names its consumer group, topics and files, so
    /// the id must not depend on whether an earlier statement can still be executed.
    pub(crate) queries_before: usize,
    pub(crate) operators: Vec<String>,
    /// The names of the query's stores and topics, sorted.
    pub(crate) state: Vec<String>,
}

impl StoredPlan {
    pub(crate) fn new(planned: &crate::ksql::streaming_query::Planned, queries_before: usize) -> Self {
        let (outline, topology) = (&planned.outline, &planned.topology);

        // The names of the stores and topics are parsed from the topology's description.
        let description = topology.describe();
        let mut state = Vec::new();
        for (start, end, kind) in
            [("(stores: [", ']', "store"), ("(topics: [", ']', "topic"), ("(topic: ", ')', "topic")]
        {
            let lists = description.split(start).skip(1).filter_map(|rest| Some(rest.split_once(end)?.0));
            let names = lists.flat_map(|list| list.split(", ")).filter(|name| !name.is_empty());
            state.extend(names.map(|name| format!("{kind} {name}")));
        }
        state.sort();
        state.dedup();

        Self {
            version: planned.version.0,
            queries_before,
            operators: outline.to_string().lines().map(str::to_owned).collect(),
            state,
        }
    }

    /// Checks that the statement, as it was just planned, continues with the state of this plan.
    pub(crate) fn check_continued_by(&self, current: &Self) -> Result<()> {
        let PlanVersion(latest) = PlanVersion::LATEST;
        if self.version > latest {
            return Err(Error::statement(format!(
                "Its plan has version {}, and this server knows {latest}. Upgrade the server.",
                self.version
            )));
        }
        if self.state != current.state {
            return Err(Error::statement(format!(
                "It was planned with [{}], but would now use [{}]. It is not started, so that its state stays intact.",
                self.state.join(", "),
                current.state.join(", ")
            )));
        }
        Ok(())
    }
}
