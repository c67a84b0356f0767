"""What the checks have in common: a client, brokers in a temp folder, and what a stock client finds in them."""

import hashlib
import json
import os
import struct
import subprocess
import sys
import tarfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.broker import Logd
from harness.broker import get as get
from harness.groups import Unavailable, all_committed
from harness.ports import free_port
from harness.process import clean_environment
from harness.report import DEADLINE
from harness.wire import Connection, batch, string

HERE = Path(__file__).resolve().parent
failures = 0  # of checks
RUNS_AT_ONCE = 3  # they mostly wait
FOREVER = 10**15  # a time in milliseconds that no test outlives
SOURCES = {1: "topic", 2: "node", 3: "cluster", 8: "group"}  # of configurations that somebody set


class ReleaseBroker(Logd):
    """A broker of any release, on a given data directory and with that release's defaults."""

    stop_within, ready_within = 60, 120
    answers = Logd.ready

    def __init__(self, logd, data, rpc=None, seeds=(), env=None):
        data = Path(data)
        super().__init__(os.path.abspath(logd), None, env, rpc or f"127.0.0.1:{free_port()}", free_port(), list(seeds), auto_create=None,
                         data=data, name=data.name, log_path=data.parent / f"{data.name}.log")

    def start(self, wait=False):
        return super().start(wait)

    def with_services(self, s3_key_file=None):
        """Opens the ZooKeeper port and, given a key file, the S3 port."""
        self.zookeeper, self.s3 = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        self.settings |= {"LOGD_ZOOKEEPER__LISTEN": self.zookeeper}
        if s3_key_file:
            self.settings |= {"LOGD_S3__LISTEN": self.s3, "LOGD_S3__KEY_FILE": str(s3_key_file)}
        return self

    def logctl(self, *words):
        """The JSON output of the logctl that lies beside this broker's program."""
        command = [Path(self.binary).with_name("logctl"), *words, "--brokers", self.bootstrap, "--rpc", self.rpc, "--timeout", "2m", "-q", "-o", "json"]
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, env=clean_environment())
        if done.returncode:
            raise RuntimeError(f"logctl {' '.join(words)} exits with {done.returncode}: {' '.join((done.stderr or done.stdout).split())}")
        return json.loads(done.stdout)

    def complaints(self, lines=5):
        """The last warnings and errors of its log."""
        return [line.strip() for line in self.log_text().splitlines() if " WARN " in line or " ERROR " in line][-lines:]


def ask(address, api, version, body):
    """The body of the response to one request."""
    with connect(address) as connection:
        return connection.call_raw(api, version, body).rest()


def new_producer(address):
    """Its id and epoch (InitProducerId 0)."""
    _, code, producer, epoch = struct.unpack(">ihqh", ask(address, 22, 0, string(None) + struct.pack(">i", 60000)))
    assert not code, f"no producer id: code {code}"
    return producer, epoch


def produce(address, topic, partition, producer, epoch, sequence, values, timestamp):
    """Code and offset of a batch whose producer id, epoch and sequence are chosen: stock clients keep those to themselves."""
    with connect(address) as connection:
        return connection.produce(topic, batch(values, timestamp, producer=(producer, epoch, sequence)), partition=partition, version=3, timeout_ms=30_000)


def connect(address):
    host, port = address.rsplit(":", 1)
    return Connection(int(port), timeout=30, host=host)


def write_s3_key(folder):
    path = Path(folder) / "s3.key"
    path.touch(0o600)
    path.write_text("This is no secret: it belongs to the compatibility checks of logd.\n")
    return path


def pack(archive, folder):
    """Most of a file is reserved space: stored as holes, it takes none when the files are unpacked."""
    for path in Path(folder).rglob("*"):
        if path.is_file() and path.stat().st_size > 1 << 20:
            subprocess.run(["fallocate", "--dig-holes", path], check=True)
    tar = ["tar", "--sparse", "--format=gnu", "--owner=0", "--group=0", "--sort=name", "-C", folder, "-cf", "-"]
    names = sorted(entry.name for entry in Path(folder).iterdir() if not entry.name.endswith(".log"))
    with open(archive, "wb") as out:
        packed = subprocess.Popen([*tar, *names], stdout=subprocess.PIPE)
        subprocess.run(["xz", "-6", "-T1"], stdin=packed.stdout, stdout=out, check=True)
        if packed.wait():
            raise RuntimeError("tar failed")


def unpack(archive, folder):
    with tarfile.open(archive) as packed:
        packed.extractall(folder, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    return json.loads((Path(folder) / "manifest.json").read_text())


# Saying what was found.


def check(name, wrong, good=""):
    """`wrong` says what is; nothing if all is well."""
    global failures
    failures += bool(wrong)
    print(f"{'FAIL' if wrong else 'ok  '} {name}: {wrong or good}", flush=True)


def differs(now, was):
    """How a value differs from the recorded one, for `check`; of dictionaries, only the entries that do."""
    if isinstance(now, dict):
        return "; ".join(f"{key} is {now.get(key)}, was {was.get(key)}" for key in sorted(now | was) if now.get(key) != was.get(key))
    return "" if now == was else f"{now}, was {was}"


def tried(look):
    """What was found, or what the client said instead."""
    try:
        return look(), ""
    except Exception as error:  # whatever it is, it is a finding, and the others are looked at all the same
        return None, f"{type(error).__name__}: {error}"


def wait(what, holds, seconds=60):
    """Returns the first true result of `holds`. An exception counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        found, wrong = tried(holds)
        if found:
            return found
        if time.monotonic() > deadline:
            raise RuntimeError(f"after {seconds} s still not so: {what}{wrong and f' ({wrong})'}")
        time.sleep(0.2)


def run_each(argument_lists):
    """Runs this script once with each list of arguments, and prints each run's output in one piece. Returns how many failed."""

    def fails(arguments):
        done = subprocess.run([sys.executable, sys.argv[0], *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        print(done.stdout + (f"FAIL {' '.join(arguments)}: exit status {done.returncode}\n" if done.returncode else ""), end="", flush=True)
        return done.returncode != 0

    with ThreadPoolExecutor(RUNS_AT_ONCE) as pool:
        return sum(pool.map(fails, argument_lists))


class Exceptions:
    """What may differ from a recording, by exceptions.json: wrong results that were corrected, each with its reason."""

    def __init__(self, recording):
        self.reasons, self.met = {}, set()
        for entry in json.loads((HERE / "exceptions.json").read_text()):
            if entry.keys() != {"recording", "difference", "reason"} or not all(entry.values()):
                sys.exit(f"exceptions.json: recording, difference and reason are needed, nothing else: {entry}")
            if not (HERE / entry["recording"]).is_file():
                sys.exit(f"exceptions.json: there is no {entry['recording']}")
            if entry["recording"] == recording:
                self.reasons[entry["difference"]] = entry["reason"]

    def without(self, differences):
        """Those that are not allowed."""
        differences = list(differences)
        self.met |= self.reasons.keys() & set(differences)
        return [line for line in differences if line not in self.reasons]

    def unmet(self):
        """Entries that have to go."""
        return [f"exceptions.json allows what does not differ any more: {line}" for line in self.reasons if line not in self.met]


# What a stock client finds.


def client_options(bootstrap, **more):
    return {"bootstrap.servers": bootstrap, "log_level": 2, "socket.timeout.ms": 20000} | more


def admin_of(bootstrap):
    from confluent_kafka.admin import AdminClient

    return AdminClient(client_options(bootstrap))


def put(digest, data):
    """A length before the bytes, so that nothing can move from one field to the next; -1 is null."""
    digest.update(struct.pack(">i", -1 if data is None else len(data)))
    digest.update(data or b"")


def digest_of(records):
    digest = hashlib.sha256()
    for record in records:
        headers = record.headers() or []
        digest.update(struct.pack(">qq", record.offset(), record.timestamp()[1]))
        put(digest, record.key())
        digest.update(struct.pack(">i", len(headers)))
        for name, value in headers:
            put(digest, name.encode())
            put(digest, value)
        put(digest, record.value())
    return digest.hexdigest()


def watermarks(consumer, partition):
    """librdkafka does not retry this query when leadership moves, as it does back to a restarted broker."""
    from confluent_kafka import KafkaError, KafkaException

    deadline = time.monotonic() + 30
    while True:
        try:
            return consumer.get_watermark_offsets(partition, timeout=30)
        except KafkaException as error:
            if error.args[0].code() != KafkaError.NOT_LEADER_FOR_PARTITION or time.monotonic() > deadline:
                raise
        time.sleep(0.2)
        consumer.list_topics(partition.topic, timeout=30)


def read(bootstrap, topic, partitions, seconds=40, **more):
    """Per partition its start, end and records, until its end."""
    from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

    options = client_options(bootstrap, **{
        "group.id": "compat-reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
        "auto.offset.reset": "error", "fetch.wait.max.ms": 100,
    } | more)
    consumer, found = Consumer(options), {}
    try:
        for partition in partitions:
            low, high = watermarks(consumer, TopicPartition(topic, partition))
            found[partition] = {"start": low, "end": high, "records": []}
        open_ones = {partition for partition, has in found.items() if has["start"] < has["end"]}
        if open_ones:
            consumer.assign([TopicPartition(topic, partition, found[partition]["start"]) for partition in sorted(open_ones)])
        deadline = time.monotonic() + seconds
        while open_ones:
            record = consumer.poll(1)
            if time.monotonic() > deadline:
                raise RuntimeError(f"{topic}: no end of {sorted(open_ones)} after {seconds} s")
            if record is None:
                continue
            if record.error() is None:
                found[record.partition()]["records"].append(record)
            elif record.error().code() == KafkaError._PARTITION_EOF:
                open_ones.discard(record.partition())
            else:
                raise KafkaException(record.error())
    finally:
        consumer.close()
    return found


def summary(has, compacted):
    """What must be found again. Later builds may compact further, so of a compacted partition only what compaction
    keeps is compared: of each key the last record. (Topics whose tombstones go soon are compared without them.)"""
    records = has["records"]
    told = {"start": has["start"], "end": has["end"], "records": len(records)}
    if compacted:
        last = {record.key(): record for record in records}
        records = sorted(last.values(), key=lambda record: record.offset())
        if compacted == "brief":
            records = [record for record in records if record.value() is not None]
        told["keys"] = len(records)
    return told | {"sha256": digest_of(records)}


def configs(admin, kind, name):
    from confluent_kafka.admin import ConfigResource

    resource = ConfigResource(kind, name)
    entries = admin.describe_configs([resource], request_timeout=30)[resource].result()
    return {entry.name: [SOURCES.get(int(entry.source), "start"), entry.value] for entry in entries.values()
            if int(entry.source) in SOURCES}


def topic_found(bootstrap, admin, name, partitions):
    from confluent_kafka.admin import ResourceType

    set_ones = {key: value for key, (source, value) in configs(admin, ResourceType.TOPIC, name).items() if source == "topic"}
    compacted = ""
    if "compact" in set_ones.get("cleanup.policy", ""):
        compacted = "whole" if int(set_ones.get("delete.retention.ms", 0)) >= FOREVER else "brief"
    read_ones = read(bootstrap, name, partitions)
    return {"configs": set_ones, "partitions": {str(p): summary(has, compacted) for p, has in sorted(read_ones.items())}}


def topics_of(admin):
    """Names with their partitions, without those of brokers."""
    all_of_them = admin.list_topics(timeout=30).topics
    return {name: sorted(topic.partitions) for name, topic in sorted(all_of_them.items()) if not name.startswith("__")}


def committed_offsets(ports: list[int], group: str) -> dict[tuple[str, int], tuple[int, str]]:
    """Waits for a coordinator that moves or loads."""
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            return all_committed(ports, group)
        except Unavailable:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def group_found(admin, group):
    from confluent_kafka.admin import ResourceType

    offsets = committed_offsets([broker.port for broker in admin.list_topics(timeout=30).brokers.values()], group)
    told = admin.describe_consumer_groups([group], request_timeout=30)[group].result()
    return {
        # confluent-kafka commits metadata with a terminating NUL, which the recordings omit.
        "offsets": {f"{topic}/{index}": [offset, text.removesuffix("\0")] for (topic, index), (offset, text) in sorted(offsets.items())},
        "static_members": {m.group_instance_id: sorted(f"{a.topic}/{a.partition}" for a in m.assignment.topic_partitions)
                           for m in told.members if m.group_instance_id},
        "settings": {key: value for key, (source, value) in configs(admin, ResourceType.GROUP, group).items() if source == "group"},
    }


def groups_of(admin):
    return sorted(group.group_id for group in admin.list_consumer_groups(request_timeout=30).result().valid)


def settings_found(admin, nodes):
    """What was set while brokers ran, by where: for all, or for one."""
    from confluent_kafka.admin import ResourceType

    found = {"cluster": {}}
    for node in nodes:
        for key, (source, value) in configs(admin, ResourceType.BROKER, str(node)).items():
            if source == "cluster":
                found["cluster"][key] = value
            elif source == "node":
                found.setdefault(str(node), {})[key] = value
    return found


def ids_of(admin, names):
    from confluent_kafka import TopicCollection

    told = admin.describe_topics(TopicCollection(names), request_timeout=30)
    return {name: str(future.result().topic_id) for name, future in told.items()}


def leader_of(admin, topic, partition):
    metadata = admin.list_topics(topic, timeout=30)
    broker = metadata.brokers[metadata.topics[topic].partitions[partition].leader]
    return f"{broker.host}:{broker.port}"


def everything(bootstrap, nodes):
    admin = admin_of(bootstrap)
    topics = topics_of(admin)
    ids = ids_of(admin, list(topics))
    return {
        "cluster_id": admin.list_topics(timeout=30).cluster_id,
        "topics": {name: {"id": ids[name]} | topic_found(bootstrap, admin, name, partitions) for name, partitions in topics.items()},
        "groups": {group: group_found(admin, group) for group in groups_of(admin)},
        "settings": settings_found(admin, range(1, nodes + 1)),
    }


def main():
    """kit.py LOGD PROGRAM: runs a program with the Kafka and ZooKeeper addresses of a new broker, which ends with it."""
    import tempfile

    import access

    with tempfile.TemporaryDirectory(prefix="logd-compat-") as folder:
        broker = ReleaseBroker(sys.argv[1], Path(folder) / "data", env={"LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0"} | access.ENV)
        try:
            broker.with_services().start().wait_ready()
            sys.exit(subprocess.run([sys.argv[2], broker.bootstrap, broker.zookeeper], timeout=180).returncode)
        finally:
            broker.stop()


if __name__ == "__main__":
    main()
