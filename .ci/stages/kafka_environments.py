"""Runs the environment of each compose file in docker/from-kafka with logd processes, and uses every listener with librdkafka.

There is no container engine: each service gets the image's variables and its own, with every address moved to a free
loopback port. `logd config check` sees the variables with their wildcard addresses.
"""

import contextlib
import re
import secrets
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from harness import broker as brokers
from harness.ports import free_port
from harness.report import DEADLINE, Report, until
from stages.containers import DOCKER, settings

Variables = dict[str, str]

PASSWORDS = {name: secrets.token_hex(12) for name in ("ALICE_PASSWORD", "BOB_PASSWORD", "STORE_PASSWORD")}
# What every file sets, each in its own way.
PARTITIONS, RETENTION_MS = 3, "259200000"
BITNAMI_MECHANISMS = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"


@dataclass
class Node:
    name: str
    environment: Variables
    home: Path

    def kafka_variable(self, name: str, default: str = "") -> str:
        return self.environment.get(f"KAFKA_CFG_{name}", self.environment.get(f"KAFKA_{name}", default))

    def advertised(self) -> Variables:
        return dict(item.split("://") for item in self.kafka_variable("ADVERTISED_LISTENERS").split(",") if item)


def make_stores(folder: Path) -> None:
    """A CA, and PKCS#12 stores as keytool and openssl write them."""
    password = PASSWORDS["STORE_PASSWORD"]
    new_key = "openssl req -x509 -days 90 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    for line in (
        f"{new_key} -subj /CN=ca -keyout ca.key -out ca.crt",
        f"{new_key} -subj /CN=kafka -keyout kafka.key -out kafka.crt -CA ca.crt -CAkey ca.key"
        " -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost,DNS:kafka-1,DNS:kafka-2,DNS:kafka-3",
        f"openssl pkcs12 -export -in kafka.crt -inkey kafka.key -certfile ca.crt -out keystore.p12 -passout pass:{password}",
        f"keytool -importcert -noprompt -file ca.crt -keystore truststore.p12 -storetype PKCS12 -storepass {password}",
    ):
        subprocess.run(line.split(), cwd=folder, check=True, capture_output=True, timeout=DEADLINE)


def environments(file: Path, stores: Path) -> dict[str, Variables]:
    """The variables of each service, after Compose's interpolation."""
    image = settings((DOCKER / "Dockerfile").read_text())
    found = {}
    for name, service in yaml.safe_load(file.read_text())["services"].items():
        given = service["environment"]
        pairs = given.items() if isinstance(given, dict) else (line.split("=", 1) for line in given)
        found[name] = dict(image)
        for variable, value in pairs:
            text = re.sub(r"\$\{(\w+):\?\}", lambda match: PASSWORDS[match[1]], str(value))
            found[name][variable] = text.replace("$$", "$").replace("/etc/kafka/secrets", str(stores))
    return found


def is_bind_list(variable: str) -> bool:
    return variable in ("KAFKA_LISTENERS", "KAFKA_CFG_LISTENERS")


def on_loopback(services: dict[str, Variables], home: Path) -> list[Node]:
    ports: dict[tuple[str, str], int] = {}

    def moved(service: str, variable: str, value: str) -> str:
        def address(match: re.Match[str]) -> str:
            owner = match[2] if match[2] in services else service
            port = ports.setdefault((owner, match[3]), free_port())
            return f"{match[1]}{'127.0.0.1' if is_bind_list(variable) else 'localhost'}:{port}"

        return re.sub(r"(://|@)([\w.-]*):(\d+)", address, value)

    nodes = []
    for name, variables in services.items():
        node = Node(name, {variable: moved(name, variable, value) for variable, value in variables.items()}, home / name)
        node.home.mkdir()
        node.environment["LOGD_NODE__DATA_DIR"] = str(node.home / "data")
        node.environment["LOGD_ADMIN__ADDR"] = f"127.0.0.1:{free_port()}"
        nodes.append(node)
    return nodes


def output(line: list[str], environment: Variables) -> str:
    done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=DEADLINE)
    assert done.returncode == 0, f"{line}: {done.stderr}"
    return done.stdout + done.stderr


def check_as_written(logd: str, services: dict[str, Variables]) -> None:
    for name, variables in services.items():
        # Only a container can resolve its own name.
        given = {variable: value.replace(f"//{name}:", "//:") if is_bind_list(variable) else value for variable, value in variables.items()}
        assert "no equivalent" not in output([logd, "config", "check"], given)
        assert_no_password("config print", output([logd, "config", "print", "--effective"], given).encode())


def assert_no_password(where: str, contents: bytes) -> None:
    leaked = [name for name, password in PASSWORDS.items() if password.encode() in contents]
    assert not leaked, f"{where} contains {leaked}"


def is_ready(node: Node, process: subprocess.Popen[bytes]) -> bool:
    assert process.poll() is None, f"{node.name} exited: {(node.home / 'log').read_text()[-500:]}"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return bool(direct.open(f"http://{node.environment['LOGD_ADMIN__ADDR']}/readyz", timeout=5).status == 200)
    except OSError:
        return False


@contextlib.contextmanager
def running(logd: str, nodes: list[Node]) -> Iterator[None]:
    processes = []
    try:
        for node in nodes:
            with (node.home / "log").open("ab") as log:
                processes.append(subprocess.Popen([logd], env=node.environment, stdout=log, stderr=log))
        until(DEADLINE, "all nodes are ready", lambda: all(map(is_ready, nodes, processes, strict=True)))
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def client_settings(node: Node, stores: Path) -> Iterator[tuple[str, Variables]]:
    """librdkafka's settings for each listener and mechanism."""
    protocols = dict(item.split(":") for item in node.kafka_variable("LISTENER_SECURITY_PROTOCOL_MAP").split(","))
    for listener, address in node.advertised().items():
        protocol = protocols[listener]
        client = {"bootstrap.servers": address, "security.protocol": protocol, "broker.address.family": "v4", "log_level": "0"}
        if protocol.endswith("SSL"):
            client["ssl.ca.location"] = str(stores / "ca.crt")
        if protocol == "SSL":
            client |= {"ssl.keystore.location": str(stores / "keystore.p12"), "ssl.keystore.password": PASSWORDS["STORE_PASSWORD"]}
        if not protocol.startswith("SASL"):
            yield listener, client
            continue
        for mechanism in node.kafka_variable("SASL_ENABLED_MECHANISMS", BITNAMI_MECHANISMS).split(","):
            yield listener, client | {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": PASSWORDS["ALICE_PASSWORD"]}


def exchange(client: Variables, topic: str) -> None:
    """Produces a record to each partition, and consumes them."""
    producer = Producer({**client, "enable.idempotence": True})
    for partition in range(PARTITIONS):
        producer.produce(topic, str(partition), partition=partition)
    assert producer.flush(DEADLINE) == 0
    consumer = Consumer({**client, "group.id": topic, "enable.auto.commit": False, "fetch.wait.max.ms": 20})
    try:
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
        values = sorted(record.value() for record in consumer.consume(PARTITIONS, DEADLINE))
    finally:
        consumer.close()
    assert values == [str(partition).encode() for partition in range(PARTITIONS)], values


def check_listener(nodes: list[Node], listener: str, client: Variables, topic: str) -> None:
    admin = AdminClient(client)
    expected = {node.advertised()[listener] for node in nodes}
    until(DEADLINE, f"the brokers are {expected}", lambda: {f"{b.host}:{b.port}" for b in admin.list_topics(timeout=DEADLINE).brokers.values()} == expected)
    admin.create_topics([NewTopic(topic)])[topic].result(DEADLINE)
    exchange(client, topic)
    # Any broker may answer, and one that leads no partition can lag behind.
    metadata = until(DEADLINE, f"{topic} is listed", lambda: topic in (listed := admin.list_topics(timeout=DEADLINE)).topics and listed)
    assert [len(p.replicas) for p in metadata.topics[topic].partitions.values()] == [len(nodes)] * PARTITIONS

    def describe(kind: str, name: str) -> Variables:
        [answer] = admin.describe_configs([ConfigResource(kind, name)]).values()
        return {key: entry.value for key, entry in answer.result(DEADLINE).items()}

    assert describe("topic", topic)["retention.ms"] == RETENTION_MS
    assert_no_password("DescribeConfigs", str(describe("broker", str(min(metadata.brokers)))).encode())


def check_wrong_password(client: Variables) -> None:
    errors: list[Any] = []
    producer = Producer({**client, "sasl.password": "wrong", "error_cb": errors.append})

    def is_refused() -> bool:
        producer.poll(0.05)
        return any(error.code() == KafkaError._AUTHENTICATION for error in errors)

    until(DEADLINE, lambda: f"the login is refused: {errors}", is_refused)


def check_logctl(logd: str, client: Variables, topic: str, home: Path) -> None:
    """logctl works with librdkafka's settings."""
    with tempfile.NamedTemporaryFile("w", dir=home) as file:
        file.write("".join(f"{name}={value}\n" for name, value in client.items()))
        file.flush()
        assert topic in output([str(Path(logd).with_name("logctl")), "--command-config", file.name, "topic", "list"], {})


def check(logd: str, file: Path, stores: Path, home: Path) -> None:
    services = environments(file, stores)
    check_as_written(logd, services)
    nodes = on_loopback(services, home)
    with running(logd, nodes):
        for number, (listener, client) in enumerate(client_settings(nodes[0], stores)):
            check_listener(nodes, listener, client, f"topic-{number}")
            check_logctl(logd, client, f"topic-{number}", home)
            if "sasl.password" in client:
                check_wrong_password(client)
    for path in home.rglob("*"):
        if path.is_file():
            assert_no_password(str(path), path.read_bytes())


def main() -> None:
    options = brokers.arguments(__doc__)
    report = Report()
    stores = Path(tempfile.mkdtemp(prefix="stores-", dir=options.scratch))
    make_stores(stores)

    def run(file: Path) -> None:
        with report.test(f"kafka-environments/{file.stem}"):
            check(options.logd, file, stores, Path(tempfile.mkdtemp(prefix=f"{file.stem}-", dir=options.scratch)))

    # The clients mostly wait.
    with ThreadPoolExecutor(max_workers=5) as pool:
        list(pool.map(run, [file for file in sorted((DOCKER / "from-kafka").glob("*.yaml")) if options.only in file.stem]))
    report.finish()


if __name__ == "__main__":
    main()
