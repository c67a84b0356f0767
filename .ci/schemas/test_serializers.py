"""logctl reads what Confluent's Python serializers write, and their deserializers read what logctl writes.

The registry is that of a second, secured broker, so logctl needs its options for an outside registry.
"""

import argparse
import dataclasses
import datetime
import importlib
import json
import pathlib
import subprocess
import sys
import uuid
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.confluent import meta_pb2
from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from harness.broker import Logd
from harness.closed import Authority, Closed
from harness.logctl import Logctl, Result, checked
from harness.process import clean_environment
from harness.report import DEADLINE, until
from schemas.servers import Endpoint, registry_settings

HERE = pathlib.Path(__file__).parent
PASSWORD = "correct:horse battery"
Pair = tuple[Any, Any]


@dataclasses.dataclass
class Setup:
    options: argparse.Namespace
    broker: Logd
    registry: Endpoint
    client: SchemaRegistryClient
    flags: dict[str, object]

    def logctl(self, *arguments: object, given: str = "", status: int = 0) -> Result:
        logctl = Logctl(self.options.logctl, "-b", self.broker.bootstrap, "--timeout", f"{DEADLINE}s", timeout=3 * DEADLINE, environment=clean_environment())
        done = logctl.run(*arguments, given=given)
        checked(done, status)
        return done

    def registry_flags(self, **changed: object) -> list[str]:
        flags = self.flags | changed
        return [f"--schema-registry={self.registry.url}", *(f"--schema-registry-{name.replace('_', '-')}={value}" for name, value in flags.items() if value)]

    def write(self, topic: str, serializers: Pair, records: list[Pair]) -> None:
        self.logctl("topic", "create", topic, "-p", 1)
        producer = Producer({"bootstrap.servers": self.broker.bootstrap, "enable.idempotence": True})
        for record in records:
            key, value = convert(topic, serializers, record)
            producer.produce(topic, value, key)
        assert producer.flush(DEADLINE) == 0

    def read(self, topic: str, deserializers: Pair, count: int) -> list[Pair]:
        consumer, messages = Consumer({"bootstrap.servers": self.broker.bootstrap, "group.id": "unused", "enable.auto.commit": False}), []
        try:
            consumer.assign([TopicPartition(topic, 0, 0)])
            until(DEADLINE, f"{count} records arrive", lambda: messages.extend(consumer.consume(count, 0.2)) or len(messages) >= count)
        finally:
            consumer.close()
        return [convert(topic, deserializers, (message.key(), message.value())) for message in messages]

    def check_both_directions(self, topic: str, serializers: Pair, deserializers: Pair, records: list[Pair], shown: list[Pair], *encoding: str) -> None:
        """Python writes `records`, and logctl prints `shown`. logctl writes that again, and Python reads `records` twice."""
        self.write(topic, serializers, records)
        dump = self.logctl("consume", topic, "--until-end", "-o", "json", *self.registry_flags()).stdout
        assert [(line["key"], line["value"]) for line in map(json.loads, dump.splitlines())] == shown
        self.logctl("produce", topic, "--input-format", "json", *self.registry_flags(), *encoding, given=dump)
        assert self.read(topic, deserializers, 2 * len(records)) == 2 * records


def convert(topic: str, converters: Pair, record: Pair) -> Pair:
    parts = zip(converters, record, (MessageField.KEY, MessageField.VALUE), strict=True)
    return tuple(converter(part, SerializationContext(topic, field)) if converter else part for converter, part, field in parts)


@pytest.fixture(scope="module")
def setup(options: argparse.Namespace) -> Iterator[Setup]:
    secured = Closed(argparse.Namespace(**vars(options) | {"brokers": 1}), LOGD_AUTH__SUPER_USERS="User:CN=admin;User:ann", **registry_settings())
    registry, broker = Endpoint(secured.broker), Logd(options.logd, options.scratch)
    (options.scratch / "password").write_text(f"{PASSWORD}\n")
    flags = {"user": "ann", "password_file": options.scratch / "password", "tls": secured.operator["ca"]}
    try:
        secured.set_password("ann", "SCRAM-SHA-256", PASSWORD)
        registry.wait_serving()
        client = SchemaRegistryClient({"url": registry.url, "ssl.ca.location": flags["tls"], "basic.auth.user.info": f"ann:{PASSWORD}"})
        yield Setup(options, broker.start(), registry, client, flags)
    finally:
        broker.kill()
        secured.stop()


def avro_record(name: str, /, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": field_type} for field, field_type in fields.items()]}


def test_avro_with_references_and_logical_types(setup: Setup) -> None:
    setup.client.register_schema("shop/address", Schema(json.dumps(avro_record("shop.Address", city="string")), "AVRO"))
    customer = json.dumps(avro_record("shop.Customer", address="shop.Address"))
    setup.client.register_schema("customer", Schema(customer, "AVRO", [SchemaReference("shop.Address", "shop/address", 1)]))
    utc = datetime.UTC
    # Each field's type, its value in Python, and its JSON.
    fields = {
        "id": ("long", -2**63, -2**63),
        "ratio": ("double", 0.1 + 0.2, 0.1 + 0.2),
        "customer": ("shop.Customer", {"address": {"city": "Köln"}}, {"address": {"city": "Köln"}}),
        "note": (["null", "string"], "\x1b[2J", "\x1b[2J"),
        "either": (["null", "string", "long"], 5, {"long": 5}),
        "state": ({"type": "enum", "name": "State", "symbols": ["OPEN", "PAID"]}, "PAID", "PAID"),
        "blob": ("bytes", b"\xff\0", "/wA="),
        "sizes": ({"type": "map", "values": {"type": "array", "items": "int"}}, {"a": [1, -1], "b": []}, {"a": [1, -1], "b": []}),
        "fee": ({"type": "fixed", "name": "Fee", "size": 8, "logicalType": "decimal", "precision": 18, "scale": 3}, Decimal("-0.128"), "-0.128"),
        "day": ({"type": "int", "logicalType": "date"}, datetime.date(9999, 12, 31), "9999-12-31"),
        "time": ({"type": "long", "logicalType": "time-micros"}, datetime.time(23, 59, 59, 1), "23:59:59.000001"),
        "at": ({"type": "long", "logicalType": "timestamp-millis"}, datetime.datetime(1969, 7, 20, 20, 17, 40, 5000, utc), "1969-07-20T20:17:40.005Z"),
        "token": ({"type": "string", "logicalType": "uuid"}, uuid.UUID(int=7), str(uuid.UUID(int=7))),
    }
    types, value, shown = ({name: field[column] for name, field in fields.items()} for column in range(3))
    schema = Schema(json.dumps(avro_record("shop.Order", **types)), "AVRO", [SchemaReference("shop.Customer", "customer", 1)])
    serializers = AvroSerializer(setup.client, '"long"'), AvroSerializer(setup.client, schema)
    setup.check_both_directions("avro", serializers, (AvroDeserializer(setup.client),) * 2, [(2**53 + 1, value), (1, value), (1, None)],
                                [(2**53 + 1, shown), (1, shown), (1, None)], "--key-subject=avro-key", "--value-subject=avro-value")


def test_a_change_event_in_the_form_of_debezium(setup: Setup) -> None:
    price = {"type": "bytes", "scale": 9, "precision": 38, "logicalType": "decimal", "connect.name": "org.apache.kafka.connect.data.Decimal",
             "connect.version": 1, "connect.parameters": {"scale": "9"}}
    rate = avro_record("VariableScaleDecimal", scale="int", value="bytes") | {"namespace": "io.debezium.data"}
    row = avro_record("Value", price=price, rate=["null", rate], changed={"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"})
    envelope = avro_record("Envelope", before=["null", row], after=["null", "Value"], op="string") | {"namespace": "db.public.prices"}
    digits = "-12345678901234567890123456789.123456789"
    after = {"price": Decimal(digits), "rate": {"scale": 4, "value": (32768).to_bytes(3)}, "changed": 1_800_000_000_000_001}
    shown = after | {"price": digits, "rate": "3.2768"}
    setup.check_both_directions("changes", (None, AvroSerializer(setup.client, json.dumps(envelope))), (None, AvroDeserializer(setup.client)),
                                [(b"plain", {"before": None, "after": after, "op": "c"})], [("plain", {"before": None, "after": shown, "op": "c"})])


@pytest.fixture(scope="module")
def message(setup: Setup) -> Any:
    """Compiles shop/ with protoc, against the definitions of Confluent's and Google's own packages. Returns classes by name."""
    google = [importlib.import_module(f"google.type.{name}_pb2") for name in ("date", "decimal", "latlng", "money", "timeofday")]
    modules = [descriptor_pb2, importlib.import_module("google.protobuf.timestamp_pb2"), meta_pb2, decimal_pb2, *google]
    known = descriptor_pb2.FileDescriptorSet(file=[descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb) for module in modules])
    imports, compiled = setup.options.scratch / "imports.pb", setup.options.scratch / "shop.pb"
    imports.write_bytes(known.SerializeToString())
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{HERE}", f"--descriptor_set_in={imports}", f"--descriptor_set_out={compiled}",
                    "shop/customer.proto", "shop/order.proto"], check=True, timeout=DEADLINE)
    pool = descriptor_pool.Default()
    for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
        pool.AddSerializedFile(file.SerializeToString())
    return lambda name: message_factory.GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}"))


DELIVERY = {"day": {"year": 2026, "month": 2, "day": 3}, "time": {"hours": 4, "minutes": 5, "seconds": 6, "nanos": 7},
            "place": {"latitude": 1.5, "longitude": -2.5}, "fee": {"currency_code": "EUR", "units": 8, "nanos": 9}, "weight": {"value": "1.5"}}
DELIVERY_SHOWN = DELIVERY | {"fee": DELIVERY["fee"] | {"units": "8"}}
ORDER = {"counts": {"b": -1, "a": 2}, "order_id": 2**64 - 1, "customer": {"name": "Köln", "age": 0}, "placed": {"seconds": 1, "nanos": 5_000_000},
         "total": {"value": (-1250).to_bytes(2, signed=True), "precision": 4, "scale": 2}, "deliveries": [DELIVERY], "voucher": b"\xff\0"}
ORDER_SHOWN = ORDER | {"order_id": str(2**64 - 1), "placed": "1970-01-01T00:00:01.005Z", "total": "-12.50", "deliveries": [DELIVERY_SHOWN],
                       "voucher": "/wA=", "state": "OPEN"}


@pytest.mark.parametrize(("name", "fields", "shown"), [("Order", ORDER, ORDER_SHOWN), ("Order.Delivery", DELIVERY, DELIVERY_SHOWN)], ids=["second", "nested"])
def test_protobuf_with_imports_and_message_indexes(setup: Setup, message: Any, name: str, fields: dict[str, Any], shown: dict[str, Any]) -> None:
    classes = message("Key"), message(name)
    records = [(classes[0](order_id=-2**53 - 1), classes[1](**fields))]
    serializers = tuple(ProtobufSerializer(each, setup.client) for each in classes)
    setup.check_both_directions(name, serializers, tuple(ProtobufDeserializer(each) for each in classes), records, [({"order_id": str(-2**53 - 1)}, shown)],
                                f"--key-subject={name}-key", f"--value-subject={name}-value", f"--value-message={name}")
    # Python's deserializer ignores the message indexes, so compare them.
    (key, value), (own_key, own_value) = setup.read(name, (None, None), 2)
    prefix = len(value) - records[0][1].ByteSize()
    assert own_key == key and own_value[:prefix] == value[:prefix]
    nested = [f"--value-message={name}"] if "." in name else []
    from_file = setup.logctl("consume", name, "--until-end", "--value-schema", HERE / "shop/order.proto", *nested).stdout
    assert list(map(json.loads, from_file.splitlines())) == [shown, shown]


def test_json_schema_with_a_reference(setup: Setup) -> None:
    setup.client.register_schema("city", Schema(json.dumps({"type": "string", "minLength": 2}), "JSON"))
    order = {"title": "Order", "type": "object", "required": ["id"], "properties": {"id": {"type": "integer"}, "city": {"$ref": "city.json"}}}
    schema = Schema(json.dumps(order), "JSON", [SchemaReference("city.json", "city", 1)])
    records = [(None, {"id": 2**63 - 1, "city": "Köln"})]
    deserializer = JSONDeserializer(schema, schema_registry_client=setup.client)
    setup.check_both_directions("json", (None, JSONSerializer(schema, setup.client)), (None, deserializer), records, records)
    refused = setup.logctl("produce", "json", *setup.registry_flags(), given='{"id":1,"city":"x"}\n', status=1)
    assert "/city" in refused.stderr


def test_wrong_credentials_and_certificates_are_explained(setup: Setup, tmp_path: pathlib.Path) -> None:
    setup.write("secured", (None, AvroSerializer(setup.client, '"string"')), [(None, "text")])
    (tmp_path / "password").write_text("wrong horse")
    other = Authority(setup.options.logctl, tmp_path / "ca").folder / "ca.crt"
    for changed, expected in [({"password_file": tmp_path / "password"}, "check the user name and password"), ({"tls": other}, "certificate")]:
        done = setup.logctl("-vv", "consume", "secured", "--until-end", *setup.registry_flags(**changed), status=1)
        assert not done.stdout and expected in done.stderr and setup.registry.url in done.stderr and "horse" not in done.stderr
