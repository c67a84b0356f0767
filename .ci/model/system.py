"""The clusters of one history, beside their model."""

import argparse
import contextlib
import json
import pathlib
import random
from typing import Any

from model.clients import Clients
from model.deployment import LEVEL_HOLD, PASSWORD, USER, Build, Deployment, Environment
from model.history import Setup
from model.operation import TOPIC_NAMES, NotApplicable, require
from model.state import Link, Log, Model, Topic
from tiered.bucket import BUCKET, Proxy, s3_server


class System:
    def __init__(self, environment: Environment, home: pathlib.Path, setup: Setup) -> None:
        self.environment, self.home, self.setup = environment, home, setup
        self.model = Model()
        self.random = random.Random(0)  # for keys and values
        self.deployments: list[Deployment] = []
        self.standby: Clients | None = None
        self.servers = contextlib.ExitStack()
        self.proxy: Proxy | None = None
        self.s3: Any = None  # a client that bypasses the proxy
        if setup.busy and setup.bucket:
            logd = environment.current.logd
            endpoint = self.servers.enter_context(s3_server(argparse.Namespace(bucket="logd", logd=logd, logctl=logd.with_name("logctl"), scratch=home)))
            self.proxy, self.s3 = Proxy(endpoint), endpoint.client(attempts=5)
        build = environment.current if setup.upgrade == "no" else environment.previous
        assert build, "this history upgrades, so it needs --previous"
        self.clients = self.deploy(setup.brokers, build)

    @property
    def cluster(self) -> Deployment:
        """The one that producers use."""
        return self.clients.cluster

    def deploy(self, size: int, build: Build) -> Clients:
        cluster = Deployment(self.environment, self.home / f"cluster-{len(self.deployments)}", self.setup, size, build)
        self.deployments.append(cluster)
        if self.proxy:
            endpoint, file = self.proxy.endpoint, cluster.home / "credentials"
            file.touch(0o600)
            file.write_text(f"aws_access_key_id={endpoint.access_key}\naws_secret_access_key={endpoint.secret_key}\n")
            cluster.settings |= {"remote.url": f"s3://{BUCKET}/{cluster.home.name}", "remote.endpoint": endpoint.url, "remote.credentials_file": file}
        return Clients(cluster, self.setup.codec)

    def start(self) -> None:
        if self.setup.acls == "declared":
            file = self.cluster.settings["resources.file"] = self.home / "resources.toml"
            file.write_text(f'[[acls]]\nprincipal = "User:{USER}"\noperations = ["read"]\nresource = "topic"\nnames = {json.dumps(TOPIC_NAMES)}\n')
            self.model.grants = set(TOPIC_NAMES)
        self.cluster.create()
        self.create_user()
        if self.setup.upgrade == "held":
            self.configure(LEVEL_HOLD, self.cluster.level)

    def create_user(self) -> None:
        if self.setup.acls != "off":
            (self.home / "password").write_text(PASSWORD)
            self.cluster.logctl("user", "set", USER, "--new-password-file", self.home / "password")

    def change_metadata(self, *arguments: object) -> None:
        self.cluster.logctl(*arguments)
        self.model.metadata_is_backed_up = False

    def configure(self, name: str, value: object | None) -> None:
        if value is None:
            self.change_metadata("cluster", "config", "unset", name)
            del self.model.settings[name]
        else:
            self.change_metadata("cluster", "config", "set", f"{name}={value}")
            self.model.settings[name] = str(value)

    def topic(self, name: str) -> Topic:
        require(name in self.model.topics)
        return self.model.topics[name]

    def log(self, topic: str, partition: int) -> Log:
        logs = self.topic(topic).logs
        return logs[partition % len(logs)]

    def mirror(self) -> tuple[Link, Clients]:
        if not (self.model.link and self.standby):
            raise NotApplicable
        return self.model.link, self.standby

    def site(self, name: str) -> Deployment:
        return self.mirror()[1].cluster if name == "standby" else self.cluster

    def clients_of(self, group: str) -> Clients:
        return self.mirror()[1] if self.model.link and group in self.model.link.moved_groups else self.clients
