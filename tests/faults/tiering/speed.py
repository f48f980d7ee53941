"""Remote reads against plain GETs of the same objects, and produce latency beside uploads and remote reads.

The store and the reader have the lowest priority during the latency test: in production they run on other machines.
"""
import os
import re
import statistics
import subprocess
import time
from collections.abc import Callable
from json import loads
from pathlib import Path

from cluster import Node, Wrong, program, run
from confluent_kafka import Producer
from rig import main, tool, until
from store import PORT, SETTINGS, curl, running_store

SERVERS, RECORD_BYTES, ROUNDS = "127.0.0.1:9092", 1 << 16, 3
BUCKET = f"http://127.0.0.1:{PORT}/tiers"


def fill(topic: str, records: int, is_copied: bool) -> None:
    tool(SERVERS, f"kafka-topics --create --topic {topic} --config remote.storage.enable=true --config segment.bytes={64 << 20} "
                  "--config file.delete.delay.ms=0 " + ("--config local.retention.ms=1000" if is_copied else "--config remote.log.copy.disable=true"))
    tool(SERVERS, f"kafka-producer-perf-test --topic {topic} --num-records {records} --record-size {RECORD_BYTES} --throughput -1")


def uploaded_end(topic: str) -> int:
    return loads(tool(SERVERS, f"cluster tiers {topic} -o json"))[0].get("uploaded_end") or 0


def reader(records: int) -> list[str]:
    return [program(), "kafka-consumer-perf-test", "--bootstrap-server", SERVERS, "--topic", "history", "--num-records", str(records)]


def read_rates(records: int) -> tuple[float, float]:
    """The median MB/s of a consumer, and of one GET after another."""
    keys = re.findall(r"<Key>(history-[^<]*\.log)</Key>", run(*curl(f"{BUCKET}?list-type=2")))
    remote, plain = [], []
    for _ in range(ROUNDS):
        begin = time.monotonic()
        subprocess.run(curl(*[f"{BUCKET}/{key}" for key in keys]), stdout=subprocess.DEVNULL, check=True)
        plain.append(records * RECORD_BYTES / 1e6 / (time.monotonic() - begin))
        names, values = ([cell.strip() for cell in line.split(",")] for line in run(*reader(records), seconds=600).splitlines()[-2:])
        report = dict(zip(names, values, strict=True))
        if int(report["data.consumed.in.nMsg"]) < records:
            raise Wrong(f"the consumer stopped early: {report}")
        remote.append(records * RECORD_BYTES / 1e3 / int(report["fetch.time.ms"]))
    return statistics.median(remote), statistics.median(plain)


def produce_p99(producer: Producer, is_done: Callable[[], bool]) -> float:
    """In ms, for one record of 1 KiB at a time with a pause of 1 ms."""
    latencies: list[float] = []
    while len(latencies) < 100 or not is_done():
        producer.produce("live", bytes(1024), on_delivery=lambda _, message: latencies.append(message.latency() * 1e3))
        producer.flush()
        time.sleep(0.001)
    return statistics.quantiles(latencies, n=100)[98]


def test(home: Path, mib: int = 1024) -> str:
    records = (mib << 20) // RECORD_BYTES
    with running_store(home) as store:
        Node(home / "server.properties", [*SETTINGS, f"log.dirs={home}/data", "remote.log.manager.task.interval.ms=200"]).start()
        fill("history", records, is_copied=True)
        until("the history is only remote", lambda: tool(SERVERS, "kafka-get-offsets --topic history --time earliest-local").strip().endswith(f":{records}"))
        remote, plain = read_rates(records)
        fill("backlog", records, is_copied=False)
        os.sync()
        for thread in Path(f"/proc/{store.process.pid}/task").iterdir():
            os.sched_setscheduler(int(thread.name), os.SCHED_IDLE, os.sched_param(0))
        producer = Producer({"bootstrap.servers": SERVERS, "linger.ms": 0})
        produce_p99(producer, lambda: True)
        end = time.monotonic() + 5
        alone = produce_p99(producer, lambda: time.monotonic() > end)
        tool(SERVERS, "kafka-configs --alter --topic backlog --add-config remote.log.copy.disable=false")
        with subprocess.Popen(["chrt", "--idle", "0", *reader(records)], stdout=subprocess.DEVNULL) as reading:
            beside = produce_p99(producer, lambda: reading.poll() is not None)
        uploaded = uploaded_end("backlog") / records
    return (f"remote reads {remote:.0f} MB/s, plain GETs {plain:.0f} MB/s: {remote / plain:.2f}; produce p99 {alone:.2f} ms alone, "
            f"{beside:.2f} ms beside a remote read and the upload of {uploaded:.0%} of a backlog: {beside / alone:.1f} times")


main(test)
