"""Measures logd's ZooKeeper port beside Apache ZooKeeper, and prints a Markdown table.

Each system runs in turn as three servers on loopback, with its data in the same directory. README.md has the method.
"""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import select
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / ".ci/cluster"))

from ensembles import GoProgram, Logd, ZooKeeper, go
from harness.background import Background
from harness.driver import install
from harness.report import DEADLINE, until
from harness.wire import Connection, batch
from network import Loopback

ROUNDS = 3
SMALL_TREE = ["-root", "/small", "-nodes", 10_000]
LOCK_TTL_SECONDS = 4
HAND_OVERS = 15
# On a busy machine, ZooKeeper needs minutes to load the large tree.
STEP_DEADLINE = 600


def cpu_seconds(pid: int) -> float:
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mb(pid: int, field: str) -> float:
    lines = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) * 1024 / 1e6


@dataclasses.dataclass
class Bench:
    """One running system, and the samples of each row of the table."""

    options: argparse.Namespace
    ensemble: Any
    rows: dict[str, list[float]] = dataclasses.field(default_factory=dict)
    has_large_tree: bool = False

    def add(self, row: str, value: float) -> None:
        self.rows.setdefault(row, []).append(value)
        print(f"{self.ensemble.name}: {row}: {number(value)}", file=sys.stderr)

    def start_load(self, command: str, *flags: object) -> Any:
        return GoProgram(self.options.program, command, "-servers", self.ensemble.servers, *flags)

    def load(self, command: str, *flags: object) -> dict[str, float]:
        """Adds the CPU time of all servers and of the load generator, in microseconds per operation."""
        before = self.server_cpu_seconds()
        with self.start_load(command, *flags) as program:
            result: dict[str, float] = program.receive(STEP_DEADLINE)
            generator = cpu_seconds(program.process.pid)
        per_operation = 1e6 / result["operations"]
        return result | {"server_cpu": (self.server_cpu_seconds() - before) * per_operation, "generator_cpu": generator * per_operation}

    def server_cpu_seconds(self) -> float:
        return sum(cpu_seconds(server.process.pid) for server in self.ensemble.brokers)

    def duration(self, factor: float = 1) -> list[str]:
        return ["-duration", f"{self.options.seconds * factor}s"]

    def warm_up(self, command: str, *flags: object) -> None:
        """Long enough for the JVMs to compile this path."""
        self.load(command, *flags, *self.duration(4 if isinstance(self.ensemble, ZooKeeper) else 0.5))

    def large_tree(self) -> list[object]:
        flags = ["-root", "/large", "-nodes", self.options.nodes]
        if not self.has_large_tree:
            self.add(f"Creating {self.options.nodes:,} nodes, 100 per `multi`, s", self.load("fill", *flags)["seconds"])
            self.has_large_tree = True
        return flags

    def largest(self, field: str) -> float:
        return max(memory_mb(server.process.pid, field) for server in self.ensemble.brokers)

    def settle(self) -> None:
        """Lets followers catch up. A JVM's size depends on when it last collected garbage, so it is made to."""
        time.sleep(self.options.seconds)
        if isinstance(self.ensemble, ZooKeeper):
            for server in self.ensemble.brokers:
                subprocess.run(["jcmd", str(server.process.pid), "GC.run"], check=True, stdout=subprocess.DEVNULL)
            time.sleep(1)


def throughput(bench: Bench, command: str, noun: str) -> None:
    bench.warm_up(command, *SMALL_TREE)
    for _ in range(ROUNDS):
        result = bench.load(command, *SMALL_TREE, *bench.duration())
        bench.add(f"{noun.capitalize()}s/s", result["operations"] / result["seconds"])
        bench.add(f"Servers' CPU per {noun}, µs", result["server_cpu"])
        bench.add(f"Load generator's CPU per {noun}, µs", result["generator_cpu"])


def latency(bench: Bench) -> None:
    bench.warm_up("create", "-root", "/latency", "-rate", 3000)
    for turn in range(ROUNDS):
        result = bench.load("create", "-root", f"/latency{turn}", *bench.duration())
        bench.add("Create at 1,000/s: p50, ms", result["p50"] * 1e3)
        bench.add("Create at 1,000/s: p99, ms", result["p99"] * 1e3)
        bench.add("Create at 1,000/s: servers' CPU per create, µs", result["server_cpu"])


def read_line(process: subprocess.Popen[bytes]) -> None:
    assert process.stdout and select.select([process.stdout], [], [], DEADLINE)[0] and process.stdout.readline(), "the lock did not pass on"


def locks(bench: Bench) -> None:
    """The time from ending the holder until its successor's command has printed a line."""
    logctl, servers = [bench.options.logctl, "lock"], ["--zookeeper", bench.ensemble.servers]

    def has_waiter() -> bool:
        return "waiting" in subprocess.run([*logctl, "show", "bench", *servers], capture_output=True, text=True).stdout

    with open(bench.ensemble.home / "logctl.log", "ab") as log, contextlib.ExitStack() as stack:
        def contend() -> subprocess.Popen[bytes]:
            command = [*logctl, "run", "bench", "--ttl", f"{LOCK_TTL_SECONDS}s", *servers, "--", "sh", "-c", "echo held; exec cat"]
            return stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0))

        holder = contend()
        read_line(holder)
        for dies in [False] * HAND_OVERS + [True] * ROUNDS:
            successor = contend()
            until(DEADLINE, "the successor waits for the lock", has_waiter)
            assert holder.stdin
            start = time.monotonic()
            holder.kill() if dies else holder.stdin.close()
            read_line(successor)
            elapsed = time.monotonic() - start
            if dies:
                bench.add(f"Lock hand-over after `kill -9` of the holder (TTL {LOCK_TTL_SECONDS} s), s", elapsed)
            else:
                bench.add("Lock hand-over after the holder's exit, ms", elapsed * 1e3)
            holder = successor


def memory(bench: Bench) -> None:
    bench.large_tree()
    bench.settle()
    bench.add("Largest replica: anonymous memory, MB", bench.largest("RssAnon"))
    bench.add("Largest replica: RSS, MB", bench.largest("VmRSS"))


class Producer(Background):
    """Times single records to a partition that the given broker leads."""

    def __init__(self, ensemble: Any, broker: Any) -> None:
        super().__init__()
        self.host, self.port = ensemble.network.address(broker.index, "kafka")
        self.latencies: list[float] = []
        os.environ["REPLICAS"] = "3"
        with Connection(self.port) as connection:
            assert connection.create_topic("bystander", partitions=6) == 0
        led = until(DEADLINE, f"{broker.name} leads a partition", lambda: [p for p, leader in ensemble.leaders("bystander").items() if leader is broker])
        self.partition = led[0]

    def work(self) -> None:
        with Connection(self.port, timeout=DEADLINE) as connection:
            until(DEADLINE, "a record is accepted", lambda: connection.produce("bystander", batch([b"first"]), partition=self.partition)[0] == 0)
            while not self.stopping.wait(0.01):
                start = time.monotonic()
                code, _ = connection.produce("bystander", batch([bytes(100)]), partition=self.partition)
                assert code == 0, f"a produce failed with error {code}"
                self.latencies.append(time.monotonic() - start)

    @contextlib.contextmanager
    def timing(self, bench: Bench, phase: str) -> Iterator[None]:
        first = len(self.latencies)
        yield
        last = len(self.latencies)
        until(DEADLINE, "the produce in flight is answered", lambda: len(self.latencies) > last or self.problem)
        latencies = sorted(self.latencies[first:]) or [float("inf")]
        bench.add(f"Kafka produce {phase}: p99, ms", latencies[len(latencies) * 99 // 100] * 1e3)
        bench.add(f"Kafka produce {phase}: slowest, ms", latencies[-1] * 1e3)


def watches(bench: Bench) -> None:
    tree = bench.large_tree()
    with contextlib.ExitStack() as stack:
        if isinstance(bench.ensemble, Logd):
            producer = Producer(bench.ensemble, bench.ensemble.leader())
            producer.start()
            stack.callback(producer.stop)
            with producer.timing(bench, "before the watches"):
                time.sleep(bench.options.seconds)
            stack.enter_context(producer.timing(bench, "while watches are set and fire"))
        program = stack.enter_context(bench.start_load("watch", *tree))
        bench.add("Setting a watch on each node, s", program.receive(STEP_DEADLINE)["seconds"])
        bench.settle()
        bench.add("Largest replica with the watches: anonymous memory, MB", bench.largest("RssAnon"))
        program.ask("fire", STEP_DEADLINE)


def outage(bench: Bench, name: str, inject: Callable[[Any], object]) -> Any:
    """Returns the server that was the leader."""
    bench.large_tree()
    leader = bench.ensemble.leader()
    # A restarted replica of logd reads the tree in the background.
    until(DEADLINE, "the servers are idle", lambda: is_idle(bench))
    with bench.start_load("failover") as program:
        program.receive()
        inject(leader)
        result = program.ask("injected", STEP_DEADLINE)
    bench.add(f"{name}: gap in service, s", result["gap"])
    bench.add(f"{name}: longest gap of a client, s", result["client_gap"])
    bench.add(f"{name}: sessions lost of 30", result["lost"])
    return leader


def is_idle(bench: Bench) -> bool:
    before = bench.server_cpu_seconds()
    time.sleep(0.5)
    return bench.server_cpu_seconds() - before < 0.1


def kill(bench: Bench) -> None:
    outage(bench, "`kill -9` of the leader", lambda leader: leader.kill()).start()


def hang(bench: Bench) -> None:
    outage(bench, "Hang of the leader", lambda leader: leader.pause()).resume()


def cold_start(bench: Bench) -> None:
    def restart_all(_: Any) -> None:
        for server in bench.ensemble.brokers:
            server.kill()
        for server in bench.ensemble.brokers:
            server.start()
    outage(bench, "Cold start after `kill -9` of all", restart_all)


# The first list runs on a small tree. The second gets new servers, so that memory is that of the large tree alone.
SECTIONS: list[dict[str, Callable[[Bench], None]]] = [
    {"writes": lambda bench: throughput(bench, "set", "write"), "reads": lambda bench: throughput(bench, "get", "read"), "latency": latency, "locks": locks},
    {"memory": memory, "watches": watches, "kill": kill, "hang": hang, "cold-start": cold_start},
]


def measure(options: argparse.Namespace, system: str, failures: list[str]) -> dict[str, list[float]]:
    rows: dict[str, list[float]] = {}
    for sections in SECTIONS:
        chosen = [name for name in sections if name in options.sections]
        if not chosen:
            continue
        home = pathlib.Path(tempfile.mkdtemp(prefix=f"{system}-", dir=options.scratch))
        ensemble = Logd(options.logd, home, Loopback(3)) if system == "logd" else ZooKeeper(ZooKeeper.install(), home, Loopback(3))
        # Default settings, not those of the fault tests.
        ensemble.settings = {}
        failed = len(failures)
        with ensemble.running():
            bench = Bench(options, ensemble, rows)
            if sections is SECTIONS[0]:
                bench.load("fill", *SMALL_TREE)
            for name in chosen:
                try:
                    ensemble.leader()
                    sections[name](bench)
                except (AssertionError, OSError, subprocess.SubprocessError):
                    traceback.print_exc()
                    failures.append(f"{system}: section {name} failed; its logs are in {home}")
        if len(failures) == failed and not options.keep:
            shutil.rmtree(home)
    return rows


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def cell(samples: list[float] | None) -> str:
    if not samples:
        return "-"
    return number(statistics.median(samples)) + (f" ({number(min(samples))} to {number(max(samples))})" if len(samples) > 1 else "")


def table(logd: dict[str, list[float]], zookeeper: dict[str, list[float]]) -> str:
    lines = ["| Measurement | logd | ZooKeeper | Ratio |", "|---|---|---|---|"]
    for row in logd | zookeeper:
        ours, theirs = logd.get(row), zookeeper.get(row)
        ratio = f"{statistics.median(ours) / statistics.median(theirs):.2f}" if ours and theirs and statistics.median(theirs) else "-"
        lines.append(f"| {row} | {cell(ours)} | {cell(theirs)} | {ratio} |")
    return "\n".join(lines)


def main() -> None:
    names = [name for sections in SECTIONS for name in sections]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=os.path.abspath, help="the broker's binary; logctl is beside it")
    parser.add_argument("--scratch", type=os.path.abspath, help="a directory on the disk to measure")
    parser.add_argument("--sections", nargs="+", choices=names, default=names, metavar="NAME", help=f"default: all of {', '.join(names)}")
    parser.add_argument("--systems", nargs="+", choices=["logd", "zookeeper"], default=["logd", "zookeeper"])
    parser.add_argument("--nodes", type=int, default=1_000_000, help="the size of the large tree")
    parser.add_argument("--seconds", type=float, default=4, help="the length of a round; ZooKeeper is warmed up for four times as long")
    parser.add_argument("--keep", action="store_true", help="keep the servers' data and logs")
    options = parser.parse_args()
    options.logctl = str(pathlib.Path(options.logd).with_name("logctl"))
    tools = str(install("."))
    failures: list[str] = []
    with tempfile.TemporaryDirectory() as directory:
        options.program = f"{directory}/load"
        go(tools, "build", "-o", options.program, "./load")
        results = {system: measure(options, system, failures) for system in options.systems}
    print(table(results.get("logd", {}), results.get("zookeeper", {})))
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
