//! The response to each request in each group state.

use super::script::ScriptRunner;

/// The steps that lead to a Stable group of two members.
const STABLE: [&str; 6] = [
    "one joins v3",
    "one syncs gives=one:A",
    "two joins v3",
    "one joins",
    "one syncs gives=one:A,two:B",
    "two syncs",
];

/// Runs the steps `before`, and then checks the response that the client of `step` gets.
#[track_caller]
fn check(before: &[&str], step: &str, expect: &str) {
    let mut runner = ScriptRunner::new(&[]);
    for step in before {
        runner.step(step);
    }
    let client = step.split(' ').next().unwrap_or_default();
    let outcome = runner.step(step);
    let response = outcome.iter().find_map(|line| line.strip_prefix(&format!("> {client}: ")));
    assert_eq!(response.unwrap_or("waits"), expect, "{step} after {before:?}");
}

/// The expected responses. The last cell of a short row also applies to the remaining states.
const RESPONSES: &str = "
    step                        | empty | preparing | completing | stable
    one beats                   | UNKNOWN_MEMBER_ID | REBALANCE_IN_PROGRESS | ok
    one beats generation=1      | UNKNOWN_MEMBER_ID | ILLEGAL_GENERATION
    one beats id=x              | UNKNOWN_MEMBER_ID
    one beats instance=x        | UNKNOWN_MEMBER_ID
    one syncs                   | UNKNOWN_MEMBER_ID | REBALANCE_IN_PROGRESS | has nothing | has A
    two syncs                   | UNKNOWN_MEMBER_ID | REBALANCE_IN_PROGRESS | waits | has B
    two syncs generation=3      | UNKNOWN_MEMBER_ID | ILLEGAL_GENERATION
    two syncs protocol=x        | UNKNOWN_MEMBER_ID | INCONSISTENT_GROUP_PROTOCOL
    two syncs type=x            | UNKNOWN_MEMBER_ID | INCONSISTENT_GROUP_PROTOCOL
    one joins                   | UNKNOWN_MEMBER_ID | waits | generation 2 of range, one leads one two | waits
    two joins                   | UNKNOWN_MEMBER_ID | waits | generation 2 of range, one leads
    two joins protocols=range:u | UNKNOWN_MEMBER_ID | waits
    two joins id=x              | UNKNOWN_MEMBER_ID
    five joins                  | MEMBER_ID_REQUIRED
    five joins v3               | generation 4 of range, five leads five | waits
    five joins v3 protocols=x:t | generation 4 of x, five leads five | INCONSISTENT_GROUP_PROTOCOL
    five joins v3 type=connect  | generation 4 of range, five leads five | INCONSISTENT_GROUP_PROTOCOL
    five joins v3 protocols=    | INCONSISTENT_GROUP_PROTOCOL
    two leaves                  | two UNKNOWN_MEMBER_ID | two ok
    two leaves v2               | UNKNOWN_MEMBER_ID | ok
    two leaves members=x        | x UNKNOWN_MEMBER_ID
    one commits                 | UNKNOWN_MEMBER_ID | ok | REBALANCE_IN_PROGRESS | ok
    one commits generation=1    | UNKNOWN_MEMBER_ID | ILLEGAL_GENERATION
    five commits                | ok | UNKNOWN_MEMBER_ID
    five deletes                | ok | NON_EMPTY_GROUP";

#[test]
fn every_state_has_its_responses() {
    let empty = [&STABLE[..], &["one leaves members=one,two"]].concat();
    let preparing = [&STABLE[..], &["three joins v3"]].concat();
    let states = [&empty[..], &preparing, &STABLE[..4], &STABLE];
    for row in RESPONSES.lines().skip(2) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        for (column, before) in states.iter().enumerate() {
            check(before, cells[0], cells[(column + 1).min(cells.len() - 1)]);
        }
    }
}

#[test]
fn an_unknown_group_accepts_only_new_members_and_simple_commits() {
    for (step, expect) in [
        ("one beats id=x generation=1", "UNKNOWN_MEMBER_ID"),
        ("one syncs id=x generation=1", "UNKNOWN_MEMBER_ID"),
        ("one joins id=x", "UNKNOWN_MEMBER_ID"),
        ("one joins", "MEMBER_ID_REQUIRED"),
        ("one joins v3", "generation 1 of range, one leads one"),
        ("one leaves members=x,y", "x UNKNOWN_MEMBER_ID, y UNKNOWN_MEMBER_ID"),
        ("one leaves v2 id=x", "UNKNOWN_MEMBER_ID"),
        ("one commits", "ok"),
        ("one commits generation=1 id=x", "GROUP_ID_NOT_FOUND"),
        ("one commits generation=1 id=x v8", "ILLEGAL_GENERATION"),
        ("one forgets", "GROUP_ID_NOT_FOUND"),
        ("one deletes", "GROUP_ID_NOT_FOUND"),
    ] {
        check(&[], step, expect);
    }
}

#[test]
fn requests_are_validated_before_the_group_is_looked_up() {
    for (step, expect) in [
        ("one joins v3 group=", "INVALID_GROUP_ID"),
        ("one syncs id=x group=", "INVALID_GROUP_ID"),
        ("one beats id=x group=", "INVALID_GROUP_ID"),
        ("one leaves id=x group=", "INVALID_GROUP_ID"),
        ("one commits group=", "ok"),
        ("one syncs protocol=none", "INCONSISTENT_GROUP_PROTOCOL"),
        ("one syncs protocol=none v4", "UNKNOWN_MEMBER_ID"),
        ("one joins v3 session=999", "INVALID_SESSION_TIMEOUT"),
        ("one joins v3 session=60001", "INVALID_SESSION_TIMEOUT"),
        ("one joins v3 session=60000", "generation 1 of range, one leads one"),
        ("one joins v3 type=", "INCONSISTENT_GROUP_PROTOCOL"),
        ("one joins v3 protocols=", "INCONSISTENT_GROUP_PROTOCOL"),
    ] {
        check(&[], step, expect);
    }
}

#[test]
fn a_full_group_accepts_its_own_members() {
    let full = [
        "one joins v3",
        "one syncs gives=one:A",
        "two joins v3",
        "three joins v3",
        "four joins v3",
        "one joins",
    ];
    check(&full, "five joins v3", "GROUP_MAX_SIZE_REACHED");
    check(&full, "five joins", "GROUP_MAX_SIZE_REACHED");
    check(&full, "five joins instance=i", "GROUP_MAX_SIZE_REACHED");
    check(&full, "two joins protocols=range:u", "waits");
    check(&[&full[..], &["four leaves"]].concat(), "five joins v3", "waits");
}
