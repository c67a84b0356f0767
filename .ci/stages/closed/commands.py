"""Kafka's own commands on a closed cluster, each with a `client.properties` as its manual has it."""

import copy
import pathlib
import secrets

from harness.closed import Closed
from harness.report import DEADLINE, until
from stages.kafka_tools import CommandLine


def properties(security: dict[str, str]) -> str:
    """The lines of a `client.properties`. Java wants a certificate and its key in one file."""
    lines = ["ssl.truststore.type=PEM", f"ssl.truststore.location={security['ca']}"]
    if "user" in security:
        login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{security["user"]}" password="{security["password"]}";'
        return "\n".join([*lines, "security.protocol=SASL_SSL", f"sasl.mechanism={security['mechanism']}", f"sasl.jaas.config={login}"])
    both = pathlib.Path(security["cert"]).with_name("both.pem")
    both.write_text(pathlib.Path(security["key"]).read_text() + pathlib.Path(security["cert"]).read_text())
    return "\n".join([*lines, "security.protocol=SSL", "ssl.keystore.type=PEM", f"ssl.keystore.location={both}"])


def by(line: CommandLine, cluster: Closed, name: str, security: dict[str, str]) -> CommandLine:
    """The same commands, given by somebody."""
    path = cluster.own / f"{name}.properties"
    path.write_text(properties(security))
    other = copy.copy(line)
    other.config = ["--command-config", str(path)]
    return other


def acls(line: CommandLine, _: Closed) -> None:
    about = ("--allow-principal", "User:ruled", "--topic", "ruled", "--resource-pattern-type", "prefixed")
    line.run("acls", "--add", *about, "--operation", "Read", "--operation", "Write")
    told = until(DEADLINE, "every broker lists them", lambda: (t := line.run("acls", "--list", "--topic", "ruled-by", "--resource-pattern-type", "match")).count("User:ruled") == 2 and t)
    assert "patternType=PREFIXED" in told and "operation=READ" in told and "operation=WRITE" in told, told
    line.run("acls", "--remove", "--force", *about, "--operation", "Read")
    until(DEADLINE, "one is gone", lambda: "operation=READ" not in (t := line.run("acls", "--list", "--principal", "User:ruled")) and "operation=WRITE" in t)


def quotas(line: CommandLine, _: Closed) -> None:
    about = ("--entity-type", "users", "--entity-name", "held", "--entity-type", "clients", "--entity-name", "app")
    line.run("configs", *about, "--alter", "--add-config", "producer_byte_rate=1048576,consumer_byte_rate=2097152")
    until(DEADLINE, "both show", lambda: "consumer_byte_rate=2097152.0, producer_byte_rate=1048576.0" in line.run("configs", *about, "--describe"))
    line.run("configs", *about, "--alter", "--delete-config", "producer_byte_rate")
    until(DEADLINE, "one is gone", lambda: line.run("configs", *about, "--describe").strip().endswith("are consumer_byte_rate=2097152.0"))


def users(line: CommandLine, cluster: Closed) -> None:
    """Somebody who is made by Kafka's command writes and reads by Kafka's commands, and is locked out by one."""
    password = secrets.token_hex(12)
    cluster.secrets["the password that Kafka's command sets"] = password.encode()
    about = ("--entity-type", "users", "--entity-name", "typist")
    line.run("configs", *about, "--alter", "--add-config", f"SCRAM-SHA-512=[iterations=8192,password={password}]")
    until(DEADLINE, "the user is listed", lambda: "'typist' are SCRAM-SHA-512=iterations=8192" in line.run("configs", *about, "--describe"))
    cluster.create("typed", 1)
    line.run("acls", "--add", "--allow-principal", "User:typist", "--producer", "--consumer", "--topic", "typed", "--group", "*")
    typist = by(line, cluster, "typist", {"ca": cluster.operator["ca"], "user": "typist", "password": password, "mechanism": "SCRAM-SHA-512"})
    typist.run("console-producer", "--topic", "typed", given="one\ntwo\n")
    read = ("--topic", "typed", "--from-beginning", "--max-messages", "2")
    assert typist.run("console-consumer", *read).split() == ["one", "two"]
    line.run("configs", *about, "--alter", "--delete-config", "SCRAM-SHA-512")
    assert "SaslAuthenticationException" in typist.run("console-consumer", *read, refused=True)


JOBS = [acls, quotas, users]
