"""A Kafka Streams application moves while its input keeps arriving. It restores its state from the mirrored changelog and counts exactly."""

import collections
import contextlib

from applications.programs import Program
from harness import driver
from harness.agents import CLIENTS
from harness.background import Background
from harness.java import compiled, java
from harness.report import DEADLINE, Report, until
from migration import logs
from migration.clusters import EARLIEST, PARTITIONS, parser, send, start_both

WORDS, COUNTS = "words", "counts"


class Words(Background):
    def __init__(self, cluster):
        super().__init__()
        self.producer, self.rounds = cluster.producer(WORDS), 0

    def work(self):
        while not self.stopping.wait(0.1):
            send(self.producer, WORDS, range(1 + self.rounds % 20), self.rounds % PARTITIONS)
            self.rounds += 1


def migrate(options, cleanup):
    source, target = start_both(options, cleanup)

    def start(cluster, name):
        program = Program(options.scratch / f"{name}.log", [*java(options.tools, compiled(options.tools, CLIENTS / "WordCount.java")),
                                                            "WordCount", cluster.bootstrap, WORDS, COUNTS, options.scratch / name])
        cleanup.callback(program.kill)
        return program.start()

    def wait_counted(cluster, program):
        count = max(1, sum(cluster.offsets(WORDS)))
        until(DEADLINE, lambda: f"{count} words are counted: {program.log_tail(5)}", lambda: len(cluster.read(COUNTS)) >= count, pause=1)

    for topic in (WORDS, COUNTS):
        source.create(topic, PARTITIONS)
    words = Words(source)
    words.start()
    cleanup.callback(words.stopping.set)
    old = start(source, "streams-on-kafka")
    wait_counted(source, old)
    target.mirror("create")
    [repartition] = [topic for topic in source.admin.list_topics(timeout=DEADLINE).topics if topic.endswith("-repartition")]
    target.catch_up(source, repartition)
    target.logd.restart_after_kill()
    until(DEADLINE, "Streams purges its repartition topic", lambda: any(source.offsets(repartition, EARLIEST)), pause=1)
    old.stop()
    words.stop(DEADLINE)
    source.write(WORDS, range(20))
    # Streams may have purged records that it had processed while the mirror was down.
    target.catch_up(source, repartition)
    target.mirror("acknowledge", repartition)
    target.promote()
    source.brokers[0].kill()

    target.write(WORDS, range(20))
    new = start(target, "streams-on-logd")
    wait_counted(target, new)
    new.stop()
    totals = collections.Counter(record.value() for record in target.read(WORDS))
    assert totals.total() == 40 + sum(1 + number % 20 for number in range(words.rounds)), "the input differs from what was acknowledged"
    expected = [b"%s %d" % (word, count + 1) for word, total in totals.items() for count in range(total)]
    logs.assert_same(COUNTS, sorted(expected), sorted(record.value() for record in target.read(COUNTS)))


if __name__ == "__main__":
    report = Report()
    with report.test("Kafka Streams counts every word once"), contextlib.ExitStack() as stack:
        migrate(driver.parse(parser(__doc__)), stack)
    report.finish()
