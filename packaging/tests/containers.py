"""Runs the unpacked image without a container engine: each container has its own root, host name, processes and network."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
import uuid
from pathlib import Path

MACHINE = os.environ.get("ARCH", os.uname().machine)


def artifact(pattern):
    others = {"x86_64": "aarch64|arm64", "aarch64": "x86_64|amd64"}[MACHINE] + "|multiarch"
    (path,) = (path for path in Path(os.environ["OTTLA_ARTIFACTS"]).glob(pattern) if not re.search(others, path.name))
    return path


def run(*command, **options):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=120, check=False, **options)
    assert done.returncode == 0, f"{command}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def wait_for_log(process, log, text):
    deadline = time.monotonic() + 90
    while text not in log.read_text():
        assert process.poll() is None and time.monotonic() < deadline, f"no '{text}' in:\n{log.read_text()}"
        time.sleep(0.1)


def round_trip(kcat, topic="round-trip"):
    """Produces a record and reads it in a consumer group. `kcat` is the command with its connection options."""
    value = uuid.uuid4().hex
    run(*kcat, "-P", "-t", topic, "-X", "acks=all", input=value)
    assert run(*kcat, "-G", value, "-o", "beginning", "-c", "1", "-q", topic).strip() == value


class Engine:
    def __init__(self, image, directory):
        self.image, self.directory, self.containers = image, directory, []
        self.config = json.loads((image / "config.json").read_text())["process"]
        run("ip", "link", "add", "name", "bridge0", "type", "bridge")
        run("ip", "address", "add", "10.88.0.1/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")

    def create(self, names, environment, volumes=(), read_only=False):
        """The first of `names` is the host name. Call `start` after all containers are created."""
        container = Container(self, len(self.containers), names, environment, volumes, read_only)
        self.containers.append(container)
        hosts = "127.0.0.1 localhost\n"
        for each in self.containers:
            hosts += f"{each.address if len(self.containers) > 1 else '127.0.0.1'} {' '.join(each.names)}\n"
        for root in [Path("/"), *(each.root for each in self.containers)]:
            (root / "etc/hosts").write_text(hosts)
        return container

    def close(self):
        for container in self.containers:
            container.remove()
        run("ip", "link", "delete", "bridge0")


class Container:
    def __init__(self, engine, number, names, environment, volumes, read_only):
        self.config, self.names, self.read_only, self.process = engine.config, names, read_only, None
        self.image_environment = dict(entry.split("=", 1) for entry in self.config["env"])
        self.environment = self.image_environment | environment
        self.network, self.address = f"c{uuid.uuid4().hex[:8]}", f"10.88.0.{number + 2}"
        self.root, self.log = engine.directory / f"root-{number}", engine.directory / f"log-{number}"
        self.root.mkdir()
        for part in (engine.image / "rootfs").iterdir():
            run("cp", "-al" if part.name == "usr" else "-a", part, self.root)
        self.volumes = list(volumes)
        for volume in self.volumes:
            (self.root / volume.lstrip("/")).mkdir(parents=True, exist_ok=True)
        run("ip", "netns", "add", self.network)
        run("ip", "link", "add", "name", self.network, "type", "veth", "peer", "name", "eth0", "netns", self.network)
        run("ip", "link", "set", self.network, "master", "bridge0", "up")
        run("ip", "-n", self.network, "address", "add", f"{self.address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", self.network, "link", "set", device, "up")

    def command(self, arguments):
        setup = """set -e; root=$1; hostname "$2"; mode=$3; shift 3
            mount --bind "$root" "$root"
            while [ "$1" != -- ]; do mount --bind "$root$1" "$root$1"; shift; done; shift
            mount -t proc none "$root/proc"; mount --rbind /dev "$root/dev"; mount -o "remount,bind,$mode" "$root"
            exec "$@" """
        user = self.config["user"]
        assert user["uid"] != 0
        return [
            *("ip", "netns", "exec", self.network, "unshare", "--uts", "--mount", "--pid", "--fork", "--kill-child"),
            *("sh", "-c", setup, "sh", self.root, self.names[0][:63], "ro" if self.read_only else "rw", *self.volumes, "--"),
            *("env", "-i", *(f"{name}={value}" for name, value in self.environment.items())),
            *(shutil.which("unshare"), f"--root={self.root}", f"--wd={self.config['cwd']}"),
            *(f"--setuid={user['uid']}", f"--setgid={user['gid']}", *arguments),
        ]

    def start(self, arguments=None):
        with self.log.open("w") as log:
            self.process = subprocess.Popen(self.command(arguments or self.config["args"]), stdout=log, stderr=log)
        return self

    def wait_until_ready(self, text="Transitioning from RECOVERY to RUNNING"):
        wait_for_log(self.process, self.log, text)

    def execute(self, *arguments, **options):
        return run(*self.command(arguments), **options)

    def kcat(self, address, *settings):
        options = [word for setting in settings for word in ("-X", setting)]
        return ["ip", "netns", "exec", self.network, "kcat", "-b", address, *options]

    def stop(self, how=signal.SIGTERM):
        """Signals the container's first process and returns its exit status."""
        children = run("ps", "-o", "pid=", "--ppid", self.process.pid)
        os.kill(int(children), how)
        return self.process.wait(90)

    def remove(self):
        if self.process:
            if self.process.poll() is None:
                self.stop(signal.SIGKILL)
            print(f"--- {self.names[0]}\n{self.log.read_text()}")
        run("ip", "netns", "delete", self.network)
