"""The producers of the application that is migrated. Each writes unique values until it is stopped."""

import argparse
import contextlib
import itertools
import json
import threading
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer

from harness.background import Background
from harness.java import java
from harness.process import Process
from harness.report import DEADLINE, until
from migration.clusters import ClusterClient, write_properties

ORDERS, BALANCES, PAYMENTS = "orders", "balances", "payments"
CLICKS, INVOICES = "clicks", "invoices"
PARTITIONS = 3


class JavaProgram(Process):
    def __init__(self, options: argparse.Namespace, name: str, *command: object) -> None:
        super().__init__(name, options.scratch / f"{name}.log")
        self.words = list(map(str, command))

    def command(self) -> list[str]:
        return self.words


class JavaProducer(JavaProgram):
    """Kafka's VerifiableProducer, made idempotent. Writes ORDERS."""

    def __init__(self, options: argparse.Namespace, cluster: ClusterClient, prefix: int) -> None:
        config = write_properties(options.scratch / "producer.properties", {
            "enable.idempotence": "true", "retries": 2**31 - 1, "delivery.timeout.ms": 900_000, "max.block.ms": 900_000, "compression.type": "gzip"})
        super().__init__(options, f"java-producer-{prefix}", *java(options.tools / "newest"), "-Dlog4j2.level=WARN",
                         "org.apache.kafka.tools.VerifiableProducer", "--bootstrap-server", cluster.bootstrap, "--topic", ORDERS,
                         "--throughput", 5, "--value-prefix", prefix, "--repeating-keys", 10, "--command-config", config)

    def events(self, name: str) -> list[Any]:
        return [json.loads(line) for line in self.log_text().split("\n")[:-1] if f'"name":"{name}"' in line]

    def acknowledged(self) -> list[bytes]:
        assert self.expected_end or self.alive(), self.log_tail(10)
        # Its shutdown hook can close the producer just before a last send.
        errors = [event for event in self.events("producer_send_error") if not (self.expected_end and "closed" in event["message"])]
        assert not errors, f"{self.name}: {errors[0]}"
        return [event["value"].encode() for event in self.events("producer_send_success")]


class Writer(Background):
    def __init__(self, producer: Any, prefix: int) -> None:
        super().__init__()
        self.producer, self.prefix = producer, prefix
        self.values: list[bytes] = []

    def acknowledged(self) -> list[bytes]:
        assert not self.problem, f"{type(self).__name__}: {self.problem}"
        return self.values


class IdempotentProducer(Writer):
    """librdkafka. Writes ORDERS, and updates and deletes the keys of the compacted BALANCES."""

    def __init__(self, cluster: ClusterClient, prefix: int) -> None:
        super().__init__(cluster.producer(ORDERS, {"compression.type": "lz4", "message.timeout.ms": 900_000}), prefix)
        self.balances: dict[bytes, bytes | None] = {}

    def delivered(self, error: Any, record: Any) -> None:
        assert not error, error
        if record.topic() == ORDERS:
            self.values.append(record.value())

    def work(self) -> None:
        for number in itertools.count():
            if self.stopping.wait(0.15):
                break
            # Each key is written five times, and then keeps its value or stays deleted.
            key, value = b"%d.%d" % (self.prefix, number // 5), b"%d.%d" % (self.prefix, number)
            self.balances[key] = value if number % 7 else None
            self.producer.produce(ORDERS, value, partition=number % PARTITIONS, on_delivery=self.delivered)
            self.producer.produce(BALANCES, self.balances[key], key, on_delivery=self.delivered)
            self.producer.poll(0)
        assert self.producer.flush(DEADLINE) == 0, "records are not acknowledged"


class TransactionalProducer(Writer):
    """librdkafka. Each transaction writes to all partitions of PAYMENTS, and every third is aborted."""

    def __init__(self, cluster: ClusterClient, prefix: int) -> None:
        super().__init__(cluster.transactional_producer(PAYMENTS, "payer"), prefix)
        self.hold: threading.Barrier | None = None

    @contextlib.contextmanager
    def held_open(self) -> Iterator[None]:
        """Keeps a transaction open. Its records are stored, so the previous one has all its markers."""
        hold = self.hold = threading.Barrier(2, timeout=DEADLINE)
        hold.wait()
        try:
            yield
        finally:
            self.hold = None
            hold.wait()

    def finish(self, operation: Callable[[float], None]) -> bool:
        """Whether it succeeded. Otherwise the transaction must be aborted."""
        while True:
            try:
                operation(DEADLINE)
                return True
            except KafkaException as error:
                if error.args[0].txn_requires_abort():
                    return False
                if self.stopping.is_set() or not error.args[0].retriable():
                    raise

    def work(self) -> None:
        for number in itertools.count():
            if self.stopping.wait(0.5):
                break
            values = [b"%d.%d" % (self.prefix, number * PARTITIONS + partition) for partition in range(PARTITIONS)]
            self.producer.begin_transaction()
            for partition, value in enumerate(values):
                self.producer.produce(PAYMENTS, value, partition=partition)
            self.producer.flush(DEADLINE)
            if hold := self.hold:
                hold.wait()  # held
                hold.wait()  # released
            if number % 3 and self.finish(self.producer.commit_transaction):
                self.values += values
            else:
                assert self.finish(self.producer.abort_transaction)


class UnacknowledgedProducer(Writer):
    """librdkafka with acks=0. Writes CLICKS, and takes what it has sent for stored."""

    def __init__(self, cluster: ClusterClient, prefix: int) -> None:
        super().__init__(cluster.producer(CLICKS, {"enable.idempotence": False, "acks": 0, "client.id": f"clicks-{prefix}"}), prefix)

    def work(self) -> None:
        while not self.stopping.wait(0.15):
            value = b"%d.%d" % (self.prefix, len(self.values))
            self.producer.produce(CLICKS, value)
            assert self.producer.flush(DEADLINE) == 0, "a record is not sent"
            self.values.append(value)


class Processor(Writer):
    """Copies ORDERS to INVOICES with librdkafka's defaults: it commits what it has read, whatever became of its output."""

    GROUP = "invoicing"

    def __init__(self, cluster: ClusterClient, offset_reset: str) -> None:
        super().__init__(Producer(cluster.client_settings), 0)
        self.consumer = Consumer(cluster.client_settings | {"group.id": self.GROUP, "auto.offset.reset": offset_reset})

    def work(self) -> None:
        self.consumer.subscribe([ORDERS])
        while not self.stopping.is_set():
            if (record := self.consumer.poll(0.2)) and not record.error() and (value := record.value()):
                self.producer.produce(INVOICES, value)
                self.values.append(value)
        assert self.producer.flush(DEADLINE) == 0, "records are not acknowledged"
        self.consumer.close()


def wait_for_progress(*producers: JavaProducer | Writer) -> None:
    goals = {producer: len(producer.acknowledged()) + PARTITIONS for producer in producers}

    def stalled() -> list[str]:
        return [type(producer).__name__ for producer, goal in goals.items() if len(producer.acknowledged()) < goal]
    until(DEADLINE, lambda: f"{stalled()} make progress", lambda: not stalled(), pause=0.2)
