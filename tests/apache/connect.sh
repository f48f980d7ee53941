#!/bin/bash
# Apache Connect, distributed, on a broker: does a file arrive at its copy whole and in order, though a worker is killed?
#
#   OTTLA_ORACLE=SCRIPT tests/apache/connect.sh [BOOTSTRAP] [LINES]
#
#   OTTLA_ORACLE  as in swaps.sh; only its jars are used
#   BOOTSTRAP     the broker; without it, a node is started for the run
#   LINES         how many lines are written to the file (2000)
# Two workers run a file source and a file sink. When half of the lines have arrived, the worker that has the source is killed with -9,
# while more are written; the other one must take over. What was not committed may come again, but nothing may be missing or new, and
# each line must come first where it belongs. Then it is stopped, and Ottla's worker goes on with its configuration and its topics; and
# after that an Apache one again: each time the next lines must come, and none of the old ones.
# Prints one line; the status is 0 when it is so, 77 when it cannot run here.
. "$(dirname "$0")/../lib/lib.sh"

[ $# -le 2 ] || { sed -n '2,14s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need java curl
need_ottla
[ -n "${OTTLA_ORACLE:-}" ] || absent "OTTLA_ORACLE does not name the script that runs Apache Kafka"
case ${1:-} in *:*) ;; *) exec "$COMPAT/lib/on-a-node.sh" "$0" BOOTSTRAP "$@";; esac
bootstrap=$1 lines=${2:-2000}
jars=$("$OTTLA_ORACLE" jars)
home=$COMPAT_HOME/connect run=$(date +%s)-$$
rm -rf "$home"; mkdir -p "$home"
free_port 1
limit_s=$((600 + lines / 1000))

workers=()
finish() { for worker in "${workers[@]}"; do { kill -9 "$worker" && wait "$worker"; } 2>/dev/null || true; done; }
trap finish EXIT
wrong() { echo "FAIL after $SECONDS s: $*"; exit 1; }

start_worker() { # PORT
  cat >"$home/$1.properties" <<P
bootstrap.servers=$bootstrap
group.id=connect-$run
listeners=http://127.0.0.1:$1
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
config.storage.topic=connect-$run-configs
config.storage.replication.factor=1
offset.storage.topic=connect-$run-offsets
offset.storage.replication.factor=1
offset.storage.partitions=3
status.storage.topic=connect-$run-status
status.storage.replication.factor=1
status.storage.partitions=3
offset.flush.interval.ms=500
session.timeout.ms=6000
heartbeat.interval.ms=1000
scheduled.rebalance.max.delay.ms=1000
plugin.discovery=service_load
P
  java -Xmx300m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$jars/*" org.apache.kafka.connect.cli.ConnectDistributed "$home/$1.properties" >"$home/$1.log" 2>&1 &
  workers+=($!)
}

# until_true WHAT COMMAND…: as long as a worker lives and the time is not over
until_true() {
  local what=$1; shift
  until "$@"; do
    [ "$SECONDS" -lt "$limit_s" ] || wrong "$what does not happen: $(grep -h -m 1 -E 'ERROR|Exception' "$home"/*.log | cut -c 1-200)"
    kill -0 "${workers[-1]}" 2>/dev/null || wrong "a worker ended: $(tail -n 1 "$home/$((port + 1)).log" | cut -c 1-200)"
    sleep 0.2
  done
}

ask() { curl --silent --fail --max-time 20 "http://127.0.0.1:$((port + 1))$1" "${@:2}"; }
connector() { # NAME CONFIG
  ask "/connectors/$1/config" -X PUT -H 'Content-Type: application/json' -d "$2" >/dev/null
}
runs() { ask "/connectors/$1/status" | grep -q '"tasks":\[{[^}]*"state":"RUNNING"'; }
arrived() { [ -f "$home/copy" ] && [ "$(awk '!seen[$0]++' "$home/copy" | wc -l)" -ge "$1" ]; }

write() { seq -f 'line %.0f of the file' "$1" "$2" >>"$home/file"; }
write 1 $((lines / 2))
start_worker "$port"; start_worker $((port + 1))
until_true "a source" connector source "{\"connector.class\": \"FileStreamSource\", \"tasks.max\": \"1\", \"file\": \"$home/file\", \"topic\": \"connect-$run\",
  \"topic.creation.default.partitions\": \"1\", \"topic.creation.default.replication.factor\": \"1\"}"
until_true "a sink" connector sink "{\"connector.class\": \"FileStreamSink\", \"tasks.max\": \"1\", \"file\": \"$home/copy\", \"topics\": \"connect-$run\"}"
until_true "a running source" runs source
until_true "a running sink" runs sink
until_true "the first half" arrived $((lines / 2))

# The one that is asked lives on, so what is killed is the other one, whatever it has by now.
had=$(for one in source sink; do ask "/connectors/$one/status" | grep -o "\"worker_id\":\"127.0.0.1:$port\"" || true; done | wc -l)
write $((lines / 2 + 1)) $((lines * 3 / 4))
{ kill -9 "${workers[0]}" && wait "${workers[0]}"; } 2>/dev/null || true
write $((lines * 3 / 4 + 1)) "$lines"
until_true "the second half" arrived "$lines"
awk '!seen[$0]++' "$home/copy" | cmp -s - "$home/file" || wrong "the copy is another one: $(diff <(awk '!seen[$0]++' "$home/copy") "$home/file" | head -n 3)"
again=$(($(wc -l <"$home/copy") - lines))

# hand_over WHO COMMAND…: ends the last worker well, and another one goes on with what it left
hand_over() {
  local who=$1 before=$lines; shift
  kill "${workers[-1]}" && wait "${workers[-1]}" 2>/dev/null || true
  lines=$((lines + 500))
  write $((before + 1)) "$lines"
  "$@"
  until_true "what $who has to bring" arrived "$lines"
  [ "$(wc -l <"$home/copy")" = $((lines + again)) ] || wrong "$who brought some lines again that had arrived before"
}
start_ottla() {
  "$ottla" connect-distributed "$home/$((port + 1)).properties" >"$home/ottla.log" 2>&1 &
  workers+=($!)
}
hand_over "Ottla's worker" start_ottla
hand_over "Apache's worker" start_worker $((port + 1))
awk '!seen[$0]++' "$home/copy" | cmp -s - "$home/file" || wrong "the copy is another one after the workers were replaced"
echo "PASS $lines lines in $SECONDS s, $again again; the worker that was killed had $had of 4 connectors and tasks; Ottla's worker went on" \
  "where Apache's stood, and the other way round"
