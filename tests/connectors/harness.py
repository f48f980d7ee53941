"""What the connector checks share: plain `ottla` on its default ports, and servers that can be killed."""
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import (
    Wrong,
    absent,
    end_all,
    jars,
    kill,
    listens,
    overrides,
    program,
    start,
    until,
)
from postgresql import Postgres

__all__ = ["HOME", "OTTLA", "Postgres", "Server", "Wrong", "apache_worker", "consume", "http", "jars", "kill_rounds", "listens", "main", "mysql_program", "mysql_server", "mysql_sql", "ottla", "postgres", "produce", "put", "run", "seaweed_server", "standalone_worker", "status", "until", "usage"]
OTTLA = program()
HOME = Path(tempfile.mkdtemp())
HOME.chmod(0o777)
KILLS = int(os.environ.get("KILLS", "10"))


def run(*command, text=None):
    result = subprocess.run([str(word) for word in command], input=text, capture_output=True, text=True, check=False, cwd=HOME)
    if result.returncode:
        sys.exit(f"{command[0]} failed: {result.stdout[-1000:]}{result.stderr[-2000:]}")
    return result.stdout


def http(method, url, body=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=180) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        raise OSError(f"{url}: {error.read().decode()}") from None


class Server:
    """A process that is ready when its port is open and `probe` raises no OSError."""

    def __init__(self, name, command, port, probe=lambda: None, user=None):
        self.name, self.command, self.port, self.probe, self.user = name, [str(word) for word in command], port, probe, user
        self.start()

    def start(self):
        def is_ready():
            if self.process.poll() is not None:
                raise Wrong(f"{self.name} has exited with status {self.process.returncode}")
            return listens(self.port) and self.probe() is not False

        self.process = start(self.command, HOME / f"{self.name}.log", self.user)
        until(f"the start of {self.name}", is_ready, pause=0.1, retry=(OSError,))

    def kill(self):
        kill(self.process)


def ottla(*settings):
    command = [OTTLA, *overrides(f"ottla.connect.{setting}" for setting in settings)]
    return Server("ottla", command, 8083, lambda: http("GET", "http://127.0.0.1:8083/connectors"))


def apache_worker(plugins, settings):
    """Starts Apache Kafka's standalone worker on port 8084, with the heap of its script."""
    own = {"bootstrap.servers": "127.0.0.1:9092", "listeners": "http://127.0.0.1:8084", "plugin.path": plugins, "plugin.discovery": "service_load", "offset.storage.file.filename": "apache.offsets"}
    (HOME / "apache.properties").write_text("".join(f"{name}={value}\n" for name, value in (own | settings).items()))
    command = ["java", "-Xms256M", "-Xmx2G", "-XX:+UseG1GC", "-cp", jars(), "org.apache.kafka.connect.cli.ConnectStandalone", "apache.properties"]
    return Server("apache", command, 8084, lambda: http("GET", "http://127.0.0.1:8084/connectors"))


def standalone_worker(name, settings):
    """Starts a worker of Ottla on port 8084, without offsets."""
    for stale in HOME.glob(f"{name}.offsets*"):
        stale.unlink()
    own = {"bootstrap.servers": "127.0.0.1:9092", "listeners": "http://127.0.0.1:8084", "offset.storage.file.filename": f"{name}.offsets"}
    (HOME / f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in (own | settings).items()))
    return Server(name, [OTTLA, "connect-standalone", f"{name}.properties"], 8084, lambda: http("GET", "http://127.0.0.1:8084/connectors"))


def seaweed_server():
    """S3 is on port 8333, and the Iceberg catalog on 8181. SeaweedFS has sockets at fixed paths in /tmp, so its directory is mounted there."""
    os.environ.update(AWS_ACCESS_KEY_ID="testuser", AWS_SECRET_ACCESS_KEY="testsecret", AWS_DEFAULT_REGION="us-east-1", AWS_EC2_METADATA_DISABLED="true")
    options = "-dir /tmp -ip 127.0.0.1 -ip.bind 127.0.0.1 -master.volumeSizeLimitMB 64 -volume.max 100 -s3 -s3.port 8333 -s3.port.iceberg 8181"
    script = f'mount --bind "$0" /tmp && TMPDIR=/tmp exec weed server {options}'
    return Server("seaweed", ["unshare", "--mount", "sh", "-c", script, tempfile.mkdtemp(dir=HOME)], 8181, lambda: listens(8333))


def usage(server):
    """CPU seconds, and the peak memory in MiB."""
    fields = Path(f"/proc/{server.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / 100, int(Path(f"/proc/{server.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def postgres():
    """Starts a server with the schema `shop`, and returns a function that runs statements."""
    server = Postgres(HOME / "pg").initialize().start()
    server.sql("CREATE SCHEMA shop")
    return server.sql


def mysql_sql(statements):
    return run("mysql", "--no-defaults", "--default-character-set=utf8mb4", "-h127.0.0.1", "-uroot", "-N", text=statements)


def mysql_program(name):
    """MariaDB also installs a `mysqld`, which may come first on the path."""
    if name != "mysqld":
        return name
    found = filter(None, (shutil.which(name, path=folder) for folder in os.get_exec_path()))
    return next((path for path in found if "MariaDB" not in run(path, "--version")), None) or absent("MySQL's mysqld is not installed")


def mysql_server(program):
    shutil.rmtree(HOME / "db", ignore_errors=True)
    options = ["--no-defaults", f"--user={run('id', '-un').strip()}", f"--datadir={HOME}/db"]
    run(*([mysql_program(program), *options, "--initialize-insecure"] if program == "mysqld" else ["mariadb-install-db", *options, "--auth-root-authentication-method=normal"]))
    options += ["--bind-address=127.0.0.1", f"--socket={HOME}/socket", "--log-bin=binlog", "--binlog-format=ROW", "--sync-binlog=1", "--server-id=1", "--default-time-zone=+00:00"]
    ping = ["mysql", "--no-defaults", "-h127.0.0.1", "-uroot", "-e", "SELECT 1"]
    server = Server(program, [mysql_program(program), *options, *["--mysqlx=OFF"] * (program == "mysqld")], 3306, lambda: subprocess.run(ping, capture_output=True, check=False).returncode == 0)
    mysql_sql("CREATE DATABASE shop")
    return server


def put(name, config, port=8083):
    defaults = {"task.restart.delay.ms": 500, "task.restart.delay.max.ms": 2000} if port == 8083 else {}
    http("PUT", f"http://127.0.0.1:{port}/connectors/{name}/config", defaults | config)


def status(name):
    return json.dumps(json.loads(http("GET", "http://127.0.0.1:8083/connectors?expand=status")).get(name))


def produce(topic, records):
    """Writes pairs of a key and a JSON value. A value of None is a tombstone."""
    lines = "".join(f"{key}\t{json.dumps(value)}\n" for key, value in records)
    options = [word for option in ("parse.key=true", "null.marker=null") for word in ("--reader-property", option)]
    run(OTTLA, "kafka-console-producer", "--bootstrap-server", "127.0.0.1:9092", "--topic", topic, *options, text=lines)


def consume(topic):
    """Returns the committed records of a topic, or none if it does not exist."""
    result = subprocess.run([OTTLA, "consume", topic, "--output", "json"], capture_output=True, text=True, check=False)
    return [json.loads(line) for line in result.stdout.splitlines()]


def kill_rounds(servers, work, delay=1.5):
    """Calls `work` with the number of each round, and kills each server in turn while the connector is busy with it."""
    chance = random.Random(1)
    for number in range(KILLS * len(servers)):
        work(number)
        time.sleep(chance.uniform(0, delay))
        server = servers[number % len(servers)]
        server.kill()
        server.start()
    return f"{KILLS} kills each of {' and '.join(server.name for server in servers)}"


def main(*checks):
    """Runs the checks that the arguments name, or all."""
    unknown = set(sys.argv[1:]) - {check.__name__ for check in checks}
    try:
        if unknown:
            sys.exit(f"there is no check named {' or '.join(sorted(unknown))}")
        for check in checks:
            if check.__name__ in sys.argv[1:] or not sys.argv[1:]:
                print(f"{check.__name__}: {check()}", flush=True)
                end_all()
                shutil.rmtree(HOME / "ottla-data", ignore_errors=True)
    except BaseException:
        for log in HOME.glob("*.log"):
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-2500:]}")
        raise
    finally:
        end_all()
        shutil.rmtree(HOME, ignore_errors=True)
