"""confluent-kafka-python (librdkafka): produces, reads by assignment or in groups, creates and deletes topics. The command line is in ../README.md."""
import random
import signal
import sys
import time

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from ledger import Ledger
from records import PARTITIONS, Digest, Records

STALLED_S = 60
PROTOCOLS = {
    "eager": {"partition.assignment.strategy": "range", "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000},
    "cooperative": {"partition.assignment.strategy": "cooperative-sticky", "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000},
    "consumer": {"group.protocol": "consumer"},
}


def produce(bootstrap, topic, count, codec, seed):
    producer = Producer({
        "bootstrap.servers": bootstrap,
        "acks": "all",
        "enable.idempotence": True,
        "compression.type": codec,
        "linger.ms": 5,
        "queue.buffering.max.messages": 100000,
    })
    records, digest, delivered = Records(int(seed)), Digest(), [0]

    def on_delivery(error, _message):
        if error:
            sys.exit("not delivered: %s" % error)
        delivered[0] += 1

    for index in range(int(count)):
        key, value, headers = records.record(index)
        while True:
            try:
                producer.produce(topic, value, key, index % PARTITIONS, on_delivery=on_delivery, headers=headers)
                break
            except BufferError:
                producer.poll(1)
        producer.poll(0)
        digest.add(index % PARTITIONS, index // PARTITIONS, key, value, headers)
    producer.flush(STALLED_S)
    if delivered[0] != int(count):
        sys.exit("%d of %s records delivered" % (delivered[0], count))
    print(digest)


def write(bootstrap, topic, name):
    """NAME 0, NAME 1 and so on until it is told to end, and a line for each that is acknowledged."""
    producer = Producer({
        "bootstrap.servers": bootstrap,
        "acks": "all",
        "enable.idempotence": True,
        "delivery.timeout.ms": 2147483647,
    })
    ends = []
    signal.signal(signal.SIGTERM, lambda *_: ends.append(True))

    def on_delivery(error, message):
        if error:
            print("%s: %s" % (message.value(), error), file=sys.stderr)
        else:
            print(message.value().decode(), message.partition(), message.offset(), flush=True)

    number = 0
    while not ends:
        producer.produce(topic, "%s %d" % (name, number), partition=number % PARTITIONS, on_delivery=on_delivery)
        producer.poll(0.005)
        number += 1
    producer.flush(STALLED_S)


def double(bootstrap, numbers, doubles, name):
    """Reads numbers, writes twice of each, and commits both in one transaction; some transactions are given up. Until it is killed."""
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": numbers,
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "isolation.level": "read_committed",
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
    })
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "%s-%s" % (numbers, name), "transaction.timeout.ms": 10000})
    consumer.subscribe([numbers])
    again(lambda: producer.init_transactions(30))
    while True:
        records = [record for record in consumer.consume(50, 1.0) if record.error() is None]
        if not records:
            continue
        producer.begin_transaction()
        try:
            for record in records:
                producer.produce(doubles, key=record.key(), value=str(int(record.value()) * 2))
            if random.random() < 0.1:
                producer.flush(10)
                raise GivenUp
            producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata(), 30)
            again(lambda: producer.commit_transaction(30))
        except (KafkaException, GivenUp) as error:
            if isinstance(error, KafkaException) and error.args[0].fatal():
                raise
            again(lambda: producer.abort_transaction(30))
            for partition in consumer.committed(consumer.assignment(), 30):
                partition.offset = max(partition.offset, 0)
                consumer.seek(partition)


class GivenUp(Exception):
    """A transaction that nobody may see."""


def again(act):
    """Until it is done, or cannot be."""
    while True:
        try:
            return act()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def consume(bootstrap, topic, count):
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": "unused",  # librdkafka wants a name, though nothing is joined and nothing committed
        "enable.auto.commit": False,
        "auto.offset.reset": "error",
    })
    ends = [consumer.get_watermark_offsets(TopicPartition(topic, p), STALLED_S)[1] for p in range(PARTITIONS)]
    consumer.assign([TopicPartition(topic, p, 0) for p in range(PARTITIONS)])
    digest, total = Digest(), sum(ends)
    while digest.count < total:
        messages = consumer.consume(min(10000, total - digest.count), STALLED_S)
        if not messages:
            sys.exit("no record for %d s after %d" % (STALLED_S, digest.count))
        for m in messages:
            if m.error():
                sys.exit("not read: %s" % m.error())
            digest.add(m.partition(), m.offset(), m.key(), m.value(), m.headers() or [])
    consumer.close()
    print(digest)
    if digest.count != int(count):
        sys.exit("%d records instead of %s" % (digest.count, count))


def member(bootstrap, topic, group, name, protocol):
    """Reads in the group until it is told to leave."""
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "client.id": name,
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        **PROTOCOLS[protocol],
    })
    ledger, leaving = Ledger(name), []
    signal.signal(signal.SIGTERM, lambda *_: leaving.append(True))

    def commit():
        offsets = ledger.to_commit()
        if not offsets:
            return
        try:
            answers = consumer.commit(offsets=[TopicPartition(topic, p, o) for p, o in offsets.items()], asynchronous=False)
        except KafkaException as refused:
            print("not committed: %s" % refused, file=sys.stderr)
            return
        ledger.committed({a.partition: a.offset for a in answers if not a.error})

    def on_revoke(_consumer, partitions):
        commit()
        ledger.revoked(p.partition for p in partitions)

    consumer.subscribe(
        [topic],
        on_assign=lambda _consumer, partitions: ledger.assigned(p.partition for p in partitions),
        on_revoke=on_revoke,
        on_lost=lambda _consumer, partitions: ledger.revoked(p.partition for p in partitions),
    )
    while not leaving:
        # One by one: a revocation is served between two records, never behind some that are still to be written down.
        message, polled = consumer.poll(0.2), 0
        while message is not None:
            if message.error():
                print("not read: %s" % message.error(), file=sys.stderr)
            else:
                ledger.add(message.partition(), message.offset())
            polled += 1
            message = consumer.poll(0) if polled < 500 else None
        commit()
    consumer.close()


def committed(bootstrap, topic, group):
    """Until it is killed; a broker that is away is asked again."""
    admin, ledger, before = AdminClient({"bootstrap.servers": bootstrap}), Ledger("broker"), {}
    asked = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, p) for p in range(PARTITIONS)])
    while True:
        try:
            answer = admin.list_consumer_group_offsets([asked])[group].result(STALLED_S)
            now = {p.partition: max(p.offset, -1) for p in answer.topic_partitions}
            ledger.committed({p: offset for p, offset in now.items() if offset != before.get(p, -1)})
            before = now
        except KafkaException as away:
            print(away, file=sys.stderr)
        time.sleep(0.1)


def send(bootstrap, topic, mode):
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": mode == "idempotent", "linger.ms": 10000, "batch.size": 4096})
    for line in sys.stdin:
        outcomes = {}
        for index, record in enumerate(line.split()):
            def report(error, message, index=index):
                outcomes[index] = f"{error.name()} {error.str()}" if error else f"ok {message.offset()}"

            key, value = record.split(":")
            producer.produce(topic, bytes.fromhex(value), key or None, partition=0, on_delivery=report)
        assert producer.flush(STALLED_S) == 0
        for index in sorted(outcomes):
            print(outcomes[index])


def create(bootstrap, topic):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(topic, PARTITIONS, -1)], operation_timeout=30)[topic].result(STALLED_S)


def delete(bootstrap, topic):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.delete_topics([topic], operation_timeout=30)[topic].result(STALLED_S)


if __name__ == "__main__":
    verbs = {"produce": produce, "double": double, "write": write, "send": send, "consume": consume, "member": member, "committed": committed, "create": create, "delete": delete}
    verbs[sys.argv[1]](*sys.argv[2:])
