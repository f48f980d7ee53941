"""Records and continues state that is a position in another system. Run it through `external`, which supplies its namespaces.

The archive holds the data directories of a node, its mirror's source, PostgreSQL, MariaDB and SeaweedFS.
"""
import json
import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import boto3
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import NoSuchTableError

sys.path.append(str(Path(__file__).resolve().parent.parent / "connectors"))
from harness import HOME, OTTLA, Postgres, Server, consume, http, produce, put, run, until

# The archives have data directories of this version.
POSTGRES = Postgres(HOME / "postgres", programs=Path("/usr/lib/postgresql/15/bin"))
PSQL = POSTGRES.client
MARIADB = ["mariadb", "--no-defaults", "-h127.0.0.1", "-uroot", "-e"]
MARIADB_FILES = ["--no-defaults", "--user=root", f"--datadir={HOME}/mariadb", "--innodb-log-file-size=4M"]
SOURCE = "127.0.0.1:9192"
CATALOG = {
    "uri": "http://127.0.0.1:8181", "warehouse": "s3://lake/", "prefix": "lake",
    "s3.endpoint": "http://127.0.0.1:8333", "s3.access-key-id": "testuser", "s3.secret-access-key": "testsecret",
}
# The archive gets older, so nothing in it may expire.
NO_EXPIRY = ["log.retention.ms=-1", "offsets.retention.minutes=2147483647"]
# Later ones also record `ottla connector capture` and its copy in Iceberg.
RELEASES_WITHOUT_CAPTURE = ("81e394ad", "7bde5034")


def succeeds(*command):
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def start_node(name, port, *settings):
    overrides = [word for setting in (*NO_EXPIRY, *settings) for word in ("--override", setting)]
    return Server(name, [OTTLA, *overrides], port)


def start_other_systems():
    run("chown", "-R", "postgres", "postgres")
    mariadb = ["mariadbd", *MARIADB_FILES, "--bind-address=127.0.0.1", "--socket=socket", "--server-id=1", "--log-bin=binlog", "--binlog-format=ROW"]
    # SeaweedFS has sockets at fixed paths in /tmp.
    seaweed = "mount --bind seaweed /tmp && exec weed server -dir /tmp -ip 127.0.0.1 -ip.bind 127.0.0.1 -master.volumeSizeLimitMB 64 -volume.max 100 -s3 -s3.port.iceberg 8181"
    return [
        POSTGRES.start(),
        Server("mariadb", mariadb, 3306, lambda: succeeds(*MARIADB, "SELECT 1")),
        Server("seaweed", ["unshare", "--mount", "sh", "-c", seaweed], 8181),
        start_node("source", 9192, f"listeners=PLAINTEXT://{SOURCE},CONTROLLER://127.0.0.1:9193", "log.dirs=source", "ottla.services=none"),
    ]


def insert(number):
    for client in (PSQL, MARIADB):
        run(*client, f"INSERT INTO shop.items VALUES ({number}, 'item {number}')")
    run(OTTLA, "produce", "orders", number, "-b", SOURCE)


def changes(prefix):
    events = [json.loads(line) for line in values(f"{prefix}.shop.items")]
    return [(event["op"], event["after"]) for event in events]


def values(topic):
    return [json.dumps(record["value"]) if isinstance(record["value"], dict) else str(record["value"]) for record in consume(topic)]


def lake_table(name):
    # Without a region, PyIceberg asks AWS for it.
    catalog = RestCatalog("lake", **CATALOG, **{"s3.region": "us-east-1"})
    with suppress(NoSuchTableError):
        return catalog.load_table(name).scan().to_arrow().to_pylist()
    return []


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


def expect(what, read, expected):
    """Waits for the last item, and then compares all, so that a repeated one fails too."""
    until(what, lambda: expected[-1] in read(), pause=0.5)
    assert read() == expected, (what, read())


def expect_changes(*expected):
    for prefix in ("postgres", "mariadb"):
        expect(f"the changes of {prefix}", lambda prefix=prefix: changes(prefix), list(expected))


def change(operation, number, column="name"):
    return operation, {"id": number, column: f"item {number}"}


def record(archive, has_capture):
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
    # A clean shutdown commits the sources' offsets.
    node.process.terminate()
    node.process.wait()

    node = start_node("node", 8083)
    run(OTTLA, "topic", "create", "visits", "--partitions", 2)
    produce("visits", [(number, {"id": number}) for number in range(4)])
    put("lake", {f"iceberg.catalog.{name}": value for name, value in CATALOG.items()} | {
        "connector.class": "IcebergSinkConnector", "key.converter": "StringConverter", "topics": "visits",
        "iceberg.tables": "db.visits", "iceberg.tables.auto-create-enabled": True, "iceberg.control.commit.interval-ms": 300,
    })
    until("the rows of the table", lambda: lake_rows() == [0, 1, 2, 3], pause=0.2)
    committed = json.loads(http("GET", "http://127.0.0.1:8083/connectors/lake/offsets"))["offsets"]
    node.kill()
    assert not any(partition["offset"]["kafka_offset"] for partition in committed), "only the table may know the sink's offsets"
    for server in servers:
        server.process.terminate()
        server.process.wait()
    run("tar", "--create", "--use-compress-program=xz -9", "--sparse", "--sort=name", "--owner=0", "--group=0", "--exclude=weed.*", "--exclude=postmaster.opts",
        "--file", archive, "ottla-data", "source", "postgres", "mariadb", "seaweed")


def check(archive, has_capture):
    run("tar", "--extract", "--file", archive)
    start_other_systems()
    insert(3)
    # Only the definition that the release stored now has the column's name in MariaDB's third row.
    for client in (PSQL, MARIADB):
        run(*client, "ALTER TABLE shop.items RENAME COLUMN name TO title")
    insert(4)

    start_node("node", 8083)
    expect_changes(change("r", 1), change("c", 2), change("c", 3), change("c", 4, "title"))

    produce("visits", [(number, {"id": number}) for number in range(4, 8)])
    until("the new rows of the table", lambda: set(lake_rows()) == set(range(8)), pause=0.5)
    assert lake_rows() == list(range(8)), lake_rows()
    if has_capture:
        check_capture()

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
        {"record": record, "check": check}[action](archive, commit not in RELEASES_WITHOUT_CAPTURE)
    except BaseException:
        for log in HOME.glob("*.log"):
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-1500:]}")
        raise
    finally:
        shutil.rmtree(HOME, ignore_errors=True)


main()
