"""Each stock client's idempotent producer loses one acknowledgement while the next is late, on three brokers.

A kill at a random moment seldom falls between a commit and its response, so proxies choose the moment.
"""

import contextlib
import functools
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor

from harness import broker as brokers
from harness.agents import NAMES, Tools
from harness.idempotence import PARTITIONS, assert_each_once, numbered_records, wait_for_record_ids
from harness.ports import HOST
from harness.report import DEADLINE, Report, until
from harness.response_proxy import ResponseProxy
from harness.wire import PRODUCE, Connection

BROKERS = 3
DELAY = 1.5  # seconds: longer than the clients' retry backoff


def proxied_logd(options):
    cluster = brokers.Cluster(options.logd, options.scratch, BROKERS, auto_create=False)
    proxies = [ResponseProxy(broker.port) for broker in cluster.brokers]
    for broker, proxy in zip(cluster.brokers, proxies, strict=True):
        broker.settings["LOGD_KAFKA__ADVERTISE"] = proxy.address
    return cluster, proxies


def proxied_kafka(options):
    nodes = [brokers.make(options, auto_create=False) for _ in range(BROKERS)]
    proxies = [ResponseProxy(node.port) for node in nodes]
    quorum = f"{HOST}:{nodes[0].controller_port}"
    nodes[0].settings["advertised.listeners"] = f"PLAINTEXT://{proxies[0].address},CONTROLLER://{quorum}"
    for n, node in enumerate(nodes[1:], 1):
        node.settings |= {"node.id": n + 1, "process.roles": "broker", "listeners": f"PLAINTEXT://{node.bootstrap}",
                          "advertised.listeners": f"PLAINTEXT://{proxies[n].address}", "controller.quorum.bootstrap.servers": quorum}
    return brokers.Cluster(brokers=nodes), proxies


def produce_with_faults(produce, cluster, proxies, kill):
    """Loses the first Produce response and delays the second. With `kill`, the first one's broker dies and restarts."""
    responses, lost_by = itertools.count(), []

    def fault(broker, api_key, frame):
        number = next(responses) if api_key == PRODUCE else None
        if number == 0:
            if kill:
                broker.kill()
            lost_by.append(broker)
            return None
        if number == 1:
            time.sleep(DELAY)
        return frame

    with contextlib.ExitStack() as faults, ThreadPoolExecutor(1) as pool:
        for broker, proxy in zip(cluster.brokers, proxies, strict=True):
            faults.enter_context(proxy.injecting(functools.partial(fault, broker)))
        producing = pool.submit(produce)
        until(DEADLINE, "a response is lost", lambda: lost_by or producing.done())
        if kill and lost_by:
            lost_by[0].start()
        acks = producing.result()
    assert lost_by, "the producer bypassed the proxies"
    return acks


def create_topic(cluster, topic):
    """Waits for the leaders, so that the first response is an acknowledgement."""
    until(DEADLINE, "all brokers are registered", lambda: len(cluster.metadata([])["brokers"]) == BROKERS)
    with Connection(cluster.port) as connection:
        code = connection.create_topic(topic, PARTITIONS)
    assert code == 0, f"creating {topic} answered error {code}"
    wait_for_record_ids(cluster.port, topic)


def main():
    options, report = brokers.arguments(__doc__, kill="kill the broker whose response is lost"), Report()
    os.environ["REPLICAS"] = str(BROKERS)
    tools = Tools(options.tools, options.scratch)
    tools.compile_go()
    cluster, proxies = proxied_kafka(options) if options.kafka else proxied_logd(options)
    bootstrap = ",".join(proxy.address for proxy in proxies)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.kill)
        cluster.start()
        reader = cleanup.enter_context(contextlib.closing(tools.agent("java", bootstrap)))
        for name in (name for name in NAMES if options.only in name):
            with report.test(f"lost acknowledgement/{name}"), contextlib.closing(tools.agent(name, bootstrap)) as client:
                topic, records = f"retried.{name}", numbered_records(name, 300)
                create_topic(cluster, topic)
                produce = functools.partial(client.produce, topic, "lz4", records, idempotent=True, pace=700)
                acks = produce_with_faults(produce, cluster, proxies, options.kill)
                assert_each_once(cluster.port, reader, topic, records, acks)
    report.finish(cluster)


if __name__ == "__main__":
    main()
