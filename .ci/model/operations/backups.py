"""Uploads, damage in the bucket, and restores. The previous release uploads, but does not restore: its faults are known."""

import copy
import pathlib
import re
import shutil
import time

from model.checks import check_topics
from model.clients import Clients
from model.deployment import LEVEL_HOLD, Deployment
from model.operation import BOOLEANS, TOPIC_NAMES, operation, require
from model.operations.topics import delete_topic, has_bucket, trim
from model.state import Pending
from model.system import System

# Histories write records that are older than their topic's retention, and the model knows which of them may be gone.
EXPIRED = "--accept-expired"


def can_back_up(system: System) -> bool:
    return has_bucket(system) and not system.model.open_transactions


def restore_awaits_broker(system: System) -> bool:
    """A restore ends only when all replicas have the records, and `backup verify` fails until then."""
    return bool(system.cluster.stopped) and "waiting for broker" in system.cluster.try_logctl("backup", "status", "-o", "json").stdout


@operation("backups", 4, command=("now", "now", "verify"))
def backup(system: System, command: str) -> None:
    require(can_back_up(system) and not (command == "verify" and restore_awaits_broker(system)))
    system.model.backed_up_topics = system.cluster.topic_names()
    system.cluster.logctl("backup", "now")
    if command == "verify":
        system.cluster.eventually(lambda: system.cluster.logctl("backup", "verify"))
    system.model.confirm_backup()


@operation("backups", 3, topic=TOPIC_NAMES)
def await_upload(system: System, topic: str) -> None:
    """Records reach the bucket without a command."""
    logs = system.topic(topic).logs
    require(system.topic(topic).uploaded and system.setup.upload_ms <= 1000)

    def check() -> None:
        statuses = {each["partition"]: each for each in system.cluster.query("backup", "status", topic)["partitions"]}
        for log in logs:
            if log.required(statuses.get(log.index, {}).get("remote_end") or 0):
                raise Pending("an upload is overdue", statuses.get(log.index))
            log.backup.end = log.stable_end

    system.cluster.eventually(check)


@operation("damage", 2, pick=range(10))
def corrupt_object(system: System, pick: int) -> None:
    """The brokers still have the records, so `backup verify` must have them uploaded again."""
    cluster = system.cluster
    require(can_back_up(system) and cluster.is_upgraded and not any(topic.tiered for topic in system.model.topics.values()))
    require(not restore_awaits_broker(system))
    backup(system, "now")
    if path := choose(cluster.bucket, "*/*/*/data/*", pick):
        damaged = bytearray(path.read_bytes())
        damaged[len(damaged) * pick // 10] ^= 1
        path.write_bytes(damaged)
    backup(system, "verify")


def choose(directory: pathlib.Path, pattern: str, pick: int) -> pathlib.Path | None:
    """Names are random, so a replay goes by age. Files with `#` are unfinished uploads."""
    paths = sorted((path for path in directory.glob(pattern) if "#" not in path.name), key=lambda path: -path.stat().st_mtime_ns)
    return paths[pick % len(paths)] if paths else None


@operation("backups", 3, topic=TOPIC_NAMES, target=TOPIC_NAMES, after_trim=(False, False, True))
def restore_topic(system: System, topic: str, target: str, after_trim: bool) -> None:
    """Deletes `target` if it exists, which may be `topic` itself. After a trim, it restores to the time before."""
    cluster, source, link = system.cluster, system.topic(topic), system.model.link
    require(can_back_up(system) and source.uploaded and cluster.is_upgraded and not (link and link.moved_groups))
    require(any(log.required() for log in source.logs) and cluster.can_create_partitions)
    require(not after_trim or (not source.compacted and source.logs[0].required()))
    backup(system, "now")
    restored, flags = copy.deepcopy(source), [EXPIRED]
    if after_trim:
        second = int(time.time()) + 1
        time.sleep(1.1)  # restore points are named by the clock
        flags += ["--at", time.strftime("%FT%TZ", time.gmtime(second))]
        trim(system, topic, 0, 100)
        backup(system, "now")
    if target in system.model.topics:
        delete_topic(system, target)
        cluster.eventually(lambda: check_topics(system))
    # If several topics had the name, the error lists their IDs, oldest first.
    plan = cluster.try_logctl("topic", "restore", topic, "--as", target, "--dry-run", *flags)
    newest = re.findall(r"[0-9a-f]{32}", plan.stderr)[-1] if "several topics" in plan.stderr else topic
    system.change_metadata("topic", "restore", newest, "--as", target, *flags)
    restored.name, system.model.topics[target] = target, restored
    for log in restored.logs:
        log.topic, log.backup.positions = target, {}
        log.fall_back(log.backup, system.clients.end_offset(log))
        for record in log.records.values():
            record.accepted = False


@operation("backups", 3, backs_up=BOOLEANS, trouble=("none", "none", "none", "kill", "missing-object", "missing-directory"), pick=range(10))
def wipe_and_restore(system: System, backs_up: bool, trouble: str, pick: int) -> None:
    """Every disk is lost. As the manual allows, the restore's source is deleted once `backup verify` passes."""
    cluster, model = system.cluster, system.model
    require(has_bucket(system) and model.topics and cluster.is_upgraded and not model.link and LEVEL_HOLD not in model.settings)
    # Clients create internal topics too, and a restore refuses a topic without its first upload.
    if backs_up or not model.metadata_is_backed_up or cluster.topic_names() != model.backed_up_topics:
        backup(system, "now")
    cluster.kill()
    system.clients = Clients(cluster, system.setup.codec)
    for node in cluster.all_nodes:
        shutil.rmtree(node.data)
    [source] = cluster.bucket.iterdir()
    cluster.create()
    if trouble == "kill":
        cluster.logctl("cluster", "restore", EXPIRED, "--no-wait")
        cluster.kill()
        cluster.launch(cluster.all_nodes)
    elif trouble != "none" and (path := choose(source, "*/*/data/*", pick)):
        restore_without(cluster, path if trouble == "missing-object" else path.parent.parent)
    else:
        cluster.logctl("cluster", "restore", EXPIRED)
    cluster.eventually(lambda: cluster.logctl("backup", "verify"))
    shutil.rmtree(source)
    for log in model.logs():
        log.fall_back(log.backup, system.clients.end_offset(log))
    model.open_transactions.clear()
    model.metadata_is_backed_up = False


def restore_without(cluster: Deployment, path: pathlib.Path) -> None:
    """A part of the backup is missing. The operator puts it back only if a command complains."""
    aside = path.rename(cluster.home / f"aside-{time.monotonic_ns()}")
    plan = cluster.try_logctl("cluster", "restore", EXPIRED, "--dry-run")
    if plan.returncode or "warning" in plan.stderr:
        aside.rename(path)
        cluster.logctl("cluster", "restore", EXPIRED)
        return
    cluster.logctl("cluster", "restore", EXPIRED, "--no-wait")
    time.sleep(1)  # holds the fault
    if cluster.try_logctl("backup", "verify").returncode:
        aside.rename(path)
