"""A Kafka broker loses its controller, and keeps responding from its old state. The mirror and the Rust client follow its successor."""

import argparse
import contextlib
import socket
import subprocess
import threading

from harness import driver
from harness.ports import HOST, free_port
from harness.process import clean_environment
from harness.report import Report
from harness.wire import Connection
from migration import logs
from migration.clusters import FAST_KAFKA, ClusterClient, Kafka, Target, parser, wait_equal
from zookeeper.servers import run_steps

MIRRORED, LATE, DIRECT = "mirrored", "late", "direct"
DEPOSED, SUCCESSOR = 1, 2
SETTINGS = FAST_KAFKA | {"broker.heartbeat.interval.ms": 1000, "broker.session.timeout.ms": 9000, "offsets.topic.replication.factor": 2}


class Relay:
    """Passes connections on to a port, until it is cut."""

    def __init__(self, port: int) -> None:
        self.port = free_port()
        self.sockets = [socket.create_server((HOST, self.port))]
        threading.Thread(target=self.accept, args=(self.sockets[0], port), daemon=True).start()

    def accept(self, listener: socket.socket, port: int) -> None:
        while listener.fileno() >= 0:
            with contextlib.suppress(OSError):
                ends = listener.accept()[0], socket.create_connection((HOST, port))
                self.sockets += ends
                for direction in ends, ends[::-1]:
                    threading.Thread(target=self.copy, args=direction, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        for each in self.sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()


class Scenario:
    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self.options, self.cleanup = options, cleanup
        self.deposed, self.successor = nodes = [Kafka(options, cleanup, SETTINGS) for _ in range(2)]
        # The successor is also the controller, which the other broker reaches only through the relay.
        self.relay = Relay(self.successor.controller_port)
        relayed = f"{HOST}:{self.relay.port}"
        self.deposed.join(self.successor, DEPOSED)
        self.deposed.settings |= {"controller.quorum.bootstrap.servers": relayed, "controller.quorum.voters": f"{SUCCESSOR}@{relayed}"}
        self.successor.settings |= {"node.id": SUCCESSOR, "controller.quorum.voters": f"{SUCCESSOR}@{HOST}:{self.successor.controller_port}",
                                    "advertised.listeners": f"PLAINTEXT://{self.successor.bootstrap},CONTROLLER://{relayed}"}
        for node in nodes:
            node.start(wait=False)
        self.target = Target(options, cleanup, self.deposed.bootstrap, size=1)
        for node in nodes:
            node.wait_ready()
        self.source = ClusterClient(self.successor)
        with Connection(self.successor.port) as connection:
            wait_equal("the number of Kafka brokers", lambda: len(connection.metadata([])["brokers"]), 2)

    def start_logctl(self, *arguments: str) -> subprocess.Popen[str]:
        """It knows only the broker that will be deposed."""
        process = subprocess.Popen([self.options.logctl, "--brokers", self.deposed.bootstrap, *arguments], env=clean_environment(), text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.cleanup.callback(process.kill)
        return process

    def pass_on(self, value: str) -> None:
        """Sends a record from the running producer to the running consumer."""
        print(value, file=self.producer.stdin, flush=True)
        wait_equal("the consumer's last record", lambda: self.consumed[-1:], [f"{value}\n"])

    def collect(self, consumer: subprocess.Popen[str]) -> None:
        for line in consumer.stdout or ():
            self.consumed.append(line)

    def clients_and_a_link_use_the_first_leader(self) -> None:
        for topic in MIRRORED, DIRECT:
            self.source.create(topic, replicas=[DEPOSED, SUCCESSOR])
            assert self.source.leaders(topic) == {0: self.deposed.port}
        self.source.write(MIRRORED, range(10))
        self.target.mirror("create", "--exclude-topics", DIRECT)
        self.target.catch_up(self.source, MIRRORED)
        self.consumed: list[str] = []
        self.producer = self.start_logctl("produce", DIRECT)
        threading.Thread(target=self.collect, args=(self.start_logctl("consume", DIRECT),), daemon=True).start()
        self.pass_on("before")

    def the_leader_is_deposed_and_still_names_itself(self) -> None:
        self.relay.cut()
        for topic in MIRRORED, DIRECT:
            wait_equal(f"the leader of {topic}", lambda topic=topic: self.source.leaders(topic), {0: self.successor.port})
        with Connection(self.deposed.port) as connection:
            assert connection.metadata([MIRRORED])["topics"][MIRRORED]["partitions"][0]["leader"] == DEPOSED
        # librdkafka's admin client would stay with the deposed broker.
        self.source = ClusterClient(self.successor)
        self.source.write(MIRRORED, range(10, 100))
        self.source.create(LATE, replicas=[SUCCESSOR])
        self.source.write(LATE, range(10))

    def the_promotion_has_every_record_and_topic(self) -> None:
        self.target.promote()
        assert (self.target.offsets(MIRRORED), self.target.offsets(LATE)) == ([100], [10])
        for topic in MIRRORED, LATE:
            logs.assert_same(topic, logs.batches(self.source, topic), logs.batches(self.target, topic))
        self.target.mirror("verify")

    def the_producer_and_the_consumer_move(self) -> None:
        self.pass_on("after")
        assert self.consumed == ["before\n", "after\n"], self.consumed

    def admin_commands_reach_the_successor(self) -> None:
        assert LATE in self.target.logctl("topic", "list", bootstrap=self.deposed.bootstrap)
        self.target.logctl("topic", "create", "created", "-r", "1", bootstrap=self.deposed.bootstrap)
        wait_equal("the leaders of the new topic", lambda: set(self.source.leaders("created").values()), {self.successor.port})


if __name__ == "__main__":
    report = Report()
    with contextlib.ExitStack() as stack:
        s = Scenario(driver.parse(parser(__doc__)), stack)
        run_steps(report, [s.clients_and_a_link_use_the_first_leader, s.the_leader_is_deposed_and_still_names_itself,
                           s.the_promotion_has_every_record_and_topic, s.the_producer_and_the_consumer_move, s.admin_commands_reach_the_successor])
    report.finish(s.target.logd)
