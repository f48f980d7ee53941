"""The chart validates, and the commands and variables that it renders form a cluster."""

import re
import signal

import pytest
import yaml
from containers import artifact, round_trip, run


def render(directory, values):
    (directory / "values.yaml").write_text(yaml.safe_dump(values))
    options = [artifact("ottla-*.tgz"), "--values", directory / "values.yaml"]
    run("helm", "lint", "--strict", *options)
    manifests = directory / "manifests.yaml"
    manifests.write_text(run("helm", "template", "events", *options, "--namespace", "shop"))
    run("kubernetes-validate", "--strict", manifests)
    return list(yaml.safe_load_all(manifests.read_text()))


def expand(text, environment):
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: "$" if found[0] == "$$" else environment.get(found[1], found[0]), text)


def create_pods(engine, manifests):
    """Returns each pod and its command."""
    (stateful_set,) = (manifest for manifest in manifests if manifest["kind"] == "StatefulSet")
    spec = stateful_set["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    pods = []
    for number in range(spec["replicas"]):
        name, environment = f"{stateful_set['metadata']['name']}-{number}", {}
        for variable in container["env"]:
            environment[variable["name"]] = expand(variable["value"], environment) if "value" in variable else name
        names = [name, f"{name}.{spec['serviceName']}.shop.svc.cluster.local"]
        volumes = [mount["mountPath"] for mount in container["volumeMounts"]]
        pod = engine.create(names, environment, volumes, container["securityContext"]["readOnlyRootFilesystem"])
        (pod.root / "var/lib/kafka/data/lost+found").mkdir(mode=0o700)
        pods.append((pod, [expand(word, environment) for word in container["command"] + container.get("args", [])]))
    return pods


def test_three_nodes_survive_the_loss_of_one(engine, tmp_path):
    pods = create_pods(engine, render(tmp_path, {}))
    first, second, third = [pod.start(command) for pod, command in pods]
    for pod in (first, second, third):
        pod.wait_until_ready()
        first.execute("wget", "-q", "-O", "/dev/null", f"http://{pod.address}:9644/readyz")
    first.execute("cub", "kafka-ready", "-b", "localhost:9092", "3", "30")
    round_trip(first.kcat("localhost:9092"), "before")
    assert "ReplicationFactor: 3" in first.execute("kafka-topics", "--bootstrap-server", "localhost:9092", "--describe", "--topic", "before")
    first.execute("ottla", "status")
    first.stop(signal.SIGKILL)
    kcat = second.kcat("localhost:9092")
    run(*kcat, "-P", "-t", "before", "-X", "acks=all", input="second")
    assert len(run(*kcat, "-C", "-t", "before", "-c", "2").split()) == 2
    first.start(pods[0][1]).wait_until_ready()
    assert third.stop() == 0


def test_values_reach_the_nodes(engine, tmp_path):
    config = {"log.retention.bytes": 10_000_000_000, "broker.rack": "it's $(POD_NAME)", "delete.topic.enable": False}
    pods = create_pods(engine, render(tmp_path, {"replicaCount": 2, "controllerCount": 1, "config": config}))
    for pod in [pod.start(command) for pod, command in pods]:
        pod.wait_until_ready()
    configs = pod.execute("kafka-configs", "--bootstrap-server", "localhost:9092", "--describe", "--all", "--broker", "1")
    for line in ("log.retention.bytes=10000000000", "broker.rack=it's $(POD_NAME)", "delete.topic.enable=false", "process.roles=broker"):
        assert f" {line} " in configs


@pytest.mark.parametrize(("values", "named"), [({"replicas": 5}, "replicas"), ({"replicaCount": 1}, "controllerCount")])
def test_invalid_values_are_refused(tmp_path, values, named):
    with pytest.raises(AssertionError, match=f"(?s)Error.*{named}|{named}.*Error"):
        render(tmp_path, values)
