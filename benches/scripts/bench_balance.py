"""One rebalance by load on five brokers with skewed topics, while a producer runs.

Fails unless disk use and inbound traffic end within 15 % of the mean, a second rebalance moves nothing, and every record is acknowledged.
The figures come from each broker's own log size and its growth, not from the planner.
"""

import argparse
import pathlib
import random
import re
import statistics
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness.broker import Cluster, Logd
from harness.logctl import Logctl
from harness.ports import HOST
from harness.prometheus import get

BROKERS, GOAL, TIMEOUT_SECONDS = 5, 0.15, 120
RECORD = random.Random(1).randbytes(4096)


@dataclass(frozen=True)
class Topic:
    name: str
    partitions: int
    brokers: tuple[int, ...]
    # Of the first partition, at scale 1. Those of the others fall to a quarter of it.
    stored_records: int
    records_per_second: float

    def weight(self, partition: int) -> float:
        return 1 - 0.75 * partition / (self.partitions - 1)

    def replicas(self, partition: int) -> list[int]:
        return [self.brokers[(partition + n) % len(self.brokers)] for n in range(2)]


TOPICS = [
    Topic("archive", 16, (1, 2), stored_records=1_500, records_per_second=0),
    Topic("clicks", 20, (2, 3), stored_records=0, records_per_second=16),
    Topic("orders", 20, (1, 2, 3, 4), stored_records=200, records_per_second=4),
]


def log_bytes(broker: Logd) -> float:
    return float(re.findall(r"^logd_storage_log_bytes (\S+)$", get(f"http://{broker.admin}/metrics"), re.M)[0])


class Workload:
    def __init__(self, bootstrap: str, scale: float) -> None:
        self.errors: list[str] = []
        self.scale = scale
        self.stopping = threading.Event()
        settings = {"enable.idempotence": True, "linger.ms": 100, "log_level": 2, "on_delivery": self.delivered}
        self.producer = Producer({"bootstrap.servers": bootstrap, **settings})

    def delivered(self, error: object, _: object) -> None:
        if error is not None:
            self.errors.append(str(error))

    def send(self, topic: Topic, partition: int, records: int) -> None:
        for _ in range(records):
            self.producer.produce(topic.name, RECORD, partition=partition)
        self.producer.poll(0)

    def flush(self) -> None:
        assert self.producer.flush(TIMEOUT_SECONDS) == 0 and not self.errors, f"records were not acknowledged: {self.errors[:3]}"

    def preload(self) -> None:
        for topic in TOPICS:
            for partition in range(topic.partitions):
                self.send(topic, partition, int(topic.stored_records * topic.weight(partition) * self.scale))
            self.flush()

    def run(self) -> None:
        sent = {(topic, partition): 0 for topic in TOPICS for partition in range(topic.partitions)}
        began = time.monotonic()
        while not self.stopping.wait(0.1):
            elapsed = time.monotonic() - began
            for (topic, partition), count in sent.items():
                due = int(elapsed * topic.records_per_second * topic.weight(partition) * self.scale)
                self.send(topic, partition, due - count)
                sent[topic, partition] = due


def measure(title: str, brokers: dict[int, Logd], seconds: float) -> float:
    """Prints each broker's load, and returns the largest deviation from the mean."""
    first = [(log_bytes(broker), time.monotonic()) for broker in brokers.values()]
    time.sleep(seconds)
    last = [(log_bytes(broker), time.monotonic()) for broker in brokers.values()]
    disk = [size for size, _ in last]
    inbound = [(size - earlier) / (now - then) for (earlier, then), (size, now) in zip(first, last, strict=True)]
    deviations = [[value / statistics.mean(values) - 1 for value in values] for values in (disk, inbound)]
    print(f"{title}\nbroker  disk MiB  to mean  inbound KiB/s  to mean")
    for node, size, rate, size_deviation, rate_deviation in zip(brokers, disk, inbound, *deviations, strict=True):
        print(f"{node:6}  {size / 2**20:8.1f}  {size_deviation:+7.0%}  {rate / 2**10:13.0f}  {rate_deviation:+7.0%}", flush=True)
    return max(abs(deviation) for values in deviations for deviation in values)


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


def create_topics(bootstrap: str, brokers: list[Logd]) -> dict[int, Logd]:
    """Returns the brokers by node id."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    wait_until("all brokers have joined", lambda: len(admin.list_topics(timeout=TIMEOUT_SECONDS).brokers) == BROKERS)
    nodes = {found.port: node for node, found in admin.list_topics(timeout=TIMEOUT_SECONDS).brokers.items()}
    topics = [NewTopic(t.name, t.partitions, replica_assignment=[t.replicas(p) for p in range(t.partitions)]) for t in TOPICS]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT_SECONDS)
    return {nodes[broker.port]: broker for broker in sorted(brokers, key=lambda broker: nodes[broker.port])}


def benchmark(options: argparse.Namespace, brokers: list[Logd], rpc: int) -> None:
    def logctl(*arguments: str) -> Any:
        return Logctl(pathlib.Path(options.logd).with_name("logctl")).query(*arguments, "--rpc", f"{HOST}:{rpc}", f"--timeout={TIMEOUT_SECONDS}s", "-q")

    def start() -> None:
        for broker in brokers:
            broker.start(wait=False)
        for broker in brokers:
            broker.wait_ready()
        logctl("cluster", "health", "--wait", "healthy")

    start()
    bootstrap = ",".join(broker.bootstrap for broker in brokers)
    by_node = create_topics(bootstrap, brokers)
    Workload(bootstrap, options.scale).preload()
    # Otherwise the preload would count as traffic for minutes.
    for broker in brokers:
        broker.stop()
    start()

    workload = Workload(bootstrap, options.scale)
    producing = threading.Thread(target=workload.run)
    producing.start()
    try:
        # The brokers' average rates include the idle seconds after the restart, which must become a small part.
        time.sleep(3 * options.seconds)
        measure("before", by_node, options.seconds)
        began = time.monotonic()
        first = logctl("cluster", "rebalance", "run", "--by", "load")
        wait_until("the reassignments end", lambda: logctl("cluster", "info")["moving"] == 0)
        print(f"{len(first['moves'])} partitions changed, {first['bytes_to_copy'] / 2**20:.1f} MiB copied in {time.monotonic() - began:.1f} s")
        # Old replicas are deleted after their reassignment has ended.
        time.sleep(options.seconds)
        deviation = measure("after", by_node, options.seconds)
        second = logctl("cluster", "rebalance", "run", "--by", "load")
        print(f"largest deviation {deviation:.1%}; a second rebalance changed {len(second['moves'])} partitions")
    finally:
        workload.stopping.set()
        producing.join()
    workload.flush()
    assert deviation <= GOAL, f"a broker is {deviation:.0%} from the mean"
    assert not second["moves"], f"the first plan expected {first['brokers']}, and the second is {second}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=lambda path: str(pathlib.Path(path).resolve()), help="the binary; logctl must be beside it")
    parser.add_argument("--scratch", help="where data and logs go")
    parser.add_argument("--scale", type=float, default=8, help="1 stores 150 MiB and produces 1 MiB/s")
    parser.add_argument("--seconds", type=float, default=15, help="the length of each measurement; the warm-up takes three times as long")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="logd-balance.", dir=options.scratch) as scratch:
        brokers = Cluster(options.logd, scratch, size=BROKERS).brokers
        try:
            benchmark(options, brokers, brokers[0].rpc)
        except BaseException:
            print(*(broker.log_tail(10) for broker in brokers if broker.process), sep="\n---\n")
            raise
        finally:
            for broker in brokers:
                broker.stop()


if __name__ == "__main__":
    main()
