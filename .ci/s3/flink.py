"""The Flink example counts each word exactly once while brokers, job managers and its task manager are killed."""

import argparse
import collections
import itertools
import json
import os
import pathlib
import random
import re
import signal
import subprocess

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from harness import driver
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import LIBRARIES
from harness.logctl import Logctl
from harness.ports import HOST, free_base_port
from harness.report import DEADLINE, Report, until
from s3 import servers  # noqa: F401 - importing it isolates the example from AWS accounts and metadata services

EXAMPLE = driver.ROOT / "docs/examples/flink/run"
EXAMPLE_INPUT = "to be or not to be"
PARTITIONS, WORDS_PER_LINE = 4, 5
JOB_MANAGERS = ["jobmanager-1", "jobmanager-2"]
# The example's Flink knows only this broker's S3 port, so it completes no checkpoint without it.
S3_BROKER = 1
RECOVERY_DEADLINE = 3 * DEADLINE


def words_of(seed: int, line: int) -> list[str]:
    return [f"word-{number}" for number in random.Random(f"{seed} {line}").choices(range(500), k=WORDS_PER_LINE)]


class Output:
    """The committed records of the topic `counts`."""

    def __init__(self, bootstrap: str) -> None:
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "isolation.level": "read_committed",
                                  "enable.auto.commit": False, "enable.partition.eof": True, "log_level": 2})
        self.consumer.assign([TopicPartition("counts", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        self.records: collections.Counter[str] = collections.Counter()
        self.ended: set[int] = set()

    def poll(self) -> None:
        for message in self.consumer.consume(10_000, 0.2):
            if message.error() is None:
                self.records[message.value().decode()] += 1
            elif message.error().code() == KafkaError._PARTITION_EOF:
                self.ended.add(message.partition())

    def wait_for(self, count: int) -> None:
        def arrived() -> bool:
            self.poll()
            return len(self.records) >= count
        until(RECOVERY_DEADLINE, lambda: f"{count} counts are committed, only {len(self.records)}", arrived)

    def read_to_end(self) -> collections.Counter[str]:
        def ended() -> bool:
            self.poll()
            return len(self.ended) == PARTITIONS
        until(DEADLINE, "all partitions are read", ended)
        self.consumer.close()
        return self.records


class Example:
    """The example's script, and the processes that it runs."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.home: pathlib.Path = options.scratch / "example"
        self.transcript: pathlib.Path = options.scratch / "example.log"
        port = free_base_port()
        self.bootstrap = ",".join(f"{HOST}:{port + n}" for n in range(3))
        environment = os.environ | {"PATH": f"{options.logctl.parent}:{os.environ['PATH']}"}
        with self.transcript.open("w") as log:
            self.script = subprocess.Popen([EXAMPLE, self.home, str(port)], env=environment, stdout=log, stderr=log)

    def wait_running(self) -> None:
        def running() -> bool:
            assert self.script.poll() is None, self.transcript.read_text()
            return "The job is running" in self.transcript.read_text()
        until(5 * DEADLINE, "the example runs", running, pause=0.5)

    def stop(self) -> None:
        self.script.terminate()
        self.script.wait(DEADLINE)

    def logctl(self, *arguments: object) -> str:
        return Logctl(self.options.logctl, "--brokers", self.bootstrap, timeout=3 * DEADLINE).output(*arguments)

    def dev(self, *arguments: object) -> str:
        return self.logctl("dev", *arguments, "--dir", self.home / "logd")

    def wait_healthy(self) -> None:
        logctl = Logctl(self.options.logctl, "--brokers", self.bootstrap)
        until(DEADLINE, "the cluster is healthy", lambda: logctl.run("cluster", "health").returncode == 0, pause=0.5)

    def pid(self, name: str) -> int:
        return int((self.home / f"{name}.pid").read_text())

    def logged(self, name: str, pattern: str) -> list[int]:
        return [int(number) for number in re.findall(pattern, (self.home / f"{name}.log").read_text(errors="replace"))]

    def last_checkpoint(self) -> tuple[int, str]:
        """Its number, and the job manager that completed it."""
        return max((number, name) for name in JOB_MANAGERS for number in self.logged(name, r"Completed checkpoint (\d+) "))

    def restored(self) -> list[int]:
        """The checkpoints from which the job has been restored."""
        return sorted(number for name in JOB_MANAGERS for number in self.logged(name, r"Restoring job \w+ from Checkpoint (\d+) .* located at s3://flink/"))


class Scenario:
    def __init__(self, example: Example, seed: int) -> None:
        self.example = example
        self.output = Output(example.bootstrap)
        self.writer = Writer(Client(LIBRARIES["librdkafka"], example.bootstrap, example.options.scratch / "writer"), "lines",
                             lambda line: Record("\t".join(words_of(seed, line)), partition=line % PARTITIONS), rate=50)

    def words_sent(self) -> int:
        return len(EXAMPLE_INPUT.split()) + WORDS_PER_LINE * len(self.writer.deliveries.due)

    def wait_progress(self) -> None:
        """Waits until the job has committed input that does not exist yet."""
        self.output.wait_for(self.words_sent() + 50)

    def kill(self, broker: int | None, process: str | None) -> None:
        example = self.example
        self.wait_progress()
        checkpoint, leader = example.last_checkpoint()
        if broker:
            example.dev("kill", broker)
        if process:
            os.kill(example.pid(leader if process == "the leading job manager" else "taskmanager"), signal.SIGKILL)
        if broker == S3_BROKER:
            self.writer.stopping.wait(5)
        else:
            self.wait_progress()
        if broker:
            example.dev("start", broker)
            example.wait_healthy()
            self.wait_progress()
        if process:
            assert any(number >= checkpoint for number in example.restored()), f"checkpoint {checkpoint} was complete, but restored were {example.restored()}"

    def check_counts(self) -> None:
        self.writer.stop(2 * DEADLINE)
        self.output.wait_for(self.words_sent())
        # A duplicate could still be in an open transaction.
        later = self.example.last_checkpoint()[0] + 3
        until(RECOVERY_DEADLINE, "three more checkpoints are complete", lambda: self.example.last_checkpoint()[0] >= later, pause=0.5)
        words = collections.Counter(" ".join([EXAMPLE_INPUT, *(record.value for record in self.writer.acknowledged())]).split())
        expected = collections.Counter(f"{word} {n}" for word, count in words.items() for n in range(1, count + 1))
        found = Output(self.example.bootstrap).read_to_end()
        assert found == expected, f"missing: {list(expected - found)[:10]}; duplicated or wrong: {list(found - expected)[:10]}"
        print(f"     {found.total()} words, {later} checkpoints, {len(self.example.restored())} restores")


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--seed", type=int, default=1)
    command_line.add_argument("--rounds", type=int, default=1, help="how often each fault happens")
    options = driver.parse(command_line)
    faults: list[tuple[int | None, str | None]] = [*itertools.product([1, 2, 3], [None, "the leading job manager"]),
                                                   (None, "the leading job manager"), (None, "the task manager")] * options.rounds
    random.Random(options.seed).shuffle(faults)
    report, example = Report(), Example(options)
    try:
        with report.test("the example starts"):
            example.wait_running()
            scenario = Scenario(example, options.seed)
        for broker, process in faults:
            if not report.failed():
                with report.test("kill " + " and ".join(filter(None, [f"broker {broker}" if broker else None, process]))):
                    scenario.kill(broker, process)
        if not report.failed():
            with report.test("each word is counted exactly once"):
                scenario.check_counts()
    finally:
        example.stop()
    if not report.failed():
        with report.test("the example stops all its processes"):
            assert not any(pathlib.Path(f"/proc/{example.pid(name)}/fd/1").exists() for name in [*JOB_MANAGERS, "taskmanager"])
            status = Logctl(options.logctl).run("dev", "status", "--dir", example.home / "logd", "-o", "json")
            assert [node["pid"] for node in json.loads(status.stdout)["nodes"]] == [None] * 3, status.stdout
    report.finish()


if __name__ == "__main__":
    main()
