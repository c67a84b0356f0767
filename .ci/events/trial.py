"""One event with all clients at once. Each workload runs twice: with producers that write throughout, and with ones that have expired."""

import contextlib
import pathlib
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from events.admin import GROUP, TRANSACTION, Admin, Assignment
from events.libraries import PLAIN, TRANSACTIONS, WIDE, Library
from events.systems import rack_of
from events.traffic import MARKER, MAX_MESSAGE_BYTES, Producer, Stream, Traffic
from events.verdict import Cell, judge
from harness.report import DEADLINE, until

EXPIRATION, SHORT_EXPIRATION_MS, DEFAULT_EXPIRATION_MS = "producer.id.expiration.ms", 1000, 86_400_000
PARTITIONS = {PLAIN: 3, TRANSACTIONS: 3, WIDE: 36}
TOPIC_CONFIGS = {"max.message.bytes": str(MAX_MESSAGE_BYTES)}
ROUNDS_BEFORE, ROUNDS_AFTER = 2, 5
# A commit is acknowledged before its markers are written, so the reader waits this long for a record that it lacks.
MARKER_SECONDS = 5


def cell_name(library: str, workload: str, pauses: bool) -> str:
    return f"{library}/{workload}/{'paused' if pauses else 'busy'}"


class Trial:
    """The broker `leader` leads two of every three partitions, `follower` the third, and `coordinator` has all groups and transactions."""

    def __init__(self, admin: Admin, libraries: Sequence[Library], timeout: float) -> None:
        self.admin, self.timeout = admin, timeout
        self.prefix = uuid.uuid4().hex[:6]
        for library in libraries:
            library.program.command()  # installs it
        for kind in (GROUP, TRANSACTION):
            admin.coordinator(kind, self.prefix)  # creates the internal topic
        admin.elect_preferred_leaders()
        self.leader, self.follower, self.coordinator = sorted(admin.brokers)
        self.streams = [self.new_stream(library, workload, pauses) for library in libraries for workload in library.workloads for pauses in (False, True)]
        self.busy = [stream for stream in self.streams if not stream.pauses]
        self.paused = [stream for stream in self.streams if stream.pauses]
        self.stored: dict[str, Counter[str]] = {stream.topic: Counter() for stream in self.streams}
        self.other_topic = f"{self.prefix}-other"
        self.idle_topic = f"{self.prefix}-idle"  # stays empty; all consumers subscribe to it too
        self.traffic: Traffic
        self.faults = contextlib.ExitStack()  # ends those that last until the cells are judged

    def new_stream(self, library: Library, workload: str, pauses: bool) -> Stream:
        topic = f"{self.prefix}-{cell_name(library.name, workload, pauses).replace('/', '-')}"
        if workload == TRANSACTIONS:
            producers = [Producer(self.admin.name_coordinated_by(self.coordinator, TRANSACTION, f"{topic}-writer"), (True, False))]
        else:
            producers = [Producer(f"{topic}-keyed", (True,)), *([Producer(f"{topic}-unkeyed", (False,))] if workload == PLAIN else [])]
        return Stream(library, workload, pauses, topic, self.admin.name_coordinated_by(self.coordinator, GROUP, f"{topic}-reader"), producers)

    def replicas(self, index: int) -> list[int]:
        a, b, c = self.leader, self.follower, self.coordinator
        return [[a, b, c], [a, c, b], [b, c, a]][index % 3]

    def assignment(self, streams: Iterable[Stream]) -> Assignment:
        return {(stream.topic, index): self.replicas(index) for stream in streams for index in range(PARTITIONS[stream.workload])}

    def consumed_partitions(self) -> Assignment:
        return self.assignment(self.streams) | {(self.idle_topic, index): self.replicas(index) for index in range(3)}

    def run(self, event: Callable[[Trial], None], logs: pathlib.Path, new_producers_wait: bool) -> dict[str, Cell]:
        """With `new_producers_wait`, the busy producers send their first records in the event."""
        assignment = self.assignment(self.streams) | {(self.other_topic, index): self.replicas(index) for index in range(3)}
        self.admin.create_topics(assignment | self.consumed_partitions(), TOPIC_CONFIGS)
        self.admin.elect_preferred_leaders()
        for at, replicas in assignment.items():
            self.admin.write(at, replicas[0], MARKER)
        logs.mkdir(parents=True)
        self.traffic = Traffic(self.streams, self.idle_topic, self.admin.bootstrap, rack_of(self.admin.brokers[self.follower]), logs)
        try:
            self.traffic.open_producers(self.paused)
            self.wait_for(lambda: all(stream.consumer_ready or stream.consumer_stopped for stream in self.streams))
            self.warm_up(self.paused)
            self.expire_producers()
            self.traffic.open_producers(self.busy)
            if not new_producers_wait:
                self.warm_up(self.busy)
                for stream in self.busy:
                    stream.resume()
            self.traffic.log("the event begins")
            self.traffic.is_timed = True
            event(self)
            assert all(stream.sending for stream in self.streams), "the event has not resumed the producers"
            self.traffic.log("the event has ended")
            self.traffic.rounds(ROUNDS_AFTER)
            self.settle()
        finally:
            self.traffic.close()
        self.read_logs()
        self.clean_up()
        return {cell_name(stream.library.name, stream.workload, stream.pauses): self.cell(stream) for stream in self.streams}

    def cell(self, stream: Stream) -> Cell:
        records, stored = list(stream.records.values()), self.stored[stream.topic]
        assert not any(record.is_too_large and stored[record.value] for record in records), f"{stream.topic} has stored a record that is too large"
        return judge(records, stored, [producer.last_send for producer in stream.producers], stream.consumer_stopped, stream.errors)

    def wait_for(self, condition: Callable[[], bool]) -> None:
        """A client that takes longer is a result, not an error of the test."""
        deadline = time.monotonic() + self.timeout
        while not condition() and time.monotonic() < deadline:
            time.sleep(0.1)

    def settle(self) -> None:
        self.traffic.suspend()
        self.wait_for(lambda: all(stream.is_settled() for stream in self.streams))

    def warm_up(self, streams: Sequence[Stream]) -> None:
        self.traffic.resume(streams)
        self.traffic.rounds(ROUNDS_BEFORE)
        self.settle()

    def expire_producers(self) -> None:
        """The expiration is short only during the pause, so that no producer expires while it waits for a failed broker."""
        partitions = self.assignment(self.paused)
        written = {stream.topic for stream in self.paused if stream.library.idempotent and any(record.acked_at for record in stream.records.values())}
        unknown = written - self.admin.topics_with_producers(partitions)
        assert not unknown, f"before the pause, DescribeProducers lists no producers for {unknown}"
        self.admin.set_broker_config(EXPIRATION, SHORT_EXPIRATION_MS)
        until(DEADLINE, "the producers expire", lambda: not self.admin.topics_with_producers(partitions), 0.5)
        self.admin.set_broker_config(EXPIRATION, DEFAULT_EXPIRATION_MS)
        assert not self.admin.topics_with_producers(partitions), "expired producers have returned"

    def read_logs(self) -> None:
        """Adds the committed records of all topics to `stored`, with a reader that has taken no part in the event."""
        def lacks_records() -> bool:
            return any(record.acked_at and not self.stored[stream.topic][value] for stream in self.streams for value, record in stream.records.items())

        unfinished = {at for at in self.admin.partitions() if at[0] in self.stored}
        reader = Consumer({"bootstrap.servers": ",".join(broker.bootstrap for broker in self.admin.running()), "group.id": "unused",
                           "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error", "fetch.wait.max.ms": 100, "log_level": 2})
        reader.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for topic, index in unfinished])
        started = finished = time.monotonic()
        while unfinished or (time.monotonic() < finished + MARKER_SECONDS and lacks_records()):
            assert time.monotonic() < started + DEADLINE, f"the reader has not reached the end of {unfinished}"
            if unfinished:
                finished = time.monotonic()
            for message in reader.consume(1000, 0.1):
                if not message.error():
                    self.stored[message.topic()][message.value().decode()] += 1
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    unfinished.discard((message.topic(), message.partition()))
        reader.close()

    def clean_up(self) -> None:
        self.faults.close()
        self.admin.delete_topics({topic for topic, _ in self.admin.partitions() if topic.startswith(self.prefix)})
        for broker in self.admin.brokers.values():
            if not broker.alive():
                self.admin.start_broker(broker)
