"""SIGKILL and SIGTERM at any moment, under load: nothing acknowledged is lost, nothing appears twice, no offset is skipped."""

import random
import signal
import time

from harness import broker as brokers
from harness.load import Load


def killed_while_starting(options):
    """Killed again and again before it is ready, with a log to replay, it loses nothing either."""
    rng = random.Random(9)
    broker = brokers.make(options).start()
    try:
        with Load(broker, ["start"], 2, size=2000) as load:
            load.wait_for(2000)
        for _ in range(2 if options.kafka else 10):
            broker.kill()
            broker.start(wait=False)
            time.sleep(rng.random() * (3 if options.kafka else 0.3))
        broker.kill()
        broker.start()
        load.check()
    finally:
        broker.discard()


def killed_while_it_writes_once(options):
    """Large records go straight to their segments. The directory has format 2 then."""
    rng = random.Random(11)
    broker = brokers.make(options, settings={"LOGD_STORAGE__WRITE_ONCE": "true"}).start()
    # Of a cluster, the first broker's.
    format_file = next(broker.home.rglob("format"))
    try:
        with Load(broker, ["once-a", "once-b"], 4, size=70_000) as load:
            for _ in range(5):
                load.wait_for(rng.randrange(10, 60))
                broker.restart_after_kill(pause=0)
                assert format_file.read_text().endswith("format 2\n"), "nothing was written only once"
                load.wait_for(1)
        load.check()
        broker.stop()
        broker.start()
        load.check()
    finally:
        broker.discard()


def second_signal(options):
    """A second SIGTERM does not wait for anyone, and still nothing acknowledged is lost."""
    broker = brokers.make(options).start()
    try:
        with Load(broker, ["hurry"], 3) as load:
            load.wait_for(300)
            broker.process.send_signal(signal.SIGTERM)
            time.sleep(0.02)
            broker.process.send_signal(signal.SIGTERM)
            broker.process.wait(10)
            broker.start()
            load.wait_for(50)
        load.check()
    finally:
        broker.discard()


NOT_KAFKA = {killed_while_it_writes_once, second_signal}
CASES = {
    "SIGKILL while it starts": killed_while_starting,
    "SIGKILL while large records are written once": killed_while_it_writes_once,
    "a second SIGTERM": second_signal,
}
