"""A tiered topic and an untiered twin get the same records. Clients must read from both exactly what was acknowledged."""

import contextlib
import dataclasses
import functools
import itertools
import random
import re
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import Producer

from harness.agents import Agent, Tools, b64
from harness.report import DEADLINE, until
from harness.wire import batches_in, whole_batches
from tiered.deployment import Deployment, Json

TIERED, UNTIERED = TOPICS = ("tiered", "untiered")
PARTITIONS = range(2)
COMMITTED, UNCOMMITTED = ISOLATION_LEVELS = ("read_committed", "read_uncommitted")
SMALL_SEGMENTS = {"segment.bytes": 16 << 10}
TIERING = {"remote.storage.enable": "true", "local.retention.bytes": 1}
LEADER_CHANGED = {5, 6}


@dataclasses.dataclass
class Record:
    partition: int
    timestamp: int
    key: bytes
    value: bytes
    aborted: bool
    # By topic. They can differ, because a new transaction coordinator may write a marker again.
    offsets: dict[str, int] = dataclasses.field(default_factory=dict)

    def acknowledge(self, error: Any, message: Any) -> None:
        assert not error, error
        self.offsets[message.topic()] = message.offset()

    def as_read(self, topic: str) -> Json:
        return {"t": topic, "p": self.partition, "o": self.offsets[topic], "ts": self.timestamp, "k": b64(self.key), "v": b64(self.value),
                "h": [["key", b64(self.key)]]}


class Twins:
    def __init__(self, cluster: Deployment, clients: Sequence[str] = ("confluent-kafka",)) -> None:
        self.cluster, self.rng = cluster, random.Random(cluster.options.seed)
        self.records: list[Record] = []
        # In the future, so that no lookup by time finds a transaction marker, which has the broker's time.
        self.clock = itertools.count(int(time.time() * 1000) + 86_400_000, 10)
        configs = SMALL_SEGMENTS | {"message.timestamp.after.max.ms": 2 * 86_400_000}
        cluster.create(TIERED, len(PARTITIONS), configs | TIERING)
        cluster.create(UNTIERED, len(PARTITIONS), configs)
        self.tools = Tools(cluster.options.tools, cluster.home).secured(cluster.security)
        self.agents = [Agent(self.tools, name, cluster.bootstrap) for name in clients]
        self.producers: dict[str, Any] = {}

    def __enter__(self) -> Twins:
        return self

    def __exit__(self, *_: object) -> None:
        self.producers.clear()
        for agent in self.agents:
            agent.close()

    def producer(self, codec: str, transactional: bool) -> Any:
        name = f"{codec}-{transactional}"
        if name not in self.producers:
            settings = {"transactional.id": name, "transaction.timeout.ms": 900_000} if transactional else {"enable.idempotence": True}
            self.producers[name] = Producer(self.cluster.client_settings() | settings | {"compression.type": codec, "batch.num.messages": 8})
            if transactional:
                self.producers[name].init_transactions(DEADLINE)
        return self.producers[name]

    def send(self, producer: Any, per_partition: int, aborted: bool = False) -> list[Record]:
        records = [Record(partition, next(self.clock) + self.rng.randrange(500), self.rng.randbytes(8), self.rng.randbytes(1000) + bytes(200), aborted)
                   for _ in range(per_partition) for partition in PARTITIONS]
        for record, topic in itertools.product(records, TOPICS):
            producer.produce(topic, record.value, record.key, partition=record.partition, timestamp=record.timestamp, headers={"key": record.key},
                             on_delivery=record.acknowledge)
        assert producer.flush(DEADLINE) == 0, "records are not acknowledged"
        return records

    def write(self) -> None:
        """Interleaves a committed transaction, an aborted one and plain records. Each transaction spans several objects."""
        plain, committing, aborting = self.producer("none", False), self.producer("lz4", True), self.producer("zstd", True)
        records = []
        committing.begin_transaction()
        aborting.begin_transaction()
        for _ in range(3):
            records += self.send(committing, 10) + self.send(aborting, 10, aborted=True) + self.send(plain, 5)
        aborting.abort_transaction(DEADLINE)
        committing.commit_transaction(DEADLINE)
        self.records = self.records + records + self.send(plain, 40)

    def wait_tiered(self) -> list[Json]:
        """Waits until everything is uploaded, and every transaction is only in the bucket."""
        last_aborted = {record.partition: record.offsets[TIERED] for record in self.records if record.aborted}
        return self.cluster.wait_partitions(TIERED, "the records are tiered", lambda status: (
            status["remote_end"] == status["high_watermark"] and status["local_start"] > last_aborted[status["partition"]]))

    def check_read(self, agent: Agent, isolation: str, start: int | None = None) -> None:
        """Records that are written meanwhile are ignored."""
        visible = [record for record in self.records if isolation == UNCOMMITTED or not record.aborted]
        expected = {(topic, partition): [each.as_read(topic) for each in visible if each.partition == partition and each.offsets[topic] >= (start or 0)]
                    for topic in TOPICS for partition in PARTITIONS}
        counts = {topic: {partition: len(expected[topic, partition]) for partition in PARTITIONS} for topic in TOPICS}
        read = agent.call("read", timeout=2 * DEADLINE, want=counts, start=start, timeout_s=DEADLINE, isolation=isolation)["records"]
        for (topic, partition), records in expected.items():
            where = f"{agent.name}, {isolation}, {topic}/{partition} from {start}"
            actual = [record for record in read if (record["t"], record["p"]) == (topic, partition)]
            for wanted, got in zip(records, actual, strict=False):
                assert got == wanted, f"{where}: expected the record of offset {wanted['o']}, got another at {got['o']}"
            assert len(actual) >= len(records), f"{where}: only {len(actual)} of {len(records)} records arrived"

    def check_times(self, agent: Agent, isolation: str, rng: random.Random) -> None:
        newest = max(self.records, key=lambda record: record.timestamp)
        queries = [(record.partition, record.timestamp + later) for record in [*rng.sample(self.records, 4), newest] for later in (0, 1)]
        for topic in TOPICS:
            expected = [next((each.offsets[topic] for each in self.records if each.partition == partition and each.timestamp >= timestamp), -1)
                        for partition, timestamp in queries]
            actual = agent.call("times", timeout=DEADLINE, topic=topic, queries=queries, isolation=isolation)["offsets"]
            assert actual == expected, f"{agent.name}, {isolation}, {topic}: offsets {actual} instead of {expected} for {queries}"

    def check(self) -> None:
        """Every client and isolation level: from the beginning, from inside an aborted transaction, and by time."""
        def by(agent: Agent, rng: random.Random) -> None:
            for isolation in ISOLATION_LEVELS:
                self.check_read(agent, isolation)
                self.check_read(agent, isolation, rng.choice([record.offsets[TIERED] for record in self.records if record.aborted]))
                self.check_times(agent, isolation, rng)

        with ThreadPoolExecutor() as pool:
            list(pool.map(by, self.agents, [random.Random(self.rng.random()) for _ in self.agents]))

    @contextlib.contextmanager
    def reading(self, and_writing: bool = False) -> Iterator[None]:
        """Clients start before the enclosed fault, and must finish after it."""
        with ThreadPoolExecutor() as pool:
            tasks = [pool.submit(self.check_read, agent, COMMITTED) for agent in self.agents] + ([pool.submit(self.write)] if and_writing else [])
            yield
            for task in tasks:
                task.result()

    def check_uploads_fail(self, error: str) -> None:
        """With an unusable bucket, producers continue, `backup status` has a matching error, and the new records stay on the brokers."""
        cluster = self.cluster
        before = cluster.wait_partitions(TIERED, "the leaders respond", lambda _: True)
        self.write()
        reported = until(DEADLINE, lambda: f"an error matches '{error}': {cluster.errors()}",
                         lambda: [line for line in cluster.errors() if re.search(error, line, re.IGNORECASE)], pause=0.3)
        print(f"     {reported[0]}")
        wait_for_retention(cluster)
        after = cluster.wait_partitions(TIERED, "the upload lag shows", lambda status: status["lag_bytes"] > 0)
        for old, new in zip(before, after, strict=True):
            assert new["log_start"] == 0 and new["local_start"] <= new["remote_end"] == old["remote_end"], f"{old} became {new}"
        self.check_read(self.agents[0], COMMITTED, max(status["remote_end"] for status in after))


def wait_for_retention(cluster: Deployment) -> None:
    """Waits until retention deletes newer records of another topic, so that it had the chance to delete too much."""
    def has_deleted() -> bool:
        cluster.logctl("bench", "produce", "expiring", "--records", 40)
        with cluster.connect("expiring") as connection:
            return bool(connection.list_offset("expiring", -2)[1] > 0)

    cluster.create("expiring", 1, SMALL_SEGMENTS | {"retention.bytes": 1})
    until(DEADLINE, "retention deletes records", has_deleted, pause=0.3)
    cluster.logctl("topic", "delete", "expiring", "--yes")


def fetch_batches(cluster: Deployment, topic: str, partition: int = 0) -> list[bytes]:
    """All batches as the broker sends them, with markers and aborted records."""
    def fetch(offset: int) -> tuple[int, bytes] | None:
        with cluster.connect(topic, partition) as connection:
            code, end, data = connection.fetch(topic, offset, partition=partition, version=6)
        assert code == 0 or code in LEADER_CHANGED, f"{topic}/{partition}: error {code} at offset {offset}"
        return (end, data) if data else None

    batches, offset, end = [], 0, 1
    while offset < end:
        end, data = until(DEADLINE, f"{topic}/{partition} returns offset {offset}", functools.partial(fetch, offset))
        batches += [batch for _, batch in whole_batches(data)]
        offset = batches_in(data)[-1][1]
    return batches
