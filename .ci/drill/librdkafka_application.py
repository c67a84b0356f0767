"""An idempotent producer and a group's consumer: librdkafka_application.py BOOTSTRAP TOPIC. applications.py has the protocol."""

import functools
import os
import sys
import threading
import time
from typing import Any

from confluent_kafka import Consumer, Producer
from drill.records import PARTITIONS, number_of, value_of


def emit(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def consume(bootstrap: str, topic: str) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "auto.offset.reset": "earliest"})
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


def main(bootstrap: str, topic: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    threading.Thread(target=consume, args=(bootstrap, topic), daemon=True).start()
    threading.Thread(target=poll, args=(producer,), daemon=True).start()
    for number in map(int, sys.stdin):
        producer.produce(topic, value_of(number), partition=number % PARTITIONS, on_delivery=functools.partial(on_delivery, number))
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
