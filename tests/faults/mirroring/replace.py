"""Replaces the nodes of a live Apache Kafka cluster with Ottla one by one, and then back."""
import re
import sys

from cluster import until, workspace
from clusters import Cluster
from load import Load

TOPIC, PARTITIONS = "orders", 6
NEWEST = "4.4.0"


def capabilities(cluster):
    """The API versions, and the supported and finalized feature levels."""
    apis = set(re.findall(r"\w+\(\d+\): [^[,\n]+", cluster.ottla("kafka-broker-api-versions")))
    features = {" ".join(line.split("Epoch")[0].split()) for line in cluster.ottla("kafka-features describe").splitlines()}
    assert len(apis) > 50 and any("metadata.version" in line for line in features)
    return apis | features


def main(home, version):
    cluster = Cluster(home / "cluster", version, 9100, kraft=True)
    before = capabilities(cluster)
    if version == NEWEST:
        own = capabilities(Cluster(home / "new", "ottla", 9200, size=1))
        assert own == before, sorted(own ^ before)
        print(f"{len(own)} API versions and features equal those of a new Ottla cluster")
    cluster.ottla(f"kafka-topics --create --topic {TOPIC} --partitions {PARTITIONS}")
    load = Load(cluster, TOPIC, PARTITIONS)
    for kind in ("ottla", version):
        for node in cluster.kinds:
            offset = len(load.committed) // PARTITIONS
            cluster.ottla(f"group reset billing --topic {TOPIC}:0 --to {offset} --yes")
            cluster.replace(node, kind)
            assert re.search(rf"(?m)^{TOPIC} +0 +{offset} ", cluster.ottla("group describe billing")), "the group's offset has changed"
            cluster.ottla(f"kafka-topics --create --topic {kind}-{node}")
            count = len(load.committed)
            until("a commit", lambda count=count: len(load.committed) > count + PARTITIONS, 120, 0.2)
            print(f"node {node} runs {kind}; {len(load.acknowledged)} records are acknowledged")
    load.stop()
    assert capabilities(cluster) == before, "the feature levels have changed"
    for index, end in cluster.high_watermarks(TOPIC, PARTITIONS).items():
        assert len({tuple(cluster.batches(node, TOPIC, index, end)) for node in cluster.kinds}) == 1, f"the replicas of partition {index} differ"
    print(f"PASS {version}: {load.check(cluster)} records, none lost")


with workspace() as directory:
    main(directory, sys.argv[1])
