//! Runs ksqlDB's public conformance cases: on the test driver, and over HTTP on a real server with 1 and 4 partitions.
//!
//! The cases are not part of the project. They are read from `SQL_CASES`, by default `ksql` among [`testkit::cases`]. The server runs
//! a fixed sample, or every `SQL_CASES_STRIDE`th case. `SQL_CASES_ONLY` selects cases by name and prints their failures in full.

mod cases;
mod compare;
mod fuzz;
pub(crate) mod memory;
mod rest;
mod run;
mod server;
mod udfs;

use base::sync::Mutex;
use cases::Case;
use run::Failure;

/// The cases that do not pass or do not apply, each below its reason.
const DIFFERENCES: &str = include_str!("../../testdata/differences.txt");
/// Refusals that ksqlDB words differently.
const REFUSALS: &str = include_str!("../../testdata/refusals.txt");

#[test]
fn conformance_on_the_driver() {
    testkit::long_test!(Sql);
    check("driver", 1, |case| if case.is_rest { rest::attempt(case) } else { run::attempt(case) });
}

#[test]
fn conformance_on_a_server_with_one_partition() {
    testkit::long_test!(Sql);
    on_server("server-1", 1);
}

#[test]
fn conformance_on_a_server_with_four_partitions() {
    testkit::long_test!(Sql);
    on_server("server-4", 4);
}

fn on_server(target: &str, partitions: i32) {
    let Some(_) = testkit::ottla_binary() else { return };
    let stride = std::env::var("SQL_CASES_STRIDE").map_or(29, |stride| stride.parse().unwrap());
    check(target, stride, |case| server::attempt(case, partitions));
}

/// Whether a section `[kind target…]` of the differences has this case.
fn is_listed(kind: &str, target: &str, name: &str) -> bool {
    let mut sections = DIFFERENCES.split("\n[").filter_map(|section| section.split_once(']'));
    sections.any(|(head, body)| {
        head.starts_with(kind) && head.contains(target) && body.lines().any(|line| line == name)
    })
}

fn check(target: &str, stride: usize, attempt: impl Fn(&Case) -> Result<(), Failure> + Sync) {
    let Some(folder) = std::env::var_os("SQL_CASES").map(Into::into).or_else(|| testkit::cases("ksql"))
    else {
        return;
    };
    let only = std::env::var("SQL_CASES_ONLY").ok();
    let all = ["query-validation-tests", "rest-query-validation-tests"]
        .into_iter()
        .flat_map(|name| cases::load(&format!("{}/{name}", folder.display())));
    let chosen = all.enumerate().filter(|(index, case)| {
        only.as_ref()
            .map_or(index % stride == 0, |only| only.split('|').any(|part| case.title().contains(part)))
    });
    let (excluded, cases): (Vec<_>, Vec<_>) =
        chosen.map(|(_, case)| case).partition(|case| is_listed("excluded", target, &case.title()));
    let (queue, failed) = (Mutex::new(cases.iter()), Mutex::new(Vec::new()));
    let differs = |case: &Case| is_listed("differs", target, &case.title());
    let work = || {
        for case in std::iter::from_fn(|| queue.lock().next()) {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| attempt(case)));
            let has_panicked = result.is_err();
            let verdict = judge(case, result.unwrap_or_else(|_| Err("PANIC".to_owned().into())));
            let (why, is_known) = match (verdict, differs(case)) {
                (Ok(()), false) => continue,
                (Err(_), true) if !has_panicked => continue,
                (Ok(()), true) => ("it passes, but is listed as different".to_owned(), false),
                (Err(why), _) => (why, is_listed("fails", target, &case.title())),
            };
            if only.is_some() {
                println!("{}\n{why}", case.statements.join("\n"));
            }
            if !is_known {
                println!("UNLISTED {target} {} | {}", case.title(), why.lines().next().unwrap_or_default());
            }
            failed.lock().push(is_known);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            std::thread::Builder::new().stack_size(crate::STACK_BYTES).spawn_scoped(scope, work).unwrap();
        }
    });
    let different = cases.iter().filter(|case| differs(case)).count();
    let (failed, count) = (failed.into_inner(), cases.len() - different);
    let passed = count.saturating_sub(failed.len());
    println!(
        "{target}: {passed} of {count} pass; {different} differ on purpose; {} do not apply",
        excluded.len()
    );
    assert!(
        !cases.is_empty() && !failed.contains(&false),
        "testdata/differences.txt has no reason for the cases marked UNLISTED"
    );
    assert!(stride > 1 || only.is_some() || failed.len() * 50 <= count, "less than 98 % pass");
}

fn judge(case: &Case, result: Result<(), Failure>) -> Result<(), String> {
    match (&case.error, result) {
        (Some(expected), Err(Failure { error: Some(error), .. })) => {
            let (expected, found) = (words(expected), words(&error.message));
            if is_same_reason(&expected, &found) {
                Ok(())
            } else {
                Err(format!("REASON {expected} => {found}"))
            }
        }
        (Some(expected), Ok(())) => Err(format!("not refused: {expected}")),
        (_, result) => result.map_err(|failure| failure.text),
    }
}

/// Lower case, without punctuation.
fn words(text: &str) -> String {
    text.to_lowercase()
        .split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Our message has the expected one, or six consecutive words of it, or the pair is listed.
fn is_same_reason(expected: &str, found: &str) -> bool {
    let all: Vec<_> = expected.split(' ').collect();
    let mut pairs = REFUSALS.lines().filter_map(|line| line.split_once(" => "));
    all.windows(all.len().min(6)).any(|run| found.contains(&run.join(" ")))
        || pairs.any(|(theirs, ours)| expected.contains(theirs) && found.contains(ours))
}
