"""Writes a topic with Confluent's and Aiven's sinks, and restores it with the source. It needs a node with a worker."""
import gzip
import json
import urllib.request

from cluster import listens, until

URL = "http://127.0.0.1:8083/connectors"


def put(name, config):
    config |= {"key.converter": "StringConverter", "value.converter": "ByteArrayConverter"}
    request = urllib.request.Request(f"{URL}/{name}/config", json.dumps(config).encode(), {"Content-Type": "application/json"}, method="PUT")
    urllib.request.urlopen(request, timeout=60).close()


def configs(store):
    """The settings of the sink, the source and Aiven's sink."""
    if store.name == "gcs":
        by_path, by_text = ({name.removesuffix(".url"): value for name, value in login.items()} for login in store.logins)
        return (by_path | {"connector.class": "GcsSinkConnector", "gcs.compression.type": "gzip"}, by_text | {"connector.class": "GcsSourceConnector"},
                by_text | {"connector.class": "io.aiven.kafka.connect.gcs.GcsSinkConnector"})
    account = {"azblob.account.name": store.account, "azblob.account.key": store.key, "azblob.container.name": "data", "store.url": store.endpoint}
    connection = {name.replace("azure.", "azure.storage."): value for name, value in store.logins[-1].items()}
    return (account | {"connector.class": "AzureBlobStorageSinkConnector", "az.compression.type": "gzip"}, account | {"connector.class": "AzureBlobStorageSourceConnector"},
            connection | {"connector.class": "AzureBlobSinkConnector"})


def check(store, ottla):
    (sink, source, template), lines, raw = configs(store), "a\nb\nZoë\nd\n", {"format.class": "ByteArrayFormat"}
    until("the worker", lambda: listens(8083))
    for topic in ("lines", "restored"):
        ottla(f"topic create {topic} -p 1")
    ottla("produce lines", lines)
    put("template", template | {"topics": "lines", "format.output.fields.value.encoding": "none"})
    put("backup", sink | raw | {"topics": "lines", "flush.size": "2"})
    names = [f"topics/lines/partition=0/lines+0+{first:010}.bin.gz" for first in (0, 2)]
    until("the sink's objects", lambda: set(names) <= set(store.sizes()), pause=0.5)
    assert b"".join(gzip.decompress(store.read(name)) for name in names).decode() == lines
    put("restore", source | raw | {"transforms": "to", "transforms.to.type": "RegexRouter", "transforms.to.regex": ".+", "transforms.to.replacement": "restored"})
    until("the restored records", lambda: ottla("consume restored") == lines, pause=0.5)
    until("the object of Aiven's sink", lambda: "lines-0-0" in store.sizes(), pause=0.5)
    assert store.read("lines-0-0").decode().split() == lines.split()
