"""Java, librdkafka, franz-go, kafkajs and logctl authenticate with PLAIN, with OAUTHBEARER against a real OpenID provider, and without TLS.

The cluster has no client certificates: it is administered by its first user.
"""

import argparse
import base64
import json
import os
import pathlib
import re
import secrets
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from harness import broker as brokers
from harness.agents import Agent, Tools, b64, refused
from harness.closed import Authority
from harness.logctl import Logctl, Result, checked
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from sasl.provider import AUDIENCE, Provider, TokenProfile

ALGORITHMS = {"java": "RS256", "confluent-kafka": "ES256", "franz-go": "PS256", "kafkajs": "RS256"}
CLIENTS = list(ALGORITHMS)
SHORT_TOKEN_SECONDS = 20
OAUTH_CLIENTS = {
    **{name: TokenProfile(algorithm) for name, algorithm in ALGORITHMS.items()},
    **{f"{name}-short": TokenProfile(algorithm, SHORT_TOKEN_SECONDS) for name, algorithm in ALGORITHMS.items()},
    "other-audience": TokenProfile(audience="billing"),
}
AUTHENTICATION_FAILED = re.compile(r"(?i)authentication|invalid_token")
NOT_AUTHORIZED = re.compile(r"(?i)authori[sz]ation|not authori[sz]ed")


class Deployment:
    """Brokers with a SASL_SSL and a SASL_PLAINTEXT listener, and their identity provider."""

    def __init__(self, options: argparse.Namespace, cleanup: ExitStack) -> None:
        self.home = pathlib.Path(options.scratch)
        self.logctl_path = pathlib.Path(options.logd).parent / "logctl"
        self.tools = Tools(options.tools, options.scratch)
        self.tools.compile_java()
        self.tools.compile_go()
        self.pki = self.home / "pki"
        Authority(self.logctl_path, self.pki).run("issue", "--broker", "localhost", "--name", HOST)
        self.ca = str(self.pki / "ca.crt")
        self.provider = Provider(self.home, self.pki / "localhost", OAUTH_CLIENTS)
        cleanup.callback(self.provider.stop)
        self.password = f"pw-{secrets.token_hex(12)}"
        self.password_file = self.secret_file("password", self.password)
        self.cluster = brokers.Cluster(options.logd, options.scratch, size=options.brokers, auto_create=False)
        cleanup.callback(self.cluster.stop)
        self.plaintext_ports = [free_port() for _ in self.cluster.brokers]
        for broker, port in zip(self.cluster.brokers, self.plaintext_ports, strict=True):
            self.configure(broker, port)
        self.start()
        for name in CLIENTS:
            self.admin("user", "set", name, "--new-password-file", self.password_file)
            self.admin("acl", "allow", f"User:{name}", "--produce", f"{name}*", "--consume", f"{name}*", "--group", f"{name}*")
        self.admin("topic", "create", "forbidden")

    def start(self) -> None:
        for broker in self.cluster.brokers:
            broker.start(wait=False)
        until(DEADLINE, lambda: f"the brokers are ready:\n{self.cluster.log_tail(5)}", self.is_ready, pause=0.5)

    def is_ready(self) -> bool:
        printed_banners = all(broker.log_text().count("\n  durability ") == broker.starts for broker in self.cluster.brokers)
        return printed_banners and self.as_admin("topic", "list").returncode == 0

    def secret_file(self, name: str, text: str) -> str:
        path = self.home / name
        path.touch(0o600)
        path.write_text(text + "\n")
        return str(path)

    def configure(self, broker: brokers.Logd, plaintext_port: int) -> None:
        config = broker.home / "logd.toml"
        config.write_text(f"""
            node.data_dir = "{broker.data}"
            node.seeds = {json.dumps([f"{HOST}:{seed}" for seed in broker.seeds])}
            rpc.addr = "{HOST}:{broker.rpc}"
            log.audit_file = "{broker.home}/audit.log"
            admin.addr = "{HOST}:0"
            tls = {{ cert_file = "{self.pki}/localhost/tls.crt", key_file = "{self.pki}/localhost/tls.key", ca_file = "{self.ca}" }}
            [oauth]
            jwks = "{self.provider.issuer}/jwks"
            issuer = "{self.provider.issuer}"
            audience = ["{AUDIENCE}"]
            ca_file = "{self.ca}"
            refresh_ms = 5000
            [auth]
            mechanisms = ["SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"]
            super_users = "User:admin"
            first_user_file = "{self.secret_file("first-user", f"admin:{self.password}")}"
            [[kafka.listeners]]
            name = "external"
            addr = "{broker.bootstrap}"
            [[kafka.listeners]]
            name = "internal"
            addr = "{HOST}:{plaintext_port}"
            tls = "off"
            mechanisms = ["SCRAM-SHA-512"]
        """)
        broker.command = lambda: [broker.binary, "--config", str(config)]  # type: ignore[method-assign]

    def logctl(self, *words: str, records: str = "") -> Result:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("LOGCTL_")}
        logctl = Logctl(self.logctl_path, "--brokers", self.cluster.bootstrap, "--tls", self.ca, timeout=DEADLINE, environment=environment)
        return logctl.run(*words, given=records)

    def as_admin(self, *words: str) -> Result:
        return self.logctl("--user", "admin", "--password-file", self.password_file, *words)

    def admin(self, *words: str) -> None:
        checked(self.as_admin(*words))

    def agent(self, name: str, mechanism: str, **overrides: str) -> closing[Agent]:
        """SCRAM goes to the listener without TLS."""
        security = {"mechanism": mechanism, "user": name, "password": self.password}
        bootstrap = self.cluster.bootstrap
        if mechanism.startswith("SCRAM"):
            bootstrap = ",".join(f"{HOST}:{port}" for port in self.plaintext_ports)
        else:
            security["ca"] = self.ca
        if mechanism == "OAUTHBEARER":
            security |= {"token_url": self.provider.token_url, "password": self.provider.secret}
        return closing(self.tools.secured(security | overrides).agent(name, bootstrap))

    def token_file(self, client: str) -> str:
        credentials = base64.b64encode(f"{client}:{self.provider.secret}".encode()).decode()
        request = urllib.request.Request(self.provider.token_url, b"grant_type=client_credentials", {"Authorization": f"Basic {credentials}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=DEADLINE) as response:
            return self.secret_file(f"token-{secrets.token_hex(4)}", json.load(response)["access_token"])

    def accepts(self, token_file: str) -> bool:
        return self.logctl("--token-file", token_file, "topic", "list").returncode == 0

    def logs(self) -> str:
        return "".join(broker.log_text() + (broker.home / "audit.log").read_text() for broker in self.cluster.brokers)


def records(count: int) -> list[dict[str, object]]:
    return [{"p": number % 3, "k": None, "v": b64(b"%d" % number)} for number in range(count)]


def round_trip(deployment: Deployment, client: Agent, topic: str, count: int = 30, pace: int = 0) -> None:
    deployment.admin("topic", "create", topic, "--partitions", "3")
    sent = records(count)
    client.produce(topic, "none", sent, idempotent=True, pace=pace, timeout=2 * DEADLINE)
    received = client.read({topic: {str(partition): count // 3 for partition in range(3)}})
    assert sorted(record["v"] for record in received) == sorted(str(record["v"]) for record in sent)


def authenticates(deployment: Deployment, name: str, mechanism: str) -> None:
    with deployment.agent(name, mechanism) as client:
        round_trip(deployment, client, f"{name}.{mechanism}")
        error = refused(lambda: client.produce("forbidden", "none", records(1)), "a topic without an ACL")
        assert NOT_AUTHORIZED.search(error), error


def is_refused(deployment: Deployment, name: str, mechanism: str, **overrides: str) -> None:
    with deployment.agent(name, mechanism, **overrides) as client:
        # librdkafka reports the cause only to a producer.
        error = refused(lambda: client.produce(name, "none", records(1)) if name == "confluent-kafka" else client.topics(), "the login")
        # kafkajs takes the first step of OAUTHBEARER's failure for a success, and is disconnected at its next request.
        ignores_failure = (name, mechanism) == ("kafkajs", "OAUTHBEARER")
        assert "Closed connection" in error if ignores_failure else AUTHENTICATION_FAILED.search(error), error


def outlives_its_tokens(deployment: Deployment, name: str) -> None:
    deployment.admin("acl", "allow", f"User:{name}-short", "--produce", f"{name}*", "--consume", f"{name}*", "--group", f"{name}*")
    with deployment.agent(name, "OAUTHBEARER", user=f"{name}-short") as client:
        round_trip(deployment, client, f"{name}.short", count=30 * 3 * SHORT_TOKEN_SECONDS, pace=30)


def logctl_uses_client_credentials(deployment: Deployment) -> None:
    secret = deployment.secret_file("client-secret", deployment.provider.secret)
    grant = ["--oauth-token-url", deployment.provider.token_url, "--oauth-client-id", "java", "--oauth-client-secret-file", secret]
    deployment.admin("topic", "create", "java.logctl")
    produced = deployment.logctl(*grant, "produce", "java.logctl", records="one\n")
    assert produced.returncode == 0, produced.stderr
    assert deployment.logctl(*grant, "produce", "forbidden", records="one\n").returncode != 0


def follows_a_key_rotation(deployment: Deployment) -> None:
    old = deployment.token_file("java")
    assert deployment.accepts(old)
    deployment.provider.stop()
    deployment.provider.start()
    new = deployment.token_file("java")
    until(DEADLINE, "the new key is accepted", lambda: deployment.accepts(new), pause=1)
    until(DEADLINE, "the withdrawn key is refused", lambda: not deployment.accepts(old), pause=1)


def survives_an_outage_of_the_provider(deployment: Deployment) -> None:
    token = deployment.token_file("java")
    with deployment.agent("java", "OAUTHBEARER") as client:
        round_trip(deployment, client, "java.before")
        deployment.provider.hang()
        assert deployment.accepts(token), "cached keys must still be used"
    # Brokers start without the provider, serve passwords, and get the keys when it is back.
    deployment.cluster.stop()
    deployment.start()
    with deployment.agent("franz-go", "PLAIN") as client:
        round_trip(deployment, client, "franz-go.during")
    assert not deployment.accepts(token)
    deployment.provider.stop()
    deployment.provider.start()
    token = deployment.token_file("java")
    until(DEADLINE, "tokens are accepted again", lambda: deployment.accepts(token), pause=1)


def logs_hold_no_secret(deployment: Deployment) -> None:
    logs = deployment.logs()
    assert "audience" in logs, "the log must name why a token was refused"
    for secret in (deployment.password, deployment.provider.secret, "guessed", "eyJ"):
        assert secret not in logs, f"a broker logged {secret}"


def main() -> None:
    options = brokers.arguments(__doc__, full="also what waits for tokens to expire, and the provider's failures")
    report = Report()
    with ExitStack() as cleanup:
        deployment = Deployment(options, cleanup)

        def run(case: Callable[..., None], *arguments: str, **overrides: str) -> None:
            with report.test(" ".join([case.__name__, *arguments, *overrides.values()])):
                case(deployment, *arguments, **overrides)

        with ThreadPoolExecutor(len(CLIENTS)) as pool:
            for name in CLIENTS:
                for mechanism in ("PLAIN", "OAUTHBEARER", "SCRAM-SHA-512"):
                    pool.submit(run, authenticates, name, mechanism)
            for name in CLIENTS if options.full else ["java"]:
                pool.submit(run, is_refused, name, "PLAIN", password="guessed")
                pool.submit(run, is_refused, name, "OAUTHBEARER", user="other-audience")
            for name in CLIENTS if options.full else []:
                pool.submit(run, outlives_its_tokens, name)
        run(logctl_uses_client_credentials)
        run(logs_hold_no_secret)
        if options.full:
            run(follows_a_key_rotation)
            run(survives_an_outage_of_the_provider)
    report.finish(deployment.cluster)


if __name__ == "__main__":
    main()
