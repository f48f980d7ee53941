#!/usr/bin/env python3
"""Compares two builds on one node each: the highest rate with TLS, and transactions on an ordinary topic.

    TMPDIR=/dev/shm tests/speed/one_node.py OLD NEW [PASSES]

The builds alternate, after a pass that warms them up. The clients are the tools of OLD.
"""
import re
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import free_port, isolate, listens, overrides, run, start, until, workspace

RECORDS, RECORD_BYTES, PARTITIONS = 300_000, 1000, 8
TRANSACTION_RECORDS = 200_000


class Server(NamedTuple):
    name: str
    plain: str
    tls: list[str]


def serve(ottla: str, home: Path, certificate: Path, key: Path) -> Server:
    home.mkdir()
    (home / "node.pem").write_text(key.read_text() + certificate.read_text())
    plain, tls = free_port(), free_port()
    listeners = f"PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{tls},CONTROLLER://127.0.0.1:{free_port()}"
    settings = [f"listeners={listeners}", "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
                f"log.dirs={home}/data", "ssl.keystore.type=PEM", f"ssl.keystore.location={home}/node.pem",
                "log.segment.delete.delay.ms=0", "group.initial.rebalance.delay.ms=0", "ottla.services=", "ottla.http.address=127.0.0.1:0"]
    start([ottla, "server", *overrides(settings)], home / "node.log")
    until("the node", lambda: listens(tls))
    (home / "client").write_text(f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={certificate}\n")
    return Server(Path(ottla).name, f"--bootstrap-server=127.0.0.1:{plain}", [f"--bootstrap-server=127.0.0.1:{tls}", f"--command-config={home}/client"])


def tls_rate(tools: str, server: Server, topic: str) -> float:
    """Records a second of two producers, which one consumer follows."""
    produce = [tools, "kafka-producer-perf-test", *server.tls, f"--topic={topic}", f"--num-records={RECORDS}", f"--record-size={RECORD_BYTES}", "--throughput=-1"]
    consume = [tools, "kafka-consumer-perf-test", *server.tls, f"--topic={topic}", f"--num-records={2 * RECORDS}"]
    began = time.monotonic()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda command: run(*command), [produce, produce, consume]))
    return 2 * RECORDS / (time.monotonic() - began)


def transaction_rate(tools: str, server: Server, topic: str) -> float:
    """Records a second of a producer that commits every millisecond."""
    output = run(tools, "kafka-producer-perf-test", server.plain, f"--topic={topic}", f"--num-records={TRANSACTION_RECORDS}", "--record-size=100",
                 "--throughput=-1", f"--transactional-id={topic}", "--transaction-duration-ms=1", "--command-property", "linger.ms=0")
    return float(re.findall(r"([\d.]+) records/sec", output)[-1])


def compare(tools: str, servers: list[Server], load: Callable[[str, Server, str], float], passes: int) -> None:
    rates: dict[str, list[float]] = {server.name: [] for server in servers}
    for number in range(passes + 1):
        for server in servers:
            topic = f"{load.__name__}-{number}"
            run(tools, "kafka-topics", server.plain, "--create", f"--topic={topic}", f"--partitions={PARTITIONS}")
            rates[server.name].append(load(tools, server, topic))
            run(tools, "kafka-topics", server.plain, "--delete", f"--topic={topic}")
    for name, (_, *found) in rates.items():
        print(f"{load.__name__:<18}{name:<12}{statistics.median(found):9,.0f} ({min(found):,.0f} to {max(found):,.0f})", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    isolate()
    with workspace() as folder:
        certificate_file, key_file = folder / "certificate.pem", folder / "key.pem"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=node", "-addext", "subjectAltName=IP:127.0.0.1",
            "-addext", "basicConstraints=critical,CA:FALSE", "-keyout", key_file, "-out", certificate_file)
        both = [serve(build, folder / str(place), certificate_file, key_file) for place, build in enumerate(sys.argv[1:3])]
        for measured in (tls_rate, transaction_rate):
            compare(sys.argv[1], both, measured, int(sys.argv[3]) if len(sys.argv) > 3 else 5)
