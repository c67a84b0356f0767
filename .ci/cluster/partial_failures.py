"""Scenarios in which a broker keeps running but cannot do its work. Clients with librdkafka's default timeouts must make progress meanwhile.

Imported by `scenarios`.
"""

import time
from collections.abc import Callable
from typing import Any

import faults
import recovery
from catalogue import scenario
from day import Day
from harness.report import DEADLINE, until
from harness.wire import METADATA, Connection, array, string
from network import both_ways
from processes import Node
from two_replicas import own_disks, wait_replicated
from workload import OFFSETS_TOPIC, TOPIC

# Below librdkafka's request timeout of 30 s: the brokers must send clients on, not leave them to time out.
PROGRESS_WITHIN = 25
# Longer than a preferred leader waits to get its partitions back, which a faulty broker must not.
FAULT_SECONDS = 25
OVERLOAD_LOOPS_PER_CORE, OVERLOAD_SECONDS, OVERLOAD_LIMIT_SECONDS = 16, 12, 20


def stock_scenario(**options: Any) -> Callable[[Callable[[Day], None]], None]:
    """Registers a scenario with stock clients, for three replicas and for two with a witness."""
    def register(fault: Callable[[Day], None]) -> None:
        scenario(brokers=(2, 3), stock=True, **options)(fault)
    return register


def node_ids(day: Day) -> dict[Node, int]:
    return {broker: recovery.node_ids(day, [broker]).pop() for broker in day.brokers}


def controller(day: Day, nodes: dict[Node, int]) -> Node:
    """The broker that leads the metadata quorum. A witness that leads it is restarted."""
    def find() -> list[Node]:
        quorum = day.logctl("cluster", "quorum")
        found = [broker for broker, node in nodes.items() if node == quorum["leader"]]
        if not found:
            for witness in day.cluster.witnesses:
                witness.stop()
                day.restart(witness)
                wait_replicated(day)
        return found
    leaders: list[Node] = until(DEADLINE, "a broker is the controller", find, pause=0.2)
    return leaders[0]


def prefer_leaders(day: Day, choose: Callable[[str, int], int]) -> None:
    """Makes node `choose(topic, index)` the preferred leader of each partition, and waits until it leads."""
    def done() -> bool:
        settled = True
        for partition in recovery.partitions(day):
            name, node = f"{partition['topic']}/{partition['partition']}", choose(partition["topic"], partition["partition"])
            if partition["target"][0] != node:
                replicas = sorted(partition["target"], key=lambda replica: replica != node)
                day.logctl("partition", "move", name, "--to", ",".join(map(str, replicas)), refused=True)
            elif partition["leader"] != node:
                day.logctl("partition", "transfer-leader", name, "--to", str(node), refused=True)
            elif not partition["moving_from"]:
                continue
            settled = False
        return settled
    until(DEADLINE, "the chosen brokers lead", done, pause=0.2)


def assert_progress(day: Day, seconds: float = 0, within: float = PROGRESS_WITHIN) -> None:
    """Every producer writes, every consumer reads and the group commits a new record in every partition; repeatedly for `seconds`."""
    def round_trip() -> float:
        mark, began = day.workload.mark(), time.monotonic()
        until(within, lambda: f"progress of these clients and partitions: {day.workload.behind(mark)}", lambda: not day.workload.behind(mark))
        return time.monotonic() - began
    ends = time.monotonic() + seconds
    longest = round_trip()
    while time.monotonic() < ends:
        longest = max(longest, round_trip())
    day.note(f"all clients make progress; the longest wait was {longest:.1f} s")


def choose_victim(day: Day, is_controller: bool) -> Node:
    """Returns a broker that coordinates the group, leads every second partition and follows the others."""
    wait_replicated(day)
    nodes = node_ids(day)
    leader = controller(day, nodes)
    victim: Node = day.chance.choice([broker for broker in day.brokers if (broker is leader) == is_controller])
    others = [node for broker, node in nodes.items() if broker is not victim]
    prefer_leaders(day, lambda topic, index: nodes[victim] if topic == OFFSETS_TOPIC or index % 2 == 0 else others[index // 2 % len(others)])
    wait_replicated(day)
    assert_progress(day, within=DEADLINE)
    assert controller(day, nodes) is leader, "the controller changed before any fault"
    return victim


def assert_survives(day: Day, victim: Node) -> None:
    """Clients make progress for as long as the fault lasts, and the metadata takes a write."""
    assert_progress(day, FAULT_SECONDS)
    asked = next(broker for broker in day.brokers if broker is not victim)
    write = ("cluster", "config", "set", "num.partitions=2", "--brokers", asked.address("kafka"))
    until(PROGRESS_WITHIN, "the metadata takes a write", lambda: day.logctl(*write, refused=True, asked=asked), pause=0.5)


def leaders_and_epochs(broker: Node) -> dict[int, tuple[int, int]]:
    """Each partition's leader and leader epoch in this broker's Metadata response."""
    def partition() -> tuple[int, tuple[int, int]]:
        _, index, leader, epoch = (r.number(form) for form in "hiii")
        for _ in ("replicas", "isr", "offline"):
            r.array(lambda: r.number("i"))
        return index, (leader, epoch)
    with Connection(broker.port, host=broker.host) as connection:
        r = connection.call_raw(METADATA, 7, array([string(TOPIC)]) + b"\0")
    r.number("i"), r.array(lambda: (r.number("i"), r.string(), r.number("i"), r.string())), r.string(), r.number("i")
    [(*_, partitions)] = r.array(lambda: (r.number("h"), r.string(), r.number("b"), r.array(partition)))
    return dict(partitions)


def assert_same_leaders(day: Day) -> None:
    """librdkafka ignores an older leader epoch, and asks the same broker again. So one stale broker can stall it."""
    named: list[dict[int, tuple[int, int]]] = []

    def agree() -> bool:
        named[:] = map(leaders_and_epochs, day.brokers)
        is_led = min((leader for leader, _ in named[0].values()), default=-1) >= 0
        return is_led and all(leaders == named[0] for leaders in named)
    until(PROGRESS_WITHIN, lambda: f"all brokers name the same leaders and epochs: {named}", agree, pause=0.2)


def assert_recovers(day: Day) -> None:
    day.heal()
    assert_progress(day)
    wait_replicated(day)


# --- networks --------------------------------------------------------------------------------------------------


@stock_scenario(network=True)
def leader_isolated(day: Day) -> None:
    """A leader is cut off from all other nodes, but not from clients: it must send them on."""
    victim = choose_victim(day, is_controller=False)
    day.note(f"cut: {victim.name} from the other nodes")
    day.network.cut(both_ways(victim.index, [node.index for node in day.nodes if node is not victim]))
    assert_survives(day, victim)
    assert_recovers(day)


def block_outbound(day: Day, victim: Node, peers: list[Node]) -> None:
    peers = [peer for peer in peers if peer is not victim]
    day.note(f"{victim.name} cannot connect to {', '.join(peer.name for peer in peers)}")
    day.network.block_connections({(victim.index, peer.index) for peer in peers})
    assert_survives(day, victim)
    assert_same_leaders(day)
    assert_recovers(day)


@stock_scenario(network=True)
def leader_outbound_blocked(day: Day) -> None:
    """A leader's connections to all other nodes stop working, while theirs to it work."""
    block_outbound(day, choose_victim(day, is_controller=False), day.nodes)


@stock_scenario(network=True)
def controller_outbound_blocked(day: Day) -> None:
    """The controller's connections to the other replicas stop working. It still reaches a witness."""
    block_outbound(day, choose_victim(day, is_controller=True), day.brokers)


# --- disks -----------------------------------------------------------------------------------------------------


def hang_disk(day: Day, victim: Node) -> None:
    def gave_way() -> bool:
        topics = asked.try_metadata([TOPIC, OFFSETS_TOPIC])["topics"]
        leaders = {partition["leader"] for topic in topics.values() for partition in topic["partitions"]}
        return bool(leaders) and leaders.isdisjoint({node, -1})
    asked, node = next(broker for broker in day.brokers if broker is not victim), node_ids(day)[victim]
    with faults.hung_disk(victim):
        day.note(f"{victim.name}'s disk hangs")
        # Two followers can commit without their leader's disk until its memory is used up, so progress alone proves little.
        until(PROGRESS_WITHIN, f"other brokers lead the partitions of {victim.name}", gave_way, pause=0.2)
        day.note(f"{victim.name} leads nothing")
        assert_survives(day, victim)
        assert gave_way(), f"{victim.name} leads again, or a partition has no leader"
    day.note(f"{victim.name}'s disk works again")
    assert_recovers(day)


@stock_scenario(prepare=own_disks)
def leader_disk_hangs(day: Day) -> None:
    """The disk of a broker that leads some partitions and follows others completes no write."""
    hang_disk(day, choose_victim(day, is_controller=False))


@stock_scenario(prepare=own_disks)
def controller_disk_hangs(day: Day) -> None:
    """The controller's disk completes no write."""
    hang_disk(day, choose_victim(day, is_controller=True))


# --- CPU -------------------------------------------------------------------------------------------------------


@stock_scenario()
def cpu_overload(day: Day) -> None:
    """Busy loops take most of the CPU from brokers and clients: the cluster may be slow, but not unavailable."""
    wait_replicated(day)
    assert_progress(day, within=DEADLINE)
    day.note(f"{OVERLOAD_LOOPS_PER_CORE} busy loops per core")
    with faults.busy_loops(OVERLOAD_LOOPS_PER_CORE, OVERLOAD_LIMIT_SECONDS):
        assert_progress(day, OVERLOAD_SECONDS)
    assert_recovers(day)
