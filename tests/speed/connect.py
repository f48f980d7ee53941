#!/usr/bin/env python3
"""How fast workers of Connect are, Ottla's and Apache's, with the same jobs on the same broker; and PostgreSQL as a sink against itself.

    [OTTLA=PROGRAM] [OTTLA_ORACLE=SCRIPT] tests/speed/connect.py [LINES] [ROWS]

LINES (1000000) go from a file into a topic and from there into another file, twice with each worker; the second time counts. ROWS (300000)
go from a topic into a table that has them already (upsert), and into another one by COPY and one merge. The broker is a node of Ottla.
Prints a table; what is not there is left out, with the reason. Everything listens on 127.0.0.1 and ends with the script.
"""

import http.client
import json
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "lib"))
from cluster import (
    ORACLE,
    end,
    end_all,
    free_port,
    jars,
    listens,
    program,
    start,
    start_node,
    time_when,
    until,
)
from postgresql import Postgres, installed_programs

OTTLA = program()
JSON = "org.apache.kafka.connect.json.JsonConverter"
TEXT = "org.apache.kafka.connect.storage.StringConverter"
# What Apache's own scripts give to a worker.
JAVA = ["-Xms256M", "-Xmx2G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]


class Worker:
    """One that stands alone."""

    def __init__(self, who: str, home: pathlib.Path, broker: str, files: list[str]) -> None:
        self.port = free_port()
        name = home / f"{who}-{self.port}"
        properties = {
            "bootstrap.servers": broker, "listeners": f"http://127.0.0.1:{self.port}", "key.converter": TEXT, "value.converter": TEXT,
            "offset.storage.file.filename": f"{name}.offsets", "plugin.discovery": "service_load",
        }
        if who == "host":
            plugins = home / "plugins"
            plugins.mkdir(exist_ok=True)
            shutil.copy(next(pathlib.Path(jars()).parent.glob("connect-file-*.jar")), plugins)
            classes = ",".join(f"org.apache.kafka.connect.file.FileStream{kind}Connector" for kind in ("Source", "Sink"))
            properties |= {"plugin.path": str(plugins), "plugin.java.classpath": jars(), "plugin.replace.builtin": classes}
        file = name.with_suffix(".properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()), encoding="utf-8")
        if who != "apache":
            command = [OTTLA, "connect-standalone", str(file), *files]
        else:
            command = ["java", *JAVA, "-cp", jars(), "org.apache.kafka.connect.cli.ConnectStandalone", str(file), *files]
        self.begun = time.monotonic()
        self.process = start(command, name.with_suffix(".log"))

    def answers(self) -> bool:
        """Apache's listens for a while before it does."""
        if not listens(self.port):
            return False
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=90)
        connection.request("GET", "/connectors")
        return connection.getresponse().status == 200

    def put(self, name: str, config: dict[str, str]) -> float:
        """Gives it a connector; gives when that was."""
        until("a worker that answers", self.answers)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=90)
        begun = time.monotonic()
        connection.request("PUT", f"/connectors/{name}/config", json.dumps(config), {"Content-Type": "application/json"})
        answer = connection.getresponse()
        text = answer.read().decode()
        if answer.status not in (200, 201):
            sys.exit(f"{name}: {answer.status} {text}")
        return begun

    def until_written(self, name: str, count: int) -> float:
        """When a sink of Ottla's has written so many records. To count rows again and again would take the database's time."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=90)

        def written() -> bool:
            connection.request("GET", "/metrics")
            return f'records_written_total{{connector="{name}",task="0"}} {count}\n' in connection.getresponse().read().decode()

        return time_when("a full table", written)

    def memory_mib(self) -> int:
        """What it has resident."""
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text(encoding="ascii")
        return next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS:")) // 1024


def end_offset(broker: str, topic: str) -> int:
    """How many records the topic has."""
    command = [OTTLA, "kafka-get-offsets", "--bootstrap-server", broker, "--topic", topic]
    said = subprocess.run(command, check=False, capture_output=True, text=True).stdout
    return sum(int(line.rsplit(":", 1)[1] or 0) for line in said.splitlines() if line.count(":") == 2)


def files(who: str, home: pathlib.Path, broker: str) -> dict[str, float]:
    """Lines a second, both ways, when the worker is warm."""
    worker = Worker(who, home, broker, [])
    moved(worker, f"{who}-warm", home, broker)
    rates = moved(worker, f"{who}-counted", home, broker)
    end(worker.process)
    return rates


def moved(worker: Worker, topic: str, home: pathlib.Path, broker: str) -> dict[str, float]:
    """Moves the file into a topic, and from there into a copy."""
    source, copy = home / "lines.txt", home / f"{topic}.txt"
    lines, size = source.read_bytes().count(b"\n"), source.stat().st_size
    begun = worker.put(f"source-{topic}", {"connector.class": "FileStreamSource", "tasks.max": "1", "file": str(source), "topic": topic})
    read = time_when("a full topic", lambda: end_offset(broker, topic) >= lines, pause=0.1) - begun
    begun = worker.put(f"sink-{topic}", {"connector.class": "FileStreamSink", "tasks.max": "1", "file": str(copy), "topics": topic})
    first = time_when("a first line", lambda: copy.exists() and copy.stat().st_size > 0)
    last = time_when("a full copy", lambda: copy.stat().st_size >= size)
    if source.read_bytes() != copy.read_bytes():
        sys.exit(f"{copy} is not {source}")
    copy.unlink()
    return {"file → topic": lines / read, "topic → file": lines / (last - begun), "topic → file, from the first line": lines / (last - first)}


def starts(who: str, home: pathlib.Path, broker: str) -> tuple[float, int]:
    """Seconds from the start of the process to its first record, and its memory a little later."""
    topic, line, config = f"first-{who}", home / "one-line.txt", home / f"first-{who}.json"
    line.write_text("one\n", encoding="utf-8")
    settings = {"connector.class": "FileStreamSource", "tasks.max": "1", "file": str(line), "topic": topic}
    config.write_text(json.dumps({"name": "first", "config": settings}), encoding="utf-8")
    worker = Worker(who, home, broker, [str(config)])
    seconds = time_when("a first record", lambda: end_offset(broker, topic) > 0) - worker.begun
    time.sleep(3)
    memory = worker.memory_mib()
    end(worker.process)
    return seconds, memory


def rows(home: pathlib.Path, broker: str, count: int) -> tuple[float, float] | str:
    """Rows a second by the connector, and by COPY and one merge; or why not."""
    if not installed_programs() or shutil.which("psql") is None:
        return "PostgreSQL is not installed"
    port = free_port()
    home.chmod(0o755)
    server = Postgres(home / "postgres", port, ["wal_level=replica", "max_wal_size=4GB"]).initialize().start()
    sql = server.sql
    people = [{"id": number, "name": f"customer {number}", "city": f"city {number % 997}", "cents": number * 37 % 100_003} for number in range(count)]
    table = home / "rows.json"
    table.write_text("".join(json.dumps(one) + "\n" for one in people), encoding="utf-8")
    worker = Worker("ottla", home, broker, [])
    converter = {"tasks.max": "1", "value.converter": JSON, "value.converter.schemas.enable": "false"}
    worker.put("rows", converter | {"connector.class": "FileSource", "format": "json", "file": str(table), "topic": "rows"})
    until("a full topic", lambda: end_offset(broker, "rows") >= count)
    rate = 0.0
    for turn in ("new", "again"):
        # The second time each row is there, and changes.
        if turn == "again":
            sql("UPDATE rows SET cents = -1")
        begun = worker.put(f"sink-{turn}", converter | {
            "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector", "connection.url": f"jdbc:postgresql://127.0.0.1:{port}/postgres?user=root",
            "topics": "rows", "auto.create": "true", "insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id",
            # Each poll is a transaction; 500 records, the default, are a small one.
            "consumer.override.max.poll.records": "20000", "batch.size": "20000",
        })
        rate = count / (worker.until_written(f"sink-{turn}", count) - begun)
    end(worker.process)
    columns = "id, name, city, cents"
    text = home / "rows.txt"
    text.write_text("".join(f"{one['id']}\t{one['name']}\t{one['city']}\t{one['cents']}\n" for one in people), encoding="utf-8")
    sql("CREATE TABLE bare (LIKE rows INCLUDING ALL); INSERT INTO bare SELECT * FROM rows; UPDATE bare SET cents = -1; CREATE TABLE staging (LIKE rows)")
    begun = time.monotonic()
    sql(f"\\copy staging ({columns}) FROM '{text}'")
    sql(f"INSERT INTO bare ({columns}) SELECT {columns} FROM staging ON CONFLICT (id) DO UPDATE SET name = excluded.name, city = excluded.city, cents = excluded.cents")
    bare = count / (time.monotonic() - begun)
    if sql("SELECT count(*) FROM bare JOIN rows USING (id, name, city, cents)").strip() != str(count):
        sys.exit("the tables differ")
    server.shut_down()
    return rate, bare


def main(lines: int, count: int) -> None:
    """Measures, and prints the table."""
    home = pathlib.Path(tempfile.mkdtemp(prefix="connect-speed-"))
    try:
        broker = start_node(OTTLA, home)
        with (home / "lines.txt").open("w", encoding="utf-8") as file:
            file.writelines(f"{number:09} {'a line of a log as long as they mostly are, give or take a word ' * 2}\n" for number in range(lines))
        workers = ["ottla"] + (["apache"] if ORACLE else [])
        begun = {who: starts(who, home, broker) for who in workers}
        rates = {who: files(who, home, broker) for who in workers}
        print("| | Ottla | Apache Connect | ratio |\n|---|---|---|---|")
        for job in ("file → topic", "topic → file"):
            ours, theirs = rates["ottla"][job], rates.get("apache", {}).get(job)
            print(f"| {job}, lines/s | {ours:,.0f} | {f'{theirs:,.0f} | {ours / theirs:.1f}' if theirs else '– | –'} |")
        for job, hosted in files("host", home, broker).items() if ORACLE else ():
            print(f"| {job}, Apache's connector in Ottla's Java host | {hosted:,.0f} | {rates['apache'][job]:,.0f} | {hosted / rates['apache'][job]:.2f} |")
        for index, (what, form) in enumerate((("start to first record, s", ".2f"), ("memory idle, MiB", ".0f"))):
            ours, theirs = begun["ottla"][index], begun["apache"][index] if ORACLE else None
            print(f"| {what} | {ours:{form}} | {f'{theirs:{form}} | {ours / theirs:.3f}' if theirs else '– | –'} |")
        table = rows(home, broker, count)
        if isinstance(table, str):
            print(f"\nSKIPPED: {table}")
        else:
            print(f"\nJDBC sink, upsert: {table[0]:,.0f} rows/s; COPY and one merge: {table[1]:,.0f} rows/s; ratio {table[0] / table[1]:.2f}")
    finally:
        end_all()
        shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    if len(sys.argv) > 3:
        sys.exit(__doc__)
    sizes = [int(argument) for argument in sys.argv[1:]]
    main(sizes[0] if sizes else 1_000_000, sizes[1] if len(sizes) > 1 else 300_000)
