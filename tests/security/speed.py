"""The server's cost of TLS, logins and ACLs. Each figure is the median of three runs after two runs to warm up."""
import base64
import functools
import hashlib
import hmac
import os
import re
import shutil
import socket
import ssl
import statistics
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rig import OTTLA, Rig, run, write

LOGINS = 1000
salted = functools.cache(hashlib.pbkdf2_hmac)


def log_in(context: ssl.SSLContext, port: int) -> None:
    """A full TLS handshake and SCRAM-SHA-512. The salted password is cached, so that the client costs little."""
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="localhost") as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream = connection.makefile("rb")

        def call(api: int, length_format: str, text: bytes) -> bytes:
            request = struct.pack(f">hhih{length_format}", api, 1, 0, -1, len(text)) + text
            connection.sendall(struct.pack(">i", len(request)) + request)
            response = stream.read(int.from_bytes(stream.read(4)))
            assert response[4:6] == b"\0\0", response
            return response[12:-8]

        call(17, "h", b"SCRAM-SHA-512")
        challenge = call(36, "i", b"n,,n=alice,r=nonce")
        nonce, salt, iterations = challenge.split(b",")
        key = hmac.digest(salted("sha512", b"secret", base64.b64decode(salt[2:]), int(iterations[2:])), b"Client Key", "sha512")
        signature = hmac.digest(hashlib.sha512(key).digest(), b",".join([b"n=alice,r=nonce", challenge, b"c=biws", nonce]), "sha512")
        call(36, "i", b"c=biws," + nonce + b",p=" + base64.b64encode((int.from_bytes(key) ^ int.from_bytes(signature)).to_bytes(64)))


def measure(pid: int, work: Callable[[], object]) -> tuple[float, float]:
    """Returns the server's CPU seconds and the elapsed seconds."""
    def clocks() -> tuple[float, float]:
        return sum(map(int, Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK"), time.monotonic()

    runs = []
    for _ in range(5):
        before, _, after = clocks(), work(), clocks()
        runs.append((after[0] - before[0], after[1] - before[1]))
    return statistics.median(cpu for cpu, _ in runs[2:]), statistics.median(elapsed for _, elapsed in runs[2:])


def tool(line: str) -> str:
    return run(OTTLA, *line.split(), "--topic", "events", "--command-config", "alice.properties")


def report(rig: Rig, name: str, pid: int) -> None:
    context = ssl.create_default_context(cafile="ca.pem")
    produce, _ = measure(pid, lambda: tool("kafka-producer-perf-test --num-records 50000 --record-size 10000 --throughput -1 --command-property batch.size=131072"))
    fetch, _ = measure(pid, lambda: tool("kafka-consumer-perf-test --num-records 100000"))
    with ThreadPoolExecutor(4) as pool:
        cpu, elapsed = measure(pid, lambda: list(pool.map(log_in, [context] * LOGINS, [rig.port + 10] * LOGINS)))
    print(f"{name}: CPU s/GB produce {produce * 2:.2f}, fetch {fetch:.2f}; logins {LOGINS / elapsed:.0f}/s, {LOGINS / cpu:.0f} per CPU s", flush=True)


def report_acls(rig: Rig) -> None:
    """One record per request, as alice with 10,000 ACLs and as a super user, for whom none is looked up."""
    for pattern in ("literal", "prefixed"):
        rig.admin(f"kafka-acls --add --resource-pattern-type {pattern} " + " ".join(f"--topic event{number}" for number in range(1000))
                  + "".join(f" --allow-principal User:{user}" for user in ("alice", "b", "c", "d", "e")))
    load = "kafka-producer-perf-test --num-records 100000 --record-size 100 --throughput -1 --command-property batch.size=1 linger.ms=0"
    pairs = [[float(re.findall(r"([\d.]+) records/sec", text)[-1]) for text in (tool(load), rig.admin(f"{load} --topic events"))] for _ in range(5)]
    print("produce rate with 10,000 ACLs against none:", sorted(round(checked / unchecked, 2) for checked, unchecked in pairs))


def speed() -> None:
    rig = Rig()
    write("alice.properties", rig.client())
    for name in ("Apache Kafka", "Ottla"):
        shutil.rmtree("data-1", ignore_errors=True)
        node = rig.start(1, name != "Ottla")
        rig.prepare_topic()
        report(rig, name, node.pid)
        if name == "Ottla":
            report_acls(rig)
        node.end()
