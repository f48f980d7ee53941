//! Session, join and sync timeouts, and the initial rebalance delay.

use super::script::{ScriptRunner, check};

/// Returns a script in which `one` joins with these options and forms a Stable group alone.
fn begin(options: &str) -> String {
    format!(
        "one joins v3 {options}
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A\n"
    )
}

#[test]
fn heartbeats_and_commits_keep_a_member() {
    check(&format!(
        "{}
         wait 1900
         one beats
           > one: ok
         wait 1900
         one commits
           + t 5
           > one: ok
         wait 1900
         one beats generation=7
           > one: ILLEGAL_GENERATION
         wait 100
           + generation 2",
        begin("session=2000")
    ));
}

#[test]
fn a_session_timeout_triggers_a_rebalance() {
    check(&format!(
        "{}
         two joins v3 session=2000
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
         wait 2000
         two beats
           > two: UNKNOWN_MEMBER_ID
         one beats
           > one: REBALANCE_IN_PROGRESS",
        begin("")
    ));
}

#[test]
fn a_pending_request_keeps_the_session_alive() {
    // With a pending JoinGroup.
    check(&format!(
        "{}
         two joins v3 session=1000
         wait 1500
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads",
        begin("")
    ));
    // With a pending SyncGroup.
    check(&format!(
        "{}
         two joins v3 session=1000
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
         two syncs
         wait 1500
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
           > two: has B
         wait 1000
         one beats
           > one: REBALANCE_IN_PROGRESS",
        begin("")
    ));
}

#[test]
fn a_new_member_does_not_wait_for_ever() {
    let mut runner = ScriptRunner::new(&[("group.max.session.timeout.ms", "1000000")]);
    runner.check(&format!(
        "{}
         two joins v3
         wait 299999
         wait 1
           > two: UNKNOWN_MEMBER_ID",
        begin("session=1000000 rebalance=1000000")
    ));
}

#[test]
fn a_member_that_misses_the_join_timeout_is_removed() {
    // The largest rebalance timeout applies.
    check(&format!(
        "{}
         two joins v3 rebalance=1000
         wait 1999
         wait 1
           > two: generation 2 of range, two leads two
         one beats
           > one: UNKNOWN_MEMBER_ID",
        begin("rebalance=2000")
    ));
    // In version 0 the session timeout is the rebalance timeout.
    check(
        "one joins v0 session=3000 rebalance=20000
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         two joins v0 session=1000
         wait 1500
         one beats
           > one: REBALANCE_IN_PROGRESS
         wait 1500
           > two: generation 2 of range, two leads two",
    );
}

#[test]
fn a_member_that_misses_the_sync_timeout_is_removed() {
    let both = format!(
        "{}
         two joins v3 rebalance=2000
         one joins rebalance=2000
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads\n",
        begin("rebalance=2000")
    );
    // The leader.
    check(&format!(
        "{both}
         two syncs
         wait 2000
           > two: REBALANCE_IN_PROGRESS
         one beats
           > one: UNKNOWN_MEMBER_ID
         two joins
           > two: generation 3 of range, two leads two"
    ));
    // A follower in a Stable group.
    check(&format!(
        "{both}
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
         wait 2000
         two beats
           > two: UNKNOWN_MEMBER_ID
         one beats
           > one: REBALANCE_IN_PROGRESS"
    ));
    // A member with a rebalance timeout of 0.
    check(
        "one joins v3 rebalance=0
           + generation 0
           + generation 2
           > one: generation 1 of range, one leads one
         one syncs
           > one: UNKNOWN_MEMBER_ID",
    );
    // All members.
    check(&format!(
        "{both}
         wait 2000
           + generation 3
         describe
           > Empty"
    ));
}

#[test]
fn a_pending_member_delays_the_join_phase_until_its_session_timeout() {
    check(&format!(
        "{}
         two joins v3
         three joins session=2000
           > three: MEMBER_ID_REQUIRED
         one joins
         wait 1999
         wait 1
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads
         three joins
           > three: UNKNOWN_MEMBER_ID",
        begin("")
    ));
}

#[test]
fn an_empty_group_waits_for_more_members() {
    let delay = [("group.initial.rebalance.delay.ms", "3000")];
    // No other member joins.
    ScriptRunner::new(&delay).check(
        "one joins v3
           + generation 0
         describe
           > PreparingRebalance one:nothing
         wait 2999
         wait 1
           > one: generation 1 of range, one leads one",
    );
    // Each new member extends the delay, up to the rebalance timeout.
    ScriptRunner::new(&delay).check(
        "one joins v3 rebalance=7000
           + generation 0
         wait 2000
         two joins v3 rebalance=7000
         wait 2000
         three joins v3 rebalance=7000
         wait 2500
         four joins v3 rebalance=7000
         wait 499
         wait 1
           > one: generation 1 of range, one leads one two three four
           > two: generation 1 of range, one leads
           > three: generation 1 of range, one leads
           > four: generation 1 of range, one leads",
    );
    // A LeaveGroup does not shorten the delay.
    ScriptRunner::new(&delay).check(
        "one joins v3
           + generation 0
         two joins v3
         one leaves members=two
           > two: UNKNOWN_MEMBER_ID
           > one: two ok
         wait 5999
         wait 1
           > one: generation 1 of range, one leads one",
    );
}
