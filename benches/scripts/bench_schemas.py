"""Decodes the same Avro records of 1 KB with logd's decoder and with confluent-kafka's AvroDeserializer, and prints their CPU times.

logd's time is that of a whole process, which also reads the records and writes JSON. Python's covers only the calls of the
deserializer, which return dictionaries. Medians of alternating rounds. Exits with 1 if logd is slower.
"""

import argparse
import datetime
import decimal
import json
import pathlib
import random
import resource
import statistics
import string
import subprocess
import sys
import tempfile
import time
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from schemas.registry import Registry

CONTEXT = SerializationContext("orders", MessageField.VALUE)
ITEM = {"type": "record", "name": "Item", "fields": [
    {"name": "sku", "type": "string"}, {"name": "title", "type": "string"}, {"name": "quantity", "type": "int"}, {"name": "weight", "type": "double"}]}
ORDER = json.dumps({"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"},
    {"name": "placed", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["OPEN", "PAID"]}},
    {"name": "note", "type": ["null", "string"]},
    {"name": "labels", "type": {"type": "map", "values": "string"}},
    {"name": "items", "type": {"type": "array", "items": ITEM}}]})
TEXT = json.dumps({"type": "record", "name": "Text", "fields": [{"name": "id", "type": "long"}, {"name": "text", "type": "string"}]})


def words(rng: random.Random, length: int) -> str:
    return "".join(rng.choices(string.ascii_lowercase + " ", k=length))


def order(rng: random.Random) -> dict[str, Any]:
    items = [{"sku": words(rng, 12), "title": words(rng, 50), "quantity": rng.randrange(100), "weight": rng.random()} for _ in range(10)]
    return {"id": rng.getrandbits(62), "placed": datetime.datetime.fromtimestamp(rng.randrange(2**31), datetime.UTC),
            "total": decimal.Decimal(rng.randrange(10**6)).scaleb(-2), "state": "PAID", "note": words(rng, 140),
            "labels": {words(rng, 8): words(rng, 16) for _ in range(4)}, "items": items}


def measure(options: argparse.Namespace, client: Any, schema: str, values: list[dict[str, Any]], directory: pathlib.Path) -> tuple[int, float, float]:
    """The size of a record, and the microseconds that logd and Python take for one."""
    serialize, deserialize = AvroSerializer(client, schema), AvroDeserializer(client)
    records = [serialize(value, CONTEXT) for value in values] * (options.records // len(values))
    (directory / "schema.avsc").write_text(schema)
    (directory / "records").write_bytes(b"".join(len(record).to_bytes(4) + record for record in records))

    def run_logd(output: int) -> tuple[float, bytes]:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        with open(directory / "records", "rb") as source:
            done = subprocess.run([options.decoder, directory / "schema.avsc"], stdin=source, stdout=output, check=True, timeout=600)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, done.stdout

    def run_python() -> float:
        start = time.process_time()
        for record in records:
            deserialize(record, CONTEXT)
        return time.process_time() - start

    lines = run_logd(subprocess.PIPE)[1].splitlines()
    assert len(lines) == len(records) and [json.loads(line)["id"] for line in lines[:len(values)]] == [value["id"] for value in values]
    assert deserialize(records[0], CONTEXT) == values[0]
    rounds = [(run_logd(subprocess.DEVNULL)[0], run_python()) for _ in range(options.rounds)]
    logd, python = (statistics.median(times) / len(records) * 1e6 for times in zip(*rounds, strict=True))
    return len(records[0]), logd, python


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--decoder", required=True, help="a release build of the example decode_records of logd-schemas")
    parser.add_argument("--records", type=int, default=50_000, help="records in each round; at least 1,000")
    parser.add_argument("--rounds", type=int, default=3)
    options, rng = parser.parse_args(), random.Random(1)
    shapes = {"an order with 10 items": (ORDER, [order(rng) for _ in range(1000)]),
              "one long string": (TEXT, [{"id": n, "text": words(rng, 1000)} for n in range(1000)])}
    print("| Record | Bytes | logd, µs | confluent-kafka, µs | Ratio |\n|---|---|---|---|---|")
    is_slower = False
    with Registry() as registry, tempfile.TemporaryDirectory() as directory:
        for name, (schema, values) in shapes.items():
            size, logd, python = measure(options, SchemaRegistryClient({"url": registry.url}), schema, values, pathlib.Path(directory))
            print(f"| {name} | {size} | {logd:.1f} | {python:.1f} | {python / logd:.1f} |")
            is_slower |= logd > python
    sys.exit(int(is_slower))


if __name__ == "__main__":
    main()
