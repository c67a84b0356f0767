"""MirrorMaker 2, by which people move to logd: it copies topics with all their settings, records and group offsets from Apache Kafka.

Every setting that Kafka has for topics is set twice: on one topic to Kafka's own default, typed out, on another to something else.
"""

import contextlib
import pathlib
import subprocess
import time

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from compat import kit
from harness import broker as brokers
from harness.agents import CODECS, Tools, b64, once_loaded
from harness.report import Report, until

# Another value than Kafka's default for each; there is none for `remote.storage.enable` where there is no remote storage.
OTHERS = {
    "cleanup.policy": "compact,delete", "compression.gzip.level": "5", "compression.lz4.level": "12", "compression.type": "zstd",
    "compression.zstd.level": "7", "delete.retention.ms": "1000000", "file.delete.delay.ms": "1000", "flush.messages": "100",
    "flush.ms": "5000", "index.interval.bytes": "8192", "local.retention.bytes": "1000000", "local.retention.ms": "1000000",
    "max.compaction.lag.ms": "90000000", "max.message.bytes": "2000000", "message.timestamp.after.max.ms": "60000",
    "message.timestamp.before.max.ms": "60000000", "message.timestamp.type": "LogAppendTime", "min.cleanable.dirty.ratio": "0.25",
    "min.compaction.lag.ms": "1000", "min.insync.replicas": "2", "preallocate": "true", "remote.log.copy.disable": "true",
    "remote.log.delete.on.disable": "true", "retention.bytes": "100000000", "retention.ms": "100000000", "segment.bytes": "20000000",
    "segment.index.bytes": "1000000", "segment.jitter.ms": "1000", "segment.ms": "80000000", "unclean.leader.election.enable": "true",
    "errors.deadletterqueue.group.enable": "true", "max.decompressed.message.bytes": "3000000", "remote.copy.lag.bytes": "500000",
    "remote.copy.lag.ms": "500000",
}
# Lists of replicas by their brokers' numbers, which are others there.
NOT_COPIED = {"follower.replication.throttled.replicas", "leader.replication.throttled.replicas"}
GROUPS = ["reads-on", "stays"]
RECORDS = 100  # at a time and partition


class Side:
    """A cluster, and what clients find there."""

    def __init__(self, broker, tools):
        self.bootstrap, self.admin = broker.bootstrap, kit.admin_of(broker.bootstrap)
        self.client = tools.agent("confluent-kafka", broker.bootstrap)

    def found(self, topics):
        """Of each what was set and what its partitions hold, or what the client says instead."""
        look = {name: kit.tried(lambda: kit.topic_found(self.bootstrap, self.admin, name, range(partitions))) for name, partitions in topics.items()}
        return {name: has or wrong for name, (has, wrong) in look.items()}

    def offsets(self, group, topics):
        """As a member asks: librdkafka's admin client (2.16) crashes where the group's coordinator has moved."""
        return {name: self.client.committed(group, name, list(range(partitions))) for name, partitions in topics.items()}


class Source(Side):
    """The Kafka that people come from."""

    def __init__(self, kafka, tools):
        super().__init__(kafka, tools)
        self.topics, self.sent = {}, 0
        self.began = int(time.time() * 1000)  # what is older than a week expires

    def create(self, name, partitions, configs):
        self.admin.create_topics([NewTopic(name, partitions, 1, config=configs)])[name].result(30)
        self.topics[name] = partitions

    def settings(self, topic):
        """All that can be set, with what holds."""
        resource = ConfigResource(ResourceType.TOPIC, topic)
        entries = self.admin.describe_configs([resource])[resource].result(30).values()
        return {entry.name: entry.value for entry in entries if not entry.is_read_only and entry.name not in NOT_COPIED}

    def expected(self):
        """What must be found in the copy: there each topic has set for itself what the original's brokers set for all."""
        found = self.found(self.topics)
        for topic, has in found.items():
            has["configs"] = {name: value for name, (_, value) in kit.configs(self.admin, ResourceType.TOPIC, topic).items()}
        return found

    def alter(self, topic, **changes):
        entries = [ConfigEntry(name.replace("_", "."), value, incremental_operation=AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET)
                   for name, value in changes.items()]
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=entries)
        self.admin.incremental_alter_configs([resource])[resource].result(30)

    def produce(self, topic):
        """To every partition: keys, headers, nulls, and a codec of its own each time."""
        for partition in range(self.topics[topic]):
            numbers = range(self.sent, self.sent + RECORDS)
            records = [{"p": partition, "k": b64(b"key-%d" % (n % 7)), "v": None if n % 11 == 0 else b64(b"value %d" % n), "ts": self.began + n,
                        "h": [("n", b64(b"%d" % n))]} for n in numbers]
            self.client.produce(topic, CODECS[self.sent // RECORDS % len(CODECS)], records)
            self.sent += RECORDS

    def commit(self, group, topic, offset):
        once_loaded(lambda: self.client.commit(group, topic, {str(p): offset for p in range(self.topics[topic])}))


class MirrorMaker:
    """In one direction, under the topics' own names, and looking for news every second."""

    def __init__(self, options, source, target):
        home, replicas = pathlib.Path(options.scratch), options.brokers
        config = home / "mirror.properties"
        every = ("refresh.topics", "refresh.groups", "sync.topic.configs", "sync.group.offsets", "emit.checkpoints")
        factors = ("", "checkpoints.topic.", "heartbeats.topic.", "offset.storage.", "status.storage.", "config.storage.")
        config.write_text("\n".join([
            "clusters=old,new", f"old.bootstrap.servers={source}", f"new.bootstrap.servers={target}",
            "old->new.enabled=true", "new->old.enabled=false", "emit.heartbeats.enabled=false",
            "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "sync.group.offsets.enabled=true", "offset.lag.max=0", "offset-syncs.topic.replication.factor=1",
            "new.offset.flush.interval.ms=1000",  # only then is the place of the last records told
            "new.plugin.discovery=service_load",  # instead of a look through all jars
            "config.properties.exclude=" + ",".join(name.replace(".", "\\\\.") for name in sorted(NOT_COPIED)),
            *(f"{what}.interval.seconds=1" for what in every), *(f"{what}replication.factor={replicas}" for what in factors),
        ]) + "\n")
        self.log_path = home / "mirror.log"
        java = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{options.tools}/java/*"]
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen([*java, "org.apache.kafka.connect.mirror.MirrorMaker", str(config)], cwd=home, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def log_tail(self, lines=40):
        return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-lines:])

    def stop(self):
        self.process.kill()
        self.process.wait()


def arrives(what, expected, look):
    """Waits for the copy to be like the original, or says in what it is not."""
    last = None

    def same():
        nonlocal last
        last, wrong = kit.tried(look)
        last = last if last is not None else wrong
        return last == expected

    until(90, lambda: f"{what}: {different(expected, last)}", same, pause=1)


def different(expected, found):
    if isinstance(expected, dict) and isinstance(found, dict):
        keys = [key for key in {**expected, **found} if expected.get(key) != found.get(key)]
        return "; ".join(f"{key}: {different(expected.get(key), found.get(key))}" for key in keys)
    return f"{found!r} instead of {expected!r}"


def all_arrives(source, target):
    arrives("topics", source.expected(), lambda: target.found(source.topics))
    for group in GROUPS:
        arrives(f"offsets of {group}", source.offsets(group, source.topics), lambda: target.offsets(group, source.topics))


def prepare(source):
    source.create("orders", 3, {})
    names = source.settings("orders")
    assert names.keys() - {"remote.storage.enable"} == OTHERS.keys(), f"Kafka has other settings than these tests: {names.keys() ^ OTHERS.keys()}"
    source.create("typed-out", 1, names)
    source.create("set-otherwise", 2, OTHERS)
    source.create("latest", 2, {"cleanup.policy": "compact"})
    for topic in ("orders", "latest"):
        source.produce(topic)
        for group in GROUPS:
            source.commit(group, topic, RECORDS)


def follows(source, target):
    """What happens at the source while MirrorMaker runs."""
    source.produce("orders")
    source.commit("reads-on", "orders", 2 * RECORDS)
    source.alter("latest", retention_ms="123456789", segment_ms="1000000000")
    source.alter("set-otherwise", cleanup_policy="compact", flush_ms=None)
    all_arrives(source, target)


def main():
    options = brokers.arguments(__doc__)
    report, tools = Report(), Tools(options.tools, options.scratch)
    logd = brokers.make(options, auto_create=False)
    kafka = brokers.Kafka(f"{options.tools}/java", options.scratch, auto_create=False)
    with contextlib.ExitStack() as running:
        for broker in (logd, kafka):
            running.callback(broker.stop)
            broker.start()
        target, source = Side(logd, tools), Source(kafka, tools)
        for side in (target, source):
            running.callback(side.client.close)
        prepare(source)
        mirror = MirrorMaker(options, source.bootstrap, target.bootstrap)
        running.callback(mirror.stop)
        # Its start takes minutes on a busy machine, and must not count against the time for copying.
        until(600, lambda: f"MirrorMaker starts its connectors:\n{mirror.log_tail()}",
              lambda: "old.checkpoints.internal" in target.admin.list_topics(timeout=60).topics, pause=1)
        with report.test("mirror/what is there"):
            all_arrives(source, target)
        with report.test("mirror/what changes meanwhile"):
            follows(source, target)
        if report.failed():
            print(f"\n--- the end of {mirror.log_path}\n{mirror.log_tail()}\n---")
    report.finish(logd)


if __name__ == "__main__":
    main()
