"""The figures of mirroring in docs/reference/measurements.md."""
import os
import random
import statistics
import sys
import time
from pathlib import Path

from cluster import run, start, time_when, until, workspace
from clusters import OTTLA, Cluster
from confluent_kafka import Consumer, Producer, TopicPartition

JAVA = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"]
PARTITIONS, RECORDS_PER_SECOND, WIDE = 12, 50_000, 1000


def cpu_seconds(process):
    fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def cpu_per_gb(source, copy, topic, processes, megabytes):
    """Of each process, while records of 1,000 bytes are produced and copied."""
    before = [cpu_seconds(process) for process in processes]
    run(OTTLA, "kafka-producer-perf-test", "--topic", topic, "--num-records", str(megabytes * 1000), "--record-size", "1000",
        "--throughput", str(RECORDS_PER_SECOND), "--bootstrap-server", source.bootstrap, seconds=600)
    until("zero lag", lambda: source.high_watermarks(topic, PARTITIONS) == copy.high_watermarks(topic, PARTITIONS), 600, 0.5)
    return [(cpu_seconds(process) - earlier) * 1000 / megabytes for process, earlier in zip(processes, before)]


def measure_cpu(home, source, copy, megabytes):
    for topic in ("mirrored", "made"):
        source.ottla(f"kafka-topics --create --topic {topic} --replica-assignment {','.join(['1:2'] * PARTITIONS)}")
    copy.ottla(f"mirror create cpu --source {source.bootstrap} --topics mirrored")
    for size in (megabytes // 10, megabytes):
        mirror, follower = cpu_per_gb(source, copy, "mirrored", [copy.nodes[1].process, source.nodes[2].process], size)
    print(f"CPU s/GB: mirror {mirror:.2f}, follower {follower:.2f}, ratio {mirror / follower:.2f}")

    apache = Cluster(home / "apache", "4.3.0", 9300, size=1, java=JAVA)
    factors = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage."]
    (home / "maker.properties").write_text("\n".join([
        "clusters=a,b", f"a.bootstrap.servers={source.bootstrap}", f"b.bootstrap.servers={apache.bootstrap}", "a->b.enabled=true",
        "a->b.topics=made", "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
        *[f"{prefix}replication.factor=1" for prefix in factors]]))
    maker = start([*JAVA, "org.apache.kafka.connect.mirror.MirrorMaker", "maker.properties", "--clusters", "b"], home / "maker.log")
    until("MirrorMaker's start", lambda: "made" in apache.ottla("kafka-topics --list").split(), 180, 0.5)
    # The first run warms up the JVMs.
    for size in (megabytes * 3 // 2, megabytes):
        costs = cpu_per_gb(source, apache, "made", [maker, apache.nodes[1].process], size)
    print(f"CPU s/GB: MirrorMaker {costs[0]:.2f} and its broker {costs[1]:.2f}, ratio 1/{sum(costs) / mirror:.1f}")
    for process in (maker, apache.nodes[1].process):
        process.kill()


def write_each(producer):
    """Returns when each partition has acknowledged a record."""
    pending, deadline = set(range(WIDE)), time.monotonic() + 60
    while pending:
        assert time.monotonic() < deadline, f"{len(pending)} partitions accept no records"
        for index in pending:
            producer.produce("wide", "x", partition=index, on_delivery=lambda error, one: error or pending.discard(one.partition()))
        producer.flush(60)
        time.sleep(0.05 if pending else 0)


def measure_wide(source, copy):
    source.ottla(f"topic create wide --partitions {WIDE}")
    producer = Producer({**source.client, "enable.idempotence": True})
    for _ in range(11):
        write_each(producer)
    copy.ottla(f"mirror create wide --source {source.bootstrap} --topics wide")
    until("zero lag", lambda: copy.status("wide")["lag"] == 0, 120, 0.5)
    there, here = (Consumer({**cluster.client, "group.id": "billing"}) for cluster in (source, copy))
    ages, dice = [], random.Random(1)
    for offset in range(1, 12):
        time.sleep(dice.random())
        there.commit(offsets=[TopicPartition("wide", index, offset) for index in range(WIDE)], asynchronous=False)
        began = time.monotonic()
        ages.append(time_when("a copy", lambda offset=offset: here.committed([TopicPartition("wide", WIDE - 1)])[0].offset == offset) - began)
    # The first commit creates the offsets topic.
    print(f"age of group offsets: median {statistics.median(ages[1:]):.2f} s, maximum {max(ages[1:]):.2f} s")

    producer = Producer(copy.client)
    producer.list_topics("wide")
    for node in source.nodes.values():
        node.process.kill()
    began = time.monotonic()
    copy.ottla("mirror failover wide --yes")
    returned = time.monotonic() - began
    write_each(producer)
    print(f"failover of {WIDE} partitions: the command {returned:.2f} s, the first ack on each {time.monotonic() - began:.2f} s")


with workspace() as directory:
    origin = Cluster(directory / "source", "ottla", 9100, size=2, settings=["min.insync.replicas=1"])
    if volume := int(sys.argv[1]) if sys.argv[1:] else 2000:
        measure_cpu(directory, origin, Cluster(directory / "single", "ottla", 9200, size=1), volume)
    os.sync()
    measure_wide(origin, Cluster(directory / "replicated", "ottla", 9400))
