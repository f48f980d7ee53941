//! Runs each demo at a small size. A demo kills a group member and the node, and its exit code says whether
//! the results are correct.
//!
//! `OTTLA_LONG=console BOOTSTRAP_SERVERS=127.0.0.1:9092 cargo it ottla demos` runs them on an existing Ottla or
//! Apache Kafka cluster. Then only a member is killed.

use std::process::Command;

use testkit::ottla_path;

/// Runs a demo, on `cluster` if given, asserts that it succeeds, and returns its output.
fn play(line: &str, cluster: Option<&str>) -> String {
    let mut command = Command::new(ottla_path());
    command.arg("demo").args(line.split(' '));
    if let Some(servers) = cluster {
        command.args(["--bootstrap-server", servers]);
    }
    let ran = command.output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout).into_owned() + &String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{line}: {said}");
    println!("{said}");
    said
}

fn check(line: &str, expect: &str) {
    let cluster = std::env::var("BOOTSTRAP_SERVERS").ok();
    let said = play(line, cluster.as_deref());
    let killed = match (cluster, line.contains("--nodes")) {
        (Some(_), _) => "Killed: member ",
        (None, true) => ", a leader. No partition ",
        (None, false) => " and the node. No partition ",
    };
    for expect in [expect, killed] {
        assert!(said.contains(expect), "{line}: {expect:?} is not in {said}");
    }
}

#[test]
fn every_house_that_draws_too_much_gets_its_sms() {
    check("meters --meters 300 --readings 3 --rate 300 --limit-watts 1000", "exactly as expected");
}

#[test]
fn of_three_nodes_one_is_killed_and_the_others_go_on() {
    testkit::long_test!(Console);
    if std::env::var("BOOTSTRAP_SERVERS").is_err() {
        check(
            "meters --nodes 3 --meters 300 --readings 3 --rate 300 --limit-watts 1000",
            "exactly as expected",
        );
    }
}

#[test]
fn every_invoice_is_stored_once() {
    testkit::long_test!(Console);
    check(
        "invoices --counters 50 --invoices 20 --rate 200",
        "1000 invoices of 50 counters are in the database",
    );
}

#[test]
fn the_last_place_of_every_driver_is_served() {
    testkit::long_test!(Console);
    check("rides --drivers 200 --places 4 --rate 200 --queries 200", "the latest position of each is served");
}

#[test]
fn both_databases_are_equal() {
    testkit::long_test!(Console);
    let said = play("pipeline --rows 2000 --rate 1000", None);
    assert!(said.contains("Killed: the first worker, the node, the second worker."), "{said}");
    assert!(said.contains("Both tables are equal: 2000 rows"), "{said}");
}

#[test]
fn every_log_line_and_every_scrape_is_stored_once() {
    testkit::long_test!(Console);
    for (line, expected) in [
        ("logs --lines 3000 --rate 2000", "all 3000 lines of 9 files"),
        ("metrics --hosts 20 --scrapes 4", "each whole"),
    ] {
        let output = play(line, None);
        assert!(
            output.contains("Killed: the first worker, the node, the second worker.")
                && output.contains(expected),
            "{output}"
        );
    }
}

#[test]
fn every_spammer_is_found() {
    testkit::long_test!(Console);
    let said = play("spam --users 60 --activities 6000 --rate 2000", None);
    assert!(said.contains("Killed: an instance and the node."), "{said}");
    assert!(said.contains("exactly as expected"), "{said}");
}

#[test]
fn every_job_is_done_or_dead_lettered() {
    testkit::long_test!(Console);
    let output = play("jobs --jobs 600 --workers 5 --kills 4", None);
    assert!(output.contains("Kills: 3 of a worker, 1 of the leader."), "{output}");
    assert!(output.contains("Every job is done or dead-lettered"), "{output}");
}
