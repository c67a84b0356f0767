"""logd with its S3 ports, SeaweedFS, and what the drivers in this directory share to reach them."""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import secrets
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError, HTTPClientError, IncompleteReadError
from botocore.exceptions import ConnectionError as ConnectError

from harness import broker as brokers
from harness.closed import Authority, Closed
from harness.driver import CI
from harness.logctl import Logctl
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until

MIB = 1 << 20
REGION = "us-east-1"
DATA_TOPIC, INDEX_TOPIC = "__object_data", "__object_index"
TRANSPORT_ERRORS = (ConnectError, HTTPClientError, IncompleteReadError)

# Clients get an endpoint and static keys, and must find neither the user's own AWS account nor a metadata service.
ISOLATION = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull}
for variable in [name for name in os.environ if name.startswith(("AWS_", "LOGCTL_"))]:
    del os.environ[variable]
os.environ.update(ISOLATION)


def run(*command: object, environment: dict[str, str] | None = None, within: float = 3 * DEADLINE) -> str:
    """The output of a command that must succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=within, check=False)
    assert done.returncode == 0, f"status {done.returncode}: {(done.stdout + done.stderr)[-1000:]} from {' '.join(words)}"
    return done.stdout


def run_tests(report: Report, only: str, tests: Iterable[Callable[..., None]], *arguments: object) -> None:
    for test in tests:
        name = test.__name__.replace("_", " ")
        if only in name:
            with report.test(name):
                test(*arguments)


@contextlib.contextmanager
def refused(*codes: str) -> Iterator[None]:
    """The enclosed request must fail with one of these S3 error codes."""
    try:
        yield
    except ClientError as error:
        assert error.response["Error"]["Code"] in codes, f"expected {' or '.join(codes)}: {error}"
    else:
        raise AssertionError(f"expected {' or '.join(codes)}, but the request succeeded")


def read(client: Any, bucket: str, key: str, **parameters: object) -> bytes | None:
    """An object's content, or None if there is no such key."""
    try:
        return bytes(client.get_object(Bucket=bucket, Key=key, **parameters)["Body"].read())
    except client.exceptions.NoSuchKey:
        return None


def keys(client: Any, bucket: str) -> list[str]:
    return [entry["Key"] for page in client.get_paginator("list_objects_v2").paginate(Bucket=bucket) for entry in page.get("Contents", [])]


@dataclasses.dataclass(frozen=True)
class Endpoint:
    """An S3 port and the access key to use there."""

    port: int
    access_key: str
    secret_key: str
    ca_file: str | None = None

    @property
    def url(self) -> str:
        return f"{'https' if self.ca_file else 'http'}://{HOST}:{self.port}"

    def client(self, attempts: int = 1, **options: object) -> Any:
        """By default it does not retry, so that a test sees every error."""
        defaults = {"signature_version": "s3v4", "retries": {"total_max_attempts": attempts, "mode": "standard"}, "read_timeout": DEADLINE, "proxies": {}}
        return boto3.client("s3", endpoint_url=self.url, region_name=REGION, aws_access_key_id=self.access_key,
                            aws_secret_access_key=self.secret_key, verify=self.ca_file, config=Config(**defaults | options))

    def fetch(self, url: str) -> tuple[int, bytes]:
        """The status and body of a plain GET, such as of a presigned URL."""
        trust = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca_file))
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({}), trust).open(url, timeout=DEADLINE) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as error:
            return error.code, error.read()

    def environment(self, home: pathlib.Path) -> dict[str, str]:
        """The whole environment of a client program."""
        return ISOLATION | {"PATH": os.environ["PATH"], "HOME": str(home), "LANG": "C.UTF-8", "AWS_ENDPOINT_URL": self.url, "AWS_REGION": REGION,
                            "AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key}


class Store(brokers.Cluster):
    """logd brokers that each have an S3 port. If they are secured, the access key of `endpoints` is a super user's."""

    def __init__(self, options: argparse.Namespace, size: int, settings: dict[str, str] | None = None, secured: bool = False) -> None:
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="store-", dir=options.scratch))
        self.logctl_command = [options.logctl]
        key_file = self.home / "s3.key"
        key_file.touch(0o600)
        key_file.write_text(secrets.token_hex(32))
        common = {"LOGD_S3__KEY_FILE": str(key_file), **(settings or {})}
        self.ca_file, self.tls = None, None
        if secured:
            authority = Authority(options.logctl, self.home / "ca")
            admin = authority.user("admin")
            self.ca_file, self.tls = admin["ca"], Closed.context(admin)
            self.logctl_command += ["--tls", self.home / "ca/admin"]
            common |= authority.broker() | {"LOGD_AUTH__SUPER_USERS": "User:CN=admin"}
        super().__init__(options.logd, self.home, size=size, auto_create=False, tls=self.tls)
        self.ports = [free_port() for _ in self.brokers]
        for broker, port in zip(self.brokers, self.ports, strict=True):
            broker.settings = common | {"LOGD_S3__LISTEN": f"{HOST}:{port}"}
        self.endpoints: list[Endpoint] = []

    def __enter__(self) -> Store:
        try:
            self.start()
            until(DEADLINE, "all brokers have joined", lambda: len(self.metadata([])["brokers"]) == len(self.brokers))
            self.endpoints = self.create_key("CN=admin")
            self.wait_serving()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def logctl(self, *arguments: object) -> str:
        return Logctl(*self.logctl_command, "--brokers", self.bootstrap, "--timeout", f"{DEADLINE}s", timeout=3 * DEADLINE).output(*arguments)

    def create_key(self, user: str) -> list[Endpoint]:
        """A new access key, for each broker's port."""
        key = json.loads(self.logctl("user", "key", "create", user, "-o", "json"))
        return [Endpoint(port, key["access_key_id"], key["secret_access_key"], self.ca_file) for port in self.ports]

    def wait_serving(self) -> None:
        """Waits until each running broker lists the buckets, which needs every partition of the index."""
        for broker, endpoint in zip(self.brokers, self.endpoints, strict=True):
            if broker.alive():
                client = endpoint.client()
                until(DEADLINE, f"{endpoint.url} lists buckets", lambda client=client: succeeds(client.list_buckets), pause=0.2)

    def wait_replicated(self) -> None:
        """Waits until the store can lose a broker."""
        def in_sync() -> bool:
            topics = self.metadata([DATA_TOPIC, INDEX_TOPIC])["topics"].values()
            return all(topic["partitions"] and all(len(partition["isr"]) >= 3 for partition in topic["partitions"]) for topic in topics)
        until(DEADLINE, "each partition of the store has three in-sync replicas", in_sync, pause=0.2)


class SeaweedFS(brokers.Broker):
    """Master, volume server, filer and S3 gateway in one process, with one copy of the data (replication 000)."""

    kind = "seaweedfs"

    def __init__(self, scratch: pathlib.Path) -> None:
        super().__init__(scratch)
        self.weed = pathlib.Path(subprocess.check_output([CI / "install-conda", "seaweedfs=4.18"], text=True).strip(), "bin/weed")
        self.endpoint = Endpoint(self.port, "test", "test-secret")
        self.ports = {f"{part}.port{kind}": free_port() for part in ["s3", "master", "volume", "filer"] for kind in ["", ".grpc"]} | {"s3.port": self.port}

    def command(self) -> list[str]:
        self.data.mkdir()
        credentials = [{"accessKey": self.endpoint.access_key, "secretKey": self.endpoint.secret_key}]
        (self.home / "s3.json").write_text(json.dumps({"identities": [{"name": "test", "credentials": credentials, "actions": ["Admin"]}]}))
        return [str(self.weed), "-logtostderr", "server", f"-dir={self.data}", f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false", "-s3",
                "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock", "-volume.max=500",
                "-master.volumeSizeLimitMB=1024", *(f"-{name}={port}" for name, port in self.ports.items())]

    def answers(self) -> bool:
        return succeeds(self.endpoint.client().list_buckets)


def succeeds(request: Callable[[], object]) -> bool:
    try:
        request()
    except (ClientError, *TRANSPORT_ERRORS):
        return False
    return True
