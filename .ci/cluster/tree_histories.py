"""Checks that what ZooKeeper clients observe during faults is linearizable: registers, multi, sequence numbers and locks.

Each round starts a cluster, records one history across the faults, and gives it to Porcupine. The clients and the models are
in .ci/tree/histories. A fault is healed only after every workload has made progress under it.
"""

import argparse
import contextlib
import os
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

import faults
from ensembles import GoProgram, Logd, ZooKeeper, go
from harness.namespaces import enter_private_mounts, enter_private_network
from harness.report import DEADLINE, Report, until
from network import Namespaces
from tree_faults import FAULTS, Target

PAUSE_HOLDER = "pause-holder"
# Successful operations that began after a mark. For the first four, only writes count.
PROGRESS = {"register": 10, "multi": 5, "sequence": 10, "lock": 4, "acquired": 2, "read": 20}
DISK_MB = 1000
EXIT_NOT_LINEARIZABLE = 3


def wait_for(clients: GoProgram, wanted: dict[str, int], when: str) -> dict[str, float]:
    counts: dict[str, float] = {}

    def reached() -> bool:
        counts.update(clients.ask("status"))
        return all(counts.get(name, 0) >= least for name, least in wanted.items())
    until(DEADLINE, lambda: f"{when}, the clients have done {wanted}; they have done {counts}", reached, pause=0.1)
    return counts


def run_fault(name: str, target: Target, clients: GoProgram) -> dict[str, float]:
    """Returns what the clients did while the fault held."""
    clients.ask("mark")
    if name == PAUSE_HOLDER:
        clients.ask(PAUSE_HOLDER)
        return wait_for(clients, {"fenced": 1, **PROGRESS}, "with a paused holder")
    with FAULTS[name].inject(target):
        if FAULTS[name].keeps_majority:
            clients.ask("mark")
            clients.ask("probe")
            during = wait_for(clients, {"probed": 2, **PROGRESS}, "during the fault")
        else:
            during = wait_for(clients, {"interrupted": 1}, "without a majority")
    target.ensemble.leader()
    clients.ask("mark")
    wait_for(clients, PROGRESS, "after healing")
    return during


def record(options: argparse.Namespace, home: pathlib.Path, seed: int) -> None:
    chance, network = random.Random(seed), Namespaces(3)
    ensemble: Any = ZooKeeper(options.jars, home, network) if options.zookeeper else Logd(options.logd, home, network)
    if options.mutant:
        ensemble.settings["TREE_MUTANT"] = options.mutant
    flags = ["-write-before-reads"] if options.zookeeper == "linearizable" else []
    with contextlib.ExitStack() as stack:
        for server in ensemble.brokers:
            stack.callback(faults.discard_disk, server)
            faults.with_small_disk(server, home, DISK_MB)
        stack.enter_context(ensemble.running())
        if options.zookeeper:
            # ZooKeeper does not sync its first snapshot, and cannot start without it.
            subprocess.run(["sync", "--file-system", *(server.data for server in ensemble.brokers)], check=True)
        start = time.monotonic()
        clients = stack.enter_context(GoProgram(options.program, "record", "-servers", ensemble.servers, "-seed", seed, *flags, home / "history.jsonl"))
        # Also after a failure: the history may explain it.
        stack.callback(clients.process.wait, DEADLINE)
        stack.callback(clients.stdin.close)
        wait_for(clients, PROGRESS, "before the first fault")
        for name in chance.sample(options.faults, len(options.faults)):
            leader, begun = ensemble.leader(), time.monotonic()
            print(f"     {begun - start:5.1f} s  {name} ({leader.name} leads)", end="", flush=True)
            try:
                print(f": {describe(run_fault(name, Target(ensemble, leader, chance), clients))}", end="")
            finally:
                print(flush=True)
        problems = ensemble.unexpected_ends() + ensemble.panics()
        assert not problems, "\n".join(problems)


def describe(counts: dict[str, float]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items())


def run_round(options: argparse.Namespace, seed: int) -> None:
    home = pathlib.Path(tempfile.mkdtemp(prefix=f"histories-{seed}-", dir=options.scratch))
    history, status = home / "history.jsonl", None
    try:
        record(options, home, seed)
    finally:
        if history.exists():
            status = subprocess.run([options.program, "check", history]).returncode
    if options.mutant or options.zookeeper == "plain":
        assert status == EXIT_NOT_LINEARIZABLE, f"the checker found no violation where there should be one; see {home}"
    else:
        assert status == 0, f"the history is not shown to be linearizable; see {home}"
    if not options.keep:
        shutil.rmtree(home)


def main() -> None:
    names = [*FAULTS, PAUSE_HOLDER]
    parser = argparse.ArgumentParser(description=__doc__)
    system = parser.add_mutually_exclusive_group(required=True)
    system.add_argument("--logd", type=os.path.abspath, help="the broker's binary")
    system.add_argument("--zookeeper", choices=["linearizable", "plain"],
                        help="prove the test on Apache ZooKeeper: with a write before each read it must pass, and with plain reads find a stale one")
    parser.add_argument("--tools", required=True, help="the directory that .ci/install printed")
    parser.add_argument("--scratch", type=os.path.abspath, help="where data and logs go")
    parser.add_argument("--faults", nargs="+", choices=names, default=names, metavar="FAULT", help=f"default: all of {', '.join(names)}")
    parser.add_argument("--rounds", type=int, default=1, help="each has the next seed, and so another order of faults")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--mutant", help="turn on this bug of a build with the feature `mutants`, and pass only if the checker finds it")
    parser.add_argument("--keep", action="store_true", help="keep the histories and logs of passed rounds too")
    options = parser.parse_args()
    options.scratch = options.scratch or tempfile.mkdtemp(prefix="logd-tree.")
    options.program = f"{options.scratch}/histories"
    options.jars = options.zookeeper and ZooKeeper.install()
    go(options.tools, "vet", "./...")
    go(options.tools, "test", "./histories")
    go(options.tools, "build", "-o", options.program, "./histories")
    enter_private_network()
    enter_private_mounts()
    report = Report()
    for seed in range(options.seed, options.seed + options.rounds):
        with report.test(f"histories with seed {seed}"):
            run_round(options, seed)
    report.finish()


if __name__ == "__main__":
    main()
