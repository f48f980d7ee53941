"""Compares the segment files of a source and its mirror, while nodes of both are killed."""
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import until, workspace
from clusters import Cluster
from load import Load

TOPIC, PARTITIONS = "orders", 6


def compare(source, copy):
    """Every replica of the copy has the source's batches up to the high watermark, or a prefix of them."""
    count = 0
    for index, end in copy.high_watermarks(TOPIC, PARTITIONS).items():
        expected = max((source.batches(node, TOPIC, index, end) for node in source.kinds), key=len)
        replicas = [copy.batches(node, TOPIC, index, end) for node in copy.kinds]
        assert replicas.count(expected) >= 2 and all(one == expected[:len(one)] for one in replicas), f"partition {index} differs below {end}"
        count += len(expected)
    return count


def kill(cluster, node, delay):
    time.sleep(delay)
    cluster.kill_and_restart(node)
    cluster.await_in_sync()


def main(home, kind, rounds="20"):
    source, copy, dice = Cluster(home / "source", kind, 9100), Cluster(home / "copy", "ottla", 9200), random.Random(1)
    source.ottla(f"kafka-topics --create --topic {TOPIC} --partitions {PARTITIONS}")
    load = Load(source, TOPIC, PARTITIONS)
    source.await_in_sync()
    copy.ottla(f"mirror create m --source {source.bootstrap}")
    for number in range(int(rounds)):
        with ThreadPoolExecutor() as pool:
            for killed in [pool.submit(kill, cluster, 1 + number % 3, dice.uniform(0, 2)) for cluster in (source, copy)]:
                killed.result()
        print(f"round {number + 1}: {compare(source, copy)} batches are identical")
    load.stop()
    until("zero lag", lambda: source.high_watermarks(TOPIC, PARTITIONS) == copy.high_watermarks(TOPIC, PARTITIONS), 60, 0.5)
    batches = compare(source, copy)
    copy.ottla("mirror promote m")
    print(f"PASS from {kind}: {rounds} kills on each side, {batches} identical batches, {load.check(copy)} records after the promotion")


with workspace() as directory:
    main(directory, *sys.argv[1:])
