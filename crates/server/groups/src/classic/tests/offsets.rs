//! Offsets of classic groups: deletion, subscribed topics, and the expiration of offsets and groups.

use super::script::{ScriptRunner, check};

#[test]
fn a_simple_group_outlives_its_offsets() {
    check(
        "one commits
           + t 5
           > one: ok
         describe
           > Empty
         one forgets
           + no t
           > one: ok
         describe
           > Empty
         one deletes
           + no group
           > one: ok
         describe
           > Dead",
    );
}

#[test]
fn offsets_of_subscribed_topics_are_not_deleted() {
    let begin = "one commits
           + t 5
           > one: ok
         one commits topic=u
           + u 5
           > one: ok\n";
    check(&format!(
        "{begin}
         two joins v3
           > two: generation 1 of range, two leads two
         one forgets
           > one: GROUP_SUBSCRIBED_TO_TOPIC
         one forgets topic=u
           + no u
           > one: ok
         three joins v3
         one forgets
           > one: GROUP_SUBSCRIBED_TO_TOPIC"
    ));
    check(&format!(
        "{begin}
         two joins v3 type=connect
           > two: generation 1 of range, two leads two
         one forgets
           > one: NON_EMPTY_GROUP"
    ));
}

#[test]
fn unused_offsets_expire_after_the_retention_time() {
    let configs = [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "1000")];
    let check = |script: &str| ScriptRunner::new(&configs).check(script);
    // In a group that never had members, retention starts at the commit. The empty group is deleted too.
    check(
        "one commits
           + t 5
           > one: ok
         wait 59000
         wait 2000
           + no t
           + no group",
    );
    // Once all members have left, retention starts when the group became Empty.
    check(
        "one joins v3 session=60000
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         one commits
           + t 5
           > one: ok
         wait 50000
         one leaves
           + generation 2
           > one: one ok
         wait 59000
         wait 2000
           + no t
           + no group",
    );
    // In a group with members, only offsets of unsubscribed topics expire.
    check(
        "one joins v3 session=60000
           + generation 0
           > one: generation 1 of range, one leads one
         one syncs gives=one:A
           + generation 1 of range, one leads one:A
           > one: has A
         one commits
           + t 5
           > one: ok
         one commits topic=u
           + u 5
           > one: ok
         wait 50000
         one beats
           > one: ok
         wait 11000
           + no u",
    );
}
