"""Topics and settings."""

import dataclasses
import time

from model.operation import PARTITIONS, PERCENTAGES, TOPIC_NAMES, operation, require
from model.state import DAY_MS, Topic
from model.system import System

POLICIES = ("delete", "delete", "delete", "compact", "compact,delete")
STORAGE = {"local": {}, "backup": {"logd.backup.enable": "true"}, "tiered": {"remote.storage.enable": "true", "local.retention.ms": "1"}}
TOPIC_SETTINGS = (
    f"retention.ms={DAY_MS}", "retention.ms=-1", "retention.bytes=20000", "retention.bytes=-1", "cleanup.policy=compact", "cleanup.policy=delete",
    "delete.retention.ms=200", "segment.ms=200", "segment.bytes=16384", "compression.type=lz4", "logd.backup.enable=true", "remote.storage.enable=true",
)
CLUSTER_SETTINGS = ("producer.id.expiration.ms=1000", "producer.id.expiration.ms=86400000", "fetch.max.bytes=4096", "log.segment.bytes=1048576")


def has_bucket(system: System) -> bool:
    return system.setup.bucket


@operation("core", 6, topic=TOPIC_NAMES, partitions=(1, 1, 2, 3), replicas=(3, 3, 3, 3, 1), policy=POLICIES,
           storage=("local", "backup", "backup", "tiered", "tiered"), segment=(16384, 16384, 1 << 22))
def create_topic(system: System, topic: str, partitions: int, replicas: int, policy: str, storage: str, segment: int) -> None:
    """Takes the nearest storage and replication factor that are possible."""
    require(topic not in system.model.topics and system.cluster.can_create_partitions and not (system.cluster.stopped and replicas == 1))
    configs = {"cleanup.policy": policy, "segment.bytes": str(segment), "min.cleanable.dirty.ratio": "0.01"}
    if has_bucket(system):
        configs |= STORAGE["backup" if storage == "tiered" and "compact" in policy else storage]
    created = Topic(topic, configs, min(replicas, system.cluster.replication_factor))
    system.change_metadata("topic", "create", topic, "-p", partitions, "-r", created.replicas, *(f"--config={name}={value}" for name, value in configs.items()))
    created.grow(partitions)
    system.model.topics[topic] = created


@operation("topics", 2, topic=TOPIC_NAMES)
def delete_topic(system: System, topic: str) -> None:
    link = system.model.link
    require(topic in system.model.topics and not (link and link.moved_groups))
    system.change_metadata("topic", "delete", topic, "--yes")
    del system.model.topics[topic]
    system.clients.outdated.update(system.clients.producers)
    if link:
        link.deleted.add(topic)


@operation("topics", 2, topic=TOPIC_NAMES)
def add_partition(system: System, topic: str) -> None:
    count = len(system.topic(topic).logs) + 1
    require(count <= len(PARTITIONS) and system.cluster.can_create_partitions)
    system.change_metadata("topic", "add-partitions", topic, "--to", count, "--yes")
    system.topic(topic).grow(count)


@operation("trims", 4, topic=TOPIC_NAMES, partition=PARTITIONS, percent=PERCENTAGES[1:])
def trim(system: System, topic: str, partition: int, percent: int) -> None:
    log = system.log(topic, partition)
    before = log.end * percent // 100
    require(before > log.start and "delete" in system.topic(topic).config("cleanup.policy"))
    system.cluster.logctl("topic", "trim", topic, "-p", log.index, "--before", before, "--yes")
    log.trim(before)


@operation("settings", 7, topic=TOPIC_NAMES, setting=TOPIC_SETTINGS)
def alter_topic(system: System, topic: str, setting: str) -> None:
    old, (name, value) = system.topic(topic), setting.split("=")
    changes = STORAGE["tiered"] if name == "remote.storage.enable" else {name: value}
    new = dataclasses.replace(old, configs=old.configs | changes)
    require(new.configs != old.configs and not (new.tiered and new.compacted) and (has_bucket(system) or not new.uploaded))
    require(not (system.model.link and new.drops_tombstones))  # a link needs them for a minute
    system.change_metadata("topic", "alter", topic, *(f"--config={name}={value}" for name, value in changes.items()))
    system.model.topics[topic] = new


@operation("settings", 2, setting=CLUSTER_SETTINGS)
def alter_cluster(system: System, setting: str) -> None:
    name, value = setting.split("=")
    require(system.cluster.is_upgraded and system.model.settings.get(name) != value)
    system.configure(name, value)


@operation("core", 2, ms=(500, 1500))
def idle(system: System, ms: int) -> None:
    """Gives retention, compaction, uploads and expiry a chance. No check depends on their having run."""
    require(system.model.topics)
    time.sleep(ms / 1000)
