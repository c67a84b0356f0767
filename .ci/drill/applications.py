"""The applications. Each is one library's producer and group consumer, with a topic named after the library."""

import contextlib
import math
import os
import time

from confluent_kafka import Consumer, TopicPartition
from drill.deployment import Setup
from drill.records import PARTITIONS, History, number_of, value_of
from drill.security import client_settings
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import LIBRARIES
from harness.report import DEADLINE, until

PRELOAD_IN_FLIGHT = 1000


class Application:
    def __init__(self, setup: Setup, bootstrap: str, topic: str) -> None:
        self.topic, self.history = topic, History()
        self.security = client_settings(setup.pki.operator) if setup.pki else {}
        self.log_start = 0  # of every partition
        self.positions = [0] * PARTITIONS  # as far as consumed
        # The default batch of Java and the pure Python libraries holds one record. With few in flight, the producer itself would fall behind.
        settings = ({} if "librdkafka" in topic else {"batch.size": str(256 << 10)}) | (client_settings(setup.pki.application) if setup.pki else {})
        # Only Java's optimizing compiler uses the CPU's instructions for AES-GCM. Without it, TLS makes the application fall seconds behind.
        environment = os.environ | ({"_JAVA_OPTIONS": "-XX:TieredStopAtLevel=4"} if setup.pki else {})
        client = Client(LIBRARIES[topic], bootstrap, setup.scratch / topic, settings, environment, trace=False)
        client.consume(topic, topic, self.on_record)
        self.writer = Writer(client, topic, lambda number: Record(value_of(number), partition=number % PARTITIONS), tolerated=("error", "failed"),
                             deliveries=self.history)

    def on_record(self, partition: int, offset: int, value: str) -> None:
        self.history.consumed.add((number_of(value), partition, offset))
        self.positions[partition] = offset + 1

    @property
    def log_ends(self) -> list[int]:
        """As far as acknowledged."""
        offsets, count = self.history.offsets, len(self.history.due)
        return [next((offsets[number] + 1 for number in reversed(range(partition, count, PARTITIONS)) if number in offsets), 0)
                for partition in range(PARTITIONS)]

    def preload(self, count: int) -> None:
        self.writer.window = PRELOAD_IN_FLIGHT
        self.writer.write(count)
        self.writer.window = math.inf

    def wait_delivered(self, seconds: float) -> None:
        """Waits until the records so far have a response, and the consumer has passed them."""
        numbers = range(len(self.history.due))
        until(seconds, f"the {self.topic} producer has all responses", lambda: all(map(self.history.completed.__contains__, numbers)), pause=0.2)
        ends = self.log_ends
        until(seconds, f"the {self.topic} consumer has caught up", lambda: all(at >= end for at, end in zip(self.positions, ends, strict=True)))

    def verify_replicas(self, bootstrap: str, rack: str) -> None:
        """Reads the whole topic as a consumer in `rack`. The application's own consumer sees only the end of the leaders' logs."""
        expected = {(number % PARTITIONS, offset): number for number, offset in self.history.offsets.copy().items() if offset >= self.log_start}
        settings = {"bootstrap.servers": bootstrap, "group.id": "verifier", "enable.auto.commit": False, "client.rack": rack,
                    "fetch.queue.backoff.ms": 10, "fetch.wait.max.ms": 50, **self.security}
        deadline = time.monotonic() + DEADLINE
        with contextlib.closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(self.topic, partition, self.log_start) for partition in range(PARTITIONS)])
            while expected and time.monotonic() < deadline:
                for record in consumer.consume(100, 0.1):
                    position = record.partition(), record.offset()
                    if not record.error() and expected.get(position) == number_of(record.value().decode(errors="replace")):
                        del expected[position]
        self.history.missing_from_copy.update(expected.values())
