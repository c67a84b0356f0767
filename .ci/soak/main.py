"""Churns producers, transactional ids, groups, topics, connections and segments, and checks that the brokers' resource use levels off.

Each cycle does a fixed amount of work, waits until its state has expired, and only then measures. So a loaded machine takes longer,
but measures the same state. The third broker is then killed and restarted. The other two never are, so they keep what they leak.
All samples are written to samples.jsonl in the scratch directory.
"""

import collections
import contextlib
import json
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kafka.protocol import admin

from harness import driver
from harness.broker import Cluster
from harness.ports import free_port
from harness.report import DEADLINE, Report, until
from soak import measure
from soak.churn import EXPIRATION_MS, REQUEST_TIMEOUT_MS, SEGMENT_BYTES, WORKLOADS, cycle_in
from soak.client import Client, Retry
from soak.growth import SAMPLES_MIN, Thirds
from soak.limits import MEMORY_BYTES, LimitedBroker, PeakMemory, memory_cgroup
from soak.records import ExpectedRecords

CYCLE_SECONDS, CHURN_SECONDS = 20, 10
# Offsets are retained for at least a minute, so the groups and metric series of so many cycles may still exist.
RECENT_CYCLES = 5
INTERNAL_TOPICS = ("__consumer_offsets", "__transaction_state", "__share_group_state")
GROUP_NOT_FOUND, ELECTION_NOT_NEEDED = 69, 84
SETTINGS = {
    "kafka.producer_id_expiration_ms": EXPIRATION_MS,
    "transactions.id_expiration_ms": EXPIRATION_MS,
    "group.offsets_retention_minutes": 1,
    "group.initial_rebalance_delay_ms": 0,
    "group.min_session_timeout_ms": EXPIRATION_MS,
    **{f"{kind}{bound}session_timeout_ms": EXPIRATION_MS for kind in ("group.consumer_", "share.") for bound in ("", "min_")},
    **{f"{kind}{bound}heartbeat_interval_ms": 500 for kind in ("group.consumer_", "share.") for bound in ("", "min_")},
    "topics.offsets_partitions": 3,
    "topics.transactions_partitions": 3,
    "limits.fetch_sessions": 20,
    "storage.wal_budget_bytes": measure.WAL_BUDGET_KIB << 10,
    "storage.wal_file_bytes": 1 << 20,
    "storage.checkpoint_interval_ms": 2000,
    "storage.retention_check_interval_ms": 1000,
    "storage.compaction_check_interval_ms": 1000,
    "kafka_names.log_cleaner_delete_retention_ms": EXPIRATION_MS,
    "kafka_names.log_cleaner_min_cleanable_ratio": 0.01,
}
# jemalloc returns freed pages at once, so that anonymous memory follows the live heap.
ALLOCATOR = {"_RJEM_MALLOC_CONF": "narenas:1,tcache:false,dirty_decay_ms:0,muzzy_decay_ms:0"}


def is_recent(text: str, cycle: int) -> bool:
    made_in = cycle_in(text)
    return made_in is not None and cycle - made_in < RECENT_CYCLES


class Soak:
    def __init__(self, logd: str, scratch: Path) -> None:
        environment = {f"LOGD_{key.upper().replace('.', '__')}": str(value) for key, value in SETTINGS.items()} | ALLOCATOR
        seeds = [free_port() for _ in range(3)]
        self.brokers = [LimitedBroker(logd, scratch, environment, rpc, free_port(), seeds, auto_create=False, name=f"broker-{letter}")
                        for letter, rpc in zip("abc", seeds, strict=True)]
        self.restarted = self.brokers[-1]
        self.cluster, ports = Cluster(brokers=self.brokers), [broker.port for broker in self.brokers]
        self.client, self.expected, self.report = Client(ports), ExpectedRecords(), Report()
        self.workloads = [workload(ports, self.expected) for workload in WORKLOADS]
        self.samples: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
        self.samples_path = scratch / "samples.jsonl"
        self.unexpired: set[str] = set()  # reported already, and no longer waited for

    def prepare(self) -> None:
        self.cluster.start()
        until(DEADLINE, "the brokers know each other", lambda: all(len(broker.metadata([])["brokers"]) == 3 for broker in self.brokers))
        for workload in self.workloads:
            workload.prepare()

    def run_cycle(self, cycle: int) -> None:
        with ThreadPoolExecutor(len(self.workloads)) as pool:
            list(pool.map(lambda workload: workload.run(cycle, CHURN_SECONDS), self.workloads))
        if cycle == 0:
            self.client.retrying(self.shrink_internal_segments)
        self.wait_for_expiration(cycle)
        self.expected.verify(self.cluster.bootstrap)
        for broker in self.brokers:
            metrics = measure.scrape(broker)
            sample = measure.process_use(broker) | measure.disk_use(broker.data)
            ranked = {series for series in metrics if series.startswith(measure.RANKED_METRICS)}
            sample["ranked series"] = len(ranked)
            sample["metric series"] = sum(not is_recent(series, cycle) for series in metrics.keys() - ranked)
            if "logd_runtime_tasks" in metrics:  # without it, the verdict fails for lack of samples
                sample["tasks"] = metrics["logd_runtime_tasks"]
            self.record(cycle, broker, sample)
        self.restarted.assert_alive()
        self.record(cycle, self.restarted, measure.restart(self.restarted))
        self.client.retrying(self.restore_leaders)
        for workload in self.workloads:
            workload.client.disconnect(self.restarted.port)

    def record(self, cycle: int, broker: LimitedBroker, sample: dict[str, float]) -> None:
        for quantity, value in sample.items():
            self.samples[broker.name, quantity].append(value)
        with self.samples_path.open("a") as file:
            print(json.dumps({"cycle": cycle, "broker": broker.name, **sample}), file=file)

    def shrink_internal_segments(self) -> None:
        topic_resource, set_operation = 2, 0
        changes = [(topic_resource, topic, [("segment.bytes", set_operation, str(SEGMENT_BYTES))]) for topic in INTERNAL_TOPICS]
        self.client.call(self.client.any_broker(), admin.IncrementalAlterConfigsRequest[0](changes, False))

    def restore_leaders(self) -> None:
        """Every cycle starts with the same leaders, and all replicas in sync."""
        self.client.call(self.brokers[0].port, admin.ElectLeadersRequest[1](0, None, REQUEST_TIMEOUT_MS), accept=[ELECTION_NOT_NEEDED])
        for broker in self.brokers:
            for name, topic in broker.metadata(None)["topics"].items():
                for partition in topic["partitions"]:
                    if partition["leader"] != partition["replicas"][0] or len(partition["isr"]) < 3:
                        raise Retry(f"{broker.name} describes {name} as {partition}")

    def leftovers(self, cycle: int) -> dict[str, int]:
        """Counts what has yet to expire, and deletes the groups that are meant to be deleted."""
        left: collections.Counter[str] = collections.Counter()
        for broker in self.brokers:
            groups = self.client.call(broker.port, admin.ListGroupsRequest[4]([])).groups
            left["groups with members"] += sum(group.group_state != "Empty" for group in groups)
            left["old groups"] += sum(cycle_in(group.group_id) is not None and not is_recent(group.group_id, cycle) for group in groups)
            for name in (group.group_id for group in groups if group.group_id.startswith("deleted") and group.group_state == "Empty"):
                self.client.call(self.client.coordinator(name), admin.DeleteGroupsRequest[1]([name]), accept=[GROUP_NOT_FOUND])
            left["transactional ids"] += len(self.client.call(broker.port, admin.ListTransactionsRequest[0]([], [])).transaction_states)
            metrics = measure.scrape(broker)
            left["producers"] += int(metrics["logd_producers"])
            left["share sessions"] += int(metrics.get("logd_share_sessions", 0))
            left["connections"] += max(0, int(metrics["logd_kafka_connections"]) - len(self.workloads) - 1)
            left["replicas of deleted topics"] += abs(int(metrics["logd_partitions"] - metrics["logd_cluster_partitions"]))
        return {kind: count for kind, count in left.items() if count and kind not in self.unexpired}

    def wait_for_expiration(self, cycle: int) -> None:
        deadline = time.monotonic() + DEADLINE
        while left := self.client.retrying(self.leftovers, cycle):
            if time.monotonic() > deadline:
                self.unexpired.update(left)
                with self.report.test(f"the state of cycle {cycle} expires"):
                    raise AssertionError(f"after {DEADLINE} s the brokers still have {left}")
            time.sleep(0.5)

    def judge(self) -> None:
        scopes = (measure.PROCESS, self.brokers[:-1]), (measure.STORED, self.brokers), (measure.RESTART, [self.restarted])
        for quantity, tolerance, brokers in ((*item, brokers) for quantities, brokers in scopes for item in quantities.items()):
            with self.report.test(f"{quantity}: level"):
                thirds = {broker.name: Thirds.of(self.samples[broker.name, quantity]) for broker in brokers}
                lines = {name: f"{name} {of.middle:.0f} -> {of.last:.0f} (limit {of.limit(tolerance):.0f})" for name, of in thirds.items()}
                print(f"     {quantity}: {', '.join(lines.values())}")
                growing = [lines[name] for name, of in thirds.items() if not of.is_level(tolerance)]
                assert not growing, f"grows from the middle to the last third: {', '.join(growing)}; see {self.samples_path}"
        elapsed = Thirds.of(self.samples[self.restarted.name, "restart ms"])
        print(f"     restart ms, not judged: {elapsed.middle:.0f} -> {elapsed.last:.0f}")
        for quantity, ceiling in measure.CEILINGS.items():
            most = max(max(self.samples[broker.name, quantity]) for broker in self.brokers)
            with self.report.test(f"{quantity}: {most:.0f} is within {ceiling}"):
                assert most <= ceiling, f"see {self.samples_path}"

    def run(self, cycles: int) -> None:
        self.prepare()
        peak = PeakMemory(self.brokers)
        peak.start()
        for cycle in range(cycles):
            end = time.monotonic() + CYCLE_SECONDS
            self.run_cycle(cycle)
            assert peak.bytes <= MEMORY_BYTES, f"a broker had {peak.bytes} bytes of anonymous memory"
            if cycle % 3 == 2:
                print(f"     cycle {cycle + 1} of {cycles}: heap KiB", *(f"{self.samples[broker.name, 'heap KiB'][-1]:.0f}" for broker in self.brokers))
            time.sleep(max(0, end - time.monotonic()))
        self.expected.verify(self.cluster.bootstrap)
        peak.stop()
        print("     steps:", ", ".join(f"{type(workload).__name__} {workload.steps * cycles}" for workload in self.workloads))
        print(f"     {self.expected.verified} reads of acknowledged records; peak anonymous memory {peak.bytes / 1e6:.0f} MB")
        self.judge()


def main() -> None:
    parser = driver.parser(__doc__)
    parser.add_argument("--minutes", type=int, default=30, help="on an idle machine; a shorter run finds only faster growth")
    options = driver.parse(parser)
    cycles = options.minutes * 60 // CYCLE_SECONDS
    if cycles < SAMPLES_MIN:
        parser.error(f"--minutes must be at least {SAMPLES_MIN * CYCLE_SECONDS // 60}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the cgroups are removed
    soak = Soak(options.logd, options.scratch)
    with contextlib.ExitStack() as cleanup:
        try:
            for broker in soak.brokers:
                broker.cgroup = cleanup.enter_context(memory_cgroup(broker.name))
            print(f"     a cgroup limits each broker to {MEMORY_BYTES / 1e6:.0f} MB, including its page cache")
        except OSError as error:
            print(f"     no cgroup ({error}): the limit of {MEMORY_BYTES / 1e6:.0f} MB is enforced by measuring anonymous memory")
        cleanup.callback(soak.cluster.kill)
        with soak.report.test(f"{cycles} cycles run within the memory limit, and acknowledged records stay readable"):
            soak.run(cycles)
        with soak.report.test("no broker has panicked, exited or been killed for its memory"):
            soak.cluster.assert_no_panic()
            for broker in soak.brokers:
                broker.assert_alive()
    soak.report.finish()


if __name__ == "__main__":
    main()
