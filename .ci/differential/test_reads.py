"""A seeded history goes to Kafka 4.4 and to logd. After each step, both must give the same responses to read requests."""

import contextlib
import random
import time

import pytest

from differential import protocol, reads
from differential.partition import CONTROL, GZIP, SEGMENT_BYTES, Partition
from harness.report import DEADLINE, until
from migration.clusters import FAST_KAFKA, ClusterClient, Kafka, Target, wait_equal

STEPS = 40
IDEMPOTENT, TRANSACTIONAL = ["idempotent-1", "idempotent-2"], ["transactional-1", "transactional-2"]
KEYS = [b"a", b"b", b"c", b"d"]


@pytest.fixture(scope="module")
def clusters(options):
    with contextlib.ExitStack() as cleanup:
        nodes = [Kafka(options, cleanup, FAST_KAFKA | {"replica.fetch.backoff.ms": 50, "replica.fetch.wait.max.ms": 100}) for _ in range(2)]
        nodes[1].join(nodes[0], 2)
        kafka = ClusterClient(*(node.start(wait=False) for node in nodes))
        logd = Target(options, cleanup, kafka.bootstrap)
        for node in nodes:
            node.wait_ready()
        wait_equal("the number of Kafka brokers", lambda: len(nodes[0].metadata([])["brokers"]), 2)
        yield kafka, logd


def differences(kafka, logd, path=""):
    if isinstance(kafka, dict) and isinstance(logd, dict):
        return [line for name in kafka | logd for line in differences(kafka.get(name), logd.get(name), f"{path}.{name}")]
    if isinstance(kafka, list) and isinstance(logd, list) and len(kafka) == len(logd):
        return [line for index, pair in enumerate(zip(kafka, logd, strict=True)) for line in differences(*pair, f"{path}[{index}]")]
    return [] if kafka == logd else [f"{path}: Kafka has {kafka}, logd has {logd}"]


class History:
    def __init__(self, clusters, seed, is_compacted):
        self.random, self.is_compacted = random.Random(seed), is_compacted
        self.sides = [Partition(cluster, f"{'table' if is_compacted else 'events'}-{seed}", is_compacted) for cluster in clusters]
        self.start = self.end = self.records_end = self.leader = 0
        self.open = {}  # by producer: whether its transaction has records
        self.pending_offsets, self.overwritten_offsets = [], set()  # producers whose transactions have an offset
        self.has_offset = False
        # Ahead of the brokers' clocks, so that no search by time finds a marker. Kafka accepts up to an hour.
        self.first_timestamp = int(time.time() + 1800) * 1000
        for name in IDEMPOTENT + TRANSACTIONAL:
            self.apply(Partition.start_producer, name)

    def apply(self, operation, *arguments):
        print(f"{self.start}..{self.end}: {operation.__name__}{arguments!r:.200}")
        for side in self.sides:
            operation(side, *arguments)

    def wait_for_end(self):
        """Markers are written after the response."""
        for side in self.sides:
            wait_equal("the end offset", lambda side=side: side.cluster.offset(side.name, 0), self.end)

    def timestamp(self, offset):
        """Timestamps mostly rise, and some repeat."""
        return self.first_timestamp + offset + self.random.randrange(8)

    def write(self):
        name = self.random.choice(["plain", *IDEMPOTENT, *TRANSACTIONAL])
        for _ in range(self.random.randint(1, 3)):
            values = self.random.choices([None, b"", b"value", b"long" * 30], k=self.random.randint(1, 4))
            records = [(self.random.choice(KEYS), value, self.timestamp(self.end)) for value in values]
            self.apply(Partition.write, name, records, self.random.choice([0, GZIP]))
            self.end = self.records_end = self.end + len(records)
        if name in TRANSACTIONAL:
            self.open[name] = True

    def end_transaction(self):
        if not self.open:
            return
        name, outcome = self.random.choice(list(self.open)), self.random.choice(["commit", "commit", "abort", "fence"])
        if outcome == "fence":
            self.apply(Partition.start_producer, name)
        else:
            self.apply(Partition.end_transaction, name, outcome == "commit")
        self.end += self.open.pop(name)
        self.wait_for_end()
        if outcome == "commit" and name in self.pending_offsets:
            self.overwrite_offsets(self.pending_offsets.index(name))
        self.forget_offset(name)

    def overwrite_offsets(self, count):
        self.has_offset = True
        self.overwritten_offsets.update(self.pending_offsets[:count])
        del self.pending_offsets[:count]

    def forget_offset(self, name):
        self.overwritten_offsets.discard(name)
        self.pending_offsets = [each for each in self.pending_offsets if each != name]

    def commit_offset(self):
        name, leader = self.random.choice(["plain", *TRANSACTIONAL]), self.random.choice([None, *range(self.leader + 1)])
        self.apply(Partition.commit_offset, name, self.random.randint(0, self.end), leader, self.random.choice([None, "", "note"]))
        if name in TRANSACTIONAL:
            self.open.setdefault(name, False)
            self.forget_offset(name)
            self.pending_offsets.append(name)
        else:
            self.overwrite_offsets(len(self.pending_offsets))

    def trim(self):
        self.start = self.random.choice([self.end, *self.random.choices(range(self.start, self.end + 1), k=4)])
        self.apply(Partition.trim, self.start)

    def change_leader(self):
        self.apply(Partition.change_leader)
        self.leader += 1

    def roll(self):
        """Seals all records so far with a batch that fills a segment. A compacted topic is then compacted."""
        while self.open:
            self.end_transaction()
        for value in bytes(SEGMENT_BYTES - 100), b"":
            self.apply(Partition.write, "plain", [(b"roll", value, self.timestamp(self.end))])
            self.end = self.records_end = self.end + 1
        for side in self.sides:
            side.compacted_end = self.end - 1 if self.is_compacted else 0

    def has_compacted(self, side):
        batches = [each for each in reads.fetch(side, 11, 1, self.start)["records"] if each["base_offset"] < side.compacted_end]
        keys = [key for each in batches if not each["attributes"] & CONTROL for offset, key, *_ in each["records"] if offset >= self.start]
        return len(keys) == len(set(keys)) and not any(each["aborted"] for each in batches)

    def requests(self):
        pick, leaders = self.random.randint, range(-1, self.leader + 2)
        for isolation in 0, 1:
            for offset in self.start - 1, self.start, self.end, self.end + 1:
                yield reads.fetch, pick(4, 12), isolation, offset
            yield reads.fetch, pick(4, 12), isolation, pick(self.start, self.end), self.random.choice([1, 300, 5000])
            for timestamp in -1, -2, self.timestamp(pick(0, self.end)), self.timestamp(pick(self.start, self.end)):
                yield reads.list_offsets, pick(2, 10), isolation, timestamp
            has_only_markers = self.records_end <= self.start < self.end
            for timestamp in (-4, -5) if has_only_markers else (-3, -4, -5):
                yield reads.list_offsets, pick(9, 10), isolation, timestamp
        for leader in leaders:
            yield reads.epoch_end, pick(2, 4), leader
        yield reads.fetch, pick(9, 12), 0, self.end, 1, self.random.choice(leaders)
        yield reads.list_offsets, pick(4, 10), 0, -1, self.random.choice(leaders)
        yield reads.epoch_end, pick(2, 4), self.leader, self.random.choice(leaders)
        for all_topics in False, True:
            yield reads.offset_fetch, pick(2, 9), False, all_topics
            is_accepted_difference = all_topics and not self.has_offset if self.pending_offsets else self.overwritten_offsets
            if not is_accepted_difference:
                yield reads.offset_fetch, pick(7, 9), True, all_topics

    def compare(self, read, *arguments):
        """Waits for agreement, because both systems complete transactions and compact in the background."""
        def found():
            return differences(*(read(side, *arguments) for side in self.sides))
        until(DEADLINE, lambda: f"{read.__name__}{arguments} agrees: " + "\n".join(found()), lambda: not found(), pause=0.2)

    def step(self):
        weights = {self.write: 9, self.end_transaction: 3, self.commit_offset: 3, self.change_leader: 2, self.roll: 2, self.trim: 1}
        self.random.choices(list(weights), weights.values())[0]()
        until(DEADLINE, "both have compacted", lambda: all(map(self.has_compacted, self.sides)), pause=0.2)
        for request in self.requests():
            self.compare(*request)


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_responses_agree(clusters, policy, seed):
    protocol.connect.cache_clear()  # a broker may have closed an idle connection
    history = History(clusters, seed, policy == "compact")
    for _ in range(STEPS):
        history.step()
