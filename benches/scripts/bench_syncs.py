"""What 3,000 small synced writes cost a device: bare ones with either flag, and single records that a broker acknowledges.

Not a CI stage. ext4 with a journal, on a loop device of its own; needs root.
"""

import argparse
import mmap
import os
import pathlib
import time
from collections.abc import Callable

from harness import broker as brokers
from harness.disk import SmallDisk, small_disk
from harness.wire import Connection, batch

WRITES = 3_000
BLOCK_BYTES = 4_096
MEGABYTES = 3_000


def written(disk: SmallDisk) -> tuple[int, int]:
    """Writes and bytes that the device has taken so far."""
    mounts = (line.split() for line in pathlib.Path("/proc/mounts").read_text().splitlines())
    device = next(source for source, at, *_ in mounts if at == str(disk.mountpoint))
    os.sync()
    rows = (line.split() for line in pathlib.Path("/proc/diskstats").read_text().splitlines())
    row = next(row for row in rows if row[2] == pathlib.Path(device).name)
    return int(row[7]), int(row[9]) * 512


def measured(what: str, disk: SmallDisk, action: Callable[[], None]) -> None:
    writes, size = written(disk)
    action()
    now = written(disk)
    print(f"{what:24} {now[0] - writes:7,} writes {(now[1] - size) / 1e6:7.1f} MB", flush=True)


def bare(name: str, scratch: str) -> None:
    with small_disk(scratch, MEGABYTES) as disk:
        path = disk.mountpoint / "file"
        path.write_bytes(b"\1" * (WRITES * BLOCK_BYTES))
        block = mmap.mmap(-1, BLOCK_BYTES)  # direct writes want whole pages
        file = os.open(path, os.O_WRONLY | os.O_DIRECT | getattr(os, name))
        try:
            measured(f"4 KiB, {name}", disk, lambda: [os.pwrite(file, block, at * BLOCK_BYTES) for at in range(WRITES)])
        finally:
            os.close(file)


def records(options: argparse.Namespace) -> None:
    with small_disk(options.scratch, MEGABYTES) as disk:
        broker = brokers.make(options, data=disk.mountpoint / "data").start()
        try:
            with Connection(broker.port) as c:
                c.create_topic("t")
                one, large = batch([b"x" * 100]), batch([b"x" * 900_000])
                # Past the log's first file, the only one that is not written ahead.
                for _ in range(80):
                    c.produce("t", large)
                time.sleep(15)
                measured("single records", disk, lambda: [c.produce("t", one) for _ in range(WRITES)])
        finally:
            broker.stop()


def main() -> None:
    options = brokers.arguments(__doc__)
    for name in ("O_SYNC", "O_DSYNC"):
        bare(name, options.scratch)
    records(options)


if __name__ == "__main__":
    main()
