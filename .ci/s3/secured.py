"""Three brokers with TLS and ACLs: what an access key may do, and the stock clients over HTTPS."""

import dataclasses
import http.client
import json
import subprocess
from collections.abc import Callable
from typing import Any

from botocore import UNSIGNED

from harness import driver
from harness.report import DEADLINE, Report, until
from s3 import servers, stock_clients
from s3.servers import Store, keys, read, refused, succeeds


def status_of(store: Store, url: str) -> int | None:
    """The status of a GET, or None if the broker closes the connection."""
    try:
        return store.endpoints[0].fetch(url)[0]
    except (OSError, http.client.HTTPException):
        return None


def create_bucket(store: Store, name: str) -> Any:
    """Creates a bucket with one object, and returns the super user's client."""
    admin = store.endpoints[0].client()
    admin.create_bucket(Bucket=name)
    admin.put_object(Bucket=name, Key="key", Body=name.encode())
    return admin


def allow(store: Store, user: str, bucket: str, operation: str, request: Callable[[], object]) -> None:
    """The request is denied until the user gets this ACL."""
    with refused("AccessDenied"):
        request()
    store.logctl("acl", "allow", f"User:{user}", "--bucket", bucket, "--operation", operation)
    until(DEADLINE, f"{operation} on {bucket} takes effect", lambda: succeeds(request))


def unsigned_and_unencrypted_requests_are_refused(store: Store) -> None:
    admin = create_bucket(store, "private")
    with refused("AccessDenied"):
        read(store.endpoints[1].client(signature_version=UNSIGNED), "private", "key")
    url = admin.generate_presigned_url("get_object", {"Bucket": "private", "Key": "key"})
    assert status_of(store, url) == 200
    assert status_of(store, url.replace("/key?", "/other?")) == 403
    assert status_of(store, url.replace("https:", "http:")) in (None, 400)


def each_operation_needs_its_acl(store: Store) -> None:
    create_bucket(store, "source")
    create_bucket(store, "hidden")
    ann = store.create_key("ann")[1].client()
    until(DEADLINE, "the broker knows the key", lambda: succeeds(ann.list_buckets))
    assert ann.list_buckets()["Buckets"] == []
    allow(store, "ann", "ann-*", "create", lambda: ann.create_bucket(Bucket="ann-files"))
    allow(store, "ann", "ann-*", "write", lambda: ann.put_object(Bucket="ann-files", Key="own", Body=b"own"))
    allow(store, "ann", "source", "read", lambda: ann.copy_object(Bucket="ann-files", Key="copy", CopySource="source/key"))
    allow(store, "ann", "ann-*", "read", lambda: keys(ann, "ann-files"))
    assert read(ann, "ann-files", "copy") == b"source"
    assert [bucket["Name"] for bucket in ann.list_buckets()["Buckets"]] == ["ann-files", "source"]
    upload = ann.create_multipart_upload(Bucket="ann-files", Key="parts")["UploadId"]
    requests: list[Callable[[], object]] = [
        lambda: ann.upload_part_copy(Bucket="ann-files", Key="parts", UploadId=upload, PartNumber=1, CopySource="hidden/key"),
        lambda: ann.put_object(Bucket="source", Key="key", Body=b""), lambda: ann.delete_object(Bucket="source", Key="key"),
        lambda: read(ann, "hidden", "key"), lambda: read(ann, "hidden", "missing"), lambda: read(ann, "no-such-bucket", "key")]
    for request in requests:
        with refused("AccessDenied"):
            request()
    ann.delete_objects(Bucket="ann-files", Delete={"Objects": [{"Key": "own"}, {"Key": "copy"}]})
    allow(store, "ann", "ann-*", "delete", lambda: ann.delete_bucket(Bucket="ann-files"))
    log = store.brokers[1].log_text().splitlines()
    assert any("User:ann" in line and "hidden" in line for line in log), "the denial is not in the audit log"


def deleting_a_key_ends_its_presigned_urls(store: Store) -> None:
    create_bucket(store, "shared")
    endpoints = store.create_key("bob")
    store.logctl("acl", "allow", "User:bob", "--bucket", "shared", "--operation", "read")
    urls = [endpoint.client().generate_presigned_url("get_object", {"Bucket": "shared", "Key": "key"}) for endpoint in endpoints]
    until(DEADLINE, "each broker accepts the URL", lambda: all(status_of(store, url) == 200 for url in urls))
    store.logctl("user", "key", "delete", endpoints[0].access_key)
    until(DEADLINE, "each broker refuses the URL", lambda: all(status_of(store, url) == 403 for url in urls))


def security_check_passes(store: Store) -> None:
    assert "s3" in json.dumps(json.loads(store.logctl("security", "check", "-o", "json")))


def no_secret_is_logged_or_stored(store: Store) -> None:
    with refused("SignatureDoesNotMatch"):
        dataclasses.replace(store.endpoints[0], secret_key="wrong").client().list_buckets()
    secrets = store.home / "secrets"
    secrets.write_text(f"{store.endpoints[0].secret_key}\n{(store.home / 's3.key').read_text()}\n")
    # grep's status is 1 if nothing matches.
    search = subprocess.run(["grep", "-rlFf", secrets, *(broker.home for broker in store.brokers)], capture_output=True, text=True, check=False)
    assert search.returncode == 1, search.stdout + search.stderr


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--full", action="store_true", help="also the AWS CLI, rclone, restic and unusual keys")
    command_line.add_argument("--only", default="", help="run the tests whose name contains this")
    options = driver.parse(command_line)
    clients = [stock_clients.boto3_objects, stock_clients.boto3_multipart]
    if options.full:
        clients += [stock_clients.boto3_unusual_keys, stock_clients.aws_cli, stock_clients.rclone, stock_clients.restic]
    report = Report()
    with Store(options, 3, secured=True) as store:
        # Over HTTPS, SDKs send checksums in a trailer and leave the payload unsigned.
        servers.run_tests(report, options.only, clients, stock_clients.Setup(store.endpoints, options.scratch, full=False))
        servers.run_tests(report, options.only, [unsigned_and_unencrypted_requests_are_refused, each_operation_needs_its_acl,
                                                 deleting_a_key_ends_its_presigned_urls, security_check_passes, no_secret_is_logged_or_stored], store)
        store.assert_no_panic()
        report.finish(store)


if __name__ == "__main__":
    main()
