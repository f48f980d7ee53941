"""The servers whose state an external archive holds, and how the checks read them."""
import json
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import NoSuchTableError

sys.path.append(str(Path(__file__).resolve().parent.parent / "connectors"))
from harness import HOME, OTTLA, Postgres, Server, consume, run, until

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


def stop(server):
    server.process.terminate()
    server.process.wait()


def values(topic):
    return [json.dumps(record["value"]) if isinstance(record["value"], dict) else str(record["value"]) for record in consume(topic)]


def lake():
    # Without a region, PyIceberg asks AWS for it.
    return RestCatalog("lake", **CATALOG, **{"s3.region": "us-east-1"})


def lake_table(name):
    with suppress(NoSuchTableError):
        return lake().load_table(name).scan().to_arrow().to_pylist()
    return []


def lake_sink(topic):
    """Returns the settings of a sink that appends to the table db.TOPIC."""
    return {f"iceberg.catalog.{name}": value for name, value in CATALOG.items()} | {
        "connector.class": "IcebergSinkConnector", "key.converter": "StringConverter", "topics": topic,
        "iceberg.tables": f"db.{topic}", "iceberg.tables.auto-create-enabled": True, "iceberg.control.commit.interval-ms": 300,
    }


def expect(what, read, expected):
    """Waits for the last item, and then compares all, so that a repeated one fails too."""
    until(what, lambda: expected[-1] in read(), pause=0.5)
    assert read() == expected, (what, read())
