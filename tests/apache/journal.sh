#!/bin/bash
# Apache Kafka starts on a directory with Ottla's journal, and Ottla then quarantines what only the journal has.
#
#   [OTTLA=PROGRAM] OTTLA_ORACLE=SCRIPT tests/apache/journal.sh
#
# Kafka is killed before it writes a record or deletes a folder, so only its loading of the logs gives it away.
# shellcheck source=../lib/lib.sh
. "$(dirname "$0")/../lib/lib.sh"

[ -n "${OTTLA_ORACLE:-}" ] || absent "OTTLA_ORACLE does not name the script that runs Apache Kafka"
need_ottla
home=$(mktemp -d) ottla_pid=''
node=$home/node data=$home/node/data logs=$home
trap 'stop_both; rm -rf "$home"' EXIT
free_port 1000
on_node() { "$ottla" "$@" --bootstrap-server "127.0.0.1:$port"; }
expect() { [ "$2" = "$3" ] || { echo "$1: $2, and not $3" >&2; exit 1; }; }
segment=$data/t-0/00000000000000000000.log

start_oracle
on_node topic create t --partitions 1 -c flush.messages=1
"$OTTLA_ORACLE" stop "$node"

start_successor "$logs/before" --override ottla.log.journal.enable=true
on_node produce t synced
size=$(stat -c %s "$segment")
on_node produce t journaled
kill -9 "$ottla_pid"
wait "$ottla_pid" 2>/dev/null || true
ottla_pid=
# What a power loss may leave.
truncate -s "$size" "$segment"
rm "$data/.ottla_incarnation"

start_oracle log.segment.delete.delay.ms=3600000
expect "Kafka's records" "$(on_node consume t)" synced
"$OTTLA_ORACLE" kill "$node"
while listening "$port"; do sleep 0.05; done

start_successor "$logs/after"
expect "Ottla's records" "$(on_node consume t)" synced
expect "the quarantine" "$(cat "$data"/t-0.*-stray/*.log | grep -ac journaled)" 1
echo passed
