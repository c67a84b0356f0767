"""Plays the schedule with random stages and finishing orders."""

import argparse
import pathlib
import random
import re
import unittest

from harness.driver import Shard
from runner.project_fixture import ProjectTest
from runner.schedule import COMPILERS_MAX, next_stage, stages_named, with_prerequisites
from runner.stages import ALL, BY_NAME, MERGE, ONLY_BY_NAME, SUBSETS, Load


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
        self.assertCountEqual(re.findall(r"^(stage_\w+)\(\)", script, re.MULTILINE), {stage.function for stage in BY_NAME.values()})

    def test_all_includes_the_merge_run_and_no_stage_is_listed_twice(self):
        self.assertLessEqual({*MERGE}, {*ALL})
        self.assertEqual(len(BY_NAME), len(ALL) + len(ONLY_BY_NAME) + len(SUBSETS))
        for stages in (MERGE, ALL):
            self.assertCountEqual(with_prerequisites(stages), stages)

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

    def test_a_name_includes_its_parts_in_full_or_if_it_has_nothing_else(self):
        self.assertEqual(selected("model")[2:], ["model"])
        self.assertEqual(selected("model", full=True)[2:], ["model", "model/generated", "model/busy"])
        self.assertEqual(selected("drill")[2:], ["drill/restarts", "drill/compared", "drill/libraries", "drill/secured"])
        self.assertEqual(selected("cluster/three-brokers")[2:], ["cluster/three-brokers-1", "cluster/three-brokers-2"])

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

    def test_in_all_the_simulation_is_built_right_after_the_release_build(self):
        for seed in range(50):
            compilers = [stage.name for stage, _, _ in play(ALL, 4, random.Random(seed)) if stage.load is Load.COMPILER]
            self.assertEqual(compilers[:3], ["test-build", "build", "simulation/build"], seed)

    def test_in_all_no_system_test_starts_between_the_exclusive_ones(self):
        """Otherwise the next exclusive one would wait for it, with the other jobs idle."""
        after_the_builds = [stage for stage in ALL if stage.needs or stage.after]
        for seed in range(50):
            started = [stage.name for stage, _, _ in play(after_the_builds, 4, random.Random(seed)) if stage.load is not Load.COMPILER]
            self.assertEqual(started[:3], ["tests", "tests/properties", "client-events"], seed)


class CommandLine(ProjectTest):
    def setUp(self):
        report = 'echo "RAN $FUNCTION $FULL $SEED"'
        self.create_project(**dict.fromkeys(("stage_model", "stage_model__generated", "stage_soak"), report))

    def ran(self, *arguments, **variables):
        """Whether each stage ran in full, and its seed."""
        return {name: (full == "true", int(seed)) for name, full, seed in re.findall(r"RAN stage_(\w+) (\w+) (\d+)", self.ci(*arguments, **variables))}

    def test_all_runs_the_fixed_seed_beside_another(self):
        self.assertEqual(self.ran(), {"model": (False, 1)})
        self.assertEqual(self.ran("all", LOGD_CI_SEED="7"), {"model": (False, 1), "model__generated": (False, 7)})

    def test_a_named_stage_runs_as_in_its_set_unless_it_is_run_in_full(self):
        self.assertEqual(self.ran("model"), {"model": (False, 1)})
        self.assertEqual(self.ran("--full", "model", LOGD_CI_SEED="7"), {"model": (True, 7), "model__generated": (True, 7)})
        output = self.ci("soak")
        self.assertIn(f"RAN stage_soak true {re.search(r'LOGD_CI_SEED=([0-9]+)', output)[1]}\n", output)

    def test_all_with_a_stage_and_full_without_one_are_errors(self):
        self.assertIn(".ci/run --full STAGE", self.ci("all", "model", code=2))
        self.assertIn("needs the names", self.ci("--full", code=2))
