"""The servers that ZooKeeper's clients are tested against: logd with its ZooKeeper port, and Apache ZooKeeper for comparison."""

import pathlib
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterable
from typing import Any

from harness import broker as brokers
from harness import driver, java
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from zookeeper.protocol import SESSION_TIMEOUT_MS, Session

HERE = pathlib.Path(__file__).resolve().parent
JAVA = [*java.JAVA, "-Xmx512m"]


def compile_java(name: str, jars: pathlib.Path, scratch: pathlib.Path) -> pathlib.Path:
    """Compiles one file in java/ into a directory of its own, for the class path."""
    classes = scratch / name
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*", "-d", classes, HERE / "java" / f"{name}.java"], check=True)
    return classes


def four_letters(port: int, command: str, tls: ssl.SSLContext | None = None) -> str:
    """The answer to a four-letter command; empty if the server gives none."""
    try:
        with socket.create_connection((HOST, port), 10) as plain, tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as connection:
            connection.sendall(command.encode())
            return b"".join(iter(lambda: connection.recv(65536), b"")).decode()
    except OSError:
        return ""


def open_session(port: int, tls: ssl.SSLContext | None = None) -> Session:
    """Retries while the tree has no leader."""
    def attempt() -> Session | None:
        try:
            return Session(port, tls)
        except OSError:
            return None
    session: Session = until(DEADLINE, f"port {port} opens a session", attempt)
    return session


def run_steps(report: Report, steps: Iterable[Callable[[], None]]) -> None:
    """Runs tests that build on each other, up to the first failure."""
    for step in steps:
        with report.test(step.__name__.replace("_", " ")):
            step()
        if report.failed():
            return


class ZooKeeper(brokers.Broker):
    """One Apache ZooKeeper server."""

    kind = "zookeeper"

    def __init__(self, scratch: pathlib.Path, *properties: str) -> None:
        super().__init__(scratch)
        self.properties = properties

    def command(self) -> list[str]:
        config = self.home / "zoo.cfg"
        config.write_text(f"tickTime=2000\ndataDir={self.data}\nclientPortAddress={HOST}\nclientPort={self.port}\nmaxClientCnxns=0\n"
                          f"maxSessionTimeout={SESSION_TIMEOUT_MS}\nadmin.enableServer=false\n4lw.commands.whitelist=*\nextendedTypesEnabled=true\nforceSync=no\n")
        return [*JAVA, *self.properties, "-cp", f"{driver.install('zookeeper', 'zookeeper')}/*", "org.apache.zookeeper.server.ZooKeeperServerMain", str(config)]

    def answers(self) -> bool:
        return "Mode: " in four_letters(self.port, "srvr")


class Ensemble(brokers.Cluster):
    """Three logd brokers, each with a ZooKeeper port."""

    def __init__(self, binary: str, scratch: pathlib.Path, settings: dict[str, str] | None = None, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(binary, scratch, tls=tls)
        self.tls = tls
        self.ports = [free_port() for _ in self.brokers]
        for broker, port in zip(self.brokers, self.ports, strict=True):
            broker.settings = {"LOGD_ZOOKEEPER__LISTEN": f"{HOST}:{port}", "LOGD_ZOOKEEPER__MAX_SESSION_TIMEOUT_MS": str(SESSION_TIMEOUT_MS)}
            broker.settings |= settings or {}

    def __enter__(self) -> Ensemble:
        try:
            self.start()
            open_session(self.ports[0], self.tls).close()  # The first session creates `__tree`.
            self.wait_replicated()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def connect_string(self) -> str:
        return ",".join(f"{HOST}:{port}" for port in self.ports)

    def tree_partition(self) -> tuple[Any, int]:
        """The broker that leads `__tree`, if one does, and the number of in-sync replicas."""
        metadata = self.metadata(["__tree"])
        ports = {node: port for node, _, port, _ in metadata["brokers"]}
        for partition in metadata["topics"]["__tree"]["partitions"]:
            return next((b for b in self.brokers if b.alive() and b.port == ports.get(partition["leader"])), None), len(partition["isr"])
        return None, 0

    def wait_replicated(self) -> Any:
        """Waits until `__tree` can lose a broker, and returns its leader."""
        def leader() -> Any:
            broker, in_sync = self.tree_partition()
            return in_sync == len(self.brokers) and broker
        return until(DEADLINE, "__tree has a leader and three in-sync replicas", leader, pause=0.2)

    def kill_leader(self) -> Any:
        """Kills the leader of `__tree` and returns it. The caller restarts it."""
        leader = self.wait_replicated()
        leader.kill()
        return leader
