"""Generates Avro schemas in the forms that Java's parser accepts, and values for them."""

import base64
import dataclasses
import decimal
import json
import random
from collections.abc import Callable
from typing import Any

# A value as logctl shows it, and in Avro's JSON encoding.
Value = tuple[Any, Any]
UNUSED_ATTRIBUTES: list[dict[str, Any]] = [
    {}, {}, {}, {"scale": "2"}, {"precision": -1.5}, {"logicalType": "unknown"}, {"logicalType": 7}, {"note": "/* // \" \\"},
]


@dataclasses.dataclass
class Type:
    schema: Any
    name: str  # as a branch of a union
    draw: Callable[[], Value]


class Generator:
    def __init__(self, chance: random.Random) -> None:
        self.chance, self.count = chance, 0
        self.named: list[Type] = []

    def root(self) -> tuple[str, Type]:
        """A schema's text, and its type. The type is a record, because a registry's prefix changes how top-level bytes are stored."""
        root = self.record("", 3)
        comment = self.chance.choice(["", "/* A license\n * header */\n", "// Generated\n"])
        return comment + json.dumps(root.schema, indent=self.chance.choice([None, 1])), root

    def any(self, namespace: str, depth: int) -> Type:
        simple = [self.primitive, self.primitive, self.binary, self.enum, self.reference]
        return self.chance.choice(simple + [self.record, self.array, self.map, self.union, self.union] * (depth > 0))(namespace, depth - 1)

    def text(self) -> str:
        return "".join(self.chance.choices("a \"\\\n\0ö日😀", k=self.chance.randrange(5)))

    def integer(self, bits: int) -> int:
        limit: int = 2 ** self.chance.choice([6, 7, bits - 1])
        return self.chance.choice([-limit, limit - 1, self.chance.randrange(-limit, limit)])

    def primitive(self, _namespace: str, _depth: int) -> Type:
        values: dict[str, Callable[[], Any]] = {
            "null": lambda: None, "boolean": lambda: self.chance.random() < 0.5, "int": lambda: self.integer(32), "long": lambda: self.integer(64),
            "float": lambda: self.integer(8) / 4, "double": lambda: self.chance.random() * 10.0 ** self.integer(8), "string": self.text,
        }
        name, attributes = self.chance.choice(list(values)), self.chance.choice([*UNUSED_ATTRIBUTES, {"size": "255"}, {"items": 1}])

        def draw() -> Value:
            value = values[name]()
            return value, value
        return Type({"type": name} | attributes if attributes else name, name, draw)

    def binary(self, namespace: str, _depth: int) -> Type:
        size, scale = self.chance.choice([None, 5, 16]), self.chance.choice([None, 0, 3])
        schema, name = self.declare("fixed", namespace) if size else ({"type": "bytes"}, "bytes")
        schema |= ({"size": size} if size else {}) | ({} if scale is None else {"logicalType": "decimal", "precision": 10, "scale": scale})

        def draw() -> Value:
            if scale is None:
                data = self.chance.randbytes(size or self.chance.randrange(5))
                return base64.b64encode(data).decode(), data.decode("latin-1")
            number = self.integer(32)
            data = number.to_bytes(size or (~number if number < 0 else number).bit_length() // 8 + 1, signed=True)
            return f"{decimal.Decimal(number).scaleb(-scale):f}", data.decode("latin-1")
        return self.define(Type(schema, name, draw)) if size else Type(schema, name, draw)

    def declare(self, kind: str, enclosing: str) -> tuple[dict[str, Any], str]:
        """The start of a named type's schema, and its full name."""
        self.count += 1
        namespace, name = self.chance.choice([enclosing, "", "shop", "shop.eu"]), f"T{self.count}"
        full_name = f"{namespace}.{name}".lstrip(".")
        forms = [{"name": name, "namespace": namespace}] + [{"name": name}] * (namespace == enclosing) + [{"name": full_name}] * bool(namespace)
        return {"type": kind} | self.chance.choice(forms), full_name

    def define(self, named: Type) -> Type:
        self.named.append(named)
        return named

    def reference(self, namespace: str, depth: int) -> Type:
        if not self.named:
            return self.primitive(namespace, depth)
        named = self.chance.choice(self.named)
        own_namespace, _, name = named.name.rpartition(".")
        return Type(name if own_namespace == namespace else named.name, named.name, named.draw)

    def enum(self, namespace: str, _depth: int) -> Type:
        (schema, name), symbols = self.declare("enum", namespace), ["A", "b_1", "null"]

        def draw() -> Value:
            symbol = self.chance.choice(symbols)
            return symbol, symbol
        return self.define(Type(schema | {"symbols": symbols} | self.chance.choice(UNUSED_ATTRIBUTES), name, draw))

    def record(self, namespace: str, depth: int) -> Type:
        schema, name = self.declare(self.chance.choice(["record", "record", "error"]), namespace)
        fields = {f"f{index}": self.any(name.rpartition(".")[0], depth) for index in range(self.chance.randint(1, 5))}
        schema |= {"fields": [{"name": field, "type": of.schema} for field, of in fields.items()]} | self.chance.choice(UNUSED_ATTRIBUTES)
        return self.define(Type(schema, name, lambda: objects({field: of.draw() for field, of in fields.items()})))

    def array(self, namespace: str, depth: int) -> Type:
        item = self.any(namespace, depth)

        def draw() -> Value:
            items = [item.draw() for _ in range(self.chance.randrange(3))]
            return [shown for shown, _ in items], [encoded for _, encoded in items]
        return Type({"type": "array", "items": item.schema} | self.chance.choice(UNUSED_ATTRIBUTES), "array", draw)

    def map(self, namespace: str, depth: int) -> Type:
        item = self.any(namespace, depth)
        return Type({"type": "map", "values": item.schema}, "map", lambda: objects({self.text(): item.draw() for _ in range(self.chance.randrange(3))}))

    def union(self, namespace: str, depth: int) -> Type:
        branches = {"null": Type("null", "null", lambda: (None, None))} if self.chance.random() < 0.7 else {}
        while not branches or self.chance.random() < 0.7:
            defined = len(self.named)
            branch = self.any(namespace, depth)
            if branch.name in ("union", *branches):
                del self.named[defined:]
            else:
                branches[branch.name] = branch
        is_tagged = len(branches.keys() - {"null"}) > 1

        def draw() -> Value:
            name = self.chance.choice(list(branches))
            shown, encoded = branches[name].draw()
            return (None, None) if name == "null" else ({name: shown} if is_tagged else shown, {name: encoded})
        return Type([branch.schema for branch in branches.values()], "union", draw)


def objects(values: dict[str, Value]) -> Value:
    return {key: shown for key, (shown, _) in values.items()}, {key: encoded for key, (_, encoded) in values.items()}
