"""librdkafka's clients for one cluster."""

import contextlib
import functools
import struct
import time
from collections.abc import Iterator, Sequence
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource

from harness import wire
from harness.broker import Logd
from model.deployment import PASSWORD, USER, Deployment
from model.state import Log, Pending, Record, Row, Violation

OFFSET_FETCH, SASL_HANDSHAKE, SASL_AUTHENTICATE = 9, 17, 36
# Seconds for a query that is repeated until the deadline.
ATTEMPT_TIMEOUT = 5


def row_of(message: Any) -> Row:
    return Row(message.offset(), message.key(), message.value())


class Clients:
    """Producers live across steps and faults, as an application's do."""

    def __init__(self, cluster: Deployment, codec: str) -> None:
        self.cluster, self.codec = cluster, codec
        self.producers: dict[str | None, Any] = {}  # by transactional id
        self.outdated: set[str | None] = set()  # these have the sequence numbers of a deleted topic
        self.cached_admin: tuple[list[int], Any] | None = None

    def settings(self) -> dict[str, Any]:
        return {
            "bootstrap.servers": ",".join(broker.bootstrap for broker in self.cluster.running), "log_level": 0, "enable.metrics.push": False,
            "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 20, "retry.backoff.max.ms": 200,
        }

    def producer(self, transaction: str | None) -> Any:
        if transaction not in self.producers or transaction in self.outdated:
            self.outdated.discard(transaction)
            settings = self.settings() | {"enable.idempotence": True, "compression.type": self.codec, "batch.num.messages": 4, "linger.ms": 2}
            if transaction:
                settings |= {"transactional.id": transaction, "transaction.timeout.ms": 900_000}
            self.producers[transaction] = Producer(settings)
            if transaction:
                self.producers[transaction].init_transactions(self.cluster.deadline)
        return self.producers[transaction]

    @contextlib.contextmanager
    def writing(self, log: Log, records: Sequence[Record]) -> Iterator[None]:
        """The records are in flight during the block. Then all must be acknowledged, and are added to `log`."""
        producer, reports = self.producer(records[0].transaction), {}

        def report(number: int, error: Any, message: Any) -> None:
            reports[number] = error, message.offset()

        self.cluster.wait("a partition is unknown", lambda: log.index in producer.list_topics(log.topic, ATTEMPT_TIMEOUT).topics[log.topic].partitions)
        for number, record in enumerate(records):
            timestamp = int(time.time() * 1000) - record.age_ms
            producer.produce(log.topic, record.value, record.key, log.index, timestamp=timestamp, on_delivery=functools.partial(report, number))
        yield
        if waiting := producer.flush(self.cluster.deadline):
            raise Violation("a write stalls", f"{waiting} records for {log}")
        for number, record in enumerate(records):
            error, offset = reports[number]
            if error:
                raise Violation("a write fails", f"{log}: {error}")
            log.append(offset, record)

    def write(self, log: Log, records: Sequence[Record]) -> None:
        with self.writing(log, records):
            pass

    def consumer(self, group: str, protocol: str = "classic") -> contextlib.closing[Any]:
        return contextlib.closing(Consumer(self.settings() | {
            "group.id": group, "group.protocol": protocol, "enable.auto.commit": False, "auto.offset.reset": "earliest", "check.crcs": True,
            "isolation.level": "read_committed", "enable.partition.eof": True, "fetch.wait.max.ms": 10, "fetch.error.backoff.ms": 50,
        }))

    def poll(self, consumer: Any, logs: Sequence[Log], seconds: float, limit: int | None = None) -> list[list[Row]]:
        """The rows of each log, up to their ends or to `limit` in all."""
        rows: dict[tuple[str, int], list[Row]] = {(log.topic, log.index): [] for log in logs}
        unfinished, deadline = set(rows), time.monotonic() + seconds
        while unfinished and sum(map(len, rows.values())) != limit:
            message = consumer.poll(max(0, deadline - time.monotonic()))
            if message is None:
                raise Pending("a read stalls", {partition: f"after {len(rows[partition])} records" for partition in unfinished})
            if not message.error():
                rows[message.topic(), message.partition()].append(row_of(message))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard((message.topic(), message.partition()))
            elif message.error().code() == KafkaError._BAD_MSG:
                raise Violation("a batch is corrupt", message.error())
            else:
                raise KafkaException(message.error())
        return list(rows.values())

    def read(self, logs: Sequence[Log]) -> list[tuple[Log, list[Row]]]:
        if not logs:
            return []
        with self.consumer("checker") as consumer:
            for topic in {log.topic for log in logs}:
                consumer.list_topics(topic, ATTEMPT_TIMEOUT)
            consumer.assign([TopicPartition(log.topic, log.index, OFFSET_BEGINNING) for log in logs])
            return list(zip(logs, self.poll(consumer, logs, self.cluster.deadline / 3), strict=True))

    @property
    def admin(self) -> Any:
        """A new one after each start or stop of a broker, so that no query waits for a dead one."""
        starts = [broker.starts for broker in self.cluster.running]
        if not self.cached_admin or self.cached_admin[0] != starts:
            self.cached_admin = starts, AdminClient(self.settings())
        return self.cached_admin[1]

    def committed(self, group: str) -> dict[tuple[str, int], int]:
        """By hand, because librdkafka's admin client crashes when a group's coordinator has moved."""
        for broker in self.cluster.running:
            with wire.Connection(broker.port) as connection:
                errors, offsets = fetch_offsets(connection, group)
            if not errors:
                return offsets
        raise Pending("a group has no coordinator", f"{group}: errors {errors}")

    def configs(self, kind: str, name: str) -> dict[str, str]:
        [future] = self.admin.describe_configs([ConfigResource(kind, name)], request_timeout=ATTEMPT_TIMEOUT).values()
        return {name: entry.value for name, entry in future.result().items()}

    def topic_id(self, name: str) -> str:
        """In hexadecimal, as in the bucket."""
        found = self.admin.describe_topics(TopicCollection([name]), request_timeout=ATTEMPT_TIMEOUT)[name].result().topic_id
        return struct.pack(">qq", found.get_most_significant_bits(), found.get_least_significant_bits()).hex()

    def end_offset(self, log: Log) -> int:
        def ask() -> int:
            for broker in self.cluster.running:
                with wire.Connection(broker.port) as connection:
                    error, offset = connection.list_offset(log.topic, partition=log.index)
                if not error:
                    return int(offset)
            raise Pending("a partition has no leader", log)
        return self.cluster.eventually(ask)


def fetch_offsets(connection: wire.Connection, group: str) -> tuple[set[int], dict[tuple[str, int], int]]:
    """The error codes, and all of the group's offsets."""
    connection.call_raw(wire.FIND_COORDINATOR, 0, wire.string(group))  # creates the offsets topic
    response = connection.call_raw(OFFSET_FETCH, 2, wire.string(group) + struct.pack(">i", -1))
    topics = response.array(lambda: (response.string(), response.array(lambda: (*response.unpack("iq"), response.string(), response.number("h")))))
    errors = {response.number("h"), *(error for _, partitions in topics for *_, error in partitions)}
    return errors - {0}, {(topic, index): offset for topic, partitions in topics for index, offset, *_ in partitions}


def permitted_topics(broker: Logd) -> set[str]:
    """What one broker shows to the user. A client library would choose the broker itself."""
    token = f"\0{USER}\0{PASSWORD}".encode()
    with wire.Connection(broker.port) as connection:
        connection.call_raw(SASL_HANDSHAKE, 1, wire.string("PLAIN"))
        if error := connection.call_raw(SASL_AUTHENTICATE, 0, struct.pack(">i", len(token)) + token).number("h"):
            raise Pending("the user cannot log in", f"error {error}")
        return set(connection.metadata(None)["topics"])
