"""The acknowledged records that must be readable, and a stock consumer that reads them."""

import collections
import contextlib
import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from harness.report import DEADLINE, until
from soak.client import Partition

ABORTED = b"aborted"


class ExpectedRecords:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.values: dict[Partition, dict[int, bytes]] = collections.defaultdict(dict)
        self.verified = 0

    def add(self, partition: Partition, offset: int, value: bytes) -> None:
        with self.lock:
            assert offset not in self.values[partition], f"{partition}: offset {offset} was acknowledged twice"
            self.values[partition][offset] = value

    def release(self, partition: Partition, below: int) -> None:
        """The brokers may now delete the records below this offset."""
        with self.lock:
            self.values[partition] = {offset: value for offset, value in self.values[partition].items() if offset >= below}

    def verify(self, bootstrap: str) -> None:
        """Nothing may be written meanwhile."""
        missing = {partition: dict(values) for partition, values in self.values.items()}
        unfinished = set(missing)
        config = {"bootstrap.servers": bootstrap, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                  "isolation.level": "read_committed", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 20, "log_level": 2}

        def has_read_all() -> bool:
            for record in consumer.consume(10_000, 0.05):
                partition, offset, error = (record.topic(), record.partition()), record.offset(), record.error()
                if error:
                    assert error.code() == KafkaError._PARTITION_EOF, f"{partition}: {error}"
                    if offset > max(missing[partition], default=-1):
                        unfinished.discard(partition)
                    continue
                assert record.value() != ABORTED, f"{partition}: the aborted record at offset {offset} is readable"
                if offset in missing[partition]:
                    assert missing[partition].pop(offset) == record.value(), f"{partition}: the record at offset {offset} has changed"
                    self.verified += 1
            return not unfinished

        with contextlib.closing(Consumer(config)) as consumer:
            consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in missing])
            until(DEADLINE, lambda: f"{sorted(unfinished)} are readable up to their last acknowledged record", has_read_all, pause=0)
        for partition, values in missing.items():
            assert not values, f"{partition}: {len(values)} acknowledged records are lost, from offset {min(values)} on"
