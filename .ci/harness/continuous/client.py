"""The driver's side of protocol.py: a library's process, and a producer in it whose acknowledgements are recorded."""

import contextlib
import math
import os
import pathlib
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from harness.background import Background
from harness.continuous.libraries import Library
from harness.driver import CI
from harness.report import DEADLINE, until

Listener = Callable[[str, str], None]  # takes a report's first word, and the rest after the name


class Record(NamedTuple):
    """An empty value or key is null. Neither has spaces or commas."""

    value: str
    key: str = ""
    partition: int | None = None


class Client(Background):
    """A library's process. `logs` plus .log gets its own output, and plus .trace the start of every message."""

    def __init__(self, library: Library, bootstrap: str, logs: pathlib.Path, settings: Mapping[str, object] | None = None,
                 environment: Mapping[str, str] | None = None, trace: bool = True) -> None:
        super().__init__()
        self.log_path, self.listeners = pathlib.Path(f"{logs}.log"), dict[str, Listener]()
        self.trace, self.input_lock = open(f"{logs}.trace" if trace else os.devnull, "ab", buffering=0), threading.Lock()
        command = [*map(str, library.command()), bootstrap, *(f"{name}={value}" for name, value in {**library.settings, **(settings or {})}.items())]
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(command, bufsize=1 << 16, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                            env={**(environment or os.environ), "PYTHONPATH": str(CI)})
        self.start()

    def log(self, line: str) -> None:
        self.trace.write(f"{time.time():.3f} {line[:500]}\n".encode())

    def tell(self, *words: str) -> None:
        assert self.process.stdin
        self.log(line := " ".join(words))
        with self.input_lock, contextlib.suppress(BrokenPipeError):  # `work` reports the end of the process.
            os.write(self.process.stdin.fileno(), f"{line}\n".encode())

    def open(self, command: str, name: str, topics: str, listener: Listener) -> None:
        self.listeners[name] = listener
        self.tell(command, name, topics)

    def send(self, name: str, records: Iterable[tuple[int, Record]], command: str = "send") -> None:
        self.tell(command, name, *(f"{number},{'' if each.partition is None else each.partition},{each.key},{each.value}" for number, each in records))

    def consume(self, group: str, topic: str, on_record: Callable[[int, int, str], object]) -> None:
        """Calls `on_record` with each partition, offset and value. The consumer's errors go to the log."""
        def on_report(what: str, detail: str) -> None:
            if what == "read":
                partition, offset, value = detail.split(" ", 2)
                on_record(int(partition), int(offset), value)
            else:
                with self.log_path.open("a") as log:
                    print(what, group, detail, file=log)
        self.open("consumer", group, topic, on_report)

    def work(self) -> None:
        for line in self.process.stdout or ():
            if line.endswith(b"\n"):
                self.log(text := line[:-1].decode(errors="replace"))
                what, name, detail = text.split(" ", 2)
                self.listeners[name](what, detail)
        if not self.stopping.is_set():
            for listener in list(self.listeners.values()):
                listener("stopped", f"the process ended with status {self.process.wait()}")

    def close(self) -> None:
        self.stopping.set()
        self.process.kill()
        self.process.wait()
        self.stop()
        self.trace.close()


@dataclass
class Deliveries:
    """What became of each record, by its number. Times are those of the monotonic clock."""

    due: list[float] = field(default_factory=list)
    completed: dict[int, float] = field(default_factory=dict)
    offsets: dict[int, int] = field(default_factory=dict)  # of the acknowledged records
    failures: dict[int, str] = field(default_factory=dict)


class Writer(Background):
    """Sends `record(0)`, `record(1)` and so on: `rate` of them a second, and more on `write`. It waits while `window` records have no result.

    With `transaction_size`, it commits that many at a time, unless `aborts` is true of the transaction's number.
    The reports `failed` and `error` are problems unless they are `tolerated`.
    """

    def __init__(self, client: Client, topic: str, record: Callable[[int], Record], *, name: str = "", rate: float = 0, window: float = math.inf,
                 transaction_size: int = 0, aborts: Callable[[int], bool] = lambda _: False, tolerated: Collection[str] = ("error",),
                 deliveries: Deliveries | None = None) -> None:
        super().__init__()
        self.client, self.record, self.name, self.rate, self.window = client, record, name or f"{topic}-writer", rate, window
        self.per_send, self.aborts, self.tolerated = transaction_size or 1, aborts, tolerated
        self.deliveries, self.sending, self.held = deliveries or Deliveries(), threading.RLock(), threading.Event()
        self.kind = "transactional" if transaction_size else "producer"
        client.open(self.kind, self.name, topic, self.on_report)
        self.start()

    def on_report(self, what: str, detail: str) -> None:
        number, _, result = detail.partition(" ")
        if what == "acked":
            self.deliveries.offsets[int(number)] = int(result)
        elif what == "held":
            self.held.set()
        elif what not in self.tolerated:
            self.problem = self.problem or AssertionError(f"{what}: {detail}")
        if what == "failed":
            self.deliveries.failures[int(number)] = result
        if what in ("acked", "failed"):
            self.deliveries.completed[int(number)] = time.monotonic()

    def in_flight(self) -> int:
        return len(self.deliveries.due) - len(self.deliveries.completed)

    def send(self, due: float, command: str = "") -> None:
        with self.sending:
            first = len(self.deliveries.due)
            self.deliveries.due += [due] * self.per_send
            records = [(number, self.record(number)) for number in range(first, first + self.per_send)]
            self.client.send(self.name, records, command or ("abort" if self.aborts(first // self.per_send) else "send"))

    def work(self) -> None:
        due = time.monotonic()
        while not self.stopping.is_set():
            if (rate := self.rate) and self.in_flight() < self.window:
                due += self.per_send / rate
                if not self.stopping.wait(max(0, due - time.monotonic())):
                    self.send(due)
            else:
                time.sleep(0.02)
                due = time.monotonic()

    def write(self, sends: int = 1) -> None:
        for _ in range(sends):
            self.wait("may send", lambda: self.in_flight() < self.window)
            self.send(time.monotonic())

    @contextlib.contextmanager
    def held_open(self) -> Iterator[None]:
        """Keeps a transaction open. Its records are stored, so the previous one has all its markers."""
        with self.sending:
            self.held.clear()
            self.send(time.monotonic(), "hold")
            self.wait("holds a transaction", self.held.is_set)
            yield
            self.client.send(self.name, [])

    def check(self) -> None:
        assert not (problem := self.problem or self.client.problem), f"{self.name} ({self.client.log_path}): {problem!r}"

    def wait(self, what: str, condition: Callable[[], object], within: float = DEADLINE) -> None:
        until(within, f"{self.name} {what} ({self.client.log_path})", lambda: self.problem or self.client.problem or condition())
        self.check()

    def wait_for_more(self, count: int, within: float = DEADLINE) -> None:
        goal = len(self.deliveries.offsets) + count
        self.wait(f"has {goal} acknowledgements", lambda: len(self.deliveries.offsets) >= goal, within)

    def acknowledged(self) -> list[Record]:
        self.check()
        return [self.record(number) for number in sorted(self.deliveries.offsets.copy())]

    def stop(self, within: float = DEADLINE) -> None:
        """Waits for the result of every record, and ends the client."""
        self.check()
        super().stop(within)
        if self.in_flight():
            if self.kind == "producer":
                self.client.send(self.name, [])  # ends kcat's run
            self.wait("has every result", lambda: not self.in_flight(), within)
        self.close()

    def close(self) -> None:
        """Ends the client at once."""
        self.stopping.set()
        self.join(DEADLINE)
        self.client.close()
