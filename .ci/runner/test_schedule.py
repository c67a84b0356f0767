"""Plays the schedule with random stages and finishing orders."""

import pathlib
import random
import re
import unittest

from runner.schedule import BY_NAME, MERGE, Load, next_stage, select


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


class Schedule(unittest.TestCase):
    def test_every_stage_has_a_command_and_every_command_a_stage(self):
        script = (pathlib.Path(__file__).parent.parent / "run").read_text()
        self.assertEqual({name.replace("_", "-") for name in re.findall(r"^stage_(\w+)\(\)", script, re.M)}, set(BY_NAME))

    def test_any_selection_finishes_within_the_rules(self):
        for seed in range(500):
            rng = random.Random(seed)
            stages, jobs = rng.sample(list(BY_NAME.values()), rng.randint(1, len(BY_NAME))), rng.randint(1, 4)
            for stage, running, done in play(stages, jobs, rng):
                self.assertFalse({other.name for other in stages if other not in done} & set(stage.after), seed)
                self.assertNotIn(stage.target, [other.target for other in running if other.target], seed)
                tests = [other for other in [stage, *running] if jobs == 1 or other.load is not Load.COMPILER]
                self.assertLessEqual(len(tests), 1 if any(test.load is Load.EXCLUSIVE for test in tests) else jobs, seed)

    def test_a_stage_brings_its_debug_build_but_not_the_release_build(self):
        self.assertEqual([stage.name for stage in select(["compare", "clients", "tests"])], ["test-build", "compare", "clients", "tests"])

    def test_both_builds_start_at_once_and_clippy_is_left_for_the_system_tests(self):
        finished_before = {stage.name: [other.name for other in done] for stage, _, done in play(MERGE, 3, random.Random(1))}
        self.assertEqual(finished_before["test-build"] + finished_before["build"], [])
        self.assertIn("build", finished_before["clippy"])


if __name__ == "__main__":
    unittest.main()
