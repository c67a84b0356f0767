#!/usr/bin/env python3
"""Upgrades three brokers of a released build, one by one, while stock clients use them; goes back once on the way.

check-upgrade.py LOGD BUILDS [RELEASE [SCENARIO]]

Starts from that release, or each whose programs are in BUILDS as logd-RELEASE.xz and logctl-RELEASE.xz. The scenarios are upgrade,
mixed and rollback.

One line a check; exit status 0 or 1.
"""

import contextlib
import json
import lzma
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from pathlib import Path

sys.dont_write_bytecode = True

import access  # noqa: E402
import consumer_protocol  # noqa: E402
import kit  # noqa: E402
import mirroring  # noqa: E402
import share_protocol  # noqa: E402
import tiering  # noqa: E402
import two_replicas  # noqa: E402
from harness.broker import Cluster  # noqa: E402
from harness.process import clean_environment, stop_all  # noqa: E402
from kit import check, tried, wait  # noqa: E402
from upgrade_clients import AuthenticatedTransactions  # noqa: E402
from upgrade_services import Services  # noqa: E402

OFFSETS_PARTITIONS = 6
ENV = {  # so that groups start at once, and compaction happens while we look
    "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0",
    "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "1000",
    "LOGD_TOPICS__OFFSETS_PARTITIONS": str(OFFSETS_PARTITIONS),
}
WITHOUT_TRANSACTIONS_AND_LOGINS = WITHOUT_REMOTE_LAG = WITHOUT_LEVEL_HOLD = {"logd-9b1067b"}
WITHOUT_SERVICES = {f"logd-{release}" for release in ("9b1067b", "7423c59", "910e0d3", "451de78", "18fdd17")}
WITHOUT_TIERING_AND_MIRRORING = WITHOUT_SERVICES | {"logd-748e095"}
# One partition, so that the transaction coordinator can be moved to the broker under test.
TRANSACTIONS_ENV = access.ENV | {"LOGD_TOPICS__TRANSACTIONS_PARTITIONS": "1"}
ORDERS, LATEST, GROUP = "orders", "latest", "billing"
TOPICS = {
    ORDERS: (6, {}),
    LATEST: (2, {"cleanup.policy": "compact", "segment.bytes": "16384", "min.cleanable.dirty.ratio": "0.01"}),
}
RATE = 400  # records per second, a quarter of them to the compacted topic
PATIENCE = 60  # seconds for what takes one or two on a quiet machine


def unpacked(archive, folder):
    program = Path(folder) / archive.stem
    program.write_bytes(lzma.decompress(archive.read_bytes()))
    program.chmod(0o755)
    return program


class UpgradeCluster(Cluster):
    """Brokers that keep their addresses and directories, whichever build runs there."""

    def __init__(self, folder, old, logctl, size):
        self.logctl, self.rpc = logctl, [f"127.0.0.1:{kit.free_port()}" for _ in range(size)]
        self.has_transactions = old.name not in WITHOUT_TRANSACTIONS_AND_LOGINS
        env = ENV | TRANSACTIONS_ENV if self.has_transactions else ENV
        super().__init__(brokers=[kit.ReleaseBroker(old, Path(folder) / f"broker-{n + 1}", rpc, self.rpc, env) for n, rpc in enumerate(self.rpc)])
        self.old, self.bucket = old, Path(folder) / "bucket"
        self.bucket.mkdir()
        self.links = Path(folder) / "links"
        self.links.mkdir()
        self.has_services = old.name not in WITHOUT_SERVICES
        if self.has_services:
            key_file = kit.write_s3_key(folder)
            self.brokers = [broker.with_services(key_file) for broker in self.brokers]

    def found(self):
        """Until all vote on metadata, and use what all of them understand."""
        for broker in self.brokers:
            self.launch(broker, self.old)
        self.wait_ready(PATIENCE)
        self.admin = kit.admin_of(self.bootstrap)
        roles = ["leader"] + ["voter"] * (len(self.brokers) - 1)
        wait("all brokers vote on metadata", lambda: sorted(m["role"] for m in self.ask("cluster quorum")["members"]) == roles)
        wait("the feature level is that of the builds", self.is_level)
        self.tell("cluster health --wait healthy")
        self.disks = self.each("disk")
        return self

    def tell(self, line):
        """What a command of the old build's logctl says, which may talk to any broker."""
        env = clean_environment({"LOGCTL_BROKERS": self.bootstrap, "LOGCTL_RPC": ",".join(self.rpc)})
        answer = subprocess.run([self.logctl, *line.split(), "--timeout", f"{PATIENCE}s", "-o", "json"], capture_output=True, text=True, env=env)
        if answer.returncode:
            raise RuntimeError(f"logctl {line} ends with {answer.returncode}: {' '.join((answer.stderr or answer.stdout).split())}")
        return answer.stdout

    def ask(self, line):
        return json.loads(self.tell(line))

    def level(self):
        return self.ask("cluster info")["feature_level"]

    def is_level(self):
        """Whether all brokers are of one build, as far as features go, and the cluster uses it."""
        info = self.ask("cluster info")
        return info["builds"].keys() == {str(info["feature_level"])}

    def each(self, key):
        """What `node list` says of the brokers, in their order here: number 1 is whoever came first."""
        nodes = {node["rpc_address"]: node[key] for node in self.ask("node list")}
        return [nodes.get(rpc) for rpc in self.rpc]

    def lead(self, broker):
        """Gives it what it is to lead: by themselves, the others wait until it has stayed for a while."""
        partitions = range(TOPICS[ORDERS][0])

        def leads():
            for partition in partitions:
                with contextlib.suppress(RuntimeError):  # not yet: it still catches up, or its disk is slow
                    self.tell(f"partition transfer-leader {ORDERS}/{partition}")
            return any(kit.leader_of(self.admin, ORDERS, p) == broker.bootstrap for p in partitions)

        wait("it leads again", leads)
        if self.has_transactions:
            node = self.each("node_id")[self.brokers.index(broker)]
            wait("it coordinates transactions", lambda: self.tell(f"partition transfer-leader __transaction_state/0 --to {node}"))

    def launch(self, broker, logd):
        """Starts the given build with the settings that it knows."""
        settings = tiering.settings(self.bucket) | mirroring.settings(self.links)
        broker.binary, broker.settings = str(logd), {name: value for name, value in broker.settings.items() if name not in settings}
        if Path(logd).name not in WITHOUT_TIERING_AND_MIRRORING:
            broker.settings |= settings
        return broker.start()

    def start_build(self, broker, logd):
        """The given build on the directory that is there. What is wrong then, with the last line of its log."""
        begun = broker.log_path.stat().st_size
        try:
            self.launch(broker, logd).wait_ready(PATIENCE)
            self.tell("cluster health --wait healthy")
            if self.each("disk") != self.disks:  # the others fill it again, which would hide it
                raise RuntimeError("it has begun anew, without the data that was there")
            return ""
        except (RuntimeError, AssertionError) as error:
            said = [line.strip() for line in broker.log_path.read_bytes()[begun:].decode(errors="replace").splitlines()]
            if broker.process.poll() is None:  # without what it tells newcomers
                said = [line for line in said if line[:4].isdigit()]
            last = next((line for line in reversed(said) if line and not line.startswith("hint:")), "nothing")
            broker.stop()
            broker.process = None
            return f"{str(error).splitlines()[0].rstrip(':')}; its log ends with: {last}"

    def restart(self, broker, logd):
        """In order, as the README has it."""
        if broker.process and (code := broker.stop()) != 0:
            return f"the build before ended with {code} when it was told to stop"
        return self.start_build(broker, logd)

    def rolling_restart(self, logd):
        for broker in self.brokers:
            if wrong := self.restart(broker, logd):
                raise RuntimeError(f"{broker.name}, started as {logd.name}: {wrong}")

    def kill_and_start_all(self, logd):
        self.kill()
        for broker in self.brokers:
            self.launch(broker, logd)
        self.wait_ready(PATIENCE)
        self.tell("cluster health --wait healthy")

    def stop(self):
        return stop_all(self.brokers)


def key_of(number):
    return number // 4 % 50


class Clients:
    """A producer, a group of two and somebody who looks at its offsets, from before the upgrade until after it."""

    def __init__(self, cluster):
        from confluent_kafka.admin import NewTopic

        self.bootstrap, self.admin, self.over, self.leave = cluster.bootstrap, cluster.admin, threading.Event(), threading.Event()
        topics = [NewTopic(name, partitions, 3, config=config) for name, (partitions, config) in TOPICS.items()]
        for future in self.admin.create_topics(topics, request_timeout=30).values():
            future.result(60)
        self.transactions = AuthenticatedTransactions(self.bootstrap) if cluster.has_transactions else None
        self.services = Services(cluster.brokers) if cluster.has_services else None
        self.sent, self.failed, self.slowest = 0, [], 0
        self.stored = defaultdict(dict)  # by topic and partition: number of the record -> offset
        self.seen = defaultdict(list)  # by topic and partition: offsets as the group read them
        self.committed, self.went_back = {}, []
        self.threads = [threading.Thread(target=act, daemon=True) for act in (self.produce, self.consume, self.consume, self.watch)]
        for thread in self.threads:
            thread.start()

    def produce(self):
        from confluent_kafka import KafkaException, Producer

        producer = Producer(kit.client_options(self.bootstrap, **{"enable.idempotence": True, "linger.ms": 5}))

        def note(error, record):
            self.slowest = max(self.slowest, record.latency() or 0)
            if error is not None:
                self.failed.append(f"{record.topic()}/{record.partition()}: {error}")
            else:
                self.stored[record.topic(), record.partition()][int(record.value())] = record.offset()

        begun = time.monotonic()
        while not self.over.is_set():
            try:
                while self.sent < (time.monotonic() - begun) * RATE:
                    topic = LATEST if self.sent % 4 == 0 else ORDERS
                    producer.produce(topic, key=f"key-{key_of(self.sent)}", value=f"{self.sent}", on_delivery=note)
                    self.sent += 1
            except KafkaException as error:  # an idempotent producer that has given up takes nothing any more
                self.failed.append(f"{error}")
                break
            producer.poll(0.02)
        if left := producer.flush(PATIENCE):
            self.failed.append(f"{left} records are neither stored nor refused")

    def consume(self):
        """Commits what it has read. What fails is tried again with the next records, as programs do."""
        from confluent_kafka import Consumer, KafkaException

        options = {"group.id": GROUP, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(kit.client_options(self.bootstrap, **options))
        consumer.subscribe(list(TOPICS))
        while not self.leave.is_set():
            records = [record for record in consumer.consume(500, 0.2) if record.error() is None]
            for record in records:
                self.seen[record.topic(), record.partition()].append(record.offset())
            try:
                for place in consumer.commit(asynchronous=False):
                    if place.error is None:
                        self.keep(place)
            except KafkaException:
                pass
        consumer.close()

    def keep(self, place):
        where = place.topic, place.partition
        if place.offset >= 0:  # negative numbers mean: none
            self.committed[where] = max(self.committed.get(where, 0), place.offset)

    def watch(self):
        """What was committed before we ask must be in the answer. Asks as a consumer that never joins: librdkafka's
        admin client (2.16) crashes where the group's coordinator has moved."""
        from confluent_kafka import Consumer, TopicPartition

        consumer = Consumer(kit.client_options(self.bootstrap, **{"group.id": GROUP}))
        while not self.leave.wait(0.3):
            known = dict(self.committed)
            places, _ = tried(lambda: consumer.committed([TopicPartition(*where) for where in known], 10))
            for place in places or ():
                was = known[place.topic, place.partition]
                if place.error is None and place.offset < was:
                    self.went_back.append(f"{place.topic}/{place.partition} from {was} to {place.offset}")
                self.keep(place)
        consumer.close()

    def counts(self):
        return sum(map(len, list(self.stored.values()))), sum(self.committed.values())

    def go_on(self):
        """Until a second's records more are stored, and as many read and committed."""
        stored, committed = self.counts()

        def more():
            now = self.counts()
            return now[0] >= stored + RATE and now[1] >= committed + RATE

        wait("clients go on", more)
        if self.transactions:
            self.transactions.load.wait_for_progress()

    def check_restarted(self, broker):
        if self.transactions:
            self.transactions.check_logins(broker.bootstrap)
            self.transactions.check_transactional_offsets()
        if self.services:
            self.services.check(broker)

    def finish(self):
        """Ends their work, and looks for what they were told is kept."""
        if self.transactions:
            self.transactions.finish()
        if self.services:
            self.services.finish()
        self.over.set()
        self.threads[0].join()
        ends = {where: max(offsets.values()) + 1 for where, offsets in self.stored.items()}
        _, behind = tried(lambda: wait("the group has read and committed everything", lambda: all(self.committed.get(w, 0) >= e for w, e in ends.items())))
        self.leave.set()
        for thread in self.threads:
            thread.join(PATIENCE)
        failed = f"{len(self.failed)} of {self.sent} failed, first {self.failed[0]}" if self.failed else ""
        check("no produce failed for good", failed, f"{self.sent} records, the slowest took {self.slowest:.1f} s")
        for topic, (partitions, _) in TOPICS.items():
            found, wrong = tried(lambda: kit.read(self.bootstrap, topic, range(partitions)))
            wrong = [wrong] if wrong else [line for p, has in found.items() for line in self.compare(topic, p, has["records"])]
            count = sum(len(self.stored[topic, p]) for p in range(partitions))
            kept = f"of {count} records compaction left {sum(len(has['records']) for has in found.values())}" if found and topic == LATEST else f"{count} records"
            check(f"topic {topic}: what was acknowledged is there, once and in order", "; ".join(wrong[:6]), kept)
        unread = {f"{w[0]}/{w[1]}": len(missed) for w, offsets in self.stored.items() if w[0] == ORDERS and (missed := set(offsets.values()) - set(self.seen[w]))}
        check("the group has read everything", behind or (f"not of {unread}" if unread else ""), f"{sum(map(len, self.seen.values()))} records")
        check("its offsets never went back", "; ".join(self.went_back[:4]), f"{len(self.committed)} partitions")

    def compare(self, topic, partition, records):
        """The producer numbers its records, so each partition has rising numbers, and so has each key."""
        stored, where = self.stored[topic, partition], f"partition {partition}"
        numbers = [int(record.value()) for record in records]
        if twice := len(numbers) - len(set(numbers)):
            yield f"{where} has {twice} records twice"
        if numbers != sorted(numbers):
            yield f"{where} is out of order"
        if strange := set(numbers) - stored.keys():
            yield f"{where} has {len(strange)} records that were not acknowledged"
        if moved := [n for n, record in zip(numbers, records) if stored.get(n, -1) not in (-1, record.offset())]:
            yield f"{where} has {len(moved)} records at other offsets than acknowledged"
        wanted = set({key_of(n): n for n in sorted(stored)}.values()) if topic == LATEST else stored.keys()
        if lost := wanted - set(numbers):
            yield f"{where} has lost {len(lost)} of {len(stored)} records, first number {min(lost)}"


def upgrade(cluster, old, new):
    level, failures = cluster.found().level(), kit.failures
    two_replicas.create(cluster)
    clients = Clients(cluster)
    try:
        clients.go_on()
        one_by_one(cluster, clients, level, old, new)
    finally:
        clients.finish()
    if kit.failures == failures:
        _, wrong = tried(lambda: two_replicas.check_opt_in(cluster))
        check("an existing topic with two replicas refuses writes while one is down", wrong, "until it opts in")


def one_by_one(cluster, clients, level, old, new):
    one, two, three = cluster.brokers
    there, back = "broker 1, started as the NEW build on what the old one left", "broker 1, started as the OLD build on what the new one left"
    last = "broker 3, upgraded"
    steps = [(one, new, there), (one, old, back), (one, new, "broker 1, upgraded again"), (two, new, "broker 2, upgraded"), (three, new, last)]
    failed = False
    for broker, logd, what in steps:
        if failed and what != back:  # which is tried all the same
            return
        wrong = cluster.restart(broker, logd) or tried(lambda: (cluster.lead(broker), clients.go_on(), clients.check_restarted(broker)))[1]
        if not wrong and what != last and (now := cluster.level()) != level:
            wrong = f"the feature level is {now} already, was {level}: there is no way back"
        check(what, wrong, "the cluster is well, it leads, clients go on")
        failed = failed or bool(wrong)
    _, wrong = tried(lambda: wait("the feature level is that of the new build", cluster.is_level))
    check("the feature level rises at the end, not before", wrong, wrong or f"{level}, then {cluster.level()}")
    if not wrong:
        check("the consumer protocol works then", tried(lambda: consumer_protocol.check_usable(cluster, ORDERS))[1], "a member consumes and commits")
        check("share groups work then", tried(lambda: share_protocol.check_usable(cluster, ORDERS))[1], "a member consumes and acknowledges")
        check("tiered storage works then", tried(lambda: tiering.check_usable(cluster))[1], "a record is uploaded")
        check("mirroring works then", tried(lambda: mirroring.check_usable(cluster))[1], "a record is copied from another cluster")


def mixed(cluster, old, new):
    one, two, three = cluster.found().brokers
    wrong = cluster.restart(one, new) or cluster.restart(two, new)
    check("one old broker and two new ones", wrong, wrong or f"broker {cluster.ask('cluster info')['controller']} leads the metadata")
    if wrong:
        return
    clients = Clients(cluster)
    try:
        check("topics are created and used", tried(clients.go_on)[1], ", ".join(TOPICS))
        if cluster.level() < consumer_protocol.LEVEL:
            _, wrong = tried(lambda: [consumer_protocol.check_refused(broker) for broker in (one, two)])
            check("the new brokers refuse ConsumerGroupHeartbeat", wrong, "the error names the feature level")
        if cluster.level() < share_protocol.LEVEL:
            _, wrong = tried(lambda: [share_protocol.check_refused(broker) for broker in (one, two)])
            check("the new brokers refuse ShareGroupHeartbeat", wrong, "the error names the feature level")
        if cluster.level() < tiering.LEVEL:
            _, wrong = tried(lambda: [tiering.check_refused(cluster, broker) for broker in (one, two)])
            check("the new brokers refuse tiering and backups", wrong, "the error names the feature level")
        if cluster.level() < mirroring.LEVEL:
            _, wrong = tried(lambda: mirroring.check_refused(cluster, [one, two]))
            check("the new brokers refuse to create a link", wrong, "the error names the feature level")
        if old.name not in WITHOUT_REMOTE_LAG:
            for coordinator, other, name in ((one, three, "a new broker"), (three, one, "the old broker")):
                _, wrong = tried(lambda: consumer_protocol.check_lag(cluster, ORDERS, OFFSETS_PARTITIONS, coordinator, other))
                check(f"{name} exports consumer lag", wrong, "also for a partition that the other build leads")
        for broker, name in ((three, "the old broker"), (one, "a new broker")):
            _, wrong = tried(lambda: move(cluster, clients, broker))
            check(f"partitions move to {name} alone, and from there to the others", wrong, "clients go on")
        for broker, name in ((three, "the old broker"), (two, "a new broker")):
            _, wrong = tried(lambda: lose(cluster, clients, broker))
            check(f"{name} is killed while it leads, and comes back", wrong, "meanwhile clients go on")
    finally:
        clients.finish()


def rollback(cluster, old, new):
    """The procedure of docs/upgrading.md, with a crash of all brokers before the way back."""
    level, values = cluster.found().level(), []
    has_tiering_and_mirroring = level >= mirroring.LEVEL

    def check_records(when):
        def append():
            return kit.produce(kit.leader_of(cluster.admin, ORDERS, 0), ORDERS, 0, *producer, len(values), [when.encode()], int(time.time() * 1000))

        wait("a record is acknowledged", lambda: append() == (0, len(values)))
        values.append(when.encode())
        found = wait("the topic is read", lambda: kit.read(cluster.bootstrap, ORDERS, [0]))[0]["records"]
        now = {"level": cluster.level(), "records": [record.value() for record in found]}
        check(when, kit.differs(now, {"level": level, "records": values}), f"level {level}, all records, and the same producer goes on")

    cluster.tell(f"topic create {ORDERS} -p 1")
    producer = wait("a producer id", lambda: kit.new_producer(cluster.brokers[0].bootstrap))
    cluster.tell(f"cluster config set node.feature_level_max={level}")
    check_records("the level is held")
    cluster.rolling_restart(new)
    check_records("all brokers are upgraded")
    if has_tiering_and_mirroring:  # the old build must open what the new one stores for them
        share_protocol.check_usable(cluster, ORDERS)
        tiering.check_usable(cluster)
        mirroring.check_usable(cluster)
    cluster.kill_and_start_all(new)
    check_records("all brokers are killed and restarted")
    cluster.rolling_restart(old)
    check_records("all brokers are rolled back")
    if has_tiering_and_mirroring:
        for line in (f"group describe {share_protocol.GROUP}", f"mirror status {mirroring.LINK}", "backup now", "backup verify"):
            check(f"the old build's `{line}`", tried(lambda: cluster.tell(line))[1], "succeeds")
    cluster.rolling_restart(new)
    cluster.tell("cluster config unset node.feature_level_max")
    check("without the hold", tried(lambda: wait("the level is that of the new build", cluster.is_level))[1], "the level rises")


def move(cluster, clients, broker):
    ids = cluster.each("node_id")
    first = ids.pop(cluster.brokers.index(broker))
    for topic in TOPICS:
        cluster.tell(f"partition move {topic}/0 --to {first} --watch")
        cluster.tell(f"partition move {topic}/0 --to {first},{ids[0]},{ids[1]} --watch")
    clients.go_on()


def lose(cluster, clients, broker):
    cluster.lead(broker)
    broker.kill()
    clients.go_on()
    if wrong := cluster.start_build(broker, broker.binary):
        raise RuntimeError(wrong)
    clients.check_restarted(broker)


# With their numbers of brokers.
SCENARIOS = {"upgrade": (upgrade, 3), "mixed": (mixed, 3), "rollback": (rollback, 3)}


def run(act, size, old, new, logctl):
    with tempfile.TemporaryDirectory(prefix="logd-compat-") as folder:
        cluster = UpgradeCluster(folder, old, logctl, size)
        failed = kit.failures
        try:
            _, wrong = tried(lambda: act(cluster, old, new))
            if wrong:
                check("all of it was tried", wrong)
        finally:
            codes = cluster.stop()
        if kit.failures == failed:
            return check("all stop in order", "" if set(codes) == {0} else f"exit status {codes}")
        for broker in cluster.brokers:
            for line in [line for line in broker.complaints(99) if " ERROR " in line][-2:]:
                print(f"     {broker.data.name}: {line}")


def from_release(new, builds, release, scenario):
    with tempfile.TemporaryDirectory(prefix="logd-compat-") as folder:
        old, logctl = (unpacked(builds / f"{name}-{release}.xz", folder) for name in ("logd", "logctl"))
        print(f"== from {release}: {scenario}")
        run(*SCENARIOS[scenario], old, new, logctl)
    return not kit.failures


def main():
    if len(sys.argv) not in (3, 4, 5) or not set(sys.argv[4:]) <= SCENARIOS.keys():
        sys.exit(__doc__)
    new, builds = Path(sys.argv[1]).resolve(), Path(sys.argv[2])
    if len(sys.argv) == 5:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # not without ending the brokers
        sys.exit(0 if from_release(new, builds, *sys.argv[3:]) else 1)
    releases = sys.argv[3:] or sorted(archive.stem.removeprefix("logd-") for archive in builds.glob("logd-*.xz"))
    if not releases:
        sys.exit(f"no logd-*.xz in {builds}: .ci/compat/old-builds provides them")
    runs = [[*sys.argv[1:3], release, name] for release in releases for name, (act, _) in SCENARIOS.items()
            if act is not rollback or f"logd-{release}" not in WITHOUT_LEVEL_HOLD]
    failed = kit.run_each(runs)
    print(f"{failed} scenarios failed" if failed else "it can be upgraded")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
