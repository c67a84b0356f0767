"""Spark Structured Streaming reads a transactional topic."""

import sys
import time

from applications.programs import Program, kill_each_broker
from harness import driver
from harness.ports import HOST
from harness.report import DEADLINE


def test_files_have_each_committed_record_once_while_brokers_are_killed(cluster, cleanup, tmp_path):
    for topic in "in", "out":
        cluster.create(topic, 3)
    producer, committed, first_timestamp = cluster.transactional_producer("in", "source"), [], int(time.time()) * 1000
    variables = {"PYTHONPATH": f"{driver.CI}:{driver.install('applications', 'pyspark')}", "SPARK_LOCAL_IP": HOST}
    command = [sys.executable, driver.CI / "applications/spark_job.py", cluster.bootstrap, driver.install("applications", "spark-kafka")]
    spark = Program(tmp_path / "spark.log", command, variables)
    cleanup.callback(spark.kill)  # its JVM exits with it

    def write():
        numbers = range(len(committed), len(committed) + 30)
        for sign, finish in (1, producer.commit_transaction), (-1, producer.abort_transaction):
            producer.begin_transaction()
            for number in numbers:
                producer.produce("in", str(sign * number), partition=number % 3, timestamp=first_timestamp + number)
            assert producer.flush(DEADLINE) == 0
            finish(DEADLINE)
        committed.extend(numbers)

    def wait_for_output():
        """Spark writes to Kafka at least once."""
        spark.wait_until("the records are copied", lambda: {int(record.value()) for record in cluster.read("out")} == set(committed))

    write()
    spark.start()
    wait_for_output()
    kill_each_broker(cluster.brokers, write, wait_for_output)
    spark.send(str(first_timestamp + 17))
    spark.finish()
    assert sorted(map(int, spark.reported("file"))) == committed
    assert sorted(map(int, spark.reported("since"))) == committed[17:]
