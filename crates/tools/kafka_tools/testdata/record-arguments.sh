#!/bin/bash
# Answers the questions of arguments.txt anew: its lines that begin with `$ ` are command lines of Apache Kafka's tools that
# need no cluster, and what stands below each is its exit code, its output (`| `) and its errors (`! `) above the help.
#
#   record-arguments.sh ORACLE       ORACLE: a script that runs Apache Kafka 4.3.0 (tool NAME args…)
set -eu
oracle=$1
file=$(cd "$(dirname "$0")" && pwd)/arguments.txt
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
while read -r mark line; do
  [ "$mark" = '$' ] || continue
  code=0
  # shellcheck disable=SC2086
  KAFKA_LOG_LEVEL=OFF "$oracle" tool $line >"$work/out" 2>"$work/err" </dev/null || code=$?
  echo "\$ $line"
  echo "= $code"
  sed 's/^/| /' "$work/out"
  # Without the name of an exception that nobody caught, where it was thrown, and what says it once more.
  sed -E '/^Option .*Description/,$d; /^\t(at|\.\.\.) /d; /^Caused by: /d; s/^Exception in thread "main" [a-zA-Z.]*: //' "$work/err" |
    awk '{ text = $0; sub(/^[A-Za-z.]+(Exception|Error): /, "", text) } NR > 1 && (text == last || text == "") { next } { print "! " $0; last = $0 }'
done <"$file" >"$work/new"
cp "$work/new" "$file"
