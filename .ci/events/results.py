"""The runs of both systems, and their cells side by side."""

import dataclasses
import hashlib
import json
import pathlib
import subprocess
from collections.abc import Iterable, Iterator, Mapping

from events import expected, verdict
from events.catalog import EVENTS, Event
from events.libraries import LIBRARIES, Library
from events.systems import LOGD
from events.trial import cell_name
from events.verdict import Cell
from harness.driver import CI

EXPECTED = CI / "events/expected.txt"
# What a run on Kafka depends on: the test, the pinned clients and brokers, and the clients and runtimes of the machine.
SOURCES = ["events/**/*", "harness/**/*", "deps/*", "differential/protocol.py", "zookeeper/deps/kafka.xml"]
VERSIONS = ["kcat -V", "node --version", "java --version", "go version", "python3 --version"]


def setup_key() -> str:
    files = sorted(path for pattern in SOURCES for path in CI.glob(pattern) if path.is_file() and path != EXPECTED and path.suffix not in (".pyc", ".md"))
    parts = [(str(path.relative_to(CI)), path.read_bytes()) for path in files] + [(line, subprocess.check_output(line.split())) for line in VERSIONS]
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:12]


def cells_of(event: Event, library: Library) -> dict[str, tuple[str, bool]]:
    """The workload of each cell, and whether it pauses."""
    return {f"{event.name} {cell_name(library.name, workload, pauses)}": (workload, pauses) for workload in library.workloads for pauses in (False, True)}


@dataclasses.dataclass(frozen=True)
class Comparison:
    name: str
    event: Event
    library: Library
    workload: str
    pauses: bool
    logd: Cell
    kafka: list[Cell]
    excused: frozenset[str]

    @property
    def may_wait(self) -> bool:
        return self.pauses and self.event.elects

    def worse(self) -> list[str]:
        return verdict.worse(self.logd, self.kafka, self.may_wait, self.excused)

    def differs_as_expected(self) -> bool:
        return not self.worse() and bool(verdict.worse(self.logd, self.kafka, self.may_wait))

    def needs_kafka_run(self) -> bool:
        return verdict.needs_kafka_run(self.logd, self.kafka, self.may_wait, self.excused)


class Results:
    """Kafka's runs are saved as KEY/SYSTEM/EVENT-NUMBER.json, where KEY identifies the setup. logd's runs end with this process."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory / setup_key()
        self.logd: dict[Event, Mapping[str, Cell]] = {}
        self.expected = expected.parse(EXPECTED.read_text(),
                                       {name for event in EVENTS.values() for library in LIBRARIES.values() for name in cells_of(event, library)})

    def files(self, system: str, event: Event) -> list[pathlib.Path]:
        return sorted((self.directory / system).glob(f"{event.name}-[0-9][0-9][0-9].json"))

    def add(self, system: str, event: Event, cells: Mapping[str, Cell]) -> None:
        cells = {f"{event.name} {name}": cell for name, cell in cells.items()}
        if system == LOGD:
            self.logd[event] = cells
            return
        unfinished = self.directory / system / f"{event.name}-{len(self.files(system, event)) + 1:03}.new"
        unfinished.parent.mkdir(parents=True, exist_ok=True)
        unfinished.write_text(json.dumps({name: dataclasses.asdict(cell) for name, cell in cells.items()}, indent=1))
        unfinished.rename(unfinished.with_suffix(".json"))

    def compare(self, event: Event, libraries: Iterable[Library]) -> Iterator[Comparison]:
        """Each cell's run on logd, beside its first five on Kafka."""
        for library in libraries:
            cells, runs = cells_of(event, library), [json.loads(path.read_text()) for path in self.files(library.oracle, event)]
            kafka = {name: [Cell(**run[name]) for run in runs if name in run][:verdict.KAFKA_RUNS] for name in cells}
            for name, (workload, pauses) in cells.items():
                excused = self.expected.get(name, expected.Expected()).excused(kafka)
                yield Comparison(name, event, library, workload, pauses, self.logd[event][name], kafka[name], excused)
