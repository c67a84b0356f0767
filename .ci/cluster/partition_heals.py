"""Isolates one broker after another from its peers, and checks that its return deposes no leader.

Clients reach every broker throughout. The run fails if a leader epoch or the metadata term rises after a heal, or if
the history checker finds an anomaly. The longest acknowledgement gap after healing is reported, not asserted.
"""

import argparse
import collections
import functools
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

from catalogue import Scenario
from day import Day
from harness.report import until
from network import both_ways, enter_private_network
from processes import Broker
from recovery import node_ids

ISOLATION_SECONDS = (3.0, 6.0)
# Polling begins this long after the cut: a poll waits a second for the isolated broker and could delay the heal.
FAILOVER_SECONDS = 2.0
# Gaps are measured from the heal until this long after the returning broker is in sync.
MEASURE_SECONDS = 3.0
TARGET_GAP_MS = 500
DEADLINE_SECONDS = 60
PREFERRED_TRANSFER = re.compile(r'led by its preferred leader again topic="?([^"\s]+)"? partition=(\d+)')


def logctl(day: Any, broker: Broker, *words: str) -> Any:
    """Returns the JSON output of a logctl command that is sent to `broker`."""
    host, port = day.network.address(broker.index, "rpc")
    command = [day.options.logctl, *words, "--rpc", f"{host}:{port}", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)
    assert done.returncode == 0, f"{' '.join(command)} exited with {done.returncode}: {done.stderr}"
    return json.loads(done.stdout)


def epochs(day: Any, observer: Broker, nodes: set[int]) -> dict[str, int] | None:
    """Returns the epoch of every Raft group, or None unless `nodes` lead all groups and are in sync."""
    partitions = logctl(day, observer, "partition", "list")["partitions"]
    quorum = logctl(day, observer, "cluster", "quorum")
    if quorum["term"] == 0:  # the metadata leader did not answer the observer
        return None
    if quorum["leader"] not in nodes or not all(p["leader"] in nodes and set(p["in_sync"]) == nodes for p in partitions):
        return None
    return {"metadata": quorum["term"]} | {f"{p['topic']}/{p['partition']}": p["epoch"] for p in partitions}


def stable_epochs(day: Any, brokers: list[Broker], nodes: dict[Broker, int]) -> dict[str, int]:
    """Waits until `brokers` lead all groups and are in sync; returns the epochs."""
    wanted = {nodes[broker] for broker in brokers}
    what = f"nodes {sorted(wanted)} lead all groups and are in sync"
    return dict(until(DEADLINE_SECONDS, what, lambda: epochs(day, brokers[0], wanted), pause=0.2))


def preferred_transfers(day: Any) -> collections.Counter[str]:
    """Counts the completed transfers to preferred leaders. Each raises an epoch by one and deposes no leader."""
    logs = "".join(broker.log_path.read_text(errors="replace") for broker in day.brokers)
    return collections.Counter(f"{topic}/{index}" for topic, index in PREFERRED_TRANSFER.findall(logs))


def isolate_and_heal(day: Any, victim: Broker, nodes: dict[Broker, int]) -> tuple[list[str], int]:
    """Returns the groups whose leader was deposed after the heal, and the longest acknowledgement gap in ms."""
    majority = [broker for broker in day.brokers if broker is not victim]
    seconds = day.chance.uniform(*ISOLATION_SECONDS)
    day.note(f"{victim.name} is isolated for {seconds:.1f} s")
    day.network.cut(both_ways(victim.index, [broker.index for broker in majority]))
    heal_at = time.monotonic() + seconds
    day.wait(FAILOVER_SECONDS)
    earlier_transfers = preferred_transfers(day)
    before = stable_epochs(day, majority, nodes)
    day.wait(max(0.0, heal_at - time.monotonic()))
    day.network.heal()
    healed = time.monotonic_ns()
    day.note("the network is healed")
    stable_epochs(day, [*majority, victim], nodes)
    day.wait(MEASURE_SECONDS)
    after = stable_epochs(day, [*majority, victim], nodes)
    gap_ms = day.workload.gaps_ms(healed, time.monotonic_ns())["max"]
    transfers = preferred_transfers(day) - earlier_transfers
    deposed = [
        f"{group} (epoch {epoch} to {after[group]})"
        for group, epoch in before.items()
        if after[group] > epoch + transfers[group]
    ]
    day.note(f"longest gap {gap_ms} ms; deposed: {', '.join(deposed) or 'none'}")
    return deposed, gap_ms


def repeat_heals(heals: int, day: Any) -> None:
    nodes = {broker: node_ids(day, [broker]).pop() for broker in day.brokers}
    stable_epochs(day, day.brokers, nodes)
    results = [isolate_and_heal(day, day.chance.choice(day.brokers), nodes) for _ in range(heals)]
    failures = [f"heal {number}: {', '.join(deposed)}" for number, (deposed, _) in enumerate(results, 1) if deposed]
    day.anomalies += [("leader-deposed", failure) for failure in failures]
    gaps = sorted(gap_ms for _, gap_ms in results)
    print(
        f"{len(failures)} of {heals} heals deposed a working leader; longest acknowledgement gap after healing "
        f"{gaps[-1]} ms (median {gaps[heals // 2]} ms, target {TARGET_GAP_MS} ms)",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=pathlib.Path, help="the broker's binary; logctl is beside it")
    parser.add_argument("--heals", type=int, default=20)
    parser.add_argument("--partitions", type=int, default=6)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scratch", help="where data and logs go")
    parser.add_argument("--tools", help="the folder that .ci/install names; .ci/run passes it to every driver")
    parser.add_argument("--verbose", action="store_true", help="print the timeline as it goes")
    parser.set_defaults(brokers=3, place="netns", warm=5, after=0, keep=False)
    options = parser.parse_args()
    if options.heals < 1:
        parser.error("--heals must be at least 1")
    options.logd = options.logd.resolve()
    options.logctl = str(options.logd.parent / "logctl")
    options.scratch = options.scratch or tempfile.mkdtemp(prefix="logd-cluster.")
    scenario = Scenario(
        name="partition-heals",
        fault=functools.partial(repeat_heals, options.heals),
        brokers=(3,),
        network=True,
        prepare=lambda _day: None,
        settings=None,
        beside=0,
        patient=True,
        bank=False,
    )
    enter_private_network()
    sys.exit(0 if Day(options, scenario).run() else 1)


if __name__ == "__main__":
    main()
