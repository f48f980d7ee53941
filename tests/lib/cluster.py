"""Processes, nodes and clusters on loopback that end with the script that started them, and the one wait."""
import atexit
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self

COMPAT = Path(__file__).resolve().parent.parent
COMPAT_HOME = Path(os.environ.get("COMPAT_HOME") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ottla-compat")
ORACLE = os.environ.get("OTTLA_ORACLE", "")
BROKERS = (1, 2, 3)
#: The script that runs Apache Kafka formats its nodes with the same id.
CLUSTER_ID = "b3R0bGEtb3JhY2xlLTAwMQ"

_started: list[subprocess.Popen[bytes]] = []
_apache_nodes: list["ApacheNode"] = []
_reserved_ports: list[socket.socket] = []


class Wrong(Exception):
    """What ends a run."""


def absent(reason: str) -> None:
    """Ends the script with the status of a missing prerequisite."""
    print(reason, file=sys.stderr)
    sys.exit(77)


def program() -> str:
    if named := os.environ.get("OTTLA"):
        return os.path.abspath(shutil.which(named) or named)
    target = Path(os.environ.get("CARGO_TARGET_DIR", COMPAT.parent / "target")).resolve()
    built = [path for path in (target / "release/ottla", target / "debug/ottla") if path.exists()]
    if not built:
        absent("ottla is not built: cargo build --release")
    return str(max(built, key=lambda path: path.stat().st_mtime))


def jars() -> str:
    """The class path of Apache Kafka."""
    if not ORACLE:
        absent("OTTLA_ORACLE does not name the script that runs Apache Kafka")
    return f"{run(ORACLE, 'jars', seconds=900).strip()}/*"


def isolate(python: str | Path = sys.executable) -> None:
    """Starts this script again under `isolated`, unless it runs there. Downloads must come before."""
    if not os.environ.get("COMPAT_ISOLATED"):
        sys.stdout.flush()
        os.execv(COMPAT / "lib/isolated", ["isolated", python, "-B", *sys.argv])


def until(what: str, done: Callable[[], object], seconds: float = 300, pause: float = 0.01, retry: tuple[type[Exception], ...] = ()) -> Any:
    """Repeats `done` while it returns something false or raises one of `retry`. Returns its last result."""
    deadline, cause = time.monotonic() + seconds, ""
    while True:
        try:
            if result := done():
                return result
        except retry as error:
            cause = f": {error}"
        if time.monotonic() > deadline:
            raise Wrong(f"timed out after {seconds:.0f} s waiting for: {what}{cause}")
        time.sleep(pause)


def run(*command: str | Path, more: dict[str, str] | None = None, given: str | None = None, seconds: int = 300) -> str:
    """What a command prints; one that fails ends the run."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, input=given, timeout=seconds,
                          env={**os.environ, **(more or {})})
    if done.returncode != 0:
        raise Wrong(f"{' '.join(map(str, command))}: {(done.stdout + done.stderr).strip()[-1500:]}")
    return done.stdout


def start(command: Sequence[str | Path], log: Path, user: str | None = None, **options: Any) -> subprocess.Popen[bytes]:
    """It runs in the directory of its log. `options` are those of `Popen`."""
    with log.open("ab") as output:
        process = subprocess.Popen(command, **{"stdout": output, "stderr": output, "user": user, "cwd": log.parent, **options})
    _started.append(process)
    return process


def end(process: subprocess.Popen[bytes], how: int = signal.SIGTERM) -> int:
    """Sends the signal and returns the exit status."""
    process.send_signal(how)
    return process.wait(240)


def kill(process: subprocess.Popen[bytes]) -> None:
    end(process, signal.SIGKILL)


@atexit.register
def end_all() -> None:
    """Everything that still runs."""
    for process in _started:
        kill(process)
    while _apache_nodes:
        with suppress(ProcessLookupError):
            _apache_nodes[-1].end()


@contextmanager
def workspace(prefix: str = "ottla-") -> Iterator[Path]:
    """A directory that is kept if the test fails. All processes end with it."""
    home = Path(tempfile.mkdtemp(prefix=prefix))
    try:
        yield home
    except BaseException:
        print(f"the logs are in {home}", file=sys.stderr)
        raise
    finally:
        end_all()
    shutil.rmtree(home, ignore_errors=True)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port(wanted: int = 0) -> int:
    """On Linux it stays bound until the script ends, so that no connection or other script is given it. A server can still listen there."""
    holder = socket.socket()
    holder.bind(("127.0.0.1", wanted))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port: int = holder.getsockname()[1]
    if sys.platform == "linux":
        _reserved_ports.append(holder)
    else:
        holder.close()
    return port


def two_ports() -> int:
    """A free port, with another 1000 above it."""
    return until("two free ports", lambda: free_port(free_port() + 1000), retry=(OSError, OverflowError)) - 1000


def overrides(settings: Iterable[str]) -> list[str]:
    return [word for setting in settings for word in ("--override", setting)]


def start_node(ottla: str, home: Path, *settings: str) -> str:
    """A node without a configuration file, with its files in `home`; gives its address."""
    port = free_port()
    listeners = f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{free_port()}"
    own = [f"listeners={listeners}", f"log.dirs={home}/data", "ottla.http.address=127.0.0.1:0", "group.initial.rebalance.delay.ms=0"]
    start([ottla, "server", *overrides([*own, *settings])], home / "node.log")
    until("a node", lambda: listens(port))
    return f"127.0.0.1:{port}"


def voters(ports: dict[int, int]) -> str:
    """The value of controller.quorum.voters, from each controller's port."""
    return ",".join(f"{node}@127.0.0.1:{port}" for node, port in ports.items())


def node_settings(node: int, data: Path, quorum: str, broker: int | None = None, controller: int | None = None) -> list[str]:
    """The node has the roles whose ports are given. `quorum` is the voters, or the address of a controller of a dynamic quorum."""
    roles = [(role, f"{name}://127.0.0.1:{port}") for role, name, port in
             (("broker", "PLAINTEXT", broker), ("controller", "CONTROLLER", controller)) if port]
    return [f"process.roles={','.join(role for role, _ in roles)}", f"listeners={','.join(listener for _, listener in roles)}",
            f"node.id={node}", f"controller.quorum.{'voters' if '@' in quorum else 'bootstrap.servers'}={quorum}",
            "controller.listener.names=CONTROLLER", f"log.dirs={data}", "ottla.http.address=127.0.0.1:0"]


class Node:
    """A node with a configuration file, to which `settings` are appended. Its log has the file's name, with .log.

    `ottla` is its binary, or the `java` command with Apache Kafka's class path; it can change between starts. `wrapper` precedes the server's command.
    """

    def __init__(self, file: Path, settings: Iterable[str] = (), ottla: str | list[str] = "", wrapper: Sequence[str] = ()) -> None:
        self.file, self.ottla, self.wrapper = file.resolve(), ottla or program(), wrapper
        self.log = self.file.with_suffix(".log")
        with self.file.open("a") as properties:
            properties.writelines(f"\n{line}" for line in [*settings, ""])

    def command(self, subcommand: str, java_class: str) -> list[str]:
        return [self.ottla, subcommand] if isinstance(self.ottla, str) else [*self.ottla, java_class]

    def format(self, *flags: str, cluster_id: str = CLUSTER_ID) -> Self:
        run(*self.command("storage", "kafka.tools.StorageTool"), "format", f"--cluster-id={cluster_id}", "--config", self.file, *flags)
        return self

    def start(self, **options: Any) -> Self:
        self.process = start([*self.wrapper, *self.command("server", "kafka.Kafka"), self.file], self.log, **options)
        self.pid = self.process.pid
        return self

    def end(self, how: int = signal.SIGKILL) -> int:
        if self.process.poll() is not None:
            raise Wrong(f"the node of {self.file} has exited by itself: {self.log.read_text(errors='replace')[-1500:]}")
        return end(self.process, how)


class ApacheNode:
    """A node of `$OTTLA_ORACLE node` in `home`. Its controller listens 1000 above `port`, and `environment` has that script's variables."""

    def __init__(self, home: Path, node: int, port: int, roles: str, quorum: str, *settings: str, **environment: str) -> None:
        self.home, self.environment = home, {"KAFKA_HEAP": "-Xmx400m -XX:TieredStopAtLevel=1", **environment}
        self.command = [ORACLE, "node", str(home), str(node), str(port), roles, f"voters:{quorum}", *settings]

    def start(self) -> Self:
        """Returns once the node listens."""
        self.pid = int(run(*self.command, more=self.environment))
        _apache_nodes.append(self)
        return self

    def end(self, how: int = signal.SIGKILL) -> None:
        _apache_nodes.remove(self)
        os.kill(self.pid, how)
        until(f"the end of the node in {self.home}", lambda: not Path(f"/proc/{self.pid}").exists(), pause=0.05)
        (self.home / "log").rename(self.home / f"log-{self.pid}")


class Cluster:
    """Three brokers that run from its making on, with node N's data in `home`/N. Node 0 is the controller, unless the brokers are `combined`.

    `own` gives further settings of one node, and `wrapper` is that of `Node`.
    """

    SETTINGS = ("default.replication.factor=3", "min.insync.replicas=2", "offsets.topic.replication.factor=3",
                "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "group.initial.rebalance.delay.ms=0")

    def __init__(self, ottla: str | list[str], home: Path, settings: Sequence[str] = SETTINGS, combined: bool = False,
                 own: Callable[[int], list[str]] = lambda _: [], wrapper: Sequence[str] = ()) -> None:
        self.home, self.nodes = home, {}
        self.ports = {node: free_port() for node in BROKERS}
        self.controller_ports = {node: free_port() for node in (BROKERS if combined else (0,))}
        self.quorum = voters(self.controller_ports) if combined else f"127.0.0.1:{self.controller_ports[0]}"
        self.servers = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        for node in sorted(self.ports | self.controller_ports):
            lines = node_settings(node, home / str(node), self.quorum, self.ports.get(node), self.controller_ports.get(node))
            self.nodes[node] = Node(home / f"{node}.properties", [*lines, *settings, *own(node)], ottla, wrapper)
            self.nodes[node].format(*["--standalone"] * (node == 0))
        for node in self.nodes:
            self.start(node)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def bootstrap(self) -> str:
        return self.servers

    def start(self, node: int) -> None:
        self.nodes[node].start()

    def kill(self, node: int, how: int = signal.SIGKILL) -> None:
        self.nodes[node].end(how)

    def restart(self, node: int, how: int = signal.SIGKILL) -> None:
        self.kill(node, how)
        self.start(node)

    def end(self) -> None:
        for node in self.nodes.values():
            kill(node.process)

    def tool(self, *arguments: str) -> str:
        """What one of Ottla's tools prints, even if it fails."""
        done = subprocess.run([program(), *arguments, "--bootstrap-server", self.servers], check=False, text=True, capture_output=True, timeout=300)
        return done.stdout

    def await_tool(self, line: str, text: str) -> str:
        """Repeats a tool until its output has `text`."""
        def attempt() -> str:
            if text not in (output := self.tool(*line.split())):
                raise Wrong(output[:1000])
            return output

        return until(f"'{text}' from {line}", attempt, pause=0.5, retry=(Wrong,))

    def await_healthy(self) -> None:
        time.sleep(2)
        self.await_tool("status", "with all replicas in sync")

    def create(self, topic: str, partitions: int, *flags: str) -> None:
        """A topic with three replicas. It is refused until all brokers are there."""
        def exists() -> bool:
            self.tool("kafka-topics", "--create", "--topic", topic, "--partitions", str(partitions), "--replication-factor", "3", *flags)
            return topic in self.tool("kafka-topics", "--list").split()

        until(f"the topic {topic}", exists, pause=0.3)

    def wait_for_all(self, topic: str, why: str) -> None:
        """Until every replica is in sync."""
        until(f"all replicas in sync {why}", lambda: is_in_sync(self.tool("kafka-topics", "--describe", "--topic", topic)), pause=0.3)


def is_in_sync(described: str) -> bool:
    """Whether `kafka-topics --describe` lists partitions, and three replicas in sync for each."""
    in_sync = [line.split("Isr: ")[1].split("\t")[0] for line in described.splitlines() if "Isr: " in line]
    return bool(in_sync) and all(len(isr.split(",")) == len(BROKERS) for isr in in_sync)


def client(home: Path, name: str, *arguments: str) -> subprocess.Popen[bytes]:
    """A client's program; what it says goes to files that are named by its verb."""
    with open(home / f"{arguments[0]}-{name}", "ab") as out:
        return start([COMPAT / "clients" / name / "client", *arguments], home / f"{arguments[0]}-{name}.errors", stdout=out)


def prepared(names: list[str]) -> list[str]:
    """Those that can run here."""
    ready = []
    for name in names:
        done = subprocess.run([COMPAT / "clients" / name / "client", "prepare"], check=False, capture_output=True, text=True)
        if done.returncode == 0:
            ready.append(name)
        else:
            print(f"SKIPPED {name}: {done.stderr.strip().splitlines()[-1:]}")
    return ready
