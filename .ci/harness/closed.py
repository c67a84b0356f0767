"""A cluster that asks who connects: its authority and certificates, its users, and what each of them may do.

It is administered with confluent-kafka, by the certificate of its first operator. Users of clients/agent.py's `SECURITY` are
made here. Not here: what they do.
"""

import hashlib
import hmac
import pathlib
import secrets
import shutil
import ssl
import tempfile

from confluent_kafka import ConsumerGroupTopicPartitions
from confluent_kafka.admin import (AclBinding, AclBindingFilter, AclOperation, AclPermissionType, AdminClient, NewTopic, ResourcePatternType, ResourceType,
                                   ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion)

from harness import broker as brokers
from harness.agents import librdkafka
from harness.logctl import Logctl
from harness.ports import HOST

MECHANISMS = {"SCRAM-SHA-256": (ScramMechanism.SCRAM_SHA_256, "sha256"), "SCRAM-SHA-512": (ScramMechanism.SCRAM_SHA_512, "sha512")}
CERTIFICATE = "certificate"
ROUNDS = 4_096
OWN = "own-secrets-"


def done(futures):
    """What one request of the administrator came to."""
    [future] = futures.values()
    return future.result(30)


class Authority:
    """Certificates made by logctl, each in a folder of its own."""

    def __init__(self, logctl: pathlib.Path, folder: pathlib.Path) -> None:
        self.logctl, self.folder = logctl, folder
        self.run("init")

    def run(self, command: str, *arguments: str) -> None:
        Logctl(self.logctl, "--quiet", timeout=30).output("ca", command, self.folder, *arguments)

    def user(self, name: str) -> dict[str, str]:
        """How somebody connects who is known by a certificate."""
        self.run("issue", "--user", name)
        return {"ca": str(self.folder / "ca.crt"), "cert": str(self.folder / name / "tls.crt"), "key": str(self.folder / name / "tls.key")}

    def broker(self) -> dict[str, str]:
        """Issues a certificate for loopback, and returns logd's settings for it."""
        self.run("issue", "--broker", "localhost", "--name", HOST)
        return {"LOGD_TLS__CERT_FILE": f"{self.folder}/localhost/tls.crt", "LOGD_TLS__KEY_FILE": f"{self.folder}/localhost/tls.key",
                "LOGD_TLS__CA_FILE": f"{self.folder}/ca.crt"}


class Closed:
    """One broker, or three, that nobody can use who is not named."""

    def __init__(self, options, **settings: str) -> None:
        self.home = pathlib.Path(options.scratch)
        # Secrets that the tests themselves write down are all in such a folder.
        self.own = pathlib.Path(tempfile.mkdtemp(prefix=OWN, dir=self.home))
        self.logctl = pathlib.Path(options.logd).parent / "logctl"
        self.authority = Authority(self.logctl, self.own)
        self.authority.run("issue", "--broker", "localhost", "--name", HOST)
        # Where brokers take theirs from: a test may issue others meanwhile.
        self.served = pathlib.Path(shutil.copytree(self.own / "localhost", self.own / "served"))
        self.operator = self.authority.user("admin")
        self.secrets: dict[str, bytes] = {}
        self.replicas = options.brokers
        self.broker = brokers.make(options, auto_create=False, tls=self.context(self.operator), settings={
            "LOGD_TLS__CERT_FILE": str(self.served / "tls.crt"), "LOGD_TLS__KEY_FILE": str(self.served / "tls.key"),
            "LOGD_TLS__CA_FILE": str(self.own / "ca.crt"), "LOGD_AUTH__MECHANISMS": ",".join(MECHANISMS), "LOGD_AUTH__SUPER_USERS": "User:CN=admin",
            "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0", **settings}).start()
        self.admin = AdminClient(self.librdkafka(self.operator))

    def librdkafka(self, security: dict[str, str]) -> dict[str, str]:
        """The settings of a client in the driver itself."""
        return {"bootstrap.servers": self.broker.bootstrap, **librdkafka(security)}

    @staticmethod
    def context(security: dict[str, str]) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=security["ca"])
        if "cert" in security:
            context.load_cert_chain(security["cert"], security["key"])
        return context

    def user(self, name: str, mechanism: str) -> tuple[str, dict[str, str]]:
        """Somebody new: the principal that ACLs name, and how to connect as it."""
        if mechanism == CERTIFICATE:
            return f"User:CN={name}", self.authority.user(name)
        password = f"pw-{secrets.token_hex(12)}"
        self.set_password(name, mechanism, password)
        return f"User:{name}", {"ca": self.operator["ca"], "user": name, "password": password, "mechanism": mechanism}

    def set_password(self, name: str, mechanism: str, password: str) -> None:
        salt = secrets.token_bytes(16)
        kind, digest = MECHANISMS[mechanism]
        done(self.admin.alter_user_scram_credentials([UserScramCredentialUpsertion(name, ScramCredentialInfo(kind, ROUNDS), password.encode(), salt)]))
        salted = hashlib.pbkdf2_hmac(digest, password.encode(), salt, ROUNDS)
        self.secrets |= {f"{name}'s password": password.encode(), f"{name}'s salted password": salted,
                         f"{name}'s server key": hmac.digest(salted, b"Server Key", digest)}

    def create(self, topic: str, partitions: int) -> None:
        done(self.admin.create_topics([NewTopic(topic, partitions, self.replicas)]))

    def allow(self, principal: str, operation: AclOperation, topic: str | None = None, groups: str | None = None) -> None:
        """On one topic, or on all groups whose names begin so."""
        kind = (ResourceType.TOPIC, topic, ResourcePatternType.LITERAL) if topic else (ResourceType.GROUP, groups, ResourcePatternType.PREFIXED)
        done(self.admin.create_acls([AclBinding(*kind, principal, "*", operation, AclPermissionType.ALLOW)]))

    def revoke(self, principal: str, operation: AclOperation, topic: str) -> None:
        gone = done(self.admin.delete_acls([AclBindingFilter(ResourceType.TOPIC, topic, ResourcePatternType.LITERAL, principal, None, operation, AclPermissionType.ANY)]))
        assert len(gone) == 1, f"{len(gone)} ACLs were deleted"

    def committed(self, group: str, topic: str) -> dict[int, int]:
        told = done(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
        return {at.partition: at.offset for at in told.topic_partitions if at.topic == topic}

    def members(self) -> list[brokers.Logd]:
        return getattr(self.broker, "brokers", [self.broker])

    def secrets_now(self) -> dict[str, bytes]:
        """Users' secrets, and of each private key the line that no other has."""
        keys = {f"the key of {path.parent.name}": path.read_bytes().splitlines()[1][-40:] for path in self.own.rglob("*.key")}
        return self.secrets | keys

    def stop(self) -> None:
        self.admin = None  # it would look for brokers, and say that there are none
        self.broker.stop()
