"""Applications with SCRAM and with Kerberos move from Kafka 4.4, and change only their bootstrap address."""

import contextlib
import json
import re
import secrets
import subprocess

from confluent_kafka.admin import (AclOperation, ResourceType, ScramCredentialInfo, ScramMechanism, UserScramCredentialDeletion,
                                   UserScramCredentialUpsertion)

from harness import driver
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import with_mechanism
from harness.java import java
from harness.logctl import Logctl, checked
from harness.process import clean_environment
from harness.report import DEADLINE, Report, until
from kerberos.brokers import Kafka, Logd
from kerberos.realm import CLIENTS, SERVICE, Realm
from migration import clusters
from migration.clusters import FAST_KAFKA, FAST_LOGD, LINK, ClusterClient, complete, parser, wait_equal, write_properties
from migration.test_secured import GROUP, ORDERS, SCRAM, acl
from zookeeper.servers import run_steps

SHA_256, SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"
CODES = {SHA_256: ScramMechanism.SCRAM_SHA_256, SHA_512: ScramMechanism.SCRAM_SHA_512}
UNUSUAL_NAME, PRINCIPAL, RECORDS = 'app "2"', "Shop/web-1", 20
SECURITY = {
    "sasl.enabled.mechanisms": f"GSSAPI,{SHA_256},{SHA_512}", "sasl.kerberos.principal.to.local.rules": "RULE:[2:$1@$0](.*@SHOP.TEST)s/@.*//L,DEFAULT",
    "listener.name.sasl.scram-sha-256.sasl.jaas.config": f"{SCRAM};", "listener.name.sasl.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:mirror",
    "connection.failed.authentication.delay.ms": 0,
}
ACL_FOR_A_HOST_NAME = acl("legacy", AclOperation.READ, ResourceType.TOPIC, "shop.", host="localhost")


class Scenario:
    def __init__(self, options, cleanup):
        self.options, self.cleanup, self.printed, self.sent, self.consumed = options, cleanup, "", [], []
        self.old_password, self.password = secrets.token_hex(12), secrets.token_hex(12)
        self.realm, self.dump = Realm(options.scratch), options.scratch / "metadata.txt"
        for principal in (SERVICE, PRINCIPAL):
            self.realm.add(principal)
        own = {"metadata.log.max.snapshot.interval.ms": 3000, "delegation.token.secret.key": secrets.token_hex(16)}
        self.kafka = Kafka(options.tools, options.scratch, self.realm, FAST_KAFKA | SECURITY | own, clusters.Kafka.jvm)
        # Unlike Kafka, logd also checks PLAIN against SCRAM credentials.
        with_plain = SECURITY | {"sasl.enabled.mechanisms": f"PLAIN,{SECURITY['sasl.enabled.mechanisms']}"}
        settings = FAST_LOGD | {"LOGD_AUTH__CLEARTEXT_WITHOUT_TLS": "true", "LOGD_MIRROR__CONFIG_DIR": str(options.scratch)}
        self.logd = Logd(options.logd, options.scratch, self.realm, with_plain, settings)
        for server in (self.realm, self.kafka, self.logd):
            cleanup.callback(server.kill)
            server.start()
        self.source, self.target = ClusterClient(self.kafka), ClusterClient(self.logd)
        self.metadata = self.kafka.data / "__cluster_metadata-0"
        self.link_file = write_properties(options.scratch / f"{LINK}.properties", {"bootstrap.servers": self.kafka.sasl_bootstrap, **self.java_login("mirror")})

    def java_login(self, user):
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": SHA_512, "sasl.jaas.config": f'{SCRAM} username="{user}" password="{self.password}";'}

    def try_logctl(self, *arguments, bootstrap=None):
        flags = ["--timeout", f"{DEADLINE}s", "--brokers", bootstrap or self.logd.bootstrap]
        done = Logctl(self.options.logctl, *flags, timeout=3 * DEADLINE, environment=clean_environment()).run(*arguments)
        self.printed += done.stdout + done.stderr
        return done

    def logctl(self, *arguments, bootstrap=None):
        return checked(self.try_logctl(*arguments, bootstrap=bootstrap))

    def set_password(self, user, mechanism, password, iterations=4096):
        code = CODES[mechanism]
        change = password and UserScramCredentialUpsertion(user, ScramCredentialInfo(code, iterations), password.encode())
        complete(self.source.admin.alter_user_scram_credentials([change or UserScramCredentialDeletion(user, code)]))

    def logs_in(self, user, mechanism, password):
        (file := self.options.scratch / "password").write_text(password)
        login = ["--user", user, "--password-file", file, "--mechanism", mechanism, "--cleartext-without-tls"]
        done = self.try_logctl("topic", "list", *login, bootstrap=self.logd.sasl_bootstrap)
        assert done.returncode == 0 or "password is wrong" in done.stderr, done.stderr
        return done.returncode == 0

    def dump_metadata(self, *files):
        tool = [*self.kafka.jvm, "-cp", self.kafka.jars, "org.apache.kafka.tools.DumpLogSegments", "--cluster-metadata-decoder"]
        environment = clean_environment({"LC_ALL": "C.UTF-8"})
        self.dump.write_bytes(subprocess.check_output([*tool, "--files", ",".join(map(str, files))], env=environment, timeout=DEADLINE))

    def import_users(self, *flags):
        return {user["user"]: user["action"] for user in json.loads(self.logctl("user", "import", self.dump, "-o", "json", *flags))["users"]}

    def start_producers(self, broker):
        """Every library, with each kind of login that it has."""
        def scram(user, mechanism):
            return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": self.password}

        # sarama-v0 sends its token without a SASL handshake, which Kafka 4 refuses.
        logins = [(library, self.realm.login(PRINCIPAL)) for library in CLIENTS.values() if library.name != "sarama-v0"]
        logins += [(library, scram("billing", SHA_512) if library.name == "java" else scram(UNUSUAL_NAME, SHA_256)) for library in with_mechanism("SCRAM")]
        self.writers = []
        for library, login in logins:
            name = f"{broker.kind}-{library.name}-{login['sasl.mechanism']}"
            client = Client(library, broker.sasl_bootstrap, self.options.scratch / name, login, self.realm.kinit(PRINCIPAL))
            self.cleanup.callback(client.close)
            self.writers.append(Writer(client, ORDERS, lambda number, name=name: Record(f"{name}.{number}")))
        self.produce()

    def produce(self):
        for writer in self.writers:
            writer.write(RECORDS)

    def stop_producers(self):
        for writer in self.writers:
            writer.stop()
            self.sent += [record.value for record in writer.acknowledged()]

    def consume(self, broker):
        return self.realm.kcat(PRINCIPAL, broker.sasl_bootstrap, "-Xauto.offset.reset=earliest", "-e", "-G", GROUP, ORDERS).split()

    def users_change_on_kafka_before_and_after_a_snapshot(self):
        for user in ("billing", "deleted-early", "deleted-late"):
            self.set_password(user, SHA_512, self.old_password)
        self.set_password("billing", SHA_256, self.old_password)
        self.set_password("deleted-early", SHA_512, None)
        self.set_password(UNUSUAL_NAME, SHA_256, self.password, 8192)
        snapshots = until(DEADLINE, "a snapshot", lambda: [file for file in self.metadata.glob("*.checkpoint") if UNUSUAL_NAME.encode() in file.read_bytes()])
        self.snapshot = snapshots[0]
        for user in ("billing", "mirror"):
            self.set_password(user, SHA_512, self.password)
        self.set_password("billing", SHA_256, None)
        self.set_password("deleted-late", SHA_512, None)

    def applications_run_on_kafka(self):
        acls = [acl(user, AclOperation.ALL, ResourceType.TOPIC, "shop.") for user in ("billing", "shop", UNUSUAL_NAME)]
        complete(self.source.admin.create_acls([*acls, acl("shop", AclOperation.READ, ResourceType.GROUP, "shop."), ACL_FOR_A_HOST_NAME]))
        self.source.create(ORDERS)
        self.start_producers(self.kafka)
        until(DEADLINE, "records arrive", lambda: self.source.offset(ORDERS, 0) >= RECORDS, pause=0.5)
        self.consumed += self.consume(self.kafka)

    def check_names_users_tokens_and_refused_acls(self):
        create = ["--create", "--max-life-time-period", "-1", "--bootstrap-server", self.kafka.sasl_bootstrap, "--command-config", self.link_file]
        created = subprocess.check_output([*java(self.options.tools), "org.apache.kafka.tools.DelegationTokenCommand", *create], text=True, timeout=DEADLINE)
        token, self.token_secret = created.strip().splitlines()[-1].split()[:2]
        (file := self.options.scratch / "password").write_text(self.old_password)
        for user in ("billing", "local"):
            self.logctl("user", "set", user, "--new-password-file", file)
        output = until(DEADLINE, lambda: f"the token is named: {self.printed}", lambda: token in (text := self.logctl("mirror", "check", LINK)) and text)
        for pattern in ('missing here: "app .*"mirror"', f'"billing" .{SHA_512} with 4096 there', 'only here: "local"',
                        'would refuse .*User:legacy.*"localhost" is not an IP address', "offers GSSAPI: enable it"):
            assert re.search(pattern, output), f"{pattern}: {output}"
        self.logctl("user", "delete", "local")

    def a_snapshot_without_its_log_is_refused(self):
        self.dump_metadata(self.snapshot)
        done = self.try_logctl("user", "import", self.dump, "--execute")
        assert done.returncode == 1 and "may have deleted users" in done.stderr, done.stderr

    def the_import_keeps_only_current_passwords(self):
        self.dump_metadata(*self.metadata.glob("*.log"), self.snapshot)
        plan = {"billing": "skip", UNUSUAL_NAME: "create", "deleted-early": "none", "deleted-late": "none", "mirror": "create"}
        assert self.import_users() == plan and not self.logs_in("mirror", SHA_512, self.password)
        assert self.import_users("--execute", "--overwrite") == plan | {"billing": "overwrite"}
        for user, mechanism in (("billing", SHA_512), ("billing", "PLAIN"), (UNUSUAL_NAME, SHA_256), (UNUSUAL_NAME, "PLAIN")):
            assert self.logs_in(user, mechanism, self.password), (user, mechanism)
        for user in ("billing", "deleted-early", "deleted-late"):
            assert not any(self.logs_in(user, mechanism, self.old_password) for mechanism in (SHA_256, SHA_512, "PLAIN")), user
        self.dump_metadata(*self.metadata.glob("*.log"), *self.kafka.data.rglob("*.checkpoint"))
        assert set(self.import_users().values()) == {"none"}
        assert "match for 3 of the source's 3" in self.logctl("mirror", "check", LINK)

    def applications_move_with_only_a_new_address(self):
        exported = self.logctl("export", bootstrap=self.kafka.bootstrap).split("\n\n")
        resources = self.options.scratch / "resources.toml"
        resources.write_text("\n\n".join(table for table in exported if re.search(r"\[(acls|users)]", table) and "User:legacy" not in table))
        self.logctl("apply", resources)
        self.logctl("mirror", "create", LINK)
        self.produce()
        self.stop_producers()
        wait_equal("the group's offset", lambda: self.target.committed(GROUP, ORDERS), [len(self.consumed)])
        self.logctl("mirror", "promote", LINK, "--quiet-period", "1s", "--wait", f"{DEADLINE}s")
        self.kafka.kill()
        self.start_producers(self.logd)
        self.stop_producers()
        self.consumed += self.consume(self.logd)
        assert sorted(self.consumed) == sorted(self.sent)

    def the_import_is_audited_and_no_key_is_shown(self):
        audit = self.logd.audit_file.read_text()
        assert audit.count("imported a user") == 3, audit
        keys = re.findall(r'"(?:salt|storedKey|serverKey)":"([^"]+)"', self.dump.read_text())
        shown = self.printed + audit + self.logd.log_text()
        assert keys and not any(secret in shown for secret in (*keys, self.token_secret, self.password, "stored_key"))


if __name__ == "__main__":
    report = Report()
    with contextlib.ExitStack() as stack:
        s = Scenario(driver.parse(parser(__doc__)), stack)
        run_steps(report, [s.users_change_on_kafka_before_and_after_a_snapshot, s.applications_run_on_kafka, s.check_names_users_tokens_and_refused_acls,
                           s.a_snapshot_without_its_log_is_refused, s.the_import_keeps_only_current_passwords, s.applications_move_with_only_a_new_address,
                           s.the_import_is_audited_and_no_key_is_shown])
    report.finish(s.logd)
