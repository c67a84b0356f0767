"""A broker's anonymous memory with a full cache of fetch sessions, and after further consumers have asked for one."""

import argparse
import shutil
import struct

from harness import driver
from harness.broker import Logd
from harness.ports import free_port
from harness.report import DEADLINE, until
from harness.wire import FETCH, Connection, array, batch, string

TOPIC = "wide"
# Together these reach both default limits, limits.fetch_sessions and limits.fetch_session_partitions.
SESSIONS, PARTITIONS = 1_000, 200
FURTHER_GROUPS = 4  # several, to tell a leak from the allocator's fluctuation
OPENING_EPOCH, NO_SESSION_EPOCH = 0, -1
ALL_PARTITIONS = array([string(TOPIC) + array([struct.pack(">iqqi", partition, 1, -1, 1 << 20) for partition in range(PARTITIONS)])])


def fetch(connection: Connection, session: int, epoch: int) -> int:
    """Sends a Fetch v7 that waits for 1 ms at the end of every partition. Returns the response's session id, which is 0 without a session."""
    topics = array([]) if session else ALL_PARTITIONS
    response = connection.call_raw(FETCH, 7, struct.pack(">iiiibii", -1, 1, 1, 1 << 20, 0, session, epoch) + topics + array([]))
    _throttle_ms, code, granted = response.unpack("ihi")
    assert code == 0, f"Fetch failed with error {code}"
    return int(granted)


def open_sessions(connection: Connection) -> int:
    """Returns how many were granted. Each is used once more, because a session subscribes to its partitions in an incremental fetch."""
    granted = 0
    for _ in range(SESSIONS):
        if session := fetch(connection, 0, OPENING_EPOCH):
            assert fetch(connection, session, OPENING_EPOCH + 1) == session
            granted += 1
    return granted


def measure(broker: Logd) -> None:
    with Connection(broker.port, DEADLINE) as connection:
        assert connection.create_topic(TOPIC, PARTITIONS) == 0
        for partition in range(PARTITIONS):
            until(DEADLINE, "a record is written", lambda partition=partition: connection.produce(TOPIC, batch([b"value"]), partition=partition)[0] == 0)
        for _ in range(100):
            fetch(connection, 0, NO_SESSION_EPOCH)
        before = broker.memory_mb()
        print(f"  {'without sessions':24} {before:6.1f} MiB")
        for label, expected in [(f"{SESSIONS:,} consumers", SESSIONS)] + FURTHER_GROUPS * [(f"{SESSIONS:,} further consumers", 0)]:
            granted, memory = open_sessions(connection), broker.memory_mb()
            cached = broker.counted("logd_kafka_fetch_session_partitions")
            print(f"  {label:24} {memory:6.1f} MiB ({memory - before:+.1f}); {granted:,} sessions granted, {cached:,} partitions cached", flush=True)
            assert (granted, cached) == (expected, SESSIONS * PARTITIONS), "the cache does not keep to its default limits"
            before = memory


def main(options: argparse.Namespace) -> None:
    print(options.logd)
    broker = Logd(options.logd, options.scratch, admin=free_port())
    try:
        measure(broker.start())
    finally:
        broker.kill()
    shutil.rmtree(options.scratch)


if __name__ == "__main__":
    main(driver.parse(driver.parser(__doc__)))
