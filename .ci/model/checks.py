"""Compares the clusters with the model, after every step."""

import functools
from collections.abc import Sequence

from model.clients import Clients, permitted_topics
from model.deployment import LEVEL_HOLD
from model.state import NO_OFFSET, Log, Pending, Violation
from model.system import System


def check_all(system: System) -> None:
    system.model.allow_cleanup()
    for check in check_permissions, check_topics, check_primary, check_settings, check_groups, check_standby:
        system.cluster.eventually(functools.partial(check, system))
    for cluster in system.deployments:
        cluster.check_alive()
        if panics := cluster.panics():
            raise Violation("a broker panics", panics[0])


def check_permissions(system: System) -> None:
    if system.setup.acls == "off":
        return
    for broker in system.cluster.running:
        permitted = permitted_topics(broker)
        if revoked := permitted - system.model.grants:
            raise Violation("a revoked permission is back", f"{revoked} on {broker.home.name}")
        if denied := system.model.grants.intersection(system.model.topics) - permitted:
            raise Pending("a permitted topic is not listed", f"{denied} on {broker.home.name}")


def check_topics(system: System) -> None:
    expected = {name: len(topic.logs) for name, topic in system.model.topics.items()}
    for broker in system.cluster.running:
        found = {name: len(topic["partitions"]) for name, topic in broker.metadata(None)["topics"].items() if not topic["internal"]}
        if found != expected:
            raise Pending("the topics differ", f"{broker.home.name} has {found}, not {expected}")


def check_records(clients: Clients, logs: Sequence[Log]) -> None:
    for log, rows in clients.read(logs):
        log.check_whole(rows)


def check_primary(system: System) -> None:
    check_records(system.clients, list(system.model.logs()))


def check_settings(system: System) -> None:
    resources = [("topic", name, topic.configs) for name, topic in system.model.topics.items()]
    if settings := {name: value for name, value in system.model.settings.items() if name != LEVEL_HOLD}:
        resources += [("broker", str(node), settings) for node in system.cluster.broker_ids()]
    for kind, name, expected in resources:
        found = system.clients.configs(kind, name)
        if wrong := [f"{key}={found.get(key)}, not {value}" for key, value in expected.items() if found.get(key) != value]:
            raise Pending("a setting differs", f"{kind} {name} has {wrong}")
    if system.cluster.level < system.environment.current.level and (level := system.cluster.query("cluster", "info")["feature_level"]) > system.cluster.level:
        raise Violation("the feature level rises too early", f"{level}, not {system.cluster.level}")


def check_group(system: System, clients: Clients, group: str) -> None:
    offsets = clients.committed(group)
    for log in system.model.logs():
        log.check_position(group, offsets.get((log.topic, log.index), NO_OFFSET))


def check_groups(system: System) -> None:
    for group in sorted(system.model.groups):
        check_group(system, system.clients_of(group), group)


def check_standby(system: System) -> None:
    """It may lag, but has no gap and nothing uncommitted."""
    if system.model.link:
        link, standby = system.mirror()
        partitions = standby.cluster.partitions()
        logs = [log for log in system.model.logs() if log.topic not in link.deleted and log.index < len(partitions.get(log.topic, ()))]
        for log, rows in standby.read(logs):
            log.check_prefix(rows)
