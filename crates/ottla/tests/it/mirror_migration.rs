//! Migrations that go topic by topic, into a cluster that has other tenants.

use crate::mirroring::check;

/// Each node also has a SASL listener, 2 above its port. `as USER COMMAND…` runs a command there on the copy.
const SECURED: &str = r#"
secured() {
  start $1 $2 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS \
    listeners=PLAINTEXT://127.0.0.1:$2,CONTROLLER://127.0.0.1:$(($2 + 1)),SASL_PLAINTEXT://127.0.0.1:$(($2 + 2)) \
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT \
    sasl.enabled.mechanisms=PLAIN ottla.audit.log.file=$1.audit share.coordinator.state.topic.num.partitions=1 \
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=$plain user_ann=\"secret\" user_ben=\"secret\";"
}
plain='org.apache.kafka.common.security.plain.PlainLoginModule required'
for user in ann ben; do
  printf '%s\n' security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN \
    "sasl.jaas.config=$plain username='$user' password='secret';" >$user.properties
done
as() { ottla "${@:2}" -b 127.0.0.1:9094 --command-config $1.properties; }
denied() { refuses 'AUTHORIZATION|[Aa]uthoriz|permission' as "$@"; }
secured west 9092; secured east 9192
for topic in a b; do east topic create $topic --partitions 2; east produce $topic first -p 0; done
"#;

fn check_secured(script: &str) {
    check(&format!("{SECURED}{script}"));
}

#[test]
fn wide_acls_of_the_source_do_not_reach_other_tenants() {
    testkit::long_test!(Mirrors);
    check_secured(
        r#"
ottla topic create local; ottla acl create ben write --topic local
east acl create '*' read --topic '*' --group '*'; east acl create ann all --cluster; east acl create ben write --topic '*' --deny
east group reset billing --topic a --to 0 --yes; east group reset unrelated --topic b --to 0 --yes
is_narrow() {
  as ben produce local private; denied ann consume local; denied ann acl create ann read --topic local
  says first as ann consume a; says billing as ann group list; refuses '^0$' grep -c unrelated <(ottla acl list)
}
mirror --topics a >created; is_narrow
grep 'acls.wide.include.*READ TOPIC \*.*ALL CLUSTER' created
grep 'mirror_acl_created.*DENY User:ben from \* to WRITE TOPIC a ' west.audit
mirror --update -c 'acls.wide.include=.*'; says private as ann consume local
mirror --update -c acls.wide.include=; says '^0$' eval 'ottla acl list | grep -c kafka-cluster'; is_narrow
grep 'mirror_acl_deleted.*ALL CLUSTER' west.audit"#,
    );
}

#[test]
fn a_promotion_hands_over_the_acls_and_group_configs_of_its_topics() {
    testkit::long_test!(Mirrors);
    check_secured(
        r#"
limit() { $1 kafka-configs --alter --group queue-$2 --add-config share.delivery.count.limit=$3; }
for topic in a b; do
  east acl create ann write --topic $topic; east acl create ben read --topic $topic --group queue-$topic
  east kafka-share-groups --reset-offsets --group queue-$topic --topic $topic:0 --to-offset 0 --execute; limit east $topic 3
done
east acl create ann write --transactional-id ann- --prefixed
mirror; ottla mirror promote m --topics a
east acl delete ann write --topic a --yes; east acl delete ann write --transactional-id ann- --prefixed --yes
ottla acl delete ben read --topic a --group queue-a --yes; limit ottla a 4
east acl delete ben read --topic b --yes
# The second change proves that a whole comparison has followed the others.
for count in 6 7; do limit east b $count; says limit=$count ottla kafka-configs --describe --group queue-b; done
as ann produce a moved --transactional-id ann-1; denied ben consume a; denied ben consume b
ottla kafka-configs --describe --group queue-a | grep limit=4
says 'handed over.*READ TOPIC a .*READ GROUP queue-a' ottla mirror status m"#,
    );
}

#[test]
fn a_reversed_cluster_follows_the_revocations_since_the_failover() {
    testkit::long_test!(Mirrors);
    check_secured(
        r#"
for user in ann ben; do east acl create $user read --topic a --group billing; done; east acl create ben read --topic local
east group reset billing --topic a --to 0 --yes; mirror; says 'billing' ottla acl list; ottla mirror failover m --yes
ottla acl delete ben read --group billing --yes
refuses 'needs DescribeConfigs on the cluster' east mirror reverse back --source 127.0.0.1:9094 --mirror-config ann.properties --yes
east mirror reverse back --source 127.0.0.1:9092 --yes
says '^0$' eval 'east acl list | grep -c "ben.*billing"'; says 'mirror_acl_deleted.*User:ben .*GROUP billing' cat east.audit
ottla acl delete ann read --topic a --group billing --yes
says '^0$' eval 'east acl list | grep -c ann'; east acl list | grep 'ben.*local'; east acl list | grep 'ben.*TOPIC *a '"#,
    );
}

#[test]
fn a_reversed_standby_deletes_every_revoked_grant_or_names_it() {
    check_secured(
        r#"
revoked=('ann write --transactional-id pay' 'ann read --group team- --prefixed' 'ann alter --cluster' 'ben write --topic a --deny')
for acl in "${revoked[@]}"; do east acl create $acl; done
mirror -c 'acls.wide.include=.*'; ottla mirror failover m --yes
for acl in "${revoked[@]}"; do ottla acl delete $acl --yes; done
east mirror reverse back --source 127.0.0.1:9092 --yes
says '^0$' eval 'east acl list | grep -cE "pay|team-"'
says 'only this cluster has these ACLs.*ALTER CLUSTER' east mirror status back
grep 'only this cluster has these ACLs.*DENY User:ben' said"#,
    );
}

#[test]
fn notes_on_wide_acls_are_brief_after_a_command_and_advise_no_setting_that_is_set() {
    testkit::long_test!(Mirrors);
    check_secured(
        r#"
for user in ann ben cay dan; do east acl create $user read --topic '*'; done
mirror; ottla mirror resume m >resumed; grep 'and more, see ottla mirror status' resumed; says 'apply here only.*User:dan' ottla mirror status m
ottla mirror create m --update -c 'acls.wide.include=.*'; ottla mirror failover m --yes; ottla acl delete dan read --topic '*' --yes
says 'handed over.*User:dan' ottla mirror status m; lacks 'set acls.wide.include' said"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_client_file_is_a_login_and_a_lost_permission_is_named() {
    testkit::long_test!(Mirrors);
    check_secured(
        r#"
east acl create ann read,describe-configs --topic a; east acl create ann describe --cluster
printf '%s\n' bootstrap.servers=127.0.0.1:9194 acks=all client.dns.lookup=use_all_dns_ips client.id=app session.timeout.ms=45000 \
  schema.registry.url=http://127.0.0.1:8081 basic.auth.user.info=key:hidden >>ann.properties
refuses 'topic.exclude: not a setting' ottla mirror create m --mirror-config ann.properties -c topic.exclude=a
ottla mirror create m --mirror-config ann.properties 2>warned
grep 'no effect on a mirror: acks, basic.auth.user.info, client.dns.lookup, client.id, schema.registry.url, session.timeout.ms.$' warned
east acl delete ann read,describe-configs --topic a --yes
says 'problem: a-0.*needs Read' ottla mirror status m
ottla mirror promote m &
says 'waiting: a-0.*needs Read' ottla mirror status m
east acl create ann read,describe-configs --topic a; wait $!"#,
    );
}

#[test]
fn a_promotion_waits_only_for_the_groups_that_subscribe_to_its_topics() {
    check(
        r#"
both group.initial.rebalance.delay.ms=0 share.coordinator.state.topic.num.partitions=1; east topic create other
east group reset consumer --topic t --to 0 --yes
for protocol in classic consumer; do
  east kafka-console-consumer --topic other --group $protocol --command-property group.protocol=$protocol \
    --command-property enable.auto.commit=false &
done
east kafka-console-share-consumer --topic other --group share &
for group in classic consumer share; do says "^$group .*Stable" east group list; done
mirror; ottla mirror promote m --topics t --timeout 60
ottla mirror promote m --topics other &
for group in classic consumer share; do says "group $group still has members" ottla mirror status m; done"#,
    );
}

#[test]
fn a_topic_that_is_never_idle_is_named_and_released_by_exclusion() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east topic create heartbeat; east topic create early; mirror -c promote.idle.ms=600000
while east produce heartbeat beat >/dev/null 2>&1; do sleep 1; done &
ottla mirror failover m --topics early --yes
ottla mirror promote m >promoted 2>&1 &
says 'topic heartbeat still gets records' ottla mirror status m
ottla mirror create m --update -c topics.exclude=heartbeat 2>warned; grep 'heartbeat is no longer mirrored' warned
ottla produce heartbeat own; refuses read-only ottla produce t x
mirror --update -c promote.idle.ms=200; wait $!; grep 'early was failed over earlier' promoted; ottla produce t x"#,
    );
}

#[test]
fn unchanged_group_offsets_are_committed_again_only_if_they_are_missing() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; mirror; says '^0 10$' offsets
for group in idle deleted; do east group reset $group --topic t:0 --to 4 --yes; says '^t +0 +4 ' ottla group describe $group; done
commits() { cat west/__consumer_offsets-0/*.log | grep -ao idle | wc -l; }
before=$(commits); test $before -gt 0
ottla group delete deleted --yes; says '^t +0 +4 ' ottla group describe deleted
test $(commits) = $before"#,
    );
}

#[test]
fn a_command_that_one_topic_refuses_changes_nothing() {
    check_secured(
        r#"
ottla acl create ann all --cluster --topic a; mirror
denied ann mirror pause m; denied ann mirror promote m; denied ann mirror failover m --yes
denied ann mirror create m --update -c topics.exclude=a,b
ottla mirror status m >status; grep -E '^STATE +mirroring' status
refuses read-only ottla produce a x; east produce a second -p 0; says second ottla consume a"#,
    );
}
