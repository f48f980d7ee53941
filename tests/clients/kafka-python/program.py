"""kafka-python: produces, and reads by assignment or in groups. The command line is in ../README.md."""
import signal
import sys

from kafka import ConsumerRebalanceListener, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.errors import KafkaError

from ledger import Ledger
from records import PARTITIONS, Digest, Records

STALLED_S = 60
ASSIGNORS = {"eager": RangePartitionAssignor, "cooperative": CooperativeStickyAssignor}


def produce(bootstrap, topic, count, codec, seed):
    producer = KafkaProducer(
        bootstrap_servers=bootstrap,
        acks="all",
        enable_idempotence=True,
        compression_type=None if codec == "none" else codec,
        batch_size=65536,
        linger_ms=5,
    )
    records, digest, failures = Records(int(seed)), Digest(), []
    for index in range(int(count)):
        key, value, headers = records.record(index)
        producer.send(topic, value, key, headers, index % PARTITIONS).add_errback(failures.append)
        digest.add(index % PARTITIONS, index // PARTITIONS, key, value, headers)
    producer.flush(STALLED_S)
    producer.close()
    if failures:
        sys.exit("%d records not delivered: %s" % (len(failures), failures[0]))
    print(digest)


def consume(bootstrap, topic, count):
    consumer = KafkaConsumer(
        bootstrap_servers=bootstrap,
        group_id=None,
        enable_auto_commit=False,
        auto_offset_reset="none",
        max_poll_records=10000,
        max_partition_fetch_bytes=1 << 22,
    )
    partitions = [TopicPartition(topic, p) for p in range(PARTITIONS)]
    consumer.assign(partitions)
    consumer.seek_to_beginning()
    total = sum(consumer.end_offsets(partitions).values())
    digest = Digest()
    while digest.count < total:
        polled = consumer.poll(timeout_ms=STALLED_S * 1000)
        if not polled:
            sys.exit("no record for %d s after %d" % (STALLED_S, digest.count))
        for messages in polled.values():
            for m in messages:
                digest.add(m.partition, m.offset, m.key, m.value, m.headers)
    consumer.close()
    print(digest)
    if digest.count != int(count):
        sys.exit("%d records instead of %s" % (digest.count, count))


class Rebalances(ConsumerRebalanceListener):
    """It may not wait for an answer in here, so nothing is committed."""

    def __init__(self, ledger):
        self.ledger = ledger

    def on_partitions_assigned(self, assigned):
        self.ledger.assigned(p.partition for p in assigned)

    def on_partitions_revoked(self, revoked):
        self.ledger.revoked([p.partition for p in revoked])


def member(bootstrap, topic, group, name, protocol):
    """Reads in the group until it is told to leave."""
    consumer = KafkaConsumer(
        bootstrap_servers=bootstrap,
        group_id=group,
        client_id=name,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        partition_assignment_strategy=[ASSIGNORS[protocol]],
        session_timeout_ms=6000,
        heartbeat_interval_ms=1000,
    )
    ledger, leaving = Ledger(name), []
    signal.signal(signal.SIGTERM, lambda *_: leaving.append(True))
    consumer.subscribe([topic], listener=Rebalances(ledger))
    # Without the metadata it joins twice, and version 3.0 never resumes the second join if a poll times out during it.
    consumer.partitions_for_topic(topic)
    while not leaving:
        for messages in consumer.poll(timeout_ms=200).values():
            for m in messages:
                ledger.add(m.partition, m.offset)
        offsets = ledger.to_commit()
        if offsets:
            try:
                consumer.commit({TopicPartition(topic, p): OffsetAndMetadata(o, "", -1) for p, o in offsets.items()})
                ledger.committed(offsets)
            except KafkaError as refused:
                print("not committed: %r" % refused, file=sys.stderr)
    consumer.close()


if __name__ == "__main__":
    {"produce": produce, "consume": consume, "member": member}[sys.argv[1]](*sys.argv[2:])
