"""Both sides of a link: Apache Kafka as the source, and logd brokers with their operator's commands."""

import argparse
import contextlib
import json
import os
import pathlib
import tempfile
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from compat import kit
from harness import broker as brokers
from harness import driver, groups
from harness.java import JAVA
from harness.logctl import Logctl, Result, checked
from harness.process import clean_environment
from harness.report import DEADLINE, until
from harness.wire import Connection

Json = dict[str, Any]

LINK = "old"
ORDERS, PARTITIONS = "orders", 3
EARLIEST, LATEST = -2, -1
NO_LEADER = {3, 5, 6, 78}  # UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, OFFSET_NOT_AVAILABLE
FAST_KAFKA = {
    "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "group.initial.rebalance.delay.ms": 0,
    "group.consumer.min.heartbeat.interval.ms": 500, "group.consumer.heartbeat.interval.ms": 500,
    "log.cleaner.backoff.ms": 100, "log.cleaner.dedupe.buffer.size": 2 << 20, "log.index.size.max.bytes": 1 << 16,
    "initial.broker.registration.timeout.ms": 2000 * DEADLINE, "log.initial.task.delay.ms": 100, "log.flush.start.offset.checkpoint.interval.ms": 500,
}
FAST_LOGD = {
    "LOGD_MIRROR__TOPIC_SYNC_INTERVAL_MS": "1000", "LOGD_MIRROR__OFFSET_SYNC_INTERVAL_MS": "1000",
    "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "500", "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "1000",
    "LOGD_STORAGE__WAL_BUDGET_BYTES": str(128 << 20),
    "LOGD_TOPICS__OFFSETS_PARTITIONS": "2", "LOGD_TOPICS__TRANSACTIONS_PARTITIONS": "1", "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0",
}


def parser(description: str | None) -> argparse.ArgumentParser:
    result = driver.parser(description)
    result.add_argument("--tools", type=pathlib.Path, default=os.environ.get("TOOLS") or driver.install("."), help="the directory that .ci/install printed")
    return result


def retried[T](request: Callable[[], T]) -> T:
    """Repeats a request while its broker, leader or coordinator is unavailable."""
    errors: list[Exception] = []

    def attempt() -> list[T]:
        try:
            return [request()]
        except (OSError, KafkaException) as error:
            errors.append(error)
            return []
    results: list[T] = until(DEADLINE, lambda: f"a request succeeds: {errors[-1]!r}", attempt, pause=0.2)
    return results[0]


def wait_equal(what: str, actual: Callable[[], object], expected: object) -> None:
    until(DEADLINE, lambda: f"{what} is {expected} (found {actual()})", lambda: actual() == expected, pause=0.2)


def complete(futures: Mapping[Any, Any]) -> None:
    for future in futures.values():
        future.result(DEADLINE)


def write_properties(path: pathlib.Path, settings: Mapping[str, object]) -> pathlib.Path:
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return new.replace(path)


def send(producer: Any, topic: str, keys: Iterable[object], partition: int = 0) -> None:
    """Writes a compressible record for each key, and waits for the acknowledgements."""
    errors: list[Any] = []
    for key in keys:
        producer.produce(topic, f"value of {key} " * 8, str(key), partition=partition, headers={"key": str(key)},
                         on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(DEADLINE) == 0 and not any(errors), f"{topic}: records are not acknowledged: {set(map(str, errors))}"


class Kafka(brokers.Kafka):
    """Kafka 4.4, set up to start quickly and to use little CPU."""

    ready_within = 2 * DEADLINE
    jvm = [*JAVA, "-Xmx512m", "-Dlog4j2.level=WARN"]

    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack, settings: Mapping[str, object] = FAST_KAFKA) -> None:
        super().__init__(options.tools / "java", options.scratch, dict(settings), auto_create=False)
        cleanup.callback(self.kill)

    def join(self, controller: brokers.Kafka, node_id: int) -> None:
        """Makes it a broker of another node's cluster. Call it before the first start."""
        listener = f"PLAINTEXT://{self.bootstrap}"
        self.settings |= {"node.id": node_id, "process.roles": "broker", "listeners": listener, "advertised.listeners": listener,
                          "controller.quorum.bootstrap.servers": f"{controller.host}:{controller.controller_port}"}


class ClusterClient:
    """What clients can do with either system."""

    def __init__(self, *members: brokers.Broker) -> None:
        self.brokers = members
        self.bootstrap = ",".join(broker.bootstrap for broker in members)
        self.client_settings = {"bootstrap.servers": self.bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 500}
        self.admin = kit.admin_of(self.bootstrap)

    def ports(self) -> list[int]:
        return [broker.port for broker in self.brokers if broker.alive()]

    def leaders(self, topic: str) -> dict[int, int | None]:
        """The port of each partition's leader."""
        with Connection(self.ports()[0], DEADLINE) as connection:
            metadata = connection.metadata([topic])
        ports = {node: port for node, _, port, _ in metadata["brokers"]}
        return {partition["index"]: ports.get(partition["leader"]) for partition in metadata["topics"][topic]["partitions"]}

    def ask_leader(self, topic: str, partition: int, request: Callable[[Connection], Any]) -> Any:
        """The last field of a response that starts with an error code."""
        def attempt() -> Any:
            if not (port := self.leaders(topic).get(partition)):
                raise ConnectionError(f"{topic}/{partition} has no leader")
            with Connection(port, DEADLINE) as connection:
                code, *_, value = request(connection)
            if code in NO_LEADER:
                raise ConnectionError(f"{topic}/{partition}: error {code}")
            assert code == 0, f"{topic}/{partition} on {self.brokers[0].kind}: error {code}"
            return value
        return retried(attempt)

    def partitions(self, topic: str) -> range:
        return range(until(DEADLINE, f"{topic} exists on {self.brokers[0].kind}", lambda: len(self.leaders(topic)), pause=0.2))

    def offset(self, topic: str, partition: int, timestamp: int = LATEST) -> int:
        return int(self.ask_leader(topic, partition, lambda leader: leader.list_offset(topic, timestamp, partition)))

    def offsets(self, topic: str, timestamp: int = LATEST) -> list[int]:
        return [self.offset(topic, partition, timestamp) for partition in self.partitions(topic)]

    def fetch(self, topic: str, partition: int, offset: int) -> bytes:
        return bytes(self.ask_leader(topic, partition, lambda leader: leader.fetch(topic, offset, partition=partition, version=6)))

    def read(self, topic: str, isolation: str = "read_committed") -> list[Any]:
        """The records that librdkafka delivers, by partition and offset."""
        settings = {"isolation.level": isolation, "fetch.wait.max.ms": 10}
        found = retried(lambda: kit.read(self.bootstrap, topic, self.partitions(topic), DEADLINE, **settings))
        return [record for partition in found.values() for record in partition["records"]]

    def committed(self, group: str, topic: str) -> list[int]:
        return retried(lambda: groups.committed(self.ports(), group, topic, len(self.partitions(topic))))

    def create(self, topic: str, partitions: int = 1, configs: Mapping[str, object] | None = None, replicas: list[int] | None = None) -> None:
        placement: Json = {"replica_assignment": [replicas] * partitions} if replicas else {"replication_factor": len(self.brokers)}
        new = NewTopic(topic, partitions, **placement, config={name: str(value) for name, value in (configs or {}).items()})
        complete(self.admin.create_topics([new], request_timeout=DEADLINE))
        # Kafka announces partitions before they accept records, which can make an idempotent producer fail.
        wait_equal(f"the end of {topic}", lambda: self.offsets(topic), [0] * partitions)

    def config(self, topic: str, name: str) -> str:
        resource = ConfigResource("topic", topic)
        return str(retried(lambda: self.admin.describe_configs([resource], request_timeout=20)[resource].result())[name].value)

    def configure(self, topic: str, name: str, value: object) -> None:
        change = ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET)
        complete(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[change])], request_timeout=DEADLINE))
        wait_equal(f"{name} of {topic}", lambda: self.config(topic, name), str(value))

    def producer(self, topic: str, settings: Mapping[str, object] | None = None) -> Any:
        """An idempotent producer that knows the topic's leaders, so that it does not wait for a metadata refresh."""
        producer = Producer(self.client_settings | {"enable.idempotence": True, **(settings or {})})
        retried(lambda: producer.list_topics(topic, 20))
        return producer

    def transactional_producer(self, topic: str, name: str) -> Any:
        producer = self.producer(topic, {"transactional.id": name, "transaction.timeout.ms": 900_000})
        producer.init_transactions(DEADLINE)
        return producer

    def write(self, topic: str, keys: Iterable[object], partition: int = 0) -> None:
        send(self.producer(topic), topic, keys, partition)


class Target(ClusterClient):
    """Running logd brokers with a client file for LINK."""

    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack, source: str, size: int = 3,
                 settings: Mapping[str, str] = FAST_LOGD) -> None:
        self.options = options
        self.printed: list[str] = []  # by logctl
        links = pathlib.Path(tempfile.mkdtemp(prefix="links-", dir=options.scratch))
        self.client_file = write_properties(links / f"{LINK}.properties", {"bootstrap.servers": source})
        self.logd = brokers.Cluster(options.logd, options.scratch, size, auto_create=False, settings={"LOGD_MIRROR__CONFIG_DIR": str(links), **settings})
        cleanup.callback(self.close)
        super().__init__(*self.logd.start().brokers)
        wait_equal("the number of brokers", lambda: len(self.logd.metadata([])["brokers"]), size)
        until(DEADLINE, "the feature level is the build's", self.has_final_level, pause=0.2)
        self.wait_healthy()

    def close(self) -> None:
        self.logd.kill()
        self.logd.assert_no_panic()

    def has_final_level(self) -> bool:
        info = self.query("cluster", "info")
        return list(info["builds"]) == [str(info["feature_level"])]

    def wait_healthy(self) -> None:
        self.logctl("cluster", "health", "--wait", "healthy")

    def try_logctl(self, *arguments: object, bootstrap: str | None = None) -> Result:
        flags = ["--timeout", f"{DEADLINE}s", "--brokers", bootstrap or self.bootstrap]
        done = Logctl(self.options.logctl, *flags, timeout=3 * DEADLINE, environment=clean_environment()).run(*arguments)
        self.printed.append(done.stdout + done.stderr)
        return done

    def logctl(self, *arguments: object, bootstrap: str | None = None) -> str:
        return checked(self.try_logctl(*arguments, bootstrap=bootstrap))

    def query(self, *arguments: object, bootstrap: str | None = None) -> Any:
        return json.loads(self.logctl(*arguments, "-o", "json", bootstrap=bootstrap))

    def mirror(self, command: str, *arguments: object) -> str:
        return self.logctl("mirror", command, LINK, *arguments)

    def mirror_fails(self, command: str, *arguments: object, status: int = 1) -> str:
        """What the command printed."""
        done = self.try_logctl("mirror", command, LINK, *arguments)
        assert done.returncode == status, f"mirror {command} ended with {done.returncode}: {done.stderr}{done.stdout}"
        return done.stdout + done.stderr

    def promote(self) -> None:
        self.mirror("promote", "--quiet-period", "1s", "--wait", f"{DEADLINE}s")

    def status(self) -> Json:
        """Whatever the exit code, which reflects the link's problems."""
        output = until(DEADLINE, lambda: f"there is a status: {self.printed[-1]}",
                       lambda: self.try_logctl("mirror", "status", LINK, "--partitions", "-o", "json").stdout, pause=0.3)
        return dict(json.loads(output)["links"][0])

    def wait_topic(self, topic: str, what: str, condition: Callable[[Json], object]) -> Json:
        """The topic's status, once it meets the condition."""
        def status() -> list[Json]:
            return [each for each in self.status()["topics"] if each["name"] == topic]
        return dict(until(DEADLINE, lambda: f"{topic} {what}: {status() or self.status()}", lambda: next(filter(condition, status()), None), pause=0.3))

    def catch_up(self, source: ClusterClient, topic: str) -> None:
        """Waits for the records that the source has now."""
        ends = source.offsets(topic)
        self.wait_topic(topic, f"reaches {ends}", lambda status: len(status["partitions"]) == len(ends) and all(
            (partition["end_offset"] or 0) >= end for partition, end in zip(status["partitions"], ends, strict=True)))


def start_both(options: argparse.Namespace, cleanup: contextlib.ExitStack) -> tuple[ClusterClient, Target]:
    kafka = Kafka(options, cleanup).start(wait=False)
    target = Target(options, cleanup, kafka.bootstrap)
    kafka.wait_ready()
    return ClusterClient(kafka), target
