"""Three brokers of logd or Apache Kafka, with the same settings."""

import contextlib
import functools
import pathlib
from collections.abc import Iterator

from events.libraries import KAFKA
from harness import driver
from harness.broker import Broker, Cluster, Kafka
from harness.continuous.libraries import tools
from harness.java import JAVA
from harness.ports import HOST
from harness.syncs import switched_syncs

LOGD = "logd"
SETTINGS = {
    "offsets.topic.num.partitions": "6",
    "transaction.state.log.num.partitions": "6",
    "group.initial.rebalance.delay.ms": "0",
}
KAFKA_SETTINGS = SETTINGS | {
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
    "min.insync.replicas": "2",
    "producer.id.expiration.check.interval.ms": "500",
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "log.cleaner.dedupe.buffer.size": str(4 << 20),
}


class KafkaNode(Kafka):
    jvm = [*JAVA, "-Xms256m", "-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]

    def environment(self) -> dict[str, str]:
        return super().environment() | switched_syncs(self, self.home)


def rack_of(broker: Broker) -> str:
    """Not by its ID, which logd assigns only after the start."""
    return f"rack-{broker.port}"


@functools.cache
def kafka_jars(system: str) -> pathlib.Path:
    return tools() / "java" if system == KAFKA else driver.install("zookeeper", "kafka")


def kafka_cluster(system: str, scratch: pathlib.Path) -> Cluster:
    """Each node is a broker and a controller, as in logd."""
    nodes = [KafkaNode(kafka_jars(system), scratch, auto_create=False) for _ in range(3)]
    voters = ",".join(f"{number}@{HOST}:{node.controller_port}" for number, node in enumerate(nodes, 1))
    for number, node in enumerate(nodes, 1):
        node.settings = KAFKA_SETTINGS | {"node.id": number, "controller.quorum.voters": voters, "controller.quorum.bootstrap.servers": "",
                                          "advertised.listeners": f"PLAINTEXT://{node.bootstrap}", "broker.rack": rack_of(node)}
    return Cluster(brokers=nodes)


@contextlib.contextmanager
def running(system: str, logd: str, scratch: pathlib.Path) -> Iterator[Cluster]:
    settings = {f"LOGD_KAFKA_NAMES__{name.upper().replace('.', '_')}": value for name, value in SETTINGS.items()}
    cluster = Cluster(logd, scratch, settings=settings, auto_create=False) if system == LOGD else kafka_cluster(system, scratch)
    for broker in cluster.brokers if system == LOGD else ():
        broker.settings |= {"LOGD_NODE__RACK": rack_of(broker), **switched_syncs(broker, scratch)}
    try:
        yield cluster.start()
    finally:
        cluster.kill()
    cluster.assert_no_panic()
