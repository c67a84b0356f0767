"""The applications' numbered records, and what became of each. Pure."""

import base64
import bisect
import random
from dataclasses import dataclass, field

from harness.continuous.client import Deliveries

PARTITIONS = 6
RECORD_BYTES = 16_000  # large, because the CPU time depends on the number of records
PATTERN = base64.b64encode(random.Random(0).randbytes(2 * RECORD_BYTES)).decode()
CORRUPT = -1


def value_of(number: int) -> str:
    start = number % RECORD_BYTES
    return f"{number:08}{PATTERN[start:start + RECORD_BYTES - 8]}"


def number_of(value: str) -> int:
    return int(value[:8]) if value[:8].isdecimal() and value == value_of(int(value[:8])) else CORRUPT


@dataclass
class History(Deliveries):
    """One topic. Record N goes to partition N % PARTITIONS."""

    consumed: set[tuple[int, int, int]] = field(default_factory=set)  # number, partition, offset
    missing_from_copy: set[int] = field(default_factory=set)

    def due_between(self, start: float, end: float) -> range:
        return range(bisect.bisect_left(self.due, start), bisect.bisect_left(self.due, end))

    def latencies(self, start: float, end: float, now: float) -> list[float]:
        """From the time when a record was due, so that a blocked producer hides nothing."""
        return [self.completed.get(number, now) - self.due[number] for number in self.due_between(start, end)]

    def unread(self) -> list[int]:
        return [number for number, offset in self.offsets.copy().items() if (number, number % PARTITIONS, offset) not in self.consumed]

    def anomalies(self) -> dict[int, str]:
        """By record number. Only valid once the application has finished."""
        found = {number: f"failed: {self.failures.get(number, 'no response')}" for number in range(len(self.due)) if number not in self.offsets}
        found |= {number: "reordered" for number, offset in self.offsets.items() if offset <= self.offsets.get(number - PARTITIONS, -1)}
        for number, partition, offset in self.consumed:
            if not 0 <= number < len(self.due):
                found[CORRUPT] = "corrupt"
            elif (partition, offset) != (number % PARTITIONS, self.offsets.get(number, offset)):
                found[number] = "duplicated"
        return found | dict.fromkeys([*self.unread(), *self.missing_from_copy], "lost")
