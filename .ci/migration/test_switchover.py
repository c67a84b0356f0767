"""Running consumers move without a restart: their bootstrap address is pointed at logd, and Kafka stops."""

import contextlib
import select
import socket
import socketserver
import threading

from harness import driver
from harness.agents import Tools
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report
from migration import logs
from migration.clusters import ORDERS, PARTITIONS, parser, start_both, wait_equal

RECORDS = 100  # per partition and write


class LoadBalancer(socketserver.ThreadingTCPServer):
    """Forwards each new connection to the port in `backend`."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, backend):
        super().__init__((HOST, free_port()), None)
        self.backend, self.bootstrap = backend, f"{HOST}:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client, _):
        with contextlib.suppress(OSError), socket.create_connection((HOST, self.backend)) as server:
            while True:
                for ready in select.select([client, server], [], [])[0]:
                    if not (data := ready.recv(1 << 16)):
                        return
                    (server if ready is client else client).sendall(data)


def write(cluster):
    for partition in range(PARTITIONS):
        cluster.write(ORDERS, range(RECORDS), partition)


def wait_committed(cluster, group, offset):
    wait_equal(f"the position of {group}", lambda: cluster.committed(group, ORDERS), [offset] * PARTITIONS)


def switch_over(options, cleanup, report):
    source, target = start_both(options, cleanup)
    [kafka] = source.brokers
    source.create(ORDERS, PARTITIONS)
    write(source)
    kafka.stop()
    kafka.start()
    assert source.offsets(ORDERS) == [RECORDS] * PARTITIONS
    write(source)
    assert any(logs.batches(source, ORDERS)[-1].data[12:16]), "the restart did not raise the leader epoch"

    balancer, members = LoadBalancer(kafka.port), {}
    for client in ("java", "confluent-kafka"):
        for strategy in ("range", "consumer"):
            group = f"{client}-{strategy}"
            members[group] = Tools(options.tools, options.scratch).member(client, balancer.bootstrap, group, ORDERS, strategy, group)
            cleanup.callback(members[group].kill)
    target.mirror("create")
    for group in members:
        wait_committed(target, group, 2 * RECORDS)
    target.promote()
    balancer.backend = target.logd.port
    kafka.kill()
    write(target)

    expected = [(partition, offset) for partition in range(PARTITIONS) for offset in range(3 * RECORDS)]
    for group, member in members.items():
        with report.test(f"{group} continues on logd"):
            wait_committed(target, group, 3 * RECORDS)
            member.stop(DEADLINE)
            read = sorted(record[:2] for record in member.records)
            logs.assert_same(group, expected, sorted(set(read)))
            # It can fetch new records before it learns that it must join the group again, and then repeats those.
            repeated = sum(offset < 2 * RECORDS for _, offset in read) - 2 * RECORDS * PARTITIONS
            assert not repeated, f"it read {repeated} committed records again"
            print(f"     {group} repeated {len(read) - len(expected)} uncommitted records")


if __name__ == "__main__":
    results = Report()
    with contextlib.ExitStack() as stack:
        switch_over(driver.parse(parser(__doc__)), stack, results)
    results.finish()
