"""What can be done to brokers, their networks, clocks, disks and files; each the smallest act, named as it is.

Promise: an act that cannot be done raises; nothing is skipped. What was done can be undone by `Day.heal`, or says how.

Not here: when and to whom (see `scenarios`), clients.
"""

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
import time

from harness.disk import SmallDisk
from network import run

FAKETIME = pathlib.Path("/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1")

# --- preloaded libraries ---------------------------------------------------------------------------------------


def with_own_clock(broker):
    """Before its start: the broker's wall clock can be set. The monotonic one stays as it is."""
    assert FAKETIME.exists(), f"{FAKETIME} is missing: .ci/install brings it"
    broker.settings |= {"LD_PRELOAD": str(FAKETIME), "FAKETIME_TIMESTAMP_FILE": str(broker.home / "clock"),
                           "FAKETIME_DONT_FAKE_MONOTONIC": "1", "DONT_FAKE_MONOTONIC": "1", "FAKETIME_CACHE_DURATION": "1"}
    set_clock(broker, 0)


def set_clock(broker, seconds):
    (broker.home / "clock").write_text(f"{seconds:+d}\n")


# --- disks -----------------------------------------------------------------------------------------------------


def with_small_disk(broker, scratch, megabytes):
    """Before its start: the broker's data lies on a disk of its own, which can fill up or lose its power."""
    disk = SmallDisk(scratch, megabytes)
    disk.mount()
    broker.disk, broker.data = disk, disk.mountpoint / "data"
    return disk


def cut_power(brokers):
    """All at once: no disk takes anything any more, then the processes are gone. Undone by `restore_power`."""
    for broker in brokers:
        broker.disk.cut_power()
    for broker in brokers:
        broker.kill()


def restore_power(brokers):
    for broker in brokers:
        broker.disk.unmount()
        broker.disk.mount()


@contextlib.contextmanager
def hung_disk(broker):
    """Every write to the broker's own file system blocks until the end of the block."""
    assert broker.disk.mountpoint.is_mount(), f"{broker.disk.mountpoint} is not mounted"
    # A process that writes to a frozen file system cannot be killed. The shell outlives a killed driver, and thaws when its input ends.
    script = 'fsfreeze --freeze "$0" || exit; trap "" PIPE; echo frozen; read -r _; fsfreeze --unfreeze "$0"'
    with subprocess.Popen(["sh", "-c", script, broker.disk.mountpoint], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as shell:
        assert shell.stdout.readline(), f"fsfreeze failed on {broker.disk.mountpoint}"
        yield


def discard_disk(broker):
    disk = getattr(broker, "disk", None)
    if disk is not None:
        subprocess.run(["umount", "-l", str(disk.mountpoint)], capture_output=True)
        disk.image.unlink(missing_ok=True)


def wipe(broker):
    shutil.rmtree(broker.data)


def keep_copy(broker):
    """Of a stopped broker's files; gives the copy's folder."""
    copy = broker.home / "yesterday"
    run("cp", "-a", "--reflink=auto", "--sparse=always", str(broker.data), str(copy))
    return copy


def put_back(broker, copy):
    wipe(broker)
    run("cp", "-a", "--reflink=auto", "--sparse=always", str(copy), str(broker.data))


# --- files of a stopped broker ---------------------------------------------------------------------------------


def segments(broker, log):
    """The segments of one log, by its folder's name, that hold anything; the last is the active one."""
    return [path for path in sorted((broker.data / "logs" / log).glob("*.log")) if path.stat().st_size]


def flip_bit(path, at):
    """Says where."""
    with open(path, "r+b") as file:
        file.seek(at)
        byte = file.read(1)
        assert byte, f"{path} has no byte {at}"
        file.seek(at)
        file.write(bytes([byte[0] ^ 0x10]))
    return f"{path.parent.name}/{path.name} byte {at}"


def cut_short(path, size):
    with open(path, "r+b") as file:
        file.truncate(size)
    return f"{path.parent.name}/{path.name} to {size} bytes"


# --- slow and lossy network ------------------------------------------------------------------------------------


@contextlib.contextmanager
def lossy(cluster, loss_percent, delay_ms, jitter_ms, seed):
    """Everything that brokers send is delayed and partly lost, until the end of the block."""
    workers = []
    try:
        for broker in cluster.all_nodes:
            command = [*cluster.network.inside(broker.index), sys.executable, str(pathlib.Path(__file__).with_name("delay.py")), *map(str, (loss_percent, delay_ms, jitter_ms, seed))]
            with open(broker.home / "delay.log", "ab") as log:
                workers.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True))
        for worker in workers:
            line = worker.stdout.readline()
            assert line.strip() == "ready", f"delay.py did not start ({line!r}): see delay.log beside the broker's log"
        yield
        assert all(worker.poll() is None for worker in workers), "delay.py ended too early: see delay.log beside the broker's log"
    finally:
        for worker in workers:
            worker.stdin.close()
        for worker in workers:
            try:
                worker.wait(10)
            except subprocess.TimeoutExpired:
                worker.kill()


# --- processes -------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def busy_loops(per_core, limit_seconds):
    """Loads the CPU until the end of the block, which must come within the limit: then the loops stop by themselves."""
    command = ["timeout", str(limit_seconds), "sh", "-c", "while :; do :; done"]
    loops = [subprocess.Popen(command) for _ in range(per_core * len(os.sched_getaffinity(0)))]
    try:
        yield
        assert all(loop.poll() is None for loop in loops), f"the CPU load ended too early, after {limit_seconds} s"
    finally:
        for loop in loops:
            loop.terminate()
        for loop in loops:
            loop.wait()


def pause_for(broker, seconds):
    broker.pause()
    try:
        time.sleep(seconds)
    finally:
        broker.resume()
