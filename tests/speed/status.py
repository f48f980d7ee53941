#!/usr/bin/env python3
"""Measures `ottla status` and a scrape with 100 connectors, 100 views and 1,000 groups, also while a service hangs.

    [OTTLA=PROGRAM] tests/speed/status.py [CONNECTORS VIEWS GROUPS]
"""
import json
import os
import signal
import socket
import statistics
import struct
import sys
import time
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import isolate, listens, program, run, start, until, workspace

OTTLA = program()


def http(port, path, body=None, method=None):
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body and json.dumps(body).encode(), {"Content-Type": "application/json"}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=300) as response:
        return response.read()


def commit(groups):
    """Sends an OffsetCommit v2 for each, because a command for each takes minutes. All groups lag."""
    def text(value):
        return struct.pack(">h", len(value)) + value.encode()

    with socket.create_connection(("127.0.0.1", 9092)) as connection:
        for number in range(groups):
            offset = struct.pack(">i", 1) + text("events") + struct.pack(">iiq", 1, 0, number % 10) + text("")
            request = struct.pack(">hhih", 8, 2, 0, -1) + text(f"group-{number}") + struct.pack(">i", -1) + text("") + struct.pack(">q", -1) + offset
            connection.sendall(struct.pack(">i", len(request)) + request)
            size, = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
            assert connection.recv(size, socket.MSG_WAITALL).endswith(b"\0\0"), "the commit was refused"


def status():
    return json.loads(run(OTTLA, "status", "-o", "json"))


def measure(name, work, runs=7):
    seconds = []
    for _ in range(runs):
        began = time.monotonic()
        work()
        seconds.append(time.monotonic() - began)
    print(f"{name}: {statistics.median(seconds):.3f} s ({min(seconds):.3f} to {max(seconds):.3f})", flush=True)


def main(connectors=100, views=100, groups=1000):
    isolate()
    with workspace() as home:
        node = start([OTTLA], home / "node.log")
        until("the node", lambda: listens(9021))
        run(OTTLA, "produce", "events", given='{"n": 1}\n' * 20)
        for number in range(connectors):
            http(8083, f"/connectors/sink-{number}/config", {"connector.class": "FileStreamSink", "topics": "events", "file": str(home / f"{number}.txt")}, "PUT")
        for number in range(views):
            http(8088, "/standard-query", {"sql": f"CREATE MATERIALIZED VIEW v{number} AS SELECT n, count(*) FROM events GROUP BY 1 WITH NO DATA"})
        run(OTTLA, "group", "reset", "group-0", "--topic", "events", "--to", "0", "--yes")
        commit(groups)
        until("the views", lambda: sum(view["state"] == "running" for view in json.loads(http(8088, "/views"))) == views, pause=2)
        until("the sinks", lambda: sum(file.stat().st_size > 0 for file in home.glob("*.txt")) == connectors, pause=1)

        def check(*codes):
            found = status()
            assert [one["code"] for one in found["findings"] if one["severity"] == "problem" and one["code"] != "service_down"] == list(codes), found["findings"]
            assert codes or len(found["parts"]) == connectors + views

        measure("status", check)
        measure("scrape", lambda: http(9644, "/metrics"))
        children = [int(child) for file in Path(f"/proc/{node.pid}/task").glob("*/children") for child in file.read_text().split()]
        connect = next(pid for pid in children if b"connect" in Path(f"/proc/{pid}/cmdline").read_bytes())
        os.kill(connect, signal.SIGSTOP)
        measure("scrape while Connect hangs", lambda: http(9644, "/metrics"))
        measure("status while Connect hangs", lambda: check("service_unchecked"))
        os.kill(connect, signal.SIGCONT)

        until("groups whose next record has waited for five minutes", lambda: [one["code"] for one in status()["findings"]] == ["groups_idle"], seconds=400, pause=10)
        measure("status with all groups stalled", check)


main(*map(int, sys.argv[1:]))
