"""A history is a setup and a list of commands. Its text has one line for each. Pure."""

import dataclasses
import itertools
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Self


@dataclass(frozen=True)
class Step:
    operation: str
    arguments: dict[str, Any]

    def __str__(self) -> str:
        return " ".join([self.operation, *(f"{name}={value}" for name, value in self.arguments.items())])

    @classmethod
    def parse(cls, line: str) -> Self:
        def typed(text: str) -> object:
            return int(text) if re.fullmatch(r"-?\d+", text) else {"True": True, "False": False}.get(text, text)

        operation, *words = line.split()
        return cls(operation, {name: typed(value) for name, value in (word.split("=", 1) for word in words)})


@dataclass(frozen=True)
class Setup:
    brokers: int = 1  # two get a witness
    standby_brokers: int = 1
    bucket: bool = False
    acls: str = "off"  # on, or declared: the first grants come from resources.file
    upgrade: str = "no"  # automatic or held: the cluster starts on the previous release
    upload_ms: int = 200
    sync_ms: int = 200
    checkpoint_ms: int = 300
    codec: str = "none"
    busy: bool = False  # whether applications run during the steps; the bucket is then an S3 server behind a proxy
    probe: bool = False  # whether `health` follows every step, so that no partition is ever idle


@dataclass(frozen=True)
class History:
    setup: Setup
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        changed = {name: value for name, value in dataclasses.asdict(self.setup).items() if value != getattr(Setup, name)}
        return "".join(f"{step}\n" for step in (Step("setup", changed), *self.steps))

    @classmethod
    def parse(cls, text: str) -> Self:
        steps = [Step.parse(line) for line in text.splitlines() if line.strip() and not line.startswith("#")]
        if not steps or steps[0].operation != "setup":
            raise ValueError("a history begins with a `setup` line")
        return cls(Setup(**steps[0].arguments), tuple(steps[1:]))


class Coverage:
    """The ordered pairs of operations that ran in one history."""

    def __init__(self, operations: Iterable[str]) -> None:
        self.counts = dict.fromkeys(operations, 0)
        self.ordered: set[tuple[str, str]] = set()
        self.adjacent: set[tuple[str, str]] = set()

    def add(self, history: History) -> None:
        names = [step.operation for step in history.steps]
        for name in names:
            self.counts[name] += 1
        self.ordered.update(itertools.combinations(names, 2))
        self.adjacent.update(itertools.pairwise(names))

    def __str__(self) -> str:
        def cell(*pair: str) -> str:
            return "#" if pair in self.adjacent else "+" if pair in self.ordered else "."

        rows = [f"{first:>24} {count:5} {''.join(cell(first, second) for second in self.counts)}" for first, count in self.counts.items()]
        return "\n".join([
            "Each operation, its runs, and what followed it (# directly, + later, . never); columns are in the order of the rows:", *rows,
            f"{sum(self.counts.values())} steps cover {len(self.ordered)} of {len(self.counts) ** 2} ordered pairs, {len(self.adjacent)} directly"])
