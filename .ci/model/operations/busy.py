"""An operator's commands while applications run. A command must succeed at once, and its success must mean that nothing is missing."""

import contextlib
import copy
import shutil
import time
from collections.abc import Iterator
from typing import Any

from model.applications import Applications
from model.checks import check_records
from model.clients import Clients
from model.deployment import LEVEL_HOLD, Deployment
from model.operation import BOOLEANS, BUSY, NODES, PARTITIONS, TEMPORARY, TOPIC_NAMES, NotApplicable, operation, require
from model.operations import brokers, mirrors
from model.operations.backups import EXPIRED
from model.operations.groups import SHARE_GROUP, share_consume
from model.operations.topics import has_bucket
from model.state import Copy, Log, Violation
from model.system import System
from model.trouble import TROUBLES, Trouble
from s3.servers import keys, read
from tiered.bucket import BUCKET, Fault

LOAD = {"trouble": TROUBLES, "transaction_seconds": (1, 1, 1, 5, 5, 15, 45), "seed": range(1000)}
RESTORED = "restored"


class Load:
    def __init__(self, system: System, trouble: str, transaction_seconds: int, seed: int, has_worker: bool = True) -> None:
        require(any(not name.startswith(TEMPORARY) for name in system.model.topics))
        self.system, self.applications, self.trouble = system, Applications(system, seed, transaction_seconds, has_worker), Trouble(system, trouble, seed)

    @contextlib.contextmanager
    def running(self) -> Iterator[Load]:
        wait_healthy(self.system)
        with self.applications.running(), self.trouble.lasting():
            yield self

    def acknowledged(self) -> list[tuple[Log, Copy]]:
        """Including the records of open transactions."""
        with self.applications.lock:
            return [(log, Copy(log.start, log.end, dict(log.positions), log.snapshot().accepted)) for log in self.system.model.logs()]

    def must(self, cluster: Deployment, *arguments: object) -> None:
        """Only a slow broker excuses a failure. The command is then repeated once, when that broker has recovered."""
        done = cluster.try_logctl(*arguments)
        if done.returncode and self.trouble.slows_broker:
            self.trouble.end()
            wait_healthy(self.system)
            done = cluster.try_logctl(*arguments)
        if done.returncode:
            raise Violation(f"`{arguments[0]} {arguments[1]}` exits with {done.returncode} on healthy brokers", done.stdout[-900:] + done.stderr[-900:])

    def back_up(self, command: str) -> None:
        before = self.acknowledged()
        self.must(self.system.cluster, "backup", command)
        for log, confirmed in before:
            log.backup = confirmed


def wait_healthy(system: System) -> None:
    for cluster in system.deployments:
        if cluster.running:
            cluster.wait_healthy()


def drain_share_group(system: System) -> None:
    for name in system.model.topics:
        if not name.startswith(TEMPORARY):
            with contextlib.suppress(NotApplicable):
                share_consume(system, name, releases=False)


@operation(BUSY + "core", 2, node=NODES, seed=LOAD["seed"])
def busy_health(system: System, node: int, seed: int) -> None:
    """A broker that never responds during the command is not healthy."""
    cluster = system.cluster
    require(len(cluster.brokers) > 1)
    with Load(system, "none", 1, seed).running():
        cluster.node(node).pause()
        try:
            done = cluster.try_logctl("cluster", "health", timeout=10)
        finally:
            cluster.node(node).resume()
        if not done.returncode:
            raise Violation("a paused broker counts as healthy", done.stdout)
        cluster.wait_healthy()
    drain_share_group(system)


@operation(BUSY + "moves", 4, topic=TOPIC_NAMES, partition=PARTITIONS, node=NODES, via_one=BOOLEANS, **LOAD)
def busy_move(system: System, topic: str, partition: int, node: int, via_one: bool, **load: Any) -> None:
    require(topic in system.model.topics and len(system.cluster.brokers) > 1)
    with Load(system, **load).running():
        brokers.move_partition(system, topic, partition, node, via_one, kill=-1)


@operation(BUSY + "upgrades", 8, nodes=(1, 1, 4), signal=brokers.SIGNALS, back=(False, False, False, True), **LOAD)
def busy_upgrade(system: System, nodes: int, signal: str, back: bool, **load: Any) -> None:
    cluster, current = system.cluster, system.environment.current
    require(current in cluster.builds.values() and brokers.can_downgrade(system) if back else not cluster.is_upgraded)
    with Load(system, **load).running():
        (brokers.downgrade if back else brokers.upgrade)(system, nodes, signal)
        if cluster.is_upgraded and LEVEL_HOLD in system.model.settings and nodes > 1:
            brokers.finalize_upgrade(system)


# Backups


def can_back_up(system: System) -> bool:
    """The previous release's faults are known."""
    return has_bucket(system) and system.cluster.is_upgraded


def fall_back_to_backup(system: System, log: Log) -> None:
    end = system.clients.end_offset(log)
    log.doubt_last_offsets(end)
    log.fall_back(log.backup, end)


@operation(BUSY + "backups", 5, command=("now", "verify", "verify"), **LOAD)
def busy_backup(system: System, command: str, **load: Any) -> None:
    """A later restore checks what it has confirmed."""
    require(can_back_up(system))
    with Load(system, **load).running() as busy:
        busy.back_up(command)


@operation(BUSY + "backups", 4, topic=TOPIC_NAMES, **LOAD)
def busy_restore_topic(system: System, topic: str, **load: Any) -> None:
    require(can_back_up(system) and system.topic(topic).uploaded and any(log.records for log in system.topic(topic).logs))
    with Load(system, **load).running() as busy:
        busy.back_up("now")
        system.cluster.logctl("topic", "restore", topic, "--as", RESTORED, EXPIRED)
    logs = copy.deepcopy(system.topic(topic).logs)
    for log in logs:
        log.topic = RESTORED
        fall_back_to_backup(system, log)
    system.cluster.eventually(lambda: check_records(system.clients, logs))
    system.change_metadata("topic", "delete", RESTORED, "--yes")


def verify_without(busy: Load, kind: str) -> None:
    """One of the newest objects of a kind is lost. The operator puts it back only if the verification fails."""
    system, cluster, before = busy.system, busy.system.cluster, busy.acknowledged()
    pages = system.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{cluster.home.name}/")
    objects = sorted((entry["LastModified"], entry["Key"]) for page in pages for entry in page["Contents"] if f"/{kind}" in entry["Key"])
    key = objects[-1][1]
    content = read(system.s3, BUCKET, key)
    system.s3.delete_object(Bucket=BUCKET, Key=key)
    if cluster.try_logctl("backup", "verify", timeout=30).returncode:
        system.s3.put_object(Bucket=BUCKET, Key=key, Body=content)
        cluster.eventually(lambda: cluster.logctl("backup", "verify"))
    for log, confirmed in before:
        log.backup = confirmed


def interrupted_uploads(paths: list[str]) -> list[str]:
    """The numbers of the partitions whose newest data object no catalog lists yet. A restore rightly reports its records as lost."""
    newest: dict[tuple[str, str], str] = {}
    for path in sorted(paths):
        directory, kind, name = path.rsplit("/", 2)
        newest[directory, kind] = name.rpartition("-")[0]  # the generation and the revision
    return [directory.rpartition("/")[2] for (directory, kind), version in newest.items()
            if kind == "data" and version > newest.get((directory, "catalog"), "")]


@operation(BUSY + "backups", 4, command=("now", "verify"), lost=("none", "none", "none", "data", "catalog", "metadata"),
           disaster=("at-once", "at-once", "later", "deletion"), **LOAD)
def busy_restore_cluster(system: System, command: str, lost: str, disaster: str, **load: Any) -> None:
    """The disks are lost right after a backup, or some seconds later, or every topic is deleted. The manual keeps clients away from the restore."""
    cluster, model, proxy = system.cluster, system.model, system.proxy
    require(can_back_up(system) and not model.link and LEVEL_HOLD not in model.settings)
    assert proxy
    with Load(system, **load).running() as busy:
        with busy.applications.lock:
            busy.applications.changed_topics, busy.applications.created_topics = set(), {}
            names = cluster.eventually(cluster.topic_names)
        busy.back_up(command)
        if lost != "none":
            verify_without(busy, lost)
        busy.trouble.end()
        if disaster == "at-once":
            proxy.fault = Fault.OUTAGE  # no upload makes up for a false success while the applications stop
        else:
            time.sleep(3)
    # Only these topics may differ from the backup, or explain a complaint.
    changed, uploaded, flags = busy.applications.changed_topics | (cluster.topic_names() - names), set(), [EXPIRED]
    if disaster == "later":
        uploaded = {each["topic"] for each in cluster.query("backup", "status")["partitions"] if each["remote_end"]}
    if disaster == "deletion":
        flags += ["--at", time.strftime("%FT%TZ", time.gmtime())]
        time.sleep(1.1)  # restore points are named by the clock
        for name in model.topics:
            cluster.logctl("topic", "delete", name, "--yes")
        cluster.logctl("backup", "now")
    cluster.kill()
    proxy.fault, source = None, [key for key in keys(system.s3, BUCKET) if key.startswith(f"{cluster.home.name}/")]
    system.clients = Clients(cluster, system.setup.codec)
    for node in cluster.all_nodes:
        shutil.rmtree(node.data)
    cluster.create()

    plan = cluster.try_logctl("cluster", "restore", "--dry-run", *flags)
    if plan.returncode and any(name in plan.stderr for name in changed):
        flags.append("--accept-data-loss")  # a topic counts as missing until its first upload
    with Trouble(system, load["trouble"], load["seed"]).lasting():
        cluster.logctl("cluster", "restore", *flags)
    cluster.wait_healthy()
    restored, losses = cluster.topic_names(), [error for error in cluster.query("backup", "status")["errors"] if error.startswith("data loss")]
    for topic_id, name in busy.applications.created_topics.items():
        losses = [loss.replace(topic_id, name) for loss in losses]  # the backup's metadata lacks these names
    if silent := [name for name in uploaded - restored if not any(name in loss for loss in losses)]:
        raise Violation("a restore leaves a topic behind without reporting a loss", silent)
    interrupted = [f"/{partition}: offsets from " for partition in interrupted_uploads(source)]
    if losses and all(any(cause in loss for cause in (*changed, *interrupted)) for loss in losses):
        cluster.logctl("backup", "acknowledge")
    for name in filter(lambda name: name.startswith(TEMPORARY), changed):
        model.topics.pop(name, None)
        if name in restored:
            cluster.logctl("topic", "delete", name, "--yes")
    for log in model.logs():
        fall_back_to_backup(system, log)
    model.open_transactions.clear()

    with Load(system, **load).running() as busy:
        busy.back_up("verify")
    for key in source:
        system.s3.delete_object(Bucket=BUCKET, Key=key)
    drain_share_group(system)


# Mirrors


def await_link(system: System) -> Clients:
    """As the manual says, commands follow once the lag is near 0."""
    _, standby = system.mirror()

    def has_caught_up() -> bool:
        states = mirrors.topic_statuses(system)
        return all(name in states and states[name]["lag_records"] == 0 for name in system.model.topics)

    standby.cluster.wait("a link does not catch up", has_caught_up)
    return standby


def set_share_reset(system: System, reset: str) -> None:
    system.site("standby").logctl("group", "config", SHARE_GROUP, "-c", f"share.auto.offset.reset={reset}")


@operation(BUSY + "mirrors", 6, share_reset=("earliest", "latest"), **LOAD)
def busy_verify_mirror(system: System, share_reset: str, **load: Any) -> None:
    standby = await_link(system)
    set_share_reset(system, share_reset)
    drain_share_group(system)
    with Load(system, **load).running() as busy:
        for _ in range(3):
            before = busy.acknowledged()
            busy.must(standby.cluster, "mirror", "verify", mirrors.LINK)
            for log, confirmed in before:
                if not log.topic.startswith(TEMPORARY) and (end := standby.end_offset(log)) < confirmed.end:
                    raise Violation("a verified mirror lacks records", f"{log} ends at {end}, not {confirmed.end}")


@operation(BUSY + "mirrors", 4, topic=TOPIC_NAMES, whole_link=(False, True, True), stop_seconds=(0, 2, 6), share_reset=("earliest", "latest"),
           has_worker=(True, True, False), **LOAD)
def busy_promote(system: System, topic: str, whole_link: bool, stop_seconds: int, share_reset: str, **load: Any) -> None:
    """The producers of the promoted topics stop while the command waits. A single topic is then deleted on the source."""
    model, (link, _) = system.model, system.mirror()
    require(topic in model.topics and (whole_link or sum(not name.startswith(TEMPORARY) for name in model.topics) > 1))
    standby, selection = await_link(system), [] if whole_link else [topic]
    promote = ["mirror", "promote", mirrors.LINK, *selection, "--quiet-period", "3s", "--wait"]
    set_share_reset(system, share_reset)
    drain_share_group(system)
    with Load(system, **load).running() as busy:
        before = {str(log): confirmed for log, confirmed in busy.acknowledged()}
        busy.applications.stops = dict.fromkeys(selection or [*TOPIC_NAMES, TEMPORARY], time.monotonic() + stop_seconds)
        if load["has_worker"]:
            busy.must(standby.cluster, *promote, f"{standby.cluster.deadline}s")
        elif standby.cluster.try_logctl(*promote, "15s").returncode:
            set_share_reset(system, share_reset := "earliest")  # the manual's remedy for a backlog
            busy.must(standby.cluster, *promote, f"{standby.cluster.deadline}s")

    # A producer that stalled for the quiet period has written after the promotion. Exactly then the verification must fail.
    wait_healthy(system)
    mirrored, late = mirrors.topic_statuses(system), busy.applications.changed_topics
    absent = [name for name in late.intersection(model.topics) if whole_link and mirrored.get(name, {}).get("state") != "promoted"]
    logs = [log for log in model.logs() if (whole_link or log.topic == topic) and log.topic not in absent]
    is_stranded = absent or any(standby.end_offset(log) < system.clients.end_offset(log) for log in logs)
    verification = standby.cluster.try_logctl("mirror", "verify", mirrors.LINK, *selection)
    if bool(verification.returncode) != bool(is_stranded):
        rule = "`mirror verify` passes without the source's last records" if is_stranded else "`mirror verify` fails after a complete promotion"
        raise Violation(rule, verification.stdout + verification.stderr)
    for log in logs:
        confirmed = before.get(str(log), Copy())
        backlog = [offset for offset in log.required() if offset < confirmed.end and log.records[offset].accepted is False]
        if backlog and confirmed.accepted and share_reset == "latest":
            raise Violation("a promotion skips a share group's backlog", f"{len(backlog)} records of {log}, from {backlog[0]}")
        log.mirror = Copy(end=confirmed.end if is_stranded else log.end, positions=log.positions)

    if not whole_link:
        for log in logs:
            log.fall_back(log.mirror, standby.end_offset(log))
        standby.cluster.eventually(lambda: check_records(standby, logs))
        system.change_metadata("topic", "delete", topic, "--yes")
        del model.topics[topic]
        link.deleted.add(topic)
        return
    for name in absent:
        del model.topics[name]
    mirrors.switch_over(system)
    for name in standby.cluster.partitions().keys() & {*link.deleted, *absent}:
        system.change_metadata("topic", "delete", name, "--yes")
    for name, each in system.model.topics.items() if has_bucket(system) else ():
        system.change_metadata("topic", "alter", name, "--config=logd.backup.enable=true")
        each.configs["logd.backup.enable"] = "true"
    drain_share_group(system)
