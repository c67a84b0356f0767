"""Debezium on Kafka Connect captures a PostgreSQL table, while each broker and then the worker is killed."""

import json
import urllib.request

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from applications.postgres import Postgres
from applications.programs import Program, kill_each_broker
from harness import driver
from harness.broker import get
from harness.closed import Closed
from harness.java import JAVA
from harness.ports import HOST, free_port
from harness.report import DEADLINE
from migration.clusters import complete, wait_equal, write_properties

TOPIC, PARTITIONS, SNAPSHOT_ROWS = "shop.public.orders", 3, 500
# By prefix. docs/connect-and-streams.md lists the same.
ACLS = [
    (ResourceType.TOPIC, "connect-", ["CREATE", "READ", "WRITE", "DESCRIBE_CONFIGS"]),
    (ResourceType.TOPIC, "shop.", ["CREATE", "WRITE"]),
    (ResourceType.GROUP, "connect", ["READ"]),
    (ResourceType.TRANSACTIONAL_ID, "connect-", ["WRITE"]),
]


class Pipeline:
    def __init__(self, options, cleanup, home, reader_settings, worker_settings):
        self.database, self.url = Postgres(home, cleanup), f"http://{HOST}:{free_port()}"
        self.database.execute(f"create table orders (id int primary key, amount int); insert into orders select generate_series(1, {SNAPSHOT_ROWS}), 0")
        self.expected, self.received = [(row, "r") for row in range(1, SNAPSHOT_ROWS + 1)], []
        properties = write_properties(home / "worker.properties", {
            "bootstrap.servers": reader_settings["bootstrap.servers"], "group.id": "connect", "listeners": self.url,
            "plugin.path": driver.install("applications", "debezium"), "plugin.discovery": "service_load", "scheduled.rebalance.max.delay.ms": 0,
            **{f"{part}.converter": "org.apache.kafka.connect.json.JsonConverter" for part in ("key", "value")},
            **{f"{part}.storage.topic": f"connect-{part}" for part in ("config", "offset", "status")}, **worker_settings})
        self.worker = Program(home / "worker.log", [*JAVA, "-Xmx512m", "-Dlog4j2.level=INFO", "-cp", options.tools / "java/*",
                                                    "org.apache.kafka.connect.cli.ConnectDistributed", properties])
        cleanup.callback(self.worker.kill)
        self.consumer = Consumer(reader_settings | {"group.id": "unused", "enable.auto.commit": False, "log_level": 2})
        cleanup.callback(self.consumer.close)

    def start(self):
        self.worker.start().wait_until("the worker is ready", lambda: get(f"{self.url}/health")[0] == 200)
        connector = json.dumps({"name": "shop", "config": {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "shop",
            "database.hostname": HOST, "database.port": self.database.port, "database.user": "postgres", "database.dbname": "postgres",
            "topic.creation.default.partitions": PARTITIONS, "topic.creation.default.replication.factor": 3}})
        request = urllib.request.Request(f"{self.url}/connectors", connector.encode(), {"Content-Type": "application/json"})
        urllib.request.urlopen(request, timeout=DEADLINE).close()
        self.wait_until("the topic exists", lambda: TOPIC in self.consumer.list_topics(timeout=DEADLINE).topics)
        self.consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])

    def wait_until(self, what, condition):
        def holds():
            status = get(f"{self.url}/connectors/shop/status")[2]
            assert "FAILED" not in status, status
            return condition()
        self.worker.wait_until(what, holds)

    def write(self):
        first = self.expected[-1][0] + 1
        last = first + 9
        self.database.execute(f"insert into orders select generate_series({first}, {last}), 0; update orders set amount = 1 where id >= {first};"
                              f"delete from orders where id = {last}")
        self.expected += [(row, operation) for operation in "cu" for row in range(first, last + 1)] + [(last, "d"), (last, "tombstone")]

    def has_received_all(self):
        for record in self.consumer.consume(10_000, 0.1):
            assert not record.error(), record.error()
            self.received.append((json.loads(record.key())["payload"]["id"], json.loads(record.value())["payload"]["op"] if record.value() else "tombstone"))
        return set(self.received) >= set(self.expected)

    def wait_for_output(self):
        self.wait_until("every change has arrived", self.has_received_all)

    def run(self, brokers):
        self.start()
        self.wait_for_output()
        kill_each_broker(brokers, self.write, self.wait_for_output)
        # Without an offset after the snapshot, the next worker would take another one.
        self.wait_until("the snapshot is committed", lambda: "lsn_proc" in get(f"{self.url}/connectors/shop/offsets")[2])
        self.write()
        self.worker.kill()
        self.write()
        self.worker.start()
        self.wait_for_output()


def by_row(events):
    return sorted(events, key=lambda event: event[0])


def test_every_change_arrives_in_order(options, cluster, cleanup, tmp_path):
    pipeline = Pipeline(options, cleanup, tmp_path, cluster.client_settings, {"offset.flush.interval.ms": 5000})
    pipeline.run(cluster.brokers)
    assert by_row(dict.fromkeys(pipeline.received)) == by_row(pipeline.expected)


def test_every_change_arrives_exactly_once_on_a_secured_cluster(options, cleanup, tmp_path):
    secured = Closed(options)
    cleanup.callback(secured.broker.assert_no_panic)
    cleanup.callback(secured.stop)
    wait_equal("the number of brokers", lambda: len(secured.broker.metadata([])["brokers"]), 3)
    principal, login = secured.user("connect", "SCRAM-SHA-512")
    complete(secured.admin.create_acls([AclBinding(kind, prefix, ResourcePatternType.PREFIXED, principal, "*", AclOperation[name], AclPermissionType.ALLOW)
                                        for kind, prefix, operations in ACLS for name in operations]))
    security = {
        "security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": login["ca"], "sasl.mechanism": login["mechanism"],
        "sasl.jaas.config": f'org.apache.kafka.common.security.scram.ScramLoginModule required username="connect" password="{login["password"]}";'}
    settings = {prefix + name: value for prefix in ("", "producer.", "consumer.", "admin.") for name, value in security.items()}
    pipeline = Pipeline(options, cleanup, tmp_path, secured.librdkafka(secured.operator), settings | {"exactly.once.source.support": "enabled"})
    pipeline.run(secured.members())
    assert by_row(pipeline.received) == by_row(pipeline.expected)
