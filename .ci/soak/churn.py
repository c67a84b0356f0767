"""The workloads. Each creates identities that are never used again, and ends them in every way: cleanly, by silence, by deletion."""

import itertools
import re
import struct
import time
from collections.abc import Mapping, Sequence

from kafka.protocol import admin, consumer, producer

from harness.groups import CONSUMER_GROUP_HEARTBEAT, NO_TAGS, SHARE_GROUP_HEARTBEAT, Flexible
from harness.report import DEADLINE
from harness.wire import METADATA, Connection, array, batch, compact, record, string, values_in
from soak.client import TRANSACTION, Client, Partition, check
from soak.records import ABORTED, ExpectedRecords

EXPIRATION_MS = 2000
REQUEST_TIMEOUT_MS = 30_000
SEGMENT_BYTES = 16_384
PARTITIONS = 3
TOPICS = {
    "archive": {"retention.ms": "-1"},  # written once, with more segments than a broker may keep open
    "events": {"retention.bytes": str(1 << 20)},  # between three and four cycles
    "expiring": {"retention.ms": str(EXPIRATION_MS)},
    "table": {"cleanup.policy": "compact"},
    "trimmed": {"retention.ms": "-1"},
    "jobs": {"retention.bytes": str(SEGMENT_BYTES)},
}
UNKNOWN_TOPIC, TOPIC_EXISTS = 3, 36
SHARE_FETCH, SHARE_ACKNOWLEDGE = 78, 79
NULL, EMPTY = b"\0", b"\1"
NO_PRODUCER = (-1, -1, -1)


def cycle_in(text: str) -> int | None:
    """The cycle that made the name in this text."""
    found = re.search(r"-cycle(\d+)-", text)
    return int(found[1]) if found else None


def one(item: bytes) -> bytes:
    """A compact array of one item."""
    return b"\2" + item


class Workload:
    """Takes the same number of steps in every cycle. A step that fails starts again under new names."""

    steps: int
    serials = itertools.count()

    def __init__(self, ports: Sequence[int], expected: ExpectedRecords) -> None:
        self.client, self.expected, self.cycle = Client(ports), expected, 0

    def prepare(self) -> None:
        """Runs before the first cycle."""

    def step(self, number: int) -> None:
        raise NotImplementedError

    def run(self, cycle: int, seconds: float) -> None:
        self.cycle, begun = cycle, time.monotonic()
        for step in range(self.steps):
            time.sleep(max(0, begun + seconds * step / self.steps - time.monotonic()))
            self.client.retrying(self.step, cycle * self.steps + step)

    def name(self, kind: str) -> str:
        return f"{kind}-cycle{self.cycle:05}-{next(self.serials):08}"

    def create_topic(self, name: str, partitions: int, config: Mapping[str, str]) -> None:
        topic: object = (name, partitions, 3, [], [("segment.bytes", str(SEGMENT_BYTES)), *config.items()])
        self.client.call(self.client.any_broker(), admin.CreateTopicsRequest[4]([topic], REQUEST_TIMEOUT_MS, False), accept=[TOPIC_EXISTS])

    def produce(self, partition: Partition, value: bytes | None, key: bytes | None = None, sequence: tuple[int, int, int] = NO_PRODUCER,
                transaction: str | None = None) -> int:
        data = batch([value], int(time.time() * 1000), attributes=0x10 if transaction else 0, producer=sequence, payload=record(0, value, key))
        request = producer.ProduceRequest[7](transaction, -1, REQUEST_TIMEOUT_MS, [(partition[0], [(partition[1], data)])])
        return int(self.client.call(self.client.leader(partition), request).responses[0].partition_responses[0].base_offset)

    def append(self, partition: Partition, size: int = 0, key: bytes | None = None, sequence: tuple[int, int, int] = NO_PRODUCER) -> int:
        """Writes a record that must stay readable."""
        value = self.name("record").encode().ljust(size)
        offset = self.produce(partition, value, key, sequence)
        self.expected.add(partition, offset, value)
        return offset

    def fetch(self, partition: Partition, offset: int) -> bytes:
        """Opens a fetch session, and never closes it."""
        request = consumer.FetchRequest[7](-1, 0, 1, 1, 1, 0, 0, [(partition[0], [(partition[1], offset, -1, 1)])], [])
        return bytes(self.client.call(self.client.leader(partition), request).responses[0].partitions[0].records)

    def commit(self, port: int, group: str, topic: str, epoch: int = -1, member: str = "") -> None:
        self.client.call(port, consumer.OffsetCommitRequest[9](group, epoch, member, None, [(topic, [(0, 0, -1, "")])]))

    def share_heartbeat(self, group: str, member: str, topic: str | None) -> None:
        """Joins, or leaves if there is no topic."""
        body = compact(group) + compact(member) + struct.pack(">i", 0 if topic else -1) + NULL + (one(compact(topic)) if topic else NULL)
        self.client.call_flexible(self.client.coordinator(group), SHARE_GROUP_HEARTBEAT, body)


class Segments(Workload):
    """Segments end by size, by age, by compaction and by DeleteRecords."""

    steps = 90
    LIVE_KEYS = 30  # a multiple of PARTITIONS, so that a key is deleted from its own partition

    def prepare(self) -> None:
        self.offsets: dict[tuple[str, int], int] = {}  # by topic and step
        for name, config in TOPICS.items():
            self.client.retrying(self.create_topic, name, PARTITIONS, config)
        for number in range(600):
            self.client.retrying(self.append, ("archive", number % PARTITIONS), SEGMENT_BYTES // 2)

    def step(self, number: int) -> None:
        index = number % PARTITIONS
        self.produce(("expiring", index), bytes(2000))
        self.offsets["events", number] = self.append(("events", index), 9000)
        self.expected.release(("events", index), self.offsets.get(("events", number - 2 * self.steps), 0))

        if ("table", number) not in self.offsets:
            self.offsets["table", number] = self.append(("table", index), 1000, key=b"%0200d" % number)
        self.expected.release(("table", index), self.offsets.get(("table", number - self.LIVE_KEYS), -1) + 1)
        self.produce(("table", index), None, key=b"%0200d" % (number - self.LIVE_KEYS))

        start = self.append(("trimmed", index), 1000)
        self.expected.release(("trimmed", index), start)
        self.client.call(self.client.leader(("trimmed", index)), admin.DeleteRecordsRequest[1]([("trimmed", [(index, start)])], REQUEST_TIMEOUT_MS))


class Producers(Workload):
    steps = 450

    def step(self, number: int) -> None:
        granted = self.client.call(self.client.any_broker(), producer.InitProducerIdRequest[1](None, -1))
        self.append(("events", number % PARTITIONS), sequence=(granted.producer_id, granted.producer_epoch, 0))


class Transactions(Workload):
    """Of five transactions, three commit, one aborts and one times out. Every other one also commits a group's offset."""

    steps = 90

    def step(self, number: int) -> None:
        name, partition, call = self.name("transaction"), ("events", number % PARTITIONS), self.client.call
        commits, times_out = number % 5 < 3, number % 5 == 4
        coordinator = self.client.coordinator(name, TRANSACTION)
        granted = call(coordinator, producer.InitProducerIdRequest[1](name, EXPIRATION_MS))
        identity = granted.producer_id, granted.producer_epoch
        call(coordinator, producer.AddPartitionsToTxnRequest[1](name, *identity, [("events", [partition[1]])]))
        value = name.encode() if commits else ABORTED
        offset = self.produce(partition, value, sequence=(*identity, 0), transaction=name)
        if number % 2:
            group = f"copier-{number % 3}"
            call(coordinator, producer.AddOffsetsToTxnRequest[1](name, *identity, group))
            call(self.client.coordinator(group), producer.TxnOffsetCommitRequest[1](name, group, *identity, [("archive", [(0, 0, "")])]))
        if not times_out:
            call(coordinator, producer.EndTxnRequest[1](name, *identity, commits))
        if commits:
            self.expected.add(partition, offset, value)


class ConsumerGroups(Workload):
    """Both protocols. One member in three falls silent, and one group in five is left to expire."""

    steps = 60

    def step(self, number: int) -> None:
        group, leaves = self.name("deleted" if number % 5 else "expiring"), number % 3 > 0
        if number % 2:
            self.classic_member(group, leaves)
        else:
            self.consumer_member(group if number % 4 else f"lasting-consumers-{number % 3}", leaves)

    def classic_member(self, group: str, leaves: bool) -> None:
        port, subscription = self.client.coordinator(group), struct.pack(">h", 0) + array([string("archive")]) + struct.pack(">i", -1)
        joined = self.client.call(port, consumer.JoinGroupRequest[3](group, EXPIRATION_MS, EXPIRATION_MS, "", "consumer", [("range", subscription)]))
        self.client.call(port, consumer.SyncGroupRequest[2](group, joined.generation_id, joined.member_id, [(joined.member_id, b"")]))
        self.commit(port, group, "archive", joined.generation_id, joined.member_id)
        if leaves:
            self.client.call(port, consumer.LeaveGroupRequest[2](group, joined.member_id))

    def consumer_member(self, group: str, leaves: bool) -> None:
        port, member = self.client.coordinator(group), self.name("member")

        def heartbeat(epoch: int) -> int:
            body = compact(group) + compact(member) + struct.pack(">i", epoch) + NULL * 2 + struct.pack(">i", EXPIRATION_MS)
            response = self.client.call_flexible(port, CONSUMER_GROUP_HEARTBEAT, body + one(compact("archive")) + NULL * 2 + EMPTY)
            response.string()
            return response.number("i")

        self.commit(port, group, "archive", heartbeat(0), member)
        if leaves:
            heartbeat(-1)


class ShareGroups(Workload):
    """A member takes records and accepts, releases or rejects them, or disconnects. Most members have a group of their own."""

    steps = 20

    def step(self, number: int) -> None:
        group, member = self.name("deleted") if number % 5 else "lasting-queue", self.name("member")
        partition, topic_id = ("jobs", number % PARTITIONS), self.client.describe("jobs").topic_id.bytes
        port, epochs = self.client.leader(partition), itertools.count()

        def call(api: int, fields: bytes, acknowledgements: bytes) -> Flexible:
            topics = one(topic_id + one(struct.pack(">i", partition[1]) + acknowledgements + NO_TAGS) + NO_TAGS)
            return self.client.call_flexible(port, api, compact(group) + compact(member) + fields + topics + (EMPTY if api == SHARE_FETCH else b""))

        def fetch(wait_ms: int) -> bytes | None:
            return self.acquired(call(SHARE_FETCH, struct.pack(">6i", next(epochs), wait_ms, 1, 1 << 20, 100, 100), EMPTY))

        self.share_heartbeat(group, member, "jobs")
        try:
            # A new group starts at the end of the log, as it is during one of its first fetches.
            acquired, deadline = fetch(50), time.monotonic() + DEADLINE
            while not acquired:
                assert time.monotonic() < deadline, f"{group} got no record of {partition} within {DEADLINE} s"
                self.produce(partition, bytes(2000))
                acquired = fetch(500)
            if acknowledge_type := number % 4:
                self.has_partition(call(SHARE_ACKNOWLEDGE, struct.pack(">i", -1), one(acquired + one(bytes([acknowledge_type])) + NO_TAGS)))
                self.share_heartbeat(group, member, None)
        finally:
            self.client.disconnect(port)

    @staticmethod
    def has_partition(response: Flexible) -> bool:
        """Reads up to the end of the only partition's error."""
        if response.unsigned() == 1:
            return False
        response.reader.take(16 + 1 + 4)  # topic id, array length, partition index
        check("a share partition", response.number("h"))
        response.string()
        return True

    def acquired(self, response: Flexible) -> bytes | None:
        """The first and last offset of the first range that a ShareFetch has locked, still encoded."""
        response.number("i")
        if not self.has_partition(response):
            return None
        response.number("h"), response.string(), response.reader.take(8)  # acknowledgement error, current leader
        response.tags()
        response.reader.take(max(0, response.unsigned() - 1))
        return bytes(response.reader.take(16)) if response.unsigned() > 1 else None


class Topics(Workload):
    """Groups that outlive a topic have state for it when it is deleted."""

    steps = 10

    def step(self, number: int) -> None:
        topic = self.name("topic")
        self.client.retrying(self.create_topic, topic, 2, {"cleanup.policy": "compact" if number % 2 else "delete"})
        self.client.retrying(self.use, topic)
        self.client.retrying(self.delete, topic)

    def use(self, topic: str) -> None:
        for partition in (topic, 0), (topic, 1):
            value = self.name("record").encode()
            offset = self.produce(partition, value, key=value)
            assert values_in(self.fetch(partition, offset)) == [(offset, value)], f"{partition}: the record at offset {offset} is not readable"
        self.commit(self.client.coordinator("lasting-offsets"), "lasting-offsets", topic)
        self.share_heartbeat("lasting-queue", self.name("member"), topic)

    def delete(self, topic: str) -> None:
        leader = self.client.leaders.get((topic, 0)) or self.client.any_broker()  # another broker may not know the topic yet
        self.client.call(leader, admin.DeleteTopicsRequest[3]([topic], REQUEST_TIMEOUT_MS), accept=[UNKNOWN_TOPIC])


class Connections(Workload):
    """A connection ends after a response, before its first request, in the middle of one, or during a long poll."""

    steps = 360
    REMEMBERED_CLIENTS = 4096

    def prepare(self) -> None:
        """Fills the brokers' bounded lists of recent clients, which would take the cycles longer than the first third."""
        for _ in range(3):
            with self.client.connection(self.client.any_broker()) as connection:
                for _ in range(self.REMEMBERED_CLIENTS):
                    self.identify(connection)

    def identify(self, connection: Connection) -> None:
        connection.answer(connection.request(METADATA, 1, array([]), self.name("client")))

    def step(self, number: int) -> None:
        index, ending = number % PARTITIONS, number % 4
        with Connection(self.client.leader(("archive", index)), DEADLINE) as connection:
            if ending > 0:
                self.identify(connection)
            if ending == 2:
                connection.send(struct.pack(">ihhi", 100_000, 0, 7, 0))
            if ending == 3:
                last = max(self.expected.values["archive", index])
                connection.fetch_request("archive", last + 1, index, wait_ms=300_000)


WORKLOADS = (Segments, Producers, Transactions, ConsumerGroups, ShareGroups, Topics, Connections)
