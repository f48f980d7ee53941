"""Moves an exactly-once Kafka Streams application and a librdkafka group to a mirror and back, with only a new bootstrap address."""
import sys
from pathlib import Path

from cluster import end, start, until, workspace
from clusters import QUICK_JAVA, Cluster
from confluent_kafka import Consumer, Producer

PARTITIONS, KEYS, STEP = 4, 17, 1000


class Clients:
    def __init__(self, home):
        self.home, self.produced, self.consumed = home, 0, []

    def produce(self, cluster):
        producer = Producer({**cluster.client, "enable.idempotence": True})
        for number in range(self.produced, self.produced + STEP):
            producer.produce("input", str(number), str(number % KEYS))
        assert producer.flush(60) == 0
        self.produced += STEP

    def work(self, cluster, backlog):
        """Both leave a backlog, so that they continue in the middle of their topics."""
        application = start([*QUICK_JAVA, str(Path(__file__).with_name("Counter.java")), cluster.bootstrap], self.home / "counter.log")
        # With automatic storing, librdkafka's close() commits a prefetched transaction marker, past records that it never delivered.
        settings = {"group.id": "audit", "auto.offset.reset": "earliest", "enable.auto.offset.store": False}
        members = [Consumer({**cluster.client, **settings}) for _ in range(2)]
        for member in members:
            member.subscribe(["output"])

        def has_consumed():
            for member in members:
                for _ in range(50):
                    if (message := member.poll(0.05)) is None or message.error():
                        break
                    self.consumed.append(message.value().decode())
                    member.store_offsets(message)
            return len(self.consumed) >= self.produced - backlog
        for _ in range(3):
            self.produce(cluster)
            until("the processing of the input", has_consumed, 180)
        for member in members:
            member.close()
        end(application)
        if backlog:
            self.produce(cluster)
        print(f"at {cluster.home.name}: {self.produced} produced, {len(self.consumed)} consumed")


def main(home, kind):
    east, west, clients = Cluster(home / "east", kind, 9100, size=1), Cluster(home / "west", "ottla", 9200), Clients(home)
    for topic in ("input", "output"):
        east.ottla(f"topic create {topic} --partitions {PARTITIONS}")
    west.ottla(f"mirror create from-east --source {east.bootstrap}")
    clients.work(east, backlog=300)
    west.ottla("mirror promote from-east")
    clients.work(west, backlog=300)
    # Only Ottla can copy. The former program gets its directory back after the promotion.
    east.replace(1, "ottla")
    assert "The source has received all records" in east.ottla(f"mirror reverse from-west --source {west.bootstrap} --yes")
    east.ottla("mirror promote from-west")
    east.ottla("mirror delete from-west --yes")
    east.replace(1, kind)
    east.ottla("kafka-configs --alter --topic input --add-config retention.ms=86400000")
    clients.work(east, backlog=0)
    expected = sorted(f"{number // KEYS + 1} {number}" for number in range(clients.produced))
    assert sorted(value.decode() for value in east.read("output", PARTITIONS).values()) == expected, "the application's output is wrong"
    assert sorted(clients.consumed) == expected, "the group skipped or repeated records"
    print(f"PASS from {kind} and back: each of {clients.produced} inputs was processed and consumed exactly once")


with workspace() as directory:
    main(directory, sys.argv[1])
