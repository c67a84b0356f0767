"""Three servers with a ZooKeeper port each, either logd or Apache ZooKeeper, and the Go programs that use them."""

import contextlib
import json
import os
import pathlib
import select
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

from harness.driver import CI, install
from harness.report import DEADLINE, until
from processes import FaultCluster, Node

TREE_TOPIC = "__tree"


def go(tools: str, *arguments: str) -> None:
    """Runs the go command in .ci/tree, with the caches of .ci/install."""
    environment = {**os.environ, "GOMODCACHE": f"{tools}/go/modules", "GOCACHE": f"{tools}/go/built", "CGO_ENABLED": "0",
                   "GOFLAGS": "-buildvcs=false -modcacherw"}
    subprocess.run(["go", *arguments], cwd=CI / "tree", env=environment, check=True)


class GoProgram:
    """A process that takes lines on its standard input and prints lines of JSON."""

    def __init__(self, *command: object) -> None:
        self.name = " ".join(map(str, command[:2]))
        self.process = subprocess.Popen([str(word) for word in command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        assert self.process.stdin and self.process.stdout
        self.stdin, self.stdout = self.process.stdin, self.process.stdout

    def __enter__(self) -> GoProgram:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def receive(self, within: float = DEADLINE) -> dict[str, float]:
        assert select.select([self.stdout], [], [], within)[0], f"{self.name} printed nothing for {within} s"
        line = self.stdout.readline()
        assert line, f"{self.name} ended with status {self.process.wait()}"
        return dict(json.loads(line))

    def ask(self, line: str, within: float = DEADLINE) -> dict[str, float]:
        self.stdin.write(f"{line}\n".encode())
        return self.receive(within)


def mode(server: Any) -> str | None:
    """What `srvr` says the server is: "leader", "follower", or None if it does not serve."""
    try:
        with socket.create_connection(server.cluster.network.address(server.index, "zookeeper"), 5) as connection:
            connection.sendall(b"srvr")
            lines = b"".join(iter(lambda: connection.recv(4096), b"")).decode().splitlines()
    except OSError:
        return None
    return next((line.removeprefix("Mode: ") for line in lines if line.startswith("Mode: ")), None)


class Ensemble(FaultCluster):  # type: ignore[misc]
    name: str

    @property
    def servers(self) -> str:
        return ",".join(server.address("zookeeper") for server in self.brokers)

    def leader(self) -> Any:
        """Waits until all servers serve and any of them can be lost, and returns their leader."""
        modes: list[str | None] = []

        def healthy() -> Any:
            assert not self.unexpected_ends(), "\n".join(self.unexpected_ends())
            modes[:] = map(mode, self.brokers)
            if modes.count("leader") != 1 or modes.count("follower") != len(modes) - 1:
                return None
            leader = self.brokers[modes.index("leader")]
            return self.is_replicated(leader) and leader
        return until(DEADLINE, lambda: f"{self.name} has a leader with followers that are in sync; the modes are {modes}", healthy, pause=0.2)

    def is_replicated(self, leader: Any) -> bool:
        raise NotImplementedError

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            for server in self.brokers:
                server.start()
            self.leader()
            yield
        finally:
            self.close()


class Logd(Ensemble):
    name = "logd"

    def __init__(self, binary: str, home: pathlib.Path, network: Any) -> None:
        super().__init__(binary, home, network, 3, 3)
        for broker in self.brokers:
            broker.settings["LOGD_ZOOKEEPER__LISTEN"] = broker.address("zookeeper")

    def is_replicated(self, leader: Any) -> bool:
        partitions = leader.try_metadata([TREE_TOPIC])["topics"].get(TREE_TOPIC, {}).get("partitions", [])
        return bool(partitions) and len(partitions[0]["isr"]) == len(self.brokers) and all(broker.ready() for broker in self.brokers)


class ZooKeeperServer(Node):  # type: ignore[misc]
    """Has the timeouts of ZooKeeper's sample configuration, and syncs every write, as is its default."""

    def command(self) -> list[str]:
        network, config = self.cluster.network, self.home / "zoo.cfg"
        host, port = network.address(self.index, "zookeeper")
        peers = [f"server.{peer.index + 1}={peer.address('rpc')}:{network.address(peer.index, 'admin')[1]}" for peer in self.cluster.brokers]
        config.write_text("\n".join(["tickTime=2000", "initLimit=10", "syncLimit=5", f"dataDir={self.data}", f"clientPortAddress={host}",
                                     f"clientPort={port}", "maxClientCnxns=0", "admin.enableServer=false", *peers, ""]))
        if not self.data.exists():
            self.data.mkdir()
            (self.data / "myid").write_text(f"{self.index + 1}\n")
        java = ["java", "-Xmx2g", "-cp", f"{self.cluster.binary}/*", "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config)]
        return [*network.inside(self.index), *java]


class ZooKeeper(Ensemble):
    name = "ZooKeeper"
    broker_class = ZooKeeperServer

    def __init__(self, jars: str, home: pathlib.Path, network: Any) -> None:
        super().__init__(jars, home, network, 3, 3)

    @staticmethod
    def install() -> str:
        """The directory with the server's jars."""
        return str(install("zookeeper", "zookeeper"))

    def is_replicated(self, leader: Any) -> bool:
        """A follower serves only once it is in sync."""
        return True
