"""Paces the Java and librdkafka applications, and records their histories. Each has a topic of its own.

An application produces a record for each number on its standard input, and exits when that ends. It prints
`acknowledged NUMBER NANOSECONDS OFFSET`, `failed NUMBER NANOSECONDS ERROR` and `consumed NUMBER PARTITION OFFSET`.
"""

import contextlib
import pathlib
import subprocess
import sys
import threading
import time

from confluent_kafka import Consumer, TopicPartition
from drill.deployment import Setup
from drill.records import PARTITIONS, PATTERN, History, number_of
from drill.security import librdkafka_settings
from harness.java import compiled, java
from harness.report import DEADLINE, until

HERE = pathlib.Path(__file__).resolve().parent
TOPICS = ("java", "librdkafka")
PRELOAD_IN_FLIGHT = 1000


def command(setup: Setup, bootstrap: str, topic: str) -> list[str]:
    certificates = [str(setup.pki.application)] if setup.pki else []
    if topic == "librdkafka":
        return [sys.executable, str(HERE / "librdkafka_application.py"), bootstrap, topic, *certificates]
    pattern = setup.scratch / "pattern"
    pattern.write_bytes(PATTERN)
    # Only the optimizing compiler uses the CPU's instructions for AES-GCM. Without it, TLS makes the application fall seconds behind.
    options = ["-XX:TieredStopAtLevel=4"] if setup.pki else []
    program = [*java(setup.tools, compiled(setup.tools, HERE / "JavaApplication.java")), *options, "JavaApplication"]
    return [*program, bootstrap, topic, str(PARTITIONS), str(pattern), *certificates]


class Application:
    def __init__(self, setup: Setup, bootstrap: str, topic: str, preload: int) -> None:
        self.topic, self.preload, self.history = topic, preload, History()
        self.security = librdkafka_settings(setup.pki.operator) if setup.pki else {}
        self.rate = 0.0  # records per second, after the preload
        self.log_start = 0  # of every partition
        self.log_ends, self.positions = [0] * PARTITIONS, [0] * PARTITIONS  # as far as acknowledged, and as far as consumed
        self.log_path = setup.scratch / f"{topic}.log"
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(command(setup, bootstrap, topic), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.pace, self.collect)]
        for thread in self.threads:
            thread.start()

    def pace(self) -> None:
        assert self.process.stdin
        history, due = self.history, time.monotonic()
        while self.process.poll() is None:
            number = len(history.due)
            if rate := self.rate:
                due += 1 / rate
                time.sleep(max(0, due - time.monotonic()))
            else:
                due = time.monotonic()
                if number >= min(self.preload, len(history.completed) + PRELOAD_IN_FLIGHT):
                    time.sleep(0.02)
                    continue
            history.due.append(due)
            with contextlib.suppress(BrokenPipeError):  # the record then counts as failed
                self.process.stdin.write(b"%d\n" % number)
                self.process.stdin.flush()

    def collect(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            match line.decode().split():
                case ["acknowledged", number, nanoseconds, offset]:
                    self.history.offsets[int(number)] = int(offset)
                    self.history.completed[int(number)] = int(nanoseconds) / 1e9
                    self.log_ends[int(number) % PARTITIONS] = int(offset) + 1
                case ["failed", number, nanoseconds, error]:
                    self.history.failures[int(number)] = error
                    self.history.completed[int(number)] = int(nanoseconds) / 1e9
                case ["consumed", number, partition, offset]:
                    self.history.consumed.add((int(number), int(partition), int(offset)))
                    self.positions[int(partition)] = int(offset) + 1
                case _:
                    with self.log_path.open("ab") as log:
                        log.write(line)

    def wait_delivered(self, seconds: float) -> None:
        """Waits until the records so far have a response, and the consumer has passed them."""
        numbers = range(max(len(self.history.due), self.preload))
        until(seconds, f"the {self.topic} producer has all responses", lambda: all(map(self.history.completed.__contains__, numbers)), pause=0.2)
        ends = list(self.log_ends)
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
                    if not record.error() and expected.get(position := (record.partition(), record.offset())) == number_of(record.value()):
                        del expected[position]
        self.history.missing_from_copy.update(expected.values())

    def kill(self) -> None:
        self.process.kill()
        for thread in self.threads:
            thread.join(DEADLINE)
