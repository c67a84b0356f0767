"""A standby cluster, which replaces the primary at a promotion or a failover."""

import re
from typing import Any

from model.checks import check_group, check_records
from model.operation import BOOLEANS, GROUPS, TEMPORARY, TOPIC_NAMES, TRANSACTIONS, operation, require
from model.operations.groups import SHARE_GROUP
from model.state import DEFAULTS, NO_OFFSET, Copy, Link, Model, Pending, Violation
from model.system import System

LINK = "primary"
ALL = "*"
NOT_COPIED = ("remote.", "local.", "logd.")


def command(system: System, name: str, *arguments: object) -> None:
    system.site("standby").logctl("mirror", name, LINK, *arguments)


def status(system: System) -> Any:
    return system.site("standby").query("mirror", "status", LINK)["links"][0]


def topic_statuses(system: System) -> dict[str, Any]:
    return {topic["name"]: topic for topic in status(system)["topics"]}


def is_copying(system: System, topic: str) -> bool:
    link, _ = system.mirror()
    return topic in system.model.topics and topic not in link.deleted and not link.paused & {topic, ALL}


def force_resync(system: System, topic: str) -> None:
    command(system, "resync", topic, "--yes", "--accept-data-loss")
    for log in system.topic(topic).logs:
        log.mirror.end = 0
        for group in system.mirror()[0].moved_groups:
            log.positions[group] = log.position(group).including(NO_OFFSET)


def apply_remedies(system: System) -> None:
    """The manual's, but only for a problem that the history explains."""
    for name, state in topic_statuses(system).items():
        if not is_copying(system, name):
            continue
        records = [record for log in system.topic(name).logs for record in log.records.values()]
        if state["state"] == "failed" and any(record.compactable for record in records) and any(record.transaction for record in records):
            force_resync(system, name)
        has_missed = any(partition["missed_records"] for partition in state["partitions"])
        if has_missed and any(record.expirable for record in records):
            command(system, "acknowledge", name)


@operation("mirrors", 8, rehearsed=BOOLEANS)
def create_mirror(system: System, rehearsed: bool) -> None:
    """In a rehearsal, the transactional applications have started on the standby before."""
    model = system.model
    require(model.topics and not model.link and not any(topic.drops_tombstones for topic in model.topics.values()))
    standby = system.standby = system.deploy(system.setup.standby_brokers, system.environment.current)
    file = standby.cluster.home / f"{LINK}.properties"
    file.touch(0o600)
    file.write_text(f"bootstrap.servers={system.cluster.bootstrap}\n")
    standby.cluster.create()
    standby.cluster.logctl("group", "config", SHARE_GROUP, "-c", "share.auto.offset.reset=earliest")  # or its backlog is a loss
    for name in TRANSACTIONS if rehearsed else ():
        standby.producer(name)
    standby.producers.clear()
    model.link = Link()
    for log in model.logs():
        log.mirror = Copy(positions={group: position.including(NO_OFFSET) for group, position in log.positions.items()})
    command(system, "create", "--topics", "|".join([*map(re.escape, TOPIC_NAMES), f"{TEMPORARY}.*"]))


@operation("mirrors", 4, topic=TOPIC_NAMES)
def await_mirror(system: System, topic: str) -> None:
    require(is_copying(system, topic))
    (link, standby), logs = system.mirror(), system.topic(topic).logs

    def check() -> None:
        apply_remedies(system)
        state = topic_statuses(system).get(topic)
        if not state or (state["state"], state["lag_records"], len(state["partitions"])) != ("mirroring", 0, len(logs)):
            raise Pending("a topic is not mirrored", state or topic)
        check_records(standby, logs)
        if not system.model.open_transactions:
            command(system, "verify", topic)

    standby.cluster.eventually(check)
    for log in logs:
        log.mirror.start, log.mirror.end = 0, log.stable_end
        link.confirmed.add((topic, log.index))


@operation("mirrors", 3, topic=TOPIC_NAMES, whole_link=BOOLEANS)
def pause_mirror(system: System, topic: str, whole_link: bool) -> None:
    await_mirror(system, topic)
    command(system, "pause", *[topic] * (not whole_link))
    system.mirror()[0].paused.add(ALL if whole_link else topic)


@operation("mirrors", 3)
def resume_mirror(system: System) -> None:
    """Records that were trimmed before their copy must be reported."""
    link, standby = system.mirror()
    require(link.paused)
    paused = [log for log in system.model.logs() if link.paused & {log.topic, ALL} and log.topic not in link.deleted]
    overtaken = [log for log in paused if (log.topic, log.index) in link.confirmed and log.start > standby.end_offset(log)]
    command(system, "resume")
    link.paused.clear()

    def is_reported() -> bool:
        states = topic_statuses(system)
        return all(states[log.topic]["state"] == "failed" or states[log.topic]["partitions"][log.index]["missed_records"] for log in overtaken)

    standby.cluster.wait("missed records are not reported", is_reported)


@operation("mirrors", 2, topic=TOPIC_NAMES)
def resync_mirror(system: System, topic: str) -> None:
    """It may be refused for the sake of a group that has moved."""
    await_mirror(system, topic)
    try:
        command(system, "resync", topic, "--yes")
    except Pending as refusal:
        if not any(group in str(refusal) for group in system.mirror()[0].moved_groups):
            raise
    await_mirror(system, topic)


@operation("mirrors", 4, group=GROUPS)
def move_group(system: System, group: str) -> None:
    """Its offsets arrive on the standby, where it then runs. During a pause, the status may show it as not ready instead."""
    link, standby = system.mirror()
    require(group in system.model.groups - link.moved_groups and not link.deleted and ALL not in link.paused)

    def move() -> None:
        apply_remedies(system)
        state = status(system)
        is_ready = any(row["name"] == group and not (row["behind_records"] or row["ahead_records"] or row["error"]) for row in state["groups"])
        if not link.paused or (is_ready and not any(group in obstacle["subject"] for obstacle in state.get("obstacles", ()))):
            check_group(system, standby, group)
            link.moved_groups.add(group)

    standby.cluster.eventually(move)


@operation("mirrors", 2, prepares=BOOLEANS)
def promote(system: System, prepares: bool) -> None:
    """Nothing may be lost. After a successful `--prepare`, it must work without the operator's help."""
    link, standby = system.mirror()
    require(system.model.topics and not system.model.open_transactions)
    if link.paused:
        resume_mirror(system)
    is_prepared = prepares and standby.cluster.try_logctl("mirror", "promote", LINK, "--prepare").returncode == 0

    def attempt() -> None:
        if not is_prepared:
            for name in link.deleted.intersection(topic_statuses(system)):
                if name in system.model.topics:
                    force_resync(system, name)
                else:
                    command(system, "delete", name, "--yes")
                link.deleted.remove(name)
            apply_remedies(system)
        command(system, "promote", "--quiet-period", "100ms", "--wait", "5s")

    standby.cluster.eventually(attempt)
    for log in system.model.logs():
        log.mirror = Copy(end=log.end, positions=log.positions)
    switch_over(system)


@operation("mirrors", 1)
def fail_over(system: System) -> None:
    """Whatever was not known to be copied may be lost."""
    (link, standby), model = system.mirror(), system.model
    require(not link.deleted)
    system.cluster.kill()
    command(system, "failover", "--yes")
    counts = {name: len(state["partitions"]) for name, state in topic_statuses(system).items()}
    for name, topic in list(model.topics.items()):
        topic.logs = [log for log in topic.logs if log.index < counts.get(name, 0) or (name, log.index) in link.confirmed]
        if not topic.logs:
            del model.topics[name]
    configs = standby.cluster.eventually(lambda: {name: standby.configs("topic", name) for name in model.topics})
    for name, topic in model.topics.items():
        topic.configs = {key: configs[name][key] for key in DEFAULTS}
    for log in model.logs():
        log.mirror.positions |= {group: log.position(group) for group in link.moved_groups}
        log.doubt_unconfirmed(standby.end_offset(log))
    switch_over(system)


def switch_over(system: System) -> None:
    """Users, ACLs, cluster settings, share groups and tiering are not mirrored."""
    _, standby = system.mirror()
    system.cluster.kill()
    mirrored = topic_statuses(system)
    for log in system.model.logs():
        if log.topic not in mirrored:
            raise Violation("a topic is left behind", log.topic)
        log.fall_back(log.mirror, standby.end_offset(log))
        for record in log.records.values():
            record.accepted = False
    command(system, "delete", "--yes")
    system.clients, system.standby, system.model = standby, None, Model(system.model.topics, groups=system.model.groups)
    for topic in system.model.topics.values():
        topic.configs = {name: value for name, value in topic.configs.items() if not name.startswith(NOT_COPIED)}
        topic.replicas = standby.cluster.replication_factor
    system.create_user()
