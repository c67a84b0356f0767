"""librdkafka, through confluent-kafka 1.7 or later."""

from __future__ import annotations

import functools
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer

from harness.continuous.protocol import BOOTSTRAP, SETTINGS, Record, Sends, report, report_result, serve, start


def settings(name: str) -> dict[str, object]:
    return {"bootstrap.servers": BOOTSTRAP, "client.id": name, **SETTINGS}


def partition_of(record: Record) -> int:
    return -1 if record.partition is None else record.partition


def poll(name: str, producer: Producer) -> None:
    while True:
        try:
            producer.poll(1)
        except (KafkaException, SystemError) as error:  # The records that a fatal error fails are reported by later calls.
            report("error", name, repr(error))


def produce(name: str, topic: str, sends: Sends) -> None:
    def delivered(record: Record, error: object, message: Any) -> None:
        report_result(name, [record], error, message.offset())

    producer = Producer({"enable.idempotence": True, "error_cb": lambda error: report("error", name, error)} | settings(name))
    start(name, poll, producer)
    for _, records in sends:
        for record in records:
            try:
                producer.produce(topic, record.value, record.key, partition_of(record), on_delivery=functools.partial(delivered, record))
            except (KafkaException, SystemError) as error:
                report_result(name, [record], error)


def transact(name: str, topic: str, sends: Sends) -> None:
    producer = Producer(settings(name) | {"transactional.id": name})
    producer.init_transactions()
    for command, records in sends:
        try:
            producer.begin_transaction()
            for record in records:
                producer.produce(topic, record.value, record.key, partition_of(record))
            if command != "send":
                producer.flush()
            if command == "abort":
                raise KafkaException("aborted on request")
            if command == "hold":
                report("held", name, "-")
                next(sends)
            producer.commit_transaction()
            report_result(name, records, None)
        except KafkaException as error:
            try:
                producer.abort_transaction()
            finally:
                report_result(name, records, error)


def consume(name: str, topics: list[str], _committed: bool) -> None:
    """read_committed is librdkafka's default."""
    consumer = Consumer(settings(name) | {"group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe(topics)
    while True:
        if (message := consumer.poll(1)) is None:
            continue
        if not message.error():
            report("read", name, message.partition(), message.offset(), message.value())
        elif message.error().fatal():
            raise KafkaException(message.error())
        else:
            report("error", name, message.error())


serve(produce, transact, consume)
