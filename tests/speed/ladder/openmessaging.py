#!/usr/bin/env python3
"""The OpenMessaging benchmark against three nodes of Ottla, and then three of Apache Kafka, at a ladder of fixed rates.

    OTTLA_ORACLE=SCRIPT tests/speed/ladder/openmessaging.py [--rates N,N…] [--results DIRECTORY]

Both get the framework's driver file kafka-latency.yaml (three replicas, acks=all), 100 partitions, records of 1 KiB, one producer
and one consumer. Each rate has a new topic and a new client JVM. A broker's ladder ends at the first rate that it does not sustain.
The defaults take about an hour, and 25 GB in TMPDIR. It needs git, Java 25 and Maven.
"""
import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent.parent / "lib"))
from cluster import (
    COMPAT_HOME,
    Cluster,
    Wrong,
    isolate,
    jars,
    program,
    run,
    shell,
    until,
    workspace,
)
from run import OVERLOADED_MS, Pass, chart, ticks

REPOSITORY = "https://github.com/openmessaging/benchmark"
COMMIT = "85599891321cafa2fb7065a63f009b4bb5374288"
MODULES = ("driver-api", "driver-kafka", "benchmark-framework")
FRAMEWORK = COMPAT_HOME / f"openmessaging-{COMMIT[:12]}"
# The heap and the collector of kafka-server-start.sh.
BROKER_JVM = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
CLIENT_JVM = ["java", "-Xms2g", "-Xmx2g", "-XX:+UseG1GC"]
# A deleted topic frees its space before the next rate needs it.
SETTINGS = ("offsets.topic.num.partitions=3", "log.segment.delete.delay.ms=1000")
PERCENTILES = ("50pct", "99pct", "999pct")
SUSTAINED_SHARE = 0.98
START_AND_STOP_SECONDS = 300


@dataclass(frozen=True)
class Workload:
    name: str
    rate: int
    #: Before the measurement, for the client's JVM.
    lead_in_minutes: int
    minutes: int


@dataclass(frozen=True)
class Sample:
    """The clock, the CPU time of the brokers, and the machine's idle and total time, at one moment."""
    seconds: float
    broker_ticks: int
    idle_ticks: int
    total_ticks: int


@dataclass(frozen=True)
class Measurement:
    rate: int
    published_per_second: float
    consumed_per_second: float
    errors_per_second: float
    figures: Pass

    def is_sustained(self) -> bool:
        keeps_up = min(self.published_per_second, self.consumed_per_second) >= SUSTAINED_SHARE * self.rate
        return keeps_up and not self.errors_per_second and self.figures.end_to_end[0] <= OVERLOADED_MS


def build(repository: str) -> None:
    """Compiles the unchanged sources with javac, because the framework's own build needs the clients of all its other drivers."""
    if (FRAMEWORK / "complete").exists():
        return
    shell("need", "git", "mvn", "javac")
    shutil.rmtree(FRAMEWORK, ignore_errors=True)
    source = FRAMEWORK / "source"
    run("git", "init", source)
    run("git", "-C", source, "fetch", "--depth=1", repository, COMMIT)
    run("git", "-C", source, "checkout", COMMIT)
    pom = shutil.copy(HERE / "openmessaging.xml", FRAMEWORK / "pom.xml")
    run("mvn", "-q", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={FRAMEWORK / 'jars'}", seconds=1800)
    files = [file for module in MODULES for file in (source / module).glob("src/main/java/**/*.java")]
    run("javac", "-proc:full", "-encoding", "UTF-8", "-cp", f"{FRAMEWORK}/jars/*", "-d", FRAMEWORK / "classes", *files)
    shutil.copy(source / "benchmark-framework/src/main/resources/log4j2.yaml", FRAMEWORK / "classes")
    (FRAMEWORK / "complete").touch()


def write_inputs(nodes: Cluster, workload: Workload) -> None:
    driver = (FRAMEWORK / "source/driver-kafka/kafka-latency.yaml").read_text()
    (nodes.home / "driver.yaml").write_text(driver.replace("localhost:9092", nodes.servers))
    (nodes.home / "workload.yaml").write_text(json.dumps({
        "name": workload.name, "topics": 1, "partitionsPerTopic": 100,
        "messageSize": 1024, "payloadFile": str(FRAMEWORK / "source/payload/payload-1Kb.data"),
        "producersPerTopic": 1, "subscriptionsPerTopic": 1, "consumerPerSubscription": 1, "producerRate": workload.rate,
        "warmupDurationMinutes": workload.lead_in_minutes, "testDurationMinutes": workload.minutes,
    }))


def sample(nodes: Cluster) -> Sample:
    return Sample(time.monotonic(), *ticks([node.pid for node in nodes.nodes.values()]))


def run_framework(nodes: Cluster, workload: Workload, result: Path) -> tuple[Sample, Sample]:
    """Returns the samples at the start and the end of the period that the framework measures."""
    write_inputs(nodes, workload)
    result.unlink(missing_ok=True)
    seconds_max = 60 * (workload.lead_in_minutes + workload.minutes) + START_AND_STOP_SECONDS
    command = ["timeout", "--foreground", "--signal=KILL", str(seconds_max), *CLIENT_JVM, "-cp", f"{FRAMEWORK}/classes:{FRAMEWORK}/jars/*",
               "io.openmessaging.benchmark.Benchmark", "--drivers", "driver.yaml", "--output", str(result), "workload.yaml"]
    samples: list[Sample] = []
    log = result.with_suffix(".log")
    with log.open("w") as lines, subprocess.Popen(command, cwd=nodes.home, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as client:
        assert client.stdout
        for line in client.stdout:
            lines.write(line)
            # The lead-in ends with aggregated latencies too.
            if "Starting benchmark traffic" in line or (samples and "Aggregated Pub Latency" in line):
                samples.append(sample(nodes))
            if "Writing test result" in line:
                until(f"the file {result}", lambda: json.loads(result.read_text()), seconds=60, pause=0.2, retry=(OSError, ValueError))
            # The Kafka driver leaves a thread behind, so the JVM never exits by itself.
            if "Writing test result" in line or "Failed to run the workload" in line:
                client.terminate()
    if len(samples) != 2 or not result.exists():
        raise Wrong(f"the workload {workload.name} failed: see {log}")
    return samples[0], samples[1]


def delete_topics(nodes: Cluster) -> None:
    def topics() -> list[str]:
        return [topic for topic in nodes.tool("kafka-topics", "--list").split() if topic.startswith("test-topic")]

    for topic in topics():
        nodes.tool("kafka-topics", "--delete", "--topic", topic)
    until("the deletion of the topic", lambda: not topics() and not any(nodes.home.glob("*/test-topic*")), pause=1)
    os.sync()


def measure(nodes: Cluster, workload: Workload, results: Path) -> Measurement:
    file = results / f"{workload.name}.json"
    first, last = run_framework(nodes, workload, file)
    delete_topics(nodes)
    result = json.loads(file.read_text())
    broker_seconds = (last.broker_ticks - first.broker_ticks) / os.sysconf("SC_CLK_TCK")
    figures = Pass(
        produce=[result[f"aggregatedPublishLatency{percentile}"] for percentile in PERCENTILES],
        end_to_end=[result[f"aggregatedEndToEndLatency{percentile}"] for percentile in PERCENTILES],
        broker_cores=broker_seconds / (last.seconds - first.seconds),
        idle_percent=100 * (last.idle_ticks - first.idle_ticks) / (last.total_ticks - first.total_ticks),
    )
    return Measurement(
        rate=workload.rate,
        published_per_second=statistics.mean(result["publishRate"]),
        consumed_per_second=statistics.mean(result["consumeRate"]),
        errors_per_second=statistics.mean(result["publishErrorRate"]),
        figures=figures,
    )


def climb(broker: str, server: str | list[str], options: argparse.Namespace) -> list[Measurement]:
    prefix = broker.lower().replace(" ", "-")
    found = []
    with workspace() as home, Cluster(server, home, SETTINGS, combined=True) as nodes:
        # A topic with three replicas can be created once all brokers are registered.
        nodes.create("test-topic-ready", 1)
        delete_topics(nodes)
        if options.warm_up_minutes:
            measure(nodes, Workload(f"{prefix}-warm-up", options.warm_up_rate, 0, options.warm_up_minutes), options.results)
        for rate in options.rates:
            found.append(measure(nodes, Workload(f"{prefix}-{rate}", rate, options.lead_in_minutes, options.minutes), options.results))
            print(row(broker, found[-1]), file=sys.stderr)
            if not found[-1].is_sustained():
                break
    return found


def row(broker: str, one: Measurement) -> str:
    cells = [f"{one.rate:,}", broker if one.is_sustained() else f"{broker}, not sustained", f"{one.published_per_second:,.0f}"]
    cells += [f"{ms:,.1f}" for ms in one.figures.produce]
    # The framework takes this latency from the records' timestamps, which have whole milliseconds.
    cells += [f"{ms:,.0f}" for ms in one.figures.end_to_end]
    cells += [f"{one.figures.broker_cores:.2f}", f"{one.figures.idle_percent:.0f}"]
    return f"| {' | '.join(cells)} |"


def table(found: dict[str, list[Measurement]]) -> str:
    lines = ["| Records/s | Broker | Published/s | Publish p50, ms | p99 | p99.9 | End-to-end p50, ms | p99 | p99.9 | Brokers' cores | Machine idle, % |",
             "|--:|---|" + "--:|" * 9]
    rows = [(one.rate, row(broker, one)) for broker, ladder in found.items() for one in ladder]
    lines += [line for _, line in sorted(rows, key=lambda entry: entry[0])]
    return "\n".join(lines) + "\n"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rates", type=lambda text: sorted(map(int, text.split(","))), default=[2000, 5000, 10_000, 20_000, 40_000])
    parser.add_argument("--warm-up-rate", type=int, default=10_000)
    parser.add_argument("--warm-up-minutes", type=int, default=10, help="for each broker, before its first rate")
    parser.add_argument("--lead-in-minutes", type=int, default=1, help="at each rate, before the measurement")
    parser.add_argument("--minutes", type=int, default=2, help="of the measurement at each rate")
    parser.add_argument("--results", type=Path, default=Path("target/openmessaging"), help="for the table, the chart and the framework's files")
    parser.add_argument("--repository", default=REPOSITORY, help="another clone of the framework")
    options = parser.parse_args()
    # The framework takes a duration or a rate of 0 as unlimited.
    if min(options.minutes, options.warm_up_rate, *options.rates) < 1 or min(options.warm_up_minutes, options.lead_in_minutes) < 0:
        parser.error("--minutes and the rates must be at least 1, and the other minutes at least 0")
    options.results = options.results.resolve()
    return options


def main() -> None:
    options = arguments()
    brokers: dict[str, str | list[str]] = {"Ottla": program(), "Apache Kafka": [*BROKER_JVM, "-cp", jars()]}
    build(options.repository)
    isolate()
    options.results.mkdir(parents=True, exist_ok=True)
    found = {broker: climb(broker, server, options) for broker, server in brokers.items()}
    passes = {broker: {one.rate: [one.figures] for one in ladder} for broker, ladder in found.items()}
    (options.results / "openmessaging.svg").write_text(chart(passes))
    (options.results / "table.md").write_text(table(found))
    print(table(found))
    print(f"The table and openmessaging.svg are in {options.results}")


if __name__ == "__main__":
    try:
        main()
    except Wrong as error:
        sys.exit(str(error))
