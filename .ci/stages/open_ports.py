"""Starts the default configuration of the image, the packages, Compose and the chart with one login mechanism added.

Each must refuse to start, as `logd config check` predicts, or have no port beyond loopback that serves a stranger. Without the
login the same probes must get in, which shows that they work. All brokers and probes are in a private network namespace, which
needs root.
"""

import argparse
import contextlib
import dataclasses
import functools
import ipaddress
import json
import re
import socket
import struct
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import yaml

from harness import namespaces
from harness.report import DEADLINE, Report, until
from helm.chart import helm_template, render
from helm.pods import create_pods, issue_certificate
from stages.containers import DOCKER, settings
from stages.packages import is_ready, run, running

Variables = dict[str, str]

# A range that is reserved for documentation. These addresses exist only in the namespace.
NETWORK = "192.0.2."
ADDRESSES = [f"{NETWORK}{number}" for number in (1, 2, 3)]
KAFKA, ADMIN, RPC = 9092, 9644, 9645
LOGIN = {"LOGD_AUTH__MECHANISMS": "SCRAM-SHA-512"}
SMALL = {"LOGD_STORAGE__WAL_FILE_BYTES": "4MiB"}
EVERY_PORT = {"kafka", "admin", "rpc"}
REFUSED = {"refused"}
PROBE_SECONDS = 10


@dataclasses.dataclass
class Node:
    admin_host: str
    arguments: list[str]
    environment: Variables


def image_variables(home: Path) -> Variables:
    return {**settings((DOCKER / "Dockerfile").read_text()), "LOGD_NODE__DATA_DIR": str(home / "data")}


def image(home: Path) -> list[Node]:
    return [Node(ADDRESSES[0], [], image_variables(home))]


def package(home: Path, remote: bool = False) -> list[Node]:
    """`remote` enables the file's commented lines for remote access without TLS."""
    text = (DOCKER / "systemd/logd.toml").read_text().replace("/var/lib/logd", str(home / "data"))
    if remote:
        text = re.sub(r"^# (insecure =|\[kafka\]|\[rpc\]|addr =|advertise =)", r"\1", text, flags=re.MULTILINE)
    (home / "logd.toml").write_text(text.replace("kafka-1", ADDRESSES[0]))
    return [Node("127.0.0.1", ["--config", str(home / "logd.toml")], {})]


def compose(home: Path) -> list[Node]:
    services = yaml.safe_load((DOCKER / "compose.yaml").read_text())["services"]
    nodes = []
    for number, address in enumerate(ADDRESSES, 1):
        variables = {**image_variables(home / str(number)), **services[f"kafka-{number}"]["environment"]}
        placed = {name: value.replace("0.0.0.0", address).replace("kafka-", NETWORK) for name, value in variables.items()}
        placed["LOGD_NODE__DATA_DIR"] = variables["LOGD_NODE__DATA_DIR"]
        nodes.append(Node(address, [], placed))
    return nodes


def chart(home: Path) -> list[Node]:
    pods = create_pods(render("{}"), {}, home)

    def placed(text: str) -> str:
        for pod, address in zip(pods, ADDRESSES, strict=True):
            text = text.replace(pod.host, address).replace(pod.address, address)
        return text

    nodes = []
    for pod in pods:
        file = Path(pod.arguments[-1])
        file.chmod(0o640)
        file.write_text(placed(file.read_text()))
        nodes.append(Node(placed(pod.address), pod.arguments, {name: placed(value) for name, value in pod.environment.items()}))
    return nodes


def with_certificates(home: Path) -> Variables:
    """The names in the certificate are those of `compose`'s brokers."""
    issue_certificate(home / "pki", "broker.test," + ",".join(f"IP:{address}" for address in ADDRESSES))
    files = {"CERT": "tls.crt", "KEY": "tls.key", "CA": "ca.crt"}
    variables = {f"LOGD_TLS__{kind}_FILE": str(home / "pki" / name) for kind, name in files.items()}
    return {**variables, "LOGD_RPC__PEERS": "dns:broker.test"}


def listening() -> Iterator[tuple[str, int]]:
    """Every listening socket of the namespace that is not on loopback."""
    assert all(line.split()[3] != "0A" for line in Path("/proc/net/tcp6").read_text().splitlines()[1:]), "a broker listens on IPv6"
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, _, state = line.split()[:4]
        address = ipaddress.ip_address(struct.pack("=I", int(local[:8], 16)))
        if state == "0A" and not address.is_loopback:
            yield ADDRESSES[0] if address.is_unspecified else str(address), int(local[9:], 16)


def serves_metadata(host: str, port: int) -> bool:
    request = struct.pack(">hhihi", 3, 1, 1, -1, -1)  # Metadata v1 for all topics
    with contextlib.suppress(ConnectionError), socket.create_connection((host, port), PROBE_SECONDS) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return connection.recv(8, socket.MSG_WAITALL)[4:] == struct.pack(">i", 1)
    return False


def serves_pages(host: str, port: int) -> bool:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for path in ("/metrics", "/v1/status", "/console/topics"):
        with contextlib.suppress(urllib.request.HTTPError), opener.open(f"http://{host}:{port}{path}", timeout=PROBE_SECONDS) as response:
            # The console redirects to its login page.
            if response.url.endswith(path):
                return True
    return False


def serves_operators(logd: Path, host: str, port: int) -> bool:
    command = [str(logd.with_name("logctl")), "--timeout", "3s", "node", "list"]
    environment = {"LOGCTL_RPC": f"{host}:{port}", "LOGCTL_BROKERS": f"{host}:{KAFKA}"}
    return subprocess.run(command, env=environment, capture_output=True, timeout=DEADLINE, check=False).returncode == 0


def open_ports(logd: Path) -> set[str]:
    probes: dict[int, tuple[str, Callable[[str, int], bool]]] = {
        ADMIN: ("admin", serves_pages),
        RPC: ("rpc", functools.partial(serves_operators, logd)),
        **dict.fromkeys((KAFKA, 19092, 29092, 39092), ("kafka", serves_metadata)),
    }
    found = set()
    for host, port in listening():
        assert port in probes, f"no probe knows the protocol of {host}:{port}"
        kind, serves = probes[port]
        if serves(host, port):
            found.add(kind)
    return found


def outcome(logd: Path, home: Path, nodes: list[Node], added: Variables) -> set[str]:
    """The kinds of port that serve a stranger, or REFUSED."""
    commands = [([str(logd), *node.arguments], {**node.environment, **SMALL, **added}) for node in nodes]

    def finished(command: list[str], environment: Variables) -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=DEADLINE, check=False)

    if any(finished([*command, "config", "check"], environment).returncode for command, environment in commands):
        for command, environment in commands:
            for done in (finished([*command, "config", "check"], environment), finished(command, environment)):
                assert done.returncode == 1 and "inter-broker port" in done.stderr, done.stderr
        return REFUSED
    with contextlib.ExitStack() as brokers:
        for number, (command, environment) in enumerate(commands):
            brokers.enter_context(running(command, home / f"{number}.log", env=environment))
        until(DEADLINE, "all brokers are ready", lambda: all(is_ready(node.admin_host) for node in nodes))
        return open_ports(logd)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=Path, help="the broker, with logctl beside it")
    parser.add_argument("--scratch", required=True, type=Path, help="a directory for data and logs")
    options = parser.parse_args()
    logd, scratch = options.logd.resolve(), options.scratch.resolve() / "open-ports"
    scratch.mkdir(parents=True)
    namespaces.enter_private_network()
    for address in ADDRESSES:
        run("ip", "address", "add", f"{address}/32", "dev", "lo")

    remote_package = functools.partial(package, remote=True)
    cases: list[tuple[str, Callable[[Path], list[Node]], Variables, set[str]]] = [
        ("image", image, {}, EVERY_PORT),
        ("image with a login", image, LOGIN, set()),
        ("image with a login and an opened admin port", image, {**LOGIN, "LOGD_AUTH__OPEN_PORTS": "admin"}, {"admin"}),
        ("package with a login", package, LOGIN, set()),
        ("package for remote access", remote_package, {}, {"kafka", "rpc"}),
        ("package for remote access with a login", remote_package, LOGIN, REFUSED),
        ("compose", compose, {}, EVERY_PORT),
        ("compose with a login", compose, LOGIN, REFUSED),
        ("compose with a login and an opened rpc port", compose, {**LOGIN, "LOGD_RPC__TLS": "off"}, {"rpc"}),
        ("compose with mTLS", compose, with_certificates(scratch), set()),
        ("chart", chart, {}, EVERY_PORT),
        ("chart with a login in extraEnv", chart, LOGIN, REFUSED),
    ]
    report = Report()
    for number, (name, create, added, expected) in enumerate(cases):
        with report.test(f"open-ports/{name}"):
            home = scratch / str(number)
            home.mkdir()
            found = outcome(logd, home, create(home), added)
            assert found == expected, f"found {sorted(found)}, expected {sorted(expected)}"
    with report.test("open-ports/chart with a login in its values"):
        rendered = helm_template(json.dumps({"auth": {"mechanisms": ["SCRAM-SHA-512"]}}))
        assert rendered.returncode != 0 and "requires tls.secretName" in rendered.stderr, rendered.stderr
    report.finish()


if __name__ == "__main__":
    main()
