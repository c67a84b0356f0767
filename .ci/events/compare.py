"""Runs every client through every event on logd and on Apache Kafka, and fails if a cell is worse on logd. README.md has the method."""

import argparse
import pathlib
import sys
import time
from collections.abc import Sequence

from events import table
from events.admin import Admin
from events.catalog import EVENTS, Event
from events.libraries import KAFKA, LIBRARIES, OLD_KAFKA, Library
from events.results import Results
from events.systems import LOGD, kafka_jars, running
from harness import driver
from harness.namespaces import enter_private_network

CLIENT_TIMEOUT = 30


def parse() -> argparse.Namespace:
    parser = driver.parser(__doc__)
    parser.add_argument("--results", type=pathlib.Path, help="where Kafka's runs are saved, and reused until the test or a client changes")
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS))
    parser.add_argument("--clients", nargs="+", choices=LIBRARIES, default=list(LIBRARIES))
    parser.add_argument("--write", action="store_true", help="rewrite RESULTS.md, and the summary in the manual")
    driver.add_shard_option(parser, "events")
    options = driver.parse(parser)
    options.events = options.shard.of(options.events)
    if not options.events:
        parser.error("the shard has no event")
    return options


def run_system(options: argparse.Namespace, results: Results, system: str, events: Sequence[Event], libraries: Sequence[Library]) -> None:
    def due_on_kafka(event: Event) -> list[Library]:
        cells = results.compare(event, [library for library in libraries if library.oracle == system])
        return list(dict.fromkeys(cell.library for cell in cells if cell.needs_kafka_run()))

    def run(event: Event, clients: Sequence[Library]) -> None:
        started = time.monotonic()
        logs = options.scratch / f"{system}-{event.name}-{len(results.files(system, event)) + 1}"
        cells = event.run(admin, clients, logs, CLIENT_TIMEOUT)
        results.add(system, event, cells)
        print(f"{system}, {event.name}: {len(cells)} cells, {sum(bool(cell.failures) for cell in cells.values())} with failures, "
              f"longest pause {max(cell.pause for cell in cells.values()):.1f} s ({time.monotonic() - started:.0f} s; {logs})", flush=True)

    if system != LOGD and not any(map(due_on_kafka, events)):
        return
    with running(system, options.logd, options.scratch) as cluster:
        admin = Admin(cluster)
        if system == LOGD:
            for event in events:
                run(event, libraries)
            return
        while due := {event: clients for event in events if (clients := due_on_kafka(event))}:
            for event, clients in due.items():
                run(event, clients)


def main() -> None:
    options = parse()
    results = Results(options.results or options.scratch / "results")
    events, libraries = [EVENTS[name] for name in options.events], [LIBRARIES[name] for name in options.clients]
    for library in libraries:
        library.program.command()  # installs it
        kafka_jars(library.oracle)
    enter_private_network()
    for system in (LOGD, KAFKA, OLD_KAFKA):
        run_system(options, results, system, events, libraries)
    cells = [cell for event in events for cell in results.compare(event, libraries)]
    for cell in cells:
        if cell.worse() or cell.differs_as_expected():
            print(table.explain(cell))
    if options.write:
        table.write(cells)
    print(table.summary(cells))
    sys.exit(1 if any(cell.worse() for cell in cells) else 0)


if __name__ == "__main__":
    main()
