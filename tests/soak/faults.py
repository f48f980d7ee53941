"""Each fault lasts about `seconds`, and is over when its function returns. Those that end a process spare node 1, so that a leak can show."""
import json
import os
import shutil
import signal
import ssl
import time
from pathlib import Path

from confluent_kafka.admin import AdminClient
from hosts import DISK, OTTLA, PATIENCE, run, say, until
from monitor import processes_of


def kill(site, chance, seconds):
    victims = chance.sample(site.nodes[1:], chance.choice([1, 1, 2]))
    for node in victims:
        node.end()
    time.sleep(seconds)
    for node in victims:
        node.start()


def kill_service(site, chance, _):
    for pid in processes_of(chance.choice(site.nodes[1:]).process)[1:]:
        os.kill(pid, signal.SIGKILL)


def freeze(process, seconds):
    os.killpg(process.pid, signal.SIGSTOP)
    time.sleep(seconds)
    os.killpg(process.pid, signal.SIGCONT)


def pause(site, chance, seconds):
    freeze(chance.choice(site.nodes).process, seconds)


def store_outage(site, _, seconds):
    freeze(site.store, 3 * seconds)


def cut_node(site, chance, seconds):
    """Drops all packets of a node."""
    node = chance.choice(site.nodes)
    run("ip", "link", "set", node.name, "nomaster")
    time.sleep(seconds)
    run("ip", "link", "set", node.name, "master", "bridge0")


def cut_peers(site, chance, seconds):
    """Drops the packets between two or all nodes. Clients still reach them."""
    for node in chance.sample(site.nodes, chance.choice([2, 2, 3])):
        run("bridge", "link", "set", "dev", node.name, "isolated", "on")
    time.sleep(seconds)
    for node in site.nodes:
        run("bridge", "link", "set", "dev", node.name, "isolated", "off")


def full_disk(site, chance, seconds):
    """The node must recover without a restart."""
    disk = chance.choice(site.nodes[1:]).disk
    until("a full disk", lambda: run("mount", "-o", f"remount,size={shutil.disk_usage(disk).used + 65536}", disk))
    time.sleep(seconds)
    run("mount", "-o", f"remount,{DISK}", disk)


def wipe(site, chance, seconds):
    node = chance.choice(site.nodes[1:])
    node.end()
    time.sleep(seconds)
    directory_id = (node.disk / "data/meta.properties").read_text().split("directory.id=")[1].split()[0]
    for path in node.disk.iterdir():
        shutil.rmtree(path)
    node.format()
    node.start()
    replace_voter(site, node, directory_id)


def replace_voter(site, node, old_directory_id):
    """Raising the feature levels makes the quorum dynamic. A new disk then votes only after the manual's two commands."""
    config = Path("keys/voter.properties")
    config.write_text(node.file.read_text() + Path("keys/admin.properties").read_text())

    def quorum(*words):
        return until(words[0], lambda: run(OTTLA, "kafka-metadata-quorum", "--bootstrap-server", site.client["bootstrap.servers"], "--command-config", config, *words))

    if old_directory_id in quorum("describe", "--status").split("CurrentObservers")[0]:
        say("the quorum is dynamic: replacing the voter")
        quorum("remove-controller", "--controller-id", site.nodes.index(node) + 1, f"--controller-directory-id={old_directory_id}")
        quorum("add-controller")


def renew_certificates(site, *_):
    for node in site.nodes:
        path, new = Path(f"keys/{node.name}.pem"), Path("keys/new.pem")
        names = run("openssl", "x509", "-in", path, "-noout", "-ext", "subjectAltName").splitlines()[1].replace("IP Address", "IP").strip()
        combined = run(*["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "-", "-subj", "/CN=ottla-node", "-CA", "keys/ca.pem", "-CAkey", "keys/ca.key"],
                       "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}")
        new.write_text(combined)
        certificate = combined[combined.index("-----BEGIN CERTIFICATE"):]
        new.replace(path)
        for address in [(node.address, 9092), (node.address, 8083)]:
            until(f"the new certificate at {address}", lambda address=address, wanted=certificate: ssl.get_server_certificate(address, timeout=20) == wanted)


def skew(site, chance, _):
    """Moves a topic off one broker, and waits for the balancer to give that broker a replica again."""
    admin, brokers = AdminClient(site.client), chance.sample([1, 2, 3], 2)
    Path("moves.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": "balanced", "partition": n, "replicas": brokers} for n in range(3)]}))
    site.tool("kafka-reassign-partitions --execute --additional --reassignment-json-file moves.json")

    def holders():
        partitions = admin.list_topics("balanced", 20).topics["balanced"].partitions.values()
        return sorted(broker for partition in partitions for broker in partition.replicas)

    time.sleep(5)
    until("the balancer", lambda: holders() == [1, 1, 2, 2, 3, 3])


def upgrade(site):
    """Replaces the binary of each node and of the standby, and changes nothing else."""
    for node in site.nodes:
        assert node.end(signal.SIGTERM) == 0
        node.ottla = OTTLA
        node.start()
        site.await_health()
    site.standby.terminate()
    assert site.standby.wait(PATIENCE) == 0
    site.start_standby(OTTLA)


def raise_feature_levels(site, *_):
    # After an election, it is refused until each voter has reported its versions to the new leader.
    until("the feature upgrade", lambda: site.tool("kafka-features upgrade --release-version 4.4"))


ALL = {fault.__name__: fault for fault in (kill, kill_service, pause, store_outage, cut_node, cut_peers, full_disk, wipe, renew_certificates, skew)}
