"""Single Kafka requests as dictionaries, encoded by kafka-python's schemas, so that no client hides a field."""

import functools
from collections.abc import Iterator
from typing import Any

from kafka.protocol import admin, consumer, metadata, producer

from harness.report import DEADLINE
from harness.wire import Connection

Json = dict[str, Any]


def message_type(name: str) -> Any:
    return next(getattr(module, name) for module in (admin, consumer, metadata, producer) if hasattr(module, name))


def build(kind: Any, fields: Json) -> Any:
    def convert(field: Any, value: Any) -> Any:
        return [build(field.data_class, item) for item in value] if value and field.is_struct_array() else value
    return kind(**{name: convert(kind.fields[name], value) for name, value in fields.items()})


@functools.cache
def connect(port: int) -> Connection:
    return Connection(port, DEADLINE)


def call(port: int, api: str, version: int, **fields: Any) -> Json:
    request = build(message_type(f"{api}Request"), fields)
    request.API_VERSION = version
    request.with_header()
    connection = connect(port)
    connection.send(request.encode(header=True, framed=True))
    return dict(message_type(f"{api}Response").decode(connection.answer().data, version, header=True).to_dict(json=False))


def error_codes(response: object) -> Iterator[int]:
    """At any depth, without NONE."""
    if isinstance(response, list):
        for item in response:
            yield from error_codes(item)
    elif isinstance(response, dict):
        for name, value in response.items():
            yield from [value] if name.endswith("error_code") and value else error_codes(value)
