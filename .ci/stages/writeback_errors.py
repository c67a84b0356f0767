"""One sector of a segment cannot be written, on ext4 with and without a journal and on XFS: the broker stops and loses nothing.

The write-ahead log keeps working, so only a checkpoint can notice the error: through syncfs (Linux 5.17 or later), or through
fdatasync with storage.syncfs off. More segments are written than may be open. qemu's filter `blkdebug` injects the error.
"""

import argparse
import contextlib
import errno
import fcntl
import json
import pathlib
import struct
import subprocess
import tempfile
from collections.abc import Iterator

from harness import broker as brokers
from harness.disk import run
from harness.load import Load
from harness.namespaces import enter_private_mounts
from harness.recorded_disk import MAKE, SECTOR, sparse
from harness.report import DEADLINE, Report, until
from harness.wire import Connection
from stages.power_cuts import DISK_MB, FewFiles, mounted

FILE_SYSTEMS = {**MAKE, "ext4 without a journal": [*MAKE["ext4"], "-O", "^has_journal"]}
PARTITIONS = 40
# Within the 64 KiB that a new segment reserves.
BAD_POSITION = 48 << 10
FS_IOC_FIEMAP = 0xC020660B
FIEMAP, FIEMAP_EXTENT = struct.Struct("=QQIII4x"), struct.Struct("=QQ40x")


def sector_of(path: pathlib.Path, position: int) -> int:
    request = bytearray(FIEMAP.pack(position, SECTOR, 0, 0, 1) + bytes(FIEMAP_EXTENT.size))
    with open(path, "rb") as file:
        fcntl.ioctl(file, FS_IOC_FIEMAP, request)
    assert FIEMAP.unpack_from(request)[3] == 1, f"{path} has no block at {position}"
    logical, physical = FIEMAP_EXTENT.unpack_from(request, FIEMAP.size)
    return int(physical + position - logical) // SECTOR


@contextlib.contextmanager
def with_bad_sector(image: pathlib.Path, sector: int) -> Iterator[pathlib.Path]:
    """The same image under another name, where writes to the sector fail."""
    served = image.with_name("served")
    served.touch()
    device = {
        "driver": "blkdebug", "node-name": "bad", "image": {"driver": "file", "filename": str(image), "cache": {"no-flush": True}},
        "inject-error": [{"event": "none", "iotype": "write", "errno": errno.EIO, "sector": sector}]}
    export = f"type=fuse,id=disk,node-name=bad,mountpoint={served},writable=on"
    daemon = subprocess.Popen(["qemu-storage-daemon", "--blockdev", json.dumps(device), "--export", export])
    try:
        until(DEADLINE, "the disk is served", lambda: served.stat().st_size > 0)
        yield served
    finally:
        daemon.terminate()
        daemon.wait(DEADLINE)


@contextlib.contextmanager
def running(broker: FewFiles, image: pathlib.Path) -> Iterator[None]:
    with mounted(image) as mountpoint:
        broker.data = mountpoint / "data"
        try:
            broker.start()
            yield
        finally:
            broker.kill()


def write_round(load: Load) -> bool:
    """Sends a record to each partition. True if each has ever acknowledged one."""
    with contextlib.suppress(OSError, ValueError), Connection(load.broker.port) as connection:
        for writer in load.writers:
            writer.send_one(connection)
    return all(writer.acked for writer in load.writers)


def check(options: argparse.Namespace, image: pathlib.Path, syncfs: bool) -> None:
    settings = {"LOGD_STORAGE__SYNCFS": str(syncfs).lower(), "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "1000"}
    broker = FewFiles(options.logd, image.parent, settings)
    with running(broker, image):
        load = Load(broker, ["records"], PARTITIONS, size=2_000)
        until(DEADLINE, "every partition has a record", lambda: write_round(load))
        assert broker.stop() == 0
        [segment] = broker.data.glob(f"logs/*-{PARTITIONS - 1}/*.log")
        sector = sector_of(segment, BAD_POSITION)
    with with_bad_sector(image, sector) as served, running(broker, served):
        until(DEADLINE, "the broker has stopped", lambda: write_round(load) and not broker.alive())
        assert broker.stop() != 0
        reason = "see storage.syncfs" if syncfs else f"{segment.name}: a sync failed"
        assert reason in broker.log_text(), broker.log_tail(3)
    assert len(load.writers[-1].acked) * 2_100 > BAD_POSITION, "no acknowledged record reached the bad sector"
    with running(broker, image):
        load.check()


def main() -> None:
    options = brokers.arguments(__doc__)
    enter_private_mounts()
    report = Report()
    for file_system, make in FILE_SYSTEMS.items():
        for call in ["syncfs", "fdatasync"]:
            name = f"{file_system}: {call} reports a lost write"
            if options.only in name:
                with report.test(name), tempfile.TemporaryDirectory(dir=options.scratch) as folder:
                    image = pathlib.Path(folder) / "image"
                    sparse(image, DISK_MB << 20)
                    run(*make, str(image))
                    check(options, image, call == "syncfs")
    report.finish()


if __name__ == "__main__":
    main()
