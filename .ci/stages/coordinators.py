"""Transfers group and transaction coordinators and restarts brokers under load: no offset may go back, no transaction may be torn.

Five brokers hold three replicas of each partition. Each round draws new group, topic and transactional ids from the seed, because
their lengths determine the layout of the coordinators' records.
"""

import argparse
import collections
import ctypes
import dataclasses
import os
import pathlib
import random
import signal
import string
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka.admin import AdminClient, NewTopic

from harness.broker import Cluster
from harness.coordinator_load import CALL_TIMEOUT, CLIENT_DEFAULTS, CoordinatorLoad, OffsetLoad, TransactionLoad, with_retries
from harness.logctl import Logctl, Result, checked
from harness.report import DEADLINE, Report, until

BROKERS, REPLICAS, COORDINATOR_PARTITIONS = 5, 3, 5
TRANSFERS_PER_ROUND = 20  # half for each kind of coordinator
ROUNDS_PER_RESTART = 5


@dataclasses.dataclass(frozen=True)
class RoundPlan:
    group: str
    group_topic: str
    transactional_id: str
    transaction_topic: str
    partitions: int
    send_offsets: bool

    def __str__(self) -> str:
        topics = f"{len(self.group_topic)} and {len(self.transaction_topic)}"
        return f"name lengths: group {len(self.group)}, transactional id {len(self.transactional_id)}, topics {topics}; {self.partitions} partitions"


def plans(seed: int) -> Iterator[RoundPlan]:
    rng, used = random.Random(seed), set[str]()

    def name(length: int | None = None) -> str:
        while True:
            # Log-uniform from 1 to 249, the limit for topics: short names move the fields at the start of a record.
            drawn = "".join(rng.choices(string.ascii_lowercase + string.digits, k=length or int(250 ** rng.random())))
            if drawn not in used:
                used.add(drawn)
                return drawn

    while True:
        # With these lengths a record has a 2 where a batch header has its magic byte, so a loader that confuses the two
        # skips records without an error. Random lengths hit this case too rarely.
        yield RoundPlan(name(5), name(2), name(5), name(38), partitions=24, send_offsets=False)
        for _ in range(5):
            yield RoundPlan(name(), name(), name(), name(), partitions=rng.randint(2, 16), send_offsets=True)


def coordinator_partition(key: str) -> int:
    """Kafka's mapping: the absolute value of Java's String.hashCode, modulo the partition count."""
    code = 0
    for character in key:
        code = ctypes.c_int32(31 * code + ord(character)).value
    return abs(code) % COORDINATOR_PARTITIONS


class FailoverScenario:
    def __init__(self, logd: str, scratch: str, seed: int) -> None:
        settings = {f"LOGD_TOPICS__{kind}_PARTITIONS": str(COORDINATOR_PARTITIONS) for kind in ("OFFSETS", "TRANSACTIONS")}
        self.cluster = Cluster(logd, scratch, size=BROKERS, settings=settings, auto_create=False)
        self.logctl, self.seed = pathlib.Path(logd).with_name("logctl"), seed
        self.config = {"bootstrap.servers": self.cluster.bootstrap}
        self.admin = AdminClient(CLIENT_DEFAULTS | self.config)
        self.totals = collections.Counter[str]()

    def run_logctl(self, *arguments: str) -> Result:
        rpc = ",".join(f"127.0.0.1:{broker.rpc}" for broker in self.cluster.brokers)
        return Logctl(self.logctl, timeout=2 * DEADLINE).run(*arguments, "--brokers", self.cluster.bootstrap, "--rpc", rpc, "--timeout", f"{DEADLINE}s")

    def wait_healthy(self) -> None:
        until(DEADLINE, "all brokers are listed", lambda: len(with_retries(self.admin.list_topics, None, CALL_TIMEOUT).brokers) == BROKERS)
        checked(self.run_logctl("cluster", "health", "--wait", "healthy"))

    def transfer(self, topic: str, partition: int, rng: random.Random) -> None:
        """Moves the partition's leadership to another replica."""
        last_error = "the partition has no leader"

        def attempt() -> bool:
            nonlocal last_error
            state = with_retries(self.admin.list_topics, topic, CALL_TIMEOUT).topics[topic].partitions.get(partition)
            if state is None or state.leader < 0:
                return False
            target = rng.choice(sorted(set(state.replicas) - {state.leader}))
            result = self.run_logctl("partition", "transfer-leader", f"{topic}/{partition}", "--to", str(target))
            last_error = result.stderr
            return result.returncode == 0

        until(DEADLINE, lambda: f"{topic}/{partition} has another leader ({last_error})", attempt)

    def transfer_under_load(self, topic: str, key: str, load: CoordinatorLoad) -> None:
        rng = random.Random(f"{self.seed} {key}")
        load.wait_for_progress()
        for _ in range(TRANSFERS_PER_ROUND // 2):
            self.transfer(topic, coordinator_partition(key), rng)
            load.wait_for_progress()
            self.totals[f"transfers of {topic}"] += 1

    def rolling_restart(self, *loads: CoordinatorLoad) -> None:
        for broker in self.cluster.brokers:
            status = broker.stop(DEADLINE)
            assert status == 0, f"a broker exited with status {status}:\n{broker.log_tail()}"
            broker.start()
            self.wait_healthy()
            for load in loads:
                load.wait_for_progress()
            self.totals["broker restarts"] += 1

    def run_round(self, plan: RoundPlan, restart: bool) -> None:
        topics = [plan.group_topic, plan.transaction_topic]
        for created in self.admin.create_topics([NewTopic(topic, plan.partitions, REPLICAS) for topic in topics]).values():
            created.result(DEADLINE)
        offsets = OffsetLoad(self.config, plan.group, plan.group_topic, plan.partitions)
        transactions = TransactionLoad(
            self.config, plan.group, plan.transaction_topic, plan.partitions, transactional_id=plan.transactional_id, send_offsets=plan.send_offsets
        )
        offsets.start()
        transactions.start()
        try:
            with ThreadPoolExecutor(1) as pool:
                groups = pool.submit(self.transfer_under_load, "__consumer_offsets", plan.group, offsets)
                self.transfer_under_load("__transaction_state", plan.transactional_id, transactions)
                groups.result()
            if restart:
                transactions.stop_sending_offsets()
                self.rolling_restart(offsets, transactions)
        finally:
            violations = transactions.finish() + offsets.finish()
            for violation in violations[:10]:
                print(f"     {violation}")
            self.totals["offset commits"] += offsets.acknowledged
            self.totals["transactions"] += transactions.number
            self.totals["aborts forced by errors"] += transactions.forced_aborts
        assert not violations, f"{len(violations)} violations, first: {violations[0]}"
        for deleted in self.admin.delete_topics(topics).values():
            deleted.result(DEADLINE)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=os.path.abspath, help="the broker binary; logctl must be beside it")
    parser.add_argument("--transfers", type=int, default=500, help=f"rounded up to a multiple of {TRANSFERS_PER_ROUND}")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scratch", help="the directory for data and logs")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failed round")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    scenario = FailoverScenario(options.logd, options.scratch or tempfile.mkdtemp(prefix="logd-ci."), options.seed)
    report, rounds = Report(), -(-options.transfers // TRANSFERS_PER_ROUND)
    try:
        scenario.cluster.start()
        scenario.wait_healthy()
        for number, plan in zip(range(1, rounds + 1), plans(options.seed), strict=False):
            restart = number % ROUNDS_PER_RESTART == 0 or number == rounds
            with report.test(f"round {number}{' with a rolling restart' if restart else ''}, {plan}"):
                scenario.run_round(plan, restart)
            if report.failed() and not options.keep_going:
                break
    finally:
        for broker in scenario.cluster.brokers:
            if broker.alive():
                broker.kill()
    print(f"seed {options.seed}: " + ", ".join(f"{count} {what}" for what, count in scenario.totals.items()))
    if report.failed():
        print(f"broker logs: {scenario.cluster.log_path}")
    else:
        for broker in scenario.cluster.brokers:
            broker.discard()
    report.finish()


if __name__ == "__main__":
    main()
