//! Static members (KIP-345), which keep their membership across restarts.

use super::script::check;

/// `one` has the instance id i and is the leader; `two` has the instance id k.
const BEGIN: &str = "one joins instance=i
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs instance=i gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         two joins instance=k
         one joins instance=i
           > one: generation 2 of range, one leads one two
           > two: generation 2 of range, one leads\n";
const SYNCED: &str = "one syncs instance=i gives=one:A,two:B
           + generation 2 of range, one leads one:A two:B
           > one: has A
         two syncs instance=k
           > two: has B\n";

#[test]
fn a_new_process_gets_the_old_assignment_without_a_rebalance() {
    check(&format!(
        "{BEGIN}{SYNCED}
         new joins instance=k
           + generation 2 of range, one leads one:A new:B
           > new: generation 2 of range, one leads
         new syncs instance=k
           > new: has B
         one beats instance=i
           > one: ok
         two beats instance=k
           > two: FENCED_INSTANCE_ID
         two joins instance=k
           > two: FENCED_INSTANCE_ID
         two commits instance=k
           > two: FENCED_INSTANCE_ID
         two beats
           > two: UNKNOWN_MEMBER_ID"
    ));
}

#[test]
fn a_restarted_leader_skips_the_assignment() {
    check(&format!(
        "{BEGIN}{SYNCED}
         new joins instance=i
           + generation 2 of range, new leads new:A two:B
           > new: generation 2 of range, new leads new two and has assigned"
    ));
    check(&format!(
        "{BEGIN}{SYNCED}
         new joins instance=i v8
           + generation 2 of range, new leads new:A two:B
           > new: generation 2 of range, one leads"
    ));
}

#[test]
fn another_choice_of_protocols_needs_a_rebalance() {
    check(
        "one joins instance=i protocols=range:t,sticky:t
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs instance=i gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         new joins instance=i protocols=sticky:t,range:t
           > new: generation 2 of sticky, new leads new",
    );
}

#[test]
fn a_new_process_in_the_middle_of_a_rebalance() {
    // The restarted member's JoinGroup completes the join phase.
    check(&format!(
        "{BEGIN}{SYNCED}
         one joins instance=i
         new joins instance=k
           > one: generation 3 of range, one leads one new
           > new: generation 3 of range, one leads"
    ));
    // The old process has a pending JoinGroup, which is fenced.
    check(&format!(
        "{BEGIN}{SYNCED}
         two joins instance=k protocols=range:u
         new joins instance=k
           > two: FENCED_INSTANCE_ID
         two leaves members=x
           > two: x UNKNOWN_MEMBER_ID"
    ));
    // The leader may be assigning to the old member id, so the group rebalances again.
    check(&format!(
        "{BEGIN}
         two syncs instance=k
         new joins instance=k
           > two: FENCED_INSTANCE_ID
         one beats instance=i
           > one: REBALANCE_IN_PROGRESS"
    ));
}

#[test]
fn a_static_member_survives_the_join_timeout_but_not_the_sync_timeout() {
    check(
        "one joins instance=i rebalance=1500
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs instance=i gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         two joins v3 rebalance=1500
         wait 1500
           > two: generation 2 of range, two leads one two
         two syncs gives=two:B
           + generation 2 of range, two leads one:nothing two:B
           > two: has B
         one beats instance=i
           > one: ILLEGAL_GENERATION
         wait 1500
         two beats
           > two: REBALANCE_IN_PROGRESS
         describe
           > PreparingRebalance two:B",
    );
}

#[test]
fn a_rebalance_waits_if_no_static_member_has_rejoined() {
    check(
        "one joins instance=i rebalance=1500
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs instance=i gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         two joins v3
         one leaves members=two
           > two: UNKNOWN_MEMBER_ID
           > one: two ok
         wait 1500
         one beats instance=i
           > one: REBALANCE_IN_PROGRESS
         wait 1500
         one joins instance=i
           > one: generation 2 of range, one leads one",
    );
}

#[test]
fn an_admin_removes_members_by_instance_id() {
    check(&format!(
        "{BEGIN}{SYNCED}
         admin leaves instances=k,x members=y
           > admin: y UNKNOWN_MEMBER_ID, k ok, x UNKNOWN_MEMBER_ID
         one beats instance=i
           > one: REBALANCE_IN_PROGRESS
         one leaves instance=k
           > one: one UNKNOWN_MEMBER_ID"
    ));
}
