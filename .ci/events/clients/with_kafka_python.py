"""kafka-python."""

import functools

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

from events.clients.protocol import BOOTSTRAP, Record, Sends, report, report_result, serve


def produce(name: str, topic: str, sends: Sends) -> None:
    def acked(record: Record, _metadata: object) -> None:
        report_result(name, [record], None)

    producer = KafkaProducer(bootstrap_servers=BOOTSTRAP.split(","), client_id=name, enable_idempotence=True)
    for records in sends:
        for record in records:
            try:
                future = producer.send(topic, record.value, record.key)
                future.add_callback(functools.partial(acked, record))
                future.add_errback(functools.partial(report_result, name, [record]))
            except KafkaError as error:
                report_result(name, [record], error)


def transact(name: str, topic: str, sends: Sends) -> None:
    producer = KafkaProducer(bootstrap_servers=BOOTSTRAP.split(","), client_id=name, transactional_id=name)
    producer.init_transactions()
    for records in sends:
        try:
            producer.begin_transaction()
            for record in records:
                producer.send(topic, record.value, record.key)
            producer.commit_transaction()
            report_result(name, records, None)
        except KafkaError as error:
            report_result(name, records, error)
            producer.abort_transaction()


def consume(name: str, topics: list[str], committed: bool) -> None:
    isolation = "read_committed" if committed else "read_uncommitted"
    for message in KafkaConsumer(*topics, bootstrap_servers=BOOTSTRAP.split(","), client_id=name, group_id=name, auto_offset_reset="earliest",
                                 isolation_level=isolation):
        report("read", name, message.value)


serve(produce, transact, consume)
