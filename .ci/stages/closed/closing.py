"""From open to closed, as docs/security.md has it, and from the last release to this one, while clients write."""

import pathlib
import secrets
import tempfile

from harness import broker as brokers, releases
from harness.agents import Tools, b64
from harness.background import Background
from harness.closed import Authority
from harness.logctl import Logctl
from harness.ports import HOST
from harness.report import until

KINDS = ["java", "confluent-kafka", "kafkajs"]
CHUNK, PACE = 50, 50


class ChunkProducer(Background):
    """Writes numbers, a second's worth at a time. It ends at the first error of any kind."""

    def __init__(self, tools: Tools, name: str, bootstrap: str) -> None:
        super().__init__()
        self.tools, self.name, self.bootstrap = tools, name, bootstrap
        self.client = tools.agent(name, bootstrap)
        self.moved_to: Tools | None = None
        self.written = 0

    def values(self) -> list[str]:
        return [b64(b"%d" % n) for n in range(self.written)]

    def work(self) -> None:
        while not self.stopping.is_set():
            if self.moved_to:
                self.client.close()
                self.client = self.moved_to.agent(self.name, self.bootstrap)
                self.moved_to = None
            records = [{"p": 0, "k": None, "v": b64(b"%d" % n)} for n in range(self.written, self.written + CHUNK)]
            self.client.produce(self.name, "none", records, idempotent=True, pace=PACE)
            self.written += CHUNK

    def goes_on(self) -> None:
        """What was begun before may still be from before."""
        goal = self.written + 2 * CHUNK
        until(90, lambda: f"{self.name} goes on; {self.problem}", lambda: self.written >= goal or self.problem)
        assert self.problem is None, f"{self.name}: {self.problem}"

    def move(self, tools: Tools) -> None:
        self.moved_to = tools
        self.goes_on()
        assert self.moved_to is None


def an_open_cluster_is_closed(options) -> None:
    home = pathlib.Path(tempfile.mkdtemp(prefix="closing-", dir=options.scratch))
    logctl = pathlib.Path(options.logd).parent / "logctl"
    authority = Authority(logctl, home / "pki")
    authority.run("issue", "--broker", "kafka-1", "kafka-2", "kafka-3", "--name", HOST)
    authority.user("admin")
    tools = Tools(options.tools, str(home))
    tools.compile_java()
    released = releases.install(home / "release")
    cluster = brokers.Cluster(str(released), str(home), auto_create=False, settings={"LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0"}).start()
    operator = Logctl(logctl, "--brokers", cluster.bootstrap, "--timeout", "60s", timeout=120)
    writers: list[ChunkProducer] = []
    try:
        for name in KINDS:
            operator.output("topic", "create", name, "-p", "1", "-r", "3")
            writers.append(ChunkProducer(tools, name, cluster.bootstrap))
            writers[-1].start()
        close(options, cluster, operator, authority, tools, writers)
        for writer in writers:
            writer.stop(90)
            read = writer.client.read({writer.name: {"0": writer.written}})
            assert [r["v"] for r in read] == writer.values(), f"{writer.name}: {len(read)} records of {writer.written}, or in another order"
        assert operator.query("security", "check")["closed"]
    finally:
        for writer in writers:
            writer.stopping.set()
            writer.client.close()
        cluster.stop()


def close(options, cluster: brokers.Cluster, operator: Logctl, authority: Authority, tools: Tools, writers: list[ChunkProducer]) -> None:
    """The steps of the page, in its order."""
    for number, broker in enumerate(cluster.brokers, 1):
        own = authority.folder / f"kafka-{number}"
        broker.stop()
        broker.binary = options.logd
        broker.settings = {
            **broker.settings, "LOGD_TLS__CERT_FILE": str(own / "tls.crt"), "LOGD_TLS__KEY_FILE": str(own / "tls.key"),
            "LOGD_TLS__CA_FILE": str(own / "ca.crt"), "LOGD_TLS__MODE": "optional", "LOGD_RPC__TLS": "optional",
            "LOGD_AUTH__MECHANISMS": "SCRAM-SHA-512,SCRAM-SHA-256", "LOGD_AUTH__SUPER_USERS": "User:CN=admin",
            "LOGD_AUTH__REQUIRED": "false", "LOGD_AUTH__ACLS": "log"}
        broker.start()
        operator.output("cluster", "health", "--wait", "healthy")
    operator.command += ["--tls", str(authority.folder / "admin")]
    operator.output("cluster", "config", "set", "logd.rpc.tls=on")
    for writer in writers:
        writer.goes_on()
        password = authority.folder / f"{writer.name}.password"
        password.write_text(secrets.token_hex(12) + "\n")
        operator.output("user", "set", writer.name, "--new-password-file", str(password))
        seen = operator.query("security", "denied")
        assert any(d["principal"] == "User:ANONYMOUS" and d["name"] == writer.name for d in seen), f"{writer.name} is not listed: {seen}"
        operator.output("acl", "allow", f"User:{writer.name}", "--produce", writer.name, "--consume", writer.name, "--group", "*")
        security = {"ca": str(authority.folder / "ca.crt"), "user": writer.name, "password": password.read_text().strip(), "mechanism": "SCRAM-SHA-512"}
        writer.move(tools.secured(security))
    left = [c for c in operator.query("security", "clients") if c["connections"] and not c["client_id"].startswith("logctl")]
    assert not left, f"these have not moved: {left}"
    for setting in ("logd.auth.acls=on", "logd.auth.required=true", "logd.tls.mode=on"):
        operator.output("cluster", "config", "set", setting)
        for writer in writers:
            writer.goes_on()
