"""Stock producers with Kerberos or a password. Each writes the lines of its input, and exits with 0 if all were acknowledged."""

import pathlib
import subprocess
from dataclasses import dataclass

from harness import driver
from harness.java import java
from harness.report import DEADLINE
from kerberos.realm import Realm


@dataclass(frozen=True)
class Application:
    """The command lacks only its last argument, the bootstrap address."""

    command: list[str]
    environment: dict[str, str]

    def start(self, bootstrap: str) -> subprocess.Popen[str]:
        return subprocess.Popen([*self.command, bootstrap], env=self.environment, text=True, bufsize=1,
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def run(self, bootstrap: str, lines: str = "") -> str:
        return finish(self.start(bootstrap), lines)


def finish(process: subprocess.Popen[str], lines: str = "") -> str:
    try:
        output, errors = process.communicate(lines, 2 * DEADLINE)
    finally:
        process.kill()
    assert process.returncode == 0, f"{process.args!r}: {errors[-3000:]}"
    return output


def kcat_with_ticket(realm: Realm, principal: str, *arguments: str, service: str = "kafka") -> Application:
    settings = ["security.protocol=SASL_PLAINTEXT", "broker.address.family=v4", f"sasl.kerberos.service.name={service}", "sasl.kerberos.kinit.cmd=true"]
    return Application(["kcat", *(f"-X{setting}" for setting in settings), *arguments, "-b"], realm.kinit(principal))


def java_producer(tools: pathlib.Path, realm: Realm, topic: str, settings: dict[str, str]) -> Application:
    properties = [f"--command-property={name}={value}" for name, value in ({"security.protocol": "SASL_PLAINTEXT", "linger.ms": "0"} | settings).items()]
    producer = ["org.apache.kafka.tools.ConsoleProducer", "--sync", "--topic", topic, "--request-timeout-ms", "30000"]
    return Application([*java(tools), realm.jvm_option, *producer, *properties, "--bootstrap-server"], realm.environment())


def go_client(realm: Realm, principal: str, mode: str, *flags: str) -> Application:
    login = [f"-config={realm.config}", f"-keytab={realm.keytab(principal)}", f"-principal={principal}"]
    return Application([str(driver.install("kerberos", "go") / "client"), f"-mode={mode}", *login, *flags], realm.environment())


def kerberos_producer(client: str, tools: pathlib.Path, realm: Realm, principal: str, topic: str, service: str = "kafka",
                      ca: pathlib.Path | None = None) -> Application:
    """With `ca`, it uses TLS."""
    if client == "java":
        tls = {"security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": str(ca)} if ca else {}
        return java_producer(tools, realm, topic, {"sasl.kerberos.service.name": service, "sasl.jaas.config": realm.jaas(principal), "retries": "1000"} | tls)
    if client == "librdkafka":
        flags = ["-Xsecurity.protocol=SASL_SSL", f"-Xssl.ca.location={ca}"] if ca else []
        # Without -E, kcat exits when it has no connection.
        return kcat_with_ticket(realm, principal, *flags, "-E", "-P", "-t", topic, service=service)
    return go_client(realm, principal, client, f"-topic={topic}", f"-service={service}", f"-ca={ca or ''}")
