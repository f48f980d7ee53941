#!/usr/bin/env python3
"""Checks the spooldir, MQTT, syslog and Prometheus sources and the MQTT sink, each through kills.

    [OTTLA=PROGRAM] [KILLS=10] tests/connectors/run sources [spooldir] [mqtt] [mqtt_sink] [syslog] [syslog_kills] [prometheus] [prometheus_kills]

Needs `mosquitto`, `mosquitto_pub`, `logger` and `openssl`.
"""
import socket
import sys
import time

from harness import (
    HOME,
    Server,
    consume,
    http,
    kill_rounds,
    listens,
    main,
    ottla,
    produce,
    put,
    run,
    status,
    until,
)


def spooldir():
    node, expected = ottla(), []
    (HOME / "in").mkdir()
    put("files", {
        "connector.class": "SpoolDirCsvSourceConnector", "topic": "rows", "input.path": "in", "finished.path": "done", "error.path": "bad", "input.file.pattern": r".*\.csv",
        "schema.generation.enabled": True, "csv.first.row.as.header": True, "tasks.max": 2, "batch.size": 100,
    })

    def write(number):
        for name in (f"{number}-{part}.csv" for part in range(3)):
            expected.extend(f"{name} {n}" for n in range(3000))
            (HOME / "in" / name).write_text("id\n" + "\n".join(expected[-3000:]))

    result = kill_rounds([node], write)
    until("an empty directory", lambda: not any((HOME / "in").iterdir()), pause=0.5)
    assert sorted(record["value"]["id"] for record in consume("rows")) == sorted(expected)
    return f"{len(expected)} rows arrive once each after {result}"


def mqtt():
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "ca.pem", "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE")
    run("mosquitto_passwd", "-b", "-c", "users", "ann", "secret")
    run("chmod", "a+r", "key.pem", "users")
    listeners = "listener 1883 127.0.0.1\nlistener 8883 127.0.0.1\ncertfile ca.pem\nkeyfile key.pem\n"
    (HOME / "mosquitto.conf").write_text(f"persistence true\nautosave_on_changes true\nautosave_interval 1\nmax_queued_messages 0\npassword_file users\n{listeners}")
    servers, expected = [Server("mosquitto", ["mosquitto", "-c", "mosquitto.conf"], 8883), ottla()], set()
    put("sensors", {
        "connector.class": "MqttSourceConnector", "mqtt.server.uri": "ssl://127.0.0.1:8883", "mqtt.ssl.trust.store.path": "ca.pem", "mqtt.username": "ann", "mqtt.password": "secret",
        "mqtt.topics": "rooms/#", "value.converter": "ByteArrayConverter",
    })
    until("the subscription", lambda: status("sensors").count("RUNNING") == 2, pause=0.2)

    def publish(number):
        lines = [f"m{number}-{n}" for n in range(200)]
        run("mosquitto_pub", "-h", "127.0.0.1", "-u", "ann", "-P", "secret", "-q", 1, "-t", "rooms/1", "-l", text="\n".join(lines) + "\n")
        expected.update(lines)
        # The broker acknowledges before it saves.
        time.sleep(0.3)

    result = kill_rounds(servers, publish)
    until("all messages", lambda: {record["value"] for record in consume("mqtt")} == expected, pause=1)
    return f"{len(expected)} messages arrive over TLS, in {len(consume('mqtt'))} records, after {result}"


def mqtt_sink():
    (HOME / "sink.conf").write_text("persistence true\npersistence_file sink.db\nautosave_on_changes true\nautosave_interval 1\nallow_anonymous true\nmax_queued_messages 0\nlistener 1883 127.0.0.1\n")
    servers, expected = [Server("mosquitto", ["mosquitto", "-c", "sink.conf"], 1883), ottla()], set()
    subscriber = ["mosquitto_sub", "-h", "127.0.0.1", "-c", "-i", "reader", "-q", 1, "-t", "out"]
    run(*subscriber, "-E")
    put("out", {"connector.class": "MqttSinkConnector", "mqtt.server.uri": "tcp://127.0.0.1:1883", "topics": "out", "key.converter": "StringConverter"})

    def write(number):
        lines = [f"m{number}-{n}" for n in range(200)]
        produce("out", enumerate(lines))
        expected.update(lines)

    result, log = kill_rounds(servers, write), HOME / "subscriber.log"
    Server("subscriber", subscriber, 1883)
    until("all messages", lambda: set(log.read_text().split()) == expected, pause=1)
    return f"{len(expected)} records arrive, in {len(log.read_text().split())} messages, after {result}"


def syslog():
    ottla()
    for transport in ("udp", "tcp"):
        put(transport, {"connector.class": "SyslogSourceConnector", "syslog.listener": transport, "syslog.listen.address": "127.0.0.1"})
        until("the listener", lambda transport=transport: status(transport).count("RUNNING") == 2, pause=0.2)
    forms = [[transport, form] for transport in ("--udp", "--tcp") for form in ("--rfc3164", "--rfc5424")] + [["--tcp", "--octet-count"]]
    for options in forms:
        run("logger", "-n", "127.0.0.1", "-P", 5454, "-t", "app", "--id=7", "-p", "local0.err", *options, text="Zoë: a [b]\n" * 20)
    until("all messages", lambda: len(consume("syslog")) == 20 * len(forms), pause=0.5)
    found = {tuple(record["value"][name] for name in ("appName", "processId", "facility", "severity", "message")) for record in consume("syslog")}
    assert found == {("app", "7", 16, 3, "Zoë: a [b]")}, found
    return f"{len(forms)} forms of logger are parsed alike"


def syslog_kills():
    """A crash may lose the messages in flight. It loses none that were in Kafka, and repeats and reorders none."""
    node, seen = ottla(), set()
    put("tcp", {"connector.class": "SyslogSourceConnector", "syslog.listener": "tcp", "syslog.listen.address": "127.0.0.1"})

    def numbers():
        return [int(record["value"]["message"]) for record in consume("syslog")]

    def send(batch):
        until("the listener", lambda: listens(5454), pause=0.1)
        with socket.create_connection(("127.0.0.1", 5454)) as sender:
            sender.sendall("".join(f"<13>app: {n}\n" for n in batch).encode())

    def write(number):
        settled = range(number * 6000, number * 6000 + 1000)
        send(settled)
        seen.update(settled)
        until("the messages", lambda: seen <= set(numbers()), pause=0.2)
        send(range(settled.stop, settled.stop + 5000))

    result, found = kill_rounds([node], write, 0.05), numbers()
    assert found == sorted(set(found)) and seen <= set(found)
    return f"{len(found)} of {len(seen) * 6} messages arrive, in order and once each, after {result} with messages in flight"


def prometheus():
    ottla()
    put("scrape", {"connector.class": "PrometheusSourceConnector", "urls": "http://127.0.0.1:9644/metrics", "scrape.interval.ms": 500})
    until("a scrape", lambda: consume("metrics"), pause=0.5)

    def exposed():
        return {line.split("{")[0].split()[0] for line in http("GET", "http://127.0.0.1:9644/metrics").decode().splitlines() if not line.startswith("#")}

    until("all metrics", lambda: {record["value"]["name"] for record in consume("metrics")} >= exposed(), pause=0.5)
    return f"all {len(exposed())} metrics of the node arrive"


def prometheus_kills():
    """Each scrape arrives whole and once, or gives `up` the value 0."""
    (HOME / "metrics").write_text("".join(f'load{{n="{n}"}} {n}.5\n' for n in range(200)))
    servers = [Server("exporter", [sys.executable, "-m", "http.server", "-b", "127.0.0.1", 9100], 9100), ottla()]
    put("scrape", {"connector.class": "PrometheusSourceConnector", "urls": "http://127.0.0.1:9100/metrics", "scrape.interval.ms": 200})

    def wait_for_a_scrape(_):
        since = time.time() * 1000
        until("a scrape", lambda: any(record["timestamp"] > since and record["value"]["name"] == "load" for record in consume("metrics")[-300:]), pause=0.2)

    result, scrapes = kill_rounds(servers, wait_for_a_scrape), {}
    wait_for_a_scrape(None)
    for sample in (record["value"] for record in consume("metrics")):
        if sample["name"] in ("load", "up"):
            scrapes.setdefault(sample["ts"], []).append((sample["labels"].get("n", "up"), sample["value"]))
    whole, failed = sorted([("up", 1), *[(str(n), n + 0.5) for n in range(200)]]), [("up", 0)]
    assert all(sorted(samples) in (whole, failed) for samples in scrapes.values())
    return f"{len(scrapes)} scrapes are whole, {list(scrapes.values()).count(failed)} of them with up=0, after {result}"


main(spooldir, mqtt, mqtt_sink, syslog, syslog_kills, prometheus, prometheus_kills)
