#!/usr/bin/env python3
"""Measures the CPU time of schema validation on one node, against the same topic without it.

    OTTLA=BINARY [REGISTRY=BINARY] tests/speed/validation.py [BATCHES]

One connection sends batches of 16 Avro records of 1 KiB, one at a time. The cases alternate for seven rounds. The registry is a process
of REGISTRY, which a broker-only OTTLA needs. Compression needs the `lz4` command.
"""
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import end_all, free_port, listens, program, start, start_node, until
from raw_producer import RawProducer

ROUNDS = 7
RECORDS_PER_BATCH = 16
FIELD_PAIRS = 10
TEXT_BYTES = 97
LZ4 = 3


class Case(NamedTuple):
    level: str
    is_compressed: bool


CASES = [Case("off", False), Case("id", False), Case("body", False), Case("off", True), Case("id", True)]


def varint(number: int) -> bytes:
    """Zigzag, as in records and in Avro."""
    rest = (number << 1) ^ (number >> 63)
    encoded = bytearray()
    while rest >= 0x80:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def encoded_records(schema_id: int) -> bytes:
    source = random.Random(1)
    words = [source.randbytes(4).hex() for _ in range(200)]
    records = b""
    for index in range(RECORDS_PER_BATCH):
        value = b"\0" + schema_id.to_bytes(4, "big")
        for _ in range(FIELD_PAIRS):
            text = " ".join(source.choices(words, k=12))[:TEXT_BYTES]
            value += varint(source.randrange(1 << 14, 1 << 20)) + varint(len(text)) + text.encode()
        record = b"\0\0" + varint(index) + varint(-1) + varint(len(value)) + value + b"\0"
        records += varint(len(record)) + record
    return records


def register_schema(url: str) -> int:
    fields = [{"name": f"{kind}{index}", "type": kind} for index in range(FIELD_PAIRS) for kind in ("long", "string")]
    body = json.dumps({"schema": json.dumps({"type": "record", "name": "Event", "fields": fields})}).encode()
    request = urllib.request.Request(f"{url}/subjects/t-value/versions", body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as response:
        return int(json.load(response)["id"])


def cpu_seconds() -> float:
    """Of the broker and the registry, which are this script's only children."""
    children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in children]
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def measure(ottla: str, address: str, case: Case, records: bytes, batches: int) -> float:
    """Returns the CPU seconds of one pass over a new topic."""
    topics = [ottla, "kafka-topics", "--bootstrap-server", address, "--topic", "t"]
    configs: list[str] = []
    if case.level != "off":
        configs += ["confluent.value.schema.validation=true", f"ottla.schema.validation.level={case.level}"]
    subprocess.run([*topics, "--create", *(f"--config={config}" for config in configs)], check=True, capture_output=True)
    if case.is_compressed:
        records = subprocess.run(["lz4", "-B4", "--no-frame-crc", "-c"], input=records, check=True, capture_output=True).stdout
    producer = RawProducer(int(address.rpartition(":")[2]), "t", records, RECORDS_PER_BATCH, LZ4 if case.is_compressed else 0)
    until("the first acknowledgement", producer.send, seconds=30)
    before = cpu_seconds()
    if not all(producer.send() for _ in range(batches)):
        sys.exit("a request failed")
    seconds = cpu_seconds() - before
    subprocess.run([*topics, "--delete"], check=True, capture_output=True)
    return seconds


def run(ottla: str, home: Path, batches: int) -> None:
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    address = start_node(ottla, home, f"confluent.schema.registry.url={url}", "log.segment.delete.delay.ms=0")
    settings = home / "registry.properties"
    settings.write_text(f"listeners={url}\nkafkastore.bootstrap.servers={address}\n")
    start([os.environ.get("REGISTRY", ottla), "registry", str(settings)], home / "registry.log")
    until("the start of the registry", lambda: listens(port))
    records = encoded_records(register_schema(url))
    passes: dict[Case, list[float]] = {case: [] for case in CASES}
    for _ in range(ROUNDS):
        for case in CASES:
            passes[case].append(measure(ottla, address, case, records, batches))
            until("the deletion of the topic", lambda: not any((home / "data").glob("t-0*")))
    gigabytes = batches * len(records) / 1e9
    for case, seconds in passes.items():
        median = statistics.median(seconds)
        ratio = median / statistics.median(passes[Case("off", case.is_compressed)])
        spread = f"{min(seconds) / gigabytes:.2f} to {max(seconds) / gigabytes:.2f}"
        rate = batches * RECORDS_PER_BATCH / median
        print(f"{case}: {median / gigabytes:.2f} CPU-s per GB ({spread}), ratio {ratio:.2f}, {rate:,.0f} records per CPU-s")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        try:
            run(program(), Path(folder), int(sys.argv[1]) if sys.argv[1:] else 30_000)
        finally:
            end_all()
