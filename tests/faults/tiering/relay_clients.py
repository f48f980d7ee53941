"""The suites of ../../clients against three nodes whose topics all replicate through the store."""
import os
import subprocess
from pathlib import Path

from cluster import COMPAT, Wrong
from relay import metric, own_settings
from rig import main, three_nodes
from store import SETTINGS, running_store

RELAY_SETTINGS = ["ottla.replication.mode=store", "ottla.relay.min.bytes=0", "default.replication.factor=3"]
QUICK_GROUPS = ["group.initial.rebalance.delay.ms=0", "group.consumer.session.timeout.ms=6000", "group.consumer.min.session.timeout.ms=6000",
                "group.consumer.heartbeat.interval.ms=1000", "group.consumer.min.heartbeat.interval.ms=1000"]
CLIENTS = ["--clients", os.environ["CLIENTS"]] if "CLIENTS" in os.environ else []
RELAYED_BYTES = 'replicated_bytes_total{path="store"}'


def test(home: Path) -> str:
    with running_store(home), three_nodes(home, [*SETTINGS, *RELAY_SETTINGS, *QUICK_GROUPS], own_settings) as nodes:
        nodes.create("ready", 1)
        for suite in ("run.sh", "groups.sh"):
            before = metric(RELAYED_BYTES)
            if subprocess.run([COMPAT / "clients" / suite, nodes.servers.split(",")[0], *CLIENTS], check=False).returncode:
                raise Wrong(f"{suite} has failed")
            if metric(RELAYED_BYTES) == before:
                raise Wrong(f"no record of {suite} went through the store")
        direct = metric('replicated_bytes_total{path="direct"}')
        return f"{metric(RELAYED_BYTES):,.0f} bytes went through the store, and {direct:,.0f} directly"


if __name__ == "__main__":
    main(test)
