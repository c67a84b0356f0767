"""The drill's cluster: brokers with a rack, a volume and a relay each."""

import json
import pathlib
import time
from dataclasses import dataclass
from typing import Any

from drill.relay import ROUND_TRIP_MS, Relay
from drill.security import Pki
from drill.volume import Volume
from harness.broker import Logd
from harness.logctl import Logctl, Result, checked
from harness.ports import HOST, free_port
from harness.process import clean_environment
from harness.report import DEADLINE, until

RACKS = "abcabc"
# The defaults of these settings assume a disk of many gigabytes, which takes hours to fill.
SMALL_DISK = {
    "LOGD_STORAGE__WAL_BUDGET_BYTES": 128 << 20,
    "LOGD_STORAGE__WAL_FILE_BYTES": 8 << 20,
    "LOGD_STORAGE__RESERVE_BYTES": 16 << 20,
    "LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS": 1000,
    "LOGD_TOPICS__SEGMENT_BYTES": 8 << 20,
}


@dataclass(frozen=True)
class Setup:
    logd: pathlib.Path
    tools: pathlib.Path
    scratch: pathlib.Path
    disk_bytes: int
    bandwidth: int  # of each disk, in bytes per second
    deadline: int  # of each operation, in seconds
    settings: dict[str, str]
    topics: list[str]  # the names of the libraries
    pki: Pki | None = None  # of a secured cluster


class Node:
    def __init__(self, setup: Setup, number: int, rack: str) -> None:
        home, rpc = setup.scratch / f"node-{number}", free_port()
        home.mkdir()
        self.id, self.rack = 0, rack
        self.volume, self.relay = Volume(home, setup.disk_bytes), Relay(setup.tools, home, rpc)
        settings = {name: str(value) for name, value in SMALL_DISK.items()} | {"LOGD_NODE__RACK": rack, "LOGD_RPC__ADVERTISE": self.relay.address}
        if setup.pki:
            settings |= setup.pki.broker_settings(home.name)
        self.broker = Logd(setup.logd, home, settings | setup.settings, rpc=rpc, admin=free_port(), auto_create=None,
                           data=self.volume.mountpoint / "data", name=home.name, log_path=home / "broker.log",
                           tls=setup.pki and setup.pki.operator_context())

    def stop(self) -> None:
        """The relay ends too, so that peers' connections are refused."""
        status = self.broker.stop()
        time.sleep(ROUND_TRIP_MS / 1000)
        self.relay.kill()
        assert status == 0, f"{self.broker.name} exited with {status}"

    def kill(self) -> None:
        self.broker.kill()
        self.relay.kill()

    def inbound_bytes(self) -> int:
        """What other brokers and producers have sent to it since it started."""
        text = self.broker.metrics(DEADLINE)
        produced = (line for line in text.splitlines() if line.startswith("logd_topic_bytes_total{") and 'direction="in"' in line)
        return self.relay.received_bytes() + sum(int(float(line.split()[-1])) for line in produced)


class Deployment:
    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.nodes = [Node(setup, number, rack) for number, rack in enumerate(RACKS, 1)]
        self.removed: list[Node] = []
        self.seeds = [node.relay.address for node in self.nodes[:3]]

    @property
    def bootstrap(self) -> str:
        return ",".join(node.broker.bootstrap for node in self.nodes if node.broker.alive())

    def create(self) -> None:
        for node in self.nodes:
            node.volume.create()
        self.start(*self.nodes)
        self.learn_ids()
        self.wait_healthy()

    def add(self, rack: str) -> None:
        self.nodes.append(node := Node(self.setup, len(self.nodes) + len(self.removed) + 1, rack))
        self.attach_empty_volume(node)
        self.start(node)
        self.learn_ids()
        self.wait_healthy()

    def attach_empty_volume(self, node: Node) -> None:
        node.volume.destroy()
        node.volume.create()
        node.volume.limit(self.setup.bandwidth)

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.relay.kill()
            node.relay.start()
            node.broker.seeds = self.seeds
            node.broker.start(wait=False)
        for node in nodes:
            until(self.setup.deadline, f"{node.broker.name} is ready", node.broker.ready)

    def learn_ids(self) -> None:
        def are_registered() -> bool:
            ids = {entry["rpc_address"]: entry["node_id"] for entry in self.query("node list")}
            for node in self.nodes:
                node.id = ids.get(node.relay.address, 0)
            return all(node.id for node in self.nodes)

        until(DEADLINE, "all brokers are registered", are_registered, pause=0.2)

    def run_logctl(self, line: str) -> Result:
        first = next(node.broker for node in self.nodes if node.broker.alive())
        environment = clean_environment({"LOGCTL_BROKERS": self.bootstrap, "LOGCTL_RPC": f"{HOST}:{first.rpc}"})
        if self.setup.pki:
            environment["LOGCTL_TLS"] = str(self.setup.pki.operator)
        return Logctl(self.setup.logd.with_name("logctl"), timeout=self.setup.deadline + DEADLINE, environment=environment).run(*line.split())

    def logctl(self, line: str) -> None:
        checked(self.run_logctl(f"{line} --timeout {self.setup.deadline}s"))

    def query(self, line: str) -> Any:
        return json.loads(until(DEADLINE, f"`logctl {line}` responds", lambda: self.run_logctl(f"{line} -o json").stdout, pause=0.5))

    def wait_healthy(self) -> None:
        self.logctl("cluster health --wait healthy")

    def wait_reassigned(self) -> None:
        until(self.setup.deadline, "all reassignments have ended", lambda: not self.query("cluster rebalance status")["moves"], pause=0.5)

    def destroy(self) -> None:
        for node in self.nodes + self.removed:
            node.kill()
        for node in self.nodes + self.removed:
            node.volume.destroy()
