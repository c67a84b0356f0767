"""Three registry clients behind one interface. None keeps schemas between calls, so every call reaches the registry."""

import base64
import contextlib
import dataclasses
import functools
import json
import pathlib
import select
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any

import httpx2
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc

from harness import driver
from harness.process import clean_environment
from harness.report import DEADLINE

FORMATS = ["AVRO", "PROTOBUF", "JSON"]


@dataclasses.dataclass(frozen=True)
class Sample:
    """A schema that no other topic has, with a reference. Each version adds a field, and version 0 changes a type."""

    kind: str
    topic: str
    version: int

    @property
    def subject(self) -> str:
        return f"{self.topic}-value"

    @property
    def fields(self) -> list[str]:
        return [f"note{number}" for number in range(max(self.version, 1))]

    @property
    def value(self) -> dict[str, Any]:
        return {"place": {"city": "Köln"}, **dict.fromkeys(self.fields, self.topic if self.version else True)}

    @property
    def reference_name(self) -> str:
        """Also the subject of the reference."""
        return self.topic + {"AVRO": ".Place", "PROTOBUF": "/place.proto", "JSON": ".json"}[self.kind]

    @property
    def reference(self) -> str:
        return {
            "AVRO": json.dumps({"type": "record", "name": self.reference_name, "fields": [{"name": "city", "type": "string"}]}),
            "PROTOBUF": f'syntax = "proto3"; package {self.topic}; message Place {{ string city = 1; }}',
            "JSON": json.dumps({"$id": self.reference_name, "type": "object", "properties": {"city": {"type": "string"}}}),
        }[self.kind]

    @property
    def text(self) -> str:
        kind = "string" if self.version else "boolean"
        if self.kind == "AVRO":
            fields = [{"name": name, "type": kind, "default": self.value[name]} for name in self.fields]
            return json.dumps({"type": "record", "name": f"{self.topic}.Order", "fields": [{"name": "place", "type": self.reference_name}, *fields]})
        if self.kind == "JSON":
            properties = {"place": {"$ref": self.reference_name}} | {name: {"type": kind} for name in self.fields}
            return json.dumps({"title": "Order", "type": "object", "properties": properties, "additionalProperties": False})
        lines = " ".join(f"{'string' if self.version else 'bool'} {name} = {number};" for number, name in enumerate(self.fields, 2))
        return f'syntax = "proto3"; package {self.topic}; import "{self.reference_name}"; message Order {{ Place place = 1; {lines} }}'

    @property
    def request(self) -> dict[str, Any]:
        return {"schemaType": self.kind, "schema": self.text, "references": [{"name": self.reference_name, "subject": self.reference_name, "version": 1}]}


class ClientError(Exception):
    """`status` is that of HTTP, 0 if there was no response, or -1 if the client itself failed."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status


def schema_id(record: bytes) -> int:
    return int.from_bytes(record[1:5])


@functools.cache
def message_class(sample: Sample) -> Any:
    with tempfile.TemporaryDirectory() as name:
        directory, pool = pathlib.Path(name), descriptor_pool.DescriptorPool()
        (directory / sample.topic).mkdir()
        (directory / sample.reference_name).write_text(sample.reference)
        (directory / "order.proto").write_text(sample.text)
        assert protoc.main(["protoc", f"-I{name}", "--include_imports", f"--descriptor_set_out={name}/all.pb", "order.proto"]) == 0
        for file in descriptor_pb2.FileDescriptorSet.FromString((directory / "all.pb").read_bytes()).file:
            pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{sample.topic}.Order"))


@dataclasses.dataclass
class PythonClient:
    """Confluent's serializers."""

    settings: dict[str, Any] = dataclasses.field(default_factory=dict)
    serializer_settings: dict[str, Any] | None = None

    @contextlib.contextmanager
    def connect(self, url: str) -> Iterator[Any]:
        try:
            with SchemaRegistryClient({"url": url, **self.settings}) as client:
                yield client
        except SchemaRegistryError as error:
            raise ClientError(error.http_status_code, str(error)) from error
        except httpx2.TransportError as error:
            raise ClientError(0, str(error)) from error

    def write(self, url: str, sample: Sample) -> bytes:
        """Registers the schema and its reference, and returns a record."""
        context, settings = SerializationContext(sample.topic, MessageField.VALUE), self.serializer_settings
        with self.connect(url) as client:
            if sample.kind == "PROTOBUF":
                return bytes(ProtobufSerializer(message_class(sample), client, settings)(message_class(sample)(**sample.value), context))
            if not settings:
                client.register_schema(sample.reference_name, Schema(sample.reference, sample.kind))
            schema = Schema.from_dict(sample.request)
            serializer = AvroSerializer(client, schema, conf=settings) if sample.kind == "AVRO" else JSONSerializer(schema, client, conf=settings)
            return bytes(serializer(sample.value, context))

    def read(self, url: str, sample: Sample, record: bytes) -> Any:
        context = SerializationContext(sample.topic, MessageField.VALUE)
        with self.connect(url) as client:
            if sample.kind == "PROTOBUF":
                return json_format.MessageToDict(ProtobufDeserializer(message_class(sample), schema_registry_client=client)(record, context))
            return (AvroDeserializer(client) if sample.kind == "AVRO" else JSONDeserializer(None, schema_registry_client=client))(record, context)


@dataclasses.dataclass
class ProgramClient:
    """A program that responds to each line of JSON with another."""

    process: subprocess.Popen[str]

    def call(self, **request: object) -> Any:
        assert self.process.stdin and self.process.stdout
        print(json.dumps(request), file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], DEADLINE)[0], f"no response to {request}"
        response = json.loads(self.process.stdout.readline())
        if "error" in response:
            raise ClientError(response["status"], response["error"])
        return response

    def write(self, url: str, sample: Sample) -> bytes:
        return base64.b64decode(self.call(url=url, subject=sample.subject, schema=sample.request, reference=sample.reference, value=sample.value)["data"])

    def read(self, url: str, sample: Sample, record: bytes) -> Any:
        return self.call(url=url, subject=sample.subject, data=base64.b64encode(record).decode())["value"]


def start_clients(cleanup: contextlib.ExitStack) -> dict[str, PythonClient | ProgramClient]:
    node = driver.install("schemas", "node")
    environment = clean_environment({"NODE_PATH": str(node / "node_modules")})

    def start(*command: str | pathlib.Path) -> ProgramClient:
        process = cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment))
        cleanup.callback(process.kill)
        return ProgramClient(process)

    return {"python": PythonClient(), "go": start(driver.install("applications", "registry-go") / "registry-go"),
            "node": start("node", pathlib.Path(__file__).with_name("node_client.js"))}
