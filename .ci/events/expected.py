"""The list of expected differences from Kafka, and which failures it excuses. No I/O.

An entry is a line of fields, followed by one indented line for each of its cells. Lines that begin with # are comments.

    KIND, .. | LIBRARY VERSION | FILE FUNCTION | CAUSE
      EVENT LIBRARY/WORKLOAD/busy

FILE and FUNCTION locate the cause in the client's source. The kind `lost` needs a fifth field, `Kafka loses in CELL`. That cell
belongs to the same event and library, and the entry excuses a loss only if Kafka's runs of it have lost a record too.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from events.verdict import KINDS, LOST, Cell

ENTRY = re.compile(r"(?P<kinds>[^|]+) \| (?P<library>\S+) \d\S* \| \S+\.\w+ [^\s|]+ \| [^\s|][^|]*(?: \| Kafka loses in (?P<loss>\S+ \S+))?")


@dataclass(frozen=True)
class Expected:
    kinds: frozenset[str] = frozenset()
    kafka_loses_in: str = ""

    def excused(self, kafka: Mapping[str, Sequence[Cell]]) -> frozenset[str]:
        """`kafka` has Kafka's runs of each cell."""
        is_reproduced = any(LOST in run.failures for run in kafka.get(self.kafka_loses_in, ()))
        return self.kinds if is_reproduced else self.kinds - {LOST}


def parse(text: str, cells: Collection[str]) -> dict[str, Expected]:
    """Returns the entries by cell. `cells` has the names of all cells that exist."""
    def require(condition: object, problem: str) -> None:
        if not condition:
            raise ValueError(f"{problem}: {heading}")

    listed: dict[str, Expected] = {}
    lines = "\n".join(line.rstrip() for line in text.splitlines() if line.strip() and not line.startswith("#"))
    for block in re.split(r"\n(?=\S)", lines) if lines else ():
        heading, *names = map(str.strip, block.split("\n"))
        if not (fields := ENTRY.fullmatch(heading)):
            raise ValueError(f"an entry needs its kinds, the library and version, the file and function, and the cause: {heading}")
        entry = Expected(frozenset(fields["kinds"].split(", ")), fields["loss"] or "")
        require(entry.kinds <= set(KINDS), f"the kinds of failure are {', '.join(KINDS)}")
        require((LOST in entry.kinds) == bool(entry.kafka_loses_in), "`Kafka loses in CELL` and the kind `lost` need each other")
        require(names, "the entry has no cell")
        for name in names:
            event_and_library = name.partition("/")[0]
            require(name in cells, f"there is no cell {name}")
            require(event_and_library.endswith(f" {fields['library']}"), f"{name} belongs to another library")
            if loss := entry.kafka_loses_in:
                require(loss in cells and loss.startswith(f"{event_and_library}/"), f"{loss} is not a cell of {event_and_library}")
            earlier = listed.get(name, Expected())
            require(not earlier.kinds & entry.kinds, f"{name} is listed twice for one kind")
            listed[name] = Expected(earlier.kinds | entry.kinds, earlier.kafka_loses_in or entry.kafka_loses_in)
    return listed
