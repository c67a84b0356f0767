"""The judgement of a cell, and its comparison with Kafka, and the expected differences."""

import unittest
from collections import Counter

from events.expected import parse
from events.verdict import KAFKA_RUNS, Cell, Sent, judge, needs_kafka_run, worse


def delivered(value, **changes):
    return Sent(value, **{"at": 10, "acked_at": 10.5, "read_at": [11]} | changes)


def cell(write=0.1, read=0.1, *kinds):
    return Cell(dict.fromkeys(kinds, 1), write, read, 10)


class Judgement(unittest.TestCase):
    def failures(self, record, copies):
        last = delivered("last")
        return judge([record, last], Counter({record.value: copies, "last": 1}), [[last]], False, []).failures

    def test_each_kind_of_failure(self):
        for record, copies, expected in [
            (delivered("a"), 1, {}),
            (delivered("a", read_at=[]), 0, {"lost": 1}),
            (delivered("a", read_at=[11, 12]), 2, {"duplicated": 1}),
            (delivered("a", read_at=[11, 12]), 1, {"reread": 1}),
            (delivered("a", read_at=[]), 1, {"missed": 1}),
            (Sent("a", 10), 0, {"unanswered": 1}),
            (Sent("a", 10, failed_at=11), 0, {"failed": 1}),
            (Sent("a", 10, failed_at=11, read_at=[11]), 1, {"failed": 1}),
            (Sent("a", 10, failed_at=11, read_at=[11]), 0, {"failed": 1, "reread": 1}),
        ]:
            with self.subTest(record=record, copies=copies):
                self.assertEqual(self.failures(record, copies), expected)

    def test_a_record_that_is_too_large_must_fail(self):
        self.assertEqual(self.failures(Sent("a", 10, is_too_large=True, failed_at=11), 0), {})
        self.assertEqual(self.failures(Sent("a", 10, is_too_large=True, acked_at=11), 0), {"lost": 1})
        self.assertEqual(self.failures(Sent("a", 10, is_too_large=True), 0), {"unanswered": 1})

    def test_clients_that_never_started_are_failures(self):
        self.assertEqual(judge([], Counter(), [[], []], True, []).failures, {"producer stopped": 2, "consumer stopped": 1})

    def test_a_producer_survives_if_its_last_send_succeeds(self):
        good, bad = delivered("a"), Sent("b", 10, failed_at=11)
        self.assertEqual(judge([bad, good], Counter("a"), [[good]], False, []).failures, {"failed": 1})
        self.assertEqual(judge([good, bad], Counter("a"), [[bad]], False, []).failures, {"failed": 1, "producer stopped": 1})

    def test_pauses_count_from_the_event(self):
        records = [delivered("a", at=0, is_timed=False), delivered("b", read_at=[12, 20]), Sent("c", 10, failed_at=11.5)]
        result = judge(records, Counter("abb"), [], False, [])
        self.assertEqual((result.write_pause, result.read_pause, result.pause), (1.5, 2, 2))


class Comparison(unittest.TestCase):
    def test_only_a_kind_that_kafka_never_shows_is_worse(self):
        logd = Cell({"lost": 9, "failed": 1}, 0, 0, 10)
        self.assertEqual(worse(logd, [cell(), cell(0, 0, "lost")], False), ["failed"])
        self.assertEqual(worse(logd, [cell(0, 0, "failed"), cell(0, 0, "lost")], False), [])

    def test_the_limit_is_twice_kafkas_longest_pause_and_a_second(self):
        kafka = [cell(1, 1), cell(1, 2)]
        self.assertEqual(worse(cell(5, 5), kafka, False), [])
        self.assertEqual(worse(cell(1, 5.1), kafka, False), ["pause"])

    def test_a_forgotten_producer_may_wait_once(self):
        self.assertEqual(worse(cell(6, 6), [cell(1, 1)], True), [])
        self.assertEqual(worse(cell(6.1, 6.1), [cell(1, 1)], True), ["pause"])

    def test_a_wait_that_never_ended_on_kafka_sets_no_limit(self):
        self.assertEqual(worse(cell(9, 9), [cell(0, 0, "unanswered")], False), [])
        self.assertEqual(worse(cell(1, 9), [cell(0, 0, "consumer stopped")], False), [])
        self.assertEqual(worse(cell(9, 9), [cell(0, 0, "consumer stopped")], False), ["pause"])

    def test_there_is_no_verdict_without_kafka(self):
        self.assertRaises(AssertionError, worse, cell(), [], False)

    def test_kafka_runs_again_only_while_a_cell_is_worse(self):
        bad = cell(0, 0, "lost")
        self.assertTrue(needs_kafka_run(cell(), [], False))
        self.assertFalse(needs_kafka_run(cell(), [cell()], False))
        self.assertTrue(needs_kafka_run(bad, [cell()] * (KAFKA_RUNS - 1), False))
        self.assertFalse(needs_kafka_run(bad, [cell()] * KAFKA_RUNS, False))


class ExpectedDifferences(unittest.TestCase):
    BUSY, PAUSED, OTHER_EVENT, OTHER_LIBRARY = CELLS = "kill go/plain/busy", "kill go/plain/paused", "none go/plain/busy", "kill js/plain/busy"
    CAUSE = "go 1.2 | reader.go Reader.run | It starts again."

    def excused(self, heading, kafka):
        return parse(f"# A comment.\n\n{heading}\n  {self.BUSY}\n", self.CELLS)[self.BUSY].excused(kafka)

    def test_only_the_listed_kinds_are_excused(self):
        excused = self.excused(f"reread, consumer stopped | {self.CAUSE}", {})
        self.assertEqual(worse(cell(9, 9, "reread", "missed", "consumer stopped"), [cell()], False, excused), ["missed", "pause"])
        self.assertFalse(needs_kafka_run(cell(0, 0, "reread"), [cell()], False, excused))
        self.assertTrue(needs_kafka_run(cell(0, 0, "reread", "missed"), [cell()], False, excused))

    def test_a_loss_is_excused_only_if_kafka_has_reproduced_it(self):
        heading = f"lost, failed | {self.CAUSE} | Kafka loses in {self.PAUSED}"
        self.assertEqual(self.excused(heading, {self.PAUSED: [cell(), cell(0, 0, "lost")]}), {"lost", "failed"})
        for kafka in ({}, {self.PAUSED: [cell(0, 0, "failed")]}, {self.OTHER_EVENT: [cell(0, 0, "lost")]}):
            self.assertEqual(self.excused(heading, kafka), {"failed"})

    def test_a_cell_can_have_several_causes(self):
        self.assertEqual(self.excused(f"reread | {self.CAUSE}\n  {self.BUSY}\npause | {self.CAUSE}", {}), {"reread", "pause"})

    def test_invalid_entries_are_rejected(self):
        for heading, name, problem in [
            ("reread | go 1.2 | reader.go Reader.run | ", self.BUSY, "the cause"),
            ("reread | go 1.2 | reader.go | It starts again.", self.BUSY, "the file and function"),
            ("", self.BUSY, "the cause"),
            (f"repeated | {self.CAUSE}", self.BUSY, "the kinds of failure"),
            (f"reread | {self.CAUSE}", "", "has no cell"),
            (f"reread | {self.CAUSE}", "kill go/plain/*", "there is no cell"),
            (f"reread | {self.CAUSE}", self.OTHER_LIBRARY, "another library"),
            (f"reread | {self.CAUSE}", f"{self.BUSY}\n  {self.BUSY}", "listed twice"),
            (f"lost | {self.CAUSE}", self.BUSY, "need each other"),
            (f"lost | {self.CAUSE} | Kafka loses in {self.OTHER_EVENT}", self.BUSY, "is not a cell of"),
            (f"lost | {self.CAUSE} | Kafka loses in {self.OTHER_LIBRARY}", self.BUSY, "is not a cell of"),
        ]:
            with self.subTest(heading=heading, name=name), self.assertRaisesRegex(ValueError, problem):
                parse(f"{heading}\n  {name}\n", self.CELLS)
