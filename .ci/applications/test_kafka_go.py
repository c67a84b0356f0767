"""segmentio/kafka-go, which has its own implementation of the protocol."""

import pytest

from applications.programs import kill_each_broker
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import LIBRARIES
from harness.report import DEADLINE, until
from migration.clusters import wait_equal

TOPIC = "numbers"


@pytest.fixture
def client(cluster, cleanup, tmp_path):
    process = Client(LIBRARIES["kafka-go"], cluster.bootstrap, tmp_path / "kafka-go", {"batch.num.messages": 1})
    cleanup.callback(process.close)
    return process


def test_a_group_reads_every_record_while_brokers_are_killed(cluster, client):
    values, read, repeated = [], set(), set()

    def write(value=None):
        values.append(value or str(len(values)))
        writer.write()

    def is_delivered():
        # kafka-go gives up after ten attempts, and then the application sends the record again.
        for number in writer.deliveries.failures.copy().keys() - repeated:
            repeated.add(number)
            write(values[number])
        return {record.value for record in writer.acknowledged()} == read == set(values)

    def wait_for_output():
        writer.wait("has every record read", is_delivered, 3 * DEADLINE)

    cluster.create(TOPIC, 3)
    client.consume(TOPIC, TOPIC, lambda _partition, _offset, value: read.add(value))
    writer = Writer(client, TOPIC, lambda number: Record(values[number]), tolerated=["failed"])
    write()
    wait_for_output()
    kill_each_broker(cluster.brokers, write, wait_for_output)
    writer.stop()


def test_it_reads_a_compacted_topic_of_idempotent_producers(cluster, client):
    cluster.create(TOPIC, 1, {"cleanup.policy": "compact", "segment.bytes": 16384})
    for name in "abc":
        producer = cluster.producer(TOPIC)
        for number in range(6):
            producer.produce(TOPIC, f"{name}{number}", "price")
            assert producer.flush(DEADLINE) == 0
    producer.produce(TOPIC, "roll", bytes(16200))
    assert producer.flush(DEADLINE) == 0
    wait_equal("the number of records", lambda: len(cluster.read(TOPIC)), 2)
    read = []
    client.consume(TOPIC, TOPIC, lambda _partition, _offset, value: read.append(value))
    until(3 * DEADLINE, f"the last record is read ({client.log_path})", lambda: "roll" in read)
    assert read == ["c5", "roll"]
