//! The services of two clusters with the same configuration, of which one mirrors the other.

use crate::mirroring::check;

#[test]
fn services_continue_after_a_rehearsal_a_failover_and_a_failback() {
    testkit::long_test!(Mirrors);
    check(
        r#"
declare -A port=([east]=81 [west]=80) pid
query=_confluent-ksql-default_query_CTAS_C_1
west() { ottla "$@"; }
http() { curl -sS -H content-type:application/json "127.0.0.1:${port[$1]}$2" "${@:3}"; }
register() { http $1 81/subjects/$2/versions -d '{"schema": "\"'$2'\""}'; }
sql() { ottla sql http://127.0.0.1:${port[$1]}88 --output JSON --execute "$2"; }
sink() { http $1 83/connectors/$2/config -X PUT -d '{"connector.class": "FileStreamSink", "topics": "s", "file": "'$2'"}'; }
# Adds a record on a cluster, and waits until its query has this sum and its sink has the record.
adds() { $1 produce s '{"V":'$2'}' -k a; says "^\[$3\]" sql $1 "SELECT n FROM c WHERE k = 'a';"; says "[=:]$2\}" cat out; }
waits() { says 'on standby' http $1 83/connectors; says 'on standby' http $1 88/info; }
committed() { for group in connect-out $query; do says "^s +0 +$2 " $1 group describe $group; done; }
for node in 'east 9192' 'west 9092'; do
  name=${node% *}; url=http://127.0.0.1:${port[$name]}
  start $node ottla.services=registry,connect,sql ottla.registry.listeners=${url}81 ottla.connect.listeners=${url}83 \
    ottla.sql.listeners=${url}88 ottla.connect.offset.flush.interval.ms=200 ottla.sql.ksql.query.pull.table.replicas=1 \
    group.initial.rebalance.delay.ms=0 transaction.state.log.num.partitions=1
  pid[$name]=$!
  says '^\[\]' http $name 81/subjects; says '^\[\]' http $name 83/connectors; says RUNNING http $name 88/info
done
sql east "CREATE STREAM s (k STRING KEY, v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=1);
  CREATE TABLE c AS SELECT k, SUM(v) n FROM s GROUP BY k;"
sink east out; says '"id":1' register east int; adds east 1 1; committed east 1
# A sum is exact after a failover only if the changelog and the offsets of the query's inputs are all copied.
progress() {
  $1 kafka-get-offsets --topic $query-Aggregate-Materialize-changelog
  $1 group describe $query | awk '$1 ~ /repartition$/ { print $1, $3 }'
}
in_step() { test "$(progress east)" = "$(progress west)" && progress west; }
copied() { says '"N":'$2'\}' $1 consume C; committed $1 $3; says 'repartition [1-9]' in_step; }
mirror; waits west; says '^\["int"\]' http west 81/subjects; copied west 1 1

west mirror failover m --yes
adds west 20 21; says '"id":10002' register west long; sink west rehearsed
adds east 300 301; says '"id":2' register east string; committed east 2
refuses '^0$' grep -c 'SQL server changed its state' west.log
west mirror resume m --truncate --yes
waits west; says '^\["int","string"\]' http west 81/subjects; copied west 301 2

west mirror failover m --yes
adds west 4000 4301; says '^\["out"\]' http west 83/connectors; says '"id":10003' register west float
# The failover has written markers.
end=$(west kafka-get-offsets --topic s | cut -d: -f3); committed west $end
# The sink of the former primary is slow to stop, and must not repeat what the other has written.
connect=$(pgrep -P ${pid[east]} ottla-connect); kill -STOP $connect; { sleep 3; kill -CONT $connect; } &
east mirror reverse back --source 127.0.0.1:9092 --yes
waits east; says float http east 81/subjects; copied east 4301 $end
east mirror failover back --yes
adds east 50000 54301; says '"id":20004' register east double
test "$(echo $(tr -dc '0-9\n' <out))" = '1 20 300 4000 50000'"#,
    );
}

#[test]
fn the_internal_topics_of_a_dropped_table_are_deleted_on_the_standby_too() {
    check(
        r#"
start west 9092; start east 9192 ottla.services=sql group.initial.rebalance.delay.ms=0 transaction.state.log.num.partitions=1
sql() { ottla sql http://127.0.0.1:8088 --execute "$1"; }
says RUNNING curl -s 127.0.0.1:8088/info
sql "CREATE STREAM s (k STRING KEY, v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=1);
  CREATE TABLE c AS SELECT k, SUM(v) n FROM s GROUP BY k;"
mirror; says 'changelog +1 +MIRRORING' ottla mirror status m
sql 'DROP TABLE c;'
says '^0$' eval 'ottla kafka-topics --list | grep -c changelog'; ottla mirror status m"#,
    );
}
