"""Checks the formulas of docs/sizing.md on three local brokers: prints each prediction beside its measurement.

Not a CI stage. Needs root, for a private network whose traffic it counts. Exits with 1 if a formula is off by more than a factor of two.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Producer
from harness import driver
from harness.namespaces import enter_private_network
from harness.process import clean_environment
from harness.report import DEADLINE

REPLICAS = 3
PARTITIONS = 12
INDEX_BYTES_PER_BATCH = 64
RECORD_BYTES = 1024
WARMUP_SECONDS, SECONDS = 0.5, 2
BOOTSTRAP, TOPIC = "127.0.0.1:9092", "load"
MB, GB = 1e6, 1e9


@dataclass(frozen=True)
class Workload:
    name: str
    records_per_second: int
    batch_records: int
    groups: int = 0
    partitions: int = PARTITIONS


# In the order of their traffic, because a broker returns freed memory only gradually.
WORKLOADS = (
    Workload("1 KB batches", 200, 1),
    Workload("1 KB batches", 1_000, 1),
    Workload("1 KB batches, 4 groups", 1_000, 1, groups=4),
    Workload("1 KB batches", 5_000, 1),
    Workload("16 KB batches", 20_000, 15),
    Workload("16 KB batches, 4 groups", 20_000, 15, groups=4),
    Workload("16 KB batches", 40_000, 15),
    Workload("500 KB batches", 50_000, 500),
)
WIDE = Workload("16 KB batches, 500 partitions", 20_000, 15, partitions=500)
WITH_TLS = Workload("16 KB batches, 1 group, TLS", 20_000, 15, groups=1)


def predicted_cores(bytes_per_second: float, batches_per_second: float, groups: int, tls: bool) -> float:
    """For all brokers together."""
    batch_cores = 0.7e-3 * min(batches_per_second, 1000) + 0.08e-3 * max(batches_per_second - 1000, 0)
    cores = 0.2 + 8 * bytes_per_second / GB + batch_cores + groups * (0.5 * bytes_per_second / GB + batch_cores / 10)
    return cores * (1.3 if tls else 1)


def predicted_memory_bytes(idle_replicas: int, busy_replicas: int, bytes_per_second: float) -> float:
    return 10 * MB + 60e3 * idle_replicas + 120e3 * busy_replicas + bytes_per_second


@dataclass(frozen=True)
class Cluster:
    logctl: Path
    home: Path
    secure: bool

    def run(self, *arguments: str) -> str:
        environment = clean_environment({"LOGCTL_TLS": ".logd/pki/admin"} if self.secure else {})
        return subprocess.run([self.logctl, *arguments], cwd=self.home, env=environment, check=True, capture_output=True, text=True, timeout=DEADLINE).stdout

    def client_settings(self) -> dict[str, str]:
        pki = self.home / ".logd/pki/admin"
        files = {"ca": "ca.crt", "certificate": "tls.crt", "key": "tls.key"}
        tls = {"security.protocol": "ssl"} | {f"ssl.{kind}.location": str(pki / file) for kind, file in files.items()}
        return {"bootstrap.servers": BOOTSTRAP} | (tls if self.secure else {})

    def processes(self) -> list[Path]:
        return [Path(f"/proc/{node['pid']}") for node in json.loads(self.run("dev", "status", "-o", "json"))["nodes"]]

    def memory_bytes(self) -> float:
        """The mean anonymous memory of a broker."""
        sizes = [int((process / "status").read_text().split("RssAnon:")[1].split()[0]) * 1024 for process in self.processes()]
        return sum(sizes) / len(sizes)

    def segment_bytes(self) -> float:
        """The mean disk space of a broker's segments and indexes."""
        return sum(file.stat().st_blocks * 512 for file in self.home.glob(".logd/node-*/data/logs/**/*")) / REPLICAS


@contextlib.contextmanager
def three_brokers(logctl: Path, home: Path, partitions: int, secure: bool = False) -> Iterator[Cluster]:
    home.mkdir()
    cluster = Cluster(logctl, home, secure)
    try:
        cluster.run("dev", "up", "-n", str(REPLICAS), *(["--secure"] if secure else []))
        cluster.run("topic", "create", TOPIC, "-p", str(partitions), "-r", str(REPLICAS))
        cluster.run("cluster", "health", "--wait", "healthy")
        yield cluster
    finally:
        cluster.run("dev", "down", "--volumes")


def cpu_seconds(processes: list[Path]) -> float:
    ticks = sum(int(field) for process in processes for field in (process / "stat").read_text().rsplit(")", 1)[1].split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def network_bytes() -> int:
    return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])


def produce(producer: Producer, workload: Workload, seconds: float) -> int:
    """Sends full batches to the partitions in turn, at the workload's rate or as fast as the brokers take them. Returns their number."""
    errors: list[object] = []
    value, start = os.urandom(RECORD_BYTES), time.monotonic()
    batches = int(seconds * workload.records_per_second / workload.batch_records)
    for batch in range(batches):
        time.sleep(max(0, start + seconds * batch / batches - time.monotonic()))
        for _ in range(workload.batch_records):
            producer.produce(TOPIC, value, partition=batch % workload.partitions, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(DEADLINE) == 0 and not errors, f"records were not acknowledged: {errors[:1]}"
    return batches


def compare(load: str, quantity: str, predicted: float, measured: float) -> bool:
    holds = predicted / 2 <= measured <= predicted * 2
    print(f"| {load} | {quantity} | {predicted:.2f} | {measured:.2f} | {measured / predicted:.2f}{'' if holds else ', off'} |", flush=True)
    return holds


def check_load(cluster: Cluster, workload: Workload) -> Iterator[bool]:
    """Runs the workload, and checks the formulas for CPU, memory and network."""
    settings, processes = cluster.client_settings(), cluster.processes()
    batching = {"batch.num.messages": workload.batch_records, "linger.ms": 100, "queue.buffering.max.messages": 0, "delivery.report.only.error": True}
    producer = Producer(settings | batching | {"enable.idempotence": True})
    kcat = ["kcat", "-C", "-q", "-t", TOPIC, "-o", "end", "-f", "%o", *(f"-X{name}={value}" for name, value in settings.items())]
    with contextlib.ExitStack() as consumers:
        for _ in range(workload.groups):
            consumers.callback(consumers.enter_context(subprocess.Popen(kcat, stdout=subprocess.DEVNULL)).kill)
        produce(producer, workload, WARMUP_SECONDS)  # lets the clients connect
        start, cpu, network = time.monotonic(), cpu_seconds(processes), network_bytes()
        batches = produce(producer, workload, SECONDS)
        seconds, cpu, network = time.monotonic() - start, cpu_seconds(processes) - cpu, network_bytes() - network
    rate = batches * workload.batch_records * RECORD_BYTES / seconds
    load = f"{rate / MB:.2g} MB/s in {workload.name}"
    yield compare(load, "CPU of all brokers, cores", predicted_cores(rate, batches / seconds, workload.groups, cluster.secure), cpu / seconds)
    yield compare(load, "memory per broker, MB", predicted_memory_bytes(0, workload.partitions, rate) / MB, cluster.memory_bytes() / MB)
    yield compare(load, "received by brokers and consumers, MB/s", rate * (REPLICAS + workload.groups) / MB, network / seconds / MB)


def check_all(logctl: Path, scratch: Path) -> Iterator[bool]:
    with three_brokers(logctl, scratch / "plain", PARTITIONS) as cluster:
        for workload in WORKLOADS:
            yield from check_load(cluster, workload)
        cluster.run("dev", "down")
        rate = sum(load.records_per_second * (RECORD_BYTES + INDEX_BYTES_PER_BATCH / load.batch_records) for load in WORKLOADS)
        yield compare("All of the above", "segments per broker, MB", rate * (WARMUP_SECONDS + SECONDS) / MB, cluster.segment_bytes() / MB)
    with three_brokers(logctl, scratch / "wide", WIDE.partitions) as cluster:
        predicted = predicted_memory_bytes(WIDE.partitions, 0, 0)
        yield compare(f"Idle, {WIDE.partitions} partitions", "memory per broker, MB", predicted / MB, cluster.memory_bytes() / MB)
        yield from check_load(cluster, WIDE)
    with three_brokers(logctl, scratch / "secure", PARTITIONS, secure=True) as cluster:
        yield from check_load(cluster, WITH_TLS)


def main() -> None:
    options = driver.parse(driver.parser(__doc__))
    enter_private_network()
    print("| Load | Quantity | Predicted | Measured | Ratio |\n|---|---|---|---|---|")
    try:
        results = list(check_all(options.logctl, options.scratch))
    finally:
        shutil.rmtree(options.scratch)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
