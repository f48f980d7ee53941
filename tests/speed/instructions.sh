#!/bin/bash
# tests/speed/instructions.sh BINARY…: the user-space instructions per plaintext produce request of each binary, counted by Valgrind.
#
# One record per request, one request in flight. Start and shutdown cancel out between a short and a long run. The first binary is
# also the client.
set -euo pipefail
port=${COMPAT_PORT:-19600}
client=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

count() { # BINARY REQUESTS
  local node
  rm -rf "$work/data"
  : >"$work/log"
  valgrind --tool=callgrind --callgrind-out-file=/dev/null "$1" server --override "log.dirs=$work/data" \
    --override "listeners=PLAINTEXT://127.0.0.1:$port" --override ottla.http.address=127.0.0.1:0 >>"$work/log" 2>&1 &
  node=$!
  until grep -q serving "$work/log"; do kill -0 "$node"; sleep 0.2; done
  "$client" kafka-producer-perf-test --bootstrap-server "127.0.0.1:$port" --topic t --num-records "$2" --record-size 100 --throughput -1 \
    --command-property batch.size=1 linger.ms=0 max.in.flight.requests.per.connection=1 >/dev/null 2>&1
  kill "$node"
  wait "$node"
  sed -n 's/.*Collected : //p' "$work/log"
}

for binary in "$@"; do
  short=$(count "$binary" 2000)
  long=$(count "$binary" 22000)
  echo "$(((long - short) / 20000)) $binary"
done
