"""logctl and the registry agree with Apache Avro for Java and with protoc, on generated schemas and values."""

import base64
import collections
import itertools
import json
import pathlib
import random
import struct
import subprocess
import sys

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from harness import driver
from harness.logctl import Logctl
from harness.process import clean_environment
from harness.report import DEADLINE
from schemas import evolved_avro, generated_avro, generated_protobuf
from schemas.servers import registry_cluster

HERE = pathlib.Path(__file__).parent
SCHEMAS, VALUES = 200, 5
# Each version is compared with the others of its schema, which makes 10,000 pairs.
EVOLUTIONS, VERSIONS = 500, 5


class Converter:
    """Converts with logctl, through topics. A case is a schema's text and its values as logctl shows them."""

    def __init__(self, logctl, registry):
        self.logctl, self.registry, self.prefixes = logctl, registry, []
        self.flag = f"--schema-registry={registry.url}"

    def encode(self, kind, cases, form="logctl"):
        """Returns the data of all values, without the prefixes."""
        topic, self.prefixes = self.topic(f"encoded-{form}"), []
        flags = ["--exact", self.flag, *[f"--avro-json={form}"] * (kind == "AVRO")]
        for index, (text, values) in enumerate(cases):
            subject = f"subject-{index}"
            self.prefixes += [struct.pack(">bi", 0, self.registry.register(subject, {"schema": text, "schemaType": kind}))] * len(values)
            done = self.logctl.run("produce", topic, *flags, "--value-subject", subject, given=json_lines(values))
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
def registry(options):
    with registry_cluster(options, 1) as [endpoint]:
        yield endpoint


@pytest.fixture
def converter(options, registry):
    logctl = Logctl(options.logctl, "-b", registry.broker.bootstrap, "--timeout", f"{DEADLINE}s", timeout=3 * DEADLINE, environment=clean_environment())
    return Converter(logctl, registry)


def ask_java(program, requests):
    command = ["java", "-cp", f"{driver.install('applications', 'avro')}/*", HERE / program]
    return [json.loads(line) for line in subprocess.check_output(command, input=json_lines(requests), text=True, timeout=3 * DEADLINE).splitlines()]


def test_avro_compatibility_agrees_with_java(registry, seed):
    chance = random.Random(seed)
    evolutions = [evolved_avro.Evolution(chance).versions(VERSIONS) for _ in range(EVOLUTIONS)]
    pairs = [{"reader": reader, "writer": writer} for versions in evolutions for reader, writer in itertools.permutations(versions, 2)]
    subjects, verdicts = {}, collections.Counter()
    for pair, java in zip(pairs, ask_java("CompatibilityOracle.java", pairs), strict=True):
        if pair["writer"] not in subjects:
            subject = subjects[pair["writer"]] = f"writer-{len(subjects)}"
            schema_id = registry.register(subject, {"schema": pair["writer"]})
            assert registry.call("POST", f"/subjects/{subject}", {"schema": java["writer"]})["id"] == schema_id, "Java's spelling is the same schema"
        own = registry.call("POST", f"/compatibility/subjects/{subjects[pair['writer']]}/versions/1?verbose=true", {"schema": pair["reader"]})
        assert own["is_compatible"] == (not java["reasons"]), (pair, own, java["reasons"])
        verdicts.update(set(java["reasons"]) or ["COMPATIBLE"])
    print(f"{len(pairs)} pairs: {dict(verdicts)}")
    assert 0.3 < verdicts["COMPATIBLE"] / len(pairs) < 0.7 and len(verdicts) >= 7, "both verdicts and Java's six reasons occur"


def test_avro_agrees_with_java(converter, seed):
    chance = random.Random(seed)
    drawn = [(text, [root.draw() for _ in range(VALUES)]) for text, root in (generated_avro.Generator(chance).root() for _ in range(SCHEMAS))]
    cases = [(text, [shown for shown, _ in values]) for text, values in drawn]
    requests = [{"schema": text, "value": json.dumps(value)} for text, values in drawn for _, value in values]
    encoded = converter.encode("AVRO", cases)
    assert converter.encode("AVRO", [(text, [standard for _, standard in values]) for text, values in drawn], "standard") == encoded
    for request, data in zip(requests, encoded, strict=True):
        request["data"] = base64.b64encode(data).decode()
    responses = ask_java("AvroOracle.java", requests)
    for request, response in zip(requests, responses, strict=True):
        assert response["is_same"], request
    converter.check_decoding(cases, [base64.b64decode(response["data"]) for response in responses])


def run_protoc(sources, directory):
    """Returns the descriptors of the files and their imports, by name."""
    for name, text in (sources | {"options": generated_protobuf.OPTIONS}).items():
        (directory / f"{name}.proto").write_text(text)
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "--descriptor_set_out=all.pb"]
    subprocess.run([*protoc, *(f"{name}.proto" for name in sources)], cwd=directory, check=True, timeout=DEADLINE)
    return {file.name.removesuffix(".proto"): file for file in descriptor_pb2.FileDescriptorSet.FromString((directory / "all.pb").read_bytes()).file}


def without_derived_names(file):
    """The registry keeps neither the file's name nor the default JSON names."""
    file.ClearField("name")
    for field in (field for outer in file.message_type for message in [outer, *outer.nested_type] for field in message.field):
        field.ClearField("json_name")
    return file


def test_descriptors_agree_with_protoc(registry, seed, tmp_path):
    chance, printed = random.Random(seed), {}
    sources = {f"p{index}": generated_protobuf.source(chance, f"p{index}") for index in range(SCHEMAS // 2)}
    files = run_protoc(sources, tmp_path)
    requests = {name: {"schemaType": "PROTOBUF", "schema": base64.b64encode(file.SerializeToString()).decode()} for name, file in files.items()}
    # Some clients also register Protobuf's own files.
    registry.register("descriptor", requests["google/protobuf/descriptor"])
    registry.register("options", requests["options"])
    for name, source in sources.items():
        request = requests[name] | {"references": [{"name": "options.proto", "subject": "options", "version": 1}]}
        schema_id = registry.register(name, request)
        found = registry.call("POST", f"/subjects/{name}?format=serialized", request | {"schema": source})
        served = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(found["schema"]))
        assert (found["id"], without_derived_names(served)) == (schema_id, without_derived_names(files[name])), source
        printed[name] = registry.call("GET", f"/schemas/ids/{schema_id}")["schema"]
    recompiled = run_protoc(printed, tmp_path)
    for name, text in printed.items():
        assert without_derived_names(recompiled[name]) == files[name], text


def test_protobuf_agrees_with_protoc(converter, seed, tmp_path):
    chance, pool = random.Random(seed), descriptor_pool.DescriptorPool()
    sources = {f"p{index}": generated_protobuf.source(chance, f"p{index}") for index in range(SCHEMAS)}
    for file in run_protoc(sources, tmp_path).values():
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
