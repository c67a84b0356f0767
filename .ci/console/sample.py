"""What the page tests look at: a small shop, and names and records that would do harm if a page took them for markup."""

import contextlib
import json
import random
import time
from collections.abc import Iterator

from confluent_kafka import Consumer

from console.deployment import Deployment
from harness.report import DEADLINE, until

ORDERS = 130
MARKUP = """<img src=x onerror=alert(1)>"'&amp;{{ 7*7 }}$(id)"""
HOSTILE = MARKUP + "\x1b[2J\u202egnp\n../#?%2F"
HOSTILE_SHOWN = MARKUP + r"\u{1b}[2J\u{202e}gnp\n../#?%2F"
BINARY = bytes(range(256))
SUBJECT = MARKUP + "../#?%2F"

# The timestamp of the first order. The others follow a second apart.
FIRST_ORDER_MS = int(time.time() - 3600) * 1000


def produce_records(deployment: Deployment) -> None:
    rng = random.Random(1)
    with deployment.producer(compression_type="zstd") as producer:
        for n in range(ORDERS):
            order = {"order": 10_400 + n, "city": rng.choice(["Lyon", "Köln", "Osaka", "Quito"]), "total": rng.randrange(500, 20_000) / 100, "paid": n % 7 > 0}
            producer.produce("orders", json.dumps(order, ensure_ascii=False), f"customer-{rng.randrange(100, 999)}", partition=n % 3,
                             timestamp=FIRST_ORDER_MS + n * 1000, headers={"source": "mobile"} if n % 5 == 0 else {})
        producer.produce("oddities", HOSTILE, HOSTILE, headers={MARKUP: HOSTILE, "null": None})
        producer.produce("oddities", BINARY, b"\0\0\0\7")
        producer.produce("oddities", None, "deleted")
        producer.produce("oddities", "", None)
        producer.produce("oddities", json.dumps({MARKUP: ["</span></td>", 12345678901234567890123]}))
        producer.produce("oddities", b"\0\0\0\0\x2a\x08Lyon", "avro")


def register_schemas(deployment: Deployment) -> None:
    def register(subject: str, schema: object, *options: str) -> None:
        deployment.logctl("schema", "register", subject, "-", *options, given=json.dumps(schema))

    register(SUBJECT, {"type": "enum", "name": "Carrier", "symbols": ["POST", "COURIER"]})
    carrier, note = {"name": "carrier", "type": "Carrier"}, {"name": "note", "type": "string", "default": MARKUP}
    for fields in ([{"name": "id", "type": "int"}, carrier], [{"name": "id", "type": "long"}, carrier, note]):
        register("parcels-value", {"type": "record", "name": "Parcel", "fields": fields}, "--reference", f"Carrier={SUBJECT}:1")


def add_services(deployment: Deployment) -> None:
    deployment.logctl("tree", "set", "--parents", "/shop/config", '{"currency":"EUR","open":true}')
    deployment.logctl("tree", "set", f"/shop/{MARKUP}", HOSTILE)
    for _ in range(2):
        deployment.spawn("lock", "run", "nightly-report", "--", "sleep", "3600")
    key = deployment.json("user", "key", "create", "CN=admin")
    deployment.logctl_environment |= {"AWS_ACCESS_KEY_ID": key["access_key_id"], "AWS_SECRET_ACCESS_KEY": key["secret_access_key"]}
    deployment.logctl("bucket", "create", "invoices", "--max-size", "1MiB")
    for name in ("2026/march.pdf", "index.txt", HOSTILE.replace("../", "")):
        deployment.logctl("object", "put", "-", f"s3://invoices/{name}", given="x" * 700)
    until(DEADLINE, "one holds the lock and one waits", lambda: [len(lock["waiting"]) for lock in deployment.json("lock", "list")] == [1])


@contextlib.contextmanager
def shop(deployment: Deployment) -> Iterator[None]:
    """Two groups have a member, and a transaction is open, until the block ends."""
    deployment.logctl("topic", "create", "orders", "--partitions", 3)
    deployment.logctl("topic", "create", "oddities", "payments", "scratch", "--partitions", 1)
    produce_records(deployment)
    for group, position in [("billing", "10"), ("shipping", "40"), ("archive", "5"), ("audit", "end"), (HOSTILE, "20")]:
        deployment.logctl("group", "seek", group, "--topic", "orders", "--to", position, "--execute")
    with contextlib.ExitStack() as stack:
        for group, protocol in [("billing", "classic"), ("shipping", "consumer")]:
            member = Consumer(deployment.client_settings(group_id=group, group_protocol=protocol, client_id=f"{group}-{MARKUP}", enable_auto_commit=False,
                                                         max_poll_interval_ms=3_600_000))
            stack.callback(member.close)
            member.subscribe(["orders"])
            until(DEADLINE, f"{group} has its partitions", lambda member=member: member.poll(0.1) and len(member.assignment()) == 3)
        producer = stack.enter_context(deployment.producer(transactional_id=HOSTILE, transaction_timeout_ms=900_000))
        producer.init_transactions(DEADLINE)
        for value, end in [("committed", producer.commit_transaction), ("aborted", producer.abort_transaction), ("open", producer.flush)]:
            producer.begin_transaction()
            producer.produce("payments", value)
            producer.flush(DEADLINE)
            end(DEADLINE)
        add_services(deployment)
        register_schemas(deployment)
        yield
