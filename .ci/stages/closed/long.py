"""What takes its time on a closed cluster: logins that expire, certificates that are replaced, quotas, and crowds that are not let in.

Each case has a cluster of its own, and clients that must notice nothing.
"""

import contextlib
import math
import secrets
import shutil
import socket
import ssl
import struct
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka.admin import AclOperation

from harness.agents import Tools, b64, librdkafka
from harness.closed import MECHANISMS, Closed
from harness.continuous.client import Client, Record, Writer
from harness.continuous.libraries import LIBRARIES
from harness.ports import HOST
from harness.report import DEADLINE, until
from harness.wire import Connection, string
from stages.closed import closing, commands
from stages.kafka_tools import CommandLine

SECONDS = 40
# Who logs in again on the same connection. (Others come on a new one.)
LOGS_IN_AGAIN = ["java", "franz-go", "kafkajs", "confluent-kafka"]
LIMIT = 1_000_000
# A quota is counted over ten seconds: so much may come at once.
CREDIT_SECONDS = 10
# The broker looks for new certificates every ten seconds.
NOTICED_WITHIN = 40
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36


def new_user(cluster: Closed, name: str) -> dict[str, str]:
    """The login of a new user, who may write to a topic of the same name."""
    principal, security = cluster.user(name, "SCRAM-SHA-256")
    cluster.create(name, 1)
    cluster.allow(principal, AclOperation.WRITE, topic=name)
    return security


@contextlib.contextmanager
def writer(cluster: Closed, name: str, security: dict[str, str] | None = None, size: int = 1_000, rate: float = 200) -> Iterator[Writer]:
    """A running producer that must not see any error. Without `security`, its user and topic are new."""
    client = Client(LIBRARIES["librdkafka"], cluster.broker.bootstrap, cluster.home / name, librdkafka(security or new_user(cluster, name)), trace=False)
    record = Record(secrets.token_hex(size // 2))
    with contextlib.closing(Writer(client, name, lambda _: record, rate=rate, window=500, tolerated=())) as running:
        running.wait_for_more(1, within=30)
        yield running
        running.stop()


def logins_that_expire(options) -> None:
    """Every ten seconds each client logs in again, and loses and doubles nothing."""
    cluster = Closed(options, LOGD_AUTH__SESSION_MS="10000")
    tools = Tools(options.tools, options.scratch)
    tools.compile_java()
    tools.compile_go()
    try:
        with ThreadPoolExecutor(len(LOGS_IN_AGAIN)) as pool:
            list(pool.map(lambda name: writes_and_reads(cluster, tools, name), LOGS_IN_AGAIN))
        for broker in cluster.members():
            assert "has expired" not in broker.log_text(), "a client was cut off because it did not log in again"
    finally:
        cluster.stop()


def writes_and_reads(cluster: Closed, tools: Tools, name: str) -> None:
    mechanism = list(MECHANISMS)[LOGS_IN_AGAIN.index(name) % 2]
    principal, security = cluster.user(name, mechanism)
    cluster.create(name, 1)
    for operation in (AclOperation.READ, AclOperation.WRITE):
        cluster.allow(principal, operation, topic=name)
    cluster.allow(principal, AclOperation.READ, groups=name)
    secured = tools.secured(security)
    client = secured.agent(name, cluster.broker.bootstrap)
    member = secured.member(name, cluster.broker.bootstrap, f"{name}.readers", name, "roundrobin" if name == "kafkajs" else "range", "expires")
    values = [b64(b"%d" % n) for n in range(50 * SECONDS)]
    try:
        client.produce(name, "none", [{"p": 0, "k": None, "v": v} for v in values], idempotent=True, pace=50, timeout=3 * SECONDS)
        until(DEADLINE, lambda: f"{name} reads all; {len(member.records)} so far", lambda: len(member.records) >= len(values))
        member.stop()
        assert [v for _, _, _, v in member.records] == values, f"{name} read other records than it wrote"
    finally:
        client.close()
        member.process.kill()


def a_new_certificate(options) -> None:
    """It comes in two files, one after the other. Half a pair changes nothing; the whole pair is for new connections."""
    cluster = Closed(options)

    def shown() -> str:
        return ssl.get_server_certificate((HOST, cluster.broker.port), timeout=20)

    def counted(outcome: str) -> float:
        return cluster.members()[0].metric(f'logd_tls_reloads_total{{outcome="{outcome}"}}')

    try:
        with writer(cluster, "steady") as steady:
            old = shown()
            cluster.authority.run("issue", "--force", "--broker", "localhost", "--name", HOST)
            shutil.copy(cluster.own / "localhost/tls.crt", cluster.served)
            until(NOTICED_WITHIN, "half a pair is refused", lambda: counted("refused"))
            assert shown() == old, "half a pair is in use"
            steady.wait_for_more(100, within=30)
            with writer(cluster, "between") as between:
                between.wait_for_more(100, within=30)
            shutil.copy(cluster.own / "localhost/tls.key", cluster.served)
            until(NOTICED_WITHIN, "the new certificate is shown", lambda: shown() != old)
            with writer(cluster, "after") as after:
                after.wait_for_more(100, within=30)
            steady.wait_for_more(100, within=30)
    finally:
        cluster.stop()


def quotas(options) -> None:
    """Who has one is held to it, writing and reading, and who has none is not."""
    cluster = Closed(options)
    line = commands.by(CommandLine(options, cluster.broker, cluster.operator), cluster, "admin", cluster.operator)
    try:
        line.run("configs", "--entity-type", "users", "--entity-name", "held", "--alter", "--add-config", f"producer_byte_rate={LIMIT},consumer_byte_rate={LIMIT}")
        size, security = 10_000, new_user(cluster, "held")
        with writer(cluster, "free", size=size) as free, writer(cluster, "held", security, size, math.inf) as held:
            begun, before = time.monotonic(), len(free.deliveries.offsets)
            time.sleep(SECONDS)
            seconds, wrote, beside = time.monotonic() - begun, len(held.deliveries.offsets) * size / LIMIT, (len(free.deliveries.offsets) - before) * size / LIMIT
        slowest = max(at - free.deliveries.due[number] for number, at in free.deliveries.completed.items())
        print(f"     in {seconds:.0f} s: {wrote:.1f} MB with a quota of 1 MB/s, {beside:.1f} MB without one, the slowest after {slowest:.2f} s")
        assert 0.9 * seconds < wrote < 1.1 * (seconds + CREDIT_SECONDS), f"{wrote:.1f} MB in {seconds:.0f} s"
        assert beside > 1.5 * seconds, f"the neighbour without a quota wrote only {beside:.1f} MB"
        all_is_read_slowly(line, cluster, security, size)
    finally:
        line.client.close()
        cluster.stop()


def all_is_read_slowly(line: CommandLine, cluster: Closed, security: dict[str, str], size: int) -> None:
    """Fetches that are held back are answered empty; nothing may be left out for that."""
    cluster.allow("User:held", AclOperation.READ, topic="held")
    cluster.allow("User:held", AclOperation.READ, groups="held")
    count, begun = 30 * LIMIT // size, time.monotonic()
    reader = commands.by(line, cluster, "held", security)
    told = reader.run("console-consumer", "--topic", "held", "--group", "held", "--from-beginning", "--max-messages", str(count),
                      "--formatter-property", "print.offset=true", "--formatter-property", "print.value=false")
    offsets = [int(row.removeprefix("Offset:")) for row in told.split()]
    assert offsets == list(range(count)), f"{len(offsets)} of {count} records, {offsets[:3]} .. {offsets[-3:]}"
    assert time.monotonic() - begun > 30 - CREDIT_SECONDS - 5, "30 MB were read faster than the quota lets"


def handshakes_that_stop(options) -> None:
    """A thousand connections begin to speak TLS and say no more."""
    cluster = Closed(options)
    crowd = []
    try:
        with writer(cluster, "good") as good:
            # The head of a first message of 512 bytes, and of these not one.
            begun = struct.pack(">BHH", 22, 0x0301, 512)
            for _ in range(1_000):
                crowd.append(socket.create_connection((HOST, cluster.broker.port), 30))
                crowd[-1].sendall(begun)
            good.wait_for_more(100, within=30)
            with writer(cluster, "late") as late:
                late.wait_for_more(100, within=30)
            until(60, "all who stopped are cut off", lambda: all(is_closed(one) for one in crowd), pause=1)
            good.wait_for_more(100, within=30)
    finally:
        for one in crowd:
            one.close()
        cluster.stop()


def is_closed(one: socket.socket) -> bool:
    one.setblocking(False)
    try:
        return one.recv(100) == b""
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True


def wrong_passwords(options) -> None:
    """Two thousand for the name of somebody who works meanwhile, and who can still log in."""
    cluster = Closed(options)
    try:
        security = new_user(cluster, "victim")
        with writer(cluster, "victim", security) as victim, ThreadPoolExecutor(250) as pool:
            context = cluster.context({"ca": cluster.operator["ca"]})
            guesses = [pool.submit(guess, cluster.broker.port, context, "victim") for _ in range(2_000)]
            victim.wait_for_more(100, within=30)
            with writer(cluster, "victim", security) as again:
                again.wait_for_more(100, within=30)
                assert not all(one.done() for one in guesses), "the guesses were over before the good login began"
            codes = {one.result() for one in guesses}
            assert codes == {58}, f"wrong passwords were answered {codes}"
            victim.wait_for_more(100, within=30)
    finally:
        cluster.stop()


def guess(port: int, context: ssl.SSLContext, user: str) -> int:
    """The error code that a proof made without the password gets."""
    def token(text: str) -> bytes:
        return struct.pack(">i", len(text)) + text.encode()

    with Connection(port, timeout=60, tls=context) as c:
        c.call_raw(SASL_HANDSHAKE, 1, string("SCRAM-SHA-256"))
        first = c.call_raw(SASL_AUTHENTICATE, 0, token(f"n,,n={user},r=guess"))
        assert first.number("h") == 0
        first.string()
        nonce = first.bytes().decode().split(",")[0]
        return c.call_raw(SASL_AUTHENTICATE, 0, token(f"c=biws,{nonce},p={b64(bytes(32))}")).number("h")


CASES = {
    "an open cluster is closed": closing.an_open_cluster_is_closed,
    "logins that expire": logins_that_expire,
    "a new certificate": a_new_certificate,
    "quotas": quotas,
    "handshakes that stop": handshakes_that_stop,
    "wrong passwords": wrong_passwords,
}
