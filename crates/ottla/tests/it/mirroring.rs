//! Mirrors between two real nodes. The simulator's world `mirrors` covers replication, elections and transactions.

use crate::manual::run_isolated;

/// `east` runs a command on the source, and `ottla` on the copy. `says TEXT COMMAND…` waits until the command prints the text.
pub const HELPERS: &str = r#"
set -E; trap 'echo "failed: $BASH_COMMAND"' ERR
says() {
  for _ in $(seq 200); do "${@:2}" >said 2>&1 || true; grep -qE -- "$1" said && return; sleep 0.2; done
  echo "${*:2} does not say: $1"; cat said; return 1
}
refuses() { if "${@:2}" >said 2>&1 || ! grep -qE -- "$1" said; then echo "${*:2} does not fail with: $1"; cat said; return 1; fi; }
lacks() { test -f "$2" && ! grep -E -- "$1" "$2"; }
start() {
  printf '%s\n' log.dirs=$1 listeners=PLAINTEXT://127.0.0.1:$2,CONTROLLER://127.0.0.1:$(($2 + 1)) offsets.topic.num.partitions=1 \
    ottla.http.address=127.0.0.1:$(($2 + 552)) mirror.metadata.refresh.interval.ms=1000 "${@:3}" >$1.properties
  : >$1.log; ottla server $1.properties 2>>$1.log &
  says serving cat $1.log
}
east() { ottla "$1" --bootstrap-server 127.0.0.1:9192 "${@:2}"; }
both() { start west 9092 "$@"; start east 9192 "$@"; east topic create t --partitions 2; seq 10 | east produce t -p 0; }
mirror() { ottla mirror create m --source 127.0.0.1:9192 -c promote.idle.ms=200 "$@"; }
offsets() { echo $(for time in earliest latest; do ottla kafka-get-offsets --topic-partitions ${1:-t}:0 --time $time | cut -d: -f3; done); }
trim() {
  echo '{"version":1,"partitions":[{"topic":"'${2:-t}'","partition":0,"offset":'$1'}]}' >trim.json
  east kafka-delete-records --offset-json-file trim.json
}
metrics() { curl -s 127.0.0.1:9644/metrics | grep ^ottla_mirror; }
acls="authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer allow.everyone.if.no.acl.found=true"
"#;

pub fn check(script: &str) {
    let script = format!("{HELPERS}{script}\necho finished");
    if let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), &script) {
        assert!(output.ends_with("finished\n"), "{output}");
    }
}

#[test]
fn topics_partitions_configs_and_the_log_start_follow_the_source() {
    check(
        r#"
both; mirror; says '^0 10$' offsets
east topic config t retention.ms=123456789; east topic partitions t 3 --yes; east topic create later; trim 4
says 123456789 ottla topic describe t
says 'PartitionCount: 3' ottla kafka-topics --describe --topic t
says later ottla topic list
says '^4 10$' offsets
says "$(east kafka-topics --describe --topic t | grep -o 'TopicId: \S*')" ottla kafka-topics --describe --topic t
refuses mirror ottla topic partitions t 9 --yes
refuses 'exists already' mirror
ottla topic create own; ottla produce own x -k mark; east topic create own
ottla topic create empty; east topic create empty; east produce empty copied; says copied ottla consume empty
says 'own: it is not mirrored' ottla status
refuses 'promotion is cancelled' ottla mirror promote m --timeout 2
refuses read-only ottla produce t x"#,
    );
}

#[test]
fn a_copy_follows_the_log_start_and_that_is_a_loss_only_to_a_group_of_this_cluster() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east group reset copied --topic t:0 --to 3 --yes; mirror; says '^t +0 +3 ' ottla group describe copied
overtake() { ottla mirror pause m; seq 6 | east produce t -p 0; trim $1; }
overtake 15; ottla mirror resume m; says '^15 16$' offsets
says 'note: .* 10-14 ' ottla mirror status m; says 'lost_records.* 5$' metrics; ottla mirror status m
ottla group reset own --topic t:0 --to 16 --yes
overtake 21; ottla mirror resume m || true; says '^21 22$' offsets; says 'problem: .* 16-20 ' ottla mirror status m
ottla mirror resume m --accept-loss --yes; ottla mirror promote m"#,
    );
}

#[test]
fn a_loss_that_the_first_release_reported_keeps_its_records_until_it_is_accepted() {
    check(
        r#"
start west 9092; copy=$!; start east 9192; east topic create t --partitions 1; seq 10 | east produce t; mirror; says '^0 10$' offsets
overtake() { for batch in deleted retained; do seq 5 | east produce t; done; trim $1; }
ottla mirror pause m; overtake 15
# What a leader of 1.0.0 sends.
echo 'ottla.mirror-command.0={"partition":[0,{"lost":{"start":10,"end":15}}]}' >lost.properties
ottla kafka-configs --alter --topic t --add-config-file lost.properties
ottla mirror resume m || true; says ' 20$' offsets; test "$(offsets)" = '0 20'
kill -9 $copy; wait $copy || true; overtake 25; start west 9092
says ' 30$' offsets; test "$(offsets)" = '0 30'; test $(ottla consume t | wc -l) = 20
for command in 'mirror status m' status; do says '10-14, 20-24 .*deletes no records.*--accept-loss' ottla $command; done
ottla mirror resume m --accept-loss --yes; says '^25 30$' offsets; ottla mirror status m"#,
    );
}

#[test]
fn the_markers_of_a_failover_are_not_listed_as_records_of_the_rehearsal() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; seq 5 | east produce t -p 1; mirror; says '^0 10$' offsets; says '^5$' ottla consume t -p 1
ottla mirror failover m --yes; ottla mirror resume m --truncate --yes
ottla mirror failover m --yes; says '^0 1[12]$' offsets
says 'has received all records' ottla mirror resume m --truncate
ottla produce t rehearsed -p 0; says '^t +0 +1[12] +1 ' ottla mirror resume m --truncate; lacks '^t +1 ' said
ottla mirror resume m --truncate --yes; says '^0 10$' offsets"#,
    );
}

#[test]
fn a_rehearsal_is_undone_except_for_promoted_topics_and_a_refusal_changes_nothing() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; source=$!; east topic create moved --partitions 1; east group reset g --topic t:0 --to 3 --yes
mirror; ottla mirror promote m --topics moved; ottla produce moved kept; says '^t +0 +3 ' ottla group describe g
ottla mirror failover m --yes; ottla produce t rehearsed -p 0; ottla group reset g --to 8 --yes; east produce t real -p 0
ottla topic partitions t 3 --yes; refuses 'more partitions here' ottla mirror resume m --truncate --yes; ottla produce t x -p 2
east topic partitions t 3 --yes; ottla mirror resume m --truncate --yes
says real ottla consume t; cmp <(cat east/t-0/*.log) <(cat west/t-0/*.log); grep -rl rehearsed west | grep stray
says '^t +0 +3 ' ottla group describe g; says kept ottla consume moved
ottla mirror failover m --yes; east mirror reverse back --source 127.0.0.1:9092 --topics t --yes
refuses 'has become a copy' ottla mirror resume m --truncate --yes
for flag in --dry-run --yes; do refuses 't: It has been reversed' east mirror reverse again --source 127.0.0.1:9092 $flag; done
east produce moved x; kill -9 $source; refuses 'cannot be read' ottla mirror resume m --truncate --yes; ottla produce t x"#,
    );
}

#[test]
fn a_rehearsal_leaves_no_offset_where_the_source_has_none() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east group reset g --topic t:0 --to 3 --yes; mirror; says '^t +0 +3 ' ottla group describe g
ottla mirror failover m --yes; ottla produce t rehearsed -p 1; ottla group reset g --topic t:1 --to 1 --yes
ottla mirror resume m --truncate --yes; says '^t +0 +3 ' ottla group describe g
lacks '^t +1 +[0-9]' said"#,
    );
}

#[test]
fn a_group_that_the_source_deleted_is_named_and_follows_when_it_starts_over() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east group reset g --topic t:0 --to 8 --yes; mirror; says '^t +0 +8 ' ottla group describe g
east group delete g --yes; says 'offsets here that are not updated.*: g$' ottla mirror status m
east group reset g --topic t:0 --to 2 --yes; says '^t +0 +2 ' ottla group describe g
says '^0$' eval 'ottla mirror status m | grep -c "not updated"'"#,
    );
}

#[test]
fn a_reversal_names_the_other_topics_that_it_copies_and_the_groups_that_it_does_not() {
    check(
        r#"
both; ottla topic create tenant; east group reset g --topic t:0 --to 2 --yes
mirror -c groups.exclude=g; ottla mirror promote m; ottla group reset g --topic t:0 --to 7 --yes
east mirror reverse back --source 127.0.0.1:9092 --dry-run 2>warned
grep 'copied too.*: tenant\.' warned; grep 'groups.exclude=g keep' warned
east mirror reverse back --source 127.0.0.1:9092 -c topics.exclude=tenant -c groups.exclude= --yes 2>warned
lacks 'copied too|groups.exclude' warned; says '^t +0 +7 ' east group describe g"#,
    );
}

#[test]
fn a_failover_and_a_reversal_name_what_they_leave_behind() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east topic create app-changelog; east group reset behind --topic t:0 --to 2 --yes; mirror; says '^0 10$' offsets
ottla mirror failover m --yes; ottla topic create tried; ottla group reset next --topic t:0 --to 9 --yes
# The last fetch is then too old for a healthy copy.
sleep 16
ottla mirror resume m --truncate --yes 2>warned; grep 'no copies, and stay: tried\.' warned
east group reset next --topic t:0 --to 3 --yes; says 'group next is further' ottla mirror status m
kill -9 $!; wait $! || true; ottla mirror failover m --yes >failed
grep 'further here.*: next\.' failed; grep 'twice.*changelogs: app-changelog\.' failed
ottla topic create late; start east 9192; east topic create late; east produce late own; east group reset behind --topic t:0 --to 7 --yes
says 'each cluster has its own topic late' ottla mirror status m
east mirror reverse back --source 127.0.0.1:9092 --dry-run 2>warned; grep 'not reversed: late\.' warned
refuses 'has taken effect' east mirror reverse back --source 127.0.0.1:9092 --yes; east group describe behind | grep -E '^t +0 +2 '
east mirror promote back --topics t"#,
    );
}

#[test]
fn a_tiered_copy_is_truncated_in_the_store_too() {
    testkit::long_test!(Mirrors);
    check(
        r#"
tiered() {
  start $1 $2 remote.log.storage.system.enable=true rsm.config.storage.root=$1-store remote.log.manager.task.interval.ms=300 \
    rlmm.config.remote.log.metadata.topic.num.partitions=1 ottla.backup.interval.ms=1000
}
all_remote() { $1 produce t $2; says "^$($1 kafka-get-offsets --topic t)$" $1 kafka-get-offsets --topic t --time earliest-local; }
values() { echo $($1 consume t); }
tiered east 9192; tiered west 9092
east topic create t --partitions 1 -c remote.storage.enable=true -c retention.ms=-1 -c local.retention.ms=1
all_remote east a; mirror; says '^t:0:1$' ottla kafka-get-offsets --topic t --time earliest-local
ottla mirror failover m --yes; all_remote ottla rehearsed; says '"end":[2-9]' sh -c 'cat west-store/ottla-backup/*/cluster.json'
ottla mirror resume m --truncate --yes; says '"end":1,' sh -c 'cat west-store/ottla-backup/*/cluster.json'
grep -rl rehearsed west-store/ottla-quarantine; test -z "$(grep -rl rehearsed west-store/t-* || true)"
kill -9 $!; wait $! || true; tiered west 9092; east produce t b; says '^a b$' values ottla
ottla mirror failover m --yes; all_remote east stranded; ottla produce t c
east mirror reverse back --source 127.0.0.1:9092 --yes; says '^a b c$' values east; grep -rl stranded east-store/ottla-quarantine"#,
    );
}

#[test]
fn a_copy_has_the_replicas_of_its_source_as_far_as_there_are_brokers() {
    check(
        r#"
cluster() {
  local id=$(ottla storage random-uuid) roles=broker,controller controller=,CONTROLLER://127.0.0.1:$(($2 + 1))
  for node in $(seq $3); do
    printf '%s\n' node.id=$node process.roles=$roles log.dirs=$1$node controller.quorum.voters=1@127.0.0.1:$(($2 + 1)) \
      listeners=PLAINTEXT://127.0.0.1:$(($2 + 2 * node - 2))$controller controller.listener.names=CONTROLLER \
      ottla.http.address=127.0.0.1:0 >$1$node.properties
    ottla storage format -t $id -c $1$node.properties; ottla server $1$node.properties 2>$1$node.log &
    says serving cat $1$node.log; roles=broker controller=
  done
}
cluster east 9192 3; cluster west 9092 2; east kafka-topics --create --topic t --replication-factor 3
mirror; says 'ReplicationFactor: 2' ottla kafka-topics --describe --topic t"#,
    );
}

#[test]
fn a_source_that_is_recreated_down_or_replaced_leaves_the_copy() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; mirror; says '^0 10$' offsets
east topic delete t --yes; east topic create t --partitions 2; seq 30 | east produce t -p 0
says 'created again' ottla mirror status m; says 'failed_partitions.* 2$' metrics; says '^0 10$' offsets
ottla topic delete t --yes; says '^0 30$' offsets
kill -9 $!; says 'fetch_age_seconds.* ([2-9]|[1-9][0-9])\.' metrics
start other 9192; east topic create t --partitions 2; seq 50 | east produce t -p 0
says 'leads to the cluster' ottla mirror status m; says '^0 30$' offsets"#,
    );
}

#[test]
fn a_start_time_beyond_the_log_copies_no_history() {
    check(
        "both; mirror -c start.at=99999999999999; says '^10 10$' offsets; east produce t new -p 0; says '^10 11$' offsets",
    );
}

#[test]
fn missed_tombstones_are_reported_and_a_fresh_copy_has_no_deleted_key() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both log.cleaner.backoff.ms=100
east topic create c --partitions 1 -c cleanup.policy=compact -c delete.retention.ms=100 -c segment.ms=100 -c min.cleanable.dirty.ratio=0
east produce c value -k deleted; mirror; says '^0 1$' offsets c; ottla mirror pause m
east produce c --tombstone -k deleted
churn() { east produce c value -k other; east consume c -k deleted | wc -l; }
says '^0$' churn
ottla mirror resume m || true
says 'problem: c-0.*--truncate' ottla mirror status m
ottla mirror resume m --truncate --yes; ottla mirror promote m
ottla consume c -k other | grep value; test -z "$(ottla consume c -k deleted)""#,
    );
}

#[test]
fn group_offsets_are_copied_unless_the_group_is_active_here() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both group.initial.rebalance.delay.ms=0 share.coordinator.state.topic.num.partitions=1; mirror
east kafka-share-groups --reset-offsets --group queue --topic t:0 --to-offset 6 --execute
says 'queue +t +0 +6 ' ottla kafka-share-groups --describe --group queue
ottla kafka-console-consumer --topic t --group busy --command-property enable.auto.commit=false &
says Stable ottla group describe busy
for group in busy idle; do east group reset $group --topic t:0 --to 4 --yes; done
says '^t +0 +4 ' ottla group describe idle; says 'group busy has members here' ottla mirror status m
ottla mirror pause m; seq 5 | east produce t -p 0; east group reset idle --to 14 --yes
says '^t +0 +10 +5 ' ottla mirror failover m --yes
says '^t +0 +(4|10) ' ottla group describe idle"#,
    );
}

#[test]
fn reversal_quarantines_what_was_never_copied() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; mirror; says '^0 10$' offsets; ottla mirror pause m
east produce t stranded -p 0; ottla mirror failover m --yes; ottla produce t fresh -p 0
says '^t +0 +10 +1' east mirror reverse back --source 127.0.0.1:9092 --yes
says fresh east consume t
cmp <(cat east/t-0/*.log) <(cat west/t-0/*.log)
grep -rl stranded east | grep stray"#,
    );
}

/// The quota delays each request to the new source, so that the command sees the copy between its alignment and its first fetch.
#[test]
fn a_reversal_that_had_to_wait_reports_no_problem() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both group.initial.rebalance.delay.ms=0; mirror; says '^0 10$' offsets; ottla mirror pause m
east produce t stranded -p 0; ottla mirror failover m --yes; east group reset g --topic t:0 --to 11 --yes
ottla kafka-console-consumer --bootstrap-server 127.0.0.1:9192 --topic t --group g --command-property enable.auto.commit=false &
consumer=$!; says Stable east group describe g
east mirror reverse back --source 127.0.0.1:9092 --yes &
reversal=$!; says 'stop its members here' east mirror status back; says 'not copying' east mirror status back
ottla kafka-configs --alter --entity-type clients --entity-default --add-config request_percentage=0.001
kill $consumer; wait $reversal"#,
    );
}

#[test]
fn only_the_acls_that_the_mirror_created_are_deleted() {
    check(
        r#"
both $acls
for user in shared own; do ottla acl create $user read --topic x; done
for user in shared copied kept; do east acl create $user read --topic x; done
users() { echo $(ottla acl list | grep -oE 'shared|own|copied|kept' | sort); }
mirror; says '^copied kept own shared$' users; ottla acl create kept read --topic x
east kafka-acls --remove --topic x --force; says '^kept own shared$' users"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_secured_source_is_copied_with_its_schema_ids_and_no_secret_is_shown() {
    testkit::long_test!(Mirrors);
    check(
        r#"
ottla security init --dir keys; echo ottla.services=registry >>keys/node-1.properties
ottla storage format --cluster-id "$(cat keys/cluster.id)" --config keys/node-1.properties
ottla server keys/node-1.properties 2>source.log & source=$!
password=$(cat keys/admin.password)
register() { curl -sS -u "admin:$password" localhost:8081/subjects/$1/versions -d '{"schema": "\"'$1'\""}'; }
says '"id":1' register int; says '"id":2' register string
echo secret | ottla user set alice --command-config keys/admin.properties
start east 9192
sed "s/$password/wrong/" keys/admin.properties >wrong.properties
refuses 'not created' east mirror create m --source localhost:9092 --mirror-config wrong.properties
east mirror create m --source localhost:9092 --mirror-config keys/admin.properties
says '_schemas +1 +MIRRORING +0 ' east mirror status m; says 'note:.*alice' east mirror status m
{ east mirror status -o json; east kafka-configs --describe --all --broker-defaults; east kafka-configs --describe --all --broker 1
  curl -s 127.0.0.1:9744/metrics; cat east.log; } >shown
refuses '^0$' grep -cF -- "$password" shown
kill $source $!; wait; start east 9192 ottla.services=registry
says string curl -s localhost:8081/schemas/ids/2; says mirror register long
east mirror failover m --yes; says '"id":10003' register long"#,
    );
}

#[test]
fn the_tool_of_the_proposal_runs_a_mirror() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east topic create other; echo bootstrap.servers=127.0.0.1:9192 >m.properties
tool() { ottla kafka-cluster-mirrors --bootstrap-server 127.0.0.1:9092 --mirror m "$@"; }
tool --create --mirror-config m.properties; tool --start --topics t; says 'MIRRORING +10 +10 +0' tool --describe
tool --pause --topics t; says PAUSED tool --describe --json; tool --resume --topics t
refuses mirror tool --delete
tool --stop --topics t; ottla produce t x; tool --delete
test "$(ottla kafka-topics --list --exclude-internal)" = t"#,
    );
}

#[test]
fn a_late_start_skips_neither_state_nor_later_topics_and_a_reversal_keeps_the_history() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east topic create c --partitions 1 -c cleanup.policy=compact; east produce c value -k key
mirror -c start.at=latest; says '^10 10$' offsets; says '^0 1$' offsets c
ottla mirror pause m; east topic create later --partitions 1; seq 5 | east produce later
ottla mirror resume m || true; says '^0 5$' offsets later; ottla mirror promote m
refuses '0-9 of t-0 were never copied' east mirror reverse back --source 127.0.0.1:9092 --yes"#,
    );
}

#[test]
fn a_failover_names_the_topics_and_partitions_that_were_never_copied() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; refuses commas mirror -c 'topics.exclude=a;b'; mirror -c groups.include=biling
says 'biling matches no group' ottla mirror status m
refuses 'copies cleanup.policy' ottla topic config t cleanup.policy=compact --yes
ottla mirror pause m; refuses paused ottla mirror promote m
east topic create later; east topic partitions t 3 --yes; seq 5 | east produce t -p 2
ottla mirror failover m --yes | tee losses
grep 'topic later, which is not copied' losses; grep -E '^t +2 +- +5 ' losses"#,
    );
}

#[test]
fn a_promotion_copies_group_configs_and_does_not_choose_between_two_offsets() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east group reset g --topic t:0 --to 2 --yes; mirror; says '^t +0 +2 ' ottla group describe g
east kafka-configs --alter --group queue --add-config share.isolation.level=read_committed
ottla group reset g --to 8 --yes
refuses 'offset 8 of t-0 here, and at 2' ottla mirror promote m --timeout 8
ottla group delete g --yes; ottla mirror promote m; says '^t +0 +2 ' ottla group describe g
says read_committed ottla kafka-configs --describe --group queue"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_running_registry_forgets_the_schemas_that_a_reversal_quarantines() {
    testkit::long_test!(Mirrors);
    check(
        r#"
start west 9092; start east 9192 ottla.services=registry
register() { curl -sS localhost:8081/subjects/$1/versions -d '{"schema": "\"'$1'\""}'; }
says '"id":1' register int; mirror; ottla mirror promote m; says '"id":2' register long
east mirror reverse back --source 127.0.0.1:9092 --yes
says '^\["int"\]' curl -s localhost:8081/subjects"#,
    );
}

#[test]
fn a_reversal_restores_the_keys_that_diverged_records_replaced() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both log.cleaner.backoff.ms=100
east topic create c --partitions 1 -c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0
east produce c original -k key; mirror; says '^0 1$' offsets c; says '^0 10$' offsets; ottla mirror failover m --yes
churn() { east produce c diverged -k key; east consume c | grep -c original; }
says '^0$' churn; trim 8
east mirror reverse back --source 127.0.0.1:9092 --yes || true
says original east consume c; says 'only the source still has offsets 0-7' east mirror status back"#,
    );
}

#[test]
fn a_reversal_needs_no_records_of_a_repartition_topic_that_its_application_has_read() {
    testkit::long_test!(Mirrors);
    check(
        r#"
both; east topic create app-repartition --partitions 1 -c retention.ms=-1; seq 10 | east produce app-repartition
mirror; says '^0 10$' offsets app-repartition; ottla mirror failover m --yes
read_up_to() { ottla group reset $1 --topic app-repartition:0 --to $2 --yes; }
trim 8 app-repartition; read_up_to app 8; east mirror reverse back --source 127.0.0.1:9092 --yes
read_up_to other 10; read_up_to app 7
refuses 'only the source still has offsets 0-7' east mirror promote back --timeout 8
read_up_to app 8; east mirror promote back"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn queries_start_at_a_failover_and_forget_quarantined_state() {
    testkit::long_test!(Mirrors);
    check(
        r#"
sql() { ottla sql http://127.0.0.1:8088 --execute "$1"; }
add() { for _ in $(seq $3); do echo '{"V":1}'; done | $1 produce s -k $2; }
start east 9192 ottla.services=sql; source=$!
says . curl -sf 127.0.0.1:8088/info
sql "CREATE STREAM s (k STRING KEY, v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=1);
  CREATE TABLE c AS SELECT k, COUNT(*) n FROM s GROUP BY k;"
start west 9092 ottla.services=sql ottla.sql.listeners=http://127.0.0.1:8188; copy=$!
mirror; says '^0 [1-9]' offsets _ottla_sql_default_statements; says 'statements +1 +MIRRORING +0 ' ottla mirror status m
ottla mirror failover m --yes
add east ghost 5; says '"N":5' east consume C -k ghost
add ottla other 30; says '"N":30' ottla consume C -k other
kill $source; wait $source; start east 9192 ottla.services=sql
east mirror reverse back --source 127.0.0.1:9092 --yes || true; says '"N":30' east consume C -k other
kill $copy; wait $copy; east mirror failover back --yes
add east ghost 1; says '"N"' east consume C -k ghost; grep -F '{"N":1}' said"#,
    );
}
