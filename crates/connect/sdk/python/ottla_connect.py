"""The SDK for Ottla connectors in Python 3.14 and later: subclass Source or Sink, and pass it to run()."""

import base64
import json
import os
import queue
import sys
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from datetime import time as clock
from decimal import Decimal
from functools import cached_property
from typing import Any
from uuid import UUID

PROTOCOL = 1
Config = dict[str, Any]
Json = dict[str, Any]

_LOGICAL = "org.apache.kafka.connect.data."
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MS = timedelta(milliseconds=1)


class Retriable(Exception):
    """The other system is unavailable, and the call may be repeated."""


class ConfigError(Exception):
    """The task cannot run until its configuration changes."""


@dataclass
class Setting:
    """A setting without a default is required, unless `optional` is set. Types: string, password, boolean, int, long, double, list."""

    name: str
    doc: str
    type: str = "string"
    default: str | None = None
    optional: bool = False


@dataclass
class SourceRecord:
    """`source_partition` names a part of the source, and `source_offset` is where reading resumes once this record is in Kafka."""

    topic: str
    value: Any
    key: Any = None
    source_partition: Json | None = None
    source_offset: Json | None = None
    headers: list[tuple[str, Any]] = field(default_factory=list)
    partition: int | None = None
    timestamp: int | None = None
    key_schema: Json | None = None
    value_schema: Json | None = None


@dataclass
class SinkRecord:
    """`original_topic`, `partition` and `offset` identify the record; transforms may have changed `topic`."""

    topic: str
    partition: int
    offset: int
    value: Any
    key: Any = None
    headers: list[tuple[str, Any]] = field(default_factory=list)
    timestamp: int | None = None
    original_topic: str | None = None
    key_schema: Json | None = None
    value_schema: Json | None = None


class Offsets:
    """The stored offsets of a source."""

    def __init__(self, stored: list[Json] | None = None) -> None:
        self._stored = {json.dumps(one["source_partition"], sort_keys=True): one["source_offset"] for one in stored or []}

    def get(self, source_partition: Json) -> Json | None:
        return self._stored.get(json.dumps(source_partition, sort_keys=True))


class Connector:
    """`connector.class` is the name of the subclass. Each task is one instance, in a process of its own."""

    version = "0.1.0"
    settings: tuple[Setting, ...] = ()

    @classmethod
    def validate(cls, config: Config) -> dict[str, str]:
        """Returns a message for each invalid setting."""
        return {}

    @classmethod
    def task_configs(cls, config: Config, tasks_max: int) -> list[dict[str, str]]:
        """Returns what each task adds to the configuration. By default a source has one task, and a sink `tasks.max`."""
        return [{}] * (1 if issubclass(cls, Source) else tasks_max)

    def stop(self) -> None:
        """Releases resources. It is not called after a crash."""


class Source(Connector):
    def start(self, config: Config, offsets: Offsets) -> None:
        """Prepares to read from the stored offsets."""

    def poll(self) -> list[SourceRecord]:
        """Returns the next records, or none after about a second."""
        raise NotImplementedError

    def commit(self, offsets: Offsets) -> None:
        """These offsets have been stored, so the source may forget what precedes them."""


class Sink(Connector):
    @cached_property
    def rejected(self) -> list[tuple[SinkRecord, str]]:
        """What reject() has reported, until the worker is told."""
        return []

    def start(self, config: Config) -> None:
        """Prepares to write."""

    def put(self, records: list[SinkRecord]) -> None:
        """Writes or buffers records. After Retriable, the same records are passed again."""
        raise NotImplementedError

    def flush(self) -> None:
        """Makes all records durable. Their offsets are committed afterwards."""

    def reject(self, record: SinkRecord, message: str) -> None:
        """Reports a record that cannot be written. It fails the task, unless errors.tolerance=all sends it to the dead-letter queue."""
        self.rejected.append((record, message))


def _scale(schema: Json) -> int:
    return int(schema.get("parameters", {}).get("scale", 0))


def _encode_decimal(value: Decimal, schema: Json) -> str:
    numerator, denominator = Decimal(value).as_integer_ratio()
    unscaled, rest = divmod(numerator * 10 ** _scale(schema), denominator)
    if rest:
        raise ValueError(f"{value} has more than {_scale(schema)} decimal places")
    return base64.b64encode(unscaled.to_bytes(unscaled.bit_length() // 8 + 1, "big", signed=True)).decode()


def _encode(value: Any, schema: Json | None) -> Any:
    if value is None or schema is None:
        return value
    kind, name = schema["type"], schema.get("name")
    if name == _LOGICAL + "Decimal":
        return _encode_decimal(value, schema)
    if name == _LOGICAL + "Timestamp" and isinstance(value, datetime):
        return (value - _EPOCH) // _MS
    if name == _LOGICAL + "Date" and isinstance(value, date):
        return value.toordinal() - _EPOCH.toordinal()
    if name == _LOGICAL + "Time" and isinstance(value, clock):
        return (datetime.combine(_EPOCH, value, UTC) - _EPOCH) // _MS
    if kind == "struct":
        fields = {one["field"]: one for one in schema["fields"]}
        if unknown := value.keys() - fields.keys():
            raise ValueError(f"the schema has no field {min(unknown)}")
        return {key: _encode(inner, fields[key]) for key, inner in value.items()}
    if kind == "array":
        return [_encode(item, schema["items"]) for item in value]
    if kind == "map":
        return [[_encode(key, schema["keys"]), _encode(inner, schema["values"])] for key, inner in value.items()]
    if kind in ("float", "double") and value - value != 0:
        return json.dumps(value)
    return value


def _decode(value: Any, schema: Json | None) -> Any:
    if value is None or schema is None:
        return value
    kind, name = schema["type"], schema.get("name")
    if name == _LOGICAL + "Decimal":
        return Decimal(f"{int.from_bytes(base64.b64decode(value), 'big', signed=True)}e{-_scale(schema)}")
    if name == _LOGICAL + "Timestamp":
        return _EPOCH + value * _MS
    if name == _LOGICAL + "Date":
        return _EPOCH.date() + timedelta(days=value)
    if name == _LOGICAL + "Time":
        return (_EPOCH + value * _MS).time()
    if kind == "struct":
        return {one["field"]: _decode(value[one["field"]], one) for one in schema["fields"]}
    if kind == "array":
        return [_decode(item, schema["items"]) for item in value]
    if kind == "map":
        pairs = value.items() if isinstance(value, dict) else value
        return {_decode(key, schema["keys"]): _decode(inner, schema["values"]) for key, inner in pairs}
    if kind == "bytes":
        return base64.b64decode(value)
    return float(value) if kind in ("float", "double") else value


def _fraction(text: str) -> float | Decimal:
    """A float, unless that would lose digits."""
    return float(text) if Decimal(repr(float(text))) == Decimal(text) else Decimal(text)


def as_text(value: Any) -> str:
    """The `default` of json.dumps for the other types that a record may hold."""
    if isinstance(value, (bytes, bytearray)):
        return base64.b64encode(value).decode()
    if isinstance(value, (date, clock)):
        return value.isoformat()
    if isinstance(value, (Decimal, UUID)):
        return str(value)
    raise TypeError(f"a record cannot hold a {type(value).__name__}")


def _rejected(record: Json, error: Exception) -> Json:
    """Stands for a source record that cannot be encoded."""
    position = {name: record[name] for name in ("topic", "source_partition", "source_offset")}
    return {**position, "value": ascii(record["value"]), "rejected": f"{type(error).__name__}: {error}"}


def _response(result: Json) -> str:
    encode = json.JSONEncoder(default=as_text, allow_nan=False).encode
    try:
        return encode({"result": result})
    except (TypeError, ValueError):
        for index, record in enumerate(result.get("records", [])):
            try:
                encode(record)
            except (TypeError, ValueError) as error:
                result["records"][index] = _rejected(record, error)
        return encode({"result": result})


_PARSERS: dict[str, Callable[[str], Any]] = {
    "boolean": lambda text: text.strip().lower() == "true",
    "int": int,
    "long": int,
    "double": float,
    "list": lambda text: [item.strip() for item in text.split(",") if item.strip()],
}


class _Server:
    """Has one method for each call of the protocol."""

    def __init__(self, classes: tuple[type[Connector], ...]) -> None:
        self.classes = {one.__name__: one for one in classes}
        self.connector = classes[0]
        self.config: Config = {}
        self.task: Any = None

    def handle(self, request: Json) -> Json:
        if "class" in request:
            self.connector, self.config = self.classes[request["class"]], request["config"]
            for setting in self.connector.settings:
                text = self.config.get(setting.name, setting.default)
                self.config[setting.name] = None if text is None else _PARSERS.get(setting.type, str)(text)
        # The calls without a method need no action.
        result: Json = getattr(self, request["call"], lambda _: None)(request) or {}
        if isinstance(self.task, Sink) and self.task.rejected:
            result["rejected"] = [
                {"topic": record.original_topic, "partition": record.partition, "offset": record.offset, "message": message}
                for record, message in self.task.rejected
            ]
            self.task.rejected.clear()
        return result

    def describe(self, _: Json) -> Json:
        connectors = [
            {
                "class": name,
                "type": "source" if issubclass(one, Source) else "sink",
                "version": one.version,
                "settings": [{**vars(setting), "required": setting.default is None and not setting.optional} for setting in one.settings],
            }
            for name, one in self.classes.items()
        ]
        return {"protocol": PROTOCOL, "connectors": connectors}

    def validate(self, _: Json) -> Json:
        return {"errors": {name: [message] for name, message in self.connector.validate(self.config).items()}}

    def task_configs(self, request: Json) -> Json:
        configs = self.connector.task_configs(self.config, request["max"])
        return {"configs": [{name: str(value) for name, value in config.items()} for config in configs]}

    def start_task(self, request: Json) -> None:
        self.task = self.connector()
        if isinstance(self.task, Source):
            self.task.start(self.config, Offsets(request["offsets"]))
        else:
            self.task.start(self.config)

    def poll(self, _: Json) -> Json:
        schemas: dict[int, tuple[int, Json]] = {}
        binary = {"type": "bytes", "optional": True}

        def data(name: str, schema_name: str, value: Any, schema: Json | None = None) -> Json:
            schema = schema or (binary if isinstance(value, (bytes, bytearray)) else None)
            return {name: _encode(value, schema), schema_name: schemas.setdefault(id(schema), (len(schemas), schema))[0] if schema else None}

        def encode(record: SourceRecord) -> Json:
            try:
                return {
                    **vars(record),
                    **data("key", "key_schema", record.key, record.key_schema),
                    **data("value", "value_schema", record.value, record.value_schema),
                    "headers": [{"key": key, **data("value", "schema", value)} for key, value in record.headers],
                }
            except (ArithmeticError, AttributeError, TypeError, ValueError) as error:
                return _rejected(vars(record), error)

        records = [encode(record) for record in self.task.poll() or []]
        if not records:
            time.sleep(0.05)
        return {"records": records, "schemas": [schema for _, schema in schemas.values()]}

    def commit(self, request: Json) -> None:
        self.task.commit(Offsets(request["offsets"]))

    def put(self, request: Json) -> None:
        schemas = dict(enumerate(request["schemas"]))
        records = []
        for one in request["records"]:
            key_schema, value_schema = schemas.get(one.get("key_schema")), schemas.get(one.get("value_schema"))
            headers = [(header["key"], _decode(header["value"], schemas.get(header.get("schema")))) for header in one["headers"]]
            key, value = _decode(one["key"], key_schema), _decode(one["value"], value_schema)
            position = one["topic"], one["partition"], one["offset"]
            records.append(SinkRecord(*position, value, key, headers, one["timestamp"], one["original_topic"], key_schema, value_schema))
        if records:
            self.task.put(records)

    def flush(self, _: Json) -> None:
        self.task.flush()

    def stop(self, _: Json) -> None:
        if self.task:
            self.task.stop()


def run(*classes: type[Connector]) -> None:
    """Serves the worker. Whatever the connector prints goes to the worker's log."""
    requests, responses = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    sys.stdout = sys.stderr
    lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    def read() -> None:
        for line in requests:
            lines.put(line)
        # The worker is gone. Another one may already be running this task.
        os._exit(0)

    threading.Thread(target=read, daemon=True).start()
    server = _Server(classes)
    while True:
        try:
            response = _response(server.handle(json.loads(lines.get(), parse_float=_fraction)))
        except Exception as error:  # noqa: BLE001
            kind = "retriable" if isinstance(error, Retriable) else "config" if isinstance(error, ConfigError) else "fatal"
            trace = "\n" + traceback.format_exc() if kind == "fatal" else ""
            response = json.dumps({"error": {"kind": kind, "message": f"{type(error).__name__}: {error}{trace}"}})
        responses.write(response.encode() + b"\n")
        responses.flush()
