"""Measures a copy of the applications' topics, without relying on the brokers' definition of in sync."""

import time
from collections.abc import Sequence
from typing import Any

from drill.applications import Application
from drill.deployment import Deployment, Node
from drill.figures import Copy, Receiver
from drill.records import RECORD_BYTES
from harness.report import until

Partition = tuple[str, int]
IN_FLIGHT_ENTRIES = 10  # less than half a second of a partition's traffic


def partitions(cluster: Deployment) -> dict[Partition, Any]:
    return {(state["topic"], state["partition"]): state for state in cluster.query("partition list")["partitions"] if state["topic"] in cluster.setup.topics}


def first_stored_offset(node: Node, topic_id: str, index: int) -> int:
    """Below the log start, because a trim frees only whole segments."""
    directory = node.volume.mountpoint / "data" / "logs" / f"{topic_id.replace('-', '')}-{index}"
    return min(int(segment.name.partition(".")[0]) for segment in directory.glob("*.log"))


def log_ends(applications: Sequence[Application]) -> dict[Partition, int]:
    return {(application.topic, index): end for application in applications for index, end in enumerate(application.log_ends)}


def is_copied(state: Any) -> bool:
    current = {lag["node_id"] for lag in state["lags"] if lag["entries"] is not None and 0 <= lag["entries"] <= IN_FLIGHT_ENTRIES}
    return set(state["target"]) <= current.intersection(state["voters"])


def assigned(states: dict[Partition, Any], node: Node) -> set[Partition]:
    return {partition for partition, state in states.items() if node.id in state["target"]}


class CopyMeter:
    """Create it just before the copy. `returning` has the stopped brokers that will take part, and where their logs end."""

    def __init__(self, cluster: Deployment, applications: Sequence[Application], returning: dict[Node, dict[Partition, int]] | None = None) -> None:
        self.cluster, self.applications, self.returning = cluster, applications, returning or {}
        self.before = partitions(cluster)
        self.topic_ids = {topic: cluster.query(f"topic describe {topic}")[0]["id"] for topic in cluster.setup.topics}
        self.inbound = {node: 0 if node in self.returning else node.inbound_bytes() for node in cluster.nodes}
        self.start_clock()

    def start_clock(self) -> None:
        self.start, self.ends = time.monotonic(), log_ends(self.applications)
        self.written = {node: node.volume.written_bytes() for node in self.cluster.nodes}

    def finish(self, leaving: Node | None = None) -> Copy:
        def copied() -> dict[Partition, Any] | None:
            states = partitions(self.cluster)
            has_begun = self.returning or any(assigned(states, node) != assigned(self.before, node) for node in self.cluster.nodes)
            is_complete = states.keys() == self.ends.keys() and all(map(is_copied, states.values()))
            return states if has_begun and is_complete and not (leaving and assigned(states, leaving)) else None

        after = until(self.cluster.setup.deadline, "the copy has ended", copied, pause=0.3)
        end = time.monotonic()
        receivers = [receiver for node in self.cluster.nodes if (receiver := self.receiver(node, assigned(after, node)))]
        assert receivers, "no broker has only gained records, so the copy cannot be measured"
        return Copy(self.start, end, receivers)

    def receiver(self, node: Node, replicas: set[Partition]) -> Receiver | None:
        earlier, ends = assigned(self.before, node), log_ends(self.applications)
        had = {partition: end for partition, end in self.returning.get(node, self.ends).items() if partition in earlier}
        had |= {(topic, index): first_stored_offset(node, self.topic_ids[topic], index) for topic, index in replicas - had.keys()}
        backlog = sum(self.ends[partition] - had[partition] for partition in replicas)
        if not backlog or earlier - replicas:  # the live traffic of a replica that has left is unknown
            return None
        live = sum(ends[partition] - self.ends[partition] for partition in replicas)
        written = node.volume.written_bytes() - self.written[node]
        return Receiver(backlog * RECORD_BYTES, live * RECORD_BYTES, node.inbound_bytes() - self.inbound[node], written)
