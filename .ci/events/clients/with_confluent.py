"""librdkafka, through confluent-kafka 1.7 or later."""

from __future__ import annotations

import functools

from confluent_kafka import Consumer, KafkaException, Producer

from events.clients.protocol import BOOTSTRAP, Record, Sends, report, report_result, serve, start


def settings(name: str) -> dict[str, object]:
    return {"bootstrap.servers": BOOTSTRAP, "client.id": name}


def poll(name: str, producer: Producer) -> None:
    while True:
        try:
            producer.poll(1)
        except (KafkaException, SystemError) as error:  # The records that a fatal error fails are reported by later calls.
            report("error", name, repr(error))


def produce(name: str, topic: str, sends: Sends) -> None:
    def delivered(record: Record, error: object, _message: object) -> None:
        report_result(name, [record], error)

    producer = Producer(settings(name) | {"enable.idempotence": True})
    start(name, poll, producer)
    for records in sends:
        for record in records:
            try:
                producer.produce(topic, record.value, record.key, on_delivery=functools.partial(delivered, record))
            except (KafkaException, SystemError) as error:
                report_result(name, [record], error)


def transact(name: str, topic: str, sends: Sends) -> None:
    producer = Producer(settings(name) | {"transactional.id": name})
    producer.init_transactions()
    for records in sends:
        try:
            producer.begin_transaction()
            for record in records:
                producer.produce(topic, record.value, record.key)
            producer.commit_transaction()
            report_result(name, records, None)
        except KafkaException as error:
            report_result(name, records, error)
            producer.abort_transaction()


def consume(name: str, topics: list[str], _committed: bool) -> None:
    """read_committed is librdkafka's default."""
    consumer = Consumer(settings(name) | {"group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe(topics)
    while True:
        if (message := consumer.poll(1)) is None:
            continue
        if not message.error():
            report("read", name, message.value())
        elif message.error().fatal():
            raise KafkaException(message.error())
        else:
            report("error", name, message.error())


serve(produce, transact, consume)
