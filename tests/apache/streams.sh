#!/bin/bash
# A Kafka Streams application on a broker: does it count, join and sum right, also after it has moved?
#
#   OTTLA_ORACLE=SCRIPT tests/apache/streams.sh [BOOTSTRAP] [LINES]
#
#   OTTLA_ORACLE  as in swaps.sh; only its jars are used
#   BOOTSTRAP     the broker; without it, a node is started for the run
#   LINES         how many lines of text go through it (3000)
# streams/Streams.java writes the text, runs the application twice, and compares the results with its own. Prints `PASS|FAIL RESULT …`
# lines; the status is 0 when nothing failed, 77 when it cannot run here.
. "$(dirname "$0")/../lib/lib.sh"

[ $# -le 2 ] || { sed -n '2,10s/^# \{0,1\}//p' "$0" >&2; exit 2; }
[ -n "${OTTLA_ORACLE:-}" ] || absent "OTTLA_ORACLE does not name the script that runs Apache Kafka"
case ${1:-} in *:*) ;; *) exec "$COMPAT/lib/on-a-node.sh" "$0" BOOTSTRAP "$@";; esac
beside_oracle streams
exec java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$home/classes:$jars/*" Streams "$1" "${2:-3000}" "$home/state" 2>"$logs/streams"
