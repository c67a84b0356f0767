"""What is measured on a broker, and how much of it is acceptable."""

import collections
import contextlib
import os
import time
from pathlib import Path

from harness.report import DEADLINE, until
from soak.growth import Tolerance
from soak.limits import OPEN_FILES, LimitedBroker

WAL_BUDGET_KIB = 128 << 10
METADATA_LOG = f"logs/{1:032x}-0"

# A third of the default run has 30 cycles, so one leaked task, descriptor, series or file per cycle exceeds these.
PROCESS = {
    "heap KiB": Tolerance(1024),
    "mapped files": Tolerance(24),
    "other maps": Tolerance(24),
    "descriptors": Tolerance(24),
    "threads": Tolerance(8),
    "tasks": Tolerance(8),
    "metric series": Tolerance(16),
}
STORED = {"disk KiB": Tolerance(256), "files": Tolerance(24)}
# A restart is judged by its work, because its elapsed time depends on the machine's load.
RESTART = {"restart CPU ms": Tolerance(100, 0.25), "restart reads KiB": Tolerance(128), "restart page faults": Tolerance(500, 0.2)}
# The 100 busiest clients have seven series each, and the 100 groups that rebalance most have one. So does `_other` of each kind.
# Newer names take these series over every five minutes, so their number is held to its limit, and has no level.
RANKED_METRICS, RANKED_SERIES_MAX = ("logd_kafka_client_", "logd_group_rebalances_by_group_total"), (100 + 1) * (7 + 1)
# The WAL's size follows the disk's speed. The metadata log is deleted in segments of 128 MiB, and a run does not fill one.
# Maps would also level off with every segment mapped; the documented bound is three for each segment that may be open.
CEILINGS = {"WAL KiB": WAL_BUDGET_KIB, "metadata log KiB": 256 << 10, "mapped files": 3 * OPEN_FILES // 4, "ranked series": RANKED_SERIES_MAX}


def scrape(broker: LimitedBroker) -> dict[str, float]:
    lines = (line.rpartition(" ") for line in broker.metrics(DEADLINE).splitlines() if line and not line.startswith("#"))
    return {series: float(value) for series, _, value in lines}


def process_use(broker: LimitedBroker) -> dict[str, float]:
    maps = (broker.proc / "maps").read_text().splitlines()
    files = sum(str(broker.data) in line for line in maps)
    return {"heap KiB": broker.memory_mb() * 1024, "mapped files": files, "other maps": len(maps) - files,
            "descriptors": broker.open_files(), "threads": len(os.listdir(broker.proc / "task"))}


def disk_use(data: Path) -> dict[str, float]:
    use: dict[str, float] = collections.defaultdict(float)
    for directory, subdirectories, files in os.walk(data):
        quantity = {"wal": "WAL KiB", METADATA_LOG: "metadata log KiB"}.get(os.path.relpath(directory, data), "disk KiB")
        if quantity != "WAL KiB":
            use["files"] += len(subdirectories) + len(files)
        for name in files:
            with contextlib.suppress(FileNotFoundError):
                use[quantity] += os.stat(f"{directory}/{name}").st_blocks / 2
    return use


def restart(broker: LimitedBroker) -> dict[str, float]:
    broker.kill()
    begun = time.monotonic()
    broker.start(wait=False)
    until(DEADLINE, f"{broker.name} is ready", broker.ready)
    io = dict(line.split(": ") for line in (broker.proc / "io").read_text().splitlines())
    minor, _, major = (broker.proc / "stat").read_text().rsplit(")", 1)[1].split()[7:10]  # mapped files are not in rchar
    return {"restart CPU ms": broker.cpu_seconds() * 1000, "restart reads KiB": int(io["rchar"]) / 1024,
            "restart page faults": int(minor) + int(major), "restart ms": (time.monotonic() - begun) * 1000}
