"""Failover with two replicas: seconds from the failure of a broker until the other leads, and accepts records for, all partitions.

Each round has a new cluster from `logd-bench launch --witness`, so Kafka is not warm. The failing broker leads half of the partitions.
"""

import argparse
import os
import shutil
import signal
import statistics
import struct
import tempfile
import time
from collections.abc import Sequence
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic

from harness.driver import ROOT
from harness.report import DEADLINE, until
from harness.wire import PRODUCE, Connection, array, batch, string
from launcher import LaunchedBroker, launch

TOPIC = "failover"
FAULTS = {"kill -9": signal.SIGKILL, "SIGSTOP": signal.SIGSTOP}
POLL_SECONDS = 0.02
ELECT_LEADERS = 43


def describe(connection: Connection, broker: LaunchedBroker) -> tuple[int | None, list[dict[str, Any]]]:
    """The id of the connected broker, and the topic's partitions."""
    metadata = connection.metadata([TOPIC])
    return next((node for node, _, port, _ in metadata["brokers"] if port == broker.port), None), metadata["topics"][TOPIC]["partitions"]


def write(connection: Connection, partitions: set[int]) -> None:
    """Writes one record with acks=all to each partition, and repeats those that are refused."""
    record, left = batch([b"x" * 100], timestamp=int(time.time() * 1000)), set(partitions)

    def attempt() -> bool:
        batches = array([struct.pack(">ii", partition, len(record)) + record for partition in sorted(left)])
        response = connection.call_raw(PRODUCE, 7, string(None) + struct.pack(">hi", -1, 30_000) + array([string(TOPIC) + batches]))
        [(_, results)] = response.array(lambda: (response.string(), response.array(lambda: struct.unpack(">ihqqq", response.take(30)))))
        left.difference_update(partition for partition, code, *_ in results if code == 0)
        return not left
    until(DEADLINE, lambda: f"{len(left)} more partitions accept a record", attempt, pause=POLL_SECONDS)


def settle(brokers: Sequence[LaunchedBroker], count: int) -> None:
    """Until both replicas are in sync, the preferred ones lead, and each partition has accepted a record."""
    for broker in brokers:
        with Connection(broker.port, timeout=60) as connection:
            def balanced(connection: Connection = connection, broker: LaunchedBroker = broker) -> bool:
                partitions = describe(connection, broker)[1]
                if len(partitions) != count or any(len(p["isr"]) != 2 for p in partitions):
                    return False
                if all(p["leader"] == p["replicas"][0] for p in partitions):
                    return True
                # The preferred leaders of all partitions.
                connection.call_raw(ELECT_LEADERS, 1, struct.pack(">bii", 0, -1, 30_000))
                return False
            until(DEADLINE, "all replicas are in sync and the preferred ones lead", balanced, pause=0.5)
            node, partitions = describe(connection, broker)
            write(connection, {p["index"] for p in partitions if p["leader"] == node})
    # Lets the work that the elections caused finish.
    time.sleep(2)


def measure(victim: LaunchedBroker, survivor: LaunchedBroker, fault: signal.Signals, count: int) -> tuple[float, float]:
    """Seconds until the survivor's Metadata names it as the leader of all partitions, and until all have accepted a record."""
    with Connection(survivor.port, timeout=60) as connection:
        def leads_all() -> bool:
            node, partitions = describe(connection, survivor)
            return sum(p["leader"] == node for p in partitions) == count
        began = time.monotonic()
        os.kill(victim.pid, fault)
        until(DEADLINE, "the survivor leads all partitions", leads_all, pause=POLL_SECONDS)
        led = time.monotonic() - began
        write(connection, set(range(count)))
        written = time.monotonic() - began
    return led, written


def run_round(system: str, fault: signal.Signals, victim: int, options: argparse.Namespace) -> tuple[float, float]:
    flags = [f"--system=logd:{options.logd}"] if system == "logd" else ["--system=kafka", f"--kafka-home={options.tools}/newest/java"]
    with launch("--witness", *flags, f"--data-dir={options.scratch}", f"--out={options.scratch}/failover", program=options.bench) as [cluster]:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        admin.create_topics([NewTopic(TOPIC, options.partitions, 2)], request_timeout=DEADLINE, operation_timeout=DEADLINE)[TOPIC].result()
        settle(cluster.brokers, options.partitions)
        return measure(cluster.brokers[victim], cluster.brokers[1 - victim], fault, options.partitions)


def benchmark(system: str, options: argparse.Namespace) -> None:
    for name, fault in FAULTS.items():
        rounds = [run_round(system, fault, number % 2, options) for number in range(options.rounds)]
        cells = [f"{statistics.median(times):.2f} ({min(times):.2f} to {max(times):.2f})" for times in zip(*rounds, strict=True)]
        print(f"| {name} | {system} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", type=os.path.abspath, help="measure this logd binary")
    parser.add_argument("--tools", help="measure Apache Kafka from the folder that .ci/install printed")
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3, help="of each fault; the median and the range are reported")
    parser.add_argument("--scratch", default=tempfile.gettempdir(), help="where data and logs go")
    options = parser.parse_args()
    systems = [system for system, wanted in (("logd", options.logd), ("kafka", options.tools)) if wanted]
    if not systems:
        parser.error("pass --logd, --tools or both")
    if options.partitions < 2 or options.rounds < 1:
        parser.error("it takes at least two partitions and one round")
    directories = [os.path.dirname(options.logd or ""), f"{ROOT}/target/release", *os.get_exec_path()]
    options.bench = shutil.which("logd-bench", path=os.pathsep.join(filter(None, directories)))
    if not options.bench:
        parser.error("logd-bench is neither beside --logd nor on PATH; run `cargo build --release --workspace`")
    print("| Fault | Cluster | All led s | All written s |\n|---|---|---|---|", flush=True)
    for system in systems:
        benchmark(system, options)


if __name__ == "__main__":
    main()
