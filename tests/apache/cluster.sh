#!/bin/bash
# A controller and two brokers, each a process of its own: do clients find what they need on either broker, and does a broker that
# is killed come back?
#
#   tests/apache/cluster.sh [run.sh's arguments]   Ottla's controller; all clients of ../clients/run.sh write and read
#   OTTLA_ORACLE=SCRIPT tests/apache/cluster.sh …  the same once more under a controller of Apache Kafka (see swaps.sh)
#
#   OTTLA         the program (default: the newer of target/release/ottla and target/debug/ottla)
# Under Apache's controller the metadata log that a broker holds is compared with the controller's, byte by byte, and what
# kafka-metadata-shell prints of both. Prints a line for each step; the status is 0 when all went well, 77 when it cannot run here.
. "$(dirname "$0")/../lib/lib.sh"

need_ottla
home=$COMPAT_HOME/cluster
rm -rf "$home"; mkdir -p "$home"
free_port 1000
first=$port pids=()
finish() { for pid in "${pids[@]}"; do kill -9 "$pid" 2>/dev/null || true; done; [ -z "${node:-}" ] || "$OTTLA_ORACLE" kill "$node" 2>/dev/null || true; }
trap finish EXIT
failed=0
pass() { echo "PASS $*"; }
fail() { echo "FAIL $*"; failed=1; }

# broker ID CONTROLLER_PORT: its properties
broker() {
  cat >"$home/$1.properties" <<P
process.roles=broker
node.id=$1
listeners=PLAINTEXT://127.0.0.1:$((first + $1))
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:$2
log.dirs=$home/$1
offsets.topic.replication.factor=1
default.replication.factor=1
num.partitions=4
group.initial.rebalance.delay.ms=0
ottla.http.address=127.0.0.1:0
P
}

# serve NAME PORT: starts a node of Ottla; sets `pid`
serve() {
  "$ottla" server "$home/$1.properties" >>"$home/$1.log" 2>&1 &
  pid=$!; pids+=("$pid")
  until listening "$2"; do
    kill -0 "$pid" 2>/dev/null || { echo "node $1 did not start:" >&2; tail -n 5 "$home/$1.log" >&2; exit 1; }
    sleep 0.05
  done
}

tool() { "$ottla" "$@" 2>/dev/null; }
leaderless() { tool kafka-topics --bootstrap-server "127.0.0.1:$((first + 2))" --describe --topic spread | grep -c 'Leader: none'; }

# play NAME run.sh's arguments…: what is asked of any two brokers
play() {
  local name=$1 begin count; shift
  local one=127.0.0.1:$((first + 1)) two=127.0.0.1:$((first + 2))
  tool kafka-topics --bootstrap-server "$one" --create --topic spread --partitions 6 --replication-factor 1 >/dev/null
  for _ in $(seq 600); do tool kafka-topics --bootstrap-server "$two" --list | grep -qx spread && break; sleep 0.2; done
  count=$(tool kafka-topics --bootstrap-server "$two" --describe --topic spread | grep -oE 'Leader: [12]' | sort | uniq | wc -l)
  [ "$count" = 2 ] && pass "$name: a topic made through one broker is led by both" || fail "$name: $count brokers lead"
  if "$COMPAT/clients/run.sh" "$one" "$@" >"$home/$name-clients" 2>&1; then
    pass "$name: $(tail -n 1 "$home/$name-clients")"
  else
    fail "$name: clients; see $home/$name-clients"; grep -E 'FAIL' "$home/$name-clients" | head -n 5
  fi
  seq 1 1000 | tool kafka-console-producer --bootstrap-server "$two" --topic spread
  kill -9 "$killed"; begin=$SECONDS
  until [ "$(leaderless)" = 3 ] || [ $((SECONDS - begin)) -gt 120 ]; do sleep 0.2; done
  [ "$(leaderless)" = 3 ] && pass "$name: a killed broker is fenced after $((SECONDS - begin)) s" || fail "$name: a killed broker is not fenced"
  serve 1 $((first + 1)); killed=$pid
  count=$(tool kafka-console-consumer --bootstrap-server "$two" --topic spread --from-beginning --timeout-ms 120000 --max-messages 1000 | sort -u | wc -l)
  [ "$count" = 1000 ] && pass "$name: it comes back with all that it had" || fail "$name: $count of 1000 records are there"
}

cat >"$home/0.properties" <<P
process.roles=controller
node.id=0
listeners=CONTROLLER://127.0.0.1:$first
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:$first
log.dirs=$home/0
ottla.http.address=127.0.0.1:0
P
cluster_id=$("$ottla" storage random-uuid)
"$ottla" storage format -t "$cluster_id" -c "$home/0.properties" --standalone --release-version "${KAFKA_VERSION:-4.3}" >"$home/format"
for id in 1 2; do broker $id "$first"; "$ottla" storage format -t "$cluster_id" -c "$home/$id.properties" >>"$home/format"; done
serve 0 "$first"; serve 2 $((first + 2)); serve 1 $((first + 1)); killed=$pid
play "Ottla's controller" "$@"
for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
wait
pids=()

if [ -z "${OTTLA_ORACLE:-}" ]; then
  echo "SKIPPED under Apache Kafka's controller: OTTLA_ORACLE does not name the script that runs it"
  exit "$failed"
fi
node=$home/apache
# Its listener is 1000 above the port that it is given.
FORMAT_ARGS="--standalone --feature transaction.version=0" \
  "$OTTLA_ORACLE" node "$node" 100 "$first" controller "bootstrap:127.0.0.1:$((first + 1000))" >/dev/null
cluster_id=$(sed -n 's/^cluster.id=//p' "$node/data/meta.properties")
for id in 1 2; do
  rm -rf "${home:?}/$id"; broker $id $((first + 1000))
  "$ottla" storage format -t "$cluster_id" -c "$home/$id.properties" >>"$home/format"
done
serve 2 $((first + 2)); serve 1 $((first + 1)); killed=$pid
play "Apache Kafka's controller" "$@"
for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
wait
"$OTTLA_ORACLE" stop "$node"
log=__cluster_metadata-0/00000000000000000000.log
# The brokers stopped first: the controller's log may go on.
size=$(stat -c %s "$home/2/$log")
if cmp -n "$size" "$node/data/$log" "$home/2/$log"; then pass "the broker's metadata log is the controller's: $size bytes"; else fail "the metadata logs differ"; fi
head -c "$size" "$node/data/$log" >"$home/00000000000000000000.log"
# What it logs, with the time, is not the image. At times it prints before it has read anything.
shell() {
  local image
  for _ in $(seq 10); do
    image=$("$OTTLA_ORACLE" tool kafka-metadata-shell --snapshot "$1" tree /image 2>/dev/null | grep -v '^\[') || true
    [[ $image != *spread* ]] || { echo "$image"; return; }
  done
  return 1
}
if theirs=$(shell "$home/00000000000000000000.log") && [ "$theirs" = "$(shell "$home/2/$log")" ]; then
  pass "kafka-metadata-shell prints the same of both"
else
  fail "kafka-metadata-shell prints something else of the broker's log"
fi
exit "$failed"
