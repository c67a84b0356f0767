"""Produce and consume load on brokers in containers, under a memory limit and while one of them is killed."""

import contextlib
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness.report import DEADLINE, until

from stages.podman_engine import Engine, shared_libraries

Settings = dict[str, str]

MEMORY_LIMIT = 512 << 20
PARTITIONS = 6
VALUE = bytes(range(256)) * 32
CLIENT_DEFAULTS = {"broker.address.family": "v4", "reconnect.backoff.max.ms": "500", "log_level": "0"}


class Load:
    """Numbered records on a new topic. The consumer must get each exactly once, and each partition's in order."""

    def __init__(self, client: Settings, topic: str, replicas: int) -> None:
        client = CLIENT_DEFAULTS | client
        admin = AdminClient(client)
        until(DEADLINE, f"{replicas} brokers are listed", lambda: len(admin.list_topics(timeout=DEADLINE).brokers) == replicas)
        admin.create_topics([NewTopic(topic, PARTITIONS, replicas)])[topic].result(DEADLINE)
        self.topic = topic
        self.sent = self.acknowledged = 0
        self.consumed: Counter[int] = Counter()
        self.producer = Producer(client | {"enable.idempotence": "true", "topic.metadata.refresh.interval.ms": "2000"})
        self.consumer = Consumer(client | {"group.id": topic, "enable.auto.commit": "false", "auto.offset.reset": "error", "fetch.queue.backoff.ms": "10"})
        self.rewind()

    def rewind(self) -> None:
        self.consumer.assign([TopicPartition(self.topic, partition, 0) for partition in range(PARTITIONS)])
        self.consumed.clear()

    def close(self) -> None:
        self.producer.purge()
        self.consumer.close()

    def on_delivery(self, error: Any, _record: Any) -> None:
        assert error is None, f"a record was not delivered: {error}"
        self.acknowledged += 1

    def poll(self) -> None:
        self.producer.poll(0)
        for record in self.consumer.consume(1000, 0.01):
            assert record.error() is None, record.error()
            partition = record.partition()
            expected = self.consumed[partition] * PARTITIONS + partition
            assert int(record.key()) == expected and record.value() == VALUE, f"partition {partition} has record {record.key()} in place of {expected}"
            self.consumed[partition] += 1

    def wait_for_backlog(self, records: int) -> None:
        def is_short() -> bool:
            self.poll()
            return self.sent - min(self.acknowledged, self.consumed.total()) <= records

        until(DEADLINE, lambda: f"{self.sent} records are through: {self.acknowledged} acknowledged, {self.consumed.total()} consumed", is_short, pause=0)

    def send(self, records: int) -> None:
        """Returns with the last records still in flight."""
        for _ in range(records):
            if self.sent % 1000 == 0:
                self.wait_for_backlog(8000)
            self.producer.produce(self.topic, VALUE, str(self.sent), partition=self.sent % PARTITIONS, on_delivery=self.on_delivery)
            self.sent += 1

    def drain(self) -> None:
        self.wait_for_backlog(0)


def check_limit_is_enforced(engine: Engine) -> None:
    """A container may allocate half of the limit, and is killed if it allocates more than the limit."""
    dd = Path("/usr/bin/dd")
    mounts = [f"--volume={file}:{file}:ro" for file in (dd, *shared_libraries(dd))]
    run = ["docker", "run", f"--memory={MEMORY_LIMIT}", f"--memory-swap={MEMORY_LIMIT}", *mounts, f"--entrypoint={dd}", "logd"]
    run += ["if=/dev/zero", "of=/dev/null", "count=1"]
    engine.run(*run, f"bs={MEMORY_LIMIT // 2}")
    status = subprocess.run([*run, f"bs={MEMORY_LIMIT * 9 // 8}"], env=engine.environment, capture_output=True, timeout=DEADLINE).returncode
    assert status == 137, f"this machine's cgroups do not enforce a container's memory limit: dd exited with {status}"


def check_memory(name: str, pid: int) -> None:
    """Asks the kernel, because an engine can accept a limit and then ignore it."""
    paths = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    limit = Path(f"/sys/fs/cgroup/memory{paths['memory']}/memory.limit_in_bytes" if "memory" in paths else f"/sys/fs/cgroup{paths.get('')}/memory.max")
    assert limit.exists(), f"this machine's cgroups cannot limit a container's memory: there is no {limit}"
    assert limit.read_text().strip() == str(MEMORY_LIMIT), f"the memory limit of {name} is {limit.read_text()}"
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    print(f"     {name} has {int(status['RssAnon'].split()[0]) >> 10} MiB of anonymous memory under load")


def check_under_load(engine: Engine, client: Settings, megabytes: int) -> None:
    """Every container must be a broker with the memory limit. One that runs out of memory is gone, or has a new PID."""

    def pids() -> dict[str, int]:
        return {container["Name"].lstrip("/"): container["State"]["Pid"] for container in engine.containers().values()}

    expected = pids()
    victim = min(expected)
    with contextlib.closing(Load(client, "limited", len(expected))) as load:
        load.send((megabytes << 20) // len(VALUE))
        for name, pid in expected.items():
            check_memory(name, pid)
        assert pids() == expected, "a broker exited under load"
        load.send(2000)
        engine.run("docker", "kill", victim)
        load.send(2000)
        if len(expected) > 1:
            load.drain()
        engine.run("docker", "start", victim)
        expected[victim] = pids()[victim]
        until(DEADLINE, "the restarted broker is healthy", lambda: engine.passes_health_check(victim), pause=1)
        load.send(2000)
        load.drain()
        load.rewind()
        load.drain()
    assert pids() == expected, "a broker exited after the kill"
