"""logd-client and librdkafka meet the same faults with the same properties, on logd or Kafka.

Each scenario states the outcome of both, and librdkafka's where it differs. client/examples/scripted.rs lists the commands.
"""

import contextlib
import select
import shutil
import subprocess
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer

from harness import driver, wire
from harness.broker import Logd
from harness.ports import HOST
from harness.report import DEADLINE, Report, until
from harness.response_proxy import ResponseProxy
from migration.clusters import FAST_LOGD, Kafka, parser

END_TXN = 26
PRODUCER = {"enable.idempotence": "true"}
CONSUMER = {"auto.offset.reset": "earliest", "enable.auto.commit": "false", "check.crcs": "true", "fetch.wait.max.ms": 100}
ONE_BATCH = {"linger.ms": 1000}


class LogdClient:
    def __init__(self, options, properties):
        command = [f"{options.examples}/scripted", *(f"{name}={value}" for name, value in properties.items())]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __call__(self, *words):
        print(*words, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], DEADLINE)[0], f"{words[0]} does not return"
        response = self.process.stdout.readline()
        assert response, f"{words[0]}: the client exited with status {self.process.wait()}"
        return response.strip()

    def close(self):
        self.process.stdin.close()
        try:
            assert self.process.wait(DEADLINE) == 0, "the client did not close"
        finally:
            self.process.kill()


class Librdkafka:
    NAMES = {"_MSG_TIMED_OUT": "TIMED_OUT", "_BAD_MSG": "CORRUPT", "_AUTO_OFFSET_RESET": "NO_POSITION", "_FENCED": "PRODUCER_FENCED",
             "MSG_SIZE_TOO_LARGE": "MESSAGE_TOO_LARGE", "UNKNOWN_TOPIC_OR_PART": "UNKNOWN_TOPIC_OR_PARTITION", "_UNKNOWN_TOPIC": "UNKNOWN_TOPIC_OR_PARTITION"}

    def __init__(self, _options, properties):
        self.is_consumer = "group.id" in properties
        self.client = (Consumer if self.is_consumer else Producer)(properties | {"log_level": 0, "reconnect.backoff.max.ms": 500})
        if "transactional.id" in properties:
            self.client.init_transactions(DEADLINE)

    def __call__(self, command, *arguments):
        try:
            return " ".join(getattr(self, command)(*arguments) or ["ok"])
        except KafkaException as error:
            return self.name(error.args[0])

    def name(self, error):
        return self.NAMES.get(error.name(), error.name())

    def send(self, topic, *records):
        outcomes = {}
        for index, record in enumerate(records):
            def report(error, message, index=index):
                outcomes[index] = self.name(error) if error else f"{message.partition()}@{message.offset()}"
            key, _, value = record.rpartition("=")
            self.client.produce(topic, value, key or None, on_delivery=report)
        assert self.client.flush(DEADLINE) == 0, "send does not return"
        return [outcomes[index] for index in range(len(records))]

    def subscribe(self, topic):
        self.client.subscribe([topic])

    def read(self, count):
        for _ in range(count):
            message = self.client.poll(DEADLINE)
            assert message is not None, "read does not return"
            if message.error():
                yield self.name(message.error())
                return
            yield message.value().decode()

    def begin(self):
        self.client.begin_transaction()

    def commit(self):
        if self.is_consumer:
            self.client.commit(asynchronous=False)
        else:
            self.client.commit_transaction(DEADLINE)

    def abort(self):
        self.client.abort_transaction(DEADLINE)

    def close(self):
        if self.is_consumer and self.client is not None:
            self.client.close()
        self.client = None


class Trial(contextlib.ExitStack):
    """One scenario with one library. The topic, the group and the transactional id have the same name."""

    def __init__(self, options, broker, proxy, library, topic):
        super().__init__()
        self.options, self.broker, self.proxy, self.library, self.topic = options, broker, proxy, library, topic

    def request(self, method, *arguments, **options):
        with wire.Connection(self.broker.port, DEADLINE) as connection:
            return getattr(connection, method)(*arguments, **options)

    def create(self, partitions, configs):
        assert self.request("create_topic", self.topic, partitions, configs.items(), 1000 * DEADLINE) == 0
        for partition in range(partitions):
            self.wait_for_leader(partition)

    def wait_for_leader(self, partition=0):
        until(DEADLINE, "the partition has a leader", lambda: self.request("list_offset", self.topic, partition=partition)[0] == 0)

    def restart(self, meanwhile=lambda: None):
        self.broker.kill()
        meanwhile()
        self.broker.start()
        self.wait_for_leader()

    def write(self, *values):
        assert self.request("produce", self.topic, wire.batch([value.encode() for value in values], int(time.time() * 1000)))[0] == 0

    def stored(self):
        return " ".join(value.decode() for _, value in wire.values_in(self.request("fetch", self.topic, 0)[2]))

    def client(self, properties):
        client = self.library(self.options, {"bootstrap.servers": self.proxy.address} | properties)
        self.callback(client.close)
        return client

    def producer(self, properties=None):
        client = self.client(PRODUCER | (properties or {}))
        return lambda *records: client("send", self.topic, *records)

    def consumer(self, properties=None):
        client = self.client(CONSUMER | {"group.id": self.topic} | (properties or {}))
        assert client("subscribe", self.topic) == "ok"
        return client

    def transaction(self, value, client=None):
        client = client or self.client({"transactional.id": self.topic})
        assert client("begin") == "ok"
        assert (sent := client("send", self.topic, value)).startswith("0@"), sent
        return client


SCENARIOS = []


def scenario(*outcome, librdkafka=None, partitions=1, configs=None):
    return lambda run: SCENARIOS.append((run, {LogdClient: outcome, Librdkafka: librdkafka or outcome}, partitions, configs or {}))


@scenario("0@0", "0@1 0@2", "0@3", "a b c d")
def lost_acknowledgement(t):
    send = t.producer()
    yield send("a")
    with t.proxy.once(wire.PRODUCE):
        yield send("b", "c")
    yield send("d")
    yield t.stored()


@scenario("0@0", "a", "0@1", "0@2", "b c", "a b c")
def crash_before_the_acknowledgement(t):
    send, consumer, is_stored = t.producer(), t.consumer(), threading.Event()
    yield send("a")
    yield consumer("read", 1)
    assert consumer("commit") == "ok"
    with ThreadPoolExecutor() as pool, t.proxy.injecting(lambda key, frame: is_stored.set() if key == wire.PRODUCE else frame):
        sent = pool.submit(send, "b")
        assert is_stored.wait(DEADLINE)
        t.restart()
    yield sent.result()
    yield send("c")
    yield consumer("read", 2)
    yield t.stored()


@scenario("TIMED_OUT", "a c")
def hung_broker(t):
    send = t.producer({"message.timeout.ms": 2000})
    until(DEADLINE, "a record is acknowledged", lambda: "@" in send("a"))
    t.broker.pause()
    try:
        yield send("b")
    finally:
        t.broker.resume()
    until(DEADLINE, "the producer resumes", lambda: "@" in send("c"))
    # A record that timed out may be stored, but only once and in its place.
    stored = t.stored().split()
    assert stored == sorted(stored) and stored.count("b") <= 1, stored
    yield " ".join(sorted(set(stored) - {"b"}))


@scenario("0@0 MESSAGE_TOO_LARGE 0@1", "0@2", "a c d", librdkafka=(" ".join(["MESSAGE_TOO_LARGE"] * 3), "0@0", "d"), configs={"max.message.bytes": "2000"})
def oversized_record(t):
    send = t.producer(ONE_BATCH)
    yield send("a", "b" * 3000, "c")
    yield send("d")
    yield t.stored()


@scenario("0@0 INVALID_RECORD 0@1", "0@2", "a c d", librdkafka=(" ".join(["INVALID_RECORD"] * 3), "0@0", "d"), configs={"cleanup.policy": "compact"})
def invalid_record(t):
    send = t.producer(ONE_BATCH)
    yield send("1=a", "keyless", "3=c")
    yield send("4=d")
    yield t.stored()


@scenario("UNKNOWN_TOPIC_OR_PARTITION")
def mistyped_topic(t):
    yield t.client(PRODUCER | {"topic.metadata.propagation.max.ms": 500})("send", "typo", "a")


@scenario([zlib.crc32(b"%d" % key) % 3 for key in range(20)], True, partitions=3)
def keys_keep_their_partitions_with_lz4(t):
    values = {key: f"<{key}>" * 9000 for key in range(20)}
    sent = t.producer({"compression.type": "lz4"})(*(f"{key}={value}" for key, value in values.items()))
    yield [int(position.split("@")[0]) for position in sent.split()]
    t.library = Librdkafka if t.library is LogdClient else LogdClient
    yield sorted(t.consumer()("read", 20).split()) == sorted(values.values())


@scenario("first", "second third")
def lost_fetch_response(t):
    t.write("first")
    consumer = t.consumer()
    yield consumer("read", 1)
    with t.proxy.once(wire.FETCH, b"second"):
        t.write("second")
        t.write("third")
        yield consumer("read", 2)


@scenario("CORRUPT", "first")
def batch_damaged_in_transit(t):
    t.write("first")
    t.write("second")
    with t.proxy.once(wire.FETCH, b"first", lambda frame: frame.replace(b"first", b"worst")):
        consumer = t.consumer()
        yield consumer("read", 1)
    yield consumer("read", 1)


@scenario("a b", "ok", "c")
def lost_commit_response(t):
    t.write("a", "b", "c")
    consumer = t.consumer()
    yield consumer("read", 2)
    with t.proxy.once(wire.OFFSET_COMMIT):
        yield consumer("commit")
    consumer.close()
    yield t.consumer()("read", 1)


@scenario("NO_POSITION")
def no_committed_offset(t):
    t.write("a")
    yield t.consumer({"auto.offset.reset": "error"})("read", 1)


@scenario("NO_POSITION", "a")
def offset_out_of_range(t):
    t.write("a")
    until(DEADLINE, "the offset is committed", lambda: t.request("commit_offset", t.topic, t.topic, 100) == 0)
    for reset in ("error", "earliest"):
        consumer = t.consumer({"auto.offset.reset": reset})
        yield consumer("read", 1)
        consumer.close()


@scenario("ok", "ok", "ok", "a c")
def lost_transaction_responses(t):
    client = None
    for value, end in (("a", "commit"), ("b", "abort"), ("c", "commit")):
        client = t.transaction(value, client)
        with t.proxy.once(END_TXN):
            yield client(end)
    yield t.consumer()("read", 2)


@scenario("PRODUCER_FENCED", "ok", "successor")
def fenced_producer(t):
    zombie, successor = t.transaction("zombie"), t.transaction("successor")
    yield zombie("commit")
    yield successor("commit")
    yield t.consumer()("read", 1)


@scenario("a", "lost", "b c")
def truncated_log(t):
    """The broker returns to a copy of its disk, and its log has passed the consumer's position before the consumer sees it."""
    t.write("a")
    consumer, copy = t.consumer(), t.broker.home / "copy"
    yield consumer("read", 1)
    assert consumer("commit") == "ok"
    t.restart(lambda: subprocess.run(["cp", "-a", "--sparse=always", t.broker.data, copy], check=True))
    t.write("lost")
    yield consumer("read", 1)
    with t.proxy.injecting(lambda _key, _frame: None):
        t.restart(lambda: (shutil.rmtree(t.broker.data), copy.rename(t.broker.data)))
        t.restart()  # passes the leader epoch of the lost record
        t.write("b", "c", "d")
    yield consumer("read", 2)


def start(options, cleanup):
    if options.kafka:
        broker = Kafka(options, cleanup)
        proxy = ResponseProxy(broker.port)
        broker.settings["advertised.listeners"] = f"PLAINTEXT://{proxy.address},CONTROLLER://{HOST}:{broker.controller_port}"
    else:
        broker = Logd(options.logd, options.scratch, FAST_LOGD, auto_create=False)
        cleanup.callback(broker.kill)
        proxy = ResponseProxy(broker.port)
        broker.settings["LOGD_KAFKA__ADVERTISE"] = proxy.address
    return broker.start(), proxy


def main():
    command_line = parser(__doc__)
    command_line.add_argument("--examples", required=True, help="the directory of logd-client's built examples")
    command_line.add_argument("--kafka", action="store_true", help="run against Apache Kafka")
    command_line.add_argument("--only", default="", help="run the tests whose name contains this")
    options, report = driver.parse(command_line), Report()
    with contextlib.ExitStack() as cleanup:
        broker, proxy = start(options, cleanup)
        for run, outcomes, partitions, configs in SCENARIOS:
            for library, expected in outcomes.items():
                if options.only in (name := f"{run.__name__}-{library.__name__}"):
                    with report.test(name), Trial(options, broker, proxy, library, name) as trial:
                        trial.create(partitions, configs)
                        outcome = tuple(run(trial))
                        assert outcome == expected, f"{outcome} instead of {expected}"
    report.finish(broker)


if __name__ == "__main__":
    main()
