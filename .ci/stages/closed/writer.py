"""A client that writes all the time, in the driver itself, and says how much was acknowledged."""

import os
import time

from confluent_kafka import KafkaError, Message, Producer

from harness.background import Background
from harness.closed import Closed
from harness.report import until


class Writer(Background):
    """As fast as it may, or so many records a second. It ends at the first error of any kind."""

    def __init__(self, cluster: Closed, security: dict[str, str], topic: str, size: int = 1_000, pace: float = 200) -> None:
        super().__init__()
        self.security, self.topic, self.value, self.pace = security, topic, os.urandom(size), pace
        self.acked, self.slowest = 0, 0.0
        self.producer = Producer({**cluster.librdkafka(security), "enable.idempotence": True, "linger.ms": 5, "error_cb": self.failed})

    def failed(self, error: KafkaError) -> None:
        self.problem = self.problem or AssertionError(str(error))

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error and error.code() in (KafkaError._PURGE_QUEUE, KafkaError._PURGE_INFLIGHT):
            return
        if error:
            self.failed(error)
        self.acked += 1
        self.slowest = max(self.slowest, message.latency() or 0)

    def work(self) -> None:
        due = time.monotonic()
        while not self.stopping.is_set() and not self.problem:
            try:
                self.producer.produce(self.topic, self.value, on_delivery=self.delivered)
            except BufferError:
                self.producer.poll(0.1)
            self.producer.poll(0)
            if self.pace:
                due += 1 / self.pace
                time.sleep(max(0, due - time.monotonic()))
        self.producer.flush(60)

    def goes_on(self, more: int = 100, within: float = 30) -> None:
        goal = self.acked + more
        until(within, lambda: f"{goal} records are acknowledged; {self.acked} are, {self.problem}", lambda: self.acked >= goal or self.problem)
        assert self.problem is None, self.problem

    def give_up(self) -> None:
        """Ends without what waits to be sent."""
        self.stopping.set()
        self.producer.purge()

    def __enter__(self) -> "Writer":
        self.start()
        self.goes_on(1)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(90)
        self.producer = None  # it would look for brokers that have ended, and say so
