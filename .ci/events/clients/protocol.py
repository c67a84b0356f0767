"""The protocol between the driver and a client process, and its implementation for the Python clients.

Each message is a line of words. A process runs any number of producers and consumers, whose NAME is also their client ID.

    producer NAME TOPIC            opens an idempotent producer
    transactional NAME TOPIC       opens a producer with the transactional ID NAME, which commits each `send` as one transaction
    consumer NAME TOPIC,..         joins the group NAME, which starts at the earliest offset
    committed NAME TOPIC,..        the same, with the isolation level read_committed
    send NAME KEY=VALUE ..         sends records; an empty KEY means none

The process reports `acked NAME VALUE`, `failed NAME VALUE ERROR`, `read NAME VALUE`, `error NAME ERROR` for an error after which
an application would continue, and `stopped NAME ERROR`. It never sends a record again, and never replaces a producer or consumer.
The bootstrap servers are its last argument. This module also runs on Python 3.9.
"""

from __future__ import annotations

import os
import queue
import sys
import threading
from collections.abc import Callable, Iterator
from typing import NamedTuple

BOOTSTRAP = sys.argv[-1]
_output = threading.Lock()


class Record(NamedTuple):
    key: bytes | None
    value: bytes


Sends = Iterator[list[Record]]
Producing = Callable[[str, str, Sends], None]


def report(*words: object) -> None:
    line = " ".join(word.decode() if isinstance(word, bytes) else str(word) for word in words)
    with _output:
        print(line.replace("\n", " "), flush=True)


def report_result(name: str, records: list[Record], error: object) -> None:
    for record in records:
        if error:
            report("failed", name, record.value, repr(error))
        else:
            report("acked", name, record.value)


def start(name: str, work: Callable[..., None], *arguments: object) -> None:
    def run() -> None:
        try:
            work(name, *arguments)
        except Exception as error:
            report("stopped", name, repr(error))

    threading.Thread(target=run, daemon=True).start()


def serve(produce: Producing, transact: Producing | None, consume: Callable[[str, list[str], bool], None]) -> None:
    """Runs each producer and consumer in its own thread, until the input ends."""
    queues: dict[str, queue.Queue[list[Record]]] = {}
    for line in sys.stdin:
        command, name, *words = line.split()
        if command == "send":
            queues[name].put([Record(key.encode() or None, value.encode()) for key, value in (word.split("=") for word in words)])
        elif command in ("consumer", "committed"):
            start(name, consume, words[0].split(","), command == "committed")
        else:
            work = produce if command == "producer" else transact
            assert work, "this client has no transactions"
            queues[name] = queue.Queue()
            start(name, work, words[0], iter(queues[name].get, None))
    os._exit(0)  # A library's threads must not keep the process alive after the driver has ended.
