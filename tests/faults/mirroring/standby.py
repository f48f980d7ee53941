"""Two clusters with the same configuration, all services and tiering go through the commands of docs/standby.md.

In each phase, lines pass through a source connector, a tiered topic, a query and a sink connector, and a schema is registered.
The argument is the number of nodes in each cluster (2).
"""
import json
import re
import subprocess
import sys
import urllib.request

from cluster import COMPAT, Wrong, run, until, workspace
from clusters import OTTLA, Cluster

MANUAL = (COMPAT.parent / "docs/standby.md").read_text()
SERVICES = ["registry", "connect", "sql", "proxy", "console"]
SETTINGS = [
    "ottla.services=all", "ottla.connect.offset.flush.interval.ms=1000",
    "remote.log.storage.system.enable=true", "rsm.config.storage.root=store", "remote.log.manager.task.interval.ms=2000",
    "rlmm.config.remote.log.metadata.topic.num.partitions=2", "ottla.backup.interval.ms=5000", "broker.session.timeout.ms=18000",
]
TEXT = "org.apache.kafka.connect.storage.StringConverter"
LINES_PER_PHASE = 20
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def expect(what, read, wanted):
    """Waits until `read` returns `wanted`."""
    def is_found():
        if (found := read()) != wanted:
            raise Wrong(f"{found}, and not {wanted}")
        return True
    until(what, is_found, pause=1, retry=(OSError, Wrong))


def lines_of(phases):
    return [json.dumps({"PHASE": phase, "N": number}) for phase in phases for number in range(LINES_PER_PHASE)]


class Site(Cluster):
    """Each has its own store, and its own files `in` and `out` for the connectors."""

    def url(self, service, node=1):
        return f"http://127.0.0.1:{self.port + 20 + 10 * SERVICES.index(service) + node}"

    def properties(self, node):
        lines = [line for line in super().properties(node) if not line.startswith(("default.replication.factor", "min.insync"))]
        lines.append(f"rlmm.config.remote.log.metadata.topic.replication.factor={len(self.kinds)}")
        return lines + [f"ottla.{service}.listeners={self.url(service, node)}" for service in SERVICES]

    def http(self, service, path, body=None, method=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url(service) + path, data, {"Content-Type": "application/json"}, method=method)
        with HTTP.open(request, timeout=60) as response:
            return json.load(response)

    def sql(self, text):
        return run(OTTLA, "sql", self.url("sql"), "--output", "JSON", "--execute", text, seconds=180)

    def add_connector(self, name, config):
        config = {**config, "key.converter": TEXT, "value.converter": TEXT}
        expect(name, lambda: self.http("connect", f"/connectors/{name}/config", config, "PUT")["name"], name)

    def register(self, phase):
        schema = json.dumps({"type": "enum", "name": phase, "symbols": ["A"]})
        return self.http("registry", f"/subjects/{phase}/versions", {"schema": schema})["id"]

    def restart_with_services(self, services):
        for node in self.kinds:
            file = self.home / f"{node}.properties"
            file.write_text(re.sub(r"ottla\.services=\w+", f"ottla.services={services}", file.read_text()))
            self.replace(node, "ottla")

    def offsets(self, time_):
        return self.ottla(f"kafka-get-offsets --topic events --time {time_}")

    def has(self, phases):
        """The topic and the registry have exactly the records of these phases, and the records are only in the store."""
        expect("the records", lambda: sorted(self.ottla("consume events --value-format text").splitlines()), sorted(lines_of(phases)))
        expect("the subjects", lambda: sorted(self.http("registry", "/subjects")), sorted(phases))
        expect("an empty local log", lambda: self.offsets("earliest-local") == self.offsets("latest"), True)

    def provide_input(self, phases):
        (self.home / "in").write_text("".join(line + "\n" for line in lines_of(phases)))
        (self.home / "out").write_text("")

    def works(self, phases, schema_id):
        """The services continue after the earlier phases, with the last one."""
        print(f"{self.home.name} works: {phases[-1]}")
        (self.home / "out").write_text("")
        with (self.home / "in").open("a") as file:
            file.writelines(line + "\n" for line in lines_of(phases[-1:]))
        expect("the schema id", lambda: self.register(phases[-1]), schema_id)
        expect("the connectors", lambda: sorted(self.http("connect", "/connectors")), ["in", "out"])
        expect("the sink", lambda: sorted((self.home / "out").read_text().splitlines()), sorted(lines_of(phases[-1:])))
        expect("the query", self.counts, dict.fromkeys(range(LINES_PER_PHASE), len(phases)))
        self.has(phases)

    def counts(self):
        rows = self.sql("SELECT n, total FROM counts;").splitlines()
        return dict(json.loads(row) for row in rows if row.startswith("["))

    def follows(self, mirror, phases):
        print(f"{self.home.name} follows")
        self.has(phases)
        expect("the mirror", lambda: [self.status(mirror)[field] for field in ("lag", "problems")], [0, []])
        self.is_healthy()
        # Its source connector will continue at the other cluster's position in the file.
        self.provide_input(phases)

    def is_healthy(self):
        expect("the health check", lambda: bool(self.ottla("status")), True)

    def stored(self, folder, phase):
        return [file for file in (self.home / "store").glob(f"{folder}/**/*.log") if phase.encode() in file.read_bytes()]

    def has_quarantined(self, phase):
        assert self.stored("ottla-quarantine", phase), f"{phase} is not in the quarantine"
        assert not self.stored("events-*", phase), f"{phase} is still in the topic's segments"
        self.is_restorable()

    def is_restorable(self):
        command = [OTTLA, "restore", "1.properties", "--verify"]
        expect("the backup", lambda: subprocess.run(command, cwd=self.home, check=False, capture_output=True).returncode, 0)


def manual(heading, east, west):
    """Runs the commands of a section."""
    section = MANUAL.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    for line in "".join(re.findall(r"(?s)```console\n(.*?)```", section)).splitlines():
        print(f"$ {line}")
        variables = {"OTTLA": OTTLA, "east": east.bootstrap, "west": west.bootstrap}
        print(run("sh", "-c", line.replace("ottla", '"$OTTLA"', 1), more=variables, seconds=400))


def main(home, size):
    east = Site(home / "east", "ottla", 19100, size, SETTINGS)
    west = Site(home / "west", "ottla", 19200, size, SETTINGS)
    for site in (east, west):
        site.provide_input([])
        expect("an unused registry", lambda site=site: site.http("registry", "/subjects"), [])
        expect("an unused Connect", lambda site=site: site.http("connect", "/connectors"), [])
    east.ottla(f"kafka-topics --create --topic events --partitions 2 --replication-factor {size} "
               "--config remote.storage.enable=true --config retention.ms=-1 --config local.retention.ms=1000")
    east.add_connector("in", {"connector.class": "FileStreamSource", "file": "in", "topic": "events"})
    east.add_connector("out", {"connector.class": "FileStreamSink", "file": "out", "topics": "events"})
    east.sql("""SET 'auto.offset.reset'='earliest';
        CREATE STREAM events (phase STRING, n INT) WITH (KAFKA_TOPIC='events', VALUE_FORMAT='JSON');
        CREATE TABLE counts AS SELECT n, COUNT(*) total FROM events GROUP BY n;""")
    phases = ["first"]
    east.works(phases, 1)

    manual("Set it up", east, west)
    west.follows("from-east", phases)
    assert f"ReplicationFactor: {size}" in west.ottla("kafka-topics --describe --topic events")

    manual("Rehearse", east, west)
    west.works([*phases, "rehearsed"], 10_002)
    west.add_connector("rehearsed", {"connector.class": "FileStreamSink", "file": "rehearsed", "topics": "events"})
    phases.append("meanwhile")
    east.works(phases, 2)

    manual("Return to mirroring", east, west)
    west.follows("from-east", phases)
    west.has_quarantined("rehearsed")

    west.ottla("mirror pause from-east")
    east.works([*phases, "stranded"], 3)
    for node in east.nodes.values():
        node.end()
    manual("Fail over", east, west)
    phases.append("failed_over")
    west.works(phases, 10_003)

    for node in east.nodes.values():
        node.start()
    east.await_in_sync()
    manual("Reverse", east, west)
    east.follows("from-west", phases)
    east.has_quarantined("stranded")

    west.restart_with_services("none")
    manual("Fail back", east, west)
    west.restart_with_services("all")
    phases.append("failed_back")
    east.works(phases, 10_004)
    west.follows("from-east", phases)
    east.is_healthy()
    east.is_restorable()
    print("passed")


with workspace() as directory:
    main(directory, int(sys.argv[1]) if len(sys.argv) > 1 else 2)
