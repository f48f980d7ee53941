"""Upgrades three nodes of a release one by one, under load, while they mirror, tier and back up. Then promotes and restores."""
import re
import subprocess
import sys
from functools import partial
from pathlib import Path

from cluster import end_all, run, until, workspace
from clusters import OTTLA, Cluster
from load import Load

OLD = str(Path(sys.argv[1]).resolve())
PARTITIONS = 3
wait = partial(until, pause=1)


class Released(Cluster):
    """Its nodes, and the commands for them, are those of the release until they are upgraded."""

    def __init__(self, *arguments, **options):
        self.upgraded = set()
        super().__init__(*arguments, **options, ottla=OLD)

    def ottla(self, line):
        return super().ottla(line) if self.upgraded else run(OLD, *line.split(), "--bootstrap-server", self.bootstrap, seconds=300)

    def upgrade(self, node):
        self.upgraded.add(node)
        self.replace(node, "ottla")


def attempt(cluster, line):
    return subprocess.run([OTTLA, *line.split(), "-b", cluster.bootstrap], capture_output=True, text=True, check=False, timeout=300)


def await_group(cluster, group, topic):
    wait(f"the offset of {group}", lambda: re.search(rf"(?m)^{topic} +0 +1 ", attempt(cluster, f"group describe {group}").stdout))


def await_uploads(cluster):
    """Waits until the records that exist now are only in the store."""
    for index, end in cluster.high_watermarks("events", PARTITIONS).items():
        def is_remote(index=index, end=end):
            return all(int(file.stem) >= end for file in cluster.home.glob(f"?/events-{index}/*.log"))
        wait(f"the upload of events-{index} below {end}", is_remote)


def check_progress(source, cluster, store, step):
    """The mirror, the uploads and the backup each take something that is new in this step."""
    source.ottla(f"topic create new-{step} --partitions 1")
    source.ottla(f"group reset mirrored-{step} --topic orders:0 --to 1 --yes")
    cluster.ottla(f"produce table {step} -k {step}")
    cluster.ottla(f"group reset own-{step} --topic events:0 --to 1 --yes")
    ends = source.high_watermarks("orders", PARTITIONS)
    wait("the copy", lambda: all(end >= ends[index] for index, end in cluster.high_watermarks("orders", PARTITIONS).items()))
    wait("the copy of a new topic", lambda: f"new-{step}" in cluster.ottla("topic list"))
    await_group(cluster, f"mirrored-{step}", "orders")
    await_uploads(cluster)
    wait("the backup", lambda: subprocess.run(["grep", "-rqs", f"own-{step}", store / "ottla-backup"], check=False).returncode == 0)
    wait("a healthy status", lambda: attempt(cluster, "status").returncode == 0)
    print(f"{len(cluster.upgraded)} nodes are upgraded: the mirror, the uploads and the backup continue")


def main(home):
    store = home / "store"
    settings = ["remote.log.storage.system.enable=true", f"rsm.config.storage.root={store}", "remote.log.manager.task.interval.ms=1000",
                "rlmm.config.remote.log.metadata.topic.num.partitions=3", "ottla.backup.interval.ms=3000", "log.initial.task.delay.ms=1000",
                "log.retention.check.interval.ms=1000", "mirror.metadata.refresh.interval.ms=2000"]
    source = Released(home / "source", "ottla", 9100, size=1)
    cluster = Released(home / "cluster", "ottla", 9200, settings=settings)
    source.ottla(f"topic create orders --partitions {PARTITIONS}")
    cluster.ottla(f"topic create events --partitions {PARTITIONS} -c remote.storage.enable=true -c retention.ms=-1 "
                  "-c local.retention.ms=4000 -c segment.ms=4000")
    cluster.ottla("topic create table --partitions 1 -c cleanup.policy=compact")
    cluster.ottla(f"mirror create m --source {source.bootstrap}")
    orders = Load(source, "orders", PARTITIONS)
    events = Load(cluster, "events", PARTITIONS)
    wait("the load", lambda: orders.committed and events.committed)
    check_progress(source, cluster, store, 0)
    # The broker with the lowest id writes the backup, so each version does that in a mixed cluster.
    for step, node in enumerate([3, 1, 2], 1):
        cluster.upgrade(node)
        check_progress(source, cluster, store, step)
    source.upgrade(1)
    events.stop()
    check_progress(source, cluster, store, 4)
    orders.stop()
    cluster.ottla("mirror promote m")
    print(f"{orders.check(cluster)} mirrored and {events.check(cluster)} tiered records, none lost")

    end_all()
    restored = Cluster(home / "restored", "ottla", 9300, settings=settings)
    restore = attempt(restored, f"restore {restored.home}/1.properties --yes")
    assert restore.returncode == 3, f"only the untiered topics should lack records: {restore}"
    assert sorted(restored.read("table", 1).values()) == [b"0", b"1", b"2", b"3", b"4"]
    for step in range(5):
        await_group(restored, f"own-{step}", "events")
    print(f"PASS: {events.check(restored)} records, the table and the groups are restored")


with workspace() as directory:
    main(directory)
