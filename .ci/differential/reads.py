"""The read requests. Each returns the response's fields, without the differences that README.md accepts."""

import bisect
import gzip
import struct

from differential.partition import CONTROL, DELETE_HORIZON, GZIP, TRANSACTIONAL, Partition
from differential.protocol import Json
from harness.wire import Reader, crc32c, whole_batches

OFFSET_OUT_OF_RANGE, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, UNSTABLE_OFFSET_COMMIT = 1, 74, 75, 88
EPOCH_ERRORS = (FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH)
HEADER = struct.Struct(">q4xibIhiqqqhii")
HEADER_FIELDS = ("base_offset", "leader_epoch", "magic", "crc", "attributes", "last_offset_delta", "base_timestamp", "max_timestamp",
                 "producer", "producer_epoch", "base_sequence", "count")
LATEST, MAX_TIMESTAMP = -1, -3
NOT_FOUND = {"offset": -1, "timestamp": -1, "leader_epoch": -1}
WHOLE_LOG = 32 << 20


def leader_of(partition: Partition, epoch: int) -> int:
    """The number of leader changes before an epoch; -1 for none."""
    return -1 if epoch < 0 else max(0, bisect.bisect_right(partition.epochs, epoch) - 1)


def epoch_of(partition: Partition, leader: int) -> int:
    """The last epoch of a leader. For a future leader, a future epoch."""
    if leader < 0:
        return -1
    return int([*(first - 1 for first in partition.epochs[1:]), partition.metadata()["leader_epoch"], 1_000_000][leader])


def producer_name(partition: Partition, producer_id: int) -> str:
    return next(name for name, producer in partition.producers.items() if producer.id == producer_id)


def decode(partition: Partition, data: bytes) -> Json:
    batch = dict(zip(HEADER_FIELDS, HEADER.unpack_from(data), strict=True))
    assert batch.pop("crc") == crc32c(data[21:]), f"wrong checksum: {batch}"
    body = Reader(gzip.decompress(data[HEADER.size:]) if batch["attributes"] & GZIP else data[HEADER.size:])
    records = []
    for _ in range(batch["count"]):
        record = Reader(body.varint_bytes()[1:])
        timestamp, offset = batch["base_timestamp"] + record.varint(), batch["base_offset"] + record.varint()
        key, value = record.varint_bytes(), record.varint_bytes()
        records.append((offset, key, len(value)) if batch["attributes"] & CONTROL else (offset, key, value and crc32c(value), timestamp))
    if batch["attributes"] & CONTROL:
        del batch["max_timestamp"]
    if batch["attributes"] & CONTROL or batch["base_offset"] < partition.compacted_end:
        del batch["base_timestamp"]
    return batch | {"records": records, "leader_epoch": leader_of(partition, batch["leader_epoch"]), "producer": producer_name(partition, batch["producer"])}


def mark_aborted(partition: Partition, batches: list[Json], transactions: list[Json]) -> None:
    """Marks the batches that a consumer skips, given a response's aborted transactions."""
    pending, aborting = sorted(transactions, key=lambda each: -each["first_offset"]), set()
    for batch in batches:
        while pending and pending[-1]["first_offset"] <= batch["base_offset"] + batch["last_offset_delta"]:
            aborting.add(producer_name(partition, pending.pop()["producer_id"]))
        if batch["attributes"] & CONTROL:
            aborting.discard(batch["producer"])
        batch["aborted"] = bool(batch["attributes"] & TRANSACTIONAL) and batch["producer"] in aborting


def fetch_once(partition: Partition, version: int, isolation: int, offset: int, max_bytes: int, leader: int) -> Json:
    wanted = {"partition": 0, "fetch_offset": offset, "partition_max_bytes": max_bytes, "current_leader_epoch": epoch_of(partition, leader)}
    response = partition.ask_leader("Fetch", version, (OFFSET_OUT_OF_RANGE, *EPOCH_ERRORS), isolation_level=isolation, max_bytes=WHOLE_LOG,
                                    topics=[{"topic": partition.name, "partitions": [wanted]}])
    found: Json = response["responses"][0]["partitions"][0]
    batches = [decode(partition, data) for _, data in whole_batches(bytes(found["records"]))]
    mark_aborted(partition, batches, found["aborted_transactions"] or [])
    for batch in batches:
        if batch["base_offset"] < partition.compacted_end:
            batch["attributes"] &= ~(DELETE_HORIZON if batch["attributes"] & CONTROL else TRANSACTIONAL)
    if partition.is_kafka and not found["error_code"]:
        found["last_stable_offset"] = max(found["last_stable_offset"], partition.start)
    return found | {"records": batches, "aborted_transactions": found["aborted_transactions"] is not None}


def fetch(partition: Partition, version: int, isolation: int, offset: int, max_bytes: int = WHOLE_LOG, leader: int = -1) -> Json:
    """The first response's fields, with the batches of all responses up to the end."""
    first = response = fetch_once(partition, version, isolation, offset, max_bytes, leader)
    batches = []
    while served := response["records"]:
        batches += served
        offset = served[-1]["base_offset"] + served[-1]["last_offset_delta"] + 1
        response = fetch_once(partition, version, isolation, offset, max_bytes, leader)
    # Only Kafka may serve empty batches before the end.
    may_be_empty = batches if partition.is_kafka else batches[-1:]
    return first | {"records": [each for each in batches if each["count"] or each not in may_be_empty], "position": offset}


def search_records(partition: Partition, isolation: int, timestamp: int) -> Json:
    """What a search by time should find among the records that Fetch returns."""
    log = fetch(partition, 11, 0, partition.start)
    records = [{"offset": record[0], "timestamp": record[3], "leader_epoch": batch["leader_epoch"]}
               for batch in log["records"] if not batch["attributes"] & CONTROL for record in batch["records"] if record[0] >= partition.start]
    if timestamp == MAX_TIMESTAMP:
        timestamp = max((each["timestamp"] for each in records), default=0)
    end = log["last_stable_offset" if isolation else "high_watermark"]
    return next((each for each in records if each["timestamp"] >= timestamp and each["offset"] < end), NOT_FOUND)


def list_offsets(partition: Partition, version: int, isolation: int, timestamp: int, leader: int = -1) -> Json:
    wanted = {"partition_index": 0, "timestamp": timestamp, "current_leader_epoch": epoch_of(partition, leader)}
    response = partition.ask_leader("ListOffsets", version, EPOCH_ERRORS, replica_id=-1, isolation_level=isolation,
                                    topics=[{"name": partition.name, "partitions": [wanted]}])
    found: Json = response["topics"][0]["partitions"][0]
    found["leader_epoch"] = leader_of(partition, found.get("leader_epoch", -1))
    if partition.is_kafka and not found["error_code"] and found["offset"] < partition.start:
        if timestamp == LATEST:
            found["offset"] = partition.start
        elif (timestamp >= 0 or timestamp == MAX_TIMESTAMP) and (partition.start or partition.compacted_end):
            found |= search_records(partition, isolation, timestamp)
    return found if version >= 4 else found | {"leader_epoch": -1}


def epoch_end(partition: Partition, version: int, requested: int, leader: int = -1) -> Json:
    wanted = {"partition": 0, "leader_epoch": epoch_of(partition, requested), "current_leader_epoch": epoch_of(partition, leader)}
    response = partition.ask_leader("OffsetForLeaderEpoch", version, EPOCH_ERRORS, replica_id=-1, topics=[{"topic": partition.name, "partitions": [wanted]}])
    found: Json = response["topics"][0]["partitions"][0]
    if 0 <= found["end_offset"] < partition.start:
        found["end_offset"] = partition.start
    # A past leader without records counts as its predecessor.
    writer, starts = leader_of(partition, found["leader_epoch"]), [max(each, partition.start) for each in partition.epoch_starts]
    while 0 < writer < len(starts) - 1 and starts[writer] == starts[writer + 1]:
        writer -= 1
    return found | {"leader_epoch": writer}


def offset_fetch(partition: Partition, version: int, require_stable: bool, all_topics: bool) -> Json:
    """Partition 1 does not exist."""
    group: Json = {"group_id": partition.name, "topics": None if all_topics else [{"name": partition.name, "partition_indexes": [0, 1]}]}
    response = partition.ask_group_coordinator("OffsetFetch", version, [UNSTABLE_OFFSET_COMMIT], require_stable=require_stable, groups=[group], **group)
    for topic in response.get("groups", [response])[0]["topics"]:
        for found in topic["partitions"]:
            found["committed_leader_epoch"] = leader_of(partition, found.get("committed_leader_epoch", -1))
    return response
