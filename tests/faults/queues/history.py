"""Checks what the workers of a share group reported. Run alone, it shows that it detects doctored histories.

A worker prints a line for each record before it acknowledges it, and a line for each partition after the commit:

    delivered MILLISECONDS PARTITION OFFSET DELIVERY_COUNT accept|release|reject
    confirmed MILLISECONDS PARTITION
    failed MILLISECONDS PARTITION REASON
"""
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

#: A partition and an offset.
Place = tuple[int, int]

#: A client may still return a record that it buffered before a failover. Its acknowledgement then fails.
BUFFERED_MS = 5000


@dataclass
class Delivery:
    worker: str
    time: int
    place: Place
    count: int
    outcome: str
    confirmed: int | None = None


def parse(worker: str, text: str) -> list[Delivery]:
    deliveries: list[Delivery] = []
    pending: dict[int, list[Delivery]] = defaultdict(list)
    # A kill may truncate the last line.
    for line in text.split("\n")[:-1]:
        word, time, partition, *rest = line.split()
        if word == "delivered":
            deliveries.append(Delivery(worker, int(time), (int(partition), int(rest[0])), int(rest[1]), rest[2]))
            pending[int(partition)].append(deliveries[-1])
        else:
            for delivery in pending.pop(int(partition), []):
                delivery.confirmed = int(time) if word == "confirmed" else None
    return deliveries


def check(records: Iterable[Place], deliveries: list[Delivery], dead: dict[Place, int] | None, limit: int) -> tuple[list[str], Counter[str]]:
    """Returns the violations, and how the records ended. `dead` has the delivery count of each dead letter, if the group has any."""
    by_place: dict[Place, list[Delivery]] = defaultdict(list)
    for delivery in deliveries:
        by_place[delivery.place].append(delivery)
    violations: list[str] = []
    ends: Counter[str] = Counter()
    for place in records:
        own = by_place.pop(place, [])
        violations += [f"{place}: {text}" for text in redeliveries(own, limit)]
        end = end_of(own, (dead or {}).get(place, 0), limit)
        ends[end] += 1
        if end == "dropped":
            violations.append(f"{place}: dropped after {[(one.count, one.outcome) for one in own]}")
        elif dead is not None and end in ("rejected", "at the delivery limit") and place not in dead:
            violations.append(f"{place}: {end} without a dead letter")
    violations += [f"{place}: delivered but not in the log" for place in by_place]
    return violations, ends


def redeliveries(own: list[Delivery], limit: int) -> Iterable[str]:
    for one in own:
        if not 1 <= one.count <= limit:
            yield f"delivery count {one.count}"
        if one.confirmed is None or one.outcome == "release":
            continue
        for later in own:
            delay = later.time - one.confirmed
            if later is not one and delay > 0 and (later.confirmed is not None or delay > BUFFERED_MS):
                yield f"delivered to {later.worker} {delay} ms after the {one.outcome} of {one.worker} was confirmed"


def end_of(own: list[Delivery], dead_letter_count: int, limit: int) -> str:
    confirmed = {one.outcome for one in own if one.confirmed is not None}
    sent = {one.outcome for one in own}
    if "accept" in confirmed:
        return "accepted"
    if "reject" in confirmed:
        return "rejected"
    # A kill may lose the response to an acknowledgement that took effect.
    if sent & {"accept", "reject"}:
        return "acknowledged without a confirmation"
    # A kill may also lose the last delivery, which only the dead letter then shows.
    if max([dead_letter_count, *(one.count for one in own)]) >= limit:
        return "at the delivery limit"
    return "dropped"


def show_that_it_detects() -> None:
    correct = ("delivered 10 0 0 1 accept\ndelivered 10 0 1 1 reject\ndelivered 10 0 2 1 release\nconfirmed 20 0\n"
               "delivered 30 0 2 2 release\nconfirmed 40 0\n")
    records, dead = [(0, 0), (0, 1), (0, 2)], {(0, 1): 1, (0, 2): 2}
    cases = [
        (correct, dead, None),
        (correct + "delivered 50 0 0 1 accept\nfailed 60 0 NOT_LEADER\n", dead, None),
        (correct + "delivered 50 0 0 2 accept\nconfirmed 60 0\n", dead, "after the accept"),
        (correct + "delivered 9000 0 1 2 reject\n", dead, "after the reject"),
        (correct.replace("delivered 10 0 0 1 accept\n", ""), dead, "dropped"),
        (correct.replace("delivered 30 0 2 2 release\n", ""), {(0, 1): 1, (0, 2): 1}, "dropped"),
        (correct + "delivered 50 0 2 3 release\n", dead, "delivery count 3"),
        (correct + "delivered 50 0 7 1 accept\n", dead, "not in the log"),
        (correct, {(0, 2): 2}, "without a dead letter"),
    ]
    for history, letters, expected in cases:
        violations, _ = check(records, parse("worker", history), letters, 2)
        print(violations or "no violation")
        if len(violations) != (expected is not None) or (expected and expected not in violations[0]):
            sys.exit(f"FAIL expected {expected}")
    print(f"PASS {len(cases)} histories")


if __name__ == "__main__":
    show_that_it_detects()
