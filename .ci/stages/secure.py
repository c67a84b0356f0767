"""Stock clients on a cluster that asks who connects: by certificate, by SCRAM-SHA-256 and by SCRAM-SHA-512.

Each client produces, reads and commits as somebody who may; is told when it may not any more; and gives up on a wrong password.
Kafka's own commands administer the cluster. In the end nothing secret may stand in anything that was written.
With `--whole` each client comes by each mechanism, and closed/long.py has its turn; `--only` runs cases of that alone.
"""

import re
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka.admin import AclOperation

from harness import broker as brokers
from harness.agents import NAMES, Refused, Tools, b64, refused
from harness.closed import CERTIFICATE, MECHANISMS, Closed
from harness.report import DEADLINE, Report, until
from stages.closed import commands, long, secrets_kept
from stages.kafka_tools import CommandLine

PARTITIONS = 2
WAYS = [CERTIFICATE, *MECHANISMS]
# librdkafka before 2.6.1, which Debian's kcat has, says its nonce twice (librdkafka#4895). Kafka 4 refuses that too.
ONLY_CERTIFICATES = {"kcat"}
# How clients say that they may not, and that they are not who they say. Two say only that they cannot begin: aiokafka's log has
# the reason, and kafka-python drops an answer that comes with the end of the connection, as it does with Apache Kafka.
NOT_ALLOWED = re.compile(r"(?i)authori[sz]ation|not authori[sz]ed")
NOT_LET_IN = re.compile(r"(?i)authentication|login failed")
CANNOT_BEGIN = re.compile("Unable to bootstrap")
SAYS_LESS = {"aiokafka", "kafka-python"}
# Who asks for a topic list in vain says why. librdkafka does so only to who writes.
WRITES_IN_VAIN = {"confluent-kafka"}


class Clients:
    def __init__(self, options, report: Report, cluster: Closed) -> None:
        self.report, self.cluster = report, cluster
        self.tools = Tools(options.tools, options.scratch)
        self.tools.compile_java()
        self.tools.compile_go()

    def each(self, whole: bool) -> None:
        """By one way each, or by all."""
        pairs = [(name, way) for number, name in enumerate(NAMES) for way in (WAYS if whole else [WAYS[number % len(WAYS)]])]
        # Who has a wrong password mostly waits, the longer the more there are.
        with ThreadPoolExecutor(4) as pool, ThreadPoolExecutor(len(NAMES)) as waiting:
            running = [waiting.submit(self.wrong_password, name) for name in NAMES]
            running += [pool.submit(self.come, name, way) for name, way in pairs if name not in ONLY_CERTIFICATES or way == CERTIFICATE]
            running.append(pool.submit(self.loses_permission_while_it_reads))
            for one in running:
                one.result()

    def come(self, name: str, way: str) -> None:
        topic = f"{name}.{way}"
        principal, security = self.cluster.user(topic, way)
        tools = self.tools.secured(security)
        client = tools.agent(name, self.cluster.broker.bootstrap)
        try:
            with self.report.test(f"{name}/{way}: writes, reads, commits"):
                self.cluster.create(topic, PARTITIONS)
                for operation in (AclOperation.READ, AclOperation.WRITE):
                    self.cluster.allow(principal, operation, topic=topic)
                self.cluster.allow(principal, AclOperation.READ, groups=name)
                records = [{"p": n % PARTITIONS, "k": b64(b"%d" % n), "v": b64(b"%s %d" % (topic.encode(), n))} for n in range(100)]
                client.produce(topic, "none", records)
                same(records, client.read({topic: {str(p): 50 for p in range(PARTITIONS)}}))
                self.commits(tools, name, topic)
            with self.report.test(f"{name}/{way}: may not read any more"):
                self.cluster.revoke(principal, AclOperation.READ, topic)
                # A change is everywhere a moment after its answer.
                told = until(DEADLINE, "reading is refused", lambda: refusal(lambda: client.read({topic: {"0": 50}})))
                assert NOT_ALLOWED.search(told), told
        finally:
            client.close()

    def commits(self, tools: Tools, name: str, topic: str) -> None:
        group = f"{name}.{topic}"
        member = tools.member(name, self.cluster.broker.bootstrap, group, topic, "roundrobin" if name in ("kafkajs", "aiokafka") else "range", topic)
        try:
            until(DEADLINE, lambda: f"a member reads all; {len(member.records)} so far", lambda: len(member.records) == 100)
            member.stop()
        finally:
            member.process.kill()
        assert (found := self.cluster.committed(group, topic)) == {0: 50, 1: 50}, found

    def loses_permission_while_it_reads(self) -> None:
        """Fetches that only say "and what is new" name no topic, and are refused nevertheless."""
        with self.report.test("a reader is told at once that it may not any more"):
            principal, security = self.cluster.user("follower", CERTIFICATE)
            self.cluster.create("followed", 1)
            for operation in (AclOperation.READ, AclOperation.WRITE):
                self.cluster.allow(principal, operation, topic="followed")
            tools = self.tools.secured(security)
            tools.agent("kcat", self.cluster.broker.bootstrap).produce("followed", "none", [{"p": 0, "k": None, "v": b64(b"one")}])
            command = [*tools.kcat(self.cluster.broker.bootstrap), "-C", "-t", "followed", "-u"]
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as follower:
                try:
                    assert follower.stdout.readline() == "one\n"
                    self.cluster.revoke(principal, AclOperation.READ, "followed")
                    _, told = follower.communicate(timeout=30)
                finally:
                    follower.kill()
            assert NOT_ALLOWED.search(told), told

    def wrong_password(self, name: str) -> None:
        security = {"ca": self.cluster.operator["ca"], "user": "nobody", "password": "guessed", "mechanism": "SCRAM-SHA-512"}
        client = self.tools.secured(security).agent(name, self.cluster.broker.bootstrap)
        try:
            with self.report.test(f"{name}: a wrong password"):
                record = {"p": 0, "k": None, "v": b64(b"v")}
                told = refused(lambda: client.produce("any", "none", [record]) if name in WRITES_IN_VAIN else client.topics(), "a wrong password")
                assert (CANNOT_BEGIN if name in SAYS_LESS else NOT_LET_IN).search(told), told
        finally:
            client.close()


def refusal(action: Callable[[], object]) -> str | None:
    try:
        action()
    except Refused as problem:
        return str(problem)
    return None


def same(sent: list[dict], got: list[dict]) -> None:
    for partition in range(PARTITIONS):
        wanted, found = ([(r["k"], r["v"]) for r in side if r["p"] == partition] for side in (sent, got))
        assert found == wanted, f"partition {partition} has {found[:3]} .., and not {wanted[:3]} .."


def kafkas_commands(options, report: Report, cluster: Closed) -> None:
    line = commands.by(CommandLine(options, cluster.broker, cluster.operator), cluster, "admin", cluster.operator)

    def do(job: Callable[[CommandLine, Closed], None]) -> None:
        with report.test(f"Kafka's commands: {job.__name__}"):
            job(line, cluster)

    try:
        with ThreadPoolExecutor(len(commands.JOBS)) as pool:
            list(pool.map(do, commands.JOBS))
    finally:
        line.client.close()


def at_once(options, report: Report) -> Closed:
    """What every commit is held to, on one cluster."""
    # Whatever logd could write, it writes. The two would write a hundred megabytes.
    cluster = Closed(options, LOGD_LOG__LEVEL="trace,openraft=off,h2=off")
    try:
        with ThreadPoolExecutor(1) as beside:
            tools = beside.submit(kafkas_commands, options, report, cluster)
            Clients(options, report, cluster).each(options.whole)
            tools.result()
        with report.test("nothing secret is told or written"):
            answers = secrets_kept.told(cluster)
            cluster.stop()
            secrets_kept.search(cluster, answers | secrets_kept.written(cluster))
    finally:
        cluster.stop()
    return cluster


def main() -> None:
    options = brokers.arguments(__doc__, whole="each client by each mechanism, and what takes minutes")
    report = Report()
    cluster = None if options.only else at_once(options, report)
    for name, case in long.CASES.items() if options.whole or options.only else ():
        if options.only in name:
            with report.test(name):
                case(options)
    report.finish(cluster and cluster.broker)


if __name__ == "__main__":
    main()
