"""Secured nodes of Ottla or Apache Kafka on loopback, with a KDC and an OAuth identity provider."""
import base64
import json
import os
import subprocess
import sys
import threading
import time
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "lib"))
from cluster import Node, Wrong, jars, listens, program, run, start, until

OTTLA = program()
MODULES = "org.apache.kafka.common.security"
PLAIN, SCRAM = f"{MODULES}.plain.PlainLoginModule", f"{MODULES}.scram.ScramLoginModule"
OAUTH = f"{MODULES}.oauthbearer.OAuthBearer"
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"]
Settings = dict[str, str]
wait = partial(until, pause=0.2, retry=(OSError, Wrong))


def java(*arguments: str) -> list[str]:
    return ["java", "-Xmx1g", *os.environ.get("KAFKA_OPTS", "").split(), "-cp", jars(), *arguments]


def write(name: str, settings: Settings) -> str:
    Path(name).write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return name


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token(subject: str) -> str:
    claims = {"sub": subject, "iss": "test", "aud": "kafka", "iat": int(time.time()), "exp": int(time.time()) + 3600}
    message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    return f"{message}.{encode(subprocess.check_output(['openssl', 'dgst', '-sha256', '-sign', 'ca.key'], input=message.encode()))}"


class IdentityProvider(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", "ca.key", "-noout", "-modulus").split("=")[1])
        self.respond(200, {"keys": [{"kty": "RSA", "kid": "1", "n": encode(modulus), "e": "AQAB"}]})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        user, secret = base64.b64decode(self.headers["Authorization"].split()[1]).decode().split(":")
        self.respond(*((200, {"access_token": token(user)}) if secret == "secret" else (401, {})))

    def respond(self, status: int, body: object) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class Rig:
    """Works in the current directory. Node N has the ports `port + 10 * N` (SASL_SSL), +1 (controller) and +2 (mutual TLS)."""

    def __init__(self, nodes: int = 1) -> None:
        self.port = 19500
        self.nodes = range(1, nodes + 1)
        self.servers = ",".join(f"localhost:{self.port + 10 * node}" for node in self.nodes)
        self.provider = f"http://127.0.0.1:{self.port + 1}/"
        self.extra: Settings = {}
        run("bash", HERE / "certificates.sh")
        Path("server.jaas").write_text(f'KafkaServer {{\n  {SCRAM} required username="admin" password="secret";\n}};\n')
        os.environ["KAFKA_OPTS"] = "-Djava.security.auth.login.config=server.jaas"

    def enable_all_mechanisms(self) -> None:
        provider = ThreadingHTTPServer(("127.0.0.1", self.port + 1), IdentityProvider)
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        here, kdc = Path.cwd(), f"127.0.0.1:{self.port}"
        Path("krb5.conf").write_text(
            "[libdefaults]\ndefault_realm = TEST\ndns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\n"
            f"dns_lookup_kdc = false\n[realms]\nTEST = {{\nkdc = {kdc}\nkdc_listen = {kdc}\nkdc_tcp_listen = {kdc}\n"
            f"database_name = {here}/kdc\nkey_stash_file = {here}/stash\n}}\n")
        os.environ.update(KRB5_CONFIG=f"{here}/krb5.conf", KRB5_KDC_PROFILE=f"{here}/krb5.conf", KRB5CCNAME=f"FILE:{here}/cache")
        os.environ["KAFKA_OPTS"] += f" -Djava.security.krb5.conf=krb5.conf -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.provider}"
        run("kdb5_util", "create", "-s", "-P", "secret")
        run("kadmin.local", given="addprinc -randkey kafka/localhost\nktadd -k node.keytab kafka/localhost\n"
            "addprinc -randkey +requires_preauth alice\nktadd -k alice.keytab alice\n")
        start(["krb5kdc", "-n"], Path("kdc.log"))
        wait("the KDC", lambda: listens(self.port))
        run("kinit", "-kt", "alice.keytab", "alice")
        self.extra |= {
            "sasl.enabled.mechanisms": ",".join(MECHANISMS), "sasl.kerberos.service.name": "kafka",
            "listener.name.client.plain.sasl.jaas.config": f'{PLAIN} required user_alice="secret";',
            "listener.name.client.gssapi.sasl.jaas.config": kerberos("node", "kafka/localhost"),
            "listener.name.client.oauthbearer.sasl.jaas.config": f"{OAUTH}LoginModule required;",
            "listener.name.client.oauthbearer.sasl.server.callback.handler.class": f"{OAUTH}ValidatorCallbackHandler",
            "sasl.oauthbearer.jwks.endpoint.url": self.provider, "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.expected.issuer": "test", "delegation.token.secret.key": "secret"}

    def start(self, node: int, is_apache: bool) -> Node:
        port, factor = self.port + 10 * node, str(len(self.nodes))
        file = write(f"{node}.properties", {
            "node.id": str(node), "process.roles": "broker,controller", "log.dirs": f"data-{node}",
            "listeners": f"CLIENT://localhost:{port},CONTROLLER://localhost:{port + 1},SSL://localhost:{port + 2}",
            "listener.security.protocol.map": "CLIENT:SASL_SSL,CONTROLLER:SASL_SSL,SSL:SSL",
            "controller.quorum.voters": ",".join(f"{one}@localhost:{self.port + 10 * one + 1}" for one in self.nodes),
            "controller.listener.names": "CONTROLLER", "inter.broker.listener.name": "CLIENT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512", "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "listener.name.controller.sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": f'{PLAIN} required username="admin" password="c" user_admin="c";',
            "ssl.keystore.location": "node.jks", "ssl.keystore.password": "secret", "ssl.key.password": "secret2",
            "ssl.truststore.location": "trust.jks", "ssl.truststore.password": "secret",
            "listener.name.ssl.ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^.*CN=([^,]+),.*$/$1/L,DEFAULT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin",
            "default.replication.factor": factor, "offsets.topic.replication.factor": factor, "offsets.topic.num.partitions": "3",
            "group.initial.rebalance.delay.ms": "0", "ottla.http.address": "127.0.0.1:0", **self.extra})
        server = Node(Path(file), ottla=java() if is_apache else OTTLA)
        if not Path(f"data-{node}").exists():
            users = [f"--add-scram=SCRAM-SHA-{bits}=[name={user},password=secret]" for user in ("admin", "alice") for bits in (256, 512)]
            server.format("--release-version=4.3", "--feature=share.version=0", "--feature=streams.version=0", *users)
        return server.start()

    def client(self, mechanism: str = "SCRAM-SHA-512", user: str = "alice") -> Settings:
        common = {"bootstrap.servers": self.servers, "ssl.truststore.location": "trust.jks", "ssl.truststore.password": "secret"}
        if mechanism == "MTLS":
            return {**common, "bootstrap.servers": f"localhost:{self.port + 12}", "security.protocol": "SSL",
                    "ssl.keystore.location": "alice.p12", "ssl.keystore.password": "secret"}
        login = {"sasl.jaas.config": f'{PLAIN if mechanism == "PLAIN" else SCRAM} required username="{user}" password="secret";'}
        if mechanism == "GSSAPI":
            login = {"sasl.jaas.config": kerberos(user, user), "sasl.kerberos.service.name": "kafka"}
        if mechanism == "OAUTHBEARER":
            login = {"sasl.jaas.config": f'{OAUTH}LoginModule required clientId="{user}" clientSecret="secret";',
                     "sasl.login.callback.handler.class": f"{OAUTH}LoginCallbackHandler", "sasl.oauthbearer.token.endpoint.url": self.provider}
        return {**common, "security.protocol": "SASL_SSL", "sasl.mechanism": mechanism, **login}

    def admin(self, line: str) -> str:
        return run(OTTLA, *line.split(), "--command-config", write("admin.properties", self.client(user="admin")))

    def prepare_topic(self, partitions: int = 1) -> None:
        """Creates the topic `events`, which only alice may use."""
        wait("the cluster", lambda: self.admin(f"kafka-topics --create --topic events --partitions {partitions}"))
        self.admin("kafka-acls --add --allow-principal User:alice --producer --consumer --topic events --group *")
        time.sleep(1)


def kerberos(keytab: str, principal: str) -> str:
    return f'com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab="{keytab}.keytab" principal="{principal}@TEST";'
