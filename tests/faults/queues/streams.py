"""Two instances of a Kafka Streams application in a streams group count words exactly once, while they and the nodes are killed."""
import time
from collections import Counter
from pathlib import Path

from cluster import BROKERS, Wrong
from rig import (
    CHANCE,
    JAVA,
    Clients,
    kill_node,
    main,
    table,
    three_nodes,
    tool,
    until,
)

WORDS = 50
WORDS_PER_WRITE = 1000


def counts(servers: str) -> Counter[str]:
    lines = tool(servers, "kafka-console-consumer --topic counts --from-beginning --timeout-ms 1500 --isolation-level read_committed "
                          "--command-property group.protocol=consumer --formatter-property print.key=true").splitlines()
    return Counter({word: int(count) for word, count in map(str.split, lines)})


def test(home: Path, kills: int = 10) -> str:
    expected: Counter[str] = Counter()
    with three_nodes(home) as nodes:
        servers = nodes.servers

        def write() -> None:
            words = [f"w{CHANCE.randrange(WORDS)}" for _ in range(WORDS_PER_WRITE)]
            tool(servers, "kafka-console-producer --topic words --reader-property parse.key=true --reader-property key.separator=:",
                 "\n".join(f"{number}:{word}" for number, word in enumerate(words)))
            expected.update(words)

        def has_counted(at_least: int) -> bool:
            found = counts(servers)
            if excess := found - expected:
                raise Wrong(f"words were counted twice: {dict(excess.most_common(5))}")
            return found.total() >= at_least

        for topic in ("words", "counts"):
            nodes.create(topic, 4)
        tool(servers, "kafka-configs --alter --group word-counts --add-config streams.num.standby.replicas=1")
        with Clients(home, {name: [*JAVA, "WordCounts", servers, str(home / name), "3"] for name in ("one", "two")}) as instances:
            for kill in range(kills):
                # Each kill hits an application that has recovered from the last one and is processing.
                write()
                until("the application counts", lambda: has_counted(expected.total() - WORDS_PER_WRITE + 1), 300)
                write()
                time.sleep(CHANCE.uniform(0, 0.2))
                if kill % 2:
                    victim = f"node {(node := BROKERS[kill // 2 % 3])}"
                    kill_node(nodes, node)
                    nodes.await_healthy()
                else:
                    instances.kill_and_restart(victim := ("one", "two")[kill // 2 % 2])
                print(f"kill {kill + 1}: {victim}", flush=True)
            write()
            until("all words are counted", lambda: has_counted(expected.total()), 300)
            time.sleep(5)
            if (found := counts(servers)) != expected:
                raise Wrong(f"the counts changed afterwards: {dict(found - expected)}")
            instances.check_alive()
            if [row["GROUP"] for row in table(tool(servers, "kafka-groups --list --streams"))] != ["word-counts"]:
                raise Wrong("the application is not in a streams group")
    return f"{kills} kills, {expected.total()} words, {len(expected)} exact counts"


if __name__ == "__main__":
    main(test)
