# Shared by the client scripts and the runners: source it.
# A toolchain or a codec that is absent is no failure: `absent REASON` ends the script with status 77, REASON being its last line of stderr.
set -eu
COMPAT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
export COMPAT_HOME=${COMPAT_HOME:-${XDG_CACHE_HOME:-$HOME/.cache}/ottla-compat}

absent() { echo "$1" >&2; exit 77; }

# need COMMAND…: each must be on the path
need() {
  local command
  for command in "$@"; do command -v "$command" >/dev/null || absent "$command is not installed"; done
}

# need_ottla: sets `ottla` to the program: $OTTLA, or the newer of target/release/ottla and target/debug/ottla
need_ottla() {
  local target=${CARGO_TARGET_DIR:-$COMPAT/../target}
  ottla=${OTTLA:-$(ls -t "$target/release/ottla" "$target/debug/ottla" 2>/dev/null | head -n 1)}
  [ -n "$ottla" ] || absent "ottla is not built: cargo build --release"
}

need_oracle() { [ -n "${OTTLA_ORACLE:-}" ] || absent "OTTLA_ORACLE does not name the script that runs Apache Kafka"; }

listening() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# free_port DISTANCE: sets `port` to one where nobody listens, nor at the port so far above it; $COMPAT_PORT is the first to be tried
free_port() {
  port=${COMPAT_PORT:-$((20000 + RANDOM % 9000))}
  while listening "$port" || listening $((port + $1)); do port=$((port + 2)); done
}

# start_node [--override k=v…]: a node of Ottla at `port` (its controller 1 above), its files in `home`; sets `ottla_pid`.
# Called again after its end, it is the same node.
start_node() {
  "$ottla" server --override "listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1))" --override "log.dirs=$home/data" \
    --override offsets.topic.replication.factor=1 --override group.initial.rebalance.delay.ms=0 "$@" >>"$home/log" 2>&1 &
  ottla_pid=$!
  until listening "$port"; do
    kill -0 "$ottla_pid" 2>/dev/null || { echo "the node did not start:" >&2; tail -n 5 "$home/log" >&2; return 1; }
    sleep 0.05
  done
}

# beside_oracle NAME: for what Apache Kafka ($OTTLA_ORACLE) and Ottla do to the same directory. Sets `ottla`, `port` (the
# controllers are 1000 above), `home`, the directory of `node` with its `data`, `logs`, `jars`; compiles apache/NAME/*.java into
# $home/classes.
beside_oracle() {
  need_oracle
  need java javac
  need_ottla
  home=$COMPAT_HOME/$1 node=$COMPAT_HOME/$1/node logs=$COMPAT_HOME/$1/logs
  data=$node/data
  rm -rf "$home"; mkdir -p "$home/classes" "$logs"
  jars=$("$OTTLA_ORACLE" jars)
  javac -encoding UTF-8 -nowarn -cp "$jars/*" -d "$home/classes" "$COMPAT/apache/$1"/*.java 2>"$logs/javac" || { cat "$logs/javac" >&2; exit 1; }
  free_port 1000
}

# start_oracle args…: Apache Kafka in `node`. On a loaded machine its script may lose its patience before it is up.
start_oracle() {
  "$OTTLA_ORACLE" start "$node" "$port" "$@" >"$logs/start" 2>&1 && return
  for _ in $(seq 1200); do listening "$port" && return; sleep 0.2; done
  return 1
}

# start_successor LOG args…: Ottla on what Apache Kafka keeps in `node`, with its settings; sets `ottla_pid`.
start_successor() {
  local log=$1; shift
  cp "$node/server.properties" "$home/ottla.properties"
  "$ottla" server "$home/ottla.properties" --override ottla.http.address=127.0.0.1:0 "$@" >"$log" 2>&1 &
  ottla_pid=$!
  until listening "$port"; do
    kill -0 "$ottla_pid" 2>/dev/null || { tail -n 5 "$log" >"$logs/start"; return 1; }
    sleep 0.05
  done
}

# stop_both: nothing that was started goes on; `ottla_pid` is empty or a node of Ottla
stop_both() {
  [ -z "$ottla_pid" ] || kill -9 "$ottla_pid" 2>/dev/null || true
  "$OTTLA_ORACLE" kill "$node" 2>/dev/null || true
}

# stale FILE STAMP: FILE has changed since `fresh FILE STAMP` was last called
stale() { ! cmp -s "$1" "$2"; }
fresh() { cp "$1" "$2"; }

# locked NAME COMMAND…: one script at a time runs a command or function under that name, such as an installation into COMPAT_HOME
locked() {
  mkdir -p "$COMPAT_HOME/locks"
  { ! command -v flock >/dev/null || flock 9; "${@:2}"; } 9>"$COMPAT_HOME/locks/${1//\//-}"
}

# python_venv NAME [REQUIREMENTS]: a virtual environment, by default with clients/NAME/requirements.txt in it. lib/constraints.txt applies.
python_venv() { locked "venv-$1" install_venv "$@"; }
install_venv() {
  local venv=$COMPAT_HOME/$1/venv pinned=${2:-$COMPAT/clients/$1/requirements.txt}
  local constraints=$COMPAT/lib/constraints.txt
  need python3
  stale "$pinned" "$venv/pinned" || stale "$constraints" "$venv/constraints" || return 0
  rm -rf "$venv"
  # In the repository, so that .python-version applies.
  (cd "$COMPAT" && python3 -m venv "$venv") || absent "python3 cannot make a virtual environment"
  "$venv/bin/pip" --quiet --disable-pip-version-check install --requirement "$pinned" --constraint "$constraints" >&2 || absent "pip cannot install $(head -1 "$pinned")"
  fresh "$pinned" "$venv/pinned"
  fresh "$constraints" "$venv/constraints"
}

# run_isolated VENV SCRIPT args…: ends as that Python script under `isolated`, with OTTLA set and this folder on its path
run_isolated() {
  need_ottla
  OTTLA=$(realpath "$ottla") PYTHONPATH=$COMPAT/lib${PYTHONPATH:+:$PYTHONPATH} exec "$COMPAT/lib/isolated" "$COMPAT_HOME/$1/venv/bin/python" -u "${@:2}"
}

# java_build FOLDER: compiles its sources once against Apache Kafka's jars, and exports CLASSPATH with both
java_build() {
  need_oracle
  need java javac
  local jars classes
  jars=$(locked oracle "$OTTLA_ORACLE" jars)
  classes=$COMPAT_HOME/classes/$(cat "$COMPAT/$1"/*.java | cksum | tr ' ' -)
  [ -e "$classes/complete" ] || locked javac compile_java "$classes" "$jars" "$COMPAT/$1"/*.java
  export CLASSPATH="$classes:$jars/*"
}
compile_java() { [ -e "$1/complete" ] || { javac -nowarn -proc:none -cp "$2/*" -d "$1" "${@:3}" && touch "$1/complete"; }; }

# python_run CLIENT args…
python_run() {
  local client=$1; shift
  PYTHONPATH=$COMPAT/clients/records PYTHONDONTWRITEBYTECODE=1 exec "$COMPAT_HOME/$client/venv/bin/python" "$COMPAT/clients/$client/program.py" "$@"
}

# go_build FOLDER/CLIENT: what cannot be fetched is absent, what does not compile is a failure
go_build() {
  need go
  (cd "$COMPAT/$1" && go mod download) >&2 || absent "go cannot fetch what $1 needs"
  (cd "$COMPAT/$1" && locked "go-$1" go build -o "$COMPAT_HOME/${1#*/}/program" .) >&2
}
