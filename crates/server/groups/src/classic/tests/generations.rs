//! Rebalances, generation bumps and the records that they write.

use super::script::{ScriptRunner, check};

#[test]
fn a_single_member_joins_syncs_and_leaves() {
    check(
        "one joins
           + generation 0
           > one: MEMBER_ID_REQUIRED
         one joins
           > one: generation 1 of range, one leads one
         one syncs gives=one:A,unknown:B
           + generation 1 of range, one leads one:A
           > one: has A
         one beats
           > one: ok
         describe
           > Stable one:A
         one leaves
           + generation 2
           > one: one ok
         describe
           > Empty
         two joins v3
           > two: generation 3 of range, two leads two",
    );
}

#[test]
fn joins_wait_for_all_members_and_syncs_for_the_leader() {
    check(
        "one joins v3
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         two joins v3
         one beats
           > one: REBALANCE_IN_PROGRESS
         describe
           > PreparingRebalance one:A two:nothing
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
         two syncs
         describe
           > CompletingRebalance one:A two:nothing
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
           > two: has B
         two beats
           > two: ok",
    );
}

#[test]
fn a_pending_sync_fails_when_the_membership_changes() {
    let begin = "one joins v3
           + generation 0
           > one: generation 1 of range, one leads one
         two joins v3
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
         two syncs\n";
    check(&format!(
        "{begin}
         three joins v3
           > two: REBALANCE_IN_PROGRESS
         two joins
         one joins
           > one: generation 3 of range, one leads one two three
           > two: generation 3 of range, one leads
           > three: generation 3 of range, one leads"
    ));
    check(&format!(
        "{begin}
         one leaves
           > two: REBALANCE_IN_PROGRESS
           > one: one ok
         two joins
           > two: generation 3 of range, two leads two"
    ));
    // Apache Kafka never sends this response.
    check(&format!(
        "{begin}
         one leaves members=two
           > two: UNKNOWN_MEMBER_ID
           > one: two ok"
    ));
}

#[test]
fn a_leaving_member_completes_the_join_phase() {
    let begin = "one joins v3
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         two joins v3\n";
    check(&format!(
        "{begin}
         one leaves
           > two: generation 2 of range, two leads two
           > one: one ok"
    ));
    check(&format!(
        "{begin}
         three joins
           > three: MEMBER_ID_REQUIRED
         one joins
         three leaves
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
           > three: three ok"
    ));
}

#[test]
fn a_retried_request_gets_one_response() {
    check(
        "one joins v3
           + generation 0
           > one: generation 1 of range, one leads one
         two joins v3
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
         two syncs
         other syncs id=two generation=2
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
           > other: has B
         one leaves members=two
           > two: UNKNOWN_MEMBER_ID
           > one: two ok",
    );
}

#[test]
fn a_pending_member_is_not_a_member_yet() {
    check(
        "one joins
           + generation 0
           > one: MEMBER_ID_REQUIRED
         describe
           > Empty
         one beats generation=0
           > one: UNKNOWN_MEMBER_ID
         one joins instance=i
           > one: UNKNOWN_SERVER_ERROR
         two joins v3
           > two: generation 1 of range, two leads two
         two syncs gives=two:A
           + generation 1 of range, two leads two:A
           > two: has A
         one leaves
           > one: one ok
         two beats
           > two: REBALANCE_IN_PROGRESS
         one joins
           > one: UNKNOWN_MEMBER_ID",
    );
}

#[test]
fn a_thousand_members_join_at_once() {
    let mut runner =
        ScriptRunner::new(&[("group.max.size", "1000"), ("group.initial.rebalance.delay.ms", "3000")]);
    for index in 0..1000 {
        runner.step(&format!("m{index} joins v3"));
    }
    let response = runner.step("wait 9000").len() + runner.step("wait 1000").len();
    assert_eq!(response, 1000);
    for index in 1..1000 {
        assert_eq!(runner.step(&format!("m{index} syncs")).len(), 0);
    }
    assert_eq!(runner.step("m0 syncs").len(), 1001, "a record and all answers");
}
