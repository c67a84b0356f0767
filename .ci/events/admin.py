"""Administration through the Kafka protocol, so that both systems get the same requests. Each change waits until it is visible."""

import itertools
import time
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from differential.protocol import Json, build, error_codes, message_type
from harness.broker import Broker, Cluster
from harness.report import DEADLINE, until
from harness.wire import Connection, batch

Partition = tuple[str, int]
Assignment = dict[Partition, list[int]]

TIMEOUT_MS = DEADLINE * 1000
POLL_SECONDS = 0.2
GROUP, TRANSACTION = 0, 1
BROKER_RESOURCE = 4
ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE = 84, 80


def call(broker: Broker, api: str, version: int, **fields: Any) -> Json:
    request = build(message_type(f"{api}Request"), fields)
    request.API_VERSION = version
    request.with_header()
    with Connection(broker.port, DEADLINE) as connection:
        connection.send(request.encode(header=True, framed=True))
        return dict(message_type(f"{api}Response").decode(connection.answer().data, version, header=True).to_dict(json=False))


def by_topic(partitions: Iterable[Partition]) -> dict[str, list[int]]:
    return {topic: [index for _, index in group] for topic, group in itertools.groupby(sorted(partitions), lambda partition: partition[0])}


class Admin:
    def __init__(self, cluster: Cluster) -> None:
        self.bootstrap: str = cluster.bootstrap
        until(DEADLINE, "every broker lists three", lambda: all(len(broker.metadata([])["brokers"]) == 3 for broker in cluster.brokers))
        ids = {port: node for node, _, port, _ in cluster.metadata([])["brokers"]}
        self.brokers: dict[int, Broker] = {ids[broker.port]: broker for broker in cluster.brokers}
        self.silent: set[int] = set()  # brokers whose process exists, but does not respond

    def running(self) -> list[Broker]:
        return [broker for node, broker in self.brokers.items() if broker.alive() and node not in self.silent]

    def change(self, api: str, version: int, allowed: Collection[int] = (), **fields: Any) -> None:
        response = call(self.running()[0], api, version, **fields)
        assert set(error_codes(response)) <= set(allowed), f"{api} failed: {response}"

    @staticmethod
    def view(broker: Broker) -> dict[Partition, Json]:
        return {(name, partition["index"]): partition for name, topic in broker.metadata(None)["topics"].items() for partition in topic["partitions"]}

    def partitions(self) -> dict[Partition, Json]:
        return self.view(self.running()[0])

    def wait_for_leaders(self) -> None:
        """Every partition has a running leader."""
        def led(broker: Broker) -> bool:
            return all(self.brokers.get(leader) in self.running() for leader in {state["leader"] for state in self.view(broker).values()})
        until(DEADLINE, "all partitions have running leaders", lambda: all(map(led, self.running())), POLL_SECONDS)

    def wait_for_replicas(self, assignment: Assignment) -> None:
        def in_sync(broker: Broker) -> bool:
            view = self.view(broker)
            return all(at in view and view[at]["replicas"] == replicas and set(view[at]["isr"]) == set(replicas) for at, replicas in assignment.items())
        until(DEADLINE, "the assigned replicas are in sync", lambda: all(map(in_sync, self.running())), POLL_SECONDS)

    def elect_preferred_leaders(self) -> None:
        def elected() -> bool:
            wrong = {at for broker in self.running() for at, state in self.view(broker).items() if state["leader"] != state["replicas"][0]}
            if wrong:
                self.change("ElectLeaders", 1, (ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE), election_type=0, timeout_ms=TIMEOUT_MS,
                            topic_partitions=[{"topic": topic, "partitions": indexes} for topic, indexes in by_topic(wrong).items()])
            return not wrong
        until(DEADLINE, "the preferred replicas lead", elected, POLL_SECONDS)

    def start_broker(self, broker: Broker, leads: bool = True) -> None:
        """Returns when it is in sync and, if it `leads`, has its partitions again."""
        broker.start()
        self.wait_for_replicas({at: state["replicas"] for at, state in self.partitions().items()})
        if leads:
            self.elect_preferred_leaders()

    def create_topics(self, assignment: Assignment, configs: Mapping[str, str]) -> None:
        self.change("CreateTopics", 4, timeout_ms=TIMEOUT_MS, validate_only=False, topics=[
            {"name": topic, "num_partitions": -1, "replication_factor": -1, "configs": [{"name": name, "value": value} for name, value in configs.items()],
             "assignments": [{"partition_index": index, "broker_ids": assignment[topic, index]} for index in indexes]}
            for topic, indexes in by_topic(assignment).items()])
        self.wait_for_replicas(assignment)

    def delete_topics(self, topics: Collection[str]) -> None:
        self.change("DeleteTopics", 3, topic_names=list(topics), timeout_ms=TIMEOUT_MS)
        until(DEADLINE, "the topics are deleted", lambda: not any(topic in topics for broker in self.running() for topic, _ in self.view(broker)), POLL_SECONDS)

    def add_partitions(self, added: Assignment) -> None:
        self.change("CreatePartitions", 1, timeout_ms=TIMEOUT_MS, validate_only=False, topics=[
            {"name": topic, "count": indexes[-1] + 1, "assignments": [{"broker_ids": added[topic, index]} for index in indexes]}
            for topic, indexes in by_topic(added).items()])
        self.wait_for_replicas(added)

    def reassign(self, assignment: Assignment) -> None:
        """Returns when the first of the new replicas leads."""
        self.change("AlterPartitionReassignments", 0, timeout_ms=TIMEOUT_MS, topics=[
            {"name": topic, "partitions": [{"partition_index": index, "replicas": assignment[topic, index]} for index in indexes]}
            for topic, indexes in by_topic(assignment).items()])
        self.wait_for_replicas(assignment)
        self.elect_preferred_leaders()

    def write(self, at: Partition, leader: int, value: str) -> None:
        """Stores a record without a producer ID, as soon as the partition accepts it."""
        with Connection(self.brokers[leader].port, DEADLINE) as connection:
            data = batch([value.encode()], timestamp=int(time.time() * 1000))
            until(DEADLINE, f"{at} accepts a record", lambda: connection.produce(at[0], data, partition=at[1])[0] == 0)

    def coordinator(self, kind: int, key: str) -> int:
        def found() -> list[int]:
            response = call(self.running()[0], "FindCoordinator", 2, key=key, key_type=kind)
            return [] if response["error_code"] else [response["node_id"]]
        return int(until(DEADLINE, f"{key} has a coordinator", found, POLL_SECONDS)[0])

    def name_coordinated_by(self, node: int, kind: int, prefix: str) -> str:
        for number in range(100):
            if self.coordinator(kind, name := f"{prefix}.{number}") == node:
                return name
        raise AssertionError(f"broker {node} is the coordinator of no name that begins with {prefix}")

    def set_broker_config(self, name: str, value: int) -> None:
        def applied(node: int, broker: Broker) -> bool:
            resource = {"resource_type": BROKER_RESOURCE, "resource_name": str(node), "configuration_keys": [name]}
            [result] = call(broker, "DescribeConfigs", 1, resources=[resource], include_synonyms=False)["results"]
            return [config["value"] for config in result["configs"]] == [str(value)]
        change = {"name": name, "config_operation": 0, "value": str(value)}
        self.change("IncrementalAlterConfigs", 0, validate_only=False, resources=[{"resource_type": BROKER_RESOURCE, "resource_name": "", "configs": [change]}])
        until(DEADLINE, f"all brokers have {name}={value}", lambda: all(itertools.starmap(applied, self.brokers.items())))

    def topics_with_producers(self, partitions: Collection[Partition]) -> set[str]:
        """Every leader must answer, and followers may."""
        found, states = set(), self.partitions()
        topics = [{"name": topic, "partition_indexes": indexes} for topic, indexes in by_topic(partitions).items()]
        for node, broker in self.brokers.items():
            for topic in call(broker, "DescribeProducers", 0, topics=topics)["topics"]:
                for partition in topic["partitions"]:
                    is_leader = states[topic["name"], partition["partition_index"]]["leader"] == node
                    assert not (is_leader and partition["error_code"]), f"DescribeProducers failed for {topic['name']}: {partition}"
                    if partition["active_producers"]:
                        found.add(topic["name"])
        return found

    def set_default_quotas(self, rates: Mapping[str, int], remove: bool = False) -> None:
        """Each client ID gets these rates on each broker."""
        operations = [{"key": key, "value": float(rate), "remove": remove} for key, rate in rates.items()]
        self.change("AlterClientQuotas", 0, validate_only=False, entries=[{"entity": [{"entity_type": "client-id", "entity_name": None}], "ops": operations}])

    def throttles(self, at: Partition, leader: int, size: int) -> bool:
        """Whether a new client is throttled for writing one record of this size."""
        with Connection(self.brokers[leader].port, DEADLINE) as connection:
            data = batch([bytes(size)], timestamp=int(time.time() * 1000))
            response = connection.answer(connection.send_produce(at[0], data, at[1], client=f"probe-{time.monotonic_ns()}"))
            code, _ = connection.produce_answer(response)
            throttle_ms: int = response.number("i")
            return not code and throttle_ms > 0
