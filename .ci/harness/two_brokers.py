"""Two brokers and a witness on loopback, whose topics have two replicas and may continue on one."""

import dataclasses
import pathlib
from typing import Any

from harness.broker import Cluster
from harness.logctl import Logctl
from harness.ports import HOST
from harness.report import DEADLINE, until
from harness.wire import Connection

SETTINGS = {"LOGD_TOPICS__DEFAULT_REPLICATION_FACTOR": "2", "LOGD_TOPICS__SINGLE_COPY": "true"}


class TwoBrokers:
    def __init__(self, binary: str, scratch: str, settings: dict[str, str] | None = None) -> None:
        self.logctl = pathlib.Path(binary).with_name("logctl")
        self.nodes: list[Any] = Cluster(binary, scratch, settings=SETTINGS | (settings or {})).brokers
        self.brokers = self.nodes[:2]
        for node, role in zip(self.nodes, ("broker", "broker", "witness"), strict=True):
            node.settings["LOGD_NODE__ROLE"] = role

    @property
    def port(self) -> int:
        return int(self.brokers[0].port)

    def start(self, data: pathlib.Path | None = None) -> None:
        """Starts all nodes, with their data directories below `data` if it is given."""
        for number, node in enumerate(self.nodes):
            node.data = data / f"node-{number}" if data else node.data
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()
        self.wait_healthy()

    def wait_healthy(self) -> None:
        Logctl(self.logctl).output("cluster", "health", "--wait", "healthy", "--timeout", f"{DEADLINE}s", "--rpc", f"{HOST}:{self.nodes[2].rpc}")

    def leader_port(self, topic: str, partition: int) -> int | None:
        """As the witness knows it."""
        with Connection(self.nodes[2].port) as connection:
            metadata = connection.metadata([topic])
        ports = {node: int(port) for node, _, port, _ in metadata["brokers"]}
        return next((ports.get(p["leader"]) for p in metadata["topics"][topic]["partitions"] if p["index"] == partition), None)

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def discard(self) -> None:
        for node in self.nodes:
            node.discard()


@dataclasses.dataclass
class Leader:
    """Stands in for a broker: `port` is that of the partition's current leader."""

    cluster: TwoBrokers
    topic: str
    partition: int

    @property
    def port(self) -> int:
        return int(until(DEADLINE, f"{self.topic}/{self.partition} has a leader", lambda: self.cluster.leader_port(self.topic, self.partition)))
