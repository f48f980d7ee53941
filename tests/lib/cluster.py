"""Nodes of Ottla for tests that kill them: a controller, node 0, and three brokers, each a process."""
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

COMPAT = Path(__file__).resolve().parent.parent
BROKERS = (1, 2, 3)


def program() -> str:
    target = Path(os.environ.get("CARGO_TARGET_DIR", COMPAT.parent / "target"))
    built = [path for path in (target / "release/ottla", target / "debug/ottla") if path.exists()]
    if named := os.environ.get("OTTLA"):
        return named
    if not built:
        print("ottla is not built: cargo build --release", file=sys.stderr)
        sys.exit(77)
    return str(max(built, key=lambda path: path.stat().st_mtime))


class Cluster:
    """Runs from its making on; its files lie in `home`."""

    def __init__(self, ottla: str, home: Path) -> None:
        self.ottla, self.home = ottla, home
        self.ports = {node: free_port() for node in (0, *BROKERS)}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        cluster_id = subprocess.check_output([ottla, "storage", "random-uuid"], text=True).strip()
        for node in self.ports:
            (self.home / f"{node}.properties").write_text("\n".join(self.properties(node)))
            standalone = ["--standalone"] if node == 0 else []
            subprocess.run([ottla, "storage", "format", "-t", cluster_id, "-c", self.home / f"{node}.properties", *standalone],
                           check=True, stdout=subprocess.DEVNULL)
            self.start(node)

    def properties(self, node: int) -> list[str]:
        role = "controller" if node == 0 else "broker"
        listener = "CONTROLLER" if node == 0 else "PLAINTEXT"
        return [
            f"process.roles={role}", f"node.id={node}", f"listeners={listener}://127.0.0.1:{self.ports[node]}",
            "controller.listener.names=CONTROLLER", f"controller.quorum.bootstrap.servers=127.0.0.1:{self.ports[0]}",
            f"log.dirs={self.home / str(node)}", "default.replication.factor=3", "min.insync.replicas=2",
            "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
            "group.initial.rebalance.delay.ms=0",
            "ottla.http.address=127.0.0.1:0",
        ]

    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{self.ports[broker]}" for broker in BROKERS)

    def start(self, node: int) -> None:
        with open(self.home / f"{node}.log", "ab") as log:
            command = [self.ottla, "server", str(self.home / f"{node}.properties")]
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()

    def tool(self, *arguments: str) -> str:
        done = subprocess.run([self.ottla, *arguments, "--bootstrap-server", self.bootstrap()], check=False, text=True,
                              capture_output=True, timeout=120)
        return done.stdout

    def create(self, topic: str, partitions: int) -> None:
        """A topic with three replicas. It is refused until all brokers are there."""
        while topic not in self.tool("kafka-topics", "--list").split():
            self.tool("kafka-topics", "--create", "--topic", topic, "--partitions", str(partitions), "--replication-factor", "3")

    def restart(self, node: int) -> None:
        self.kill(node)
        self.start(node)

    def end(self) -> None:
        for process in self.processes.values():
            process.kill()

    def wait_for_all(self, topic: str, why: str) -> None:
        """Until every replica is in sync."""
        until = time.time() + 90
        while time.time() < until:
            listed = self.tool("kafka-topics", "--describe", "--topic", topic)
            in_sync = [line.split("Isr: ")[1].split("\t")[0] for line in listed.splitlines() if "Isr: " in line]
            if in_sync and all(len(isr.split(",")) == len(BROKERS) for isr in in_sync):
                return
            time.sleep(0.3)
        sys.exit(f"FAIL {why}: not all replicas are in sync after 90 s\n{self.tool('kafka-topics', '--describe', '--topic', topic)}")


class Wrong(Exception):
    """What ends a run."""


def run(*command: str, more: dict[str, str] | None = None, given: str | None = None, seconds: int = 60) -> str:
    """What a command prints; one that fails ends the run."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, input=given, timeout=seconds,
                          env={**os.environ, **(more or {})})
    if done.returncode != 0:
        raise Wrong(f"{' '.join(command)}: {(done.stdout + done.stderr).strip()[-600:]}")
    return done.stdout


def client(home: Path, name: str, *arguments: str) -> subprocess.Popen[bytes]:
    """A client's program; what it says goes to files that are named by its verb."""
    with open(home / f"{arguments[0]}-{name}", "ab") as out, open(home / f"{arguments[0]}-{name}.errors", "ab") as errors:
        return subprocess.Popen([COMPAT / "clients" / name / "client", *arguments], stdout=out, stderr=errors)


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


def free_port() -> int:
    with socket.socket() as one:
        one.bind(("127.0.0.1", 0))
        port: int = one.getsockname()[1]
        return port


def two_ports() -> int:
    """Of a port where nobody listens, nor 1000 above it."""
    while True:
        port = free_port()
        with socket.socket() as above:
            if port < 60_000 and above.connect_ex(("127.0.0.1", port + 1000)) != 0:
                return port
