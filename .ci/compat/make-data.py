#!/usr/bin/env python3
"""Uses a broker, and then three, as people do, kills them, and keeps their data directories with what must be found in them.

make-data.py LOGD LOGCTL RELEASE [one|three]
"""

import json
import random
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

import access  # noqa: E402
import backups  # noqa: E402
import buckets  # noqa: E402
import failover  # noqa: E402
import kit  # noqa: E402
import members  # noqa: E402
import mirrors  # noqa: E402
import queues  # noqa: E402
import transactions  # noqa: E402
import znodes  # noqa: E402
from harness.process import clean_environment, stop_all  # noqa: E402

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition  # noqa: E402
from confluent_kafka.admin import (  # noqa: E402
    AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, ResourceType,
)

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
THEN = 1_700_000_000_000  # of most records: nothing here may depend on today
RPC_PORTS = {"one": [], "three": [23871, 23872, 23873]}
BUSY = {  # so that compaction and retention happen while we look
    "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "300",
    "LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS": "300",
    "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0",
    "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "600000",  # and so that the write-ahead log is needed
}
SETTINGS = {  # kept by the cluster; the data must not expire before it is read
    "log.retention.ms": "-1",
    "offsets.retention.minutes": "52560000",
    "producer.id.expiration.ms": str(kit.FOREVER),
    "transaction.max.timeout.ms": str(transactions.LONGEST),
    "transactional.id.expiration.ms": str(transactions.LONGEST),
    "num.partitions": "2",
    "log.cleaner.threads": "3",
} | members.SETTINGS | znodes.SETTINGS
KEPT_ENV = access.ENV | buckets.ENV  # the check starts its brokers with these too


class Sent:
    """A record that was acknowledged, in the client's words."""

    def __init__(self, offset, timestamp, key, value, headers=None):
        self.all = offset, (1, timestamp), key, value, headers

    offset = lambda self: self.all[0]  # noqa: E731
    timestamp = lambda self: self.all[1]  # noqa: E731
    key = lambda self: self.all[2]  # noqa: E731
    value = lambda self: self.all[3]  # noqa: E731
    headers = lambda self: self.all[4]  # noqa: E731


class User:
    def __init__(self, bootstrap, brokers, logctl):
        self.bootstrap, self.brokers, self.logctl_path = bootstrap, brokers, logctl
        self.admin = kit.admin_of(bootstrap)
        self.clock = THEN
        self.random = random.Random(1)

    def done(self, futures):
        return {key: future.result(60) for key, future in futures.items()}

    def logctl(self, *args):
        command = [self.logctl_path, "--brokers", self.bootstrap, *args]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, env=clean_environment()).stdout

    def topic(self, name, partitions=1, replicas=-1, **config):
        config = {key.replace("_", "."): str(value) for key, value in config.items()}
        topic = NewTopic(name, num_partitions=partitions, replication_factor=replicas, config=config)
        self.done(self.admin.create_topics([topic], request_timeout=60))

    def alter(self, kind, name, **changes):
        entries = [ConfigEntry(key.replace("_", "."), None if value is None else str(value),
                               incremental_operation=AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET)
                   for key, value in changes.items()]
        self.done(self.admin.incremental_alter_configs([ConfigResource(kind, name, incremental_configs=entries)]))

    def produce(self, topic, records, flush_every=100, **options):
        """Records are dictionaries as the client wants them. Returns their offsets by partition."""
        producer, stored = Producer(kit.client_options(self.bootstrap, **{"enable.idempotence": True, "linger.ms": 20} | options)), []

        def note(error, record):
            if error is not None:
                raise RuntimeError(f"{topic}: {error}")
            stored.append((record.partition(), record.offset()))

        for count, record in enumerate(records, 1):
            self.clock += 7
            producer.produce(topic, timestamp=self.clock, on_delivery=note, **record)
            if count % flush_every == 0:
                producer.flush(60)
        if producer.flush(60):
            raise RuntimeError(f"{topic}: not everything was stored")
        return stored

    def words(self, count, what="record", keys=None):
        for n in range(count):
            noise = self.random.randbytes(self.random.randint(2, 12)).hex()
            yield {"key": f"key-{self.random.randrange(keys)}" if keys else None, "value": f"{what} {n} {noise}"}

    def wait(self, what, holds, seconds=60):
        deadline = time.monotonic() + seconds
        while not holds():
            if time.monotonic() > deadline:
                raise RuntimeError(f"after {seconds} s still not so: {what}")
            time.sleep(0.3)

    def watermarks(self, topic, partition=0):
        found = kit.read(self.bootstrap, topic, [partition])[partition]
        return found["start"], found["end"], len(found["records"])

    def settles(self, what, topic, holds):
        """Until it holds and nothing changes any more."""
        last = []

        def same():
            last.append(self.watermarks(topic))
            return holds(*last[-1]) and last[-4:] == [last[-1]] * 4

        self.wait(what, same)

    def commit(self, group, offsets):
        places = [TopicPartition(topic, partition, offset, metadata) for topic, partition, offset, metadata in offsets]
        self.done(self.admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, places)]))

    def consume(self, group, topics, count, **options):
        """As a member that commits what it read, and leaves (or, if it is static, is away for a while)."""
        options = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False} | options
        consumer, seen = Consumer(kit.client_options(self.bootstrap, **options)), 0
        consumer.subscribe(topics)
        self_deadline = time.monotonic() + 90
        while seen < count:
            record = consumer.poll(1)
            if record is not None and record.error() is None:
                seen += 1
            if time.monotonic() > self_deadline:
                raise RuntimeError(f"{group}: {seen} of {count} records")
        consumer.commit(asynchronous=False)
        consumer.close()


def compacted(user, name, replicas=-1, **config):
    config = {"cleanup_policy": "compact", "segment_bytes": 16384, "min_cleanable_dirty_ratio": 0.01} | config
    user.topic(name, replicas=replicas, **config)
    user.produce(name, user.words(2000, "old", keys=60), flush_every=50)
    user.produce(name, [{"key": f"key-{n}", "value": None} for n in range(0, 60, 5)])
    user.produce(name, user.words(900, "newer", keys=40), flush_every=50)
    user.settles(f"{name} is compacted", name, lambda start, end, count: count < 1500 < end)
    user.produce(name, user.words(40, "newest", keys=30), flush_every=10)
    user.produce(name, [{"key": f"key-{n}", "value": None} for n in range(55, 60)])


def first_life_of_one(user):
    user.logctl("cluster", "config", "set", "--rpc", user.brokers[0].rpc, *[f"{k}={v}" for k, v in SETTINGS.items()])
    user.logctl("cluster", "config", "set", "--rpc", user.brokers[0].rpc, "--node", "1", "max.connections.per.ip=1500")
    user.topic("plain")
    user.produce("plain", user.words(500))
    for codec in CODECS:
        user.topic(f"codec-{codec}")
        user.produce(f"codec-{codec}", user.words(600, codec, keys=50), **{"compression.type": codec})
    user.topic("stored-as-zstd", compression_type="zstd")
    for codec in CODECS:
        user.produce("stored-as-zstd", user.words(100, codec), **{"compression.type": codec})
    user.topic("headers")
    odd = [[], [("one", b"1")], [("again", b"1"), ("again", b"2")], [("null", None), ("empty", b"")], [("bytes", bytes(range(256)))],
           [("n\u00e4me \u2713", "w\u00e4rt".encode())], [("", b"no name")]]
    user.produce("headers", [{"key": f"{n}", "value": f"v{n}", "headers": headers} for n, headers in enumerate(odd * 5)])
    user.topic("nulls")
    user.produce("nulls", [{"key": key, "value": value} for key in (None, b"", b"k") for value in (None, b"", b"v")] * 4)
    user.topic("append-time", message_timestamp_type="LogAppendTime")
    user.produce("append-time", user.words(200), **{"compression.type": "lz4"})
    user.topic("twelve", 12)
    for _ in range(3):
        user.produce("twelve", user.words(1000, keys=400))
    user.topic("with.dots_and-dashes", 2)
    user.produce("with.dots_and-dashes", user.words(20, keys=9))
    user.topic("empty", 3)
    user.topic("large")
    user.produce("large", [{"value": b"x" * 900_000}, {"value": user.random.randbytes(200_000)}, {"value": b"small"}])
    compacted(user, "compacted", delete_retention_ms=kit.FOREVER)
    compacted(user, "compacted-brief", cleanup_policy="compact,delete", delete_retention_ms=0)
    user.topic("rolling", segment_bytes=16384, retention_bytes=60000)
    user.produce("rolling", user.words(4000), flush_every=50)
    user.settles("old segments are gone", "rolling", lambda start, end, count: start > 0)
    user.alter(ResourceType.TOPIC, "rolling", retention_bytes=2**30)
    user.topic("records-deleted", 3)
    for partition in range(3):
        user.produce("records-deleted", [{"partition": partition, "value": f"{n}"} for n in range(100)], flush_every=10)
    # To between two batches, into a batch, and all.
    places = [TopicPartition("records-deleted", partition, offset) for partition, offset in enumerate((40, 55, 100))]
    user.done(user.admin.delete_records(places))
    user.topic("deleted", 2)
    user.topic("reborn", 2)
    for name in ("deleted", "reborn"):
        user.produce(name, user.words(100, "gone", keys=30))
    user.commit("deleted", [("plain", 0, 5, "")])
    user.commit("billing", [("reborn", 0, 7, "before")])
    user.done(user.admin.delete_topics(["deleted", "reborn"], operation_timeout=30))
    user.done(user.admin.delete_consumer_groups(["deleted"]))
    user.topic("reborn", 1)
    user.produce("reborn", user.words(10, "second life"))
    user.topic("configured", 2, max_message_bytes=2_000_000, retention_ms=10**14, min_insync_replicas=1, segment_ms=10**12)
    user.alter(ResourceType.TOPIC, "configured", retention_ms=10**14 + 1, segment_ms=None, flush_messages=10, compression_type="gzip")
    user.done(user.admin.create_partitions([NewPartitions("configured", 5)]))
    user.produce("configured", user.words(100, keys=50))
    user.commit("billing", [("twelve", p, 10 * p, f"invoice {p}") for p in range(12)] + [("plain", 0, 123, "n\u00f6te \u2713")])
    user.consume("readers", ["twelve", "plain"], 3500)
    user.alter(ResourceType.GROUP, "billing", consumer_session_timeout_ms=50000)


def second_life_of_one(user):
    """All of it was stopped in order once and goes on; what comes now is in the write-ahead log when the broker dies."""
    for name in ("plain", "twelve", "compacted", "append-time", "codec-zstd", "rolling"):
        user.produce(name, user.words(60, "second life", keys=30), flush_every=20, **{"compression.type": "zstd"})
    user.consume("static", ["twelve"], 3060, **{
        "group.instance.id": "till-1", "session.timeout.ms": 1_800_000, "max.poll.interval.ms": 1_800_000})
    user.commit("billing", [("twelve", 0, 1, "later"), ("with.dots_and-dashes", 1, 3, "")])
    user.alter(ResourceType.TOPIC, "plain", max_message_bytes=1_500_000)


def first_life_of_three(user):
    rpc = ",".join(broker.rpc for broker in user.brokers)
    user.logctl("cluster", "config", "set", "--rpc", rpc, *[f"{k}={v}" for k, v in SETTINGS.items()])
    user.logctl("cluster", "config", "set", "--rpc", rpc, "--node", "2", "max.connections.per.ip=1500")
    user.topic("orders", 6, 3)
    user.produce("orders", user.words(600, keys=90))
    for codec in CODECS:
        user.topic(f"codec-{codec}", 1, 3)
        user.produce(f"codec-{codec}", user.words(200, codec, keys=20), **{"compression.type": codec})
    compacted(user, "compacted", replicas=3, delete_retention_ms=kit.FOREVER)
    user.topic("single", 3, 1)
    user.produce("single", user.words(90, keys=30))
    user.topic("deleted", 1, 3)
    user.done(user.admin.delete_topics(["deleted"], operation_timeout=30))
    user.topic("records-deleted", 1, 3, message_timestamp_type="LogAppendTime")
    user.produce("records-deleted", user.words(100), flush_every=10)
    user.done(user.admin.delete_records([TopicPartition("records-deleted", 0, 33)]))
    user.commit("billing", [("orders", p, 10 * p, f"invoice {p}") for p in range(6)])
    user.consume("readers", ["orders"], 600)
    user.alter(ResourceType.GROUP, "billing", consumer_session_timeout_ms=50000)


def second_life_of_three(user):
    """With a broker that was away while others went on."""
    away = user.brokers[2]
    away.kill()
    user.produce("orders", user.words(300, "without the third", keys=90), flush_every=50)
    away.start().wait_ready()
    user.produce("orders", user.words(100, "together", keys=90), flush_every=20)
    user.produce("compacted", user.words(50, "together", keys=30))


def written_once(user):
    """Large records until every broker has put some straight into their segments: format 2. What must be found of them."""

    def placed():
        pages = [kit.get(f"http://{broker.admin}/metrics")[2] for broker in user.brokers]
        return [float(re.search(r"^logd_storage_placed_bytes_total (\S+)", page, re.M)[1]) for page in pages]

    before, sent = placed(), {0: [], 1: []}
    while not all(now > was + (1 << 20) for was, now in zip(before, placed())):
        if len(sent[0]) > 1000:
            raise RuntimeError("the disk does not get busy: nothing is written once")
        records = []
        for n in range(160):
            value = b"<bulk %d/%d>" % (n % 2, len(sent[n % 2])) + user.random.randbytes(13) * 3001
            sent[n % 2].append(Sent(len(sent[n % 2]), user.clock + 7 * (n + 1), None, value))
            records.append({"partition": n % 2, "value": value})
        user.produce("bulk", records, flush_every=160, **{"batch.size": 200_000})
    return {str(p): kit.summary({"start": 0, "end": len(records), "records": records}, "") for p, records in sent.items()}


def main():
    if len(sys.argv) not in (4, 5):
        sys.exit(__doc__)
    logd, logctl = (str(Path(program).resolve()) for program in sys.argv[1:3])
    for which in sys.argv[4:] or ["one", "three"]:
        make(which, logd, logctl, sys.argv[3])


def make(which, logd, logctl, release):
    ports = RPC_PORTS[which]
    seeds = [f"127.0.0.1:{port}" for port in ports]
    with tempfile.TemporaryDirectory(prefix="logd-compat-") as folder:
        folder = Path(folder)
        env = BUSY | KEPT_ENV | ({"LOGD_TOPICS__OFFSETS_PARTITIONS": "6", "LOGD_TOPICS__TRANSACTIONS_PARTITIONS": "6"} if ports else {})
        for name in (backups.BUCKET, mirrors.LINKS):
            (folder / name).mkdir()
        env |= backups.settings(folder / backups.BUCKET) | mirrors.settings(folder / mirrors.LINKS)
        key_file = kit.write_s3_key(folder)
        brokers = [kit.ReleaseBroker(logd, folder / str(n + 1), rpc, seeds, env).with_services(key_file) for n, rpc in enumerate(seeds or [None])]
        try:
            expected = live(which, brokers, logctl)
        finally:
            for broker in brokers:
                broker.stop()
        logs = b"".join(path.read_bytes() for path in folder.rglob("logs/**/*.log"))
        if b"the last of all" in logs:
            print(f"{which}: the last record is in its segment already: this archive may not need its write-ahead log for it")
        manifest = {"release": release, "seeds": seeds, "brokers": [{"folder": b.data.name, "rpc": b.rpc if seeds else None} for b in brokers]}
        manifest |= {"env": KEPT_ENV, "s3_key_file": key_file.name}
        (folder / "manifest.json").write_text(json.dumps(manifest, indent=1) + "\n")
        archive = kit.HERE / f"data-{release}-{which}.tar.xz"
        kit.pack(archive, folder)
        text = json.dumps(expected, indent=1, sort_keys=True, ensure_ascii=False)
        (kit.HERE / f"expect-{release}-{which}.json").write_text(text + "\n")
        print(f"{which}: {archive.name}, {archive.stat().st_size >> 10} KiB")


def live(which, brokers, logctl):
    start, still_open = time.monotonic(), {}
    step = lambda what: print(f"{which} {time.monotonic() - start:4.0f} s  {what}", flush=True)  # noqa: E731
    for life, (first, second) in enumerate([(first_life_of_one, second_life_of_one), (first_life_of_three, second_life_of_three)]):
        if (which == "three") != bool(life):
            continue
        for act in (first, second):
            for broker in brokers:
                broker.start()
            for broker in brokers:
                broker.wait_ready()
            step(f"brokers are up: {act.__name__}")
            user = User(",".join(broker.bootstrap for broker in brokers), brokers, logctl)
            user.clock += 10**9 * (act is second)
            act(user)
            number = 1 + (act is second)
            access.grant(user, number)
            for part in (members, znodes, buckets, queues, mirrors, backups, *([failover] if which == "three" else [])):
                part.use(user, number)
            transactions.ended(user, number)
            for rules, then in ((1, "commit"), (2, "commit"), (number, "abort"), (3 - number, "fence")):
                still_open |= transactions.leave_open(user, f"open-{number}-v{rules}-{then}", rules, then)
            if act is first:
                stop_all(brokers)
    user.topic("last", 1, len(brokers), max_message_bytes=1_234_567)
    address, producer = kit.leader_of(user.admin, "last", 0), None
    producer, epoch = kit.new_producer(address)
    first_batch = [0, [b"first", b"second"], THEN]
    last_batch = [2, [b"third"], THEN + 1]
    for batch, offset in ((first_batch, 0), (last_batch, 2)):
        assert kit.produce(address, "last", 0, producer, epoch, *batch) == (0, offset)
    user.topic("bulk", 2, segment_bytes=2 << 20)
    expected = {part.__name__: part.record(user) for part in (members, znodes, buckets, queues, mirrors, backups)}
    expected |= kit.everything(user.bootstrap, len(brokers))
    for name in still_open:
        del expected["topics"][name], expected["groups"][name]
    expected["access"] = access.listed(user.bootstrap) | {"logins": access.LOGINS}
    still_open |= transactions.leave_open(user, "overdue", 2, "nothing", timeout=60000)
    expected["transactions"] = {"open": still_open, "uncommitted": transactions.uncommitted(user.bootstrap)}
    expected["topics"]["bulk"]["partitions"] = written_once(user)
    if which == "three":
        expected["topics"][failover.TOPIC]["partitions"] = failover.leave_alone(user)
    expected["gone"] = {"topics": ["deleted"], "groups": ["deleted"]}
    expected["idempotent"] = {"topic": "last", "partition": 0, "producer": producer, "epoch": epoch, "sequence": 2, "value": "third",
                              "timestamp": THEN + 1, "offset": 2}
    step("known is what must be found; the last records")
    sent = [Sent(0, THEN, None, b"first"), Sent(1, THEN, None, b"second"), Sent(2, THEN + 1, None, b"third")]
    stored = []
    producer = Producer(kit.client_options(user.bootstrap, **{"enable.idempotence": True, "linger.ms": 0}))
    for n in range(40):
        value = b"the last of all" if n == 39 else b"one of the last"
        producer.produce("last", key=f"{n}", value=value, timestamp=THEN + n, on_delivery=lambda error, record: stored.append((error and str(error), record.offset())))
        producer.flush(60)
        sent.append(Sent(3 + n, THEN + n, f"{n}".encode(), value))
    for broker in brokers:
        broker.process.kill()
    for broker in brokers:
        broker.process.wait()
    assert stored == [(None, 3 + n) for n in range(40)], stored
    expected["topics"]["last"]["partitions"]["0"] = kit.summary({"start": 0, "end": len(sent), "records": sent}, "")
    assert time.time() < still_open["overdue"]["until"], "too slow: a transaction was aborted before the kill"
    step("killed")
    return expected


if __name__ == "__main__":
    main()
