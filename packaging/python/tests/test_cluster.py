import multiprocessing
import signal
import socket

import ottla
import pytest

API_VERSIONS_REQUEST = bytes([0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0])


def ping(address, timeout=60):
    with socket.create_connection(tuple(address.split(":")), timeout) as connection:
        connection.sendall(API_VERSIONS_REQUEST)
        assert connection.recv(1)


def test_a_node_is_paused_killed_and_restarted():
    with ottla.Cluster(nodes=3) as cluster:
        assert cluster.schema_registry_url.startswith("http://")
        second = cluster.bootstrap_servers.split(",")[1]
        cluster.pause(2)
        with pytest.raises(socket.timeout):
            ping(second, 0.2)
        cluster.resume(2)
        ping(second)
        cluster.kill(2)
        with pytest.raises(ConnectionRefusedError):
            ping(second)
        cluster.restart(2)
        ping(second)
        with pytest.raises(RuntimeError, match="kill 4: "):
            cluster.kill(4)
        assert "serving" in cluster.log(2)
    with pytest.raises(FileNotFoundError):
        cluster.log(2)


def test_the_binary_is_found_on_the_path_or_reported_missing(monkeypatch, tmp_path):
    binary = ottla.executable()
    monkeypatch.delenv("OTTLA", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FileNotFoundError, match="cargo install"):
        ottla.Node()
    (tmp_path / "ottla").symlink_to(binary)
    assert ottla.executable() == binary


@pytest.fixture(scope="session")
def address_of_the_session(ottla_cluster):
    return ottla_cluster.bootstrap_servers


@pytest.mark.parametrize("turn", [1, 2])
def test_a_fixture_of_the_session_has_a_cluster_with_a_registry(address_of_the_session, ottla_cluster, turn):
    ping(address_of_the_session)
    assert ottla_cluster.schema_registry_url.startswith("http://")


def test_a_node_has_only_the_named_services(ottla_node):
    assert ottla_node.schema_registry_url is None
    with ottla.Node({"ottla.services": "registry"}) as node:
        assert node.schema_registry_url.startswith("http://")
        assert node.connect_url is None


def test_a_node_ignores_the_variables_of_the_application(monkeypatch):
    monkeypatch.setenv("KAFKA_LISTENERS", "wrong")
    monkeypatch.setenv("OTTLA_LOG", "error")
    with ottla.Node() as node:
        assert "serving" in node.log()
        assert "WARN" not in node.log()


@pytest.mark.parametrize("config", [{}, {"node.id": 7}, {"listeners": "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"}])
def test_a_node_takes_any_config_and_keeps_a_named_directory(config, tmp_path):
    for _ in range(2):
        with ottla.Node({"log.dirs": tmp_path, **config}) as node:
            ping(node.bootstrap_servers)
            assert "serving" in node.log()
        assert (tmp_path / "meta.properties").exists()


def test_a_node_stops_twice_and_while_a_forked_child_runs():
    with ottla.Node() as node:
        child = multiprocessing.get_context("fork").Process(target=signal.pause, daemon=True)
        child.start()
        node.stop()
        child.kill()
        with pytest.raises(FileNotFoundError):
            node.log()


def test_a_failed_start_says_why():
    with pytest.raises(RuntimeError, match="num.partitions"):
        ottla.Node({"num.partitions": "many"})
