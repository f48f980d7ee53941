"""Samples each process's memory, descriptors and threads, each disk, and the cluster's own verdict on its health."""
import shutil
import subprocess
import threading
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from hosts import now, say

#: A leak raises the minimum of a measure by more than this from each third of a process's life to the next.
GROWTH_MAX = {"MiB": 8, "descriptors": 24, "threads": 8}
#: In seconds. A younger process may still be warming up.
LIFE_MIN = 300
#: In seconds. A restarted process has no work at first. A broker regains its leaderships within `leader.imbalance.check.interval.seconds`,
#: and a worker its tasks within `scheduled.rebalance.max.delay.ms`.
WARM_UP = 300
#: In seconds. It exceeds a consumer's session timeout plus the interval of the Iceberg sink.
DELAY_MAX = 75


def processes_of(node):
    return [node.pid, *(int(pid) for file in Path(f"/proc/{node.pid}/task").glob("*/children") for pid in file.read_text().split())]


class Monitor:
    def __init__(self, site, destinations):
        self.site, self.destinations, self.samples, self.false_health = site, destinations, defaultdict(list), 0
        Path("resources.csv").write_text("seconds,process,pid,anonymous_mib,descriptors,threads,disk_mib\n")
        for task in (self.sample, self.check_health):
            threading.Thread(target=self.repeat, args=[task], daemon=True).start()

    def repeat(self, task):
        while True:
            # A process can end at any moment, and `ottla status` fails unless the cluster is healthy.
            with suppress(OSError, KeyError, subprocess.TimeoutExpired):
                task()
            time.sleep(10)

    def sample(self):
        hosts = [(node.name, node.process, shutil.disk_usage(node.disk).used >> 20) for node in self.site.nodes]
        for host, process, disk in [("standby", self.site.standby, ""), *hosts]:
            for pid in processes_of(process) if process.poll() is None else ():
                status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
                name = f"{host} {'broker' if pid == process.pid else status['Name'].strip()}"
                measures = [int(status["RssAnon"].split()[0]) >> 10, len(list(Path(f"/proc/{pid}/fd").iterdir())), int(status["Threads"])]
                self.samples[name, pid].append((now(), *measures))
                with open("resources.csv", "a") as file:
                    print(round(now()), name, pid, *measures, disk, sep=",", file=file)

    def check_health(self):
        asked = now()
        self.site.tool("status")
        if stalled := {one.name: round(delay) for one in self.destinations if (delay := asked - one.complete_until()) > DELAY_MAX}:
            self.false_health += 1
            say(f"the status is healthy, but these have stood still for so many seconds: {stalled}")

    def leaks(self):
        found = []
        for (name, _), samples in list(self.samples.items()):
            if name.startswith(("node-2", "node-3")):
                samples = [one for one in samples if one[0] >= samples[0][0] + WARM_UP] or samples[-1:]
            times, *series = zip(*samples, strict=True)
            if (life := times[-1] - times[0]) >= LIFE_MIN:
                third = len(times) // 3
                floors = {unit: [min(values[n * third:][:third]) for n in range(3)] for unit, values in zip(GROWTH_MAX, series, strict=True)}
                say(f"{name}, the minimum in each third of {life / 60:.0f} minutes: {floors}")
                found += [f"LEAK in {name}: {a}, {b}, {c} {unit}" for unit, (a, b, c) in floors.items() if min(b - a, c - b) > GROWTH_MAX[unit]]
        if all(samples[-1][0] - samples[0][0] < LIFE_MIN for samples in self.samples.values()):
            say("the run is too short to judge leaks")
        return found
