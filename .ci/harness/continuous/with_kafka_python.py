"""kafka-python."""

import functools
from typing import Any

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

from harness.continuous.protocol import SETTINGS, Record, Sends, python_settings, report, report_result, serve


def produce(name: str, topic: str, sends: Sends) -> None:
    def acked(record: Record, metadata: Any) -> None:
        report_result(name, [record], None, metadata.offset)

    producer = KafkaProducer(**python_settings(name), enable_idempotence=True, batch_size=int(SETTINGS.get("batch.size", 16384)))
    for _, records in sends:
        for record in records:
            try:
                future = producer.send(topic, record.value, record.key, partition=record.partition)
                future.add_callback(functools.partial(acked, record))
                future.add_errback(functools.partial(report_result, name, [record]))
            except KafkaError as error:
                report_result(name, [record], error)


def transact(name: str, topic: str, sends: Sends) -> None:
    producer = KafkaProducer(**python_settings(name), transactional_id=name)
    producer.init_transactions()
    for _, records in sends:
        try:
            producer.begin_transaction()
            for record in records:
                producer.send(topic, record.value, record.key, partition=record.partition)
            producer.commit_transaction()
            report_result(name, records, None)
        except KafkaError as error:
            report_result(name, records, error)
            producer.abort_transaction()


def consume(name: str, topics: list[str], committed: bool) -> None:
    isolation = "read_committed" if committed else "read_uncommitted"
    for message in KafkaConsumer(*topics, **python_settings(name), group_id=name, auto_offset_reset="earliest", isolation_level=isolation):
        report("read", name, message.partition, message.offset, message.value)


serve(produce, transact, consume)
