"""The clusters of `logd-bench launch`, for scripts."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True)
class LaunchedBroker:
    pid: int
    address: str
    directory: str

    @property
    def port(self) -> int:
        return int(self.address.rpartition(":")[2])


@dataclass(frozen=True)
class LaunchedCluster:
    kind: str
    target: str  # the value of logd-bench's --broker
    brokers: tuple[LaunchedBroker, ...]

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.address for broker in self.brokers)


@contextlib.contextmanager
def launch(*arguments: str, program: str = "logd-bench") -> Iterator[list[LaunchedCluster]]:
    """Afterwards, logd-bench kills the brokers and removes their data."""
    with subprocess.Popen([program, "launch", *arguments], stdout=subprocess.PIPE) as launcher:
        try:
            line = launcher.stdout.readline() if launcher.stdout else b""
            assert line, "the clusters did not start"
            clusters = []
            for cluster in json.loads(line):
                nodes = zip(cluster["target"].rpartition("/")[2].split(","), cluster["nodes"], strict=True)
                brokers = tuple(LaunchedBroker(int(pid), node["client_address"], node["directory"]) for pid, node in nodes)
                clusters.append(LaunchedCluster(cluster["name"], cluster["target"], brokers))
            yield clusters
        finally:
            launcher.terminate()
