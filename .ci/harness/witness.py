"""Another client that works normally while something bad happens to the broker, and reports if it was disturbed."""

from harness.background import Background
from harness.report import DEADLINE, until
from harness.wire import Connection, batch, values_in


class Witness(Background):
    def __init__(self, broker, topic="witness"):
        super().__init__()
        self.broker, self.topic = broker, topic
        self.rounds = 0
        with Connection(broker.port) as c:
            code = c.create_topic(topic)
            assert code == 0, f"creating {topic} answered {code}"

    def work(self):
        with Connection(self.broker.port, timeout=30) as c:
            while not self.stopping.wait(0.03):
                self.one_round(c)

    def one_round(self, c):
        value = b"round %d" % self.rounds
        code, offset = c.produce(self.topic, batch([value]))
        if code in (3, 6) and self.rounds == 0:  # Kafka announces a topic before it serves
            return
        assert code == 0, f"a produce was answered with error {code}"
        code, _, data = c.fetch(self.topic, offset)
        assert code == 0 and (offset, value) in values_in(data), f"the record just written is not read back (error {code})"
        self.rounds += 1

    def check(self):
        """Fails unless every round so far succeeded and a new one completes."""
        rounds = self.rounds
        until(DEADLINE, "another client is served", lambda: self.rounds >= rounds + 2 or self.problem, pause=0.02)
        assert self.problem is None, f"another client was disturbed: {type(self.problem).__name__}: {self.problem}"
