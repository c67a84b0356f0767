"""What a broker's CPU does for readers of committed data, beside what it does for readers of everything.

Not a CI stage. A log of transactions, every tenth of them aborted, is read again and again with
either isolation level, in turns. What comes is not looked at, so that the reader is never what is waited for.
"""

import os
import pathlib
import statistics
import struct

from confluent_kafka import Producer

from harness import broker as brokers
from harness.wire import FETCH, Connection, array, string

TOPIC, RECORD = "t", b"x" * 100
TRANSACTIONS, RECORDS_EACH = 2_000, 100
FETCH_BYTES = 1 << 20
ROUNDS, READS_EACH = 10, 150


def fill(bootstrap: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "filler"})
    producer.init_transactions(30)
    for number in range(TRANSACTIONS):
        producer.begin_transaction()
        for _ in range(RECORDS_EACH):
            producer.produce(TOPIC, RECORD, partition=0)
        producer.abort_transaction() if number % 10 == 9 else producer.commit_transaction()


def request(offset: int, isolation: int) -> bytes:
    partition = struct.pack(">iqi", 0, offset, FETCH_BYTES)
    return struct.pack(">iiiib", -1, 0, 1, FETCH_BYTES, isolation) + array([string(TOPIC) + array([partition])])


def after(answer: bytes) -> int | None:
    """The offset behind the last batch of an answer."""
    last = None
    # Throttle time, counts, the topic's name, the partition's number, error and two offsets.
    at = 4 + 4 + 2 + len(TOPIC) + 4 + 4 + 2 + 8 + 8
    (aborted,) = struct.unpack_from(">i", answer, at)
    at += 4 + max(aborted, 0) * 16 + 4
    while at + 61 <= len(answer):
        base, length = struct.unpack_from(">qi", answer, at)
        if at + 12 + length > len(answer):
            break
        last = base + struct.unpack_from(">i", answer, at + 23)[0] + 1
        at += 12 + length
    return last


def read(c: Connection, offset: int, isolation: int, room: bytearray) -> memoryview:
    c.request(FETCH, 4, request(offset, isolation))
    (size,) = struct.unpack(">i", c.read_exactly(4))
    view, got = memoryview(room)[:size], 0
    while got < size:
        got += c.socket.recv_into(view[got:])
    return view[4:]


def cpu_seconds(pid: int) -> float:
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    options = brokers.arguments(__doc__)
    broker = brokers.make(options).start()
    room = bytearray(2 * FETCH_BYTES)
    try:
        fill(broker.bootstrap)
        with Connection(broker.port) as c:
            starts, offset = [], 0
            while (following := after(bytes(read(c, offset, 1, room)))) is not None:
                starts.append(offset)
                offset = following
            ratios = []
            for number in range(ROUNDS):
                spent = {}
                for isolation in (0, 1) if number % 2 else (1, 0):
                    before = cpu_seconds(broker.process.pid)
                    for start in starts * READS_EACH:
                        read(c, start, isolation, room)
                    spent[isolation] = cpu_seconds(broker.process.pid) - before
                ratios.append(spent[1] / spent[0])
                print(f"everything {spent[0]:.2f} s, committed {spent[1]:.2f} s: {ratios[-1]:.2f}", flush=True)
        print(f"{len(starts) * READS_EACH} reads each; ratio {statistics.median(ratios):.2f}, {min(ratios):.2f} to {max(ratios):.2f}")
    finally:
        broker.stop()


if __name__ == "__main__":
    main()
