"""logctl agrees with Apache Avro for Java and with protoc, in both directions, on generated schemas and values."""

import base64
import json
import pathlib
import random
import struct
import subprocess
import sys

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from harness.broker import Logd
from harness.logctl import Logctl
from harness.process import clean_environment
from harness.report import DEADLINE
from schemas import generated_avro, generated_protobuf
from schemas.registry import Registry

HERE = pathlib.Path(__file__).parent
SCHEMAS, VALUES = 200, 5


class Converter:
    """Converts with logctl, through topics. A case is a schema's text and its values as logctl shows them."""

    def __init__(self, logctl, registry):
        self.logctl, self.registry, self.prefixes = logctl, registry, []
        self.flag = f"--schema-registry={registry.url}"

    def encode(self, kind, cases):
        """Returns the data of all values, without the prefixes."""
        topic = self.topic("encoded")
        for index, (text, values) in enumerate(cases):
            subject = f"subject-{index}"
            self.prefixes += [struct.pack(">bi", 0, self.registry.register(subject, {"schema": text, "schemaType": kind}))] * len(values)
            done = self.logctl.run("produce", topic, "--exact", self.flag, "--value-subject", subject, given=json_lines(values))
            assert done.returncode == 0, f"{done.stderr}\n{text}\n{values}"
        stored = [base64.b64decode(record["value"]) if record.get("value_encoding") else record["value"].encode() for record in self.consume(topic)]
        assert [data[:5] for data in stored] == self.prefixes
        return [data[5:] for data in stored]

    def check_decoding(self, cases, encoded):
        topic = self.topic("decoded")
        records = [{"value": base64.b64encode(prefix + data).decode(), "value_encoding": "base64"} for prefix, data in zip(self.prefixes, encoded, strict=True)]
        self.logctl.output("produce", topic, "--input-format", "json", given=json_lines(records))
        for record, (text, value) in zip(self.consume(topic, self.flag), [(text, value) for text, values in cases for value in values], strict=True):
            assert record["value"] == value, f"{record.get('value_error')}\n{text}"

    def topic(self, name):
        self.logctl.output("topic", "create", name, "-p", 1)
        return name

    def consume(self, topic, *flags):
        return [json.loads(line) for line in self.logctl.output("consume", topic, "--until-end", "-o", "json", *flags).split("\n") if line]


def json_lines(values):
    return "".join(json.dumps(value) + "\n" for value in values)


@pytest.fixture
def converter(options, tmp_path):
    broker = Logd(options.logd, tmp_path)
    try:
        with Registry() as registry:
            logctl = Logctl(options.logctl, "-b", broker.start().bootstrap, "--timeout", f"{DEADLINE}s", timeout=3 * DEADLINE, environment=clean_environment())
            yield Converter(logctl, registry)
    finally:
        broker.kill()


def test_avro_agrees_with_java(converter, seed):
    chance = random.Random(seed)
    drawn = [(text, [root.draw() for _ in range(VALUES)]) for text, root in (generated_avro.Generator(chance).root() for _ in range(SCHEMAS))]
    cases = [(text, [shown for shown, _ in values]) for text, values in drawn]
    requests = [{"schema": text, "value": json.dumps(value)} for text, values in drawn for _, value in values]
    for request, data in zip(requests, converter.encode("AVRO", cases), strict=True):
        request["data"] = base64.b64encode(data).decode()
    jars = subprocess.check_output([HERE.parent / "applications/install", "avro"], text=True).strip()
    output = subprocess.check_output(["java", "-cp", f"{jars}/*", HERE / "AvroOracle.java"], input=json_lines(requests), text=True, timeout=3 * DEADLINE)
    responses = [json.loads(line) for line in output.splitlines()]
    for request, response in zip(requests, responses, strict=True):
        assert response["is_same"], request
    converter.check_decoding(cases, [base64.b64decode(response["data"]) for response in responses])


def test_protobuf_agrees_with_protoc(converter, seed, tmp_path):
    chance, pool = random.Random(seed), descriptor_pool.DescriptorPool()
    sources = {f"p{index}": generated_protobuf.source(chance, f"p{index}") for index in range(SCHEMAS)}
    for name, text in (sources | {"options": generated_protobuf.OPTIONS}).items():
        (tmp_path / f"{name}.proto").write_text(text)
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "--descriptor_set_out=all.pb"]
    subprocess.run([*protoc, *(f"{name}.proto" for name in sources)], cwd=tmp_path, check=True, timeout=DEADLINE)
    for file in descriptor_pb2.FileDescriptorSet.FromString((tmp_path / "all.pb").read_bytes()).file:
        pool.Add(file)
    cases, messages = [], []
    for package, text in sources.items():
        root = message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{package}.Root"))
        messages += [generated_protobuf.fill(chance, root()) for _ in range(VALUES)]
        shown = [json_format.MessageToDict(each, preserving_proto_field_name=True, always_print_fields_with_no_presence=True) for each in messages[-VALUES:]]
        cases.append((text.replace(generated_protobuf.OPTIONS_IMPORT, ""), shown))
    # The zero byte is the message index of `Root`. The order of map entries is free, so only values are compared.
    for message, data in zip(messages, converter.encode("PROTOBUF", cases), strict=True):
        assert data[0] == 0 and type(message).FromString(data[1:]) == message, sources[message.DESCRIPTOR.file.package]
    converter.check_decoding(cases, [b"\0" + message.SerializeToString() for message in messages])
