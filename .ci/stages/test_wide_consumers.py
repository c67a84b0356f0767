"""Consumers of a topic with hundreds of mostly idle partitions, on three brokers that enforce ACLs.

A fetch session reads only the partitions that have changed, so a lost wakeup would stall a consumer silently. These tests check that no
consumer stalls, and that idle partitions add nothing to a request's partition reads and clock readings.
"""

import collections
import contextlib
import pathlib
import random
import re
import struct
import subprocess
import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AclOperation, NewPartitions

from harness.agents import Tools, b64
from harness.background import Background
from harness.broker import Logd
from harness.closed import CERTIFICATE, Closed, done
from harness.logctl import Logctl
from harness.report import DEADLINE, until
from harness.wire import FETCH, LIST_OFFSETS, Connection, array, string

WIDE, MEDIUM, NARROW = "wide", "medium", "narrow"
# The smallest topic whose Metadata requests run in a request pool, as those of the wide one do. That costs a fixed number of clock readings.
MEDIUM_PARTITIONS = 129
PARTITIONS, ADDED_PARTITIONS = 300, 30
RACKS = "abc"
# The library and the rack of each consumer. librdkafka uses no fetch sessions.
WITH_SESSIONS = {"java": ("java", None), "franz-go": ("franz-go", None), "java-in-rack": ("java", RACKS[0])}
CONSUMERS = WITH_SESSIONS | {"librdkafka": ("confluent-kafka", None)}
# What each library's member logs when a Fetch is denied. A denied offset commit does not match.
FETCH_DENIED = {"java": r"polling: \S+TopicAuthorizationException", "franz-go": r"polling for .*TOPIC_AUTHORIZATION_FAILED",
                "confluent-kafka": r"Fetch from broker .*Topic authorization failed"}
# Each broker leads 100 partitions, so work for each partition exceeds these limits tenfold.
READS_PER_FETCH_MAX = 8
FURTHER_CLOCK_READINGS_MAX = 10


def clock_counter(directory):
    """The environment of a broker that counts its clock readings in this directory."""
    library, count = directory / "clock_readings.so", directory / "clock-readings"
    subprocess.run(["cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("clock_readings.c"), "-ldl"], check=True)
    count.write_bytes(bytes(8))
    return {"LD_PRELOAD": str(library), "CLOCK_READINGS_FILE": str(count)}


def clock_readings(directory):
    return struct.unpack("Q", (directory / "clock-readings").read_bytes())[0]


class Deployment:
    """The brokers, each in its own rack, and the wide topic. The value of each record is its offset."""

    def __init__(self, options, stack):
        self.options, self.closed = options, Closed(options)
        self.cluster, self.brokers = self.closed.broker, self.closed.members()
        stack.callback(self.cluster.assert_no_panic)
        stack.callback(self.close)
        self.restart_with_racks_and_clock_counts()
        self.closed.create(WIDE, PARTITIONS)
        self.closed.create(NARROW, len(self.brokers))
        self.closed.create(MEDIUM, MEDIUM_PARTITIONS)
        self.principal, self.security = self.closed.user("reader", "SCRAM-SHA-256")
        self.closed.allow(self.principal, AclOperation.READ, groups=WIDE)
        for operation in AclOperation.READ, AclOperation.DESCRIBE:
            self.closed.allow(self.principal, operation, topic=WIDE)
        self.producer = Producer(self.closed.librdkafka(self.closed.operator) | {"enable.idempotence": True, "linger.ms": 0})
        self.written, self.produce_errors = collections.Counter(), []
        self.wait_for_partitions(PARTITIONS)
        self.write_to_all()

    def close(self):
        self.producer = self.closed.admin = None  # Otherwise they would keep reconnecting, and log each failure.
        self.cluster.kill()

    def restart_with_racks_and_clock_counts(self):
        self.cluster.kill()
        for broker, rack in zip(self.brokers, RACKS, strict=True):
            broker.settings |= {"LOGD_NODE__RACK": rack} | clock_counter(broker.home)
        self.cluster.start()
        self.logctl("cluster", "health", "--wait", "healthy")

    def logctl(self, *arguments):
        flags = "--brokers", self.cluster.bootstrap, "--tls", pathlib.Path(self.closed.operator["cert"]).parent
        Logctl(self.options.logctl, *flags, "--timeout", f"{DEADLINE}s", timeout=2 * DEADLINE).output(*arguments)

    def wait_for_partitions(self, count):
        def is_known_to(broker):
            partitions = broker.metadata([WIDE])["topics"][WIDE]["partitions"]
            return len(partitions) == count and all(partition["code"] == 0 and len(partition["isr"]) == len(self.brokers) for partition in partitions)

        until(DEADLINE, f"all brokers list {count} partitions with full ISRs", lambda: all(map(is_known_to, self.brokers)), pause=0.2)
        until(DEADLINE, "the producer knows them", lambda: len(self.producer.list_topics(WIDE, DEADLINE).topics[WIDE].partitions) == count)
        self.partitions = count

    def write(self, partition):
        self.producer.produce(WIDE, str(self.written[partition]), partition=partition, on_delivery=lambda error, _: error and self.produce_errors.append(error))
        self.written[partition] += 1

    def flush(self):
        assert self.producer.flush(DEADLINE) == 0, "records remain unacknowledged"
        assert not self.produce_errors

    def write_to_all(self):
        for partition in range(self.partitions):
            self.write(partition)
        self.flush()

    def total(self, series):
        return sum(broker.counted(series) for broker in self.brokers)


class Trickle(Background):
    def __init__(self, deployment, seed):
        super().__init__()
        self.deployment, self.random = deployment, random.Random(seed)

    def work(self):
        while not self.stopping.wait(0.02):
            self.deployment.write(self.random.randrange(self.deployment.partitions))


class ToolsInRack(Tools):
    rack = None

    def environment(self):
        return super().environment() | ({"CLIENT_RACK": self.rack} if self.rack else {})


class Consumer:
    """The only member of its group. It keeps its partitions through rebalances, so it has no reason to read a record twice."""

    def __init__(self, deployment, name, purpose, cleanup):
        self.deployment, self.name, label = deployment, name, f"{WIDE}-{purpose}-{name}"
        self.library, rack = CONSUMERS[name]
        tools = ToolsInRack(deployment.options.tools, deployment.options.scratch).secured(deployment.security)
        tools.rack = rack
        if self.library == "franz-go":
            tools.compile_go()
        self.log_path = tools.scratch / f"client-{self.library}-{label}.log"
        self.member = tools.member(self.library, deployment.cluster.bootstrap, label, WIDE, "cooperative", label)
        cleanup.callback(self.member.kill)

    def is_denied(self):
        return re.search(FETCH_DENIED[self.library], self.log_path.read_text(errors="replace"))

    def missing(self):
        return self.deployment.written - collections.Counter(partition for partition, *_ in list(self.member.records))

    def wait_for_all(self, when):
        def has_all():
            assert self.member.process.poll() is None, f"{self.name} has exited, see {self.log_path}"
            return not self.missing()

        until(DEADLINE, lambda: f"{self.name} has every record {when}; it lacks, by partition, {dict(self.missing())}", has_all, pause=0.01)

    def assert_each_once_in_order(self, when):
        self.wait_for_all(when)
        received = collections.defaultdict(list)
        for partition, offset, _, value in list(self.member.records):
            received[partition].append((offset, value))
        expected = {partition: [(n, b64(str(n).encode())) for n in range(count)] for partition, count in self.deployment.written.items()}
        assert received == expected, f"{self.name} {when}"


@pytest.fixture(scope="module")
def deployment(options):
    with contextlib.ExitStack() as stack:
        yield Deployment(options, stack)


def prepare_metadata(connection, topic, _partitions):
    return lambda: [partition["code"] for partition in connection.metadata([topic])["topics"][topic]["partitions"]]


def prepare_list_offsets(connection, topic, partitions):
    body = struct.pack(">i", -1) + array([string(topic) + array([struct.pack(">iq", partition, -1) for partition in partitions])])

    def request():
        response = connection.call_raw(LIST_OFFSETS, 1, body)
        [(_, codes)] = response.array(lambda: (response.string(), response.array(lambda: response.unpack("ihqq")[1])))
        return codes

    return request


@pytest.mark.parametrize(("prepare", "baseline"), [(prepare_metadata, MEDIUM), (prepare_list_offsets, NARROW)], ids=["Metadata", "ListOffsets"])
def test_clock_readings_do_not_grow_with_partitions(deployment, prepare, baseline):
    broker, closed = deployment.brokers[0], deployment.closed
    principal, security = closed.user(prepare.__name__.replace("_", "-"), CERTIFICATE)
    for topic in WIDE, baseline:
        closed.allow(principal, AclOperation.DESCRIBE, topic=topic)

    def fewest_readings(connection, topic, led_min):
        """Timers only add readings, so the minimum over many requests is the request's own count."""
        def led():
            metadata = connection.metadata([topic])
            node = next(node for node, _, port, _ in metadata["brokers"] if port == broker.port)
            partitions = [partition["index"] for partition in metadata["topics"][topic]["partitions"] if partition["leader"] == node]
            return len(partitions) >= led_min and partitions

        counts = []

        def sample():
            request = prepare(connection, topic, until(DEADLINE, f"the broker leads {led_min} partitions of {topic}", led))
            before = clock_readings(broker.home)
            if set(request()) == {0}:
                counts.append(clock_readings(broker.home) - before)
            return len(counts) == 100

        until(DEADLINE, f"100 requests for {topic} succeed", sample, pause=0.002)
        return min(counts)

    with Connection(broker.port, DEADLINE, tls=closed.context(security)) as connection:
        narrow, wide = fewest_readings(connection, baseline, 1), fewest_readings(connection, WIDE, PARTITIONS // 4)
    assert narrow > 0, "the preloaded library counts nothing"
    assert wide <= narrow + FURTHER_CLOCK_READINGS_MAX


def test_a_single_broker_reads_no_clock_for_each_fetched_partition(options, tmp_path, cleanup):
    """With replicas, each read checks the leader's lease, which needs the clock."""
    broker = Logd(options.logd, tmp_path, settings=clock_counter(tmp_path))
    cleanup.callback(broker.kill)
    Logctl(options.logctl, "-b", broker.start().bootstrap, "--timeout", f"{DEADLINE}s", timeout=2 * DEADLINE).output("topic", "create", WIDE, "-p", PARTITIONS)

    def readings(connection, count):
        """Sends version 11 without a session or a rack, as librdkafka does."""
        partitions = array([struct.pack(">iiqqi", partition, -1, 0, -1, 1 << 20) for partition in range(count)])
        body = struct.pack(">iiiibii", -1, 0, 0, 1 << 20, 0, 0, -1) + array([string(WIDE) + partitions]) + array([]) + string("")
        before = clock_readings(tmp_path)
        response = connection.call_raw(FETCH, 11, body)
        after = clock_readings(tmp_path)
        response.unpack("ihi")
        [(_, codes)] = response.array(lambda: (response.string(), response.array(lambda: response.unpack("ihqqqiii")[1])))
        return after - before if set(codes) == {0} else None

    with Connection(broker.port, DEADLINE) as connection:
        until(DEADLINE, "every partition serves reads", lambda: readings(connection, PARTITIONS))
        narrow, wide = (min(readings(connection, count) for _ in range(100)) for count in (1, PARTITIONS))
    assert 0 < narrow and wide <= narrow + FURTHER_CLOCK_READINGS_MAX


@pytest.mark.parametrize("name", WITH_SESSIONS)
def test_a_session_reads_only_what_changed(deployment, cleanup, seed, name):
    consumer, choices = Consumer(deployment, name, f"reads-{seed}", cleanup), random.Random(seed)
    consumer.wait_for_all("at the start")
    records = 30

    def counters():
        return deployment.total("logd_kafka_fetch_partition_reads_total"), deployment.total('logd_kafka_requests_total{api="Fetch"}')

    def reads_per_fetch():
        started, (reads_before, fetches_before) = time.monotonic(), counters()
        for _ in range(records):
            deployment.write(choices.randrange(deployment.partitions))
            deployment.flush()
            consumer.wait_for_all("while they trickle")
        reads, fetches = counters()
        assert reads - reads_before >= records, "the counter misses reads"
        # A session scans its partitions at most once a second, and the first scan can be due at once.
        scanned = deployment.partitions * (1 + int(time.monotonic() - started))
        return (reads - reads_before - scanned) / (fetches - fetches_before)

    # Opening a session, and any change of metadata or leases, causes a further scan. One undisturbed window suffices.
    windows = []
    while len(windows) < 5 and min(windows, default=float("inf")) > READS_PER_FETCH_MAX:
        windows.append(reads_per_fetch())
    assert min(windows) <= READS_PER_FETCH_MAX
    consumer.assert_each_once_in_order("at the end")


def test_no_consumer_stalls(deployment, cleanup, seed):
    closed, in_rack = deployment.closed, deployment.brokers[0]
    follower_bytes = in_rack.metric("logd_kafka_follower_bytes_total")
    consumers = [Consumer(deployment, name, f"stalls-{seed}", cleanup) for name in CONSUMERS]

    @contextlib.contextmanager
    def step(when):
        """Records trickle during the step. Afterwards every partition gets one, so that a single stalled partition shows."""
        trickle = Trickle(deployment, f"{seed} {when}")
        trickle.start()
        try:
            yield
        finally:
            trickle.stop()
        deployment.write_to_all()
        for consumer in consumers:
            consumer.assert_each_once_in_order(when)

    with step("at the start"):
        until(DEADLINE, "every consumer reads", lambda: all(consumer.member.records for consumer in consumers))
    assert in_rack.metric("logd_kafka_follower_bytes_total") > follower_bytes, "the consumer with a rack does not read from followers"
    assert not any(consumer.is_denied() for consumer in consumers)

    # All partitions are idle. DESCRIBE remains allowed, so only a Fetch response can carry the denial.
    closed.revoke(deployment.principal, AclOperation.READ, WIDE)
    for consumer in consumers:
        until(DEADLINE, f"{consumer.name} is denied", consumer.is_denied)
    with step("after READ was granted again"):
        closed.allow(deployment.principal, AclOperation.READ, topic=WIDE)

    with step("after leader changes"):
        for partition in random.Random(seed).sample(deployment.cluster.metadata([WIDE])["topics"][WIDE]["partitions"], 6):
            successor = next(replica for replica in partition["replicas"] if replica != partition["leader"])
            deployment.logctl("partition", "transfer-leader", f"{WIDE}/{partition['index']}", "--to", successor)

    # By default Java and franz-go look for added partitions every five minutes. The restart makes them refresh their metadata at once.
    with step("after added partitions and a restart"):
        count = deployment.partitions + ADDED_PARTITIONS
        done(closed.admin.create_partitions([NewPartitions(WIDE, count)]))
        deployment.wait_for_partitions(count)
        assert in_rack.stop() == 0
        in_rack.start()
        deployment.wait_for_partitions(count)
