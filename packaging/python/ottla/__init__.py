"""Runs Ottla, a Kafka-compatible broker, from Python."""

import importlib.metadata
import json
import os
import selectors
import shutil
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

__all__ = ["Cluster", "Node", "executable"]


def executable() -> Path:
    """Returns the `ottla` executable: the one that `OTTLA` names, or else the wheel's own, or else the one on the path."""
    name = os.environ.get("OTTLA") or _bundled_executable() or "ottla"
    if found := shutil.which(name):
        return Path(found).resolve()
    raise FileNotFoundError(
        f"cannot run {name}. Install it with `cargo install --locked --path crates/ottla` in a clone of Ottla, or set OTTLA to its path"
    )


def _bundled_executable() -> str | None:
    try:
        files = importlib.metadata.files("ottla") or []
    except importlib.metadata.PackageNotFoundError:
        return None
    recorded = [Path(file.locate()) for file in files if file.name == "ottla"]
    # `pip install --target` moves the executable after it has recorded its path.
    for path in [Path(__file__).parents[1] / "bin" / "ottla", *recorded]:
        if path.is_file():
            return str(path)
    return None


class Cluster:
    """A cluster on free loopback ports, with its data in a temporary directory. Node ids start at 1.

    The constructor returns when the cluster accepts clients. `config` holds broker configs by their Kafka names.
    `timeout` limits the start and each command, in seconds. Use the cluster in a `with` statement, or call `stop`.
    """

    bootstrap_servers: str
    """Each node's `host:port`, separated by commas, in the order of their ids."""
    schema_registry_url: str | None
    """Like the other URLs, it is `None` if the service is off."""
    connect_url: str | None
    sql_url: str | None
    rest_proxy_url: str | None
    console_url: str | None

    def __init__(self, config: Mapping[str, object] | None = None, timeout: float = 60, *, nodes: int = 1) -> None:
        command = [str(executable()), "--ephemeral", "--nodes", str(nodes)]
        for name, value in (config or {}).items():
            command += ["--override", f"{name}={value}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_LOG")}
        self._timeout = timeout
        self._lock = threading.Lock()
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, bufsize=0, stdin=pipe, stdout=pipe, stderr=pipe, env=environment)
        ready = self._read("start")
        self.bootstrap_servers = ready["bootstrap_servers"]
        self.schema_registry_url = ready["schema_registry_url"]
        self.connect_url = ready["connect_url"]
        self.sql_url = ready["sql_url"]
        self.rest_proxy_url = ready["rest_proxy_url"]
        self.console_url = ready["console_url"]
        self._directory = Path(ready["directory"])

    def log(self, node: int = 1) -> str:
        """Returns what a node has logged."""
        return (self._directory / f"{node}.log").read_text(encoding="utf-8", errors="replace")

    def kill(self, node: int = 1) -> None:
        """Ends a node as a crash would."""
        self._run(f"kill {node}")

    def pause(self, node: int = 1) -> None:
        """Freezes a node. Its connections stay open."""
        self._run(f"pause {node}")

    def resume(self, node: int = 1) -> None:
        """Lets a paused node continue."""
        self._run(f"resume {node}")

    def restart(self, node: int = 1) -> None:
        """Kills a node if it runs, and starts it with the same ports and data."""
        self._run(f"restart {node}")

    def stop(self) -> None:
        """Ends the nodes and deletes their data."""
        # Closing its input is not enough: a forked child of the test may hold the pipe open.
        with self._process:
            self._process.terminate()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _run(self, command: str) -> None:
        assert self._process.stdin
        with self._lock:
            self._process.stdin.write(f"{command}\n".encode())
            response = self._read(command)
        if not response["ok"]:
            raise RuntimeError(f"{command}: {response['error']}")

    def _read(self, action: str) -> Any:
        """Returns the next response. Without one it stops the cluster, so that no later command gets it."""
        assert self._process.stdout and self._process.stderr
        try:
            with selectors.DefaultSelector() as selector:
                selector.register(self._process.stdout, selectors.EVENT_READ)
                if not selector.select(self._timeout):
                    raise TimeoutError(f"ottla did not {action} within {self._timeout} seconds")
            if line := self._process.stdout.readline():
                return json.loads(line)
            reason = self._process.stderr.read().decode(errors="replace")
            raise RuntimeError(f"ottla exited with status {self._process.wait()}:\n{reason}")
        except BaseException:
            self.stop()
            raise


class Node(Cluster):
    """A one-node cluster that runs only the services that the config `ottla.services` names."""

    def __init__(self, config: Mapping[str, object] | None = None, timeout: float = 60) -> None:
        super().__init__({"ottla.services": "none", **(config or {})}, timeout)
