"""A disk that remembers every write and flush in order, and can be given back as a power cut at any of them would leave it.

Each write that a flush followed is there. Of those since the last flush, a disk with a cache of its own keeps what it
likes: here each is kept, lost or torn by sectors, as the random numbers say.

A file system lies on a loop device over a file that qemu's storage daemon serves (FUSE); its filter `blklogwrites` records.
"""

import contextlib
import dataclasses
import os
import pathlib
import random
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterator

from harness.disk import run
from harness.report import DEADLINE, until

MAKE = {"ext4": ["mkfs.ext4", "-q", "-F", "-m", "0", "-E", "nodiscard"], "xfs": ["mkfs.xfs", "-q", "-f", "-K"]}
SECTOR = 512
# Linux' Documentation/admin-guide/device-mapper/log-writes.rst has the format.
MAGIC, FLUSH, FUA, DISCARD = 0x6A736677736872, 1, 2, 4
SUPERBLOCK, ENTRY = struct.Struct("<QQQI"), struct.Struct("<QQQQ")


@dataclasses.dataclass
class Write:
    at: int
    data: bytes


class RecordedDisk:
    """Mounted and recording until `unmount`."""

    def __init__(self, scratch: str, file_system: str, megabytes: int) -> None:
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix=f"recorded-{file_system}-", dir=scratch))
        self.mountpoint = self.folder / "mnt"
        self.mountpoint.mkdir()
        self.bytes = megabytes << 20
        self.plain, self.writes, self.served = (self.folder / name for name in ("plain", "writes", "served"))
        for path in (self.writes, self.served):
            path.touch()
        sparse(self.plain, self.bytes)
        file = "driver=file,cache.no-flush=on,filename="
        self.daemon = subprocess.Popen([
            "qemu-storage-daemon", "--blockdev", f"{file}{self.plain},node-name=plain", "--blockdev", f"{file}{self.writes},node-name=writes",
            "--blockdev", "driver=blklogwrites,node-name=recorded,file=plain,log=writes",
            "--export", f"type=fuse,id=disk,node-name=recorded,mountpoint={self.served},writable=on"])
        until(DEADLINE, "the recorded disk is served", lambda: self.served.stat().st_size == self.bytes)
        run(*MAKE[file_system], str(self.served))
        run("mount", "-o", "loop", str(self.served), str(self.mountpoint))
        self.mounted = True

    def position(self) -> int:
        """Whatever was durable before this call is recorded before this byte."""
        return self.writes.stat().st_size

    def unmount(self) -> None:
        run("umount", str(self.mountpoint))
        self.mounted = False
        self.daemon.terminate()
        self.daemon.wait(30)

    def discard(self) -> None:
        if self.daemon.poll() is None:
            subprocess.run(["umount", "-l", str(self.mountpoint)], capture_output=True)
            self.daemon.terminate()
            self.daemon.wait(30)
        shutil.rmtree(self.folder)

    def entries(self) -> Iterator[tuple[int, int, Write | None]]:
        """(where in the recording it ends, its flags, what was written)."""
        with open(self.writes, "rb") as f:
            magic, version, _, sector = SUPERBLOCK.unpack(f.read(SUPERBLOCK.size))
            assert (magic, version, sector) == (MAGIC, 1, SECTOR), "the recording is of another format"
            end, at = self.position(), SECTOR
            while at + SECTOR <= end:
                f.seek(at)
                first, sectors, flags, _ = ENTRY.unpack(f.read(ENTRY.size))
                at += SECTOR
                write = None
                if sectors and not flags & DISCARD:
                    f.seek(at)
                    write = Write(first * SECTOR, f.read(sectors * SECTOR))
                    at += sectors * SECTOR
                yield at, flags, write

    def after_cuts(self, positions: list[int], rng: random.Random) -> Iterator[tuple[int, pathlib.Path]]:
        """For each position, where power went there, the disk as an image, which is deleted afterwards."""
        durable, image = self.folder / "durable", self.folder / "image"
        sparse(durable, self.bytes)
        waiting, cached = sorted(positions), []
        with open(durable, "r+b", buffering=0) as f:
            for end, flags, write in self.entries():
                while waiting and waiting[0] < end:
                    run("cp", "--sparse=always", str(durable), str(image))
                    tear(image, cached, rng)
                    yield waiting.pop(0), image
                    image.unlink()
                if not waiting:
                    return
                if flags & FLUSH:
                    for earlier in cached:
                        os.pwrite(f.fileno(), earlier.data, earlier.at)
                    cached = []
                if write and flags & FUA:
                    os.pwrite(f.fileno(), write.data, write.at)
                elif write:
                    cached.append(write)


def sparse(path: pathlib.Path, size: int) -> None:
    with open(path, "wb") as f:
        f.truncate(size)


def tear(image: pathlib.Path, cached: list[Write], rng: random.Random) -> None:
    """What a disk's cache may do with writes that no flush followed."""
    with open(image, "r+b", buffering=0) as f:
        for write in cached:
            fate = rng.choice(["kept", "lost", "torn"])
            if fate == "kept":
                os.pwrite(f.fileno(), write.data, write.at)
            elif fate == "torn":
                for at in range(0, len(write.data), SECTOR):
                    if rng.random() < 0.5:
                        os.pwrite(f.fileno(), write.data[at:at + SECTOR], write.at + at)


@contextlib.contextmanager
def recorded_disk(scratch: str, file_system: str, megabytes: int) -> Iterator[RecordedDisk]:
    disk = RecordedDisk(scratch, file_system, megabytes)
    try:
        yield disk
    finally:
        disk.discard()
