"""Measures how long a group coordinator takes to load a million committed offsets from one partition.

Not a CI stage: benches/RESULTS.md has the result.
"""

import shutil
import statistics
import struct
import time

from harness import driver
from harness.broker import Logd
from harness.report import until
from harness.wire import Connection, array, string

OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 8, 9, 10
GROUPS, PARTITIONS, ROUNDS = 10_000, 100, 3


def coordinator_found(connection: Connection) -> bool:
    return bool(connection.call_raw(FIND_COORDINATOR, 0, string("any")).number("h") == 0)


def commit(connection: Connection, group: int) -> None:
    offsets = array([struct.pack(">iq", partition, group) + string("") for partition in range(PARTITIONS)])
    header = string(f"group-{group}") + struct.pack(">i", -1) + string("") + struct.pack(">q", -1)
    r = connection.call_raw(OFFSET_COMMIT, 2, header + array([string("topic") + offsets]))
    [(_, results)] = r.array(lambda: (r.string(), r.array(lambda: (r.number("i"), r.number("h")))))
    assert not any(code for _, code in results), results


def is_loaded(connection: Connection) -> bool:
    wanted = array([string("topic") + array([struct.pack(">i", 0)])])
    r = connection.call_raw(OFFSET_FETCH, 1, string(f"group-{GROUPS}") + wanted)
    [(_, [(_, offset)])] = r.array(lambda: (r.string(), r.array(lambda: (r.number("i"), r.number("q")))))
    return bool(offset == GROUPS)


def main() -> None:
    options = driver.parse(driver.parser(__doc__))
    broker = Logd(options.logd, options.scratch, {"LOGD_TOPICS__OFFSETS_PARTITIONS": "1"})
    seconds, memory = [], []
    broker.start()
    try:
        with Connection(broker.port, timeout=120) as connection:
            assert connection.create_topic("topic", PARTITIONS) == 0
            until(30, "there is a coordinator", lambda: coordinator_found(connection))
            for group in range(1, GROUPS + 1):
                commit(connection, group)
        for _ in range(ROUNDS):
            broker.stop()
            started = time.monotonic()
            broker.start()
            with Connection(broker.port, timeout=120) as connection:
                while not is_loaded(connection):
                    assert time.monotonic() < started + 120, "the offsets were not loaded"
                    time.sleep(0.01)
            seconds.append(time.monotonic() - started)
            memory.append(broker.memory_mb() * 2**20 / 1e6)
    finally:
        broker.stop()
    print(f"start to first offset fetch: {statistics.median(seconds):.2f} ({min(seconds):.2f} to {max(seconds):.2f}) s")
    print(f"anonymous memory: {statistics.median(memory):.0f} MB")
    shutil.rmtree(options.scratch)


if __name__ == "__main__":
    main()
