"""The brokers of a cluster as processes: started, killed, paused, stopped, each on a data directory of its own.

Promise: they end with the process that started them, every wait has a deadline, and what a broker said is in a file.

Not here: where they live (see `network`), what is done to them (see `faults`).
"""

import contextlib
import pathlib
import urllib.error
import urllib.request

from harness.process import Process, clean_environment, logd_command, stop_all
from harness.report import DEADLINE, until
from harness.wire import Connection

READY_WITHIN = 60
SETTINGS = {
    "LOGD_TOPICS__OFFSETS_PARTITIONS": "4",
    "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "500",
    # Small, so that files are rolled and used again within a minute's load, and three fit on small disks.
    "LOGD_STORAGE__WAL_BUDGET_BYTES": str(128 << 20),
    "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "2000",
    "RUST_BACKTRACE": "1",
}


class Broker(Process):
    stop_within = 40

    def __init__(self, cluster, index):
        self.cluster, self.index, self.home = cluster, index, cluster.home / f"broker-{index}"
        super().__init__(self.home.name, self.home / "broker.log")
        self.home.mkdir()
        self.data = self.home / "data"
        self.settings = {}  # beyond the cluster's: further ports, preloaded libraries and their switches

    def address(self, door):
        host, port = self.cluster.network.address(self.index, door)
        return f"{host}:{port}"

    def command(self):
        seeds = [node.address("rpc") for node in self.cluster.nodes] if len(self.cluster.nodes) > 1 else []
        command = logd_command(self.cluster.binary, self.data, *map(self.address, ("kafka", "admin", "rpc")), seeds)
        return [*self.cluster.network.inside(self.index), *command, "--insecure", *(["--witness"] if self in self.cluster.witnesses else [])]

    def environment(self):
        return clean_environment(self.cluster.settings | self.settings)

    def start(self):
        assert not self.alive(), f"{self.name} runs already"
        return super().start()

    def ready(self):
        self.assert_alive()
        return self.page("/readyz") == 200

    def page(self, path):
        """The status that the admin port answers, or None."""
        try:
            with urllib.request.urlopen(f"http://{self.address('admin')}{path}", timeout=3) as answer:
                return answer.status
        except urllib.error.HTTPError as refused:
            return refused.code
        except OSError:
            return None

    def counted(self, series):
        """What a counter at /metrics has come to since this process began."""
        with urllib.request.urlopen(f"http://{self.address('admin')}/metrics", timeout=5) as answer:
            lines = answer.read().decode().splitlines()
        return int(float(next(line.removeprefix(f"{series} ") for line in lines if line.startswith(f"{series} "))))


class Cluster:
    broker_class = Broker

    def __init__(self, binary, home, network, count, replicas, settings=None, witnesses=0):
        self.binary, self.home, self.network = str(binary), pathlib.Path(home), network
        self.settings = {**SETTINGS, "LOGD_TOPICS__DEFAULT_REPLICATION_FACTOR": str(replicas), **(settings or {})}
        self.brokers = []
        self.brokers += [self.broker_class(self, index) for index in range(count)]
        self.witnesses = [self.broker_class(self, count + index) for index in range(witnesses)]

    @property
    def nodes(self):
        """Every process: the brokers that hold partitions, then the witnesses."""
        return self.brokers + self.witnesses

    @property
    def bootstrap(self):
        return ",".join(broker.address("kafka") for broker in self.brokers)

    def start(self):
        for broker in self.nodes:
            broker.start()
        self.wait_ready()

    def wait_ready(self, within=READY_WITHIN):
        def all_ready():
            waiting = [broker.name for broker in self.nodes if not broker.ready()]
            self.waited_for = waiting
            return not waiting and all(len(self.metadata(b)["brokers"]) == len(self.brokers) for b in self.brokers)
        until(within, lambda: f"every broker is ready and knows the others; not ready: {self.waited_for or 'none, but Metadata lists fewer'}", all_ready, pause=0.2)

    def metadata(self, broker, topics=()):
        host, port = self.network.address(broker.index, "kafka")
        try:
            with Connection(port, timeout=5, host=host) as connection:
                return connection.metadata(list(topics))
        except (OSError, AssertionError):
            return {"brokers": [], "topics": {}}

    def leaders(self, topic):
        """{partition: broker} as the first broker that answers sees it; partitions without a leader are left out."""
        addresses = {self.network.address(broker.index, "kafka"): broker for broker in self.brokers}
        for broker in filter(Broker.alive, self.brokers):
            told = self.metadata(broker, [topic])
            nodes = {node: addresses.get((host, port)) for node, host, port, _ in told["brokers"]}
            partitions = told["topics"].get(topic, {}).get("partitions", [])
            leaders = {p["index"]: nodes[p["leader"]] for p in partitions if nodes.get(p["leader"])}
            if leaders:
                return leaders
        return {}

    def holders(self, topic):
        """{partition: its brokers} as a broker that answers sees it."""
        addresses = {self.network.address(broker.index, "kafka"): broker for broker in self.brokers}
        for broker in filter(Broker.alive, self.brokers):
            told = self.metadata(broker, [topic])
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
        return [f"{b.name} ended by itself with status {b.process.returncode}:\n{b.log_tail(15)}" for b in self.nodes
                if b.process is not None and not b.alive() and not b.expected_end]

    def panics(self):
        return [f"{b.name} panicked: {line}" for b in self.nodes for line in b.log_text().splitlines() if "panicked at" in line]

    def stop(self):
        """All in order; {broker's name: exit status}."""
        running = [broker for broker in self.nodes if broker.alive()]
        return {broker.name: status for broker, status in zip(running, stop_all(running))}

    def close(self):
        for broker in self.nodes:
            with contextlib.suppress(OSError):
                broker.kill()
        self.network.close()
