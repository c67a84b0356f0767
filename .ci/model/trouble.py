"""Faults that last while a command runs: a bucket that throttles, and a slow broker."""

import contextlib
import random
import signal
import time
from collections.abc import Iterator

from harness.background import Background
from harness.broker import Logd
from model.system import System
from tiered.bucket import Fault, Proxy

TROUBLES = ("none", "none", "bucket", "bucket", "broker", "both")
MAX_SECONDS = 60


class Throttling(Background):
    """Bursts of 503 SlowDown. A command meets several, because every other response is delayed."""

    def __init__(self, proxy: Proxy, seed: int) -> None:
        super().__init__()
        self.proxy, self.random = proxy, random.Random(seed)

    def work(self) -> None:
        end, self.proxy.delay_seconds = time.monotonic() + MAX_SECONDS, self.random.choice((0.02, 0.1))
        while time.monotonic() < end and not self.stopping.wait(self.random.uniform(0, 4)):
            with self.proxy.failing(Fault.THROTTLING):
                self.stopping.wait(self.random.choice((0.3, 0.3, 2, 2, 5, 15)))
        self.proxy.delay_seconds = 0


class Slowdown(Background):
    """The broker is paused for most of the time, and sometimes for long enough to lose its leaderships."""

    def __init__(self, broker: Logd, seed: int) -> None:
        super().__init__()
        self.broker, self.random = broker, random.Random(seed)

    def work(self) -> None:
        end = time.monotonic() + MAX_SECONDS
        while time.monotonic() < end and not self.stopping.wait(self.random.uniform(0.1, 0.5)):
            self.broker.send_signal(signal.SIGSTOP)
            self.stopping.wait(self.random.choice((0.2, 0.2, 0.2, 0.5, 0.5, 0.5, 3)))
            self.broker.send_signal(signal.SIGCONT)


class Trouble:
    def __init__(self, system: System, kind: str, seed: int) -> None:
        self.system, self.slows_broker = system, kind in ("broker", "both")
        self.faults: list[Background] = []
        if kind in ("bucket", "both") and system.proxy:
            self.faults.append(Throttling(system.proxy, seed))
        if self.slows_broker:
            brokers = [broker for cluster in system.deployments for broker in cluster.running]
            self.faults.append(Slowdown(brokers[seed % len(brokers)], seed))

    @contextlib.contextmanager
    def lasting(self) -> Iterator[None]:
        for fault in self.faults:
            fault.start()
        try:
            yield
        finally:
            self.end()

    def end(self) -> None:
        for fault in self.faults:
            fault.stop()
        self.slows_broker = False
