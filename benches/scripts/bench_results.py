"""Runs logd-bench and the other scripts for the figures of the manual, and prints Markdown. Run it on an idle machine.

A section that fails or times out keeps its logs and does not stop the others; the exit status is then 1.
"""

import argparse
import contextlib
import ctypes
import os
import re
import shlex
import shutil
import signal
import statistics
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import driver
from harness.ports import HOST, free_port
from harness.process import clean_environment
from harness.report import DEADLINE, until
from launcher import LaunchedCluster, launch

PR_SET_CHILD_SUBREAPER = 36
ROUNDS = 3
# On its first run a section may download Kafka, ZooKeeper or boto3, and compile its load generator.
SETUP_SECONDS = 300
LIBRDKAFKA_CONFIG = "#define WITH_C11THREADS 1\n" + "".join(
    f"#define HAVE_ATOMICS_{bits} 1\n#define HAVE_ATOMICS_{bits}_ATOMIC 1\n"
    f"#define ATOMIC_OP{bits}(a, b, target, value) __atomic_##a##_##b(target, value, __ATOMIC_SEQ_CST)\n"
    for bits in (32, 64)
)


def run(line: str) -> None:
    print(f"\n`{line}`\n")
    subprocess.run(shlex.split(line), check=True)


def output_of(line: str, check: bool = True) -> str:
    done = subprocess.run(shlex.split(line), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 0 or not check, f"{line}: {done.stdout[-2000:]}"
    return done.stdout


@contextlib.contextmanager
def in_background(line: str) -> Iterator[None]:
    with subprocess.Popen(shlex.split(line), stdout=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None, f"the background load ended early: {line}"
        finally:
            process.kill()


def targets(clusters: list[LaunchedCluster], kafka_tls: str | None = None) -> str:
    """Options of logd-bench. With the address of a TLS listener of Kafka, they select TLS, which logd serves on its only port."""
    return " ".join(f"--broker {c.target}" + (f"@{kafka_tls if c.kind == 'kafka' else c.bootstrap}" if kafka_tls else "") for c in clusters)


@dataclass
class Setup:
    """What a section starts. Its data goes into the working directory."""

    options: argparse.Namespace
    cleanup: contextlib.ExitStack

    def scaled(self, amount: int) -> int:
        return max(1, int(amount * self.options.scale))

    def cluster_flags(self) -> str:
        return f"--kafka-version {self.options.kafka_version} --data-dir . --out {shlex.quote(f'{self.options.out}/{Path.cwd().name}')}"

    def compare(self, arguments: str, seconds: int = 4) -> None:
        run(f"logd-bench compare {arguments} --duration {self.scaled(seconds)} {self.cluster_flags()}")

    def script(self, name: str, arguments: str, *needs: str) -> None:
        run(f"{shlex.join([f'{driver.CI}/python', *needs, f'{driver.ROOT}/benches/scripts/{name}', '--logd', self.options.logd])} {arguments}")

    def launch(self, arguments: str = "") -> list[LaunchedCluster]:
        """By default one broker of each system. They run until the section ends."""
        return self.cleanup.enter_context(launch(*shlex.split(f"{arguments} {self.cluster_flags()}")))

    def three_brokers(self, system: str = "logd") -> list[LaunchedCluster]:
        return self.launch(f"--system {system} --brokers 3")

    def secured_pair(self) -> tuple[list[LaunchedCluster], str, str]:
        """Brokers that accept both plaintext and TLS, and the addresses of Kafka's SSL and SASL_SSL listeners."""
        for line in ("init pki", f"issue pki --broker {HOST}", "issue pki --user bench"):
            output_of(f"logctl ca {line}")
        pki, ssl, sasl = Path("pki").resolve(), f"{HOST}:{free_port()}", f"{HOST}:{free_port()}"
        (pki / "keystore.pem").write_text((pki / HOST / "tls.key").read_text() + (pki / HOST / "tls.crt").read_text())
        settings = [
            f"logd:tls.cert_file={pki}/{HOST}/tls.crt", f"logd:tls.key_file={pki}/{HOST}/tls.key", f"logd:tls.ca_file={pki}/ca.crt",
            "logd:tls.mode=optional", "logd:auth.mechanisms=SCRAM-SHA-512", "logd:auth.required=false", "logd:auth.acls=off",
            f"kafka:listeners=SSL://{ssl},SASL_SSL://{sasl}",
            "kafka:listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
            "kafka:ssl.keystore.type=PEM", f"kafka:ssl.keystore.location={pki}/keystore.pem",
            "kafka:ssl.truststore.type=PEM", f"kafka:ssl.truststore.location={pki}/ca.crt",
            "kafka:ssl.client.auth=requested", "kafka:sasl.enabled.mechanisms=SCRAM-SHA-512",
            "kafka:listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
        ]
        return self.launch(shlex.join(f"--set={setting}" for setting in settings)), ssl, sasl

    def client(self) -> str:
        """rdkafka_performance. The Python client's librdkafka has TLS, unlike logd-bench's."""
        program = self.options.client or self.options.scratch / "rdkafka_performance"
        if not self.options.client and not program.exists():
            sources = sorted(Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")).glob("registry/src/*/rdkafka-sys-*/librdkafka"))
            assert sources, "librdkafka's source is missing: build logd-bench on this machine, or pass --client"
            (library,) = Path(sys.prefix).glob("lib/*/site-packages/confluent_kafka.libs/librdkafka*")
            # Its headers include ../config.h, which `configure` would write.
            (self.options.scratch / "config.h").write_text(LIBRDKAFKA_CONFIG)
            source = ["-I.", f"-I{sources[-1]}/src", f"{sources[-1]}/examples/rdkafka_performance.c"]
            output_of(shlex.join(["cc", "-O2", *source, str(library), f"-Wl,-rpath,{library.parent}", "-lm", "-o", str(program)]))
            print(*re.findall(r"librdkafka version \S+", subprocess.run([program], capture_output=True, text=True).stderr))
        return shlex.quote(str(program))

    def producer(self, broker: LaunchedCluster) -> str:
        return f"{self.client()} -P -b {broker.bootstrap} -t load -p 0 -s 1024 -a -1 -X linger.ms=5 -X log_level=3"


def compare(setup: Setup) -> None:
    setup.compare(f"small-batches single-record large-batches --disk . --cluster-warmup {setup.scaled(15)} --warmup 1")


def beside_bulk(setup: Setup) -> None:
    setup.compare("beside-bulk --system logd --cluster-warmup 0 --warmup 1", seconds=8)


def queues(setup: Setup) -> None:
    setup.compare(f"queues --cluster-warmup {setup.scaled(20)}", seconds=3)


def queue_failover(setup: Setup) -> None:
    amounts = f"--rounds {setup.scaled(3)} --seconds 7 --partitions 12 --rate 100"
    run(f"logd-bench failover --share-group --fault kill --replicas 3 {targets(setup.three_brokers())} {amounts}")


def queue_memory(setup: Setup) -> None:
    """The same load without and with a share group, each on a new broker."""
    load = f"brokers: 1\npartitionsPerTopic: {setup.scaled(1000)}\nmessageSize: 100\nproducerRate: 1000\nkeyDistributor: KEY_ROUND_ROBIN\ndurationSeconds: 5\n"
    for name, consumers in [("unread", "subscriptionsPerTopic: 0"), ("queue", "queue: {consumers: 4}")]:
        Path(f"{name}.yaml").write_text(load + consumers)
        setup.compare(f"{name}.yaml --system logd --rounds 1 --cluster-warmup 0 --warmup 11")


def many_partitions(setup: Setup) -> None:
    """One round, warmed up on its own topics, because Kafka takes long to create and delete them."""
    workload = (driver.ROOT / "benches/workloads/partitions-10000.yaml").read_text()
    Path("workload.yaml").write_text(workload.replace("topics: 10 ", f"topics: {setup.scaled(10)} "))
    setup.compare(f"workload.yaml --rounds 1 --cluster-warmup 0 --warmup {setup.scaled(12)}")


def librdkafka(setup: Setup) -> None:
    brokers = targets(setup.launch())
    for only in ("1 KiB", "100 B, 1 partition"):
        run(f"logd-bench throughput {brokers} --client {setup.client()} --seconds {setup.options.scale} --only '{only}'")


def steady_speed(progress: str) -> float:
    """MB/s of the first 90 % of the deliveries. An idempotent librdkafka idles for about 0.5 s before its first batch, and can before its last."""
    assert not re.search(r" [1-9]\d* failed\)", progress), progress[-1000:]
    samples = [(int(records), int(ms)) for records, ms in re.findall(r"(\d+) delivered .* in (\d+)ms", progress)]
    began = max((ms for records, ms in samples if records == 0), default=0)
    records, ended = next(sample for sample in samples if sample[0] >= 0.9 * samples[-1][0])
    return records * 1024 / (ended - began) / 1000


def idempotence(setup: Setup) -> None:
    brokers = setup.launch()
    modes = {"Off": "", "Off, 5 in flight": "-X max.in.flight=5", "On (5 in flight)": "-X enable.idempotence=true"}
    speeds: dict[tuple[LaunchedCluster, str], list[float]] = {(broker, mode): [] for broker in brokers for mode in modes}
    for broker in brokers:
        output_of(f"logctl topic create load -b {broker.bootstrap}")
        output_of(f"{setup.producer(broker)} -c {setup.scaled(500_000)}")
    for number in range(ROUNDS):
        for broker, mode in reversed(speeds) if number % 2 else speeds:
            # The program exits with 1 if an event is still in its queue, even after the last delivery.
            records = setup.scaled(400_000)
            progress = output_of(f"{setup.producer(broker)} -c {records} -i 10 {modes[mode]}", check=False)
            assert f" {records} delivered " in progress, progress[-1000:]
            speeds[broker, mode].append(steady_speed(progress))
    print("\n| Broker | Idempotence | MB/s |\n|---|---|---|")
    for (broker, mode), values in speeds.items():
        print(f"| {broker.kind} | {mode} | {statistics.median(values):.0f} ({min(values):.0f} to {max(values):.0f}) |")


def tls(setup: Setup) -> None:
    pair, ssl, _ = setup.secured_pair()
    brokers = targets(pair, ssl)
    run(f"logd-bench throughput {brokers} --client {setup.client()} --ca pki/ca.crt --seconds {setup.options.scale} --only '1 KiB, 1 partition'")


def logins_and_quotas(setup: Setup) -> None:
    brokers, ssl, sasl = setup.secured_pair()
    rounds = f"--rounds {setup.scaled(ROUNDS)} --seconds {setup.scaled(1)}"
    Path("password").write_text("password-of-the-benchmark")
    for broker in brokers:
        for line in ("user set bench --new-password-file password", "quota set --of-client limited --produce 10000000", "topic create load"):
            output_of(f"logctl {line} -b {broker.bootstrap}")
    scram = "--tls pki/ca.crt --user bench --password-file password"
    output_of(f"logd-bench logins {targets(brokers[1:], ssl)} --tls pki/bench {rounds}")  # warms Kafka up
    run(f"logd-bench logins {targets(brokers, ssl)} --tls pki/bench {rounds}")
    run(f"logd-bench logins {targets(brokers, sasl)} {scram} {rounds}")
    output_of(f"logd-bench latency {targets(brokers[1:])} --rate 5000 {rounds}")
    for broker in brokers:
        latency = f"logd-bench latency {targets([broker])} {rounds}"
        print(f"\n### {broker.kind}: a light producer alone")
        run(latency)
        print(f"\n### {broker.kind}: beside 50 SCRAM logins/s")
        with in_background(f"logd-bench logins {targets([broker], sasl)} {scram} --rate 50 --seconds 3600"):
            run(latency)
        print(f"\n### {broker.kind}: beside a producer at its quota of 10 MB/s")
        with in_background(f"{setup.producer(broker)} -X client.id=limited -c 2000000"):
            time.sleep(2)  # a quota allows an initial burst
            run(latency)


def creation(setup: Setup) -> None:
    sizes = f"--partitions {setup.scaled(1000)} --partitions {setup.scaled(4000)}"
    for system in ("logd", "kafka"):
        brokers = setup.three_brokers(system)
        if system == "kafka":  # a JVM's first topic is much slower
            output_of(f"logd-bench scale --replicas 3 {targets(brokers)} --idle-only --partitions {setup.scaled(200)} --idle 1")
        run(f"logd-bench scale --replicas 3 {targets(brokers)} --idle-only {sizes} --idle {setup.scaled(5)}")
        setup.cleanup.close()


def failover(setup: Setup) -> None:
    run(f"logd-bench failover --replicas 3 {targets(setup.three_brokers())} --rounds {setup.scaled(2)} --seconds 7 --partitions {setup.scaled(300)}")


def two_replicas(setup: Setup) -> None:
    clusters = targets(setup.launch("--witness"))
    run(f"logd-bench failover --idle --fault kill --fault pause --replicas 2 {clusters} --rounds 1 --partitions {setup.scaled(1000)}")


def rebuild(setup: Setup) -> None:
    brokers = setup.three_brokers()
    amounts = f"--gigabytes {setup.scaled(2)} --seconds {setup.scaled(5)}"
    run(f"logd-bench catch-up --replicas 3 {targets(brokers)} {amounts} --client {setup.client()} --empties {shlex.quote(brokers[0].brokers[-1].directory)}")


def uploads(setup: Setup) -> None:
    setup.script("bench_s3.py", f"--systems logd --sections latency --scale {0.4 * setup.options.scale}", "--boto3")


def start(setup: Setup) -> None:
    run(f"logd-bench start --logd {shlex.quote(setup.options.logd)}")
    setup.script("bench_replay.py", f"--tools {shlex.quote(os.environ['TOOLS'])}")


def zookeeper(setup: Setup) -> None:
    setup.script("bench_tree.py", f"--sections writes latency --seconds {2 * setup.options.scale}")


# Each section's usual seconds on two cores.
SECONDS: dict[Callable[[Setup], None], int] = {
    compare: 595, beside_bulk: 80, many_partitions: 70, librdkafka: 85, idempotence: 35, tls: 55, logins_and_quotas: 65, creation: 75,
    failover: 110, two_replicas: 100, rebuild: 30, uploads: 25, start: 15, zookeeper: 50, queues: 900, queue_failover: 60, queue_memory: 60,
}
SECTIONS = {section.__name__.replace("_", "-"): section for section in SECONDS}


def kill_children() -> int:
    """Returns their number. Their own children then become this process's, because it is a subreaper."""
    children = []
    for status in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"\nPPid:\t{os.getpid()}\n".encode() in (status / "status").read_bytes():
                children.append(int(status.name))
    for pid in children:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    return len(children)


def run_section(name: str, options: argparse.Namespace) -> bool:
    print(f"\n## {name}")
    home, began, passed = options.scratch / name, time.monotonic(), False
    home.mkdir()
    os.environ["TMPDIR"] = str(home)
    signal.alarm(SETUP_SECONDS + int(4 * SECONDS[SECTIONS[name]] * max(1, options.scale)))
    try:
        with contextlib.chdir(home), contextlib.ExitStack() as cleanup:
            SECTIONS[name](Setup(options, cleanup))
        passed = True
    except Exception:
        traceback.print_exc()
    finally:
        signal.alarm(0)
        until(DEADLINE, "the section's processes have ended", lambda: not kill_children())
    if not passed:
        for log in [*home.glob("*/*.log"), *home.glob("*/logs/*.log")]:
            shutil.copy(log, options.out / f"{name}-{log.parent.name}-{log.name}")
    shutil.rmtree(home)
    print(f"\n{name}: {'done' if passed else 'FAILED'} after {time.monotonic() - began:.0f} s")
    return passed


def time_out(*_: object) -> None:
    raise RuntimeError("the section timed out")


def main() -> None:
    parser = driver.parser(__doc__)
    listed = ", ".join(f"{name} ({SECONDS[section]} s)" for name, section in SECTIONS.items())
    parser.add_argument("--sections", nargs="+", choices=SECTIONS, default=list(SECTIONS), metavar="NAME", help=f"default: all of {listed}")
    parser.add_argument("--out", type=lambda path: Path(path).resolve(), default="target/results", help="where charts, JSON and logs go")
    parser.add_argument("--kafka-version", default="4.4.0")
    parser.add_argument("--client", type=os.path.abspath, help="an rdkafka_performance with TLS; default: compile one")
    parser.add_argument("--scale", type=float, default=1, help="a factor for most sizes and durations, to try the script out")
    parser.set_defaults(scratch="/var/tmp")
    options = driver.parse(parser)
    try:
        programs = options.logctl.parent
        if missing := [name for name in ("logd", "logctl", "logd-bench") if not (programs / name).exists()]:
            parser.error(f"{programs} lacks {', '.join(missing)}")
        options.out.mkdir(parents=True, exist_ok=True)
        environment = clean_environment({"PATH": f"{programs}:{os.environ['PATH']}", "TOOLS": str(Path(sys.prefix).parent), "PYTHONUNBUFFERED": "1"})
        os.environ.clear()
        os.environ.update(environment)
        sys.stdout = open(sys.stdout.fileno(), "w", buffering=1, closefd=False)
        # logd-bench leaves the brokers running that it has restarted.
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        signal.signal(signal.SIGALRM, time_out)
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        print(f"# {output_of('logd --version').strip()}")
        failed = [name for name in options.sections if not run_section(name, options)]
    finally:
        shutil.rmtree(options.scratch)
    sys.exit(f"failed: {', '.join(failed)}; logs are in {options.out}" if failed else 0)


if __name__ == "__main__":
    main()
