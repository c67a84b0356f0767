"""What each page of the manual assumes: brokers, topics, files and failures.

A scenario prepares those, and handles the commands that keep running or should fail. All other commands run unchanged.
It adds nothing within a procedure unless it quotes the page; see manual_procedures.py.
"""

import json
import shlex
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Producer
from harness.driver import CI, ROOT
from harness.process import stop_all
from harness.report import DEADLINE

from stages.manual_shell import PASSWORD, Server, Shell

# Machine N is 127.0.0.N.
HOSTS = "127.0.0.1 localhost kafka-1 a\n127.0.0.2 kafka-2 b\n127.0.0.3 kafka-3 w\n127.0.0.9 zk-1 zk-2 old-1\n"
SEEDS = "--seed 127.0.0.1:9645,127.0.0.2:9645,127.0.0.3:9645"
PLACEHOLDERS = {"HOST": "localhost", "TOPIC": "orders", "GROUP": "billing", "DATA-DIR": ".logd/node-1/data", "FILE": "logd.toml"}
HEALTHY = f"logctl cluster health --wait healthy --timeout {DEADLINE}s"
ORDERS = "logctl topic create orders -p 3; seq 6000 | logctl produce orders -p 0"
BILLING = "logctl consume orders -g billing --from-beginning -n 10"
CERTIFICATES = "logctl ca init pki; logctl ca issue pki --broker kafka-1 --name localhost --name 127.0.0.1; logctl ca issue pki --user admin"
SCENARIOS: dict[str, Callable[[Shell], None]] = {}


def scenario(function: Callable[[Shell], None]) -> Callable[[Shell], None]:
    SCENARIOS[f"{function.__name__.replace('_', '-')}.md"] = function
    return function


def three_brokers(shell: Shell, flags: str = "") -> None:
    shell.run(f"logctl dev up -n 3 {flags}; {ORDERS}; {HEALTHY}")


def machine(shell: Shell, number: int, line: str, values: dict[str, str] | None = None, /, **variables: str) -> Server:
    """Starts a broker with a loopback address and a data directory of its own."""
    addresses = {f"LOGD_{name}__ADDR": f"127.0.0.{number}:{port}" for name, port in (("KAFKA", 9092), ("ADMIN", 9644), ("RPC", 9645))}
    return shell.serve(line, values, LOGD_NODE__DATA_DIR=f"data-{number}", **addresses, **variables)


def wait_ready(shell: Shell, *numbers: int) -> None:
    for number in numbers:
        shell.wait(f"curl -sf http://127.0.0.{number}:9644/readyz")


def three_machines(shell: Shell) -> list[Server]:
    Path("logd.toml").write_text('[node]\nseeds = ["kafka-1:9645", "kafka-2:9645", "kafka-3:9645"]\n')
    brokers = [machine(shell, number, "logd --config logd.toml") for number in (1, 2, 3)]
    wait_ready(shell, 1, 2, 3)
    shell.run(f"{HEALTHY}; {ORDERS}")
    return brokers


def add_machine(shell: Shell, number: int) -> None:
    machine(shell, number, f"logd {SEEDS}")
    wait_ready(shell, number)


def secured_broker(shell: Shell) -> Server:
    shell.run(CERTIFICATES)
    Path("secured.toml").write_text("""
        tls = { cert_file = "pki/kafka-1/tls.crt", key_file = "pki/kafka-1/tls.key", ca_file = "pki/ca.crt" }
        auth = { mechanisms = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"], super_users = "User:CN=admin" }
    """)
    broker = machine(shell, 1, "logd --config secured.toml")
    wait_ready(shell, 1)
    return broker


def mirror_source(shell: Shell, link: str) -> Server:
    """Starts the cluster `old-1` with a topic and a group, and an empty one that has the file for a link to it."""
    source = machine(shell, 9, "logd")
    wait_ready(shell, 9)
    shell.run(f"""
        (export LOGCTL_BROKERS=old-1; {ORDERS}; {BILLING}; logctl quota set --of-client reports --produce 1MiB)
        mkdir /etc/logd/mirror; echo bootstrap.servers=old-1:9092 >/etc/logd/mirror/{link}.properties
        LOGD_MIRROR__CONFIG_DIR=/etc/logd/mirror logctl dev up -n 3; {HEALTHY}
    """)
    return source


def wait_mirrored(shell: Shell) -> None:
    shell.wait("logctl mirror status | grep -E '^orders +mirroring +3 +0 '")
    shell.wait("logctl group describe billing | grep -E ' 10 +6000 '")


def check_promoted(shell: Shell) -> None:
    shell.run("echo 6001 | logctl produce orders -p 0; logctl consume orders -g billing -e | cmp <(seq 11 6001)")


def open_transaction(topic: str) -> None:
    producer = Producer({"bootstrap.servers": "127.0.0.1:9092", "transactional.id": "billing-1", "transaction.timeout.ms": 900_000})
    producer.init_transactions(DEADLINE)
    producer.begin_transaction()
    producer.produce(topic, b"uncommitted")
    assert producer.flush(DEADLINE) == 0, "the transaction's record was not acknowledged"


@scenario
def tiered_storage(_shell: Shell) -> None:
    """The page starts its own clusters."""


@scenario
def alerts(shell: Shell) -> None:
    shell.placeholders |= {"TRANSACTIONAL-ID": "billing-1", "N": "0", "COMMITTED": "10", "BUCKET": "demo"}
    three_brokers(shell, "--zookeeper --s3")
    verify = shell.take("debug verify")
    shell.run(f"logctl dev down\n{verify}\nlogctl dev up")
    shell.run(f"{BILLING}; . .logd/s3.env; logctl bucket create demo; logctl tree ls /")
    open_transaction("orders")
    shell.run(HEALTHY)
    shell.run("cp -r $(dirname $(realpath ../bin/amtool))/../share/prometheus /usr/share")
    Path("alertmanager.yml").write_text("{route: {receiver: nobody}, receivers: [{name: nobody}]}")
    shell.serve("prometheus-alertmanager --config.file alertmanager.yml --storage.path silences --cluster.listen-address= --web.listen-address 127.0.0.9:9093")
    shell.wait("curl -sf http://127.0.0.9:9093/-/ready")
    shell.placeholders["ALERTMANAGER"] = "127.0.0.9"
    shell.run(shell.take("--watch"), shows="orders", interrupt=True)


@scenario
def backups(shell: Shell) -> None:
    def on_each_broker(*keys: str) -> None:
        script = "\n".join(map(shell.take, keys))
        shell.run("logctl dev down")
        for number in (1, 2, 3):
            shell.placeholders |= {"DATA-DIR": f".logd/node-{number}/data", "BACKUP-FILE": f"{number}.tar.gz"}
            shell.run(script)
        shell.run(f"logctl dev up; {HEALTHY}")

    dump = "logctl consume orders --offset start -e -o json | sort"
    three_brokers(shell)
    shell.run(f"echo value | logctl produce orders -p 2 -k key -H name=value; {dump} >original")
    with shell.page_says("Stop **all** brokers, then archive or snapshot each data directory"):
        on_each_broker("verify", "tar")
    shell.run("logctl topic delete orders")
    with shell.page_says("give every broker its own copy from the same backup, and start the brokers"):
        on_each_broker("mkdir", "find", "tar")
    shell.run(f"{dump} | cmp original")


@scenario
def certificates(shell: Shell) -> None:
    secured_broker(shell)
    shell.run(f"""
        logctl ca issue pki --user ann
        echo {PASSWORD} | tee ann.password >truststore.password
        openssl pkcs12 -export -in pki/ann/tls.crt -inkey pki/ann/tls.key -out ann.p12 -passout file:ann.password
        keytool -importcert -noprompt -file pki/ca.crt -keystore truststore.p12 -storepass {PASSWORD}
    """)


@scenario
def clients(shell: Shell) -> None:
    three_brokers(shell)
    shell.run(shell.take("-C -t greetings"), shows="hello=world")
    shell.run(shell.take("-G readers"), shows="\n1000\n")


@scenario
def configuration(shell: Shell) -> None:
    """Needs no broker."""


@scenario
def declared_resources(shell: Shell) -> None:
    Path("resources.toml").write_text(shell.example("[[topics]]"))
    shell.run(f"logctl dev up -n 3 --secure; export LOGCTL_TLS=.logd/pki/admin; {ORDERS}; mkdir secrets; echo {PASSWORD} >secrets/billing")
    shell.run(shell.take("--diff"), status=6)


@scenario
def disaster_recovery(shell: Shell) -> None:
    shell.run(f"logctl dev up -n 5; {ORDERS}; logctl partition move orders/0 --to 3,4,5 --watch; {HEALTHY}; logctl dev kill 4; logctl dev kill 5")
    shell.wait("logctl partition recover orders/0 --dry-run")
    shell.run(shell.take("cluster health"), status=6)
    shell.run_until("mirror create")
    shell.run("logctl consume orders -p 0 --offset start -e | wc -l", shows="6000")

    shell.run("logctl dev down --volumes")
    primary = mirror_source(shell, "primary")
    shell.run_until("mirror failover")
    wait_mirrored(shell)
    primary.kill()
    shell.finish()
    check_promoted(shell)


@scenario
def durability(shell: Shell) -> None:
    shell.run("logctl dev up -n 3")


@scenario
def full_disk(shell: Shell) -> None:
    shell.run(f"logctl dev up -n 4; {ORDERS}; logctl partition move orders/0 --to 1,2,3 --watch; logctl topic create unused -p 4")
    shell.run("logctl dev kill 1; LOGD_STORAGE__RESERVE_BYTES=1000TiB logctl dev start 1")
    shell.wait("logctl cluster health | grep full")
    shell.run(shell.take("cluster health"), status=6, shows="full")
    shell.run(shell.take("topic delete"), values={"TOPIC": "unused"})


def install_service(shell: Shell) -> None:
    """The tarball's service also stands in for the Debian package's, which comes first on the page."""
    shell.run(f"umount /var/lib/logd; rmdir /var/lib/logd; cp {ROOT}/docker/systemd/* ../bin/{{logd,logctl}} .")
    systemd = shell.serve(f"{CI}/stages/manual-systemd")
    try:
        shell.wait("test -S /run/systemd/private")
        shell.run("\n".join(shell.extract("install logd logctl", "enable --now")))
        shell.run(shell.take("consume greetings"), shows="world")
        shell.run(shell.take("systemctl start"))
        shell.wait("sudo systemctl is-active logd")
        assert "greetings" not in shell.run("logctl topic list")
    finally:
        systemd.stop()


@scenario
def installing(shell: Shell) -> None:
    install_service(shell)
    broker, witness = shell.take("# on a and b"), shell.take("--witness")
    Path("logd.toml").write_text(shell.example("single_copy"))
    with shell.page_says("on a and b"):
        for number, line in enumerate((broker, broker, witness), 1):
            machine(shell, number, line)
        wait_ready(shell, 1, 2, 3)
        shell.run(HEALTHY)
    shell.run(shell.take("node list"), shows="witness")
    with shell.page_says("To convert a running cluster"):
        shell.run(f"logctl topic create orders -r 1; seq 10 | logctl produce orders; {BILLING}")


@scenario
def locks(shell: Shell) -> None:
    shell.run("logctl dev up --zookeeper; ln -s /bin/true export.sh")
    shell.run_until("lock list")
    with shell.page_says("the holder, and who waits"):
        shell.serve("logctl lock run nightly -- sh -c 'touch held; sleep infinity'")
        shell.wait("test -e held")


@scenario
def logctl(shell: Shell) -> None:
    shell.run("""
        logctl dev up -n 3 --zookeeper --s3; . .logd/s3.env
        echo order-1,5 >export.csv; echo '{}' >order.json; echo job >job.jar; mkdir logs
        for topic in bills old-orders; do logctl topic create $topic; echo 1 | logctl produce $topic; done
        for group in billing billing-v1 audit; do logctl group seek $group --topic old-orders --to start --execute; done
        for node in /solr/config /app/config /app/mode{,,,}; do logctl tree set $node value --parents; done
    """)
    shell.run_until("topic offsets")
    with shell.page_says("records below offset 1200"):
        shell.run("seq 1300 | logctl produce orders -p 0")
    shell.run(shell.take("logctl tail"), shows="42 cents", interrupt=True)
    shell.run(shell.take("--keep-partitions"))
    shell.run("for topic in orders orders-copy; do logctl consume $topic --offset start -e -f '%p %k %v\\n' | sort >$topic; done; cmp orders orders-copy")
    shell.run("logctl group seek billing --topic orders --to start --execute")
    shell.run(shell.take("describe billing --watch"), shows="orders", interrupt=True)
    shell.run_until("txn list")
    open_transaction("bills")

    watch = shell.take("tree watch")
    with shell.page_says("one line per change"):
        shell.serve("sh -c 'until [ -e watched ]; do logctl tree set /app/mode active; sleep 0.5; done; touch stopped'")
    shell.run(watch, shows="/app/mode", interrupt=True)
    with shell.page_says("one line per change"):
        shell.wait("touch watched; test -e stopped")
    shell.run_until("tree copy")
    machine(shell, 9, "logd", LOGD_ZOOKEEPER__LISTEN="127.0.0.9:2181")
    wait_ready(shell, 9)
    shell.run("logctl tree set /solr/config value --parents --zookeeper zk-1:2181")

    shell.run_until("--tls ca.crt")
    shell.run("logctl dev down")
    secured = secured_broker(shell)
    shell.run(f"""
        logctl user set ann --tls pki/admin
        mkdir -p .config/logctl .secrets; cp -r pki .config/logctl; cp pki/ca.crt .
        echo {PASSWORD} | tee .secrets/ann >.secrets/ann-s3
    """)
    Path(".config/logctl/profiles").write_text(shell.example("[production]"))
    login = f"sasl.mechanism=SCRAM-SHA-512\nsasl.username=ann\nsasl.password={PASSWORD}\n"
    Path("client.properties").write_text(f"security.protocol=SASL_SSL\nssl.ca.location=ca.crt\n{login}")
    shell.run_until("logctl top ")
    secured.stop()

    shell.run(f"logctl dev up; {HEALTHY}")
    shell.run(shell.take("logctl top"), shows="CPU", interrupt=True)
    with shell.page_says("in ~/.zshrc, after compinit"):
        shell.run(shlex.join(["zsh", "-c", f"autoload compinit; compinit -u; {shell.take('completion zsh')}"]))
    with shell.page_says("source # in ~/.config/fish/config.fish"):
        shell.run(shlex.join(["fish", "-c", shell.take("completion fish")]))


@scenario
def migrating_from_kafka(shell: Shell) -> None:
    source = mirror_source(shell, "old")
    Path("/etc/logd/mirror/old.properties").write_text(shell.example("old.properties"))
    shell.run_until("mirror status")
    with shell.page_says("repeat until the lag is near 0"):
        wait_mirrored(shell)
    shell.run(shell.take("mirror verify"), shows="6000")
    shell.run_until("logctl apply")
    with shell.page_says("Remove its `[[topics]]`"):
        shell.run(r"sed -i '/^\[\[topics]]/,/^$/d' resources.toml")
    shell.run_until("config check")
    check_promoted(shell)
    shell.run("logctl quota list; logctl dev down", shows="reports")
    source.stop()

    Path("server.properties").write_text("""
        process.roles=broker,controller
        node.id=1
        controller.quorum.bootstrap.servers=localhost:9093
        controller.listener.names=CONTROLLER
        listeners=PLAINTEXT://:9092,CONTROLLER://:9093
        advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
        log.dirs=kafka-logs
    """)
    shell.serve(shell.take("--data-dir"))
    wait_ready(shell, 1)
    shell.run(ORDERS)


@scenario
def mirroring(shell: Shell) -> None:
    mirror_source(shell, "old")
    for command, words in (("status", "repeat until the lag is 0"), ("promote", "once the topic is mirroring again")):
        shell.run_until(f"mirror {command}")
        with shell.page_says(words):
            wait_mirrored(shell)
    shell.finish()
    check_promoted(shell)


@scenario
def operating(shell: Shell) -> None:
    start = shell.take("logd --insecure")
    for number in (1, 2, 3):
        machine(shell, number, start, {"advertise kafka-1": f"advertise kafka-{number}", "0.0.0.0": f"127.0.0.{number}", "/var/lib/logd": f"data-{number}"})
    wait_ready(shell, 1, 2, 3)
    shell.run(f"{HEALTHY}; {ORDERS}; {HEALTHY}")
    shell.run_until("rebalance plan")
    add_machine(shell, 4)
    shell.run(HEALTHY)
    shell.run_until("plan --by load")
    shell.wait("logctl cluster rebalance plan --by load")
    shell.run_until("--replication-factor")
    shell.wait("logctl topic alter orders -r 2 --watch")
    shell.run_until("LOGCTL_BROKERS=127.0.0.1")
    stop_all(shell.servers)
    shell.run("logctl dev up -n 3")
    shell.run(shell.take("dev logs -f"), shows="INFO", interrupt=True)


@scenario
def s3(shell: Shell) -> None:
    printed = shell.run(shell.take("dev up"))
    with shell.page_says("export lines; paste them"):
        shell.run("\n".join(line for line in printed.splitlines() if line.strip().startswith("export ")))
    shell.run(shell.take("aws s3 cp"), shows="hello")
    shell.run("logctl dev down --volumes; logctl dev up --secure --s3; export LOGCTL_TLS=.logd/pki/admin")


@scenario
def schemas(_shell: Shell) -> None:
    """The page starts its own cluster."""


@scenario
def security(shell: Shell) -> None:
    secured_broker(shell)
    shell.run("export LOGCTL_TLS=pki/admin")


@scenario
def sizing(shell: Shell) -> None:
    """The quota keeps the benchmark from filling the disk."""
    shell.placeholders["DIR"] = "."
    shell.run("logctl dev up -n 1; logctl quota set --of-client '*' --produce 20MiB")


@scenario
def upgrading(shell: Shell) -> None:
    three_machines(shell)
    features = shell.run("logctl cluster info -o json")
    shell.placeholders["LEVEL"] = str(json.loads(features)["feature_level"])


@scenario
def zones(shell: Shell) -> None:
    """Racks are added to a cluster with a partition that has two replicas in one zone. Then that zone fails."""
    shell.run(f"logctl dev up -n 6; {ORDERS}; logctl partition move orders/0 --to 5,6,1 --watch")
    for number, zone in enumerate("aabbcc", 1):
        shell.run(f"logctl dev kill {number}; LOGD_NODE__RACK=zone-{zone} logctl dev start {number}; {HEALTHY}")
    shell.run(shell.take("node list"), shows="zone-c")
    shell.wait("logctl cluster health | grep '^moves *ok *-'")
    shell.run("logctl dev kill 5; logctl dev kill 6; for p in 0 1 2; do echo 1 | logctl produce orders -p $p; done; logctl topic create more")


@scenario
def zookeeper(shell: Shell) -> None:
    shell.run(shell.take("tree ls"), shows="greeting")
