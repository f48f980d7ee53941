#!/bin/bash
# Apache Kafka and Ottla side by side, asked the same: administrative requests of every version, half of them odd.
#
#   OTTLA_ORACLE=SCRIPT tests/apache/requests.sh [ROUNDS] [API]     6 rounds are more than 1,000 requests
#
#   OTTLA_ORACLE  a script that runs Apache Kafka 4.4 on loopback (see swaps.sh)
#   OTTLA         the program (default: the newer of target/release/ottla and target/debug/ottla)
# The answers must be equal but for ids, times and places. What differs on purpose stands in requests/explained.txt with its reason.
# Whole answers are in $COMPAT_HOME/requests/logs/answers. The status is 0 when nothing else differs, 77 when it cannot run here.
. "$(dirname "$0")/../lib/lib.sh"

# Ottla advertises the versions of this release.
export KAFKA_VERSION=${KAFKA_VERSION:-4.4.0}
beside_oracle requests
ottla_pid=
finish() { stop_both; }
trap finish EXIT
start_oracle auto.create.topics.enable=false >"$logs/start" || { cat "$logs/start"; exit 1; }
apache=$port
free_port 1000
sed -e "s/:$((apache + 1000))/:$((port + 1000))/g; s/:$apache/:$port/g; s#^log.dirs=.*#log.dirs=$home/data#" \
  "$node/server.properties" >"$home/ottla.properties"
"$ottla" storage format -t "$(sed -n 's/^cluster.id=//p' "$data/meta.properties")" -c "$home/ottla.properties" --release-version "$KAFKA_VERSION" >"$logs/format"
"$ottla" server "$home/ottla.properties" --override ottla.http.address=127.0.0.1:0 >"$logs/ottla" 2>&1 &
ottla_pid=$!
until listening "$port"; do kill -0 "$ottla_pid" || { tail -n 5 "$logs/ottla"; exit 1; }; sleep 0.05; done
java -cp "$home/classes:$jars/*" Requests "$apache" "$data" "$port" "$home/data" "$COMPAT/apache/requests/explained.txt" "${1:-6}" ${2:+"$2"} 2>"$logs/answers"
