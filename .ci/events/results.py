"""Saved runs, as SYSTEM/EVENT-NUMBER.json, and their cells side by side."""

import dataclasses
import json
import pathlib
from collections.abc import Iterable, Iterator, Mapping

from events import verdict
from events.catalog import Event
from events.libraries import Library
from events.systems import LOGD
from events.trial import cell_name
from events.verdict import Cell


@dataclasses.dataclass(frozen=True)
class Comparison:
    event: Event
    library: Library
    workload: str
    pauses: bool
    logd: Cell | None
    kafka: list[Cell]

    @property
    def name(self) -> str:
        return f"{self.event.name} {cell_name(self.library.name, self.workload, self.pauses)}"

    @property
    def may_wait(self) -> bool:
        return self.pauses and self.event.elects

    def worse(self) -> list[str]:
        assert self.logd, f"{self.name} has not run on logd"
        return verdict.worse(self.logd, self.kafka, self.may_wait)

    def needs_kafka_run(self) -> bool:
        return verdict.needs_kafka_run(self.logd, self.kafka, self.may_wait)


class Results:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory

    def files(self, system: str, event: Event) -> list[pathlib.Path]:
        return sorted((self.directory / system).glob(f"{event.name}-[0-9][0-9][0-9].json"))

    def add(self, system: str, event: Event, cells: Mapping[str, Cell]) -> None:
        path = self.directory / system / f"{event.name}-{len(self.files(system, event)) + 1:03}.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps({name: dataclasses.asdict(cell) for name, cell in cells.items()}, indent=1))

    def runs(self, system: str, event: Event) -> list[dict[str, Cell]]:
        return [{name: Cell(**cell) for name, cell in json.loads(path.read_text()).items()} for path in self.files(system, event)]

    def compare(self, event: Event, libraries: Iterable[Library]) -> Iterator[Comparison]:
        """Each cell's last run on logd, beside its first five on Kafka."""
        logd = {name: cell for run in self.runs(LOGD, event) for name, cell in run.items()}
        for library in libraries:
            kafka = self.runs(library.oracle, event)
            for workload in library.workloads:
                for pauses in (False, True):
                    name = cell_name(library.name, workload, pauses)
                    yield Comparison(event, library, workload, pauses, logd.get(name), [run[name] for run in kafka if name in run][:verdict.KAFKA_RUNS])
