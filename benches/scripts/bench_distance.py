"""Compares two builds on three brokers whose links have a delay, in alternating rounds. Clients connect without delay.

transactions: 32 librdkafka producers commit a record and an offset of one group in each transaction, at a round-trip time of 20 ms.
copies: a new replica copies a compacted log, as snapshot files, and an ordinary log, as appends, at a round-trip time of 70 ms.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, Producer, TopicPartition

from drill.relay import Relay
from harness import driver
from harness.broker import Logd
from harness.logctl import Logctl
from harness.ports import HOST, free_port
from harness.report import DEADLINE, until

PRODUCERS = 32
TRANSACTIONS_ROUND_TRIP_MS, COPIES_ROUND_TRIP_MS = 20, 70
RECORD_BYTES = 16 << 10
SETTINGS = {"LOGD_RPC__LEARNER_BYTES_PER_SECOND": "0", "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "200"}
CLEANUP_POLICIES = {"ordinary": "delete", "compacted": "compact"}

Measurements = dict[str, Callable[[], float]]


class DistantCluster:
    """Three brokers, each of which its peers reach through a relay."""

    def __init__(self, logd: str, options: argparse.Namespace, round_trip_ms: int, stack: contextlib.ExitStack) -> None:
        homes = {free_port(): pathlib.Path(tempfile.mkdtemp(dir=options.scratch)) for _ in range(3)}
        relays = [Relay(options.tools, home, rpc, round_trip_ms) for rpc, home in homes.items()]
        seeds = [relay.address for relay in relays]
        brokers = [Logd(logd, homes[relay.target], SETTINGS | {"LOGD_RPC__ADVERTISE": relay.address}, rpc=relay.target, admin=free_port(), seeds=seeds)
                   for relay in relays]
        for relay, broker in zip(relays, brokers, strict=True):
            stack.callback(relay.start().kill)
            stack.callback(broker.start(wait=False).kill)
        for broker in brokers:
            until(DEADLINE, "the broker is ready", broker.ready)
        self.bootstrap = ",".join(broker.bootstrap for broker in brokers)
        self.logctl = Logctl(pathlib.Path(logd).with_name("logctl"), "--brokers", self.bootstrap, "--timeout", f"{DEADLINE}s", timeout=2 * DEADLINE)
        self.rpc = f"{HOST}:{brokers[0].rpc}"
        until(DEADLINE, "all brokers are registered", lambda: len(brokers[0].metadata([])["brokers"]) == len(brokers))
        ids = {port: node for node, _, port, _ in brokers[0].metadata([])["brokers"]}
        self.brokers = {ids[broker.port]: broker for broker in brokers}
        self.relays = dict(zip(self.brokers, relays, strict=True))


class Transactions:
    """Producer n writes to partition n, and commits the number of its transactions as the group's offset for that partition."""

    TOPIC = "orders"

    def __init__(self, cluster: DistantCluster, seconds: float, stack: contextlib.ExitStack) -> None:
        cluster.logctl.output("topic", "create", self.TOPIC, "--partitions", PRODUCERS, "--replicas", 3)
        settings = {"bootstrap.servers": cluster.bootstrap, "log_level": 2}
        self.seconds, self.committed = seconds, [0] * PRODUCERS
        self.consumer = stack.enter_context(contextlib.closing(Consumer(settings | {"group.id": "application"})))
        self.group = self.consumer.consumer_group_metadata()
        self.producers = [Producer(settings | {"transactional.id": f"producer-{number}", "linger.ms": 0}) for number in range(PRODUCERS)]
        stack.callback(self.producers.clear)
        self.pool = stack.enter_context(ThreadPoolExecutor(PRODUCERS))
        list(self.pool.map(self.warm_up, range(PRODUCERS)))

    def warm_up(self, number: int) -> None:
        self.producers[number].init_transactions(DEADLINE)
        self.producers[number].list_topics(self.TOPIC, DEADLINE)
        self.transact(number)

    def transact(self, number: int) -> None:
        producer = self.producers[number]
        producer.begin_transaction()
        producer.produce(self.TOPIC, bytes(200), partition=number)
        producer.send_offsets_to_transaction([TopicPartition(self.TOPIC, number, self.committed[number] + 1)], self.group, DEADLINE)
        producer.commit_transaction(DEADLINE)
        self.committed[number] += 1

    def per_second(self) -> float:
        before, started = sum(self.committed), time.monotonic()

        def run(number: int) -> None:
            while time.monotonic() < started + self.seconds:
                self.transact(number)

        list(self.pool.map(run, range(PRODUCERS)))
        elapsed = time.monotonic() - started
        partitions = [TopicPartition(self.TOPIC, number) for number in range(PRODUCERS)]
        until(DEADLINE, "the group has the committed offsets", lambda: [at.offset for at in self.consumer.committed(partitions, DEADLINE)] == self.committed)
        return (sum(self.committed) - before) / elapsed


class Copy:
    """A topic with one replica of one partition. Each measurement adds a second replica, and removes it again."""

    def __init__(self, cluster: DistantCluster, topic: str, size: int) -> None:
        self.cluster, self.topic, self.size = cluster, topic, size
        cluster.logctl.output("topic", "create", topic, "--partitions", 1, "--replicas", 1,
                              "--config", f"cleanup.policy={CLEANUP_POLICIES[topic]}", "--config", f"segment.bytes={size}")
        self.fill()
        [self.leader] = until(DEADLINE, "the partition has a leader", self.in_sync)
        self.targets = collections.deque(cluster.brokers.keys() - {self.leader})
        if topic == "compacted":
            until(DEADLINE, "the log is compacted", lambda: cluster.brokers[self.leader].metric('logd_compaction_records_total{fate="removed"}'))

    def fill(self) -> None:
        """Writes slightly more than one segment. Only the first key repeats, so compaction keeps the log's size."""
        errors: list[object] = []
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "on_delivery": lambda error, _: errors.append(error)})
        for key in 0, *range(self.size // RECORD_BYTES):
            producer.produce(self.topic, os.urandom(RECORD_BYTES), str(key), partition=0)
        assert producer.flush(DEADLINE) == 0 and not any(errors), f"{self.topic} was not written: {set(map(str, errors))}"

    def in_sync(self) -> list[int]:
        partitions = next(iter(self.cluster.brokers.values())).metadata([self.topic])["topics"][self.topic]["partitions"]
        return [node for partition in partitions for node in partition["isr"]]

    def is_moving(self) -> bool:
        return bool(self.cluster.logctl.query("cluster", "rebalance", "status", "--rpc", self.cluster.rpc)["moves"])

    def move(self, *replicas: int) -> None:
        self.cluster.logctl.output("partition", "move", f"{self.topic}/0", "--to", ",".join(map(str, replicas)), "--rpc", self.cluster.rpc)

    def megabytes_per_second(self) -> float:
        """Times the traffic to the new replica from 2 % to 98 % of its total, which leaves out the metadata and membership changes of a move."""
        until(DEADLINE, "the last move has ended", lambda: not self.is_moving(), pause=0.2)
        self.targets.rotate()  # The last target may not have deleted its replica yet.
        target = self.targets[0]
        relay, leader = self.cluster.relays[target], self.cluster.brokers[self.leader]
        series = 'logd_raft_snapshot_files_bytes_total{way="sent"}'
        files_before, before = leader.metric(series), relay.received_bytes()
        samples: list[tuple[float, int]] = []

        def is_copied() -> bool:
            samples.append((time.monotonic(), relay.received_bytes() - before))
            return samples[-1][1] >= self.size and target in self.in_sync()

        with ThreadPoolExecutor(1) as pool:
            moving = pool.submit(self.move, self.leader, target)
            until(DEADLINE, f"{self.topic} is copied", lambda: (moving.done() and moving.result()) or is_copied(), pause=0.01)
        as_files = (leader.metric(series) - files_before) / self.size
        assert as_files > 0.9 if self.topic == "compacted" else as_files == 0, f"{as_files:.0%} of the {self.topic} log was sent as snapshot files"
        self.move(self.leader)
        start, end = (next(at for at, received in samples if received >= share * samples[-1][1]) for share in (0.02, 0.98))
        return 0.96 * self.size / 1e6 / (end - start)


def alternate(measurements: Measurements, rounds: int) -> dict[str, list[float]]:
    """Runs all measurements in each round, in reverse order in every other one, and prints their medians and ranges."""
    results: dict[str, list[float]] = {name: [] for name in measurements}
    for number in range(rounds):
        for name in reversed(measurements) if number % 2 else measurements:
            results[name].append(measurements[name]())
    for name, values in results.items():
        print_row(name, values, 1)
    return results


def print_row(name: str, values: list[float], digits: int) -> None:
    print(f"  {name:40} {statistics.median(values):8.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})", flush=True)


def print_ratio(results: dict[str, list[float]], numerator: str, denominator: str) -> None:
    print_row(f"{numerator} / {denominator}", [a / b for a, b in zip(results[numerator], results[denominator], strict=True)], 2)


def transactions(builds: dict[str, str], options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    print(f"Transactions with offsets per second, {PRODUCERS} producers of one group, {TRANSACTIONS_ROUND_TRIP_MS} ms: median (range)")
    clusters = {build: DistantCluster(logd, options, TRANSACTIONS_ROUND_TRIP_MS, stack) for build, logd in builds.items()}
    results = alternate({build: Transactions(cluster, options.seconds, stack).per_second for build, cluster in clusters.items()}, options.rounds)
    print_ratio(results, "new", "previous")


def copies(builds: dict[str, str], options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    print(f"Copying {options.mebibytes} MiB to a new replica, MB/s, {COPIES_ROUND_TRIP_MS} ms: median (range)")
    clusters = {build: DistantCluster(logd, options, COPIES_ROUND_TRIP_MS, stack) for build, logd in builds.items()}
    results = alternate({f"{build} {topic}": Copy(cluster, topic, options.mebibytes << 20).megabytes_per_second
                         for topic in CLEANUP_POLICIES for build, cluster in clusters.items()}, options.rounds)
    for build in builds:
        print_ratio(results, f"{build} compacted", f"{build} ordinary")
    for topic in CLEANUP_POLICIES:
        print_ratio(results, f"new {topic}", f"previous {topic}")


def main() -> None:
    sections = {"transactions": transactions, "copies": copies}
    parser = driver.parser(__doc__)
    parser.add_argument("--previous", type=os.path.abspath, required=True, help="the earlier logd binary to compare with; its logctl lies beside it")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--sections", nargs="+", choices=sections, default=list(sections))
    parser.add_argument("--seconds", type=float, default=2, help="how long producers begin transactions in each round")
    parser.add_argument("--mebibytes", type=int, default=48, help="the size of each copied log")
    options = driver.parse(parser)
    options.tools = pathlib.Path(os.environ.get("TOOLS") or driver.install("."))
    for section in options.sections:
        with contextlib.ExitStack() as stack:
            sections[section]({"new": options.logd, "previous": options.previous}, options, stack)
    shutil.rmtree(options.scratch)


if __name__ == "__main__":
    main()
