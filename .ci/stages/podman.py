"""Runs the image of docker/package on Podman: the commands of docker/README.md, both Compose clusters and docker/from-kafka.

The commands run as written, in a copy of docker/ whose Compose files give each container a memory limit and lack the
services that need another image. Those services, and the commands that compile logd, are listed as not run. Needs root.
"""

import argparse
import contextlib
import functools
import http.client
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import yaml
from harness.report import DEADLINE, Report, until

from stages import podman_engine
from stages.podman_engine import HOST_ADDRESS, PASSWORD, ROOT, Engine
from stages.podman_load import CLIENT_DEFAULTS, MEMORY_LIMIT, Settings, check_limit_is_enforced, check_under_load

# The README's mark for the commands that need the Rust image.
COMPILES = "# compiles logd"
THREE_BROKERS = {"bootstrap.servers": "localhost:19092,localhost:29092,localhost:39092"}
ADMIN_PORTS = (19644, 19654, 19664)
# Each broker stores every record, so the heavy load does not fit into its memory.
HEAVY_LOAD_MB, LIGHT_LOAD_MB = 600, 100
ALICE = {"sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": PASSWORD}


def copy_compose_files(checkout: Path) -> list[str]:
    """Returns what the copies leave out."""
    left_out = []
    (checkout / "docker/from-kafka").mkdir(parents=True)
    for source in sorted([*ROOT.glob("docker/compose*.yaml"), *ROOT.glob("docker/from-kafka/*.yaml")]):
        file, compose = source.relative_to(ROOT), yaml.safe_load(source.read_text())
        for name, service in list(compose["services"].items()):
            service |= {"mem_limit": MEMORY_LIMIT, "memswap_limit": MEMORY_LIMIT}
            if service.get("image", "logd") != "logd":  # a file that extends another names no image
                left_out.append(f"the service {name} of {file}, which needs the image {service['image']}")
                del compose["services"][name]
        (checkout / file).write_text(yaml.safe_dump(compose))
    return left_out


def documented_commands() -> dict[str, list[str]]:
    """The lines of the README's shell blocks, by heading."""
    parts = re.split(r"^#+ (\w.*)\n\n", (ROOT / "docker/README.md").read_text(), flags=re.M)[1:]
    blocks = {heading: re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S) for heading, text in zip(parts[::2], parts[1::2], strict=True)}
    return {heading: "".join(found).splitlines() for heading, found in blocks.items() if found}


def get(port: int, path: str, host: str = "localhost") -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)) as connection:
        connection.request("GET", path, headers={"Host": f"{host}:{port}"})
        response = connection.getresponse()
        return response.status, response.read().decode()


def accepts(address: str, port: int) -> bool:
    with contextlib.suppress(ConnectionRefusedError), socket.create_connection((address, port), timeout=DEADLINE):
        return True
    return False


@dataclass
class Checks:
    engine: Engine
    checkout: Path

    def follow(self, commands: list[str], after: dict[str, Callable[[], None]]) -> None:
        """Runs the commands, and each check after the command that contains its key."""
        for key in after:
            assert sum(key in command for command in commands) == 1, f"docker/README.md should have one command with '{key}' here"
        for command in commands:
            if COMPILES not in command:
                self.engine.on_terminal(command, self.checkout)
            for key, check in after.items():
                if key in command:
                    check()

    def kcat(self, client: Settings, *arguments: str | Path) -> str:
        return self.engine.run("kcat", *(f"-X{name}={value}" for name, value in (CLIENT_DEFAULTS | client).items()), *arguments)

    def logctl(self, *arguments: str) -> None:
        self.engine.run("docker", "exec", self.engine.containers()["kafka-1"]["Id"], "logctl", *arguments)

    def produce(self, client: Settings, topic: str, value: str, partition: int = 0) -> None:
        (self.checkout / "value").write_text(value)
        self.kcat(client, "-P", "-t", topic, "-p", str(partition), self.checkout / "value")

    def published_ports(self) -> set[int]:
        bindings = (container["HostConfig"]["PortBindings"] or {} for container in self.engine.containers().values())
        return {int(host["HostPort"]) for ports in bindings for hosts in ports.values() for host in hosts or []}

    def only_on_loopback(self) -> None:
        ports = self.published_ports()
        assert ports, "no port is published"
        for port in ports:
            assert accepts("127.0.0.1", port), f"port {port} is closed"
            assert not accepts(HOST_ADDRESS, port), f"port {port} is open to other machines"

    def all_stopped_gracefully(self) -> None:
        states = {name: (container["State"]["Status"], container["State"]["ExitCode"]) for name, container in self.engine.containers().items()}
        assert set(states.values()) == {("exited", 0)}, states

    def nothing_is_left(self) -> None:
        assert not self.engine.containers() and not self.engine.run("docker", "volume", "ls", "--quiet").split(), "containers or volumes are left"

    def console(self) -> None:
        assert self.published_ports() == {19092, 29092, 39092, *ADMIN_PORTS}
        self.only_on_loopback()
        self.produce(THREE_BROKERS, "orders", "shown-in-the-console")

        def shows_record(port: int) -> bool:
            return "shown-in-the-console" in get(port, "/console/topics/orders/records")[1]

        for port in ADMIN_PORTS:
            assert [get(port, path)[0] for path in ("/console/", "/readyz", "/metrics")] == [200] * 3
            until(DEADLINE, f"the console on port {port} shows the record", functools.partial(shows_record, port), pause=0.5)
            status, page = get(port, "/console/topics", host="rebound.example")
            assert 400 <= status < 500 and "orders" not in page, f"the console answers to any host name: {status}"

    def compose_cluster(self, commands: list[str]) -> None:
        survivors: dict[str, int] = {}

        def running() -> dict[str, int]:
            return {name: container["State"]["Pid"] for name, container in self.engine.containers().items() if container["State"]["Running"]}

        def two_keep_serving() -> None:
            survivors.update(running())
            assert set(survivors) == {"kafka-1", "kafka-3"}, survivors
            for partition in range(3):
                self.produce(THREE_BROKERS, "orders", "while-down", partition)
            assert self.kcat(THREE_BROKERS, "-C", "-t", "orders", "-e").split().count("while-down") == 3

        def sample_load_runs() -> None:
            until(DEADLINE, "the topic 'load' exists", lambda: '"load"' in self.kcat(THREE_BROKERS, "-L"), pause=0.5)
            assert self.kcat(THREE_BROKERS, "-C", "-t", "load", "-c", "1", "-o", "beginning")
            assert survivors.items() < running().items(), "a running broker was restarted"

        after: dict[str, Callable[[], None]] = {
            "--wait": lambda: check_under_load(self.engine, THREE_BROKERS, HEAVY_LOAD_MB),
            "topic create": self.console,
            " kill ": two_keep_serving,
            " start ": lambda: self.logctl("cluster", "health", "--wait", "healthy", "--timeout", "100s"),
            "--no-deps load": sample_load_runs,
            "down -v": self.nothing_is_left,
        }
        self.follow(commands, after)

    def secured_cluster(self, commands: list[str]) -> None:
        def clients_on_the_host() -> None:
            assert self.published_ports() == {19092, 29092, 39092}, "the admin ports must stay unpublished"
            self.engine.run("docker", "cp", f"{self.engine.containers()['kafka-1']['Id']}:/pki/admin", self.checkout)
            tls = THREE_BROKERS | {"security.protocol": "SSL", "ssl.ca.location": str(self.checkout / "ca.crt")}
            admin = tls | {"ssl.certificate.location": str(self.checkout / "admin/tls.crt"), "ssl.key.location": str(self.checkout / "admin/tls.key")}
            billing = tls | {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "billing", "sasl.password": PASSWORD}
            check_under_load(self.engine, admin, HEAVY_LOAD_MB)
            self.logctl("topic", "create", "orders")
            self.produce(billing, "orders", "paid")
            assert self.kcat(admin, "-C", "-t", "orders", "-c", "1", "-o", "beginning") == "paid\n"
            assert "Topic authorization failed" in self.kcat(billing, "-L", "-t", "limited")

        self.follow(commands, {" cp ": clients_on_the_host, "down -v": self.nothing_is_left})

    def one_broker(self, commands: list[str]) -> None:
        client = {"bootstrap.servers": "localhost:9092"}

        def serves() -> None:
            until(DEADLINE, "the broker is healthy", lambda: self.engine.passes_health_check("logd"), pause=1)
            self.only_on_loopback()
            assert get(9644, "/console/")[0] == 404, "the image alone must not offer the console"
            self.produce(client, "greetings", "hello")

        self.follow(commands, {"topic list": serves, "docker stop": self.all_stopped_gracefully})
        self.engine.run("docker", "rm", "logd")
        self.follow([command for command in commands if command.startswith("docker run")], {})
        until(DEADLINE, "the new container is healthy", lambda: self.engine.passes_health_check("logd"), pause=1)
        assert self.kcat(client, "-C", "-t", "greetings", "-e") == "hello\n", "the volume did not keep the record"

    def make_stores(self) -> Path:
        """What sasl-ssl.yaml asks for. Returns the CA's certificate."""
        secrets = self.checkout / "docker/from-kafka/secrets"
        secrets.mkdir()
        new_key = "openssl req -x509 -days 90 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        for line in (
            f"{new_key} -subj /CN=ca -keyout ca.key -out ca.crt",
            f"{new_key} -subj /CN=kafka -keyout kafka.key -out kafka.crt -CA ca.crt -CAkey ca.key"
            " -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost,DNS:kafka-1,DNS:kafka-2,DNS:kafka-3",
            f"openssl pkcs12 -export -in kafka.crt -inkey kafka.key -certfile ca.crt -out keystore.p12 -passout pass:{PASSWORD}",
            f"keytool -importcert -noprompt -file ca.crt -keystore truststore.p12 -storetype PKCS12 -storepass {PASSWORD}",
            "chown 65532 . keystore.p12 truststore.p12",
        ):
            self.engine.on_terminal(line, secrets)
        return secrets / "ca.crt"

    def from_kafka(self, file: Path) -> None:
        client = {}
        if file.stem == "bitnami-sasl":
            client = ALICE | {"security.protocol": "SASL_PLAINTEXT"}
        elif file.stem == "sasl-ssl":
            client = ALICE | {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.make_stores())}
        self.engine.on_terminal(f"docker compose -f {file.name} up -d --wait", file.parent)
        self.only_on_loopback()
        check_under_load(self.engine, client | {"bootstrap.servers": ",".join(f"localhost:{port}" for port in self.published_ports())}, LIGHT_LOAD_MB)
        self.engine.on_terminal(f"docker compose -f {file.name} stop", file.parent)
        self.all_stopped_gracefully()


def run_checks(engine: Engine, checkout: Path, only: str) -> None:
    report, checks = Report(), Checks(engine, checkout)
    not_run = copy_compose_files(checkout)
    sections = documented_commands()
    not_run += [" ".join(command.split()) for commands in sections.values() for command in commands if COMPILES in command]
    tests: dict[str, Callable[[], None]] = {
        "memory-limit": functools.partial(check_limit_is_enforced, engine),
        "compose": functools.partial(checks.compose_cluster, sections.pop("Three brokers with Prometheus and Grafana")),
        "compose-secure": functools.partial(checks.secured_cluster, sections.pop("Three secured brokers")),
        "one-broker": functools.partial(checks.one_broker, sections.pop("One broker")),
    }
    tests |= {heading.lower(): functools.partial(checks.follow, commands, {}) for heading, commands in sections.items()}
    tests |= {f"from-kafka-{file.stem}": functools.partial(checks.from_kafka, file) for file in sorted(checkout.glob("docker/from-kafka/*.yaml"))}
    for name, test in tests.items():
        if re.search(only, name):
            with report.test(f"podman/{name}"), engine.cleanup(name):
                test()
    for what in not_run:
        print(f"not run: {what}")
    report.finish()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--logd", required=True, type=Path, help="packed into the image, with the logctl beside it")
    parser.add_argument("--scratch", required=True, type=Path, help="for the image, the containers' data and the logs")
    parser.add_argument("--tools", help="unused: every driver is given it")
    parser.add_argument("--only", default="", metavar="REGEX", help="run the tests whose names match")
    parser.add_argument("--clients", type=Path, help=argparse.SUPPRESS)  # given inside the namespaces, where nothing can be installed
    options = parser.parse_args()
    home = options.scratch.resolve() / "podman"
    if not options.clients:
        clients = podman_engine.install()
        shutil.rmtree(home, ignore_errors=True)
        subprocess.run([ROOT / "docker/package", home / "image", "--image-only", "--programs", options.logd.resolve().parent], check=True, timeout=600)
        sys.exit(podman_engine.run_in_namespaces(*sys.argv, "--clients", str(clients)))
    libraries = podman_engine.shared_libraries(home / "image/logd", home / "image/logctl")
    print(f"the binaries are not static, so the containers mount {', '.join(libraries)}" if libraries else "the binaries are static")
    with podman_engine.start(home, options.clients, libraries) as engine:
        [archive] = (home / "image").glob("*-image.tar")
        engine.run("docker", "load", "-i", archive)
        run_checks(engine, home / "checkout", options.only)


if __name__ == "__main__":
    main()
