"""One partition and one consumer group, on either system, and the operations that change them."""

import dataclasses
import gzip
from collections.abc import Callable, Collection, Sequence
from typing import Any

from differential.protocol import Json, call, error_codes
from harness import wire
from harness.report import DEADLINE, until
from migration.clusters import NO_LEADER, ClusterClient

SEGMENT_BYTES = 1 << 20  # Kafka's minimum
GZIP, TRANSACTIONAL, CONTROL, DELETE_HORIZON = 0x01, 0x10, 0x20, 0x40
GROUP_COORDINATOR, TRANSACTION_COORDINATOR = 0, 1
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS
RETRIABLE = NO_LEADER | {14, 15, 16, 19, 51}
TIMEOUT_MS = 1000 * DEADLINE

Record = tuple[bytes, bytes | None, int]  # key, value, timestamp


@dataclasses.dataclass
class Producer:
    id: int
    epoch: int
    transactional_id: str | None
    sequence: int = 0

    def identity(self) -> Json:
        return {"transactional_id": self.transactional_id, "producer_id": self.id, "producer_epoch": self.epoch}


def encode(records: Sequence[Record], attributes: int, producer: Producer) -> bytes:
    first = records[0][2]
    body = b"".join(wire.record(delta, value, key, timestamp - first) for delta, (key, value, timestamp) in enumerate(records))
    return bytes(wire.batch(records, first, attributes=attributes, producer=(producer.id, producer.epoch, producer.sequence),
                            payload=gzip.compress(body) if attributes & GZIP else body, max_timestamp=max(each[2] for each in records)))


def request(port: Callable[[], int | None], api: str, version: int, allowed: Collection[int] = (), **fields: Any) -> Json:
    """Repeats a request while its leader or coordinator is unavailable. Any other error must be `allowed`."""
    response: Json = {}

    def is_answered() -> bool:
        if not (found := port()):
            return False
        response.update(call(found, api, version, **fields))
        return not RETRIABLE.intersection(error_codes(response))
    until(DEADLINE, lambda: f"{api} is answered: {response}", is_answered)
    assert set(error_codes(response)) <= set(allowed), f"{api} failed: {response}"
    return response


class Partition:
    """`name` names the topic and the group. A producer whose name begins with `transactional` is so."""

    def __init__(self, cluster: ClusterClient, name: str, is_compacted: bool) -> None:
        self.cluster, self.name, self.is_kafka = cluster, name, cluster.brokers[0].kind == "kafka"
        self.start = self.compacted_end = 0
        cluster.create(name, 1, {"cleanup.policy": "compact,delete" if is_compacted else "delete", "retention.ms": -1,
                                 "segment.bytes": SEGMENT_BYTES, "min.cleanable.dirty.ratio": 0})
        self.producers = {"plain": Producer(-1, -1, None, -1)}
        self.epochs = [self.metadata()["leader_epoch"]]  # the first leader epoch after each change of leader
        self.epoch_starts = [0]

    def any_port(self) -> int:
        return self.cluster.ports()[0]

    def leader_port(self) -> int | None:
        response = request(self.any_port, "Metadata", 8, topics=[{"name": self.name}])
        leader = response["topics"][0]["partitions"][0]["leader_id"]
        return next((broker["port"] for broker in response["brokers"] if broker["node_id"] == leader), None)

    def ask_leader(self, api: str, version: int, allowed: Collection[int] = (), **fields: Any) -> Json:
        return request(self.leader_port, api, version, allowed, **fields)

    def coordinator(self, key_type: int, key: str | None) -> int:
        return int(request(self.any_port, "FindCoordinator", 2, key=key, key_type=key_type)["port"])

    def ask_group_coordinator(self, api: str, version: int, allowed: Collection[int] = (), **fields: Any) -> Json:
        return request(lambda: self.coordinator(GROUP_COORDINATOR, self.name), api, version, allowed, **fields)

    def ask_transaction_coordinator(self, producer: Producer, api: str, fields: Json) -> Json:
        return request(lambda: self.coordinator(TRANSACTION_COORDINATOR, producer.transactional_id), api, 3, **fields)

    def metadata(self) -> Json:
        return dict(self.ask_leader("Metadata", 8, topics=[{"name": self.name}])["topics"][0]["partitions"][0])

    def start_producer(self, name: str) -> None:
        """Fences a transactional producer of the same name, and aborts its transaction."""
        producer = self.producers[name] = Producer(-1, -1, f"{self.name}-{name}" if name.startswith("transactional") else None)
        fields: Json = producer.identity() | {"transaction_timeout_ms": 900_000}
        if producer.transactional_id:
            response = self.ask_transaction_coordinator(producer, "InitProducerId", fields)
        else:
            response = request(self.any_port, "InitProducerId", 3, **fields)
        producer.id, producer.epoch = response["producer_id"], response["producer_epoch"]

    def write(self, name: str, records: Sequence[Record], attributes: int = 0) -> None:
        producer = self.producers[name]
        if producer.transactional_id:
            attributes |= TRANSACTIONAL
            fields = producer.identity() | {"topics": [{"name": self.name, "partitions": [0]}]}
            self.ask_transaction_coordinator(producer, "AddPartitionsToTxn", {f"v3_and_below_{key}": value for key, value in fields.items()})
        data = [{"name": self.name, "partition_data": [{"index": 0, "records": encode(records, attributes, producer)}]}]
        self.ask_leader("Produce", 9, transactional_id=producer.transactional_id, acks=-1, timeout_ms=TIMEOUT_MS, topic_data=data)
        if producer.id >= 0:
            producer.sequence += len(records)

    def end_transaction(self, name: str, commits: bool) -> None:
        producer = self.producers[name]
        self.ask_transaction_coordinator(producer, "EndTxn", producer.identity() | {"committed": commits})

    def commit_offset(self, name: str, offset: int, leader: int | None, metadata: str | None) -> None:
        """In the transaction of the producer `name`, if it is transactional. `leader` is an index of `epochs`."""
        producer, epoch = self.producers[name], -1 if leader is None else self.epochs[leader]
        position = {"partition_index": 0, "committed_offset": offset, "committed_leader_epoch": epoch, "committed_metadata": metadata}
        fields: Json = {"group_id": self.name, "topics": [{"name": self.name, "partitions": [position]}]}
        if producer.transactional_id:
            self.ask_transaction_coordinator(producer, "AddOffsetsToTxn", producer.identity() | {"group_id": self.name})
            self.ask_group_coordinator("TxnOffsetCommit", 3, **producer.identity(), **fields)
        else:
            self.ask_group_coordinator("OffsetCommit", 8, **fields)

    def trim(self, offset: int) -> None:
        self.start = offset
        self.ask_leader("DeleteRecords", 2, timeout_ms=TIMEOUT_MS, topics=[{"name": self.name, "partitions": [{"partition_index": 0, "offset": offset}]}])

    def change_leader(self) -> None:
        before = self.metadata()
        self.epoch_starts.append(self.cluster.offset(self.name, 0))
        replicas = sorted(before["replica_nodes"], key=lambda node: node == before["leader_id"])
        request(self.any_port, "AlterPartitionReassignments", 0, timeout_ms=TIMEOUT_MS,
                topics=[{"name": self.name, "partitions": [{"partition_index": 0, "replicas": replicas}]}])

        def elect() -> list[int]:
            call(self.any_port(), "ElectLeaders", 2, timeout_ms=TIMEOUT_MS, topic_partitions=[{"topic": self.name, "partitions": [0]}])
            now = self.metadata()
            return [now["leader_epoch"]] if now["leader_id"] == replicas[0] else []
        self.epochs += until(DEADLINE, f"broker {replicas[0]} leads {self.name}", elect)
