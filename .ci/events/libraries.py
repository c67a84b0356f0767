"""The client libraries, what each of them runs, and how its process starts."""

import functools
import os
import pathlib
from dataclasses import dataclass

from harness import driver
from harness.java import JAVA, compiled, java

SOURCES = pathlib.Path(__file__).parent / "clients"
KAFKA, OLD_KAFKA = "kafka-4.4", "kafka-3.9"
PLAIN, TRANSACTIONS, WIDE = "plain", "transactions", "wide"


@dataclass(frozen=True)
class Library:
    name: str
    workloads: tuple[str, ...] = (PLAIN, TRANSACTIONS)
    oracle: str = KAFKA
    idempotent: bool = True
    records_per_send: int = 2


LIBRARIES = {library.name: library for library in (
    Library("java"),
    Library("franz-go"),
    Library("librdkafka", (PLAIN, TRANSACTIONS, WIDE)),
    Library("kcat", (PLAIN,)),
    Library("sarama"),
    Library("kafka-python"),
    Library("aiokafka"),
    Library("kafkajs"),
    Library("platformatic"),
    Library("kafka-go", (PLAIN,), idempotent=False),
    Library("java-2.8", oracle=OLD_KAFKA),
    Library("librdkafka-1.7", oracle=OLD_KAFKA),
)}


@functools.cache
def tools() -> pathlib.Path:
    return pathlib.Path(os.environ.get("TOOLS") or driver.install("."))


@functools.cache
def command(name: str) -> list[str]:
    """Installs the library if necessary. The bootstrap servers follow the command."""
    python = tools() / "venv/bin/python"
    words: list[object]
    match name:
        case "java":
            words = [*java(tools(), compiled(tools(), SOURCES / "EventClient.java")), "EventClient"]
        case "java-2.8":
            classes = compiled(tools(), SOURCES / "EventClient.java")
            words = [*JAVA, "-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{driver.install('events', 'java_2_8')}/*:{classes}",
                     "EventClient"]
        case "franz-go" | "sarama" | "kafka-go":
            words = [driver.install("events", "go_clients") / "client", name]
        case "kafkajs":
            words = ["node", SOURCES / "client.js", name, tools() / "js"]
        case "platformatic":
            directory = driver.install("events", name)
            words = [directory / "node/bin/node", SOURCES / "client.js", name, directory]
        case "librdkafka":
            words = [python, "-m", "events.clients.with_confluent"]
        case "librdkafka-1.7":
            words = [driver.install("events", "librdkafka_1_7") / "python/bin/python", "-m", "events.clients.with_confluent"]
        case _:
            words = [python, "-m", f"events.clients.with_{name.replace('-', '_')}"]
    return [str(word) for word in words]
