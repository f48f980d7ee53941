#!/usr/bin/env python3
"""What a cluster may not do to records that it acknowledged, whatever is killed.

    tests/faults/survival/check.py planted        makes one anomaly of each kind, and fails if one is not found
"""
import sys
from typing import NamedTuple


class Acked(NamedTuple):
    """A record that its writer was told is in."""
    writer: str
    number: int
    partition: int
    offset: int


class Found(NamedTuple):
    """A record as a consumer reads it."""
    partition: int
    offset: int
    writer: str
    number: int


class History(NamedTuple):
    """All that is known of a run."""
    acked: list[Acked]
    found: list[Found]
    # Offsets that a group had committed, by partition, in the order in which the cluster told them.
    committed: list[tuple[int, int]]
    # The logs of each replica of a partition, as bytes.
    replicas: dict[int, list[bytes]]
    writers: set[str]


def anomalies(history: History) -> list[str]:
    """One sentence for each thing that is wrong."""
    wrong: list[str] = []
    places: dict[tuple[str, int], tuple[int, int]] = {}
    last_of_writer: dict[tuple[int, str], int] = {}
    next_offset: dict[int, int] = {}
    for record in sorted(history.found):
        name = f"{record.writer} {record.number}"
        here = f"{record.partition}@{record.offset}"
        if record.writer not in history.writers:
            wrong.append(f"invented: nobody wrote {name}, which is at {here}")
        expected = next_offset.get(record.partition, 0)
        if record.offset != expected:
            wrong.append(f"gap: after {record.partition}@{expected - 1} comes {here}")
        next_offset[record.partition] = record.offset + 1
        if (record.writer, record.number) in places:
            wrong.append(f"twice: {name} is at {here} too")
        else:
            places[(record.writer, record.number)] = (record.partition, record.offset)
            before = last_of_writer.get((record.partition, record.writer), -1)
            if record.number < before:
                wrong.append(f"order: {name} is at {here}, behind {before}")
            last_of_writer[(record.partition, record.writer)] = record.number
    for acked in history.acked:
        place = places.get((acked.writer, acked.number))
        if place is None:
            wrong.append(f"lost: {acked}")
        elif place != (acked.partition, acked.offset):
            wrong.append(f"moved: {acked} is at {place[0]}@{place[1]}")
    highest: dict[int, int] = {}
    for partition, offset in history.committed:
        if offset < highest.get(partition, -1):
            wrong.append(f"committed offset went back: {partition} from {highest[partition]} to {offset}")
        highest[partition] = max(offset, highest.get(partition, -1))
    for partition, logs in history.replicas.items():
        if len(set(logs)) > 1:
            wrong.append(f"replicas differ: {partition}, {[len(log) for log in logs]} bytes")
    return wrong


def planted() -> int:
    """Each anomaly on its own must be found, by its name."""
    def history() -> History:
        found = [Found(n % 2, n // 2, "a", n) for n in range(8)]
        acked = [Acked("a", n, n % 2, n // 2) for n in range(8)]
        return History(acked, found, [(0, 1), (0, 3)], {0: [b"x", b"x"]}, {"a"})

    good = history()
    failed = 0
    if anomalies(good):
        print("FAIL a good history:", anomalies(good))
        failed = 1
    swapped = list(good.found)
    swapped[0], swapped[2] = Found(0, 0, "a", 2), Found(0, 1, "a", 0)
    plants: dict[str, History] = {
        "lost": good._replace(found=good.found[:-1]),
        "moved": good._replace(acked=[*good.acked[:-1], Acked("a", 7, 1, 2)]),
        "twice": good._replace(found=[*good.found, Found(0, 4, "a", 0)]),
        "order": good._replace(found=swapped),
        "gap": good._replace(found=[record for record in good.found if record.number != 2]),
        "invented": good._replace(found=[*good.found, Found(0, 4, "b", 0)]),
        "committed offset went back": good._replace(committed=[(0, 3), (0, 1)]),
        "replicas differ": good._replace(replicas={0: [b"x", b"y"]}),
    }
    for name, history_with in plants.items():
        found = any(sentence.startswith(name) for sentence in anomalies(history_with))
        print("PASS" if found else "FAIL", name)
        failed |= not found
    return failed


if __name__ == "__main__":
    sys.exit(planted())
