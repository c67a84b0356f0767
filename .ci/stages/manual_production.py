"""What docs/production.md assumes: three empty hosts, a host with Prometheus, the Debian package, and a bucket.

The page's shell is the workstation. It reaches the hosts by SSH as a user with sudo, over a bridge in its private network.
"""

import contextlib
import json
import os
import platform
import runpy
import subprocess
import time
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import driver
from harness.process import stop_all
from harness.report import DEADLINE

from stages.manual_shell import Server, Shell

WORKSTATION = "10.0.0.1"
HOSTS = {"kafka-1": "10.0.0.11", "kafka-2": "10.0.0.12", "kafka-3": "10.0.0.13", "monitor": "10.0.0.20"}
BROKER_LOG = "/var/log/logd.log"
BUCKET_HOST = "s3.example.com"
BUCKET_CONFIG = """
kafka = { addr = "127.0.0.1:9092", advertise = "127.0.0.1:9092" }
tls = { cert_file = "store/s3/tls.crt", key_file = "store/s3/tls.key", ca_file = "store/ca.crt" }
auth = { super_users = "User:CN=owner" }
s3 = { listen = "0.0.0.0:443", key_file = "store/s3.key" }
"""


def write(path: str, text: str) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def create_network(shell: Shell, addresses: dict[str, str]) -> None:
    shell.run(f"ip link add hosts up type bridge; ip address add {WORKSTATION}/24 dev hosts")
    names = {"localhost": "127.0.0.1", BUCKET_HOST: WORKSTATION} | addresses
    for path in ("/etc/hosts", "host-files/etc/hosts"):
        write(path, "".join(f"{address} {name}\n" for name, address in names.items()))


def create_bucket(shell: Shell) -> None:
    """Another logd broker serves the bucket, with a certificate that the hosts trust as they would a provider's."""
    shell.run(f"""
        logctl ca init store; logctl ca issue store --broker s3 --name {BUCKET_HOST} --name 127.0.0.1; logctl ca issue store --user owner
        openssl rand -hex 32 >store/s3.key
    """)
    write("store/logd.toml", BUCKET_CONFIG)
    write("host-files/etc/ssl/certs/ca-certificates.crt", Path("store/ca.crt").read_text())
    shell.serve("logd --config store/logd.toml --data-dir store/data")
    shell.wait("curl -sf http://127.0.0.1:9644/readyz")
    shell.run("""
        logctl --tls store/owner bucket create acme-backups
        logctl --tls store/owner acl allow User:backup --bucket acme-backups --operation read,write
        logctl --tls store/owner user key create backup -o json | tee store/key.json
    """)
    key = json.loads(Path("store/key.json").read_text())
    credentials = shell.example("aws_access_key_id")
    write("bucket-keys", credentials.replace("KEY-ID", key["access_key_id"]).replace("SECRET", key["secret_access_key"]))


def build_package() -> None:
    """Calls the part of docker/package that makes the Debian package, because the tarball and the image take long to compress."""
    package = runpy.run_path(str(driver.ROOT / "docker/package"))
    programs = Path("programs")
    programs.mkdir()
    for program in package["PROGRAMS"]:
        subprocess.run(["strip", "-o", programs / program, f"../bin/{program}"], check=True)
    version = tomllib.loads((driver.ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    architecture = package["ARCHITECTURES"][platform.machine()]
    os.environ["DPKG_DEB_COMPRESSOR_LEVEL"] = "0"
    package["debian_package"](programs, version, architecture, int(time.time()), Path(f"logd_{version}_{architecture}.deb"))


def prepare_host_files(shell: Shell) -> None:
    """Gives all hosts sudo and the SSH server's configuration, and `monitor` the files of Debian's Prometheus."""
    servers = Path("../bin/sshd").resolve().parents[2]
    shell.run(f"""
        mkdir -p host-files/etc/ssh monitor-files; ssh-keygen -q -t ed25519 -P '' -f host-files/etc/ssh/key
        cp -a {servers}/sudo/{{etc,usr}} host-files
        cp -a {driver.install(".")}/prometheus/{{etc,usr,lib}} monitor-files
    """)
    write("host-files/etc/sudoers.d/ops", "ops ALL=(ALL) NOPASSWD: ALL\n")
    write("host-files/etc/ssh/sshd_config", "HostKey /etc/ssh/key\nAuthorizedKeysFile /etc/ssh/key.pub\nSubsystem sftp internal-sftp\n")


def ssh_entry(name: str, host: Server) -> str:
    """The SSH client starts the server on a pipe, in the namespaces of the host's systemd."""
    assert host.process
    parent = Path(f"/proc/{host.process.pid}/root/run/systemd-parent.pid").read_text().strip()
    enter = f"nsenter --target {parent} --mount --net --uts --pid=/proc/{parent}/ns/pid_for_children"
    return f"Host {name}\nProxyCommand {enter} {Path('../bin/sshd').resolve()} -i\n"


def start_hosts(shell: Shell, addresses: dict[str, str], hosts: dict[str, Server]) -> None:
    for name, address in addresses.items():
        hosts[name] = shell.serve(f"{driver.CI}/stages/manual-host {name} {address}")
    for host in hosts.values():
        assert host.process
        shell.wait(f"test -S /proc/{host.process.pid}/root/run/systemd/private")
    login = f"User ops\nIdentityFile {Path.cwd()}/host-files/etc/ssh/key\nUserKnownHostsFile /dev/null\nStrictHostKeyChecking no\nLogLevel ERROR\n"
    write("/etc/ssh/ssh_config", login + "".join(ssh_entry(name, host) for name, host in hosts.items()))
    # The hosts have no journal.
    write("log.conf", f"[Service]\nStandardOutput=append:{BROKER_LOG}\n")
    for name in hosts:
        shell.run(f"ssh {name} sudo install -D -m 644 /dev/stdin /etc/systemd/system/logd.service.d/log.conf <log.conf")
    shell.run("""
        ssh monitor 'id prometheus || sudo useradd --system --user-group prometheus'
        ssh monitor 'sudo install -d -o prometheus /var/lib/prometheus && sudo tee /etc/systemd/system/prometheus.service >/dev/null' \\
          <monitor-files/lib/systemd/system/prometheus.service
    """)


@contextlib.contextmanager
def production_cluster(shell: Shell, addresses: dict[str, str]) -> Iterator[None]:
    """Runs the guide, and keeps its hosts running."""
    create_network(shell, addresses)
    create_bucket(shell)
    build_package()
    prepare_host_files(shell)
    shell.run(f"cp -r {driver.ROOT}/grafana .")
    write("logd.toml", shell.example("seeds ="))
    write("push", shell.example("--transform"))
    write("prometheus.yml", shell.example("scrape_configs"))
    hosts: dict[str, Server] = {}
    try:
        start_hosts(shell, addresses, hosts)
        shell.run_until("node list")
        with shell.page_says("in the first seconds these can still be `learner`s"):
            shell.wait("logctl node list | grep -v learner | grep -c ' yes ' | grep -x 3")
        shell.run_until("promtool query")
        with shell.page_says("allow ten seconds for the first scrapes"):
            shell.wait("curl -sf http://monitor:9090/api/v1/query -d 'query=sum(up)==3' | grep value")
        shell.finish()
        yield
    except AssertionError:
        for name in hosts:
            with open(f"{name}.log", "w") as log:
                subprocess.run(["ssh", name, "sudo", "cat", BROKER_LOG], stdout=log, stderr=log, timeout=DEADLINE, check=False)
        raise
    finally:
        stop_all(list(hosts.values()))


def production(shell: Shell) -> None:
    with production_cluster(shell, HOSTS):
        pass


SCENARIOS: dict[str, Callable[[Shell], None]] = {"production.md": production}
