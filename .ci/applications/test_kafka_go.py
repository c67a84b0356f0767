"""segmentio/kafka-go, which has its own implementation of the protocol."""

import pytest

from applications.programs import Program, kill_each_broker
from harness import driver
from harness.report import DEADLINE
from migration.clusters import wait_equal

TOPIC = "numbers"


@pytest.fixture
def application(cluster, cleanup, tmp_path):
    program = Program(tmp_path / "kafka-go.log", [driver.install("applications", "kafka-go") / "kafka-go", cluster.bootstrap, TOPIC])
    cleanup.callback(program.kill)
    return program


def test_a_group_reads_every_record_while_brokers_are_killed(cluster, application):
    written = set()

    def write():
        written.add(value := str(len(written)))
        application.send(value)

    def wait_for_output():
        application.wait_until("every record is read", lambda: set(application.reported("wrote")) == set(application.reported("read")) == written)

    cluster.create(TOPIC, 3)
    application.start()
    write()
    wait_for_output()
    kill_each_broker(cluster.brokers, write, wait_for_output)


def test_it_reads_a_compacted_topic_of_idempotent_producers(cluster, application):
    cluster.create(TOPIC, 1, {"cleanup.policy": "compact", "segment.bytes": 16384})
    for name in "abc":
        producer = cluster.producer(TOPIC)
        for number in range(6):
            producer.produce(TOPIC, f"{name}{number}", "price")
            assert producer.flush(DEADLINE) == 0
    producer.produce(TOPIC, "roll", bytes(16200))
    assert producer.flush(DEADLINE) == 0
    wait_equal("the number of records", lambda: len(cluster.read(TOPIC)), 2)
    application.start().wait_until("the last record is read", lambda: "roll" in application.reported("read"))
    assert application.reported("read") == ["c5", "roll"]
