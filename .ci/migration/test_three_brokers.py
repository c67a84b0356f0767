"""Migrates from three Kafka brokers. The leader of a compacted topic stops during its first copy, and the groups' coordinator moves."""

import contextlib

from confluent_kafka import Consumer, TopicPartition

from harness import driver
from harness.report import DEADLINE, Report, until
from migration import logs
from migration.clusters import FAST_KAFKA, ClusterClient, Kafka, Target, parser, send, wait_equal
from zookeeper.servers import run_steps

TABLE, KEYS = "table", 3000
GROUPS = ["a", "b", "c"]  # one for each partition of __consumer_offsets
REPLICATED = {"offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": 3, "transaction.state.log.replication.factor": 3, "min.insync.replicas": 2}


def table(cluster):
    latest = {record.key(): (record.offset(), record.value()) for record in cluster.read(TABLE)}
    return sorted((key, *record) for key, record in latest.items() if record[1] is not None)


class Scenario:
    def __init__(self, options, cleanup):
        nodes = [Kafka(options, cleanup, FAST_KAFKA | REPLICATED) for _ in range(3)]
        for number, node in enumerate(nodes[1:], 2):
            node.join(nodes[0], number)
        self.source = ClusterClient(*(node.start(wait=False) for node in nodes))
        self.target = Target(options, cleanup, self.source.bootstrap)
        for node in nodes:
            node.wait_ready()
        wait_equal("the number of Kafka brokers", lambda: len(self.source.admin.list_topics(timeout=DEADLINE).brokers), 3)

    def commit(self, offset):
        for group in GROUPS:
            self.source.committed(group, TABLE)  # waits for the coordinator
            with contextlib.closing(Consumer(self.source.client_settings | {"group.id": group})) as consumer:
                consumer.commit(offsets=[TopicPartition(TABLE, 0, offset)], asynchronous=False)
            assert self.source.committed(group, TABLE) == [offset]

    def change_and_compact(self, updated, deleted):
        producer = self.source.producer(TABLE, {"batch.num.messages": 20})
        for key in deleted:
            producer.produce(TABLE, None, str(key))
        send(producer, TABLE, updated)
        gone = {b"%d" % key for key in deleted}

        def is_compacted():
            send(producer, TABLE, ["roll"])
            return not any(record.key() in gone and record.value() for record in self.source.read(TABLE))
        until(DEADLINE, "Kafka compacts the topic", is_compacted, pause=0.5)

    def kafka_has_a_compacted_topic(self):
        # Broker 1 is the controller, and must stay.
        self.source.create(TABLE, 1, {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0}, replicas=[2, 3, 1])
        send(self.source.producer(TABLE, {"batch.num.messages": 20}), TABLE, range(KEYS))
        producer = self.source.transactional_producer(TABLE, "writer")
        for key, finish in ("aborted", producer.abort_transaction), ("committed", producer.commit_transaction):
            producer.begin_transaction()
            send(producer, TABLE, [key])
            finish(DEADLINE)
        self.change_and_compact(range(0, KEYS, 3), range(1, KEYS, 30))
        self.commit(2000)

    def its_leader_stops_during_the_first_copy(self):
        leader = self.source.brokers[1]
        assert self.source.leaders(TABLE) == {0: leader.port}
        self.target.mirror("create", "--throttle", "1KiB")
        self.target.wait_topic(TABLE, "has its first records", lambda status: status["partitions"][0]["end_offset"])
        leader.stop()
        self.change_and_compact(range(0, KEYS, 5), range(2, KEYS, 30))
        assert 0 < self.target.offset(TABLE, 0) < KEYS, "the first copy ended too early"

    def verify_and_prepare_refuse_the_partial_copy(self):
        for command in (["verify"], ["promote", "--prepare"]):
            assert "incomplete" in self.target.mirror_fails(*command), self.target.printed[-1]

    def the_copy_becomes_complete(self):
        self.target.mirror("alter", "--throttle", "0")
        self.target.catch_up(self.source, TABLE)
        wait_equal("the list of obstacles", lambda: self.target.status()["obstacles"], [])
        self.target.mirror("verify")

    def they_refuse_a_hanging_transaction(self):
        producer = self.source.transactional_producer(TABLE, "writer")
        producer.begin_transaction()
        send(producer, TABLE, ["hanging"])
        self.target.catch_up(self.source, TABLE)
        for command in (["verify", "--wait", "1s"], ["promote", "--prepare"]):
            assert "has not ended" in self.target.mirror_fails(*command), self.target.printed[-1]
        producer.abort_transaction(DEADLINE)

    def the_promoted_topic_has_the_same_keys_and_offsets(self):
        self.target.mirror("promote", "--prepare")
        self.commit(1000)
        self.target.promote()
        logs.assert_same(TABLE, table(self.source), table(self.target))
        assert [self.target.committed(group, TABLE) for group in GROUPS] == [[1000]] * len(GROUPS)
        self.target.write(TABLE, ["new"])


if __name__ == "__main__":
    report = Report()
    with contextlib.ExitStack() as stack:
        s = Scenario(driver.parse(parser(__doc__)), stack)
        run_steps(report, [s.kafka_has_a_compacted_topic, s.its_leader_stops_during_the_first_copy, s.verify_and_prepare_refuse_the_partial_copy,
                           s.the_copy_becomes_complete, s.they_refuse_a_hanging_transaction, s.the_promoted_topic_has_the_same_keys_and_offsets])
    report.finish(s.target.logd)
