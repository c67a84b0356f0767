"""Migrates a running application from Kafka 4.4 to three logd brokers, while brokers on both sides are killed."""

import collections
import contextlib

from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import NewPartitions

from harness import driver
from harness.agents import Tools, b64
from harness.background import Background
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import LIBRARIES
from harness.report import DEADLINE, Report, until
from harness.wire import batch
from migration import logs
from migration.clusters import LINK, NO_LEADER, ORDERS, PARTITIONS, complete, parser, send, start_both, wait_equal
from zookeeper.servers import run_steps

TIMED_OUT = 5  # logctl's exit status
BALANCES, PAYMENTS, CLICKS, INVOICES = "balances", "payments", "clicks", "invoices"
HISTORY = {"codecs": logs.write_codecs, "trimmed": logs.write_trimmed, "compacted": logs.write_compacted}
TOPICS = [*HISTORY, ORDERS, BALANCES, PAYMENTS, CLICKS, INVOICES]
# The client, the strategy, and whether the group waits for its last commit to be copied before it starts on logd.
GROUPS = {"java-classic": ("java", "range", True), "java-consumer": ("java", "consumer", False),
          "librdkafka-classic": ("confluent-kafka", "cooperative", False), "librdkafka-consumer": ("confluent-kafka", "consumer", True)}


def at_least(offsets, minimums):
    return all(offset >= minimum for offset, minimum in zip(offsets, minimums, strict=True))


def wait_for_progress(*writers):
    goals = {writer: len(writer.acknowledged()) + PARTITIONS for writer in writers}
    for writer, goal in goals.items():
        writer.wait("makes progress", lambda writer=writer, goal=goal: len(writer.deliveries.offsets) >= goal)


class Processor(Background):
    """Copies ORDERS to INVOICES with librdkafka's defaults: it commits what it has read, whatever became of its output."""

    def __init__(self, cluster, offset_reset, cleanup):
        super().__init__()
        self.producer, self.copied = Producer(cluster.client_settings), 0
        self.consumer = Consumer(cluster.client_settings | {"group.id": "invoicing", "auto.offset.reset": offset_reset})
        cleanup.callback(self.stopping.set)
        self.start()

    def work(self):
        self.consumer.subscribe([ORDERS])
        while not self.stopping.is_set():
            if (record := self.consumer.poll(0.2)) and not record.error():
                self.producer.produce(INVOICES, record.value())
                self.copied += 1
        assert self.producer.flush(DEADLINE) == 0, "records are not acknowledged"
        self.consumer.close()


class Scenario:
    def __init__(self, options, cleanup):
        self.options, self.cleanup = options, cleanup
        self.source, self.target = start_both(options, cleanup)
        self.tools = Tools(options.tools, options.scratch)
        # Each list has the client of Kafka, and later that of logd.
        self.java, self.idempotent, self.balances, self.transactional, self.unacknowledged = [], [], [], [], []
        self.members = collections.defaultdict(list)
        self.copied_offsets = {}

    def start_writer(self, cluster, topic, prefix, settings, fields, library=LIBRARIES["librdkafka"], **options):
        """Its values are PREFIX.NUMBER. `fields` has a record's other fields, by its number."""
        name = f"{topic}-{prefix}"
        common = {"delivery.timeout.ms": 900_000, "reconnect.backoff.max.ms": 500}
        client = Client(library, cluster.bootstrap, self.options.scratch / name, common | settings)
        writer = Writer(client, topic, lambda number: Record(f"{prefix}.{number}")._replace(**fields(number)), **{"name": name, "rate": 6} | options)
        self.cleanup.callback(writer.close)
        return writer

    def start_idempotent_producers(self, cluster, prefix):
        def balance(number):
            """Each key is written five times, and then keeps its value or stays deleted."""
            return {"key": f"{prefix}.{number // 5}"} | ({} if number % 7 else {"value": ""})

        gzip, lz4 = {"compression.type": "gzip", "max.block.ms": 900_000}, {"compression.type": "lz4"}
        self.java.append(self.start_writer(cluster, ORDERS, prefix, gzip, lambda number: {"key": str(number % 10)}, LIBRARIES["java"]))
        self.idempotent.append(self.start_writer(cluster, ORDERS, prefix + 1, lz4, lambda number: {"partition": number % PARTITIONS}))
        self.balances.append(self.start_writer(cluster, BALANCES, prefix, lz4, balance))

    def start_payer(self, cluster, prefix):
        """Each transaction writes to all partitions, and every third is aborted."""
        return self.start_writer(cluster, PAYMENTS, prefix, {"transaction.timeout.ms": 900_000}, lambda number: {"partition": number % PARTITIONS},
                                 name="payer", transaction_size=PARTITIONS, window=1, aborts=lambda number: number % 3 == 0, tolerated=["failed"])

    def start_clicks(self, cluster, prefix):
        """With acks=0, a record counts as acknowledged once it is sent."""
        return self.start_writer(cluster, CLICKS, prefix, {"enable.idempotence": "false", "acks": 0}, lambda _: {}, window=1)

    def start_member(self, cluster, group):
        client, strategy, _ = GROUPS[group]
        member = self.tools.member(client, cluster.bootstrap, group, ORDERS, strategy, group)
        self.cleanup.callback(member.kill)
        self.members[group].append(member)

    def producers(self):
        return self.java[-1], self.idempotent[-1], self.balances[-1], self.transactional[-1]

    def wait_committed(self, cluster, group, offsets):
        until(DEADLINE, lambda: f"{group} is at {offsets} on {cluster.brokers[0].kind}, but at {cluster.committed(group, ORDERS)}",
              lambda: at_least(cluster.committed(group, ORDERS), offsets), pause=0.2)

    def wait_application(self, producers_on, consumers_on):
        """Every producer writes more, and every group commits it."""
        wait_for_progress(*self.producers())
        ends = producers_on.offsets(ORDERS)
        for group in GROUPS:
            self.wait_committed(consumers_on, group, ends)

    def produce_error(self):
        def request(leader):
            code, _ = leader.produce(ORDERS, batch([b"refused"]))
            return code if code in NO_LEADER else 0, code
        return self.target.ask_leader(ORDERS, 0, request)

    @contextlib.contextmanager
    def killed(self, port):
        [broker] = [broker for broker in self.target.brokers if broker.port == port]
        broker.kill()
        yield
        broker.start()
        self.target.wait_healthy()

    def leader(self, topic):
        return until(DEADLINE, f"{topic} has a leader", lambda: self.target.leaders(topic).get(0))

    def the_application_runs_on_kafka(self):
        self.source.create(ORDERS, PARTITIONS)
        self.source.create(PAYMENTS, PARTITIONS)
        self.source.create(CLICKS)
        self.source.create(INVOICES)
        self.source.create(BALANCES, 1, {"cleanup.policy": "compact", "segment.ms": 5000, "min.cleanable.dirty.ratio": 0.01})
        self.start_idempotent_producers(self.source, 1)
        for group in GROUPS:
            self.start_member(self.source, group)
        for topic, write in HISTORY.items():
            write(self.source, topic)
        self.transactional.append(self.start_payer(self.source, 1))
        self.wait_application(self.source, self.source)

    def check_finds_a_name_that_is_taken(self):
        for cluster in (self.source, self.target):
            cluster.create("inventory")
        assert "inventory" in self.target.mirror_fails("check")
        found = self.target.query("mirror", "check", LINK, "--exclude-topics", "inventory")
        assert (found["topics"], found["groups"]) == (len(TOPICS), len(GROUPS)) and found["needed_bytes"] > found["source_bytes"] > 0, found

    def the_mirror_has_the_same_batches_and_is_read_only(self):
        self.target.mirror("create", "--exclude-topics", "inventory")
        for topic in HISTORY:
            logs.compare(self.source, self.target, topic)
        assert self.produce_error() == KafkaError.POLICY_VIOLATION

    def it_follows_partitions_settings_and_the_log_start(self):
        complete(self.source.admin.create_partitions([NewPartitions("codecs", 2)]))
        wait_equal("the end of the new partition", lambda: self.source.offset("codecs", 1), 0)
        self.source.write("codecs", range(10), partition=1)
        self.source.configure("codecs", "retention.ms", 123_456_789)
        logs.trim(self.source, "trimmed", 27)
        wait_equal("retention.ms", lambda: self.target.config("codecs", "retention.ms"), "123456789")
        for topic in ("codecs", "trimmed"):
            logs.compare(self.source, self.target, topic)

    def kafka_and_the_controller_of_logd_are_killed(self):
        [kafka] = self.source.brokers
        # A single Kafka 4.4 that is killed in PrepareCommit can restart without writing the markers, and so lose the transaction.
        with self.transactional[0].held_open():
            kafka.kill()
        self.target.wait_topic(ORDERS, "reports the outage", lambda status: all(each["error"] for each in status["partitions"]))
        kafka.start(wait=False)
        ports = {node: port for node, _, port, _ in self.target.logd.metadata([])["brokers"]}
        with self.killed(until(DEADLINE, "logd has a controller", lambda: ports.get(self.target.query("cluster", "info")["controller"]))):
            kafka.wait_ready()
            self.wait_application(self.source, self.source)
            self.target.catch_up(self.source, ORDERS)

    def consumers_move(self):
        # These two have no guarantees across a broker's crash, so they start after Kafka's.
        self.unacknowledged.append(self.start_clicks(self.source, 1))
        self.processor = Processor(self.source, "earliest", self.cleanup)
        for group, (_, _, waits) in GROUPS.items():
            [member] = self.members[group]
            if waits:
                member.stop(DEADLINE)
            self.copied_offsets[group] = self.source.committed(group, ORDERS)
            self.wait_committed(self.target, group, self.copied_offsets[group])
            if not waits:
                member.stop(DEADLINE)
            self.start_member(self.target, group)
        self.wait_application(self.source, self.target)

    def a_mirror_leader_is_killed_during_a_transaction(self):
        self.unfinished = self.source.transactional_producer(PAYMENTS, "unfinished")
        self.unfinished.begin_transaction()
        send(self.unfinished, PAYMENTS, ["unfinished"])
        self.target.catch_up(self.source, PAYMENTS)
        with self.killed(self.leader(PAYMENTS)):
            self.wait_application(self.source, self.target)
            self.target.catch_up(self.source, PAYMENTS)
        original, copy = (logs.contents(each for each in side.read(PAYMENTS) if each.partition() == 0) for side in (self.source, self.target))
        logs.assert_same("the records before the open transaction", original, copy)

    def producers_move_and_wait(self):
        goal = self.processor.copied + PARTITIONS
        wait_for_progress(self.unacknowledged[0])
        until(DEADLINE, lambda: f"the processor makes progress ({self.processor.problem})", lambda: self.processor.copied >= goal)
        for writer in (self.transactional[0], self.unacknowledged[0], self.processor):
            writer.stop(DEADLINE)
        self.unfinished.abort_transaction(DEADLINE)
        self.target.mirror("promote", "--prepare")
        # A broker that has not heard of it yet would fail the producers.
        wait_equal("the brokers' metadata lag", lambda: {node["metadata_lag"] for node in self.target.query("node", "list")}, {0})
        wait_equal("the error for producers", self.produce_error, KafkaError.NOT_ENOUGH_REPLICAS)
        for producer in self.producers():
            producer.stop(DEADLINE)
        self.start_idempotent_producers(self.target, 3)
        until(DEADLINE, "the Java producer retries", lambda: "NOT_ENOUGH_REPLICAS" in self.java[-1].client.log_path.read_text())

    def a_producer_that_moves_too_early_is_named(self):
        def refused():
            return [each["message"] for each in self.target.status()["obstacles"] if (each["kind"], each["subject"]) == ("refused", f"topic {CLICKS}")]
        early = self.start_clicks(self.target, 9)
        [message] = until(DEADLINE, "the status shows refused writes", refused, pause=0.2)
        early.stop(DEADLINE)
        assert '"clicks-9"' in message, message

    def an_open_transaction_delays_promotion(self):
        self.unfinished.begin_transaction()
        send(self.unfinished, PAYMENTS, ["unfinished"])
        until(DEADLINE, lambda: f"promote names the transaction: {self.target.printed[-1]}",
              lambda: "transaction" in self.target.mirror_fails("promote", "--quiet-period", "1s", "--wait", "2s", status=TIMED_OUT))
        self.unfinished.abort_transaction(DEADLINE)
        self.target.wait_topic(PAYMENTS, "has all markers", lambda status: not any(
            each["has_open_transaction"] or each["lag_records"] != 0 for each in status["partitions"]))

    def both_sides_are_equal(self):
        for topic in (*HISTORY, ORDERS, PAYMENTS):
            logs.compare(self.source, self.target, topic)
        assert "refused" in self.target.mirror_fails("verify", CLICKS)
        self.target.mirror("verify", *(topic for topic in TOPICS if topic not in (CLICKS, ORDERS)))

    def the_application_runs_on_logd(self):
        assert not any(writers[-1].acknowledged() for writers in (self.java, self.idempotent, self.balances)), "a mirror topic accepted records"
        self.target.promote()
        assert "clicks-9" in self.target.printed[-1], "promote does not warn of refused writes"
        assert "clicks-9" in self.target.mirror("acknowledge")
        self.target.mirror("verify", CLICKS, ORDERS)
        wait_equal("the status", lambda: {each["name"]: each["state"] for each in self.target.status()["topics"]}, dict.fromkeys(TOPICS, "promoted"))
        self.source.brokers[0].kill()
        self.transactional.append(self.start_payer(self.target, 2))
        self.unacknowledged.append(self.start_clicks(self.target, 2))
        wait_for_progress(self.unacknowledged[1])
        self.unacknowledged[1].stop(DEADLINE)
        wait_equal("the end of the clicks", lambda: self.target.offset(CLICKS, 0), sum(len(each.acknowledged()) for each in self.unacknowledged))
        with self.killed(self.leader(ORDERS)):
            self.wait_application(self.target, self.target)
        self.processor = Processor(self.target, "latest", self.cleanup)
        for producer in self.producers():
            producer.stop(DEADLINE)

    def every_acknowledged_record_is_stored_once_and_in_order(self):
        def check(topic, producers):
            acknowledged = sorted(record.value.encode() for producer in producers for record in producer.acknowledged())
            # The last transaction's markers may follow its acknowledgement.
            wait_equal(f"the number of records in {topic}", lambda: len(self.target.read(topic)), len(acknowledged))
            records = self.target.read(topic)
            logs.assert_same(topic, acknowledged, sorted(record.value() for record in records))
            sequences = [(record.partition(), *map(int, record.value().split(b"."))) for record in records]
            logs.assert_same(f"the order of {topic}", sorted(sequences), sorted(sequences, key=lambda each: each[:2]))

        check(ORDERS, self.java + self.idempotent)
        check(PAYMENTS, self.transactional)
        check(CLICKS, self.unacknowledged)
        orders = {record.value() for record in self.target.read(ORDERS)}
        wait_equal("the set of orders without an invoice", lambda: orders - {record.value() for record in self.target.read(INVOICES)}, set())
        self.processor.stop(DEADLINE)
        balances = {record.key(): record.value() for record in self.target.read(BALANCES)}
        written = {record.key.encode(): record.value.encode() or None for writer in self.balances for record in writer.acknowledged()}
        logs.assert_same(BALANCES, sorted(written.items()), sorted(balances.items()))

    def groups_skip_nothing_and_repeat_only_what_was_not_copied(self):
        stored = [(record.partition(), record.offset(), b64(record.value())) for record in self.target.read(ORDERS)]
        for group in GROUPS:
            self.wait_committed(self.target, group, self.target.offsets(ORDERS))
            self.members[group][-1].stop(DEADLINE)
            before, after = ({(partition, offset, value) for partition, offset, _, value in member.records} for member in self.members[group])
            logs.assert_same(group, stored, sorted(before | after))
            resumed = [min(offset for each, offset, _ in after if each == partition) for partition in range(PARTITIONS)]
            assert at_least(resumed, self.copied_offsets[group]), f"{group} went back from {self.copied_offsets[group]} to {resumed}"
            print(f"     {group} read {len(before & after)} of {len(stored)} records on both sides")


def main():
    options, report = driver.parse(parser(__doc__)), Report()
    with contextlib.ExitStack() as cleanup:
        s = Scenario(options, cleanup)
        run_steps(report, [
            s.the_application_runs_on_kafka, s.check_finds_a_name_that_is_taken, s.the_mirror_has_the_same_batches_and_is_read_only,
            s.it_follows_partitions_settings_and_the_log_start, s.kafka_and_the_controller_of_logd_are_killed, s.consumers_move,
            s.a_mirror_leader_is_killed_during_a_transaction, s.producers_move_and_wait, s.a_producer_that_moves_too_early_is_named,
            s.an_open_transaction_delays_promotion,
            s.both_sides_are_equal, s.the_application_runs_on_logd, s.every_acknowledged_record_is_stored_once_and_in_order,
            s.groups_skip_nothing_and_repeat_only_what_was_not_copied,
        ])
    report.finish(s.target.logd)


if __name__ == "__main__":
    main()
