"""What docker/package makes runs where it is meant to: each package serves, and takes a record with its own logctl.
The tarball's logd-bench measures its broker. Each package also carries the license notices; package_contents.py has those checks.

The Debian package is installed into a copy of this machine's root that is gone afterwards, the image's files are a root of
their own, and three brokers get the settings of the Kubernetes manifest. Everything runs in namespaces, so that ports and
files are nobody else's. Needs root.

Not here: systemd itself, which cannot run in them. Its unit is verified, and what it would start is started.
"""

import argparse
import contextlib
import gzip
import hashlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tarfile
import urllib.request

from harness.driver import CI, ROOT
from harness.report import Report, until
from stages import package_contents

ADMIN = 9644
CHROOT = shutil.which("chroot")
# Largest size of the image's files: a little more than docs/installing.md states.
IMAGE_BYTES_MAX = 100_000_000
# Any root may be written to: what is new goes to memory.
SET_APART = """
set -e
ip link set lo up
memory=$(mktemp -d) && mount -t tmpfs tmpfs "$memory" && mkdir "$memory/new" "$memory/work" "$APART/root"
mount -t overlay -o "lowerdir=/,upperdir=$memory/new,workdir=$memory/work" overlay "$APART/root"
mount -t proc proc "$APART/root/proc" && mount --rbind /dev "$APART/root/dev"
exec "$@"
"""
# A module for names as a newer machine might have it: whoever loads it ends.
TRAP = """__attribute__((constructor)) static void end(void) {
#if defined(__x86_64__)
  __asm__ volatile("syscall" : : "a"(231L), "D"(99L));
#else
  register long code __asm__("x0") = 99, call __asm__("x8") = 94; __asm__ volatile("svc 0" : : "r"(code), "r"(call));
#endif
}"""


def run(*command: object, **more: object) -> str:
    said = subprocess.run([str(word) for word in command], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120, **more)
    assert said.returncode == 0, f"{' '.join(map(str, command))} ended with {said.returncode}: {said.stdout[-1000:]}"
    return said.stdout


@contextlib.contextmanager
def running(command: list, log: pathlib.Path, **more: object):
    """A broker, from its start to a clean end."""
    with open(log, "wb") as output:
        process = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=output, stderr=output, **more)
    try:
        yield process
        process.send_signal(signal.SIGTERM)
        assert process.wait(45) == 0, f"the broker ended with {process.returncode}"
    except BaseException:
        print(log.read_text(errors="replace")[-3000:])
        raise
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()


def is_ready(address: str = "127.0.0.1", path: str = "/readyz") -> bool:
    with contextlib.suppress(OSError):
        return urllib.request.urlopen(f"http://{address}:{ADMIN}{path}", timeout=5).status == 200
    return False


def takes_a_record(*logctl: object, **more: object) -> None:
    """The README's first commands."""
    run(*logctl, "topic", "create", "greetings", **more)
    run(*logctl, "produce", "greetings", "-K,", input="hello,world\n", **more)
    back = run(*logctl, "consume", "greetings", "-e", **more)
    assert "world" in back, f"the record did not come back: {back}"


def measures_a_broker(bench: pathlib.Path, scratch: pathlib.Path) -> None:
    """Without a PATH, it must find logd beside itself, and logctl for the secured workload. The other one uses librdkafka."""
    folder = scratch / "bench"
    folder.mkdir()
    workloads = ["single-record", "compressed-secured"]
    briefly = "--brokers 1 --rounds 1 --rate 100 --duration 0.5 --warmup 0 --cluster-warmup 0 --disk-settle 0".split()
    run(bench, "compare", *workloads, "--system", "logd", *briefly, "--data-dir", "data", "--out", "report", cwd=folder, env={"PATH": "/nonexistent"})
    trials = json.loads((folder / "report/results.json").read_text())["trials"]
    assert [trial["workload"] for trial in trials if trial["verified_records"]] == workloads, trials


def libraries(program: pathlib.Path) -> list[str]:
    """What a program loads, and the cache in which the loader finds it; nothing if it is static."""
    said = subprocess.run(["ldd", program], text=True, capture_output=True)
    found = re.findall(r"(/\S+) \(0x", said.stdout)
    return found and [*found, "/etc/ld.so.cache"]


def one(folder: pathlib.Path, pattern: str) -> pathlib.Path:
    found = list(folder.glob(pattern))
    assert len(found) == 1, f"{pattern}: {found}"
    return found[0]


class Manager:
    """Hears what a service says to systemd."""

    def __init__(self, path: pathlib.Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.settimeout(60)
        self.socket.bind(str(path))
        path.chmod(0o777)

    def hears_of(self, word: str) -> None:
        while word not in self.socket.recv(4096).decode().splitlines():
            pass


def check_sums(packages: pathlib.Path) -> None:
    run("sha256sum", "-c", "SHA256SUMS", cwd=packages)


def check_debian(packages: pathlib.Path, scratch: pathlib.Path) -> None:
    root, package = scratch / "root", one(packages, "*.deb")
    within = [CHROOT, root]
    inside = root / "logd.deb"
    shutil.copyfile(package, inside)
    run(*within, "dpkg", "-i", "/logd.deb")
    package_contents.check_notices(root / "usr/share/doc/logd/copyright", root / "usr/bin")
    package_contents.check_completions(root)
    run(*within, "logd-bench", "--version")
    unit = "/usr/lib/systemd/system/logd.service"
    if shutil.which("systemd-analyze"):
        said = run(*within, "systemd-analyze", "verify", "--man=no", unit)
        assert "logd.service" not in said, said
    text = (root / unit[1:]).read_text()
    start = re.search(r"^ExecStart=(.*)", text, re.M)[1].split()
    manager = Manager(root / "notify")
    # Its folder is what a `StateDirectory` would be.
    service = ["setpriv", "--reuid=logd", "--regid=logd", "--clear-groups", "--no-new-privs", "--inh-caps=-all", *start]
    with running([*within, *service], scratch / "deb.log", env={"NOTIFY_SOCKET": "/notify"}):
        manager.hears_of("READY=1")
        takes_a_record(*within, "logctl")
    manager.hears_of("STOPPING=1")

    settings = root / "etc/logd/logd.toml"
    settings.write_text(settings.read_text() + "# mine\n")
    run(*within, "dpkg", "-i", "/logd.deb")
    assert "# mine" in settings.read_text(), "an upgrade replaced the settings"
    run(*within, "dpkg", "--remove", "logd")
    assert "# mine" in settings.read_text(), "the removal took the settings"
    run(*within, "dpkg", "--purge", "logd")
    assert not settings.exists(), "the settings are still there"
    assert any((root / "var/lib/logd").iterdir()), "the data is gone"


def check_tarball(packages: pathlib.Path, scratch: pathlib.Path) -> None:
    folder = scratch / "tarball"
    folder.mkdir()
    run("tar", "xzf", one(packages, "*-linux.tar.gz"), "-C", folder)
    home = one(folder, "*")
    package_contents.check_notices(home / "THIRD-PARTY-NOTICES", home)
    with running(["./logd"], scratch / "tarball.log", cwd=home):
        until(60, "the broker serves", is_ready)
        takes_a_record("./logctl", cwd=home)
    measures_a_broker(home / "logd-bench", scratch)


def image(packages: pathlib.Path, root: pathlib.Path) -> dict:
    """Unpacks the image's files, and returns how it is started."""
    parts = root.with_name("image-parts")
    with tarfile.open(one(packages, "*-image.tar")) as archive:
        archive.extractall(parts)
    [manifest] = json.loads((parts / "manifest.json").read_text())
    config = json.loads((parts / manifest["Config"]).read_text())
    for layer, digest in zip(manifest["Layers"], config["rootfs"]["diff_ids"], strict=True):
        assert hashlib.sha256(gzip.decompress((parts / layer).read_bytes())).hexdigest() == digest.removeprefix("sha256:"), f"{layer} is another one"
        run("tar", "xpf", parts / layer, "--numeric-owner", "-C", root)
    return config["config"]


def check_image(packages: pathlib.Path, scratch: pathlib.Path, static: bool) -> None:
    root = scratch / "image"
    root.mkdir()
    config = image(packages, root)
    files = {str(path.relative_to(root)): path.stat().st_size for path in root.rglob("*") if path.is_file()}
    licenses = {"usr/share/doc/logd/LICENSE", "usr/share/doc/logd/THIRD-PARTY-NOTICES"}
    assert set(files) == {"usr/local/bin/logd", "usr/local/bin/logctl", "etc/ssl/certs/ca-certificates.crt", *licenses}, f"unexpected files: {files}"
    package_contents.check_notices(root / "usr/share/doc/logd/THIRD-PARTY-NOTICES", root / "usr/local/bin")
    trusted = ssl.create_default_context(cafile=root / "etc/ssl/certs/ca-certificates.crt").get_ca_certs()
    assert "Amazon Root CA 1" in str(trusted), "the image would not trust S3"
    if static:
        assert sum(files.values()) <= IMAGE_BYTES_MAX, f"the image is too large: {files}"
    # What an engine puts there.
    (root / "etc/hosts").write_text("127.0.0.1 localhost kafka-1\n")
    # Static programs read these devices, because they cannot look up getrandom(3) at run time.
    (root / "dev").mkdir()
    for device in ("dev/random", "dev/urandom"):
        (root / device).touch()
        run("mount", "--bind", f"/{device}", root / device)
    # Programs of a quick gate are not static, and bring what they load.
    for library in libraries(root / "usr/local/bin/logd"):
        (root / library[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, root / library[1:])
    within = [CHROOT, f"--userspec={config['User']}", root]
    environment = dict(variable.split("=", 1) for variable in config["Env"])
    healthy = config["Healthcheck"]["Test"][1:]
    with running([*within, *config["Entrypoint"]], scratch / "image.log", env=environment):
        asked = [str(word) for word in [*within, *healthy]]
        until(60, "the image is healthy", lambda: subprocess.run(asked, env=environment, capture_output=True).returncode == 0)
        takes_a_record(*within, "/usr/local/bin/logctl", env=environment)
    if static:
        check_names(root, scratch)


def check_names(root: pathlib.Path, scratch: pathlib.Path) -> None:
    """A static program looks names up by itself, and loads nothing of the machine for it."""
    (scratch / "trap.c").write_text(TRAP)
    library = root / "lib/libnss_trap.so.2"
    library.parent.mkdir(exist_ok=True)
    run("cc", "-shared", "-nostdlib", "-fPIC", scratch / "trap.c", "-o", library)
    (root / "etc/nsswitch.conf").write_text("hosts: trap files dns\n")
    run(CHROOT, root, "/usr/local/bin/logd", "--admin-addr", "kafka-1:1", "config", "check", env={"LD_LIBRARY_PATH": "/lib"})


def variables(container: dict, pod: str) -> dict[str, str]:
    """A container's environment, as the kubelet would make it."""
    about = {"metadata.name": pod, "metadata.namespace": "default"}
    given: dict[str, str] = {}
    for variable in container["env"]:
        value = variable.get("value") or about[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        given[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: given[name[1]], value)
    return given


def check_manifest() -> list[dict]:
    import kubernetes_validate
    import yaml

    objects = list(yaml.safe_load_all((ROOT / "docker/kubernetes/logd.yaml").read_text()))
    for thing in objects:
        kubernetes_validate.validate(thing, kubernetes_validate.latest_version(), strict=True)
    pods = next(thing for thing in objects if thing["kind"] == "StatefulSet")["spec"]["template"]
    for thing in objects:
        selector = thing["spec"]["selector"]
        selector = selector.get("matchLabels", selector)
        assert selector.items() <= pods["metadata"]["labels"].items(), f"{thing['kind']} {thing['metadata']['name']} selects no broker"
    return objects


def check_kubernetes(packages: pathlib.Path, scratch: pathlib.Path) -> None:
    """Three brokers with the manifest's variables, each at an address of its own with the name that Kubernetes gives it."""
    objects = check_manifest()
    brokers = next(thing for thing in objects if thing["kind"] == "StatefulSet")
    name, family, container = brokers["metadata"]["name"], brokers["spec"]["serviceName"], brokers["spec"]["template"]["spec"]["containers"][0]
    probes = [container[probe]["httpGet"]["path"] for probe in ("livenessProbe", "readinessProbe")]
    pods = {f"{name}-{index}": f"127.0.1.{index + 1}" for index in range(brokers["spec"]["replicas"])}
    hosts = scratch / "hosts"
    hosts.write_text("".join(f"{address} {pod}.{family} {pod}.{family}.default.svc\n" for pod, address in pods.items()) + "127.0.1.1 logd\n")
    run("mount", "--bind", hosts, "/etc/hosts")
    config = json.loads((scratch / "image-parts" / json.loads((scratch / "image-parts/manifest.json").read_text())[0]["Config"]).read_text())
    with contextlib.ExitStack() as all_brokers:
        for pod, address in pods.items():
            of_image = dict(variable.split("=", 1) for variable in config["config"]["Env"])
            environment = {**of_image, **variables(container, pod), "LOGD_NODE__DATA_DIR": str(scratch / pod)}
            environment = {key: value.replace("0.0.0.0", address) for key, value in environment.items()}
            all_brokers.enter_context(running([packages / "logd"], scratch / f"{pod}.log", env=environment))
        for address in pods.values():
            until(90, "the brokers form a cluster", lambda: is_ready(address))
            for path in probes:
                until(60, f"{path} passes", lambda: is_ready(address, path))
        logctl = [packages / "logctl", "--brokers", "logd:9092"]
        run(*logctl, "topic", "create", "payments", "-p", 3, "-r", len(pods))
        takes_a_record(*logctl)


def try_all(packages: pathlib.Path, scratch: pathlib.Path) -> None:
    static = not libraries(packages / "logd")
    report = Report()
    checks = {
        "sums": lambda: check_sums(packages),
        "tarball": lambda: check_tarball(packages, scratch),
        "Debian package": lambda: check_debian(packages, scratch),
        "image": lambda: check_image(packages, scratch, static),
        "no stale notices": package_contents.check_no_stale_notices,
        "a missing notice stops packaging": lambda: package_contents.check_missing_notice_stops_packaging(packages, scratch),
        "Helm chart": lambda: package_contents.check_chart(scratch),
        "Kubernetes": lambda: check_kubernetes(packages, scratch),
    }
    for name, check in checks.items():
        with report.test(f"packages/{name}"):
            check()
    report.finish()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--logd", required=True, type=pathlib.Path, help="packed, with the logctl beside it")
    parser.add_argument("--static", action="store_true", help="require static programs, as users get them, and pack the logd-bench beside logd")
    parser.add_argument("--scratch", required=True, type=pathlib.Path, help="where packages, data and logs go")
    parser.add_argument("--tools", help="unused: every driver is given it")
    options = parser.parse_args()
    scratch = options.scratch.resolve() / "packages"
    packages = scratch / "made"
    if os.environ.get("APART"):
        try_all(packages, scratch)
    scratch.mkdir()
    built, programs = options.logd.resolve().parent, scratch / "programs"
    programs.mkdir()
    # The merge run builds logd-bench only with the tests.
    bench = (built if options.static else built.parent / "debug") / "logd-bench"
    for program in (built / "logd", built / "logctl", bench):
        assert program.is_file(), f"{program} is missing: `.ci/run build test-build` makes the merge run's programs"
        assert not options.static or not libraries(program), f"{program} is not static"
        (programs / program.name).symlink_to(program)
    subprocess.run([ROOT / "docker/package", packages, "--programs", programs], check=True)
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("LOGD_", "LOGCTL_"))}
    # The namespaces have no network, so everything is installed first.
    subprocess.run([CI / "install", "bash-completion"], check=True, stdout=subprocess.DEVNULL)
    for machine in package_contents.MACHINES:
        package_contents.resolved_crates(machine)
    helm = subprocess.check_output([CI / "helm/install"], text=True).strip()
    environment["PATH"] = f"{helm}/bin:{environment['PATH']}"
    apart = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "bash", "-c", SET_APART, "bash", sys.executable, *sys.argv]
    sys.exit(subprocess.run(apart, env={**environment, "APART": str(scratch)}).returncode)


if __name__ == "__main__":
    main()
