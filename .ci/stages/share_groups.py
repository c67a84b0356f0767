"""Share groups with stock clients on a secured cluster: Kafka's tools, and Java and librdkafka workers while processes are killed.

With --differential, seeded request scripts must get the same responses from logd and from Kafka.
With --power-cuts, the workers finish a million records on a recorded disk, and then again from where each power cut would leave it.
"""

import argparse
import difflib
import functools
import pathlib
import random
import re
import subprocess

from confluent_kafka.admin import AclOperation, AdminClient

from harness import broker as brokers
from harness.closed import Closed
from harness.java import compiled, java
from harness.namespaces import enter_private_mounts
from harness.recorded_disk import RecordedDisk, recorded_disk
from harness.report import DEADLINE, Report, until
from harness.work_queue import PARTITIONS, POISON_EVERY, JavaWorker, Ledger, WorkQueue
from stages.closed import commands
from stages.kafka_tools import CommandLine
from stages.power_cuts import mounted
from stages.transactions import Trouble

CUTS = 12
# A killed worker keeps its partitions until its session expires, and each coordinator failover restarts that timeout, as in Kafka.
SHORT_SESSIONS = {f"LOGD_SHARE__{bound}{name}_MS": ms for name, ms in [("SESSION_TIMEOUT", "4000"), ("HEARTBEAT_INTERVAL", "500")] for bound in ("", "MIN_")}


def java_program(options: argparse.Namespace, name: str) -> list[str]:
    return [*java(options.tools, compiled(options.tools, pathlib.Path(__file__).with_name(f"{name}.java"))), name]


def command_line(options: argparse.Namespace, broker: brokers.Cluster) -> CommandLine:
    line = CommandLine(options, broker)
    line.client.close()
    return line


def has_no_lag(line: CommandLine, group: str) -> bool:
    lags = re.findall(rf"^{group} +{group} +\d+ +\S+ +(\S+)", line.run("share-groups", "--describe", "--group", group), re.MULTILINE)
    return lags == ["0"] * PARTITIONS


def secured_queue(cluster: Closed, operator: CommandLine, name: str) -> tuple[WorkQueue, CommandLine]:
    """A queue, and the tools, of a SCRAM user who may use nothing else."""
    principal, security = cluster.user(name, "SCRAM-SHA-256")
    for operation in (AclOperation.READ, AclOperation.WRITE):
        cluster.allow(principal, operation, topic=name)
    cluster.allow(principal, AclOperation.READ, topic=f"dlq.{name}")
    cluster.allow(principal, AclOperation.READ, groups=name)
    queue = WorkQueue(name, cluster.librdkafka(security), Ledger())
    queue.create(cluster.admin, cluster.replicas)
    return queue, commands.by(operator, cluster, name, security)


def tools(cluster: Closed, operator: CommandLine) -> None:
    queue, user = secured_queue(cluster, operator, "jobs")
    queue.produce(range(30))
    console = ("console-share-consumer", "--topic", "jobs", "--max-messages", "30", "--timeout-ms", "30000")

    def consume() -> list[int]:
        return sorted(map(int, user.run(*console, "--group", "jobs").split()))

    assert consume() == list(range(30))
    assert "GroupAuthorizationException" in user.run(*console, "--group", "another", refused=True)
    assert has_no_lag(operator, "jobs")
    assert re.search(r"^jobs +Share +share", operator.run("every-group", "--list"), re.MULTILINE)
    operator.run("share-groups", "--reset-offsets", "--group", "jobs", "--topic", "jobs", "--to-earliest", "--execute")
    assert consume() == list(range(30))
    operator.run("share-groups", "--delete-offsets", "--group", "jobs", "--topic", "jobs")
    operator.run("share-groups", "--delete", "--group", "jobs")
    assert "jobs" not in operator.run("share-groups", "--list")


def work_through_kills(queue: WorkQueue, user: CommandLine, records: int, step: int) -> None:
    """Produces at least `records`, while each broker and the Java worker are killed at least once, and waits for the workers."""
    ledger, produced = queue.ledger, 0
    command = [*java_program(user.options, "ShareWorker"), user.broker.bootstrap, queue.name, str(POISON_EVERY), *user.config[1:]]
    describe_members = functools.partial(user.run, "share-groups", "--describe", "--group", queue.name, "--members")
    with queue.librdkafka_workers(2):
        worker = JavaWorker(queue, command, user.folder / "java.log")
        try:
            with Trouble(user.broker, 4) as trouble:
                confirmed_at_start = 0
                while produced < records or trouble.kills < 3 or not worker.kills:
                    queue.produce(range(produced, produced + step))
                    until(DEADLINE, lambda: f"the queue keeps moving\n{describe_members()}", lambda begun=produced: len(ledger.delivered) > begun)
                    produced += step
                    if worker.confirmed > confirmed_at_start + records // 20:
                        worker.kill()
                        worker.start()
                        confirmed_at_start = worker.confirmed
            until(2 * DEADLINE, "the queue is empty", lambda: has_no_lag(user, queue.name), pause=1)
        finally:
            worker.kill()
    queue.check(range(produced))
    print(f"{produced} records, {len(ledger.confirmed)} confirmed; {trouble.kills} brokers and {worker.kills - 1} workers killed")


def secured(options: argparse.Namespace, report: Report) -> None:
    cluster = Closed(options, **SHORT_SESSIONS)
    try:
        operator = commands.by(command_line(options, cluster.broker), cluster, "operator", cluster.operator)
        with report.test("share-groups/tools"):
            tools(cluster, operator)
        with report.test("share-groups/workers-and-kills"):
            work_through_kills(*secured_queue(cluster, operator, "work"), records=5_000, step=500)
    finally:
        cluster.stop()
    report.finish(cluster.broker)


def check_cut(queue: WorkQueue, line: CommandLine, position: int) -> None:
    """The restarted cluster must finish the queue, as if the workers had seen only what happened before the cut."""
    def before(events: dict[int, int]) -> dict[int, int]:
        return {value: at for value, at in events.items() if at <= position}

    ledger = Ledger()
    ledger.delivered, ledger.confirmed = before(queue.ledger.delivered), before(queue.ledger.confirmed)
    print(f"     {len(ledger.confirmed)} records had been confirmed")
    resumed = WorkQueue(queue.name, queue.settings, ledger)
    with resumed.librdkafka_workers(1):
        # New records prove that every partition delivers again.
        resumed.produce(range(-PARTITIONS, 0))
        until(2 * DEADLINE, "the queue is empty", lambda: ledger.stored.keys() <= ledger.confirmed.keys() and has_no_lag(line, queue.name), pause=1)
    resumed.check(before(queue.ledger.stored))


def start_below(cluster: brokers.Cluster, mountpoint: pathlib.Path) -> None:
    for number, broker in enumerate(cluster.brokers):
        broker.data = mountpoint / f"node-{number}"
    cluster.start()


def record_workload(cluster: brokers.Cluster, line: CommandLine, disk: RecordedDisk) -> WorkQueue:
    try:
        start_below(cluster, disk.mountpoint)
        queue = WorkQueue("work", {"bootstrap.servers": cluster.bootstrap}, Ledger(disk.position))
        queue.create(AdminClient(queue.settings), len(cluster.brokers))
        work_through_kills(queue, line, records=1_000_000, step=10_000)
        return queue
    finally:
        cluster.kill()


def power_cuts(options: argparse.Namespace, report: Report) -> None:
    enter_private_mounts()
    cluster, rng = brokers.Cluster(options.logd, options.scratch, settings=SHORT_SESSIONS), random.Random(0)
    line = command_line(options, cluster)
    with recorded_disk(options.scratch, "ext4", 6_000) as disk:
        with report.test("share-groups/a-million-records"):
            queue = record_workload(cluster, line, disk)
            disk.unmount()
        # Half of the cuts follow a confirmation at once.
        confirmations = [] if disk.mounted else sorted(set(queue.ledger.confirmed.values()))[:-1]
        positions = [at + n % 2 * rng.randrange(1 << 16) for n, at in enumerate(rng.sample(confirmations, min(CUTS, len(confirmations))))]
        for position, image in disk.after_cuts(positions, rng):
            with report.test(f"share-groups/power-cut-after-{position >> 20}-MiB"), mounted(image) as mountpoint:
                try:
                    start_below(cluster, mountpoint)
                    check_cut(queue, line, position)
                finally:
                    cluster.kill()
    report.finish(cluster)


def differential(options: argparse.Namespace, report: Report) -> None:
    small = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1}

    def responses(broker: brokers.Kafka | brokers.Logd | brokers.Cluster, release_wait_ms: int) -> list[str]:
        broker.start()
        try:
            command = [*java_program(options, "ShareScripts"), broker.bootstrap, "20", str(release_wait_ms)]
            return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=10 * DEADLINE).stdout.splitlines()
        finally:
            broker.stop()

    def kafka() -> brokers.Kafka:
        return brokers.Kafka(pathlib.Path(options.tools, "java"), options.scratch, small)

    expected, actual = responses(kafka(), 200), responses(brokers.make(options), 200)
    if actual != expected:
        # On a busy machine Kafka can release a closed session's records too late. logd's responses are never taken again.
        print("the responses differ, so Kafka runs again with more time to release records")
        expected = responses(kafka(), 2_000)
    with report.test(f"share-groups/{len(expected)}-responses-equal-kafkas"):
        assert actual and actual == expected, "\n".join(list(difflib.unified_diff(expected, actual, "kafka", "logd", lineterm="", n=6))[:150])
    report.finish()


def main() -> None:
    options = brokers.arguments(__doc__, differential="compare one broker with Kafka", **{"power-cuts": "a million records, and power cuts"})
    run = differential if options.differential else power_cuts if options.power_cuts else secured
    run(options, Report())


if __name__ == "__main__":
    main()
