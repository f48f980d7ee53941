"""Share state moves between an Apache Kafka broker and an Ottla broker, under an Ottla controller.

One partition each of the data, `__share_group_state` and `__consumer_offsets` is replicated on both. Their leaders take every combination, and
each moves in both directions; then each broker is killed while it leads all three. After every step one long-lived librdkafka member must get
exactly the records that were not accepted, with the next delivery count. In two of three steps it holds records unacknowledged across the
move. An acquisition is not stored, so that one delivery may go uncounted.
"""
import json
import re
import time
from contextlib import suppress
from pathlib import Path

from cluster import ApacheNode, Node, Wrong, free_port, node_settings, voters
from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer
from rig import CHANCE, lags, main, table, tool, until

CONTROLLER, APACHE, OTTLA = 0, 1, 2
NAMES = {APACHE: "Apache", OTTLA: "Ottla"}
TOPICS = ("jobs", "__share_group_state", "__consumer_offsets")
#: The indexes in TOPICS of the leaders to move: a Gray code through all eight combinations, and back.
MOVES = [0, 1, 0, 2, 0, 1, 0, 2, 2, 0, 1, 0, 2, 0, 1, 0]
SETTINGS = [
    "min.insync.replicas=1", "auto.leader.rebalance.enable=false", "group.share.delivery.count.limit=10",
    "offsets.topic.num.partitions=1", "offsets.topic.replication.factor=2", "share.coordinator.state.topic.num.partitions=1",
    "share.coordinator.state.topic.replication.factor=2", "share.coordinator.state.topic.min.isr=1",
    # Each broker then reads snapshots as well as updates that the other wrote.
    "share.coordinator.snapshot.update.records.per.snapshot=3",
]


class Pair:
    def __init__(self, home: Path) -> None:
        self.home, ports = home, {node: free_port() for node in (CONTROLLER, APACHE, OTTLA)}
        quorum = voters({CONTROLLER: ports[CONTROLLER]})
        self.servers = ",".join(f"127.0.0.1:{ports[node]}" for node in NAMES)
        self.nodes = {APACHE: ApacheNode(home / str(APACHE), APACHE, ports[APACHE], "broker", quorum, "authorizer.class.name=", *SETTINGS)}
        for node, role in ((CONTROLLER, "controller"), (OTTLA, "broker")):
            own = node_settings(node, home / str(node), quorum, **{role: ports[node]})
            self.nodes[node] = Node(home / f"{node}.properties", [*own, *SETTINGS]).format("--release-version", "4.3")

    def state(self, topic: str) -> tuple[int, int]:
        """The leader and the size of the ISR."""
        found = re.search(r"Leader: (\d+)\s.*Isr: (\S+)", tool(self.servers, f"kafka-topics --describe --topic {topic}"))
        return (int(found[1]), len(found[2].split(","))) if found else (-1, 0)

    def lead(self, topic: str, node: int) -> None:
        until(f"both replicas of {topic} are in sync", lambda: self.state(topic)[1] == 2)
        plan = self.home / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [node, other(node)]}]}))
        tool(self.servers, f"kafka-reassign-partitions --execute --reassignment-json-file {plan}")

        def is_elected() -> bool:
            tool(self.servers, f"kafka-leader-election --election-type preferred --topic {topic} --partition 0")
            return self.state(topic)[0] == node

        until(f"{NAMES[node]} leads {topic}", is_elected)


def other(node: int) -> int:
    return APACHE + OTTLA - node


class Queue:
    """A member, and the state that its group must have."""

    def __init__(self, servers: str) -> None:
        self.servers, self.end, self.redeliveries, self.unacknowledged = servers, 0, 0, 0
        #: The delivery count so far of each record that is not accepted.
        self.open: dict[int, int] = {}
        self.held: list[Message] = []
        #: Offsets whose last delivery may not have been stored.
        self.uncertain: set[int] = set()
        self.consumer = ShareConsumer({"bootstrap.servers": servers, "group.id": "workers", "share.acknowledgement.mode": "explicit",
                                       "log_level": 0})
        self.consumer.subscribe(["jobs"])

    def step(self, name: str, is_last: bool = False) -> None:
        """Adds records, and receives every open record at least once. Some are released and stay open."""
        self.release_held()
        tool(self.servers, "kafka-console-producer --topic jobs", "job\n" * 10)
        self.open |= dict.fromkeys(range(self.end, self.end + 10), 0)
        self.end += 10
        missing, deadline = set(self.open), time.time() + 90
        while missing:
            if time.time() > deadline:
                raise Wrong(f"{name}: offsets {sorted(missing)} are not delivered")
            with suppress(KafkaException):
                missing -= self.receive(name, is_last)
        if (lag := lags(self.servers, "workers")) != [len(self.open)]:
            raise Wrong(f"{name}: the lag is {lag}, and the open records are {sorted(self.open)}")
        print(f"{name}: {len(self.open)} of {self.end} records stay open", flush=True)
        if self.end % 30 != 0 and self.open:
            self.held = self.poll(name, 30)

    def release_held(self) -> None:
        """The release fails if the partition's leader has changed."""
        for message in self.held:
            self.consumer.acknowledge(message, AcknowledgeType.RELEASE)
        if self.held and any(self.consumer.commit_sync(30).values()):
            self.uncertain |= {message.offset() or 0 for message in self.held}
        self.unacknowledged, self.held = self.unacknowledged + len(self.held), []

    def poll(self, name: str, seconds: float) -> list[Message]:
        messages = list(self.consumer.poll(seconds))
        for message in messages:
            offset, count = message.offset() or 0, message.delivery_count() or 0
            if offset not in self.open:
                raise Wrong(f"{name}: offset {offset} is delivered after it was accepted")
            if count != self.open[offset] + 1 and not (offset in self.uncertain and count == self.open[offset]):
                raise Wrong(f"{name}: offset {offset} has delivery count {count} after {self.open[offset]} deliveries")
            self.uncertain.discard(offset)
            self.open[offset] = count
            self.redeliveries += count > 1
        return messages

    def receive(self, name: str, is_last: bool) -> set[int]:
        offsets = set()
        for message in self.poll(name, 1):
            offsets.add(offset := message.offset() or 0)
            if is_last or self.open[offset] >= 4 or CHANCE.random() < 0.4:
                self.consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                del self.open[offset]
            else:
                self.consumer.acknowledge(message, AcknowledgeType.RELEASE)
        if errors := [error for error in self.consumer.commit_sync(30).values() if error]:
            raise Wrong(f"{name}: an acknowledgement failed: {errors}")
        return offsets

    def member(self) -> list[str]:
        return [row.get("CONSUMER-ID", "") for row in table(tool(self.servers, "kafka-share-groups --describe --members --group workers"))]


def test(home: Path) -> str:
    pair = Pair(home)
    for node in (CONTROLLER, APACHE, OTTLA):
        pair.nodes[node].start()
    until("both brokers are registered", lambda: len(table(tool(pair.servers, "kafka-cluster list-endpoints"))) == 2)
    tool(pair.servers, "kafka-topics --create --topic jobs --partitions 1 --replication-factor 2")
    tool(pair.servers, "kafka-configs --alter --group workers --add-config share.auto.offset.reset=earliest")
    queue = Queue(pair.servers)
    queue.step("start")
    member, leaders = queue.member(), dict.fromkeys(TOPICS, APACHE)
    for topic in TOPICS:
        pair.lead(topic, APACHE)
    queue.step("Apache leads everything")
    for topic in (TOPICS[index] for index in MOVES):
        leaders[topic] = other(leaders[topic])
        pair.lead(topic, leaders[topic])
        queue.step(f"{topic} moved to {NAMES[leaders[topic]]}")
        if queue.member() != member:
            raise Wrong(f"the members changed from {member} to {queue.member()}")
    for node in (OTTLA, APACHE):
        for topic in TOPICS:
            pair.lead(topic, node)
        queue.step(f"{NAMES[node]} leads everything")
        pair.nodes[node].end()
        until("the other broker leads", lambda node=node: all(pair.state(topic)[0] == other(node) for topic in TOPICS))
        queue.step(f"{NAMES[node]} was killed", is_last=node == APACHE)
        if node == OTTLA:
            pair.nodes[node].start()
    queue.consumer.close()
    return (f"{len(MOVES)} moves and 2 kills; {queue.end} records, {queue.redeliveries} redeliveries with the right delivery counts, "
            f"{queue.unacknowledged} records held across a step")


if __name__ == "__main__":
    main(test)
