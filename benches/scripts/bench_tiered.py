"""Measures tiered storage and restores against untiered topics of the same run, and prints a Markdown table with the targets.

Each section starts its own brokers and S3 server. They share the machine's CPUs and disk, which a real bucket would not.
"""

import argparse
import contextlib
import hashlib
import itertools
import os
import pathlib
import shutil
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait

from confluent_kafka import Consumer, TopicPartition

from harness import driver
from harness.report import DEADLINE, until
from harness.wire import Connection, batch, batches_in, whole_batches
from s3.servers import MIB, Endpoint
from tiered.bucket import SERVERS, Fault, Proxy, s3_server
from tiered.deployment import Deployment, Json
from tiered.twins import LEADER_CHANGED, TIERED, TIERING, TOPICS, UNTIERED

GIB = 1 << 30
RECORD_BYTES, CACHE_MIB, CONSUMERS = 1024, 256, 200
SETTINGS = {"LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS": "500", "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "2000",
            "LOGD_REMOTE__CACHE_BYTES": str(CACHE_MIB * MIB)}


def row(measure: str, value: float, untiered: float | None = None, target: str = "") -> None:
    baseline = f"{untiered:,.1f} | {value / untiered:.2f}" if untiered else " | "
    print(f"| {measure} | {value:,.1f} | {baseline} | {target} |", flush=True)


def seconds(action: Callable[..., object], *arguments: object) -> float:
    started = time.monotonic()
    action(*arguments)
    return time.monotonic() - started


def produce(cluster: Deployment, topic: str, size: float, rate: object = "max") -> Json:
    os.sync()
    result = cluster.query("bench", "produce", topic, "--size", RECORD_BYTES, "--records", int(size / RECORD_BYTES), "--rate", rate, "--duration", "1h")
    assert result["failed"] == 0, result
    return dict(result)


def fill(cluster: Deployment, size: float, local: int = 1) -> None:
    """Writes both topics, with one partition and one replica, and waits until the tiered one has only about `local` bytes on disk."""
    segment = int(128 * MIB * min(1, cluster.options.scale))
    cluster.create(TIERED, 1, TIERING | {"segment.bytes": segment, "local.retention.bytes": local}, replicas=1)
    cluster.create(UNTIERED, 1, {"segment.bytes": segment}, replicas=1)
    produce(cluster, TIERED, size)
    cluster.logctl("backup", "now")
    produce(cluster, UNTIERED, size)
    cluster.wait_partitions(TIERED, "local retention has run", lambda status: status["local_bytes"] <= local + 2 * max(segment, MIB))


def fetch(connection: Connection, topic: str, offset: int) -> bytes:
    def attempt() -> bytes:
        code, _, data = connection.fetch(topic, offset, version=6)
        assert code == 0 or code in LEADER_CHANGED, f"{topic}: error {code} at offset {offset}"
        return bytes(data)
    return bytes(until(DEADLINE, f"{topic} returns offset {offset}", attempt, pause=0))


def compare_producers(cluster: Deployment, condition: str, settle: Callable[[], object]) -> None:
    """Medians of alternating rounds. Latency is measured at a third of the untiered throughput. CPU time includes settling."""
    size = GIB * cluster.options.scale

    def one_round(topic: str, rate: object) -> list[float]:
        before = sum(broker.cpu_seconds() for broker in cluster.brokers)
        result = produce(cluster, topic, size if rate == "max" else size / 2, rate)
        settle()
        cpu = sum(broker.cpu_seconds() for broker in cluster.brokers) - before
        return [result["bytes_per_second"] / 1e6, cpu * 1e9 / size, result["latency"]["p99_us"] / 1000]

    def medians(rate: object) -> Iterator[tuple[float, float]]:
        samples: dict[str, list[list[float]]] = {topic: [] for topic in TOPICS}
        for number in range(cluster.options.rounds):
            for topic in reversed(TOPICS) if number % 2 else TOPICS:
                samples[topic].append(one_round(topic, rate))
        tiered, untiered = (map(statistics.median, zip(*samples[topic], strict=True)) for topic in TOPICS)
        return zip(tiered, untiered, strict=True)

    throughput, cpu, _ = medians("max")
    row(f"produce {condition}, MB/s", *throughput, "ratio at least 0.85")
    row(f"produce {condition}, brokers' CPU s/GB", *cpu)
    *_, latency = medians(int(throughput[1] * 1e6 / RECORD_BYTES / 3))
    row(f"produce {condition}, p99 ms", *latency, "ratio at most 1.5")


@contextlib.contextmanager
def warmed_up(options: argparse.Namespace, endpoint: Endpoint, retention_bytes: int) -> Iterator[Deployment]:
    """Both topics keep the same amount on the brokers."""
    with Deployment(options, endpoint, options.brokers, SETTINGS) as cluster:
        cluster.create(TIERED, 1, TIERING | {"local.retention.bytes": retention_bytes})
        cluster.create(UNTIERED, 1, {"retention.bytes": retention_bytes})
        for topic in TOPICS:
            produce(cluster, topic, GIB * options.scale / 4)
        cluster.logctl("backup", "now")
        yield cluster


def uploading(options: argparse.Namespace, endpoint: Endpoint) -> None:
    with warmed_up(options, endpoint, 1) as cluster:
        compare_producers(cluster, "while uploading and verifying", lambda: cluster.logctl("backup", "now", TIERED))


def discarding(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """A bucket that discards the records takes no disk bandwidth, like one on another machine. They stay local, so nothing is verified."""
    with Proxy(endpoint) as proxy, warmed_up(options, proxy.endpoint, -1) as cluster, proxy.failing(Fault.DATA_LOSS):
        compare_producers(cluster, "while uploading to a bucket that discards", lambda: cluster.logctl("backup", "now", TIERED))


def outage(options: argparse.Namespace, endpoint: Endpoint) -> None:
    with Proxy(endpoint) as proxy, warmed_up(options, proxy.endpoint, -1) as cluster, proxy.failing(Fault.OUTAGE):
        compare_producers(cluster, "with the bucket stopped", lambda: None)


def downloaded(cluster: Deployment) -> float:
    """Since the broker's start, in percent of the tiered topic's size."""
    stored = sum(status["remote_bytes"] for status in cluster.status(TIERED)["partitions"])
    return float(100 * cluster.brokers[0].metric("logd_remote_downloaded_bytes_total") / stored)


def one_consumer(cluster: Deployment, topic: str) -> tuple[float, float]:
    """Milliseconds until the first record, and MB/s, after a restart has emptied the broker's caches."""
    cluster.stop()
    cluster.start_healthy()
    with cluster.connect(topic) as connection:
        first = seconds(fetch, connection, topic, 0)
    return first * 1000, cluster.query("bench", "consume", topic)["bytes_per_second"] / 1e6


def many_consumers(cluster: Deployment, topic: str, records: int) -> float:
    """The most memory, in MiB, that the broker adds while each consumer reads its own part of the topic."""
    def consume(offset: int, end: int) -> None:
        with Connection(broker.port, timeout=DEADLINE) as connection:
            while offset < end:
                offset = batches_in(fetch(connection, topic, offset))[-1][1]

    cluster.stop()
    cluster.start_healthy()
    [broker] = cluster.brokers
    before = peak = broker.memory_mb()
    with ThreadPoolExecutor(CONSUMERS) as pool:
        tasks = [pool.submit(consume, records * number // CONSUMERS, records * (number + 1) // CONSUMERS) for number in range(CONSUMERS)]
        while wait(tasks, 0.01).not_done:
            peak = max(peak, broker.memory_mb())
        for task in tasks:
            task.result()
    return float(max(peak, broker.memory_mb()) - before)


def reads(options: argparse.Namespace, endpoint: Endpoint) -> None:
    size = 10 * GIB * options.scale
    with Proxy(endpoint) as proxy, Deployment(options, proxy.endpoint, 1, SETTINGS) as cluster:
        fill(cluster, size)
        row("PUTs of data and catalogs per GiB", proxy.count("PUT", "/0/") * GIB / cluster.status(TIERED)["partitions"][0]["remote_bytes"], target="at most 35")
        cluster.logctl("cluster", "config", "set", "remote.upload_interval_ms=500")
        cluster.logctl("backup", "now")
        before = len(proxy.requests)
        time.sleep(5)
        row("requests in ten idle upload intervals", len(proxy.requests) - before, target="0")
        proxy.delay_seconds = 0.03
        cold, local = (one_consumer(cluster, topic) for topic in TOPICS)
        row("cold consumer, 30 ms per request: first record, ms", cold[0], local[0], "at most 250")
        row("cold consumer, 30 ms per request: MB/s", cold[1], local[1], "at least 150")
        untiered, tiered = (many_consumers(cluster, topic, int(size / RECORD_BYTES)) for topic in (UNTIERED, TIERED))
        row(f"{CONSUMERS} cold consumers: added memory, MiB", tiered, untiered, f"at most {CACHE_MIB + 64}")
        row(f"{CONSUMERS} cold consumers: downloaded, % of the topic", downloaded(cluster))


def partitions(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """One librdkafka consumer with default fetch sizes reads more partitions than the cache has blocks."""
    count, size = 2 * CACHE_MIB, 2 * GIB * options.scale
    with Proxy(endpoint) as proxy, Deployment(options, proxy.endpoint, 1, SETTINGS) as cluster:
        cluster.create(TIERED, count, TIERING | {"local.retention.ms": 1})
        produce(cluster, TIERED, size)
        cluster.logctl("backup", "now")
        cluster.wait_partitions(TIERED, "local retention has run", lambda status: status["local_bytes"] < RECORD_BYTES)
        cluster.stop()
        cluster.start_healthy()
        proxy.delay_seconds = 0.03
        with contextlib.closing(Consumer(cluster.client_settings() | {"group.id": "bench", "fetch.queue.backoff.ms": 10})) as consumer:
            consumer.assign([TopicPartition(TIERED, index, 0) for index in range(count)])
            left, started = int(size / RECORD_BYTES), time.monotonic()
            while left:
                records = consumer.consume(min(left, 1000), DEADLINE)
                assert records and not any(record.error() for record in records), f"{left} records did not arrive"
                left -= len(records)
            row(f"cold consumer of {count} partitions: MB/s", size / 1e6 / (time.monotonic() - started))
        row(f"cold consumer of {count} partitions: downloaded, % of the topic", downloaded(cluster))


def add_replica(cluster: Deployment, topic: str) -> tuple[float, float]:
    """Seconds until a second replica is in sync, and the MiB of all loopback traffic meanwhile."""
    def sent() -> int:
        return int(pathlib.Path("/sys/class/net/lo/statistics/tx_bytes").read_text())

    leader = cluster.partition(topic)["leader"]
    node = min(cluster.nodes().keys() - {leader})
    os.sync()
    before, started = sent(), time.monotonic()
    cluster.logctl("partition", "move", f"{topic}/0", "--to", f"{leader},{node}")
    until(10 * DEADLINE, "the new replica is in sync", lambda: node in cluster.partition(topic)["isr"])
    return time.monotonic() - started, (sent() - before) / MIB


def replica(options: argparse.Namespace, endpoint: Endpoint) -> None:
    with Deployment(options, endpoint, 3, SETTINGS) as cluster:
        fill(cluster, 10 * GIB * options.scale, int(256 * MIB * options.scale))
        tiered, untiered = (add_replica(cluster, topic) for topic in TOPICS)
        row("new replica: in sync after, s", tiered[0], untiered[0], "at most 10")
        row("new replica: copied, MiB", tiered[1], untiered[1], f"under {512 * options.scale:g}")


def kill_leader(cluster: Deployment, replicas: list[int]) -> list[float]:
    """Milliseconds until a survivor acknowledges a record of each topic. Both lose the same leader, because kills vary widely."""
    def first_acknowledgement(topic: str) -> float:
        with contextlib.ExitStack() as stack:
            survivors = [stack.enter_context(Connection(broker.port)) for broker in cluster.brokers if broker is not leader]
            until(DEADLINE, "a new leader", lambda: any(each.produce(topic, batch([b"x"]))[0] == 0 for each in survivors), pause=0.005)
        return 1000 * (time.monotonic() - started)

    for topic in TOPICS:
        cluster.logctl("partition", "move", f"{topic}/0", "--to", ",".join(map(str, replicas)), "--watch")
        cluster.logctl("partition", "transfer-leader", f"{topic}/0", "--to", replicas[0])
    cluster.wait_healthy()
    leader, started = cluster.nodes()[replicas[0]], time.monotonic()
    leader.kill()
    with ThreadPoolExecutor() as pool:
        elapsed = list(pool.map(first_acknowledgement, TOPICS))
    leader.start()
    cluster.wait_healthy()
    return elapsed


def failover(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """Each batch fills an object of the smallest size."""
    objects, object_bytes = int(100_000 * options.scale), 16 << 10
    with Deployment(options, endpoint, 3, SETTINGS | {"LOGD_REMOTE__OBJECT_BYTES": str(object_bytes)}) as cluster:
        cluster.create(TIERED, 1, {"remote.storage.enable": "true"})
        cluster.create(UNTIERED, 1, {})
        cluster.wait_healthy()
        data = batch([bytes(object_bytes)], timestamp=int(time.time() * 1000))
        with cluster.connect(TIERED) as connection:
            for _ in range(objects // 100):
                for correlation in [connection.send_produce(TIERED, data) for _ in range(100)]:
                    assert connection.produce_answer(connection.answer(correlation))[0] == 0
        until(30 * DEADLINE, "all objects are uploaded", lambda: cluster.status(TIERED)["partitions"][0]["remote_end"] == objects // 100 * 100, pause=1)
        orders = itertools.cycle(itertools.permutations(cluster.nodes()))
        rounds = [kill_leader(cluster, list(next(orders))) for _ in range(options.rounds)]
        tiered, untiered = map(statistics.median, zip(*rounds, strict=True))
        row(f"failover with {objects:,} objects (beside an empty topic), ms", tiered, untiered, "unchanged")
        tiered, untiered = map(max, zip(*rounds, strict=True))
        row("the slowest failover, ms", tiered, untiered)


def digest(cluster: Deployment, topic: str, end: int) -> bytes:
    result, offset = hashlib.sha256(), 0
    with cluster.connect(topic) as connection:
        while offset < end:
            data = fetch(connection, topic, offset)
            result.update(b"".join(each for _, each in whole_batches(data)))
            offset = batches_in(data)[-1][1]
    return result.digest()


def restore(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """Half of the records are tiered, and are copied within the bucket. The other half are also downloaded."""
    half = 5 * GIB * options.scale
    with Deployment(options, endpoint, options.brokers, SETTINGS) as cluster:
        cluster.create(TIERED, 1, TIERING)
        cluster.create(UNTIERED, 1, {"logd.backup.enable": "true"})
        for topic in TOPICS:
            produce(cluster, topic, half)
        cluster.logctl("backup", "now")
        original = [digest(cluster, topic, int(half / RECORD_BYTES)) for topic in TOPICS]
        cluster.kill()
        for broker in cluster.brokers:
            shutil.rmtree(broker.data)
        cluster.start_healthy()
        elapsed = seconds(cluster.logctl, "cluster", "restore")
        assert [digest(cluster, topic, int(half / RECORD_BYTES)) for topic in TOPICS] == original, "the restored batches differ"
        cluster.create("baseline", 1, {})
        produced = produce(cluster, "baseline", half)["bytes_per_second"]
        row("cluster restore (beside produce), MB/s", 2 * half / elapsed / 1e6, produced / 1e6, "at least 89: 10 GiB in two minutes")


SECTIONS = {section.__name__: section for section in (uploading, discarding, outage, reads, partitions, replica, failover, restore)}


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--scale", type=float, default=1, help="1 is a topic of 10 GiB, and needs 40 GB of disk; below 0.1, the cache holds much of it")
    command_line.add_argument("--rounds", type=int, default=8, help="of each produce and failover measurement")
    command_line.add_argument("--brokers", type=int, choices=[1, 3], default=1, help="and replicas, in the sections uploading, discarding, outage and restore")
    command_line.add_argument("--bucket", choices=SERVERS, default="logd", help="the S3 server")
    command_line.add_argument("--sections", nargs="+", choices=list(SECTIONS), default=list(SECTIONS))
    options = driver.parse(command_line)
    print(f"Scale {options.scale:g}, bucket on {options.bucket}.\n\n| Measure | Tiered | Untiered | Ratio | Target |\n|---|--:|--:|--:|---|")
    for name in options.sections:
        with s3_server(options) as endpoint:
            SECTIONS[name](options, endpoint)
        for directory in options.scratch.iterdir():
            shutil.rmtree(directory)
    options.scratch.rmdir()


if __name__ == "__main__":
    main()
