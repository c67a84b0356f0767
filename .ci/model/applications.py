"""Applications that run while an operator's command does."""

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from typing import Any

from harness.background import Background
from model.clients import Clients
from model.operation import TEMPORARY, TRANSACTIONS
from model.operations import groups, mirrors, records, topics
from model.state import Log, Violation
from model.system import System

WARM_UP_ROUNDS = 5


class Applications(Background):
    """A producer, two transactional producers, a share group's worker, and a job that creates and deletes topics.

    They take turns in one thread, which changes the model only while it holds `lock`.
    """

    def __init__(self, system: System, seed: int, transaction_seconds: int, has_worker: bool) -> None:
        super().__init__()
        self.system, self.random, self.lock = system, random.Random(seed), threading.Lock()
        self.transaction_seconds, self.has_worker = transaction_seconds, has_worker
        self.logs = [log for log in system.model.logs() if not log.topic.startswith(TEMPORARY)]
        self.busy_logs = self.random.sample(self.logs, self.random.randint(1, len(self.logs)))
        self.stops: dict[str, float] = {}  # the monotonic time at which a topic's writes, or the TEMPORARY job, stop
        self.next_turn: dict[str, float] = {}  # by transactional id
        self.changed_topics: set[str] = set()  # created or deleted
        self.created_topics: dict[str, str] = {}  # names by ID
        self.rounds = 0

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Transactions stay open afterwards. An application's failure takes precedence, because it can explain the command's."""
        self.start()
        try:
            self.system.cluster.wait("the applications do not start", lambda: self.rounds >= WARM_UP_ROUNDS or not self.is_alive())
            yield
        finally:
            self.stopping.set()
            self.join(2 * self.system.cluster.deadline)
            if self.problem:
                raise self.problem
            if self.is_alive():
                raise Violation("an application hangs", f"in round {self.rounds}")
        self.system.model.allow_cleanup()

    def work(self) -> None:
        with contextlib.ExitStack() as stack:
            worker: Any = self.has_worker and stack.enter_context(groups.share_worker(self.system, sorted({log.topic for log in self.logs})))
            while not self.stopping.wait(0.05):
                with self.lock:
                    self.produce()
                    for name in TRANSACTIONS:
                        self.transact(name)
                    if worker:
                        groups.process(self.system, worker, releases=False, seconds=0.02)
                    if self.random.random() < 0.3 and self.is_active(TEMPORARY):
                        self.change_topics()
                self.rounds += 1

    def is_active(self, name: str) -> bool:
        return time.monotonic() < self.stops.get(name, float("inf"))

    def choose(self, logs: list[Log]) -> Log | None:
        active = [log for log in logs if self.is_active(log.topic)]
        return self.random.choice(active) if active else None

    def produce(self) -> None:
        if log := self.choose(self.busy_logs):
            records.produce(self.system, log.topic, log.index, self.random.choice((1, 5)), 1000, days_old=0)

    def transact(self, name: str) -> None:
        """A transaction writes now and then, and ends within `transaction_seconds`."""
        now, is_open = time.monotonic(), name in self.system.model.open_transactions
        if is_open and now >= self.next_turn.setdefault(name, now + self.random.uniform(0.3, 1) * self.transaction_seconds):
            del self.next_turn[name]
            if self.random.random() < 0.75:
                records.commit(self.system, name)
            else:
                records.abort(self.system, name, by="producer")
        elif (not is_open or self.random.random() < 0.01) and (log := self.choose(self.logs)):
            records.produce_in_transaction(self.system, name, log.topic, log.index, 2, 1000)

    def change_topics(self) -> None:
        """Keeps up to two topics. A name returns unless a link has left it out."""
        system, cluster, model = self.system, self.system.cluster, self.system.model
        existing = [name for name in model.topics if name.startswith(TEMPORARY)]
        if len(existing) > self.random.randrange(2):
            name = self.random.choice(existing)
            if model.link:
                if name not in mirrors.topic_statuses(system):
                    return
                mirrors.command(system, "delete", name, "--yes")  # first, because a mirror topic without a source is a failure
                model.link.deleted.add(name)
            self.changed_topics.add(name)
            system.change_metadata("topic", "delete", name, "--yes")
            del model.topics[name]
        else:
            used = {*existing, *(model.link.deleted if model.link else ())}
            name = next(name for number in range(1000) if (name := f"{TEMPORARY}{number:03}") not in used)
            self.changed_topics.add(name)
            topics.create_topic(system, name, 1, 3, "delete", self.random.choice(("backup", "tiered")), 16384)
        exists = name in model.topics
        cluster.wait("the topics differ", lambda: all((name in broker.metadata(None)["topics"]) == exists for broker in cluster.running))
        if exists:
            self.created_topics[cluster.eventually(lambda: system.clients.topic_id(name))] = name
            Clients(cluster, system.setup.codec).write(system.log(name, 0), records.new_records(system, 5, 1000))
