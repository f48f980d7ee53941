"""An empty bucket named `data` in each cloud. `logins` are settings that give access, under Aiven's names, and `wrong` ones do not."""
import base64
import datetime
import json

from azure.storage.blob import ContainerClient, generate_container_sas
from cluster import listens, start, until
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from gcs_mock import Bucket


class Azure:
    name, account, key, endpoint = "azure", "shop", base64.b64encode(b"test" * 16).decode(), "http://127.0.0.1:10000/shop"

    def __init__(self, home):
        options = ["--blobHost", "127.0.0.1", "--inMemoryPersistence", "--skipApiVersionCheck", "--disableTelemetry"]
        start(["env", f"AZURITE_ACCOUNTS={self.account}:{self.key}", "azurite-blob", *options], home / "azurite.log")
        until("Azurite", lambda: listens(10000), pause=0.2)
        connection = f"AccountName={self.account};AccountKey={self.key};BlobEndpoint={self.endpoint}"
        self.container = ContainerClient.from_connection_string(connection, "data")
        self.container.create_container()
        token = generate_container_sas(self.account, "data", self.key, permission="racwdl", expiry=datetime.datetime.now(datetime.UTC) + datetime.timedelta(1))
        place = {"azure.container.name": "data", "azure.endpoint.url": self.endpoint, "azure.account.name": self.account}
        self.logins = [place | {"azure.account.key": self.key}, place | {"azure.sas.token": token}, {"azure.container.name": "data", "azure.connection.string": connection}]
        self.wrong = place | {"azure.account.key": "d3Jvbmc="}

    def sizes(self):
        return {blob.name: blob.size for blob in self.container.list_blobs()}

    def read(self, name):
        return self.container.download_blob(name).readall()


def service_account(key):
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return json.dumps({"type": "service_account", "private_key": pem.decode(), "private_key_id": "1", "client_email": "a@example.test"})


class Gcs:
    name = "gcs"

    def __init__(self, home):
        key, other = (rsa.generate_private_key(65537, 2048) for _ in range(2))
        self.bucket = Bucket("data", key.public_key())
        self.endpoint = f"http://127.0.0.1:{self.bucket.server_port}"
        (home / "key.json").write_text(service_account(key), "utf-16")
        place = {"gcs.bucket.name": "data", "gcs.endpoint.url": self.endpoint}
        self.logins = [place | {"gcs.credentials.path": str(home / "key.json")}, place | {"gcs.credentials.json": service_account(key)}]
        self.wrong = place | {"gcs.credentials.json": service_account(other)}

    def sizes(self):
        return {name: len(stored.data) for name, stored in dict(self.bucket.objects).items()}

    def read(self, name):
        return self.bucket.objects[name].data
