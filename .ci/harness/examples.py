"""The example programs of logd-client as processes, and a producer that keeps them busy."""

import pathlib
import subprocess
import threading
from typing import Any

from confluent_kafka import Producer

from harness.background import Background
from harness.report import DEADLINE


class Example:
    """One process. `lines` is what it has printed so far; its standard error goes to a file."""

    def __init__(self, program: pathlib.Path, log: pathlib.Path, *arguments: str) -> None:
        self.label, self.log = log.stem, log
        self.lines: list[str] = []
        with open(log, "ab") as errors:
            self.process = subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, text=True)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            if line.endswith("\n"):
                self.lines.append(line.rstrip())

    def exit_report(self) -> str:
        return f"{self.label} exited with status {self.process.returncode}: {self.log.read_text(errors='replace')[-400:]}"

    def assert_running(self) -> None:
        assert self.process.poll() is None, self.exit_report()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join(DEADLINE)

    def stop(self) -> None:
        """Sends SIGTERM, and requires exit status 0."""
        self.assert_running()
        self.process.terminate()
        assert self.process.wait(DEADLINE) == 0, self.exit_report()
        self.reader.join(DEADLINE)


class Feeder(Background):
    """Produces the numbers from 0 on to the partitions in turn: `backlog` at once, then 200 a second. The key is the partition."""

    def __init__(self, config: dict[str, str], topic: str, partitions: int, backlog: int = 0) -> None:
        super().__init__()
        self.producer = Producer(config | {"enable.idempotence": "true", "reconnect.backoff.max.ms": "500", "log_level": "2"})
        self.topic, self.partitions, self.backlog = topic, partitions, backlog
        self.sent = 0
        self.errors: list[str] = []

    def on_delivery(self, error: Any, _: Any) -> None:
        if error:
            self.errors.append(str(error))

    def send(self, count: int) -> None:
        for _ in range(count):
            partition = self.sent % self.partitions
            self.producer.produce(self.topic, str(self.sent), str(partition), partition, on_delivery=self.on_delivery)
            self.sent += 1
        self.producer.poll(0)

    def work(self) -> None:
        self.send(self.backlog)
        while not self.stopping.wait(0.1):
            self.send(20)

    def finish(self) -> set[int]:
        """Stops, and returns the numbers, all of which are acknowledged."""
        self.stop(DEADLINE)
        assert self.producer.flush(DEADLINE) == 0, "records are still not acknowledged"
        assert not self.errors, f"{len(self.errors)} records were not delivered: {self.errors[0]}"
        return set(range(self.sent))

    def end_offsets(self) -> list[int]:
        return [len(range(partition, self.sent, self.partitions)) for partition in range(self.partitions)]
