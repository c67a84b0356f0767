"""boto3, the AWS CLI, rclone and restic use four brokers with three replicas, so that each broker lacks some of the data."""

import base64
import dataclasses
import hashlib
import io
import json
import pathlib
import random
import tempfile
import zlib
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from boto3.s3.transfer import TransferConfig

from harness import driver
from harness.report import Report
from s3 import servers
from s3.servers import MIB, Endpoint, keys, read, refused, run

UNUSUAL_KEYS = ["a", "a/", "a/b", "a//b", "..", "../up", "a/../b", "./c", "/rooted", "<b>&amp;\"'</b>", "plus+ space%2F?#", "line\nbreak",
                "é", "e\u0301", "\uffee", "😀", "k" * 1024, "é" * 512]


@dataclasses.dataclass
class Setup:
    endpoints: list[Endpoint]
    scratch: pathlib.Path
    full: bool

    def endpoint(self, number: int) -> Endpoint:
        return self.endpoints[number % len(self.endpoints)]

    def bucket(self, name: str) -> tuple[Any, Any]:
        """Creates a bucket, and returns clients of two brokers."""
        first, second = self.endpoint(0).client(), self.endpoint(-1).client()
        first.create_bucket(Bucket=name)
        return first, second

    def sample_files(self) -> pathlib.Path:
        """A new directory that holds `files`: many small ones, and one that clients upload in parts."""
        home, rng = pathlib.Path(tempfile.mkdtemp(dir=self.scratch)), random.Random(1)
        sizes = {"empty": 0, "one piece": MIB, "ünïcode/日本 +%&.txt": 17, "large.bin": (300 if self.full else 12) * MIB + 1}
        sizes |= {f"dir-{n % 5}/file-{n}": rng.randrange(20_000) for n in range(1500 if self.full else 30)}
        for name, size in sizes.items():
            path = home / "files" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("wb") as file:
                for start in range(0, size, MIB):
                    file.write(rng.randbytes(min(MIB, size - start)))
        return home


def assert_same_files(expected: pathlib.Path, found: pathlib.Path) -> None:
    run("diff", "--recursive", "--brief", expected, found)


def boto3_objects(setup: Setup) -> None:
    writer, reader = setup.bucket("objects")
    for size in [0, 1, MIB - 1, MIB, MIB + 1, 3 * MIB + 7]:
        data = random.Random(size).randbytes(size)
        etag = writer.put_object(Bucket="objects", Key="key", Body=data, ContentType="text/x-test", Metadata={"size": str(size)})["ETag"]
        assert etag == f'"{hashlib.md5(data).hexdigest()}"'
        assert read(reader, "objects", "key") == data, f"an object of {size} bytes came back changed"
        head = reader.head_object(Bucket="objects", Key="key")
        assert (head["ContentLength"], head["ETag"], head["ContentType"], head["Metadata"]) == (size, etag, "text/x-test", {"size": str(size)}), head
    for header, expected in [("0-0", data[:1]), (f"{MIB - 1}-{2 * MIB}", data[MIB - 1:2 * MIB + 1]), ("-9", data[-9:]), (f"{3 * MIB}-", data[3 * MIB:])]:
        assert read(reader, "objects", "key", Range=f"bytes={header}") == expected, f"range {header}"
    with refused("InvalidRange"):
        read(reader, "objects", "key", Range=f"bytes={len(data)}-")
    with refused("304"):
        read(reader, "objects", "key", IfNoneMatch=etag)
    with refused("PreconditionFailed"):
        read(reader, "objects", "key", IfMatch='"other"')
    reader.copy_object(Bucket="objects", Key="copy", CopySource="objects/key")
    writer.delete_object(Bucket="objects", Key="key")
    assert read(reader, "objects", "key") is None
    assert setup.endpoint(-1).fetch(reader.generate_presigned_url("get_object", {"Bucket": "objects", "Key": "copy"})) == (200, data)
    with refused("BucketNotEmpty"):
        writer.delete_bucket(Bucket="objects")
    writer.delete_object(Bucket="objects", Key="copy")
    writer.delete_bucket(Bucket="objects")
    with refused("NoSuchBucket"):
        reader.list_objects_v2(Bucket="objects")


def boto3_multipart(setup: Setup) -> None:
    writer, reader = setup.bucket("multipart")
    data = random.Random(2).randbytes(11 * MIB)
    config = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB)
    digests = b"".join(hashlib.md5(data[start:start + 5 * MIB]).digest() for start in range(0, len(data), 5 * MIB))
    writer.upload_fileobj(io.BytesIO(data), "multipart", "key", Config=config)
    reader.copy({"Bucket": "multipart", "Key": "key"}, "multipart", "copy", Config=config)
    for key in ["key", "copy"]:
        assert reader.head_object(Bucket="multipart", Key=key)["ETag"] == f'"{hashlib.md5(digests).hexdigest()}-3"'
        downloaded = io.BytesIO()
        reader.download_fileobj("multipart", key, downloaded, Config=config)
        assert downloaded.getvalue() == data, f"{key} came back changed"
    upload = {"Bucket": "multipart", "Key": "aborted"}
    upload["UploadId"] = writer.create_multipart_upload(**upload)["UploadId"]
    writer.upload_part(**upload, PartNumber=3, Body=b"part")
    assert [(part["PartNumber"], part["Size"]) for part in reader.list_parts(**upload)["Parts"]] == [(3, 4)]
    assert [entry["Key"] for entry in reader.list_multipart_uploads(Bucket="multipart")["Uploads"]] == ["aborted"]
    reader.abort_multipart_upload(**upload)
    with refused("NoSuchUpload"):
        writer.list_parts(**upload)
    assert keys(reader, "multipart") == ["copy", "key"]


def boto3_listings(setup: Setup) -> None:
    writer, reader = setup.bucket("listings")
    names = sorted(f"dir-{n % 7}/{n}" for n in range(10_000 if setup.full else 150))
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: writer.put_object(Bucket="listings", Key=name, Body=b"x"), names))
    assert keys(reader, "listings") == names
    for operation in ["list_objects", "list_objects_v2"]:
        paginate = reader.get_paginator(operation).paginate
        assert list(paginate(Bucket="listings", PaginationConfig={"PageSize": 40}).search("Contents[].Key")) == names, operation
        directories = paginate(Bucket="listings", Delimiter="/", PaginationConfig={"PageSize": 2}).search("CommonPrefixes[].Prefix")
        assert list(directories) == [f"dir-{n}/" for n in range(7)], operation
    for start in range(0, len(names), 1000):
        some = names[start:start + 1000]
        deleted = writer.delete_objects(Bucket="listings", Delete={"Objects": [{"Key": name} for name in some]})["Deleted"]
        assert sorted(entry["Key"] for entry in deleted) == some
    assert keys(reader, "listings") == []


def boto3_unusual_keys(setup: Setup) -> None:
    writer, reader = setup.bucket("unusual")
    for key in UNUSUAL_KEYS:
        writer.put_object(Bucket="unusual", Key=key, Body=key.encode())
    assert keys(reader, "unusual") == sorted(UNUSUAL_KEYS, key=str.encode)
    for key in UNUSUAL_KEYS:
        reader.copy_object(Bucket="unusual", Key="copy", CopySource={"Bucket": "unusual", "Key": key})
        assert read(reader, "unusual", key) == read(reader, "unusual", "copy") == key.encode(), f"key {key[:20]!r}"
    with refused("KeyTooLongError"):
        writer.put_object(Bucket="unusual", Key="k" * 1025, Body=b"")
    writer.delete_objects(Bucket="unusual", Delete={"Objects": [{"Key": key} for key in UNUSUAL_KEYS]})
    assert keys(reader, "unusual") == ["copy"]


def boto3_invalid_requests(setup: Setup) -> None:
    writer, reader = setup.bucket("invalid")
    target, data = {"Bucket": "invalid", "Key": "key"}, bytes(2 * MIB)
    writer.put_object(**target, Body=b"old")
    wrong = {"ContentMD5": hashlib.md5().digest(), "ChecksumSHA256": hashlib.sha256().digest(), "ChecksumCRC32": zlib.crc32(b"old").to_bytes(4)}
    for name, digest in wrong.items():
        with refused("BadDigest"):
            writer.put_object(**target, Body=data, **{name: base64.b64encode(digest).decode()})
    with refused("SignatureDoesNotMatch"):
        dataclasses.replace(setup.endpoint(0), secret_key="wrong").client().put_object(**target, Body=data)
    with refused("InvalidAccessKeyId"):
        dataclasses.replace(setup.endpoint(0), access_key="UNKNOWN").client().put_object(**target, Body=data)
    with refused("MalformedXML"):
        writer.delete_objects(Bucket="invalid", Delete={"Objects": [{"Key": "key"}] * 1001})
    with refused("NotImplemented"):
        writer.put_bucket_versioning(Bucket="invalid", VersioningConfiguration={"Status": "Enabled"})
    assert read(reader, "invalid", "key") == b"old"


def aws_cli(setup: Setup) -> None:
    home, program = setup.sample_files(), driver.install("s3", "clients") / "bin/aws"

    def aws(broker: int, *arguments: object) -> str:
        endpoint = setup.endpoint(broker)
        trust = ["--ca-bundle", endpoint.ca_file] if endpoint.ca_file else []
        return run(program, *trust, *arguments, environment=endpoint.environment(home) | {"AWS_MAX_ATTEMPTS": "1"})
    aws(0, "s3", "mb", "s3://cli")
    aws(1, "s3", "sync", home / "files", "s3://cli/first")
    aws(2, "s3", "mv", "--recursive", "s3://cli/first", "s3://cli/second")
    aws(3, "s3", "sync", "s3://cli/second", home / "back")
    assert_same_files(home / "files", home / "back")
    aws(0, "s3", "rb", "--force", "s3://cli")


def rclone(setup: Setup) -> None:
    home, program = setup.sample_files(), driver.install("s3", "clients") / "bin/rclone"
    files, back = home / "files", home / "back"

    def call(broker: int, *arguments: object) -> str:
        endpoint = setup.endpoint(broker)
        remote = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": endpoint.url, "ACCESS_KEY_ID": endpoint.access_key,
                  "SECRET_ACCESS_KEY": endpoint.secret_key, "UPLOAD_CUTOFF": "8M"}
        trust = ["--ca-cert", endpoint.ca_file] if endpoint.ca_file else []
        return run(program, *trust, "--retries", 1, "--low-level-retries", 1, *arguments,
                   environment=endpoint.environment(home) | {f"RCLONE_CONFIG_LOGD_{name}": value for name, value in remote.items()})
    call(0, "sync", files, "logd:rclone")
    call(1, "check", files, "logd:rclone")
    (files / "dir-0/file-0").unlink()
    (files / "dir-1/file-1").write_text("changed")
    (files / "dir-2/file-2").touch()  # rclone updates the time by copying the object onto itself.
    (files / "one piece").rename(files / "renamed")
    call(2, "sync", "--track-renames", files, "logd:rclone")
    call(3, "check", "--download", files, "logd:rclone")
    call(0, "sync", "logd:rclone", back)
    assert_same_files(files, back)
    assert (back / "dir-2/file-2").stat().st_mtime_ns == (files / "dir-2/file-2").stat().st_mtime_ns
    call(1, "purge", "logd:rclone")


def restic(setup: Setup) -> None:
    home, program = setup.sample_files(), driver.install("s3", "clients") / "bin/restic"

    def call(broker: int, *arguments: object) -> str:
        endpoint = setup.endpoint(broker)
        trust = ["--cacert", endpoint.ca_file] if endpoint.ca_file else []
        return run(program, *trust, "--no-cache", "--repo", f"s3:{endpoint.url}/restic", *arguments,
                   environment=endpoint.environment(home) | {"RESTIC_PASSWORD": "test"})
    call(0, "init")
    call(1, "backup", home / "files")
    (home / "files/one piece").unlink()
    call(2, "backup", home / "files")
    call(3, "forget", "--keep-last", 1, "--prune", "--max-unused", 0)
    call(0, "check", "--read-data")
    call(1, "restore", f"latest:{home}/files", "--target", home / "back")
    assert_same_files(home / "files", home / "back")


def s3s_e2e(setup: Setup) -> None:
    results = setup.scratch / "s3s-e2e.json"
    # This leaves out two cases: the token service and tags.
    selection = [word for fixture in ["^Basic", "^Advanced/(Multipart|ListPagination|PresignedUrl)"] for word in ["--filter", fixture]]
    run(driver.install("s3", "s3s-e2e") / "bin/s3s-e2e", "--json", results, *selection, environment=setup.endpoint(0).environment(setup.scratch))
    passed = [case["passed"] for suite in json.loads(results.read_text())["suites"] for fixture in suite["fixtures"] for case in fixture["cases"]]
    assert passed == [True] * 16, passed


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--full", action="store_true", help="more and larger files, and s3s-e2e")
    command_line.add_argument("--only", default="", help="run the tests whose name contains this")
    options = driver.parse(command_line)
    tests = [boto3_objects, boto3_multipart, boto3_listings, boto3_unusual_keys, boto3_invalid_requests, aws_cli, rclone, restic]
    driver.install("s3", "clients")
    if options.full:
        driver.install("s3", "s3s-e2e")
        tests.append(s3s_e2e)
    report = Report()
    with servers.Store(options, 4) as store:
        servers.run_tests(report, options.only, tests, Setup(store.endpoints, options.scratch, options.full))
        store.assert_no_panic()
        report.finish(store)


if __name__ == "__main__":
    main()
