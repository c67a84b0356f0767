"""Brokers with little memory and few file descriptors."""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from harness.background import Background
from harness.broker import Logd

MEMORY_BYTES = 512_000_000
OPEN_FILES = 1024


@contextlib.contextmanager
def memory_cgroup(name: str) -> Iterator[Path]:
    """A child of this process's cgroup, whose own limits therefore still apply. Raises OSError where that is not allowed."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in own:
        parent, limit, swap, swap_bytes = f"/memory{own['memory']}", "memory.limit_in_bytes", "memory.memsw.limit_in_bytes", MEMORY_BYTES
    else:
        parent, limit, swap, swap_bytes = own.get("", ""), "memory.max", "memory.swap.max", 0
    cgroup = Path(f"/sys/fs/cgroup{parent}/logd-soak-{os.getpid()}-{name}")
    cgroup.mkdir()
    try:
        if not (cgroup / limit).exists():
            raise OSError(f"{cgroup.parent} does not delegate the memory controller")
        (cgroup / limit).write_text(str(MEMORY_BYTES))
        if (cgroup / swap).exists():
            (cgroup / swap).write_text(str(swap_bytes))
        yield cgroup
    finally:
        cgroup.rmdir()


class LimitedBroker(Logd):
    cgroup: Path | None = None

    def command(self) -> list[str]:
        enter = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self.cgroup)] if self.cgroup else []
        return [*enter, "prlimit", f"--nofile={OPEN_FILES}", *super().command()]

    @property
    def proc(self) -> Path:
        assert self.process
        return Path(f"/proc/{self.process.pid}")


class PeakMemory(Background):
    """The most anonymous memory that any of the brokers was seen with."""

    def __init__(self, brokers: Sequence[LimitedBroker]) -> None:
        super().__init__()
        self.brokers, self.bytes = brokers, 0

    def work(self) -> None:
        while not self.stopping.wait(0.2):
            for broker in self.brokers:
                with contextlib.suppress(OSError, AssertionError):  # it is being restarted
                    self.bytes = max(self.bytes, int(broker.memory_mb() * 2**20))
