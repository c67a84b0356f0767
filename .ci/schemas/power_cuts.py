"""Power is cut while schemas are registered and deleted. Afterwards no acknowledged one is lost, and no ID is issued again.

As in ../stages/power_cuts.py, the load runs once on a disk that records its writes, and the cuts are made afterwards.
"""

import argparse
import dataclasses
import json
import pathlib
import random

from harness import driver
from harness.disk import run
from harness.namespaces import enter_private_mounts
from harness.recorded_disk import MAKE, RecordedDisk, recorded_disk
from harness.report import Report
from schemas.servers import Endpoint, registry_cluster
from stages.power_cuts import DISK_MB, SETTINGS

REGISTRATIONS = 100


@dataclasses.dataclass
class Change:
    subject: str
    schema_id: int
    # Whether the subject must exist, if it is certain.
    exists: bool | None
    # The length of the recording when the change was acknowledged.
    position: int


def schema_of(subject: str) -> dict[str, str]:
    return {"schema": json.dumps({"type": "fixed", "name": subject, "size": 1, "doc": "Several sectors. " * 100})}


def record(endpoint: Endpoint, disk: RecordedDisk) -> list[Change]:
    """Every other schema is deleted permanently while it has the highest ID."""
    changes = []
    for number in range(REGISTRATIONS):
        subject, is_kept = f"s{number}", number % 2 == 0
        schema_id = endpoint.register(subject, schema_of(subject))
        changes.append(Change(subject, schema_id, is_kept or None, disk.position()))
        if not is_kept:
            endpoint.call("DELETE", f"/subjects/{subject}")
            endpoint.call("DELETE", f"/subjects/{subject}?permanent=true")
            changes.append(Change(subject, schema_id, False, disk.position()))
    return changes


def check(endpoint: Endpoint, image: pathlib.Path, acknowledged: list[Change]) -> None:
    mountpoint = image.with_name("after")
    mountpoint.mkdir(exist_ok=True)
    run("mount", "-o", "loop", image, mountpoint)
    try:
        endpoint.broker.data = mountpoint / "data"
        endpoint.broker.start()
        endpoint.wait_serving()
        for change in acknowledged:
            status, found = endpoint.request("POST", f"/subjects/{change.subject}?deleted=true", schema_of(change.subject))
            assert change.exists is None or (status, found.get("id")) == ((200, change.schema_id) if change.exists else (404, None)), (change, found)
        assert endpoint.register("after", schema_of("after")) > max(change.schema_id for change in acknowledged), "an ID was issued again"
    finally:
        endpoint.broker.kill()
        run("umount", mountpoint)


def cut(options: argparse.Namespace, file_system: str, report: Report) -> None:
    chance = random.Random(f"{options.seed} {file_system}")
    with recorded_disk(options.scratch, file_system, DISK_MB) as disk:
        with registry_cluster(options, 1, data=disk.mountpoint / "data", settings=SETTINGS) as [endpoint]:
            changes = record(endpoint, disk)
        disk.unmount()
        # Half of the cuts come right after an acknowledgment.
        positions = [chance.choice(changes[:-1]).position + number % 2 * chance.randrange(8192) for number in range(options.cuts)]
        for position, image in disk.after_cuts(positions, chance):
            acknowledged = [change for change in changes if change.position <= position]
            with report.test(f"{file_system}: a cut after {len(acknowledged)} changes"):
                check(endpoint, image, acknowledged)


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--cuts", type=int, default=10, help="on each of ext4 and XFS")
    command_line.add_argument("--seed", type=int, default=1)
    options = driver.parse(command_line)
    enter_private_mounts()
    report = Report()
    for file_system in MAKE:
        cut(options, file_system, report)
    report.finish()


if __name__ == "__main__":
    main()
