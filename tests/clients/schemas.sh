#!/bin/bash
# Other people's clients with Ottla's schema registry and its SQL server: do records go round, and statements through?
#
#   tests/clients/schemas.sh [BOOTSTRAP]    a broker; without it, a node is started for the run
#
#   SERDES    a class path with Confluent's serialisers for Java (kafka-avro-serializer, kafka-json-schema-serializer and
#             kafka-protobuf-serializer with what they need); without it only those of Python are tried
#   KSQLDB    a class path with ksqldb-api-client and what it needs; without it the SQL server is not tried
# Prints a line for each thing that is right; the status is 0 when all is, 77 when it cannot run here.
. "$(dirname "$0")/../lib/lib.sh"
[ $# -le 1 ] || { sed -n '2,9s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need_ottla
ottla=$(realpath "$ottla")
python_venv schemas
case ${1:-} in *:*) ;; *) exec "$COMPAT/lib/on-a-node.sh" "$0" BOOTSTRAP;; esac

home=$(mktemp -d)
free_port 1
"$ottla" sql server "$1" --listen "127.0.0.1:$port" --registry "127.0.0.1:$((port + 1))" >"$home/log" 2>&1 &
server=$!
trap 'kill $server; wait $server; rm -rf "$home"' EXIT
until listening $((port + 1)) && listening "$port"; do kill -0 $server || { cat "$home/log" >&2; exit 1; }; sleep 0.1; done

# java_client NAME CLASS_PATH arguments…
java_client() {
  local name=$1 jars=$2; shift 2
  [ -n "$jars" ] || { echo "SKIPPED: no class path for $name"; return 0; }
  need java javac
  javac -nowarn -encoding UTF-8 -cp "$jars" -d "$home/classes" "$COMPAT/clients/schemas/$name.java"
  timeout 120 java -cp "$home/classes:$jars" "$name" "$@"
}
"$COMPAT_HOME/schemas/venv/bin/python" "$COMPAT/clients/schemas/program.py" "$1" "http://127.0.0.1:$((port + 1))"
java_client Serialisers "${SERDES:-}" "$1" "http://127.0.0.1:$((port + 1))"
java_client Statements "${KSQLDB:-}" 127.0.0.1 "$port"
