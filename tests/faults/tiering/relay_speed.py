"""Replication through the store against direct replication: three nodes in three racks, and 100 partitions under Java clients.

A proxy counts the store's requests, and adds 100 ms to a PUT and 30 ms to a GET. nftables counts the bytes of the inter-broker listener.
BROKER has further settings of the nodes, and CLIENT of the clients whose latency is measured. A default run writes 15 GB.
"""
import asyncio
import json
import os
import re
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from cluster import BROKERS, COMPAT, Cluster, Wrong, run
from confluent_kafka import Producer
from relay import metric, own_settings
from rig import main, three_nodes, tool
from store import PORT, SETTINGS, running_store

PROXY_PORT, INTERNAL_PORT = PORT + 1, 19100
PAUSE_SECONDS = 60
DELAYS = {"PUT": 0.1, "GET": 0.03}
JAVA_SETTINGS = ["batch.size=1000000", "max.request.size=16000000", "buffer.memory=256000000", "linger.ms=100"]
requests: Counter[str] = Counter()


async def forward(client_reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
    store_reader, store = await asyncio.open_connection("127.0.0.1", PORT, limit=4 << 20)

    async def respond() -> None:
        while received := await store_reader.read(4 << 20):
            client.write(received)
        client.close()

    responses = asyncio.create_task(respond())
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            head = await client_reader.readuntil(b"\r\n\r\n")
            method = head.split()[0].decode()
            requests[method] += b"/ottla-relay/" in head
            length = re.search(rb"(?i)\ncontent-length: (\d+)", head)
            body, _ = await asyncio.gather(client_reader.readexactly(int(length[1]) if length else 0), asyncio.sleep(DELAYS.get(method, 0)))
            store.writelines([head, body])
    responses.cancel()
    store.close()


async def serve_proxy() -> None:
    server = await asyncio.start_server(forward, "127.0.0.1", PROXY_PORT, limit=4 << 20)
    await server.serve_forever()


def bytes_between_brokers() -> int:
    return sum(map(int, re.findall(r"bytes (\d+)", run("nft", "list", "ruleset"))))


def cpu_seconds(nodes: Cluster) -> float:
    states = [Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1].split() for node in nodes.nodes.values()]
    return sum(int(fields[11]) + int(fields[12]) for fields in states) / os.sysconf("SC_CLK_TCK")


def set_mode(nodes: Cluster, mode: str) -> None:
    tool(nodes.servers, f"kafka-configs --alter --topic ladder --add-config ottla.replication.mode={mode}")
    time.sleep(2)


@contextmanager
def java_clients(nodes: Cluster) -> Iterator[subprocess.Popen[str]]:
    file = nodes.home / "client.properties"
    file.write_text("\n".join([f"bootstrap.servers={nodes.servers}", *JAVA_SETTINGS, *os.environ.get("CLIENT", "").split()]))
    command = ["java", "-Xmx2g", COMPAT / "speed/ladder/Load.java", file, "100", str(1 << 30)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        if load.stdout.readline() != "ready\n":
            raise Wrong("the clients failed to start")
        yield load


def warm_page_cache(home: Path, megabytes: int) -> None:
    """On a virtual machine, the first use of a page can cost more than the broker's own work."""
    with tempfile.TemporaryFile(dir=home) as file:
        file.writelines([bytes(1 << 20)] * megabytes)


def measure(name: str, nodes: Cluster, load: subprocess.Popen[str], megabytes_per_second: int, seconds: int) -> None:
    warm_page_cache(nodes.home, 4 * megabytes_per_second * seconds)
    requests.clear()
    bytes_before, cpu_before = bytes_between_brokers(), cpu_seconds(nodes)
    print(megabytes_per_second * 1_000_000 // 1024, seconds, file=load.stdin, flush=True)
    p50, p99, _ = json.loads(load.stdout.readline())["end_to_end"]
    broker_seconds = seconds * len(BROKERS)
    print(f"{name}: {(bytes_between_brokers() - bytes_before) / 1e6:.2f} MB between brokers, end to end p50 {p50} ms and p99 {p99} ms, "
          f"{(cpu_seconds(nodes) - cpu_before) * 1000 / megabytes_per_second / seconds:.1f} CPU seconds per GB, "
          f"{requests['PUT'] / broker_seconds:.2f} PUTs and {requests['GET'] / broker_seconds:.2f} GETs per broker and second", flush=True)


def librdkafka_rate(nodes: Cluster, seconds: int, pause: float = 0) -> float:
    """The MB/s of a producer with default settings."""
    errors = []
    producer = Producer({"bootstrap.servers": nodes.servers, "delivery.report.only.error": True,
                         "on_delivery": lambda error, _: errors.append(error)})
    count, began = 0, time.time()
    while time.time() < began + seconds:
        try:
            producer.produce("single", bytes(1024))
            count += 1
        except BufferError:
            producer.poll(0.01)
        if pause and count % 100 == 0:
            time.sleep(pause)
    if producer.flush(120) or errors:
        raise Wrong(f"sends have failed: {errors[:1]}")
    return count * 1024 / 1e6 / (time.time() - began)


def measure_beside(name: str, nodes: Cluster, load: subprocess.Popen[str], megabytes_per_second: int, seconds: int) -> None:
    with ThreadPoolExecutor() as pool:
        beside = pool.submit(librdkafka_rate, nodes, seconds + 10, 0.05)
        measure(name, nodes, load, megabytes_per_second, seconds)
        beside.result()


def test(home: Path, megabytes_per_second: int = 20, seconds: int = 10) -> str:
    def with_internal_listener(node: int) -> list[str]:
        listeners = re.findall(r"(?m)^listeners=.*", (home / f"{node}.properties").read_text())[0]
        return [*own_settings(node), f"{listeners},INTERNAL://127.0.0.1:{INTERNAL_PORT + node}", "inter.broker.listener.name=INTERNAL",
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"]

    rules = [f"add rule ip relay out tcp {end} {INTERNAL_PORT + 1}-{INTERNAL_PORT + 3} counter" for end in ("sport", "dport")]
    run("nft", "; ".join(["add table ip relay", "add chain ip relay out { type filter hook output priority 0; }", *rules]))
    threading.Thread(target=lambda: asyncio.run(serve_proxy()), daemon=True).start()
    settings = [*SETTINGS, f"rsm.config.storage.s3.endpoint.url=http://127.0.0.1:{PROXY_PORT}", *os.environ.get("BROKER", "").split()]
    with running_store(home) as store, three_nodes(home, settings, with_internal_listener) as nodes, java_clients(nodes) as load:
        for name in ("warming up", "warming up", "pass 1", "pass 2", "pass 3"):
            for mode in ("direct", "store"):
                set_mode(nodes, mode)
                measure(f"{mode}, {name}", nodes, load, megabytes_per_second, seconds)
        requests.clear()
        time.sleep(5)
        print(f"idle: {requests['PUT'] + requests['GET']} uploads and downloads")
        nodes.create("single", 100, "--config=ottla.replication.mode=store")
        print("one Java producer:", run(
            "java", "org.apache.kafka.tools.ProducerPerformance", "--bootstrap-server", nodes.servers, "--topic", "single",
            "--record-size", "1024", "--num-records", str(megabytes_per_second * seconds * 2000), "--throughput", "-1",
            "--command-property", *JAVA_SETTINGS, seconds=300).splitlines()[-1])
        print(f"one librdkafka producer: {librdkafka_rate(nodes, seconds // 2):.1f} MB/s; {metric('bypasses_total'):.0f} bypasses so far")
        set_mode(nodes, "direct")
        measure_beside("direct, beside a store topic", nodes, load, megabytes_per_second, seconds)
        store.process.send_signal(signal.SIGSTOP)
        measure_beside("the same with the store paused", nodes, load, megabytes_per_second, PAUSE_SECONDS)
    return "no send has failed"


if __name__ == "__main__":
    main(test)
