"""Runs the Kafka services of compose files on Ottla's image, with their variables, volumes and health checks unchanged.

Host paths are not mounted: each volume starts as the image's directory.
"""

import re

import yaml
from containers import round_trip


def interpolate(value):
    """Resolves `${NAME:-default}` as compose does when NAME is not set."""
    text = str(value).lower() if isinstance(value, bool) else "" if value is None else str(value)
    return re.sub(r"\$\$|\$\{\w+(?::?-([^}]*))?\}", lambda found: "$" if found[0] == "$$" else found[1] or "", text)


def environment_of(service):
    variables = service.get("environment") or {}
    pairs = variables.items() if isinstance(variables, dict) else (entry.partition("=")[::2] for entry in variables)
    return {name: interpolate(value) for name, value in pairs}


def is_node(service):
    image = re.search(r"ottla|(^|/)(cp-)?(kafka|server)(-native)?(:|$)", service.get("image", ""))
    return image and any(name.startswith("KAFKA_") for name in environment_of(service)) and "entrypoint" not in service


def test_compose(engine, compose_file):
    services = yaml.safe_load(compose_file.read_bytes())["services"]
    nodes = []
    for name, service in services.items():
        if is_node(service):
            names = [service[key] for key in ("hostname", "container_name") if key in service] + [name]
            targets = [volume.split(":")[:2][-1] for volume in service.get("volumes", [])]
            nodes.append((engine.create(names, environment_of(service), targets), service))
    assert nodes, "no Kafka service"
    for container, service in nodes:
        assert "command" not in service, "custom commands are not replayed"
        container.start()
    for container, _ in nodes:
        container.wait_until_ready()
    for number, (container, service) in enumerate(nodes):
        if test := service.get("healthcheck", {}).get("test"):
            kind, *words = ["CMD-SHELL", test] if isinstance(test, str) else test
            container.execute(*(["sh", "-c"] if kind == "CMD-SHELL" else []), *map(interpolate, words))
        lines = container.execute("ottla", "server", "--print-config").splitlines()
        config = dict(line.split("=", 1) for line in lines)
        listeners = config.get("advertised.listeners", config["listeners"]).split(",")
        addresses = [entry.split("://")[1] for entry in listeners if not entry.strip().startswith("CONTROLLER")]
        # Published ports are not forwarded, so a cluster is reached by its container names only.
        addresses = [address for address in addresses if len(nodes) == 1 or not address.startswith(("localhost", "127."))]
        assert addresses
        for index, address in enumerate(addresses):
            address = re.sub("^:", "localhost:", address)
            container.execute("cub", "kafka-ready", "-b", address, str(len(nodes)), "30")
            topic = f"topic-{number}-{index}"
            container.execute("kafka-topics", "--bootstrap-server", address, "--create", "--topic", topic)
            round_trip(container.kcat(address), topic)
        for topic in filter(None, container.environment.get("KAFKA_CREATE_TOPICS", "").split(",")):
            name, partitions = topic.split(":")[:2]
            described = container.execute("kafka-topics", "--bootstrap-server", address, "--describe", "--topic", name)
            assert f"PartitionCount: {partitions}" in described
        for volume in container.volumes:
            if volume.startswith(("/bitnami", "/var/lib/kafka")):
                assert list((container.root / volume.lstrip("/")).rglob("meta.properties")), f"{volume} is unused"
    for name, service in services.items():
        # Jobs that create topics with the same image.
        if "kafka" in service.get("image", "") and isinstance(service.get("entrypoint"), list):
            nodes[0][0].execute(*map(interpolate, service["entrypoint"] + service.get("command", [])))
