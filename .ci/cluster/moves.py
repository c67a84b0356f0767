"""Partitions leave a broker and come back to it, and it is killed right after: it must have deleted the old files only.

Not here: partitions that move because brokers come and go (see `lost_for_good`).
"""

import contextlib
import itertools
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import recovery
from catalogue import scenario
from harness.report import DEADLINE, until
from workload import CONSUMER, PRODUCER, QUIET, TOPIC, payload, value_of

COMPACTED, PARTITIONS, KEYS = "newest", 4, 30
TURNS = 4
# As storage says them; a replica that was fenced is written again by its leader, and then nothing else shows it.
TROUBLE = ("a log is fenced", "the file is missing", "the disk failed")
SETTINGS = {
    "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "200",
    # Far away, so that a killed broker does again all that it did.
    "LOGD_STORAGE__CHECKPOINT_INTERVAL_MS": "60000",
    "LOGD_STORAGE__WAL_BUDGET_BYTES": str(1 << 30),
}


class Newest:
    """A compacted topic that is written to until `check`; then every key has the value that was acknowledged last."""

    def __init__(self, day):
        self.settings = day.workload.settings
        self.admin = AdminClient(self.settings(QUIET))
        config = {"cleanup.policy": "compact", "segment.bytes": str(16 << 10), "min.cleanable.dirty.ratio": "0"}
        topic = NewTopic(COMPACTED, PARTITIONS, day.options.brokers, config=config)

        def created():
            with contextlib.suppress(KafkaException):
                self.admin.create_topics([topic], operation_timeout=10, request_timeout=15)[COMPACTED].result(20)
            return COMPACTED in self.admin.list_topics(timeout=10).topics
        until(60, f"topic {COMPACTED} is created", created, pause=0.5)
        self.acknowledged, self.problems, self.stopping = {}, [], threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def write(self):
        producer = Producer(self.settings(PRODUCER, message_timeout_ms=60_000))
        for number in itertools.count():
            place = (number % PARTITIONS, b"%d" % (number // PARTITIONS % KEYS))

            def report(problem, _, place=place, number=number):
                if problem is None:
                    self.acknowledged[place] = number
                else:
                    self.problems.append(str(problem))
            producer.produce(COMPACTED, payload(number), key=place[1], partition=place[0], on_delivery=report)
            producer.poll(0.002)
            if self.stopping.is_set():
                break
        producer.flush(65)

    def check(self):
        self.stopping.set()
        self.thread.join(70)
        assert not self.thread.is_alive() and not self.problems, f"not everything was acknowledged: {self.problems[:3]}"
        consumer = Consumer(self.settings(CONSUMER, group_id="unused-newest", enable_partition_eof=True))
        consumer.assign([TopicPartition(COMPACTED, partition, 0) for partition in range(PARTITIONS)])
        found, read = {}, set()

        def all_read():
            for message in consumer.consume(500, 0.5):
                if message.error():
                    read.add(message.partition())
                else:
                    found[message.partition(), message.key()] = value_of(message.value())
            return len(read) == PARTITIONS
        until(DEADLINE, f"{COMPACTED} is read", all_read)
        consumer.close()
        lost = {place: (number, found.get(place)) for place, number in self.acknowledged.items() if found.get(place) != number}
        assert not lost, f"{len(lost)} keys have another value than the last one acknowledged: {list(lost.items())[:5]}"
        # The comparison of replicas knows only one compacted topic, and would compare this one as not compacted.
        self.admin.delete_topics([COMPACTED], operation_timeout=10, request_timeout=15)[COMPACTED].result(20)


def name(partition):
    return f"{partition['topic']}/{partition['partition']}"


def move(day, wanted):
    """Has these brokers hold these partitions, {name: [node id, ...]}, and waits until they do."""
    for which, nodes in wanted.items():
        order = ("partition", "move", which, "--to", ",".join(map(str, nodes)))
        until(DEADLINE, f"{which} begins to move", lambda: day.logctl(*order, refused=True), pause=0.2)

    def under_way():
        return [p for p in recovery.partitions(day) if name(p) in wanted and (p["moving_from"] or set(p["voters"]) != set(wanted[name(p)]))]
    until(90, lambda: f"moves are over: {under_way()}", lambda: not under_way())


def trouble(day):
    """What brokers have said of logs that lack something."""
    said = [(broker.name, line) for broker in day.brokers for line in broker.log_path.read_text(errors="replace").splitlines()]
    return [f"{broker}: {line}" for broker, line in said if any(sign in line for sign in TROUBLE)]


@scenario(brokers=(3,), beside=1, settings=SETTINGS)
def moved_away_and_back(day):
    """Partitions leave a broker and come back, and it is killed right after, four times; nothing is fenced, missing or lost."""
    newest = Newest(day)
    day.wait(5)
    everybody = recovery.node_ids(day, day.brokers)
    for _ in range(TURNS):
        broker = day.leader()
        [node] = recovery.node_ids(day, [broker])
        held = {name(p): p["target"] for p in recovery.partitions(day) if p["topic"] in (TOPIC, COMPACTED) and node in p["target"]}
        day.note(f"{len(held)} partitions leave {broker.name}")
        move(day, {which: [min(everybody - set(nodes)) if n == node else n for n in nodes] for which, nodes in held.items()})
        day.note("and come back")
        move(day, held)
        day.note(f"kill -9 {broker.name}")
        broker.kill()
        day.restart(broker)
        day.cluster.wait_ready()
        day.wait(3)
        assert not trouble(day), f"{len(trouble(day))} lines: {trouble(day)[:4]}"
    newest.check()
