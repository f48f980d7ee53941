#!/usr/bin/env python3
"""Compares two builds: records per CPU-second of the broker and of SQL queries, and the start and idle memory of plain `ottla`.

    [OTTLA=PROGRAM] tests/speed/services.py OTHER_PROGRAM [ROUNDS]

Both use the default ports, so run it where those are free. Prints the median of the rounds, which alternate between the builds.
"""
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import end_all, listens, program, start, until
from raw_producer import RawProducer

THIS, OTHER = program(), str(Path(sys.argv[1]).resolve())
BROKER = ["--bootstrap-server", "127.0.0.1:9092"]
RECORDS = 400_000
QUERIES = {
    "SQL filter": ("FINE", "CREATE STREAM fine AS SELECT store, sku, cents * 2 twice FROM sales WHERE cents >= 0;"),
    "SQL windowed sum (Streams state)": ("SUMS", "CREATE TABLE sums AS SELECT store, SUM(cents) s FROM sales WINDOW TUMBLING (SIZE 1 DAY) GROUP BY store;"),
}


def tool(*arguments, text=None):
    """The load always comes from this build."""
    return subprocess.run([THIS, *arguments], input=text, capture_output=True, text=True, check=True, timeout=600).stdout


def cpu(process):
    fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / 100


def rate(process, records, work):
    before = cpu(process)
    work()
    return records / (cpu(process) - before)


def measure(ottla, home):
    began = time.monotonic()
    node = start([ottla], home / "log")
    until("the broker", lambda: listens(9092), 30, 0.0005)
    RawProducer(9092).first_ack()
    found = {"start to first ack, ms": (time.monotonic() - began) * 1000}
    time.sleep(2)
    status = Path(f"/proc/{node.pid}/status").read_text()
    found["idle RSS, MiB"] = int(status.split("VmRSS:")[1].split()[0]) / 1024

    def produce(count, batch):
        sizes = ["--record-size", "100", "--num-records", str(count), "--throughput", "-1"]
        return lambda: tool("kafka-producer-perf-test", "--topic", "t", *sizes, *BROKER, "--command-property", f"batch.size={batch}")

    found["broker, batches of 16 KiB"] = rate(node, 4_000_000, produce(4_000_000, 16384))
    found["broker, one record a request"] = rate(node, 100_000, produce(100_000, 1))
    tool("kafka-topics", *BROKER, "--create", "--topic", "sales", "--partitions", "4")
    sales = "".join(f'store {n * 7919 % 10_000}\t{{"SKU":"article {n % 977}","CENTS":{n % 100}}}\n' for n in range(RECORDS))
    tool("kafka-console-producer", *BROKER, "--topic", "sales", "--reader-property", "parse.key=true", text=sales)
    server = start([ottla, "sql", "server", "--listen", "127.0.0.1:18088", "--registry", "127.0.0.1:18081"], home / "log")
    until("the SQL server", lambda: listens(18088))
    execute = ["sql", "127.0.0.1:18088", "--execute"]
    tool(*execute, "CREATE STREAM sales (store STRING KEY, sku STRING, cents BIGINT) WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='JSON');")
    for name, (topic, statement) in QUERIES.items():
        def query(topic=topic, statement=statement):
            tool(*execute, statement)
            ends = lambda: tool("kafka-get-offsets", *BROKER, "--topic", topic).split()
            until(topic, lambda: sum(int(line.split(":")[2]) for line in ends()) >= RECORDS, 600, 0.2)

        found[name] = rate(server, RECORDS, query)
    return found


rounds = {THIS: [], OTHER: []}
for _ in range(int(sys.argv[2]) if len(sys.argv) > 2 else 3):
    for ottla, results in rounds.items():
        with tempfile.TemporaryDirectory() as folder:
            try:
                results.append(measure(ottla, Path(folder)))
            finally:
                end_all()
print("| | this build | other | ratio | all rounds |\n|---|--:|--:|--:|---|")
for name in rounds[THIS][0]:
    values = [[result[name] for result in results] for results in rounds.values()]
    this, other = map(statistics.median, values)
    print(f"| {name} | {this:,.1f} | {other:,.1f} | {this / other:.2f} | {[[round(one) for one in each] for each in values]} |")
