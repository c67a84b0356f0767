"""A private Podman service, and Docker's own command-line clients connected to it.

As a script, it installs them, and runs Python with its arguments in namespaces where the service can be started.
"""

import contextlib
import json
import os
import pty
import re
import select
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.report import DEADLINE, until

ROOT = Path(__file__).resolve().parents[2]
DEBIAN_PACKAGES = ("podman", "runc", "netavark", "aardvark-dns", "iptables")
CONDA_PACKAGES = ("docker-cli=29.5.2", "docker-compose=5.5.1")
# The host's address on a network other than loopback (TEST-NET-1). It exists only in the stage's network namespace.
HOST_ADDRESS = "192.0.2.1"
# Podman keeps locks and caches in these directories, whatever its configuration says. The shell stays as PID 1, to reap
# the container monitors; when it exits, the kernel kills whatever is left.
# Podman's bridge can change its MAC address when a container starts or exits. Without arp_notify, the other containers
# then lose their gateway and DNS for up to a minute.
NAMESPACE_SETUP = f"""
set -e
ip link set lo up
echo 1 >/proc/sys/net/ipv4/conf/default/arp_notify
ip address add {HOST_ADDRESS}/32 dev lo
mkdir -p /var/lib/containers
for directory in /run /dev/shm /var/lib/containers; do mount -t tmpfs tmpfs $directory; done
"$@"
exit
"""
CONTAINERS_CONF = """
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"] # the defaults can exceed the hard limits
log_driver = "k8s-file"
volumes = {libraries}
[network]
network_backend = "netavark"
network_config_dir = "{home}/networks"
[engine]
runtime = "runc" # crun refuses hybrid cgroups
cgroup_manager = "cgroupfs"
events_logger = "file"
image_copy_tmp_dir = "{home}"
"""
STORAGE_CONF = """
[storage]
driver = "overlay"
graphroot = "{home}/storage"
runroot = "/run/containers/storage"
"""
# A path in the scratch directory can be too long for a socket.
SOCKET = Path("/run/podman.sock")
CLIENTS_VARIABLE = "DOCKER_CLIENTS"
PASSWORD = "a-password-for-ci"
PROMPT = re.compile(r"Password of .+: \Z")


def install() -> Path:
    """Installs Podman and Docker's clients, and returns the clients' directory."""
    subprocess.run([ROOT / ".ci/install", *DEBIAN_PACKAGES], check=True, stdout=subprocess.DEVNULL, timeout=1800)
    prefix = subprocess.run([ROOT / ".ci/install-conda", *CONDA_PACKAGES], check=True, stdout=subprocess.PIPE, text=True, timeout=1800)
    return Path(prefix.stdout.strip()) / "bin"


def run_in_namespaces(*arguments: str) -> int:
    """Runs Python with these arguments in new network, mount and PID namespaces."""
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    return subprocess.run([*unshare, "bash", "-c", NAMESPACE_SETUP, "bash", sys.executable, *arguments]).returncode


def shared_libraries(*programs: Path) -> list[str]:
    """With the cache in which the loader finds them. Empty for static binaries."""
    listed = subprocess.run(["ldd", *programs], capture_output=True, text=True, timeout=DEADLINE)
    found = sorted(set(re.findall(r"(/\S+) \(0x", listed.stdout)))
    return found and [*found, "/etc/ld.so.cache"]


@dataclass
class Engine:
    home: Path
    environment: dict[str, str]

    def run(self, *command: str | Path) -> str:
        """The command's standard output. It must succeed."""
        done = subprocess.run(command, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE)
        assert done.returncode == 0, f"{' '.join(map(str, command))} exited with {done.returncode}: {done.stderr[-1000:]}"
        return done.stdout

    def on_terminal(self, line: str, cwd: Path) -> str:
        """Runs a command on a terminal, as a reader of the documentation would, and answers its prompts with PASSWORD."""
        terminal, device = pty.openpty()
        process = subprocess.Popen(["setsid", "--ctty", "bash", "-c", line], cwd=cwd, env=self.environment, stdin=device, stdout=device, stderr=device)
        output, deadline = "", time.monotonic() + DEADLINE
        try:
            while True:
                assert time.monotonic() < deadline, f"{line} did not finish: {output[-1000:]}"
                exited = process.poll() is not None
                if select.select([terminal], [], [], 0 if exited else 2)[0]:
                    output += os.read(terminal, 1 << 16).decode(errors="replace")
                    if PROMPT.search(output):
                        os.write(terminal, f"{PASSWORD}\n".encode())
                elif exited:
                    break
                elif process.poll() is None:
                    self.run_health_checks()
        finally:
            process.kill()
            process.wait()
            os.close(terminal)
            os.close(device)
        assert process.returncode == 0, f"{line} exited with {process.returncode}: {output[-1000:]}"
        return output

    def passes_health_check(self, container: str) -> bool:
        return subprocess.run(["podman", "healthcheck", "run", container], env=self.environment, capture_output=True, timeout=DEADLINE).returncode == 0

    def run_health_checks(self) -> None:
        """Podman leaves these to systemd's timers, and `docker compose up --wait` waits for them."""
        for container in self.run("podman", "ps", "--quiet", "--filter=health=starting", "--filter=health=unhealthy").split():
            self.passes_health_check(container)

    def containers(self) -> dict[str, Any]:
        """What `docker inspect` says about each container, by Compose service or else by name."""
        ids = self.run("docker", "ps", "--all", "--quiet").split()
        found = json.loads(self.run("docker", "inspect", *ids)) if ids else []
        return {(one["Config"]["Labels"] or {}).get("com.docker.compose.service", one["Name"].lstrip("/")): one for one in found}

    @contextlib.contextmanager
    def cleanup(self, name: str) -> Iterator[None]:
        """Afterwards removes all containers, volumes and networks. Keeps the containers' logs if the block fails."""
        try:
            yield
        except Exception:
            for service, container in self.containers().items():
                with (self.home / f"{name}-{service}.log").open("w") as log:
                    subprocess.run(["podman", "logs", container["Id"]], env=self.environment, stdout=log, stderr=log, timeout=DEADLINE)
            raise
        finally:
            self.run("podman", "rm", "--all", "--force", "--time=0")
            self.run("podman", "volume", "prune", "--force")
            self.run("podman", "network", "prune", "--force")


@contextlib.contextmanager
def start(home: Path, clients: Path, libraries: list[str]) -> Iterator[Engine]:
    """Call it only inside `run_in_namespaces`. The libraries are mounted into every container."""
    (home / "docker/cli-plugins").mkdir(parents=True)
    (home / "docker/cli-plugins/docker-compose").symlink_to(clients / "docker-compose")
    (home / "docker/config.json").write_text("{}")
    mounts = json.dumps([f"{library}:{library}:ro" for library in libraries])
    (home / "containers.conf").write_text(CONTAINERS_CONF.format(home=home, libraries=mounts))
    (home / "storage.conf").write_text(STORAGE_CONF.format(home=home))
    environment = {
        "PATH": f"{clients}:{os.environ['PATH']}",
        "HOME": str(home),
        "CONTAINERS_CONF": str(home / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(home / "storage.conf"),
        "DOCKER_CONFIG": str(home / "docker"),
        "DOCKER_HOST": f"unix://{SOCKET}",
        "COMPOSE_PROGRESS": "quiet",
        **dict.fromkeys(("ALICE_PASSWORD", "BOB_PASSWORD", "STORE_PASSWORD"), PASSWORD),  # for docker/from-kafka
    }
    with (home / "service.log").open("w") as log:
        # After an OOM kill, the container's monitor leaves a file in the working directory.
        service = subprocess.Popen(["podman", "system", "service", "--time=0", f"unix://{SOCKET}"], cwd=home, env=environment, stdout=log, stderr=log)
    try:
        until(DEADLINE, "Podman listens", lambda: SOCKET.exists() or service.poll() is not None)
        assert service.poll() is None, f"Podman did not start: {(home / 'service.log').read_text()}"
        yield Engine(home, environment)
    finally:
        service.kill()
        service.wait()


if __name__ == "__main__":
    os.environ[CLIENTS_VARIABLE] = str(install())
    sys.exit(run_in_namespaces(*sys.argv[1:]))
