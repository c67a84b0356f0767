"""The procedures of docs/operating.md, docs/runbooks.md and docs/zones.md. Each returns the copy that it caused."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from drill.applications import Application
from drill.copies import CopyMeter, Partition, log_ends
from drill.deployment import RACKS, Deployment, Node
from drill.figures import Copy
from harness.report import until

OUTAGE_SECONDS, RACK_OUTAGE_SECONDS = 35, 25


def bring_back(cluster: Deployment, applications: Sequence[Application], nodes: Sequence[Node], ends: dict[Partition, int]) -> Copy:
    meter = CopyMeter(cluster, applications, dict.fromkeys(nodes, ends))
    cluster.start(*nodes)
    meter.start_clock()
    copy = meter.finish()
    cluster.wait_healthy()
    return copy


def rolling_restart(cluster: Deployment, _applications: Sequence[Application], nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.stop()
        cluster.start(node)
        cluster.wait_healthy()


def outage(cluster: Deployment, applications: Sequence[Application], nodes: Sequence[Node]) -> Copy:
    node = nodes[1]
    try:
        cluster.logctl(f"node drain {node.id} --watch")
        ends = log_ends(applications)
        node.stop()
        time.sleep(OUTAGE_SECONDS)
        return bring_back(cluster, applications, [node], ends)
    finally:
        cluster.logctl(f"node resume {node.id}")


def replace_disk(cluster: Deployment, applications: Sequence[Application], nodes: Sequence[Node]) -> Copy:
    node = nodes[1]
    node.stop()
    cluster.attach_empty_volume(node)
    return bring_back(cluster, applications, [node], {})


def grow(cluster: Deployment, applications: Sequence[Application], nodes: Sequence[Node]) -> Copy:
    cluster.add(nodes[0].rack)
    meter = CopyMeter(cluster, applications)
    cluster.logctl("cluster rebalance run")
    copy = meter.finish()
    cluster.wait_reassigned()
    cluster.wait_healthy()
    return copy


def decommission(cluster: Deployment, applications: Sequence[Application], nodes: Sequence[Node]) -> Copy:
    node = nodes[1]
    if len(cluster.nodes) == len(RACKS):  # one disk cannot hold a rack's data
        cluster.add(node.rack)
    meter = CopyMeter(cluster, applications)
    cluster.logctl(f"node decommission {node.id}")
    cluster.nodes.remove(node)
    cluster.removed.append(node)
    copy = meter.finish(leaving=node)
    until(cluster.setup.deadline, "the decommissioned broker has exited", lambda: not node.broker.alive())
    node.stop()
    cluster.wait_healthy()
    return copy


def lose_rack(cluster: Deployment, applications: Sequence[Application], nodes: Sequence[Node]) -> Copy:
    ends = log_ends(applications)
    for node in nodes:
        node.kill()
    time.sleep(RACK_OUTAGE_SECONDS)
    for application in applications:
        application.wait_delivered(cluster.setup.deadline)
    return bring_back(cluster, applications, nodes, ends)


@dataclass(frozen=True)
class Step:
    procedure: Callable[[Deployment, Sequence[Application], Sequence[Node]], Copy | None]
    rack: str | None  # the procedure gets this rack's brokers, or all
    planned: bool = True


STEPS = {
    "restart": Step(rolling_restart, None),
    "outage": Step(outage, "b"),
    "disk": Step(replace_disk, "c"),
    "growth": Step(grow, "a"),
    "decommission": Step(decommission, "a"),
    "rack": Step(lose_rack, "b", planned=False),
}
