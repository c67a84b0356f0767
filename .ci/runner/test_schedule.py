"""Plays the schedule with random stages and finishing orders, and keeps the planned times within their limits."""

import argparse
import pathlib
import random
import unittest

from harness.driver import Shard
from runner.inputs import FUNCTION
from runner.main import JOBS
from runner.schedule import COMPILERS_MAX, estimate, next_stage, stages_named, with_prerequisites
from runner.stages import ALL, BY_NAME, MERGE, Load


def play(stages, jobs, rng):
    """Yields each stage as it starts, with those that run beside it and those that have finished."""
    waiting, running, done = list(stages), [], []
    while waiting:
        if stage := next_stage(waiting, running, jobs):
            yield stage, running, done
            waiting.remove(stage)
            running.append(stage)
        else:
            assert running, f"nothing runs, and {waiting} cannot start"
            done.append(running.pop(rng.randrange(len(running))))


def selected(*words, full=False):
    return [stage.name for stage in with_prerequisites(stage for word in words for stage in stages_named(word, full))]


class Schedule(unittest.TestCase):
    def test_every_stage_has_a_command_and_every_command_a_stage(self):
        script = (pathlib.Path(__file__).parent.parent / "run").read_text()
        functions = {match[1]: match[0] for match in FUNCTION.finditer(script)}
        self.assertEqual(script.count("() {"), len(functions), "a function is not in one of the two forms that runner/inputs.py reads")
        self.assertEqual({name for name in functions if name.startswith("stage_")}, {stage.function for stage in BY_NAME.values()})

    def test_any_selection_finishes_within_the_rules(self):
        for seed in range(200):
            rng = random.Random(seed)
            stages, jobs = rng.sample(list(BY_NAME.values()), rng.randint(1, len(BY_NAME))), rng.randint(1, 4)
            for stage, running, done in play(stages, jobs, rng):
                self.assertFalse(({other.name for other in stages} - {other.name for other in done}) & {*stage.needs, *stage.after}, seed)
                self.assertNotIn(stage.target, [other.target for other in running if other.target], seed)
                loads = [other.load for other in [stage, *running]]
                tests = [load for load in loads if jobs == 1 or load is not Load.COMPILER]
                self.assertLessEqual(len(tests), 1 if Load.EXCLUSIVE in tests else jobs, seed)
                self.assertLessEqual(loads.count(Load.COMPILER), COMPILERS_MAX, seed)
                self.assertFalse(Load.ALONE in loads and running, seed)

    def test_a_stage_brings_the_builds_that_it_runs(self):
        self.assertEqual(selected("compare", "clients", "tests"), ["tools", "build", "test-build", "compare", "clients", "tests"])
        self.assertNotIn("build", selected("quick"))

    def test_a_name_includes_its_parts_in_all_or_if_it_has_nothing_else(self):
        self.assertEqual(selected("model")[2:], ["model"])
        self.assertEqual(selected("model", full=True)[2:], ["model", "model/generated", "model/busy"])
        self.assertEqual(selected("drill")[2:], ["drill/compared", "drill/libraries", "drill/restarts", "drill/secured"])

    def test_both_builds_start_at_once_and_clippy_is_left_for_the_system_tests(self):
        finished_before = {stage.name: [other.name for other in done] for stage, _, done in play(MERGE, 3, random.Random(1))}
        self.assertEqual(finished_before["test-build"] + finished_before["build"], [])
        self.assertIn("build", finished_before["clippy"])

    def test_the_shards_of_a_driver_run_each_case_once(self):
        for count in range(1, 6):
            shards = [Shard.parse(f"{number}/{count}").of(range(13)) for number in range(1, count + 1)]
            self.assertCountEqual([case for shard in shards for case in shard], range(13))
        for text in ("0/2", "3/2", "1", "a/b"):
            self.assertRaises(argparse.ArgumentTypeError, Shard.parse, text)

    def test_a_new_merge_stage_displaces_another(self):
        """On two cores, this is a cold run of a little over an hour."""
        self.assertLessEqual(sum(stage.budget for stage in MERGE), 7400)

    def test_a_round_is_planned_for_nine_hours_in_parts_of_half_an_hour(self):
        self.assertLessEqual(max(stage.minutes for stage in ALL), 30)
        shortest_first = with_prerequisites(sorted(ALL, key=lambda stage: stage.minutes))
        self.assertLessEqual(estimate(shortest_first, {stage.name: stage.minutes for stage in ALL}, JOBS), 9 * 60)
