"""Kafka and logd with the same listeners and security settings, both from a server.properties."""

import pathlib
from collections.abc import Mapping

from harness import broker
from harness.ports import HOST, free_port
from kerberos.realm import Realm


class Logd(broker.Logd):
    def __init__(self, binary: str, scratch: pathlib.Path, realm: Realm, properties: Mapping[str, object], settings: Mapping[str, str],
                 rpc: int | None = None) -> None:
        super().__init__(binary, scratch, settings, rpc=rpc or free_port(), auto_create=None)
        self.sasl_port, self.audit_file = free_port(), self.home / "audit.log"
        self.sasl_bootstrap = f"localhost:{self.sasl_port}"
        lines = realm.broker_properties(self.port, self.sasl_port) | dict(properties)
        (self.home / "server.properties").write_text("".join(f"{name}={value}\n" for name, value in lines.items()))
        self.settings |= {"LOGD_COMPAT__SERVER_PROPERTIES": str(self.home / "server.properties"), "KAFKA_OPTS": realm.jvm_option,
                          "LOGD_COMPAT__KAFKA_ENVIRONMENT": "true", "LOGD_LOG__AUDIT_FILE": str(self.audit_file)}

    def command(self) -> list[str]:
        return [self.binary, "--data-dir", str(self.data), "--admin-addr", self.admin, "--rpc-addr", f"{HOST}:{self.rpc}"]


class Kafka(broker.Kafka):
    def __init__(self, tools: pathlib.Path, scratch: pathlib.Path, realm: Realm, properties: Mapping[str, object], jvm: list[str]) -> None:
        super().__init__(tools / "java", scratch)
        self.sasl_port, self.jvm = free_port(), [*jvm, realm.jvm_option]
        self.sasl_bootstrap, self.ready_within = f"localhost:{self.sasl_port}", 2 * self.ready_within
        self.settings = realm.broker_properties(self.port, self.sasl_port, self.controller_port) | dict(properties)
