"""Two Kafka brokers lose mirrored records in an unclean election. Exactly the affected topics fail, until resync or failover."""

import contextlib

from harness import driver
from harness.ports import HOST
from harness.report import Report
from harness.wire import Connection
from migration import logs
from migration.clusters import ClusterClient, Kafka, Target, parser, send, wait_equal
from zookeeper.servers import run_steps

# REGROWN is longer than its mirror again before logd sees it, so only the leader epochs show the loss.
INTACT, SHORTER, REGROWN = TOPICS = ("intact", "shorter", "regrown")


class Scenario:
    def __init__(self, options, cleanup):
        controller, self.first, self.second = nodes = [Kafka(options, cleanup) for _ in range(3)]
        quorum = f"{HOST}:{controller.controller_port}"
        for number, node in enumerate(nodes):
            role, listener = ("controller", f"CONTROLLER://{quorum}") if node is controller else ("broker", f"PLAINTEXT://{node.bootstrap}")
            node.settings |= {"node.id": number, "process.roles": role, "listeners": listener, "advertised.listeners": listener,
                              "controller.quorum.bootstrap.servers": quorum, "unclean.leader.election.enable": "true",
                              "unclean.leader.election.interval.ms": 1000,
                              "offsets.topic.replication.factor": 2}  # verify fails while a group coordinator is offline
            node.start(wait=False)
        self.source = ClusterClient(self.first, self.second)
        self.target = Target(options, cleanup, self.source.bootstrap)
        for broker in self.source.brokers:
            broker.wait_ready()
        with Connection(self.first.port) as connection:
            wait_equal("the number of Kafka brokers", lambda: len(connection.metadata([])["brokers"]), 2)

    def a_clean_election_changes_nothing(self):
        for topic in TOPICS:
            self.source.create(topic)
            self.source.write(topic, range(100))
        self.target.mirror("create")
        for topic in TOPICS:
            self.target.catch_up(self.source, topic)
        # The leader of SHORTER is the one that misses the next records.
        if self.source.leaders(SHORTER)[0] == self.first.port:
            self.first, self.second = self.second, self.first
        self.second.stop()
        for topic in (SHORTER, REGROWN):
            self.source.write(topic, range(100, 200))
            logs.compare(self.source, self.target, topic)

    def an_unclean_election_fails_the_topics_that_lost_records(self):
        before = {topic: logs.batches(self.target, topic) for topic in (SHORTER, REGROWN)}
        self.target.mirror("pause", REGROWN)
        self.first.kill()
        self.second.start()
        for topic in TOPICS:
            assert self.source.offsets(topic) == [100]
        # Batches of one record, so that one of them starts exactly at the mirror's end.
        send(self.source.producer(REGROWN, {"batch.num.messages": 1}), REGROWN, range(1000, 1150))
        self.target.mirror("resume", REGROWN)
        for topic, batches in before.items():
            error = self.target.wait_topic(topic, "fails", lambda status: status["state"] == "failed")["error"]
            assert "100" in error, f"the error does not say where the logs diverge: {error}"
            logs.assert_same(topic, batches, logs.batches(self.target, topic))
        self.source.write(INTACT, range(100, 200))
        logs.compare(self.source, self.target, INTACT)

    def verify_names_the_first_difference(self):
        output = self.target.mirror_fails("verify", REGROWN)
        assert "offset 100" in output, output

    def resync_copies_the_new_log(self):
        self.target.mirror("resync", REGROWN, "--yes")
        logs.compare(self.source, self.target, REGROWN)
        self.target.mirror("verify", REGROWN)

    def failover_keeps_the_records_that_kafka_lost(self):
        self.target.mirror("failover", SHORTER, "--yes")
        self.target.write(SHORTER, range(200, 210))
        logs.assert_same(SHORTER, [(n, n) for n in range(210)], [(record.offset(), int(record.key())) for record in self.target.read(SHORTER)])


if __name__ == "__main__":
    report = Report()
    with contextlib.ExitStack() as stack:
        s = Scenario(driver.parse(parser(__doc__)), stack)
        run_steps(report, [s.a_clean_election_changes_nothing, s.an_unclean_election_fails_the_topics_that_lost_records,
                           s.verify_names_the_first_difference, s.resync_copies_the_new_log, s.failover_keeps_the_records_that_kafka_lost])
    report.finish(s.target.logd)
