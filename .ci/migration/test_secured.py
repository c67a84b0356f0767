"""Mirrors Kafka 3.9 with ZooKeeper over SASL_SSL, as a user who may only read. One topic begins in message format 1."""

import base64
import contextlib
import re
import secrets
import subprocess
import time
import tomllib

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import (AclBinding, AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType, ScramCredentialInfo,
                                   ScramMechanism, UserScramCredentialDeletion, UserScramCredentialUpsertion)

from harness import driver
from harness.closed import Authority
from harness.java import JAVA
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from migration import logs
from migration.clusters import EARLIEST, FAST_LOGD, ClusterClient, Target, complete, parser, retried, wait_equal, write_properties
from zookeeper.kafka_failover import KafkaBroker
from zookeeper.servers import ZooKeeper, run_steps

ORDERS, LEGACY, HIDDEN, GROUP = "shop.orders", "shop.legacy", "salaries", "shop.billing"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
LOGIN_FAILED = re.compile("authentication|password|login", re.IGNORECASE)


def acl(user, operation, kind, prefix, host="*", permission=AclPermissionType.ALLOW):
    return AclBinding(kind, prefix, ResourcePatternType.PREFIXED, f"User:{user}", host, operation, permission)


ACLS = [
    acl("mirror", AclOperation.READ, ResourceType.TOPIC, "shop."),
    acl("mirror", AclOperation.DESCRIBE_CONFIGS, ResourceType.TOPIC, "shop."),
    acl("mirror", AclOperation.DESCRIBE, ResourceType.GROUP, "shop."),
    acl("billing", AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID, "billing"),
    acl("billing", AclOperation.ALL, ResourceType.TOPIC, HIDDEN, HOST, AclPermissionType.DENY),
]


def acls_of(cluster):
    everything = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
    return set(retried(lambda: cluster.admin.describe_acls(everything).result()))


class Scenario:
    """The test itself uses Kafka's plaintext listener, as a super user."""

    def __init__(self, options, cleanup):
        self.scratch, self.address = options.scratch, f"{HOST}:{free_port()}"
        self.passwords = {name: secrets.token_hex(12) for name in ("admin", "first", "second", "wrong")}
        self.ca = options.scratch / "ca"
        Authority(options.logctl, self.ca).broker()
        keystore = self.ca / "kafka.pem"
        keystore.write_text((self.ca / "localhost/tls.key").read_text() + (self.ca / "localhost/tls.crt").read_text())
        zookeeper = ZooKeeper(options.scratch)
        self.kafka = KafkaBroker(options.scratch, 1, {"zookeeper.connect": zookeeper.bootstrap})
        self.kafka.settings |= {
            "listeners": f"PLAINTEXT://{self.kafka.bootstrap},SASL_SSL://{self.address}", "ssl.keystore.type": "PEM", "ssl.keystore.location": keystore,
            "sasl.enabled.mechanisms": "SCRAM-SHA-512", "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
            "allow.everyone.if.no.acl.found": "false", "super.users": "User:ANONYMOUS;User:admin", "offsets.topic.replication.factor": 1,
            "inter.broker.protocol.version": "2.8",  # later ones ignore message.format.version
        }
        for server in (zookeeper, self.kafka):
            cleanup.callback(server.kill)
            server.start()
        self.source = ClusterClient(self.kafka)
        auth = {"LOGD_AUTH__ACLS": "on", "LOGD_AUTH__SUPER_USERS": "User:ANONYMOUS", "LOGD_AUTH__MECHANISMS": "SCRAM-SHA-512", "LOGD_AUTH__REQUIRED": "false"}
        self.target = Target(options, cleanup, self.address, settings=FAST_LOGD | auth)

    def set_password(self, user, name):
        credential = UserScramCredentialUpsertion(user, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), self.passwords[name].encode())
        complete(self.source.admin.alter_user_scram_credentials([credential]))

    def write_client_file(self, password, user="mirror", path=None):
        return write_properties(path or self.target.client_file, {
            "bootstrap.servers": self.address, "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{SCRAM} username="{user}" password="{self.passwords[password]}";',
            "ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca / "ca.crt"})

    def kafka_is_upgraded_from_message_format_1(self):
        self.source.create(LEGACY, 1, {"message.format.version": "0.10.2"})
        producer = self.source.producer(LEGACY, {"enable.idempotence": False})
        for number in range(10):
            producer.produce(LEGACY, str(number), timestamp=int(time.time() - 7200) * 1000)
        assert producer.flush(DEADLINE) == 0
        for topic in (ORDERS, HIDDEN):
            self.source.create(topic)
        self.set_password("mirror", "first")
        self.set_password("admin", "admin")
        complete(self.source.admin.create_acls(ACLS))
        self.kafka.stop()
        del self.kafka.settings["inter.broker.protocol.version"]
        self.kafka.start()
        for topic, end in ((ORDERS, 0), (LEGACY, 10)):
            assert self.source.offsets(topic) == [end]
            self.source.write(topic, range(100))
        assert [self.source.fetch(LEGACY, 0, offset)[16] for offset in (0, 10)] == [1, 2], "the magic bytes are not 1 and 2"
        with contextlib.closing(Consumer(self.source.client_settings | {"group.id": GROUP})) as consumer:
            retried(lambda: consumer.commit(offsets=[TopicPartition(ORDERS, 0, 42)], asynchronous=False))

    def a_wrong_password_creates_no_link(self):
        self.write_client_file("wrong")
        for command in ("check", "create"):
            output = self.target.mirror_fails(command)
            assert LOGIN_FAILED.search(output), output
        assert self.target.query("mirror", "status")["links"] == []

    def check_finds_the_old_format(self):
        self.write_client_file("first")
        output = self.target.mirror_fails("check")
        assert LEGACY in output and "--from" in output, output
        assert re.search("SCRAM users .* not examined: allow .* Describe", output), output
        self.target.mirror("check", "--from", "1h ago")

    def the_old_format_stops_only_its_topic(self):
        self.target.mirror("create")
        self.target.wait_topic(LEGACY, "names the format and the offset", lambda status: all(
            words in (status["partitions"][0]["error"] or "") for words in ("format", "offset 0")))
        logs.compare(self.source, self.target, ORDERS)
        assert self.target.offsets(LEGACY) == [0] and not self.target.leaders(HIDDEN)

    def a_later_start_skips_the_old_format(self):
        self.target.mirror("delete", "--with-topics", "--yes")
        self.target.mirror("create", "--from", "1h ago")
        self.target.catch_up(self.source, LEGACY)
        wait_equal("the log start", lambda: self.target.offsets(LEGACY, EARLIEST), [10])
        logs.assert_same(LEGACY, logs.contents(self.source.read(LEGACY)[10:]), logs.contents(self.target.read(LEGACY)))
        wait_equal("the group's offset", lambda: self.target.committed(GROUP, ORDERS), [42])

    def a_changed_password_is_reported_and_read_again(self):
        self.set_password("mirror", "second")
        self.kafka.stop()
        self.kafka.start()
        assert self.source.offsets(ORDERS) == [100]
        self.source.write(ORDERS, range(100))
        self.target.wait_topic(ORDERS, "names the login", lambda status: LOGIN_FAILED.search(status["partitions"][0]["error"] or ""))
        self.write_client_file("second")
        logs.compare(self.source, self.target, ORDERS)
        wait_equal("the list of errors", lambda: self.target.status()["errors"], [])
        self.target.mirror("verify")

    def export_and_apply_carry_acls_and_quotas(self):
        admin = self.write_client_file("admin", "admin", self.scratch / "admin.properties")

        def on_kafka(*arguments):
            return self.target.logctl(*arguments, "--command-config", admin, bootstrap=self.address)

        on_kafka("quota", "set", "--of-user", "billing", "--produce", "1MiB", "--request-percentage", 50)
        on_kafka("quota", "set", "--of-user", "*", "--consume", "100MiB")
        exported = until(DEADLINE, "both quotas are exported", lambda: (text := on_kafka("export")).count("[[quotas]]") == 2 and text)
        assert not acls_of(self.target), "the link copied ACLs"
        # The link creates the topics, and Kafka does not reveal passwords.
        resources = self.scratch / "resources.toml"
        resources.write_text(exported[exported.index("[[acls]]"):])
        self.target.logctl("apply", resources)
        wait_equal("the set of ACLs", lambda: acls_of(self.target), set(ACLS))
        wait_equal("the list of quotas", lambda: tomllib.loads(self.target.logctl("export")).get("quotas"), tomllib.loads(exported)["quotas"])

    def users_are_imported_from_zookeeper(self):
        def kafka_tool(*arguments):
            return subprocess.check_output([*JAVA, "-cp", f"{driver.install('zookeeper', 'kafka')}/*", *arguments], text=True, timeout=DEADLINE)

        def imported(text, *flags):
            (file := self.scratch / "users.txt").write_text(text)
            return {user["user"]: user["action"] for user in self.target.query("user", "import", file, *flags)["users"]}

        name, node, zookeeper = "web shop/1+", "/config/users/web%20shop%2F1%2B", self.kafka.settings["zookeeper.connect"]
        for user in (name, "deleted"):
            self.set_password(user, "first")
        complete(self.source.admin.alter_user_scram_credentials([UserScramCredentialDeletion("deleted", ScramMechanism.SCRAM_SHA_512)]))
        described = kafka_tool("kafka.admin.ConfigCommand", "--zookeeper", zookeeper, "--describe", "--entity-type", "users")
        assert imported(described, "--execute") == dict.fromkeys(("admin", "mirror", name), "create")
        assert imported(f"{node}\n" + kafka_tool("org.apache.zookeeper.ZooKeeperMain", "-server", zookeeper, "get", node)) == {name: "none"}
        (password := self.scratch / "password").write_text(self.passwords["first"])
        self.target.logctl("topic", "list", "--user", name, "--password-file", password)

    def promotion_needs_no_more_rights(self):
        self.target.promote()
        self.target.write(ORDERS, range(10))
        assert (self.source.offsets(ORDERS), self.target.offsets(ORDERS)) == ([200], [210])

    def no_password_is_stored_or_shown(self):
        def check(where, data):
            for name, password in self.passwords.items():
                assert password.encode() not in data and base64.b64encode(password.encode()) not in data, f"the {name} password is in {where}"

        check("logctl's output", "".join(self.target.printed).encode())
        check("the metrics", "".join(broker.metrics() for broker in self.target.brokers).encode())
        self.target.logd.kill()
        for broker in self.target.brokers:
            for path in broker.home.rglob("*"):
                if path.is_file():
                    check(path, path.read_bytes())


if __name__ == "__main__":
    report = Report()
    with contextlib.ExitStack() as stack:
        s = Scenario(driver.parse(parser(__doc__)), stack)
        run_steps(report, [s.kafka_is_upgraded_from_message_format_1, s.a_wrong_password_creates_no_link, s.check_finds_the_old_format,
                           s.the_old_format_stops_only_its_topic, s.a_later_start_skips_the_old_format, s.a_changed_password_is_reported_and_read_again,
                           s.export_and_apply_carry_acls_and_quotas, s.users_are_imported_from_zookeeper, s.promotion_needs_no_more_rights,
                           s.no_password_is_stored_or_shown])
    report.finish(s.target.logd)
