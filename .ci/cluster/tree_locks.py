"""Many `logctl lock run` processes write under one lock, while holders are paused and killed and brokers fail.

The resource is a file to which each command appends its token, so the file orders all writes. A write passes the token check
unless a higher token came before it. Each token must belong to one command, so the writes that pass never overlap. Only a
holder that was frozen together with its supervisor may write too late: logctl must have stopped every other.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from typing import Any, NamedTuple

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

from ensembles import Logd
from harness.namespaces import enter_private_network
from harness.report import DEADLINE, Report, until
from network import Namespaces
from tree_faults import FAULTS, Target

# Arguments: the file, a number for this command, and how often to write (-1: forever). Only SIGKILL stops it.
WRITER = 'trap "" TERM; n=$3; while [ $n != 0 ]; do echo "$LOGD_LOCK_TOKEN $2 $$ $PPID" >>"$1"; n=$((n - 1)); sleep 0.02; done'
WRITES_PER_HOLD = 3
HOLDS_PER_STEP = 5
EXIT_LOST = 76
HOLDER_FAULTS = ["kill-logctl", "pause-logctl", "freeze-holder"]
# Each of these takes the lock from a holder that knows only the leader's address.
LEADER_FAULTS = ["kill-leader", "pause-leader", "isolate-leader", "cut-leader-from-clients"]


class Write(NamedTuple):
    token: int
    command: int
    pid: int
    supervisor_pid: int


def late_writes(writes: list[Write]) -> list[Write]:
    """The writes that the token check rejects."""
    highest, late = 0, []
    for write in writes:
        if write.token < highest:
            late.append(write)
        highest = max(highest, write.token)
    return late


class Contenders:
    def __init__(self, logctl: str, ensemble: Any, home: pathlib.Path, count: int) -> None:
        self.logctl, self.ensemble, self.home, self.count = logctl, ensemble, home, count
        self.resource = home / "resource"
        self.resource.touch()
        self.started: list[subprocess.Popen[bytes]] = []
        self.short: list[subprocess.Popen[bytes]] = []
        self.frozen: set[int] = set()

    def start(self, servers: str, writes: int) -> subprocess.Popen[bytes]:
        command = ["sh", "-c", WRITER, "writer", str(self.resource), str(len(self.started)), str(writes)]
        with open(self.home / "logctl.log", "ab") as log:
            self.started.append(subprocess.Popen([self.logctl, "lock", "run", "judge", "--ttl", "4s", "--zookeeper", servers, "--", *command],
                                                 stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        return self.started[-1]

    def writes(self) -> list[Write]:
        return [Write(*map(int, line.split())) for line in self.resource.read_text().split("\n")[:-1]]

    def wait(self, what: str, condition: Callable[[], Any]) -> Any:
        """Meanwhile replaces the contenders that have ended."""
        def step() -> Any:
            self.short = [process for process in self.short if process.poll() is None]
            while len(self.short) < self.count:
                self.short.append(self.start(self.ensemble.servers, WRITES_PER_HOLD))
            return condition()
        return until(DEADLINE, what, step, pause=0.1)

    def wait_for_write(self) -> None:
        size = self.resource.stat().st_size
        self.wait("a holder writes", lambda: self.resource.stat().st_size > size)

    def wait_for_holders(self) -> None:
        before = {write.token for write in self.writes()}
        self.wait(f"{HOLDS_PER_STEP} more commands have held the lock", lambda: len({w.token for w in self.writes()} - before) >= HOLDS_PER_STEP)

    def start_holder(self, servers: str) -> tuple[subprocess.Popen[bytes], Write]:
        """Returns when a command that never ends by itself holds the lock."""
        number, process = len(self.started), self.start(servers, -1)

        def first_write() -> Write | None:
            assert process.poll() is None, f"logctl ended with status {process.returncode} before any fault; see logctl.log"
            return next((write for write in self.writes() if write.command == number), None)
        # It is last in the queue, so the deadline is for each step of the queue.
        while not (write := first_write()):
            self.wait_for_write()
        return process, write

    def close(self) -> None:
        for process in self.started:
            process.kill()
            process.wait()


def is_running(pid: int) -> bool:
    with contextlib.suppress(OSError):
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


def run_fault(name: str, target: Target, contenders: Contenders) -> None:
    if name == "kill-all":
        with FAULTS[name].inject(target):
            pass
        return
    logctl, holder = contenders.start_holder(target.leader.address("zookeeper") if name in LEADER_FAULTS else target.ensemble.servers)
    with contextlib.ExitStack() as healing:
        def pause(pid: int) -> None:
            os.kill(pid, signal.SIGSTOP)
            healing.callback(os.kill, pid, signal.SIGCONT)

        if name == "kill-logctl":
            logctl.kill()
        elif name == "pause-logctl":
            pause(logctl.pid)
        elif name == "freeze-holder":
            contenders.frozen.add(holder.command)
            pause(logctl.pid)
            pause(holder.supervisor_pid)
            pause(holder.pid)
        else:
            healing.enter_context(FAULTS[name].inject(target))
        contenders.wait_for_holders()
        if name == "freeze-holder":
            os.kill(holder.pid, signal.SIGCONT)
            contenders.wait("the token check rejects the thawed holder", lambda: holder in late_writes(contenders.writes()))
        else:
            assert not is_running(holder.pid), "the command still runs although its lock has passed on"
    contenders.wait("the holder has ended", lambda: logctl.poll() is not None and not is_running(holder.pid))
    assert name == "kill-logctl" or logctl.returncode == EXIT_LOST, f"logctl lost its lock and ended with status {logctl.returncode}"


def check(contenders: Contenders) -> None:
    statuses = [process.poll() for process in contenders.started]
    writes = contenders.writes()
    holds = {(write.token, write.command) for write in writes}
    assert len(holds) == len({token for token, _ in holds}), "two commands had the same token"
    assert len(holds) == len({command for _, command in holds}), "a command was run twice"
    late = late_writes(writes)
    overlapping = {write for write in late if write.command not in contenders.frozen}
    assert not overlapping, f"these commands wrote after their lock had passed on: {overlapping}"
    written = collections.Counter(write.command for write in writes)
    unfinished = [number for number, status in enumerate(statuses) if status == 0 and written[number] != WRITES_PER_HOLD]
    assert not unfinished, f"logctl reported success for commands that did not finish: {unfinished}"
    assert "panicked at" not in (contenders.home / "logctl.log").read_text(), "logctl panicked"
    ended = collections.Counter(status for status in statuses if status is not None)
    print(f"     {len(holds)} holders, {len(writes)} writes, {len(late)} rejected; exit statuses of logctl: {dict(ended)}")


def run(options: argparse.Namespace, home: pathlib.Path) -> None:
    chance, ensemble = random.Random(options.seed), Logd(options.logd, home, Namespaces(3))
    logctl = str(pathlib.Path(options.logd).with_name("logctl"))
    with ensemble.running(), contextlib.closing(Contenders(logctl, ensemble, home, options.contenders)) as contenders:
        contenders.wait_for_holders()
        for name in chance.sample(options.faults * options.rounds, len(options.faults) * options.rounds):
            leader = ensemble.leader()
            print(f"     {name} ({leader.name} leads)")
            run_fault(name, Target(ensemble, leader, chance), contenders)
            contenders.wait_for_holders()
        check(contenders)
        problems = ensemble.unexpected_ends() + ensemble.panics()
        assert not problems, "\n".join(problems)


def main() -> None:
    names = [*HOLDER_FAULTS, *LEADER_FAULTS, "kill-all"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=os.path.abspath, help="the broker's binary; logctl is beside it")
    parser.add_argument("--scratch", type=os.path.abspath, help="where data and logs go")
    parser.add_argument("--contenders", type=int, default=50)
    parser.add_argument("--faults", nargs="+", choices=names, default=names, metavar="FAULT", help=f"default: all of {', '.join(names)}")
    parser.add_argument("--rounds", type=int, default=1, help="how often each fault is injected")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    home = pathlib.Path(tempfile.mkdtemp(prefix="locks-", dir=options.scratch))
    enter_private_network()
    report = Report()
    with report.test(f"{options.contenders} contenders for one lock, in {home}"):
        run(options, home)
        shutil.rmtree(home)
    report.finish()


if __name__ == "__main__":
    main()
