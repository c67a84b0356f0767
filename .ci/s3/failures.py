"""Clients, brokers and disks fail during transfers. A request succeeds or gets S3's error, and no partial or mixed object is served."""

import argparse
import contextlib
import json
import os
import pathlib
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from botocore.exceptions import ClientError

from harness import driver
from harness.disk import small_disk
from harness.namespaces import enter_private_mounts
from harness.report import DEADLINE, Report, until
from harness.wire import Connection, batch
from s3 import servers
from s3.servers import MIB, Store, keys, read, refused, succeeds
from s3.transfers import Download, Upload
from s3.uploaders import Uploaders

# Larger than what a broker reads ahead of a stalled client.
LARGE = random.Random(1).randbytes(24 * MIB)
SMALL = random.Random(2).randbytes(3 * MIB)
QUICK_GARBAGE_COLLECTION = {"LOGD_S3__GARBAGE_DELAY_MS": "1000", "LOGD_STORAGE__WAL_BUDGET_BYTES": str(128 << 20)}


def clients_of(store: Store, bucket: str) -> list[Any]:
    """A client for each broker. Creates the bucket."""
    clients = [endpoint.client() for endpoint in store.endpoints]
    clients[0].create_bucket(Bucket=bucket)
    return clients


def racing_conditional_writers(options: argparse.Namespace, store: Store) -> None:
    """Two writers per broker replace the same version of a key at once. Exactly one wins."""
    writers = clients_of(store, "race") * 2
    start = threading.Barrier(len(writers))

    def attempt(client: Any, body: bytes, condition: dict[str, str]) -> str | None:
        start.wait(DEADLINE)
        try:
            return str(client.put_object(Bucket="race", Key="key", Body=body, **condition)["ETag"])
        except ClientError as error:
            assert error.response["Error"]["Code"] in ("PreconditionFailed", "ConditionalRequestConflict"), error
            return None
    condition = {"IfNoneMatch": "*"}
    with ThreadPoolExecutor(len(writers)) as pool:
        for version in range(300 if options.full else 12):
            bodies = [f"{version} {n} ".encode() * (1 if version % 4 else 300_000) for n in range(len(writers))]
            etags = list(pool.map(attempt, writers, bodies, [condition] * len(writers)))
            winners = [(etag, body) for etag, body in zip(etags, bodies, strict=True) if etag]
            assert len(winners) == 1, f"{len(winners)} writers won version {version}"
            assert read(writers[version % len(writers)], "race", "key") == winners[0][1]
            condition = {"IfMatch": winners[0][0]}


def overwrite_and_delete_during_downloads(options: argparse.Namespace, store: Store) -> None:
    clients = clients_of(store, "deleted")
    clients[0].put_object(Bucket="deleted", Key="key", Body=LARGE)
    with contextlib.ExitStack() as cleanup:
        downloads = [cleanup.enter_context(Download(client, "deleted", "key", LARGE)) for client in clients]
        clients[1].put_object(Bucket="deleted", Key="key", Body=SMALL)
        clients[2].delete_object(Bucket="deleted", Key="key")
        clients[3].delete_bucket(Bucket="deleted")
        assert all(download.finish() for download in downloads), "a download broke off within the garbage delay"


def uploads_cut_off(options: argparse.Namespace, store: Store) -> None:
    clients = clients_of(store, "cut")
    clients[0].put_object(Bucket="cut", Key="old", Body=b"old")
    for number, sent in enumerate([0, 1, MIB - 1, MIB, MIB + 1, len(SMALL) - 1]):
        for key in ["old", "new"]:
            with Upload(clients[number % len(clients)], "cut", key, SMALL, sent):
                assert (keys(clients[0], "cut"), read(clients[1], "cut", "old")) == (["old"], b"old"), f"visible after {sent} bytes"
    until(DEADLINE, "the uploads no longer count towards the bucket's size",
          lambda: json.loads(store.logctl("bucket", "describe", "cut", "-o", "json"))["upload_bytes"] == 0, pause=0.2)
    assert (keys(clients[0], "cut"), read(clients[1], "cut", "old")) == (["old"], b"old")


def slow_clients(options: argparse.Namespace, store: Store) -> None:
    """Stalled transfers do not hold up others, and the broker does not buffer their objects."""
    client, broker, stalled = clients_of(store, "slow")[0], store.brokers[0], 20
    client.put_object(Bucket="slow", Key="large", Body=LARGE)
    before = broker.memory_mb()
    with contextlib.ExitStack() as cleanup:
        downloads = [cleanup.enter_context(Download(client, "slow", "large", LARGE)) for _ in range(stalled)]
        uploads = [cleanup.enter_context(Upload(client, "slow", f"stalled-{n}", SMALL, MIB + MIB // 2)) for n in range(stalled)]
        client.put_object(Bucket="slow", Key="quick", Body=SMALL)
        assert read(client, "slow", "quick") == SMALL
        added = broker.memory_mb() - before
        print(f"     {2 * stalled} stalled transfers added {added:.0f} MiB")
        assert added < stalled * len(LARGE) / MIB / 2
        assert downloads.pop().finish() and uploads.pop().finish() == 200, "a stalled transfer could not continue"
    assert keys(client, "slow") == ["large", "quick", f"stalled-{stalled - 1}"]


def stalled_uploads_are_closed(options: argparse.Namespace) -> None:
    with Store(options, 1, {"LOGD_LIMITS__STALLED_TIMEOUT_MS": "3000"}) as store:
        [client] = clients_of(store, "stalled")
        with Upload(client, "stalled", "key", SMALL, 1000) as upload:
            until(DEADLINE, "the broker closes the connection", lambda: not upload.is_established())
        assert keys(client, "stalled") == []


@contextlib.contextmanager
def transfers_in_progress(clients: list[Any], bucket: str, prefix: str, victim: int) -> Iterator[None]:
    """Each broker is in the middle of an upload and a download. Afterwards the transfers continue, and the results are checked."""
    survivor = clients[victim - 1]
    with contextlib.ExitStack() as cleanup:
        downloads = [cleanup.enter_context(Download(client, bucket, f"large-{victim}", LARGE)) for client in clients]
        uploads = [cleanup.enter_context(Upload(client, bucket, f"{prefix}-{n}", SMALL, 2 * MIB)) for n, client in enumerate(clients)]
        yield
        statuses, complete = [upload.finish() for upload in uploads], [download.finish() for download in downloads]
    print(f"     without broker {victim + 1}, uploads ended with {statuses}, and {sum(complete)} of {len(complete)} downloads completed")
    for number, (upload, status) in enumerate(zip(uploads, statuses, strict=True)):
        assert status in (200, 503) or number == victim, f"status {status} from a running broker"
        until(DEADLINE, "the key can be read", lambda key=upload.key: succeeds(lambda: read(survivor, bucket, key)))
        assert read(survivor, bucket, upload.key) in ([SMALL] if status == 200 else [SMALL, None]), f"{upload.key} after status {status}"
    until(DEADLINE, "the download can be repeated", lambda: succeeds(lambda: read(survivor, bucket, f"large-{victim}")))
    assert read(survivor, bucket, f"large-{victim}") == LARGE


def brokers_killed_during_transfers(options: argparse.Namespace, store: Store) -> None:
    clients = clients_of(store, "killed")
    uploaders = Uploaders(3, options.seed, clients, time.monotonic_ns)
    with uploaders.running():
        for number in range(24 if options.full else 2):
            victim = (options.seed + number) % len(clients)
            # A broker writes to partitions that it leads, so the downloads depend on the victim.
            clients[victim].put_object(Bucket="killed", Key=f"large-{victim}", Body=LARGE)
            store.wait_replicated()
            with transfers_in_progress(clients, "killed", f"round-{number}", victim):
                store.brokers[victim].kill()
            uploaders.wait_for(5)
            store.brokers[victim].start()
            store.wait_serving()
            store.wait_replicated()
    store.kill()
    store.start()
    store.wait_serving()
    store.wait_replicated()
    print(f"     {uploaders.summary()}; {uploaders.check(clients[0], time.monotonic_ns())} objects are intact after all brokers were killed")


def broker_decommissioned_during_transfers(options: argparse.Namespace, store: Store) -> None:
    clients, victim = clients_of(store, "decommissioned"), len(store.brokers) - 1
    clients[victim].put_object(Bucket="decommissioned", Key=f"large-{victim}", Body=LARGE)
    [node] = [node for node, _, port, _ in store.metadata([])["brokers"] if port == store.brokers[victim].port]
    with transfers_in_progress(clients, "decommissioned", "upload", victim):
        store.logctl("node", "decommission", node, "--watch")
        store.brokers[victim].kill()


def stored_mib(store: Store) -> float:
    """The size of the brokers' segments. The write-ahead log has a budget of its own."""
    total = 0
    for broker in store.brokers:
        for directory, _, names in os.walk(broker.data / "logs"):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    total += pathlib.Path(directory, name).stat().st_blocks * 512
    return total / MIB


def space_returns_without_further_writes(options: argparse.Namespace) -> None:
    with Store(options, 3, QUICK_GARBAGE_COLLECTION | {"LOGD_S3__UPLOAD_EXPIRY_MS": "10000"}) as store:
        clients, content = clients_of(store, "space"), LARGE[:12 * MIB]
        clients[0].put_object(Bucket="space", Key="kept", Body=SMALL)
        abandoned = clients[1].create_multipart_upload(Bucket="space", Key="abandoned")["UploadId"]
        clients[1].upload_part(Bucket="space", Key="abandoned", UploadId=abandoned, PartNumber=1, Body=content)
        with Upload(clients[2], "space", "cut off", LARGE, len(content)):
            pass
        for number in range(40 if options.full else 2):
            clients[number % 3].put_object(Bucket="space", Key="overwritten", Body=content)
        with Download(clients[0], "space", "overwritten", content) as download:
            clients[1].delete_object(Bucket="space", Key="overwritten")
            # Less than one more object on each replica, so every kind of garbage must go.
            limit = 3 * (len(SMALL) + len(content) / 2) / MIB
            until(2 * DEADLINE, lambda: f"the brokers hold {limit} MiB, but {stored_mib(store):.0f}",
                  lambda: "Uploads" not in clients[2].list_multipart_uploads(Bucket="space") and 3 * len(SMALL) / MIB <= stored_mib(store) < limit, pause=0.5)
            download.finish()
        assert [read(client, "space", "kept") for client in clients] == [SMALL] * 3
        store.assert_no_panic()


def full_disk(options: argparse.Namespace) -> None:
    """Objects fill the disk. Topics, reads and deletes still work, and deleting makes room again."""
    with small_disk(options.scratch, 830) as disk:
        store = Store(options, 1, QUICK_GARBAGE_COLLECTION)
        store.brokers[0].data = disk.mountpoint / "data"
        with store:
            [client] = clients_of(store, "full")
            stored: list[str] = []
            with refused("InsufficientStorage"):
                while True:
                    client.put_object(Bucket="full", Key=f"{len(stored):03}", Body=LARGE[:8 * MIB])
                    stored.append(f"{len(stored):03}")
            with Connection(store.port) as kafka:
                assert kafka.create_topic("events") == 0
                until(DEADLINE, "a topic accepts a record on the disk that refuses objects", lambda: kafka.produce("events", batch([b"record"]))[0] == 0)
            assert keys(client, "full") == stored
            assert read(client, "full", stored[-1]) == LARGE[:8 * MIB]
            client.delete_objects(Bucket="full", Delete={"Objects": [{"Key": key} for key in stored[1:]]})
            until(2 * DEADLINE, lambda: f"the space returns; {stored_mib(store):.0f} MiB are stored", lambda: stored_mib(store) < 32, pause=0.5)
            until(DEADLINE, "uploads work again", lambda: succeeds(lambda: client.put_object(Bucket="full", Key="again", Body=LARGE)), pause=0.5)
            assert [read(client, "full", key) for key in keys(client, "full")] == [LARGE[:8 * MIB], LARGE]
            store.assert_no_panic()


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--full", action="store_true", help="more rounds")
    command_line.add_argument("--only", default="", help="run the tests whose name contains this")
    command_line.add_argument("--seed", type=int, default=1)
    options = driver.parse(command_line)
    enter_private_mounts()
    report = Report()
    # These mostly wait, each on a cluster of its own.
    with ThreadPoolExecutor() as pool:
        for test in [space_returns_without_further_writes, full_disk, stalled_uploads_are_closed]:
            pool.submit(servers.run_tests, report, options.only, [test], options)
        # On a busy machine, the tests pause their transfers for longer than the default timeout.
        with Store(options, 4, {"LOGD_LIMITS__STALLED_TIMEOUT_MS": str(3000 * DEADLINE)}) as store:
            servers.run_tests(report, options.only, [racing_conditional_writers, overwrite_and_delete_during_downloads, uploads_cut_off, slow_clients,
                                                     brokers_killed_during_transfers, broker_decommissioned_during_transfers], options, store)
            store.assert_no_panic()
    report.finish(store)


if __name__ == "__main__":
    main()
