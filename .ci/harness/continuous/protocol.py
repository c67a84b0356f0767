"""The protocol between a driver and a client process, and its implementation for the Python clients. This module also runs on Python 3.9.

Each message is a line of words. A process runs any number of producers and consumers, whose NAME is also their client ID.

    producer NAME TOPIC            opens an idempotent producer
    transactional NAME TOPIC       opens a producer with the transactional ID NAME, which commits each `send` as one transaction
    consumer NAME TOPIC,..         joins the group NAME, which starts at the earliest offset
    committed NAME TOPIC,..        the same, with the isolation level read_committed
    send NAME RECORD ..            sends records of the form ID,PARTITION,KEY,VALUE; an empty field means none
    abort NAME RECORD ..           librdkafka only: stores the records in a transaction, and aborts it
    hold NAME RECORD ..            librdkafka only: stores them, reports `held NAME -`, and commits when an empty `send` follows

The process reports `acked NAME ID OFFSET`, `failed NAME ID ERROR`, `read NAME PARTITION OFFSET VALUE`, `error NAME ERROR` for an error after
which an application would continue, and `stopped NAME ERROR`. An unknown offset is -1. It never sends a record again, and never replaces a
producer or consumer.

Its arguments are the bootstrap servers, and settings of the form NAME=VALUE. Every library takes librdkafka's names for security:
security.protocol, ssl.{ca,certificate,key}.location, sasl.{mechanism,username,password} and sasl.kerberos.{service.name,keytab,principal}.
Java, librdkafka and kcat take any other setting as a property of their own. The others ignore a setting that their source does not name.
"""

from __future__ import annotations

import os
import queue
import sys
import threading
from collections.abc import Callable, Iterator
from typing import NamedTuple

BOOTSTRAP = sys.argv[1]
SETTINGS = dict(word.split("=", 1) for word in sys.argv[2:])
_output = threading.Lock()


class Record(NamedTuple):
    id: str
    partition: int | None
    key: bytes | None
    value: bytes | None


Sends = Iterator[tuple[str, list[Record]]]  # each with its command
Producing = Callable[[str, str, Sends], None]


def parse_record(word: str) -> Record:
    number, partition, key, value = word.split(",")
    return Record(number, int(partition) if partition else None, key.encode() or None, value.encode() or None)


def python_settings(name: str) -> dict[str, object]:
    """The keyword arguments that kafka-python and aiokafka share."""
    names = {"security.protocol": "security_protocol", "sasl.mechanism": "sasl_mechanism", "sasl.username": "sasl_plain_username",
             "sasl.password": "sasl_plain_password"}
    settings: dict[str, object] = {own: SETTINGS[setting] for setting, own in names.items() if setting in SETTINGS}
    if "ssl.ca.location" in SETTINGS:
        import ssl  # The other clients start faster without it.
        settings["ssl_context"] = context = ssl.create_default_context(cafile=SETTINGS["ssl.ca.location"])
        if "ssl.key.location" in SETTINGS:
            context.load_cert_chain(SETTINGS["ssl.certificate.location"], SETTINGS["ssl.key.location"])
    return settings | {"bootstrap_servers": BOOTSTRAP.split(","), "client_id": name}


def report(*words: object) -> None:
    line = " ".join(word.decode(errors="replace") if isinstance(word, bytes) else str(word) for word in words)
    with _output:
        print(line.replace("\n", " "), flush=True)


def report_result(name: str, records: list[Record], error: object, offset: int | None = None) -> None:
    for record in records:
        if error:
            report("failed", name, record.id, repr(error))
        else:
            report("acked", name, record.id, -1 if offset is None else offset)


def start(name: str, work: Callable[..., None], *arguments: object) -> None:
    def run() -> None:
        try:
            work(name, *arguments)
        except Exception as error:
            report("stopped", name, repr(error))

    threading.Thread(target=run, daemon=True).start()


def serve(produce: Producing, transact: Producing | None, consume: Callable[[str, list[str], bool], None]) -> None:
    """Runs each producer and consumer in its own thread, until the input ends."""
    queues: dict[str, queue.Queue[tuple[str, list[Record]]]] = {}
    for line in sys.stdin:
        command, name, *words = line[:-1].split(" ")
        if command in ("send", "abort", "hold"):
            queues[name].put((command, list(map(parse_record, words))))
        elif command in ("consumer", "committed"):
            start(name, consume, words[0].split(","), command == "committed")
        else:
            work = produce if command == "producer" else transact
            assert work, "this client has no transactions"
            queues[name] = queue.Queue()
            start(name, work, words[0], iter(queues[name].get, None))
    os._exit(0)  # A library's threads must not keep the process alive after the driver has ended.
