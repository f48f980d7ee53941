"""Records and continues state that is a position in another system. Run it through `external`, which supplies its namespaces.

The archive holds the data directories of a node, its mirror's source, PostgreSQL, MariaDB and SeaweedFS.
"""
import json
import os
import shutil
import sys
from pathlib import Path

import boto3

sys.path.append(str(Path(__file__).resolve().parent.parent / "connectors"))
import marks
from harness import HOME, OTTLA, http, produce, put, run, until
from systems import (
    CATALOG,
    MARIADB,
    MARIADB_FILES,
    POSTGRES,
    PSQL,
    SOURCE,
    expect,
    lake_sink,
    lake_table,
    start_node,
    start_other_systems,
    stop,
    succeeds,
    values,
)

# Later ones also record `ottla connector capture` and its copy in Iceberg.
RELEASES_WITHOUT_CAPTURE = ("81e394ad", "7bde5034")
# Later ones also record what marks.py describes.
RELEASES_WITHOUT_MARKS = (*RELEASES_WITHOUT_CAPTURE, "e3e84b22")


def insert(number):
    for client in (PSQL, MARIADB):
        run(*client, f"INSERT INTO shop.items VALUES ({number}, 'item {number}')")
    run(OTTLA, "produce", "orders", number, "-b", SOURCE)


def changes(prefix):
    events = [json.loads(line) for line in values(f"{prefix}.shop.items")]
    return [(event["op"], event["after"]) for event in events]


def lake_rows():
    return sorted(row["id"] for row in lake_table("db.visits"))


def change_stock(statement, expected):
    """Waits until the copy in Iceberg has these counts by id, and no other rows."""
    run(*PSQL, statement)
    until(f"the copy of {statement}", lambda: sorted((row["id"], row["count"]) for row in lake_table("db.stock")) == expected, pause=0.5)


def record_capture():
    """The update and the deletion become position deletes."""
    run(*PSQL, "CREATE TABLE stock (id INT PRIMARY KEY, count INT); INSERT INTO stock VALUES (1, 10), (2, 20)")
    run(OTTLA, "connector", "capture", "postgres://root@127.0.0.1/postgres", "--name", "depot", "--config=table.include.list=public.stock")
    settings = [f"--config=iceberg.catalog.{name}={value}" for name, value in CATALOG.items() if name != "uri"]
    run(OTTLA, "topic", "iceberg", "depot.public.stock", "--table", "db.stock", "--catalog", CATALOG["uri"], *settings,
        "--config=iceberg.control.commit.interval-ms=300")
    change_stock("INSERT INTO stock VALUES (3, 30)", [(1, 10), (2, 20), (3, 30)])
    change_stock("UPDATE stock SET count = 11 WHERE id = 1; DELETE FROM stock WHERE id = 2", [(1, 11), (3, 30)])


def check_capture():
    """The repair after TRUNCATE must delete the rows that the release wrote."""
    change_stock("UPDATE stock SET count = 31 WHERE id = 3", [(1, 11), (3, 31)])
    assert "42" in run(OTTLA, "sql", "--execute", "SELECT sum(count) FROM depot_public.stock")
    change_stock("TRUNCATE stock; INSERT INTO stock VALUES (4, 40)", [(4, 40)])


def expect_changes(*expected):
    for prefix in ("postgres", "mariadb"):
        expect(f"the changes of {prefix}", lambda prefix=prefix: changes(prefix), list(expected))


def change(operation, number, column="name"):
    return operation, {"id": number, column: f"item {number}"}


def record(archive, has_capture, has_marks):
    POSTGRES.initialize("--encoding=UTF8", "--locale=C", "--wal-segsize=1")
    run("mariadb-install-db", *MARIADB_FILES, "--auth-root-authentication-method=normal", "--skip-test-db")
    Path("seaweed").mkdir()
    servers = start_other_systems()
    boto3.client("s3tables", endpoint_url=CATALOG["s3.endpoint"]).create_table_bucket(name="lake")
    for client in (PSQL, MARIADB):
        run(*client, "CREATE SCHEMA shop; CREATE TABLE shop.items (id INT PRIMARY KEY, name VARCHAR(20))")
    run(OTTLA, "topic", "create", "orders", "--partitions", 1, "-b", SOURCE)
    insert(1)

    node = start_node("node", 8083)
    run(OTTLA, "mirror", "create", "standby", "--source", SOURCE, "--topics", "orders")
    capture = {"database.hostname": "127.0.0.1", "database.user": "root", "table.include.list": "shop.items"}
    put("postgres", capture | {"connector.class": "PostgresConnector", "topic.prefix": "postgres", "database.dbname": "postgres"})
    put("mariadb", capture | {"connector.class": "MariaDbConnector", "topic.prefix": "mariadb"})
    expect_changes(change("r", 1))
    insert(2)
    expect_changes(change("r", 1), change("c", 2))
    expect("the mirror", lambda: values("orders"), ["1", "2"])
    if has_capture:
        record_capture()
    if has_marks:
        marks.record()
    # A clean shutdown commits the connectors' offsets.
    stop(node)

    node = start_node("node", 8083)
    if has_marks:
        marks.record_after_restart()
    run(OTTLA, "topic", "create", "visits", "--partitions", 2)
    produce("visits", [(number, {"id": number}) for number in range(4)])
    put("lake", lake_sink("visits"))
    until("the rows of the table", lambda: lake_rows() == [0, 1, 2, 3], pause=0.2)
    committed = json.loads(http("GET", "http://127.0.0.1:8083/connectors/lake/offsets"))["offsets"]
    node.kill()
    assert not any(partition["offset"]["kafka_offset"] for partition in committed), "only the table may know the sink's offsets"
    for server in servers:
        stop(server)
    run("tar", "--create", "--use-compress-program=xz -9", "--sparse", "--sort=name", "--owner=0", "--group=0", "--exclude=weed.*", "--exclude=postmaster.opts",
        "--file", archive, "ottla-data", "source", "postgres", "mariadb", "seaweed", *(marks.FOLDERS if has_marks else ()))


def check(archive, has_capture, has_marks):
    run("tar", "--extract", "--file", archive)
    start_other_systems()
    insert(3)
    # Only the definition that the release stored now has the column's name in MariaDB's third row.
    for client in (PSQL, MARIADB):
        run(*client, "ALTER TABLE shop.items RENAME COLUMN name TO title")
    insert(4)
    if has_marks:
        marks.change_while_stopped()

    start_node("node", 8083)
    expect_changes(change("r", 1), change("c", 2), change("c", 3), change("c", 4, "title"))
    if has_marks:
        marks.check()

    produce("visits", [(number, {"id": number}) for number in range(4, 8)])
    until("the new rows of the table", lambda: set(lake_rows()) == set(range(8)), pause=0.5)
    assert lake_rows() == list(range(8)), lake_rows()
    if has_capture:
        check_capture()
    if has_marks:
        marks.check_view_after_repair()

    expect("the mirror", lambda: values("orders"), ["1", "2", "3", "4"])
    assert not succeeds(OTTLA, "produce", "orders", "refused"), "the copy is read-only"
    run(OTTLA, "mirror", "promote", "standby")
    run(OTTLA, "produce", "orders", 5)
    expect("the promoted topic", lambda: values("orders"), ["1", "2", "3", "4", "5"])
    print("the mirror, both CDC sources and the Iceberg sink continue, and repeat nothing")


def main():
    action, commit = sys.argv[1:]
    archive = Path(__file__).resolve().with_name(f"{commit}-external.tar.xz")
    os.chdir(HOME)
    os.environ.update(HOME=str(HOME), AWS_ACCESS_KEY_ID="testuser", AWS_SECRET_ACCESS_KEY="testsecret", AWS_DEFAULT_REGION="us-east-1", AWS_EC2_METADATA_DISABLED="true")
    run("ip", "link", "set", "lo", "up")
    run("hostname", "localhost")
    try:
        {"record": record, "check": check}[action](archive, commit not in RELEASES_WITHOUT_CAPTURE, commit not in RELEASES_WITHOUT_MARKS)
    except BaseException:
        for log in HOME.glob("*.log"):
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-1500:]}")
        raise
    finally:
        shutil.rmtree(HOME, ignore_errors=True)


main()
