"""python_clients.py CLIENT SERVERS MECHANISM: logs in as alice and writes one record."""
import os
import subprocess
import sys

import confluent_kafka
import kafka
from kafka.net.sasl.oauth import AbstractTokenProvider

client, servers, mechanism = sys.argv[1:]
record, protocol = f"{client} {mechanism}".encode(), "SSL" if mechanism == "MTLS" else "SASL_SSL"
login = {
    "MTLS": {"ssl.certificate.location": "alice.pem", "ssl.key.location": "alice.key"},
    "GSSAPI": {"sasl.mechanism": mechanism, "sasl.kerberos.kinit.cmd": "true"},
    "OAUTHBEARER": {"sasl.mechanism": mechanism, "sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.client.id": "alice",
                    "sasl.oauthbearer.client.secret": "secret", "sasl.oauthbearer.token.endpoint.url": os.environ["TOKEN_URL"]},
}.get(mechanism, {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": "secret"})
settings = {"bootstrap.servers": servers, "security.protocol": protocol, "ssl.ca.location": "ca.pem", "message.timeout.ms": "20000", **login}


class Tokens(AbstractTokenProvider):
    def token(self) -> str:
        return os.environ["TOKEN"]


if client == "kcat":
    subprocess.run(["kcat", "-P", "-t", "events", *(f"-X{key}={value}" for key, value in settings.items())], input=record + b"\n", check=True)
elif client == "confluent-kafka":
    producer = confluent_kafka.Producer(settings)
    producer.produce("events", record)
    sys.exit(producer.flush(15))
else:
    kafka.KafkaProducer(
        bootstrap_servers=servers, security_protocol=protocol, ssl_cafile="ca.pem", ssl_certfile="alice.pem", ssl_keyfile="alice.key",
        sasl_mechanism=None if mechanism == "MTLS" else mechanism, sasl_plain_username="alice", sasl_plain_password="secret",
        sasl_oauth_token_provider=Tokens()).send("events", record).get(20)
