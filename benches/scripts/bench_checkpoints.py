"""The device writes that checkpoints cause while one broker's partitions are all written continuously, and the worst produce latency.

Each build gets ext4 on a new loop device. With --iops it gets the drill's volume instead, whose emulation needs an idle core. Needs root.
"""

import argparse
import contextlib
import itertools
import os
import pathlib
import shutil
import statistics
import struct
import tempfile
import time

from drill.volume import Volume
from harness import driver
from harness.background import Background
from harness.broker import Logd
from harness.disk import small_disk
from harness.namespaces import enter_private_mounts
from harness.ports import free_port
from harness.report import DEADLINE, until
from harness.wire import PRODUCE, Connection, array, batch, string

TOPIC = "wide"
REQUESTS_PER_SECOND = 50
RECORD_BYTES = 200
VOLUME_BYTES, VOLUME_BYTES_PER_SECOND = 8 << 30, 125_000_000


class Load(Background):
    """Writes one record per second to every partition, with one request in flight."""

    def __init__(self, connection: Connection, partitions: int) -> None:
        super().__init__()
        self.connection = connection
        self.latencies: list[float] = []
        records = batch([os.urandom(RECORD_BYTES)], timestamp=int(time.time() * 1000))
        entries = [struct.pack(">ii", partition, len(records)) + records for partition in range(partitions)]
        header = string(None) + struct.pack(">hi", -1, DEADLINE * 1000)
        self.requests = [header + array([string(TOPIC) + array(entries[first::REQUESTS_PER_SECOND])]) for first in range(REQUESTS_PER_SECOND)]

    def produce(self, request: bytes) -> set[int]:
        """Returns the error codes other than 0."""
        response = self.connection.call_raw(PRODUCE, 7, request)
        [(_, codes)] = response.array(lambda: (response.string(), response.array(lambda: response.unpack("ihqqq")[1])))
        return set(codes) - {0}

    def work(self) -> None:
        started = time.monotonic()
        for number, request in enumerate(itertools.cycle(self.requests)):
            if self.stopping.wait(max(0, started + number / REQUESTS_PER_SECOND - time.monotonic())):
                return
            sent = time.monotonic()
            errors = self.produce(request)
            assert not errors, f"Produce failed with errors {errors}"
            self.latencies.append(time.monotonic() - sent)


def completed_writes(path: pathlib.Path) -> int:
    """The write requests to the device that holds `path`, without the cache flushes, which Linux counts among them."""
    device = path.stat().st_dev
    fields = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(fields[4]) - int(fields[15])


def writes_beyond_commits(broker: Logd, seconds: int) -> list[float]:
    """Device writes per second, less one for each commit of the WAL, in consecutive windows of one second."""
    samples: list[tuple[float, int]] = []
    for _ in range(seconds + 1):
        if samples:
            time.sleep(max(0, samples[-1][0] + 1 - time.monotonic()))
        commits = broker.counted("logd_storage_commits_total")
        samples.append((time.monotonic(), completed_writes(broker.data) - commits))
    return [max(0, later - earlier) / (end - start) for (start, earlier), (end, later) in itertools.pairwise(samples)]


def mount_device(home: pathlib.Path, iops: int | None, stack: contextlib.ExitStack) -> pathlib.Path:
    if iops is None:
        return pathlib.Path(stack.enter_context(small_disk(home, VOLUME_BYTES >> 20)).mountpoint)
    driver.install(".", "qemu-system-common")
    volume = Volume(home, VOLUME_BYTES)
    stack.callback(volume.destroy)
    volume.create()
    volume.limit(VOLUME_BYTES_PER_SECOND, iops)
    return volume.mountpoint


def measure(logd: str, options: argparse.Namespace) -> None:
    home = pathlib.Path(tempfile.mkdtemp(dir=options.scratch))
    with contextlib.ExitStack() as stack:
        broker = Logd(logd, home, admin=free_port(), data=mount_device(home, options.iops, stack) / "data")
        stack.callback(broker.kill)
        connection = stack.enter_context(Connection(broker.start().port, DEADLINE))
        assert connection.create_topic(TOPIC, options.partitions, timeout_ms=DEADLINE * 1000) == 0
        load = Load(connection, options.partitions)
        until(DEADLINE, "every partition is written", lambda: not any(map(load.produce, load.requests)))
        load.start()
        stack.callback(load.stop)
        time.sleep(options.warm_up)
        first, started = len(load.latencies), time.monotonic()
        writes = writes_beyond_commits(broker, options.seconds)
        latencies, elapsed = load.latencies[first:], time.monotonic() - started
    print(f"{logd}: {len(latencies) * options.partitions / REQUESTS_PER_SECOND / elapsed:,.0f} records/s to {options.partitions:,} partitions")
    print(f"  device writes/s beyond WAL commits: peak {max(writes):,.0f}, mean {statistics.mean(writes):,.0f}")
    print(f"  in each second: {' '.join(f'{rate:.0f}' for rate in writes)}")
    print(f"  produce latency: worst {max(latencies) * 1000:.0f} ms, median {statistics.median(latencies) * 1000:.1f} ms", flush=True)


def main() -> None:
    parser = driver.parser(__doc__)
    parser.add_argument("--previous", type=os.path.abspath, help="an earlier logd binary to compare with")
    parser.add_argument("--partitions", type=int, default=4_000)
    parser.add_argument("--seconds", type=int, default=30, help="how long each build is measured")
    parser.add_argument("--warm-up", type=int, default=12, help="seconds of load before that, in which a checkpoint syncs the new files")
    parser.add_argument("--iops", type=int, help="limit the device to so many writes per second")
    options = driver.parse(parser)
    enter_private_mounts()
    for logd in filter(None, (options.logd, options.previous)):
        measure(logd, options)
    shutil.rmtree(options.scratch)


if __name__ == "__main__":
    main()
