#!/usr/bin/env python3
"""Measures the console's lists and search, and `ottla topic list`. It uses the default ports, so run it where those are free.

    [OTTLA=PROGRAM] tests/speed/console.py
"""
import http.client
import json
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import end_all, listens, program, start, until

OTTLA = program()
RECORDS, TOPICS, GROUPS = 1_000_000, 10_000, 1000


def ottla(*arguments, text=None):
    """Has no timeout, because Python would then poll for the exit at doubling intervals and round the time up."""
    subprocess.run([OTTLA, *arguments], input=text, stdout=subprocess.DEVNULL, text=True, check=True)


def call(operation, **params):
    connection = http.client.HTTPConnection("127.0.0.1", 9021, timeout=120)
    connection.request("POST", f"/api/{operation}", json.dumps(params), {"X-Ottla-Console": "1"})
    response = connection.getresponse()
    body = response.read()
    assert response.status == 200, body
    return json.loads(body.splitlines()[-1])


def create_topics(names):
    """Sends one CreateTopics v2, because a request for each topic takes minutes."""
    topics = b"".join(struct.pack(">h", len(name)) + name.encode() + struct.pack(">ihii", 1, 1, 0, 0) for name in names)
    request = struct.pack(">hhihi", 19, 2, 0, -1, len(names)) + topics + struct.pack(">i?", 60_000, False)
    with socket.create_connection(("127.0.0.1", 9092)) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        connection.recv(4)


def median(name, clock, work):
    """Prints the median and the range of seven runs after one to warm up."""
    values = []
    for _ in range(8):
        before = clock()
        work()
        values.append((clock() - before) * 1000)
    print(f"{name}: {statistics.median(values[1:]):,.1f} ms ({min(values[1:]):,.1f} to {max(values[1:]):,.1f})", flush=True)


def main(home):
    node = start([OTTLA], home / "log")
    until("the console", lambda: listens(9021))

    def cpu():
        services = subprocess.run(["pgrep", "-P", str(node.pid)], capture_output=True, text=True, check=False).stdout.split()
        processes = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in (node.pid, *services)]
        return sum(int(fields[11]) + int(fields[12]) for fields in processes) / 100

    def search():
        last = call("records.scan", topic="orders", filter="amount > 990 AND city = 'Kiel'", count=True)
        assert (last["scanned"], last["matched"]) == (RECORDS, 2000), last

    def search_text():
        last = call("records.scan", topic="orders", filter="customer-9972", count=True)
        assert (last["scanned"], last["matched"], last["is_text_search"]) == (RECORDS, RECORDS // 9973, True), last

    def listed(operation, total):
        assert call(operation, limit=50)["total"] == total

    ottla("topic", "create", "orders", "--partitions", "4")
    cities = ["Kiel", "Lyon", "Porto", "Turku"]
    order = '{{"id":{},"customer":"customer-{}","city":"{}","amount":{},"status":"shipped"}}\n'
    ottla("produce", "orders", text="".join(order.format(n, n % 9973, cities[n % 4], n % 1000) for n in range(RECORDS)))
    median("ottla topic list, whole process", time.monotonic, lambda: ottla("topic", "list"))
    median(f"search in {RECORDS:,} records, CPU time of console and broker", cpu, search)
    median(f"text search in {RECORDS:,} records, CPU time of console and broker", cpu, search_text)
    for number in range(GROUPS):
        call("groups.reset", name=f"group-{number}", plan=[{"topic": "orders", "partition": index, "new_offset": number} for index in range(4)])
    median(f"list of {GROUPS:,} groups", time.monotonic, lambda: listed("groups.list", GROUPS))
    for first in range(1, TOPICS, 1000):
        create_topics([f"topic-{number}" for number in range(first, min(first + 1000, TOPICS))])
    until("all topics", lambda: all(row["records_estimate"] is not None for row in call("topics.list")["rows"]), 120, 1)
    median(f"list of {TOPICS:,} topics", time.monotonic, lambda: listed("topics.list", TOPICS))
    median(f"list of {TOPICS:,} topics by size", time.monotonic, lambda: call("topics.list", limit=50, sort="size"))
    median(f"ottla topic list with {TOPICS:,} topics, whole process", time.monotonic, lambda: ottla("topic", "list"))


with tempfile.TemporaryDirectory() as folder:
    try:
        main(Path(folder))
    finally:
        end_all()
