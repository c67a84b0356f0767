"""The services that build on topics, during a rolling upgrade. The old build sets them up, and each step must leave them working."""

import contextlib
import re
from typing import Any, Self

from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import NewTopic

import failover
import kit
from harness.broker import Logd
from harness.report import DEADLINE, until
from schemas.servers import Endpoint

TIERED, MIRRORED, LINK = "tiered", "mirrored", "source"
CONSUMER_GROUP, SHARE_GROUP = "members", "workers"
SINGLE_COPY, BOTH_COPIES = "single-copy", "both-copies"
# It begins after another topic with the same replicas has failed over.
REFUSED_SECONDS = 3


def create(admin: Any, topic: NewTopic) -> None:
    admin.create_topics([topic], request_timeout=DEADLINE)[topic.topic].result()


def is_acknowledged(bootstrap: str, topic: str, value: bytes, seconds: int = DEADLINE, acks: int = -1) -> bool:
    errors: list[Any] = []
    producer = Producer(kit.client_options(bootstrap, **{"acks": acks, "enable.idempotence": acks == -1, "message.timeout.ms": seconds * 1000}))
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(seconds + 1)
    return len(errors) == 1 and errors[0] is None  # comparing a KafkaError with None leaves a stray TypeError behind


def wait_for_values(bootstrap: str, topic: str, expected: list[bytes]) -> None:
    def values() -> object:
        found, wrong = kit.tried(lambda: [record.value() for record in kit.read(bootstrap, topic, [0])[0]["records"]])
        return wrong or found

    until(DEADLINE, lambda: f"{topic} has {expected}, not {values()}", lambda: values() == expected, pause=0.2)


class TopicServices:
    """A KIP-848 group, a share group, a tiered topic, a mirror link and the schema registry. The groups' members stay throughout."""

    def __init__(self, cluster: Any) -> None:
        self.cluster, self.cleanup = cluster, contextlib.ExitStack()
        self.values: list[bytes] = []
        self.consumed: set[bytes] = set()
        self.accepted: set[bytes] = set()
        self.schema_ids: dict[str, int] = {}

    def __enter__(self) -> Self:
        cluster = self.cluster
        with contextlib.ExitStack() as cleanup:
            self.source = Logd(str(cluster.old), cluster.links.parent)
            cleanup.callback(self.source.discard)
            create(kit.admin_of(self.source.start().bootstrap), NewTopic(MIRRORED, 1, 1))
            (cluster.links / f"{LINK}.properties").write_text(f"bootstrap.servers={self.source.bootstrap}\n")
            cluster.tell(f"mirror create {LINK}")
            create(cluster.admin, NewTopic(TIERED, 1, 3, config={"remote.storage.enable": "true"}))
            cluster.tell(f"group config {SHARE_GROUP} -c share.auto.offset.reset=earliest")
            options = {"group.id": CONSUMER_GROUP, "group.protocol": "consumer", "auto.offset.reset": "earliest", "enable.auto.commit": False}
            self.member = cleanup.enter_context(contextlib.closing(Consumer(kit.client_options(cluster.bootstrap, **options))))
            self.worker = cleanup.enter_context(ShareConsumer(kit.client_options(cluster.bootstrap, **{"group.id": SHARE_GROUP})))
            self.member.subscribe([TIERED])
            self.worker.subscribe([TIERED])
            self.check(cluster.brokers[0])
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def check(self, broker: Any) -> None:
        """Adds a record to both topics, which this broker then leads, and a schema."""
        value = b"record-%d" % len(self.values)
        self.values.append(value)
        node = self.cluster.each("node_id")[self.cluster.brokers.index(broker)]
        for topic in (TIERED, MIRRORED):
            kit.wait(f"the broker leads {topic}", lambda topic=topic: self.cluster.tell(f"partition transfer-leader {topic}/0 --to {node}"))
        assert is_acknowledged(self.cluster.bootstrap, TIERED, value), f"{TIERED} accepts no record"
        assert is_acknowledged(self.source.bootstrap, MIRRORED, value), "the mirror's source accepts no record"
        for topic in (TIERED, MIRRORED):
            wait_for_values(self.cluster.bootstrap, topic, self.values)
        self.check_consumer_group()
        self.check_share_group()
        self.check_schemas(broker)
        for command in (f"backup now {TIERED}", f"backup verify {TIERED}", f"mirror status {LINK}", f"group describe {SHARE_GROUP}"):
            self.cluster.tell(command)

    def check_consumer_group(self) -> None:
        def has_all() -> bool:
            self.consumed |= {record.value() for record in self.member.consume(100, 0.2) if record.error() is None}
            return self.consumed == set(self.values)

        until(DEADLINE, lambda: f"the group's member has {self.values}, not {self.consumed}", has_all)
        end = [TopicPartition(TIERED, 0, len(self.values))]
        kit.wait("the member commits", lambda: self.member.poll(0) is None and self.member.commit(offsets=end, asynchronous=False)[0].error is None)

    def check_share_group(self) -> None:
        """A record whose acknowledgement has failed is delivered again. One whose acknowledgement was confirmed must not be."""
        def has_all() -> bool:
            values = {record.value() for record in self.worker.poll(0.2) if record.error() is None}
            assert not values & self.accepted, f"the share group delivers {values & self.accepted} again"
            if values and (errors := self.worker.commit_sync(DEADLINE)) and not any(errors.values()):
                self.accepted |= values
            return self.accepted == set(self.values)

        until(DEADLINE, lambda: f"the share group's worker has accepted {self.values}, not {self.accepted}", has_all)

    def check_schemas(self, broker: Any) -> None:
        def schema(name: str) -> dict[str, str]:
            return {"schema": f'{{"type": "fixed", "name": "{name}", "size": 1}}'}

        endpoints, name = [Endpoint(each) for each in self.cluster.brokers], f"Step{len(self.schema_ids)}"
        for endpoint in endpoints:
            endpoint.wait_serving()
        new_id = Endpoint(broker).register(name, schema(name))
        assert new_id not in self.schema_ids.values(), f"schema ID {new_id} is issued again"
        self.schema_ids[name] = new_id
        for endpoint in endpoints:
            found = {subject: endpoint.register(subject, schema(subject)) for subject in self.schema_ids}
            assert found == self.schema_ids, f"{endpoint.broker.name} has the schema IDs {found}, not {self.schema_ids}"


class TwoReplicas:
    """Two topics on the last two brokers. Only the one with `logd.single.copy.enable` may continue on one of them."""

    def __init__(self, cluster: Any) -> None:
        self.cluster, replicas = cluster, [cluster.each("node_id")[1:]]
        self.values: list[bytes] = []
        create(cluster.admin, NewTopic(SINGLE_COPY, 1, replica_assignment=replicas, config={"logd.single.copy.enable": "true"}))
        create(cluster.admin, NewTopic(BOTH_COPIES, 1, replica_assignment=replicas))
        self.check()

    def wait_until_paired(self) -> None:
        failover.wait_until_paired(self.cluster.brokers)

    def append(self) -> None:
        self.values.append(b"record-%d" % len(self.values))
        assert is_acknowledged(self.cluster.bootstrap, SINGLE_COPY, self.values[-1]), f"{SINGLE_COPY} accepts no record"
        wait_for_values(self.cluster.bootstrap, SINGLE_COPY, self.values)

    def check(self) -> None:
        self.append()
        assert is_acknowledged(self.cluster.bootstrap, BOTH_COPIES, b"on both"), f"{BOTH_COPIES} accepts no record although both replicas are up"

    def check_without_one(self) -> None:
        self.append()
        assert not is_acknowledged(self.cluster.bootstrap, BOTH_COPIES, b"on one", REFUSED_SECONDS, acks=1), "one of two replicas acknowledges a record"


def check_lag(cluster: Any, topic: str, offsets_partitions: int, coordinator: Any, other: Any) -> None:
    """The coordinator exports the lag of partition 0, which it leads, and of partition 1, which a broker of the other build leads."""
    nodes = cluster.each("node_id")
    here, there = (nodes[cluster.brokers.index(broker)] for broker in (coordinator, other))
    leaders = {f"__consumer_offsets/{partition}": here for partition in range(offsets_partitions)} | {f"{topic}/0": here, f"{topic}/1": there}
    group = f"lagging-on-{here}"

    def move_leaders() -> bool:
        return not any(kit.tried(lambda p=partition, n=node: cluster.tell(f"partition transfer-leader {p} --to {n}"))[1] for partition, node in leaders.items())

    def lagging() -> set[str]:
        page = kit.get(f"http://{coordinator.admin}/metrics")[2]
        rows = [row for row in page.splitlines() if row.startswith("logd_group_lag_records{") and f'group="{group}"' in row]
        return {re.findall(r'partition="(\d+)"', row)[0] for row in rows if float(row.split()[-1]) > 0}

    # Leadership returns to the first replica every 5 s, which could precede each of the lag's samples, taken every 10 s.
    for partition, leader in leaders.items():
        replicas = [leader, *(node for node in nodes if node != leader)]
        cluster.tell(f"partition move {partition} --to {','.join(map(str, replicas))} --watch")
    until(DEADLINE, "the leaders have moved", move_leaders)
    with contextlib.closing(Consumer(kit.client_options(cluster.bootstrap, **{"group.id": group}))) as consumer:
        offsets = [TopicPartition(topic, partition, 0) for partition in (0, 1)]
        until(DEADLINE, "offsets are committed", lambda: kit.tried(lambda: consumer.commit(offsets=offsets, asynchronous=False))[0])
    # An election may undo the transfers.
    until(DEADLINE, lambda: f"both partitions have a lag series, not only {lagging()}", lambda: move_leaders() and lagging() == {"0", "1"}, pause=1)
