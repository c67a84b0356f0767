"""logd brokers that upload to a bucket on loopback, and their operator's commands."""

import argparse
import json
import pathlib
import tempfile
from collections.abc import Callable, Mapping
from typing import Any, Self

from harness import broker as brokers
from harness import driver
from harness.agents import librdkafka
from harness.closed import Authority, Closed
from harness.logctl import Logctl, Result, checked
from harness.report import DEADLINE, until
from harness.wire import Connection
from s3.servers import Endpoint
from tiered.bucket import BUCKET, SERVERS

Json = dict[str, Any]

# A few hundred records make several objects, and leave the brokers within a second.
FAST = {
    "LOGD_REMOTE__UPLOAD_INTERVAL_MS": "300", "LOGD_REMOTE__OBJECT_BYTES": str(32 << 10),
    "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "300", "LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS": "200",
    "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "200", "LOGD_STORAGE__WAL_BUDGET_BYTES": str(128 << 20),
    "LOGD_TOPICS__OFFSETS_PARTITIONS": "2", "LOGD_TOPICS__TRANSACTIONS_PARTITIONS": "1", "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0",
    "LOGD_AUTH__ACLS": "on", "LOGD_AUTH__SUPER_USERS": "User:ANONYMOUS",
}


def parser(description: str | None) -> argparse.ArgumentParser:
    result = driver.parser(description)
    result.add_argument("--tools", required=True, help="the directory that .ci/install printed")
    result.add_argument("--bucket", choices=SERVERS, default="logd", help="the S3 server")
    result.add_argument("--seed", type=int, default=1)
    return result


class Deployment(brokers.Cluster):
    """Each has a prefix of its own in the bucket. If it is secured, `security` is a super user's."""

    def __init__(self, options: argparse.Namespace, endpoint: Endpoint, size: int, settings: Mapping[str, str] = FAST,
                 secured: bool = False, bucket: str = BUCKET) -> None:
        self.options, self.home = options, pathlib.Path(tempfile.mkdtemp(prefix="cluster-", dir=options.scratch))
        self.prefix, self.credentials_file = self.home.name, self.home / "credentials"
        self.secret_keys: set[str] = set()
        self.set_credentials(endpoint)
        common = {"LOGD_REMOTE__URL": f"s3://{bucket}/{self.prefix}", "LOGD_REMOTE__ENDPOINT": endpoint.url,
                  "LOGD_REMOTE__CREDENTIALS_FILE": str(self.credentials_file), **settings}
        self.security: dict[str, str] = {}
        self.tls, self.logctl_command = None, [options.logctl, "--timeout", f"{DEADLINE}s"]
        if secured:
            authority = Authority(options.logctl, self.home / "ca")
            self.security = authority.user("admin")
            self.tls = Closed.context(self.security)
            self.logctl_command += ["--tls", self.home / "ca/admin"]
            common |= authority.broker() | {"LOGD_AUTH__SUPER_USERS": "User:CN=admin", "LOGD_AUTH__MECHANISMS": "SCRAM-SHA-256"}
        super().__init__(options.logd, self.home, size=size, auto_create=False, tls=self.tls, settings=common)
        self.logctl_command += ["--brokers", self.bootstrap]

    def __enter__(self) -> Self:
        try:
            self.start_healthy()
            self.logctl("cluster", "config", "set", "logd.backup.enable=false")  # only the topics that ask for it are uploaded
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.assert_no_panic()
        for broker in self.brokers:
            log = broker.log_text()
            assert not any(key in log for key in self.secret_keys), f"a secret key is in {broker.log_path}"

    def start_healthy(self) -> None:
        def has_final_level() -> bool:
            info = self.query("cluster", "info")
            return list(info["builds"]) == [str(info["feature_level"])]

        self.start()
        until(DEADLINE, "all brokers have joined", lambda: len(self.metadata([])["brokers"]) == len(self.brokers))
        until(DEADLINE, "the feature level is the build's", has_final_level, pause=0.2)
        self.wait_healthy()

    def wait_healthy(self) -> None:
        self.logctl("cluster", "health", "--wait", "healthy")

    def set_credentials(self, endpoint: Endpoint) -> None:
        new = self.credentials_file.with_suffix(".new")
        new.touch(0o600)
        new.write_text(f"aws_access_key_id={endpoint.access_key}\naws_secret_access_key={endpoint.secret_key}\n")
        new.replace(self.credentials_file)
        self.secret_keys.add(endpoint.secret_key)

    def client_settings(self) -> Json:
        return {"bootstrap.servers": self.bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 500, **librdkafka(self.security)}

    def logctl(self, *arguments: object) -> str:
        return checked(self.try_logctl(*arguments))

    def try_logctl(self, *arguments: object) -> Result:
        return Logctl(*self.logctl_command, timeout=3 * DEADLINE).run(*arguments)

    def query(self, *arguments: object) -> Any:
        return json.loads(self.logctl(*arguments, "-o", "json"))

    def create(self, topic: str, partitions: int, configs: Mapping[str, object], replicas: int = 3) -> None:
        flags = [f"--config={name}={value}" for name, value in configs.items()]
        self.logctl("topic", "create", topic, "--partitions", partitions, "--replicas", min(replicas, len(self.brokers)), *flags)

    def status(self, *topic: str) -> Json:
        """`logctl backup status`, whose exit code is not zero while it reports a problem."""
        done = self.try_logctl("backup", "status", *topic, "-o", "json")
        assert done.stdout, f"backup status ended with {done.returncode}: {done.stderr}"
        assert not any(key in done.stdout for key in self.secret_keys), "backup status shows a secret key"
        return dict(json.loads(done.stdout))

    def errors(self) -> list[str]:
        status = self.status()
        return [*status["errors"], *(partition["error"] for partition in status["partitions"] if partition["error"])]

    def wait_partitions(self, topic: str, what: str, condition: Callable[[Json], bool]) -> list[Json]:
        """The status of each partition, once all have a leader and meet the condition."""
        def met() -> list[Json]:
            partitions = self.status(topic)["partitions"]
            return partitions if all(each.get("leader") is not None and condition(each) for each in partitions) else []
        return list(until(DEADLINE, lambda: f"{what}: {self.status(topic)}", met, pause=0.2))

    def nodes(self) -> dict[int, brokers.Logd]:
        by_port = {broker.port: broker for broker in self.brokers}
        return {node: by_port[port] for node, _, port, _ in self.metadata([])["brokers"]}

    def partition(self, topic: str, index: int = 0) -> Json:
        """Its metadata, once its leader is a running broker."""
        def led() -> Json | None:
            running = {node for node, broker in self.nodes().items() if broker.alive()}
            return next((each for each in self.metadata([topic])["topics"][topic]["partitions"] if each["index"] == index and each["leader"] in running), None)
        return dict(until(DEADLINE, f"{topic}/{index} has a leader", led))

    def leader(self, topic: str, index: int = 0) -> brokers.Logd:
        node = self.partition(topic, index)["leader"]
        return self.nodes()[node]

    def connect(self, topic: str, index: int = 0) -> Connection:
        return Connection(self.leader(topic, index).port, timeout=DEADLINE, tls=self.tls)
