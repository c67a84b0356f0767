"""Makes Kafka write logs that are hard to mirror, and compares a topic with its mirror."""

import dataclasses
import itertools
import struct
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from confluent_kafka import TopicPartition

from harness.agents import CODECS
from harness.report import DEADLINE, until
from harness.wire import Reader, batch, crc32c, whole_batches
from migration.clusters import EARLIEST, ClusterClient, Target, complete, send, wait_equal

HEADER_BYTES, MARKER_BYTES = 61, 78
DAY_MS = 86_400_000


@dataclasses.dataclass
class Batch:
    base: int
    end: int
    records: int
    codec: str
    is_marker: bool
    data: bytes

    @classmethod
    def parse(cls, data: bytes) -> Batch:
        base, crc, attributes, last_delta, records = struct.unpack_from(">q9xIhi30xi", data)
        assert crc == crc32c(data[21:]), f"the batch at offset {base} has a wrong CRC"
        return cls(base, base + last_delta + 1, records, CODECS[attributes & 7], bool(attributes & 0x20), data)

    def outcome(self) -> tuple[int, bytes, bytes, bytes]:
        """A marker's offset, leader epoch, producer and key."""
        record = Reader(self.data[HEADER_BYTES:])
        record.varint(), record.take(1), record.varint(), record.varint()
        return self.base, self.data[12:16], self.data[43:53], record.varint_bytes()


def batches(cluster: ClusterClient, topic: str, partition: int = 0) -> list[Batch]:
    found: list[Batch] = []
    start, end = cluster.offset(topic, partition, EARLIEST), cluster.offset(topic, partition)

    def fetch_more() -> bool:
        found.extend(Batch.parse(data) for _, data in whole_batches(cluster.fetch(topic, partition, found[-1].end if found else start)))
        return bool(found) and found[-1].end >= end
    until(DEADLINE, f"{topic}/{partition} is fetched up to offset {end}", fetch_more, pause=0)
    return found


def assert_same(what: str, expected: Sequence[object], actual: Sequence[object]) -> None:
    assert expected, f"{what}: there is nothing to compare"
    for wanted, got in itertools.zip_longest(expected, actual):
        assert got == wanted, f"{what}: got {got!r:.280} instead of {wanted!r:.280}"


def contents(records: Iterable[Any]) -> list[object]:
    return [(each.partition(), each.offset(), each.timestamp(), each.key(), each.value(), each.headers()) for each in records]


def compare(source: ClusterClient, target: Target, topic: str) -> None:
    """For a topic that neither side changes: the offsets, the bytes of each batch, and the records in both isolation levels."""
    target.catch_up(source, topic)
    wait_equal(f"the start of {topic}", lambda: target.offsets(topic, EARLIEST), source.offsets(topic, EARLIEST))
    for partition in source.partitions(topic):
        original, copy = batches(source, topic, partition), batches(target, topic, partition)
        # logd re-encodes the markers that Kafka's cleaner has rewritten. It does not serve batches without records.
        rewritten = {each.base for each in original if each.is_marker and len(each.data) != MARKER_BYTES}
        emptied = {each.base for each in original if not each.records}
        assert_same(f"{topic}/{partition}", *([each.outcome() if each.base in rewritten else each for each in side
                                              if each.base not in emptied] for side in (original, copy)))
    for isolation in ("read_committed", "read_uncommitted"):
        assert_same(f"{topic}, {isolation}", contents(source.read(topic, isolation)), contents(target.read(topic, isolation)))


def write_codecs(source: ClusterClient, topic: str) -> None:
    source.create(topic)
    for codec in CODECS:
        send(source.producer(topic, {"compression.type": codec}), topic, range(50))
    assert {each.codec for each in batches(source, topic)} == set(CODECS)


def write_trimmed(source: ClusterClient, topic: str) -> None:
    """Five batches of ten records; the log starts inside the second."""
    source.create(topic)
    for _ in range(5):
        source.ask_leader(topic, 0, lambda leader: leader.produce(topic, batch([b"%d" % n for n in range(10)])))
    trim(source, topic, 13)


def trim(source: ClusterClient, topic: str, offset: int) -> None:
    source.admin.list_topics(topic, DEADLINE)
    complete(source.admin.delete_records([TopicPartition(topic, 0, offset)]))
    assert 0 < batches(source, topic)[0].base < source.offset(topic, 0, EARLIEST) == offset
    # Until then a kill would move Kafka's log start back.
    wait_for_checkpoint(source, "log-start-offset-checkpoint", topic, offset)


def wait_for_checkpoint(source: ClusterClient, name: str, topic: str, offset: int) -> None:
    path = source.brokers[0].data / name
    until(DEADLINE, f"{name} has offset {offset} for {topic}", lambda: f"{topic} 0 {offset}" in path.read_text().splitlines())


def write_compacted(source: ClusterClient, topic: str) -> None:
    """Runs Kafka's cleaner until the log has gaps, thinned batches, and emptied and rewritten markers. Then compaction stops."""
    source.create(topic, 1, {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 1})
    plain = source.producer(topic, {"compression.type": "zstd", "linger.ms": 1000})

    def write_transactions(name: str) -> None:
        producer = source.transactional_producer(topic, name)
        for keys, finish in ([name], producer.commit_transaction), (["aborted"], producer.abort_transaction), (range(9), producer.commit_transaction):
            producer.begin_transaction()
            send(producer, topic, keys)
            finish(DEADLINE)
        # Kafka writes a marker after it has acknowledged the commit.
        until(DEADLINE, "the last marker is written", lambda: batches(source, topic)[-1].is_marker)

    def clean(wanted: Callable[[Batch], bool]) -> bool:
        send(plain, topic, range(20))
        send(plain, topic, range(1, 20, 2))
        time.sleep(0.15)  # longer than segment.ms, so that the next record starts a segment
        send(plain, topic, ["last"])
        wait_for_checkpoint(source, "cleaner-offset-checkpoint", topic, source.offset(topic, 0) - 1)
        log = batches(source, topic)
        return any(map(wanted, log)) and any(0 < each.records < each.end - each.base for each in log)

    # Kafka removes an expired marker, but keeps it as an empty batch if it began its producer's current epoch.
    fenced = source.transactional_producer(topic, "fenced")
    fenced.begin_transaction()
    send(fenced, topic, ["fenced"])
    source.transactional_producer(topic, "fenced")
    write_transactions("removed")
    until(DEADLINE, "a marker is emptied", lambda: clean(lambda each: each.is_marker and not each.records))
    source.configure(topic, "delete.retention.ms", DAY_MS)
    write_transactions("rewritten")
    until(DEADLINE, "a marker has a delete horizon", lambda: clean(lambda each: each.is_marker and len(each.data) > MARKER_BYTES))
    source.configure(topic, "min.compaction.lag.ms", DAY_MS)
    assert any(left.end < right.base for left, right in itertools.pairwise(batches(source, topic))), "there is no gap between batches"
