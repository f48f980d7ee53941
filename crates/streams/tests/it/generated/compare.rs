//! Compares the output of a case with the model's results.

use std::collections::{BTreeMap, BTreeSet};

use super::functions::is_closing;
use super::plan::{Emit, End, Plan, Windows};

type Results = Vec<(String, String)>;

/// Returns the number of results, or the first differences. `output` is in offset order for each key.
pub(crate) fn compare(
    plan: &Plan,
    expected: Results,
    output: Vec<(String, Option<String>)>,
) -> Result<usize, String> {
    let (expected, actual) = (normalized(expected), normalized(results(plan, output)));
    let (missing, unexpected) = if plan.may_repeat() {
        (
            contributions(plan, &expected).difference(&contributions(plan, &actual)).cloned().collect(),
            Vec::new(),
        )
    } else {
        (surplus(&expected, &actual), surplus(&actual, &expected))
    };
    if missing.is_empty() && unexpected.is_empty() {
        return Ok(expected.len());
    }
    let first = |rows: &Results| {
        let shown: Vec<_> = rows.iter().take(3).map(|(key, value)| format!("{key}={value:.100}")).collect();
        format!("{} [{}]", rows.len(), shown.join(" "))
    };
    Err(format!(
        "of {} results, missing {}, unexpected {}",
        expected.len(),
        first(&missing),
        first(&unexpected)
    ))
}

/// Every record of a stream is a result, and so is every final result of a window. Of a table, only the last are.
fn results(plan: &Plan, output: Vec<(String, Option<String>)>) -> Results {
    let is_stream = match plan.end {
        End::Stream => true,
        End::Windowed { emit, regroups, .. } => emit != Emit::Updates && !regroups && !plan.may_repeat(),
        End::Aggregate { .. } | End::Tables { .. } => false,
    };
    if is_stream {
        return output
            .into_iter()
            .map(|(key, value)| (key, value.unwrap_or_else(|| "null".to_owned())))
            .collect();
    }
    let table: BTreeMap<_, _> = output.into_iter().collect();
    // A group whose rows have all been subtracted is empty.
    table
        .into_iter()
        .filter_map(|(key, value)| Some((key, value.filter(|value| !value.is_empty())?)))
        .collect()
}

/// Removes the results of closing records, and sorts the items of each aggregate.
fn normalized(results: Results) -> Results {
    let sorted = |(key, value): (String, String)| {
        let mut items: Vec<_> = value.split(',').collect();
        items.sort_unstable();
        (key, items.join(","))
    };
    results.into_iter().filter(|(key, _)| !is_closing(key)).map(sorted).collect()
}

/// The results that are more often in `results` than in `other`.
fn surplus(results: &Results, other: &Results) -> Results {
    let mut counts = BTreeMap::<_, isize>::new();
    results.iter().for_each(|row| *counts.entry(row).or_default() += 1);
    other.iter().for_each(|row| *counts.entry(row).or_default() -= 1);
    counts.into_iter().filter(|(_, count)| *count > 0).map(|(row, _)| row.clone()).collect()
}

/// The records in each result, without what a repeat may change: the version of a joined table row, and the bounds
/// of a session.
fn contributions(plan: &Plan, results: &Results) -> BTreeSet<(String, String)> {
    let is_session = matches!(plan.end, End::Windowed { windows: Windows::Session(_), .. });
    let mut all = BTreeSet::new();
    for (key, value) in results {
        let key = key.split_once('@').filter(|_| is_session).map_or(key.as_str(), |(key, _)| key);
        for item in value.split(',') {
            let item = item.split_once('~').map_or(item.to_owned(), |(before, row)| {
                format!("{before}{}", row.find(['+', '^']).map_or("", |end| &row[end..]))
            });
            all.insert((key.to_owned(), item));
        }
    }
    all
}
