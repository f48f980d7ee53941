"""Connectors that misbehave on request, and that pass on a value of every type."""

import os
import time
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

from ottla_connect import Retriable, Setting, Sink, Source, SourceRecord, run


def field(name, kind, logical=None, **more):
    return {"field": name, "type": kind, "optional": True, "name": logical and f"org.apache.kafka.connect.data.{logical}", **more}


SCHEMA = {"type": "struct", "name": "All", "fields": [
    field("id", "int64"), field("text", "string"), field("raw", "bytes"), field("ratio", "double"), field("none", "int32"),
    field("price", "bytes", "Decimal", parameters={"scale": "2"}), field("day", "int32", "Date"), field("at", "int64", "Timestamp"),
    field("sizes", "map", keys={"type": "int32"}, values={"type": "array", "items": {"type": "boolean"}}),
]}
VALUE = {
    "id": 2**63 - 1, "text": 'a\n"ü\U0001f600', "raw": b"\0\xff", "ratio": float("inf"), "none": None,
    "price": Decimal("-123456789012345678901234567890.12"), "day": date(1969, 12, 31),
    "at": datetime.fromisoformat("2026-01-02T03:04:05.006+00:00"), "sizes": {1: [True]},
}


class Slow(Source):
    """Counts to 2000 in 100 polls. Whoever creates the file `crash` kills its process once."""

    def start(self, config, offsets):
        self.next = (offsets.get({"a": 1, "b": 2}) or {"next": 0})["next"]

    def poll(self):
        time.sleep(0.05)
        if Path("crash").exists():
            Path("crash").unlink()
            os.kill(os.getpid(), 9)
        numbers = range(self.next, min(self.next + 20, 2000))
        self.next += len(numbers)
        return [SourceRecord("numbers", n, partition=n % 3, source_partition={"b": 2, "a": 1}, source_offset={"next": n + 1}) for n in numbers]


class Faulty(Source):
    settings = (Setting("fault", ""),)

    @classmethod
    def validate(cls, config):
        return {"fault": "no such fault"} if config["fault"] == "other" else {}

    def start(self, config, offsets):
        self.fault = config["fault"]
        Path(self.fault).write_text(str(os.getpid()))
        print("printing is harmless")

    def poll(self):
        if self.fault == "garbage":
            os.write(4, b"<html>\n")
        if self.fault == "exit":
            os._exit(3)
        if self.fault == "hang":
            time.sleep(600)
        if self.fault == "raise":
            raise KeyError("nope")
        return [SourceRecord("faults", "text", source_offset={"line": 7}, value_schema={"type": "int32"})]


class Typed(Source):
    def start(self, config, offsets):
        self.records = [SourceRecord("typed", VALUE, key, headers=[("h", b"x")], value_schema=SCHEMA) for key in ["bad", "good"]]

    def poll(self):
        records, self.records = self.records, []
        return records


class Compare(Sink):
    is_first = True

    def put(self, records):
        if self.is_first:
            self.is_first = False
            raise Retriable("not yet")
        for record in records:
            if record.key == "bad":
                self.reject(record, "it is bad")
            else:
                Path("compared").write_text("equal" if record.value == VALUE else repr(record.value))


class Flaky(Source):
    polls = 0

    def poll(self):
        self.polls += 1
        if self.polls <= 2:
            raise Retriable("not yet")
        values = [float("nan"), UUID(int=1), object()] if self.polls == 3 else []
        return [SourceRecord("flaky", value, source_offset={"n": n}) for n, value in enumerate(values)]


class Buffering(Sink):
    def start(self, config):
        self.values, self.flushes = [], 0

    def put(self, records):
        self.values += [record.value for record in records]

    def flush(self):
        self.flushes += 1
        if self.flushes == 1:
            raise Retriable("not yet")
        Path("flushed").write_text(" ".join(self.values))


run(Slow, Faulty, Typed, Compare, Flaky, Buffering)
