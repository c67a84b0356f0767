"""Consumer groups and a share group."""

import contextlib
import time
from collections.abc import Iterator
from typing import Any, cast

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer, TopicPartition

from model.checks import check_records
from model.clients import row_of
from model.operation import BOOLEANS, GROUPS, PARTITIONS, PERCENTAGES, TOPIC_NAMES, operation, require
from model.state import Violation
from model.system import System

SHARE_GROUP = "workers"


@operation("groups", 8, group=GROUPS, topic=TOPIC_NAMES, limit=(3, 20, 1000), protocol=("classic", "consumer"))
def consume(system: System, group: str, topic: str, limit: int, protocol: str) -> None:
    """A member joins, reads, commits and leaves."""
    logs, clients = system.topic(topic).logs, system.clients_of(group)
    require(any(log.required(log.position(group).high) for log in logs))
    if clients is system.standby:
        require(not system.mirror()[0].paused)
        clients.cluster.eventually(lambda: check_records(clients, logs))
    system.model.groups.add(group)
    with clients.consumer(group, protocol) as consumer:
        consumer.subscribe([topic])
        batches, offsets = clients.poll(consumer, logs, clients.cluster.deadline, limit), []
        for log, rows in zip(logs, batches, strict=True):
            position = log.position(group)
            log.check_prefix(rows, position.high)
            if rows:
                if rows[0].offset < position.low:
                    raise Violation("a group repeats committed records", f"{group} reads {log} from {rows[0].offset}, not {position.low}")
                offsets.append(TopicPartition(topic, log.index, rows[-1].offset + 1))
                log.commit(group, rows[-1].offset + 1)
        if not offsets:
            raise Violation("a group gets no records", f"{group} in {topic}")
        clients.cluster.eventually(lambda: consumer.commit(offsets=offsets, asynchronous=False))


@operation("groups", 4, group=GROUPS, topic=TOPIC_NAMES, partition=PARTITIONS, percent=PERCENTAGES)
def seek(system: System, group: str, topic: str, partition: int, percent: int) -> None:
    log = system.log(topic, partition)
    offsets = log.required()
    require(offsets and system.clients_of(group) is system.clients)
    offset = offsets[(len(offsets) - 1) * percent // 100]
    system.cluster.logctl("group", "seek", group, "--partition", log, "--to", offset, "--execute")
    system.model.groups.add(group)
    log.commit(group, offset)


@operation("queues", 6, topic=TOPIC_NAMES, releases=BOOLEANS)
def share_consume(system: System, topic: str, releases: bool) -> None:
    """A worker accepts the whole backlog. It may first release every third record."""
    logs, cluster = system.topic(topic).logs, system.cluster

    def backlog() -> list[tuple[int, int]]:
        return [(log.index, offset) for log in logs for offset in log.required() if log.records[offset].accepted is False]

    require(backlog() and cluster.can_use("__share_group_state"))
    deadline, error = time.monotonic() + cluster.deadline, None
    with share_worker(system, [topic]) as worker:
        while waiting := backlog():
            if time.monotonic() > deadline:
                raise Violation("a share group skips records", f"{len(waiting)} of {topic}, from (partition, offset) {waiting[0]}; last error: {error}")
            error = process(system, worker, releases, seconds=0.2) or error


@contextlib.contextmanager
def share_worker(system: System, topics: list[str]) -> Iterator[Any]:
    system.cluster.logctl("group", "config", SHARE_GROUP, "-c", "share.auto.offset.reset=earliest", "-c", "share.isolation.level=read_committed")
    settings = {"group.id": SHARE_GROUP, "share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 50}
    with ShareConsumer(system.clients.settings() | settings) as worker:
        worker.subscribe(topics)
        yield worker


def process(system: System, worker: Any, releases: bool, seconds: float) -> Exception | None:
    """Checks and acknowledges the records of one poll. Returns the poll's error."""
    try:
        messages = worker.poll(seconds)
    except KafkaException as error:
        return cast(Exception, error)
    accepted = []
    for message in messages:
        log = system.model.topics[message.topic()].logs[message.partition()]
        log.check_row(row_of(message))
        if log.records[message.offset()].accepted:
            raise Violation("an accepted record is delivered again", f"{log} at {message.offset()}")
        if releases and message.offset() % 3 == 0 and message.delivery_count() == 1:
            worker.acknowledge(message, AcknowledgeType.RELEASE)
        else:
            worker.acknowledge(message, AcknowledgeType.ACCEPT)
            accepted.append(log.records[message.offset()])
    is_confirmed = len(messages) > 0 and not any(worker.commit_sync(system.cluster.deadline).values())
    for record in accepted:
        record.accepted = is_confirmed or None
    return None
