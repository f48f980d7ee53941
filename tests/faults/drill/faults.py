"""Injects one fault at a time into a plain node's pipeline. Each is a generator: it injects, yields what must be reported, and repairs."""
import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Producer
from pipeline import (
    HOME,
    LAKE,
    LARGE,
    ORDERS,
    OTTLA,
    TOTALS,
    Pipeline,
    Server,
    Wrong,
    aws,
    children,
    command,
    shown,
    subject,
    until,
)

LIMIT = float(os.environ.get("LIMIT", "90"))
AFTER_CAPTURE = (f"connector {LAKE}", "view totals", "connector warehouse")
FAULTS = []


@dataclass
class Expect:
    subject: str
    code: str
    cause: str
    stale: tuple[str, ...] = ()
    #: The other subjects that the fault may reach.
    others: tuple[str, ...] = ()

    def find(self, findings):
        matches = (one for one in findings if (subject(one["subject"]), one["code"]) == (self.subject, self.code) and re.search(self.cause, one["cause"]))
        return next(matches, None)


def fault(function):
    FAULTS.append(function)
    return function


@contextmanager
def stopped(*pids):
    def send(how):
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, how)

    send(signal.SIGSTOP)
    yield
    send(signal.SIGCONT)


def family(server):
    return server.process.pid, *children(server.process.pid)


def service(pipe, name):
    return next(pid for pid in children(pipe.node.process.pid) if name.encode() in Path(f"/proc/{pid}/cmdline").read_bytes())


def delete_records(run, topic):
    (HOME / "delete.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": -1}]}))
    run(OTTLA, "kafka-delete-records", "--offset-json-file", "delete.json", "--bootstrap-server", "127.0.0.1:9192" if topic == "payments" else "127.0.0.1:9092")


def query(pipe):
    return next(subject(part["subject"]) for part in pipe.status()["parts"] if part["subject"]["kind"] == "query")


@fault
def dropped_slot(pipe):
    def drop():
        pipe.source.disconnect()
        return pipe.source.sql("SELECT pg_drop_replication_slot('debezium'), 'dropped'")

    until("the end of the slot", drop, retry=(Wrong,))
    yield Expect("connector capture", "connector_failed", "slot", AFTER_CAPTURE)
    pipe.start_over("capture")


@fault
def changed_password(pipe):
    pipe.source.sql("ALTER ROLE app PASSWORD 'second'")
    pipe.source.disconnect()
    yield Expect("connector capture", "connector_failed", "password authentication failed", AFTER_CAPTURE)
    pipe.source.sql("ALTER ROLE app PASSWORD 'first'")


@fault
def source_hangs(pipe):
    with stopped(*family(pipe.source)):
        yield Expect("connector capture", "connector_stalled", "does not respond", AFTER_CAPTURE)


@fault
def log_sender_hangs(pipe):
    with stopped(int(pipe.source.sql("SELECT active_pid FROM pg_replication_slots"))):
        yield Expect("connector capture", "connector_stalled", "PostgreSQL does not respond", AFTER_CAPTURE)


@fault
def source_is_down(pipe):
    pipe.source.shut_down()
    yield Expect("connector capture", "connector_failed", "refused", AFTER_CAPTURE)
    pipe.source.start()


@fault
def revoked_replication(pipe):
    pipe.source.sql("ALTER ROLE app NOREPLICATION")
    pipe.source.disconnect()
    yield Expect("connector capture", "connector_failed", "(?i)replication role|REPLICATION attribute|permission denied", AFTER_CAPTURE)
    pipe.source.sql("ALTER ROLE app REPLICATION")


def second_capture(pipe, settings):
    pipe.source.sql("CREATE TABLE refunds (id int PRIMARY KEY); ALTER TABLE refunds OWNER TO app; CREATE PUBLICATION few FOR TABLE orders, refunds")
    pipe.connector("few", pipe.config("capture") | {"topic.prefix": "few", "slot.name": "few", "publication.name": "few", "name": "few", "table.exclude.list": ""} | settings)


def codes(pipe):
    return [one["code"] for one in pipe.status()["findings"]]


def publish_again(pipe):
    """The problem ends, but the changes that were missed remain a finding."""
    pipe.source.sql("ALTER PUBLICATION few ADD TABLE refunds")
    until("the divergence", lambda: codes(pipe) == ["table_diverged", "records_skipped"], seconds=LIMIT, pause=2)
    remove_second_capture(pipe)


def remove_second_capture(pipe):
    pipe.ottla("connector", "delete", "few", "--yes")
    until("the end of its slot", lambda: pipe.source.sql("SELECT pg_drop_replication_slot('few'), 'dropped'"), pause=1, retry=(Wrong,))
    pipe.source.sql("DROP PUBLICATION few; DROP TABLE refunds")


@fault
def table_leaves_publication(pipe):
    """It leaves while the connector is stopped."""
    second_capture(pipe, {})
    until("the stored tables", lambda: re.search(r'"tables":.*refunds', pipe.ottla("consume", "_ottla_connect_offsets").stdout), pause=1)
    pipe.ottla("connector", "stop", "few")
    pipe.source.sql("ALTER PUBLICATION few DROP TABLE refunds")
    pipe.ottla("connector", "resume", "few")
    yield Expect("connector few", "connector_incomplete", "public.refunds is no longer in the publication few")
    publish_again(pipe)


@fault
def listed_table_leaves_publication(pipe):
    second_capture(pipe, {"table.include.list": "public.orders,public.refunds", "topic.prefix": "listed"})
    until("the snapshot", lambda: pipe.ottla("consume", "listed.public.orders", check=False).stdout, pause=1)
    pipe.source.sql("ALTER PUBLICATION few DROP TABLE refunds")
    yield Expect("connector few", "connector_incomplete", "public.refunds is not in the publication few")
    publish_again(pipe)


@fault
def endpoint_is_down(pipe):
    config = {"connector.class": "ottla.PrometheusSourceConnector", "topic": "samples", "scrape.interval.ms": 5000, "metrics.include": "ottla_ready"}
    pipe.connector("scraper", config | {"urls": "http://127.0.0.1:9644/metrics,http://127.0.0.1:9645/metrics"})
    yield Expect("connector scraper", "connector_incomplete", "cannot scrape http://127.0.0.1:9645/metrics")
    pipe.connector("scraper", config | {"urls": "http://127.0.0.1:9644/metrics"})


@fault
def directory_is_gone(pipe):
    (HOME / "logs").mkdir()
    (HOME / "logs/app.log").write_text("started\n")
    pipe.connector("tail", {"connector.class": "ottla.FileSourceConnector", "file": HOME / "logs/app.log", "topic": "log"})
    until("the first line", lambda: pipe.ottla("consume", "log", check=False).stdout, pause=1)
    (HOME / "logs").rename(HOME / "moved")
    yield Expect("connector tail", "connector_without_input", "logs does not exist")
    (HOME / "moved").rename(HOME / "logs")


@fault
def changed_password_of_sink(pipe):
    pipe.target.sql("ALTER ROLE app PASSWORD 'second'")
    pipe.target.disconnect()
    pipe.order()
    yield Expect("connector warehouse", "connector_failed", "password authentication failed")
    pipe.connector("warehouse", pipe.config("warehouse") | {"connection.password": "second"})


@fault
def target_hangs(pipe):
    with stopped(*family(pipe.target)):
        pipe.order()
        yield Expect("connector warehouse", "connector_stalled", "writes to does not respond")


@fault
def locked_table(pipe):
    with subprocess.Popen(pipe.target.client[:-1], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as session:
        print("BEGIN; LOCK totals;", file=session.stdin, flush=True)
        until("the lock", lambda: pipe.target.sql("SELECT 1 FROM pg_locks WHERE relation = 'totals'::regclass AND mode = 'AccessExclusiveLock'"))
        pipe.order()
        yield Expect("connector warehouse", "connector_stalled", "writes to does not respond")


@fault
def violated_constraint(pipe):
    pipe.target.sql("ALTER TABLE totals ADD CONSTRAINT few CHECK (orders < 1) NOT VALID")
    pipe.order()
    yield Expect("connector warehouse", "connector_failed", "few")
    pipe.target.sql("ALTER TABLE totals DROP CONSTRAINT few")


@fault
def revoked_insert(pipe):
    pipe.target.sql("REVOKE INSERT ON totals FROM app")
    pipe.order()
    yield Expect("connector warehouse", "connector_failed", "permission denied")
    pipe.target.sql("GRANT INSERT ON totals TO app")
    pipe.ottla("connector", "restart", "warehouse")


@fault
def full_bucket(pipe):
    def limit(megabytes):
        script = f"lock\ns3.bucket.quota -name=lake -op=set -sizeMB={megabytes}\ns3.bucket.quota.enforce -apply\nunlock\n"
        return command("weed", "shell", "-master=127.0.0.1:9333", given=script).stdout

    aws("s3").put_object(Bucket="lake", Key="kafka/shop_public_orders/data/filler.parquet", Body=os.urandom(3 << 20))
    until("the quota", lambda: "read only" in limit(1), pause=2)
    pipe.order()
    yield Expect(f"connector {LAKE}", "connector_stalled", r"s3://|8333")
    limit(1000)


@fault
def catalog_fails(pipe):
    pipe.catalog.is_broken = True
    pipe.order()
    yield Expect(f"connector {LAKE}", "connector_stalled", "500")
    assert "500" in pipe.ottla("connector", "list").stderr, "its state is RUNNING, so the list must warn"
    pipe.catalog.is_broken = False


@fault
def store_hangs(pipe):
    with stopped(*family(pipe.store)):
        pipe.order()
        yield Expect(f"connector {LAKE}", "connector_stalled", "does not respond|timed out")


@fault
def only_dead_letters(pipe):
    config = pipe.config(LAKE)
    pipe.connector(LAKE, config | {"value.converter": "AvroConverter"})
    until("a dead letter", lambda: pipe.order() or pipe.ottla("consume", f"dlq.iceberg.{ORDERS}").stdout, pause=1)
    yield Expect(f"connector {LAKE}", "connector_rejecting", "value.converter cannot read")
    pipe.connector(LAKE, config)


@fault
def bad_record(pipe):
    pipe.produce("audit", "not JSON")
    yield Expect("connector archive", "connector_failed", r"audit-0@\d+: value.converter cannot read")
    pipe.connector("archive", pipe.config("archive") | {"value.converter": "StringConverter"})


@fault
def deleted_topic(pipe):
    pipe.ottla("topic", "delete", "audit", "--yes")
    yield Expect("connector archive", "topic_deleted", "audit")
    pipe.ottla("topic", "create", "audit")


@fault
def expired_records(pipe):
    pipe.produce("audit", "{}")
    until("the commit", lambda: pipe.lag("connect-archive") == 0, pause=1)
    pipe.ottla("connector", "stop", "archive")
    until("the stop", lambda: not json.loads(pipe.ottla("group", "describe", "connect-archive", "-o", "json").stdout)["members"], pause=1)
    pipe.produce("audit", "{}", "{}")
    delete_records(command, "audit")
    pipe.ottla("connector", "resume", "archive")
    yield Expect("connector archive", "connector_failed", "deleted before the sink read them")
    pipe.start_over("archive")


@fault
def division_by_zero(pipe):
    pipe.source.sql("INSERT INTO orders (customer, cents) VALUES (1, 0)")
    yield Expect("view totals", "view_unreadable", "division by zero", ("connector warehouse",))
    pipe.source.sql("UPDATE orders SET cents = 100 WHERE cents = 0")


@fault
def deleted_topic_of_view(pipe):
    pipe.ottla("topic", "delete", "view.public.totals", "--yes", "--internal")
    yield Expect("view totals", "view_stopped", "view.public.totals was deleted", ("connector warehouse",))
    pipe.sql(f"DROP MATERIALIZED VIEW totals; {TOTALS}")
    until("the divergence", lambda: codes(pipe) == ["table_diverged"], seconds=LIMIT, pause=2)
    pipe.target.sql("TRUNCATE totals")
    pipe.start_over("warehouse")


@fault
def unreadable_stream(pipe):
    pipe.produce("clicks", *["not JSON"] * 5)
    name = query(pipe)
    yield Expect(name, "query_rejecting", "clicks")
    pipe.produce("clicks", '{"n": 1}')
    pipe.sql(f"PAUSE {name.split()[1]};")
    until("the pause", lambda: not pipe.status()["findings"], pause=1)
    pipe.sql(f"RESUME {name.split()[1]};")


@fault
def deleted_input_of_query(pipe):
    pipe.ottla("topic", "delete", "clicks", "--yes")
    yield Expect(query(pipe), "topic_deleted", "clicks")
    pipe.ottla("topic", "create", "clicks")
    pipe.sql(f"CREATE OR REPLACE {LARGE}")


@fault
def mirror_source_is_down(pipe):
    pipe.east.kill()
    yield Expect("mirror east", "mirror_failing", "refused")
    pipe.east.start()


@fault
def mirror_source_hangs(pipe):
    with stopped(pipe.east.process.pid):
        yield Expect("mirror east", "mirror_failing", "not copying")


@fault
def mirror_is_overtaken(pipe):
    """The group is below the copy's log start offset when the source deletes more."""
    pipe.ottla("group", "reset", "billing", "--topic", "payments", "--to", "oldest", "--yes")
    delete_records(command, "payments")
    until("the deletion here", lambda: not pipe.ottla("consume", "payments").stdout, pause=1)
    pipe.ottla("mirror", "pause", "east")
    pipe.at_east("produce", "payments", given="a\nb\n")
    delete_records(command, "payments")
    pipe.ottla("mirror", "resume", "east", check=False)
    yield Expect("mirror east", "mirror_failing", "consumers of this cluster have missed them", others=("group billing",))
    pipe.ottla("group", "delete", "billing", "--yes")
    pipe.ottla("mirror", "resume", "east", "--accept-loss", "--yes")


@fault
def connect_hangs(pipe):
    with stopped(service(pipe, "connect")):
        yield Expect("service connect", "service_down", "does not respond")


@fault
def sql_crashes(pipe):
    os.kill(service(pipe, "sql"), signal.SIGKILL)
    yield Expect("service sql", "service_down", "killed")


@fault
def listed_table_is_renamed(pipe):
    second_capture(pipe, {"table.include.list": "public.orders,public.refunds", "topic.prefix": "renamed"})
    until("the snapshot", lambda: pipe.ottla("consume", "renamed.public.orders", check=False).stdout, pause=1)
    pipe.source.sql("ALTER TABLE refunds RENAME TO returns")
    yield Expect("connector few", "connector_incomplete", "public.refunds of table.include.list was dropped or renamed")
    pipe.source.sql("ALTER TABLE returns RENAME TO refunds")
    until("the divergence", lambda: codes(pipe) == ["table_diverged"], seconds=LIMIT, pause=2)
    remove_second_capture(pipe)


def poll(pipe, *tables):
    for table in tables:
        pipe.target.sql(f"CREATE TABLE {table} (id serial PRIMARY KEY); ALTER TABLE {table} OWNER TO app; INSERT INTO {table} VALUES (1000)")
    config = {name: value for name, value in pipe.config("warehouse").items() if name.startswith("connection.")}
    config |= {"connector.class": "JdbcSourceConnector", "mode": "incrementing", "table.whitelist": ",".join(tables), "table.poll.interval.ms": 5000}
    pipe.connector("poller", config)
    until("the first row", lambda: pipe.ottla("consume", tables[-1], check=False).stdout, pause=1)


@fault
def polled_table_is_renamed(pipe):
    poll(pipe, "parcels", "labels")
    pipe.target.sql("ALTER TABLE labels RENAME TO stickers")
    yield Expect("connector poller", "connector_incomplete", "do not exist.*labels")
    pipe.target.sql("ALTER TABLE stickers RENAME TO labels")


@fault
def ids_begin_again(pipe):
    poll(pipe, "tickets")
    pipe.target.sql("TRUNCATE tickets RESTART IDENTITY")
    until("the warning", lambda: pipe.target.sql("INSERT INTO tickets DEFAULT VALUES") or pipe.status()["findings"], seconds=LIMIT, pause=2)
    yield Expect("connector poller", "connector_incomplete", "new rows of .*tickets are skipped")
    pipe.start_over("poller")


@fault
def dropped_target_table(pipe):
    pipe.target.sql("GRANT CREATE ON SCHEMA public TO app")
    pipe.connector("warehouse", pipe.config("warehouse") | {"auto.create": True})
    pipe.await_flow()
    pipe.target.sql("DROP TABLE totals")
    pipe.order()
    yield Expect("connector warehouse", "records_skipped", "totals.*without the earlier rows")
    pipe.start_over("warehouse")


@fault
def reset_policy_skips_records(pipe):
    pipe.ottla("topic", "create", "visits")
    pipe.produce("visits", "a")
    pipe.connector("lenient", {"connector.class": "FileStreamSink", "topics": "visits", "file": HOME / "visits.txt", "value.converter": "StringConverter", "consumer.override.auto.offset.reset": "earliest"})
    until("the first line", lambda: (HOME / "visits.txt").read_text(), pause=1, retry=(OSError,))
    pipe.ottla("connector", "stop", "lenient")
    until("the stop", lambda: not json.loads(pipe.ottla("group", "describe", "connect-lenient", "-o", "json").stdout)["members"], pause=1)
    pipe.produce("visits", "b", "c", "d")
    delete_records(command, "visits")
    pipe.produce("visits", "e")
    pipe.ottla("connector", "resume", "lenient")
    yield Expect("connector lenient", "records_skipped", "visits-0: .*offsets 1 to 3")
    pipe.ottla("connector", "restart", "lenient")


@fault
def rotated_file_is_compressed(pipe):
    log = HOME / "web.log"
    log.write_text("first\n")
    pipe.connector("web", {"connector.class": "ottla.FileSourceConnector", "file": log, "topic": "web"})
    until("the first line", lambda: pipe.ottla("consume", "web", check=False).stdout, pause=1)
    pipe.ottla("connector", "stop", "web")
    until("the offset", lambda: "web.log" in pipe.ottla("connector", "offsets", "web").stdout, pause=1)
    command("gzip", log)
    log.write_text("other\n")
    pipe.ottla("connector", "resume", "web")
    yield Expect("connector web", "connector_warning", "later lines in it are missing")
    pipe.ottla("connector", "delete", "web", "--yes")


@fault
def open_transaction(pipe):
    producer = Producer({"bootstrap.servers": pipe.servers, "transactional.id": "billing", "transaction.timeout.ms": 900_000})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(ORDERS, key="-1", value=None)
    producer.flush()
    yield Expect("transaction billing", "transaction_blocking", ORDERS, AFTER_CAPTURE)
    producer.abort_transaction()


def seconds_until(what, places):
    """Waits until each place has agreed once. Returns the time of the last."""
    began, places = time.monotonic(), dict(places)
    while places := {name: agrees for name, agrees in places.items() if not agrees()}:
        if time.monotonic() - began > LIMIT:
            raise Wrong(f"after {LIMIT:.0f} s, {' and '.join(places)} did not show {what}")
        time.sleep(2)
    if (seconds := time.monotonic() - began) > LIMIT:
        raise Wrong(f"{what} took {seconds:.0f} s")
    return seconds


def drill(pipe, inject):
    steps = inject(pipe)
    expect, seen = next(steps), {}

    def in_status():
        status = pipe.status()
        if not (finding := expect.find(status["findings"])):
            return False
        seen.update(finding)
        is_mirror = expect.subject.startswith("mirror")
        is_problem = finding["severity"] == "problem"
        assert status["exit_code"] == is_problem and status["summary"].startswith("healthy:") != is_problem, status
        assert pipe.ottla("status", check=False).returncode == is_mirror, "only a mirror changes the exit code"
        assert subject(status["findings"][0]["subject"]) == expect.subject, f"the cause is not first: {shown(status['findings'])}"
        assert set(expect.stale) == set(map(subject, finding["stale"])), finding
        assert {subject(one["subject"]) for one in status["findings"]} <= {expect.subject, *expect.stale, *expect.others}, shown(status["findings"])
        assert finding["since_ms"] and finding["remedy"], finding
        return True

    named = seconds_until(expect, {"the status": in_status, "the console": lambda: expect.find(pipe.in_console()), "the metrics": lambda: (expect.subject, expect.code) in pipe.in_metrics()})
    next(steps, None)
    is_clear = {"the status": lambda: not pipe.status()["findings"], "the console": lambda: not pipe.in_console(), "the metrics": lambda: not pipe.in_metrics()}
    cleared = seconds_until("the repair", is_clear)
    pipe.await_flow()
    assert not (returned := pipe.status()["findings"] + pipe.in_console()), f"a finding has returned: {shown(returned)}"
    # The metrics have the findings about groups from a periodic check, which may have begun before the repair.
    late = pipe.in_metrics()
    assert (expect.subject, expect.code) not in late, "the finding has returned to the metrics"
    assert {name for name, _ in late} <= {expect.subject, *expect.stale, *expect.others}, f"the metrics have an unrelated finding: {late}"
    seconds_until("the end of the fault's consequences", {"the metrics": is_clear["the metrics"]})
    print(f"{inject.__name__}: named after {named:.0f} s, clear after {cleared:.0f} s. {shown([seen])[0][:240]}")


def chosen(words):
    by_name, faults = {one.__name__: one for one in FAULTS}, []
    for word in words:
        if share := re.fullmatch(r"(\d+)/(\d+)", word):
            faults += FAULTS[int(share[1]) - 1::int(share[2])]
        else:
            faults.append(by_name.get(word) or sys.exit(f"The faults are: {' '.join(by_name)}"))
    return faults or FAULTS


def main():
    faults = chosen(sys.argv[1:])
    node = Server("ottla", [OTTLA], 9021)
    pipe = Pipeline("127.0.0.1:9092", 9021, [9644])
    pipe.node = node
    assert not (findings := pipe.status()["findings"]), shown(findings)
    for inject in faults:
        try:
            drill(pipe, inject)
        except BaseException:
            print(f"{inject.__name__} has failed:\n{pipe.ottla('status', check=False).stdout}")
            raise
    print(f"{len(faults)} faults were named and cleared")


main()
