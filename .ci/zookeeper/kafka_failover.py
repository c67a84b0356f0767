"""Three brokers of Kafka 3.9 keep their metadata in logd. The leader of logd's tree is killed before each administrative action."""

import argparse
import contextlib
import json
import pathlib
import ssl
from collections.abc import Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient, NewPartitions, NewTopic, ResourcePatternType, ResourceType

from harness import broker as brokers
from harness import driver
from harness.closed import Authority, Closed
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import LIBRARIES
from harness.logctl import Logctl
from harness.ports import HOST
from harness.report import DEADLINE, Report, until
from harness.wire import Connection, batch
from zookeeper import servers
from zookeeper.protocol import OPEN_ACL, Session

CHROOT, TOPIC, PARTITIONS = "/kafka", "events", 6
BROKER_IDS = [1, 2, 3]
TOPIC_AUTHORIZATION_FAILED = 29


class KafkaBroker(brokers.Broker):
    kind = "kafka"
    ready_within = 3 * DEADLINE

    def __init__(self, scratch: pathlib.Path, broker_id: int, settings: dict[str, str]) -> None:
        super().__init__(scratch)
        self.settings = settings | {
            "broker.id": str(broker_id), "listeners": f"PLAINTEXT://{HOST}:{self.port}", "log.dirs": str(self.data),
            "auto.create.topics.enable": "false", "log.cleaner.enable": "false", "offsets.topic.num.partitions": "1",
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "allow.everyone.if.no.acl.found": "true",
        }

    def command(self) -> list[str]:
        config = self.home / "server.properties"
        config.write_text("".join(f"{name}={value}\n" for name, value in self.settings.items()))
        return [*servers.JAVA, "-cp", f"{driver.install('zookeeper', 'kafka')}/*", "kafka.Kafka", str(config)]


def result(futures: dict[Any, Any]) -> None:
    for future in futures.values():
        future.result(DEADLINE)


def secure(options: argparse.Namespace) -> tuple[dict[str, str], dict[str, str], ssl.SSLContext]:
    """Issues certificates, and returns logd's settings, Kafka's settings and the TLS context of a super user."""
    directory = options.scratch / "ca"
    authority = Authority(options.logctl, directory)
    admin, kafka = authority.user("admin"), authority.user("kafka")
    keystore = directory / "kafka.pem"
    keystore.write_text(pathlib.Path(kafka["key"]).read_text() + pathlib.Path(kafka["cert"]).read_text())
    logd_settings = authority.broker() | {"LOGD_AUTH__SUPER_USERS": "User:CN=admin"}
    kafka_settings = {"zookeeper.ssl.client.enable": "true", "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
                      "zookeeper.ssl.keystore.location": str(keystore), "zookeeper.ssl.keystore.type": "PEM",
                      "zookeeper.ssl.truststore.location": admin["ca"], "zookeeper.ssl.truststore.type": "PEM", "zookeeper.set.acl": "true"}
    return logd_settings, kafka_settings, Closed.context(admin)


class Scenario:
    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self.cleanup = cleanup
        logd_settings, kafka_settings, tls = secure(options) if options.secured else ({}, {}, None)
        self.logd = cleanup.enter_context(servers.Ensemble(options.logd, options.scratch, logd_settings, tls))
        if options.secured:
            logctl = Logctl(options.logctl, "--brokers", self.logd.bootstrap, "--tls", options.scratch / "ca" / "admin")
            logctl.output("acl", "allow", "User:CN=kafka", "--tree", CHROOT, "--operation", "all")
        kafka_settings["zookeeper.connect"] = self.logd.connect_string + CHROOT
        self.kafka = {broker_id: KafkaBroker(options.scratch, broker_id, kafka_settings) for broker_id in BROKER_IDS}
        for broker in self.kafka.values():
            broker.start(wait=False)
            cleanup.callback(broker.kill)
        for broker in self.kafka.values():
            broker.wait_ready()
        self.bootstrap = ",".join(broker.bootstrap for broker in self.kafka.values())
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 2})
        self.writer = Writer(Client(LIBRARIES["librdkafka"], self.bootstrap, options.scratch / "writer"), TOPIC,
                             lambda number: Record(str(number), partition=number % PARTITIONS))
        cleanup.callback(self.writer.close)
        self.registrations = self.read_registrations()

    def session(self) -> Session:
        port = next(port for broker, port in zip(self.logd.brokers, self.logd.ports, strict=True) if broker.alive())
        return servers.open_session(port, self.logd.tls)

    def read_registrations(self) -> list[int]:
        """The zxids that created the ephemeral nodes of the controller and the brokers."""
        with self.session() as session:
            return [session.call("exists", CHROOT + path, False)[0].czxid for path in ["/controller", *(f"/brokers/ids/{n}" for n in BROKER_IDS)]]

    def controller(self) -> int | None:
        with self.session() as session:
            [(error, *fields)] = session.pipeline([("getData", f"{CHROOT}/controller", False)])
        return json.loads(fields[0])["brokerid"] if error == "ok" else None

    def partitions(self, topic: str) -> list[Any]:
        """The partitions of a topic once all running Kafka brokers describe them alike, and none before."""
        views = []
        for broker in filter(KafkaBroker.alive, self.kafka.values()):
            with Connection(broker.port) as connection:
                views.append(sorted(connection.metadata([topic])["topics"][topic]["partitions"], key=lambda partition: partition["index"]))
        return views[0] if all(view == views[0] for view in views) else []

    def wait_in_sync(self, topic: str, count: int) -> list[Any]:
        def in_sync() -> list[Any]:
            partitions = self.partitions(topic)
            return partitions if len(partitions) == count and all(sorted(p["isr"]) == sorted(p["replicas"]) for p in partitions) else []
        return list(until(DEADLINE, f"{topic} has {count} partitions with all replicas in sync", in_sync, pause=0.2))

    @contextlib.contextmanager
    def tree_leader_killed(self) -> Iterator[None]:
        killed = self.logd.kill_leader()
        yield
        killed.start()

    def topics_are_created_extended_and_deleted(self) -> None:
        with self.tree_leader_killed():
            result(self.admin.create_topics([NewTopic(TOPIC, PARTITIONS, 2), NewTopic("brief", 1, 3)]))
            self.wait_in_sync(TOPIC, PARTITIONS)
            self.writer.rate = 50
        with self.tree_leader_killed():
            result(self.admin.create_partitions([NewPartitions("brief", 4)]))
            self.wait_in_sync("brief", 4)
        with self.tree_leader_killed():
            result(self.admin.delete_topics(["brief"]))
            with self.session() as session:
                until(DEADLINE, "the topic's node is deleted", lambda: "brief" not in session.children(f"{CHROOT}/brokers/topics"))

    def an_acl_reaches_every_broker(self) -> None:
        result(self.admin.create_topics([NewTopic("guarded", 3, replica_assignment=[[n] for n in BROKER_IDS])]))
        self.wait_in_sync("guarded", 3)

        def produce_errors() -> set[int]:
            errors = set()
            for partition, broker in enumerate(self.kafka.values()):
                with Connection(broker.port) as connection:
                    errors.add(connection.produce("guarded", batch([b"x"]), partition=partition)[0])
            return errors

        until(DEADLINE, "every broker accepts a record", lambda: produce_errors() == {0})
        with self.tree_leader_killed():
            result(self.admin.create_acls([
                AclBinding(ResourceType.TOPIC, "guarded", ResourcePatternType.LITERAL, "User:ANONYMOUS", "*", AclOperation.READ, AclPermissionType.ALLOW)]))
            until(DEADLINE, "every broker denies writes", lambda: produce_errors() == {TOPIC_AUTHORIZATION_FAILED})

    def partitions_are_reassigned(self) -> None:
        targets = [[n % len(BROKER_IDS) + 1 for n in partition["replicas"]] for partition in self.wait_in_sync(TOPIC, PARTITIONS)]
        plan = {"version": 1, "partitions": [{"topic": TOPIC, "partition": index, "replicas": replicas} for index, replicas in enumerate(targets)]}
        with self.tree_leader_killed(), self.session() as session:
            session.call("create", f"{CHROOT}/admin/reassign_partitions", json.dumps(plan), OPEN_ACL, 0)
            until(DEADLINE, "the controller has finished the plan", lambda: "reassign_partitions" not in session.children(f"{CHROOT}/admin"))
            until(DEADLINE, "the replicas have moved", lambda: [p["replicas"] for p in self.wait_in_sync(TOPIC, PARTITIONS)] == targets)

    def no_session_was_lost(self) -> None:
        assert self.read_registrations() == self.registrations, "a Kafka broker has registered again, or the controller has changed"

    def the_controller_fails_over(self) -> None:
        old = self.controller()
        assert old is not None, "Kafka has no controller"
        self.kafka[old].kill()
        with self.tree_leader_killed():
            until(DEADLINE, "another broker is the controller", lambda: self.controller() not in (old, None), pause=0.5)
            until(DEADLINE, "every partition has a live leader",
                  lambda: sum(p["leader"] not in (old, -1) for p in self.partitions(TOPIC)) == PARTITIONS, pause=0.2)
            self.kafka[old].start()
            self.wait_in_sync(TOPIC, PARTITIONS)

    def all_records_are_intact(self) -> None:
        self.writer.stop(2 * DEADLINE)
        sent = len(self.writer.acknowledged())
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True})
        self.cleanup.callback(consumer.close)
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        numbers: list[list[int]] = [[] for _ in range(PARTITIONS)]
        finished: set[int] = set()
        while len(finished) < PARTITIONS:
            message = consumer.poll(DEADLINE)
            assert message is not None, f"only partitions {finished} were read to their end"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                finished.add(message.partition())
            else:
                numbers[message.partition()].append(int(message.value()))
        assert all(numbers), "a partition is empty"
        assert numbers == [list(range(partition, sent, PARTITIONS)) for partition in range(PARTITIONS)], "records are lost, repeated or reordered"
        print(f"     {sent} records")

    def credentials_belong_to_the_certificate(self) -> None:
        with self.session() as session:
            acl, _ = session.call("getACL", f"{CHROOT}/config/users")
        assert acl == [(31, "x509", "CN=kafka")], acl


def main() -> None:
    parser = driver.parser(__doc__)
    parser.add_argument("--secured", action="store_true", help="logd requires TLS, and Kafka logs in with a client certificate")
    options = driver.parse(parser)
    report = Report()
    with contextlib.ExitStack() as cleanup:
        scenario = Scenario(options, cleanup)
        steps = [scenario.topics_are_created_extended_and_deleted, scenario.an_acl_reaches_every_broker, scenario.partitions_are_reassigned,
                 scenario.no_session_was_lost, scenario.the_controller_fails_over, scenario.all_records_are_intact]
        if options.secured:
            steps.append(scenario.credentials_belong_to_the_certificate)
        servers.run_steps(report, steps)
    report.finish(scenario.logd)


if __name__ == "__main__":
    main()
