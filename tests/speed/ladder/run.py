#!/usr/bin/env python3
"""Latency against throughput of three nodes under Java clients, at a ladder of fixed rates.

    OTTLA_ORACLE=SCRIPT tests/speed/ladder/run.py [--tls] [--perf-test] [--rates N,N…] [--chart FILE.svg]

The load has 100 partitions with three replicas, acks=all, two producers, two consumers and records of 1 KiB. Both brokers get
the same settings, and run one after the other. Each is warmed up until its CPU time in three passes agrees within 10 %,
it is idle between them, and its latency has stopped falling.
"""
import argparse
import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent.parent / "lib"))
from cluster import Cluster, jars, listens, program, until

WARM_UP_PASSES_MAX = 150
IDLE_CORES, IDLE_CHECKS_MAX = 0.3, 120
PERF_PASSES_MAX, PERF_RECORDS = 8, 200_000
# A broker whose median latency is above this does not sustain the rate, so its ladder ends.
OVERLOADED_MS = 1000
COLORS = ("#0072b2", "#d55e00")


@dataclass
class Pass:
    """Latencies are p50, p99 and p99.9 in ms."""
    produce: list[float]
    end_to_end: list[float]
    broker_cores: float
    idle_percent: float


Results = dict[str, dict[int, list[Pass]]]


def tls_settings(home: Path) -> list[str]:
    """One self-signed certificate serves all nodes, and is the clients' trust store."""
    store = home / "keys.p12"
    subprocess.run(["keytool", "-genkeypair", "-keyalg", "RSA", "-dname", "CN=localhost", "-ext", "SAN=ip:127.0.0.1", "-keystore", store,
                    "-storepass", "password"], check=True, capture_output=True)
    return [f"ssl.{kind}.{setting}" for kind in ("keystore", "truststore")
            for setting in (f"location={store}", "password=password", "type=PKCS12")]


@contextmanager
def cluster(server: str | list[str], home: Path, tls: bool, settings: tuple[str, ...] = ()) -> Iterator[list[int]]:
    """Gives the process ids of three combined nodes, and writes client.properties."""
    protocol, security = ("SSL", tls_settings(home)) if tls else ("PLAINTEXT", [])
    # The listener keeps its name under TLS.
    own = [f"listener.security.protocol.map=PLAINTEXT:{protocol},CONTROLLER:PLAINTEXT", "inter.broker.listener.name=PLAINTEXT"]
    with Cluster(server, home, [*own, "offsets.topic.num.partitions=3", *security, *settings], combined=True) as nodes:
        (home / "client.properties").write_text("\n".join([f"bootstrap.servers={nodes.servers}", f"security.protocol={protocol}", *security]))
        until("the start of the nodes", lambda: all(map(listens, nodes.ports.values())))
        yield [node.pid for node in nodes.nodes.values()]


@contextmanager
def clients(home: Path, partitions: int, segment_bytes: int) -> Iterator[subprocess.Popen[str]]:
    """Gives the process of Load.java, once it has created its topic and waits for the first pass."""
    command = ["java", "-Xmx1g", "-cp", jars(), HERE / "Load.java", home / "client.properties", str(partitions), str(segment_bytes)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        assert load.stdout
        if load.stdout.readline() != "ready\n":
            sys.exit("the clients failed to start")
        yield load


def ticks(pids: list[int]) -> tuple[int, int, int]:
    """The CPU time of the processes, the machine's idle time, and its total time."""
    states = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in pids]
    if any(fields[0] == "Z" for fields in states):
        sys.exit("a node has ended")
    used = sum(int(field) for fields in states for field in fields[11:13])
    machine = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    return used, machine[3] + machine[4], sum(machine)


def run_pass(load: subprocess.Popen[str], pids: list[int], rate: int, seconds: float) -> Pass:
    assert load.stdin and load.stdout
    os.sync()
    before, clients_before = ticks(pids), ticks([load.pid])[0]
    print(rate, seconds, file=load.stdin, flush=True)
    latencies = json.loads(load.stdout.readline() or sys.exit("the clients failed"))
    used, idle, total = (after - first for after, first in zip(ticks(pids), before))
    # The kernel samples the idle time at each timer tick, and misses a load whose period divides the tick's. Process times are exact.
    idle = max(0, min(idle, total - used - (ticks([load.pid])[0] - clients_before)))
    return Pass(latencies["produce"], latencies["end_to_end"], used / total * (os.cpu_count() or 1), 100 * idle / total)


def is_warm(costs: list[float]) -> bool:
    """The last three passes agree within 10 %, and their cost has stopped falling."""
    return len(costs) >= 3 and max(costs[-3:]) <= 1.1 * min(costs[-3:]) and not costs[-3] > costs[-2] > costs[-1]


def is_improving(passes: list[Pass]) -> bool:
    """On a saturated machine CPU time is constant while a JVM is still compiling, so the median latency must settle too."""
    latencies = [one.end_to_end[0] for one in passes]
    return len(latencies) < 6 or statistics.median(latencies[-3:]) < 0.9 * statistics.median(latencies[-6:-3])


def await_idle(pids: list[int]) -> bool:
    """Returns whether the nodes were busy without load. A JVM then has methods left to compile, which a saturated machine delays for minutes."""
    for attempt in range(IDLE_CHECKS_MAX):
        before = ticks(pids)
        time.sleep(1)
        used, _, total = (after - first for after, first in zip(ticks(pids), before))
        if used / total * (os.cpu_count() or 1) < IDLE_CORES:
            return attempt > 0
    sys.exit("the nodes stay busy without load")


def climb(name: str, home: Path, pids: list[int], options: argparse.Namespace) -> dict[int, list[Pass]]:
    """Warms the cluster up, and then runs the passes of each rate."""
    found: dict[int, list[Pass]] = {}
    with clients(home, options.partitions, options.segment_bytes) as load:
        warming: list[Pass] = []
        quiet_passes = 0
        while quiet_passes < 3 or not is_warm([one.broker_cores for one in warming]) or is_improving(warming):
            if len(warming) == WARM_UP_PASSES_MAX:
                sys.exit(f"{name} is not warm after {len(warming)} passes; is the machine idle?")
            warming.append(run_pass(load, pids, options.warm_up_rate, options.seconds))
            quiet_passes = 0 if await_idle(pids) else quiet_passes + 1
            print(f"{name} warm-up: {warming[-1]}", file=sys.stderr)
        for rate in options.rates:
            found[rate] = [run_pass(load, pids, rate, options.seconds) for _ in range(options.rounds)]
            print(f"{name} at {rate}: {found[rate]}", file=sys.stderr)
            if statistics.median(one.end_to_end[0] for one in found[rate]) > OVERLOADED_MS:
                break
    return found


def cpu_per_gb(name: str, home: Path, pids: list[int]) -> dict[int, list[float]]:
    """The brokers' CPU seconds per GB that kafka-producer-perf-test writes to six partitions, by batch size."""
    client = ["--bootstrap-server", (home / "client.properties").read_text().split("\n")[0].split("=")[1], "--topic", "perf"]
    client += ["--command-config", str(home / "client.properties")]
    java = ["java", "-Xmx1g", "-cp", jars()]
    subprocess.run([*java, "org.apache.kafka.tools.TopicCommand", *client, "--create", "--partitions", "6", "--replication-factor", "3",
                    "--config", "min.insync.replicas=3"], check=True, capture_output=True)
    found: dict[int, list[float]] = {}
    sent = 0
    for batch_bytes in (16 << 10, 128 << 10):
        costs: list[float] = []
        # The three passes that agree are the result.
        while not is_warm(costs) and len(costs) < PERF_PASSES_MAX:
            os.sync()
            before, sent = ticks(pids)[0], sent + PERF_RECORDS
            subprocess.run([*java, "org.apache.kafka.tools.ProducerPerformance", *client, "--num-records", str(PERF_RECORDS), "--record-size", "1024",
                            "--throughput", "-1", "--command-property", f"batch.size={batch_bytes}"], check=True, capture_output=True)
            costs.append((ticks(pids)[0] - before) / os.sysconf("SC_CLK_TCK") / (PERF_RECORDS * 1024 / 1e9))
        # The producer exits with 0 even if its records were rejected.
        offsets = subprocess.run([*java, "org.apache.kafka.tools.GetOffsetShell", *client], check=True, capture_output=True, text=True).stdout
        if (stored := sum(int(line.rsplit(":", 1)[1]) for line in offsets.split())) != sent:
            sys.exit(f"{name} has {stored} of {sent} records")
        print(f"{name}, CPU seconds per GB in batches of {batch_bytes}: {costs}", file=sys.stderr)
        found[batch_bytes] = costs[-3:]
    return found


def cell(values: list[float]) -> str:
    def text(value: float) -> str:
        return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"
    return f"{text(statistics.median(values))} ({text(min(values))} to {text(max(values))})"


def table(results: Results) -> str:
    lines = ["| Records/s | Broker | Produce p99.9, ms | End-to-end p50 | p99 | p99.9 | Brokers' cores | Machine idle, % |", "|--:|---|" + "--:|" * 6]
    for rate, name in sorted((rate, name) for name, rates in results.items() for rate in rates):
        columns = zip(*([one.produce[2], *one.end_to_end, one.broker_cores, one.idle_percent] for one in results[name][rate]))
        lines.append(f"| {rate:,} | {name} | " + " | ".join(cell(list(column)) for column in columns) + " |")
    return "\n".join(lines)


def chart(results: Results) -> str:
    """The median end-to-end p99 and p99.9 against the rate, on a logarithmic scale of 1 ms to 10 s."""
    rates = sorted({rate for found in results.values() for rate in found})

    def x(rate: int) -> float:
        return 70 + 540 * rate / rates[-1]

    def y(ms: float) -> float:
        return 340 - 72 * min(max(math.log10(ms), 0), 4)

    parts = ['<rect width="640" height="390" fill="white"/>', '<text x="70" y="22">End-to-end latency: p99 (solid) and p99.9 (dashed)</text>',
             '<text x="340" y="380" text-anchor="middle">Records of 1 KiB per second</text>']
    for ms in (1, 10, 100, 1000, 10_000):
        parts.append(f'<path d="M70 {y(ms)}h540" stroke="#ddd"/><text x="64" y="{y(ms) + 4}" text-anchor="end">{ms:,} ms</text>')
    parts += [f'<text x="{x(rate):.0f}" y="358" text-anchor="middle">{rate / 1000:g}k</text>' for rate in rates if rate >= rates[-1] / 20]
    for place, ((name, found), color) in enumerate(zip(results.items(), COLORS)):
        parts.append(f'<text x="{440 + 70 * place}" y="22" fill="{color}">{name}</text>')
        for percentile, dashes in ((1, "none"), (2, "5 4")):
            medians = {rate: statistics.median(one.end_to_end[percentile] for one in passes) for rate, passes in found.items()}
            points = " ".join(f"{x(rate):.0f},{y(ms):.0f}" for rate, ms in medians.items())
            parts.append(f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>')
    return '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 640 390" font-family="sans-serif" font-size="12">\n' + "\n".join(parts) + "\n</svg>\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rates", type=lambda text: sorted(map(int, text.split(","))), default=[500, 1000, 2000, 5000, 10_000, 20_000, 40_000])
    parser.add_argument("--warm-up-rate", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=5, help="of one pass")
    parser.add_argument("--rounds", type=int, default=3, help="passes at each rate")
    parser.add_argument("--partitions", type=int, default=100)
    parser.add_argument("--segment-bytes", type=int, default=1 << 30, help="a small size makes all partitions roll")
    parser.add_argument("--tls", action="store_true", help="for clients and between brokers")
    parser.add_argument("--perf-test", action="store_true", help="afterwards, measure CPU time per GB with kafka-producer-perf-test")
    parser.add_argument("--only-ottla", action="store_true")
    parser.add_argument("--chart", type=Path, default=Path("ladder.svg"))
    options = parser.parse_args()
    brokers = {"Ottla": program(), "Apache Kafka": ["java", "-Xmx1g", "-cp", jars()]}
    results: Results = {}
    costs: dict[str, dict[int, list[float]]] = {}
    for name in ["Ottla"] if options.only_ottla else brokers:
        with tempfile.TemporaryDirectory() as folder, cluster(brokers[name], Path(folder), options.tls) as pids:
            results[name] = climb(name, Path(folder), pids, options)
            costs[name] = cpu_per_gb(name, Path(folder), pids) if options.perf_test else {}
    print(table(results))
    for name, by_size in costs.items():
        for batch_bytes, values in by_size.items():
            print(f"{name}, batches of {batch_bytes >> 10} KiB: {cell(values)} CPU seconds per GB{'' if is_warm(values) else ', not steady'}")
    options.chart.write_text(chart(results))


if __name__ == "__main__":
    main()
