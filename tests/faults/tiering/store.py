"""An S3 server on loopback, and the settings with which brokers use it."""
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import end, kill, start, until

PORT = 8333
KEYS = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "testsecret"}
SETTINGS = [
    "remote.log.storage.system.enable=true", "rsm.config.storage.s3.bucket.name=tiers", "rsm.config.storage.s3.region=us-east-1",
    f"rsm.config.storage.s3.endpoint.url=http://127.0.0.1:{PORT}", f"rsm.config.storage.aws.access.key.id={KEYS['AWS_ACCESS_KEY_ID']}",
    f"rsm.config.storage.aws.secret.access.key={KEYS['AWS_SECRET_ACCESS_KEY']}",
]


def curl(*arguments: str) -> list[str]:
    """The command line of a signed request."""
    return ["curl", "-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", ":".join(KEYS.values()),
            "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *arguments]


class Store:
    """MinIO, or SeaweedFS with STORE=seaweedfs."""

    def __init__(self, home: Path) -> None:
        self.home = home / "store"
        self.home.mkdir()
        self.start()

    def start(self) -> None:
        command = ["minio", "server", "--address", f"127.0.0.1:{PORT}", str(self.home)]
        if os.environ.get("STORE") == "seaweedfs":
            command = ["weed", "server", f"-dir={self.home}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.volumeSizeLimitMB=64",
                       "-volume.max=100", "-s3", f"-s3.port={PORT}"]
        variables = {**os.environ, **KEYS, "MINIO_ROOT_USER": "tester", "MINIO_ROOT_PASSWORD": "testsecret", "MINIO_UPDATE": "off",
                     "MINIO_BROWSER": "off", "AWS_EC2_METADATA_DISABLED": "true"}
        self.process = start(command, self.home.with_suffix(".log"), env=variables)

        def has_bucket() -> bool:
            subprocess.run(curl("-X", "PUT", f"http://127.0.0.1:{PORT}/tiers"), check=False, capture_output=True)
            return subprocess.run(curl(f"http://127.0.0.1:{PORT}/tiers?max-keys=1"), check=False, capture_output=True).returncode == 0

        until("the store", has_bucket, pause=0.3)

    def stop(self) -> None:
        end(self.process)


@contextmanager
def running_store(home: Path) -> Iterator[Store]:
    store = Store(home)
    try:
        yield store
    finally:
        kill(store.process)
