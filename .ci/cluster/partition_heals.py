"""Checks that neither a healed network partition nor a harmless pause deposes a working leader.

A heal ends one broker's isolation from its peers; clients reach every broker throughout. The pauses (SIGSTOP) take
turns: a broker that leads nothing, for seconds; any broker, for less than a second; all brokers at once, for seconds.
The run fails if a leader epoch or the metadata term rises after a heal or across a pause, or if the history checker
finds an anomaly. The longest acknowledgement gap after healing or resuming is reported, not asserted.
"""

import argparse
import collections
import pathlib
import re
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

import faults
from catalogue import Scenario
from day import Day
from harness.namespaces import enter_private_network
from harness.report import until
from network import both_ways
from partial_failures import controller, node_ids, prefer_leaders
from processes import Node

ISOLATION_SECONDS = (3.0, 6.0)
LONG_PAUSE_SECONDS = (3.0, 8.0)
SHORT_PAUSE_SECONDS = (0.3, 0.9)
# Polling begins this long after the cut: a poll waits a second for the isolated broker and could delay the heal.
FAILOVER_SECONDS = 2.0
# Gaps are measured from the heal until this long after the returning broker is in sync.
MEASURE_SECONDS = 3.0
TARGET_GAP_MS = 500
DEADLINE_SECONDS = 60
# The busy loops of one heal or pause stop by themselves after this long.
LOAD_LIMIT_SECONDS = 4 * DEADLINE_SECONDS
PREFERRED_TRANSFER = re.compile(r'led by its preferred leader again topic="?([^"\s]+)"? partition=(\d+)')


def epochs(day: Any, observer: Node, nodes: set[int]) -> dict[str, int] | None:
    """Returns the epoch of every Raft group, or None unless `nodes` lead all groups and are in sync."""
    partitions = day.logctl("partition", "list", asked=observer)["partitions"]
    quorum = day.logctl("cluster", "quorum", asked=observer)
    if quorum["term"] == 0:  # the metadata leader did not answer the observer
        return None
    if quorum["leader"] not in nodes or not all(p["leader"] in nodes and set(p["in_sync"]) == nodes for p in partitions):
        return None
    return {"metadata": quorum["term"]} | {f"{p['topic']}/{p['partition']}": p["epoch"] for p in partitions}


def stable_epochs(day: Any, brokers: list[Node], nodes: dict[Node, int]) -> dict[str, int]:
    """Waits until `brokers` lead all groups and are in sync; returns the epochs."""
    wanted = {nodes[broker] for broker in brokers}
    what = f"nodes {sorted(wanted)} lead all groups and are in sync"
    return dict(until(DEADLINE_SECONDS, what, lambda: epochs(day, brokers[0], wanted), pause=0.2))


def preferred_transfers(day: Any) -> collections.Counter[str]:
    """Counts the completed transfers to preferred leaders. Each raises an epoch by one and deposes no leader."""
    logs = "".join(broker.log_path.read_text(errors="replace") for broker in day.brokers)
    return collections.Counter(f"{topic}/{index}" for topic, index in PREFERRED_TRANSFER.findall(logs))


def observe(day: Any, brokers: list[Node], nodes: dict[Node, int], recover: Callable[[], None]) -> tuple[list[str], int]:
    """Runs `recover` once `brokers` lead all groups. Returns the groups whose leader was deposed since, and the longest acknowledgement gap in ms."""
    earlier_transfers = preferred_transfers(day)
    before = stable_epochs(day, brokers, nodes)
    recover()
    recovered = time.monotonic_ns()
    everybody = [*brokers, *(broker for broker in day.brokers if broker not in brokers)]
    stable_epochs(day, everybody, nodes)
    day.wait(MEASURE_SECONDS)
    after = stable_epochs(day, everybody, nodes)
    gap_ms = day.workload.gaps_ms(recovered, time.monotonic_ns())["max"]
    transfers = preferred_transfers(day) - earlier_transfers
    deposed = [
        f"{group} (epoch {epoch} to {after[group]})"
        for group, epoch in before.items()
        if after[group] > epoch + transfers[group]
    ]
    day.note(f"longest gap {gap_ms} ms; deposed: {', '.join(deposed) or 'none'}")
    return deposed, gap_ms


def isolate_and_heal(day: Any, nodes: dict[Node, int], _number: int) -> tuple[list[str], int]:
    victim = day.chance.choice(day.brokers)
    majority = [broker for broker in day.brokers if broker is not victim]
    seconds = day.chance.uniform(*ISOLATION_SECONDS)
    day.note(f"{victim.name} is isolated for {seconds:.1f} s")
    day.network.cut(both_ways(victim.index, [broker.index for broker in majority]))
    heal_at = time.monotonic() + seconds
    day.wait(FAILOVER_SECONDS)

    def heal() -> None:
        day.wait(max(0.0, heal_at - time.monotonic()))
        day.network.heal()
        day.note("the network is healed")
    return observe(day, majority, nodes, heal)


def pause_and_resume(day: Any, nodes: dict[Node, int], number: int) -> tuple[list[str], int]:
    victims, seconds = day.brokers, day.chance.uniform(*LONG_PAUSE_SECONDS)
    if number % 3 == 0:
        leader = controller(day, nodes)
        victims = [day.chance.choice([broker for broker in day.brokers if broker is not leader])]
        others = [node for broker, node in nodes.items() if broker not in victims]
        prefer_leaders(day, lambda _topic, index: others[index % len(others)])
    elif number % 3 == 1:
        victims, seconds = [day.chance.choice(day.brokers)], day.chance.uniform(*SHORT_PAUSE_SECONDS)

    def pause() -> None:
        day.note(f"SIGSTOP {', '.join(victim.name for victim in victims)} for {seconds:.1f} s")
        for victim in victims:
            victim.pause()
        day.wait(seconds)
        for victim in victims:
            victim.resume()
    result = observe(day, day.brokers, nodes, pause)
    if number % 3 == 0:
        prefer_leaders(day, lambda _topic, index: list(nodes.values())[index % len(nodes)])
    return result


def heals_and_pauses(day: Any) -> None:
    nodes = node_ids(day)
    stable_epochs(day, day.brokers, nodes)
    for name, count, trial in ("heal", day.options.heals, isolate_and_heal), ("pause", day.options.pauses, pause_and_resume):
        failures, gaps = 0, []
        for number in range(count):
            with faults.busy_loops(day.options.cpu_load, LOAD_LIMIT_SECONDS):
                deposed, gap_ms = trial(day, nodes, number)
            gaps.append(gap_ms)
            if deposed:
                failures += 1
                day.anomalies.append(("leader-deposed", f"{name} {number + 1}: {', '.join(deposed)}"))
        if count:
            print(
                f"{failures} of {count} {name}s deposed a working leader; longest acknowledgement gap afterwards "
                f"{max(gaps)} ms (median {sorted(gaps)[count // 2]} ms, target {TARGET_GAP_MS} ms)",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=pathlib.Path, help="the broker's binary; logctl is beside it")
    parser.add_argument("--heals", type=int, default=20)
    parser.add_argument("--pauses", type=int, default=20)
    parser.add_argument("--cpu-load", type=int, default=0, metavar="N", help="run N busy loops per core meanwhile")
    parser.add_argument("--partitions", type=int, default=6)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scratch", help="where data and logs go")
    parser.add_argument("--tools", help="the folder that .ci/install names; .ci/run passes it to every driver")
    parser.add_argument("--verbose", action="store_true", help="print the timeline as it goes")
    parser.set_defaults(brokers=3, place="netns", warm=5, after=0, keep=False)
    options = parser.parse_args()
    if min(options.heals, options.pauses, options.cpu_load) < 0 or options.heals + options.pauses == 0:
        parser.error("--heals, --pauses and --cpu-load must not be negative, and one heal or pause is needed")
    options.logd = options.logd.resolve()
    options.logctl = str(options.logd.parent / "logctl")
    options.scratch = options.scratch or tempfile.mkdtemp(prefix="logd-cluster.")
    scenario = Scenario(
        name="partition-heals",
        fault=heals_and_pauses,
        brokers=(3,),
        network=True,
        prepare=lambda _day: None,
        settings=None,
        beside=0,
        patient=True,
        bank=False,
        stock=False,
    )
    enter_private_network()
    sys.exit(0 if Day(options, scenario).run() else 1)


if __name__ == "__main__":
    main()
