#!/usr/bin/env python3
"""Measures what the processes of the services cost, and how much a failing one disturbs the broker.

    tests/speed/isolation.py PROGRAM OTHER_PROGRAM [--records N] [--rounds N] [--kills N]

Both run as plain `ottla` on the default ports, so run it where those are free. Rounds alternate between the builds, and the
tables have their medians. OTHER_PROGRAM may be a release whose services run in the broker's process.
"""
import argparse
import http.client
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import end, end_all, listens, overrides, start, time_when, until
from raw_producer import RawProducer

KAFKA, CONNECT, SQL, METRICS = 9092, 8083, 8088, 9644
BROKER = ["--bootstrap-server", f"127.0.0.1:{KAFKA}"]
QUERIES = {
    "SQL filter": ("FINE", "CREATE STREAM fine AS SELECT store, sku, cents * 2 twice FROM sales WHERE cents >= 0;"),
    "SQL windowed sum": ("SUMS", "CREATE TABLE sums AS SELECT store, SUM(cents) s FROM sales WINDOW TUMBLING (SIZE 1 DAY) GROUP BY store;"),
}
# The share of the services under a limit of 1 GiB, and a query that takes twice as much, a megabyte at a time.
LIMITS = [f"ottla.services.memory.bytes={512 << 20}", f"ottla.sql.ksql.query.row.memory.bytes={8 << 30}"]
GROWING = "SELECT ARRAY_LENGTH(TRANSFORM(GENERATE_SERIES(1, 1000), n => REPLACE(LPAD('x', 1000, 'x'), 'x', LPAD('y', 1000, 'y'))));"
PRODUCE_INTERVAL = 0.001
Figures = dict[str, float]


def call(port: int, method: str, path: str, body: object = None) -> tuple[int, str]:
    """Returns the status and the text, or status 0 if the connection broke."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=600)
    with suppress(OSError, http.client.HTTPException):
        connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, response.read().decode()
    return 0, ""


def succeed(port: int, method: str, path: str, body: object = None) -> str:
    """Returns the text of a request that must succeed."""
    status, text = call(port, method, path, body)
    if status not in (200, 201):
        sys.exit(f"{method} {path}: {status} {text}")
    return text


@contextmanager
def node(ottla: str, settings: list[str]) -> Iterator[tuple[int, Path, float]]:
    """Gives the process id, the directory, and the seconds from the start to the first acknowledgement."""
    if listens(KAFKA):
        sys.exit(f"port {KAFKA} is in use")
    with tempfile.TemporaryDirectory() as folder:
        began = time.monotonic()
        process = start([ottla, *overrides(settings)], Path(folder) / "log")
        try:
            until("the broker", lambda: listens(KAFKA), 30, 0.0005)
            RawProducer(KAFKA).first_ack()
            yield process.pid, Path(folder), time.monotonic() - began
            end(process)
        finally:
            end_all()


def family(pid: int) -> list[Path]:
    """The directories in /proc of a node and its services."""
    found = [Path(f"/proc/{pid}")]
    for status in Path("/proc").glob("[0-9]*/status"):
        with suppress(OSError):
            if f"\nPPid:\t{pid}\n" in status.read_text(errors="replace"):
                found.append(status.parent)
    return found


def cpu_seconds(pid: int) -> float:
    """Of a node and its services."""
    fields = [(process / "stat").read_text().rsplit(")", 1)[1].split() for process in family(pid)]
    return sum(int(one[11]) + int(one[12]) for one in fields) / os.sysconf("SC_CLK_TCK")


def idle(ottla: str) -> Figures:
    """A node whose services are not used."""
    with node(ottla, []) as (pid, _, seconds):
        time.sleep(2)
        resident = sum(int((process / "status").read_text().split("VmRSS:")[1].split()[0]) for process in family(pid))
        return {"start to first ack, ms": seconds * 1000, "idle RSS, MiB": resident / 1024}


def throughput(ottla: str, tools: str, records: int) -> Figures:
    """Records a second, and per CPU-second of the node and its services. The load always comes from the build `tools`."""
    def tool(*arguments: str, text: str | None = None) -> str:
        return subprocess.run([tools, *arguments, *BROKER], input=text, capture_output=True, text=True, check=True, timeout=600).stdout

    def is_full(topic: str) -> bool:
        lines = subprocess.run([tools, "kafka-get-offsets", "--topic", topic, *BROKER], capture_output=True, text=True, check=False).stdout
        return sum(int(line.split(":")[2] or 0) for line in lines.split() if line.count(":") == 2) >= records

    found: Figures = {}
    with node(ottla, []) as (pid, home, _):
        def measure(name: str, request: tuple[int, str, str, object], is_done: Callable[[], bool], pause: float = 0.05) -> str:
            began, cpu = time.monotonic(), cpu_seconds(pid)
            text = succeed(*request)
            found[f"{name}, records/s"] = records / (time_when(name, is_done, 600, pause) - began)
            found[f"{name}, records per CPU-second"] = records / (cpu_seconds(pid) - cpu)
            return text

        sales = "".join(f'store {n * 7919 % 10_000}\t{{"SKU":"article {n % 977}","CENTS":{n % 100}}}\n' for n in range(records))
        tool("kafka-topics", "--create", "--topic", "sales", "--partitions", "4")
        tool("kafka-console-producer", "--topic", "sales", "--reader-property", "parse.key=true", text=sales)
        stream = "CREATE STREAM sales (store STRING KEY, sku STRING, cents BIGINT) WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='JSON');"
        succeed(SQL, "POST", "/ksql", {"ksql": stream})
        scan = {"sql": "SELECT store, cents FROM sales WHERE cents >= 0;"}
        if (rows := measure("SQL scan", (SQL, "POST", "/query-stream", scan), lambda: True).count("\n[")) != records:
            sys.exit(f"the scan returned {rows} rows")
        for name, (topic, statement) in QUERIES.items():
            measure(name, (SQL, "POST", "/ksql", {"ksql": statement}), partial(is_full, topic))

        source, copy = home / "lines", home / "copy"
        source.write_text(sales)
        succeed(CONNECT, "GET", "/connectors")
        text = {"value.converter": "org.apache.kafka.connect.storage.StringConverter"}
        config = text | {"connector.class": "FileStreamSource", "file": str(source), "topic": "lines"}
        measure("Connect file to topic", (CONNECT, "PUT", "/connectors/in/config", config), partial(is_full, "lines"))
        config = text | {"connector.class": "FileStreamSink", "file": str(copy), "topics": "lines"}
        measure("Connect topic to file", (CONNECT, "PUT", "/connectors/out/config", config),
                lambda: copy.exists() and copy.stat().st_size >= len(sales), 0.005)
        if copy.read_text() != sales:
            sys.exit("the copy differs from its source")
    return found


def kill_sql(kills: int) -> list[tuple[float, float]]:
    """Returns the periods from the start of each query that exceeds the memory limit to the end of its service."""
    series = 'ottla_service_restarts_total{service="sql",reason="memory"}'
    periods = []
    for count in range(1, kills + 1):
        until("the restart of SQL", lambda: call(SQL, "GET", "/info")[0] == 200, pause=0.2)
        began = time.monotonic()
        call(SQL, "POST", "/query-stream", {"sql": GROWING})
        line = f"{series} {count}\n"
        periods.append((began, time_when("the end of SQL", partial(has_metric, line), 30)))
    return periods


def has_metric(line: str) -> bool:
    """Whether the node's page has this line."""
    return line in call(METRICS, "GET", "/metrics")[1]


def latencies(is_done: Callable[[], bool]) -> list[tuple[float, float]]:
    """Returns when each record was due, and the time from then to its acknowledgement, so that a pause counts for all that it delays."""
    producer, samples, due = RawProducer(KAFKA), [], time.monotonic()
    while not is_done():
        due += PRODUCE_INTERVAL
        if (pause := due - time.monotonic()) > 0:
            time.sleep(pause)
            due = time.monotonic()
        if not producer.send():
            sys.exit("a record was refused")
        samples.append((due, time.monotonic() - due))
    return samples


def disturbance(ottla: str, kills: int) -> None:
    """Prints the latencies of a producer while SQL runs undisturbed, and while it is killed."""
    with node(ottla, LIMITS), ProcessPoolExecutor(1) as pool:
        succeed(SQL, "GET", "/info")
        calm_until = time.monotonic() + 2 * kills
        calm = latencies(lambda: time.monotonic() > calm_until)
        killing = pool.submit(kill_sql, kills)
        disturbed, periods = latencies(killing.done), killing.result()
    growing = [sample for sample in disturbed if any(began <= sample[0] <= ended for began, ended in periods)]
    rows = {"undisturbed": calm, f"while SQL is killed for memory {kills} times": disturbed, "only while it grows and is killed": growing}
    p99 = {name: statistics.quantiles([seconds for _, seconds in samples], n=100)[98] for name, samples in rows.items()}
    print("\n| produce | records | p99, ms | ratio | maximum, ms |\n|---|--:|--:|--:|--:|")
    for name, samples in rows.items():
        longest = max(seconds for _, seconds in samples)
        print(f"| {name} | {len(samples):,} | {p99[name] * 1000:.2f} | {p99[name] / p99['undisturbed']:.2f} | {longest * 1000:.1f} |")


def compare(builds: list[str], rounds: int, measure: Callable[[str], Figures]) -> None:
    """Prints a row for each figure."""
    results = [[measure(build) for build in builds] for _ in range(rounds)]
    for name in results[0][0]:
        values = [[one[index][name] for one in results] for index in (0, 1)]
        this, other = map(statistics.median, values)
        print(f"| {name} | {this:,.1f} | {other:,.1f} | {this / other:.2f} | {[[round(one) for one in each] for each in values]} |", flush=True)


def main() -> None:
    """Measures, and prints two tables."""
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("builds", nargs=2, type=os.path.abspath)
    for name, default in (("--records", 1_000_000), ("--rounds", 3), ("--kills", 10)):
        parser.add_argument(name, type=int, default=default)
    options = parser.parse_args()
    this = options.builds[0]
    print("| | this build | other | ratio | all rounds |\n|---|--:|--:|--:|---|")
    compare(options.builds, 2 * options.rounds - 1, idle)
    compare(options.builds, options.rounds, lambda build: throughput(build, this, options.records))
    disturbance(this, options.kills)


if __name__ == "__main__":
    main()
