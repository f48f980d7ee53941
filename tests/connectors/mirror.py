#!/usr/bin/env python3
"""Mirrors between Ottla and Apache Kafka in both directions, with `connect-mirror-maker`, through kills of all three.

    [OTTLA=PROGRAM] OTTLA_ORACLE=SCRIPT [KILLS=10] tests/connectors/run mirror

Apache's `MirrorClient` reads the heartbeats and checkpoints on both clusters. Needs a JDK.
"""
import subprocess
import time

from harness import HOME, OTTLA, Server, jars, kill_rounds, main, ottla, run, until

JARS = jars()
CLUSTERS = {"ottla": "127.0.0.1:9092", "apache": "127.0.0.1:19092"}
READER = """
    import java.util.*;
    import org.apache.kafka.clients.consumer.*;
    import org.apache.kafka.common.serialization.ByteArrayDeserializer;
    import org.apache.kafka.connect.mirror.*;

    public class Reader {
      public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (var client = new MirrorClient(settings); var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
          consumer.assign(List.of(new org.apache.kafka.common.TopicPartition(arguments[1] + ".heartbeats", 0)));
          consumer.seekToEnd(List.of());
          Heartbeat beat = Heartbeat.deserializeRecord(consumer.poll(java.time.Duration.ofSeconds(90)).iterator().next());
          System.out.println(client.remoteConsumerOffsets("reader", arguments[1], java.time.Duration.ofSeconds(60)).values().stream().mapToLong(OffsetAndMetadata::offset).sum());
          System.out.println(client.upstreamClusters() + " " + client.replicationHops(arguments[1]) + " " + beat.sourceClusterAlias() + " " + beat.targetClusterAlias() + " " + beat.timestamp());
        }
      }
    }"""


def apache():
    settings = {
        "process.roles": "broker,controller", "node.id": 1, "controller.quorum.voters": "1@127.0.0.1:19093", "controller.listener.names": "CONTROLLER", "log.dirs": "apache",
        "listeners": f"PLAINTEXT://{CLUSTERS['apache']},CONTROLLER://127.0.0.1:19093", "offsets.topic.replication.factor": 1, "group.initial.rebalance.delay.ms": 0,
        "broker.session.timeout.ms": 2000, "broker.heartbeat.interval.ms": 300,
    }
    (HOME / "server.properties").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    run("java", "-XX:TieredStopAtLevel=1", "-cp", JARS, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qk", "-c", "server.properties")
    return Server("apache", ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", JARS, "kafka.Kafka", "server.properties"], 19092)


def both_ways():
    servers, expected = [apache(), ottla()], set()
    for address in CLUSTERS.values():
        run(OTTLA, "topic", "create", "orders", "--partitions", 3, "-b", address)
    lines = ["clusters=ottla,apache", "ottla->apache.enabled=true", "apache->ottla.enabled=true", "refresh.topics.interval.seconds=2", "emit.checkpoints.interval.seconds=1", "replication.factor=1"]
    lines += [f"{alias}.bootstrap.servers={address}" for alias, address in CLUSTERS.items()]
    lines += [f"{topic}.replication.factor=1" for topic in ("config.storage", "offset.storage", "status.storage", "heartbeats.topic")]
    (HOME / "mm2.properties").write_text("\n".join(lines))
    servers.append(Server("mirror-maker", [OTTLA, "connect-mirror-maker", "mm2.properties"], 9092))

    def write(number):
        values = [f"{number}-{n}" for n in range(500)]
        for address in CLUSTERS.values():
            run(OTTLA, "kafka-console-producer", "--bootstrap-server", address, "--topic", "orders", text="\n".join(values))
        expected.update(values)

    def copied(address, source):
        return set(subprocess.run([OTTLA, "consume", f"{source}.orders", "-b", address], capture_output=True, text=True, check=False).stdout.split())

    result, restarted = kill_rounds(servers, write), time.time() * 1000
    (HOME / "Reader.java").write_text(READER)
    for (target, address), source in zip(CLUSTERS.items(), reversed(CLUSTERS), strict=True):
        until(f"the copy on {target}", lambda address=address, source=source: copied(address, source) == expected, pause=1)
        run(OTTLA, "kafka-consumer-groups", "--bootstrap-server", CLUSTERS[source], "--group", "reader", "--topic", "orders", "--reset-offsets", "--to-latest", "--execute")

        def read(address=address, source=source):
            return run("java", "-XX:TieredStopAtLevel=1", "-cp", JARS, "Reader.java", address, source).splitlines()[-2:]

        until(f"the checkpoints on {target}", lambda read=read: int(read()[0]) >= len(expected), pause=1)
        *found, timestamp = read()[1].split()
        assert found == [f"[{source}]", "1", target, source] and int(timestamp) > restarted, (found, timestamp)
    return f"{len(expected)} records, checkpoints and current heartbeats arrive on both clusters after {result}"


main(both_ways)
