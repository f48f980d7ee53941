"""What three brokers with 1,000 idle tiered partitions and default intervals ask of the store, extrapolated to a day."""
import re
import subprocess
import threading
import time
from collections import Counter
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

from cluster import BROKERS, Cluster, Wrong
from confluent_kafka import Producer
from rig import main, three_nodes, tool, until
from store import PORT, SETTINGS, curl, running_store

PARTITIONS, RECORD_BYTES = 50, 16 << 10
REQUESTS_MAX, MIB_MAX = 20_000, 1024
#: These segments are too small to use up the scrub's budget, so all of it is added to the count.
SCRUB_MIB = 144 * len(BROKERS)
#: The method, the path, and the bytes in both directions of each request.
requests: list[tuple[str, str, int]] = []


class Relay(BaseHTTPRequestHandler):
    """Passes each request to the store, and records it."""

    protocol_version = "HTTP/1.1"

    def relay(self) -> None:
        sent = self.rfile.read(int(self.headers.get("content-length", 0)))
        connection = HTTPConnection("127.0.0.1", PORT)
        connection.request(self.command, self.path, sent, dict(self.headers))
        response = connection.getresponse()
        received = response.read()
        connection.close()
        size = len(sent) + len(received) + len(str(self.headers)) + len(str(response.headers))
        requests.append(("LIST" if "list-type=" in self.path else self.command, unquote(self.path), size))
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("content-length", str(len(received)))
        self.end_headers()
        self.wfile.write(received)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = relay


def uploaded(suffix: str) -> list[str]:
    return [path for method, path, _ in requests if method == "PUT" and path.endswith(suffix)]


def fill(nodes: Cluster, topics: int) -> None:
    """Gives each partition a remote segment, and the backup a compacted topic and a group."""
    nodes.create("table", 1, "--config=cleanup.policy=compact")
    producer = Producer({"bootstrap.servers": nodes.servers})
    producer.produce("table", "value", "key")
    for topic in range(topics):
        nodes.create(f"t{topic}", PARTITIONS, "--config=remote.storage.enable=true", "--config=segment.ms=1000")
        for partition in range(PARTITIONS):
            producer.produce(f"t{topic}", bytes(RECORD_BYTES), partition=partition)
    producer.flush(300)
    tool(nodes.servers, "group reset billing --topic t0 --to latest --yes")
    until("all is uploaded", lambda: len({Path(path).parent for path in uploaded(".rsm-manifest")}) == topics * PARTITIONS, 600)
    backups = len(uploaded("/cluster.json"))
    until("all is backed up", lambda: len(uploaded("/cluster.json")) > backups)


def count(minutes: int, first: int, past_minutes: int = 0) -> str:
    """Some requests come every ten minutes, so a shorter count that is too high goes on for the whole period."""
    time.sleep(60 * (minutes - past_minutes))
    counted = requests[first:]
    kinds = Counter(f"{method} {(re.findall('ottla-[a-z]+', path) or ['segments'])[0]}" for method, path, _ in counted)
    print(f"in {minutes} minutes: {dict(kinds.most_common())}", flush=True)
    daily_requests = len(counted) * 1440 / minutes
    daily_mib = sum(size for _, _, size in counted) * 1440 / minutes / (1 << 20)
    result = f"{daily_requests:.0f} requests and {daily_mib:.0f} MiB a day, and at most {SCRUB_MIB} MiB more with large segments"
    if daily_requests >= REQUESTS_MAX or daily_mib + SCRUB_MIB >= MIB_MAX:
        if minutes < 10:
            return count(10, first, minutes)
        raise Wrong(result)
    if minutes >= 10 and not kinds["GET segments"]:
        raise Wrong("the scrub has read nothing")
    return result


def find_corruption(nodes: Cluster) -> None:
    """A pass takes days at the default interval, so this shortens it."""
    path = uploaded(".log")[len(uploaded(".log")) // 2]
    url = f"http://127.0.0.1:{PORT}{path}"
    content = bytearray(subprocess.check_output(curl(url)))
    content[len(content) // 2] ^= 4
    subprocess.run(curl("-X", "PUT", "--data-binary", "@-", url), input=content, check=True)
    before = len(uploaded(".log"))
    tool(nodes.servers, "kafka-configs --alter --entity-type brokers --entity-default --add-config ottla.scrub.interval.ms=5")
    until("the segment is uploaded again", lambda: Path(path).parent in [Path(new).parent for new in uploaded(".log")[before:]], 600)


def test(home: Path, minutes: int = 10, topics: int = 20) -> str:
    relay = ThreadingHTTPServer(("127.0.0.1", 0), Relay)
    relay.socket.listen(1024)
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    settings = [line.replace(f":{PORT}", f":{relay.server_port}") for line in SETTINGS]
    with running_store(home), three_nodes(home, settings) as nodes:
        fill(nodes, topics)
        result = count(minutes, len(requests))
        tool(nodes.servers, "status")
        find_corruption(nodes)
    return f"{result}; a flipped bit was found and repaired"


main(test)
