"""Replication through the store while the store is paused and a leader is killed.

With OTHER=apache or OTHER=OLD_BINARY, a fourth broker of that kind has replicas of all partitions, and leads some.
"""
import os
import signal
import time
from http.client import HTTPConnection
from pathlib import Path

from cluster import BROKERS, ApacheNode, Cluster, Node, Wrong, node_settings
from operations import Load
from rig import main, three_nodes, until
from store import SETTINGS, running_store

PARTITIONS, OTHER_ID, OTHER_PORT, HTTP_PORT = 8, 4, 19094, 9400
OTHER = os.environ.get("OTHER")


def own_settings(node: int) -> list[str]:
    return [f"broker.rack=zone-{node}", f"ottla.http.address=127.0.0.1:{HTTP_PORT + node}"]


def metric(series: str) -> float:
    """The sum over the three nodes."""
    total = 0.0
    for node in BROKERS:
        connection = HTTPConnection("127.0.0.1", HTTP_PORT + node)
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
        total += next(float(line.split()[-1]) for line in lines if line.startswith(f"ottla_relay_{series} "))
    return total


def await_store_traffic() -> None:
    series = 'replicated_bytes_total{path="store"}'
    before = metric(series)
    until("records go through the store", lambda: metric(series) > before + 400_000 and not metric("bypassed"))


def start_other_broker(nodes: Cluster) -> None:
    folder = nodes.home / str(OTHER_ID)
    if OTHER == "apache":
        ApacheNode(folder, OTHER_ID, OTHER_PORT, "broker", nodes.quorum, "authorizer.class.name=", KAFKA_VERSION="4.4.0").start()
    elif OTHER:
        settings = [*node_settings(OTHER_ID, folder, nodes.quorum, OTHER_PORT), *own_settings(OTHER_ID)]
        Node(folder.with_suffix(".properties"), settings, os.path.abspath(OTHER)).format().start()


def check_identical(nodes: Cluster, replicas: int) -> None:
    for partition in range(PARTITIONS):
        folders = list(nodes.home.glob(f"[0-9]/**/t-{partition}"))
        logs = {b"".join(segment.read_bytes() for segment in sorted(folder.glob("*.log"))) for folder in folders}
        if len(folders) != replicas or len(logs) != 1:
            raise Wrong(f"the {len(folders)} replicas of t-{partition} have {len(logs)} contents")


def test(home: Path, pause_seconds: int = 60) -> str:
    replicas = len(BROKERS) + bool(OTHER)
    # The load is small, and must use the store all the same.
    settings = [*SETTINGS, "ottla.relay.min.bytes=0"]
    with running_store(home) as store, three_nodes(home, settings, own_settings) as nodes:
        start_other_broker(nodes)
        create = f"kafka-topics --create --topic t --partitions {PARTITIONS} --replication-factor {replicas}"
        nodes.await_tool(f"{create} --config ottla.replication.mode=store", "Created")
        # While Apache Kafka becomes a leader, a new producer's second batch can overtake its first, which librdkafka then drops.
        nodes.await_tool("kafka-get-offsets --topic t", "\n".join(f"t:{partition}:0" for partition in range(PARTITIONS)))
        load = Load(nodes.servers, PARTITIONS)
        await_store_traffic()
        store.process.send_signal(signal.SIGSTOP)
        paused_at = time.time()
        nodes.await_tool("status", "replicates directly instead of through the store")
        time.sleep(pause_seconds / 3)
        nodes.kill(1)
        time.sleep(pause_seconds / 3)
        nodes.start(1)
        time.sleep(pause_seconds / 3)
        count = len(load.acked)
        until("writes continue while the store is paused", lambda: len(load.acked) > count + PARTITIONS)
        during = [at for at in list(load.acked.values()) if at > paused_at]
        store.process.send_signal(signal.SIGCONT)
        nodes.await_healthy()
        await_store_traffic()
        load.verify()
        if len(load.acked) != max(map(int, load.acked)) + 1:
            raise Wrong("a send has failed")
        check_identical(nodes, replicas)
    return f"{replicas} identical replicas; {len(during)} records were acknowledged while the store was paused"


if __name__ == "__main__":
    main(test)
