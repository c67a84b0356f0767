"""Stock clients log in with tickets from MIT Kerberos, and each fault is refused with its cause."""

import json
import subprocess
import sys
import time

import pytest

from harness.continuous.client import Client, Record, Writer
from harness.driver import CI, ROOT
from harness.java import JAVA
from harness.report import DEADLINE, until
from kerberos.brokers import Logd
from kerberos.gss_client import LoginFailed, SaslConnection
from kerberos.realm import AES, CLIENTS, REALM, SERVICE, WEAK, Realm, shifted_clock
from migration.clusters import ClusterClient, wait_equal

CLIENT = "App/web-1"
PROPERTIES = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:app-web-1",
    "sasl.kerberos.principal.to.local.rules": "RULE:[2:$1-$2]/L,RULE:[1:$1](guest)", "connection.failed.authentication.delay.ms": 0,
    "connections.max.reauth.ms": 10_000,
}


@pytest.fixture(scope="module")
def realm(options):
    """Besides `kafka`, there is a service for each encryption type, which is named after it."""
    kdc = Realm(options.scratch)
    for principal in (SERVICE, CLIENT, "guest", "unmapped"):
        kdc.add(principal)
    for encryption in AES + WEAK:
        kdc.add(f"{encryption}/localhost", encryption, kdc.keytab(SERVICE))
    yield kdc.start()
    kdc.kill()


@pytest.fixture(scope="module")
def broker(options, realm):
    any_principal = {"listener.name.sasl.gssapi.sasl.jaas.config": realm.jaas(SERVICE).replace(f"{SERVICE}@{REALM}", "*")}
    logd = Logd(options.logd, options.scratch, realm, PROPERTIES | any_principal, {})
    yield logd.start()
    logd.kill()


@pytest.fixture
def start_writer(realm, broker, cleanup, tmp_path):
    def start(client, topic, service="kafka"):
        process = Client(CLIENTS[client], broker.sasl_bootstrap, tmp_path / client, realm.login(CLIENT, service), realm.kinit(CLIENT))
        cleanup.callback(process.close)
        return Writer(process, topic, lambda number: Record(str(number)))
    return start


def log_in(broker, environment, service=SERVICE, *flags):
    command = [sys.executable, "-m", "kerberos.gss_client", str(broker.sasl_port), service, *flags]
    return json.loads(subprocess.check_output(command, env=environment, timeout=DEADLINE))


def assert_audited(broker, *words):
    until(DEADLINE, lambda: f"the audit log has {words}:\n{broker.audit_file.read_text()}",
          lambda: any(all(word in line for word in words) for line in broker.audit_file.read_text().splitlines()))


def assert_refused(broker, login, cause):
    assert login["error"].startswith("58: ") and cause in login["error"]
    assert_audited(broker, "not let in", cause)


def test_the_table_of_names_is_kafkas(options):
    table = ROOT / "broker/base/testdata/kerberos-names.tsv"
    oracle = [*JAVA, "-Dstdout.encoding=UTF-8", "-cp", f"{options.tools}/java/*", CI / "kerberos/ShortNames.java", table]
    assert subprocess.check_output(oracle, timeout=DEADLINE).splitlines() == table.read_bytes().splitlines()


@pytest.mark.parametrize("encryption", AES)
@pytest.mark.parametrize("client", CLIENTS)
def test_a_stock_client_produces(start_writer, broker, client, encryption):
    cluster, topic = ClusterClient(broker), f"{client}-{encryption}"
    cluster.create(topic)
    writer = start_writer(client, topic, service=encryption)
    writer.write(2)
    writer.stop()
    assert cluster.offsets(topic) == [2]


@pytest.mark.parametrize("flags", [[], ["mutual"], ["raw"], ["mutual", "raw"]], ids=str)
def test_each_framing_works_with_and_without_mutual_authentication(realm, broker, flags):
    assert log_in(broker, realm.kinit(CLIENT), SERVICE, *flags)["error"] is None


def test_clients_renew_their_sessions(start_writer, broker):
    cluster = ClusterClient(broker)
    cluster.create("sessions")
    writers = [start_writer(client, "sessions") for client in ("java", "franz-go", "sarama")]
    for writer in writers:
        writer.write()
    wait_equal("the end offset", lambda: cluster.offsets("sessions"), [3])
    time.sleep(PROPERTIES["connections.max.reauth.ms"] / 1000)
    for writer in writers:
        writer.write()
        writer.stop()
    assert cluster.offsets("sessions") == [6]


def test_acls_apply_to_the_mapped_name(realm, broker):
    ClusterClient(broker).create("private")
    with pytest.raises(AssertionError, match="authorization failed"):
        realm.kcat("guest", broker.sasl_bootstrap, "-P", "-t", "private", lines="1\n")
    assert_audited(broker, "not allowed", "User:guest")
    assert_refused(broker, log_in(broker, realm.kinit("unmapped")), f"unmapped@{REALM} has no user name")


def test_a_wrong_key_is_refused(realm, broker):
    service = "recreated/localhost"
    realm.add(service, keytab=realm.keytab(SERVICE))
    realm.admin("delete_principal", service)
    realm.add(service)
    assert_refused(broker, log_in(broker, realm.kinit(CLIENT), service), f"wrong key for {service}")


def test_a_ticket_for_another_service_is_refused(realm, broker):
    realm.add("HTTP/localhost")
    assert_refused(broker, log_in(broker, realm.kinit(CLIENT), "HTTP/localhost"), "the ticket is for HTTP/localhost")


def test_an_alias_with_the_same_key_is_accepted(realm, broker):
    for service in ("account/localhost", "alias/localhost"):
        realm.admin("add_principal", "-pw", "shared", "-kvno", 9, "-e", f"{AES[0]}:onlyrealm", service)
    realm.admin("ktadd", "-k", realm.keytab(SERVICE), "-norandkey", "account/localhost")
    assert log_in(broker, realm.kinit(CLIENT), "alias/localhost")["error"] is None


def test_a_new_key_works_at_once_and_an_old_one_until_it_is_removed(realm, broker):
    service, keytab, old, new = "rotated/localhost", realm.keytab(SERVICE), realm.kinit(CLIENT), realm.kinit(CLIENT)
    realm.add(service, keytab=keytab)
    assert log_in(broker, old, service)["error"] is None
    realm.new_key(service)
    assert_refused(broker, log_in(broker, new, service), f"no key of {service}@{REALM} with version 2")
    realm.admin("ktadd", "-k", keytab, "-norandkey", service)
    assert [log_in(broker, cache, service)["error"] for cache in (new, old)] == [None, None]
    realm.admin("ktremove", "-k", keytab, service, "old")
    until(DEADLINE, "the old key is refused", lambda: log_in(broker, old, service)["error"], pause=1)
    assert_refused(broker, log_in(broker, old, service), f"no key of {service}@{REALM} with version 1")
    assert log_in(broker, new, service)["error"] is None


def test_a_damaged_keytab_keeps_the_known_keys_and_lets_others_retry(realm, broker, cleanup):
    keytab = realm.keytab(SERVICE)
    cleanup.callback(keytab.write_bytes, keytab.read_bytes())
    keytab.write_bytes(keytab.read_bytes()[:20])
    realm.add("later/localhost")
    assert log_in(broker, realm.kinit(CLIENT), "later/localhost")["error"] == "disconnected"
    assert_audited(broker, "cannot be checked now", "truncated or damaged")
    assert log_in(broker, realm.kinit(CLIENT))["error"] is None


def test_an_expired_ticket_is_refused_and_an_early_one_may_retry(realm, broker, cleanup):
    def restart_kdc(clock):
        realm.kill()
        realm.clock = clock
        realm.start()

    cleanup.callback(restart_kdc, {})
    restart_kdc(shifted_clock("-2d"))
    assert_refused(broker, log_in(broker, realm.kinit(CLIENT)), f"the ticket of {CLIENT}@{REALM} expired")
    restart_kdc(shifted_clock("+2d"))
    assert log_in(broker, realm.kinit(CLIENT))["error"] == "disconnected"
    assert_audited(broker, "not valid yet")


def test_the_clock_skew_is_limited(realm, broker):
    # By default, a client whose clock is behind refuses its own ticket.
    (tolerant := realm.home / "tolerant.conf").write_text("[libdefaults]\nclockskew = 3600\n")
    cache = realm.kinit(CLIENT) | {"KRB5_CONFIG": f"{tolerant}:{realm.config}"}
    for offset in ("+0", "-3m", "+3m"):
        assert log_in(broker, cache | shifted_clock(offset))["error"] is None
    for offset in ("-7m", "+7m"):
        assert_refused(broker, log_in(broker, cache | shifted_clock(offset)), "clock skew")


def test_a_replay_and_a_truncated_token_are_refused(realm, broker):
    token = bytes.fromhex(log_in(broker, realm.kinit(CLIENT))["sent"][0])
    for message, cause in ((token, "is a replay"), (token[:-1], "token is malformed")):
        with pytest.raises(LoginFailed) as failure:
            SaslConnection(broker.sasl_port).send(message)
        assert_refused(broker, {"error": str(failure.value)}, cause)


@pytest.mark.parametrize("encryption", WEAK)
def test_weak_encryption_is_refused(realm, broker, encryption):
    cause = f"has the weak or unsupported encryption type {encryption}"
    assert_refused(broker, log_in(broker, realm.kinit(CLIENT), f"{encryption}/localhost"), f"ticket {cause}")
    service = f"session-{encryption}/localhost"
    realm.add(service, keytab=realm.keytab(SERVICE))
    realm.admin("set_string", service, "session_enctypes", encryption)
    assert_refused(broker, log_in(broker, realm.kinit(CLIENT), service), f"session key {cause}")


def test_config_check_compares_the_keytab_with_the_advertised_host(options, realm):
    def check(properties, settings):
        logd = Logd(options.logd, options.scratch, realm, properties, settings)
        done = subprocess.run([*logd.command(), "config", "check"], env=logd.environment(), capture_output=True, text=True, timeout=DEADLINE)
        return done.returncode, done.stdout + done.stderr

    code, text = check({}, {})
    assert code == 0 and "Kerberos clients" not in text, text
    code, text = check({"advertised.listeners": "PLAINTEXT://127.0.0.1:1,SASL://127.0.0.1:2"}, {})
    assert code == 0 and "SERVICE/127.0.0.1" in text and SERVICE in text, text
    assert "not the keytab's realm" in check({}, {"LOGD_KERBEROS__DEFAULT_REALM": "OTHER.TEST"})[1]
    for name, value, cause in (("PRINCIPALS", "kafka/other", "no key of"), ("PRINCIPALS", "rc4-hmac/localhost", "no AES key"),
                               ("KEYTAB_FILE", str(realm.config), "not a keytab"), ("RULES", "RULE:[1:$2]", "is invalid")):
        code, text = check({}, {f"LOGD_KERBEROS__{name}": value})
        assert code != 0 and cause in text, text
