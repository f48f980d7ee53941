#!/usr/bin/env python3
"""Measures by how much a node grows while a million different client ids appear, from 50 addresses.

    [OTTLA=PROGRAM] tests/speed/client_ids.py [IDS]
"""
import re
import socket
import struct
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import (
    Node,
    free_port,
    isolate,
    listens,
    node_settings,
    until,
    voters,
    workspace,
)

ADDRESSES, REQUESTS_AT_ONCE, API_VERSIONS = 50, 100, 18


def memory_mib(node: Node, field: str) -> float:
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[0]) / 1024


def send(port: int, address: int, client_ids: list[bytes]) -> None:
    with socket.create_connection(("127.0.0.1", port), source_address=(f"127.0.1.{address + 1}", 0)) as connection, connection.makefile("rb") as responses:
        for first in range(0, len(client_ids), REQUESTS_AT_ONCE):
            requests = [struct.pack(">hhih", API_VERSIONS, 0, 0, len(name)) + name for name in client_ids[first:first + REQUESTS_AT_ONCE]]
            connection.sendall(b"".join(struct.pack(">i", len(request)) + request for request in requests))
            for _ in requests:
                responses.read(int.from_bytes(responses.read(4)))


if __name__ == "__main__":
    isolate()
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    with workspace() as folder:
        broker, controller = free_port(), free_port()
        server = Node(folder / "1.properties", node_settings(1, folder / "1", voters({1: controller}), broker, controller)).format().start()
        until("the node", lambda: listens(broker))
        send(broker, 0, [b"warm"] * 1000)
        before = memory_mib(server, "VmRSS")
        for origin in range(ADDRESSES):
            send(broker, origin, [b"%d-" % number + b"x" * 200 for number in range(origin, count, ADDRESSES)])
        print(f"{count:,} client ids: {before:.1f} MiB before, and at most {memory_mib(server, 'VmHWM') - before:.1f} MiB more")
