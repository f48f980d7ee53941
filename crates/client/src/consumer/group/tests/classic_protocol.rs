//! JoinGroup, SyncGroup, Heartbeat.

use super::check;

const COOPERATIVE: [(&str, &str); 1] = [("partition.assignment.strategy", "cooperative-sticky")];

/// The common prefix: a sole member joins and is assigned x0 and x1.
const BEGIN: &str = "
    subscribe x                 => wait
    poll                        => join
    join MEMBER_ID_REQUIRED     => join m
    joined 1 m m:x              => describe x
    sizes x2                    => sync m: x0 x1
    synced x0 x1                => wait | assign x0 x1
    done                        => wait
";

fn check_from_begin(settings: &[(&str, &str)], lines: &str) {
    check(settings, &format!("{BEGIN}{lines}"));
}

#[test]
fn an_eager_member_gives_up_everything_before_it_joins_again() {
    check_from_begin(
        &[],
        "
        wait 3                           => heartbeat 1
        heartbeat                        => wait
        wait 3                           => heartbeat 1
        heartbeat REBALANCE_IN_PROGRESS  => wait | revoke x0 x1
        wait 3                           => heartbeat 1 | revoke x0 x1
        done                             => -
        heartbeat REBALANCE_IN_PROGRESS  => join m
        joined 2 n                       => sync
        synced x1                        => wait | assign x1
        ",
    );
}

#[test]
fn a_cooperative_member_keeps_what_it_has_until_others_need_it() {
    check_from_begin(
        &COOPERATIVE,
        "
        wait 3                           => heartbeat 1
        heartbeat REBALANCE_IN_PROGRESS  => join m x0 x1
        joined 2 m m:x n:x               => describe x
        sizes x2                         => sync m: x0 n: x1
        synced x0                        => wait | revoke x1
        done                             => wait | assign
        done                             => join m x0
        joined 3 n                       => sync
        synced x0                        => wait | assign
        done                             => wait
        subscribe y                      => wait | revoke x0
        done                             => join m
        ",
    );
}

#[test]
fn an_unknown_member_loses_its_partitions() {
    for settings in [&[][..], &COOPERATIVE] {
        check_from_begin(
            settings,
            "
            wait 3                       => heartbeat 1
            heartbeat UNKNOWN_MEMBER_ID  => wait | lose x0 x1
            done                         => join
            join UNKNOWN_MEMBER_ID       => join
            joined 5 n                   => sync
            sync ILLEGAL_GENERATION      => join m
            joined 6 n                   => sync
            sync REBALANCE_IN_PROGRESS   => join m
            joined 7 n                   => sync
            synced x0                    => wait | assign x0
            done                         => wait
            refused ILLEGAL_GENERATION 6 again   => wait
            refused ILLEGAL_GENERATION 7         => wait | lose x0
            done                         => join m
            refused UNKNOWN_MEMBER_ID 7  => -
            refused ILLEGAL_GENERATION 7 again   => -
            ",
        );
    }
}

#[test]
fn an_unavailable_coordinator_is_retried_after_a_backoff() {
    check(
        &[],
        "
        subscribe x                          => wait
        poll                                 => join
        join COORDINATOR_LOAD_IN_PROGRESS    => pause
        wait 0                               => join
        broken                               => pause
        wait 0                               => join
        joined 1 m m:x                       => describe x
        broken                               => pause
        wait 0                               => describe x
        sizes x1                             => sync m: x0
        sync NOT_COORDINATOR                 => pause
        wait 0                               => join m
        joined 2 n                           => sync
        synced x0                            => wait | assign x0
        wait 3                               => heartbeat 2 | assign x0
        heartbeat COORDINATOR_NOT_AVAILABLE  => pause | assign x0
        wait 0                               => heartbeat 2 | assign x0
        ",
    );
}

#[test]
fn a_fatal_error_ends_the_membership() {
    for code in ["FENCED_INSTANCE_ID", "GROUP_AUTHORIZATION_FAILED"] {
        let lines = "
            wait 3          => heartbeat 1
            heartbeat CODE  => failed CODE | lose x0 x1
            poll            => failed CODE | lose x0 x1
            done            => failed CODE
            subscribe x     => join
            join CODE       => failed CODE
        ";
        check_from_begin(&[], &lines.replace("CODE", code));
    }
    let join = "
        subscribe x                       => wait
        poll                              => join
        join INCONSISTENT_GROUP_PROTOCOL  => failed INCONSISTENT_GROUP_PROTOCOL
    ";
    check(&[], join);
}

#[test]
fn an_application_that_does_not_poll_is_out_until_it_does() {
    let leaves = "
        work      => wait
        wait 299  => heartbeat 1
        heartbeat => wait
        wait 1    => leave m | lose x0 x1
        left      => wait | lose x0 x1
        wait 99   => wait | lose x0 x1
        poll      => wait | lose x0 x1
        done      => join
    ";
    check_from_begin(&[], leaves);
    let stays = "
        work      => wait
        wait 300  => wait | lose x0 x1
        poll      => wait | lose x0 x1
        done      => join
    ";
    check_from_begin(&[("group.instance.id", "i")], stays);
}

#[test]
fn a_leader_watches_its_topics() {
    check_from_begin(
        &[],
        "
        grown           => wait | revoke x0 x1
        done            => join m
        joined 2 n      => sync
        synced x0       => wait | assign x0
        done            => wait
        grown           => wait
        ",
    );
}

#[test]
fn a_pattern_means_the_topics_that_match_as_a_whole() {
    check(
        &[],
        "
        pattern x|y         => wait
        poll                => list topics
        topics x z xy       => join
        joined 1 m m:x      => describe x
        sizes x1            => sync m: x0
        synced x0           => wait | assign x0
        done                => wait
        wait 300            => list topics
        topics x y          => heartbeat 1 | revoke x0
        heartbeat           => wait | revoke x0
        done                => join m
        joined 2 n          => sync
        synced x0 y0        => wait | assign x0 y0
        ",
    );
}

#[test]
fn only_a_dynamic_member_sends_leave_group() {
    check_from_begin(&[], "leave => leave m\n left => wait\n subscribe x => join");
    check_from_begin(&[("group.instance.id", "i")], "leave => wait\n subscribe x => join");
    check(&[], "subscribe x => wait\n poll => join\n leave => wait");
    check_from_begin(&[], "wait 3 => heartbeat 1\n leave => leave m\n heartbeat => leave m\n left => wait");
}
