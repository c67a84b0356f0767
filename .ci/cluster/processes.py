"""The brokers of a cluster as processes: started, killed, paused, stopped, each on a data directory of its own.

Promise: they end with the process that started them, every wait has a deadline, and what a broker said is in a file.

Not here: where they live (see `network`), what is done to them (see `faults`).
"""

import pathlib

from harness.broker import Cluster, Logd
from harness.process import clean_environment, stop_all
from harness.report import DEADLINE, until

READY_WITHIN = 60
SETTINGS = {
    "LOGD_TOPICS__OFFSETS_PARTITIONS": "4",
    "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "500",
    # Small, so that files are rolled and used again within a minute's load, and three fit on small disks.
    "LOGD_STORAGE__WAL_BUDGET_BYTES": str(128 << 20),
    "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "2000",
    "RUST_BACKTRACE": "1",
}


class Node(Logd):
    """A broker at its place in the cluster's network. Its `settings` add to the cluster's."""

    stop_within = 40

    def __init__(self, cluster, index, tls):
        self.cluster, self.index, name = cluster, index, f"broker-{index}"
        super().__init__(cluster.binary, None, rpc=self.address("rpc"), admin=self.address("admin"), tls=tls, name=name,
                         log_path=cluster.home / name / "broker.log", listen=cluster.network.address(index, "kafka"))
        self.home.mkdir()

    def address(self, door):
        host, port = self.cluster.network.address(self.index, door)
        return f"{host}:{port}"

    def command(self):
        return [*self.cluster.network.inside(self.index), *super().command(), "--insecure", *(["--witness"] if self in self.cluster.witnesses else [])]

    def environment(self):
        return clean_environment(self.cluster.settings | self.settings)

    def start(self, wait=False):
        assert not self.alive(), f"{self.name} runs already"
        return super().start(wait)

    def try_metadata(self, topics=()):
        try:
            return self.metadata(list(topics), timeout=5)
        except (OSError, AssertionError):
            return {"brokers": [], "topics": {}}


class FaultCluster(Cluster):
    """A cluster on a network that can be cut, whose queries tolerate failed brokers."""

    broker_class = Node

    def __init__(self, binary, home, network, count, replicas, settings=None, witnesses=0, tls=None):
        self.binary, self.home, self.network = str(binary), pathlib.Path(home), network
        self.settings = {**SETTINGS, "LOGD_TOPICS__DEFAULT_REPLICATION_FACTOR": str(replicas), **(settings or {})}
        nodes = [self.broker_class(self, index, tls) for index in range(count + witnesses)]
        for node in nodes:
            node.seeds = [seed.rpc for seed in nodes] if len(nodes) > 1 else []
        super().__init__(brokers=nodes[:count], witnesses=nodes[count:])

    def wait_ready(self, within=READY_WITHIN):
        def all_ready():
            waiting = [broker.name for broker in self.all_nodes if not broker.ready()]
            self.waited_for = waiting
            return not waiting and all(len(b.try_metadata()["brokers"]) == len(self.brokers) for b in self.brokers)
        until(within, lambda: f"every broker is ready and knows the others; not ready: {self.waited_for or 'none, but Metadata lists fewer'}", all_ready, pause=0.2)

    def leaders(self, topic):
        """{partition: broker} as the first broker that answers sees it; partitions without a leader are left out."""
        addresses = {self.network.address(broker.index, "kafka"): broker for broker in self.brokers}
        for broker in filter(Node.alive, self.brokers):
            told = broker.try_metadata([topic])
            nodes = {node: addresses.get((host, port)) for node, host, port, _ in told["brokers"]}
            partitions = told["topics"].get(topic, {}).get("partitions", [])
            leaders = {p["index"]: nodes[p["leader"]] for p in partitions if nodes.get(p["leader"])}
            if leaders:
                return leaders
        return {}

    def holders(self, topic):
        """{partition: its brokers} as a broker that answers sees it."""
        addresses = {self.network.address(broker.index, "kafka"): broker for broker in self.brokers}
        for broker in filter(Node.alive, self.brokers):
            told = broker.try_metadata([topic])
            nodes = {node: addresses[host, port] for node, host, port, _ in told["brokers"] if (host, port) in addresses}
            partitions = told["topics"].get(topic, {}).get("partitions", [])
            if partitions:
                return {p["index"]: [nodes[node] for node in p["replicas"] if node in nodes] for p in partitions}
        raise AssertionError(f"no broker says where {topic} is")

    def busiest(self, topic):
        """The broker that leads most partitions of the topic."""
        def found():
            leaders = list(self.leaders(topic).values())
            return max(set(leaders), key=leaders.count) if leaders else None
        return until(DEADLINE, f"somebody leads {topic}", found, pause=0.2)

    def unexpected_ends(self):
        return [f"{b.name} ended by itself with status {b.process.returncode}:\n{b.log_tail(15)}" for b in self.all_nodes
                if b.process is not None and not b.alive() and not b.expected_end]

    def stop(self):
        """All in order; {broker's name: exit status}."""
        running = [broker for broker in self.all_nodes if broker.alive()]
        return {broker.name: status for broker, status in zip(running, stop_all(running))}

    def close(self):
        self.kill()
        self.network.close()
