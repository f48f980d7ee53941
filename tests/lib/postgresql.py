"""A PostgreSQL server that ends with the script that started it."""
import os
import shutil
import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

import cluster


def installed_programs() -> Path | None:
    """Returns the directory of the newest server of Debian's packages, or else that of the server on the path."""
    folders = sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)
    if on_path := shutil.which("initdb"):
        folders.append(Path(on_path).parent)
    return next((folder for folder in folders if (folder / "initdb").exists()), None)


class Postgres:
    """A server with logical decoding, whose superuser `root` needs no password. `settings` are NAME=VALUE.

    PostgreSQL refuses to run as root, so the server then runs as `postgres`, who must be able to reach `data`. Its log is by default
    beside `data`. `options` are those of `Popen`.
    """

    def __init__(self, data: Path, port: int = 5432, settings: Iterable[str] = (), host: str = "127.0.0.1", log: Path | None = None,
                 programs: Path | None = None, **options: Any) -> None:
        self.data = data.resolve()
        self.log = log or self.data.with_suffix(".log")
        self.options = options
        self.settings = ["wal_level=logical", f"listen_addresses={host}", f"port={port}", "unix_socket_directories=", *settings]
        self.user = "postgres" if os.getuid() == 0 else None
        #: The command that runs the statements of one more argument.
        self.client = ["psql", f"-h{host}", f"-p{port}", "-Uroot", "-dpostgres", "-qAtc"]

        found = programs or installed_programs()
        if not found:
            cluster.absent("PostgreSQL is not installed")
        self.programs = Path(found)

    def initialize(self, *flags: str, access_rules: str | None = None) -> Self:
        """Creates the data directory. `flags` are those of initdb, and `access_rules` replace pg_hba.conf."""
        self.data.mkdir()
        if self.user:
            shutil.chown(self.data, self.user)

        command = [self.programs / "initdb", "--no-sync", "--auth=trust", "--username=root", *flags, self.data]
        done = subprocess.run(command, check=False, capture_output=True, text=True, user=self.user, cwd="/")
        if done.returncode:
            raise cluster.Wrong(f"initdb has failed: {done.stderr[-1500:]}")

        if access_rules:
            (self.data / "pg_hba.conf").write_text(access_rules)
        return self

    def start(self) -> Self:
        """Returns once the server answers queries."""
        command = [self.programs / "postgres", "-D", self.data, *(f"-c{setting}" for setting in self.settings)]
        self.process = cluster.start(command, self.log, self.user, cwd="/", **self.options)

        def is_ready() -> bool:
            if self.process.poll() is not None:
                raise RuntimeError(f"PostgreSQL has exited: {self.log.read_text(errors='replace')[-1500:]}")
            return self.sql("SELECT 1").strip() == "1"

        cluster.until("the start of PostgreSQL", is_ready, pause=0.1, retry=(cluster.Wrong,))
        return self

    def sql(self, statements: str) -> str:
        """Returns the rows of the result, with `|` between their columns."""
        return cluster.run(*self.client, statements)

    def shut_down(self) -> None:
        """Ends the sessions, and writes a checkpoint."""
        cluster.end(self.process, signal.SIGINT)
