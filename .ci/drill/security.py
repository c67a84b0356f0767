"""The secured drill: mutual TLS on every connection, and applications with only the ACLs that they need."""

import pathlib
import ssl

from harness.logctl import Logctl
from harness.ports import HOST

OPERATOR, APPLICATION = "operator", "application"


class Pki:
    def __init__(self, logctl: pathlib.Path, directory: pathlib.Path) -> None:
        self.logctl, self.directory = Logctl(logctl), directory
        self.operator, self.application = directory / OPERATOR, directory / APPLICATION
        self.logctl.output("ca", "init", directory)
        self.logctl.output("ca", "issue", directory, "--user", OPERATOR, APPLICATION)

    def broker_settings(self, name: str) -> dict[str, str]:
        """Issues the broker's certificate."""
        self.logctl.output("ca", "issue", self.directory, "--broker", name, "--name", HOST)
        files = {"CERT": "tls.crt", "KEY": "tls.key", "CA": "ca.crt"}
        return {f"LOGD_TLS__{setting}_FILE": str(self.directory / name / file) for setting, file in files.items()} | {
            "LOGD_AUTH__SUPER_USERS": f"User:CN={OPERATOR}", "LOGD_AUTH__ACLS": "on"}

    def operator_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.operator / "ca.crt")
        context.load_cert_chain(self.operator / "tls.crt", self.operator / "tls.key")
        return context


def client_settings(holder: pathlib.Path) -> dict[str, str]:
    return {"security.protocol": "SSL", "ssl.ca.location": f"{holder}/ca.crt",
            "ssl.certificate.location": f"{holder}/tls.crt", "ssl.key.location": f"{holder}/tls.key"}
