#!/usr/bin/env python3
"""Checks that what an older release stored under `ottla`, `ottla connect` and `ottla sql` continues in this build.

    [OTTLA=PROGRAM] tests/faults/upgrade.py OLD_PROGRAM
"""
import json
import subprocess
import sys
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import end, end_all, isolate, listens, program, start, until, workspace

OLD, NEW = str(Path(sys.argv[1]).resolve()), program()
SCHEMA = json.dumps({"type": "record", "name": "Note", "fields": [{"name": "n", "type": "int"}]}, separators=(",", ":"))


def http(port, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as response:
        return json.load(response)


def run(ottla, home, *arguments, text=""):
    done = subprocess.run([ottla, *arguments], cwd=home, input=text, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, (arguments, done.stdout, done.stderr)
    return done.stdout


def serve(ottla, home, port, *arguments):
    process = start([ottla, *arguments], home / "log")
    until(f"a listener on {port}", lambda: listens(9092) and listens(port))
    return process


def consume(ottla, home, topic, *more):
    flags = ["--bootstrap-server", "127.0.0.1:9092", "--topic", topic, "--from-beginning", "--isolation-level", "read_committed"]
    return run(ottla, home, "kafka-console-consumer", *flags, *(more or ["--timeout-ms", "3000"])).split()


def plain(home):
    """Records, a group's offsets and schemas, after kill -9."""
    produce = ["kafka-console-producer", "--bootstrap-server", "127.0.0.1:9092", "--topic", "t"]
    node = serve(OLD, home, 8081)
    run(OLD, home, *produce, text="a\nb\n")
    assert consume(OLD, home, "t", "--group", "g", "--max-messages", "2") == ["a", "b"]
    schema_id = http(8081, "/subjects/notes-value/versions", {"schema": SCHEMA})["id"]
    end_all()
    node = serve(NEW, home, 8081)
    run(NEW, home, *produce, text="c\n")
    assert consume(NEW, home, "t", "--group", "g", "--max-messages", "1") == ["c"]
    assert json.loads(http(8081, f"/schemas/ids/{schema_id}")["schema"]) == json.loads(SCHEMA)
    assert http(8081, "/subjects/other-value/versions", {"schema": '"string"'})["id"] > schema_id
    end(node)


def connect(home):
    """A source and a sink continue from their offsets, under `ottla connect` and then under plain `ottla`."""
    strings = {"value.converter": "org.apache.kafka.connect.storage.StringConverter"}
    connectors = {
        "in": {"connector.class": "FileStreamSource", "file": "in", "topic": "lines", **strings},
        "out": {"connector.class": "FileStreamSink", "file": "out", "topics": "lines", **strings},
    }
    for name, config in connectors.items():
        (home / f"{name}.json").write_text(json.dumps({"name": name, "config": config}))
    out, lines = home / "out", ""
    for ottla, arguments, line in [(OLD, ["connect", "in.json", "out.json"], "a"), (NEW, ["connect", "in.json", "out.json"], "b"), (NEW, [], "c")]:
        lines += f"{line}\n"
        with (home / "in").open("a") as file:
            file.write(f"{line}\n")
        node = serve(ottla, home, 8083, *arguments)
        if not arguments:
            run(ottla, home, "connect", "in.json", "out.json")
        until(f"line {line} in the sink", lambda line=line: out.exists() and line in out.read_text())
        assert consume(ottla, home, "lines") == lines.split()
        end(node)
        assert out.read_text() == lines


def sql(home):
    """Aggregates, a window, a join and Avro schemas continue, under `ottla sql` and then under plain `ottla`."""
    create = """
        CREATE STREAM sales (id INT KEY, shop STRING, amount DECIMAL(9, 2)) WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='AVRO', PARTITIONS=4);
        CREATE TABLE shops (shop STRING PRIMARY KEY, city STRING) WITH (KAFKA_TOPIC='shops', VALUE_FORMAT='JSON', PARTITIONS=4);
        CREATE TABLE totals AS SELECT shop, COUNT(*) n, SUM(amount) total, AVG(id) mean FROM sales GROUP BY shop;
        CREATE TABLE days AS SELECT shop, COUNT(*) n FROM sales WINDOW TUMBLING (SIZE 100 DAYS) GROUP BY shop;
        CREATE TABLE places AS SELECT t.shop shop, city, n FROM totals t JOIN shops s ON t.shop = s.shop;
        INSERT INTO shops VALUES ('a', 'Kiel');"""
    for step, (ottla, arguments) in enumerate([(OLD, ["sql"]), (NEW, ["sql"]), (NEW, [])], 1):
        # The prompt serves until its input ends.
        process = start([ottla, *arguments], home / "log", stdin=subprocess.PIPE)
        until("the SQL server", lambda: listens(8088))
        ids = range(8 * step - 7, 8 * step + 1)
        inserts = "".join(f"INSERT INTO sales VALUES ({number}, 'a', 1.25);" for number in ids)
        run(ottla, home, "sql", "--execute", (create if step == 1 else "") + inserts)
        count = 8 * step
        for query, row in [
            ("SELECT n, total, mean FROM totals WHERE shop = 'a';", [count, count * 1.25, (count + 1) / 2]),
            ("SELECT n FROM days WHERE shop = 'a';", [count]),
            ("SELECT city, n FROM places WHERE shop = 'a';", ["Kiel", count]),
        ]:
            def is_right(ottla=ottla, query=query, row=row):
                lines = run(ottla, home, "sql", "--output", "JSON", "--execute", query).splitlines()
                return json.loads(lines[-1]) == row

            until(f"{row} from {query} in step {step}", is_right, pause=0.5)
        process.communicate(timeout=60) if arguments else end(process)


isolate()
for check in (plain, connect, sql):
    with workspace() as folder:
        check(folder)
    print(f"{check.__name__}: PASS")
