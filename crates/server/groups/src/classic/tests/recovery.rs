//! Coordinator failovers and failed appends, in every group state.

use super::script::{ScriptRunner, check};

const BEGIN: &str = "one joins v3
           + generation 0
           > one: generation 1 of range, one leads one
         two joins v3
         one joins
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads\n";
const SYNCED: &str = "one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
         two syncs
           > two: has B\n";

#[test]
fn a_stable_group_survives_a_failover() {
    check(&format!(
        "{BEGIN}{SYNCED}
         the leader falls
         describe
           > Stable one:A two:B
         one beats
           > one: ok
         two joins
           > two: generation 2 of range, one leads
         wait 9999
         one commits
           + t 5
           > one: ok
         wait 1
         one beats
           > one: REBALANCE_IN_PROGRESS"
    ));
}

#[test]
fn a_failover_restores_the_last_persisted_generation() {
    // No generation has been persisted yet.
    check(&format!(
        "{BEGIN}
         two syncs
         the leader falls
           > two: NotLeader
         one beats
           > one: UNKNOWN_MEMBER_ID
         describe
           > Empty"
    ));
    // The failover interrupts a rebalance, and the previous generation continues.
    check(&format!(
        "{BEGIN}{SYNCED}
         three joins v3
         the leader falls
           > three: NotLeader
         describe
           > Stable one:A two:B
         two beats
           > two: ok"
    ));
    check(&format!(
        "{BEGIN}{SYNCED}
         one leaves members=one,two
           + generation 3
           > one: one ok, two ok
         the leader falls
         describe
           > Empty
         five joins v3
           > five: generation 4 of range, five leads five"
    ));
}

#[test]
fn a_group_that_is_larger_than_allowed_rebalances() {
    let mut runner = ScriptRunner::new(&[]);
    runner.check(&format!("{BEGIN}{SYNCED}"));
    runner.set_max_size(1);
    runner.check(
        "the leader falls
         one beats
           > one: REBALANCE_IN_PROGRESS
         two joins
         one joins
           > one: GROUP_MAX_SIZE_REACHED
         wait 10000
           > two: generation 3 of range, two leads two",
    );
}

#[test]
fn responses_wait_until_the_generation_is_committed() {
    check(&format!(
        "{BEGIN}
         writes wait
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
         describe
           > CompletingRebalance one:A two:B
         two syncs
         two beats
         writes go on
           > one: has A
           > two: has B
           > two: ok
         describe
           > Stable one:A two:B"
    ));
}

#[test]
fn a_group_whose_first_append_fails_is_removed() {
    check(
        "writes wait
         one joins v3
           + generation 0
         describe
           > Dead
         one joins
         writes are lost
           > one: AppendFailed
           > one: AppendFailed
         describe
           > Dead
         two joins v3
           + generation 0
           > two: generation 1 of range, two leads two",
    );
}

#[test]
fn pending_joins_fail_when_the_group_is_rolled_back() {
    let mut runner = ScriptRunner::new(&[("group.initial.rebalance.delay.ms", "3000")]);
    runner.check(
        "writes wait
         one joins v3
           + generation 0
         two joins v3
         writes are lost
           > one: COORDINATOR_NOT_AVAILABLE
           > two: COORDINATOR_NOT_AVAILABLE
         wait 10000
         describe
           > Dead",
    );
}

#[test]
fn a_lost_assignment_triggers_a_rebalance() {
    check(&format!(
        "{BEGIN}
         two syncs
         writes wait
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
         writes are lost
           > one: AppendFailed
           > two: AppendFailed
         describe
           > PreparingRebalance one:nothing two:nothing
         one beats
           > one: REBALANCE_IN_PROGRESS
         two joins
         one joins
           > one: generation 3 of range, one leads one two
           > two: generation 3 of range, one leads"
    ));
}

#[test]
fn a_rebalance_continues_when_the_previous_assignment_is_rolled_back() {
    let begin = format!(
        "{BEGIN}
         writes wait
         one syncs gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
         three joins v3\n"
    );
    // The append fails during the join phase.
    check(&format!(
        "{begin}
         writes are lost
           > one: AppendFailed
         two joins
         one joins
           > one: generation 3 of range, one leads one two three
           > two: generation 3 of range, one leads
           > three: generation 3 of range, one leads"
    ));
    // The append fails after the join phase. Members get the new generation when they retry.
    check(&format!(
        "{begin}
         two joins
         one joins
         writes are lost
           > one: AppendFailed
           > one: AppendFailed
           > two: AppendFailed
           > three: AppendFailed
         two joins
           > two: generation 3 of range, one leads
         one joins
           > one: generation 3 of range, one leads one two three"
    ));
}

#[test]
fn a_lost_restart_of_a_static_member_leaves_the_old_process() {
    let begin = "one joins instance=i
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A\n";
    check(&format!(
        "{begin}
         writes wait
         new joins instance=i
           + generation 1 of range, new leads new:A
         writes are lost
           > new: AppendFailed
         one beats instance=i
           > one: ok
         new joins instance=i
           + generation 1 of range, new leads new:A
           > new: generation 1 of range, new leads new and has assigned"
    ));
}

#[test]
fn a_lost_leave_record_leaves_the_group_empty() {
    check(&format!(
        "{BEGIN}{SYNCED}
         writes wait
         one leaves members=one,two
           + generation 3
         writes are lost
           > one: AppendFailed
         describe
           > Empty
         five joins v3
           > five: generation 4 of range, five leads five"
    ));
}

#[test]
fn a_lost_deletion_brings_the_group_back() {
    check(
        "one commits
           + t 5
           > one: ok
         writes wait
         one deletes
           + no t
           + no group
         writes are lost
           > one: AppendFailed
         describe
           > Empty",
    );
}
