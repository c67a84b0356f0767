"""The model rejects each kind of wrong result and accepts what the rules allow. Generating and shrinking, without brokers."""

import pathlib
import unittest

from model.generation import generate, is_drawn, shrink
from model.history import Coverage, History, Setup
from model.operation import OPERATIONS
from model.state import DAY_MS, NO_OFFSET, Log, Model, Outcome, Record, Row, Topic, Violation


class Rules(unittest.TestCase):
    def setUp(self):
        self.log = Log("t", 0)
        self.model = Model({"t": Topic("t", {"logd.backup.enable": "true"}, 1, [self.log])})

    def write(self, keys, value=b"v", transaction=None, **fields):
        for key in keys:
            outcome = Outcome.OPEN if transaction else Outcome.COMMITTED
            self.log.append(self.log.end, Record(key.encode(), value, transaction=transaction, outcome=outcome, **fields))

    def configure(self, name, value):
        self.model.topics["t"].configs[name] = str(value)
        self.model.allow_cleanup()

    def read(self, *offsets):
        self.log.check_whole([Row(offset, self.log.records[offset].key, self.log.records[offset].value) for offset in offsets])

    def rejects(self, rule, action, *arguments):
        self.assertRaisesRegex(Violation, rule, action, *arguments)

    def test_every_record_is_read_once_at_its_offset(self):
        self.write("abc")
        self.read(0, 1, 2)
        for rule, offsets in ("skipped", (0, 2)), ("skipped", (1, 2)), ("last records", (0, 1)), ("last records", ()), ("repeated", (0, 1, 1, 2)):
            self.rejects(rule, self.read, *offsets)
        for row in Row(0, b"a", b"other"), Row(1, b"a", b"v"), Row(3, b"c", b"v"):
            self.rejects("not written", self.log.check_row, row)
        self.rejects("reused", self.log.append, 2, Record(b"d", b"v"))

    def test_an_open_transaction_holds_back_later_records_until_it_ends(self):
        self.write("a", transaction="first")
        self.write("b", transaction="second")
        self.model.end_transaction("second", Outcome.COMMITTED)
        self.read()
        self.rejects("uncommitted", self.read, 0)
        self.model.end_transaction("first", Outcome.ABORTED)
        self.read(1)
        self.rejects("uncommitted", self.read, 0, 1)
        self.rejects("last records", self.read)

    def test_a_trim_removes_exactly_its_records(self):
        self.write("abc")
        self.log.trim(1)
        self.read(1, 2)
        self.rejects("trimmed", self.read, 0, 1, 2)
        self.rejects("skipped", self.read, 2)

    def test_retention_may_remove_an_old_prefix_even_after_it_is_raised(self):
        for age in 2, 0, 2:
            self.write("a", age_ms=age * DAY_MS)
        for retention, required in (-1, [0, 1, 2]), (DAY_MS, [1, 2]), (-1, [1, 2]):
            self.configure("retention.ms", retention)
            self.assertEqual(self.log.required(), required)

    def test_retention_keeps_its_size(self):
        self.write("abcd", bytes(10_000))
        self.configure("retention.bytes", 15_000)
        self.assertEqual(self.log.required(), [2, 3])

    def test_only_a_committed_record_overwrites_a_key(self):
        self.write("aba")
        self.write("b", transaction="id")
        self.configure("cleanup.policy", "compact")
        self.model.end_transaction("id", Outcome.ABORTED)
        self.model.allow_cleanup()
        self.assertEqual(self.log.required(), [1, 2])

    def test_a_tombstone_outlives_its_value(self):
        self.write("a")
        self.write("a", None)
        self.write("b")
        self.configure("cleanup.policy", "compact")
        self.rejects("skipped", self.read, 2)
        self.configure("delete.retention.ms", 0)
        self.read(2)
        self.rejects("deleted key", self.read, 0, 2)

    def test_a_group_may_pass_only_removed_records(self):
        self.write("abcd")
        self.log.commit("g", 1)
        self.log.trim(2)
        self.log.check_position("g", 2)
        self.rejects("skips", self.log.check_position, "g", 3)
        self.rejects("lost", self.log.check_position, "g", NO_OFFSET)

    def test_a_restore_may_lose_only_what_followed_the_backup(self):
        self.write("ab")
        self.log.commit("g", 1)
        self.model.confirm_backup()
        self.write("cd")
        self.log.commit("g", 4)
        self.rejects("lacks", self.log.fall_back, self.log.backup, 1)
        self.log.fall_back(self.log.backup, 3)
        self.write("e")
        self.read(0, 1, 2, 3)
        for offset in 1, 3:
            self.log.check_position("g", offset)
        self.rejects("lost", self.log.check_position, "g", 0)
        self.rejects("skips", self.log.check_position, "g", 4)

    def test_a_restore_may_put_its_markers_only_after_the_backup(self):
        self.write("a", transaction="id")
        self.model.end_transaction("id", Outcome.COMMITTED)
        self.write("bcd")
        self.log.backup.end = 2
        for end, required in (4, [0, 1, 2]), (2, [0, 1]):
            self.log.doubt_last_offsets(end)
            self.assertEqual(self.log.required(), required)

    def test_a_failover_may_abort_only_unconfirmed_transactions(self):
        self.write("ab", transaction="id")
        self.model.end_transaction("id", Outcome.COMMITTED)
        self.write("cd")
        self.log.mirror.end = 1
        self.log.doubt_unconfirmed(4)
        self.assertEqual(self.log.required(), [0, 2])


class Histories(unittest.TestCase):
    def test_a_seed_gives_one_history_and_its_text_replays_it(self):
        history = generate("1.1", always=["mirrors", "settings"])
        self.assertEqual(history, generate("1.1", always=["mirrors", "settings"]))
        self.assertNotEqual(history, generate("1.2", always=["mirrors", "settings"]))
        self.assertEqual(History.parse(str(history)), history)

    def test_only_busy_histories_have_busy_operations(self):
        for busy in False, True:
            history = generate("1.1", busy=busy)
            self.assertEqual(history.setup.busy, busy)
            self.assertEqual(any(step.operation.startswith("busy-") for step in history.steps), busy)
            self.assertEqual(History.parse(str(history)), history)

    def test_shrinking_keeps_only_the_steps_that_matter(self):
        def fails(history):
            runs.append(history)
            return {"produce", "trim"} <= {step.operation for step in history.steps}

        runs, text = [], "setup brokers=3\nidle\nproduce\nbackup\nproduce\ngrant\ntrim\nseek\nrevoke\npromote"
        shortest = shrink(History.parse(text), fails)
        self.assertEqual((shortest.setup, [step.operation for step in shortest.steps]), (Setup(), ["produce", "trim", "promote"]))
        self.assertLess(len(runs), 30)

    def test_pairs_are_ordered(self):
        coverage = Coverage("abc")
        coverage.add(History.parse("setup\na\nb\nc"))
        self.assertEqual(coverage.adjacent, {("a", "b"), ("b", "c")})
        self.assertEqual(coverage.ordered - coverage.adjacent, {("a", "c")})

    def test_the_saved_histories_have_every_ordinary_operation(self):
        saved = [History.parse(path.read_text()) for path in pathlib.Path(__file__).with_name("histories").iterdir()]
        self.assertEqual({step.operation for history in saved for step in history.steps}, {name for name in OPERATIONS if is_drawn(name, busy=False)})


if __name__ == "__main__":
    unittest.main()
