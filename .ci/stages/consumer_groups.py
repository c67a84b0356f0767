"""Consumer groups with members of several client libraries (KIP-848 and classic), and the example programs of logd-client.

A producer runs throughout each test. The tests wait for states and compare sets of records; none depends on how long a step takes.
"""

import argparse
import base64
import collections
import contextlib
import itertools
import os
import pathlib
import re
import threading
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from confluent_kafka.admin import AclOperation, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from compat import kit
from harness import broker as brokers
from harness import groups
from harness.agents import Member, Tools
from harness.closed import Closed
from harness.examples import Example, Feeder
from harness.ports import HOST
from harness.report import DEADLINE, Report, until
from harness.wire import Connection
from stages.kafka_tools import CommandLine

PARTITIONS = 12
TOPIC_ALREADY_EXISTS = 36
# The partitions of a killed member are idle for a session timeout.
SETTINGS = {
    "group.consumer.session.timeout.ms": "4000", "group.consumer.min.session.timeout.ms": "4000",
    "group.consumer.heartbeat.interval.ms": "300", "group.consumer.min.heartbeat.interval.ms": "300",
    "group.initial.rebalance.delay.ms": "0",
}
LOGD_SETTINGS = {"LOGD_GROUP__" + name.removeprefix("group.").replace(".", "_").upper(): value for name, value in SETTINGS.items()}
AnyMember = Member | Example


def consumed(member: AnyMember) -> list[int]:
    """The numbers in the records that a stock client or a worker has processed."""
    if isinstance(member, Example):
        return [int(line.split()[2]) for line in list(member.lines)]
    return [int(base64.b64decode(value)) for *_, value in list(member.records)]


def sample(numbers: Iterable[int]) -> str:
    ordered = sorted(numbers)
    return f"{len(ordered)} records, the first are {ordered[:10]}"


class PausableFeeder(Feeder):
    def __init__(self, config: dict[str, str], topic: str, backlog: int) -> None:
        super().__init__(config, topic, PARTITIONS, backlog)
        self.sending = threading.Lock()

    def send(self, count: int) -> None:
        with self.sending:
            super().send(count)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """No record is in flight meanwhile."""
        with self.sending:
            assert self.producer.flush(DEADLINE) == 0, "records are still not acknowledged"
            yield


class Scenario:
    """One test's topic and group, which share a name, and the processes that it starts."""

    def __init__(self, options: argparse.Namespace, cluster: Any, tools: Tools, name: str, cleanup: contextlib.ExitStack) -> None:
        self.options, self.cluster, self.tools, self.name, self.cleanup = options, cluster, tools, name, cleanup
        self.brokers: list[Any] = getattr(cluster, "brokers", [cluster])
        self.ports = [broker.port for broker in self.brokers]
        self.started: list[AnyMember] = []
        self.running: list[AnyMember] = []
        self.feeder: PausableFeeder | None = None
        cleanup.callback(self.restart_brokers)
        self.create_topic(name)

    def wait[T](self, what: str | Callable[[], str], condition: Callable[[], T]) -> T:
        """Retries while brokers are unavailable, and fails at once if a member has exited."""
        def attempt() -> T | None:
            for member in self.running:
                assert member.process.poll() is None, member.exit_report() if isinstance(member, Example) else f"{member.label} exited"
            try:
                return condition()
            except OSError:
                return None
        found: T = until(DEADLINE, what, attempt, pause=0.1)
        return found

    def create_topic(self, topic: str) -> None:
        def created() -> bool:
            with Connection(self.ports[0]) as connection:
                if connection.create_topic(topic, PARTITIONS) not in (0, TOPIC_ALREADY_EXISTS):
                    return False
            for port in self.ports:
                with Connection(port) as connection:
                    if sum(p["leader"] >= 0 for p in connection.metadata([topic])["topics"][topic]["partitions"]) < PARTITIONS:
                        return False
            return True
        self.wait(f"every broker knows the leaders of {topic}", created)

    def feed(self, backlog: int = 0) -> Feeder:
        self.feeder = feeder = PausableFeeder({"bootstrap.servers": self.cluster.bootstrap}, self.name, backlog)
        feeder.start()
        self.cleanup.callback(feeder.stopping.set)
        return feeder

    def never_expire_members(self) -> None:
        """Sets the longest session timeout, for tests in which a busy machine must not evict a member."""
        entry = ConfigEntry("consumer.session.timeout.ms", "60000", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.GROUP, self.name, incremental_configs=[entry])
        admin = kit.admin_of(self.cluster.bootstrap)
        admin.incremental_alter_configs([resource])[resource].result(DEADLINE)

    def track(self, member: AnyMember) -> None:
        self.cleanup.callback(member.kill)
        self.started.append(member)
        self.running.append(member)

    def client(self, library: str, strategy: str) -> Member:
        member: Member = self.tools.member(library, self.cluster.bootstrap, self.name, self.name, strategy, f"{self.name}-{len(self.started)}-{library}")
        self.track(member)
        return member

    def example(self, program: str, *arguments: str) -> Example:
        log = pathlib.Path(self.options.scratch) / f"{self.name}-{len(self.started)}-{program}.log"
        example = Example(pathlib.Path(self.options.examples) / program, log, self.cluster.bootstrap, *arguments)
        self.track(example)
        return example

    def worker(self, protocol: str = "consumer") -> Example:
        return self.example("worker", self.name, self.name, protocol)

    def stop(self, *members: AnyMember) -> None:
        for member in members:
            self.running.remove(member)
            member.stop() if isinstance(member, Example) else member.stop(DEADLINE)

    def kill(self, member: Example) -> None:
        member.assert_running()
        self.running.remove(member)
        member.kill()

    def kill_coordinator(self) -> None:
        port = self.wait("the group has a coordinator", lambda: groups.coordinator(self.ports, self.name))
        self.brokers[self.ports.index(port)].kill()

    def kill_broker(self, turn: int, is_safe_for_kafka: Callable[[], bool] = lambda: True) -> None:
        """The coordinator on even turns, and each broker in rotation on odd ones. A lone broker is restarted at once."""
        # After Kafka's restart, librdkafka can send a stored but unacknowledged batch again in a new epoch, which duplicates it.
        with self.feeder.paused() if self.options.kafka and self.feeder else contextlib.nullcontext():
            if self.options.kafka:
                self.wait("Kafka can be killed", is_safe_for_kafka)
            if turn % 2 == 0:
                self.kill_coordinator()
            else:
                self.brokers[turn % len(self.brokers)].kill()
        if len(self.brokers) == 1:
            self.restart_brokers()

    def restart_brokers(self) -> None:
        for broker in self.brokers:
            if not broker.alive():
                assert broker.process.returncode == -9, f"a broker exited with status {broker.process.returncode}:\n{broker.log_tail()}"
                broker.start()

    def committed(self) -> list[int]:
        return self.wait("the coordinator returns offsets", lambda: groups.committed(self.ports, self.name, self.name, PARTITIONS))

    def wait_shared(self, feeder: Feeder, group_type: str) -> groups.Description:
        """Until the running members own all partitions, and each has then consumed a new record."""
        last: groups.Description | None = None

        def stable() -> bool:
            nonlocal last
            last = groups.describe(self.ports, self.name)
            return last.type == group_type and last.is_stable(len(self.running), PARTITIONS)

        self.wait(lambda: f"a stable {group_type} group of {len(self.running)} members: {last}", stable)
        first_new = feeder.sent

        def idle() -> list[str]:
            return [member.label for member in self.running if max(consumed(member), default=-1) < first_new]

        self.wait(lambda: f"{idle()} consume new records", lambda: not idle())
        assert last is not None
        return last

    def wait_handled(self, worker: Example, count: int) -> None:
        self.wait(f"{worker.label} has handled {count} records", lambda: len(worker.lines) >= count)

    def drain(self, feeder: Feeder) -> collections.Counter[int]:
        """Stops the producer, then the members once they have consumed everything. Returns how often each record was consumed."""
        produced = feeder.finish()

        def counts() -> collections.Counter[int]:
            return collections.Counter(itertools.chain.from_iterable(map(consumed, self.started)))

        self.wait(lambda: f"every record is consumed; missing are {sample(produced - counts().keys())}", lambda: produced <= counts().keys())
        self.wait(lambda: f"the offsets {feeder.end_offsets()} are committed; they are {self.committed()}", lambda: self.committed() == feeder.end_offsets())
        self.stop(*self.running)
        found = counts()
        assert found.keys() == produced, f"consumed but never produced: {sample(found.keys() - produced)}"
        print(f"     {self.name}: {len(produced)} records, {found.total() - len(produced)} redeliveries, {len(self.started)} processes")
        return found


def check_kafka_tools(s: Scenario, feeder: Feeder) -> None:
    line = CommandLine(s.options, s.cluster)
    s.cleanup.callback(line.client.close)

    def shows(arguments: Sequence[str], expected: Callable[[list[list[str]]], bool]) -> None:
        """Asks again if the table differs: a busy machine can cause a rebalance at any time."""
        output = ""

        def matches() -> bool:
            nonlocal output
            output = line.run(*arguments)
            return expected([row.split() for row in output.splitlines() if row.startswith(s.name + " ")])

        s.wait(lambda: f"{' '.join(arguments)} shows the group:\n{output}", matches)

    def all_members(rows: list[list[str]]) -> bool:
        # GROUP CONSUMER-ID HOST CLIENT-ID #PARTITIONS CURRENT-EPOCH CURRENT-ASSIGNMENT TARGET-EPOCH TARGET-ASSIGNMENT UPGRADED
        assignments = {row[1]: sorted(map(int, re.findall(r"\d+", row[6].removeprefix(s.name)))) for row in rows}
        upgraded = sorted(row[-1] for row in rows)
        return assignments == groups.describe(s.ports, s.name).assignments and upgraded == ["false"] + ["true"] * (len(s.running) - 1)

    describe = ("groups", "--describe", "--group", s.name)
    shows((*describe, "--members", "--verbose"), all_members)
    shows((*describe, "--state"), lambda rows: [row[-3:] for row in rows] == [["uniform", "Stable", str(len(s.running))]])
    shows(("every-group", "--list"), lambda rows: rows == [[s.name, "Consumer", "consumer"]])
    console = ("--topic", s.name, "--group", "console", "--command-property", "group.protocol=consumer", "--from-beginning", "--max-messages", "100")
    numbers = {int(row) for row in line.run("console-consumer", *console).splitlines() if row.isdigit()}
    assert len(numbers) == 100 and max(numbers) < feeder.sent, f"the console consumer printed {sample(numbers)}"
    assert s.wait("the console consumer's group is described", lambda: groups.describe(s.ports, "console")).type == "consumer"


def mixed_clients(s: Scenario) -> None:
    """A classic group is upgraded online, loses its coordinator, and is downgraded again."""
    feeder = s.feed()
    classic = s.client("confluent-kafka", "range")
    s.wait_shared(feeder, "classic")
    members: list[AnyMember] = [*(s.client(library, "consumer") for library in ("java", "confluent-kafka", "franz-go")), s.worker()]
    s.wait_shared(feeder, "consumer")
    check_kafka_tools(s, feeder)
    s.kill_broker(0)
    s.wait_shared(feeder, "consumer")
    s.restart_brokers()
    s.stop(classic)
    s.wait_shared(feeder, "consumer")
    s.client("franz-go", "range")
    s.wait_shared(feeder, "consumer")
    s.stop(*members)
    s.wait_shared(feeder, "classic")
    s.drain(feeder)


def cooperative_sticky(s: Scenario) -> None:
    """The longest-standing member leads, so Rust, librdkafka and Java each assign partitions to a Rust follower."""
    feeder = s.feed()
    leaders: list[AnyMember] = []
    for library in ("rust", "confluent-kafka", "java"):
        leaders.append(s.worker("cooperative-sticky") if library == "rust" else s.client(library, "cooperative"))
        s.wait(f"{library} has joined", lambda: len(groups.describe(s.ports, s.name).assignments) == len(leaders))
    s.worker("cooperative-sticky")
    for leader in leaders:
        assert (assignor := s.wait_shared(feeder, "classic").assignor) == "cooperative-sticky", assignor
        s.stop(leader)
    s.drain(feeder)


def worker_sigterm(s: Scenario) -> None:
    """Each worker is stopped with handlers running, and commits exactly what it has handled."""
    s.never_expire_members()
    feeder = s.feed(backlog=1_000)
    for _ in range(3):
        worker = s.worker()
        s.wait_handled(worker, 150)
        s.stop(worker)
        handled = {number for member in s.started for number in consumed(member)}
        committed = {offset * PARTITIONS + partition for partition, end in enumerate(s.committed()) for offset in range(end)}
        assert handled == committed, f"handled but not committed: {sample(handled - committed)}; committed but not handled: {sample(committed - handled)}"
    s.worker()
    repeated = [number for number, count in s.drain(feeder).items() if count > 1]
    assert not repeated, f"handled twice: {sample(repeated)}"


def worker_sigkill(s: Scenario) -> None:
    """Of two workers, the newer is killed once it is handling records. So is a broker, which is down while the next worker starts."""
    feeder = s.feed(backlog=1_000)
    s.worker()
    victim = s.worker()
    for turn in range(50 if s.options.full else 5):
        # Varies the time since the last commit.
        s.wait_handled(victim, 40 + turn * 67 % 200)
        s.kill(victim)
        s.restart_brokers()
        if not s.options.kafka or turn % 5 == 0:  # Kafka takes long to start
            s.kill_broker(turn)
        victim = s.worker()
    s.wait_handled(victim, 1)
    s.restart_brokers()
    s.drain(feeder)


def read_committed(s: Scenario, topic: str) -> list[Any]:
    """All committed records, once no transaction is open."""
    def read() -> list[Any]:
        visible, everything = (kit.read(s.cluster.bootstrap, topic, range(PARTITIONS), DEADLINE, **{"isolation.level": level})
                               for level in ("read_committed", "read_uncommitted"))
        if any(visible[partition]["end"] != everything[partition]["end"] for partition in visible):
            return []
        return [record for partition in visible.values() for record in partition["records"]]
    return s.wait(f"{topic} has records and no open transaction", lambda: kit.tried(read)[0])  # type: ignore[no-any-return]


def copier_sigkill(s: Scenario) -> None:
    copy = f"{s.name}-copy"
    s.create_topic(copy)
    feeder = s.feed(backlog=1_000)

    def start() -> Example:
        before = sum(s.committed())
        copier = s.example("copier", s.name, s.name, s.name, copy)
        wait_copied(before)
        return copier

    def wait_copied(before: int) -> None:
        s.wait("the copier commits more records", lambda: sum(s.committed()) >= before + 100)

    def all_markers_written() -> bool:
        """Kafka 4.3 skips the markers of partitions without a leader, as a lone broker's are after a crash. That transaction then hangs for ever."""
        return s.committed() == feeder.end_offsets() and len(read_committed(s, copy)) >= feeder.sent

    copier = start()
    for turn in range(20 if s.options.full else 2):
        if not s.options.kafka or turn % 5 == 0:
            s.kill_broker(turn, is_safe_for_kafka=all_markers_written)
        wait_copied(feeder.sent)
        s.kill(copier)
        s.restart_brokers()
        copier = start()
    produced = feeder.finish()
    s.wait("the copier has committed everything", lambda: s.committed() == feeder.end_offsets())
    s.stop(copier)
    by_key = collections.defaultdict(list)
    for record in read_committed(s, copy):
        by_key[int(record.key())].append(int(record.value()))
    counts = collections.Counter(itertools.chain.from_iterable(by_key.values()))
    assert counts.keys() == produced, f"not copied: {sample(produced - counts.keys())}; never produced: {sample(counts.keys() - produced)}"
    assert counts.total() == len(produced), f"copied twice: {sample(number for number, count in counts.items() if count > 1)}"
    assert all(numbers == sorted(numbers) for numbers in by_key.values()), "records with one key were reordered"
    print(f"     {s.name}: {len(produced)} records, {len(s.started)} processes")


def http_service(s: Scenario) -> None:
    service = s.example("http_service", s.name, f"{HOST}:0")
    address = s.wait("the service listens", lambda: service.lines)[0].removeprefix("listening on ")
    body = b"42 cents \x00\xff"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/records/order-7", body, DEADLINE) as response:
        assert response.status == 201, response.status
        partition, offset = map(int, response.read().split())
    s.stop(service)
    stored = [(record.partition(), record.offset(), record.key(), record.value()) for record in read_committed(s, s.name)]
    assert stored == [(partition, offset, b"order-7", body)], stored


def secured(options: argparse.Namespace, tools: Tools, cleanup: contextlib.ExitStack) -> None:
    """Read on the topic and the group is all that a member needs. The examples have no TLS options, so these are stock clients."""
    closed = Closed(argparse.Namespace(**vars(options) | {"brokers": 1}), **LOGD_SETTINGS)
    cleanup.callback(closed.stop)
    closed.create("secured", PARTITIONS)
    principal, login = closed.user("reader", "SCRAM-SHA-512")
    closed.allow(principal, AclOperation.READ, topic="secured")
    closed.allow(principal, AclOperation.READ, groups="secured")
    feeder = Feeder(closed.librdkafka(closed.operator), "secured", PARTITIONS)
    feeder.start()
    cleanup.callback(feeder.stopping.set)
    members = [tools.secured(login).member(library, closed.broker.bootstrap, "secured", "secured", "consumer", f"secured-{library}")
               for library in ("confluent-kafka", "franz-go")]
    for member in members:
        cleanup.callback(member.kill)
    until(DEADLINE, "both members consume", lambda: all(member.records for member in members))
    produced = feeder.finish()
    until(DEADLINE, "every record is consumed", lambda: produced == {number for member in members for number in consumed(member)})
    for member in members:
        member.stop(DEADLINE)


SCENARIOS = [http_service, worker_sigterm, cooperative_sticky, mixed_clients, worker_sigkill, copier_sigkill]
# These show that the examples do not depend on logd.
ON_KAFKA = [http_service, worker_sigterm, worker_sigkill, copier_sigkill]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tools", required=True, help="the directory that .ci/install printed")
    parser.add_argument("--scratch", required=True, help="where data and logs go")
    parser.add_argument("--logd", required=True, type=os.path.abspath, help="the logd binary, with logctl beside it")
    parser.add_argument("--examples", required=True, help="the directory with worker, copier and http_service")
    parser.add_argument("--kafka", action="store_true", help="run the examples against one Apache Kafka broker instead")
    parser.add_argument("--full", action="store_true", help="kill the worker 50 times and the copier 20 times")
    parser.add_argument("--only", default="", help="run the tests whose name contains this")
    options = parser.parse_args()
    options.brokers = 1 if options.kafka else 3
    options.scratch = os.path.join(os.path.abspath(options.scratch), "kafka" if options.kafka else "logd")
    os.makedirs(options.scratch, exist_ok=True)
    os.environ["REPLICAS"] = str(options.brokers)

    report, tools = Report(), Tools(options.tools, options.scratch)
    if not options.kafka:
        tools.compile_java()
        tools.compile_go()
    cluster = brokers.make(options, auto_create=False, settings=SETTINGS if options.kafka else LOGD_SETTINGS)
    try:
        cluster.start()
        for broker in getattr(cluster, "brokers", [cluster]):
            until(DEADLINE, "the consumer protocol is enabled", lambda port=broker.port: groups.leave(port, "probe")[0] != groups.UNSUPPORTED_VERSION)
        for scenario in ON_KAFKA if options.kafka else SCENARIOS:
            name = scenario.__name__.replace("_", "-")
            if options.only in name:
                with report.test(f"consumer-groups/{name}"), contextlib.ExitStack() as cleanup:
                    scenario(Scenario(options, cluster, tools, name, cleanup))
    finally:
        cluster.stop()
    if not options.kafka and options.only in "secured":
        with report.test("consumer-groups/secured"), contextlib.ExitStack() as cleanup:
            secured(options, tools, cleanup)
    report.finish(cluster)


if __name__ == "__main__":
    main()
