"""`.ci/run all --resume` and `--status`: one round of all parts on one candidate, over several runs and machines."""

import collections
import contextlib
import dataclasses
import datetime
import math
import pathlib
import secrets
import sys
from collections.abc import Sequence

from runner import record
from runner.build_tree import BuildTree, git, read_checkout
from runner.execution import Observer, Options, Run
from runner.inputs import Inputs
from runner.record import RECORD, Attempt, Record, Result
from runner.schedule import estimate, that_fit, with_prerequisites
from runner.stages import ALL, PREREQUISITES, SETUP, Load, Stage

UNFINISHED = 3
# To find that nothing needs to be built again.
REUSE_SECONDS = 20


class Round:
    """The record, applied to the files of one checkout."""

    def __init__(self, saved: Record, inputs: Inputs) -> None:
        self.record, self.hashes = saved, {part.name: inputs.hash_of(part, saved.seed) for part in ALL}

    def status(self, part: Stage) -> Result:
        return self.record.status(part.name, self.hashes[part.name])

    def expected_seconds(self, part: Stage) -> float:
        """A build's last pass may have reused everything, and a compiler's may have waited for the two cores."""
        planned, last = part.minutes * 60, self.record.last_pass(part.name)
        if last and part.load is Load.COMPILER:
            return max(planned, last.cpu_seconds / 2)
        return last.seconds if last and part.name not in PREREQUISITES else planned

    def due(self, parts: Sequence[Stage]) -> list[Stage]:
        """Earlier failures go first, because they are the likeliest to need another round. Short parts follow."""
        due = [part for part in parts if self.status(part) is not Result.PASSED and (self.status(part) is not Result.FAILED or part.name in SETUP)]
        return sorted(due, key=lambda part: (not self.record.failed_last(part.name), self.expected_seconds(part)))

    def summarize(self, parts: Sequence[Stage], jobs: int) -> int:
        """Returns the exit code, which is 0 only if each of the parts has passed."""
        counts = collections.Counter(map(self.status, parts))
        print(f"Of {len(parts)} parts: {', '.join(f'{counts[result]} {result}' for result in Result if counts[result])}.")
        if failed := [part.name for part in parts if self.status(part) is Result.FAILED]:
            print(f"A failed test stays failed until its code or the test changes. These have failed: {' '.join(failed)}")
        if due := with_prerequisites(self.due(parts)):
            minutes = estimate(due, {part.name: self.expected_seconds(part) for part in due}, jobs) / 60
            print(f"The others need about {minutes:.0f} minutes with their builds: .ci/run all --resume")
        return 1 if failed else UNFINISHED if due else 0


class Recorder(Observer):
    def __init__(self, current: Round, tree: BuildTree) -> None:
        self.round, self.tree, self.attempts = current, tree, dict[str, Attempt]()

    def built_marker(self, part: Stage) -> pathlib.Path:
        """It only improves the estimates: a prerequisite runs whether it exists or not."""
        return self.tree.target / "built" / part.function

    def started(self, stage: Stage) -> None:
        now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.attempts[stage.name] = Attempt(stage.name, self.tree.commit[:12], self.round.hashes[stage.name], now)
        self.round.record.attempts.append(self.attempts[stage.name])
        self.round.record.save(self.tree.checkout / RECORD)

    def ended(self, stage: Stage, passed: bool, seconds: float, cpu_seconds: float) -> None:
        attempt = self.attempts[stage.name]
        attempt.result, attempt.seconds, attempt.cpu_seconds = Result.PASSED if passed else Result.FAILED, round(seconds), round(cpu_seconds)
        self.round.record.save(self.tree.checkout / RECORD)
        if passed and stage.name in PREREQUISITES:
            with contextlib.suppress(OSError):
                self.built_marker(stage).parent.mkdir(parents=True, exist_ok=True)
                self.built_marker(stage).touch()


def print_status(checkout: pathlib.Path, parts: Sequence[Stage], jobs: int) -> int:
    current = Round(record.load(checkout / RECORD) or Record(seed=0), Inputs(read_checkout(checkout)))
    print(f"{'result':<12} {'minutes':>7}  {'commit':<12}  part")
    for part in parts:
        status, attempts = current.status(part), current.record.of_part(part.name)
        deciding = [attempt for attempt in attempts if attempt.inputs == current.hashes[part.name] and attempt.result is status]
        last = max(deciding, key=lambda attempt: attempt.seconds) if deciding else None
        print(f"{status:<12} {f'{last.seconds / 60:.1f}' if last else '-':>7}  {last.commit if last else '-':<12}  {part.name}")
    return current.summarize(parts, jobs)


def resume(checkout: pathlib.Path, parts: Sequence[Stage], options: Options, given_seed: int | None, seconds_max: float) -> int:
    tree = BuildTree(checkout, "candidate")
    with tree.locked():
        if dirty := git(checkout, "status", "--porcelain", "--untracked-files=all", "--", ".", f":!{RECORD}"):
            sys.exit(f"--resume checks a commit, and these files differ from HEAD; commit them first:\n{dirty}")
        saved = record.load(checkout / RECORD) or Record(secrets.randbits(30) if given_seed is None else given_seed)
        if given_seed not in (None, saved.seed):
            sys.exit(f"the round in {RECORD} has the seed {saved.seed}: unset LOGD_CI_SEED, or delete that file to begin a new round")
        inputs = Inputs(tree.files)
        if saved.sources != inputs.sources:
            saved.sources, saved.candidate = inputs.sources, tree.commit
        current = Round(saved, inputs)
        with tree.synchronized(generation=inputs.sources):
            recorder, due = Recorder(current, tree), current.due(parts)
            expected = {part.name: REUSE_SECONDS if recorder.built_marker(part).exists() else current.expected_seconds(part) for part in ALL}
            # A missing build goes ahead even if the parts that need it have to wait for the next run.
            missing = [part for part in with_prerequisites(due) if part in due or not recorder.built_marker(part).exists()]
            stages = with_prerequisites(that_fit(missing, expected, seconds_max))
            if due and not stages:
                shortest = min(sum(expected[needed.name] for needed in with_prerequisites([part])) for part in missing)
                print(f"No part fits: the shortest needs --minutes {math.ceil(shortest / 60) + 1}.")
            run = Run(tree, tree.environment(saved.candidate), stages, dataclasses.replace(options, seed=saved.seed), recorder, seconds_max, expected)
            run.execute()
            run.report("No part failed")
    code = current.summarize(parts, options.jobs)
    if recorder.attempts:
        print(f"Commit {RECORD}, so that the next run can continue in any clone.")
    return 1 if run.failed else code
