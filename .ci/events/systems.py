"""Three brokers of logd or Apache Kafka, with the same settings."""

import contextlib
import pathlib
from collections.abc import Iterator

from events.libraries import KAFKA
from harness import driver
from harness.broker import Cluster, Kafka
from harness.continuous.libraries import tools
from harness.java import JAVA
from harness.ports import HOST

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
    "log.cleaner.dedupe.buffer.size": str(4 << 20),
}


class KafkaNode(Kafka):
    jvm = [*JAVA, "-Xverify:none", "-Xms256m", "-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


def kafka_cluster(system: str, scratch: pathlib.Path) -> Cluster:
    """Each node is a broker and a controller, as in logd."""
    jars = tools() / "newest/java" if system == KAFKA else driver.install("zookeeper", "kafka")
    nodes = [KafkaNode(jars, scratch, auto_create=False) for _ in range(3)]
    voters = ",".join(f"{number}@{HOST}:{node.controller_port}" for number, node in enumerate(nodes, 1))
    for number, node in enumerate(nodes, 1):
        node.settings = KAFKA_SETTINGS | {"node.id": number, "controller.quorum.voters": voters, "controller.quorum.bootstrap.servers": "",
                                          "advertised.listeners": f"PLAINTEXT://{node.bootstrap}"}
    return Cluster(brokers=nodes)


@contextlib.contextmanager
def running(system: str, logd: str, scratch: pathlib.Path) -> Iterator[Cluster]:
    settings = {f"LOGD_KAFKA_NAMES__{name.upper().replace('.', '_')}": value for name, value in SETTINGS.items()}
    cluster = Cluster(logd, scratch, settings=settings, auto_create=False) if system == LOGD else kafka_cluster(system, scratch)
    try:
        yield cluster.start()
    finally:
        cluster.kill()
    cluster.assert_no_panic()
