"""Checks that a topic holds each record of an idempotent producer once and in order."""

import collections
import dataclasses
import struct
from typing import Any

from harness.agents import b64
from harness.report import DEADLINE, until
from harness.wire import Connection, whole_batches

PARTITIONS = 3
Record = dict[str, Any]


@dataclasses.dataclass(frozen=True)
class RecordId:
    """What a broker recognises a retry by."""

    producer_id: int
    epoch: int
    sequence: int


def numbered_records(client: str, count: int) -> list[Record]:
    """kcat partitions by key, because it needs a process for each explicit partition."""
    return [{"p": None if client == "kcat" else n % PARTITIONS, "k": b64(b"%d" % (n % 50)), "v": b64(b"%s %06d" % (client.encode(), n))}
            for n in range(count)]


def record_ids(port: int, topic: str, partition: int) -> list[RecordId] | None:
    """Indexed by offset. None unless the partition's leader serves all of them."""
    with Connection(port) as connection:
        metadata = connection.metadata([topic])
    leaders = {p["index"]: p["leader"] for p in metadata["topics"][topic]["partitions"]}
    leader_port = next((port for node, _, port, _ in metadata["brokers"] if node == leaders.get(partition)), None)
    if leader_port is None:
        return None
    ids: list[RecordId] = []
    with Connection(leader_port) as leader:
        code, end = leader.list_offset(topic, -1, partition)
        while code == 0 and len(ids) < end:
            code, _, data = leader.fetch(topic, len(ids), partition=partition)
            if not data:
                return None
            for _, batch in whole_batches(data):
                producer_id, epoch, sequence, count = struct.unpack_from(">qhii", batch, 43)
                ids += [RecordId(producer_id, epoch, sequence + n) for n in range(count)]
    return ids if code == 0 else None


def wait_for_record_ids(port: int, topic: str) -> list[list[RecordId]]:
    """Indexed by partition and offset."""
    def read() -> list[list[RecordId]] | None:
        try:
            served = [ids for partition in range(PARTITIONS) if (ids := record_ids(port, topic, partition)) is not None]
        except OSError:
            return None
        return served if len(served) == PARTITIONS else None

    return list(until(DEADLINE, f"every partition of {topic} is served", read))


def assert_each_once(port: int, reader: Any, topic: str, sent: list[Record], acks: list[list[int]] | None) -> None:
    """Copies with the same `RecordId` are the broker's fault. With different ones, the client sent the record as a new one."""
    ids = wait_for_record_ids(port, topic)
    assert all(one.producer_id >= 0 for log in ids for one in log), "the producer is not idempotent"
    stored = reader.read({topic: {str(partition): len(log) for partition, log in enumerate(ids)}})
    copies = collections.defaultdict(list)
    for record in stored:
        copies[record["v"]].append(f"{record['p']}@{record['o']} {ids[record['p']][record['o']]}")
    missing = [record for record in sent if record["v"] not in copies]
    assert not missing, f"{len(missing)} of {len(sent)} acknowledged records are missing"
    repeated = [places for places in copies.values() if len(places) > 1]
    assert not repeated, f"{len(repeated)} of {len(sent)} records are there more than once, the first at {' and '.join(repeated[0])}"
    assert sum(map(len, ids)) == len(sent), f"the topic has {sum(map(len, ids))} records instead of {len(sent)}"
    position = {record["v"]: n for n, record in enumerate(sent)}
    for partition in range(PARTITIONS):
        order = [position[record["v"]] for record in stored if record["p"] == partition]
        assert order == sorted(order), f"partition {partition} is out of order"
    if acks is not None:  # kcat reports no offsets
        for record in stored:
            ack = acks[position[record["v"]]]
            assert ack == [record["p"], record["o"]], f"the record at {record['p']}@{record['o']} was acknowledged as {ack}"
