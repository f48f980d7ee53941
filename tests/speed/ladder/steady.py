#!/usr/bin/env python3
"""The ladder's load at one rate for many minutes, while segments roll and expire. Compares the worst minute with the median one.

    OTTLA_ORACLE=SCRIPT tests/speed/ladder/steady.py [--rate N] [--minutes N]

The defaults need about 15 GB of disk space.
"""
import argparse
import json
import statistics
import sys
import tempfile
from pathlib import Path

from run import clients, cluster, program

PARTITIONS = 100
SEGMENT_BYTES = 16 << 20
RETENTION = ("log.retention.ms=60000", "log.retention.check.interval.ms=30000", "log.segment.delete.delay.ms=10000")
# The clients' JVM compiles during these passes: their shares of the rate, and their seconds.
WARM_UP = ((0.2, 20), (0.5, 20), (1.0, 20))


def measure(home: Path, rate: int, minutes: int) -> list[float]:
    """Returns each minute's end-to-end p99, in ms."""
    found = []
    with clients(home, PARTITIONS, SEGMENT_BYTES) as load:
        assert load.stdin and load.stdout
        for share, seconds in [*WARM_UP, *[(1.0, 60)] * minutes]:
            print(int(rate * share), seconds, file=load.stdin, flush=True)
            latencies = json.loads(load.stdout.readline() or sys.exit("the clients failed"))
            print(f"{seconds} s: {latencies}", file=sys.stderr)
            found.append(latencies["end_to_end"][1])
    return found[len(WARM_UP):]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rate", type=int, default=20_000, help="records a second")
    parser.add_argument("--minutes", type=int, default=15)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, cluster(program(), Path(folder), False, RETENTION):
        p99s = measure(Path(folder), options.rate, options.minutes)
        if any(Path(folder).glob(f"*/ladder-*/{0:020}.log")):
            sys.exit("some partitions have not expired a segment; run for longer")
    median = statistics.median(p99s)
    print(f"end-to-end p99 of a minute: {median:.1f} ms ({min(p99s):.1f} to {max(p99s):.1f}); worst ÷ median: {max(p99s) / median:.2f}")


if __name__ == "__main__":
    main()
