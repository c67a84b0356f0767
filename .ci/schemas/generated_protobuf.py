"""Generates .proto files that protoc accepts, and messages for them."""

import random
from typing import Any

INTEGERS = ["int32", "int64", "uint32", "uint64", "sint32", "sint64", "fixed32", "fixed64", "sfixed32", "sfixed64"]
PACKABLE = [*INTEGERS, "bool", "float", "double", "State"]
NAMES = ["id", "_id", "deleted", "__deleted", "user_name", "username", "Total", "total", "x1", "x_2"]
# protoc needs the options' definitions, which registered schemas often do not import.
OPTIONS_IMPORT = 'import "options.proto";'
OPTIONS = """syntax = "proto2"; import "google/protobuf/descriptor.proto";
    message Meta { map<string, string> params = 1; }
    extend google.protobuf.FieldOptions { optional Meta field_meta = 50001; }
    extend google.protobuf.MessageOptions { optional string owner = 50001; }"""


def source(chance: random.Random, package: str) -> str:
    """A file whose first message is `Root`."""
    syntax = chance.choice(["proto2", "proto3", "proto3"])
    messages = [message(chance, syntax, name, inner) for name, inner in [("Root", ["Middle", "Leaf"]), ("Middle", ["Leaf"]), ("Leaf", [])]]
    return "\n".join([f'syntax = "{syntax}"; package {package};', OPTIONS_IMPORT, *messages, "enum State { OPEN = 0; PAID = 1; VOID = -7; }"])


def message(chance: random.Random, syntax: str, name: str, inner: list[str]) -> str:
    types, numbers = [*PACKABLE, "string", "string", "bytes", *inner * 3], chance.sample([*range(1, 18), 2047, 2048, 2**29 - 1], 10)
    lines = ['option (owner) = "shop";'] * (chance.random() < 0.3)
    for field in chance.sample(NAMES, chance.randint(1, 7)):
        kind, label = chance.choice(types), chance.choice(["optional", "repeated", "" if syntax == "proto3" else "required"])
        options = ['(field_meta) = { params: [{ key: "connect.type", value: "int16" }] }'] * (chance.random() < 0.3)
        options += [f"packed = {chance.choice(['true', 'false'])}"] * (label == "repeated" and kind in PACKABLE and chance.random() < 0.5)
        lines.append(f"{label} {kind} {field} = {numbers.pop()}{' [' + ', '.join(options) + ']' if options else ''};")
    if chance.random() < 0.5:
        lines.append(f"map<{chance.choice([*INTEGERS, 'bool', 'string'])}, {chance.choice(types)}> tags = {numbers.pop()};")
    if chance.random() < 0.5:
        lines.append(f"oneof choice {{ {chance.choice(types)} either = {numbers.pop()}; {chance.choice(types)} Either = {numbers.pop()}; }}")
    return f"message {name} {{ {' '.join(lines)} }}"


def fill(chance: random.Random, target: Any) -> Any:
    """Sets most fields of a message, and returns it."""
    target.SetInParent()
    for field in target.DESCRIPTOR.fields:
        if not field.is_required and chance.random() < 0.3:
            continue
        content = getattr(target, field.name)
        if field.name == "tags":
            key_field, value_field = field.message_type.fields
            for key in [scalar(chance, key_field) for _ in range(2)]:
                if value_field.message_type:
                    fill(chance, content[key])
                else:
                    content[key] = scalar(chance, value_field)
        elif field.message_type:
            for inner in [content.add(), content.add()] if field.is_repeated else [content]:
                fill(chance, inner)
        elif field.is_repeated:
            content.extend(scalar(chance, field) for _ in range(3))
        else:
            setattr(target, field.name, scalar(chance, field))
    return target


def scalar(chance: random.Random, field: Any) -> Any:
    choices: dict[int, list[Any]] = {
        field.CPPTYPE_INT32: [0, -1, -2**31, 2**31 - 1], field.CPPTYPE_UINT32: [0, 128, 2**32 - 1],
        field.CPPTYPE_INT64: [0, -1, -2**63, 2**53 + 1], field.CPPTYPE_UINT64: [0, 128, 2**64 - 1],
        field.CPPTYPE_FLOAT: [0, -0.25, float("inf")], field.CPPTYPE_DOUBLE: [0, chance.random(), 1e300, float("-inf")],
        field.CPPTYPE_BOOL: [False, True], field.CPPTYPE_ENUM: [0, 1, -7],
        field.CPPTYPE_STRING: [b"", chance.randbytes(4)] if field.type == field.TYPE_BYTES else ["", "id@1", "ö\"\n😀"],
    }
    return chance.choice(choices[field.cpp_type])
