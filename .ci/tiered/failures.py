"""A misconfigured or failing bucket gives a clear error and costs no record. Uploads resume when it is repaired."""

import argparse
import dataclasses
import secrets

from harness import driver
from harness.disk import small_disk
from harness.load import check_partition
from harness.namespaces import enter_private_mounts
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from harness.wire import batch
from s3.servers import MIB, Endpoint, Store, keys, read, run_tests
from stages.bad.disks import RETRIABLE
from tiered.bucket import BUCKET, Fault, Proxy, create_bucket, s3_server
from tiered.deployment import FAST, Deployment, parser
from tiered.twins import PARTITIONS, TIERED, TIERING, Twins, fetch_batches, wait_for_retention

KAFKA_STORAGE_ERROR = 56


def check_recovers(twins: Twins) -> None:
    twins.wait_tiered()
    until(DEADLINE, lambda: f"the errors clear: {twins.cluster.errors()}", lambda: not twins.cluster.errors(), pause=0.2)
    twins.check()
    twins.cluster.logctl("backup", "verify")


def objects(cluster: Deployment, endpoint: Endpoint, in_key: str) -> list[str]:
    return [key for key in keys(endpoint.client(), BUCKET) if key.startswith(f"{cluster.prefix}/") and in_key in key]


def wrong_credentials_and_rotation(options: argparse.Namespace, endpoint: Endpoint) -> None:
    def all_uploads_fail() -> bool:
        """Each broker rereads the file at its own time, and uploads with the old key until then."""
        twins.write()
        return all("InvalidAccessKeyId" in status["error"] for status in cluster.status(TIERED)["partitions"])

    with Deployment(options, dataclasses.replace(endpoint, secret_key="mistyped-secret"), 3) as cluster, Twins(cluster) as twins:
        twins.check_uploads_fail("SignatureDoesNotMatch")
        cluster.set_credentials(endpoint)
        check_recovers(twins)
        cluster.set_credentials(dataclasses.replace(endpoint, access_key="EXPIRED"))
        until(DEADLINE, "every leader uses the new file", all_uploads_fail, pause=0.2)
        twins.check_uploads_fail("InvalidAccessKeyId")
        cluster.set_credentials(endpoint)
        check_recovers(twins)


def missing_bucket(options: argparse.Namespace, endpoint: Endpoint) -> None:
    with Deployment(options, endpoint, 1, bucket="missing") as cluster, Twins(cluster) as twins:
        twins.check_uploads_fail("NoSuchBucket|bucket does not exist")
        create_bucket(endpoint, "missing")
        check_recovers(twins)


def throttling(options: argparse.Namespace, endpoint: Endpoint) -> None:
    with Proxy(endpoint) as proxy, Deployment(options, proxy.endpoint, 1) as cluster, Twins(cluster) as twins:
        twins.write()
        twins.wait_tiered()
        with proxy.failing(Fault.THROTTLING):
            twins.check_uploads_fail("SlowDown")
        check_recovers(twins)


def paged_listings(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """A restore must find the newest catalog, and a deletion every object."""
    with Proxy(endpoint) as proxy, Deployment(options, proxy.endpoint, 1) as cluster, Twins(cluster) as twins:
        proxy.page_size = 2
        for _ in range(4):
            twins.write()
            twins.wait_tiered()
        cluster.logctl("backup", "now")
        [topic_id] = {key.split("/")[2] for key in objects(cluster, endpoint, "/data/")}
        original = [fetch_batches(cluster, TIERED, partition) for partition in PARTITIONS]
        cluster.logctl("topic", "restore", TIERED, "--as", "copy")
        assert proxy.count("GET", "continuation-token"), "no listing had a second page"
        cluster.logctl("cluster", "config", "set", "remote.delete_delay_ms=1000")
        cluster.logctl("topic", "delete", TIERED, "--yes")
        until(DEADLINE, "the deleted topic's objects are gone", lambda: not objects(cluster, endpoint, topic_id), pause=0.5)
        assert [fetch_batches(cluster, "copy", partition) for partition in PARTITIONS] == original, "the restored batches differ"


def pending_copies(options: argparse.Namespace, endpoint: Endpoint) -> None:
    with Proxy(endpoint) as proxy, Deployment(options, proxy.endpoint, 1) as cluster, Twins(cluster) as twins:
        twins.write()
        twins.wait_tiered()
        cluster.logctl("backup", "now")
        with proxy.failing(Fault.PENDING_COPY):
            cluster.logctl("topic", "restore", TIERED, "--as", "copy")
        cluster.logctl("backup", "verify", "copy")
        assert fetch_batches(cluster, "copy") == fetch_batches(cluster, TIERED), "the restored batches differ"


def damaged_objects(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """A consumer gets an error that it retries, never later records."""
    def fetch_fails() -> bool:
        with cluster.connect(TIERED) as connection:
            code, _, data = connection.fetch(TIERED, 0, version=6)
        assert not data and code in RETRIABLE | {0}, f"error {code} and {len(data)} bytes"
        return bool(code == KAFKA_STORAGE_ERROR)

    with Deployment(options, endpoint, 1) as cluster, Twins(cluster) as twins:
        twins.write()
        twins.wait_tiered()
        wait_for_retention(cluster)
        client, first_batch = endpoint.client(), fetch_batches(cluster, TIERED)[0]
        [(key, intact)] = [(key, body) for key in objects(cluster, endpoint, "/0/data/") if first_batch in (body := read(client, BUCKET, key) or b"")]
        for damaged in (intact[:100] + bytes([intact[100] ^ 1]) + intact[101:], intact[:100], None):
            if damaged:
                client.put_object(Bucket=BUCKET, Key=key, Body=damaged)
            else:
                client.delete_object(Bucket=BUCKET, Key=key)
            cluster.restart_after_kill()  # empties the cache
            until(DEADLINE, "a Fetch reports the damage", fetch_fails)
            verified = cluster.try_logctl("backup", "verify", TIERED)
            assert verified.returncode and key.rpartition("/")[2] in verified.stdout + verified.stderr, f"{key}: {verified.stdout}{verified.stderr}"
        client.put_object(Bucket=BUCKET, Key=key, Body=intact)
        until(DEADLINE, "a verification clears the loss", lambda: cluster.try_logctl("backup", "verify", TIERED).returncode == 0)
        check_recovers(twins)


def https_endpoint(options: argparse.Namespace, _: Endpoint) -> None:
    with Store(options, 1, secured=True) as store:
        create_bucket(store.endpoints[0])
        with Deployment(options, store.endpoints[0], 1) as cluster, Twins(cluster) as twins:
            twins.check_uploads_fail("certificate")
            cluster.brokers[0].settings["LOGD_REMOTE__CA_FILE"] = store.ca_file
            cluster.restart_after_kill()
            check_recovers(twins)


def own_endpoint(options: argparse.Namespace, _: Endpoint) -> None:
    port, key_file = free_port(), options.scratch / "own-s3.key"
    key_file.touch(0o600)
    key_file.write_text(secrets.token_hex(32))
    settings = FAST | {"LOGD_S3__LISTEN": f"{HOST}:{port}", "LOGD_S3__KEY_FILE": str(key_file)}
    with Deployment(options, Endpoint(port, "PLACEHOLDER", "placeholder-secret"), 1, settings) as cluster:
        cluster.logctl("acl", "allow", "User:backup", "--bucket", BUCKET, "--operation", "all")
        key = cluster.query("user", "key", "create", "backup")
        endpoint = Endpoint(port, key["access_key_id"], key["secret_access_key"])
        create_bucket(endpoint)
        cluster.set_credentials(endpoint)
        with Twins(cluster) as twins:
            twins.check_uploads_fail(r"\bown\b")
        assert not objects(cluster, endpoint, "/data/"), "records were uploaded"


def full_disk_during_outage(options: argparse.Namespace, endpoint: Endpoint) -> None:
    """Only the tiered topic fills the disk, so uploads must free it without the operator's help."""
    acknowledged: dict[int, bytes] = {}

    def produce() -> bool:
        value = secrets.token_bytes(900) * 1000
        with cluster.connect(TIERED) as connection:
            code, offset = connection.produce(TIERED, batch([value]))
        assert code in RETRIABLE | {0}, f"clients do not retry error {code}"
        if code == 0:
            acknowledged[offset] = value
        return bool(code == 0)

    with small_disk(options.scratch, 700) as disk, Proxy(endpoint) as proxy:
        cluster = Deployment(options, proxy.endpoint, 1, FAST | {"LOGD_REMOTE__OBJECT_BYTES": str(8 * MIB)})
        [broker] = cluster.brokers
        broker.data = disk.mountpoint / "data"
        with cluster:
            cluster.create(TIERED, 1, TIERING | {"segment.bytes": 8 * MIB, "retention.ms": -1})
            until(DEADLINE, "a record is accepted", produce)
            cluster.logctl("backup", "now")
            with proxy.failing(Fault.OUTAGE):
                until(DEADLINE, "the disk is full", lambda: not produce(), pause=0)
                [status] = cluster.wait_partitions(TIERED, "the upload error shows", lambda status: bool(status["error"]))
                print(f"     {len(acknowledged)} records left {disk.free_mb():.0f} MiB free; {status['error']}")
                assert status["local_start"] == 0, status
                check_partition(broker, TIERED, 0, acknowledged)
            goal = len(acknowledged) + 100
            until(DEADLINE, lambda: f"producers continue: {cluster.status()}", lambda: produce() and len(acknowledged) >= goal)
            check_partition(broker, TIERED, 0, acknowledged)


def main() -> None:
    command_line = parser(__doc__)
    command_line.add_argument("--only", default="", help="run the tests whose name contains this")
    options, report = driver.parse(command_line), Report()
    enter_private_mounts()
    with s3_server(options) as endpoint:
        run_tests(report, options.only, [wrong_credentials_and_rotation, paged_listings, pending_copies, damaged_objects], options, endpoint)
        if options.bucket == "logd":
            run_tests(report, options.only, [missing_bucket, throttling, https_endpoint, own_endpoint, full_disk_during_outage], options, endpoint)
    report.finish()


if __name__ == "__main__":
    main()
