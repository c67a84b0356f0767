"""An idempotent producer and a group's consumer: librdkafka_application.py BOOTSTRAP TOPIC [TLS_DIRECTORY]. applications.py has the protocol."""

import functools
import os
import sys
import threading
import time
from typing import Any

from confluent_kafka import Consumer, Producer
from drill.records import PARTITIONS, number_of, value_of
from drill.security import librdkafka_settings


def emit(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def consume(connection: dict[str, str], topic: str) -> None:
    consumer = Consumer({**connection, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        record = consumer.poll()
        if record.error():
            print(record.error(), file=sys.stderr)
        else:
            emit(f"consumed {number_of(record.value())} {record.partition()} {record.offset()}")


def on_delivery(number: int, error: Any, record: Any) -> None:
    emit(f"failed {number} {time.monotonic_ns()} {error.name()}" if error else f"acknowledged {number} {time.monotonic_ns()} {record.offset()}")


def poll(producer: Any) -> None:
    while True:
        producer.poll(1)


def main(bootstrap: str, topic: str, certificates: str = "") -> None:
    connection = {"bootstrap.servers": bootstrap, **(librdkafka_settings(certificates) if certificates else {})}
    producer = Producer({**connection, "enable.idempotence": True})
    threading.Thread(target=consume, args=(connection, topic), daemon=True).start()
    threading.Thread(target=poll, args=(producer,), daemon=True).start()
    for number in map(int, sys.stdin):
        producer.produce(topic, value_of(number), partition=number % PARTITIONS, on_delivery=functools.partial(on_delivery, number))
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
