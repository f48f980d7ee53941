"""Runs Ottla, a Kafka-compatible broker, from Python."""

from __future__ import annotations

import importlib.metadata
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

__all__ = ["Node", "executable"]

# The titles under which a node prints the addresses of its services.
_SERVICES = {"registry": "Schema registry", "connect": "Kafka Connect", "sql": "SQL", "proxy": "REST proxy", "console": "Console"}


def executable() -> Path:
    """Returns the path of the `ottla` executable that was installed with this package."""
    recorded = [Path(file.locate()) for file in importlib.metadata.files("ottla") or [] if file.name == "ottla"]
    # `pip install --target` moves the executable after it has recorded its path.
    for path in [Path(__file__).parents[1] / "bin" / "ottla", *recorded]:
        if path.is_file():
            return path.resolve()
    raise FileNotFoundError("the ottla package was installed without its executable")


class Node:
    """A one-node cluster on a free loopback port, with its data in a temporary directory.

    The constructor returns when the node accepts clients. `config` holds broker configs by their Kafka names.
    Use the node in a `with` statement, or call `stop`.
    """

    bootstrap_servers: str
    """The `host:port` for clients."""
    schema_registry_url: str | None
    """Like the other URLs, it is `None` unless the config `ottla.services` names the service."""
    connect_url: str | None
    sql_url: str | None
    rest_proxy_url: str | None
    console_url: str | None

    def __init__(self, config: Mapping[str, object] | None = None, timeout: float = 60) -> None:
        program = executable()
        self._directory = tempfile.TemporaryDirectory(prefix="ottla-")
        directory = Path(self._directory.name)
        self._log = directory / "ottla.log"
        named = re.findall(r"\w+", str((config or {}).get("ottla.services", "")).lower())
        services = [name for name in _SERVICES if name in named or "all" in named]
        settings = {
            "listeners": "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
            "log.dirs": directory / "data",
            "ottla.http.address": "127.0.0.1:0",
            **{f"ottla.{name}.listeners": "http://127.0.0.1:0" for name in services},
            **(config or {}),
        }
        # With a file, even an empty one, the node ignores the KAFKA_* variables of the application under test.
        command = [str(program), "server", os.devnull, *(f"--override={key}={value}" for key, value in settings.items())]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_LOG")}
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        try:
            self.bootstrap_servers = self._wait_for(r" serving .*address=(\S+)\s", timeout)
            self.schema_registry_url, self.connect_url, self.sql_url, self.rest_proxy_url, self.console_url = (
                self._wait_for(rf"(?m)^{title} +(http\S+)\s|{title} is not started", timeout) if name in services else None
                for name, title in _SERVICES.items()
            )
        except BaseException:
            self.stop()
            raise

    def log(self) -> str:
        """Returns what the running node has logged."""
        return self._log.read_text(encoding="utf-8", errors="replace")

    def stop(self) -> None:
        """Ends the node and deletes its data."""
        self._process.kill()
        self._process.wait()
        self._directory.cleanup()

    def __enter__(self) -> Node:  # noqa: PYI034 (typing.Self needs Python 3.11)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _wait_for(self, pattern: str, timeout: float) -> str:
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            if self._process.poll() is not None:
                raise RuntimeError(f"ottla exited with status {self._process.returncode}:\n{self.log()}")
            if found := re.search(pattern, self.log()):
                return found[1]
            time.sleep(0.01)
        raise TimeoutError(f"ottla did not start within {timeout} seconds:\n{self.log()}")
