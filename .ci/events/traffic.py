"""The client processes of one event, the records that they are told to send, and what they report."""

import contextlib
import functools
import itertools
import pathlib
import random
import threading
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from events.libraries import TRANSACTIONS, WIDE, Library
from events.verdict import Sent
from harness.background import Background
from harness.continuous.client import Client, Record
from harness.report import DEADLINE, until

ROUND_SECONDS = 2.0
BURST_RECORDS = 100
KEYS = 101
MAX_MESSAGE_BYTES = 20_000
# Written to each topic by the driver. A consumer that has read it has joined its group.
MARKER = "marker"


@dataclass
class Producer:
    name: str
    keyed: Sequence[bool]  # repeated over its records
    last_send: list[Sent] = field(default_factory=list)
    stopped: bool = False
    next_size: int = 0  # its next send is one record of this size
    next_count: int = 0  # its next send has this many records


@dataclass
class Stream:
    """One cell of the table: a topic with its producers and its consumer."""

    library: Library
    workload: str
    pauses: bool
    topic: str
    group: str
    producers: list[Producer]
    records: dict[str, Sent] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)
    sending: bool = False
    consumer_ready: bool = False
    consumer_stopped: bool = False

    def resume(self) -> None:
        """A wide stream begins with records for nearly all of its partitions."""
        if self.workload == WIDE:
            self.producers[0].next_count = BURST_RECORDS
        self.sending = True

    def is_settled(self) -> bool:
        """Whether no more reports are due."""
        records = list(self.records.values())
        answered = all(producer.stopped for producer in self.producers) or all(record.answered_at is not None for record in records)
        is_reading = self.consumer_ready and not self.consumer_stopped
        return answered and (not is_reading or all(record.read_at for record in records if record.acked_at is not None))

    def on_report(self, name: str, what: str, detail: str) -> None:
        now = time.monotonic()
        match what, *detail.split(" ", 2):
            case "read", _, _, value if value == MARKER:
                self.consumer_ready = True
            case "read", _, _, value:
                self.records[value].read_at.append(now)
            case "acked", number, _:
                list(self.records.values())[int(number)].acked_at = now
            case "failed", number, *error:
                list(self.records.values())[int(number)].failed_at = now
                self.note(f"failed: {' '.join(error)}", 10)
            case "stopped" | "error", *_:
                self.note(f"{'consumer' if name == self.group else 'producer'} {what}: {detail}", 5 if what == "error" else 10)
                self.consumer_stopped |= what == "stopped" and name == self.group
                for producer in self.producers:
                    producer.stopped |= what == "stopped" and name == producer.name
            case _:
                raise AssertionError(f"unknown report: {what} {name} {detail}")

    def note(self, error: str, limit: int) -> None:
        if len(self.errors) < limit and error[:300] not in self.errors:
            self.errors.append(error[:300])


class Traffic(Background):
    """In each round, every producer of a sending stream sends once. The sends are spread over the round.

    Transactions cost the most, so they are sent in every second round. A higher rate would overload Kafka on two cores.
    """

    def __init__(self, streams: Sequence[Stream], idle_topic: str, bootstrap: str, rack: str, logs: pathlib.Path) -> None:
        super().__init__()
        self.streams = streams
        self.clients = {library: Client(library.program, bootstrap, logs / library.name, library.settings(rack))
                        for library in dict.fromkeys(stream.library for stream in streams)}
        self.is_timed = False
        self.turns = sorted(((stream, producer) for stream in streams for producer in stream.producers), key=lambda turn: turn[0].workload == TRANSACTIONS)
        self.turn = 0
        self.sending = threading.Lock()
        for stream in streams:
            self.open(stream, "committed" if stream.workload == TRANSACTIONS else "consumer", stream.group, f"{stream.topic},{idle_topic}")
        self.start()

    def open(self, stream: Stream, command: str, name: str, topics: str) -> None:
        self.clients[stream.library].open(command, name, topics, functools.partial(stream.on_report, name))

    def open_producers(self, streams: Sequence[Stream]) -> None:
        for stream in streams:
            for producer in stream.producers:
                self.open(stream, "transactional" if stream.workload == TRANSACTIONS else "producer", producer.name, stream.topic)

    def resume(self, streams: Iterable[Stream]) -> None:
        """Begins a round, so that a client sends at the same time after the event in every run."""
        self.log("producers resume")
        with self.sending:
            self.turn = 0
            for stream in streams:
                stream.resume()

    def suspend(self) -> None:
        with self.sending:
            for stream in self.streams:
                stream.sending = False

    def log(self, step: str) -> None:
        for client in self.clients.values():
            client.log(f"# {step}")

    def rounds(self, count: int) -> None:
        target = self.turn + count * len(self.turns)
        until(DEADLINE, lambda: f"{count} rounds are sent ({self.problem})", lambda: self.turn >= target)

    def work(self) -> None:
        while not self.stopping.wait(ROUND_SECONDS / len(self.turns)):
            with self.sending:
                round_number, index = divmod(self.turn, len(self.turns))
                stream, producer = self.turns[index]
                if stream.sending and (stream.workload != TRANSACTIONS or round_number % 2 == 0):
                    self.send(stream, producer)
                self.turn += 1

    def send(self, stream: Stream, producer: Producer) -> None:
        size, count = producer.next_size, 1 if producer.next_size else producer.next_count or stream.library.records_per_send
        producer.next_size, producer.next_count, producer.last_send = 0, 0, []
        records = []
        for keyed in itertools.islice(itertools.cycle(producer.keyed), count):
            number = len(stream.records)
            # The padding is random, because some clients compress by default.
            value = f"{number}.{random.Random(number).randbytes(size // 2).hex()}"
            stream.records[value] = Sent(value, time.monotonic(), self.is_timed, is_too_large=size > MAX_MESSAGE_BYTES)
            producer.last_send.append(stream.records[value])
            records.append((number, Record(value, str(number % KEYS) if keyed else "")))
        self.clients[stream.library].send(producer.name, records)

    def close(self) -> None:
        with contextlib.ExitStack() as closing:
            for client in self.clients.values():
                closing.callback(client.close)
            self.stop()
