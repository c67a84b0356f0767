"""Stock producers use Kerberos over TLS on three brokers, and log in again when brokers fail."""

from harness.broker import Cluster
from harness.closed import Authority
from harness.ports import HOST, free_port
from kerberos.brokers import Logd
from kerberos.producers import finish, kerberos_producer
from kerberos.realm import SERVICE, Realm
from migration.clusters import ClusterClient, wait_equal

CLIENTS, TOPIC = ["java", "librdkafka", "franz-go", "sarama", "sarama-v0"], "orders"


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
    producers, sent = {}, set()
    for client in CLIENTS:
        producers[client] = kerberos_producer(client, options.tools, realm, "app", TOPIC, ca=authority.folder / "ca.crt").start(bootstrap)
        cleanup.callback(producers[client].kill)

    def send(phase):
        for client, process in producers.items():
            sent.add(f"{client}-{phase}")
            print(f"{client}-{phase}", file=process.stdin)
        # kcat reads whole blocks, and skips empty lines.
        producers["librdkafka"].stdin.write("\n" * 4096)

    def wait_stored():
        # librdkafka and sarama are not idempotent by default, so a record can be stored twice.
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
    for process in producers.values():
        finish(process)
    assert not [line for broker in cluster.brokers for line in broker.audit_file.read_text().splitlines() if "not let in" in line]
