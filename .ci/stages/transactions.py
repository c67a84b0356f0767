"""Programs that need transactions, while brokers die: what was read once is written once.

Apache's own copier, a Streams application and an exactly-once source run unmodified. Whoever reads committed data afterwards
counts every record exactly once, with one broker and with three.
"""

import argparse
import collections
import json
import pathlib
import re
import subprocess
import threading
import time
import urllib.request
from typing import Callable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from harness import broker as brokers
from harness.agents import CLIENTS, b64
from harness.java import compiled, java
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from harness.wire import Connection
from stages.kafka_tools import CommandLine

RECORDS = 12_000
RECORDS_AFTER_KILLS = 500
PARTITIONS = 4


class Program:
    """A Java program that works until it is stopped."""

    def __init__(self, line: CommandLine, name: str, *arguments: str, classes: pathlib.Path | None = None) -> None:
        self.log = line.folder / f"{name}.log"
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen([*java(line.options.tools, classes), *arguments], stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def ended(self) -> bool:
        return self.process.poll() is not None

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(60)

    def tail(self) -> str:
        return self.log.read_text(errors="replace")[-1500:]


class Trouble(threading.Thread):
    """Kills a broker again and again, each time another one, and starts it anew."""

    def __init__(self, broker: brokers.Broker | brokers.Cluster, every: float) -> None:
        super().__init__(daemon=True)
        self.broker, self.every, self.over, self.kills = broker, every, threading.Event(), 0

    def run(self) -> None:
        while not self.over.wait(self.every):
            self.broker.restart_after_kill()
            self.kills += 1

    def wait_for_kills(self, count: int) -> None:
        until(DEADLINE, f"brokers were killed {count} times", lambda: self.kills >= count)

    def __enter__(self) -> "Trouble":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.over.set()
        self.join()


def fill(line: CommandLine, topic: str, values: list[bytes]) -> None:
    with Connection(line.broker.port) as c:
        assert c.create_topic(topic, PARTITIONS) == 0
    for partition in range(PARTITIONS):
        mine = values[partition::PARTITIONS]
        line.client.produce(topic, "none", [{"p": partition, "k": b64(b"k"), "v": b64(v), "ts": 1_700_000_000_000} for v in mine])


def committed(line: CommandLine, topic: str) -> list[str]:
    """The values that a read_committed consumer gets, up to the last stable offset of every partition."""
    consumer = Consumer({"bootstrap.servers": line.broker.bootstrap, "group.id": "reader", "isolation.level": "read_committed", "log_level": 2,
                         "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10})
    values, ended = [], set()

    def reached_end() -> bool:
        for record in consumer.consume(RECORDS, 0.1):
            if not record.error():
                values.append(record.value().decode())
            elif record.error().code() == KafkaError._PARTITION_EOF:
                ended.add(record.partition())
        return len(ended) == PARTITIONS

    try:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        until(DEADLINE, f"{topic} is read to its end", reached_end, pause=0)
    finally:
        consumer.close()
    return values


def wait_for_records(line: CommandLine, topic: str, count: int, writer: Program) -> None:
    """Waits for `count` committed records. The deadline restarts whenever their number grows."""
    seen = 0
    while seen < count:
        seen = until(DEADLINE, lambda: f"{topic} has more than {seen} of {count} records\n{writer.tail()}",
                     lambda: (now := len(committed(line, topic))) > seen and now, pause=1)
        time.sleep(1)  # every poll reads the whole topic


def once_each(found: list[str], wanted: list[bytes]) -> None:
    difference = collections.Counter(found)
    difference.subtract(map(bytes.decode, wanted))
    wrong = {value: count for value, count in difference.items() if count}
    assert not wrong, f"{len(wrong)} too often or too seldom, of {len(wanted)}: {list(wrong.items())[:5]}"


def copier(line: CommandLine) -> None:
    """Two of them share a group and abort now and then."""
    values = [b"%06d" % n for n in range(RECORDS)]
    fill(line, "original", values)
    with Connection(line.broker.port) as c:
        assert c.create_topic("copy", PARTITIONS) == 0

    def start(n: int, transaction_size: int) -> Program:
        return Program(line, f"copier-{n}", "org.apache.kafka.tools.TransactionalMessageCopier", "--broker-list", line.broker.bootstrap,
                       "--input-topic", "original", "--input-partition", "-1", "--output-topic", "copy", "--consumer-group", "copiers",
                       "--transaction-size", str(transaction_size), "--transactional-id", f"copier-{n}", "--transaction-timeout", "10000",
                       "--enable-random-aborts", "--group-mode", "--use-group-metadata")

    copiers = [start(n, 5) for n in range(2)]
    lags = lambda: re.findall(r"^copiers +original +\d+ +\d+ +\d+ +(\d+)", line.run("groups", "--describe", "--group", "copiers"), re.MULTILINE)
    try:
        wait_for_records(line, "copy", 1, copiers[0])
        # Without another broker nothing goes on, and consumers take some seconds to come back.
        with Trouble(line.broker, 4 if line.options.brokers > 1 else 8) as trouble:
            trouble.wait_for_kills(3)
        assert not all(each.ended() for each in copiers), "the copy was over before brokers died"
        wait_for_records(line, "copy", min(len(committed(line, "copy")) + RECORDS_AFTER_KILLS, len(values)), copiers[0])
        # The input is large so that it outlasts the kills on any machine. Large transactions copy the rest.
        for each in copiers:
            each.stop()
        copiers[0] = start(0, 500)
        wait_for_records(line, "copy", len(values), copiers[0])
        until(DEADLINE, lambda: f"everything is copied\n{copiers[0].tail()}\n{copiers[1].tail()}", lambda: lags() == ["0"] * PARTITIONS, pause=2)
    finally:
        for each in copiers:
            each.process.kill()
    once_each(committed(line, "copy"), values)


def word_count(line: CommandLine) -> None:
    """A Streams application that keeps its counts in a topic, too, and is killed itself once."""
    words = [b"word-%02d" % (n * n % 40) for n in range(RECORDS // 4)]
    fill(line, "words", words)
    with Connection(line.broker.port) as c:
        assert c.create_topic("counts", PARTITIONS) == 0
    classes = compiled(line.options.tools, CLIENTS / "WordCount.java")
    start = lambda: Program(line, "word-count", "WordCount", line.broker.bootstrap, "words", "counts", str(line.folder / "streams"), classes=classes)
    app = start()
    try:
        wait_for_records(line, "counts", 1, app)
        with Trouble(line.broker, 4 if line.options.brokers > 1 else 10) as trouble:
            trouble.wait_for_kills(1)
            app.process.kill()
            app = start()
            trouble.wait_for_kills(3)
        seen = collections.Counter[bytes]()
        expected = []
        for word in words:
            seen[word] += 1
            expected.append(b"%s %d" % (word, seen[word]))
        wait_for_records(line, "counts", len(expected), app)
    finally:
        app.process.kill()
    once_each(committed(line, "counts"), expected)


def source(line: CommandLine) -> None:
    """Connect copies the lines of a file; its worker is killed as well."""
    lines, port = [b"line %06d" % n for n in range(RECORDS // 4)], free_port()
    with Connection(line.broker.port) as c:
        assert c.create_topic("lines", PARTITIONS) == 0
    file, replicas = line.folder / "lines.txt", line.options.brokers
    file.write_bytes(b"")
    settings = {
        "bootstrap.servers": line.broker.bootstrap, "group.id": "connect", "exactly.once.source.support": "enabled", "listeners": f"http://{HOST}:{port}",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter", "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "plugin.discovery": "service_load", "offset.flush.interval.ms": 1000, "scheduled.rebalance.max.delay.ms": 0,
        **{f"{what}.storage.topic": f"connect-{what}" for what in ("offset", "config", "status")},
        **{f"{what}.storage.replication.factor": replicas for what in ("offset", "config", "status")},
    }
    properties = line.folder / "connect.properties"
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    connector = {"connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "file": str(file), "topic": "lines", "batch.size": 200,
                 "tasks.max": 1, "exactly.once.support": "required"}
    start = lambda: Program(line, "connect", "org.apache.kafka.connect.cli.ConnectDistributed", str(properties))
    worker = start()
    try:
        until(90, lambda: f"the worker takes a connector\n{worker.tail()}", lambda: put(port, "/connectors/lines/config", connector), pause=1)
        with Trouble(line.broker, 5 if line.options.brokers > 1 else 10):
            for part in range(10):
                with file.open("ab") as out:
                    out.writelines(text + b"\n" for text in lines[part::10])
                time.sleep(2)
                if part == 4:
                    worker.process.kill()
                    worker = start()
        wait_for_records(line, "lines", len(lines), worker)
    finally:
        worker.process.kill()
    once_each(committed(line, "lines"), lines)


def put(port: int, path: str, what: dict[str, str | int]) -> bool:
    """Whether somebody took it."""
    request = urllib.request.Request(f"http://{HOST}:{port}{path}", json.dumps(what).encode(), {"Content-Type": "application/json"}, method="PUT")
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return bool(answer.status in (200, 201))
    except OSError:
        return False


JOBS: list[Callable[[CommandLine], None]] = [copier, word_count, source]


def main() -> None:
    options: argparse.Namespace = brokers.arguments(__doc__)
    report = Report()
    broker = brokers.make(options).start()
    line = CommandLine(options, broker)
    line.folder = pathlib.Path(options.scratch)
    try:
        for job in JOBS:
            if options.only in job.__name__:
                with report.test(f"transactions/{job.__name__.replace('_', '-')}/{options.brokers}"):
                    job(line)
    finally:
        line.client.close()
        broker.stop()
    report.finish(broker)


if __name__ == "__main__":
    main()
