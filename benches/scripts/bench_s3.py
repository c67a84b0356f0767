"""Measures logd's S3 port beside SeaweedFS, and prints a Markdown table. .ci/s3/README.md has the method.

Each section starts each system anew, on loopback, with its data in the scratch directory.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import shutil
import statistics
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any

from harness import driver
from harness.report import DEADLINE, until
from s3.servers import MIB, Endpoint, SeaweedFS, Store, run, succeeds

LOGD, SEAWEEDFS = "logd", "SeaweedFS"
BUCKET = "bench"
LARGE = ["-size", 64 * MIB, "-connections", 4]
# Keys are 48 bytes long, like those of a checkpoint.
LISTED = ["-prefix", "checkpoints/0123456789abcdef012/"]


@dataclasses.dataclass
class System:
    """One running system. `rows` collects the samples of each row of the table."""

    name: str
    options: argparse.Namespace
    endpoint: Endpoint
    processes: list[Any]
    rows: dict[str, dict[str, list[float]]]
    store: Store | None = None
    retries: float = 0

    def add(self, row: str, value: float) -> None:
        self.rows.setdefault(row, {}).setdefault(self.name, []).append(value)
        print(f"{self.name}: {row}: {number(value)}", file=sys.stderr)

    def scaled(self, count: int) -> int:
        return max(1, round(count * float(self.options.scale)))

    def cpu_seconds(self) -> float:
        return sum(server.cpu_seconds() for server in self.processes)

    def memory_mb(self) -> list[float]:
        """Each process's anonymous resident memory."""
        return [server.memory_mb() * MIB / 1e6 for server in self.processes]

    def load(self, operation: str, *flags: object) -> dict[str, float]:
        before = self.cpu_seconds()
        output = run(self.options.generator, "-operation", operation, *flags, environment=self.endpoint.environment(self.options.scratch), within=1800)
        result = dict(json.loads(output)) | {"server_cpu_seconds": self.cpu_seconds() - before}
        self.retries += result["retries"]
        return result

    def produce(self, *flags: object) -> Any:
        assert self.store
        result = json.loads(self.store.logctl("bench", "produce", "bench", "--partitions", 8, *flags, "-o", "json"))
        assert result["failed"] == 0, result
        return result


@contextlib.contextmanager
def start(name: str, options: argparse.Namespace, rows: dict[str, dict[str, list[float]]]) -> Iterator[System]:
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(os.sync)
        if name == LOGD:
            store = Store(options, options.brokers)
            cleanup.callback(shutil.rmtree, store.home)
            cleanup.enter_context(store)
            system = System(name, options, store.endpoints[0], store.brokers, rows, store)
        else:
            server = SeaweedFS(options.scratch)
            cleanup.callback(server.discard)
            server.start()
            system = System(name, options, server.endpoint, [server], rows)
        client = system.endpoint.client()
        client.create_bucket(Bucket=BUCKET)
        until(DEADLINE, f"{name} accepts an object", lambda: succeeds(lambda: client.put_object(Bucket=BUCKET, Key="0", Body=bytes(MIB))))
        system.load("put", "-prefix", "0-warm-up/", "-size", 4096, "-connections", 8, "-count", system.scaled(1000))
        system.retries = 0
        yield system
        system.add("requests retried after a 5xx, per section", system.retries)


def throughput(system: System) -> None:
    objects = system.scaled(24)
    gigabytes = objects * 64 * MIB / 1e9
    for round_number in range(system.options.rounds):
        rates = {}
        for operation in ["put", "get"]:
            os.sync()
            result = system.load(operation, *LARGE, "-prefix", f"large-{round_number}/", "-count", objects)
            rates[operation] = gigabytes * 1000 / result["seconds"]
            system.add(f"64 MiB {operation.upper()}, MB/s", rates[operation])
            system.add(f"64 MiB {operation.upper()}, server CPU s/GB", result["server_cpu_seconds"] / gigabytes)
            system.add(f"64 MiB {operation.upper()}, generator CPU s/GB", result["generator_cpu_seconds"] / gigabytes)
        if system.store:
            os.sync()
            produced = system.produce("--size", 64 << 10, "--records", objects * 1024, "--duration", "10m")["bytes_per_second"] / 1e6
            system.add("produce of 64 KiB records, MB/s", produced)
            system.add("64 MiB PUT / produce", rates["put"] / produced)


def small(system: System) -> None:
    for round_number in range(system.options.rounds):
        for connections, milliseconds in [(64, 3000), (1, 1000)]:
            os.sync()
            result = system.load("put", "-prefix", f"small-{round_number}-{connections}/", "-size", 4096, "-connections", connections,
                                 "-duration", f"{system.scaled(milliseconds)}ms")
            system.add(f"4 KiB PUT/s, {connections} in flight", result["requests"] / result["seconds"])
            if connections > 1:
                system.add("4 KiB PUT, server CPU µs", result["server_cpu_seconds"] / result["requests"] * 1e6)
                system.add("4 KiB PUT, generator CPU µs", result["generator_cpu_seconds"] / result["requests"] * 1e6)


def listing(system: System) -> None:
    # Filling SeaweedFS with a million objects would take longer than all other sections together.
    sizes = [2000 + system.scaled(8000), 2000 + system.scaled(998_000)][:2 if system.store else 1]
    filled, memory = 0, []
    for size in sizes:
        system.load("put", *LISTED, "-size", 1, "-connections", 256, "-first", filled, "-count", size - filled)
        filled = size
        memory.append(system.memory_mb())
        for _ in range(system.options.rounds):
            system.add(f"page of 1,000 keys from {size:,} objects, ms", system.load("list", *LISTED, "-keys", size, "-count", system.scaled(100))["p50_ms"])
    if system.store:
        growth = max(after - before for before, after in zip(memory[0], memory[1], strict=True))
        system.add("memory per object on a broker, bytes", growth * 1e6 / (sizes[1] - sizes[0]))


def memory(system: System) -> None:
    size = system.scaled(5_000_000_000)
    with ThreadPoolExecutor(1) as pool:
        # Both directions count from the level before the upload, since an allocator keeps what it has freed.
        before = system.memory_mb()
        for operation in ["put", "get"]:
            transfer, added = pool.submit(system.load, operation, "-size", size, "-count", 1), 0.0
            while not wait([transfer], 0.01).done:
                added = max(added, *(now - then for now, then in zip(system.memory_mb(), before, strict=True)))
            system.add(f"{number(size / 1e9)} GB {operation.upper()}, MB/s", size / 1e6 / transfer.result()["seconds"])
            system.add(f"{number(size / 1e9)} GB {operation.upper()}, most memory added to a process, MB", added)


def latency(system: System) -> None:
    milliseconds = system.scaled(4000)
    for round_number in range(system.options.rounds):
        for connections, what in [(0, "alone"), (1, "during one upload"), (4, "during four uploads")]:
            os.sync()
            with ThreadPoolExecutor(1) as pool:
                uploads = pool.submit(system.load, "put", "-size", 64 * MIB, "-connections", connections, "-prefix", f"{round_number}-{connections}/",
                                      "-duration", f"{milliseconds + 200}ms") if connections else None
                result = system.produce("--rate", 1000, "--linger-ms", 0, "--duration", f"{milliseconds}ms")
            for percentile in ["p50", "p99"]:
                system.add(f"producer at 1,000/s {what}, {percentile} ms", result["latency"][f"{percentile}_us"] / 1000)
            if uploads:
                system.add(f"producer at 1,000/s {what}, uploaded MB/s", uploads.result()["requests"] * 64 * MIB / 1e6 / uploads.result()["seconds"])


SECTIONS: dict[Callable[[System], None], list[str]] = {
    throughput: [LOGD, SEAWEEDFS], small: [LOGD, SEAWEEDFS], listing: [LOGD, SEAWEEDFS], memory: [LOGD], latency: [LOGD]}


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def cell(samples: list[float]) -> str:
    if len(samples) < 2:
        return "".join(map(number, samples))
    return f"{number(statistics.median(samples))} ({number(min(samples))} to {number(max(samples))})"


def main() -> None:
    systems, sections = [LOGD, SEAWEEDFS], [section.__name__ for section in SECTIONS]
    command_line = driver.parser(__doc__)
    command_line.add_argument("--sections", nargs="+", choices=sections, default=sections)
    command_line.add_argument("--systems", nargs="+", choices=systems, default=systems)
    command_line.add_argument("--brokers", type=int, choices=[1, 3], default=1, help="of logd, each with a copy; SeaweedFS always keeps one copy")
    command_line.add_argument("--rounds", type=int, default=3)
    command_line.add_argument("--scale", type=float, default=1, help="a factor for all amounts and durations")
    options = driver.parse(command_line)
    options.generator = options.scratch / "load"
    run("go", "build", "-C", driver.ROOT / "benches/scripts/s3-load", "-buildvcs=false", "-o", options.generator)
    rows: dict[str, dict[str, list[float]]] = {}
    try:
        for section, names in SECTIONS.items():
            for name in names:
                if section.__name__ in options.sections and name in options.systems:
                    with start(name, options, rows) as system:
                        section(system)
    finally:
        shutil.rmtree(options.scratch)
        print(f"logd: {options.brokers} broker(s), each with a copy; data and index are synced before a response.")
        print("SeaweedFS: one copy (replication 000); nothing is synced before a response.\n")
        print(f"| median (range) | {' | '.join(options.systems)} |\n|---|{'---|' * len(options.systems)}")
        for row, samples in rows.items():
            print(f"| {row} | {' | '.join(cell(samples.get(name, [])) for name in options.systems)} |")


if __name__ == "__main__":
    main()
