#!/usr/bin/env python3
"""Security with foreign clients and Apache Kafka. $OTTLA names the binary and $OTTLA_ORACLE the script that runs Kafka.

    tests/security/run.py clients      each client logs in to Ottla with each mechanism that it has
    tests/security/run.py apache       Ottla's tools log in to Apache Kafka with each mechanism
    tests/security/run.py services     Connect, the registry and SQL (and so Streams) run against a secured Apache Kafka
    tests/security/run.py quotas       throttled rates of both servers
    tests/security/run.py migration    Ottla replaces three secured Apache nodes one by one, under load
    tests/security/run.py speed        TLS and login costs of both servers, and the cost of 10,000 ACLs
"""
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import (
    COMPAT_HOME,
    Wrong,
    absent,
    end,
    isolate,
    jars,
    listens,
    run,
    shell,
    start,
    workspace,
)
from rig import (
    HERE,
    MECHANISMS,
    OTTLA,
    SCRAM,
    Rig,
    Settings,
    java,
    token,
    wait,
    write,
)
from speed import speed

CLIENTS_HOME = COMPAT_HOME / "security"


def consume(rig: Rig, count: int) -> list[str]:
    file = write("alice.properties", rig.client())
    return run(OTTLA, "kafka-console-consumer", "--command-config", file, "--topic", "events", "--from-beginning",
               "--max-messages", str(count), "--timeout-ms", "30000").splitlines()


def java_logins(rig: Rig) -> dict[str, Settings]:
    logins = {mechanism: rig.client(mechanism) for mechanism in [*MECHANISMS, "MTLS"]}
    user, password = rig.admin("kafka-delegation-tokens --create --owner-principal User:alice").splitlines()[-1].split()[:2]
    wait("the token", lambda: user in rig.admin("kafka-delegation-tokens --describe"))
    return {**logins, "TLSv1.2": {**rig.client("MTLS"), "ssl.enabled.protocols": "TLSv1.2"},
            "TOKEN": {**rig.client(), "sasl.jaas.config": f'{SCRAM} required username="{user}" password="{password}" tokenauth=true;'},
            "KINIT": {**rig.client("GSSAPI"), "sasl.jaas.config": "com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;"}}


def install_clients() -> None:
    shell("need", "go", "node", "kcat", "krb5-config")
    if not any(Path("/usr/lib").glob("*/sasl2/libgssapiv2.so*")):
        absent("the GSSAPI module of Cyrus SASL is not installed")
    pinned = [f"--requirement={HERE.parent / 'clients' / name}/requirements.txt" for name in ("kafka-python", "confluent-kafka")]
    pinned.append(f"--constraint={HERE.parent / 'lib/constraints.txt'}")
    shell("locked", "security", "python3", "-m", "venv", CLIENTS_HOME)
    shell("locked", "security", "env", "CFLAGS=-O0 -g0", CLIENTS_HOME / "bin/pip", "install", "--quiet", *pinned, "gssapi==1.10.1")
    shell("locked", "security", "go", "build", "-C", HERE / "franz-go", "-o", CLIENTS_HOME / "franz-go", ".")
    shell(HERE.parent / "clients/kafkajs/client", "prepare")


def foreign_clients() -> list[tuple[str, list[str], list[str]]]:
    """Each client with its command and mechanisms."""
    home, without_kerberos = CLIENTS_HOME, [*MECHANISMS[:-1], "MTLS"]
    os.environ.update(NODE_PATH=str(COMPAT_HOME / "kafkajs/node_modules"), KAFKAJS_NO_PARTITIONER_WARNING="1")
    python = [str(home / "bin/python"), str(HERE / "python_clients.py")]
    return [("confluent-kafka", [*python, "confluent-kafka"], without_kerberos), ("kcat", [*python, "kcat"], ["SCRAM-SHA-256", "GSSAPI"]),
            ("kafka-python", [*python, "kafka-python"], [*MECHANISMS, "MTLS"]), ("franz-go", [str(home / "franz-go")], [*MECHANISMS, "MTLS"]),
            ("kafkajs", ["node", str(HERE / "kafkajs.js")], without_kerberos)]


def logins(is_apache: bool) -> None:
    """Only alice may write, so a record proves both the login and its principal."""
    rig = Rig()
    rig.enable_all_mechanisms()
    rig.start(1, is_apache)
    rig.prepare_topic()
    os.environ.update(TOKEN=token("alice"), TOKEN_URL=rig.provider)
    files = [write(name, settings) for name, settings in java_logins(rig).items()]
    attempts = [([OTTLA, "kafka-console-producer", "--command-config", file, "--topic", "events"], [f"ottla {file}"]) for file in files]
    if not is_apache:
        attempts.append((java(str(HERE / "Logins.java"), *files), [f"java {file}" for file in files]))
        attempts += [([*command, rig.client(one)["bootstrap.servers"], one], [f"{name} {one}"])
                     for name, command, mechanisms in foreign_clients() for one in mechanisms]
    for command, records in attempts:
        try:
            run(*command, given=records[0])
        except (Wrong, subprocess.TimeoutExpired) as error:
            print(records[0], error)
    expected = [record for _, records in attempts for record in records]
    missing = set(expected) - set(consume(rig, len(expected)))
    print(f"{len(expected) - len(missing)} of {len(expected)} logins wrote their record")
    assert not missing, missing


def services() -> None:
    """Lines pass from a file through Connect, a topic, an exactly-once query and Avro to a pull query. Kafka's users log in to SQL."""
    rig = Rig()
    rig.extra = {"transaction.state.log.replication.factor": "1", "transaction.state.log.min.isr": "1", "transaction.state.log.num.partitions": "3"}
    rig.start(1, True)
    rig.prepare_topic(4)
    admin, port = rig.client(user="admin"), rig.port + 2
    Path("lines").write_text("".join(f'{{"n": {number}}}\n' for number in range(1000)))
    worker = {"key.converter": "StringConverter", "value.converter": "StringConverter", "offset.storage.file.filename": "offsets",
              "listeners": "http://127.0.0.1:0", **admin, **{f"producer.{name}": value for name, value in admin.items()}}
    source = {"name": "lines", "connector.class": "FileStreamSource", "file": "lines", "topic": "events"}
    start([OTTLA, "connect-standalone", write("worker.properties", worker), write("source.properties", source)], Path("connect.log"))
    sql = {"listeners": f"http://127.0.0.1:{port}", "authentication.method": "KAFKA", "super.users": "User:admin",
           "ksql.streams.processing.guarantee": "exactly_once_v2", **admin}
    start([OTTLA, "sql", "server", write("sql.properties", sql), "--registry", f"127.0.0.1:{port + 1}"], Path("sql.log"))
    wait("SQL", lambda: listens(port))

    def execute(login: str, statements: str) -> str:
        return run(OTTLA, "sql", f"http://{login}@127.0.0.1:{port}", "--execute", statements)

    execute("admin:secret", "CREATE STREAM events (n INT) WITH (kafka_topic='events', value_format='json'); CREATE TABLE totals "
            "WITH (value_format='avro') AS SELECT n % 2 AS k, SUM(n) AS total FROM events GROUP BY n % 2;")
    wait("the totals", lambda: all(total in execute("admin:secret", "SELECT * FROM totals;") for total in ("249500", "250000")))
    assert "999" in execute("alice:secret", "SELECT * FROM events;")
    for login, expected in (("alice:secret", "not authorized"), ("alice:wrong", "Unauthorized")):
        try:
            execute(login, "SELECT * FROM totals;")
        except Wrong as error:
            assert expected in str(error), error
        else:
            raise AssertionError(f"{login} read the table")
    print("the totals are right, and only users with ACLs can read them")


def throttled_rates(rig: Rig) -> dict[str, float]:
    """Java clients move 45 MB at a quota of 1 MB/s."""
    rig.prepare_topic()
    load = "--topic events --num-records 45000 --record-size 1000 --throughput -1"
    rig.admin(f"kafka-producer-perf-test {load}")
    rig.admin("kafka-configs --alter --user alice --add-config producer_byte_rate=1000000,consumer_byte_rate=1000000")
    common = ["--bootstrap-server", rig.servers, "--command-config", write("alice.properties", rig.client())]
    with ThreadPoolExecutor() as pool:
        produced = pool.submit(run, *java("org.apache.kafka.tools.ProducerPerformance", *common, *load.split()))
        fetched = pool.submit(run, *java("org.apache.kafka.tools.ConsumerPerformance", *common, *load.split()[:4], "--timeout", "60000"))
    return {"produce": float(re.findall(r"([\d.]+) records/sec", produced.result())[-1]), "fetch": float(fetched.result().split(",")[-1])}


def quotas() -> None:
    rates = []
    rig = Rig()
    for is_apache in (True, False):
        node = rig.start(1, is_apache)
        rates.append(throttled_rates(rig))
        node.end()
        shutil.rmtree("data-1")
    print(f"records/s: Apache Kafka {rates[0]}, Ottla {rates[1]}")
    assert all(0.9 <= rates[1][kind] / rate <= 1.1 for kind, rate in rates[0].items())


def migration() -> None:
    def acknowledged() -> set[str]:
        return {json.loads(line)["value"] for line in Path("acks").read_text().split("\n")[:-1] if "producer_send_success" in line}

    def settle() -> None:
        wait("full ISRs", lambda: len(re.findall(r"Isr: \d,\d,\d", rig.admin("kafka-topics --describe --topic events"))) == 6)
        before = len(acknowledged())
        wait("more records", lambda: len(acknowledged()) > before + 2000)

    rig = Rig(3)
    rig.extra = {"min.insync.replicas": "2", "connections.max.reauth.ms": "8000"}
    nodes = {node: rig.start(node, True) for node in rig.nodes}
    rig.prepare_topic(6)
    acls, file = rig.admin("kafka-acls --list"), write("alice.properties", rig.client())
    producer = start(java("org.apache.kafka.tools.VerifiableProducer", "--bootstrap-server", rig.servers,
                          "--command-config", file, "--topic", "events", "--throughput", "200", "--max-messages", "200000"), Path("acks"))
    for node, apache in nodes.items():
        settle()
        apache.end(signal.SIGTERM)
        rig.start(node, False)
    settle()
    end(producer)
    time.sleep(1)
    stored = sum(int(line.split(":")[2]) for line in rig.admin("kafka-get-offsets --topic events").split())
    lost = acknowledged() - set(consume(rig, stored))
    print(f"{len(acknowledged())} acknowledged, {len(lost)} lost")
    assert not lost and rig.admin("kafka-acls --list") == acls
    assert run(OTTLA, "kafka-topics", "--command-config", file, "--list").split() == ["events"]


def main() -> None:
    commands = {"clients": lambda: logins(False), "apache": lambda: logins(True), "services": services, "quotas": quotas, "migration": migration, "speed": speed}
    if len(sys.argv) != 2 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    if not os.environ.get("COMPAT_ISOLATED"):
        shell("need", "java", "keytool", "openssl", *["krb5kdc", "kadmin.local", "kinit"] * (sys.argv[1] in ("clients", "apache")))
        jars()
        if sys.argv[1] == "clients":
            install_clients()
    isolate()
    with workspace("ottla-security-") as directory:
        os.chdir(directory)
        commands[sys.argv[1]]()


if __name__ == "__main__":
    main()
