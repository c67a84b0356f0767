"""An upgrade must not let an existing topic with two replicas continue on one."""

from typing import Any

import kit
from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.report import until

TOPIC = "pair"
# Several times as long as a failover after a kill.
REFUSED_SECONDS = 6
PATIENCE = 60


def is_acknowledged(cluster: Any, seconds: int) -> bool:
    """With acks=1, which asks for the least."""
    errors: list[Any] = []
    producer = Producer(kit.client_options(cluster.bootstrap, **{"acks": 1, "message.timeout.ms": seconds * 1000}))
    producer.produce(TOPIC, b"record", on_delivery=lambda error, _: errors.append(error))
    producer.flush(seconds + 1)
    return errors == [None]


def is_paired(broker: Any) -> bool:
    return "logd_partitions_unpaired 0" in kit.get(f"http://{broker.admin}/metrics")[2].splitlines()


def create(cluster: Any) -> None:
    cluster.admin.create_topics([NewTopic(TOPIC, 1, 2)], request_timeout=30)[TOPIC].result(PATIENCE)
    if not is_acknowledged(cluster, PATIENCE):
        raise RuntimeError(f"topic {TOPIC} accepts no record")


def writes_without_leader(cluster: Any, seconds: int) -> bool:
    """Kills the leader, tries to write, and starts it again."""
    if not is_acknowledged(cluster, PATIENCE):
        raise RuntimeError("no record is accepted although both replicas are up")
    until(PATIENCE, "all brokers have the newest metadata", lambda: cluster.each("metadata_lag") == [0, 0, 0], pause=0.2)
    # A replica that has just started cannot take over for a moment, whatever the topic allows.
    until(PATIENCE, "all replicas are paired", lambda: all(is_paired(broker) for broker in cluster.brokers), pause=0.2)
    leader = kit.leader_of(cluster.admin, TOPIC, 0)
    [broker] = [broker for broker in cluster.brokers if broker.kafka == leader]
    broker.kill()
    acknowledged = is_acknowledged(cluster, seconds)
    if wrong := cluster.start(broker, broker.logd):
        raise RuntimeError(wrong)
    return acknowledged


def check_opt_in(cluster: Any) -> None:
    if writes_without_leader(cluster, REFUSED_SECONDS):
        raise RuntimeError("a record was acknowledged by one of two replicas")
    enable = ConfigEntry("logd.single.copy.enable", "true", incremental_operation=AlterConfigOpType.SET)
    for future in cluster.admin.incremental_alter_configs([ConfigResource("topic", TOPIC, incremental_configs=[enable])]).values():
        future.result(PATIENCE)
    if not writes_without_leader(cluster, PATIENCE):
        raise RuntimeError("the topic does not fail over although logd.single.copy.enable is set")
