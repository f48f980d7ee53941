import os
import shutil
import tempfile
from pathlib import Path

import pytest
from containers import Engine, artifact, run


def pytest_addoption(parser):
    parser.addoption("--compose", action="append", default=[], help="another compose file to run")


def pytest_generate_tests(metafunc):
    if "compose_file" in metafunc.fixturenames:
        files = [artifact("compose.yaml"), *map(Path, metafunc.config.getoption("--compose"))]
        metafunc.parametrize("compose_file", files, ids=[file.name for file in files])


@pytest.fixture(scope="session", autouse=True)
def private_machine(tmp_path_factory):
    assert os.getpid() == 1, "run these tests with packaging/check"
    hosts = tmp_path_factory.mktemp("etc") / "hosts"
    hosts.write_text("127.0.0.1 localhost\n")
    run("mount", "--bind", hosts, "/etc/hosts")
    run("mount", "-t", "tmpfs", "none", "/run")
    run("ip", "link", "set", "lo", "up")
    # With 127.0.0.1 alone, getaddrinfo tells librdkafka that there is no IPv4.
    run("ip", "address", "add", "127.0.0.2/8", "dev", "lo")


@pytest.fixture
def home():
    """A directory outside the checkout that an unprivileged user can write to."""
    path = Path(tempfile.mkdtemp(dir="/tmp"))
    path.chmod(0o777)
    yield path
    shutil.rmtree(path)


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    """The unpacked OCI image."""
    layout, bundle = tmp_path_factory.mktemp("layout"), tmp_path_factory.mktemp("image") / "bundle"
    run("tar", "-xf", artifact("*.oci.tar"), "-C", layout)
    run("umoci", "unpack", "--image", f"{layout}:{run('umoci', 'ls', '--layout', layout).strip()}", bundle)
    yield bundle
    shutil.rmtree(layout)
    shutil.rmtree(bundle)


@pytest.fixture
def engine(image, tmp_path):
    engine = Engine(image, tmp_path)
    yield engine
    engine.close()
    shutil.rmtree(tmp_path)
