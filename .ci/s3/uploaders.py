"""Clients that overwrite and delete objects, and the check that a store has what it acknowledged to them."""

import contextlib
import dataclasses
import hashlib
import random
from collections.abc import Callable, Iterator
from typing import Any

from botocore.exceptions import ClientError

from harness.background import Background
from harness.report import DEADLINE, until
from s3.servers import MIB, TRANSPORT_ERRORS, read

BUCKET = "uploads"
KEYS_PER_UPLOADER = 6
PART_SIZE = 5 * MIB
# None deletes the key. An object above PART_SIZE is uploaded in parts.
SIZES = [None, None, 0, 100, 4096, 70_000, 70_000, MIB, MIB + 1, 3 * MIB, PART_SIZE + MIB // 2]


@dataclasses.dataclass
class Change:
    """An attempt to set a key's content."""

    sha256: str | None
    started: int
    acknowledged: int | None = None


def digest(content: bytes | None) -> str | None:
    return None if content is None else hashlib.sha256(content).hexdigest()


def possible(history: list[Change], time: int) -> set[str | None]:
    """What a key may hold at this time: its last acknowledged content, or that of a change whose outcome was unknown."""
    acknowledged = [change for change in history if change.acknowledged is not None and change.acknowledged <= time]
    unknown = [change for change in history if change.started <= time and (change.acknowledged is None or change.acknowledged > time)]
    return {acknowledged[-1].sha256 if acknowledged else None, *(change.sha256 for change in unknown)}


class Uploader(Background):
    """Changes keys of its own, one at a time, and reads each change back. `clock` never goes backwards."""

    def __init__(self, name: str, clients: list[Any], clock: Callable[[], int]) -> None:
        super().__init__()
        self.clients, self.clock = clients, clock
        self.rng = random.Random(name)
        self.histories: dict[str, list[Change]] = {f"{name}/{n}": [] for n in range(KEYS_PER_UPLOADER)}
        self.acknowledged = self.failed = 0

    def work(self) -> None:
        while not self.stopping.wait(0.02):
            try:
                self.change(self.rng.choice(list(self.histories)))
            except (ClientError, *TRANSPORT_ERRORS) as error:
                assert not isinstance(error, ClientError) or error.response["Error"]["Code"] in ("ServiceUnavailable", "SlowDown"), error
                self.failed += 1

    def change(self, key: str) -> None:
        size, client = self.rng.choice(SIZES), self.rng.choice(self.clients)
        content = None if size is None else self.rng.randbytes(size)
        change, target = Change(digest(content), self.clock()), {"Bucket": BUCKET, "Key": key}
        self.histories[key].append(change)
        if content is None:
            client.delete_object(**target)
        elif len(content) <= PART_SIZE:
            client.put_object(**target, Body=content)
        else:
            target["UploadId"] = client.create_multipart_upload(**target)["UploadId"]
            parts = [{"PartNumber": number, "ETag": client.upload_part(**target, PartNumber=number, Body=body)["ETag"]}
                     for number, body in [(1, content[:PART_SIZE]), (2, content[PART_SIZE:])]]
            client.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
        change.acknowledged = self.clock()
        self.acknowledged += 1
        self.check(self.rng.choice(self.clients), key, self.clock())

    def check(self, client: Any, key: str, time: int) -> bool:
        """Returns whether the key exists."""
        found = digest(read(client, BUCKET, key))
        assert found in possible(self.histories[key], time), f"{key} holds {found} at {time}; its last changes were {self.histories[key][-4:]}"
        return found is not None


class Uploaders:
    def __init__(self, count: int, seed: int, clients: list[Any], clock: Callable[[], int]) -> None:
        clients[0].create_bucket(Bucket=BUCKET)
        self.all = [Uploader(f"{seed}-{number}", clients, clock) for number in range(count)]

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with contextlib.ExitStack() as cleanup:
            for uploader in self.all:
                uploader.start()
                cleanup.callback(uploader.stop, 2 * DEADLINE)
            yield

    def wait_for(self, changes: int) -> None:
        """Waits until each uploader has had this many more changes acknowledged."""
        goals = [(uploader, uploader.acknowledged + changes) for uploader in self.all]
        for uploader, goal in goals:
            until(DEADLINE + changes, f"{changes} more changes are acknowledged", lambda u=uploader, goal=goal: u.acknowledged >= goal or not u.is_alive())
            assert uploader.is_alive(), f"an uploader ended: {uploader.problem!r}"

    def check(self, client: Any, time: int) -> int:
        """Reads every key, and returns how many exist."""
        return sum(uploader.check(client, key, time) for uploader in self.all for key in uploader.histories)

    def summary(self) -> str:
        return f"{sum(uploader.acknowledged for uploader in self.all)} changes acknowledged, {sum(uploader.failed for uploader in self.all)} requests failed"
