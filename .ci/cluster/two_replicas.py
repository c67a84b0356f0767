"""Scenarios for two brokers and a witness. Besides the usual checks, each asserts when partitions must be available, and when not.

Imported by `scenarios`.
"""

import functools
import json
from collections.abc import Callable
from typing import Any

import faults
import moves
import recovery
from catalogue import scenario
from day import Day
from harness.logctl import Logctl
from harness.report import DEADLINE, until
from network import both_ways
from processes import Node
from workload import OFFSETS_TOPIC, TOPIC

# Shorter than the producers' delivery timeout, so that a slow failover is reported as such.
FAILOVER_WITHIN = 45
# Several times as long as a failover takes.
OFFLINE_SECONDS = 8


def progress(day: Day) -> dict[str, int]:
    """Counters that rise while producers, the consumer group and transactions work."""
    counters = {f"{topic}/{partition}": len(times) for (topic, partition), times in day.workload.acknowledged.items()}
    counters["group"] = len(day.workload.commits)
    if day.bank:
        counters["bank"] = (day.folder / "transfers").read_text().count(" committed\n")
    return counters


def assert_available(day: Day, within: int = FAILOVER_WITHIN) -> None:
    def advance() -> None:
        before = progress(day)

        def stalled() -> list[str]:
            return [name for name, count in progress(day).items() if count <= before[name]]
        until(within, lambda: f"progress of {stalled()}", lambda: not stalled(), pause=0.2)
    # Twice: the first responses may have been sent before the fault.
    advance()
    advance()
    day.note("all clients make progress")


def assert_same_leaders(day: Day) -> None:
    """Every node names the same leaders and coordinators, since a client may keep asking any one of them."""
    def views() -> list[list[int]]:
        topics = [node.try_metadata([TOPIC, OFFSETS_TOPIC])["topics"] for node in day.nodes]
        return [[partition["leader"] for topic in view.values() for partition in topic["partitions"]] for view in topics]

    def agree() -> bool:
        first, *others = views()
        return min(first, default=-1) >= 0 and all(view == first for view in others)
    until(FAILOVER_WITHIN, lambda: f"all nodes name the same leaders: {views()}", agree, pause=0.2)


def assert_single_copy(day: Day, survivor: Node) -> None:
    def is_alone() -> bool:
        return bool(survivor.counted("logd_partitions_single_copy") >= day.workload.partitions)
    assert_available(day)
    until(FAILOVER_WITHIN, f"{survivor.name} reports its partitions on a single copy", is_alone, pause=0.2)
    day.note(f"{survivor.name} leads alone")


def assert_offline(day: Day, asked: Node) -> None:
    """No record is acknowledged, and `logctl topic describe` says why."""
    day.wait(2)
    before = dict(day.workload.highest)
    day.wait(OFFLINE_SECONDS)
    assert day.workload.highest == before, f"records were acknowledged: offsets went from {before} to {day.workload.highest}"
    day.note("all partitions are offline")
    described = Logctl(day.options.logctl, timeout=DEADLINE).run("topic", "describe", TOPIC, "--brokers", asked.address("kafka"), "-o", "json")
    [topic] = json.loads(described.stdout)
    reasons = {replica["partition"]: replica["offline_reason"] for replica in topic["failovers"] if replica["offline_reason"]}
    assert len(reasons) == day.workload.partitions, f"not every offline partition has a reason: {topic['failovers']} {described.stderr}"
    day.note(f"because: {set(reasons.values())}")


def wait_replicated(day: Day) -> None:
    """Until both replicas of every partition vote, have acknowledged new records together, and could take over."""
    day.cluster.wait_ready()
    until(DEADLINE, "the cluster is healthy", lambda: day.logctl("cluster", "health", refused=True), pause=0.5)
    assert_available(day, DEADLINE)
    gauges = ("logd_partitions_single_copy", "logd_partitions_unpaired")
    until(DEADLINE, f"{gauges} are 0", lambda: not any(broker.counted(gauge) for broker in day.brokers for gauge in gauges), pause=0.2)


def failover_scenario(**options: Any) -> Callable[[Callable[[Day], None]], None]:
    """Registers a scenario that begins once all clients work. Internal topics are created on first use, which takes both brokers."""
    def register(fault: Callable[[Day], None]) -> None:
        @functools.wraps(fault)
        def run(day: Day) -> None:
            wait_replicated(day)
            fault(day)
        scenario(brokers=(2,), **options)(run)
    return register


def kill(day: Day, *brokers: Node) -> None:
    """All are paused first, so that none reacts to another's death."""
    day.note(f"kill -9 {' and '.join(broker.name for broker in brokers)}")
    for broker in brokers:
        broker.pause()
    for broker in brokers:
        broker.kill()


def start(day: Day, broker: Node) -> None:
    day.restart(broker)
    until(DEADLINE, f"{broker.name} is ready", broker.ready, pause=0.2)


def in_turn(day: Day) -> list[tuple[Node, Node]]:
    """(failing broker, survivor), for either broker."""
    first, second = day.chance.sample(day.brokers, 2)
    return [(first, second), (second, first)]


# --- one replica fails -----------------------------------------------------------------------------------------


@failover_scenario()
def replica_killed(day: Day) -> None:
    """Either broker is killed in turn, and the other continues alone."""
    for victim, survivor in in_turn(day):
        kill(day, victim)
        assert_single_copy(day, survivor)
        day.restart(victim)
        wait_replicated(day)


@failover_scenario()
def replica_hangs(day: Day) -> None:
    """Either broker hangs in turn, and wakes up after the other has continued alone."""
    for victim, survivor in in_turn(day):
        day.note(f"SIGSTOP {victim.name}")
        victim.pause()
        assert_single_copy(day, survivor)
        day.note(f"SIGCONT {victim.name}")
        victim.resume()
        wait_replicated(day)


def cut_each(day: Day, links: Callable[[int, list[int]], set[tuple[int, int]]]) -> None:
    """Drops the packets on `links(broker, [its partner, the witness])`, for either broker in turn. Clients reach all nodes."""
    witness = day.cluster.witnesses[0].index
    for victim, partner in in_turn(day):
        dropped = links(victim.index, [partner.index, witness])
        day.note(f"cut (from, to): {sorted(dropped)}")
        day.network.cut(dropped)
        if any(witness in link for link in dropped):
            # An isolated broker cannot learn the new leaders, so the nodes' views may differ.
            assert_single_copy(day, partner)
        else:
            assert_available(day)
            assert_same_leaders(day)
        day.wait(5)
        day.network.heal()
        day.note("the network is whole")
        wait_replicated(day)


@failover_scenario(network=True)
def replica_cut_off(day: Day) -> None:
    """Either broker is cut off from its partner and the witness in turn."""
    cut_each(day, both_ways)


@failover_scenario(network=True)
def replicas_cut_apart(day: Day) -> None:
    """The brokers lose each other but reach the witness, so both ask to continue alone."""
    cut_each(day, lambda broker, others: both_ways(broker, others[:1]))


@failover_scenario(network=True)
def replicas_one_way(day: Day) -> None:
    """The link between the brokers fails in one direction."""
    cut_each(day, lambda broker, others: {(broker, others[0])})


@failover_scenario(network=True)
def replica_mute_or_deaf(day: Day) -> None:
    """Either broker reaches no other node, and then no other node reaches it."""
    cut_each(day, lambda broker, others: {(broker, other) for other in others})
    cut_each(day, lambda broker, others: {(other, broker) for other in others})


@failover_scenario()
def replica_flaps(day: Day) -> None:
    """One broker is killed or paused eight times, and returns before, during or after the failover."""
    victim = day.leader()
    for _ in range(8):
        seconds = day.chance.uniform(0, 3)
        if day.chance.random() < 0.5:
            kill(day, victim)
            day.wait(seconds)
            start(day, victim)
        else:
            day.note(f"SIGSTOP {victim.name} for {seconds:.1f} s")
            faults.pause_for(victim, seconds)
        day.wait(day.chance.uniform(0, 2))
    wait_replicated(day)


@failover_scenario()
def restart_with_failover(day: Day) -> None:
    """A rolling restart: clients make progress while each node is stopped."""
    for node in day.nodes:
        day.note(f"SIGTERM {node.name}")
        status = node.stop()
        assert status == 0, f"{node.name} ended with status {status} after SIGTERM"
        assert_available(day)
        day.restart(node)
        wait_replicated(day)


@failover_scenario()
def replica_copies_what_it_missed(day: Day) -> None:
    """A returning replica keeps its segments, and receives no snapshot."""
    victim, survivor = in_turn(day)[0]
    logs = [f"{day.topic_id()}-{partition}" for partition in range(day.workload.partitions)]
    until(DEADLINE, "each partition has sealed segments", lambda: all(len(faults.segments(victim, log)) > 3 for log in logs), pause=0.5)

    def oldest_segments() -> list[tuple[str, int, int]]:
        paths = [faults.segments(victim, log)[0] for log in logs]
        return [(str(path), path.stat().st_ino, path.stat().st_mtime_ns) for path in paths]
    kill(day, victim)
    before = oldest_segments()
    assert_single_copy(day, survivor)
    day.restart(victim)
    wait_replicated(day)
    assert oldest_segments() == before, f"segments were written again: {before} became {oldest_segments()}"
    received = victim.counted('logd_raft_snapshot_files_bytes_total{way="received"}')
    assert received == 0, f"{victim.name} received {received} bytes of snapshots"


# --- two nodes fail --------------------------------------------------------------------------------------------


def lose_both(day: Day) -> tuple[Node, Node]:
    """Kills one broker, and the other after it has acknowledged records alone. Returns them in that order."""
    stale, survivor = in_turn(day)[0]
    kill(day, stale)
    assert_single_copy(day, survivor)
    kill(day, survivor)
    return stale, survivor


@failover_scenario()
def stale_replica_returns_first(day: Day) -> None:
    """Both brokers die in turn. The first to die returns first, and must wait for the other."""
    stale, survivor = lose_both(day)
    start(day, stale)
    assert_offline(day, stale)
    day.restart(survivor)
    wait_replicated(day)


@failover_scenario()
def survivor_returns_first(day: Day) -> None:
    """Both brokers die in turn. The last to die returns first, and continues alone."""
    stale, survivor = lose_both(day)
    start(day, survivor)
    assert_single_copy(day, survivor)
    day.restart(stale)
    wait_replicated(day)


def own_disks(day: Day) -> None:
    for node in day.nodes:
        faults.with_small_disk(node, day.folder, 1000)


@failover_scenario(prepare=own_disks)
def survivor_loses_power(day: Day) -> None:
    """One broker loses power, and then the survivor and the witness, for either broker."""
    for first, survivor in in_turn(day):
        day.note(f"power cut for {first.name}")
        faults.cut_power([first])
        assert_single_copy(day, survivor)
        day.note("power cut for the others")
        faults.cut_power([survivor, *day.cluster.witnesses])
        faults.restore_power(day.nodes)
        for node in day.nodes:
            day.restart(node)
        wait_replicated(day)


@failover_scenario()
def old_image_without_partner(day: Day) -> None:
    """Both brokers die at once, and one starts from an image of its running disk. It cannot know what it lacks, and must wait."""
    restored, partner = in_turn(day)[0]
    day.note(f"a disk image of {restored.name}")
    # The partner is paused too, so that the image is of a replica that is still paired.
    for broker in day.brokers:
        broker.pause()
    image = faults.keep_copy(restored)
    for broker in day.brokers:
        broker.resume()
    wait_replicated(day)
    day.wait(3)
    kill(day, restored, partner)
    faults.put_back(restored, image)
    start(day, restored)
    assert_offline(day, restored)
    day.restart(partner)
    wait_replicated(day)


@failover_scenario()
def witness_down(day: Day) -> None:
    """Two replicas work without the witness, but fail over only when it is back."""
    [witness] = day.cluster.witnesses
    victim, survivor = in_turn(day)[0]
    kill(day, witness)
    assert_available(day)
    kill(day, victim)
    assert_offline(day, survivor)
    day.restart(witness)
    assert_single_copy(day, survivor)
    day.restart(victim)
    wait_replicated(day)


# --- reassignments ---------------------------------------------------------------------------------------------


def replacements(day: Day, broker: Node) -> dict[str, list[int]]:
    """For each partition of the workload on `broker`, its replicas with the third broker in that one's place."""
    [node], everybody = recovery.node_ids(day, [broker]), recovery.node_ids(day, day.brokers)
    held = [p for p in recovery.partitions(day) if p["topic"] == TOPIC and node in p["target"]]
    return {moves.name(p): [*(set(p["target"]) - {node}), *(everybody - set(p["target"]))] for p in held}


@failover_scenario(beside=1)
def reassignment_during_failover(day: Day) -> None:
    """A dead broker is replaced while its partners run alone. Then one is killed in the middle of reassignments."""
    victim = day.leader()
    wanted = replacements(day, victim)
    kill(day, victim)
    assert_available(day)
    moves.move(day, wanted)
    day.note(f"{len(wanted)} partitions have left {victim.name}")
    day.restart(victim)
    wait_replicated(day)

    victim = day.leader()
    wanted = replacements(day, victim)
    for number, (partition, nodes) in enumerate(wanted.items()):
        if number == len(wanted) // 2:
            kill(day, victim)
        day.logctl("partition", "move", partition, "--to", ",".join(map(str, nodes)), refused=True)
    # A partition whose members were changing may be offline until the broker returns.
    day.wait(5)
    start(day, victim)
    moves.move(day, wanted)
    wait_replicated(day)
