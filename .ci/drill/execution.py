"""One build's drill: the preload, the baseline, the steps and the verification."""

import collections
import contextlib
import re
import subprocess
import time
from collections.abc import Iterator, Sequence

from drill.applications import Application
from drill.copies import partitions
from drill.deployment import RACKS, Deployment, Setup
from drill.figures import Baseline, StepResult, describe_baseline, describe_step, p99, table
from drill.records import PARTITIONS, RECORD_BYTES
from drill.security import APPLICATION
from drill.steps import STEPS
from harness.broker import Cluster
from harness.report import DEADLINE, until

REPLICAS = 3
# The WAL, partly trimmed segments and the file system take the rest of half a disk.
RETAINED_FRACTION = 0.33
# This is a constant, so that all builds get the same load. The report has the measured value.
NOMINAL_AMPLIFICATION = 2.35
WARM_UP_SECONDS, BASELINE_SECONDS = 5, 20


@contextlib.contextmanager
def recording(errors: list[str]) -> Iterator[None]:
    try:
        yield
    except (AssertionError, OSError, subprocess.TimeoutExpired) as error:
        errors.append(str(error))


class Drill:
    def __init__(self, setup: Setup) -> None:
        self.setup, self.cluster = setup, Deployment(setup)
        self.applications: list[Application] = []
        # What a record of each application adds to the average broker.
        self.bytes_per_broker = RECORD_BYTES * len(setup.topics) * REPLICAS / len(RACKS)
        self.rate = setup.bandwidth / 3 / NOMINAL_AMPLIFICATION / self.bytes_per_broker
        self.retained = int(setup.disk_bytes * RETAINED_FRACTION / self.bytes_per_broker)

    def run(self, names: Sequence[str]) -> tuple[bool, str]:
        """Returns whether the build has passed, and its report."""
        errors: list[str] = []
        try:
            self.prepare()
            baseline = self.measure_baseline()
            print(describe_baseline(baseline))
            steps = []
            for name in names:
                steps.append(self.run_step(name))
                if names.count(name) > 1:
                    steps[-1].name = f"{name} {len(steps)}"
                print(describe_step(steps[-1], baseline))
            self.set_rate(0)
            time.sleep(1)  # each writer may have scheduled another record
            with recording(errors):
                self.wait_delivered(DEADLINE)
        finally:
            for application in self.applications:
                application.writer.close()
            self.cluster.destroy()
        self.write_timeline()
        errors += self.verify(steps) + Cluster(brokers=[node.broker for node in self.cluster.nodes + self.cluster.removed]).panics()
        records = sum(len(application.history.due) for application in self.applications)
        lines = [describe_baseline(baseline), *(describe_step(step, baseline) for step in steps), f"checked {records:,} records",
                 *(f"FAIL {error}" for error in errors), "", table(steps, baseline)]
        return not errors and not any(step.errors for step in steps), "\n".join(lines)

    def prepare(self) -> None:
        self.cluster.create()
        for topic in self.setup.topics:
            self.cluster.logctl(f"topic create {topic} -p {PARTITIONS} -r {REPLICAS}")
            if self.setup.pki:
                self.cluster.logctl(f"acl allow User:CN={APPLICATION} --produce {topic} --consume {topic} --group {topic}")
        # The baseline's traffic adds the rest.
        preload = max(PARTITIONS, self.retained - int(self.rate * (WARM_UP_SECONDS + BASELINE_SECONDS)))
        for topic in self.setup.topics:
            self.applications.append(Application(self.setup, self.cluster.bootstrap, topic))
        for application in self.applications:
            application.preload(preload)
        self.wait_delivered(5 * DEADLINE)
        self.cluster.wait_healthy()
        for node in self.cluster.nodes:
            subprocess.run(["sync", "--file-system", node.volume.mountpoint], timeout=DEADLINE, check=True)
            node.volume.limit(self.setup.bandwidth)
        self.set_rate(self.rate)
        time.sleep(WARM_UP_SECONDS)

    def measure_baseline(self) -> Baseline:
        def written() -> float:
            return sum(node.volume.written_bytes() for node in self.cluster.nodes) / len(self.cluster.nodes)

        start, before = time.monotonic(), written()
        time.sleep(BASELINE_SECONDS)
        end = time.monotonic()
        write_rate = (written() - before) / (end - start)
        self.wait_delivered(DEADLINE)
        return Baseline(self.setup.bandwidth, write_rate / self.setup.bandwidth, write_rate / (self.rate * self.bytes_per_broker),
                        p99(self.latencies(start, end)), self.hang_leader())

    def hang_leader(self) -> float:
        """The broker resumes once it is deposed. A longer pause would measure the clients' request timeouts."""
        led = collections.Counter(state["leader"] for state in partitions(self.cluster).values())
        observer, *_, hung = sorted(self.cluster.nodes, key=lambda node: led[node.id])

        def is_deposed() -> bool:
            topics = observer.broker.metadata(self.setup.topics)["topics"].values()
            return all(state["leader"] not in (hung.id, -1) for topic in topics for state in topic["partitions"])

        start = time.monotonic()
        hung.broker.pause()
        until(DEADLINE, "the hung broker's partitions have new leaders", is_deposed)
        hung.broker.resume()
        end = time.monotonic()
        self.cluster.wait_healthy()
        self.wait_delivered(DEADLINE)
        return max(self.latencies(start, end))

    def run_step(self, name: str) -> StepResult:
        step, cluster = STEPS[name], self.cluster
        result = StepResult(name, step.planned, time.monotonic(), fullness=max(node.volume.fullness() for node in cluster.nodes))
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} UTC: {name} begins")
        with recording(result.errors):
            result.copy = step.procedure(cluster, self.applications, [node for node in cluster.nodes if step.rack in (None, node.rack)])
            self.settle()
        result.end = time.monotonic()
        if result.errors:
            with recording(result.errors):
                self.recover()
        with recording(result.errors):
            if step.rack:
                for application in self.applications:
                    application.verify_replicas(cluster.bootstrap, step.rack)
            self.trim()
        self.set_rate(self.rate)
        result.stall = max(self.latencies(result.start, result.end), default=0)
        if result.copy:
            result.copy_p99 = p99(self.latencies(result.copy.start, result.copy.end))
        return result

    def settle(self) -> None:
        """The return of leadership belongs to the step that moved it."""
        def have_returned() -> bool:
            return all(state["leader"] == state["target"][0] for state in partitions(self.cluster).values())

        until(self.setup.deadline, "the preferred leaders lead", have_returned, pause=0.5)
        self.wait_delivered(self.setup.deadline)

    def recover(self) -> None:
        """Lets an unfinished operation end without traffic, so that the next step starts from a healthy cluster."""
        self.set_rate(0)
        self.cluster.start(*(node for node in self.cluster.nodes if not node.broker.alive()))
        self.trim()
        self.cluster.wait_reassigned()
        self.cluster.wait_healthy()

    def trim(self) -> None:
        """Stands in for retention, which on disks this small would delete much of a log during its copy."""
        for application in self.applications:
            start = min(application.positions) - self.retained // PARTITIONS
            if start > application.log_start:
                application.log_start = start
                for partition in range(PARTITIONS):
                    self.cluster.logctl(f"topic trim {application.topic} -p {partition} --before {start} --yes")
        time.sleep(2)  # two retention checks

    def verify(self, steps: Sequence[StepResult]) -> list[str]:
        """Charges each bad record to the step in which it was due, or else to the first."""
        found: dict[str, list[int]] = collections.defaultdict(list)
        for application in self.applications:
            for number, anomaly in sorted(application.history.anomalies().items()):
                found[f"{application.topic}: " + re.sub(r"\d+", "N", anomaly)].append(number)
                next((step for step in reversed(steps) if step.start <= application.history.due[number]), steps[0]).bad_records += 1
        return [f"{what}: {len(numbers)} records, from number {numbers[0]}" for what, numbers in found.items()]

    def write_timeline(self) -> None:
        due, to_utc = self.applications[0].history.due, time.time() - time.monotonic()
        with open(self.setup.scratch / "waits.tsv", "w") as file:
            print("UTC", *self.setup.topics, sep="\t", file=file)
            for second in range(int(due[0] + to_utc), int(due[-1] + to_utc)):
                waits = (application.history.latencies(second - to_utc, second + 1 - to_utc, due[-1]) for application in self.applications)
                print(time.strftime("%H:%M:%S", time.gmtime(second)), *(round(max(each, default=0) * 1000) for each in waits), sep="\t", file=file)

    def set_rate(self, rate: float) -> None:
        for application in self.applications:
            application.writer.rate = rate

    def wait_delivered(self, seconds: float) -> None:
        for application in self.applications:
            application.wait_delivered(seconds)

    def latencies(self, start: float, end: float) -> list[float]:
        return [latency for application in self.applications for latency in application.history.latencies(start, end, time.monotonic())]
