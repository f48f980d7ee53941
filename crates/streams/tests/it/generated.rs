//! Runs generated topologies on a real node, through restarts, kills, scaling and resets, and compares their
//! results with a model that shares no code with `streams`.
//!
//! ```text
//! OTTLA_LONG=streams OTTLA_SEEDS=0..300 cargo it streams generated -- --nocapture
//! ```
//! | Variable | Default | Effect |
//! |---|---|---|
//! | `OTTLA_SEEDS` | a sample | Seeds and ranges of seeds, separated by commas. |
//! | `OTTLA_CONCURRENCY` | 4 | How many cases run at once. They share one node. |
//! | `OTTLA_WITHOUT` | | Removes some of `async,slow,restart,kill,scale,reset` from the cases, to narrow a failure down. |
//!
//! # Why a case has one right result
//!
//! - A task merges its inputs by the timestamps of their next records, and no two records have the same
//!   timestamp. The merge is defined only for records that exist, so input is written in phases: each when the
//!   previous one is committed, and while no instance runs, unless order across partitions cannot matter.
//! - Stream time is per task, and a record is late by its task's stream time. Neither depends on the instance
//!   that runs the task, so the model knows nothing of restarts, kills, scaling, or the latency of operators.
//! - Order across a repartition holds on one thread or with `task.colocation=true`, and for ordered input. If a
//!   window or a join follows a repartition, each phase is therefore sorted. It still has records that are late
//!   by the stream time of the previous phases.
//! - The model reports the records whose effect the manual leaves open, and they are removed from the input.
//! - A reset makes all earlier input one backlog, so it falls into the first phase. Only later output counts.
//! - The last phase has closing records, far ahead in event time, for every partition of every sub-topology.
//!   They flush final results and unmatched records. Their own results are ignored.
//!
//! Each value lists the input records that it was made from. Results must equal the model's, except after a kill
//! under at-least-once: then every record that the model has in a result must be in that result.

mod cluster;
mod compare;
mod functions;
mod input;
mod instance;
mod model;
mod plan;
mod random;
mod run;
mod topology;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use self::plan::Plan;
use crate::node::Node;

/// Covers each kind of window, a self-join, async operators before joins and windows, kills, scaling and resets. Choose it anew when the generator changes.
const SAMPLE: &str = "1,20,35,104,105,128,145,152,193,203";

fn seeds() -> Vec<u64> {
    let text = std::env::var("OTTLA_SEEDS").unwrap_or_else(|_| SAMPLE.to_owned());
    let number = |text: &str| text.trim().parse::<u64>().expect("OTTLA_SEEDS is like 3,10..20");
    let range = |part: &str| match part.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(part)..number(part) + 1,
    };
    text.split(',').flat_map(range).collect()
}

#[test]
fn generated_topologies_give_the_results_of_the_model() {
    testkit::long_test!(Streams);
    let Some(node) = Node::start() else { return };
    let plans: Vec<_> = seeds().into_iter().map(Plan::generate).collect();
    assert!(!plans.is_empty(), "OTTLA_SEEDS selects no case");
    let concurrency = std::env::var("OTTLA_CONCURRENCY").map_or(4, |text| text.parse().unwrap());
    assert!(concurrency > 0, "OTTLA_CONCURRENCY is 0");
    let (pending, failed) = (Mutex::new(plans.iter()), Mutex::new(Vec::new()));
    let next = || pending.lock().unwrap().next();
    let work = || {
        while let Some(plan) = next() {
            let start = Instant::now();
            // On its own thread, so that a panic fails only this case.
            let outcome = std::thread::scope(|scope| scope.spawn(|| run::check(&node, plan)).join());
            let seconds = start.elapsed().as_secs();
            match outcome.unwrap_or_else(|_| Err("the test panicked".into())) {
                Ok(results) => println!("ok     {plan}: {results} results in {seconds} s"),
                Err(error) => {
                    println!("FAILED {plan}: {error}");
                    failed.lock().unwrap().push(plan.seed);
                }
            }
        }
    };
    std::thread::scope(|scope| (0..concurrency).for_each(|_| drop(scope.spawn(work))));

    let mut failed = failed.into_inner().unwrap();
    failed.sort_unstable();
    let mut counts = BTreeMap::<_, (usize, usize)>::new();
    for plan in &plans {
        for feature in plan.features() {
            let (cases, failures) = counts.entry(feature).or_default();
            *cases += 1;
            *failures += usize::from(failed.contains(&plan.seed));
        }
    }
    println!("{:<28} {:>5} {:>6}", "feature", "cases", "failed");
    for (feature, (cases, failures)) in counts {
        println!("{feature:<28} {cases:>5} {failures:>6}");
    }
    let seeds = failed.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    assert!(failed.is_empty(), "{} of {} cases failed: OTTLA_SEEDS={seeds}", failed.len(), plans.len());
}
