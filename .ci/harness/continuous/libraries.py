"""The table of client libraries. The client events, the drill, migration and Kerberos each run the rows that have the features they need."""

import functools
import os
import pathlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from harness import driver
from harness.java import JVM_OPTIONS, compiled, java

HERE = pathlib.Path(__file__).resolve().parent
SCRAM, GSSAPI = "SCRAM", "GSSAPI"


@dataclass(frozen=True)
class Library:
    name: str
    command: Callable[[], Sequence[object]]  # installs the library if necessary
    mechanisms: tuple[str, ...] = (SCRAM,)
    idempotent: bool = True
    transactions: bool = True
    exact: bool = True  # By default, it neither fails, loses nor repeats a record when leaders move. Only such a client must handle partitions and offsets.
    is_old: bool = False  # It predates Kafka 4.
    settings: Mapping[str, object] = field(default_factory=dict)


@functools.cache
def tools() -> pathlib.Path:
    return pathlib.Path(os.environ.get("TOOLS") or driver.install("."))


@functools.cache
def installed(name: str) -> pathlib.Path:
    return driver.install("harness/continuous", name)


def java_client() -> list[str]:
    return [*java(tools(), compiled(tools(), HERE / "ContinuousClient.java")), "-Dlog4j2.level=WARN", "ContinuousClient"]


def old_java_client() -> list[str]:
    home = installed("java_2_8")
    path = f"{home}/*:{compiled(tools(), HERE / 'ContinuousClient.java', release=21)}"
    return [f"{home}/jdk/bin/java", *JVM_OPTIONS, "-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", path, "ContinuousClient"]


def go_client(name: str) -> list[object]:
    return [installed("go_clients") / "client", name]


def python_client(name: str, environment: pathlib.Path | None = None) -> list[object]:
    return [(environment or tools() / "venv") / "bin/python", "-m", f"harness.continuous.with_{name}"]


LIBRARIES = {library.name: library for library in (
    Library("java", java_client, (SCRAM, GSSAPI)),
    Library("franz-go", lambda: go_client("franz-go"), (SCRAM, GSSAPI)),
    # The wheels of confluent-kafka have no GSSAPI, whereas Debian's librdkafka in kcat has. Before 2.6.1, librdkafka's SCRAM nonce is invalid.
    Library("librdkafka", lambda: python_client("confluent")),
    Library("kcat", lambda: python_client("kcat"), (GSSAPI,), transactions=False, exact=False),
    Library("sarama", lambda: go_client("sarama"), (SCRAM, GSSAPI), exact=False),
    Library("kafka-python", lambda: python_client("kafka_python")),
    Library("aiokafka", lambda: python_client("aiokafka")),
    Library("kafkajs", lambda: ["node", HERE / "client.js", "kafkajs", tools() / "js"], exact=False),
    Library("platformatic", lambda: ["node", HERE / "client.js", "platformatic", installed("platformatic")], exact=False),
    Library("kafka-go", lambda: go_client("kafka-go"), idempotent=False, transactions=False, exact=False),
    Library("java-2.8", old_java_client, (SCRAM, GSSAPI), is_old=True),
    Library("librdkafka-1.7", lambda: python_client("confluent", installed("librdkafka_1_7") / "python"), (), is_old=True),
)}


def with_mechanism(mechanism: str) -> list[Library]:
    return [library for library in LIBRARIES.values() if mechanism in library.mechanisms]
