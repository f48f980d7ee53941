//! Every scenario, played against an in-process node, must have the outcome recorded from Apache Kafka.

use std::path::PathBuf;

use scenarios::{files, play};

/// The maximum number of differences that are printed.
const SHOWN: usize = 10;

#[test]
fn ottla_answers_as_apache_kafka_does() {
    let files = files::read(&["groups", "settings", "transactions"].map(PathBuf::from)).unwrap();
    let results = play::simulated(&files);
    let pending: Vec<&str> =
        include_str!("../pending.txt").lines().filter(|line| !line.starts_with('#')).collect();
    let mut open = vec![false; pending.len()];
    let mut differences = Vec::new();
    for result in &results {
        let Some(difference) = play::difference(&files, result) else { continue };
        let name = play::name(&files, result.0);
        match pending.iter().position(|line| covers(line, &name)) {
            Some(place) => open[place] = true,
            None => differences.push(difference),
        }
    }
    println!("{} scenarios, {} differ unexpectedly", results.len(), differences.len());
    assert!(differences.is_empty(), "{}", differences[..SHOWN.min(differences.len())].join("\n"));
    let done: Vec<_> =
        pending.iter().zip(open).filter(|(_, is_open)| !is_open).map(|(line, _)| line).collect();
    assert!(done.is_empty(), "these match now and must be removed from pending.txt: {done:#?}");
}

/// Whether a line of `pending.txt` covers this scenario.
fn covers(line: &str, name: &str) -> bool {
    name.strip_prefix(line).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ':']))
}
