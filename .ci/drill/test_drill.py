"""The drill finds each kind of bad record, and marks each missed figure."""

import unittest

from drill.figures import Baseline, Copy, Receiver, StepResult, table
from drill.records import CORRUPT, PARTITIONS, History, number_of, value_of

BASELINE = Baseline(bandwidth=12, utilization=1 / 3, amplification=2, p99=0.1, hung_leader_stall=2)


class Records(unittest.TestCase):
    def setUp(self):
        offsets = {number: number // PARTITIONS for number in range(2 * PARTITIONS)}
        consumed = {(number, number % PARTITIONS, offset) for number, offset in offsets.items()}
        self.history = History(due=list(offsets), offsets=offsets, consumed=consumed)

    def test_anomalies(self):
        history = self.history
        self.assertEqual(history.anomalies(), {})
        history.consumed.remove((0, 0, 0))
        history.consumed.add((1, 1, 2))
        history.missing_from_copy.add(2)
        del history.offsets[3]
        history.consumed.add((number_of(value_of(4)[:-1]), 4, 2))
        self.assertEqual(history.anomalies(), {0: "lost", 1: "duplicated", 2: "lost", 3: "failed: no response", CORRUPT: "corrupt"})

    def test_a_record_without_a_response_is_still_waiting(self):
        self.history.completed[1] = 1.5
        self.assertEqual(self.history.latencies(1, 3, now=10), [0.5, 8])


class Figures(unittest.TestCase):
    def test_amplification_raises_only_the_gross_share(self):
        copy = Copy(0, 10, [Receiver(backlog=40, live=20, inbound=60, written=120)])
        self.assertEqual((copy.sent, copy.shares(BASELINE)), (40, (1, 0.5)))

    def test_overall_is_the_worst_step(self):
        good = StepResult("good", False, 0, stall=9, copy=Copy(0, 10, [Receiver(60, 20, 80, 100)]), copy_p99=0.1)
        bad = StepResult("bad", True, 0, stall=3, copy=Copy(0, 10, [Receiver(20, 20, 60, 60)]), copy_p99=0.6, bad_records=1, errors=["timeout"])
        rows = {name: cells for name, *cells in map(str.split, table([good, bad], BASELINE).splitlines())}
        self.assertEqual((rows["good"].count("MISSED"), rows["bad"].count("MISSED")), (0, 6))
        self.assertEqual(rows["overall"], rows["bad"])


if __name__ == "__main__":
    unittest.main()
