"""A worker on librdkafka: `worker.py BOOTSTRAP`. Its output is described in history.py."""
import sys
import time

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer


def now() -> int:
    return time.time_ns() // 1_000_000


def work(consumer: ShareConsumer) -> None:
    results: dict[int, object] = {}
    for message in consumer.poll(0.2):
        outcome, count = (message.value() or b"").decode(), message.delivery_count()
        if outcome == "retry":
            outcome = "release" if count == 1 else "accept"
        print("delivered", now(), message.partition(), message.offset(), count, outcome)
        consumer.acknowledge(message, AcknowledgeType[outcome.upper()])
        results[message.partition() or 0] = "no result"
    if not results:
        return
    sys.stdout.flush()
    try:
        results |= {partition.partition: error for partition, error in consumer.commit_sync(30).items()}
    finally:
        for partition, error in results.items():
            print(*(("confirmed", now(), partition) if error is None else ("failed", now(), partition, error)), flush=True)


def main() -> None:
    consumer = ShareConsumer({"bootstrap.servers": sys.argv[1], "group.id": "workers", "share.acknowledgement.mode": "explicit"})
    consumer.subscribe(["jobs"])
    while True:
        try:
            work(consumer)
        except KafkaException as error:
            print(now(), "exception:", error, file=sys.stderr, flush=True)


if __name__ == "__main__":
    main()
