"""Runs the pipeline on three nodes without a fault, which must give no finding. A rolling restart must give only its own."""
import itertools
import signal
import sys
import threading
import time
from collections import Counter

from pipeline import HOME, OTTLA, Pipeline, Wrong, shown, until

sys.path.append(sys.path[0] + "/../../lib")
from cluster import BROKERS, Cluster

#: What a node that is away, or that catches up, causes.
OF_RESTART = {"broker_away", "under_replicated", "controller_lagging", "controller_contact", "replication", "no_response"}
#: The seconds of each phase, and the orders of each second. The idle period is longer than a stall takes.
PHASES = ((40, 1), (3, 3000), (100, 0), (20, 20), (75, 0))


def services(node):
    ports = {"registry": 8100, "connect": 8200, "sql": 8300, "console": 8400}
    listeners = [f"ottla.{name}.listeners=http://127.0.0.1:{port + node}" for name, port in ports.items()]
    return [f"ottla.services={','.join(ports)}", *listeners, f"ottla.http.address=127.0.0.1:{9700 + node}"]


def load(pipe, phases, done):
    for seconds, orders in itertools.cycle(phases):
        for second in range(seconds):
            if orders:
                pipe.order(orders)
            if orders and second % 10 == 0:
                for topic in ("clicks", "audit"):
                    pipe.produce(topic, *['{"n": 1}'] * orders)
                pipe.at_east("produce", "payments", given="paid\n" * orders)
            if done.wait(1):
                return


def under_load(pipe, phases, work):
    done = threading.Event()
    writer = threading.Thread(target=load, args=(pipe, phases, done), daemon=True)
    writer.start()
    result = work()
    assert writer.is_alive(), "the load has failed"
    done.set()
    writer.join()
    pipe.await_flow()
    return result


def watch(pipe, minutes):
    end, samples, alarms = time.monotonic() + 60 * minutes, 0, 0
    while time.monotonic() < end:
        status = pipe.status()
        found = [*shown(status["findings"]), *shown(pipe.in_console()), *pipe.in_metrics()]
        if found or status["exit_code"] or len(status["parts"]) != 6:
            print(time.strftime("%T"), status["summary"], found, flush=True)
            alarms += 1
        samples += 1
        time.sleep(5)
    assert not alarms, f"{alarms} of {samples} samples had a finding, or lacked a part"
    return samples


def roll(pipe, cluster):
    seen = Counter()

    def is_healthy():
        status = pipe.status()
        seen.update(finding["code"] for finding in status["findings"])
        assert not (others := [one for one in status["findings"] if one["code"] not in OF_RESTART]), shown(others)
        return status["is_cluster_healthy"] and len(status["brokers"]) == len(BROKERS)

    for node in BROKERS:
        cluster.kill(node, signal.SIGTERM)
        for _ in range(5):
            assert not is_healthy()
            time.sleep(1)
        cluster.start(node)
        until(f"the return of node {node}", is_healthy, pause=1, retry=(Wrong,))
    # A stall that the restart has caused would show within this time.
    for _ in range(15):
        is_healthy()
        time.sleep(5)
    return dict(seen)


def main(minutes="30"):
    cluster = Cluster(OTTLA, HOME, combined=True, own=services)
    cluster.await_healthy()
    pipe = Pipeline(cluster.servers, 8401, [9700 + node for node in BROKERS])
    samples = under_load(pipe, PHASES, lambda: watch(pipe, float(minutes)))
    print(f"no finding in {minutes} minutes: {samples} samples each of the status, the console and the metrics; {pipe.source.sql('SELECT count(*) FROM orders')} orders", flush=True)
    print(f"a rolling restart gave only its own findings, in so many samples: {under_load(pipe, [(1000, 1)], lambda: roll(pipe, cluster))}")
    assert not (findings := pipe.status()["findings"]), shown(findings)


main(*sys.argv[1:])
