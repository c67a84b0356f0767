"""Measures logd at two sizes, and prints the ratio of each figure beside its limit. Run it on an idle machine.

partitions  Three brokers, three replicas: creation, one more topic, a busy partition's p99, a failover and restarts.
isr         The same cluster: the time until a follower that lags, on a live broker, leaves the ISR.
data        One broker: a restart after SIGKILL, and anonymous memory.

Not a CI stage. Exits with 1 if an acknowledged record is missing, and with 3 if a ratio exceeds its limit.
"""

import argparse
import contextlib
import json
import math
import os
import shutil
import socket
import statistics
import struct
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from harness import driver, wire
from harness.broker import Logd
from harness.logctl import Logctl
from harness.ports import HOST, free_port
from harness.process import clean_environment
from harness.report import DEADLINE, until

REPLICAS = 3
ROUNDS = 3
EXTRA_TOPICS = 40
# A broker with 10,000 replicas runs each of its periodic scans once in this time.
SCAN_SECONDS = 20
LAG_TIME_MAX_SECONDS = 30
LAGGING_PARTITIONS = 10
DATA_PARTITIONS = 16
REQUESTS_IN_FLIGHT = 16
IDLE_CORES = 0.1
# The upper limits of a ratio at ten times the size: for work that concerns every partition, and for all other work.
LINEAR, CONSTANT = 12, 2

Partition = tuple[str, int]


@dataclass(frozen=True)
class Figure:
    name: str
    value: float
    limit: float | None = None


def connect(broker: Logd) -> wire.Connection:
    return wire.Connection(broker.port, DEADLINE)


def timed(action: Callable[[], object]) -> float:
    start = time.monotonic()
    action()
    return time.monotonic() - start


def send_batches(connection: wire.Connection, partitions: Iterable[Partition], batch: bytes) -> None:
    """Sends one Produce request with acks=all, and the same batch for each partition."""
    entries = defaultdict(list)
    for topic, index in partitions:
        entries[topic].append(struct.pack(">ii", index, len(batch)) + batch)
    topics = wire.array([wire.string(topic) + wire.array(batches) for topic, batches in entries.items()])
    connection.request(wire.PRODUCE, 7, wire.string(None) + struct.pack(">hi", -1, 15_000) + topics)


def read_offsets(connection: wire.Connection) -> dict[Partition, int]:
    """The base offsets of the batches that the next Produce response acknowledges."""
    response = connection.answer()
    topics = response.array(lambda: (response.string(), response.array(lambda: response.unpack("ihqqq"))))
    return {(topic, index): offset for topic, partitions in topics for index, error, offset, _, _ in partitions if error == 0}


@dataclass
class Cluster:
    brokers: list[Logd]
    # The offset after each partition's last acknowledged record.
    ends: dict[Partition, int] = field(default_factory=dict)

    def running(self) -> list[Logd]:
        return [broker for broker in self.brokers if broker.alive()]

    def create(self, topics: list[str], partitions: int) -> None:
        """Creates the topics in one request, whose response waits for their leaders."""
        shape = struct.pack(">ih", partitions, len(self.brokers)) + wire.array([]) + wire.array([])
        body = wire.array([wire.string(topic) + shape for topic in topics]) + struct.pack(">ib", DEADLINE * 1000, 0)
        with connect(self.brokers[0]) as connection:
            response = connection.call_raw(wire.CREATE_TOPICS, 2, body)
        response.number("i")
        results = response.array(lambda: (response.string(), response.number("h"), response.string()))
        assert [error for _, error, _ in results] == [0] * len(topics), f"topics were not created: {results[:3]}"
        self.ends |= {(topic, index): 0 for topic in topics for index in range(partitions)}

    def describe(self, partitions: Iterable[Partition]) -> dict[Partition, dict[str, Any]]:
        """The metadata of these partitions, with brokers' ports in place of their IDs. It omits those that the broker does not know yet."""
        wanted = set(partitions)
        metadata = self.running()[0].metadata(sorted({topic for topic, _ in wanted}))
        ports = {node: port for node, _, port, _ in metadata["brokers"]}
        known = (((name, state["index"]), state) for name, topic in metadata["topics"].items() for state in topic["partitions"])
        return {key: {"leader": ports.get(state["leader"]), "isr": [ports.get(node) for node in state["isr"]]} for key, state in known if key in wanted}

    def acknowledge(self, offsets: dict[Partition, int], records: int) -> None:
        for partition, offset in offsets.items():
            assert offset >= self.ends[partition], f"{partition} continues at {offset}, but had acknowledged {self.ends[partition]} records"
            self.ends[partition] = offset + records

    def write(self, partitions: Iterable[Partition], value: bytes = b"probe") -> None:
        """Returns once each partition has acknowledged a record, at an offset after all that it acknowledged before."""
        pending, batch = set(partitions), wire.batch([value], timestamp=int(time.time() * 1000))

        def attempt() -> bool:
            with contextlib.suppress(ConnectionError), contextlib.ExitStack() as stack:
                led = defaultdict(list)
                for partition, state in self.describe(pending).items():
                    led[state["leader"]].append(partition)
                connections = {broker.port: stack.enter_context(connect(broker)) for broker in self.running() if broker.port in led}
                for port, connection in connections.items():
                    send_batches(connection, led[port], batch)
                for connection in connections.values():
                    offsets = read_offsets(connection)
                    self.acknowledge(offsets, 1)
                    pending.difference_update(offsets)
            return not pending

        until(DEADLINE, lambda: f"{len(pending)} more partitions take writes", attempt, pause=0.01)

    def wait_in_sync(self) -> None:
        pending = set(self.ends)

        def attempt() -> bool:
            pending.difference_update([partition for partition, state in self.describe(pending).items() if len(state["isr"]) == len(self.brokers)])
            return not pending

        until(DEADLINE, lambda: f"{len(pending)} more partitions have all replicas in the ISR", attempt)

    def cores(self, seconds: float) -> float:
        """The CPU that the running brokers use together in the next `seconds`."""
        before = sum(broker.cpu_seconds() for broker in self.running())
        time.sleep(seconds)
        return float(sum(broker.cpu_seconds() for broker in self.running()) - before) / seconds

    def wait_idle(self) -> None:
        """Lets the background work of one measurement end before the next begins."""
        until(DEADLINE, "the brokers are idle", lambda: self.cores(0.5) <= IDLE_CORES, pause=0)

    def restart(self) -> float:
        """Kills all brokers, and returns the seconds from their start until all partitions have taken a write."""
        for broker in self.brokers:
            broker.kill()
        start = time.monotonic()
        for broker in self.brokers:
            broker.start(wait=False)
        self.write(self.ends)
        return time.monotonic() - start


@contextlib.contextmanager
def started(options: argparse.Namespace, size: int, last_rpc: tuple[int, int] | None = None) -> Iterator[Cluster]:
    """`last_rpc` gives the last broker an inter-broker port, and another that it advertises."""
    os.sync()  # The previous cluster's deleted files would slow this one down.
    ports = [(port, port) for port in (free_port() for _ in range(size))]
    ports[-1] = last_rpc or ports[-1]
    seeds = [advertised for _, advertised in ports] if size > 1 else []
    brokers = [Logd(options.logd, options.scratch, {"LOGD_RPC__ADVERTISE": f"{HOST}:{advertised}"}, rpc=port, seeds=seeds) for port, advertised in ports]
    try:
        for broker in brokers:
            broker.start(wait=False)
        for broker in brokers:
            broker.wait_ready()
        cluster = Cluster(list(brokers))
        yield cluster
        for broker in cluster.brokers:
            broker.assert_alive()
    finally:
        for broker in brokers:
            broker.kill()
            shutil.rmtree(broker.data, ignore_errors=True)


def populate(cluster: Cluster, partitions: int, per_topic: int) -> None:
    per_topic = min(per_topic, partitions)
    assert partitions % per_topic == 0, "the number of partitions must be a multiple of --per-topic"
    cluster.create([f"topic-{number}" for number in range(partitions // per_topic)], per_topic)
    cluster.write(cluster.ends)


def busy_p99_ms(options: argparse.Namespace, cluster: Cluster) -> float:
    logctl = Logctl(options.logctl, "--brokers", cluster.brokers[0].bootstrap, timeout=DEADLINE + options.seconds, environment=clean_environment())
    records = 500 * options.seconds
    result = json.loads(logctl.output("bench", "produce", "busy", "--rate", 500, "--records", records, "--duration", "1h", "--linger-ms", 0, "-o", "json"))
    assert result["records"] == records, f"not all records were acknowledged: {result}"
    cluster.ends["busy", 0] += records
    cluster.write([("busy", 0)])
    return float(result["latency"]["p99_us"]) / 1000


def fail_over(cluster: Cluster, victim: Logd) -> Iterator[Figure]:
    """Kills a broker, and starts it again once every partition has a record that it lacks."""
    led = [partition for partition, state in cluster.describe(cluster.ends).items() if state["leader"] == victim.port]
    assert len(led) > len(cluster.ends) / REPLICAS / 2, f"the broker leads only {len(led)} partitions"
    start = time.monotonic()
    victim.kill()
    cluster.write(led)
    yield Figure("Failover, until all take writes, s", time.monotonic() - start, LINEAR)
    cluster.write(cluster.ends)
    until(DEADLINE, "the broker has left every ISR", lambda: all(victim.port not in state["isr"] for state in cluster.describe(cluster.ends).values()))
    yield Figure("CPU of the two others while one is down, cores", cluster.cores(1))
    start = time.monotonic()
    victim.start()
    cluster.wait_in_sync()
    yield Figure("Restart of one broker, until it is in every ISR, s", time.monotonic() - start, LINEAR)


def restart_round(cluster: Cluster, victim: Logd) -> list[Figure]:
    cluster.wait_idle()
    figures = list(fail_over(cluster, victim))
    cluster.wait_idle()
    # This also gives the leaderships back to their preferred brokers.
    figures.append(Figure("Restart of all brokers, until all take writes, s", cluster.restart(), LINEAR))
    cluster.wait_in_sync()
    return figures


def measure_partitions(options: argparse.Namespace, partitions: int) -> Iterator[Figure]:
    def create(cluster: Cluster) -> float:
        return timed(lambda: populate(cluster, partitions, options.per_topic))

    creations = []
    for _ in range(options.rounds - 1):
        with started(options, REPLICAS) as cluster:
            creations.append(create(cluster))
    with started(options, REPLICAS) as cluster:
        yield Figure("Create them and write to each, s", statistics.median([*creations, create(cluster)]), LINEAR)
        cluster.wait_in_sync()
        cluster.wait_idle()
        yield Figure("Anonymous memory of a broker, MiB", statistics.mean(broker.memory_mb() for broker in cluster.brokers))
        cluster.create(["busy"], 1)
        yield Figure("A busy partition's p99 while all the new segments are written back, ms", busy_p99_ms(options, cluster), CONSTANT)
        os.sync()
        yield Figure("A busy partition's p99 after that, ms", busy_p99_ms(options, cluster), CONSTANT)
        seconds = []
        for number in range(EXTRA_TOPICS):
            time.sleep(0.05)
            start = time.monotonic()
            cluster.create([f"extra-{number}"], 1)
            seconds.append(time.monotonic() - start)
        yield Figure("Create one more topic, median ms", statistics.median(seconds) * 1000, CONSTANT)
        yield Figure("Create one more topic, mean ms", statistics.mean(seconds) * 1000, CONSTANT)
        rounds = [restart_round(cluster, victim) for victim in cluster.brokers[::-1][: options.rounds]]
        for figures in zip(*rounds, strict=True):
            yield replace(figures[0], value=statistics.median(figure.value for figure in figures))
        stopped = cluster.brokers.pop()
        yield Figure("Stop of one broker by SIGTERM, s", timed(stopped.stop), LINEAR)
        # The transfer has a time limit, which would hide its growth.
        assert stopped.stop() == 0 and "leadership transfer timed out" not in stopped.log_text(), "the broker stopped as a leader"
        cluster.write(cluster.ends)


class StallingRelay:
    """Forwards HTTP/2 connections, and withholds the data of a stream from the first frame with `MARKER` on.

    Large appends have a connection of their own, so the broker behind the relay still answers heartbeats and small appends.
    """

    MARKER = b"lagging!" * 4
    PREFACE_BYTES, HEADER_BYTES, DATA_FRAME = 24, 9, 0

    def __init__(self, target: int) -> None:
        self.target, self.listener = target, socket.create_server((HOST, free_port()))
        self.port: int = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection((HOST, self.target))
            except ConnectionError:
                client.close()
                continue
            for direction in ((client, server, self.PREFACE_BYTES), (server, client, 0)):
                threading.Thread(target=self.forward, args=direction, daemon=True).start()

    def forward(self, source: socket.socket, sink: socket.socket, preface_bytes: int) -> None:
        withheld = set()
        with contextlib.suppress(OSError), sink, source.makefile("rb") as frames:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sink.sendall(frames.read(preface_bytes))
            while len(header := frames.read(self.HEADER_BYTES)) == self.HEADER_BYTES:
                kind, stream, payload = header[3], header[5:], frames.read(int.from_bytes(header[:3]))
                if self.MARKER in payload:
                    withheld.add(stream)
                if kind != self.DATA_FRAME or stream not in withheld:
                    sink.sendall(header + payload)
            sink.shutdown(socket.SHUT_RDWR)


def measure_isr(options: argparse.Namespace, partitions: int) -> Iterator[Figure]:
    relay = StallingRelay(free_port())
    with started(options, REPLICAS, (relay.target, relay.port)) as cluster:
        populate(cluster, partitions, options.per_topic)
        cluster.wait_in_sync()
        cluster.wait_idle()
        follower = cluster.brokers[-1].port
        followed = sorted(partition for partition, state in cluster.describe(cluster.ends).items() if state["leader"] != follower)
        waiting, idle = followed[:LAGGING_PARTITIONS], followed[LAGGING_PARTITIONS : 2 * LAGGING_PARTITIONS]
        start, seconds = time.monotonic(), list[float]()
        lagging: dict[Partition, float] = {}

        def have_all_left() -> bool:
            # The lags begin at even distances, so that they meet a periodic scan in all its phases.
            if waiting and time.monotonic() - start >= SCAN_SECONDS * (1 - len(waiting) / LAGGING_PARTITIONS):
                partition = waiting.pop()
                cluster.write([partition], StallingRelay.MARKER * 5_000)
                lagging[partition] = time.monotonic()
            states = cluster.describe([*lagging, *idle])
            assert all(follower in states[partition]["isr"] for partition in idle), "the follower left the ISR of a partition in which it does not lag"
            for partition in [partition for partition in lagging if follower not in states[partition]["isr"]]:
                seconds.append(time.monotonic() - lagging.pop(partition))
            return not waiting and not lagging

        until(SCAN_SECONDS + DEADLINE, "the follower has left the ISR of the partitions in which it lags", have_all_left, pause=0.1)
        assert min(seconds) > LAG_TIME_MAX_SECONDS - 1, f"the follower left an ISR after {min(seconds):.1f} s, so its lag was not the cause"
        yield Figure("A lagging follower leaves the ISR, mean s", statistics.mean(seconds), CONSTANT)
        yield Figure("A lagging follower leaves the ISR, longest s", max(seconds), CONSTANT)
        yield Figure("The mean's part beyond the allowed lag, s", statistics.mean(seconds) - LAG_TIME_MAX_SECONDS, None)


def fill(cluster: Cluster, size_bytes: float) -> None:
    """Appends so many bytes in batches of 16 KB, Kafka's default."""
    records = 16
    batch = wire.batch([os.urandom(1000) for _ in range(records)], timestamp=int(time.time() * 1000))
    requests = max(REQUESTS_IN_FLIGHT, int(size_bytes / len(batch) / len(cluster.ends)))
    with connect(cluster.brokers[0]) as connection:
        for number in range(requests + REQUESTS_IN_FLIGHT):
            if number >= REQUESTS_IN_FLIGHT:
                offsets = read_offsets(connection)
                assert len(offsets) == len(cluster.ends), "the broker rejected a batch; is the disk full?"
                cluster.acknowledge(offsets, records)
            if number < requests:
                send_batches(connection, cluster.ends, batch)


def verify_stored(cluster: Cluster, size_bytes: float) -> None:
    """Checks the size of the segments, and reads records from all over each partition."""
    [broker] = cluster.brokers
    stored = sum(file.stat().st_size for file in (broker.data / "logs").rglob("*.log"))
    assert stored >= 0.99 * size_bytes, f"the segments hold only {stored} of {size_bytes:.0f} bytes"
    with connect(broker) as connection:
        for (topic, index), end in cluster.ends.items():
            for offset in (*range(0, end, end // 10), end - 1):
                error, _, batches = connection.fetch(topic, offset, partition=index, max_bytes=1 << 15)
                assert error == 0 and offset in dict(wire.values_in(batches)), f"offset {offset} of partition {index} is missing: error {error}"


def measure_data(options: argparse.Namespace, gigabytes: float) -> Iterator[Figure]:
    size_bytes = gigabytes * 1e9
    assert shutil.disk_usage(options.scratch).free > size_bytes + 2e9, f"{options.scratch} needs {gigabytes + 2:g} GB of free space"
    # The same amount precedes each SIGKILL at both sizes, so that recovery has a like part of the WAL to replay.
    burst_bytes = min(options.gigabytes) * 1e9 / 2 / options.rounds
    with started(options, 1) as cluster:
        [broker] = cluster.brokers
        cluster.create(["data"], DATA_PARTITIONS)
        fill(cluster, size_bytes - options.rounds * burst_bytes)
        cluster.wait_idle()
        yield Figure("Anonymous memory after writing, MiB", broker.memory_mb(), CONSTANT)
        restarts = []
        for _ in range(options.rounds):
            fill(cluster, burst_bytes)
            restarts.append(cluster.restart())
        yield Figure("Restart after SIGKILL, until all take writes, s", statistics.median(restarts), CONSTANT)
        cluster.wait_idle()
        verify_stored(cluster, size_bytes)
        yield Figure("Anonymous memory after the restart and reads, MiB", broker.memory_mb(), CONSTANT)


def compare(unit: str, sizes: list[Any], measure: Callable[[argparse.Namespace, Any], Iterator[Figure]], options: argparse.Namespace) -> bool:
    """Prints a Markdown table, and returns whether all ratios are within their limits."""
    columns: list[list[Figure]] = [[], []]
    for size, column in zip(sizes, columns, strict=True):
        for figure in measure(options, size):
            print(f"{size:,g} {unit}: {figure.name}: {figure.value:.2f}", file=sys.stderr, flush=True)
            column.append(figure)
    print(f"\n| | {sizes[0]:,g} {unit} | {sizes[1]:,g} {unit} | Ratio | Limit |\n|---|---|---|---|---|")
    holds = True
    for small, large in zip(*columns, strict=True):
        ratio = large.value / small.value if small.value else math.inf
        is_over = small.limit is not None and ratio > small.limit
        holds &= not is_over
        print(f"| {small.name} | {small.value:.2f} | {large.value:.2f} | {ratio:.2f} | {small.limit or ''}{', exceeded' if is_over else ''} |", flush=True)
    return holds


def main() -> None:
    sections = {"partitions": measure_partitions, "isr": measure_isr, "data": measure_data}
    parser = driver.parser(__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--sections", nargs="+", choices=sections, default=list(sections))
    parser.add_argument("--partitions", nargs=2, type=int, default=[1_000, 10_000], metavar="N", help="the two numbers of partitions")
    parser.add_argument("--per-topic", type=int, default=100, metavar="N", help="the partitions of each topic")
    parser.add_argument("--gigabytes", nargs=2, type=float, default=[4, 40], metavar="GB", help="the two amounts of data")
    parser.add_argument("--seconds", type=int, default=SCAN_SECONDS, help="how long the busy partition is measured")
    parser.add_argument("--rounds", type=int, choices=range(1, ROUNDS + 1), default=ROUNDS, help="creations, failovers and restarts; the median counts")
    options = driver.parse(parser)
    results = []
    for name in options.sections:
        unit, sizes = ("GB", options.gigabytes) if name == "data" else ("partitions", options.partitions)
        results.append(compare(unit, sizes, sections[name], options))
    # After a failure, the brokers' logs stay.
    shutil.rmtree(options.scratch)
    sys.exit(0 if all(results) else 3)


if __name__ == "__main__":
    main()
