//! ConsumerGroupHeartbeat (KIP-848).

use super::check;

const BEGIN: &str = "
    subscribe x     => wait
    poll            => beat 0 topics x owns
    beat 1 x0 x1    => name x
    names x         => wait | assign x0 x1
    done            => beat 1 owns x0 x1
    beat 1          => wait
";

fn check_from_begin(settings: &[(&str, &str)], lines: &str) {
    check(&[settings, &[("group.protocol", "consumer")]].concat(), &format!("{BEGIN}{lines}"));
}

#[test]
fn a_revocation_is_acknowledged_immediately() {
    check_from_begin(
        &[],
        "
        wait 5          => beat 1
        beat 1 x0       => wait | revoke x1
        wait 5          => beat 1 owns x0 x1 | revoke x1
        done            => - | assign
        beat 1          => wait | assign
        done            => beat 1 owns x0
        beat 2          => wait
        wait 5          => beat 2
        beat 3 x0 y0    => name y
        names y         => wait | assign y0
        done            => beat 3 owns x0 y0
        ",
    );
}

#[test]
fn a_target_that_changes_on_the_way_is_reached_in_steps() {
    check_from_begin(
        &[],
        "
        wait 5          => beat 1
        beat 1 x0       => wait | revoke x1
        wait 5          => beat 1 owns x0 x1 | revoke x1
        beat 1 none     => wait | revoke x1
        done            => wait | assign
        done            => beat 1 owns x0
        beat 1          => wait | revoke x0
        done            => wait | assign
        done            => beat 1 owns
        beat 2 x2       => wait | assign x2
        wait 5          => beat 2 owns x2 | assign x2
        broken          => pause | assign x2
        wait 0          => beat 2 topics x owns x2 | assign x2
        ",
    );
}

#[test]
fn a_target_is_answered_even_when_it_changes_nothing() {
    check_from_begin(
        &[],
        "
        wait 5          => beat 1
        beat 2 x0 x1 y0 => name y
        names           => pause
        wait 0          => name y
        wait 5          => -
        names           => beat 2 owns x0 x1
        beat 2 x0 x1    => beat 2 owns x0 x1
        beat 2          => wait
        ",
    );
}

#[test]
fn a_fenced_member_has_lost_its_partitions_and_joins_again() {
    for code in ["FENCED_MEMBER_EPOCH", "UNKNOWN_MEMBER_ID"] {
        let lines = "
            wait 5          => beat 1
            beat CODE       => wait | lose x0 x1
            done            => beat 0 topics x owns
            beat 4 x0       => wait | assign x0
        ";
        check_from_begin(&[], &lines.replace("CODE", code));
    }
}

#[test]
fn a_full_heartbeat_follows_a_failure() {
    check_from_begin(
        &[],
        "
        wait 5                  => beat 1
        broken                  => pause
        wait 0                  => beat 1 topics x owns x0 x1
        beat NOT_COORDINATOR    => pause
        wait 0                  => beat 1 topics x owns x0 x1
        beat GROUP_MAX_SIZE_REACHED  => failed GROUP_MAX_SIZE_REACHED | lose x0 x1
        done                    => failed GROUP_MAX_SIZE_REACHED
        subscribe y             => beat 0 topics y owns
        ",
    );
}

#[test]
fn a_topic_that_is_forbidden_may_be_allowed_later() {
    check_from_begin(
        &[],
        "
        wait 5                              => beat 1
        beat TOPIC_AUTHORIZATION_FAILED     => pause
        wait 0                              => beat 1 topics x owns x0 x1
        beat TOPIC_AUTHORIZATION_FAILED     => pause
        wait 0                              => beat 1 topics x owns x0 x1
        beat 1                              => wait
        ",
    );
}

#[test]
fn an_unresolved_topic_id_does_not_block_other_topics() {
    check_from_begin(
        &[],
        "
        wait 5          => beat 1
        beat 2 x0 y0 z0 => name y z
        names z         => wait | revoke x1
        done            => wait | assign z0
        done            => beat 2 owns x0 z0
        beat 2          => pause
        wait 0          => name y
        wait 5          => -
        names           => beat 2
        beat 3 x0 z0    => beat 3 owns x0 z0
        beat 3          => wait
        ",
    );
}

#[test]
fn an_application_that_does_not_poll_is_out_until_it_does() {
    for (settings, leave_epoch) in [(&[][..], "-1"), (&[("group.instance.id", "i")], "-2")] {
        let lines = "
            work        => wait
            wait 300    => beat FAREWELL | lose x0 x1
            left        => wait | lose x0 x1
            poll        => wait | lose x0 x1
            done        => beat 0 topics x owns
        ";
        check_from_begin(settings, &lines.replace("FAREWELL", leave_epoch));
        check_from_begin(settings, &format!("leave => beat {leave_epoch}\n left => wait"));
    }
}

#[test]
fn a_pattern_is_sent_to_the_coordinator() {
    check_from_begin(
        &[],
        "
        pattern x.*     => beat 1 topics  regex x.*.
        beat 1          => wait
        subscribe x y   => beat 1 topics x y regex .
        ",
    );
}

#[test]
fn a_stale_commit_may_be_repeated_as_long_as_the_member_is_one() {
    check_from_begin(
        &[],
        "
        refused STALE_MEMBER_EPOCH 1 again  => wait
        refused UNKNOWN_MEMBER_ID 1         => wait
        wait 5                              => beat 1
        beat UNKNOWN_MEMBER_ID              => wait | lose x0 x1
        refused STALE_MEMBER_EPOCH 1        => wait | lose x0 x1
        ",
    );
}
