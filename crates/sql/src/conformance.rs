//! Runs the public conformance cases of SQL over streams on the test driver: statements, records in, records out.
//!
//! The cases are no part of the project. `SQL_CASES` names the folder that has them; without it the test is skipped.
//! `SQL_CASES_ONLY` chooses cases whose file or name has this text, and shows each failure whole.

mod cases;
mod compare;
mod memory;
mod rest;
mod run;

use std::collections::BTreeMap;

use cases::Case;

/// The cases that do not pass, each below its reason.
const DIFFERENCES: &str = include_str!("../testdata/differences.txt");

/// What became of a case.
enum Outcome {
    Passed,
    Failed(String),
}

#[test]
fn conformance() {
    let Ok(folder) = std::env::var("SQL_CASES") else {
        println!("SKIPPED: SQL_CASES does not name the folder of the public cases");
        return;
    };
    let only = std::env::var("SQL_CASES_ONLY").ok();
    let all = check(&cases::load(&format!("{folder}/query-validation-tests")), only.as_deref(), run::run);
    let rest =
        check(&cases::load(&format!("{folder}/rest-query-validation-tests")), only.as_deref(), rest::run);
    if only.is_none() {
        assert!(all.0 >= 95.0 && all.1 >= 95.0, "too few of the cases pass: {all:?}");
        assert!(rest.0 >= 95.0 && rest.1 >= 95.0, "too few of the REST cases pass: {rest:?}");
    }
}

/// Runs all cases and gives the shares of results and refusals that are right, in percent.
fn check(cases: &[Case], only: Option<&str>, run: fn(&Case) -> Outcome) -> (f64, f64) {
    let mut files: BTreeMap<String, [usize; 4]> = BTreeMap::new();
    let mut causes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut unexplained = Vec::new();
    for case in cases {
        let name = format!("{}: {}", case.file, case.name);
        if only.is_some_and(|only| !name.contains(only)) {
            continue;
        }
        let counts = files.entry(case.file.clone()).or_default();
        let positive = usize::from(case.error.is_some()) * 2;
        counts[positive + 1] += 1;
        match guarded(case, run) {
            Outcome::Passed => counts[positive] += 1,
            Outcome::Failed(why) => {
                if only.is_some() {
                    println!("--- {name}\n{}\n{why}", case.statements.join("\n"));
                }
                if !DIFFERENCES.lines().any(|line| line == name.trim()) {
                    unexplained.push(name.clone());
                }
                let first = why.lines().next().unwrap_or_default();
                causes.entry(cause(first)).or_default().push(format!("{name} | {first}"));
            }
        }
    }
    let shares = report(&files, &causes);
    assert!(unexplained.is_empty(), "testdata/differences.txt has no reason for {unexplained:#?}");
    shares
}

/// A panic is a failure of its case alone.
fn guarded(case: &Case, run: fn(&Case) -> Outcome) -> Outcome {
    let run = std::panic::AssertUnwindSafe(|| run(case));
    std::panic::catch_unwind(run).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Outcome::Failed(format!("PANIC {}", text.unwrap_or_default()))
    })
}

/// The message without what differs from case to case.
fn cause(message: &str) -> String {
    let words = message
        .split(' ')
        .filter(|word| !word.contains(|c: char| c.is_ascii_digit() || "'`\"{[(".contains(c)));
    words.take(7).collect::<Vec<_>>().join(" ")
}

fn report(files: &BTreeMap<String, [usize; 4]>, causes: &BTreeMap<String, Vec<String>>) -> (f64, f64) {
    let mut sums = [0; 4];
    println!("{:32} {:>10} {:>10}", "file", "results", "refusals");
    for (file, counts) in files {
        let [good, all, refused, errors] = counts;
        if good < all || refused < errors {
            println!("{file:32} {:>10} {:>10}", format!("{good}/{all}"), format!("{refused}/{errors}"));
        }
        sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    let mut causes: Vec<_> = causes.iter().collect();
    causes.sort_by_key(|(_, cases)| std::cmp::Reverse(cases.len()));
    for (cause, cases) in causes {
        println!("\n{:4} {cause}", cases.len());
        cases
            .iter()
            .take(6)
            .for_each(|case| println!("       {}", case.chars().take(230).collect::<String>()));
    }
    let share = |good: usize, all: usize| 100.0 * good as f64 / all.max(1) as f64;
    println!("\nresults: {}/{} ({:.1} %)", sums[0], sums[1], share(sums[0], sums[1]));
    println!("refusals: {}/{} ({:.1} %)", sums[2], sums[3], share(sums[2], sums[3]));
    (share(sums[0], sums[1]), share(sums[2], sums[3]))
}
