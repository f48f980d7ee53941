"""aiokafka: produces, and reads by assignment or in groups. The command line is in ../README.md."""
import asyncio
import signal
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener, TopicPartition
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.errors import KafkaError

from ledger import Ledger
from records import PARTITIONS, Digest, Records

STALLED_S = 60
BEFORE_WAITING = 10000


async def produce(bootstrap, topic, count, codec, seed):
    producer = AIOKafkaProducer(
        bootstrap_servers=bootstrap,
        acks="all",
        enable_idempotence=True,
        compression_type=None if codec == "none" else codec,
        max_batch_size=65536,
        linger_ms=5,
    )
    await producer.start()
    records, digest, sent = Records(int(seed)), Digest(), []
    for index in range(int(count)):
        key, value, headers = records.record(index)
        sent.append(await producer.send(topic, value, key, index % PARTITIONS, headers=headers))
        digest.add(index % PARTITIONS, index // PARTITIONS, key, value, headers)
        if len(sent) == BEFORE_WAITING:
            await asyncio.gather(*sent)
            sent.clear()
    await asyncio.gather(*sent)
    await producer.stop()
    print(digest)


async def consume(bootstrap, topic, count):
    consumer = AIOKafkaConsumer(
        bootstrap_servers=bootstrap,
        group_id=None,
        enable_auto_commit=False,
        auto_offset_reset="none",
        max_partition_fetch_bytes=1 << 22,
    )
    await consumer.start()
    partitions = [TopicPartition(topic, p) for p in range(PARTITIONS)]
    consumer.assign(partitions)
    await consumer.seek_to_beginning()
    total = sum((await consumer.end_offsets(partitions)).values())
    digest = Digest()
    while digest.count < total:
        polled = await consumer.getmany(timeout_ms=STALLED_S * 1000, max_records=10000)
        if not polled:
            sys.exit("no record for %d s after %d" % (STALLED_S, digest.count))
        for messages in polled.values():
            for m in messages:
                digest.add(m.partition, m.offset, m.key, m.value, m.headers)
    await consumer.stop()
    print(digest)
    if digest.count != int(count):
        sys.exit("%d records instead of %s" % (digest.count, count))


class Member(ConsumerRebalanceListener):
    """Reads in a group until it is told to leave."""

    def __init__(self, bootstrap, topic, group, name):
        self.topic, self.ledger, self.leaving = topic, Ledger(name), asyncio.Event()
        self.consumer = AIOKafkaConsumer(
            bootstrap_servers=bootstrap,
            group_id=group,
            client_id=name,
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            partition_assignment_strategy=[RangePartitionAssignor],
            session_timeout_ms=6000,
            heartbeat_interval_ms=1000,
        )

    async def run(self):
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self.leaving.set)
        self.consumer.subscribe([self.topic], listener=self)
        await self.consumer.start()
        while not self.leaving.is_set():
            for messages in (await self.consumer.getmany(timeout_ms=200, max_records=500)).values():
                for m in messages:
                    self.ledger.add(m.partition, m.offset)
            await self.commit()
        await self.consumer.stop()

    async def commit(self):
        offsets = self.ledger.to_commit()
        if not offsets:
            return
        try:
            await self.consumer.commit({TopicPartition(self.topic, p): o for p, o in offsets.items()})
            self.ledger.committed(offsets)
        except KafkaError as refused:
            print("not committed: %r" % refused, file=sys.stderr)

    async def on_partitions_revoked(self, revoked):
        await self.commit()
        self.ledger.revoked([p.partition for p in revoked])

    async def on_partitions_assigned(self, assigned):
        self.ledger.assigned(p.partition for p in assigned)


async def member(bootstrap, topic, group, name, _protocol):
    await Member(bootstrap, topic, group, name).run()


if __name__ == "__main__":
    asyncio.run({"produce": produce, "consume": consume, "member": member}[sys.argv[1]](*sys.argv[2:]))
