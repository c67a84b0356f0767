"""Stock producers use Kerberos over TLS on three brokers, and log in again when brokers fail."""

from harness.broker import Cluster
from harness.closed import Authority
from harness.continuous.client import Client, Record, Writer
from harness.ports import HOST, free_port
from kerberos.brokers import Logd
from kerberos.realm import CLIENTS, SERVICE, Realm
from migration.clusters import ClusterClient, wait_equal

TOPIC, PHASES = "orders", ["start", "failover", "restart"]


def start_cluster(options, cleanup, realm, authority):
    authority.broker()
    keystore = authority.folder / "keystore.pem"
    keystore.write_text("".join((authority.folder / "localhost" / name).read_text() for name in ("tls.key", "tls.crt")))
    properties = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL:SASL_SSL", "ssl.keystore.type": "PEM", "ssl.keystore.location": keystore,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:app",
    }
    ports = [free_port() for _ in range(3)]
    settings = {"LOGD_NODE__SEEDS": ",".join(f"{HOST}:{port}" for port in ports), "LOGD_RPC__TLS": "off"}
    cluster = Cluster(brokers=[Logd(options.logd, options.scratch, realm, properties, settings, port) for port in ports])
    cleanup.callback(cluster.assert_no_panic)
    cleanup.callback(cluster.kill)
    cluster.start()
    wait_equal("the number of brokers", lambda: len(cluster.metadata([])["brokers"]), 3)
    return cluster


def test_running_producers_log_in_over_tls_after_a_failover_and_a_restart(options, cleanup):
    realm, authority = Realm(options.scratch), Authority(options.logctl, options.scratch / "ca")
    for principal in (SERVICE, "app"):
        realm.add(principal)
    cleanup.callback(realm.kill)
    realm.start()
    cluster = start_cluster(options, cleanup, realm, authority)
    observer = ClusterClient(*cluster.brokers)
    observer.create(TOPIC)
    leader = next(broker for broker in cluster.brokers if broker.port == observer.leaders(TOPIC)[0])
    bootstrap = next(broker for broker in cluster.brokers if broker is not leader).sasl_bootstrap
    settings = realm.login("app") | {"security.protocol": "SASL_SSL", "ssl.ca.location": authority.folder / "ca.crt", "retries": 1000}
    writers, sent = {}, set()
    for name, library in CLIENTS.items():
        client = Client(library, bootstrap, options.scratch / name, settings, realm.kinit("app"))
        cleanup.callback(client.close)
        writers[name] = Writer(client, TOPIC, lambda number, name=name: Record(f"{name}-{PHASES[number]}"))

    def send(phase):
        for name, writer in writers.items():
            sent.add(f"{name}-{phase}")
            writer.write()

    def wait_stored():
        wait_equal("the records", lambda: {record.value().decode() for record in observer.read(TOPIC)}, sent)

    send("start")
    wait_stored()
    leader.kill()
    send("failover")
    wait_stored()
    cluster.kill()
    send("restart")
    cluster.start()
    wait_stored()
    for writer in writers.values():
        writer.stop()
    assert not [line for broker in cluster.brokers for line in broker.audit_file.read_text().splitlines() if "not let in" in line]
