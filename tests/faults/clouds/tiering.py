"""Tiers a topic, loses the node, restores it with other credentials, and deletes the topic."""
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

import connectors
from cluster import kill, listens, start, until, workspace
from stores import Azure, Gcs

OTTLA = os.environ["OTTLA"]
QUICK = {"remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 0, "ottla.backup.interval.ms": 1000,
         "rsm.config.orphan.grace.ms": 5000, "rlmm.config.remote.log.metadata.topic.num.partitions": 1}


def ottla(line, text="", statuses=(0,)):
    done = subprocess.run([OTTLA, *line.split()], input=text, capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode in statuses, f"{line}: status {done.returncode}\n{done.stdout[-2000:]}{done.stderr}"
    return done.stdout + (done.stderr if done.returncode else "")


def configure(login):
    settings = QUICK | {"remote.log.storage.system.enable": "true"} | {f"rsm.config.storage.{name}": value for name, value in login.items()}
    Path("server.properties").write_text("".join(f"{name}={value}\n" for name, value in settings.items()).replace("\\", "\\\\"))


def start_empty_node(login):
    shutil.rmtree("ottla-data", ignore_errors=True)
    configure(login)
    node = start([OTTLA, "server", "server.properties"], Path("node.log").resolve())
    until("the node", lambda: listens(9092))
    return node


def check(store):
    chance, tiered = random.Random(1), "-c remote.storage.enable=true -c retention.ms=-1"
    large, small = ("".join(chance.randbytes(5000).hex() + "\n" for _ in range(count)) for count in (1000, 5))
    node = start_empty_node(store.logins[0])
    ottla(f"topic create events -p 2 {tiered}")
    ottla("produce events -p 0 -X compression.type=none", large)
    ottla("produce events -p 1", small)
    ottla("kafka-configs --alter --topic events --add-config local.retention.ms=1")
    until("the upload", lambda: ottla("kafka-get-offsets --topic events --time earliest-local").split() == ["events:0:1000", "events:1:5"], pause=0.5)
    assert max(store.sizes().values()) > 8 << 20, "one object has several parts"
    assert ottla("consume events -p 0") == large
    ottla("group reset billing --topic events:0 --to 777 --yes")
    until("the backup", lambda: "Groups: 1." in ottla("restore server.properties --verify", statuses=(0, 1)), pause=1)
    for login in store.logins:
        configure(login)
        assert "Groups: 1." in ottla("restore server.properties --verify", statuses=(0, 1))
    configure(store.wrong)
    assert "cannot list" in ottla("restore server.properties --verify", statuses=(1,))
    kill(node)

    node, stored = start_empty_node(store.logins[0]), store.sizes()
    ottla(f"topic create foreign {tiered}")
    until("the refusal of a second owner", lambda: "key.prefix" in ottla("status", statuses=(0, 1)), pause=0.5)
    assert store.sizes() == stored
    kill(node)

    node = start_empty_node(store.logins[-1])
    ottla("restore server.properties --yes")
    assert [ottla(f"consume events -p {partition}") for partition in (0, 1)] == [large, small]
    assert "777" in ottla("group describe billing")
    ottla("topic delete events --yes")
    until("the deletion", lambda: not any(name.startswith("events-") for name in store.sizes()), pause=0.5)
    assert any(name.startswith("events-") for name in stored) and (store.name != "gcs" or store.bucket.conditional_writes > 0)
    kill(node)

    shutil.rmtree("ottla-data")
    start([OTTLA], Path("node.log").resolve())
    connectors.check(store, ottla)


for kind in (kind for kind in (Gcs, Azure) if kind.name in sys.argv[1:] or not sys.argv[1:]):
    with workspace() as home:
        os.chdir(home)
        check(kind(home))
    print(f"{kind.name}: passed", flush=True)
