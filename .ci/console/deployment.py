"""Three brokers with their consoles, and the clients that the drivers in this directory use beside the browser."""

import argparse
import contextlib
import json
import os
import pathlib
import secrets
import subprocess
import tempfile
import traceback
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from confluent_kafka import Producer

from cluster.network import Loopback
from cluster.processes import FaultCluster
from harness import driver
from harness.closed import Authority, Closed
from harness.logctl import Logctl, checked
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from harness.wire import Connection

TOOLS = pathlib.Path(os.environ["CONSOLE_TOOLS"])
PASSWORD = "correct horse battery"


def parser(description: str | None) -> argparse.ArgumentParser:
    result = driver.parser(description)
    result.add_argument("--only", default="", help="run the tests whose name contains one of these comma-separated words")
    return result


def selected(options: argparse.Namespace, tests: Iterable[Callable[..., None]]) -> list[Callable[..., None]]:
    return [test for test in tests if any(word in test.__name__ for word in options.only.split(","))]


def run_tests(report: Report, tests: Iterable[Callable[..., None]], *arguments: object) -> None:
    for test in tests:
        with report.test(test.__name__.replace("_", " ")):
            try:
                test(*arguments)
            except AssertionError:
                traceback.print_exc()
                raise


class Deployment(FaultCluster):
    """If it is secured, logctl and the Kafka clients are a super user. `services` adds the ZooKeeper, S3 and schema registry ports."""

    def __init__(self, options: argparse.Namespace, secured: bool = False, services: bool = False, network: Any = None,
                 settings: dict[str, str] | None = None) -> None:
        home = pathlib.Path(tempfile.mkdtemp(prefix="cluster-", dir=options.scratch))
        logctl = pathlib.Path(options.logd).with_name("logctl")
        settings = {"LOGD_TOPICS__AUTO_CREATE": "false", "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0", **(settings or {})}
        self.logctl_environment = {"PATH": f"{logctl.parent}:{os.environ['PATH']}", "HOME": str(home), "LANG": "C.UTF-8"}
        self.tls, self.security = None, {}
        if secured:
            authority = Authority(logctl, home / "ca")
            admin = authority.user("admin")
            self.tls = Closed.context(admin)
            self.security = {"security.protocol": "SSL", "ssl.ca.location": admin["ca"], "ssl.certificate.location": admin["cert"],
                             "ssl.key.location": admin["key"]}
            self.logctl_environment["LOGCTL_TLS"] = str(home / "ca/admin")
            settings |= authority.broker() | {"LOGD_AUTH__MECHANISMS": "SCRAM-SHA-256,SCRAM-SHA-512", "LOGD_AUTH__SUPER_USERS": "User:CN=admin;User:operator"}
        super().__init__(options.logd, home, network or Loopback(3), count=3, replicas=3, settings=settings, tls=self.tls)
        self.logctl_environment["LOGCTL_BROKERS"] = self.bootstrap
        self.processes: list[subprocess.Popen[bytes]] = []
        if services:
            (home / "s3.key").touch(0o600)
            (home / "s3.key").write_text(secrets.token_hex(32))
            for broker in self.brokers:
                broker.settings = {"LOGD_ZOOKEEPER__LISTEN": broker.address("zookeeper"), "LOGD_S3__LISTEN": f"{HOST}:{free_port()}",
                                   "LOGD_S3__KEY_FILE": str(home / "s3.key"), "LOGD_SCHEMA_REGISTRY__LISTEN": f"{HOST}:{free_port()}"}

    def __enter__(self) -> Deployment:
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.close()
        self.assert_no_panic()

    def console(self, index: int = 0) -> str:
        return f"http://{self.brokers[index].address('admin')}/console"

    def registry_settings(self) -> dict[str, object]:
        """For Confluent's SchemaRegistryClient."""
        url = f"{'https' if self.tls else 'http'}://{self.brokers[0].settings['LOGD_SCHEMA_REGISTRY__LISTEN']}"
        return {"url": url} | {name: str(value) for name, value in self.security.items() if name.startswith("ssl.")}

    def node_id(self, index: int) -> int:
        address = self.brokers[index].address("rpc")
        return int(next(node["node_id"] for node in self.json("node", "list") if node["rpc_address"] == address))

    def shell(self, command: str) -> str:
        """The output of a command line as a page shows it."""
        return checked(subprocess.run(["bash", "-c", command], input="", env=self.logctl_environment, capture_output=True, text=True,
                                      timeout=3 * DEADLINE, check=False))

    def logctl(self, *arguments: object, given: str = "") -> str:
        return Logctl("logctl", "--timeout", f"{DEADLINE}s", timeout=3 * DEADLINE, environment=self.logctl_environment).output(*arguments, given=given)

    def json(self, *arguments: object) -> Any:
        return json.loads(self.logctl("-o", "json", *arguments))

    def records(self, topic: str, *arguments: object) -> list[Any]:
        return [json.loads(line) for line in self.logctl("-o", "json", "consume", topic, "--until-end", *arguments).split("\n") if line]

    def spawn(self, *arguments: str) -> None:
        """Runs logctl until the deployment ends."""
        self.processes.append(subprocess.Popen(["logctl", *arguments], env=self.logctl_environment, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def add_user(self, name: str, *permissions: str) -> None:
        (self.home / "password").touch(0o600)
        (self.home / "password").write_text(PASSWORD)
        self.logctl("user", "set", name, "--new-password-file", self.home / "password")
        if permissions:
            self.logctl("acl", "allow", f"User:{name}", *permissions)

    def client_settings(self, **settings: object) -> dict[str, object]:
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, **self.security, **{key.replace("_", "."): value for key, value in settings.items()}}

    @contextlib.contextmanager
    def producer(self, **settings: object) -> Iterator[Any]:
        """Every record must have been delivered when the block ends."""
        results: list[object] = []
        producer = Producer(self.client_settings(enable_idempotence=True, **settings), on_delivery=lambda error, _: results.append(error))
        yield producer
        assert producer.flush(DEADLINE) == 0 and not any(results), next(filter(None, results), "records are undelivered")


def commit_groups(deployment: Deployment, names: list[str], topic: str) -> None:
    """Creates groups that have committed offset 0 of the topic's partition 0. A broker refuses those of other coordinators."""
    with contextlib.ExitStack() as stack:
        addresses = [deployment.network.address(broker.index, "kafka") for broker in deployment.brokers]
        connections = [stack.enter_context(Connection(port, host=host, timeout=DEADLINE)) for host, port in addresses]
        for name in names:
            def commits(name: str = name) -> bool:
                return any(connection.commit_offset(name, topic, 0) == 0 for connection in connections)
            until(DEADLINE, f"group {name} commits", commits)
