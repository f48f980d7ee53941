//! The notices with which CREATE reports the state and the work that a view will need.

use std::collections::BTreeSet;

use standard_sql::Error;
use standard_sql::views::{Aggregate, Operator, Plan, Step};

use super::View;
use super::statement::Index;

fn keeps_values(plan: &Plan, operator: &Operator, function: &Aggregate) -> bool {
    let may_retract = operator.inputs.iter().any(|input| !plan.operators[*input].only_appends);
    match function {
        Aggregate::Min | Aggregate::Max => may_retract,
        _ => matches!(function, Aggregate::List(_)),
    }
}

/// Describes the state of a plan that grows without limit, because it is kept for the rows of a stream and never
/// expires.
fn growing_state(plan: &Plan) -> BTreeSet<&'static str> {
    let mut parts = BTreeSet::new();
    // Whether the rows of each operator come from a stream, and do not expire.
    let mut grows: Vec<bool> = Vec::new();

    for operator in &plan.operators {
        let mut inputs = operator.inputs.iter().enumerate();
        let keeps_growing_input =
            inputs.any(|(side, input)| grows[*input] && operator.expiry(side).is_none());
        grows.push(match &operator.step {
            Step::Scan { .. } => operator.only_appends,
            Step::Recent { .. } | Step::Aggregate(_) | Step::TopN(_) => false,
            _ => operator.inputs.iter().any(|input| grows[*input]),
        });

        parts.extend(match &operator.step {
            _ if !keeps_growing_input => None,
            Step::Join(_) => Some("each joined row of a stream"),
            Step::Window(_) => Some("each row of a stream"),
            Step::Clock(clock) if !clock.only_rises => Some("each row of a stream"),
            Step::Aggregate(calls)
                if calls
                    .iter()
                    .any(|call| call.is_distinct || keeps_values(plan, operator, &call.function)) =>
            {
                Some("each distinct value")
            }

            // An aggregate with more output columns than calls has grouping keys.
            Step::Aggregate(calls) if calls.len() < operator.types.len() => Some("each group"),
            Step::TopN(top) if !top.partition.is_empty() => Some("each group"),
            _ => None,
        });
    }
    parts
}

/// Describes what a single change can make a plan read and rewrite, where that is far more than the changed rows.
fn costly_changes(plan: &Plan) -> BTreeSet<&'static str> {
    let mut parts = BTreeSet::new();
    // Whether each operator has one row, or only constant ones.
    let mut is_small: Vec<bool> = Vec::new();

    for operator in &plan.operators {
        let mut small_inputs = operator.inputs.iter().map(|input| is_small[*input]);
        parts.extend(match &operator.step {
            // `keys[0]` are the left side's key columns.
            Step::Join(join) if join.keys[0].is_empty() && !small_inputs.clone().any(|is_small| is_small) => {
                Some("all rows of the other side of a join without an equality")
            }
            Step::Window(window) if window.partition.is_empty() => Some("all rows of a window function"),
            Step::Window(_) => Some("all rows of its partition of a window function"),
            Step::Aggregate(calls)
                if calls.iter().any(
                    |call| matches!(&call.function, Aggregate::List(list) if list.only_item.is_none()),
                ) =>
            {
                Some("all items of its group's list")
            }
            _ => None,
        });

        is_small.push(match &operator.step {
            Step::Scan { .. } => false,

            // An aggregate whose only output columns are its calls has no grouping keys, and so has one row.
            Step::Aggregate(calls) if calls.len() == operator.types.len() => true,
            Step::TopN(top) if top.partition.is_empty() && top.limit == 1 => true,
            _ => small_inputs.all(|is_small| is_small),
        });
    }
    parts
}

/// Returns the columns from which a plan takes the event times of its streams.
fn event_times(plan: &Plan) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for operator in &plan.operators {
        if let Step::Watermark(time) = &operator.step
            && let Step::Scan { columns, .. } = &plan.operators[operator.inputs[0]].step
        {
            names.extend(time.columns().map(|column| &*columns[column]));
        }
    }
    names
}

pub(crate) fn notices(plan: &Plan) -> impl Iterator<Item = String> {
    let sentence = |start: &str, parts: BTreeSet<&str>| {
        (!parts.is_empty()).then(|| format!("{start} {}.", Vec::from_iter(parts).join(" and ")))
    };
    let all = [
        sentence("It leaves out and counts the records that are late by their", event_times(plan)),
        sentence("Its state grows with", growing_state(plan)),
        sentence("One change can read and rewrite", costly_changes(plan)),
    ];
    all.into_iter().flatten()
}

/// Returns the notice for CREATE INDEX, which builds nothing. The notice says whether the view's key serves as that
/// index.
pub(crate) fn index_notice(view: &View, index: &Index) -> standard_sql::Result<String> {
    if let Some(name) =
        index.columns.iter().find(|name| view.columns.iter().all(|column| column.name != **name))
    {
        return Err(Error::new("42703", format!("column \"{name}\" of {} does not exist", view.name)));
    }

    let name = &view.name;
    if view.own_topic().is_none() {
        return not_built(index, format!("{name} is a plain view, so each query computes it"));
    }
    let Some(key) = view.key().filter(|_| !view.only_appends()) else {
        return not_built(index, format!("{name} has no key, so each query scans it"));
    };

    let key = Vec::from_iter(key.iter().map(|column| view.columns[*column].name.clone()));
    let listed = key.join(", ");
    if index.columns.is_empty() || key.iter().all(|column| index.columns.contains(column)) {
        return Ok(format!("{name} needs no index: it is looked up by its key ({listed})."));
    }
    not_built(index, format!("a query of {name} scans it, unless it gives the whole key ({listed})"))
}

fn not_built(index: &Index, consequence: String) -> standard_sql::Result<String> {
    if index.is_unique {
        return Err(Error::new(
            "0A000",
            "only the key of a table or a view is unique, and there are no other indexes",
        ));
    }
    Ok(format!(
        "No index is built: {consequence}. For lookups, create a materialized view that groups by these columns."
    ))
}
