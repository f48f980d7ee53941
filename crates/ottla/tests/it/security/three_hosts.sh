#!/bin/bash
# The cluster of docs/security.md on three host names, with all services on HTTPS. Under load, its certificates are
# renewed, the first ones expire, and the CA changes. It needs network and mount namespaces of its own.
set -eE
trap 'echo "line $LINENO failed after $SECONDS s: $BASH_COMMAND"; cat out; tail -n 5 ./*.log' ERR TERM
nodes=(1 2 3)
hosts=(--node k1.test --node k2.test --node k3.test)

until_ok() {
  for _ in $(seq 240); do
    "$@" && return
    sleep 0.5
  done
  echo "timed out: $*"
  cat out
  grep -hv ' INFO ' ./?.log | tail -n 30
  return 1
}
# call NODE PORT/PATH OPTIONS
call() {
  curl -sS --fail-with-body -m 30 --cacert both.pem -H Content-Type:application/json "https://k$1.test:$1$2" "${@:3}" >out 2>&1
}
has() { call "${@:2}" -u "admin:$password" && grep -q "$1" out; }
sql() { has "$1" "$2" 8088/ksql -d "{\"ksql\": \"$3\"}"; }
console() { call "$1" "9021/api/$2" -b jar -c jar -H X-Ottla-Console:1 -d "$3"; }
start() {
  ottla server "keys/node-$1.properties" >>"$1.log" 2>&1 &
  pids[$1]=$!
}
reloads() { grep -c 'reloaded the TLS' "$1.log" || true; }
has_reloaded() { (($(reloads "$1") > $2)); }
# replace NODE FILE NEW: waits until the node has accepted it.
replace() {
  local before
  before=$(reloads "$1")
  cp "$3" next
  mv next "$2"
  until_ok has_reloaded "$1" "$before"
}

# Each service of each node does something that needs new connections.
use_services() {
  for n in "${nodes[@]}"; do
    until_ok has name "$n" "8083/connectors/$1$n/config" -X PUT -d '{"connector.class": "FileStreamSink", "topics": "u", "file": "'"$PWD/sinks/$1$n"'"}'
    until_ok sql SUCCESS "$n" "CREATE STREAM IF NOT EXISTS $1$n (v INT) WITH (KAFKA_TOPIC='$1$n', VALUE_FORMAT='AVRO', PARTITIONS=1);"
  done
  for n in "${nodes[@]}"; do
    until_ok has '"tasks":\[{[^]]*"worker_id":"k[123].test:' "$n" "8083/connectors/$1$n/status"
    until_ok test -s "sinks/$1$n"
    until_ok has '^ksql_servers[{} ]* 3' "$n" 8088/metrics
    until_ok has '^\[[0-9]' "$n" 8088/query-stream -d '{"sql": "SELECT v FROM u LIMIT 1;"}'
    until_ok has "$1$n" "$n" 8082/topics
    until_ok console "$n" login "{\"user\": \"admin\", \"password\": \"$password\"}"
    for page in schemas.list connectors.list sql.catalog; do until_ok console "$n" $page '{}'; done
  done
}

printf '127.0.0.1 localhost\n127.0.0.11 k1.test\n127.0.0.12 k2.test\n127.0.0.13 k3.test\n' >hosts
mount --bind hosts /etc/hosts
mkdir sinks
ottla security init --dir keys "${hosts[@]}" >/dev/null
ottla security init --dir other "${hosts[@]}" >/dev/null
password=$(cat keys/admin.password)
cat keys/ca.pem other/ca.pem >both.pem
sed "s|$PWD/keys/ca.pem|both.pem|" keys/admin.properties >client.properties

printf '[ca]\ndefault_ca=d\n[d]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\ndefault_md=sha256\nunique_subject=no\npolicy=p\n[p]\ncommonName=supplied\n' >ca.cnf
touch index
expiry=$(($(date +%s) + 20))
# The certificates have no IP address. The services of each node name their address in another way.
bound=(- "" k2.test 127.0.0.13)
for n in "${nodes[@]}"; do
  mv "keys/node-$n.pem" "renewed-$n.pem"
  openssl pkey -in "renewed-$n.pem" >"keys/node-$n.pem"
  openssl req -new -key "renewed-$n.pem" -subj /CN=ottla-node >request
  openssl ca -batch -notext -config ca.cnf -cert keys/ca.pem -keyfile keys/ca.key -in request \
    -enddate "$(date -u -d @$expiry +%y%m%d%H%M%SZ)" -extfile <(echo "subjectAltName=DNS:k$n.test") >>"keys/node-$n.pem" 2>out
  cp keys/ca.pem "keys/trusted-$n.pem"
  sed -i "/^listeners=/s|//:|//k$n.test:|g; s|/ca.pem|/trusted-$n.pem|" "keys/node-$n.properties"
  cat >>"keys/node-$n.properties" <<END
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
controller.quorum.fetch.timeout.ms=20000
controller.quorum.request.timeout.ms=20000
broker.session.timeout.ms=60000
ottla.http.address=127.0.0.1:0
ottla.services=all
ottla.registry.listeners=https://${bound[n]}:${n}8081
ottla.proxy.listeners=https://${bound[n]}:${n}8082
ottla.connect.listeners=https://${bound[n]}:${n}8083
ottla.sql.listeners=https://${bound[n]}:${n}8088
ottla.console.listeners=https://${bound[n]}:${n}9021
END
  ottla storage format --cluster-id "$(cat keys/cluster.id)" --config "keys/node-$n.properties" >/dev/null
  start "$n"
done

# The services should start with the first certificates. A slow machine renews these before they do.
for n in "${nodes[@]}"; do
  for path in 8081/subjects 8083/connectors 8088/info; do
    until (($(date +%s) > expiry - 5)) || has . "$n" $path -m 2; do sleep 0.2; done
  done
done
for n in "${nodes[@]}"; do
  until_ok grep -q . "$n.log"
  cp "renewed-$n.pem" next
  mv next "keys/node-$n.pem"
done

until_ok sql SUCCESS 1 "CREATE STREAM IF NOT EXISTS t (v INT) WITH (KAFKA_TOPIC='t', VALUE_FORMAT='DELIMITED', PARTITIONS=3);"
until_ok sql SUCCESS 1 "CREATE STREAM IF NOT EXISTS u WITH (KAFKA_TOPIC='u') AS SELECT * FROM t;"
for v in $(seq 4000); do
  [ -e stop ] || { echo "$v" | tee -a sent && sleep 0.5; }
done | ottla kafka-console-producer --command-config client.properties --topic t >producer.log 2>&1 &
producer=$!

while (($(date +%s) <= expiry)); do sleep 0.2; done
use_services a
# A service fails if it starts after the expiry and before the renewal.
failures() { cat ./?.log | grep -c 'the service failed' || true; }
early_failures=$(failures)

for n in "${nodes[@]}"; do replace "$n" "keys/trusted-$n.pem" both.pem; done
for n in "${nodes[@]}"; do replace "$n" "keys/node-$n.pem" "other/node-$n.pem"; done
for n in "${nodes[@]}"; do replace "$n" "keys/trusted-$n.pem" other/ca.pem; done
# All connections to this node are made again.
kill "${pids[3]}"
wait "${pids[3]}"
start 3
use_services b

touch stop
wait $producer
has_all() { [ "$(sort -un sinks/b1)" = "$(cat sent)" ]; }
until_ok has_all
cat producer.log
grep -h 'the service failed' ./?.log || true
[ "$(failures)" = "$early_failures" ]
echo finished
