"""One cluster of a history: its brokers, their builds and settings, and `logctl`."""

import json
import math
import pathlib
import re
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Self

from confluent_kafka import KafkaException

from harness.broker import Cluster, Logd
from harness.logctl import Logctl, Result
from harness.process import clean_environment
from model.history import Setup
from model.state import Pending, Violation

LEVEL_HOLD = "node.feature_level_max"
USER, PASSWORD = "ann", "a-password-for-tests"

# Short timers and small files.
SETTINGS = {
    "storage.retention_check_interval_ms": 200, "storage.compaction_check_interval_ms": 200, "storage.wal_file_bytes": 1 << 20,
    "topics.offsets_partitions": 2, "topics.transactions_partitions": 1, "remote.object_bytes": 32 << 10,
    "group.initial_rebalance_delay_ms": 0, "group.consumer_assignment_interval_ms": 0,
    "group.consumer_heartbeat_interval_ms": 200, "group.consumer_min_heartbeat_interval_ms": 200,
    "share.heartbeat_interval_ms": 200, "share.min_heartbeat_interval_ms": 200,
}
# A restore brings back the share group's member, which keeps its partitions until its session expires.
BUSY_SETTINGS = {"share.session_timeout_ms": 10_000, "share.min_session_timeout_ms": 10_000}
# The errors of a logctl whose first connection is refused, or is closed by the broker's end.
NOT_CONNECTED = ("error: cannot reach ", "error: connection to ")
# Only the user whose permissions are tested logs in.
SECURED = {"auth.acls": "on", "auth.super_users": "User:ANONYMOUS", "auth.required": "false", "auth.mechanisms": "PLAIN", "auth.cleartext_without_tls": "true"}


@dataclass(frozen=True)
class Build:
    logd: pathlib.Path
    level: int

    @classmethod
    def of(cls, logd: pathlib.Path) -> Self:
        version = subprocess.check_output([logd, "--version"], text=True, env=clean_environment())
        level = re.search(r"level (\d+)", version)
        assert level, f"{logd} names no feature level: {version}"
        return cls(logd, int(level[1]))


@dataclass(frozen=True)
class Environment:
    current: Build
    previous: Build | None
    deadline: int  # seconds


class Deployment(Cluster):
    def __init__(self, environment: Environment, home: pathlib.Path, setup: Setup, size: int, build: Build) -> None:
        home.mkdir()
        nodes = Cluster(build.logd, home, size=3 if size == 2 else size, auto_create=False).brokers
        super().__init__(brokers=nodes[:size], witnesses=nodes[size:])
        self.environment, self.deadline, self.home, self.bucket = environment, environment.deadline, home, home / "bucket"
        self.builds: dict[Logd, Build] = dict.fromkeys(nodes, build)
        self.level = build.level
        self.launched_at = math.inf  # the monotonic time of the last launch's end, unless a shutdown has begun since
        self.replication_factor = min(size, 3)
        self.settings: dict[str, object] = {
            **SETTINGS, **(SECURED if setup.acls != "off" else {}), **({"remote.url": f"file://{self.bucket}"} if setup.bucket else {}),
            "remote.upload_interval_ms": setup.upload_ms, "storage.checkpoint_interval_ms": setup.checkpoint_ms,
            "mirror.config_dir": home, "mirror.topic_sync_interval_ms": setup.sync_ms, "mirror.offset_sync_interval_ms": setup.sync_ms,
            "topics.single_copy": str(size == 2).lower(), **(BUSY_SETTINGS if setup.busy else {}),
        }

    @property
    def running(self) -> list[Logd]:
        return [broker for broker in self.brokers if not broker.expected_end]

    @property
    def stopped(self) -> list[Logd]:
        return [node for node in self.all_nodes if node.expected_end]

    @property
    def is_upgraded(self) -> bool:
        return set(self.builds.values()) == {self.environment.current}

    @property
    def can_create_partitions(self) -> bool:
        """A new partition with two replicas gets its first leader only when both are up (docs/durability.md)."""
        return not (self.witnesses and len(self.running) == 1)

    def can_use(self, internal_topic: str) -> bool:
        return self.can_create_partitions or internal_topic in self.topic_names()

    def topic_names(self) -> set[str]:
        return set(self.running[0].metadata(None)["topics"])

    def node(self, number: int) -> Logd:
        return list(self.builds)[number % len(self.builds)]

    def launch(self, nodes: Iterable[Logd]) -> None:
        for node in nodes:
            settings = self.settings | {"node.role": "witness" if node in self.witnesses else "broker"}
            node.binary = self.builds[node].logd
            node.settings = {f"LOGD_{name.replace('.', '__').upper()}": str(value) for name, value in settings.items()}
            node.start(wait=False)
        self.wait("a broker does not become ready", lambda: all(node.page("/readyz") == 200 for node in self.all_nodes if not node.expected_end))
        self.launched_at = time.monotonic()

    def create(self) -> None:
        self.launch(self.all_nodes)
        self.wait("a broker does not join", lambda: all(len(broker.metadata([])["brokers"]) >= len(self.brokers) for broker in self.brokers))
        self.wait_level()
        self.wait_healthy()
        if "remote.url" in self.settings:
            self.eventually(lambda: self.logctl("cluster", "config", "set", "logd.backup.enable=false"))  # or local topics fail every backup

    def shut_down(self, nodes: Iterable[Logd], signal: str) -> None:
        self.launched_at = math.inf
        for node in nodes:
            if signal == "KILL":
                node.kill()
            elif not node.expected_end and (status := node.stop()):
                raise Violation("a shutdown fails", f"status {status}: {node.log_tail(3)}")

    def wait_level(self) -> None:
        self.wait("the feature level does not rise", lambda: self.query("cluster", "info")["feature_level"] >= self.level)

    def wait_healthy(self) -> None:
        self.eventually(lambda: self.logctl("cluster", "health"))

    def check_alive(self) -> None:
        for node in self.all_nodes:
            if not (node.expected_end or node.alive()):
                raise Violation("a broker has exited", node.log_tail(5))

    def eventually[T](self, check: Callable[[], T]) -> T:
        """Repeats a check while it raises `Pending` or a client's error."""
        deadline, pause = time.monotonic() + self.deadline, 0.02
        while True:
            try:
                return check()
            except (Pending, KafkaException, OSError):
                self.check_alive()
                if time.monotonic() > deadline:
                    raise
            time.sleep(pause := min(pause * 1.5, 1))

    def wait(self, rule: str, condition: Callable[[], object]) -> None:
        def check() -> None:
            if not condition():
                raise Pending(rule, f"after {self.deadline} s")
        self.eventually(check)

    def try_logctl(self, *arguments: object, timeout: int | None = None) -> Result:
        logctl = Logctl(self.environment.current.logd.with_name("logctl"), "--brokers", self.bootstrap, "--timeout", f"{timeout or self.deadline}s",
                        timeout=3 * self.deadline, environment=clean_environment())
        began = time.strftime("%T", time.gmtime())
        done = logctl.run(*arguments, given="")
        with open(self.home / "logctl.log", "a") as log:
            print(began, time.strftime("to %T", time.gmtime()), "$ logctl", *arguments, f"\n{done.stdout}{done.stderr}exit code {done.returncode}", file=log)
        return done

    def logctl(self, *arguments: object) -> str:
        """A command that finds the only broker restarting fails before it sends a request, so it is repeated after the restart."""
        began = time.monotonic()
        done = self.try_logctl(*arguments)
        if len(self.brokers) == 1 and self.launched_at > began and done.stderr.startswith(NOT_CONNECTED) and not done.stdout:
            self.wait("the only broker does not return", lambda: self.launched_at < math.inf)
            done = self.try_logctl(*arguments)
        if done.returncode:
            raise Pending(f"`{arguments[0]} {arguments[1]}` exits with {done.returncode}", f"{done.stdout[-600:]}{done.stderr[-600:]}")
        return done.stdout

    def query(self, *arguments: object) -> Any:
        return json.loads(self.logctl(*arguments, "-o", "json"))

    def partitions(self) -> dict[str, list[dict[str, Any]]]:
        """Of the users' topics."""
        topics = self.running[0].metadata(None)["topics"]
        return {name: sorted(topic["partitions"], key=lambda each: each["index"]) for name, topic in topics.items() if not topic["internal"]}

    def broker_ids(self) -> dict[int, Logd]:
        by_port = {broker.port: broker for broker in self.running}
        return {node: by_port[port] for node, _, port, _ in sorted(self.running[0].metadata([])["brokers"]) if port in by_port}
