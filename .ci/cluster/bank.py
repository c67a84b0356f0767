"""Money that moves in transactions while things break, and the audit afterwards.

Promise: a transfer takes from one partition what it gives to another. Readers of committed data see both halves or none, whatever
happened to brokers; a transaction that nobody ends any more is over soon.

Not here: the tellers (`clients/Bank.java`, with Kafka's own producer).
"""

import collections
import pathlib
import re
import subprocess
import threading

from confluent_kafka import Consumer, IsolationLevel, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from harness.driver import CI
from harness.java import compiled, java
from harness.report import until
from workload import CONSUMER, QUIET, Workload

TOPIC, STATE_TOPIC = "bank", "__transaction_state"
SETTINGS = {"LOGD_TOPICS__TRANSACTIONS_PARTITIONS": "4", "LOGD_LOG__LEVEL": "info,logd_transactions=debug"}
# The tellers' transactions are aborted after ten seconds; then their markers have to be written.
OVER_WITHIN = 45
# After that the coordinator aborts a transfer, and refuses its commit. A commit that is refused sooner is one that Kafka's client has sent
# before the transfer itself: it looks whether records are left to send, and only then whether to commit.
TIMEOUT_MS = 10_000
# No program's tellers make so many: their transfers' numbers do not meet.
TRANSFERS_MAX = 10_000_000

Place = tuple[int, int]  # partition and offset
Anomaly = tuple[str, str]


def audit(outcomes: dict[int, str], final: dict[Place, str], seen: dict[Place, str]) -> list[Anomaly]:
    """What is wrong: `outcomes` of transfers as their tellers know them, what readers get in the end, and what one got on the way."""
    halves: dict[int, list[int]] = collections.defaultdict(list)
    for value in final.values():
        transfer, amount = value.split()
        halves[int(transfer)].append(int(amount))
    found: list[Anomaly] = []
    for transfer, amounts in halves.items():
        if outcomes.get(transfer) == "aborted":
            found.append(("aborted-read", f"transfer {transfer}: {amounts}"))
        elif len(amounts) > 2:
            found.append(("transfer-repeated", f"transfer {transfer}: {amounts}"))
        elif sum(amounts) != 0:
            found.append(("torn-transaction", f"transfer {transfer} ({outcomes.get(transfer)}): {amounts}"))
    found += [("lost-transaction", f"transfer {transfer}") for transfer, outcome in outcomes.items() if outcome == "committed" and transfer not in halves]
    found += [("uncommitted-read", f"{place}: {value}") for place, value in seen.items() if final.get(place) != value]
    return found


class Bank:
    def __init__(self, tools: str, folder: pathlib.Path, workload: Workload) -> None:
        self.workload, self.partitions, self.bootstrap = workload, workload.partitions, workload.bootstrap
        self.folder, self.java = folder, java(tools, compiled(tools, CI / "clients/Bank.java"))
        self.staffs: list[subprocess.Popen[bytes]] = []
        self.closing, self.seen = threading.Event(), dict[Place, str]()
        self.stable: dict[int, int] = {}
        self.anomalies: list[Anomaly] = []
        self.reader = threading.Thread(target=workload.guarded, args=(self.read_on, "auditor"), daemon=True)

    def open(self) -> None:
        self.workload.create_topic(TOPIC)
        self.hire()
        self.reader.start()

    def hire(self) -> None:
        """Tellers of the same names as all before: of two with one name, the one that began last goes on."""
        what = [self.bootstrap, TOPIC, self.partitions, TIMEOUT_MS, len(self.staffs) * TRANSFERS_MAX]
        with open(self.folder / "transfers", "ab") as out, open(self.folder / "tellers.log", "ab") as log:
            # By way of setpriv, as it would outlive a driver that is killed.
            self.staffs.append(subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *self.java, "Bank", *map(str, what)], stdin=subprocess.PIPE, stdout=out, stderr=log))

    def close(self) -> list[Anomaly]:
        """Ends the tellers' work, waits until no transaction is open, and audits."""
        for staff in self.staffs:
            assert staff.stdin is not None
            staff.stdin.close()
        for staff in self.staffs:
            staff.wait(90)
        self.closing.set()
        self.reader.join(30)
        admin = AdminClient(self.workload.settings(QUIET))
        ends = [IsolationLevel.READ_COMMITTED, IsolationLevel.READ_UNCOMMITTED]
        try:
            until(OVER_WITHIN, "every transaction is over", lambda: (e := [self.ends(admin, level) for level in ends])[0] == e[1] and len(e[0]) == self.partitions, pause=0.5)
        except AssertionError:
            self.anomalies.append(("transaction-hangs", f"ends for readers of committed data, and of all: {[self.ends(admin, level) for level in ends]}"))
        # The client logs there too.
        told = re.findall(r"^(\d+) (committed|aborted|unknown)$", (self.folder / "transfers").read_text(), re.MULTILINE)
        outcomes = {int(transfer): outcome for transfer, outcome in told}
        assert "committed" in outcomes.values(), f"nothing was ever committed: see {self.folder / 'tellers.log'}"
        return self.anomalies + audit(outcomes, self.read_all(), self.seen)

    def kill(self) -> None:
        self.closing.set()
        for staff in self.staffs:
            staff.kill()

    def ends(self, admin: AdminClient, level: IsolationLevel) -> dict[int, int]:
        """Of the partitions that answer."""
        wanted = {TopicPartition(TOPIC, p): OffsetSpec.latest() for p in range(self.partitions)}
        found = {}
        for place, future in admin.list_offsets(wanted, isolation_level=level, request_timeout=4).items():
            try:
                offset = future.result(6).offset
            except KafkaException as problem:
                self.workload.logger.warning("end of %s: %s", place, problem)
                continue
            # While nobody leads, librdkafka has a negative number for that.
            if offset >= 0:
                found[place.partition] = offset
        return found

    def consumer(self) -> Consumer:
        settings = self.workload.settings(CONSUMER, group_id="unused-bank", isolation_level="read_committed", enable_partition_eof=True)
        consumer = Consumer(settings)
        consumer.assign([TopicPartition(TOPIC, p, 0) for p in range(self.partitions)])
        return consumer

    def read_on(self, *_: object) -> None:
        """What is shown while things go wrong, and where the log ends for readers of committed data."""
        consumer, admin = self.consumer(), AdminClient(self.workload.settings(QUIET))
        while not self.closing.is_set():
            for message in consumer.consume(500, 0.5):
                if not message.error():
                    self.seen[message.partition(), message.offset()] = message.value().decode()
            for partition, end in self.ends(admin, IsolationLevel.READ_COMMITTED).items():
                if end < (before := self.stable.get(partition, 0)):
                    self.anomalies.append(("stable-offset-went-back", f"partition {partition}: from {before} to {end}"))
                self.stable[partition] = end
        consumer.close()

    def read_all(self) -> dict[Place, str]:
        consumer, found, finished = self.consumer(), dict[Place, str](), set[int]()

        def more() -> bool:
            for message in consumer.consume(500, 0.5):
                problem = message.error()
                if problem is None:
                    found[message.partition(), message.offset()] = message.value().decode()
                elif problem.code() == KafkaError._PARTITION_EOF:
                    finished.add(message.partition())
            return len(finished) == self.partitions
        until(60, lambda: f"all transfers are read; at their ends: {finished}", more, pause=0)
        consumer.close()
        return found
