"""Applies faults one at a time, waits for all work to continue after each, and audits the records at the end."""
import argparse
import os
import random
import shutil
import signal
import socket
import struct
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from contextlib import suppress
from pathlib import Path

import faults
from cluster import Wrong
from hosts import HOST, OTTLA, Site, database, now, say, until
from monitor import Monitor
from workloads import Workloads


def plant_leak():
    """Leaves ever more unfinished requests at the standby."""
    held = []
    for _ in range(600):
        held.append(socket.create_connection((HOST, 9092)))
        held[-1].sendall(struct.pack(">ihhih", 1 << 18, 0, 3, 0, -1) + bytes(250_000))
        time.sleep(1)


def plant_loss(site):
    database().execute("DELETE FROM copied WHERE id = 7")
    Path("loss.json").write_text('{"version": 1, "partitions": [{"topic": "history", "partition": 0, "offset": 1}]}')
    site.tool("kafka-delete-records --offset-json-file loss.json")


def await_clear_status(site, problems):
    """Only the warnings remain that the run has earned: about the refused records, and the columns that it has changed."""
    def check():
        if findings := [one for one in site.findings() if one["code"] not in ("invalid_records", "connector_warning")]:
            raise Wrong("".join(f"\n  {one['code']} {one['subject']['name']}: {one['cause']}" for one in findings))

    try:
        until("a status without findings", check)
    except Wrong as stall:
        # The checks of leaks and records are still worth having.
        problems.append(f"STALLED: {stall}")


def apply_faults(options, site, work, problems):
    chance, end, applied = random.Random(options.seed), now() + 60 * options.minutes, Counter()
    names, waiting = options.fault or list(faults.ALL), [faults.raise_feature_levels] if options.old else []
    while now() < end:
        waiting = waiting or [faults.ALL[name] for name in chance.sample(names, len(names))]
        fault, duration = waiting.pop(), faults.Duration(site, chance, problems)
        duration.is_lasting |= options.lasting
        say(f"{fault.__name__} ({duration.seconds:.0f} s)")
        fault(site, chance, duration)
        applied[fault.__name__] += 1
        site.await_health()
        work.await_progress()
        site.accounts.await_equal_copies()
    say(f"faults: {dict(applied)}")


def soak(options, problems):
    site = Site(options.old or OTTLA)
    work = Workloads(site)
    site.await_proxy_and_console()
    if options.old:
        work.await_progress()
        say("upgrade")
        faults.upgrade(site)
        site.await_proxy_and_console()
    work.add_features_of_this_release()
    work.await_progress()
    site.accounts.await_equal_copies()
    monitor = Monitor(site, work.destinations)
    if "leak" in options.plant:
        threading.Thread(target=plant_leak, daemon=True).start()
    try:
        apply_faults(options, site, work, problems)
        await_clear_status(site, problems)
        problems += monitor.leaks()
        monitor.destinations = []
        work.stop()
        if "loss" in options.plant:
            plant_loss(site)
        problems += work.audit() + [fault for one in work.destinations for fault in one.faults()]
    except Wrong as stall:
        problems.append(f"STALLED: {stall}")
        say(f"not delivered: { {one.name: len(one.lost()) for one in work.destinations} }")
        with suppress(OSError):
            say(site.request("GET", "8083/connectors?expand=status"))
            say(site.request("POST", "8088/ksql", {"ksql": "SHOW QUERIES;"}))
    for log in Path().glob("*.log"):
        if b"panicked at" in log.read_bytes():
            report = say if log.name.startswith("old-") else problems.append
            report(f"PANIC in {log}")
    say(f"acknowledged: { {name: len(ledger.acknowledged) for name, ledger in work.ledgers.items()} }")
    say(f"disk use in MiB: {[shutil.disk_usage(node.disk).used >> 20 for node in site.nodes]}; healthy while stalled: {monitor.false_health} samples")


def main():
    parser = argparse.ArgumentParser(prog="tests/soak/run", description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("minutes", type=float)
    parser.add_argument("--from", dest="old", type=os.path.abspath, help="start on this earlier release, and upgrade first")
    parser.add_argument("--plant", action="append", default=[], choices=["loss", "leak"], help="the run must then fail")
    parser.add_argument("--fault", action="append", choices=faults.ALL, help="apply only these")
    parser.add_argument("--lasting", action="store_true", help="every fault lasts until the status names it, not only one in three")
    parser.add_argument("--output", help="a new directory for the logs and resources.csv")
    options, problems = parser.parse_args(), []
    if options.output:
        os.mkdir(options.output)
    os.chdir(options.output or tempfile.mkdtemp(prefix="ottla-soak-"))

    def record(error):
        traceback.print_exception(error)
        problems.append(f"ERROR: {error!r}")

    # A frozen volume must be thawed, or its processes cannot end.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    threading.excepthook = lambda failure: record(failure.exc_value)
    try:
        soak(options, problems)
    except Exception as error:  # noqa: BLE001
        record(error)
    print(*problems or ["nothing was lost, duplicated or stalled"], sep="\n")
    if problems or options.output:
        print(f"The logs are in {Path.cwd()}.")
    # The readers never return. The servers end with this process's namespace.
    os._exit(bool(problems))


main()
