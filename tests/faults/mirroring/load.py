"""A steady load of librdkafka's producers."""
import itertools
import threading
import time

from confluent_kafka import KafkaException, Producer

SECONDS_MAX = 1800


class Load:
    """An idempotent producer for each codec, and one that commits and aborts transactions."""

    def __init__(self, cluster, topic, partitions):
        self.cluster, self.topic, self.partitions = cluster, topic, partitions
        self.acknowledged, self.committed, self.aborted = {}, set(), set()
        self.deadline = time.monotonic() + SECONDS_MAX
        self.threads = [threading.Thread(target=target, daemon=True) for target in (self.produce, self.transact)]
        for thread in self.threads:
            thread.start()

    def numbers(self, pause):
        for number in itertools.takewhile(lambda _: time.monotonic() < self.deadline, itertools.count()):
            yield number
            time.sleep(pause)

    def on_delivery(self, error, message):
        if error is None:
            self.acknowledged[message.value()] = message.partition(), message.offset()

    def produce(self):
        codecs = ["none", "gzip", "snappy", "lz4", "zstd"]
        producers = [Producer({**self.cluster.client, "enable.idempotence": True, "compression.type": codec}) for codec in codecs]
        for number in self.numbers(0.1):
            producer = producers[number % len(producers)]
            for index in range(20):
                producer.produce(self.topic, f"{number}.{index}".ljust(100), partition=number % self.partitions, on_delivery=self.on_delivery)
            producer.poll(0)
        for producer in producers:
            producer.flush(120)

    def transact(self):
        producer = None
        for number in self.numbers(0.5):
            values = [f"transaction {number}.{index}".encode() for index in range(self.partitions)]
            try:
                if producer is None:
                    producer = Producer({**self.cluster.client, "transactional.id": "load"})
                    producer.init_transactions(60)
                producer.begin_transaction()
                for index, value in enumerate(values):
                    producer.produce(self.topic, value, partition=index)
                producer.flush(60)
                (producer.commit_transaction if number % 3 else producer.abort_transaction)(60)
                (self.committed if number % 3 else self.aborted).update(values)
            except KafkaException:
                producer = None
        Producer({**self.cluster.client, "transactional.id": "load"}).init_transactions(60)

    def stop(self):
        self.deadline = 0
        for thread in self.threads:
            thread.join()

    def check(self, cluster):
        """Returns the number of records, if the cluster has all that were acknowledged."""
        records = cluster.read(self.topic, self.partitions)
        values = set(records.values())
        assert self.acknowledged and self.committed and self.aborted, "the load did not run"
        assert all(records.get(place) == value for value, place in self.acknowledged.items()), "a record is lost or moved"
        assert len(values) == len(records), "a record is duplicated"
        assert self.committed <= values and not self.aborted & values, "a transaction has the wrong outcome"
        return len(records)
