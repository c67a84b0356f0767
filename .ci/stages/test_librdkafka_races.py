"""A proxy forces two races that librdkafka otherwise meets only in a rare leader change."""

import contextlib
import struct
import threading

from confluent_kafka import Producer

from harness import broker as brokers
from harness.agents import Tools
from harness.groups import OFFSET_FETCH
from harness.ports import HOST
from harness.report import DEADLINE, Report, until
from harness.response_proxy import ResponseProxy
from harness.wire import PRODUCE, Connection, batch, compact, values_in

NOT_COORDINATOR = 16


def create_topic(broker, topic, values):
    with Connection(broker.port) as connection:
        assert connection.create_topic(topic) == 0
        until(DEADLINE, f"{topic} is served", lambda: connection.list_offset(topic)[0] == 0)
        assert not values or connection.produce(topic, batch(values)) == (0, 0)


def second_batch_overtakes_the_first(broker, proxy, topic, earlier):
    """The first batch fails without reaching the partition. If the second succeeds, librdkafka reports both as delivered."""
    create_topic(broker, topic, earlier)
    first_sent, second_sent, reports = threading.Event(), threading.Event(), []
    name, unknown_name = topic.encode(), topic.upper().encode()

    def misdirect_first(api_key, frame):
        if api_key != PRODUCE:
            return frame
        if first_sent.is_set():
            second_sent.set()
            return frame
        first_sent.set()
        return frame.replace(name, unknown_name)

    def delay(frame):
        second_sent.wait(DEADLINE)
        return frame.replace(unknown_name, name)

    proxy.change_request = misdirect_first
    producer = Producer({"bootstrap.servers": proxy.address, "enable.idempotence": True, "on_delivery": lambda error, _: reports.append(error)})
    with proxy.once(PRODUCE, containing=unknown_name, change=delay):
        for value, sent in ((b"first", first_sent), (b"second", second_sent)):
            producer.produce(topic, value)
            assert sent.wait(DEADLINE), f"{value} was not sent"
        producer.flush(DEADLINE)
    assert reports == [None, None], reports
    with Connection(broker.port) as connection:
        stored = [value for _, value in values_in(connection.fetch(topic, 0)[2])]
    assert stored == [*earlier, b"first", b"second"], f"both were reported as delivered, but the log has {stored}"


def member_resumes_by_subscribing_again(broker, proxy, tools, strategy):
    """Tests the remedy in docs/troubleshooting.md, which the agent follows."""
    topic = group = f"moved.{strategy}"
    create_topic(broker, topic, [b"read", b"unread"])
    with Connection(broker.port) as connection:
        until(DEADLINE, "the offset is committed", lambda: connection.commit_offset(group, topic, 1) == 0)

    def not_coordinator(frame):
        header_and_throttle, one_group, no_topics, no_tags = frame[:9], b"\2", b"\1", b"\0\0"
        return header_and_throttle + one_group + compact(group) + no_topics + struct.pack(">h", NOT_COORDINATOR) + no_tags

    with proxy.once(OFFSET_FETCH, change=not_coordinator), contextlib.ExitStack() as cleanup:
        member = tools.member("confluent-kafka", proxy.address, group, topic, strategy, group)
        cleanup.callback(member.kill)
        until(DEADLINE, "a record arrives", lambda: member.records)
    assert [offset for _, offset, *_ in member.records] == [1], member.records


def main():
    options, report = brokers.arguments(__doc__), Report()
    broker, tools = brokers.make(options, auto_create=False), Tools(options.tools, options.scratch)
    proxy = ResponseProxy(broker.port)
    if options.kafka:  # it loses the first batch
        broker.settings["advertised.listeners"] = f"PLAINTEXT://{proxy.address},CONTROLLER://{HOST}:{broker.controller_port}"
    else:
        broker.settings |= {"LOGD_KAFKA__ADVERTISE": proxy.address, "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0"}
    try:
        broker.start()
        for topic, earlier in (("empty-log", []), ("written-log", [b"earlier"])):
            with report.test(f"the second batch overtakes the first/{topic}"):
                second_batch_overtakes_the_first(broker, proxy, topic, earlier)
        for strategy in ("range", "cooperative", "consumer"):
            with report.test(f"the coordinator moves before OffsetFetch/{strategy}"):
                member_resumes_by_subscribing_again(broker, proxy, tools, strategy)
    finally:
        broker.kill()
    report.finish(broker)


if __name__ == "__main__":
    main()
