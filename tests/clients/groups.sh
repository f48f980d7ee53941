#!/bin/bash
# Published clients share a topic in groups that grow, shrink and crash: is every record read, and none again once it was committed?
#
#   tests/clients/groups.sh [BOOTSTRAP] [--records N] [--clients a,b] [--protocols a,b] [--swap] [--keep]
#
#   BOOTSTRAP    the broker; without it, a node is started for the run, and killed with -9 in the middle of each group's life
#   --records    records written to each group's topic, at least ($COMPAT_RECORDS or 1500)
#   --protocols  eager and cooperative: the classic protocol; consumer: that of KIP-848
#   --swap       the node that is killed comes back as Apache Kafka and as Ottla in turn, on the same files; $OTTLA_ORACLE as in ../apache/swaps.sh
#   --keep       leave the topics behind
# Each client fills a group of its own, then different ones share groups. A group's life, while a producer writes all the time: one
# member; two more join; one of the three is killed with -9 and a fourth joins; the node is killed with -9 and started again; two
# leave; the last one leaves. After each change all members must read something, and everything written must be read and committed.
# Prints `PASS|FAIL MEMBERS PROTOCOL RECORDS SECONDS` lines, `SKIP … REASON` lines, and last `N passed, N failed, N skipped`; the
# status is 0 when nothing failed. What members and node said is in $COMPAT_HOME/logs/groups-PROCESS, kept when something failed;
# README.md says how it is judged.
. "$(dirname "$0")/../lib/lib.sh"

ALL_CLIENTS=(java confluent-kafka franz-go sarama kafka-python aiokafka kafkajs kcat)
ALL_PROTOCOLS=(eager cooperative consumer)
ADMINS=(franz-go confluent-kafka java)

usage() { sed -n '2,17s/^# \{0,1\}//p' "$0" >&2; exit 2; }
bootstrap= swap= who=ottla records=${COMPAT_RECORDS:-1500} keep= clients=("${ALL_CLIENTS[@]}") protocols=("${ALL_PROTOCOLS[@]}")
while [ $# -gt 0 ]; do
  case $1 in
    --keep) keep=yes; shift; continue;;
    --swap) swap=yes; shift; continue;;
    --*) [ $# -ge 2 ] || usage;;&
    --records) records=$2; shift 2;;
    --clients) IFS=, read -ra clients <<<"$2"; shift 2;;
    --protocols) IFS=, read -ra protocols <<<"$2"; shift 2;;
    -*) usage;;
    *) [ -z "$bootstrap" ] || usage; bootstrap=$1; shift;;
  esac
done
for client in "${clients[@]}"; do [ -x "$COMPAT/clients/$client/client" ] || { echo "no client $client" >&2; usage; }; done

logs=$COMPAT_HOME/logs/groups-$$; rm -rf "$logs"; mkdir -p "$logs"
run=$(date +%s)-$$
limit_s=$((90 + records / 500))
passed=0 failed=0 skipped=0
pass() { echo "PASS $*"; passed=$((passed + 1)); }
fail() { echo "FAIL $*"; failed=$((failed + 1)); }
skip() { echo "SKIP $*"; skipped=$((skipped + 1)); }
last_line() { tail -n 1 "$1" | cut -c 1-200; }

ottla_pid= home= watcher=
declare -A members=() # name -> process
end_all() { # of this group
  local process
  for process in $watcher "${members[@]}"; do { kill -9 "$process" && wait "$process"; } 2>/dev/null || true; done
  watcher= members=()
}
finish() {
  # A child that is told to end before it has become another program runs this too.
  [ "$BASHPID" = $$ ] || return 0
  end_all
  [ -z "$ottla_pid" ] || { kill "$ottla_pid" && wait "$ottla_pid"; } 2>/dev/null || true
  # Apache Kafka is no child of this script, and writes to its directory until it has ended.
  while [ -n "$ottla_pid" ] && kill -0 "$ottla_pid" 2>/dev/null; do sleep 0.1; done
  [ ! -d "$logs" ] || [ -z "$home" ] || cp "$home/log" "$logs/node"
  [ -z "$home" ] || rm -rf "$home"
}
trap finish EXIT

# Sessions of KIP-848 are the broker's to decide: as short as those that the members of the classic protocol ask for.
SESSIONS=(group.consumer.min.session.timeout.ms=6000 group.consumer.session.timeout.ms=6000
  group.consumer.min.heartbeat.interval.ms=1000 group.consumer.heartbeat.interval.ms=1000)
start_own_node() {
  # What was killed and is no child of this script may hold its port a little longer.
  while listening "$port"; do sleep 0.05; done
  case $swap$who in
    yesottla) who=apache; rm -f "$node/pid"; start_oracle "${SESSIONS[@]}" && ottla_pid=$(cat "$node/pid");;
    yesapache) who=ottla; start_successor "$home/log";;
    *) start_node "${SESSIONS[@]/#/--override=}";;
  esac
}

# write N: in the background, so that it goes on while the group changes; `written` awaits the end
write() {
  "$admin/client" produce "$bootstrap" "$topic" "$1" none 1 >/dev/null 2>"$log-producer" &
  writer=$! end=$((end + $1 / 3))
}
written() { wait "$writer" || { problem="not produced: $(last_line "$log-producer")"; return 1; }; }

join() { # CLIENT[/PROTOCOL]
  local client=${1%/*} name
  joined=$((joined + 1)) name=$client-$joined
  "$COMPAT/clients/$client/client" member "$bootstrap" "$topic" "$group" "$name" "${1#"$client"/}" >>"$log" 2>"$log-$name" </dev/null &
  members[$name]=$!
  names+=("$name")
}
killed() { # NAME
  kill -9 "${members[$1]}"; wait "${members[$1]}" 2>/dev/null || true
  unset "members[$1]"
}
leaves() { # NAME
  local status=0
  kill "${members[$1]}"; wait "${members[$1]}" || status=$?
  unset "members[$1]"
  [ "$status" = 0 ] || { problem="$1 left with status $status: $(last_line "$log-$1")"; return 1; }
}

# settled WHAT: after a change all members read, and everything is read and committed
settled() {
  local begun=$SECONDS name left
  written || return
  while left=$(awk -v since="$since" -v live="${!members[*]}" -v end="$end" -f "$COMPAT/clients/groups/awaited.awk" "$log" | head -n 1); [ -n "$left" ]; do
    for name in "${!members[@]}"; do
      kill -0 "${members[$name]}" 2>/dev/null || { problem="after $1 $name ended: $(last_line "$log-$name")"; return 1; }
    done
    [ $((SECONDS - begun)) -lt "$limit_s" ] || { problem="$limit_s s after $1 $left"; return 1; }
    case $left in *"reads nothing") write 30; written || return;; esac
    sleep 0.1
  done
}
# reads NAME: has begun with what was written since the change, so that whoever is killed now is in the middle of it
reads() {
  local begun=$SECONDS
  until tail -n "+$((since + 1))" "$log" | grep -q "^$1.* read "; do
    [ $((SECONDS - begun)) -lt "$limit_s" ] || { problem="${1:-somebody} does not read on"; return 1; }
    sleep 0.02
  done
}
change() { since=$(wc -l <"$log"); write "$share"; }

# live MEMBER MEMBER MEMBER MEMBER: the life of one group
live() {
  change; join "$1"
  settled "the first joined" || return
  change; join "$2"; join "$3"
  settled "two joined" || return
  change; reads "${names[1]}" || return
  killed "${names[1]}"; join "$4"
  settled "${names[1]} was killed" || return
  if [ -n "$ottla_pid" ]; then
    change; reads "" || return
    kill -9 "$ottla_pid"; wait "$ottla_pid" 2>/dev/null || true
    start_own_node 2>"$log-node" || { problem=$(cat "$log-node"); return 1; }
    settled "the node was killed${swap:+ and came back as $who}" || return
  fi
  change; leaves "${names[0]}" && leaves "${names[2]}" || return
  settled "two left" || return
  leaves "${names[3]}"
}

# play NAME PROTOCOL MEMBER…: one group, and the judgement of it; a member is CLIENT/PROTOCOL
play() {
  local name=$1 protocol=$2 start=${EPOCHREALTIME/[.,]/} problem= again tenths; shift 2
  group=$name-$protocol-$run topic=group-$name-$protocol-$run log=$logs/$name-$protocol
  joined=0 names=() end=0 share=$(((records / (${ottla_pid:+1} + 4) + 2) / 3 * 3))
  rm -f "$log" "$log"-*
  : >"$log"
  "$admin/client" create "$bootstrap" "$topic" >/dev/null 2>"$log-topic" || { fail "$name $protocol no topic: $(last_line "$log-topic")"; return; }
  "$admin/client" committed "$bootstrap" "$topic" "$group" >>"$log" 2>"$log-watcher" &
  watcher=$!
  live "$@" || true
  end_all
  again=$(awk -v end="$end" -f "$COMPAT/clients/groups/check.awk" "$log" | tee "$log-wrong" | tail -n 1)
  [ -z "$ottla_pid" ] || kill -0 "$ottla_pid" 2>/dev/null || problem="the node ended: $(last_line "$home/log")"
  [ -n "$problem" ] || problem=$(grep -m 1 '^wrong' "$log-wrong") || true
  tenths=$(((${EPOCHREALTIME/[.,]/} - start) / 100000))
  if [ -z "$problem" ]; then pass "$name $protocol $((3 * end)) $((tenths / 10)).$((tenths % 10)) ($again)"
  else fail "$name $protocol $((3 * end)) $((tenths / 10)).$((tenths % 10)) $problem"; fi
  [ -n "$keep" ] || "$admin/client" delete "$bootstrap" "$topic" >/dev/null 2>&1 || true
}

admin=
for client in "${ADMINS[@]}"; do
  if "$COMPAT/clients/$client/client" prepare >"$logs/prepare-$client" 2>&1; then admin=$COMPAT/clients/$client; break; fi
done
[ -n "$admin" ] || absent "none of ${ADMINS[*]} can be prepared, and one must create the topics"
able=()
for client in "${clients[@]}"; do
  status=0; "$COMPAT/clients/$client/client" prepare >"$logs/prepare-$client" 2>&1 || status=$?
  case $status in
    0) able+=("$client");;
    77) skip "$client $(last_line "$logs/prepare-$client")";;
    *) fail "$client cannot be prepared: $(last_line "$logs/prepare-$client")";;
  esac
done

if [ -z "$bootstrap" ]; then
  need_ottla; free_port "$([ -n "$swap" ] && echo 1000 || echo 1)"
  home=$(mktemp -d) bootstrap=127.0.0.1:$port
  node=$home/node
  [ -z "$swap" ] || [ -n "${OTTLA_ORACLE:-}" ] || absent "OTTLA_ORACLE does not name the script that runs Apache Kafka"
  start_own_node
fi

for protocol in "${protocols[@]}"; do
  mixed=()
  for client in "${able[@]}"; do
    [[ " $("$COMPAT/clients/$client/client" protocols) " = *" $protocol "* ]] || continue
    mixed+=("$client/$protocol")
    # It commits by itself, perhaps before its record is written down here, so it must not be killed.
    [ "$client" = kcat ] || play "$client" "$protocol" "$client/$protocol"{,,,}
  done
  # Different clients in one group, four at a time; kcat, the last of them all, is never the second, which is killed.
  for ((i = 0; i < ${#mixed[@]} && ${#mixed[@]} > 1; i += 4)); do
    four=("${mixed[@]:i:4}" "${mixed[@]}")
    play "mixed$((i / 4 + 1))" "$protocol" "${four[@]:0:4}"
  done
done
# Both protocols in one group: it begins as a classic one, is a consumer group from the second member on, and classic again when only the
# fourth is left.
if [[ " ${protocols[*]} " = *" consumer "* && " ${able[*]} " = *" java "* && " ${able[*]} " = *" franz-go "* ]]; then
  play moving both java/cooperative franz-go/consumer java/consumer franz-go/cooperative
fi
echo "$passed passed, $failed failed, $skipped skipped"
[ "$failed" = 0 ] && rm -rf "$logs"
