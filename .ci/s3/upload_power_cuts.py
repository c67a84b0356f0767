"""Power is cut during uploads, deletes and garbage collection. Every acknowledged object is intact afterwards.

As in ../power_cuts.py, the load runs once on a disk that records its writes, and the cuts are made afterwards.
"""

import argparse
import pathlib
import random

from harness import driver
from harness.namespaces import enter_private_mounts
from harness.recorded_disk import MAKE, RecordedDisk, recorded_disk
from harness.report import DEADLINE, Report, until
from s3.servers import Store, keys, read, run, succeeds
from s3.uploaders import BUCKET, Uploaders
from stages.power_cuts import DISK_MB, SETTINGS


def record(options: argparse.Namespace, store: Store, disk: RecordedDisk) -> tuple[Uploaders, range]:
    """Runs the load, and returns the part of the recording that it made."""
    store.brokers[0].data = disk.mountpoint / "data"
    with store:
        uploaders = Uploaders(4, options.seed, [store.endpoints[0].client()], disk.position)
        with uploaders.running():
            uploaders.wait_for(1)
            start = disk.position()
            uploaders.wait_for(options.changes)
            end = disk.position()
    print(f"     {uploaders.summary()}")
    return uploaders, range(start, end)


def check(store: Store, image: pathlib.Path, uploaders: Uploaders, position: int) -> None:
    [broker], mountpoint = store.brokers, image.with_name("after")
    mountpoint.mkdir(exist_ok=True)
    run("mount", "-o", "loop", image, mountpoint)
    try:
        broker.data = mountpoint / "data"
        broker.start()
        store.wait_serving()
        client = store.endpoints[0].client(attempts=5)
        intact = uploaders.check(client, position)
        assert len(keys(client, BUCKET)) == intact, "the listing differs from what can be read"
        until(DEADLINE, "an upload works", lambda: succeeds(lambda: client.put_object(Bucket=BUCKET, Key="after", Body=b"after")))
        assert read(client, BUCKET, "after") == b"after"
        assert broker.stop() == 0
        print(f"     {intact} objects are intact")
    finally:
        store.kill()
        run("umount", mountpoint)


def cut(options: argparse.Namespace, file_system: str, cuts: int, report: Report) -> None:
    rng = random.Random(f"{options.seed} {file_system}")
    store = Store(options, 1, SETTINGS | {"LOGD_S3__GARBAGE_DELAY_MS": "1000"})
    with recorded_disk(options.scratch, file_system, DISK_MB) as disk:
        with report.test(f"{file_system}: the load is recorded"):
            uploaders, recording = record(options, store, disk)
            disk.unmount()
        if disk.mounted:
            return
        for number, (position, image) in enumerate(disk.after_cuts(rng.sample(recording, cuts), rng), 1):
            with report.test(f"{file_system}: cut {number} of {cuts}, after {position >> 20} MiB"):
                check(store, image, uploaders, position)
    store.assert_no_panic()


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--cuts", type=int, default=30, help="in all, shared between ext4 and XFS")
    command_line.add_argument("--changes", type=int, default=80, help="how many changes each of four clients makes")
    command_line.add_argument("--seed", type=int, default=1)
    options = driver.parse(command_line)
    enter_private_mounts()
    report = Report()
    for number, file_system in enumerate(MAKE):
        cut(options, file_system, len(range(number, options.cuts, len(MAKE))), report)
    report.finish()


if __name__ == "__main__":
    main()
