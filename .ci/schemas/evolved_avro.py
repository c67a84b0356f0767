"""Generates the versions of an Avro schema, as a series of random changes that may or may not be compatible."""

import dataclasses
import itertools
import json
import random
from typing import Any

PRIMITIVE_DEFAULTS = {"null": None, "boolean": True, "int": 1, "long": 2**40, "float": 0.5, "double": 1.0, "bytes": "a", "string": "b"}
LOGICAL_TYPES = {"int": "date", "long": "timestamp-millis", "string": "uuid"}
NAMED = ["record", "enum", "fixed"]


@dataclasses.dataclass(eq=False)
class Node:
    """A type, or a field with its type as the only child. Named types can be shared and recursive."""

    kind: str
    name: str = ""
    children: list[Node] = dataclasses.field(default_factory=list)
    aliases: list[str] = dataclasses.field(default_factory=list)
    symbols: list[str] = dataclasses.field(default_factory=list)
    # A field or an enum has a default, a primitive has a logical type, or a fixed has another size.
    flag: bool = False


class Evolution:
    def __init__(self, chance: random.Random) -> None:
        self.chance, self.numbers = chance, itertools.count()
        self.written: list[Node] = []
        self.root = Node("field", children=[self.new_type(2, "record" if chance.random() < 0.8 else None)])

    def versions(self, count: int) -> list[str]:
        """No two are equal."""
        texts: list[str] = []
        while len(texts) < count:
            self.written = [self.root]
            if (text := json.dumps(self.write(self.root.children[0]))) not in texts:
                texts.append(text)
            self.change(self.chance.choice(self.written))
        return texts

    def new_type(self, depth: int, kind: str | None = None) -> Node:
        chance = self.chance
        kind = kind or chance.choice([*PRIMITIVE_DEFAULTS, "enum", "enum", "fixed", *["record", "union", "union", "array", "map"] * depth])
        node = Node(kind, f"{chance.choice('ab')}.T{next(self.numbers)}" if kind in NAMED else "", flag=chance.random() < 0.3)
        node.symbols = chance.sample("ABC", chance.randint(1, 3))
        if kind == "record":
            node.children = [self.new_field(depth - 1) for _ in range(chance.randint(1, 3))]
        elif kind in ("union", "array", "map"):
            node.children = [self.new_type(depth - 1) for _ in range(chance.randint(1, 3) if kind == "union" else 1)]
        return node

    def new_field(self, depth: int) -> Node:
        named = [node for node in self.written if node.kind in NAMED]
        is_reference = named and self.chance.random() < 0.5
        inner = Node("union", children=[Node("null"), self.chance.choice(named)]) if is_reference else self.new_type(depth)
        return Node("field", f"f{next(self.numbers)}", [inner], flag=self.chance.random() < 0.6)

    def change(self, node: Node) -> None:
        chance = self.chance
        match node.kind, chance.randrange(6):
            case "record" | "enum" | "fixed" | "field", 0:
                namespace, dot, simple = node.name.rpartition(".")
                node.aliases += chance.choice([[], [node.name], [simple]])
                node.name = chance.choice([f"{namespace}{dot}N{next(self.numbers)}", f"n{next(self.numbers)}{dot}{simple}"])
            case "record" | "union", 1 | 2 | 3:
                node.children.insert(chance.randint(0, len(node.children)), self.new_field(1) if node.kind == "record" else self.new_type(1))
            case "record" | "union", 4 if len(node.children) > 1:
                removed = node.children.pop(chance.randrange(len(node.children)))
                if node.kind == "record" and chance.random() < 0.3:
                    node.children[0].aliases.append(removed.name)
            case "record" | "union", _:
                chance.shuffle(node.children)
            case "field" | "array" | "map", 1 | 2:
                node.children = [Node("union", children=[self.new_type(0), *node.children])]
            case "field" | "array" | "map", 3:
                node.children = [self.new_type(1)]
            case "enum", 1 | 2 | 3 | 4:
                node.symbols = chance.sample("ABC", chance.randint(1, 3))
            case "int" | "long" | "float" | "double", 1 | 2 | 3 | 4:
                node.kind = chance.choice(["int", "long", "float", "double"])
            case "string" | "bytes", 1 | 2 | 3:
                node.kind = chance.choice(["string", "bytes"])
            case _:
                node.flag = not node.flag

    def write(self, node: Node) -> Any:
        if node.kind in NAMED and node in self.written:
            return node.name
        self.written.append(node)
        named = {"name": node.name, "type": node.kind, "aliases": node.aliases}
        match node.kind:
            case "field":
                return named | {"type": self.write(node.children[0])} | ({"default": default(node.children[0])} if node.flag else {})
            case "record":
                return named | {"fields": [self.write(field) for field in node.children]}
            case "enum":
                return named | {"symbols": node.symbols} | ({"default": node.symbols[0]} if node.flag else {})
            case "fixed":
                return named | {"size": 1 + node.flag}
            case "union":
                return [self.write(branch) for branch in branches(node)]
            case "array" | "map":
                return {"type": node.kind, "items" if node.kind == "array" else "values": self.write(node.children[0])}
        return {"type": node.kind, "logicalType": LOGICAL_TYPES[node.kind]} if node.flag and node.kind in LOGICAL_TYPES else node.kind


def branches(union: Node) -> list[Node]:
    """Without nested unions and duplicates. A union of only records also gets null, so that a recursion can end."""
    flat = [branch for child in union.children for branch in (branches(child) if child.kind == "union" else [child])]
    flat += [Node("null")] * all(branch.kind == "record" for branch in flat)
    return list({branch.name or branch.kind: branch for branch in flat}.values())


def default(node: Node) -> Any:
    match node.kind:
        case "record":
            return {field.name: default(field.children[0]) for field in node.children}
        case "union":
            return default(next(branch for branch in branches(node) if branch.kind != "record"))
    return {**PRIMITIVE_DEFAULTS, "enum": "".join(node.symbols[:1]), "fixed": "x" * (1 + node.flag), "array": [], "map": {}}[node.kind]
