"""What docs/runbooks.md assumes: the cluster of the production guide, four spare hosts, and an application that verifies its records."""

import contextlib
import json
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer
from harness.report import DEADLINE, until

from stages.manual_production import HOSTS, production_cluster
from stages.manual_shell import PASSWORD, Shell, commands_of

SPARE_HOSTS = {"kafka-4": "10.0.0.14", "spare-1": "10.0.0.31", "spare-2": "10.0.0.32", "spare-3": "10.0.0.33"}
PARTITIONS = 3


class Application:
    """The user `billing` produces numbered records, and consumes them in its group. Like most, it reads ca.crt only when it starts."""

    def __init__(self) -> None:
        self.sent = 0
        self.errors: list[object] = []
        self.consumed: list[int] = []
        self.start()

    def start(self) -> None:
        settings = {"bootstrap.servers": "kafka-2:9092,kafka-3:9092", "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512",
                    "sasl.username": "billing", "sasl.password": Path("billing.password").read_text().strip(),
                    "ssl.ca.pem": Path("pki/ca.crt").read_text(), "log_level": 0}
        self.producer = Producer(settings | {"enable.idempotence": True}, on_delivery=self.on_delivery)
        self.consumer = Consumer(settings | {"group.id": "billing", "auto.offset.reset": "earliest"})
        self.consumer.subscribe(["orders"])
        self.is_producing, self.is_running = True, True
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()

    def on_delivery(self, error: object, _record: Any) -> None:
        if error:
            self.errors.append(error)

    def work(self) -> None:
        while self.is_running:
            if self.is_producing:
                self.producer.produce("orders", str(self.sent), partition=self.sent % PARTITIONS)
                self.sent += 1
            self.producer.poll(0)
            self.consumed += [int(record.value()) for record in self.consumer.consume(100, 0) if not record.error()]
            time.sleep(0.05)

    def stop(self) -> None:
        """Every record must have been read once, and in its partition's order."""
        self.is_producing = False
        time.sleep(0.2)
        assert self.producer.flush(DEADLINE) == 0 and not self.errors, f"records were not delivered: {self.errors[:3]}"
        until(DEADLINE, "the application has read its records", lambda: len(self.consumed) >= self.sent)
        self.is_running = False
        self.thread.join(DEADLINE)
        self.consumer.close()
        for partition in range(PARTITIONS):
            read = [number for number in self.consumed if number % PARTITIONS == partition]
            assert read == list(range(partition, self.sent, PARTITIONS)), f"partition {partition} has lost, repeated or reordered records"
        print(f"the application has verified {self.sent} records", flush=True)

    def restart(self) -> None:
        self.stop()
        self.start()


def query(expression: str) -> str:
    """A command that succeeds if Prometheus has a result."""
    return f"curl -sf http://monitor:9090/api/v1/query --data-urlencode 'query={expression}' | grep '\"value\"'"


def wait_scraped(shell: Shell, brokers: int) -> None:
    """By scrapes from now on, so that Prometheus has its new files."""
    shell.wait(query(f"count(up == 1 and timestamp(up) > {time.time():.0f}) == {brokers}"))


def check_console(shell: Shell) -> None:
    curl = 'curl -sSf --cacert pki/ca.crt -u "any:$(cat metrics-token)" -b cookies -c cookies https://kafka-1:9644/console'
    shell.run(f"""
        token=$({curl}/login | sed -n 's/.*name="csrf" value="\\([^"]*\\)".*/\\1/p')
        {curl}/login -H 'Origin: https://kafka-1:9644' -d user=viewer -d password={PASSWORD} --data-urlencode csrf=$token
        {curl}/topics >topics.html; grep -c /topics/orders topics.html
    """)


def check_schema_access(shell: Shell) -> None:
    """The application still reads its schema. Neither it nor the operator may register one, and the pipeline reads no records."""
    shell.run("logctl consume invoices -e --schema-registry cluster $BILLING", shows='{"id":7}')
    for login in ("$BILLING", ""):
        shell.run(f"logctl schema register invoices-value invoice.avsc {login}", status=1, shows="needs Write on subject:invoices-value")
    shell.run("! logctl consume invoices -e $DEPLOY")


def check_operator_access(shell: Shell) -> None:
    """The operator may free disk space with each command of full-disk.md, and move or delete a group as alerts.md advises."""
    shell.run("""
        logctl topic create scratch -p 1; seq 6000 | logctl produce scratch; logctl consume scratch -g scratch --from-beginning -n 1
        logctl group seek scratch --partition scratch/0 --to +1 --execute; logctl group delete scratch
    """)
    remedies = [command.text for command in commands_of(shell.page.with_name("full-disk.md")) if command.procedure.heading == "Make room"]
    assert remedies, "full-disk.md has no section 'Make room'"
    for remedy in sorted(remedies, key=lambda text: "topic delete" in text):
        shell.run(remedy, values={"TOPIC": "scratch"})


def maintain(shell: Shell, application: Application) -> None:
    shell.run_until("curl")
    check_console(shell)

    shell.placeholders["USER"] = "leaver"
    shell.run("logctl ca issue pki --user leaver; logctl topic list --tls pki/leaver")
    shell.run_until("rotate pki start")
    shell.run("logctl topic list --tls pki/leaver", status=1, shows="is revoked")

    shell.run_until("rotate pki switch")
    with shell.page_says("Give `pki/ca.crt` to all applications"):
        application.restart()
    shell.run_until("systemctl stop")
    application.restart()
    wait_scraped(shell, 3)

    shell.run(shell.take("systemctl stop"))
    with shell.page_says("mount the new, empty disk"):
        shell.run("ssh kafka-2 sudo find /var/lib/logd -mindepth 1 -not -name lost+found -delete")
    shell.run_until('s/"kafka-1:9644", //')
    wait_scraped(shell, 4)
    check_operator_access(shell)

    nodes = json.loads(shell.run("logctl node list -o json"))
    shell.placeholders["ID"] = str(next(node["node_id"] for node in nodes if node["rpc_address"].startswith("kafka-1")))
    shell.run_until("backup now")
    wait_scraped(shell, 3)
    shell.run("logctl doctor; logctl security check")
    check_schema_access(shell)


def runbooks(shell: Shell) -> None:
    guide = Shell.of(shell.page.with_name("production.md"), shell.environment, shell.placeholders)
    with production_cluster(guide, HOSTS | SPARE_HOSTS), contextlib.ExitStack() as running:
        shell.environment, began, application = guide.environment, time.time(), Application()
        running.callback(setattr, application, "is_running", False)
        maintain(shell, application)
        application.stop()
        critical = f'max_over_time(ALERTS{{severity="critical",alertstate="firing"}}[{time.time() - began:.0f}s])'
        shell.run(query(f"absent({critical})"))
        shell.finish()
        shell.run("logctl consume orders --offset start -e 2>/dev/null | grep -vc order-", shows=str(application.sent))


SCENARIOS: dict[str, Callable[[Shell], None]] = {"runbooks.md": runbooks}
