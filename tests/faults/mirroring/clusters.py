"""Clusters whose nodes run Ottla or the Apache Kafka of the class path."""
import json
import signal
import struct
import subprocess
import time

from cluster import Node, listens, node_settings, program, run, start, until, voters
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

OTTLA = program()
QUICK_JAVA = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
# A killed broker of Apache Kafka can register again only when its session has expired.
SESSION_MS = 6000


class Cluster:
    """Combined nodes, or brokers and a ZooKeeper server if `kind` is below 4 and `kraft` is not set."""

    def __init__(self, home, kind, port, size=3, settings=(), java=QUICK_JAVA, kraft=False, ottla=OTTLA):
        home.mkdir()
        self.home, self.port, self.java = home, port, java
        self.kinds = dict.fromkeys(range(1, size + 1), kind)
        self.bootstrap = ",".join(f"127.0.0.1:{port + node}" for node in self.kinds)
        self.client = {"bootstrap.servers": self.bootstrap, "log_level": 0}
        self.has_zookeeper = kind[0] in "23" and not kraft
        if self.has_zookeeper:
            (home / "zoo.cfg").write_text(f"dataDir={home}/zookeeper\nclientPort={port}\nadmin.enableServer=false\ntickTime=500\n")
            start([*java, "org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"], home / "zookeeper.log")
            until("ZooKeeper's start", lambda: listens(port))
        cluster_id = run(OTTLA, "storage", "random-uuid").strip()
        binary = ottla if kind == "ottla" else java
        self.nodes = {node: Node(home / f"{node}.properties", [*self.properties(node), *settings], binary) for node in self.kinds}
        for node in () if self.has_zookeeper else self.nodes.values():
            node.format(cluster_id=cluster_id)
        for node in self.nodes.values():
            node.start()
        self.await_in_sync()

    def properties(self, node):
        size, listener = len(self.kinds), f"PLAINTEXT://127.0.0.1:{self.port + node}"
        lines = ["log.cleaner.dedupe.buffer.size=4000000", "group.initial.rebalance.delay.ms=0",
                 f"min.insync.replicas={min(size, 2)}", f"transaction.state.log.min.isr={min(size, 2)}", f"default.replication.factor={size}"]
        for topic in ("offsets.topic", "transaction.state.log"):
            lines += [f"{topic}.replication.factor={size}", f"{topic}.num.partitions=3"]
        if self.has_zookeeper:
            return [*lines, f"log.dirs={self.home / str(node)}", f"broker.id={node}", f"listeners={listener}",
                    f"zookeeper.connect=127.0.0.1:{self.port}", f"zookeeper.session.timeout.ms={SESSION_MS}"]
        quorum = voters({voter: self.port + 10 + voter for voter in self.kinds})
        return [*lines, *node_settings(node, self.home / str(node), quorum, self.port + node, self.port + 10 + node),
                f"advertised.listeners={listener}", f"broker.session.timeout.ms={SESSION_MS}"]

    def kill_and_restart(self, node):
        self.nodes[node].end()
        time.sleep(SESSION_MS / 1000 + 1 if self.has_zookeeper else 0)
        self.nodes[node].start()

    def replace(self, node, kind):
        self.nodes[node].end(signal.SIGTERM)
        self.nodes[node].ottla = OTTLA if kind == "ottla" else self.java
        self.nodes[node].start()
        self.await_in_sync()

    def await_in_sync(self):
        def is_in_sync(node):
            assert self.nodes[node].process.poll() is None, f"node {node} in {self.home} has exited"
            try:
                metadata = AdminClient({**self.client, "bootstrap.servers": f"127.0.0.1:{self.port + node}"}).list_topics(timeout=2)
            except KafkaException:
                return False
            partitions = [one for topic in metadata.topics.values() for one in topic.partitions.values()]
            return len(metadata.brokers) == len(self.kinds) and all(len(one.isrs) == len(one.replicas) for one in partitions)
        until(f"a full ISR in {self.home}", lambda: all(map(is_in_sync, self.kinds)), pause=0.3)

    def ottla(self, line):
        tool, *arguments = line.split()
        return run(OTTLA, tool, "--bootstrap-server", self.bootstrap, *arguments, seconds=300)

    def status(self, mirror):
        """Also of a mirror that has problems."""
        command = [OTTLA, "mirror", "status", mirror, "-o", "json", "-b", self.bootstrap]
        return json.loads(subprocess.run(command, check=False, stdout=subprocess.PIPE).stdout)

    def high_watermarks(self, topic, count):
        def ask():
            admin = AdminClient(self.client)
            listed = admin.list_offsets({TopicPartition(topic, index): OffsetSpec.latest() for index in range(count)})
            return {one.partition: future.result().offset for one, future in listed.items()}
        return until(f"the leaders of {topic}", ask, pause=0.3, retry=(KafkaException,))

    def batches(self, node, topic, index, end):
        """The batches below an offset in a replica's segment files."""
        data = b"".join(file.read_bytes() for file in sorted((self.home / str(node) / f"{topic}-{index}").glob("*.log")))
        position, batches = 0, []
        while position + 12 <= len(data):
            offset, size = struct.unpack_from(">qi", data, position)
            if offset >= end or size <= 0:
                break
            batches.append(data[position:position + 12 + size])
            position += 12 + size
        return batches

    def read(self, topic, count):
        """The values of the committed records, by partition and offset."""
        consumer, records = Consumer({**self.client, "group.id": "reader", "enable.partition.eof": True, "enable.auto.commit": False}), {}
        consumer.assign([TopicPartition(topic, index, 0) for index in range(count)])
        ended = set()
        while len(ended) < count:
            message = consumer.poll(60)
            assert message is not None, f"{topic} cannot be read"
            if message.error() is None:
                records[message.partition(), message.offset()] = message.value()
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        consumer.close()
        return records
