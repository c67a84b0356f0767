"""Failover with two replicas: seconds from the failure of a broker until the other leads, and accepts records for, all partitions.

logd runs as two brokers and a witness. Apache Kafka runs with its defaults as two brokers that are also controllers, and a third
controller. The failing broker leads half of the partitions; the brokers take turns.
"""

import argparse
import contextlib
import os
import signal
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic

from harness.broker import Kafka
from harness.ports import HOST, free_port
from harness.report import DEADLINE, until
from harness.two_brokers import TwoBrokers
from harness.wire import PRODUCE, Connection, array, batch, string

TOPIC = "failover"
FAULTS = {"kill -9": signal.SIGKILL, "SIGSTOP": signal.SIGSTOP}
POLL_SECONDS = 0.02
ELECT_LEADERS = 43


class KafkaNode(Kafka):
    """One of three KRaft controllers; the first two are also brokers."""

    def __init__(self, jars: str, scratch: str, node: int, controller_ports: list[int]) -> None:
        super().__init__(jars, scratch)
        self.node, self.controller_ports = node, controller_ports

    def command(self) -> list[str]:
        controller = f"CONTROLLER://{HOST}:{self.controller_ports[self.node]}"
        is_broker = self.node < 2
        settings = {
            "node.id": self.node,
            "process.roles": "broker,controller" if is_broker else "controller",
            "listeners": f"PLAINTEXT://{HOST}:{self.port},{controller}" if is_broker else controller,
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{node}@{HOST}:{port}" for node, port in enumerate(self.controller_ports)),
            "log.dirs": self.data,
        }
        config = self.home / "server.properties"
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        java = ["java", "-Xmx1g", "-cp", self.jars]
        if not self.data.exists():
            subprocess.run([*java, "kafka.tools.StorageTool", "format", "-t", "bG9nZC1jaS10ZXN0LTAwMQ", "-c", str(config)], check=True, capture_output=True)
        return [*java, "kafka.Kafka", str(config)]


@contextlib.contextmanager
def running(system: str, options: argparse.Namespace) -> Iterator[list[Any]]:
    """Yields the two brokers that hold partitions."""
    nodes: list[Any] = []
    try:
        if system == "logd":
            cluster = TwoBrokers(options.logd, options.scratch)
            nodes = cluster.nodes
            cluster.start()
        else:
            ports = [free_port() for _ in range(3)]
            nodes = [KafkaNode(f"{options.tools}/java", options.scratch, node, ports) for node in range(3)]
            for node in nodes:
                node.start(wait=False)
            for node in nodes[:2]:
                node.wait_ready()
        yield nodes[:2]
    finally:
        for node in nodes:
            node.discard()


def describe(connection: Connection, broker: Any) -> tuple[int | None, list[dict[str, Any]]]:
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


def settle(brokers: list[Any], count: int) -> None:
    """Until both replicas are in sync, the preferred ones lead, and each partition has accepted a record."""
    for broker in brokers:
        with Connection(broker.port, timeout=60) as connection:
            def balanced(connection: Connection = connection, broker: Any = broker) -> bool:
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


def measure(victim: Any, survivor: Any, fault: signal.Signals, count: int) -> tuple[float, float]:
    """Seconds until the survivor's Metadata names it as the leader of all partitions, and until all have accepted a record."""
    with Connection(survivor.port, timeout=60) as connection:
        def leads_all() -> bool:
            node, partitions = describe(connection, survivor)
            return sum(p["leader"] == node for p in partitions) == count
        began = time.monotonic()
        victim.process.send_signal(fault)
        until(DEADLINE, "the survivor leads all partitions", leads_all, pause=POLL_SECONDS)
        led = time.monotonic() - began
        write(connection, set(range(count)))
        written = time.monotonic() - began
    if fault == signal.SIGSTOP:
        victim.process.send_signal(signal.SIGCONT)
    else:
        victim.process.wait()
        victim.start()
    return led, written


def benchmark(system: str, options: argparse.Namespace) -> None:
    with running(system, options) as brokers:
        admin = AdminClient({"bootstrap.servers": ",".join(broker.bootstrap for broker in brokers), "log_level": 0})
        until(DEADLINE, "both brokers are registered", lambda: len(admin.list_topics(timeout=10).brokers) == 2, pause=0.5)
        admin.create_topics([NewTopic(TOPIC, options.partitions, 2)], request_timeout=DEADLINE, operation_timeout=DEADLINE)[TOPIC].result()
        for name, fault in FAULTS.items():
            rounds = []
            for _ in range(options.rounds):
                settle(brokers, options.partitions)
                rounds.append(measure(brokers[0], brokers[1], fault, options.partitions))
                brokers.reverse()
            cells = [f"{statistics.median(times):.2f} ({min(times):.2f} to {max(times):.2f})" for times in zip(*rounds, strict=True)]
            print(f"| {name} | {system} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", type=os.path.abspath, help="measure this logd binary; logctl is beside it")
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
    print("| Fault | Cluster | All led s | All written s |\n|---|---|---|---|", flush=True)
    for system in systems:
        benchmark(system, options)


if __name__ == "__main__":
    main()
